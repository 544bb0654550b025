//! Decides, without I/O, which limits apply to a node's requests to one cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use super::accounts::{Accounts, Lane, LoginId, Principal};
use super::activity::RecentClients;
use super::broker::BrokerControl;
use super::bucket::TokenBucket;
use super::capacity;
use super::exchange::{Fetched, Load};
use super::log_growth::ObservedWrites;
use super::shared_line::{OtherEnd, SharedLine};
use super::shares::Shares;
use super::window::BATCH_BYTES;
use crate::status::flow::{Budget, ClientActivity, GovernorView};

/// A sender asks again after this time at the latest, or it would sleep through a rise of its limit.
pub const WAIT_MAX: Duration = Duration::from_millis(50);
/// An appender yields for at most this time after a stall, or a long garbage collection would cost it as much again.
const STALL_YIELD_TIME_MAX: Duration = Duration::from_millis(50);
/// Live partitions may send this much earlier than a limit allows, or backlogs would take every turn from them.
pub const LIVE_HEAD_START_TIME: Duration = Duration::from_millis(100);

/// All nodes let the queue empty once in this period of the wall clock, or their own queue would become the base latency.
const QUIET_PERIOD_MS: i64 = 10_000;
/// Backlogs wait until this point of the period, or the queue would not have drained before the next measurement.
const QUIET_UNTIL_MS: i64 = 120;
/// Requests carry single batches until this point, or the first full window would refill the queue before it is measured.
const SINGLE_BATCHES_UNTIL_MS: i64 = 160;

/// A node that has moved less since its last poll counts as idle, or a trickle of records would keep the brokers polled.
const IDLE_BYTES_MAX: u64 = 1024 * 1024;

/// The end of a link at which a cluster is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum End {
    Source,
    Destination,
}

/// Whether a request is for partitions that are up to date (ADR 34).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    Live,
    Backlog,
}

#[derive(Clone, Copy, Debug)]
pub struct Moment {
    /// The time since the governor was created.
    pub uptime: Duration,
    /// The milliseconds since the Unix epoch, on which the nodes roughly agree.
    pub wall_ms: i64,
}

pub struct GovernorState {
    recent_clients: RecentClients,
    /// The client activity from the last poll that gave a result.
    clients: ClientActivity,
    shared_line: SharedLine,
    pub(super) accounts: Accounts,
    /// This node's share of the configured capacity that clients leave unused.
    spare_capacity: Budget,
    capacity_bucket: TokenBucket,
    polled_at: Duration,
    /// The bytes of records since the last poll.
    unpolled_bytes: u64,
    /// True if markers were sent or a request had to wait since the last poll.
    is_busy: bool,
}

impl GovernorState {
    /// A source is polled only once it has a backlog, so it counts as idle until then.
    pub(super) fn new(end: End) -> Self {
        let mut recent_clients = RecentClients::default();
        if end == End::Source {
            recent_clients.record(Duration::ZERO, ClientActivity::Idle);
        }
        Self {
            recent_clients,
            clients: ClientActivity::Unknown,
            shared_line: SharedLine::default(),
            accounts: Accounts::default(),
            spare_capacity: Budget::Unlimited,
            capacity_bucket: TokenBucket::new(u64::MAX, Duration::ZERO),
            polled_at: Duration::ZERO,
            unpolled_bytes: 0,
            is_busy: false,
        }
    }

    /// Yields as if the cluster had clients, because nothing watches for them until the task is restarted.
    pub(super) fn assume_clients(&mut self) {
        self.recent_clients = RecentClients::default();
        self.clients = ClientActivity::Unknown;
    }

    /// Returns true if the requests can hold up any clients, of this cluster or of a link's other one.
    pub(super) fn has_clients(&self, now: Duration) -> bool {
        self.recent_clients.are_active(now) || self.shared_line.other_end(now).is_some()
    }

    /// Returns true if only the clients of a link's other cluster make the requests wait.
    pub fn yields_to_other_end(&self, now: Moment) -> bool {
        self.has_clients(now.uptime) && !self.recent_clients.are_active(now.uptime)
    }

