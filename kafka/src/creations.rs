//! Creating topics. Those that are wished for while others are being created are created together, by one request: a controller
//! takes hardly longer for a hundred than for one, and a broker answers the requests of a connection one after another.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::{ApiKey, CreateTopicsRequest, CreateTopicsResponse};
use kafka_protocol::protocol::StrBytes;
use tokio::sync::oneshot;
use uuid::Uuid;

use crate::client::{Client, topic_name};
use crate::connection::{Api, Connection};
use crate::error::Error;
use crate::shape;
use crate::topics::{CREATE_DEADLINE, CREATE_TIMEOUT, CreateError, accepted};

static CREATE_TOPICS: Api = Api {
    key: ApiKey::CreateTopics as i16,
    name: "CreateTopics",
    versions: &[(7, true, shape::CREATE_TOPICS_V7)],
};

/// The broker's default replication factor (KIP-464).
const BROKER_DEFAULT: i16 = -1;

/// Partitions and configs of one request's topics: a controller takes 10,000 of them, and refuses all topics for one more
/// (`MAX_RECORDS_PER_USER_OP`).
const RECORDS_MAX: usize = 5_000;

/// What a client's callers wish for, and nobody has asked for yet.
#[derive(Default)]
pub(crate) struct Creations {
    wishes: Mutex<Vec<Wish>>,
    /// Held while a request is under way.
    turn: tokio::sync::Mutex<()>,
}

struct Wish {
    topic: CreatableTopic,
    validate_only: bool,
    answer: oneshot::Sender<Result<Created, CreateError>>,
}

impl Wish {
    fn is_wanted(&self) -> bool {
        !self.answer.is_closed()
    }
}

/// A topic that was created, or that would be created.
#[derive(Clone, Debug)]
pub struct Created {
    pub topic_id: Uuid,
    /// The topic's effective configs as the controller computes them (KIP-525). Empty without the right DESCRIBE_CONFIGS.
    pub configs: BTreeMap<String, String>,
}

/// Creates a topic, or with `validate_only` asks whether it could be created.
///
/// # Errors
/// [`CreateError::Refused`] with the broker's reason.
pub async fn create_topic(
    client: &Client,
    topic: &str,
    partitions: i32,
    replication_factor: Option<i16>,
    configs: &BTreeMap<String, String>,
    validate_only: bool,
) -> Result<Uuid, CreateError> {
    let created = create(client, topic, partitions, replication_factor, configs, validate_only).await;
    created.map(|created| created.topic_id)
}

/// Does the same as [`create_topic`] and also returns the topic's configs.
///
/// # Errors
/// [`CreateError::Refused`] with the broker's reason.
pub async fn create(
    client: &Client,
    topic: &str,
    partitions: i32,
    replication_factor: Option<i16>,
    configs: &BTreeMap<String, String>,
    validate_only: bool,
) -> Result<Created, CreateError> {
    let text = |s: &str| StrBytes::from_string(s.to_owned());
    let configs = configs.iter().map(|(name, value)| {
        CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value)))
    });
    let topic = CreatableTopic::default()
        .with_name(topic_name(topic))
        .with_num_partitions(partitions)
        .with_replication_factor(replication_factor.unwrap_or(BROKER_DEFAULT))
        .with_configs(configs.collect());
    let (answer, answered) = oneshot::channel();
    client.creations().wishes().push(Wish { topic, validate_only, answer });
    // Not by the caller, who may give up: others wait for the same request.
    let asking = tokio::spawn(ask(client.clone()));
    let answer = tokio::select! {
        biased;
        answer = answered => answer.ok(),
        // A task that panics may leave the wish in the queue, where nothing would answer it.
        Err(_) = asking => None,
    };
    answer.unwrap_or_else(|| {
        let reason = "CreateTopics was given up".to_owned();
        Err(Error::Closed { address: client.bootstrap(), reason }.into())
    })
}

