//! Collects the gaps of an appender's queues into marker rounds. One round is in flight at a time, and the gaps that
//! become ready meanwhile share the next one.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use catalog::FillIdentity;
use kafka::api::fetch::TopicPartition;
use kafka::api::transactions::Markers;
use kafka::record::split::Gap;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::marker_round::{self, PartitionFill, RoundResult};
use super::{AppenderTask, QueueKey};
use crate::pipeline::append_queue::GapFillError;
use crate::pipeline::append_queue::gap::MARKERS_MAX;
use crate::status::registry::FillerKind;

/// The longest time for which a round waits for the partitions of the previous round. A nearby broker answers their
/// Produce request well within it.
const REJOIN_WAIT_MAX: Duration = Duration::from_millis(10);

/// The markers that one queue has asked for.
pub(super) struct QueuedFill {
    pub key: QueueKey,
    pub run: u64,
    pub gap: Gap,
    pub identity: FillIdentity,
    pub is_fence: bool,
}

/// The fills of one appender, at most one for each queue.
#[derive(Default)]
pub(super) struct Fills {
    waiting: VecDeque<QueuedFill>,
    in_flight: Vec<QueuedFill>,
    /// The number of fills that were in flight or waiting when the last round ended.
    competing: usize,
    /// The queues of the last round, and the time until which the next round may wait for them.
    rejoining: Option<(BTreeSet<QueueKey>, Instant)>,
    /// The task of the round in flight.
    pub round: JoinSet<RoundResult>,
}

impl AppenderTask {
    fn round_markers_max(&self) -> i64 {
        self.pace.markers_max().min(MARKERS_MAX)
    }

    /// Returns one queue's share of a round, so that long gaps do not keep short ones out of it.
    pub(super) fn markers_share(&self) -> i64 {
        (self.round_markers_max() / self.fills.competing.max(1) as i64).max(1)
    }

    pub(super) fn queue_fill(&mut self, fill: QueuedFill) {
        self.pace.on_markers_sent(fill.gap.offsets());
        self.fills.waiting.push_back(fill);
    }

    /// Returns the time until which the next round waits for batches of the last round's partitions, which probably
    /// precede their next gaps. Without the wait, the partitions form two groups that take turns, and the broker
    /// handles twice as many requests.
    pub(super) fn round_deferred_until(&self) -> Option<Instant> {
        if self.fills.waiting.is_empty() {
            return None;
        }
        let (keys, until) = self.fills.rejoining.as_ref()?;
        let in_flight = self.in_flight.front()?;
        in_flight.parts.iter().any(|(key, _)| keys.contains(key)).then_some(*until)
    }

    /// Starts a round for the waiting fills, unless one is in flight.
    pub(super) fn start_marker_round(&mut self) {
        if self.fills.waiting.is_empty() || !self.fills.round.is_empty() {
            return;
        }
        if self.round_deferred_until().is_some_and(|until| Instant::now() < until) {
            return;
        }
        self.fills.rejoining = None;
        let lease_generation = self.lease.current_generation();
        let mut markers_left = self.round_markers_max();
        let mut round = Vec::new();
        while let Some(fill) =
            self.fills.waiting.pop_front_if(|next| round.is_empty() || next.gap.offsets() <= markers_left)
        {
            let entry = self.queues.get(&fill.key).filter(|entry| entry.owner.run == fill.run);
            let Some(entry) = entry.filter(|entry| entry.lease_generation == lease_generation) else {
                self.finish_fill(&fill, Err(GapFillError::NotSent));
                continue;
            };
            let markers = Markers {
                partition: TopicPartition { topic: fill.key.topic.clone(), partition: fill.key.partition },
                producer: (fill.identity.producer_id, fill.identity.producer_epoch),
                count: fill.gap.offsets() as usize,
            };
            let expected_end = (!fill.is_fence).then_some(fill.gap.to);
            let needs_read = !entry.queue.is_fill_checked_by_batch();
            round.push(PartitionFill { markers, leader_epoch: entry.leader_epoch, expected_end, needs_read });
            markers_left -= fill.gap.offsets();
            self.fills.in_flight.push(fill);
        }
        if !round.is_empty() {
            let gate = self.lease.gate(lease_generation, Duration::ZERO);
            self.fills.round.spawn(marker_round::run(self.broker.clone(), round, gate));
        }
    }

    pub(super) fn on_round_result(&mut self, RoundResult { outcomes, latency }: RoundResult) {
        let fills = std::mem::take(&mut self.fills.in_flight);
        self.fills.competing = fills.len() + self.fills.waiting.len();
        if let Some(latency) = latency {
            self.pace.on_markers_response(fills.iter().map(|fill| fill.gap.offsets()).sum(), latency);
        }
        for (fill, outcome) in fills.iter().zip(outcomes) {
            self.finish_fill(fill, outcome);
        }
        let keys = fills.into_iter().map(|fill| fill.key).collect();
        self.fills.rejoining = Some((keys, Instant::now() + REJOIN_WAIT_MAX));
    }

    /// Withdraws the selected fills that have not been sent, so that their queues end without a request in doubt.
    pub(super) fn withdraw_fills(&mut self, is_selected: impl Fn(&QueueKey) -> bool) {
        let withdrawn: VecDeque<QueuedFill>;
        (withdrawn, self.fills.waiting) =
            self.fills.waiting.drain(..).partition(|fill| is_selected(&fill.key));
        for fill in withdrawn {
            self.finish_fill(&fill, Err(GapFillError::NotSent));
        }
    }

    fn finish_fill(&mut self, QueuedFill { key, run, .. }: &QueuedFill, outcome: Result<(), GapFillError>) {
        let Some(entry) = self.queues.get_mut(key).filter(|entry| entry.owner.run == *run) else { return };
        if let Some(gap) = entry.queue.on_gap_filled(outcome) {
            let topic = &key.topic;
            let partition = key.partition;
            tracing::trace!(mark = "gap-filled-with-markers");
            tracing::debug!(%topic, partition, from = gap.from, to = gap.to, "gap filled with markers");
            entry.stats.appended_to(gap.to, self.clock.now_ms());
            entry.metrics.mirror.filled_offsets(FillerKind::Control).increment(gap.offsets() as u64);
            entry.stats.record_filled(FillerKind::Control, gap.offsets() as u64);
            self.ready.add(key, entry);
        }
        self.remove_if_ended(key);
    }
}
