//! Reports the batches of a fetch response to the planner. This module does no I/O.

use catalog::cuts::SealedOffset;
use data_path::staging::chunk::Chunk;
use data_path::staging::lasting;
use data_path::staging::leaders::Ends;
use kafka::api::fetch::{FetchedPartition, TopicPartition};
use kafka::record::batch::RawBatch;
use kafka::record::coordinator_logs::{self, CONSUMER_OFFSETS, FormatError, OffsetCommit, TRANSACTION_STATE};
use kafka::record::records::{Record, Records, decompress};
use kafka::record::transactional::{Role, roles};
use settings::filters::Filters;

use super::plan::{Commit, Planner};

/// The facts of one round that give the batches their meaning.
pub struct Scan<'a> {
    /// The ends of `__transaction_state` when the round began. It is empty if the source has no such topic.
    pub first_sweep: &'a Ends,
    pub groups: &'a Filters,
}

impl Scan<'_> {
    /// Reads the batches below `end`, and returns them unless there are none.
    pub fn partition(
        &self,
        planner: &mut Planner,
        fetched: &FetchedPartition,
        end: i64,
    ) -> Result<Option<Chunk>, String> {
        let at = &fetched.partition;
        let from = planner.position(at);
        let (mut position, mut bytes) = (from, 0);
        for (batch, role) in roles(&fetched.records, fetched.aborted.clone()) {
            let header = batch.header;
            // The checksum does not cover the base offset, so a damaged one could look like a removal.
            if position >= end || header.next_offset() > fetched.high_watermark {
                break;
            }
            if header.next_offset() > position && (header.base_offset > position || header.has_holes()) {
                planner.on_removal(at)?;
            }
            if header.base_offset >= end {
                position = end;
                break;
            }
            if header.next_offset() > position {
                self.batch(planner, at, (&batch, role), position)?;
                position = header.next_offset();
            }
            bytes += batch.size_bytes();
        }
        planner.advance(at, position);
        Ok((position > from).then(|| Chunk {
            offsets: from..position,
            is_purged: false,
            aborted: fetched.aborted.clone(),
            records: fetched.records.slice(..bytes),
        }))
    }

    fn batch(
        &self,
        planner: &mut Planner,
        at: &TopicPartition,
        (batch, role): (&RawBatch, Role),
        from: i64,
    ) -> Result<(), String> {
        let header = batch.header;
        match role {
            Role::Invisible => {}
            Role::AbortMarker => planner.on_abort_marker(at, header.producer_id, header.base_offset),
            Role::CommitMarker => {
                planner.on_commit_time(at, header.producer_id, header.max_timestamp);
                planner.on_commit_marker(at, (header.producer_id, header.producer_epoch), header.base_offset)
            }
            Role::Plain if &*at.topic == TRANSACTION_STATE => each_record(batch, |record| {
                let decoded =
                    coordinator_logs::transaction_state(record.key.unwrap_or_default(), record.value);
                let (id, state) = decoded.map_err(|error| unreadable(at, &error))?;
                planner.on_state(id, state, record.offset < self.first_sweep[at])
            })?,
            Role::Plain => {
                let commits = self.commits(planner, at, batch)?;
                planner.on_plain_batch(at, header.next_offset(), commits);
            }
            Role::Transactional if self.first_sweep.is_empty() => return Err(without_transaction_state()),
            Role::Transactional => {
                let commits = self.commits(planner, at, batch)?;
                if planner.covers(at) || !commits.is_empty() {
                    let offsets = header.base_offset.max(from)..header.next_offset();
                    planner.on_transactional_batch(at, header.producer_id, offsets, commits);
                }
            }
        }
        Ok(())
    }

    /// Returns the batch's commits of synced groups in the partitions of the cut, and reports a transaction's other commits.
    fn commits(
        &self,
        planner: &mut Planner,
        at: &TopicPartition,
        batch: &RawBatch,
    ) -> Result<Vec<Commit>, String> {
        let mut commits = Vec::new();
        if &*at.topic != CONSUMER_OFFSETS {
            return Ok(commits);
        }
        each_record(batch, |record| {
            let decoded = coordinator_logs::offset_commit(record.key.unwrap_or_default(), record.value);
            let Some(OffsetCommit { group, topic, partition, committed }) =
                decoded.map_err(|error| unreadable(at, &error))?
            else {
                // Transactions write only offsets here, so this would be a new format of those.
                return if batch.header.is_transactional() {
                    Err(unreadable(at, &FormatError::Malformed))
                } else {
                    Ok(())
                };
            };
            let partition = TopicPartition { topic: topic.into(), partition };
            let is_covered = planner.covers(&partition);
            if is_covered && self.groups.includes(group) {
                let committed = committed.filter(|(offset, _)| *offset >= 0);
                let committed =
                    committed.map(|(offset, metadata)| SealedOffset { offset, metadata: metadata.into() });
                commits.push(Commit { group: group.into(), partition, position: record.offset, committed });
            } else if batch.header.is_transactional() {
                if !is_covered {
                    planner.on_uncovered_input(at, batch.header.producer_id, topic);
                }
                if !self.groups.includes(group) {
                    planner.on_uncovered_group(at, batch.header.producer_id, group);
                }
            }
            Ok(())
        })?;
        Ok(commits)
    }
}

pub fn each_record(
    batch: &RawBatch,
    mut visit: impl FnMut(Record<'_>) -> Result<(), String>,
) -> Result<(), String> {
    Records::new(&batch.header, &decompress(batch)?)?.try_for_each(|record| visit(record?))
}

pub fn unreadable(at: &TopicPartition, error: &FormatError) -> String {
    lasting(&format!("this version of Lockstep cannot read the source's {}: {error}", at.topic))
}

pub fn without_transaction_state() -> String {
    lasting(&format!(
        "the source has transactions but no topic {TRANSACTION_STATE}, and cuts need Apache Kafka"
    ))
}
