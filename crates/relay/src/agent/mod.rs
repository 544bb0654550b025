//! The relay process. It opens no port, keeps nothing on disk and holds none of the fleet's keys.
//!
//! - `session` runs the control connection to one node, and `tunnel` carries one Kafka connection.
//! - `allow` decides which addresses the fleet may reach.
//! - `network` is the injected network, and `proxy` leaves the site through an HTTP proxy.

mod allow;
mod network;
mod proxy;
mod session;
mod tunnel;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use peers::join::Channel;
use tokio::sync::{Semaphore, watch};
use tokio::task::{AbortHandle, JoinSet};

pub use allow::{AllowList, split_address};
pub use network::{Network, ResolveFuture, TcpNetwork};
pub use proxy::Proxy;

use crate::Token;
use crate::warning_limit::WarningLimit;
use crate::wire::Process;

/// The default of [`Settings::connections_max`]. Three nodes need about 60 connections for each link and broker.
pub const CONNECTIONS_MAX_DEFAULT: usize = 1_024;

/// The number of addresses that a relay accepts from the fleet.
const DISCOVERED_MAX: usize = 128;

#[derive(Clone, Debug)]
pub struct Settings {
    /// The relay addresses of one or more nodes.
    pub connect: Vec<Arc<str>>,
    pub token: Token,
    pub allow: AllowList,
    pub proxy: Option<Proxy>,
    /// The limit for connections to brokers, over all nodes.
    pub connections_max: usize,
    /// True if the relay also dials the addresses that the nodes announce.
    pub discovers_nodes: bool,
    /// The host name and the version that the nodes show for this process.
    pub host: String,
    pub version: String,
    pub channel: Channel,
}

/// The addresses that each connected node has announced, by the address at which the relay dialled that node.
type Announcements = BTreeMap<Arc<str>, Vec<Arc<str>>>;

/// The state that all tasks of the process share.
struct Agent {
    settings: Settings,
    network: Arc<dyn Network>,
    process: Process,
    permits: Arc<Semaphore>,
    announcements: watch::Sender<Announcements>,
    /// A node can send failing requests at any rate, and must not fill the log of the site.
    warnings: WarningLimit,
}

/// Runs a relay until the future is dropped, which closes all of its connections.
///
/// # Panics
/// Panics if one of its tasks does. The relay has no state, so its supervisor can start it again.
pub async fn run(settings: Settings, network: Arc<dyn Network>) {
    let process =
        Process { id: network.random(), host: settings.host.clone(), version: settings.version.clone() };
    let (announcements, mut announced) = watch::channel(Announcements::new());
    let permits = Arc::new(Semaphore::new(settings.connections_max));
    let warnings = WarningLimit::new(Duration::from_secs(1));
    let agent = Arc::new(Agent { settings, network, process, permits, announcements, warnings });
    let (mut tasks, mut running) = (JoinSet::new(), BTreeMap::<Arc<str>, AbortHandle>::new());
    loop {
        let wanted =
            wanted_addresses(&agent.settings.connect, &announced.borrow_and_update(), running.keys());
        for (address, task) in running.extract_if(.., |address, _| !wanted.contains(address)) {
            tracing::info!(%address, "the fleet no longer has a node at this address");
            task.abort();
        }
        for address in wanted {
            let keep_connected = || tasks.spawn(session::keep_connected(agent.clone(), address.clone()));
            running.entry(address.clone()).or_insert_with(keep_connected);
        }
        tokio::select! {
            biased;
            Some(ended) = tasks.join_next() => propagate_panic(ended),
            _ = announced.changed() => {}
        }
    }
}

/// Returns the addresses to dial. While no node is connected, the relay keeps all that it knows, because the
/// nodes in `connect` may never return.
fn wanted_addresses<'a>(
    connect: &[Arc<str>],
    announced: &Announcements,
    current: impl Iterator<Item = &'a Arc<str>>,
) -> BTreeSet<Arc<str>> {
    let discovered: BTreeSet<Arc<str>> = match announced.is_empty() {
        true => current.filter(|address| !connect.contains(address)).cloned().collect(),
        false => announced.values().flatten().cloned().collect(),
    };
    discovered.into_iter().take(DISCOVERED_MAX).chain(connect.iter().cloned()).collect()
}

fn propagate_panic(ended: Result<(), tokio::task::JoinError>) {
    if let Some(panic) = ended.err().and_then(|error| error.try_into_panic().ok()) {
        std::panic::resume_unwind(panic);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn discovered_nodes_are_kept_during_an_outage_and_dropped_when_no_node_lists_them() {
        let list = |text: &str| text.split_whitespace().map(Arc::from).collect::<Vec<Arc<str>>>();
        let wanted = |announced: &[(&str, &str)], current: &str| {
            let announced = announced.iter().map(|(node, nodes)| ((*node).into(), list(nodes))).collect();
            Vec::from_iter(wanted_addresses(&list("a"), &announced, list(current).iter())).join(" ")
        };
        assert_eq!(wanted(&[], ""), "a");
        assert_eq!(wanted(&[("a", "a b"), ("b", "b c")], "a b"), "a b c");
        assert_eq!(wanted(&[], "a b c"), "a b c");
        assert_eq!(wanted(&[("c", "c d")], "a b c"), "a c d");
    }
}
