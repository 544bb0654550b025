//! Fills a gap with markers: so many of them, each one offset, and the log must end where the gap does.
//!
//! What is written is never written again: after anything but a full gap the lane ends in doubt, its partition waits
//! until nothing of it can arrive, and reads the log end (DESIGN 2.6). The coordinator's own transactions are never
//! used: it may write a marker more than once.

use std::sync::Arc;
use std::time::Duration;

use catalog::FillIdentity;
use kafka::connection::Gate;
use kafka::cut::Gap;
use kafka::{Client, Connection, Error, offsets, transactions};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::{LaneKey, Task, make_ready};
use crate::fleet::lease::Pass;
use crate::lane::FillStop;
use crate::observe::Filler;

/// A marker is answered once its followers have it; they may be seen to have it a moment later.
const ENDS_TRIES: u32 = 20;
const ENDS_RETRY: Duration = Duration::from_millis(50);

/// An idle connection for markers is replaced after this time, because a NAT gateway may have dropped it silently.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// A broker of the destination: markers don't go over the connection for batches, to wait behind them.
#[derive(Clone)]
pub struct Broker {
    client: Client,
    pub(super) id: i32,
    /// The connection for markers, and when it was last used.
    markers: Arc<Mutex<Option<(Connection, Instant)>>>,
}

impl Broker {
    pub fn new(client: Client, id: i32) -> Self {
        Self { client, id, markers: Arc::default() }
    }

    /// Returns a connection that carries only markers. No quota counts markers, so the broker never mutes it.
    async fn marker_connection(&self) -> Result<Connection, Error> {
        let mut slot = self.markers.lock().await;
        let usable =
            slot.take().filter(|(open, used_at)| open.closed().is_none() && used_at.elapsed() < IDLE_MAX);
        let connection = match usable {
            Some((connection, _)) => connection,
            None => self.client.dial_broker(self.id).await?,
        };
        *slot = Some((connection.clone(), Instant::now()));
        Ok(connection)
    }
}

/// Whose gap it was, of which run, and what became of it.
pub(super) type Filled = (LaneKey, u64, Result<(), FillStop>, Option<Answered>);

/// How many markers were answered, and after how long.
type Answered = (i64, Duration);

impl Task {
    pub(super) fn begin_fill(&mut self, key: LaneKey, gap: (Gap, FillIdentity), pass: Option<Pass>) {
        let Some(entry) = self.lanes.get(&key) else { return };
        let gate = self.lease.gate(pass, Duration::ZERO);
        self.pace.marked(gap.0.offsets());
        let (broker, run, leader_epoch) = (self.broker.clone(), entry.owner.run, entry.leader_epoch);
        self.fills.spawn(async move {
            let mut answered = None;
            let filled = fill(&broker, &key, leader_epoch, gap, gate, &mut answered).await;
            (key, run, filled, answered)
        });
    }

    pub(super) fn filled(&mut self, (key, run, outcome, answered): Filled) {
        if let Some((markers, after)) = answered {
            self.pace.markers_answered(markers, after);
        }
        let Some(entry) = self.lanes.get_mut(&key).filter(|e| e.owner.run == run) else { return };
        if let Some(gap) = entry.lane.filled(outcome) {
            entry.stats.appended_to(gap.to, self.clock.now_ms());
            entry.meters.markers.increment(gap.offsets() as u64);
            entry.stats.filled(Filler::Control, gap.offsets() as u64);
            make_ready(&mut self.ready, &key, entry);
        }
        self.reap(&key);
    }
}

async fn fill(
    broker: &Broker,
    key: &LaneKey,
    leader_epoch: i32,
    (gap, identity): (Gap, FillIdentity),
    gate: Gate,
    answered: &mut Option<Answered>,
) -> Result<(), FillStop> {
    let unreached = |error: Error| FillStop::Unreached { reason: error.to_string() };
    let connection = broker.client.control(broker.id).await.map_err(unreached)?;
    let for_markers = broker.marker_connection().await.map_err(unreached)?;
    let (of, count) = ((identity.producer_id, identity.producer_epoch), gap.offsets() as usize);
    let (partitions, sent_at) = ([key.partition], Instant::now());
    transactions::write_markers(&for_markers, of, &key.topic, &partitions, count, Some(gate))
        .await
        .map_err(stop)?;
    *answered = Some((gap.offsets(), sent_at.elapsed()));
    check_end(&connection, key, leader_epoch, gap.to).await?;
    let (topic, partition) = (&key.topic, key.partition);
    tracing::debug!(%topic, partition, from = gap.from, to = gap.to, "gap filled with markers");
    Ok(())
}

/// The log must be known to end there, under the leader epoch that the run began with.
async fn check_end(
    connection: &Connection,
    key: &LaneKey,
    leader_epoch: i32,
    expected: i64,
) -> Result<(), FillStop> {
    let mut seen = (0, 0);
    for _ in 0..ENDS_TRIES {
        let ends =
            offsets::log_ends(connection, &key.topic, key.partition, leader_epoch).await.map_err(stop)?;
        if ends.end_offset > expected {
            return Err(FillStop::Displaced { expected, given: ends.end_offset });
        }
        if ends.known_end() == Some(expected) {
            return Ok(());
        }
        seen = (ends.end_offset, ends.high_watermark);
        tokio::time::sleep(ENDS_RETRY).await;
    }
    let (end, replicated) = seen;
    let reason =
        format!("the log ends at offset {end} and is replicated up to {replicated}, not to {expected}");
    Err(FillStop::Lost { reason })
}

fn stop(error: Error) -> FillStop {
    match (&error, error.code()) {
        (Error::NotSent { .. }, _) => FillStop::NotSent,
        (_, Some(code)) => FillStop::Refused { code },
        (_, None) => FillStop::Lost { reason: error.to_string() },
    }
}
