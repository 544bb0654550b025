//! Recognises a topic in which a schema registry stores its state.
//!
//! The topic's name is configurable. Confluent's registry and Karapace both create it with one partition, and both
//! write JSON keys with the fields `keytype` and `magic`.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use catalog::MirrorTopic;
use kafka::api::fetch::TopicPartition;
use kafka::api::offsets;
use kafka::record::records::key_of;
use kafka::{Client, ErrorCode, TopicMetadata};
use serde_json::Value;

use super::log::error::ReadError;
use super::log::reader::CommittedRecordReader;
use super::partition_leaders;
use crate::support::concurrency::try_join_ordered;

/// The default topic of Confluent's registry and Karapace, Confluent's topic of metadata keys, and Apicurio's journal.
const DEFAULT_NAMES: [&str; 3] = ["_schemas", "_schema_encoders", "kafkasql-journal"];
const KEY_TYPES: [&str; 7] =
    ["NOOP", "SCHEMA", "CONFIG", "MODE", "CONTEXT", "DELETE_SUBJECT", "CLEAR_SUBJECT"];
/// The limits for the records that are read. More than one is read, because a topic can have stray records.
const SAMPLED_RECORDS_MAX: usize = 16;
const SAMPLED_BYTES_MAX: usize = 256 * 1024;
/// The number of topics whose offsets are read together.
const READ_AT_ONCE: usize = 500;
/// No broker has this id, so the samples at all brokers share its permits.
pub(super) const ALL_BROKERS: i32 = -1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content {
    Registry,
    /// The topic has one partition and no committed record.
    Empty,
    /// The topic has other records or more partitions, or it does not exist.
    Other,
}

pub fn has_default_name(topic: &str) -> bool {
    DEFAULT_NAMES.contains(&topic)
}

fn is_registry_key(key: &[u8]) -> bool {
    serde_json::from_slice::<Value>(key)
        .is_ok_and(|key| key["magic"].is_u64() && KEY_TYPES.iter().any(|known| key["keytype"] == *known))
}

/// Returns the names of the mirrors whose source topic is a registry's storage.
///
/// # Errors
/// Names a source topic that could not be read.
pub async fn among(source: &Client, mirrors: &[&MirrorTopic]) -> Result<BTreeSet<Arc<str>>, String> {
    let mut found = BTreeSet::new();
    for set in mirrors.chunks(READ_AT_ONCE) {
        let mut reads = Vec::new();
        for &mirror in set {
            if mirror.partitions.len() == 1 || has_default_name(&mirror.source_topic) {
                reads.push(async move {
                    let content = read(source, &mirror.source_topic).await?;
                    Ok::<_, String>((content == Content::Registry).then(|| mirror.name.clone()))
                });
            }
        }
        found.extend(try_join_ordered(READ_AT_ONCE, reads).await?.into_iter().flatten());
    }
    Ok(found)
}

/// Decides by the topic's name, or else by its first records.
pub async fn read(cluster: &Client, topic: &str) -> Result<Content, String> {
    if has_default_name(topic) {
        return Ok(Content::Registry);
    }
    let content = match Box::pin(partition_leaders::retry_until_known(|| only_log(cluster, topic))).await {
        Ok(Some(log)) => Box::pin(sample(cluster, topic, log)).await,
        Ok(None) => Ok(Content::Other),
        Err(error) => Err(error.to_string()),
    };
    content
        .map_err(|why| format!("cannot check whether topic '{topic}' is a schema registry's storage: {why}"))
}

pub(super) struct Log {
    pub topic: TopicMetadata,
    pub committed: Range<i64>,
}

/// Returns `None` unless the topic exists and has one partition.
pub(super) async fn only_log(cluster: &Client, name: &str) -> Result<Option<Log>, kafka::Error> {
    let metadata = cluster.metadata(Some(&[name])).await?;
    match metadata.topics.get(name) {
        Some(Ok(found)) if found.partitions.len() > 1 => return Ok(None),
        Some(Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)) => return Ok(None),
        _ => {}
    }
    let topic = partition_leaders::with_leaders(&metadata, name)?.clone();
    let Some(partition) = topic.partitions.get(&0) else { return Ok(None) };
    let connection = cluster.control(partition.leader.unwrap_or(-1)).await?;
    let start = offsets::log_ends(&connection, name, 0, partition.leader_epoch).await?.start_offset;
    let end = offsets::last_stable_offset(&connection, name, 0, partition.leader_epoch).await?;
    Ok(Some(Log { topic, committed: start..end }))
}

async fn sample(cluster: &Client, name: &str, log: Log) -> Result<Content, String> {
    if log.committed.is_empty() {
        return Ok(Content::Empty);
    }
    // The permit bounds the memory, because each sample holds a batch.
    let _permit = cluster.request_permit(ALL_BROKERS).await;
    let at = TopicPartition { topic: name.into(), partition: 0 };
    let mut reader = CommittedRecordReader::new("cluster", cluster, &log.topic, at, log.committed);
    let mut records = 0;
    let mut bytes = 0;
    while records < SAMPLED_RECORDS_MAX && bytes < SAMPLED_BYTES_MAX {
        match reader.next_record().await {
            Ok(Some(record)) if key_of(&record.body).is_some_and(is_registry_key) => {
                return Ok(Content::Registry);
            }
            Ok(Some(record)) => bytes += record.body.len(),
            Ok(None) if records == 0 => return Ok(Content::Empty),
            // A mirror of unreadable records fails with an error of its own.
            Ok(None) | Err(ReadError::Unreadable(_)) => break,
            Err(ReadError::Retriable(why) | ReadError::NotAuthorized(why)) => return Err(why),
        }
        records += 1;
    }
    Ok(Content::Other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registry_key_has_a_known_type_and_a_magic_number_in_any_order() {
        for key in [
            r#"{"keytype":"NOOP","magic":0}"#,
            r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}"#,
            r#"{"subject":null,"magic":0,"keytype":"CONFIG"}"#,
        ] {
            assert!(is_registry_key(key.as_bytes()), "{key}");
        }
        for key in [r#"{"keytype":"RSA","magic":0}"#, r#"{"keytype":"SCHEMA"}"#, r#"["NOOP",0]"#, "key-1", ""]
        {
            assert!(!is_registry_key(key.as_bytes()), "{key}");
        }
    }
}
