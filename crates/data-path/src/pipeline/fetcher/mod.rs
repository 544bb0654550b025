//! The fetcher owns one connection to a source broker and one fetch session. The session covers partitions
//! that this broker leads and whose mirrors are led by the same destination broker. If the round trip is
//! long, several fetchers run in parallel between the same two brokers (see `fetch_group_count`).
//!
//! The fetcher reserves credit, sends a Fetch request, splits each partition's data into validated batches
//! and gaps, and forwards them to the partition's appender. It ends when its connection ends, and reports
//! that to every partition. It never retries and never decides where a partition resumes. An error, or data
//! that cannot be mirrored, stops the partition's run.

mod assignment;
mod continuity;
mod credit_wait;
mod empty_reads;
mod exchange;
mod follower;
mod forward;
mod held;
mod priority;
mod read_ahead;
mod retention;
mod share_bytes;
mod slow_network;
mod yielding;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kafka::api::fetch::{FetchPosition, FetchSession, FetchedPartition, TopicPartition};
use kafka::record::split::{Gap, Piece};
use kafka::{Connection, Error};
use parking_lot::Mutex;
use runtime::clock::WallClock;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::clusters::link_clusters::LinkClusters;
use crate::config::link::FetchSettings;
use crate::pipeline::Pipeline;
use crate::pipeline::appender::QueueKey;
use crate::pipeline::credit::{BrokerCredit, CreditReservation, FetcherRegistration, FrameCredit};
use crate::pipeline::fetch_group::FetchGroup;
use crate::status::link_metrics::LinkMetrics;
use crate::throttle::backlog_pacer::{BacklogPacer, Traffic};
use crate::throttle::read_pacer::ReadPacer;
pub use assignment::{FetchAssignment, FetchOwner, FetchStopReason, FetcherCommand};
pub use continuity::Continuity;
use empty_reads::EmptyReads;
use exchange::PlannedFetch;
use follower::Routing;
pub use forward::{send_to_appender, split_and_forward};
use priority::Turn;
use read_ahead::ReadAhead;
use retention::RetentionReads;
use slow_network::SlowNetwork;
use yielding::BacklogPart;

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

/// While all its partitions are held back, the fetcher looks for commands at this interval.
const HELD_WAIT_MAX: Duration = Duration::from_millis(100);
/// The live partitions get no fetch of their own in a pause that is shorter than this. Each change of the fetched
/// partitions costs the broker work.
const BRIEF_PAUSE_MAX: Duration = Duration::from_millis(20);

/// How long fetches use a short maximum wait after a partition is assigned.
///
/// A partition that is assigned while the broker waits for data makes no progress until that fetch returns,
/// and no request can end the wait early. Assignments come in bursts, for example when a node stops.
const ASSIGNMENT_BURST: Duration = Duration::from_secs(1);
const BURST_WAIT_MAX_MS: i32 = 100;

/// Even an empty fetch costs both sides work for each partition, so a large link waits up to this many times as long.
const WAIT_FACTOR_MAX: u32 = 3;

/// A handle to a fetcher task. The task ends when the last handle is dropped.
#[derive(Clone)]
pub struct Fetcher {
    commands: mpsc::Sender<FetcherCommand>,
    network: Arc<Mutex<SlowNetwork>>,
}

