//! The governor: mirroring takes what a destination has to spare (SPEC section 6, ADR 11).
//!
//! One for each destination cluster on each node, over all links there. Looks at what clients write and hears how
//! long our requests take; `Control` makes a budget of it, which appenders ask before they send. Never in the way of
//! what is under way, never a reason for a partition to stop.

mod bucket;
mod capacity;
mod clients;
mod control;
mod look;
mod queue;
mod window;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use kafka::Client;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};

pub use bucket::Bucket;
pub use capacity::CAPACITY;
pub use control::{Budget, Clients, FLOOR_BYTES_PER_SECOND};

use crate::catalog_port::CatalogPort;
use crate::supervision::{Health, Label, TaskSpec};
use control::{Control, STEP, Signs};
use queue::Queue;
use window::Window;

/// A limit may rise meanwhile.
const WAIT_MAX: Duration = Duration::from_millis(50);

/// After a broker has stood still.
const GIVE_WAY_MAX: Duration = Duration::from_millis(50);

/// What is asked of a cluster for the governor's sake is answered by then, or not at all.
const REQUEST_MAX: Duration = Duration::from_secs(3);

/// The governors of a node, by the id of the cluster.
#[derive(Default)]
pub struct Governors {
    by_cluster: Mutex<BTreeMap<Arc<str>, Weak<Governor>>>,
    /// The tasks of new governors, until the root actor starts them.
    new_tasks: Mutex<BTreeMap<Arc<str>, TaskSpec>>,
}

/// One destination cluster's. Ends with its last link.
pub struct Governor {
    shared: Arc<Shared>,
    /// The governor's task ends when this sender is dropped.
    alive: watch::Sender<()>,
}

/// A link's place at a governor.
pub struct Seat {
    governor: Arc<Governor>,
    number: u64,
}

struct Shared {
    cluster_id: Arc<str>,
    catalog: Arc<dyn CatalogPort>,
    began: Instant,
    state: Mutex<State>,
}

struct State {
    control: Control,
    /// This node's of what clients leave of a configured capacity.
    room: Budget,
    bucket: Bucket,
    queue: Queue,
    /// The same of markers, which take their own time.
    markers: Queue,
    /// Of the last look that told.
    clients: Clients,
    /// Not yet given to a step.
    news: Option<Clients>,
    throttled: bool,
    sent_bytes: u64,
    /// The same, but since the last look at the cluster.
    sent_since_look: u64,
    /// This node's of what the fleet mirrors to the cluster.
    share: f64,
    /// Brokers with appenders, by how many.
    brokers: BTreeMap<i32, usize>,
    seats: BTreeMap<u64, Client>,
    next_seat: u64,
}

/// Counts a broker as one that requests go to.
pub struct AtBroker {
    shared: Arc<Shared>,
    broker: i32,
}

impl Governors {
    /// The cluster's governor, which goes on as long as anybody has a seat. `client` is used for its questions,
    /// with connections of its own.
    pub fn seat(&self, cluster_id: &Arc<str>, client: &Client, catalog: &Arc<dyn CatalogPort>) -> Seat {
        let mut governors = self.by_cluster.lock().unwrap_or_else(PoisonError::into_inner);
        governors.retain(|_, governor| governor.strong_count() > 0);
        let governor = governors.get(cluster_id).and_then(Weak::upgrade).unwrap_or_else(|| {
            let governor = Governor::new(cluster_id.clone(), catalog.clone());
            self.new_tasks().insert(cluster_id.clone(), governor.task());
            governors.insert(cluster_id.clone(), Arc::downgrade(&governor));
            governor
        });
        let number = governor.shared.state().seat(client.apart(REQUEST_MAX));
        Seat { governor, number }
    }

    /// Returns the tasks of the governors that were created since the last call, by cluster id. A governor outlives the
    /// link that created it, so the root actor supervises these tasks.
    pub(crate) fn take_new_tasks(&self) -> BTreeMap<Arc<str>, TaskSpec> {
        std::mem::take(&mut self.new_tasks())
    }

