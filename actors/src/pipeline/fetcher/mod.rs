//! The fetcher owns one connection to a source broker and one fetch session. The session covers partitions
//! that this broker leads and whose mirrors are led by the same destination broker. If the round trip is
//! long, several fetchers run in parallel between the same two brokers (see `fetch_group_count`).
//!
//! The fetcher reserves credit, sends a Fetch request, splits each partition's data into validated batches
//! and gaps, and forwards them to the partition's appender. It ends when its connection ends, and reports
//! that to every partition. It never retries and never decides where a partition resumes. An error, or data
//! that cannot be mirrored, stops the partition's run.

mod forward;
mod held;
mod read_ahead;
mod share_bytes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kafka::api::fetch::{
    FetchLimits, FetchPosition, FetchSession, FetchedPartition, Isolation, TopicPartition,
};
use kafka::record::filler_timestamp::GapTimestamps;
use kafka::record::split::{Gap, Piece, SplitOptions, UnmirrorableBatch};
use kafka::{Connection, Error, ErrorCode};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::config::link::FetchSettings;
use crate::pipeline::RunObserver;
use crate::pipeline::appender::{Appender, QueueKey};
use crate::pipeline::credit::{BrokerCredit, FetcherRegistration, FrameCredit};
use crate::status::link_metrics::LinkMetrics;
use crate::status::registry::PartitionStats;
use crate::support::clock::WallClock;
use forward::{send_to_appender, split_and_forward};
use read_ahead::ReadAhead;

/// The capacity of the command channel. The fetcher handles commands promptly, except while it forwards a
/// response.
const COMMANDS_MAX: usize = 256;

/// The maximum number of fetches in flight from one source broker. A broker serves one request at a time per
/// connection, so each fetch has its own connection.
///
/// With the default link credit, each fetch gets 4 MiB. Over a round trip of 80 ms, `xtask bench` measured
/// 0.83 of the rate without latency, against 0.69 for half as many fetches of 8 MiB.
const FETCH_GROUPS_MAX: u32 = 16;

/// Each multiple of this round-trip time adds one parallel fetch. A full response takes about this long to
/// transfer.
const ROUND_TRIP_PER_GROUP: Duration = Duration::from_millis(5);

/// Returns how many parallel fetches to run from a source broker for each of the `destination_brokers`.
///
/// One fetch is enough for a nearby broker. Its responses then carry more partitions, which makes Produce
/// requests fuller.
pub fn fetch_group_count(round_trip: Option<Duration>, destination_brokers: usize) -> u32 {
    let more = round_trip.map_or(0, |latency| latency.as_millis() / ROUND_TRIP_PER_GROUP.as_millis());
    let wanted = u32::try_from(more).unwrap_or(u32::MAX).saturating_add(1);
    let brokers = u32::try_from(destination_brokers).unwrap_or(u32::MAX).max(1);
    wanted.min(FETCH_GROUPS_MAX / brokers).max(1)
}

/// The delay before the next fetch while a partition waits for credit. During that time, fetches do not ask
/// the broker to wait for data.
const CREDIT_WAIT: Duration = Duration::from_millis(5);

/// How long fetches use a short maximum wait after a partition is assigned.
///
/// A partition that is assigned while the broker waits for data makes no progress until that fetch returns,
/// and no request can end the wait early. Assignments come in bursts, for example when a node stops.
const ASSIGNMENT_BURST: Duration = Duration::from_secs(1);
const BURST_WAIT_MAX_MS: i32 = 100;

/// A partition to fetch, and the append queue that receives its data.
pub struct FetchAssignment {
    pub source: TopicPartition,
    /// The fetch position.
    pub position: FetchPosition,
    /// The next offset to forward to the appender.
    pub next_offset: i64,
    /// The first offset whose record may be mirrored. Records below it in the first batch are deleted at the
    /// source and become a gap in the mirror.
    pub visible_from: i64,
    /// The offset of a batch that was deferred because it ended beyond the high watermark of its response.
    pub deferred_offset: Option<i64>,
    /// The newest timestamp of the data last forwarded, in this run or an earlier one, in milliseconds since
    /// the Unix epoch.
    pub newest_ms: Option<i64>,
    pub split_options: SplitOptions,
    pub gap_dating: GapTimestamps,
    pub queue_key: QueueKey,
    pub appender: Appender,
    pub stats: Arc<PartitionStats>,
    pub owner: FetchOwner,
    /// True if the fetch in flight was sent for this assignment.
    ///
    /// An assignment that is out of credit must not receive data fetched for another mirror of the same
    /// source partition, because it would exceed its credit. A run that began after the fetch was sent does
    /// not receive the data either.
    pub is_requested: bool,
    /// True if the last forwarded chunk was slow because of its gaps. The next chunk is then likely to be
    /// slow too.
    pub fills_gaps: bool,
}

