//! A test fleet with real consensus on disk. Each node has its own runtime, so that a test can kill it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use actors::supervisor::engine::Engine;
use bytes::Bytes;
use catalog::command::{Move, NodeDescription};
use catalog::fleet::LEVEL;
use catalog::{Action, Assignment, Catalog, CommandError, NodeId, NodeState};
use consensus::{Consensus, Options, SubmitError};
use peers::{Call, CallError, CallFuture, Service};
use tempfile::TempDir;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::time::Instant;

use crate::clusters::{Clusters, POLL_INTERVAL, mirror};

/// The timeout of each wait. It is long enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone)]
struct NodeEndpoint {
    consensus: Consensus,
    engine: Option<Engine>,
    runtime: Handle,
}

/// Routes calls between the nodes.
#[derive(Clone, Default)]
struct Switch(Arc<Mutex<BTreeMap<NodeId, NodeEndpoint>>>);

impl Switch {
    fn endpoints(&self) -> MutexGuard<'_, BTreeMap<NodeId, NodeEndpoint>> {
        self.0.lock().expect("no panic while held")
    }
}

/// Sends one node's outgoing calls. The node learns its id only when it opens its store.
#[derive(Clone)]
struct OutboundCalls {
    switch: Switch,
    me: Arc<Mutex<Option<NodeId>>>,
}

impl Call for OutboundCalls {
    fn call(&self, to: NodeId, service: Service, request: Bytes, within: Duration) -> CallFuture {
        let me = *self.me.lock().expect("no panic while held");
        let endpoint = self.switch.endpoints().get(&to).cloned();
        Box::pin(async move {
            let unreachable =
                |why: &str| CallError::Unreachable { node: to, address: "memory".into(), why: why.into() };
            let (Some(me), Some(seat)) = (me, endpoint) else { return Err(unreachable("down")) };
            let served = seat.runtime.spawn(async move {
                match (service, seat.engine) {
                    (Service::Raft, _) => Some(seat.consensus.serve(me, request).await),
                    (Service::Fleet, Some(engine)) => Some(engine.serve(me, request)),
                    _ => None,
                }
            });
            match tokio::time::timeout(within, served).await {
                Ok(Ok(Some(response))) => Ok(response),
                Ok(_) => Err(unreachable("gone")),
                Err(_) => Err(CallError::Deadline { node: to, within }),
            }
        })
    }
}

struct RealNode {
    runtime: Runtime,
    consensus: Consensus,
    engine: Engine,
}

pub struct RealFleet {
    pub clusters: Clusters,
    nodes: BTreeMap<NodeId, RealNode>,
    switch: Switch,
    dir: TempDir,
}

fn description(id: u64) -> NodeDescription {
    NodeDescription {
        name: format!("n{id}").into(),
        address: Some(format!("n{id}:9000").into()),
        level: LEVEL,
        version: "test".into(),
    }
}