    fn new_tasks(&self) -> MutexGuard<'_, BTreeMap<Arc<str>, TaskSpec>> {
        self.new_tasks.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Seat {
    pub fn governor(&self) -> &Arc<Governor> {
        &self.governor
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.governor.shared.state().seats.remove(&self.number);
    }
}

impl Governor {
    fn new(cluster_id: Arc<str>, catalog: Arc<dyn CatalogPort>) -> Arc<Self> {
        let shared =
            Arc::new(Shared { cluster_id, catalog, began: Instant::now(), state: Mutex::new(State::new()) });
        Arc::new(Self { shared, alive: watch::Sender::new(()) })
    }

    fn task(&self) -> TaskSpec {
        let label = Label { cluster_id: Some(self.shared.cluster_id.clone()), ..Label::of_node("Governor") };
        let (shared, alive) = (self.shared.clone(), self.alive.subscribe());
        let start = move || {
            let (shared, mut alive) = (shared.clone(), alive.clone());
            async move {
                tokio::select! {
                    biased;
                    _ = alive.changed() => {}
                    _ = async { tokio::join!(step(&shared), look::at_clients(&shared)) } => {}
                }
            }
        };
        let shared = self.shared.clone();
        TaskSpec::new(label, start).on_health(move |health| {
            if let Health::Failed(_) = health {
                shared.state().reset(shared.now());
            }
        })
    }

    pub fn budget(&self) -> Budget {
        self.shared.state().budget()
    }

    pub fn clients(&self) -> Clients {
        self.shared.state().clients
    }

    /// How long nothing may be sent yet to a broker that has so many of an appender's requests; to be asked again then, or
    /// once one is answered.
    pub fn wait(&self, under_way: usize) -> Option<Duration> {
        let now = self.shared.now();
        self.shared.state().wait(now, under_way)
    }

    /// Of one request.
    pub fn request_bytes_max(&self) -> usize {
        self.shared.state().request_bytes_max()
    }

    /// What all markers that are under way on one connection may count as.
    pub fn marker_bytes_max(&self) -> usize {
        self.shared.state().marker_bytes_max()
    }

    /// Something goes now that makes a broker work as much as so many bytes of records. No log grows by them.
    pub fn marked(&self, bytes: usize) {
        let now = self.shared.now();
        let mut state = self.shared.state();
        state.bucket.pay(bytes, now);
        state.sent_bytes += bytes as u64;
    }

    /// And that was answered after so long.
    pub fn markers_answered(&self, bytes: usize, after: Duration) {
        let now = self.shared.now();
        let mut state = self.shared.state();
        if state.control.budget() != Budget::Free {
            state.markers.took(now, bytes, after);
        }
    }

    /// A request of so many bytes of records goes now.
    pub fn sent(&self, bytes: usize) {
        let now = self.shared.now();
        let mut state = self.shared.state();
        state.bucket.pay(bytes, now);
        state.sent_bytes += bytes as u64;
        state.sent_since_look += bytes as u64;
    }

    /// One of so many bytes was answered after so long, with the throttle time of a quota, if there was one. For how long its
    /// broker is to be left to its clients.
    pub fn answered(&self, bytes: usize, after: Duration, throttle: Duration) -> Option<Duration> {
        let now = self.shared.now();
        let mut state = self.shared.state();
        state.throttled |= throttle > Duration::ZERO;
        state.answered(now, bytes, after)
    }