    /// Returns the report for the governor at a link's other end, or `None` if this cluster has no clients.
    pub fn report(&mut self, now: Moment) -> Option<OtherEnd> {
        // The polls must go on although a backlog may have been read long before it is written.
        self.is_busy = true;
        let growth = self.accounts.controls().map(|control| control.pacing.growth_rate(now.uptime));
        self.recent_clients.are_active(now.uptime).then(|| OtherEnd {
            client_bytes_per_second: self.client_rate(),
            growth_bytes_per_second: growth.sum(),
        })
    }

    /// Returns true if the requests have recently filled a network, which the other end's clients may use too.
    pub fn has_filled_network(&self, now: Moment) -> bool {
        self.shared_line.was_full(now.uptime)
    }

    pub fn record_other_end(&mut self, now: Moment, other_end: OtherEnd) {
        let had_clients = self.has_clients(now.uptime);
        self.shared_line.record_other_end(now.uptime, other_end);
        self.restart_if_clients_appeared(now.uptime, had_clients);
    }

    fn restart_if_clients_appeared(&mut self, now: Duration, had_clients: bool) {
        if !had_clients && self.has_clients(now) {
            self.accounts.controls_mut().for_each(BrokerControl::restart);
        }
    }

    /// Returns the rate at which the cluster's own clients write, if it is known.
    fn client_rate(&self) -> Option<f64> {
        match self.clients {
            ClientActivity::Writing(bytes_per_second) => bytes_per_second,
            ClientActivity::Idle => Some(0.0),
            ClientActivity::Unknown => None,
        }
    }

    /// Returns true if the node moves so little that a poll would change nothing.
    pub(super) fn is_idle(&self) -> bool {
        let has_new_quota = self.accounts.controls().any(|control| control.quota.awaits_poll());
        self.unpolled_bytes < IDLE_BYTES_MAX && !self.is_busy && !has_new_quota
    }

    pub(super) fn record_probe(&mut self, now: Duration, lane: Lane, latency: Duration) {
        let had_clients = self.has_clients(now);
        let control = self.broker(lane);
        let round_trip = control.path.round_trip;
        // An unlimited copy keeps the queue full, which must not become the probes' base latency.
        if had_clients {
            control.record_probe(now, latency);
        }
        self.shared_line.record_probe(now, lane, latency, round_trip);
        self.restart_if_clients_appeared(now, had_clients);
    }

    /// Records a poll. `writes` is `None` if it had nothing to compare with. The shares are those of all links, and of
    /// each principal's links.
    pub(super) fn record_poll(
        &mut self,
        now: Duration,
        writes: Option<&ObservedWrites>,
        mut of_fleet: Shares,
        mut of_principals: BTreeMap<Principal, Shares>,
        configured_capacity: Option<u64>,
    ) {
        let covered = now.saturating_sub(std::mem::replace(&mut self.polled_at, now));
        let had_clients = self.has_clients(now);
        if let Some(writes) = writes {
            self.clients = writes.clients;
            self.recent_clients.record(now, writes.clients);
        }
        let by_broker = writes.and_then(|writes| writes.by_broker.as_ref());
        let other_end = self.shared_line.other_end(now);
        let other_rate = other_end.map_or(Some(0.0), |other| other.client_bytes_per_second);
        let client_rate = self.client_rate().zip(other_rate).map(|(own, other)| own.max(other));
        // Only catching up yields to the source's clients, so the writes keep up with the source's growth.
        let growth = other_end.filter(|_| !self.recent_clients.are_active(now));
        let growth = growth.map_or(0.0, |other| other.growth_bytes_per_second);
        let growth_per_lane = growth / self.accounts.lanes_in_use(now).len().max(1) as f64;
        let mirrored = writes.and_then(|writes| writes.mirrored);
        of_fleet.raise_to_sent(self.unpolled_bytes, mirrored);
        for (principal, account) in self.accounts.iter_mut() {
            // An account that is newer than the shares waits for the next poll.
            let Some(shares) = of_principals.get_mut(principal) else { continue };
            shares.raise_to_sent(self.unpolled_bytes, mirrored);
            account.share = shares.of_cluster;
            for (broker, used) in &mut account.brokers {
                let observed = by_broker.and_then(|all| all.get(broker).copied());
                used.control.principal_part = shares.part_of(&of_fleet);
                used.control.record_client_rate(client_rate);
                used.control.pacing.set_reserved_rate(growth_per_lane);
                used.control.record_poll(now, covered, observed, shares.of_broker(*broker));
            }
        }
        self.restart_if_clients_appeared(now, had_clients);
        self.unpolled_bytes = 0;
        self.is_busy = false;
        self.spare_capacity = capacity::spare_budget(configured_capacity, self.clients, of_fleet.of_cluster);
        match self.spare_capacity {
            // Lifting the limit also clears the debt.
            Budget::Unlimited => self.capacity_bucket = TokenBucket::new(u64::MAX, now),
            Budget::Limited { bytes_per_second } => self.capacity_bucket.set_rate(bytes_per_second, now),
        }
    }

