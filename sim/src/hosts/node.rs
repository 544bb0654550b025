//! A simulated node. It runs Lockstep's real consensus, peer transport, coordinator, actors and HTTP API,
//! assembled by the binary's `wiring`. Only the disk, network, clock and randomness are simulated.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use actors::supervisor::engine::Engine;
use catalog::command::NodeDescription;
use catalog::{Action, CommandError, NodeId, fleet};
use consensus::{Consensus, DiskDelay, SubmitError};
use data_path::pipeline::credit::CreditLimits;
use data_path::support::clock::{Clocks, Uptime};
use kafka::client::Dial;
use operations::status;
use parking_lot::Mutex;
use peers::address_book::Addresses;
use peers::{Call, DeferredTransport, Security, Transport};
use relay::Hub;
use runtime::clock::WallClock;
use runtime::entropy::Entropy;
use server::api::auth::AccessControl;
use server::metrics::Exporter;
use server::wiring::Wiring;
use test_client::Bandwidth;
use tokio::sync::{oneshot, watch};

use crate::checks::checker::{Checker, ProcessObserver};
use crate::env::disk::{Disk, DiskHandle};
use crate::env::network::SimDial;
use crate::env::peer_network::{self, PeerDial, SimPeerListener};
use crate::env::rng::SharedRng;
use crate::env::stall::Stall;
use crate::env::time::MachineClock;
use crate::faults::epoch_exhaustion;
use crate::hosts::node_api::{self, SimApiListener};
use crate::hosts::node_handle::{self, NodeHandle, RaftStatus};
use crate::hosts::node_relays::NodeRelays;
use crate::model::relay::RelayModel;

/// The available hosts. The first creates the fleet, and as many others as the seed needs join it.
pub const HOSTS: [&str; 5] = ["node-1", "node-2", "node-3", "node-4", "node-5"];

/// The host of a node, with the state that outlives its processes.
pub struct NodeHost {
    pub slot: usize,
    pub name: &'static str,
    /// The hosts of the whole fleet.
    pub hosts: &'static [&'static str],
    pub disk: Disk,
    pub clock: MachineClock,
    /// Limits the node's direct connections to brokers.
    pub bandwidth: Bandwidth,
    /// Limits the node's connections to its peers.
    pub peer_bandwidth: Bandwidth,
    /// Stops the node's coordinator and its heartbeats, but not Raft.
    pub stall: Stall,
    pub rng: SharedRng,
    pub checker: Checker,
    pub operator: Arc<dyn RemovalScheduler>,
    pub credit: CreditLimits,
    snapshot_policy: (u64, u64),
    uses_up_fill_ids: bool,
    relay: Option<RelayModel>,
    /// The store has been created, so it must open after any crash.
    founded: AtomicBool,
    /// The node must join an existing fleet, even if this host once created it.
    joins: AtomicBool,
    /// This stands in for the binary's files with the fleet certificate and the members' addresses.
    membership: Arc<Mutex<Option<Addresses>>>,
    /// The process has exited without a crash, for example after a stop request or its removal.
    exited: AtomicBool,
    stop: watch::Sender<bool>,
    view: Mutex<Option<NodeHandle>>,
    /// The linearizable read with which the next process begins.
    first_read: Mutex<Option<oneshot::Sender<()>>>,
    id: Mutex<Option<NodeId>>,
    /// The number of processes started so far.
    processes: AtomicU64,
}

/// The part of the operator that a fault uses to have a node removed from the fleet.
pub trait RemovalScheduler: Send + Sync {
    /// Schedules the removal of `node`. `lost` is true if the node has lost its disk.
    fn schedule_removal(&self, node: NodeId, lost: bool);
}

/// The settings and handles that all nodes of a fleet share.
#[derive(Clone)]
pub struct SharedNodeConfig {
    pub hosts: &'static [&'static str],
    pub checker: Checker,
    pub operator: Arc<dyn RemovalScheduler>,
    pub credit: CreditLimits,
    /// The number of Raft entries between two snapshots, and the number kept after a snapshot.
    pub snapshot_policy: (u64, u64),
    pub uses_up_fill_ids: bool,
    /// Set if the source is behind a relay.
    pub relay: Option<RelayModel>,
}