    pub fn at_broker(&self, broker: i32) -> AtBroker {
        *self.shared.state().brokers.entry(broker).or_default() += 1;
        AtBroker { shared: self.shared.clone(), broker }
    }
}

impl Drop for AtBroker {
    fn drop(&mut self) {
        let mut state = self.shared.state();
        if let Some(count) = state.brokers.get_mut(&self.broker) {
            *count -= 1;
            if *count == 0 {
                state.brokers.remove(&self.broker);
            }
        }
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Since the governor began.
    fn now(&self) -> Duration {
        self.began.elapsed()
    }

    /// Of the link that came last: its settings are the newest.
    fn client(&self) -> Option<Client> {
        self.state().seats.values().next_back().cloned()
    }
}

impl State {
    fn new() -> Self {
        let control = Control::new(Duration::ZERO);
        let mut state = Self {
            bucket: Bucket::new(1, Duration::ZERO),
            control,
            room: Budget::Free,
            queue: Queue::default(),
            markers: Queue::default(),
            clients: Clients::Unknown,
            news: None,
            throttled: false,
            sent_bytes: 0,
            sent_since_look: 0,
            share: 1.0,
            brokers: BTreeMap::new(),
            seats: BTreeMap::new(),
            next_seat: 0,
        };
        state.fill_bucket(Duration::ZERO);
        state
    }

    /// Returns to the cautious budget of a new governor. A panic may have left the measurements half updated, and
    /// nothing watches the cluster's clients until the task is restarted.
    fn reset(&mut self, now: Duration) {
        self.control = Control::new(now);
        (self.queue, self.markers) = (Queue::default(), Queue::default());
        (self.clients, self.news) = (Clients::Unknown, None);
        self.fill_bucket(now);
    }

    fn seat(&mut self, client: Client) -> u64 {
        self.next_seat += 1;
        self.seats.insert(self.next_seat, client);
        self.next_seat
    }

    fn budget(&self) -> Budget {
        self.control.budget().min(self.room)
    }

    fn set_room(&mut self, now: Duration, room: Budget) {
        if std::mem::replace(&mut self.room, room) != room {
            self.fill_bucket(now);
        }
    }

    /// Of one appender.
    fn window(&self) -> Window {
        Window::of(self.control.budget(), self.brokers.len(), self.queue.distance())
    }

    fn request_bytes_max(&self) -> usize {
        self.window().request_bytes.min(capacity::bytes_at_once(self.room))
    }

    /// By their own answers, as no records may go for a long time. Each part of a gap takes two: the log end is read after it.
    fn marker_bytes_max(&self) -> usize {
        let distance = self.markers.distance().map(|distance| distance * 2);
        let Window { requests, request_bytes } =
            Window::of(self.control.budget(), self.brokers.len(), distance);
        requests.saturating_mul(request_bytes).min(capacity::bytes_at_once(self.room))
    }

    fn wait(&mut self, now: Duration, under_way: usize) -> Option<Duration> {
        if self.budget() == Budget::Free {
            return None;
        }
        if under_way >= self.window().requests {
            return Some(WAIT_MAX);
        }
        self.bucket.wait(now).map(|wait| wait.min(WAIT_MAX))
    }

    /// What clients have sent while a broker stood still takes it about as long again: beside ours, longer.
    fn answered(&mut self, now: Duration, bytes: usize, after: Duration) -> Option<Duration> {
        if self.control.budget() == Budget::Free {
            return None;
        }
        self.queue.took(now, bytes, after).map(|stood_still| stood_still.min(GIVE_WAY_MAX))
    }

    fn step(&mut self, now: Duration) {
        let brokers = self.brokers.len().max(1) as f64;
        let lengths = [self.queue.length(now), self.markers.length(now)];
        let signs = Signs {
            clients: self.news.take(),
            // Others send as we do, each its share, and all wait in the same queues.
            queued: lengths
                .into_iter()
                .flatten()
                .reduce(|one, other| one + other)
                .map(|all| all / brokers / self.share),
            throttled: std::mem::take(&mut self.throttled),
            sent_bytes: std::mem::take(&mut self.sent_bytes),
        };
        let before = self.control.budget();
        let budget = self.control.step(now, &signs);
        tracing::trace!(?signs, ?budget, "governor");
        if before != budget {
            self.fill_bucket(now);
        }
    }

