//! Feeds the run of a held mirror from its staging topic, in place of a fetcher (ADR 26). The run advances to the limit of
//! the sealed cut, and in a failover to its end. Only the lag is read from the source.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use catalog::cuts::{Outcomes, SealedPartition};
use catalog::{Catalog, MirrorKey, MirrorTopic, TopicId};
use kafka::api::fetch::{FetchedPartition, TopicPartition};
use kafka::record::batch;
use kafka::record::split::{Gap, Piece};
use tokio::time::sleep;

use crate::clusters::high_watermarks;
use crate::clusters::link_clusters::LinkClusters;
use crate::clusters::log::topic_partition;
use crate::partition::arguments::PartitionArguments;
use crate::partition::lost_offsets::LossReporter;
use crate::pipeline::credit::{BrokerCredit, FrameCredit};
use crate::pipeline::fetcher::{FetchAssignment, FetchStopReason, send_to_appender, split_and_forward};
use crate::staging::chunk::Chunk;
use crate::staging::reader::{Reader, StagedChunk};
use crate::status::registry::PartitionStats;
use crate::support::catalog_port::CatalogPort;

const CREDIT_WAIT: Duration = Duration::from_millis(5);
const LAG_INTERVAL_MS: i64 = 500;

/// What a partition may append next.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// The chunks of `term` hold the offsets up to `end`. `None` means that they were trimmed.
    Copy {
        term: Option<u64>,
        end: i64,
        staging_end: i64,
    },
    LeaveOut {
        end: i64,
    },
}

fn next_step(sealed: &SealedPartition, is_landing: bool, offset: i64) -> Option<Step> {
    if offset >= if is_landing { sealed.end } else { sealed.limit() } {
        return None;
    }
    let end = match sealed.left_out.iter().find(|range| range.end > offset) {
        Some(range) if range.start <= offset => return Some(Step::LeaveOut { end: range.end }),
        Some(range) => range.start,
        None => sealed.end,
    };
    let term = sealed.terms.range(..=offset).next_back().map(|(_, term)| *term);
    let end = sealed.terms.range(offset + 1..).next().map_or(end, |(from, _)| end.min(*from));
    Some(Step::Copy { term, end, staging_end: sealed.staging_end })
}

pub struct StagedFeed {
    assignment: FetchAssignment,
    clusters: Arc<LinkClusters>,
    catalog: Arc<dyn CatalogPort>,
    credit: BrokerCredit,
    losses: LossReporter,
    mirror: MirrorKey,
    source_topic_id: TopicId,
    staging: TopicPartition,
}

impl StagedFeed {
    pub fn new(
        arguments: &PartitionArguments,
        staging_topic: &Arc<str>,
        assignment: FetchAssignment,
        credit: BrokerCredit,
    ) -> Self {
        Self {
            assignment,
            clusters: arguments.clusters.clone(),
            catalog: arguments.catalog.clone(),
            credit,
            losses: LossReporter::of(arguments),
            mirror: arguments.mirror.clone(),
            source_topic_id: arguments.context.source_topic_id,
            staging: topic_partition(staging_topic, arguments.partition),
        }
    }

    /// Runs until an error ends the run, or until the task is aborted.
    pub async fn run(mut self) {
        let _share = self.credit.claim_share();
        let stats = self.assignment.stats.clone();
        let catalog = self.catalog.clone();
        let mirror = self.mirror.clone();
        let index = self.staging.partition as u32;
        let lag = follow_source(
            self.clusters.clone(),
            self.assignment.source.clone(),
            self.source_topic_id,
            |end, now_ms| record_source_end(&catalog.applied().catalog, &mirror, index, &stats, end, now_ms),
        );
        let Err(stop) = tokio::select! {
            biased;
            ended = self.feed() => ended,
            never = lag => Ok(never),
        };
        stats.causes().record_fault(&stop.to_string().into(), self.clusters.now_ms());
        self.assignment.owner.report(&stop);
    }

