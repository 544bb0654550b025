//! A node's side of its relays.
//!
//! - `listener` authenticates the connections that relays open.
//! - `session` runs the control connection of one relay process.
//! - `dial` opens a connection to a broker through a relay, and `stream` is that connection.

mod dial;
mod listener;
mod session;
mod stream;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use catalog::relays::Relays;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use session::Session;

/// The relays that are connected to this node. Clones share their state.
#[derive(Clone, Default)]
pub struct Hub(Arc<Shared>);

#[derive(Default)]
struct Shared {
    state: watch::Sender<State>,
    is_listening: AtomicBool,
    refused_connections: AtomicU64,
}

#[derive(Default)]
struct State {
    directory: Directory,
    /// Has an entry for each relay of the directory.
    relays: BTreeMap<Arc<str>, RelayState>,
}

#[derive(Default)]
struct RelayState {
    /// The control connections, by session id.
    sessions: BTreeMap<u64, Arc<Session>>,
    counters: Arc<Counters>,
}

#[derive(Default)]
struct Counters {
    bytes_in: AtomicU64,
    bytes_out: AtomicU64,
    failed_dials: AtomicU64,
}

/// The part of the catalog that the hub follows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Directory {
    pub node_name: Arc<str>,
    /// The address that this node announces to relays.
    pub own_address: Option<Arc<str>>,
    pub relays: Arc<Relays>,
}

/// A node's view of its relays. Nodes exchange it as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HubStatus {
    pub is_listening: bool,
    /// The connections whose token was wrong or whose relay does not exist.
    pub refused_connections: u64,
    pub relays: BTreeMap<Arc<str>, RelayStatus>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RelayStatus {
    /// The connected processes, by their random id.
    pub processes: BTreeMap<u64, ProcessStatus>,
    pub bytes_in: u64,
    pub bytes_out: u64,
    pub failed_dials: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProcessStatus {
    pub host: String,
    pub version: String,
    /// The IP address from which the process connects.
    pub address: String,
    /// The open connections to brokers.
    pub connections: u64,
}

impl Hub {
    /// Applies a change of the catalog. It closes every connection of a relay that was deleted or has a new token.
    pub fn update(&self, directory: Directory) {
        self.0.state.send_if_modified(|state| {
            if state.directory == directory {
                return false;
            }
            let (before, now) = (&state.directory.relays.by_name, &directory.relays.by_name);
            for (_, relay) in state.relays.extract_if(.., |name, _| before.get(name) != now.get(name)) {
                relay.sessions.values().for_each(|session| session.close("was deleted".to_owned()));
            }
            for name in now.keys() {
                state.relays.entry(name.clone()).or_default();
            }
            state.directory = directory;
            true
        });
    }

    pub fn status(&self) -> HubStatus {
        let state = self.0.state.borrow();
        HubStatus {
            is_listening: self.0.is_listening.load(Ordering::Relaxed),
            refused_connections: self.0.refused_connections.load(Ordering::Relaxed),
            relays: state.relays.iter().map(|(name, relay)| (name.clone(), relay.status())).collect(),
        }
    }
}

impl RelayState {
    fn status(&self) -> RelayStatus {
        // A process that knows this node under two addresses has two sessions.
        let mut processes = BTreeMap::new();
        for session in self.sessions.values() {
            let process = processes.entry(session.process.id).or_insert_with(|| ProcessStatus {
                host: session.process.host.clone(),
                version: session.process.version.clone(),
                address: session.from.clone(),
                connections: 0,
            });
            process.connections += session.connections.load(Ordering::Relaxed);
        }
        RelayStatus {
            processes,
            bytes_in: self.counters.bytes_in.load(Ordering::Relaxed),
            bytes_out: self.counters.bytes_out.load(Ordering::Relaxed),
            failed_dials: self.counters.failed_dials.load(Ordering::Relaxed),
        }
    }
}
