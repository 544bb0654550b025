//! Decides when an appender may send a batch that is ready. Three limits apply: the link's throughput cap,
//! the destination's governor, and the broker's quota (KIP-124, KIP-219).

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::governor::{End, GovernorState, LIVE_HEAD_START_TIME, Lane, Load, Moment, Priority, WAIT_MAX};
use super::link_pacer::{LinkPacer, ThroughputCap, Waiting};
use crate::status::flow::ThrottleReason;

/// The number of record bytes that cost a broker as much work as one transaction marker. A marker takes 9 µs
/// of CPU time, in which a broker ingests about 4 KiB (`cargo xtask bench fills`, `cargo xtask bench`).
const MARKER_BYTES: usize = 4 * 1024;

/// Backlogs that are held below a quota are checked at this interval, because the governor may take the pacing over.
const HOLD_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Backlogs get this fraction of their wait as a head start, so that the appenders take turns.
const BACKLOG_HEAD_START_DIVISOR: u32 = 300;

/// The pacer of one appender.
pub struct Pacer {
    link: Arc<LinkPacer>,
    is_staging: bool,
    broker: i32,
    /// The time until which the broker reads no requests from this connection.
    muted_until: Option<Instant>,
    /// The time until which the appender yields to clients after a broker stall.
    yields_until: Option<Instant>,
    /// True if the last response indicated a broker stall.
    was_stalled: bool,
    backlog_sent_at: Instant,
    waiting: Waiting,
}

/// Returns the number of record bytes that cost a broker as much work as `markers` markers.
fn marker_cost_bytes(markers: i64) -> usize {
    usize::try_from(markers).unwrap_or(0).saturating_mul(MARKER_BYTES)
}

impl Pacer {
    /// Creates the pacer for an appender that sends to `broker`.
    pub fn new(link: Arc<LinkPacer>, broker: i32) -> Self {
        Self {
            link,
            is_staging: false,
            broker,
            muted_until: None,
            yields_until: None,
            was_stalled: false,
            backlog_sent_at: Instant::now(),
            waiting: Waiting::default(),
        }
    }

    /// Creates the pacer for the writes to the staging topics on `broker`.
    pub fn for_staging(link: Arc<LinkPacer>, broker: i32) -> Self {
        Self { is_staging: true, ..Self::new(link, broker) }
    }

    fn cap(&self) -> &ThroughputCap {
        if self.is_staging { &self.link.staging_cap } else { &self.link.cap }
    }

    /// Asks the destination's governor, unless the link does not yield to clients.
    fn govern<T>(&self, decide: impl FnOnce(&mut GovernorState, Moment, Lane) -> T) -> Option<T> {
        Some(self.link.destination_governor()?.with_lane(self.broker, decide))
    }

    fn governor_wait(&self, in_flight: usize, priority: Priority) -> Option<Duration> {
        self.govern(|state, now, lane| state.wait(now, lane, in_flight, priority)).flatten()
    }

    /// Returns the time until which an appender with `in_flight` requests must wait, or `None` if it may send
    /// now. Call this only when there is something to send. Call it again at the returned time or after the
    /// next response.
    pub fn wait_until(&mut self, now: Instant, in_flight: usize) -> Option<Instant> {
        self.longest_wait(
            now,
            self.muted_until,
            self.cap().wait(),
            self.governor_wait(in_flight, Priority::Live),
        )
    }

    /// Works like [`Self::wait_until`] for a request with a batch of a live partition.
    pub fn live_wait_until(&mut self, now: Instant, in_flight: usize) -> Option<Instant> {
        let cap_wait = self.cap().wait().map(|wait| wait.saturating_sub(LIVE_HEAD_START_TIME));
        self.longest_wait(now, self.muted_until, cap_wait, self.governor_wait(in_flight, Priority::Live))
    }

    /// Works like [`Self::wait_until`] for backlogs, which may be held back to stay below a quota.
    pub fn backlog_wait_until(
        &mut self,
        now: Instant,
        in_flight: usize,
        held_until: Option<Instant>,
    ) -> Option<Instant> {
        let governor_wait = self.governor_wait(in_flight, Priority::Backlog);
        let held_until = held_until.map(|until| until.min(now + HOLD_CHECK_INTERVAL));
        self.longest_wait(now, self.muted_until.max(held_until), self.backlog_cap_wait(now), governor_wait)
    }

    /// Records that a backlog waits to be sent, which may have to yield to the source's clients too.
    pub fn on_backlog_ready(&self) {
        self.link.report_other_end_to(End::Destination);
    }

