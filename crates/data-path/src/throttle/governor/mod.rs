//! The governor limits mirroring to what a cluster's own clients leave (ADR 11).
//!
//! Each node has one governor for each destination and each source, shared by all links to or from that cluster. The
//! governor polls the client traffic. While there is any, a `BrokerControl` for each principal and broker steers the
//! requests by their latency. It also does so for the clients of a link's other cluster, if the network is full
//! (`shared_line`). The governor never interrupts a request in flight and never stops a partition.

mod accounts;
mod activity;
mod broker;
mod bucket;
mod capacity;
mod client_traffic;
mod configured_quota;
mod delay;
mod exchange;
mod log_growth;
mod logins;
mod pauses;
mod rate;
mod shared_line;
mod shared_quota;
mod shares;
mod state;
mod usage;
mod watch_list;
mod window;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use kafka::Client;
use parking_lot::Mutex;
use runtime::clock::WallClock;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

pub use accounts::{Lane, LoginId};
pub use bucket::TokenBucket;
pub use exchange::{Fetched, Load};
pub use rate::Rate;
pub use shared_line::OtherEnd;
pub use state::{End, GovernorState, Moment, Priority};
pub(super) use state::{LIVE_HEAD_START_TIME, WAIT_MAX};
pub(super) use usage::QUOTA_WINDOW_TIME_MAX;
pub use window::BATCH_BYTES;

use self::logins::Logins;
use crate::support::catalog_port::CatalogPort;
use crate::support::supervision::{TaskHealth, TaskLabel, TaskSpec};

/// The governor's own requests end after this time, or one silent broker would hold up every poll for a link's timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Quotas and topics are read again after this time, or the governor would miss a change or ask for them at every poll.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// Identifies a governor by its cluster's id, and by the end of the links at which the cluster is.
pub type GovernorKey = (Arc<str>, End);

/// The governors of a node.
#[derive(Default)]
pub struct Governors {
    running: Mutex<BTreeMap<GovernorKey, Weak<Governor>>>,
    /// The tasks of new governors, until the root actor starts them.
    new_tasks: Mutex<BTreeMap<GovernorKey, TaskSpec>>,
}

/// The governor of one cluster. It ends when its last link stops.
struct Governor {
    shared: Arc<GovernorShared>,
    /// The governor's task ends when this sender is dropped.
    alive: watch::Sender<()>,
}

/// A link's registration with a governor. Dropping it unregisters the link.
pub struct Registration {
    governor: Arc<Governor>,
    number: u64,
    login: LoginId,
}

struct GovernorShared {
    cluster_id: Arc<str>,
    end: End,
    catalog: Arc<dyn CatalogPort>,
    clock: WallClock,
    began: Instant,
    state: Mutex<GovernorState>,
    /// Take this lock before that of `state`.
    logins: Mutex<Logins>,
    /// Tells the task to read the quotas that are due.
    quotas_wanted: Notify,
}

impl Governors {
    /// Registers a link with the cluster's governor, which runs as long as any link is registered. The
    /// governor sends its own requests with the settings of `client`, on separate connections.
    pub fn register(
        &self,
        key: GovernorKey,
        client: &Client,
        catalog: &Arc<dyn CatalogPort>,
        clock: &WallClock,
    ) -> Registration {
        let mut governors = self.running.lock();
        governors.retain(|_, governor| governor.strong_count() > 0);
        let governor = governors.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let governor = Governor::new(key.clone(), catalog.clone(), clock.clone());
            self.new_tasks.lock().insert(key.clone(), governor.task());
            governors.insert(key, Arc::downgrade(&governor));
            governor
        });
        let (number, login) = governor.shared.logins.lock().add(client.with_own_connections(REQUEST_TIMEOUT));
        // The link's first few fetches could spend all the savings of a quota.
        governor.shared.quotas_wanted.notify_one();
        Registration { governor, number, login }
    }

    /// Returns the tasks of the governors that were created since the last call. A governor outlives the link that
    /// created it, so the root actor supervises these tasks.
    pub fn take_new_tasks(&self) -> BTreeMap<GovernorKey, TaskSpec> {
        std::mem::take(&mut self.new_tasks.lock())
    }
}

impl Registration {
    /// Calls `decide` with the governor's state and the current time.
    pub fn with<T>(&self, decide: impl FnOnce(&mut GovernorState, Moment) -> T) -> T {
        let shared = &self.governor.shared;
        let wall_ms = shared.clock.now_ms();
        let mut state = shared.state.lock();
        // The uptime is read under the lock, so that it never goes back for the state.
        decide(&mut state, Moment { uptime: shared.now(), wall_ms })
    }

    /// Works like [`Self::with`] for the link's requests to one broker.
    pub fn with_lane<T>(&self, broker: i32, decide: impl FnOnce(&mut GovernorState, Moment, Lane) -> T) -> T {
        self.with(|state, now| decide(state, now, Lane { login: self.login, broker }))
    }

    pub fn login(&self) -> LoginId {
        self.login
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut logins = self.governor.shared.logins.lock();
        logins.remove(self.number);
        if logins.client_of(self.login).is_none() {
            self.governor.shared.state.lock().accounts.remove(self.login);
        }
    }
}

impl Governor {
    fn new((cluster_id, end): GovernorKey, catalog: Arc<dyn CatalogPort>, clock: WallClock) -> Arc<Self> {
        let shared = Arc::new(GovernorShared {
            cluster_id,
            end,
            catalog,
            clock,
            began: Instant::now(),
            state: Mutex::new(GovernorState::new(end)),
            logins: Mutex::default(),
            quotas_wanted: Notify::new(),
        });
        Arc::new(Self { shared, alive: watch::Sender::new(()) })
    }

    fn task(&self) -> TaskSpec {
        let name = match self.shared.end {
            End::Source => "SourceGovernor",
            End::Destination => "Governor",
        };
        let label =
            TaskLabel { cluster_id: Some(self.shared.cluster_id.clone()), ..TaskLabel::for_node(name) };
        let shared = self.shared.clone();
        let alive = self.alive.subscribe();
        let start = move || {
            let shared = shared.clone();
            let mut alive = alive.clone();
            async move {
                tokio::select! {
                    biased;
                    _ = alive.changed() => {}
                    () = configured_quota::read_forever(&shared) => {}
                    () = client_traffic::poll_forever(&shared) => {}
                }
            }
        };
        let shared = self.shared.clone();
        TaskSpec::new(label, start).on_health(move |health| {
            if let TaskHealth::Failed(_) = health {
                shared.state.lock().assume_clients();
            }
        })
    }
}

impl GovernorShared {
    /// Returns the time since the governor was created.
    fn now(&self) -> Duration {
        self.began.elapsed()
    }
}

#[cfg(test)]
mod tests;
