//! Finds out what the copy of a deleted source topic holds (ADR 30).

use std::ops::Range;

use catalog::MirrorTopic;
use kafka::Client;

use super::log::tail_check::{self, WriterIdentity};
use super::log::topic_partition;
use super::partition_leaders;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyContent {
    Empty,
    Mirrored,
    /// Another client has written to the copy, or another topic has its name.
    Foreign,
}

/// Reads the last batch of each partition. A mirror appends nothing in place after a foreign batch, so that batch decides.
///
/// # Errors
/// Returns the reason why the content is not known.
pub async fn read(client: &Client, copy: &MirrorTopic) -> Result<CopyContent, String> {
    let text = |error: kafka::Error| error.to_string();
    let name = &copy.name;
    let topic = partition_leaders::topic(client, name).await.map_err(text)?;
    if !copy.destination_topic_id.may_match(topic.topic_id.as_bytes()) {
        return Ok(CopyContent::Foreign);
    }
    let logs = partition_leaders::log_ends(client, name, &topic.partitions).await.map_err(text)?;
    let mut content = CopyContent::Empty;
    for (&index, log) in &logs {
        let end =
            log.known_end().ok_or_else(|| format!("{name}[{index}] is being written, or a replica lags"))?;
        if end <= log.start_offset {
            continue;
        }
        if copy.is_kept_former_source() && unmirrored_in(copy, index as usize, log.start_offset..end) > 0 {
            return Ok(CopyContent::Foreign);
        }
        let Some((producer, partition)) = copy.producer.zip(copy.partitions.get(index as usize)) else {
            return Ok(CopyContent::Foreign);
        };
        let is_own = match copy.stop.as_ref().and_then(|stop| stop.ends.get(index as usize)) {
            Some(stopped) => end <= stopped.log_end,
            None => {
                let leader = topic.partitions[&index].leader.unwrap_or(-1);
                let at = topic_partition(name, index as u32);
                let tail = tail_check::read_with_others(client, leader, &at, topic.topic_id, end - 1).await;
                let tail = tail
                    .map_err(text)?
                    .ok_or_else(|| format!("{name}[{index}] has no batch at its last offset"))?;
                let writer = WriterIdentity {
                    producer,
                    fill: partition.fill.as_ref(),
                    adopted_end: copy.adopted_end(index as u32),
                    is_repaired: copy.repaired_end(index as u32).is_some(),
                };
                writer.wrote_in_place(&tail.header)
            }
        };
        if !is_own {
            return Ok(CopyContent::Foreign);
        }
        content = CopyContent::Mirrored;
    }
    partition_leaders::confirm(client, name, &topic).await?;
    Ok(content)
}

/// Counts the offsets of a former source that lie before or after those that were mirrored.
///
/// # Errors
/// Fails if the topic cannot be read.
pub async fn count_unmirrored(client: &Client, copy: &MirrorTopic) -> Result<i64, kafka::Error> {
    let topic = partition_leaders::topic(client, &copy.name).await?;
    let is_same_topic = copy.destination_topic_id.may_match(topic.topic_id.as_bytes());
    let mut count = 0;
    for (index, log) in partition_leaders::log_ends(client, &copy.name, &topic.partitions).await? {
        count += match is_same_topic {
            true => unmirrored_in(copy, index as usize, log.start_offset..log.end_offset),
            false => log.end_offset - log.start_offset,
        };
    }
    Ok(count)
}

fn unmirrored_in(copy: &MirrorTopic, partition: usize, log: Range<i64>) -> i64 {
    let stopped = copy.stop.as_ref().and_then(|stop| stop.ends.get(partition));
    let mirrored_end = stopped.map_or(0, |stopped| stopped.records_end).min(log.end);
    let mirrored_start = copy.start_offset(partition).max(log.start);
    (log.end - log.start) - (mirrored_end - mirrored_start).max(0)
}
