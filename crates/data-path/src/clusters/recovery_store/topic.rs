//! Sends the requests for one recovery topic.

use std::ops::Range;
use std::time::Duration;

use catalog::LinkId;
use catalog::ownership::RECORD_PREFIX;
use kafka::api::fetch::TopicPartition;
use kafka::api::produce::{self, PartitionBatch};
use kafka::api::topics::{self, TopicAdminError};
use kafka::api::{create_topics, offsets};
use kafka::client::confirm::{self, ConfirmTimeouts};
use kafka::net::connection::Gate;
use kafka::record::batch::{BatchHeader, HEADER_BYTES, RawBatch};
use kafka::record::filler_timestamp::NO_TIMESTAMP;
use kafka::record::records::{build_batch_in_place, put_record, put_varint, value_of};
use kafka::{Client, Connection, Error, ErrorCode, TopicMetadata};
use tokio::time::timeout;

use super::creation::{self, PARTITIONS, TopicPlan};
use super::error::StoreError;
use crate::clusters::log::error::ReadError;
use crate::clusters::log::reader::CommittedRecordReader;
use crate::clusters::partition_leaders;

pub(super) const RECORDS: i32 = 0;
pub(super) const CLAIMS: i32 = 1;
const PRODUCE_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest record arrives within this time at about 1 MB/s.
const SCAN_TIMEOUT: Duration = Duration::from_secs(30);

pub fn topic_name(link: &LinkId) -> String {
    format!("{RECORD_PREFIX}{}", link.0)
}

pub(super) struct RecoveryTopic<'a> {
    client: &'a Client,
    name: String,
    metadata: TopicMetadata,
}

impl<'a> RecoveryTopic<'a> {
    pub async fn find(client: &'a Client, link: &LinkId) -> Result<Option<Self>, StoreError> {
        let name = topic_name(link);
        let metadata = client.metadata(Some(&[&name])).await?;
        // A broker that has just started may know neither topics nor brokers yet.
        let knows_topics = !metadata.brokers.is_empty();
        match partition_leaders::listed(&metadata, &name) {
            Ok(found) => Ok(Some(Self { client, name, metadata: found.clone() })),
            Err(error) if knows_topics && error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                Ok(None)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Creates the topic, unless it exists.
    pub async fn create(client: &'a Client, link: &LinkId) -> Result<Self, StoreError> {
        let name = topic_name(link);
        if let Some(TopicPlan { replicas, configs, refused, .. }) = creation::plan(client, &name).await? {
            match create_topics::create(client, &name, PARTITIONS, replicas, &configs, false).await {
                Ok(_) | Err(TopicAdminError::Refused { code: ErrorCode::TOPIC_ALREADY_EXISTS, .. }) => {}
                Err(error) => return Err(error.into()),
            }
            if !refused.is_empty() {
                tracing::warn!(topic = name, left_out = ?refused.keys(), "the destination refuses some configs of a recovery topic");
            }
        }
        let served = || async {
            let metadata = partition_leaders::topic(client, &name).await?;
            partition_leaders::log_ends(client, &name, &metadata.partitions).await?;
            Ok(metadata)
        };
        let metadata = partition_leaders::retry_until_known(served).await?;
        Ok(Self { client, name, metadata })
    }

    pub async fn delete(&self) -> Result<(), TopicAdminError> {
        topics::delete_topic(self.client, &self.name, self.metadata.topic_id, None).await
    }

    pub fn damaged(&self, why: &str) -> StoreError {
        StoreError::Damaged(format!("topic '{}' is damaged: {why}", self.name))
    }

    /// Returns false for a topic that somebody else has created with one partition.
    pub fn can_hold_claims(&self) -> bool {
        self.metadata.partitions.contains_key(&CLAIMS)
    }

    async fn leader(&self, partition: i32) -> Result<Connection, StoreError> {
        let found = self.metadata.partitions.get(&partition);
        let found = found.ok_or_else(|| self.damaged("it needs two partitions"))?;
        let Some(leader) = found.leader else {
            return Err(StoreError::Unavailable(format!(
                "{}[{partition}] has no partition leader",
                self.name
            )));
        };
        Ok(self.client.control(leader).await?)
    }

    /// Returns offsets that include every record which was acknowledged before the call and is not trimmed.
    pub async fn offsets(&self, partition: i32) -> Result<Range<i64>, StoreError> {
        let leader = self.leader(partition).await?;
        let leader_epoch = self.metadata.partitions[&partition].leader_epoch;
        let ends = offsets::log_ends(&leader, &self.name, partition, leader_epoch).await?;
        let is_wanted = |index| index == partition;
        let confirmed =
            confirm::leaders(self.client, &self.name, &self.metadata, is_wanted, ConfirmTimeouts::FULL).await;
        confirmed.map_err(|why| StoreError::Unavailable(why.to_string()))?;
        Ok(ends.start_offset..ends.end_offset)
    }

    /// Calls `visit` with the offset and the value of each record in `offsets`.
    pub async fn scan(
        &self,
        partition: i32,
        offsets: Range<i64>,
        mut visit: impl FnMut(i64, &[u8]),
    ) -> Result<(), StoreError> {
        let at = TopicPartition { topic: self.name.as_str().into(), partition };
        let mut reader = CommittedRecordReader::new("destination", self.client, &self.metadata, at, offsets);
        let scan = async {
            while let Some(record) = reader.next_record().await? {
                visit(record.offset, value_of(&record.body).unwrap_or_default());
            }
            Ok::<(), ReadError>(())
        };
        match timeout(SCAN_TIMEOUT, scan).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(ReadError::Retriable(why))) => Err(StoreError::Unavailable(why)),
            Ok(Err(ReadError::NotAuthorized(why))) => Err(StoreError::NotReadable(why)),
            Ok(Err(ReadError::Unreadable(why))) => Err(self.damaged(&why)),
            Err(_) => Err(StoreError::Unavailable(format!(
                "topic '{}' was not read within {} s",
                self.name,
                SCAN_TIMEOUT.as_secs()
            ))),
        }
    }