    fn fill_bucket(&mut self, now: Duration) {
        match self.budget() {
            // What was owed is forgotten with the limit.
            Budget::Free => self.bucket = Bucket::new(u64::MAX, now),
            Budget::Limited { bytes_per_second } => self.bucket.set(bytes_per_second, now),
        }
    }
}

async fn step(shared: &Shared) {
    let mut ticks = tokio::time::interval(STEP);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let now = shared.now();
        shared.state().step(now);
    }
}

#[cfg(test)]
mod tests {
    use std::cmp::Ordering;

    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn without_clients_nothing_is_waited_for_whatever_went_before() {
        let mut state = State::new();
        state.bucket.pay(1_000_000_000, ms(0));
        assert_eq!((state.wait(ms(0), 0), state.wait(ms(60_000), 0)), (Some(WAIT_MAX), None));
        assert_eq!(state.wait(ms(60_000), 1), Some(WAIT_MAX), "one at a time while its clients may write");
        state.news = Some(Clients::Quiet);
        for step in 1..40 {
            state.step(STEP * step);
        }
        assert_eq!((state.control.budget(), state.wait(ms(10_000), 5)), (Budget::Free, None));
    }

    #[test]
    fn a_broker_that_stood_still_is_left_to_its_clients_for_a_moment_if_it_has_any() {
        let mut state = State::new();
        let given = [1, 21, 900].map(|after| state.answered(ms(0), 100_000, ms(after)));
        assert_eq!(given, [None, Some(ms(20)), Some(GIVE_WAY_MAX)]);
        state.news = Some(Clients::Quiet);
        state.step(ms(2_000));
        assert_eq!(state.answered(ms(2_000), 100_000, ms(9_000)), None);
    }

    #[test]
    fn a_capacity_is_kept_without_clients_and_raises_no_budget() {
        let mut state = State::new();
        state.set_room(ms(0), Budget::Limited { bytes_per_second: 100_000_000 });
        assert_eq!(state.budget(), state.control.budget());
        state.news = Some(Clients::Quiet);
        state.step(ms(2_000));
        assert_eq!(state.wait(ms(2_100), 5), None, "as many at once as there may be");
        assert_eq!([state.request_bytes_max(), state.marker_bytes_max()], [10_000_000; 2]);
        state.bucket.pay(200_000 + 1_000_000, ms(2_100));
        assert_eq!(state.wait(ms(2_100), 0), Some(ms(10)));
        state.set_room(ms(2_100), Budget::Free);
        assert_eq!(state.wait(ms(2_100), 0), None);
    }

    #[test]
    fn markers_alone_can_use_the_budget_of_a_cluster_that_is_far() {
        let mut state = State::new();
        state.markers.took(ms(0), state.marker_bytes_max(), ms(50));
        let Budget::Limited { bytes_per_second } = state.control.budget() else { panic!("free") };
        let ten_parts = 10 * state.marker_bytes_max() as u64;
        assert!(ten_parts > bytes_per_second * 9 / 10, "{ten_parts} of {bytes_per_second} a second");
    }

    /// What four nodes may send together is what one may alone.
    #[test]
    fn nodes_share_what_a_cluster_has_to_spare() {
        let budget_with = |share: f64| {
            let mut state = State::new();
            state.share = share;
            // A hundred requests a second, of which each waits for 1 ms: a tenth of one waits.
            for at in (0..2_000).step_by(10) {
                state.queue.took(ms(at), 1, if at < 1_000 { ms(3) } else { ms(4) });
            }
            (state.news, state.sent_bytes) = (Some(Clients::Write(None)), u64::MAX >> 20);
            let Budget::Limited { bytes_per_second: before } = state.control.budget() else { panic!("free") };
            state.step(ms(2_000));
            let Budget::Limited { bytes_per_second: after } = state.control.budget() else { panic!("free") };
            after.cmp(&before)
        };
        assert_eq!((budget_with(1.0), budget_with(0.25)), (Ordering::Greater, Ordering::Less));
    }
}
