//! The fetcher: one connection to a source broker, one fetch session over mirror partitions that it
//! leads and that one destination broker takes. Where the way is long, several run side by side
//! between the same two brokers ([`lanes`]), so that it is never empty.
//!
//! Reserves credit, asks, cuts each partition's share into checked batches and hands them to
//! that partition's appender. Ends with its connection: every partition is told. Never retries,
//! never decides where a partition stands: whatever isn't plain data stops the partition's run.

mod held;
mod share_bytes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kafka::cut::{self, Gap, Obstacle, Piece};
use kafka::fetch::{FetchLimits, Isolation, Position, Session, Share, TopicPartition};
use kafka::filler_age::GapDating;
use kafka::{Connection, Error, ErrorCode};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::appender::{Appender, LaneKey, Order};
use crate::clock::WallClock;
use crate::credit::{BrokerCredit, Enlisted, FrameCredit};
use crate::observe::{FetchedRange, LateGap, PartitionStats};
use crate::partition::Runner;
use crate::plane::PlaneMeters;
use crate::settings::FetchSettings;
use held::held;
use share_bytes::share_bytes_max;

/// Orders that wait for the fetcher, which takes them at once, but for those that come while it hands on.
const ORDERS_MAX: usize = 256;

/// Fetches under way from a source broker, at most: a broker answers one at a time on a connection, so
/// each has its own. With the credit of a link that is 4 MiB each, which keeps a way of 80 ms fuller
/// than half as many of 8 MiB do (measured by `xtask bench`: 0.83 and 0.69 of the rate without it).
const LANES_MAX: u32 = 16;

/// A way as long as this is worth another fetch under way: a full response takes about as long.
const LANE_ROUND_TRIP: Duration = Duration::from_millis(5);

/// How many fetches to have under way over a way of `round_trip`, for each of `destination_brokers`.
/// Beside the broker one is enough, and its responses bring more partitions at a time, which makes
/// fuller requests.
pub fn lanes(round_trip: Option<Duration>, destination_brokers: usize) -> u32 {
    let more = round_trip.map_or(0, |way| way.as_millis() / LANE_ROUND_TRIP.as_millis());
    let wanted = u32::try_from(more).unwrap_or(u32::MAX).saturating_add(1);
    let brokers = u32::try_from(destination_brokers).unwrap_or(u32::MAX).max(1);
    wanted.min(LANES_MAX / brokers).max(1)
}

/// While a partition waits for credit the broker isn't asked to wait for the others' data; it is asked again so much later.
const CREDIT_WAIT: Duration = Duration::from_millis(5);

/// A partition that comes while the broker waits for the others' data stands still until that wait is over, and no request can end
/// it. Partitions come in crowds, as from a node that stops: for so long after one, the broker waits only briefly.
const CROWD_LASTS: Duration = Duration::from_secs(1);
const CROWD_WAIT_MAX_MS: i32 = 100;

/// A partition to fetch, with where its data goes.
pub struct Assign {
    pub source: TopicPartition,
    /// Where to fetch.
    pub position: Position,
    /// The first offset to hand on.
    pub next_offset: i64,
    /// What stands below it in the first batch is deleted at the source, and a gap at the mirror.
    pub shown_from: i64,
    /// What begins there was left, as it ended beyond the high watermark that came with it.
    pub left: Option<i64>,
    /// Newest timestamp of what was last handed on, in this run or before, milliseconds since 1970.
    pub newest_ms: Option<i64>,
    /// Records without a key below this offset become gaps.
    pub keyless_below: i64,
    pub gap_dating: GapDating,
    pub lane: LaneKey,
    pub appender: Appender,
    pub stats: Arc<PartitionStats>,
    pub owner: FetchOwner,
    /// The fetch under way is for it, too. One that has its fill gets nothing of what another mirror of its source gets:
    /// it would hold more than its credit. Nor does a run that began meanwhile.
    pub is_asking: bool,
    /// What it was given last takes long, and so will what comes next.
    pub fills_gaps: bool,
}

impl Assign {
    /// What it leaves out comes next, and its source is stable up to the end of that.
    fn is_before_its_first(&self) -> bool {
        let stable_to = self.stats.source_last_stable_offset.load(Ordering::Relaxed);
        self.next_offset < self.shown_from && stable_to >= self.shown_from
    }
}

/// Whom to tell when fetching stops. However it stops, it is told once.
pub struct FetchOwner {
    runner: Runner,
    run: u64,
    told: bool,
}