impl FetchAssignment {
    /// Returns true if the next offsets are the skipped ones below the first record, and the source's last
    /// stable offset has reached their end.
    fn has_leading_gap(&self) -> bool {
        let stable_to = self.stats.source_last_stable_offset.load(Ordering::Relaxed);
        self.next_offset < self.visible_from && stable_to >= self.visible_from
    }
}

/// Reports to the partition that fetching has stopped. It reports exactly once, at the latest when it is
/// dropped.
pub struct FetchOwner {
    partition: Arc<dyn RunObserver>,
    run: u64,
    has_reported: bool,
}

impl FetchOwner {
    pub fn new(partition: Arc<dyn RunObserver>, run: u64) -> Self {
        Self { partition, run, has_reported: false }
    }

    pub fn report(&mut self, stop: &FetchStopReason) {
        if !std::mem::replace(&mut self.has_reported, true) {
            self.partition.fetch_stopped(self.run, stop);
        }
    }
}

impl Drop for FetchOwner {
    fn drop(&mut self) {
        self.report(&FetchStopReason::ConnectionLost { reason: "the fetcher ended".into() });
    }
}

pub enum FetcherCommand {
    Assign(Box<FetchAssignment>),
    Remove { source: TopicPartition, queue_key: QueueKey, run: u64 },
}

/// The reason why fetching stopped for a partition.
#[derive(Clone, Debug)]
pub enum FetchStopReason {
    /// The source broker returned an error for this partition.
    Rejected(ErrorCode),
    /// The next batch cannot be mirrored.
    Unmirrorable(UnmirrorableBatch),
    /// The connection ended.
    ConnectionLost { reason: String },
    /// The filler task has queued all of its batches, or the wait for the cleanup policy has ended.
    Filled,
    /// The mirror topic's prefix was trimmed, but the topic still has the temporary cleanup policy.
    PolicyNotRestored,
}

impl std::fmt::Display for FetchStopReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Rejected(code) => write!(f, "the source broker rejected the fetch: {code}"),
            Self::Unmirrorable(obstacle) => write!(f, "{obstacle:?}"),
            Self::ConnectionLost { reason } => f.write_str(reason),
            Self::Filled => f.write_str("filled"),
            Self::PolicyNotRestored => f.write_str(
                "the mirror topic's cleanup.policy still includes delete, which was added to trim the \
                 fillers below its first record",
            ),
        }
    }
}

/// A handle to a fetcher task. The task ends when the last handle is dropped.
#[derive(Clone)]
pub struct Fetcher {
    commands: mpsc::Sender<FetcherCommand>,
}

impl Fetcher {
    pub fn start(
        connection: Connection,
        credit: BrokerCredit,
        settings: FetchSettings,
        metrics: LinkMetrics,
        clock: WallClock,
    ) -> Self {
        let (commands, inbox) = mpsc::channel(COMMANDS_MAX);
        let task = FetcherTask {
            connection,
            registration: None,
            credit,
            settings,
            read_ahead: ReadAhead::new(settings.response_bytes_max),
            metrics,
            clock,
            session: FetchSession::default(),
            entries: BTreeMap::new(),
            assigned_at: Instant::now(),
        };
        tokio::spawn(task.run(inbox));
        Self { commands }
    }

    pub fn is_running(&self) -> bool {
        !self.commands.is_closed()
    }

    /// Sends a command to the fetcher. Returns false if the fetcher has ended, in which case its partitions
    /// have been notified.
    pub async fn send(&self, command: FetcherCommand) -> bool {
        self.commands.send(command).await.is_ok()
    }
}

/// One source partition may feed several mirror topics of a link, and each mirror has its own entry. Entries
/// of the same source partition that are at different offsets are fetched in turn.
type EntryKey = (TopicPartition, QueueKey);

struct FetcherTask {
    connection: Connection,
    credit: BrokerCredit,
    /// Set while the fetcher has at least one partition.
    registration: Option<FetcherRegistration>,
    settings: FetchSettings,
    metrics: LinkMetrics,
    clock: WallClock,
    session: FetchSession,
    read_ahead: ReadAhead,
    entries: BTreeMap<EntryKey, FetchAssignment>,
    /// The time of the latest assignment.
    assigned_at: Instant,
}

