//! Finds the offset at which the mirrored records of each fenced partition end.
//!
//! This module appends nothing. It only trims prefix fillers that consumers would otherwise see.

use std::collections::BTreeMap;

use catalog::model::MirrorPartition;
use catalog::stop::StoppedPartition;
use catalog::{Fill, MirrorError, MirrorTopic, ProducerIdentity};
use data_path::clusters::log::tail_check::{self, WriterIdentity};
use data_path::clusters::log::topic_partition;
use data_path::config::topic;
use kafka::api::fetch::TopicPartition;
use kafka::api::offsets::{self, LogEnds};
use kafka::record::batch::BatchHeader;
use kafka::{Connection, ErrorCode, TopicMetadata};
use tokio::time::Instant;

use super::read_back::{BackwardWalk, FailedLeaders};
use super::{FenceAttempt, FenceTarget, POLL, STEP_LIMIT, WrittenFences};

/// The maximum number of batches that are read backwards from the log end to find the start of the fence.
/// Each earlier attempt may have left a marker, and a coordinator may have written several.
const READ_BACK_MAX: usize = 256;

pub(super) struct EndedPartition {
    pub start: i64,
    pub end: StoppedPartition,
    /// The reason why the partition's fillers could not be trimmed.
    pub trim_remark: Option<String>,
    /// The reason why the last batches could not be read. The end of the records is then an estimate.
    pub read_error: Option<String>,
}

impl FenceAttempt<'_> {
    /// Returns where the mirror ended in this partition.
    pub(super) async fn partition_end(
        &self,
        topic: &TopicMetadata,
        mirror: &MirrorTopic,
        target: &FenceTarget,
        failed_leaders: &FailedLeaders,
        written: WrittenFences,
    ) -> Result<EndedPartition, String> {
        let mut found = self.walk_back(topic, mirror, target, failed_leaders, written).await?;
        if let Some(partition) = mirror.partitions.get(target.partition as usize) {
            found.end.records_end = partition.mirrored_end(found.end.records_end);
        }
        Ok(found)
    }

    async fn walk_back(
        &self,
        topic: &TopicMetadata,
        mirror: &MirrorTopic,
        target: &FenceTarget,
        failed_leaders: &FailedLeaders,
        written: WrittenFences,
    ) -> Result<EndedPartition, String> {
        let connection = self.destination.control(target.leader).await.map_err(|e| e.to_string())?;
        let at = topic_partition(&self.key.topic, target.partition);
        let ends = replicated_log_ends(self, &at, target).await?;
        let partition = mirror.partitions.get(target.partition as usize);
        let filled_to = partition.map_or(0, |partition| visibly_filled_to(partition, &mirror.configs));
        // Nothing trims fillers after the stop, so they would remain as records of an ordinary topic.
        let trim_to = filled_to.min(ends.high_watermark);
        let trim_remark = match ends.start_offset < trim_to {
            true => Box::pin(self.trim_prefix(&connection, &at, trim_to)).await?,
            false => None,
        };
        let start = if trim_remark.is_none() { ends.start_offset.max(trim_to) } else { ends.start_offset };
        let adopted_end = mirror.adopted_end(target.partition);
        let lowest_offset = start.max(adopted_end);
        let fill = partition.and_then(|partition| partition.fill.as_ref());
        let mut scan = TailScan { producer: self.producer, fill, records_end: ends.end_offset };
        let mut walk =
            BackwardWalk::new(failed_leaders, self.destination, target.leader, &at, topic, lowest_offset);
        let mut offset = ends.end_offset - 1;
        for _ in 0..READ_BACK_MAX {
            let read = match walk.step_to(offset).await {
                Ok(read) => read,
                Err(error) => {
                    let before_fences = (ends.end_offset - written.offsets(fill)).max(lowest_offset);
                    scan.records_end = scan.records_end.min(before_fences);
                    let read_error = Some(error.to_string());
                    return Ok(EndedPartition {
                        start,
                        end: scan.end(ends.end_offset),
                        trim_remark,
                        read_error,
                    });
                }
            };
            let Some(header) = read.filter(|header| scan.step_back(header)) else {
                return Ok(EndedPartition {
                    start,
                    end: scan.end(ends.end_offset),
                    trim_remark,
                    read_error: None,
                });
            };
            offset = header.base_offset - 1;
        }
        if scan.records_end == offset + 1 {
            // Clients have written many batches since the mirror ended, so a binary search finds their first
            // batch.
            let is_repaired = mirror.repaired_end(target.partition).is_some();
            let author = WriterIdentity { producer: self.producer, fill, adopted_end, is_repaired };
            let search =
                tail_check::first_foreign(&connection, &at, author, topic.topic_id, start, scan.records_end);
            scan.records_end = Box::pin(search).await;
        }
        Ok(EndedPartition { start, end: scan.end(ends.end_offset), trim_remark, read_error: None })
    }

    /// Trims the log up to the mirror's start offset. Returns a remark if the trim fails for a reason that
    /// only an operator can fix.
    async fn trim_prefix(
        &self,
        connection: &Connection,
        at: &TopicPartition,
        trim_to: i64,
    ) -> Result<Option<String>, String> {
        if !(self.gate)() {
            return Err("this node to hold a lease".into());
        }
        let error = match offsets::delete_records(connection, &at.topic, at.partition, trim_to).await {
            Ok(()) => return Ok(None),
            Err(error) => error,
        };
        let next_step = match error.code() {
            Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => "grant DELETE on the topic, and delete them",
            Some(ErrorCode::POLICY_VIOLATION) => {
                "its cleanup.policy must contain delete for them to be deleted"
            }
            _ if matches!(error, kafka::Error::Unsupported { .. }) => "start consumers at that offset",
            _ => return Err(format!("{error}; the fillers below offset {trim_to} must be deleted first")),
        };
        Ok(Some(format!(
            "partition {}: the records below offset {trim_to} are fillers, not source records, and could \
             not be deleted: {error}; {next_step}",
            at.partition
        )))
    }
}