    /// Returns true if the cap and the governor let backlogs join a request of live partitions.
    pub fn admits_backlogs(&self, now: Instant, in_flight: usize) -> bool {
        self.backlog_cap_wait(now).is_none() && self.governor_wait(in_flight, Priority::Backlog).is_none()
    }

    /// Returns the time until the cap allows a request with a backlog.
    fn backlog_cap_wait(&self, now: Instant) -> Option<Duration> {
        let head_start =
            ((now - self.backlog_sent_at) / BACKLOG_HEAD_START_DIVISOR).min(LIVE_HEAD_START_TIME / 2);
        Some(self.cap().wait()?.saturating_sub(head_start)).filter(|wait| !wait.is_zero())
    }

    pub fn on_backlog_sent(&mut self, now: Instant) {
        self.backlog_sent_at = now;
    }

    pub fn cap_bytes_per_second(&self) -> Option<u64> {
        self.cap().bytes_per_second()
    }

    fn longest_wait(
        &mut self,
        now: Instant,
        quota_until: Option<Instant>,
        cap_wait: Option<Duration>,
        governor_wait: Option<Duration>,
    ) -> Option<Instant> {
        let left = |until: Option<Instant>| until.map(|until| until.saturating_duration_since(now));
        let reason = |state: &mut GovernorState, at, lane| match state {
            _ if state.waits_for_quota(at, lane) => ThrottleReason::Quota,
            _ if state.yields_to_other_end(at) => ThrottleReason::SourceClients,
            _ => ThrottleReason::Clients,
        };
        let governor_reason = governor_wait.and_then(|_| self.govern(reason));
        let waits = [
            (left(quota_until), ThrottleReason::Quota),
            (left(self.yields_until), ThrottleReason::Clients),
            (cap_wait.map(|wait| wait.min(WAIT_MAX)), ThrottleReason::Cap),
            (governor_wait, governor_reason.unwrap_or(ThrottleReason::Clients)),
        ];
        let waits = waits.into_iter().filter_map(|(wait, reason)| Some((wait?, reason)));
        let longest = waits.filter(|(wait, _)| !wait.is_zero()).max_by_key(|(wait, _)| *wait);
        self.waiting.update(&self.link, now, longest);
        longest.map(|(wait, _)| now + wait)
    }

    /// Records a mute that the connection has seen before the appender has handled the response.
    pub fn mute(&mut self, until: Option<Instant>) {
        self.muted_until = self.muted_until.max(until);
    }

    /// Returns true if the governor keeps the writes below the broker's quota.
    pub fn governs_quota(&self) -> bool {
        self.govern(GovernorState::paces_quota).unwrap_or(false)
    }

    /// Returns the maximum size of one produce request.
    pub fn request_bytes_max(&self) -> usize {
        self.govern(GovernorState::request_bytes_max).unwrap_or(usize::MAX)
    }

    /// Records that a Produce request is sent on a connection whose least response time is `round_trip`.
    pub fn on_request_sent(&self, load: Load, round_trip: Option<Duration>) {
        self.cap().consume(load.bytes());
        self.govern(|state, now, lane| {
            state.on_produce_sent(now, lane, load, round_trip.unwrap_or_default())
        });
    }

    /// Returns the maximum number of in-flight markers for all gaps together.
    pub fn markers_max(&self) -> i64 {
        let bytes = self.govern(|state, now, lane| state.bytes_max(now, lane, 1)).unwrap_or(usize::MAX);
        i64::try_from(bytes / MARKER_BYTES).unwrap_or(i64::MAX).max(1)
    }

    /// Records that markers are sent. They do not count against the throughput cap, because they are only a
    /// few bytes long.
    pub fn on_markers_sent(&self, markers: i64) {
        self.govern(|state, now, lane| state.on_markers_sent(now, lane, marker_cost_bytes(markers)));
    }

    /// Records the latency of a marker request.
    pub fn on_markers_response(&self, markers: i64, latency: Duration) {
        self.govern(|state, now, lane| {
            state.on_markers_response(now, lane, marker_cost_bytes(markers), latency)
        });
    }

    /// Records the size, the latency and the quota throttle time of a completed produce request.
    pub fn on_response(&mut self, now: Instant, load: Load, latency: Duration, throttle: Duration) {
        if !throttle.is_zero() {
            self.muted_until = Some(now + throttle);
        }
        let stall = self
            .govern(|state, at, lane| state.on_produce_response(at, lane, load, latency, throttle))
            .flatten();
        // A broker that is late every time is slow rather than stalled. The window handles that case.
        if !std::mem::replace(&mut self.was_stalled, stall.is_some()) {
            self.yields_until = stall.map(|time| now + time).max(self.yields_until);
        }
    }
}