    /// Returns the clients' activity, and the rate that the login's principal may use on this node over all brokers.
    pub fn view(&mut self, now: Moment, login: LoginId) -> GovernorView {
        let now = now.uptime;
        let in_use = self.accounts.of(login).brokers_in_use(now);
        let of_windows =
            in_use.map(|(_, used)| used.control.bytes_per_second(now)).reduce(|all, one| all + one);
        let limited = |rate: f64| Budget::Limited { bytes_per_second: rate as u64 };
        let budget = match (of_windows, self.spare_capacity) {
            (_, spare) if !self.has_clients(now) => spare,
            (Some(rate), spare) => limited(rate).min(spare),
            (None, Budget::Unlimited) => limited(BrokerControl::default().bytes_per_second(now)),
            (None, spare) => spare,
        };
        GovernorView { budget, clients: self.clients }
    }

    /// Returns how long a sender must wait before its next request in `lane`, or `None` if it may send now. The
    /// sender asks again after that time or after the next response. `in_flight` counts its Produce requests.
    pub fn wait(
        &mut self,
        now: Moment,
        lane: Lane,
        in_flight: usize,
        priority: Priority,
    ) -> Option<Duration> {
        let has_clients = self.has_clients(now.uptime);
        let control = self.broker(lane);
        // Without clients, only a configured quota causes a pause.
        let is_paced = has_clients || control.quota.steady_rate().is_some();
        let pause = if is_paced { control.pause(now.uptime) } else { Duration::ZERO };
        let for_clients = match priority {
            _ if has_clients && in_flight >= control.requests_max() => WAIT_MAX,
            Priority::Live => pause.saturating_sub(LIVE_HEAD_START_TIME),
            Priority::Backlog if has_clients => pause.max(now.time_until(QUIET_UNTIL_MS)),
            Priority::Backlog => pause,
        };
        let wait =
            Some(for_clients).max(self.capacity_bucket.wait(now.uptime)).filter(|wait| !wait.is_zero())?;
        self.is_busy |= priority == Priority::Backlog || pause > LIVE_HEAD_START_TIME;
        Some(wait.min(WAIT_MAX))
    }

    /// Returns true if the governor keeps the writes below the broker's quota, so that nothing else needs to.
    pub fn paces_quota(&mut self, now: Moment, lane: Lane) -> bool {
        self.control(now, lane).is_some_and(|control| control.quota.is_precise())
    }

    /// Returns the maximum size of one Produce request.
    pub fn request_bytes_max(&mut self, now: Moment, lane: Lane) -> usize {
        let requests = self.control(now, lane).map_or(1, |control| control.requests_max());
        self.bytes_max(now, lane, requests)
    }

    /// Returns the maximum size of each of the `requests` that share a broker's window.
    pub fn bytes_max(&mut self, now: Moment, lane: Lane, requests: usize) -> usize {
        let is_quiet = !now.time_until(SINGLE_BATCHES_UNTIL_MS).is_zero();
        let for_clients = match self.control(now, lane) {
            None => self.broker(lane).unlimited_bytes_max(),
            Some(_) if is_quiet => BATCH_BYTES,
            Some(control) => control.request_bytes_max(now.uptime, requests),
        };
        for_clients.min(capacity::burst_bytes(self.spare_capacity))
    }

    /// Records that a Produce request is sent on a connection whose least response time is `round_trip`.
    pub fn on_produce_sent(&mut self, now: Moment, lane: Lane, load: Load, round_trip: Duration) {
        self.capacity_bucket.consume(load.bytes(), now.uptime);
        self.count(now, lane, load.bytes(), round_trip);
        match self.control(now, lane) {
            Some(control) => control.on_produce_sent(now.uptime, load),
            None => self.broker(lane).on_unlimited_bytes(now.uptime, load.bytes()),
        }
    }