impl NodeHost {
    pub fn new(
        place: usize,
        disk: Disk,
        clock: MachineClock,
        rng: SharedRng,
        common: SharedNodeConfig,
    ) -> Arc<Self> {
        let SharedNodeConfig { hosts, checker, operator, credit, snapshot_policy, uses_up_fill_ids, relay } =
            common;
        Arc::new(Self {
            slot: place,
            name: hosts[place],
            hosts,
            disk,
            clock,
            rng,
            checker,
            operator,
            credit,
            snapshot_policy,
            uses_up_fill_ids,
            relay,
            bandwidth: Bandwidth::default(),
            peer_bandwidth: Bandwidth::default(),
            stall: Stall::default(),
            founded: AtomicBool::new(false),
            joins: AtomicBool::new(place > 0),
            membership: Arc::default(),
            exited: AtomicBool::new(false),
            stop: watch::Sender::new(false),
            view: Mutex::default(),
            first_read: Mutex::default(),
            id: Mutex::default(),
            processes: AtomicU64::new(0),
        })
    }

    /// Runs one process of the node until its host is crashed.
    pub async fn run(self: Arc<Self>) -> turmoil::Result {
        let disk_handle = self.disk.handle();
        match self.run_process(&disk_handle).await {
            // The process failed because of its disk. A crash or a disk replacement follows.
            Err(error) if disk_handle.has_crashed() || self.disk.is_full() || self.disk.is_damaged() => {
                tracing::trace!(mark = "start-fails-on-disk", is_damaged = self.disk.is_damaged());
                tracing::info!("node: {error}");
            }
            outcome => outcome?,
        }
        std::future::pending().await
    }

