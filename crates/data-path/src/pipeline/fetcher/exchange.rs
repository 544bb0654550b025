//! Sizes one Fetch request, waits for its response, and learns the next sizes from it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use kafka::Error;
use kafka::api::fetch::{FetchLimits, FetchPosition, FetchedPartition, Isolation, TopicPartition};
use kafka::net::connection::PendingResponse;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::empty_reads::BacklogRead;
use super::priority::Turn;
use super::slow_network::{bytes_per_second, mean_batch_bytes, whole_batches};
use super::{FetchAssignment, FetchStopReason, FetcherTask, Inbox};

/// The interval at which a fetcher looks at a response that has not arrived completely.
const TRANSFER_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Beside live partitions, a response carries the bytes of at most this time.
const BRIEF_RESPONSE_TIME: Duration = Duration::from_secs(2);
/// On a slow network, backlogs may be fetched batch by batch. Live partitions still share a response of this size.
const SLOW_LIVE_BYTES_MIN: usize = 64 * 1024;
/// The longest wait for a mute. After it, the next fetch times out and its error names the quota.
const MUTE_WAIT_MAX: Duration = Duration::from_secs(300);

pub(super) struct PlannedFetch {
    pub turn: Turn,
    pub wanted: BTreeMap<TopicPartition, FetchPosition>,
    /// The wanted partitions that are known to have records, in order.
    pub behind: Vec<TopicPartition>,
    /// True if a partition was left out because it has used up its credit.
    pub awaits_credit: bool,
    /// The size that the source's governor allows, if it limits this fetch.
    pub governed_bytes: Option<usize>,
    pub limits: FetchLimits,
}

