//! Changes the configs of an existing topic as far as the destination allows, and reads them back.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kafka::api::topics::{self, TopicAdminError};
use kafka::net::connection::Gate;
use kafka::{Client, Error, ErrorCode};
use tokio::time::Instant;

use super::search;
use crate::config::topic::left_out::{LeftOut, Reason, Reasons, assess_left_out};
use crate::config::topic::{BOUND_BEFORE_3_6, Changes, Values, left_out, retention, same, values};

/// The time limit for a change to become visible. Brokers learn of a change after the controller has
/// responded, usually within milliseconds.
const APPLIED_WITHIN: Duration = Duration::from_secs(3);
const READ_AGAIN: Duration = Duration::from_millis(100);

/// The result of a request to change a topic.
#[derive(Clone, Debug, Default)]
pub struct Altered {
    /// The topic's values before the change.
    pub before: Values,
    /// The requested changes.
    pub changes: Changes,
    /// The changes that were not made.
    pub reasons: Reasons,
}

impl Altered {
    /// Returns the changes that the destination accepted.
    pub fn accepted(&self) -> Changes {
        let accepted = self.changes.iter().filter(|(key, _)| !self.reasons.contains_key(*key));
        accepted.map(|(key, value)| (key.clone(), value.clone())).collect()
    }

    /// Returns the accepted keys that do not have their new value in `actual`.
    pub fn not_applied(&self, actual: &Values) -> Vec<String> {
        let is_missing = |(key, value): &(String, Option<String>)| {
            value.as_ref().zip(actual.get(key)).is_some_and(|(value, has)| !same(key, value, has))
        };
        self.accepted().into_iter().filter(is_missing).map(|(key, _)| key).collect()
    }

    /// Returns the configs that were left out, given the values that were read back.
    pub fn left_out(&self, actual: &Values) -> Vec<LeftOut> {
        let mut reasons = self.reasons.clone();
        reasons.extend(self.not_applied(actual).into_iter().map(|key| (key, Reason::Ignored)));
        assess_left_out(actual, &self.changes, reasons)
    }
}

/// Makes all `changes` that the destination accepts and that are safe without the others, in one request.
///
/// `gate` guards that request. Without a gate the function only validates the changes.
///
/// # Errors
/// Returns an error if a request got no response or the gate held it back.
pub async fn apply(
    destination: &Client,
    topic: &str,
    before: Values,
    changes: Changes,
    gate: Option<&Gate>,
) -> Result<Altered, Error> {
    let mut altered = Altered { before, changes, reasons: Reasons::new() };
    let mut sent = send(destination, topic, altered.changes.clone(), gate).await;
    if let Err(TopicAdminError::Refused { code, message }) = &sent
        && left_out::is_about_configs(*code)
        && altered.changes.len() > 1
    {
        sent = send_the_rest(destination, topic, &mut altered, *code, message.clone(), gate).await;
    }
    match sent {
        Ok(()) => {}
        Err(TopicAdminError::Failed(error)) => return Err(error),
        Err(TopicAdminError::Refused { code, message }) => {
            let refusal = Reason::Refused { code, message };
            let keys = altered.accepted().into_keys();
            altered.reasons.extend(keys.map(|key| (key, refusal.clone())));
        }
    }
    Ok(altered)
}

async fn send_the_rest(
    destination: &Client,
    topic: &str,
    altered: &mut Altered,
    code: kafka::ErrorCode,
    message: String,
    gate: Option<&Gate>,
) -> Result<(), TopicAdminError> {
    let changes = &altered.changes;
    let validate = |left_out: BTreeSet<String>| {
        let mut rest = changes.clone();
        rest.retain(|key, _| !left_out.contains(key));
        send(destination, topic, rest, None)
    };
    (altered.reasons, ()) =
        search::least_refused(changes.keys().cloned().collect(), code, message, validate).await?;
    let held_back = retention::unsafe_alone(&altered.before, &altered.changes, &altered.accepted());
    altered.reasons.extend(held_back.into_iter().map(|key| (key.to_owned(), Reason::HeldBack)));
    send(destination, topic, altered.accepted(), gate).await
}

/// Some services report the two timestamp bounds, and let a client set only the single bound from which both follow.
async fn send(
    destination: &Client,
    topic: &str,
    mut changes: Changes,
    gate: Option<&Gate>,
) -> Result<(), TopicAdminError> {
    let refuses_bound = |sent: &Result<(), TopicAdminError>| {
        matches!(sent, Err(TopicAdminError::Refused { code: left_out::INVALID_CONFIG, message })
            if message.contains("message.timestamp."))
    };
    let sent = send_once(destination, topic, &changes, gate).await;
    let (single, widest) = BOUND_BEFORE_3_6;
    let widens = |key: &String, value: &mut Option<String>| {
        key != single && key.starts_with("message.timestamp.") && value.as_deref() == Some(widest)
    };
    if !refuses_bound(&sent) || changes.extract_if(.., widens).count() == 0 {
        return sent;
    }
    changes.insert(single.to_owned(), Some(widest.to_owned()));
    let again = Box::pin(send_once(destination, topic, &changes, gate)).await;
    if refuses_bound(&again) { sent } else { again }
}

async fn send_once(
    destination: &Client,
    topic: &str,
    changes: &Changes,
    gate: Option<&Gate>,
) -> Result<(), TopicAdminError> {
    let sent = match gate {
        _ if changes.is_empty() => Ok(()),
        Some(gate) => topics::alter_topic_configs(destination, topic, changes, Some(gate.clone())).await,
        None => topics::validate_topic_configs(destination, topic, changes).await,
    };
    match sent {
        Err(TopicAdminError::Failed(Error::Unsupported { .. })) => Err(TopicAdminError::Refused {
            code: left_out::UNSUPPORTED_VERSION,
            message: "the destination lacks the capability alter_configs".into(),
        }),
        sent => sent,
    }
}

/// Returns the values of each topic once it shows its accepted changes, or as they are after
/// `APPLIED_WITHIN`.
///
/// A topic without accepted changes is not read again. A topic that cannot be read has the broker's error.
///
/// # Errors
/// Returns an error if a request got no response.
pub async fn read_back(
    destination: &Client,
    altered: &BTreeMap<String, Altered>,
) -> Result<BTreeMap<String, Result<Values, ErrorCode>>, Error> {
    let deadline = Instant::now() + APPLIED_WITHIN;
    let mut found = BTreeMap::new();
    let mut pending = Vec::new();
    let mut keys = BTreeSet::new();
    for (topic, altered) in altered {
        if altered.accepted().is_empty() {
            found.insert(topic.clone(), Ok(altered.before.clone()));
        } else {
            pending.push(topic.as_str());
            keys.extend(altered.changes.keys().map(String::as_str));
        }
    }
    let keys: Vec<&str> = keys.into_iter().collect();
    while !pending.is_empty() {
        let read = topics::topics_configs(destination, &pending, &keys).await?;
        pending.retain(|topic| {
            let Some(Ok(configs)) = read.get(*topic) else {
                let code = read.get(*topic).and_then(|result| result.as_ref().err().copied());
                found.insert((*topic).to_owned(), Err(code.unwrap_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)));
                return false;
            };
            let mut actual = altered[*topic].before.clone();
            actual.extend(values(configs));
            let waits = !altered[*topic].not_applied(&actual).is_empty();
            found.insert((*topic).to_owned(), Ok(actual));
            waits && Instant::now() < deadline
        });
        if !pending.is_empty() {
            tokio::time::sleep(READ_AGAIN).await;
        }
    }
    Ok(found)
}