    async fn feed(&mut self) -> Result<Infallible, FetchStopReason> {
        let mut reader = Reader::open(self.clusters.staging(), self.staging.clone()).await.map_err(retry)?;
        loop {
            let (step, outcomes) =
                self.wait_for_step().await.ok_or_else(|| retry("consensus has stopped".into()))?;
            while !self.credit.has_room(
                self.assignment.stats.outstanding_bytes.load(Ordering::Relaxed),
                self.assignment.fills_gaps,
            ) {
                sleep(CREDIT_WAIT).await;
            }
            match step {
                Step::LeaveOut { end } => {
                    let frame = self.credit.reserve(1).await.fit(1);
                    // No owner has sent these records, so the gap need not wait for a late batch.
                    let gap =
                        Gap { is_transactional: true, ..Gap::removed(self.assignment.next_offset, end, -1) };
                    self.send_gap(gap, &frame).await?;
                }
                Step::Copy { term, end, staging_end } => {
                    let offset = self.assignment.next_offset;
                    if offset < outcomes.known_from {
                        return Err(retry(reader.missing(offset)));
                    }
                    let term = term.ok_or_else(|| retry(reader.missing(offset)))?;
                    // The credit covers the response and the chunks that are copied out of it.
                    let reserved = self.credit.reserve(2 * reader.fetch_bytes(staging_end)).await;
                    let chunks = reader.read(term, offset, staging_end, &outcomes).await.map_err(retry)?;
                    if chunks.is_empty() {
                        return Err(retry(reader.missing(offset)));
                    }
                    let frame = reserved.fit(chunks.iter().map(|(chunk, _)| chunk.records.len() + 1).sum());
                    self.forward_all(&mut reader, chunks, end, &frame).await?;
                }
            }
        }
    }

    async fn wait_for_step(&self) -> Option<(Step, Arc<Outcomes>)> {
        let step = |mirror: &Arc<MirrorTopic>| {
            let sealed = mirror.sealed_partition(self.staging.partition as usize)?;
            mirror.cut.staging_topic.as_ref().filter(|topic| **topic == self.staging.topic)?;
            self.assignment.stats.raise_source_ends(sealed.end, sealed.limit());
            let step = next_step(sealed, mirror.is_landing(), self.assignment.next_offset)?;
            Some((
                step,
                mirror.cut_outcomes.get(&(self.staging.partition as u32)).cloned().unwrap_or_default(),
            ))
        };
        let mut watch = self.catalog.watch();
        loop {
            if let Some(step) = watch.borrow_and_update().catalog.mirror(&self.mirror).and_then(step) {
                return Some(step);
            }
            watch.changed().await.ok()?;
        }
    }

    async fn forward_all(
        &mut self,
        reader: &mut Reader,
        chunks: Vec<StagedChunk>,
        end: i64,
        frame: &Arc<FrameCredit>,
    ) -> Result<(), FetchStopReason> {
        for (chunk, staged) in chunks {
            if chunk.offsets.start > self.assignment.next_offset {
                return Err(retry(reader.missing(self.assignment.next_offset)));
            }
            let chunk_end = chunk.offsets.end;
            self.forward(chunk, end.min(chunk_end), frame).await?;
            let is_used_up = self.assignment.next_offset >= chunk_end;
            reader.cursor = if is_used_up { staged.end } else { staged.start };
            if !is_used_up || chunk_end >= end {
                break;
            }
        }
        Ok(())
    }

