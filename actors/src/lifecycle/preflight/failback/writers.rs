//! Names the producers that still write to topics which a failback or revert is about to take over.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api_model::limits::MESSAGE_NAMES_MAX;
use api_model::text;
use catalog::TopicId;
use data_path::clusters::high_watermarks;
use kafka::{Client, Error};

use crate::lifecycle::link_operation::source_activity::latest_producer;

/// The time for which the logs are watched. The link's own task reports slower producers at the source.
const WATCH_TIME: Duration = Duration::from_secs(2);
/// The check only adds a warning, so it must not hold the plan up.
const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn warning(client: &Client, cluster: &str, topics: &[Arc<str>]) -> Option<String> {
    if topics.is_empty() {
        return None;
    }
    match tokio::time::timeout(TIMEOUT, describe(client, topics)).await {
        Ok(Ok(writers)) => Some(format!("{} on '{cluster}'; stop them first", writers?)),
        _ => Some(format!("it is not known whether producers still write to '{cluster}'")),
    }
}

async fn describe(client: &Client, topics: &[Arc<str>]) -> Result<Option<String>, Error> {
    let topics: BTreeMap<_, _> = topics.iter().map(|topic| (topic.clone(), TopicId::NONE)).collect();
    let before = high_watermarks::of_topics(client, topics.clone()).await?;
    tokio::time::sleep(WATCH_TIME).await;
    let mut grown = Vec::new();
    let mut ids = BTreeSet::new();
    for (topic, ends) in high_watermarks::of_topics(client, topics).await? {
        let Some(earlier) = before.get(&topic) else { continue };
        let Some(partition) = earlier.iter().zip(&ends).position(|(earlier, end)| end > earlier) else {
            continue;
        };
        if grown.len() < MESSAGE_NAMES_MAX {
            ids.extend(
                latest_producer(client, &topic, partition as i32).await.map(|producer| producer.producer_id),
            );
        }
        grown.push(topic);
    }
    if grown.is_empty() {
        return Ok(None);
    }
    let known = match ids.is_empty() {
        true => String::new(),
        false => format!(" (last known: {})", text::named("producer id", ids.iter(), MESSAGE_NAMES_MAX)),
    };
    Ok(Some(format!(
        "producers{known} still write to {}",
        text::named("topic", grown.iter(), MESSAGE_NAMES_MAX)
    )))
}
