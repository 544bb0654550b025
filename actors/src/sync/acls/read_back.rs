//! Waits until the brokers apply a change of ACLs. The controller acknowledges it before they have learned of it.
//!
//! One thread of a broker applies all metadata in order, so the ACLs of a stop queue behind its config changes. The wait
//! sends only a narrow query, whereas a repeated attempt would list all ACLs and send the missing ones again.

use std::collections::BTreeMap;
use std::time::Duration;

use access_rules::grants::Topics;
use access_rules::record;
use access_rules::settings::AclSettings;
use api_model::limits::SUMMARY_NAMES_MAX;
use api_model::text::list;
use catalog::Catalog;
use catalog::acls::AclState;
use data_path::status::waits::Awaits;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kafka::api::acls::{self, Acl, AclQuery};
use kafka::net::connection::Gate;
use kafka::{Client, Connection, Error};
use tokio::time::{Instant, sleep, timeout};

use super::AclWrite;
use super::attempt::{Attempt, Failure};
use crate::sync::context::LinkContext;
use crate::sync::permit;

/// The limit for a small link. An authorizer that never lists the change must not hold a failover for ever.
const LIMIT: Duration = Duration::from_secs(60);
/// Once a broker has confirmed the change, another one that gives no answer is awaited for only this long.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// A broker that is known to lag may be silent for longer. By default, Kafka gives up on a broker after 9 s.
const LAGGING_SILENCE_MAX: Duration = Duration::from_secs(10);
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// A broker scans all its ACLs for each query.
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// Completes the phrase "The mirror waits for".
const PHRASE: &str = "the destination's brokers to apply the changes of its ACLs";

/// Waits until a broker shows the change, and no broker that responds still lacks it. Brokers apply changes in order, so
/// the `last` one stands for all before it. The `stopping` mirrors show the reason for a long wait.
///
/// # Errors
/// Returns [`Failure::Refused`] after the time limit, with the sentence for the unfinished step.
pub(super) async fn wait(
    context: &LinkContext,
    attempt: Attempt<'_>,
    last: &Acl,
    write: AclWrite,
    stopping: &Topics,
) -> Result<(), Failure> {
    let should_exist = matches!(write, AclWrite::Create);
    let gate = while_expected(attempt, last);
    let size = context.clusters.size();
    let (limit, silence_max) = (LIMIT * size.factor(), SILENCE_MAX * size.urgent_factor());
    let brokers = attempt.ask(attempt.destination.metadata(Some(&[]))).await?.brokers;
    if brokers.is_empty() {
        return Err(Failure::Retriable("the destination lists no broker".into()));
    }
    let began = Instant::now();
    // The brokers that have not confirmed the change, each with the time from which it counts as silent.
    let mut awaited = BTreeMap::new();
    let mut queries = FuturesUnordered::new();
    for broker in brokers.into_keys() {
        awaited.insert(broker, began + silence_max);
        queries.push(ask_after(Duration::ZERO, attempt.destination, broker, last));
    }
    let (mut is_confirmed, mut is_shown) = (false, false);
    let mut last_error = String::new();
    loop {
        if let Ok(Some((broker, exists))) = timeout(PAUSE_MAX, queries.next()).await {
            match exists {
                Ok(exists) if exists == should_exist => {
                    is_confirmed = true;
                    awaited.remove(&broker);
                }
                Ok(_) => {
                    awaited.insert(broker, Instant::now() + LAGGING_SILENCE_MAX);
                }
                Err(error) => last_error = format!(" (last error: {error})"),
            }
            if awaited.contains_key(&broker) {
                let pause = (began.elapsed() / 4).clamp(PAUSE_MIN, PAUSE_MAX);
                queries.push(ask_after(pause, attempt.destination, broker, last));
            }
        }
        let now = Instant::now();
        if is_confirmed && awaited.values().all(|silent_from| now >= *silent_from) {
            if !awaited.is_empty() {
                let silent = named(&awaited);
                tracing::warn!("the changed ACLs are confirmed, except by the silent {silent}{last_error}");
            }
            return Ok(());
        }
        if !gate() {
            return Err(Failure::NotSent);
        }
        if now >= began + limit {
            return Err(Failure::Refused(format!(
                "the destination has accepted the changes of the topic's ACLs, but {} did not show them within {} \
                 s{last_error}, so clients may still be refused; repeat the command to check again",
                named(&awaited),
                limit.as_secs()
            )));
        }
        if !is_shown && now >= began + silence_max {
            is_shown = true;
            tracing::info!("a stop waits for {} to apply the changed ACLs", named(&awaited));
            for topic in stopping {
                context.registry.set_stop_wait(&context.key(topic), PHRASE.to_owned(), Awaits::Destination);
            }
        }
    }
}

fn named(brokers: &BTreeMap<i32, Instant>) -> String {
    list(brokers.keys().map(|id| format!("broker {id}")), SUMMARY_NAMES_MAX)
}

/// Narrows the attempt's gate, so that the wait ends if the ACL is withdrawn, or if the operator turns the sync off.
fn while_expected(attempt: Attempt<'_>, acl: &Acl) -> Gate {
    let (id, binding) = (attempt.link.clone(), record::binding(acl));
    let facts = move |catalog: &Catalog| {
        let is_synced = catalog.links.get(&id).is_some_and(|link| AclSettings::of(&link.configs).is_some());
        (is_synced, record::state(catalog, &id, &binding) == Some(AclState::Written))
    };
    let (was_synced, was_written) = facts(&attempt.catalog.applied().catalog);
    permit::narrow(attempt.gate.clone(), attempt.catalog, move |catalog| {
        let (is_synced, is_written) = facts(catalog);
        (is_synced || !was_synced) && (is_written || !was_written)
    })
}

async fn ask_after(pause: Duration, client: &Client, broker: i32, acl: &Acl) -> (i32, Result<bool, Error>) {
    if !pause.is_zero() {
        sleep(pause).await;
    }
    (broker, lists(client, broker, acl).await)
}

pub(super) async fn lists(client: &Client, broker: i32, acl: &Acl) -> Result<bool, Error> {
    is_listed(&client.acl_connection(broker).await?, acl).await
}

/// Waits until the broker lists the `last` of many new ACLs. The next round would otherwise create them all again.
pub(super) async fn after_bulk(connection: &Connection, last: &Acl) {
    let listed = async {
        while matches!(is_listed(connection, last).await, Ok(false)) {
            sleep(PAUSE_MAX).await;
        }
    };
    // A repeated creation is harmless.
    let _ = timeout(LIMIT, listed).await;
}

async fn is_listed(connection: &Connection, acl: &Acl) -> Result<bool, Error> {
    let query = AclQuery {
        resource_type: Some(acl.resource_type),
        covering: Some(acl.resource_name.clone()),
        principal: Some(acl.principal.clone()),
        permission: Some(acl.permission),
    };
    Ok(acls::describe_matching(connection, &query).await?.acls.contains(acl))
}