impl FetchOwner {
    pub fn new(runner: Runner, run: u64) -> Self {
        Self { runner, run, told: false }
    }

    pub fn tell(&mut self, stop: &FetchStop) {
        if !std::mem::replace(&mut self.told, true) {
            self.runner.fetch_stopped(self.run, stop);
        }
    }
}

impl Drop for FetchOwner {
    fn drop(&mut self) {
        self.tell(&FetchStop::Lost { reason: "the fetcher ended".into() });
    }
}

pub enum FetchOrder {
    Assign(Box<Assign>),
    Remove { source: TopicPartition, lane: LaneKey, run: u64 },
}

/// Why a partition's fetching stopped.
#[derive(Clone, Debug)]
pub enum FetchStop {
    /// The source broker answered with an error for this partition.
    Refused(ErrorCode),
    /// What comes next can't be mirrored as it is.
    Obstacle(Obstacle),
    /// The connection ended.
    Lost { reason: String },
    /// A filler has fed all it was to feed.
    Filled,
    /// The mirror topic was cut where it begins, and still doesn't have its own policy back.
    Borrows,
}

impl std::fmt::Display for FetchStop {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Refused(code) => write!(f, "the source refused the fetch: {code}"),
            Self::Obstacle(obstacle) => write!(f, "{obstacle:?}"),
            Self::Lost { reason } => f.write_str(reason),
            Self::Filled => f.write_str("filled"),
            Self::Borrows => f.write_str(
                "the mirror topic's cleanup.policy still has delete, which was needed to cut it where it begins",
            ),
        }
    }
}

/// Handle to a fetcher. When the last one is dropped it ends.
#[derive(Clone)]
pub struct Fetcher {
    orders: mpsc::Sender<FetchOrder>,
}

impl Fetcher {
    pub fn start(
        connection: Connection,
        credit: BrokerCredit,
        settings: FetchSettings,
        meters: PlaneMeters,
        clock: WallClock,
    ) -> Self {
        let (orders, inbox) = mpsc::channel(ORDERS_MAX);
        let task = Task {
            connection,
            enlisted: None,
            credit,
            settings,
            meters,
            clock,
            session: Session::default(),
            entries: BTreeMap::new(),
            assigned_at: Instant::now(),
        };
        tokio::spawn(task.run(inbox));
        Self { orders }
    }

    pub fn is_running(&self) -> bool {
        !self.orders.is_closed()
    }

    /// Hands an order over; false when the fetcher has ended (its partitions were told).
    pub async fn order(&self, order: FetchOrder) -> bool {
        self.orders.send(order).await.is_ok()
    }
}

/// One source partition may feed several mirror topics of a link: each has an entry, and entries
/// of one source partition that stand at different offsets are fetched in turn.
type EntryKey = (TopicPartition, LaneKey);

struct Task {
    connection: Connection,
    credit: BrokerCredit,
    /// While there is anything to fetch.
    enlisted: Option<Enlisted>,
    settings: FetchSettings,
    meters: PlaneMeters,
    clock: WallClock,
    session: Session,
    entries: BTreeMap<EntryKey, Assign>,
    /// When the last of them came.
    assigned_at: Instant,
}

