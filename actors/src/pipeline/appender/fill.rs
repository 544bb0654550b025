//! Fills a gap with transaction markers. Each marker takes one offset, and the log must then end exactly
//! where the gap ends.
//!
//! Markers are never resent. If a fill is not confirmed, the append queue ends in doubt. Its partition waits
//! until none of the markers can still arrive, and then reads the log end again. The fill does not use the
//! transaction coordinator, because a coordinator may write a marker more than once.

use std::sync::Arc;
use std::time::Duration;

use catalog::FillIdentity;
use kafka::api::{offsets, transactions};
use kafka::net::connection::Gate;
use kafka::record::split::Gap;
use kafka::{Client, Connection, Error};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::{AppenderTask, QueueKey, make_ready};
use crate::fleet::lease::LeaseGeneration;
use crate::pipeline::append_queue::GapFillError;
use crate::status::registry::FillerKind;

/// The broker acknowledges a marker once its followers have it, but the high watermark may be visible
/// slightly later. The log end check therefore retries.
const END_CHECK_ATTEMPTS: u32 = 20;
const END_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// An idle connection for markers is replaced after this time, because a NAT gateway may have dropped it silently.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// A destination broker, with a separate connection for markers so that they do not wait behind batches.
#[derive(Clone)]
pub struct DestinationBroker {
    client: Client,
    pub(super) id: i32,
    /// The connection for markers, and when it was last used.
    markers: Arc<Mutex<Option<(Connection, Instant)>>>,
}

impl DestinationBroker {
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

/// The result of a fill task: the queue, its run, the outcome, and the timing of the markers if they were
/// acknowledged.
pub(super) type FillResult = (QueueKey, u64, Result<(), GapFillError>, Option<MarkerTiming>);

/// The number of acknowledged markers and the latency of their request.
type MarkerTiming = (i64, Duration);

impl AppenderTask {
    pub(super) fn begin_fill(
        &mut self,
        key: QueueKey,
        gap: (Gap, FillIdentity),
        lease_generation: Option<LeaseGeneration>,
    ) {
        let Some(entry) = self.queues.get(&key) else { return };
        let gate = self.lease.gate(lease_generation, Duration::ZERO);
        self.pace.on_markers_sent(gap.0.offsets());
        let (broker, run, leader_epoch) = (self.broker.clone(), entry.owner.run, entry.leader_epoch);
        self.fills.spawn(async move {
            let mut timing = None;
            let outcome = fill(&broker, &key, leader_epoch, gap, gate, &mut timing).await;
            (key, run, outcome, timing)
        });
    }

    pub(super) fn on_fill_result(&mut self, (key, run, outcome, timing): FillResult) {
        if let Some((markers, latency)) = timing {
            self.pace.on_markers_response(markers, latency);
        }
        let Some(entry) = self.queues.get_mut(&key).filter(|e| e.owner.run == run) else { return };
        if let Some(gap) = entry.queue.on_gap_filled(outcome) {
            entry.stats.appended_to(gap.to, self.clock.now_ms());
            entry.metrics.markers.increment(gap.offsets() as u64);
            entry.stats.record_filled(FillerKind::Control, gap.offsets() as u64);
            make_ready(&mut self.ready, &key, entry);
        }
        self.remove_if_ended(&key);
    }
}

async fn fill(
    broker: &DestinationBroker,
    key: &QueueKey,
    leader_epoch: i32,
    (gap, identity): (Gap, FillIdentity),
    gate: Gate,
    timing: &mut Option<MarkerTiming>,
) -> Result<(), GapFillError> {
    let unreachable = |error: Error| GapFillError::Unreachable { reason: error.to_string() };
    let connection = broker.client.control(broker.id).await.map_err(unreachable)?;
    let marker_connection = broker.marker_connection().await.map_err(unreachable)?;
    let (producer, count) = ((identity.producer_id, identity.producer_epoch), gap.offsets() as usize);
    let (partitions, sent_at) = ([key.partition], Instant::now());
    transactions::write_markers(&marker_connection, producer, &key.topic, &partitions, count, Some(gate))
        .await
        .map_err(to_fill_error)?;
    *timing = Some((gap.offsets(), sent_at.elapsed()));
    check_end(&connection, key, leader_epoch, gap.to).await?;
    let (topic, partition) = (&key.topic, key.partition);
    tracing::debug!(%topic, partition, from = gap.from, to = gap.to, "gap filled with markers");
    Ok(())
}

/// Checks that the log is replicated and ends at `expected`, under the leader epoch with which the run began.
async fn check_end(
    connection: &Connection,
    key: &QueueKey,
    leader_epoch: i32,
    expected: i64,
) -> Result<(), GapFillError> {
    let mut last_ends = (0, 0);
    for _ in 0..END_CHECK_ATTEMPTS {
        let ends = offsets::log_ends(connection, &key.topic, key.partition, leader_epoch)
            .await
            .map_err(to_fill_error)?;
        if ends.end_offset > expected {
            return Err(GapFillError::UnexpectedEnd { expected, actual: ends.end_offset });
        }
        if ends.known_end() == Some(expected) {
            return Ok(());
        }
        last_ends = (ends.end_offset, ends.high_watermark);
        tokio::time::sleep(END_CHECK_INTERVAL).await;
    }
    let (end, replicated) = last_ends;
    let reason = format!(
        "the log ends at offset {end} and is replicated up to offset {replicated}, but both should be \
         {expected}"
    );
    Err(GapFillError::Unconfirmed { reason })
}

fn to_fill_error(error: Error) -> GapFillError {
    match (&error, error.code()) {
        (Error::NotSent { .. }, _) => GapFillError::NotSent,
        (_, Some(code)) => GapFillError::Rejected { code },
        (_, None) => GapFillError::Unconfirmed { reason: error.to_string() },
    }
}