/// Returns the offset below which the log may have visible fillers and has no foreign records.
///
/// A log that cannot be trimmed has invisible markers there instead. Its prefix was settled before the first
/// marker was written.
fn visibly_filled_to(partition: &MirrorPartition, configs: &BTreeMap<String, String>) -> i64 {
    let prefix = partition.prefix.filter(|prefix| !prefix.settled || topic::can_trim(configs));
    let foreign = partition.failure.as_ref().filter(|failure| failure.error == MirrorError::ForeignWrite);
    prefix.map_or(0, |prefix| prefix.log_start.min(foreign.map_or(i64::MAX, |foreign| foreign.offset)))
}

/// A backward scan from the log end over the batches that follow a mirror's records.
struct TailScan<'a> {
    producer: ProducerIdentity,
    fill: Option<&'a Fill>,
    records_end: i64,
}

impl TailScan<'_> {
    /// Steps back over a batch, or returns false if the batch holds mirrored records.
    ///
    /// A fence marker, or a batch from a client that did not wait for the stop, lowers `records_end`. Gap
    /// markers, and the marker that fences them, leave `records_end` unchanged.
    fn step_back(&mut self, header: &BatchHeader) -> bool {
        let (id, is_control) = (header.producer_id, header.is_control());
        if id == self.producer.producer_id && !is_control {
            return false;
        }
        if !(is_control && self.fill.is_some_and(|fill| fill.has_used(id))) {
            self.records_end = header.base_offset;
        }
        true
    }

    fn end(&self, log_end: i64) -> StoppedPartition {
        StoppedPartition { records_end: self.records_end, log_end, source_end: None }
    }
}

