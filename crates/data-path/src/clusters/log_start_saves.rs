//! Makes the destination's brokers save their log start offsets at once (ADR 16).
//!
//! A broker saves all log starts of a log directory when it deletes a partition there (`LogManager.asyncDelete`). It applies
//! metadata in order, so it serves a later topic only after that.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kafka::api::acls::Operation;
use kafka::api::topics::{self, TopicAdminError};
use kafka::api::{authorized, create_topics};
use kafka::{Client, ErrorCode};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::partition_leaders;

/// The limit for each of the two topics. The brokers' own checkpoint follows within a minute anyway.
const TIME_LIMIT: Duration = Duration::from_secs(20);
const RETRY_AFTER: Duration = Duration::from_secs(20);

pub type Brokers = Arc<BTreeSet<i32>>;

/// The latest attempt, which the partitions of a link share.
#[derive(Default)]
pub struct LogStartSaves(Arc<Mutex<Option<Attempt>>>);

struct Attempt {
    began: Instant,
    saved_by: Option<Brokers>,
}

impl LogStartSaves {
    /// Returns the brokers that have saved the log starts which they had at this call. `name` is that of a scratch topic.
    pub async fn save(&self, client: &Client, name: String) -> Option<Brokers> {
        let asked_at = Instant::now();
        let mut last = self.0.clone().lock_owned().await;
        let answers = |last: &&Attempt| {
            last.began > asked_at || (last.saved_by.is_none() && last.began.elapsed() < RETRY_AFTER)
        };
        if let Some(last) = last.as_ref().filter(answers) {
            return last.saved_by.clone();
        }
        let client = client.clone();
        // The task outlives a caller that is aborted, so that it leaves no topic behind.
        let task = tokio::spawn(async move {
            let began = Instant::now();
            let result = Box::pin(attempt(&client, &name)).await;
            let saved_by =
                result.inspect_err(|why| tracing::debug!("the log starts were not saved early: {why}")).ok();
            last.insert(Attempt { began, saved_by }).saved_by.clone()
        });
        task.await.ok()?
    }
}

async fn attempt(client: &Client, name: &str) -> Result<Brokers, String> {
    let names = [format!("{name}-save"), format!("{name}-wait")];
    let names = names.each_ref().map(String::as_str);
    let ask = async { authorized::on_topics(&client.any_broker().await?, &names).await };
    let (metadata, operations) = ask.await.map_err(|error| error.to_string())?;
    let may_delete = |name: &&str| operations.get(*name).is_some_and(|found| found.allows(Operation::Delete));
    if !names.iter().all(may_delete) || authorized::deletes_topics(client).await != Some(true) {
        return Err(format!("Lockstep may not delete the topic '{}'", names[0]));
    }
    let brokers = BTreeSet::from_iter(metadata.brokers.into_keys());
    for name in names {
        let served = timeout(TIME_LIMIT, serve(client, name, &brokers)).await;
        // This also removes the topic of an attempt that a crash has interrupted.
        let deleted = delete(client, name).await;
        served
            .map_err(|_| format!("not all brokers serve topic '{name}'"))?
            .and(deleted)
            .map_err(|error| error.to_string())?;
    }
    Ok(Arc::new(brokers))
}

/// Creates a topic with one partition on each broker, and waits until all have their logs.
async fn serve(client: &Client, name: &str, brokers: &BTreeSet<i32>) -> Result<(), TopicAdminError> {
    let topic_id = create_topics::create_on_each(client, name, brokers).await?;
    let read = async || {
        let topic = partition_leaders::topic(client, name).await?;
        if topic.topic_id != topic_id {
            return Err(kafka::Error::Broker {
                what: name.to_owned(),
                code: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            });
        }
        partition_leaders::log_ends(client, name, &topic.partitions).await
    };
    Ok(partition_leaders::retry_until_known(read).await.map(drop)?)
}

async fn delete(client: &Client, name: &str) -> Result<(), TopicAdminError> {
    let topic = partition_leaders::topic(client, name).await?;
    topics::delete_topic(client, name, topic.topic_id, None).await
}
