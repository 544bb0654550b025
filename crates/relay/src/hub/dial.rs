//! Opens a connection to a broker through one of a relay's processes.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use kafka::LoginContext;
use kafka::auth::dial::{Dial, DialFuture, NONCE_BYTES, TimedDialFuture};
use kafka::net::tcp::CONNECT_TIMEOUT;
use tokio::time::{Instant, timeout, timeout_at};

use super::session::Session;
use super::stream::RelayedStream;
use super::{Hub, State};

/// The wait for a relay that is not connected. A running relay dials a restarted node within a second.
const CONNECT_WAIT: Duration = Duration::from_secs(2);
/// The limit for a whole dial. It ends before the Kafka client's limit, whose error would not name the relay.
const DIAL_TIMEOUT: Duration = CONNECT_TIMEOUT.saturating_sub(Duration::from_millis(500));

impl Hub {
    /// Returns a dialer that reaches a cluster with a relay through this hub, and any other through `direct`.
    pub fn dial(&self, direct: Arc<dyn Dial>) -> Arc<dyn Dial> {
        Arc::new(HubDial { hub: self.clone(), direct })
    }

    /// Asks one process after the other, because they may differ in their load and in what they can reach.
    async fn open(&self, relay: &str, address: Arc<str>) -> Result<RelayedStream, String> {
        let deadline = Instant::now() + DIAL_TIMEOUT;
        let mut state = self.0.state.subscribe();
        let is_connected =
            |state: &State| state.relays.get(relay).is_some_and(|found| !found.sessions.is_empty());
        let _ = timeout(CONNECT_WAIT, async { state.wait_for(is_connected).await.is_ok() }).await;
        let (sessions, mut error) = (ranked(&state.borrow(), relay), None);
        for (position, session) in sessions.iter().enumerate() {
            let has_alternative = sessions[position + 1..].iter().any(|other| !other.is_suspect());
            let attempt = async {
                tokio::select! {
                    biased;
                    opened = session.open(address.clone()) => opened,
                    () = session.until_suspect(), if has_alternative => Err(session.describe("is silent")),
                }
            };
            match timeout_at(deadline, attempt).await {
                Ok(Ok(stream)) => return Ok(stream),
                Ok(Err(reason)) => error = error.or(Some(reason)),
                Err(_) => {
                    error = error.or(Some(session.describe("did not open the connection in time")));
                    break;
                }
            }
        }
        let state = state.borrow();
        if let Some(found) = state.relays.get(relay) {
            found.counters.failed_dials.fetch_add(1, Ordering::Relaxed);
        }
        Err(error.unwrap_or_else(|| self.explain_absence(&state, relay)))
    }

    fn explain_absence(&self, state: &State, relay: &str) -> String {
        let node = &state.directory.node_name;
        if !state.relays.contains_key(relay) {
            format!("relay '{relay}' does not exist; create it with 'lockstep relay create {relay}'")
        } else if !self.0.is_listening.load(Ordering::Relaxed) {
            format!("relay '{relay}' cannot connect to node '{node}'; start that node with --relay-listen")
        } else {
            format!(
                "relay '{relay}' is not connected to node '{node}'; check the log of 'lockstep relay run'"
            )
        }
    }
}

/// Returns a relay's sessions, best first. The announced address is preferred, because any other may belong to a
/// load balancer that sends the data connection to another node.
fn ranked(state: &State, relay: &str) -> Vec<Arc<Session>> {
    let mut sessions: Vec<_> =
        state.relays.get(relay).into_iter().flat_map(|found| found.sessions.values().cloned()).collect();
    sessions.sort_by_cached_key(|session| {
        let is_announced = state.directory.own_address.as_ref() == Some(&session.dialled);
        (session.is_suspect(), !is_announced, session.connections.load(Ordering::Relaxed))
    });
    sessions
}

struct HubDial {
    hub: Hub,
    direct: Arc<dyn Dial>,
}

impl Dial for HubDial {
    fn dial(&self, address: Arc<str>) -> DialFuture {
        self.direct.dial(address)
    }

    fn dial_timed(&self, address: Arc<str>) -> TimedDialFuture {
        self.direct.dial_timed(address)
    }

    fn dial_through(&self, relay: Arc<str>, address: Arc<str>) -> DialFuture {
        let hub = self.hub.clone();
        Box::pin(async move { Ok(Box::new(hub.open(&relay, address).await.map_err(io::Error::other)?) as _) })
    }

    fn random(&self) -> [u8; NONCE_BYTES] {
        self.direct.random()
    }

    fn login_context(&self) -> LoginContext {
        self.direct.login_context()
    }

    fn now(&self) -> SystemTime {
        self.direct.now()
    }
}
