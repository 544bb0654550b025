//! Fetches as a consumer with Kafka's default settings does.

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{FetchRequest, TopicName};
use test_client::batch::OVERHEAD_BYTES;

use super::{Client, text};

const FETCH_VERSION: i16 = 11;
const WAIT_MS_MAX: i32 = 500;
const PARTITION_BYTES_MAX: i32 = 1 << 20;
/// The positions of a batch's length and of its number of records.
const LENGTH_AT: usize = 8;
const COUNT_AT: usize = 57;

impl Client {
    /// Fetches partition 0 from the start of a batch, and returns the next offset. The log must have no gaps.
    pub fn fetch(&mut self, topic: &str, offset: i64) -> Result<i64> {
        let partition =
            FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(PARTITION_BYTES_MAX);
        let wanted =
            FetchTopic::default().with_topic(TopicName(text(topic))).with_partitions(vec![partition]);
        let request =
            FetchRequest::default().with_max_wait_ms(WAIT_MS_MAX).with_min_bytes(1).with_topics(vec![wanted]);
        let response = self.0.call(FETCH_VERSION, &request).with_context(|| format!("fetch {topic}"))?;
        // A throttled response is empty, and the broker reads the next request only after the throttle time.
        if response.throttle_time_ms > 0 && response.responses.is_empty() {
            return Ok(offset);
        }
        let data = response.responses.first().and_then(|topic| topic.partitions.first());
        let data = data.context("the Fetch response is empty")?;
        ensure!(data.error_code == 0, "fetch {topic}: error {}", data.error_code);
        let (mut rest, mut next_offset) = (data.records.as_deref().unwrap_or_default(), offset);
        while let Some((count, bytes)) = whole_batch(rest) {
            next_offset += i64::from(count);
            rest = &rest[bytes..];
        }
        Ok(next_offset)
    }
}

/// Returns the records and the bytes of the first batch, unless the response ends within it.
fn whole_batch(data: &[u8]) -> Option<(u32, usize)> {
    let number_at = |at: usize| Some(u32::from_be_bytes(*data.get(at..)?.first_chunk()?));
    let bytes = OVERHEAD_BYTES + number_at(LENGTH_AT)? as usize;
    (bytes <= data.len()).then_some((number_at(COUNT_AT)?, bytes))
}