impl Task {
    async fn run(mut self, mut inbox: mpsc::Receiver<FetchOrder>) {
        let error = loop {
            if self.entries.is_empty() {
                self.enlisted = None;
                match inbox.recv().await {
                    Some(order) => self.take(order),
                    None => return,
                }
            }
            loop {
                match inbox.try_recv() {
                    Ok(order) => self.take(order),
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
            entry.owner.tell(&FetchStop::Lost { reason: reason.clone() });
        }
    }

    fn take(&mut self, order: FetchOrder) {
        match order {
            FetchOrder::Assign(assign) => {
                self.enlisted.get_or_insert_with(|| self.credit.enlist());
                let key = (assign.source.clone(), assign.lane.clone());
                self.entries.insert(key, *assign);
                self.assigned_at = Instant::now();
            }
            FetchOrder::Remove { source, lane, run } => {
                let key = (source, lane);
                if self.entries.get(&key).is_some_and(|e| e.owner.run == run)
                    && let Some(mut entry) = self.entries.remove(&key)
                {
                    // Its partition asked for it.
                    entry.owner.told = true;
                }
            }
        }
    }

    fn wait_max_ms(&self) -> i32 {
        match self.assigned_at.elapsed() < CROWD_LASTS {
            true => self.settings.wait_max_ms.min(CROWD_WAIT_MAX_MS),
            false => self.settings.wait_max_ms,
        }
    }

    /// One fetch: what has room is asked for, what comes is handed on.
    async fn fetch(&mut self, inbox: &mut mpsc::Receiver<FetchOrder>) -> Result<(), Error> {
        let mut waiting = false;
        let mut wanted: Vec<(TopicPartition, Position)> = Vec::new();
        for ((source, _), entry) in &mut self.entries {
            let fills_gaps = entry.fills_gaps || entry.stats.slow_shares.load(Ordering::Relaxed) > 0;
            let outstanding_bytes = entry.stats.outstanding_bytes.load(Ordering::Relaxed);
            entry.is_asking = self.credit.has_room(outstanding_bytes, fills_gaps);
            if !entry.is_asking {
                waiting = true;
                continue;
            }
            match wanted.last_mut().filter(|(last, _)| last == source) {
                // The one that is furthest behind goes first.
                Some((_, position)) if entry.position.offset < position.offset => *position = entry.position,
                Some(_) => {}
                None => wanted.push((source.clone(), entry.position)),
            }
        }
        // They are in their order: that is much quicker than one by one.
        let wanted = BTreeMap::from_iter(wanted);
        if wanted.is_empty() {
            tokio::time::sleep(CREDIT_WAIT).await;
            return Ok(());
        }
        let response_bytes_max = self.credit.response_bytes_max(self.settings.response_bytes_max);
        let reserved = self.credit.reserve(response_bytes_max).await;
        let limits = FetchLimits {
            wait_max_ms: self.wait_max_ms(),
            // Then it isn't to wait for data, but for what it reads from remote storage (KIP-405).
            min_bytes: if waiting { 0 } else { self.settings.min_bytes },
            isolation: Isolation::ReadCommitted,
            response_bytes_max: response_bytes_max as i32,
            partition_bytes_max: self.settings.partition_bytes_max(response_bytes_max, wanted.len()) as i32,
        };
        let asked = Instant::now();
        let mut answer = self.session.start(&self.connection, &wanted, limits).await?;
        // While the broker waits for data: hundreds may end, or come, at once.
        let body = loop {
            tokio::select! {
                body = answer.wait() => break body?,
                Some(order) = inbox.recv() => self.take(order),
            }
        };
        self.meters.fetch_seconds.record(asked.elapsed());
        self.meters.source_response_bytes.increment(body.len() as u64);
        let frame = reserved.fit(body.len());
        // What has ended while the broker waited for data isn't to hear of it.
        while let Ok(order) = inbox.try_recv() {
            self.take(order);
        }
        let now_ms = self.clock.now_ms();
        let shares = self.session.finish(&self.connection, body)?;
        let is_idle = waiting && shares.iter().all(|share| share.records.is_empty());
        self.record_omitted(&shares, now_ms);
        for share in shares {
            self.hand_on(share, &frame, now_ms).await;
        }
        self.hand_on_left_out(&frame).await;
        if is_idle {
            drop(frame);
            tokio::time::sleep(CREDIT_WAIT).await;
        }
        Ok(())
    }

    /// Records what the response means for the partitions that were requested and are not in it.
    fn record_omitted(&self, shares: &[Share], now_ms: i64) {
        let asking = self.entries.values().filter(|entry| entry.is_asking);
        if let Some(throttle_ms) = self.session.throttled_ms() {
            asking.for_each(|entry| entry.stats.source_throttled(throttle_ms.into(), now_ms));
        } else if self.session.omitted_are_unchanged() {
            let answered: BTreeSet<&TopicPartition> = shares.iter().map(|share| &share.partition).collect();
            let omitted = asking.filter(|entry| !answered.contains(&entry.source));
            omitted.for_each(|entry| entry.stats.source_unchanged(now_ms));
        }
    }

    /// What a mirror is to leave out below its first record is a gap also where nothing has come since, of which a
    /// broker says nothing in a session that knows the partition.
    async fn hand_on_left_out(&mut self, frame: &Arc<FrameCredit>) {
        let before = self.entries.iter().filter(|(_, entry)| entry.is_before_its_first());
        for key in before.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            let Some(entry) = self.entries.get_mut(&key) else { continue };
            let gap = Gap { from: entry.next_offset, to: entry.shown_from, timestamp_ms: -1 };
            if let Some(stop) = give(entry, vec![Piece::Gap(gap)], (&self.credit, frame), 0).await
                && let Some(mut entry) = self.entries.remove(&key)
            {
                entry.owner.tell(&stop);
            }
        }
    }

    async fn hand_on(&mut self, share: Share, frame: &Arc<FrameCredit>, now_ms: i64) {
        let first = (share.partition.clone(), LaneKey { topic: "".into(), partition: 0 });
        let of_it = self.entries.range(first..).take_while(|((source, _), _)| *source == share.partition);
        let asking = of_it.filter(|(_, entry)| entry.is_asking).map(|(key, _)| key.clone());
        for key in asking.collect::<Vec<_>>() {
            let Some(entry) = self.entries.get_mut(&key) else { continue };
            let stop = match share.error {
                Some(code) => Some(FetchStop::Refused(code)),
                None => hand_on_to(entry, &share, (&self.credit, frame), now_ms).await,
            };
            if let Some(stop) = stop
                && let Some(mut entry) = self.entries.remove(&key)
            {
                entry.owner.tell(&stop);
            }
        }
    }
}

/// Cuts a share for one mirror partition and hands it to its appender.
async fn hand_on_to(
    assign: &mut Assign,
    share: &Share,
    credit: (&BrokerCredit, &Arc<FrameCredit>),
    now_ms: i64,
) -> Option<FetchStop> {
    let stats = &assign.stats;
    stats.source_heard(share.high_watermark, share.last_stable_offset, now_ms);
    let from = assign.next_offset.max(assign.shown_from);
    let mut cut = cut::cut_without_keyless(&share.records, from, share.aborted.clone(), assign.keyless_below);
    if let Some(gone) = cut.gone
        && let Some(after_ms) = gone.after_ms.or(assign.newest_ms)
    {
        stats.found_gone(LateGap { offset: gone.from, after_ms, at_ms: now_ms });
    }
    assign.newest_ms = cut.newest_ms.or(assign.newest_ms);
    cut.begin_at(assign.next_offset);
    assign.left = cut.bound(share.high_watermark, assign.left);
    let is_starved = share.records.is_empty() && share.last_stable_offset > assign.position.offset;
    assign.position.bytes_max =
        share_bytes_max(assign.position.bytes_max, share.records.len(), cut.enough_bytes, is_starved);
    // Retention took all that there was, and nothing has come since.
    let (start, readable_end) = (share.log_start_offset, share.last_stable_offset);
    if share.records.is_empty() && assign.next_offset < start && readable_end <= start {
        cut.skip(assign.next_offset, start, -1);
    }
    assign.gap_dating.apply(&mut cut.pieces);
    stats.fetched(&FetchedRange {
        offsets: assign.next_offset..cut.pieces.last().map_or(assign.next_offset, Piece::next_offset),
        batches: &cut.transaction_batches,
        log_start: share.log_start_offset,
        high_watermark: share.high_watermark,
    });
    let lost = give(assign, cut.pieces, credit, share.records.len()).await;
    lost.or(cut.obstacle.map(FetchStop::Obstacle))
}

/// Gives pieces to the mirror partition's appender, if there are any.
async fn give(
    assign: &mut Assign,
    pieces: Vec<Piece>,
    credit: (&BrokerCredit, &Arc<FrameCredit>),
    bytes: usize,
) -> Option<FetchStop> {
    assign.next_offset = pieces.last()?.next_offset();
    assign.position.offset = assign.position.offset.max(assign.next_offset);
    assign.stats.fetch_offset.store(assign.position.offset, Ordering::Relaxed);
    let (pieces, credit) = held(pieces, &assign.stats, credit, bytes);
    assign.fills_gaps = credit.is_slow();
    let order = Order::Share { key: assign.lane.clone(), run: assign.owner.run, pieces, credit };
    let is_given = assign.appender.order(order).await;
    (!is_given).then(|| FetchStop::Lost { reason: "the appender ended".into() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_longer_way_has_more_fetches_under_way() {
        let over = |ms, brokers| lanes(Some(Duration::from_millis(ms)), brokers);
        assert_eq!([over(0, 1), over(4, 1), over(5, 1), over(14, 1), over(80, 1)], [1, 1, 2, 3, 16]);
        assert_eq!([over(80, 3), over(80, 100), over(0, 0), over(100_000, 1)], [5, 1, 1, 16]);
        assert_eq!(lanes(None, 3), 1);
    }
}