    /// Records the throttle time of a fetch, if the quota is known to be that of the whole user. The log sizes do not
    /// show the other nodes' reads, so each connection estimates any other quota better on its own.
    pub fn on_throttle(&mut self, now: Moment, lane: Lane, throttle: Duration) {
        if self.accounts.of(lane.login).quota.is_some() {
            self.broker(lane).on_throttle(now.uptime, throttle);
        }
    }

    /// Returns true if only a configured quota makes the requests wait.
    pub fn waits_for_quota(&mut self, now: Moment, lane: Lane) -> bool {
        self.accounts.of(lane.login).quota.is_some() && !self.has_clients(now.uptime)
    }

    /// Records a Produce response. If the broker has stalled, returns how long the appender should yield. The broker
    /// needs about as long as the stall for the client requests that piled up.
    pub fn on_produce_response(
        &mut self,
        now: Moment,
        lane: Lane,
        load: Load,
        latency: Duration,
        throttle: Duration,
    ) -> Option<Duration> {
        let has_clients = self.has_clients(now.uptime);
        let control = self.broker(lane);
        control.on_throttle(now.uptime, throttle);
        if !has_clients {
            control.on_unlimited_response(now.uptime, load, latency);
            return None;
        }
        let stall = control.on_produce_response(now.uptime, load, latency)?;
        Some(stall.min(STALL_YIELD_TIME_MAX))
    }

    /// Records markers that cost the broker as much work as `bytes` of records. They do not count as log growth.
    pub fn on_markers_sent(&mut self, now: Moment, lane: Lane, bytes: usize) {
        self.capacity_bucket.consume(bytes, now.uptime);
        self.is_busy = true;
        if let Some(control) = self.control(now, lane) {
            control.on_markers_sent(now.uptime, bytes);
        }
    }

    pub fn on_markers_response(&mut self, now: Moment, lane: Lane, bytes: usize, latency: Duration) {
        if let Some(control) = self.control(now, lane) {
            control.on_markers_response(now.uptime, bytes, latency);
        }
    }

    /// Records that a fetch for backlogs is sent. Returns true if the window applies.
    pub fn on_fetch_sent(&mut self, now: Moment, lane: Lane) -> bool {
        let Some(control) = self.control(now, lane) else { return false };
        control.on_fetch_sent(now.uptime);
        true
    }

    /// Records the response to one of the `fetches` that share a broker's window. Returns true if the window applies.
    pub fn on_fetched(&mut self, now: Moment, lane: Lane, fetched: &Fetched, fetches: usize) -> bool {
        self.count(now, lane, fetched.backlog_bytes, fetched.round_trip);
        let has_clients = self.has_clients(now.uptime);
        let control = self.broker(lane);
        match has_clients && fetched.was_limited {
            true => control.on_fetched(now.uptime, fetched, fetches),
            false => control.on_unlimited_fetch(now.uptime, fetched),
        }
        has_clients
    }

    fn count(&mut self, now: Moment, lane: Lane, bytes: usize, round_trip: Duration) {
        self.unpolled_bytes += bytes as u64;
        let used = self.accounts.at(lane);
        used.control.count(bytes);
        used.control.set_round_trip(round_trip);
        (used.used_at, used.used_by) = (now.uptime, lane.login);
    }

    /// Returns the broker's control, or `None` if the cluster has no clients.
    fn control(&mut self, now: Moment, lane: Lane) -> Option<&mut BrokerControl> {
        self.has_clients(now.uptime).then(|| self.broker(lane))
    }

    fn broker(&mut self, lane: Lane) -> &mut BrokerControl {
        &mut self.accounts.at(lane).control
    }
}