impl Fetcher {
    /// Starts the fetcher of `group`. It keeps what its `predecessor` has measured of the network.
    pub fn start(
        pipeline: &Pipeline,
        group: FetchGroup,
        connection: Connection,
        predecessor: Option<&Self>,
    ) -> Self {
        let (commands, inbox) = mpsc::channel(COMMANDS_MAX);
        let clusters = pipeline.clusters();
        let settings = pipeline.clusters().fetch_settings();
        let network = predecessor.map(|fetcher| fetcher.network.clone()).unwrap_or_default();
        let mut task = FetcherTask {
            connection,
            registration: None,
            credit: pipeline.broker_credit(group.destination_broker),
            settings,
            clusters: pipeline.clusters.clone(),
            read_ahead: ReadAhead::new(settings.response_bytes_max),
            network: network.clone(),
            empty_reads: EmptyReads::default(),
            oversized_bytes: 0,
            backlog_pacer: BacklogPacer::new(Traffic::Fetch, Instant::now()),
            read_pacer: ReadPacer::new(pipeline.pace().clone(), group.read_broker()),
            retention_reads: RetentionReads::default(),
            unreported_growth_bytes: 0.0,
            backlog_batch_bytes: 0,
            last_turn: Turn::All,
            live_turn_at: Instant::now(),
            routing: Routing::new(group, pipeline.read_replicas.clone(), clusters.source().clone()),
            metrics: clusters.metrics().clone(),
            clock: clusters.clock().clone(),
            session: FetchSession::default(),
            entries: BTreeMap::new(),
            assigned_at: Instant::now(),
            continuity_due_at: Instant::now(),
        };
        task.session.set_rack(task.routing.rack());
        tokio::spawn(task.run(inbox));
        Self { commands, network }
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

type Inbox = mpsc::Receiver<FetcherCommand>;

struct FetcherTask {
    connection: Connection,
    credit: BrokerCredit,
    /// Set while the fetcher has at least one partition.
    registration: Option<FetcherRegistration>,
    settings: FetchSettings,
    clusters: Arc<LinkClusters>,
    metrics: LinkMetrics,
    clock: WallClock,
    session: FetchSession,
    read_ahead: ReadAhead,
    network: Arc<Mutex<SlowNetwork>>,
    empty_reads: EmptyReads,
    /// The size of the last response if a large batch made it exceed its limit, and otherwise 0.
    oversized_bytes: usize,
    backlog_pacer: BacklogPacer,
    read_pacer: ReadPacer,
    retention_reads: RetentionReads,
    /// The growth of the backlogs that the pacer has not learnt yet.
    unreported_growth_bytes: f64,
    /// The mean size of the backlogs' batches while they are paced, or 0 if it is unknown.
    backlog_batch_bytes: usize,
    last_turn: Turn,
    /// The last time at which waiting live partitions got a fetch of their own.
    live_turn_at: Instant,
    routing: Routing,
    entries: BTreeMap<EntryKey, FetchAssignment>,
    /// The time of the latest assignment.
    assigned_at: Instant,
    /// The earliest time of the next continuity check.
    continuity_due_at: Instant,
}

impl FetcherTask {
    async fn run(mut self, mut inbox: Inbox) {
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
        self.end_runs(|_| true, &FetchStopReason::ConnectionLost { reason: error.to_string() });
    }

    fn end_runs(&mut self, is_ended: impl Fn(&FetchAssignment) -> bool, stop: &FetchStopReason) {
        let ended = self.entries.iter().filter(|(_, entry)| is_ended(entry));
        for key in ended.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.end_run(&key, stop);
        }
    }

    fn end_run(&mut self, key: &EntryKey, stop: &FetchStopReason) {
        let Some(mut entry) = self.entries.remove(key) else { return };
        // If the appender has ended, the source is not at fault.
        if !matches!(stop, FetchStopReason::Rerouted) && entry.appender.is_running() {
            self.routing.record_failure(&entry);
            entry.stats.causes().record_fault(&stop.to_string().into(), self.clock.now_ms());
        }
        entry.owner.report(stop);
    }

    fn handle_command(&mut self, command: FetcherCommand) {
        match command {
            FetcherCommand::Assign(assignment) => {
                self.registration.get_or_insert_with(|| self.credit.register_fetcher());
                let key = (assignment.source.clone(), assignment.queue_key.clone());
                assignment.classify_at_start(self.clock.now_ms());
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
            false if self.settings.may_wait_longer => {
                self.settings.wait_max_ms * self.clusters.size().factor().min(WAIT_FACTOR_MAX) as i32
            }
            false => self.settings.wait_max_ms,
        }
    }

    /// Fetches once, and forwards the data.
    async fn fetch(&mut self, inbox: &mut Inbox) -> Result<(), Error> {
        self.credit.trim_frames();
        self.wait_out_mute(inbox).await;
        let has_backlog = self.entries.values().any(|entry| !entry.is_live());
        let paced_for = self.read_pacer.backlog_wait(Instant::now(), has_backlog);
        if let Some(pause) = paced_for.filter(|pause| *pause < BRIEF_PAUSE_MAX) {
            tokio::time::sleep(pause).await;
            return Ok(());
        }
        let turn = self.next_turn(paced_for);
        self.last_turn = turn;
        let Some(planned) = self.plan(turn) else {
            let pause = match turn {
                Turn::All => CREDIT_WAIT,
                Turn::Live(wait) => wait.clamp(CREDIT_WAIT, HELD_WAIT_MAX),
            };
            tokio::time::sleep(pause).await;
            return Ok(());
        };
        match self.reserve(inbox, planned).await? {
            Some((planned, reserved)) => self.exchange(inbox, planned, reserved).await,
            None => Ok(()),
        }
    }

    /// Selects the partitions of this turn that have credit. Returns `None` if nothing should be fetched now.
    fn plan(&mut self, turn: Turn) -> Option<PlannedFetch> {
        let mut awaits_credit = false;
        let mut queued_bytes = 0;
        let mut behind = Vec::new();
        let mut wanted: Vec<(TopicPartition, FetchPosition)> = Vec::new();
        let gaps_max = held::gaps_max(self.entries.values().filter(|entry| entry.fills_gaps).count());
        for ((source, _), entry) in &mut self.entries {
            if turn != Turn::All && !entry.is_live() {
                entry.is_requested = false;
                continue;
            }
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
                entry.set_live(false);
                awaits_credit = true;
                continue;
            }
            match wanted.last_mut().filter(|(last, _)| last == source) {
                // Fetch from the lowest offset among the mirrors of this source partition.
                Some((_, position)) if entry.position.offset < position.offset => *position = entry.position,
                Some(_) => {}
                None => wanted.push((source.clone(), entry.position)),
            }
            if entry.is_behind() {
                behind.push(source.clone());
            }
        }
        if turn == Turn::All {
            self.read_pacer.set_unwritten(queued_bytes, awaits_credit);
        }
        // The entries are sorted, so building the map in bulk is much faster than inserting them one by one.
        let mut wanted = BTreeMap::from_iter(wanted);
        if wanted.is_empty() || self.read_ahead.should_delay(queued_bytes, Instant::now()) {
            return None;
        }
        let governed_bytes = self.governed_bytes();
        let limits = self.limits(turn, &mut wanted, &behind, awaits_credit, governed_bytes);
        Some(PlannedFetch { turn, wanted, behind, awaits_credit, governed_bytes, limits })
    }

    async fn exchange(
        &mut self,
        inbox: &mut Inbox,
        planned: PlannedFetch,
        reserved: CreditReservation,
    ) -> Result<(), Error> {
        let PlannedFetch { turn, wanted, behind, awaits_credit, governed_bytes, limits } = planned;
        let yields = governed_bytes.is_some() && self.read_pacer.on_fetch_sent();
        let started_at = Instant::now();
        let response = self.session.start(&self.connection, &wanted, limits).await?;
        let body = self.receive(inbox, response, &limits).await?;
        let times = self.fetch_times(started_at);
        let took = times.latency;
        self.metrics.fetch_seconds.record(took);
        self.metrics.source_response_bytes.increment(body.len() as u64);
        if let Some(round_trip) = self.connection.round_trip()
            && self.settings.may_grow
            && turn == Turn::All
        {
            self.read_ahead.on_response(body.len(), took, round_trip, self.credit.fetcher_bytes());
        }
        let frame = reserved.fit(body.len());
        // Apply pending commands first, so that runs that ended during the fetch receive no data.
        while let Ok(next_command) = inbox.try_recv() {
            self.handle_command(next_command);
        }
        let now_ms = self.clock.now_ms();
        let partitions = self.session.finish(&self.connection, body)?;
        self.adapt_response_size(&partitions, &limits);
        let is_idle = awaits_credit && partitions.iter().all(|fetched| fetched.records.is_empty());
        self.record_omitted(&partitions, now_ms);
        self.entries.values_mut().for_each(FetchAssignment::classify_before_response);
        self.check_continuity(&partitions).await;
        let mut backlog = BacklogPart::default();
        for fetched_partition in &partitions {
            self.forward(fetched_partition, &frame, now_ms, &mut backlog).await;
        }
        self.report_to_pacer(&partitions, backlog, times, governed_bytes.filter(|_| yields));
        self.forward_leading_gaps(&frame).await;
        self.pace_backlogs(&partitions, governed_bytes.is_some());
        self.adapt_backlog_size(&partitions, &behind, &limits, took);
        drop((partitions, frame));
        if is_idle {
            tokio::time::sleep(CREDIT_WAIT).await;
        }
        self.check_route(inbox, started_at).await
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
            if let Some(stop) = send_to_appender(entry, vec![Piece::Gap(gap)], &self.credit, frame, 0).await {
                self.end_run(&key, &stop);
            }
        }
    }