impl FetcherTask {
    /// Handles commands until `work` ends. Hundreds of partitions may be removed or assigned at once.
    pub(super) async fn handle_commands_during<T>(
        &mut self,
        inbox: &mut Inbox,
        work: impl Future<Output = T>,
    ) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                output = &mut work => return output,
                Some(command) = inbox.recv() => self.handle_command(command),
            }
        }
    }

    /// Waits while a quota mutes the connection. A request would hold credit meanwhile, and could time out.
    pub(super) async fn wait_out_mute(&mut self, inbox: &mut Inbox) {
        let Some(until) = self.connection.muted_until() else { return };
        let connection = self.connection.clone();
        let wait = async {
            tokio::select! {
                () = sleep_until(until) => {}
                () = sleep(MUTE_WAIT_MAX) => {}
                _ = connection.wait_closed() => {}
            }
        };
        self.handle_commands_during(inbox, wait).await;
    }

    /// Returns the limits of the next request, and lowers those of the partitions in `behind` if necessary.
    pub(super) fn limits(
        &self,
        turn: Turn,
        wanted: &mut BTreeMap<TopicPartition, FetchPosition>,
        behind: &[TopicPartition],
        awaits_credit: bool,
        governed_bytes: Option<usize>,
    ) -> FetchLimits {
        if let Some(bytes_max) = self.empty_reads.bytes_max() {
            for (_, position) in wanted.iter_mut().filter(|(source, _)| behind.binary_search(source).is_ok())
            {
                position.bytes_max = Some(position.bytes_max.unwrap_or(i32::MAX).min(bytes_max as i32));
            }
        }
        let full_bytes = self.credit.response_bytes_max(self.read_ahead.response_bytes());
        let mut network_bytes = self.network.lock().response_bytes(full_bytes);
        let mut wait_max_ms = self.wait_max_ms();
        if let Turn::Live(wait) = turn {
            network_bytes = network_bytes.map(|bytes| bytes.max(SLOW_LIVE_BYTES_MIN));
            wait_max_ms = wait_max_ms.min(wait.as_nanos().div_ceil(1_000_000) as i32);
        }
        let lower_sizes =
            [network_bytes, self.brief_response_bytes(turn), self.paced_response_bytes(governed_bytes)];
        let slow_bytes = lower_sizes.into_iter().flatten().min().filter(|bytes| *bytes < full_bytes);
        // Each partition that reaches its limit ends in a truncated batch, which a slow network cannot afford. The
        // partitions then fill whole responses in turn.
        let sharing = if slow_bytes.is_some() { 1 } else { wanted.len() };
        let mut response_bytes = slow_bytes.unwrap_or(full_bytes);
        if behind.is_empty() {
            response_bytes = response_bytes.min(self.credit.idle_response_bytes_max());
        }
        FetchLimits {
            wait_max_ms,
            // While a partition waits for credit, the broker must not wait for new data. It must still wait
            // for reads from remote storage (KIP-405), so only `min_bytes` is lowered.
            min_bytes: if awaits_credit { 0 } else { self.settings.min_bytes },
            isolation: Isolation::ReadCommitted,
            response_bytes_max: response_bytes as i32,
            partition_bytes_max: self.settings.partition_bytes_max(full_bytes, sharing) as i32,
        }
    }

    /// Returns the size of a response that neither a quota nor a slow network turns into a long wait for live partitions.
    /// Returns `None` if any size will do.
    fn brief_response_bytes(&self, turn: Turn) -> Option<usize> {
        let recent_bytes = self.backlog_pacer.bytes_within(BRIEF_RESPONSE_TIME);
        if !self.backlog_pacer.has_quota() {
            return self.may_delay_live().then_some(recent_bytes);
        }
        if turn != Turn::All || self.entries.values().all(FetchAssignment::is_live) {
            return Some(recent_bytes);
        }
        let bytes = self.backlog_pacer.slice_bytes(Instant::now()).unwrap_or(recent_bytes);
        Some(whole_batches(bytes, self.backlog_batch_bytes))
    }

    /// Counts a response against the source's quota, and learns the size of the backlogs' batches if they are paced.
    pub(super) fn pace_backlogs(&mut self, partitions: &[FetchedPartition], is_governed: bool) {
        let now = Instant::now();
        let mut backlog_bytes = 0;
        if self.backlog_pacer.has_quota() || is_governed || self.read_pacer.capped_bytes().is_some() {
            let records = self.backlog_records(partitions);
            backlog_bytes = records.iter().map(|records| records.len()).sum();
            self.backlog_batch_bytes =
                mean_batch_bytes(records.into_iter()).unwrap_or(self.backlog_batch_bytes);
        }
        let bytes = partitions.iter().map(|fetched| fetched.records.len()).sum();
        self.backlog_pacer.record_bytes(now, bytes, backlog_bytes);
        let throttle_ms = self.session.throttled_ms().unwrap_or(0).unsigned_abs();
        self.backlog_pacer.record_throttle(now, Duration::from_millis(throttle_ms.into()));
    }

    /// Waits for a response. If the network is too slow for its size, all runs end and resume with smaller fetches.
    pub(super) async fn receive(
        &mut self,
        inbox: &mut Inbox,
        mut response: PendingResponse,
        limits: &FetchLimits,
    ) -> Result<Bytes, Error> {
        loop {
            let wait = timeout(TRANSFER_CHECK_INTERVAL, response.wait());
            if let Ok(body) = self.handle_commands_during(inbox, wait).await {
                return body;
            }
            let arriving = self.connection.transfer().filter(|transfer| {
                transfer.missing_bytes() > 0 && transfer.last_byte_at.elapsed() < transfer.duration()
            });
            let Some(transfer) = arriving else { continue };
            let address = self.connection.address().to_owned();
            let text = Arc::from(format!(
                "the network from source broker {address} is slow: a fetch response of {} kB arrives at {} kB/s",
                transfer.frame_bytes / 1_000,
                bytes_per_second(&transfer) / 1_000
            ));
            self.starved().for_each(|entry| entry.stats.causes().record_slowness(&text, self.clock.now_ms()));
            let round_trip = self.connection.round_trip().unwrap_or_default();
            if self.network.lock().should_abandon(&transfer, limits.response_bytes_max as usize, round_trip) {
                tracing::info!("{text}; continuing with smaller fetches");
                // The partitions must not be assigned to this fetcher again.
                inbox.close();
                self.end_runs(|_| true, &FetchStopReason::Rerouted);
                return Err(Error::Closed {
                    address,
                    reason: "its response was too large for the network".into(),
                });
            }
        }
    }

    /// Adapts the size of responses to the one that the connection has received last.
    pub(super) fn adapt_response_size(&mut self, partitions: &[FetchedPartition], limits: &FetchLimits) {
        let records = || partitions.iter().map(|fetched| &fetched.records[..]);
        if let Some(transfer) = self.connection.transfer() {
            let round_trip = self.connection.round_trip().unwrap_or_default();
            self.network.lock().on_response(
                &transfer,
                records(),
                self.read_ahead.response_bytes(),
                round_trip,
            );
        }
        let bytes: usize = records().map(<[u8]>::len).sum();
        self.oversized_bytes = if bytes > limits.response_bytes_max as usize { bytes } else { 0 };
    }

    /// Adapts the size for partitions that are behind, after a response was forwarded.
    /// `behind` lists the partitions that were known to have records, in order.
    pub(super) fn adapt_backlog_size(
        &mut self,
        partitions: &[FetchedPartition],
        behind: &[TopicPartition],
        limits: &FetchLimits,
        took: Duration,
    ) {
        let bytes: usize = partitions.iter().map(|fetched| fetched.records.len()).sum();
        let is_behind = |source: &TopicPartition| behind.binary_search(source).is_ok();
        let of_backlog = partitions.iter().filter(|fetched| is_behind(&fetched.partition));
        let received_bytes = of_backlog.map(|fetched| fetched.records.len()).sum();
        // The response may have ended a run, or shown that the records belong to an open transaction.
        let mut waiting =
            self.entries.values().filter(|entry| entry.is_behind() && is_behind(&entry.source)).peekable();
        if !self.session.omitted_are_unchanged()
            || behind.is_empty()
            || (received_bytes == 0 && waiting.peek().is_none())
        {
            return;
        }
        let before = self.empty_reads.bytes_max();
        let requested_bytes = (limits.partition_bytes_max.min(limits.response_bytes_max) as usize)
            .min(before.unwrap_or(usize::MAX));
        let read = BacklogRead { requested_bytes, received_bytes, other_bytes: bytes - received_bytes, took };
        if !self.empty_reads.on_response(&read) {
            return;
        }
        let text = Arc::from(format!(
            "source broker {} returned none of the records that it has, so Lockstep has reduced its fetches to {} KiB; \
             if the records are in remote storage, raise remote.fetch.max.wait.ms at the source; if the topic is \
             compacted, the source may have removed its last offsets, as Redpanda does, and the next record that is \
             written to the source partition ends the wait",
            self.connection.address(),
            self.empty_reads.bytes_max().unwrap_or_default() / 1024
        ));
        if before.is_none() {
            tracing::info!("{text}");
        }
        for entry in waiting {
            entry.stats.causes().record_slowness(&text, self.clock.now_ms());
            entry.stats.causes().record_fault(&text, self.clock.now_ms());
        }
    }

    /// Returns the requested partitions that have nothing left to append.
    fn starved(&self) -> impl Iterator<Item = &FetchAssignment> {
        let requested = self.entries.values().filter(|entry| entry.is_requested);
        requested.filter(|entry| entry.stats.outstanding_bytes.load(Ordering::Relaxed) == 0)
    }
}