    /// Appends one record, and returns its offset. Kafka 4 refuses the time of a clock that is an hour ahead, but it
    /// accepts a record without a timestamp.
    pub async fn append(
        &self,
        partition: i32,
        value: &[u8],
        now_ms: i64,
        gate: Option<Gate>,
    ) -> Result<i64, StoreError> {
        let leader = self.leader(partition).await?;
        let what = format!("Produce to {}[{partition}]", self.name);
        for timestamp in [now_ms, NO_TIMESTAMP] {
            let batch = batch_of(value, timestamp).rewrite_header(-1, -1, -1);
            let parts = [PartitionBatch { topic: self.name.as_str().into(), partition, batch }];
            let body = produce::start(&leader, &parts, PRODUCE_TIMEOUT, gate.clone()).await?.wait().await?;
            let (mut responses, _) = produce::decode_response(&leader, body)?;
            let response =
                responses.pop().ok_or_else(|| StoreError::Unavailable(format!("{what} has no result")))?;
            match response.base_offset {
                Ok(offset) => return Ok(offset),
                Err((ErrorCode::INVALID_TIMESTAMP, _)) => {}
                Err((code, _)) => return Err(Error::Broker { what, code }.into()),
            }
        }
        Err(StoreError::Refused(format!(
            "{what}: {}; correct the clock of this node or of the destination's brokers",
            ErrorCode::INVALID_TIMESTAMP
        )))
    }

    pub async fn trim_records(&self, below: i64) -> Result<(), StoreError> {
        offsets::delete_records(&self.leader(RECORDS).await?, &self.name, RECORDS, below).await?;
        Ok(())
    }
}

fn batch_of(value: &[u8], timestamp: i64) -> RawBatch {
    const NO_KEY: i64 = -1;
    const NO_HEADERS: i64 = 0;
    let mut body = Vec::new();
    put_varint(&mut body, NO_KEY);
    put_varint(&mut body, value.len() as i64);
    body.extend_from_slice(value);
    put_varint(&mut body, NO_HEADERS);
    let mut bytes = vec![0; HEADER_BYTES];
    put_record(&mut bytes, 0, 0, 0, &body);
    build_batch_in_place(&BatchHeader::without_producer(1, timestamp), bytes)
}