    fn requested_mirrors(
        &self,
        source: &TopicPartition,
    ) -> impl Iterator<Item = (&EntryKey, &FetchAssignment)> {
        let first = (source.clone(), QueueKey { topic: Arc::default(), partition: 0 });
        let mirrors = self.entries.range(first..).take_while(move |(key, _)| key.0 == *source);
        mirrors.filter(|(_, entry)| entry.is_requested)
    }

    /// Forwards one partition of a response, and adds it to `backlog` unless it is live.
    async fn forward(
        &mut self,
        fetched: &FetchedPartition,
        frame: &Arc<FrameCredit>,
        now_ms: i64,
        backlog: &mut BacklogPart,
    ) {
        self.routing.record_response(fetched);
        let requested = self.requested_mirrors(&fetched.partition).map(|(key, _)| key.clone());
        for key in requested.collect::<Vec<_>>() {
            let Some(entry) = self.entries.get_mut(&key) else { continue };
            let fetched_from = entry.position.offset;
            let redirect = || self.routing.redirect(entry, fetched.preferred_read_replica?);
            let stop = match fetched.error.map(FetchStopReason::Rejected).or_else(redirect) {
                Some(stop) => Some(stop),
                None => {
                    entry.stats.record_fetch_response(
                        fetched.high_watermark,
                        fetched.last_stable_offset,
                        now_ms,
                    );
                    split_and_forward(entry, fetched, &self.credit, frame, now_ms).await
                }
            };
            if stop.is_none() && !entry.is_live() {
                backlog.add(entry, fetched, fetched_from);
                entry.outrun_retention(fetched, &self.read_pacer, now_ms);
            }
            if !fetched.records.is_empty() {
                entry.classify_after_records();
            }
            if let Some(stop) = stop {
                self.end_run(&key, &stop);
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