impl RealFleet {
    /// Bootstraps a fleet, joins the other nodes, and waits until the Raft group has all its voters.
    pub async fn start(nodes: u64, partitions: u32) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let (clusters, switch) = (Clusters::new(partitions, Duration::ZERO), Switch::default());
        let mut fleet = Self { clusters, nodes: BTreeMap::new(), switch, dir };
        for id in 1..=nodes {
            fleet.join(id).await;
        }
        let voters = catalog::voters::voter_count(usize::try_from(nodes).expect("few"));
        fleet.until("all vote", TIMEOUT, || fleet.any().status().voters.len() == voters).await;
        for command in fleet.clusters.commands() {
            fleet.submit(command).await;
        }
        fleet
    }

    async fn join(&mut self, id: u64) {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
        let outbound = OutboundCalls { switch: self.switch.clone(), me: Arc::default() };
        let peers: Arc<dyn Call> = Arc::new(outbound.clone());
        let path = self.dir.path().join(id.to_string());
        let options = Options { peers: peers.clone(), ..Options::new(path, format!("n{id}")) };
        let is_founder = self.nodes.is_empty();
        let open = async move {
            let consensus =
                if is_founder { Consensus::bootstrap(options).await } else { Consensus::join(options).await };
            consensus.expect("a store")
        };
        let consensus = runtime.spawn(open).await.expect("opened");
        let node = consensus.node_id();
        *outbound.me.lock().expect("no panic while held") = Some(node);
        let endpoint =
            NodeEndpoint { consensus: consensus.clone(), engine: None, runtime: runtime.handle().clone() };
        self.switch.endpoints().insert(node, endpoint);
        let description = description(id);
        if !is_founder {
            let admit = Action::AdmitNode { node, description: description.clone(), token: None };
            self.submit(admit).await;
        }
        let (recorder, clusters) = (consensus.clone(), self.clusters.clone());
        let start = async move {
            let record = Action::RecordStart { node, description };
            while let Err(error) = recorder.submit(record.clone()).await {
                assert!(matches!(error, SubmitError::NoLeader { .. } | SubmitError::Deadline), "{error}");
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            let engine = Engine::start(
                recorder,
                clusters.clocks(),
                clusters.dial(),
                peers,
                data_path::pipeline::credit::CreditLimits::default(),
            )
            .await
            .expect("actors");
            tokio::spawn(engine.member().clone().run());
            engine
        };
        let engine = runtime.spawn(start).await.expect("started");
        self.switch.endpoints().get_mut(&node).expect("a registered node").engine = Some(engine.clone());
        self.nodes.insert(node, RealNode { runtime, consensus, engine });
    }

    /// Submits a command until it is committed. Every command in these tests is safe to apply twice.
    async fn submit(&self, action: Action) {
        let since = Instant::now();
        while let Err(error) = self.any().submit(action.clone()).await {
            if matches!(error, SubmitError::Refused(CommandError::Exists { .. })) {
                return;
            }
            assert!(since.elapsed() < TIMEOUT, "{error}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub async fn drain(&self, node: NodeId) {
        self.submit(Action::SetNodeState { node, state: NodeState::Draining }).await;
    }

    /// Submits the removal of `node` through another node, without a retry.
    pub async fn remove(&self, node: NodeId) -> Result<catalog::Outcome, SubmitError> {
        let other_node =
            self.nodes.values().find(|other| other.consensus.node_id() != node).expect("another");
        other_node.consensus.submit(Action::RemoveNode { node, lost: false }).await
    }

    pub fn voters(&self) -> Vec<NodeId> {
        self.any().status().voters
    }

    pub async fn hand_over(&self, partition: u32, to: NodeId) {
        let expected_epoch = self.epochs()[partition as usize];
        let m = Move { mirror: mirror(), partition, node: to, expected_epoch };
        self.submit(Action::HandOver { moves: vec![m] }).await;
    }

    pub fn nodes(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    fn any(&self) -> &Consensus {
        &self.nodes.values().next().expect("a node").consensus
    }

    pub fn leader(&self) -> Option<NodeId> {
        let leads = |node: &&RealNode| node.consensus.status().is_leader;
        self.nodes.values().find(leads).map(|node| node.consensus.node_id())
    }

    pub fn followers(&self) -> Vec<NodeId> {
        let leader = self.leader();
        self.nodes.keys().copied().filter(|id| Some(*id) != leader).collect()
    }

    pub fn catalog(&self) -> Catalog {
        self.any().watch().borrow().catalog.clone()
    }

    fn assignments(&self) -> Vec<Option<Assignment>> {
        let catalog = self.catalog();
        let mirror = catalog.mirror(&mirror());
        mirror
            .map(|mirror| mirror.partitions.iter().map(|p| p.assignment.clone()).collect())
            .unwrap_or_default()
    }

    pub fn owners(&self) -> Vec<Option<NodeId>> {
        self.assignments().into_iter().map(|assignment| assignment.map(|a| a.node)).collect()
    }

    pub fn epochs(&self) -> Vec<Option<u64>> {
        self.assignments().into_iter().map(|assignment| assignment.map(|a| a.epoch)).collect()
    }

    /// Kills a node as SIGKILL would. All its tasks stop, and its connections close.
    pub fn kill(&mut self, node: NodeId) {
        self.switch.endpoints().remove(&node);
        self.nodes.remove(&node).expect("runs").runtime.shutdown_background();
    }

    pub fn engine(&self, node: NodeId) -> Engine {
        self.nodes[&node].engine.clone()
    }

    pub async fn until(&self, what: &str, within: Duration, mut condition: impl FnMut() -> bool) -> Duration {
        let since = Instant::now();
        while !condition() {
            if since.elapsed() >= within {
                let ends: Vec<_> = (0..self.clusters.partitions).map(|p| self.clusters.ends(p)).collect();
                panic!("not within {within:?}: {what}; {ends:?}, owners {:?}", self.owners());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        since.elapsed()
    }

    pub async fn wait_until_replicating(&self) {
        let is_replicating = || (0..self.clusters.partitions).all(|p| self.clusters.mirror_end(p) > 100);
        self.until("every partition replicates", TIMEOUT, is_replicating).await;
    }

    /// An aborted task may be in the middle of a write on another thread.
    pub async fn stop_load(&self, load: &tokio::task::AbortHandle) {
        load.abort();
        self.until("the load has stopped", TIMEOUT, || load.is_finished()).await;
    }

    pub async fn wait_until_exact(&self) {
        self.until("the mirror has caught up", TIMEOUT, || self.clusters.is_caught_up()).await;
        self.clusters.assert_exact();
        assert_eq!(self.catalog().mirror(&mirror()).expect("a mirror").first_failure(), None);
    }
}

impl Drop for RealFleet {
    fn drop(&mut self) {
        for (_, node) in std::mem::take(&mut self.nodes) {
            node.runtime.shutdown_background();
        }
    }
}