    /// Forwards at least one offset of the chunk, and none from `end` on.
    async fn forward(
        &mut self,
        Chunk { offsets, is_purged, aborted, mut records }: Chunk,
        end: i64,
        frame: &Arc<FrameCredit>,
    ) -> Result<(), FetchStopReason> {
        let from = self.assignment.next_offset;
        if is_purged {
            // The verdict of a failover depends on this record, so it precedes the gap.
            let recorded = self.losses.report(from..end).await;
            recorded.map_err(|error| retry(error.to_string()))?;
        }
        if end < offsets.end {
            records.truncate(
                batch::all(&records)
                    .take_while(|batch| batch.header.base_offset < end)
                    .map(|batch| batch.size_bytes())
                    .sum(),
            );
        }
        let high_watermark = self.assignment.stats.source_high_watermark.load(Ordering::Relaxed).max(end);
        let fetched = FetchedPartition {
            partition: self.assignment.source.clone(),
            error: None,
            high_watermark,
            last_stable_offset: high_watermark,
            log_start_offset: 0,
            preferred_read_replica: None,
            aborted,
            records,
        };
        match split_and_forward(&mut self.assignment, &fetched, &self.credit, frame, self.clusters.now_ms())
            .await
        {
            Some(stop) => Err(stop),
            None if self.assignment.next_offset > from => Ok(()),
            None if batch::at_or_after(&fetched.records, from).is_none() => {
                self.send_gap(Gap::removed(from, end, -1), frame).await
            }
            None => Err(retry(format!("the staged batch at offset {from} does not end within the cut"))),
        }
    }

    async fn send_gap(&mut self, gap: Gap, frame: &Arc<FrameCredit>) -> Result<(), FetchStopReason> {
        let mut pieces = vec![Piece::Gap(gap)];
        self.assignment.gap_dating.apply(&mut pieces);
        send_to_appender(&mut self.assignment, pieces, &self.credit, frame, 0).await.map_or(Ok(()), Err)
    }
}

fn retry(reason: String) -> FetchStopReason {
    FetchStopReason::ConnectionLost { reason }
}

/// Records the source's high watermark, and the open transaction for which the partition or the whole cut waits.
fn record_source_end(
    catalog: &Catalog,
    key: &MirrorKey,
    index: u32,
    stats: &PartitionStats,
    end: i64,
    now_ms: i64,
) {
    let Some((link, mirror)) = catalog.links.get(&key.link).zip(catalog.mirror(key)) else { return };
    let limit = mirror.sealed_partition(index as usize).map_or(0, SealedPartition::limit);
    let is_open = mirror.cut_outcomes.get(&index).is_some_and(|outcomes| outcomes.is_open_at_limit);
    stats.record_fetch_response(end, if is_open { limit.min(end) } else { end }, now_ms);
    if let Some(wait) = link.cuts.transaction_wait() {
        stats.record_cut_wait(wait, limit..end, now_ms);
    }
}

/// Keeps the partition's lag current. All partitions ask at the same moments, so that they share their requests.
async fn follow_source(
    clusters: Arc<LinkClusters>,
    partition: TopicPartition,
    topic_id: TopicId,
    record: impl Fn(i64, i64),
) -> Infallible {
    let source = (partition, topic_id);
    loop {
        let found = high_watermarks::of_partitions(
            clusters.source(),
            &clusters.metadata().source,
            std::iter::once(&source),
        )
        .await;
        if let Some(&end) = found.get(&source.0) {
            record(end, clusters.now_ms());
        }
        sleep(Duration::from_millis(
            (LAG_INTERVAL_MS - clusters.now_ms().rem_euclid(LAG_INTERVAL_MS)) as u64,
        ))
        .await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failover_passes_the_first_record_that_is_left_out() {
        let terms = [(2, 1), (5, 3)].into();
        let sealed =
            SealedPartition { end: 20, left_out: vec![10..12, 15..16], terms, ..SealedPartition::default() };
        let copy = |term, end| Some(Step::Copy { term, end, staging_end: 0 });
        let running = [1, 4, 5, 10].map(|offset| next_step(&sealed, false, offset));
        assert_eq!(running, [copy(None, 2), copy(Some(1), 5), copy(Some(3), 10), None]);
        let landing = [11, 12, 16, 20].map(|offset| next_step(&sealed, true, offset));
        assert_eq!(landing, [Some(Step::LeaveOut { end: 12 }), copy(Some(3), 15), copy(Some(3), 20), None]);
    }
}