/// Asks for what has gathered by the time it is its turn.
async fn ask(client: Client) {
    let creations = client.creations();
    let _turn = creations.turn.lock().await;
    creations.wishes().retain(Wish::is_wanted);
    if creations.wishes().is_empty() {
        return;
    }
    // A dial may take long, and who gives up meanwhile wants nothing sent.
    let dialled = client.any_broker().await;
    let wishes = next(&mut creations.wishes());
    let Some(first) = wishes.first() else { return };
    let request = CreateTopicsRequest::default()
        .with_topics(wishes.iter().map(|wish| wish.topic.clone()).collect())
        .with_timeout_ms(CREATE_TIMEOUT.as_millis() as i32)
        .with_validate_only(first.validate_only);
    let request = &request;
    let create = |connection: Connection| async move {
        connection.call_within(&CREATE_TOPICS, request, CREATE_DEADLINE).await
    };
    let code = |response: &CreateTopicsResponse| response.topics.first().map_or(0, |told| told.error_code);
    let response = match dialled {
        Ok(_) => client.by_controller(create, code).await,
        Err(error) => Err(error),
    };
    for Wish { topic, answer, .. } in wishes {
        let told = response.as_ref().map_err(|error| error.clone().into()).and_then(|response| {
            let told = response.topics.iter().find(|told| told.name == topic.name);
            let told = told.ok_or_else(|| Error::Protocol {
                address: client.bootstrap(),
                reason: format!("CreateTopics response without topic '{}'", topic.name.as_str()),
            })?;
            accepted(told.error_code, told.error_message.as_ref())?;
            let configs = told.configs.iter().flatten();
            let configs = configs
                .filter_map(|config| Some((config.name.to_string(), config.value.as_ref()?.to_string())));
            Ok(Created { topic_id: told.topic_id, configs: configs.collect() })
        });
        let _ = answer.send(told);
    }
}

/// What one request may ask for, the first wish in any case. Nobody's any more are forgotten; a name that is there twice would
/// be refused.
fn next(wishes: &mut Vec<Wish>) -> Vec<Wish> {
    wishes.retain(Wish::is_wanted);
    let validate_only = wishes.first().is_some_and(|first| first.validate_only);
    let (mut names, mut records) = (BTreeSet::new(), 0);
    let (now, later) =
        std::mem::take(wishes).into_iter().partition(|Wish { topic, validate_only: only, .. }| {
            let more = 1 + topic.num_partitions.max(0) as usize + topic.configs.len();
            let fits = *only == validate_only
                && (names.is_empty() || records + more <= RECORDS_MAX)
                && names.insert(topic.name.clone());
            records += if fits { more } else { 0 };
            fits
        });
    *wishes = later;
    now
}

impl Creations {
    fn wishes(&self) -> std::sync::MutexGuard<'_, Vec<Wish>> {
        self.wishes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Answered = oneshot::Receiver<Result<Created, CreateError>>;

    fn wish(name: &str, partitions: i32, validate_only: bool) -> (Wish, Answered) {
        let (answer, answered) = oneshot::channel();
        let topic = CreatableTopic::default().with_name(topic_name(name)).with_num_partitions(partitions);
        (Wish { topic, validate_only, answer }, answered)
    }

    #[test]
    fn a_request_has_no_name_twice_nothing_unwanted_and_no_more_than_a_controller_takes() {
        let (mut wishes, mut waiting): (Vec<Wish>, Vec<Answered>) = [
            wish("given-up", 1, false),
            wish("huge", 9_000, false),
            wish("a", 1, false),
            wish("a", 1, false),
            wish("could-be", 1, true),
            wish("large", 4_990, false),
            wish("b", 1, false),
        ]
        .into_iter()
        .unzip();
        waiting.remove(0);
        let mut requests = Vec::new();
        while !wishes.is_empty() {
            let request = next(&mut wishes);
            requests
                .push(request.iter().map(|wish| wish.topic.name.to_string()).collect::<Vec<_>>().join(" "));
        }
        assert_eq!(requests, ["huge", "a large b", "a", "could-be"]);
    }
}