impl Moment {
    /// Returns the time until this point of the current quiet period, or zero if it has passed.
    fn time_until(self, point_ms: i64) -> Duration {
        let ms = point_ms - self.wall_ms.rem_euclid(QUIET_PERIOD_MS);
        Duration::from_millis(ms.max(0).unsigned_abs())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::support::fixture::{self, HERE};

    const LIVE: Priority = Priority::Live;
    const BACKLOG: Priority = Priority::Backlog;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// The quiet periods begin at 5 s, 15 s and so on.
    fn at(uptime_ms: u64) -> Moment {
        Moment { uptime: ms(uptime_ms), wall_ms: uptime_ms as i64 + 5_000 }
    }

    const LOGIN: LoginId = LoginId(0);

    fn lane(broker: i32) -> Lane {
        Lane { login: LOGIN, broker }
    }

    fn set_quota(state: &mut GovernorState, quota: Option<f64>) {
        state.accounts.identify(LOGIN, Principal::User("mirror".into()), quota);
    }

    fn poll(state: &mut GovernorState, at_ms: u64, clients: ClientActivity, capacity: Option<u64>) {
        let writes = ObservedWrites { clients, mirrored: None, by_broker: None };
        let shares = Shares::by_partitions(std::iter::empty(), catalog::NodeId(1), |_, _| None);
        let of_principals =
            state.accounts.principals().values().map(|one| (one.clone(), shares.clone())).collect();
        state.record_poll(ms(at_ms), Some(&writes), shares, of_principals, capacity);
    }

    /// Sends one request of the largest size, which takes `latency_ms`, and returns that size.
    fn exchange(state: &mut GovernorState, at_ms: u64, broker: i32, latency_ms: u64) -> usize {
        let bytes = state.request_bytes_max(at(at_ms), lane(broker)).min(4_000_000);
        let load = Load::new(bytes, 1, bytes);
        state.on_produce_sent(at(at_ms), lane(broker), load, ms(1));
        state.on_produce_response(at(at_ms + latency_ms), lane(broker), load, ms(latency_ms), ms(0));
        bytes
    }

    #[test]
    fn nothing_is_limited_without_clients_and_their_arrival_starts_at_one_batch() {
        let state = &mut GovernorState::new(End::Destination);
        assert_eq!(
            state.wait(at(0), lane(1), 1, LIVE),
            Some(WAIT_MAX),
            "one request while clients may write"
        );
        let sizes: Vec<usize> = (0..40).map(|round| exchange(state, round * 2, 1, 1)).collect();
        assert!(sizes[0] == BATCH_BYTES && sizes[39] > 1_000_000, "{sizes:?}");
        poll(state, 200, ClientActivity::Idle, None);
        assert_eq!(
            (state.view(at(200), LOGIN).budget, state.wait(at(5_000), lane(1), 5, BACKLOG)),
            (Budget::Unlimited, None)
        );
        assert_eq!(state.request_bytes_max(at(5_000), lane(1)), usize::MAX);
        poll(state, 600_000, ClientActivity::Writing(None), None);
        assert_eq!(state.request_bytes_max(at(600_000), lane(1)), BATCH_BYTES);
    }

    #[test]
    fn a_busy_broker_slows_only_its_own_backlogs_and_live_partitions_go_first() {
        let state = &mut GovernorState::new(End::Destination);
        for round in 0..15 {
            exchange(state, round * 250, 1, if round == 0 { 1 } else { 30 });
            exchange(state, round * 250, 2, 1);
        }
        let next = state.broker(lane(1)).pause(ms(0)).as_millis() as u64;
        assert!(next > 3_650, "{next}");
        assert_eq!(
            [1, 2].map(|broker| state.wait(at(3_600), lane(broker), 0, BACKLOG)),
            [Some(WAIT_MAX), None]
        );
        assert_eq!(
            [LIVE, BACKLOG].map(|priority| state.wait(at(next - 90), lane(1), 0, priority)),
            [None, Some(WAIT_MAX)]
        );
    }

    #[test]
    fn backlogs_leave_the_queue_empty_every_ten_seconds() {
        let state = &mut GovernorState::new(End::Destination);
        for round in 0..40 {
            exchange(state, round * 2, 1, 1);
        }
        assert_eq!(
            [LIVE, BACKLOG].map(|priority| state.wait(at(15_100), lane(1), 0, priority)),
            [None, Some(ms(20))]
        );
        assert_eq!(
            (state.wait(at(15_130), lane(1), 0, BACKLOG), state.request_bytes_max(at(15_130), lane(1))),
            (None, BATCH_BYTES)
        );
        assert!(state.request_bytes_max(at(15_160), lane(1)) > BATCH_BYTES);
    }

    #[test]
    fn a_capacity_applies_without_clients() {
        let state = &mut GovernorState::new(End::Destination);
        poll(state, 2_000, ClientActivity::Idle, Some(100_000_000));
        assert_eq!(state.wait(at(2_100), lane(1), 5, BACKLOG), None, "the number of requests is not limited");
        assert_eq!(state.request_bytes_max(at(2_100), lane(1)), 10_000_000);
        state.on_markers_sent(at(2_100), lane(1), 200_000 + 1_000_000);
        assert_eq!(state.wait(at(2_100), lane(1), 0, LIVE), Some(ms(10)));
        poll(state, 2_100, ClientActivity::Idle, None);
        assert_eq!(state.wait(at(2_100), lane(1), 0, LIVE), None);
    }

    #[test]
    fn a_configured_quota_applies_without_clients_until_it_is_removed() {
        let state = &mut GovernorState::new(End::Destination);
        set_quota(state, Some(1e6));
        poll(state, 200, ClientActivity::Idle, None);
        assert_eq!(exchange(state, 1_000, 1, 1), 95_000);
        assert_eq!(state.wait(at(1_090), lane(1), 0, BACKLOG), Some(ms(8)));
        set_quota(state, None);
        assert_eq!(state.wait(at(1_090), lane(1), 0, BACKLOG), None);
    }

    #[test]
    fn more_principals_have_no_higher_floor_together() {
        let link = fixture::link(&[("orders", vec![fixture::owned_by(HERE, false)])]);
        let of_links = |count| Shares::by_partitions(std::iter::repeat_n(&link, count), HERE, |_, _| None);
        let floor_of = |principals: usize| {
            let state = &mut GovernorState::new(End::Source);
            let lanes = (0..principals as u64).map(|login| Lane { login: LoginId(login), broker: 1 });
            lanes.clone().for_each(|lane| state.broker(lane).on_throttle(ms(0), ms(1)));
            let own = state.accounts.principals().values().map(|one| (one.clone(), of_links(1))).collect();
            state.record_poll(ms(500), None, of_links(principals), own, None);
            lanes.map(|lane| state.broker(lane).bytes_per_second(ms(500))).sum::<f64>()
        };
        assert_eq!([1, 4].map(floor_of), [32_768.0; 2]);
    }

    #[test]
    fn only_the_quota_of_the_whole_user_makes_reads_yield() {
        for quota in [None, Some(1e9)] {
            let state = &mut GovernorState::new(End::Source);
            set_quota(state, quota);
            state.on_throttle(at(900), lane(1), ms(50));
            poll(state, 1_000, ClientActivity::Writing(None), None);
            assert_eq!(state.paces_quota(at(1_000), lane(1)), quota.is_some());
        }
    }

    #[test]
    fn an_idle_cluster_yields_to_the_other_end_only_on_a_full_network() {
        let growing = OtherEnd { client_bytes_per_second: Some(1e6), growth_bytes_per_second: 5e6 };
        for (probe_ms, yields) in [(2, false), (50, true)] {
            let state = &mut GovernorState::new(End::Destination);
            poll(state, 200, ClientActivity::Idle, None);
            exchange(state, 300, 1, 900);
            state.record_probe(ms(1_300), lane(1), ms(probe_ms));
            state.record_probe(ms(1_800), lane(1), ms(probe_ms));
            assert_eq!(state.request_bytes_max(at(1_800), lane(1)), usize::MAX, "neither end has clients");
            state.record_other_end(at(1_900), growing);
            assert_eq!(state.yields_to_other_end(at(1_900)), yields);
            assert_eq!(state.request_bytes_max(at(1_900), lane(1)) == BATCH_BYTES, yields);
            assert_eq!(state.report(at(1_900)), None, "a report does not return to its origin");
            poll(state, 2_000, ClientActivity::Idle, None);
            (0..40).for_each(|round| _ = exchange(state, 2_000 + round * 50, 1, 900 + round * 50));
            let rate = state.broker(lane(1)).bytes_per_second(ms(4_000));
            assert!(!yields || rate >= 5e6, "the writes keep up with the source's growth: {rate}");
            assert_eq!(state.request_bytes_max(at(4_900), lane(1)), usize::MAX, "the backlog has ended");
        }
    }

    #[test]
    fn a_source_is_neither_limited_nor_polled_before_it_has_a_backlog() {
        let state = &mut GovernorState::new(End::Source);
        assert!(state.is_idle());
        assert_eq!(state.bytes_max(at(0), lane(1), 1), usize::MAX);
        assert_eq!((state.report(at(0)), state.is_idle()), (None, false), "a backlog is being written");
        poll(state, 1_000, ClientActivity::Writing(None), None);
        assert_eq!(state.bytes_max(at(1_000), lane(1), 1), BATCH_BYTES);
    }
}
