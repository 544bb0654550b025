//! The public handle of the cluster. It holds the state behind a lock, supplies the time and wakes waiting
//! requests when the state changes.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;

use crate::clock::Clock;
use crate::connection;
use crate::cut_off::CutOff;
use crate::fault::{Caller, Interceptors};
use crate::partition::Stop;
use crate::profile::Profile;
use crate::state::{Settings, State};

#[derive(Clone)]
pub struct Cluster {
    inner: Arc<Inner>,
}

struct Inner {
    state: Mutex<State>,
    /// Follows [`State::changes`].
    changes: watch::Sender<u64>,
    /// The number of broker stops. A change wakes the connections, so that those of a stopped broker close.
    stops: watch::Sender<u64>,
    /// The number of connections accepted so far.
    connections: AtomicU64,
    clock: Clock,
    interceptors: Interceptors,
    cut_off: Mutex<BTreeMap<i32, CutOff>>,
}

impl Cluster {
    pub fn new(settings: Settings, clock: Clock) -> Self {
        Self::from_state(State::new(settings, clock()), clock)
    }

    fn from_state(state: State, clock: Clock) -> Self {
        let inner = Inner {
            state: Mutex::new(state),
            cut_off: Mutex::default(),
            changes: watch::Sender::new(0),
            stops: watch::Sender::new(0),
            connections: AtomicU64::new(0),
            clock,
            interceptors: Interceptors::default(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Serves one connection as broker `broker`, until the stream ends, the broker stops or the client
    /// violates the protocol.
    pub async fn serve(&self, broker: i32, stream: impl AsyncRead + AsyncWrite + Unpin + Send) {
        let mut stops = self.inner.stops.subscribe();
        let up = || self.with(|state| state.is_up(broker)) || self.cut_off().contains_key(&broker);
        if !up() {
            return;
        }
        let stopped = async {
            while stops.changed().await.is_ok() {
                if !up() {
                    return;
                }
            }
        };
        tokio::select! {
            biased;
            () = stopped => {}
            () = connection::serve(self, broker, stream) => {}
        }
    }

    /// Advances the state to the current time and runs `act` on it.
    pub fn with<R>(&self, act: impl FnOnce(&mut State) -> R) -> R {
        let (result, changes) = {
            let mut state = self.lock();
            state.advance((self.inner.clock)());
            let result = act(&mut state);
            state.write_coordinator_logs();
            (result, state.changes())
        };
        self.inner.changes.send_if_modified(|known| std::mem::replace(known, changes) != changes);
        result
    }

    /// Makes the brokers follow `profile` from their next request on.
    pub fn set_profile(&self, profile: Profile) {
        self.lock().profile = Arc::new(profile);
    }

    pub(crate) fn profile(&self) -> Arc<Profile> {
        self.lock().profile.clone()
    }

    pub fn stop_broker(&self, broker: i32, stop: Stop) {
        self.cut_off().remove(&broker);
        self.with(|state| state.stop_broker(broker, stop));
        self.inner.stops.send_modify(|stops| *stops += 1);
    }

    /// Starts a stopped broker, or reconnects a cut-off broker to its controller.
    pub fn start_broker(&self, broker: i32) {
        self.cut_off().remove(&broker);
        self.with(|state| state.start_broker(broker));
    }

    /// Cuts a running broker off from its controller. Its leaders and coordinators move as if it had stopped. Clients
    /// whose id starts with `client_id_prefix` still reach it, and it answers their reads from its stale state.
    pub fn cut_off_broker(&self, broker: i32, client_id_prefix: &str) {
        let Some(frozen) = self.with(|state| state.is_up(broker).then(|| state.freeze(broker))) else {
            return;
        };
        let frozen = Self::from_state(frozen, self.inner.clock.clone());
        self.cut_off().insert(broker, CutOff { frozen, client_id_prefix: client_id_prefix.to_owned() });
        self.with(|state| state.stop_broker(broker, Stop::Clean));
    }

    /// Returns the cluster as the caller's broker sees it, or `None` if that broker cannot serve the request.
    pub(crate) fn view_for(&self, caller: &Caller) -> Option<Self> {
        match self.cut_off().get(&caller.broker) {
            Some(cut_off) => cut_off.can_serve(caller).then(|| cut_off.frozen.clone()),
            None => Some(self.clone()),
        }
    }

    fn cut_off(&self) -> MutexGuard<'_, BTreeMap<i32, CutOff>> {
        self.inner.cut_off.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the interceptors that inject faults into requests.
    pub fn interceptors(&self) -> &Interceptors {
        &self.inner.interceptors
    }

    /// Returns the number of broker stops so far.
    pub(crate) fn stops(&self) -> u64 {
        *self.inner.stops.borrow()
    }

    /// Allocates the id of a new connection.
    pub(crate) fn next_connection_id(&self) -> u64 {
        self.inner.connections.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.inner.changes.subscribe()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.inner.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