/// Returns the log's offsets once the followers have replicated the whole log.
pub(super) async fn replicated_log_ends(
    attempt: &FenceAttempt<'_>,
    at: &TopicPartition,
    target: &FenceTarget,
) -> Result<LogEnds, String> {
    let started = Instant::now();
    let connection = attempt.destination.control(target.leader).await.map_err(|e| e.to_string())?;
    loop {
        let ends = offsets::log_ends(&connection, &at.topic, at.partition, target.leader_epoch).await;
        let ends = ends.map_err(|e| e.to_string())?;
        if ends.known_end().is_some() {
            return Ok(ends);
        }
        let wait = format!("the followers of partition {} to replicate the whole log", at.partition);
        if started.elapsed() >= STEP_LIMIT {
            return Err(wait);
        }
        attempt.show(&wait);
        tokio::time::sleep(POLL).await;
    }
}

#[cfg(test)]
mod tests {
    use catalog::{NodeId, Prefix};
    use data_path::support::fixture::owned_by;
    use kafka::record::filler::filler_batch;

    use super::*;

    const MIRROR_PRODUCER: ProducerIdentity = ProducerIdentity { producer_id: 7, producer_epoch: 0 };
    const CONTROL: i16 = 0x30;

    /// Returns where the mirrored records end in a log of ten offsets that ends with these batches. Each
    /// batch has one offset.
    fn records_end(last_batches: &[(i64, i16)]) -> i64 {
        let fill = Fill { producer_id: 70, next_epoch: 3, earlier: vec![60] };
        let mut walk = TailScan { producer: MIRROR_PRODUCER, fill: Some(&fill), records_end: 10 };
        let header = |place: usize, (producer_id, attributes): (i64, i16)| {
            let base_offset = 10 - last_batches.len() as i64 + place as i64;
            BatchHeader { producer_id, attributes, ..filler_batch(base_offset, 1, false).header }
        };
        let headers: Vec<_> = last_batches.iter().enumerate().map(|(place, of)| header(place, *of)).collect();
        headers.iter().rev().all(|header| walk.step_back(header));
        walk.records_end
    }

    #[test]
    fn a_mirror_ends_at_its_fence_or_at_the_first_client_write() {
        let (mirrored, fence, gap, client) = ((7, 0), (7, CONTROL), (70, CONTROL), (-1, 0));
        assert_eq!(records_end(&[mirrored, fence, gap]), 8);
        assert_eq!(
            records_end(&[mirrored, (60, CONTROL), gap, fence, fence, gap]),
            7,
            "the mirror ends with a gap"
        );
        assert_eq!(records_end(&[mirrored, client, client, fence]), 7);
        assert_eq!(records_end(&[mirrored, client, fence, client, fence, gap, client]), 4);
        assert_eq!(records_end(&[mirrored, (8, CONTROL), fence]), 8, "a marker of another producer");
        assert_eq!(records_end(&[mirrored]), 10, "no fence marker was written");
    }

    #[test]
    fn a_stop_trims_fillers_and_keeps_markers() {
        let filled_to = |settled, policy: &str| {
            let prefix = Some(Prefix { log_start: 5, settled });
            let partition = MirrorPartition { prefix, ..owned_by(NodeId(1), false) };
            let configs = BTreeMap::from([("cleanup.policy".to_owned(), policy.to_owned())]);
            visibly_filled_to(&partition, &configs)
        };
        for policy in ["delete", "compact,delete"] {
            assert_eq!((filled_to(false, policy), filled_to(true, policy)), (5, 5), "{policy}");
        }
        assert_eq!((filled_to(false, "compact"), filled_to(true, "compact")), (5, 0));
    }

    #[test]
    fn foreign_records_inside_the_prefix_are_never_trimmed() {
        let failure = |error| catalog::Failure { error, offset: 3, message: String::new(), at_ms: 1 };
        let filled_to = |error| {
            let prefix = Some(Prefix { log_start: 5, settled: false });
            let partition =
                MirrorPartition { prefix, failure: Some(failure(error)), ..owned_by(NodeId(1), false) };
            visibly_filled_to(&partition, &BTreeMap::new())
        };
        assert_eq!(filled_to(MirrorError::ForeignWrite), 3);
        assert_eq!(filled_to(MirrorError::SourceTopicMayBeDeleted), 5);
    }
}