impl FetcherTask {
    async fn run(mut self, mut inbox: mpsc::Receiver<FetcherCommand>) {
        let error = loop {
            if self.entries.is_empty() {
                self.registration = None;
                match inbox.recv().await {
                    Some(command) => self.handle_command(command),
                    None => return,
                }
            }
            loop {
                match inbox.try_recv() {
                    Ok(next_command) => self.handle_command(next_command),
                    Err(mpsc::error::TryRecvError::Empty) => break,
                    Err(mpsc::error::TryRecvError::Disconnected) => return,
                }
            }
            if let Err(error) = self.fetch(&mut inbox).await {
                break error;
            }
        };
        inbox.close();
        let reason = error.to_string();
        for entry in self.entries.values_mut() {
            entry.owner.report(&FetchStopReason::ConnectionLost { reason: reason.clone() });
        }
    }

    fn handle_command(&mut self, command: FetcherCommand) {
        match command {
            FetcherCommand::Assign(assignment) => {
                self.registration.get_or_insert_with(|| self.credit.register_fetcher());
                let key = (assignment.source.clone(), assignment.queue_key.clone());
                self.entries.insert(key, *assignment);
                self.assigned_at = Instant::now();
            }
            FetcherCommand::Remove { source, queue_key, run } => {
                let key = (source, queue_key);
                if self.entries.get(&key).is_some_and(|e| e.owner.run == run)
                    && let Some(mut entry) = self.entries.remove(&key)
                {
                    // The partition requested the removal, so it needs no report.
                    entry.owner.has_reported = true;
                }
            }
        }
    }

    fn wait_max_ms(&self) -> i32 {
        match self.assigned_at.elapsed() < ASSIGNMENT_BURST {
            true => self.settings.wait_max_ms.min(BURST_WAIT_MAX_MS),
            false => self.settings.wait_max_ms,
        }
    }

    /// Fetches once for all partitions that have credit, and forwards the data.
    async fn fetch(&mut self, inbox: &mut mpsc::Receiver<FetcherCommand>) -> Result<(), Error> {
        let (mut awaits_credit, mut queued_bytes) = (false, 0);
        let mut wanted: Vec<(TopicPartition, FetchPosition)> = Vec::new();
        let gaps_max = held::gaps_max(self.entries.values().filter(|entry| entry.fills_gaps).count());
        for ((source, _), entry) in &mut self.entries {
            entry.split_options.gaps_max = Some(gaps_max);
            let slow_chunks = entry.stats.slow_chunks.load(Ordering::Relaxed);
            let fills_gaps = entry.fills_gaps || slow_chunks > 0;
            let mut outstanding_bytes = entry.stats.outstanding_bytes.load(Ordering::Relaxed);
            if !fills_gaps {
                queued_bytes += outstanding_bytes;
                outstanding_bytes = outstanding_bytes.saturating_sub(self.read_ahead.grown_bytes());
            }
            entry.is_requested =
                slow_chunks < held::SLOW_CHUNKS_MAX && self.credit.has_room(outstanding_bytes, fills_gaps);
            if !entry.is_requested {
                awaits_credit = true;
                continue;
            }
            match wanted.last_mut().filter(|(last, _)| last == source) {
                // Fetch from the lowest offset among the mirrors of this source partition.
                Some((_, position)) if entry.position.offset < position.offset => *position = entry.position,
                Some(_) => {}
                None => wanted.push((source.clone(), entry.position)),
            }
        }
        // The entries are sorted, so building the map in bulk is much faster than inserting them one by one.
        let wanted = BTreeMap::from_iter(wanted);
        if wanted.is_empty() || self.read_ahead.should_delay(queued_bytes, Instant::now()) {
            tokio::time::sleep(CREDIT_WAIT).await;
            return Ok(());
        }
        let response_bytes_max = self.credit.response_bytes_max(self.read_ahead.response_bytes());
        let reserved = self.credit.reserve(response_bytes_max).await;
        let limits = FetchLimits {
            wait_max_ms: self.wait_max_ms(),
            // While a partition waits for credit, the broker must not wait for new data. It must still wait
            // for reads from remote storage (KIP-405), so only `min_bytes` is lowered.
            min_bytes: if awaits_credit { 0 } else { self.settings.min_bytes },
            isolation: Isolation::ReadCommitted,
            response_bytes_max: response_bytes_max as i32,
            partition_bytes_max: self.settings.partition_bytes_max(response_bytes_max, wanted.len()) as i32,
        };
        let started_at = Instant::now();
        let mut response = self.session.start(&self.connection, &wanted, limits).await?;
        // Keep handling commands while the broker waits for data. Hundreds of partitions may be removed or
        // assigned at once.
        let body = loop {
            tokio::select! {
                body = response.wait() => break body?,
                Some(command) = inbox.recv() => self.handle_command(command),
            }
        };
        self.metrics.fetch_seconds.record(started_at.elapsed());
        self.metrics.source_response_bytes.increment(body.len() as u64);
        if let Some(round_trip) = self.connection.round_trip().filter(|_| self.settings.may_grow) {
            self.read_ahead.on_response(
                body.len(),
                started_at.elapsed(),
                round_trip,
                self.credit.fetcher_bytes(),
            );
        }
        let frame = reserved.fit(body.len());
        // Apply pending commands first, so that runs that ended during the fetch receive no data.
        while let Ok(next_command) = inbox.try_recv() {
            self.handle_command(next_command);
        }
        let now_ms = self.clock.now_ms();
        let partitions = self.session.finish(&self.connection, body)?;
        let is_idle = awaits_credit && partitions.iter().all(|fetched| fetched.records.is_empty());
        self.record_omitted(&partitions, now_ms);
        for fetched_partition in partitions {
            self.forward(fetched_partition, &frame, now_ms).await;
        }
        self.forward_leading_gaps(&frame).await;
        if is_idle {
            drop(frame);
            tokio::time::sleep(CREDIT_WAIT).await;
        }
        Ok(())
    }

