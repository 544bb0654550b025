//! Finds the source connectors in Kafka Connect's `offset.storage.topic`.

use std::collections::BTreeSet;

use kafka::Client;
use kafka::api::fetch::TopicPartition;
use kafka::api::offsets;
use kafka::record::records::key_of;
use serde_json::Value;

use super::log::reader::CommittedRecordReader;
use super::partition_leaders;
use crate::support::concurrency::try_join_ordered;

/// The number of offsets that are read at the end of each partition.
const SAMPLED_OFFSETS: i64 = 500;
const READ_AT_ONCE: usize = 8;

/// A key is a JSON array of the connector's name and its source partition.
fn connector_of(key: &[u8]) -> Option<String> {
    let key: Value = serde_json::from_slice(key).ok()?;
    key[1].is_object().then(|| key[0].as_str().map(str::to_owned)).flatten()
}

/// Returns the connectors that have last stored a position in the topic.
///
/// # Errors
/// Returns the reason why the topic cannot be read.
pub async fn connectors(cluster: &Client, name: &str) -> Result<BTreeSet<String>, String> {
    let topic = &partition_leaders::topic(cluster, name).await.map_err(|error| error.to_string())?;
    let mut reads = Vec::new();
    for (&partition, known) in topic.partitions.iter() {
        reads.push(async move {
            let ends = async {
                let connection = cluster.control(known.leader.unwrap_or(-1)).await?;
                offsets::log_ends(&connection, name, partition, known.leader_epoch).await
            };
            let ends = ends.await.map_err(|error| error.to_string())?;
            let sample = ends.start_offset.max(ends.high_watermark - SAMPLED_OFFSETS)..ends.high_watermark;
            let at = TopicPartition { topic: name.into(), partition };
            let mut reader = CommittedRecordReader::new("destination", cluster, topic, at, sample);
            let mut found = BTreeSet::new();
            while let Some(record) = reader.next_record().await.map_err(|error| error.to_string())? {
                found.extend(key_of(&record.body).and_then(connector_of));
            }
            Ok::<_, String>(found)
        });
    }
    Ok(try_join_ordered(READ_AT_ONCE, reads).await?.into_iter().flatten().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_key_of_connect_names_a_connector() {
        let keys = [r#"["shop",{"server":"db"}]"#, r#"["shop",7]"#, r#"{"id":1}"#, "shop"];
        assert_eq!(keys.map(|key| connector_of(key.as_bytes())), [Some("shop".to_owned()), None, None, None]);
    }
}
