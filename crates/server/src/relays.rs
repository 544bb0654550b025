//! Starts the node's relay hub, and connects it to the catalog.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use catalog::Action;
use consensus::{Applied, Consensus};
use peers::dial::TcpListen;
use peers::join::Channel;
use peers::tls::anonymous::Acceptor;
use relay::Hub;
use relay::hub::Directory;
use tokio::net::TcpListener;
use tokio::runtime::Handle;

use crate::config::Settings;
use crate::wiring::Wiring;

/// The pause after each attempt to publish the address. An attempt fails while the fleet has no Raft leader.
const PUBLISH_INTERVAL: Duration = Duration::from_secs(1);

/// Starts the hub's tasks. Relayed connections carry records, so the listener runs on the data plane's runtime.
pub fn start(
    settings: &Settings,
    wiring: &Wiring,
    listener: Option<TcpListener>,
    data: &Handle,
) -> anyhow::Result<()> {
    let hub = &wiring.fleet.relays;
    let listens = listener.as_ref().map(TcpListener::local_addr).transpose()?;
    let address = listens.and_then(|listens| settings.relay_address(listens)).map(Arc::<str>::from);
    if let Some((listener, listens)) = listener.zip(listens) {
        let acceptor = Acceptor::new(Channel::Tls).context("cannot set up TLS for --relay-listen")?;
        let _runtime = data.enter();
        wiring.critical.spawn("RelayListener", hub.clone().serve(Box::new(TcpListen(listener)), acceptor));
        tracing::info!(address = %listens, announced = address.as_deref(), "accepting relays");
    }
    // A node without a listener must withdraw the address of its previous start.
    wiring.critical.spawn("RelayDirectory", follow_catalog(hub.clone(), wiring.consensus.clone(), address));
    Ok(())
}

/// Gives the hub every change of the fleet's relays, and publishes `address`, at which this node accepts relays.
/// Returns when consensus has stopped.
pub async fn follow_catalog(hub: Hub, consensus: Consensus, address: Option<Arc<str>>) {
    // A deletion must reach the hub even while a submission is waiting.
    tokio::join!(update_hub(&hub, &consensus, address.clone()), publish_address(&consensus, address));
}

async fn update_hub(hub: &Hub, consensus: &Consensus, own_address: Option<Arc<str>>) {
    let mut applied = consensus.watch();
    let node_name = Arc::<str>::from(consensus.status().node_name);
    loop {
        let relays = applied.borrow_and_update().catalog.relays.clone();
        hub.update(Directory { node_name: node_name.clone(), own_address: own_address.clone(), relays });
        if applied.changed().await.is_err() {
            return;
        }
    }
}

async fn publish_address(consensus: &Consensus, address: Option<Arc<str>>) {
    let mut applied = consensus.watch();
    let node = consensus.node_id();
    let is_outdated = |now: &Arc<Applied>| {
        now.catalog.relays.node_addresses.get(&node) != address.as_ref()
            && now.catalog.nodes.contains_key(&node)
            && now.catalog.upgrade_notice().is_none()
    };
    while applied.wait_for(is_outdated).await.is_ok() {
        if let Err(error) = consensus.submit(Action::SetRelayAddress { node, address: address.clone() }).await
        {
            tracing::debug!(%error, "cannot publish this node's relay address yet");
        }
        tokio::time::sleep(PUBLISH_INTERVAL).await;
    }
}
