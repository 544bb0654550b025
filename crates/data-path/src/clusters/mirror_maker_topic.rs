//! Recognises the heartbeats and checkpoints of MirrorMaker 2.
//!
//! An application could choose the same names, so the first record must have MirrorMaker's format too.

use kafka::Client;
use kafka::api::fetch::TopicPartition;
use kafka::api::topics;
use kafka::record::records::{key_of, value_of};

use super::log::error::ReadError;
use super::log::reader::CommittedRecordReader;
use super::partition_leaders;
use super::registry_topic::{ALL_BROKERS, only_log};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Heartbeats,
    Checkpoints,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evidence {
    MirrorMaker,
    /// The topic has no record. It is compacted and has one partition, as MirrorMaker creates it.
    Empty,
    Application,
}

impl Kind {
    pub fn of_name(topic: &str) -> Option<Self> {
        if topic == "heartbeats" || topic.ends_with(".heartbeats") {
            return Some(Self::Heartbeats);
        }
        topic.ends_with(".checkpoints.internal").then_some(Self::Checkpoints)
    }

    pub fn noun(self) -> &'static str {
        match self {
            Self::Heartbeats => "heartbeats",
            Self::Checkpoints => "checkpoints",
        }
    }

    /// Both keys begin with two strings, and both values with the version 0.
    fn matches(self, key: &[u8], value: &[u8]) -> bool {
        let Some(rest_of_key) = after_string(key).and_then(after_string) else { return false };
        let Some(fields) = value.strip_prefix(&[0, 0]) else { return false };
        match self {
            // The value has a timestamp.
            Self::Heartbeats => rest_of_key.is_empty() && fields.len() == size_of::<i64>(),
            // The key ends with a partition. The value has two offsets and a string.
            Self::Checkpoints => {
                let rest_of_value = fields.get(2 * size_of::<i64>()..).and_then(after_string);
                rest_of_key.len() == size_of::<i32>() && rest_of_value.is_some_and(<[u8]>::is_empty)
            }
        }
    }

    /// Reads the topic's first record, or else its cleanup policy.
    pub async fn read(self, cluster: &Client, topic: &str) -> Result<Evidence, String> {
        let log = Box::pin(partition_leaders::retry_until_known(|| only_log(cluster, topic))).await;
        let Some(log) = log.map_err(|error| error.to_string())? else { return Ok(Evidence::Application) };
        // The permit bounds the memory, because the reader holds a batch.
        let permit = cluster.request_permit(ALL_BROKERS).await;
        let at = TopicPartition { topic: topic.into(), partition: 0 };
        let mut reader = CommittedRecordReader::new("source", cluster, &log.topic, at, log.committed);
        match reader.next_record().await {
            Ok(Some(record)) => Ok(match key_of(&record.body).zip(value_of(&record.body)) {
                Some((key, value)) if self.matches(key, value) => Evidence::MirrorMaker,
                _ => Evidence::Application,
            }),
            Ok(None) => {
                drop(permit);
                let configs =
                    topics::topic_configs(cluster, topic).await.map_err(|error| error.to_string())?;
                let is_compacted =
                    configs.get("cleanup.policy").is_some_and(|policy| policy.value == "compact");
                Ok(if is_compacted { Evidence::Empty } else { Evidence::Application })
            }
            // A mirror of unreadable records fails with an error of its own.
            Err(ReadError::Unreadable(_)) => Ok(Evidence::Application),
            Err(ReadError::Retriable(why) | ReadError::NotAuthorized(why)) => Err(why),
        }
    }
}

/// Skips a string that begins with its length.
fn after_string(bytes: &[u8]) -> Option<&[u8]> {
    let (length, rest) = bytes.split_first_chunk()?;
    rest.get(usize::from(u16::from_be_bytes(*length))..)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_and_value_must_both_have_the_format() {
        let aliases = b"\0\x04east\0\x04west";
        let partition = b"\0\x01g\0\x01t\0\0\0\x07";
        assert!(Kind::Heartbeats.matches(aliases, &[0; 10]));
        assert!(Kind::Checkpoints.matches(partition, &[0; 20]));
        assert!(!Kind::Heartbeats.matches(b"device-1", &[0; 10]));
        assert!(!Kind::Heartbeats.matches(partition, &[0; 10]));
        assert!(!Kind::Heartbeats.matches(aliases, b"1700000000"));
        assert!(!Kind::Checkpoints.matches(partition, &[0; 21]));
    }
}