#[cfg(test)]
mod tests {
    use catalog::{Catalog, Link, NodeId};
    use settings::link_keys::THROUGHPUT_MAX;

    use super::*;
    use crate::status::flow::PacerStatus;
    use crate::support::fixture::{self, HERE};
    use crate::throttle::link_pacer::tests::governed;

    fn load(bytes: usize) -> Load {
        Load::new(bytes, 1, usize::MAX)
    }

    fn link_with(configs: &[(&str, &str)]) -> Link {
        let elsewhere = || fixture::owned_by(NodeId(9), false);
        let owned = vec![fixture::owned_by(HERE, false), elsewhere(), elsewhere(), elsewhere()];
        let mut link = fixture::link(&[("orders", owned)]);
        link.configs = configs.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect();
        link
    }

    #[tokio::test(start_paused = true)]
    async fn a_capped_link_waits_and_reports_the_time_waited() {
        let link = LinkPacer::new(None);
        link.configure(&Catalog::default(), &link_with(&[(THROUGHPUT_MAX.name, "4000000")]), HERE);
        let mut pacer = Pacer::new(link.clone(), 1);
        assert_eq!(pacer.wait_until(Instant::now(), 0), None);
        pacer.on_request_sent(load(100_000), None);
        for _ in 0..2 {
            let until = pacer.wait_until(Instant::now(), 0).expect("a wait");
            assert_eq!(until - Instant::now(), WAIT_MAX, "the full wait is 100 ms");
            tokio::time::sleep_until(until).await;
        }
        assert_eq!(pacer.wait_until(Instant::now(), 0), None);
        assert_eq!(
            (link.throttled_time(ThrottleReason::Cap), link.throttled_time(ThrottleReason::Clients)),
            (WAIT_MAX * 2, Duration::ZERO)
        );
        // The cap is removed while the link runs.
        pacer.on_request_sent(load(100_000), None);
        link.configure(&Catalog::default(), &link_with(&[]), HERE);
        assert_eq!(pacer.wait_until(Instant::now(), 0), None);
    }

    /// A broker that returns a throttle time mutes the connection for that time. A request sent meanwhile
    /// would wait while its deadline runs.
    #[tokio::test(start_paused = true)]
    async fn the_pacer_waits_for_a_quotas_throttle_time() {
        let link = LinkPacer::new(None);
        let mut pacer = Pacer::new(link.clone(), 1);
        let now = Instant::now();
        pacer.on_response(now, load(1), Duration::from_millis(3), Duration::from_millis(700));
        let until = pacer.wait_until(now, 0).expect("a wait");
        assert_eq!(until - now, Duration::from_millis(700));
        assert_eq!(pacer.wait_until(until, 0), None);
        assert_eq!(link.throttled_time(ThrottleReason::Quota), Duration::from_millis(700));
    }

    /// The governor's task does not run in this test, so the governor assumes that clients may be writing.
    #[tokio::test(start_paused = true)]
    async fn only_the_appender_of_a_stalled_broker_yields() {
        let link = governed();
        let (mut stalled, mut other) = (Pacer::new(link.clone(), 1), Pacer::new(link.clone(), 2));
        let (now, ms) = (Instant::now(), Duration::from_millis);
        for latency in [1, 26] {
            stalled.on_response(now, load(100_000), ms(latency), Duration::ZERO);
        }
        assert_eq!([stalled.wait_until(now, 0), other.wait_until(now, 0)], [Some(now + ms(25)), None]);
        assert_eq!(stalled.wait_until(now + ms(25), 0), None);
        assert_eq!(link.throttled_time(ThrottleReason::Clients), ms(25));
        stalled.on_response(now + ms(51), load(100_000), ms(26), Duration::ZERO);
        assert_eq!(stalled.wait_until(now + ms(51), 0), None, "the broker is slow, not stalled");
    }

    /// The throttle time of a byte quota has no upper bound (`QuotaUtils.throttleTime`).
    #[tokio::test(start_paused = true)]
    async fn a_long_throttle_time_is_not_shortened() {
        let mut pacer = Pacer::new(LinkPacer::new(None), 1);
        let now = Instant::now();
        pacer.on_response(now, load(1), Duration::from_millis(3), Duration::from_secs(3_600));
        assert_eq!(pacer.wait_until(now, 0), Some(now + Duration::from_secs(3_600)));
    }
}