    async fn run_process(&self, disk_handle: &DiskHandle) -> turmoil::Result {
        let mut stopping = self.stop.subscribe();
        let (http, listener) =
            (SimApiListener::bind().await?, SimPeerListener::bind(self.peer_bandwidth.clone()).await?);
        let peers = DeferredTransport::default();
        let consensus = self.open(disk_handle, &peers).await?;
        let node = consensus.node_id();
        *self.id.lock() = Some(node);
        self.founded.store(true, Ordering::Relaxed);
        tracing::info!("node: {node} is open");
        let raft_status = Arc::<Mutex<RaftStatus>>::default();
        tokio::spawn(node_handle::publish_raft_status(consensus.clone(), raft_status.clone()));
        let observer = ProcessObserver { checker: self.checker.clone(), disk_handle: disk_handle.clone() };
        let view = NodeHandle {
            node,
            process: self.processes.fetch_add(1, Ordering::Relaxed),
            applied: consensus.watch(),
            reads: node_handle::spawn_checked_reads(consensus.clone(), observer),
            raft_status,
            registry: None,
        };
        if let Some(read) = self.first_read.lock().take() {
            view.reads.try_send(read)?;
        }
        self.set_view(Some(view.clone()));
        let fleet = status::StatusCollector::new(node, Arc::new(peers.clone()));
        let dial = self.dial(&fleet.relays, &consensus).await?;
        let (stop, stops) = watch::channel(false);
        let api = node_api::api_state(&consensus, &fleet, dial.clone(), &self.clock, &self.rng);
        let router = server::api::router(api, AccessControl::open(), Exporter::gauges_only());
        let wiring = Wiring::new(consensus, peers, fleet, self.clocks().wall.now_ms());
        let server = wiring.critical.spawn("ApiListener", server::api::serve(http, router, stops));
        let started = async {
            let (transport, engine) = self.start(&wiring, dial, listener).await?;
            tracing::info!("node: data plane runs");
            let registry = Some(engine.status_registry().clone());
            self.set_view(Some(NodeHandle { registry, ..view }));
            let member =
                wiring.critical.spawn("FleetMember", self.stall.clone().run(engine.member().clone().run()));
            wiring.spawn_watchdog(&engine, &tokio::runtime::Handle::current());
            Ok::<_, anyhow::Error>((transport, member))
        };
        let running = tokio::select! {
            biased;
            started = started => match started {
                Ok(running) => Some(running),
                // The binary also exits on this error.
                Err(error) => {
                    tracing::info!("node: cannot start: {error}");
                    self.exited.store(true, Ordering::Relaxed);
                    return Ok(());
                }
            },
            _ = stopping.wait_for(|stops| *stops) => None,
        };
        let why = match &running {
            Some((transport, _)) => tokio::select! {
                biased;
                _ = stopping.wait_for(|stops| *stops) => {
                    tracing::trace!(mark = "node-shuts-down");
                    "received a shutdown request".to_owned()
                }
                why = wiring.removed(transport) => {
                    tracing::trace!(mark = "removed-node-exits");
                    format!("was removed: {why}")
                }
                why = wiring.stopped() => {
                    tracing::trace!(mark = "node-stops-itself", is_damaged = self.disk.is_damaged());
                    format!("stops: {why}")
                }
            },
            None => "received a shutdown request".to_owned(),
        };
        tracing::info!("node: {why}");
        wiring.shut_down(&stop, vec![server]).await;
        if let Some((transport, member)) = running {
            transport.stop();
            member.abort();
        }
        tracing::info!("node: has stopped");
        self.exited.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Returns the node's dialer. Only a run with a relay starts the hub's tasks.
    async fn dial(&self, hub: &Hub, consensus: &Consensus) -> std::io::Result<Arc<dyn Dial>> {
        let direct = Arc::new(SimDial::new(self.rng.clone(), self.bandwidth.clone()));
        let Some(model) = self.relay.clone() else { return Ok(direct) };
        NodeRelays { node: self.name, model, checker: self.checker.clone() }
            .start(hub, consensus, direct)
            .await
    }

    async fn open(
        &self,
        disk_handle: &DiskHandle,
        peers: &DeferredTransport,
    ) -> Result<Consensus, consensus::OpenError> {
        let options = self.options(peers);
        if self.joins.load(Ordering::Relaxed) {
            Consensus::join_on(disk_handle.clone(), options).await
        } else {
            Consensus::bootstrap_on(disk_handle.clone(), options).await
        }
    }

    /// Creates, joins or rejoins the fleet, and then starts the data plane.
    async fn start(
        &self,
        wiring: &Wiring,
        dial: Arc<dyn Dial>,
        listener: SimPeerListener,
    ) -> anyhow::Result<(Transport, Engine)> {
        let consensus = &wiring.consensus;
        let (node, address) = (consensus.node_id(), peer_network::address(self.name));
        let description = NodeDescription {
            name: self.name.into(),
            address: Some(address.clone()),
            level: fleet::LEVEL,
            version: "simulated".into(),
        };
        let peer_dial = Arc::new(PeerDial(self.rng.clone(), self.peer_bandwidth.clone()));
        let is_founded = consensus.watch().borrow().catalog.fleet.id.is_some();
        let let_in = self.membership.lock().clone();
        let is_member = is_founded || let_in.is_some();
        let (mut members, mut recorded) = (let_in.unwrap_or_default(), false);
        if !is_member && consensus.status().voters.is_empty() {
            let others: Vec<_> = self.hosts.iter().copied().filter(|host| *host != self.name).collect();
            let admitted = peer_network::join(&peer_dial, &others, node, description.clone()).await?;
            members = admitted.members.into_iter().collect();
            tracing::trace!(mark = "node-joined");
            tracing::info!("node: joined the fleet");
        } else if !is_member {
            wiring.record_start(&description).await?;
            found_fleet(consensus).await?;
            recorded = true;
        }
        self.membership.lock().replace(members.clone());
        let kept = self.membership.clone();
        let options = peers::transport::Options {
            node,
            fleet: peer_network::fleet_id(),
            address: address.clone(),
            level: description.level,
            version: description.version.clone(),
            security: Security::UnprotectedForSimulation,
            dial: peer_dial,
            book: consensus::watch_address_book(consensus, members, move |addresses| {
                kept.lock().replace(addresses.clone());
            }),
        };
        let join_handler = peer_network::join_handler(consensus, address);
        let transport = wiring.connect(options, Box::new(listener), join_handler);
        if !recorded {
            wiring.record_restart(&transport, &description).await?;
        }
        wiring.wait_for_upgrade(&transport).await?;
        let peers: Arc<dyn Call> = Arc::new(wiring.peers.clone());
        let started = Engine::start(consensus.clone(), self.clocks(), dial, peers, self.credit).await;
        let engine = started?;
        wiring.attach_engine(&engine);
        if self.uses_up_fill_ids {
            tokio::spawn(epoch_exhaustion::exhaust_epochs(consensus.clone()));
        }
        Ok((transport, engine))
    }

    fn clocks(&self) -> Clocks {
        let (wall, uptime) = (self.clock.clone(), self.clock.clone());
        Clocks { wall: WallClock::new(move || wall.wall_ms()), uptime: Uptime::new(move || uptime.uptime()) }
    }

    fn options(&self, peers: &DeferredTransport) -> consensus::Options {
        let (clock, rng, disk) = (self.clock.clone(), self.rng.clone(), self.disk.clone());
        consensus::Options {
            clock: WallClock::new(move || clock.wall_ms()),
            entropy: Entropy::from_numbers(move || rng.with(|rng| rng.next())),
            disk_delay: DiskDelay::new(move || disk.clone().wait_before_commit()),
            peers: Arc::new(peers.clone()),
            snapshot_after_entries: self.snapshot_policy.0,
            log_kept_entries: self.snapshot_policy.1,
            ..consensus::Options::new(PathBuf::from(self.name), self.name)
        }
    }

    pub fn view(&self) -> Option<NodeHandle> {
        self.view.lock().clone()
    }

    /// Returns the number of the most recently started process.
    pub fn last_process(&self) -> Option<u64> {
        self.processes.load(Ordering::Relaxed).checked_sub(1)
    }

    /// Returns the host's most recent node id.
    pub fn id(&self) -> Option<NodeId> {
        *self.id.lock()
    }

    pub fn is_founded(&self) -> bool {
        self.founded.load(Ordering::Relaxed)
    }

    /// Returns true if the process has exited since the last call.
    pub fn take_exited(&self) -> bool {
        self.exited.swap(false, Ordering::Relaxed)
    }

    /// Makes the next process begin with a linearizable read. `done` fires once the checker has seen it.
    pub fn read_at_next_start(&self, done: oneshot::Sender<()>) {
        *self.first_read.lock() = Some(done);
    }

    /// Requests a graceful shutdown, as a signal does.
    pub fn request_stop(&self) {
        self.stop.send_replace(true);
    }

    pub fn end(&self) {
        self.set_view(None);
        self.stop.send_replace(false);
        self.exited.store(false, Ordering::Relaxed);
    }

    /// Discards the disk and the membership, so that the host restarts as a new node.
    pub fn replace(&self, joins: bool) {
        self.disk.replace();
        self.founded.store(false, Ordering::Relaxed);
        self.membership.lock().take();
        self.joins.store(joins, Ordering::Relaxed);
    }

    pub fn joins(&self) -> bool {
        self.joins.load(Ordering::Relaxed)
    }

    fn set_view(&self, view: Option<NodeHandle>) {
        *self.view.lock() = view;
    }
}

async fn found_fleet(consensus: &Consensus) -> Result<(), SubmitError> {
    let found = Action::CreateFleet { fleet: peer_network::fleet_id(), authority: peer_network::authority() };
    match consensus.submit(found).await {
        Ok(_) | Err(SubmitError::Refused(CommandError::Exists { .. })) => Ok(()),
        Err(error) => Err(error),
    }
}