    /// Records what the response means for the partitions that were requested and are not in it.
    fn record_omitted(&self, partitions: &[FetchedPartition], now_ms: i64) {
        let requested = self.entries.values().filter(|entry| entry.is_requested);
        if let Some(throttle_ms) = self.session.throttled_ms() {
            requested.for_each(|entry| entry.stats.source_throttled(throttle_ms.into(), now_ms));
        } else if self.session.omitted_are_unchanged() {
            let returned: BTreeSet<&TopicPartition> =
                partitions.iter().map(|fetched| &fetched.partition).collect();
            let omitted = requested.filter(|entry| !returned.contains(&entry.source));
            omitted.for_each(|entry| entry.stats.source_unchanged(now_ms));
        }
    }

    /// Forwards the skipped offsets below each mirror's first record as a gap.
    ///
    /// The gap must be filled even if the source has no new records. In that case the broker omits the
    /// partition from the responses of a fetch session.
    async fn forward_leading_gaps(&mut self, frame: &Arc<FrameCredit>) {
        let with_gap = self.entries.iter().filter(|(_, entry)| entry.has_leading_gap());
        for key in with_gap.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            let Some(entry) = self.entries.get_mut(&key) else { continue };
            let gap = Gap::removed(entry.next_offset, entry.visible_from, -1);
            if let Some(stop) = send_to_appender(entry, vec![Piece::Gap(gap)], (&self.credit, frame), 0).await
                && let Some(mut entry) = self.entries.remove(&key)
            {
                entry.owner.report(&stop);
            }
        }
    }

    async fn forward(&mut self, fetched: FetchedPartition, frame: &Arc<FrameCredit>, now_ms: i64) {
        let first = (fetched.partition.clone(), QueueKey { topic: "".into(), partition: 0 });
        let mirrors = self.entries.range(first..).take_while(|((source, _), _)| *source == fetched.partition);
        let requested = mirrors.filter(|(_, entry)| entry.is_requested).map(|(key, _)| key.clone());
        for key in requested.collect::<Vec<_>>() {
            let Some(entry) = self.entries.get_mut(&key) else { continue };
            let stop = match fetched.error {
                Some(code) => Some(FetchStopReason::Rejected(code)),
                None => split_and_forward(entry, &fetched, (&self.credit, frame), now_ms).await,
            };
            if let Some(stop) = stop
                && let Some(mut entry) = self.entries.remove(&key)
            {
                entry.owner.report(&stop);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_longer_round_trip_has_more_parallel_fetches() {
        let over = |ms, brokers| fetch_group_count(Some(Duration::from_millis(ms)), brokers);
        assert_eq!([over(0, 1), over(4, 1), over(5, 1), over(14, 1), over(80, 1)], [1, 1, 2, 3, 16]);
        assert_eq!([over(80, 3), over(80, 100), over(0, 0), over(100_000, 1)], [5, 1, 1, 16]);
        assert_eq!(fetch_group_count(None, 3), 1);
    }
}
