//! A fake of consensus. It has one catalog that commits every command immediately, and its nodes can be cut
//! off from the catalog and from each other.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use actors::supervisor::engine::Engine;
use bytes::Bytes;
use catalog::voters::{MembershipChange, RaftMembers};
use catalog::{Action, Command, NodeId};
use consensus::{Applied, Status, SubmitError};
use data_path::support::catalog_port::{CatalogPort, ChangeFuture, ReadFuture, SubmitFuture};
use data_path::support::fixture::FakeCatalog;
use peers::{Call, CallError, CallFuture, Service};
use runtime::batch::{Batched, Batcher};
use runtime::clock::WallClock;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::panics::{InjectionPoint, Panics};

/// The latency of a commit.
const COMMIT_LATENCY: Duration = Duration::from_millis(3);
const NETWORK_DELAY: Duration = Duration::from_micros(500);

pub struct FakeConsensus {
    inner: Mutex<Inner>,
    pub panics: Panics,
    /// Without a clock, each command has the time 0.
    pub clock: OnceLock<WallClock>,
    /// Without a batcher, each command is an entry of its own.
    pub batcher: OnceLock<Batcher>,
    /// If it is set, it replaces [`COMMIT_LATENCY`] for commands.
    pub commit_latency: OnceLock<Duration>,
}

/// A command that shares an entry with the concurrent commands of its node, within the limits of the crate `consensus`.
struct Proposal {
    node: NodeId,
    action: Action,
}

impl Batched for Proposal {
    type Response = Result<catalog::Outcome, SubmitError>;
    const WEIGHT_MAX: usize = 64 * 1024;
    const WAIT_MAX: Duration = Duration::MAX;

    fn weight(&self) -> usize {
        catalog::codec::encode(&self.action).len().max(Self::WEIGHT_MAX / 512)
    }

    fn queue(&self) -> i64 {
        self.node.0 as i64
    }
}

struct Inner {
    applied: Applied,
    /// The number of entries by the name of their first command.
    commands: BTreeMap<String, usize>,
    leader: Option<NodeId>,
    term: u64,
    cut: BTreeMap<NodeId, Instant>,
    /// The nodes that can exchange messages but receive no log entries.
    behind: BTreeSet<NodeId>,
    /// The nodes whose commands fail, although they receive log entries and send heartbeats.
    mute: BTreeSet<NodeId>,
    watchers: BTreeMap<NodeId, watch::Sender<Arc<Applied>>>,
    engines: BTreeMap<NodeId, Engine>,
}

impl Inner {
    fn publish(&self) {
        for (node, watcher) in &self.watchers {
            if !self.cut.contains_key(node) && !self.behind.contains(node) {
                watcher.send_replace(Arc::new(self.applied.clone()));
            }
        }
    }

    fn is_cut(&self, node: NodeId) -> bool {
        self.cut.contains_key(&node)
    }
}

fn name(action: &Action) -> String {
    if let Action::Batch { actions } = action
        && let Some(first) = actions.first()
    {
        return name(first);
    }
    let mut text = [0u8; 40];
    // The write fails once the buffer is full, which saves formatting a large command.
    let _ = write!(text.as_mut_slice(), "{:?}", action.inner());
    text.into_iter().take_while(u8::is_ascii_alphabetic).map(char::from).collect()
}

impl FakeConsensus {
    pub fn new(nodes: impl Iterator<Item = NodeId>) -> Arc<Self> {
        let watchers: BTreeMap<NodeId, _> = nodes.map(|node| (node, watch::Sender::default())).collect();
        let leader = watchers.keys().next().copied();
        let (cut, behind, mute) = (BTreeMap::new(), BTreeSet::new(), BTreeSet::new());
        let (applied, engines) = (Applied::default(), BTreeMap::new());
        let inner = Mutex::new(Inner {
            applied,
            commands: BTreeMap::new(),
            leader,
            term: 1,
            cut,
            behind,
            mute,
            watchers,
            engines,
        });
        Arc::new(Self {
            inner,
            panics: Panics::default(),
            clock: OnceLock::new(),
            batcher: OnceLock::new(),
            commit_latency: OnceLock::new(),
        })
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().expect("the mutex is not poisoned")
    }

    pub fn apply(&self, action: Action) -> Result<catalog::Outcome, catalog::CommandError> {
        let mut inner = self.lock();
        inner.applied.index += 1;
        *inner.commands.entry(name(&action)).or_default() += 1;
        let at_ms = self.clock.get().map_or(0, WallClock::now_ms);
        let outcome = inner.applied.catalog.apply(Command { at_ms, action });
        inner.publish();
        outcome
    }

    /// Changes the catalog without a command, to make it look as an older release has stored it.
    pub fn rewrite(&self, change: impl FnOnce(&mut catalog::Catalog)) {
        let mut inner = self.lock();
        inner.applied.index += 1;
        change(&mut inner.applied.catalog);
        inner.publish();
    }

    pub fn catalog(&self) -> catalog::Catalog {
        self.lock().applied.catalog.clone()
    }

    pub fn entries(&self) -> u64 {
        self.lock().applied.index
    }

    pub fn take_commands(&self) -> BTreeMap<String, usize> {
        std::mem::take(&mut self.lock().commands)
    }

    pub fn add(&self, node: NodeId, engine: Engine) {
        self.lock().engines.insert(node, engine);
    }

    pub fn engine(&self, node: NodeId) -> Engine {
        self.lock().engines[&node].clone()
    }

    /// Isolates the node, so that it neither sends nor receives anything.
    pub fn cut_off(&self, node: NodeId) {
        self.lock().cut.insert(node, Instant::now());
    }

    pub fn reconnect(&self, node: NodeId) {
        let mut inner = self.lock();
        inner.cut.remove(&node);
        inner.publish();
    }

    /// Stops applying log entries on the node. Its other messages still get through.
    pub fn stop_applying(&self, node: NodeId) {
        self.lock().behind.insert(node);
    }

    pub fn catch_up(&self, node: NodeId) {
        let mut inner = self.lock();
        inner.behind.remove(&node);
        inner.publish();
    }

    pub fn mute(&self, node: NodeId) {
        self.lock().mute.insert(node);
    }

    pub fn unmute(&self, node: NodeId) {
        self.lock().mute.remove(&node);
    }

    pub fn set_leader(&self, node: Option<NodeId>) {
        let mut inner = self.lock();
        inner.leader = node;
        inner.term += 1;
    }
}

/// Returns the port of a node that has applied this catalog, and gets no further entries.
pub fn fixed_port(catalog: &catalog::Catalog) -> FakeCatalog {
    FakeCatalog(watch::Sender::new(Arc::new(Applied { index: 0, catalog: catalog.clone() })))
}

#[derive(Clone)]
pub struct FakeCatalogPort {
    pub group: Arc<FakeConsensus>,
    pub node: NodeId,
}

impl FakeCatalogPort {
    async fn commit(&self, action: Action) -> Result<catalog::Outcome, SubmitError> {
        tokio::time::sleep(*self.group.commit_latency.get().unwrap_or(&COMMIT_LATENCY)).await;
        self.available()?;
        if self.group.lock().mute.contains(&self.node) {
            return Err(SubmitError::NoLeader { leader: None });
        }
        Ok(self.group.apply(action)?)
    }

    fn available(&self) -> Result<(), SubmitError> {
        let inner = self.group.lock();
        if inner.leader.is_none() || inner.is_cut(self.node) {
            return Err(SubmitError::NoLeader { leader: None });
        }
        Ok(())
    }
}

impl CatalogPort for FakeCatalogPort {
    fn node(&self) -> NodeId {
        self.node
    }

    fn submit(&self, action: Action) -> SubmitFuture<'_> {
        self.group.panics.maybe_panic(InjectionPoint::Submit);
        Box::pin(async move {
            let batcher = match self.group.batcher.get() {
                Some(batcher) if action.is_batchable() => batcher,
                _ => return self.commit(action).await,
            };
            let port = self.clone();
            let send = move |batch: Vec<Proposal>| async move {
                let actions = batch.into_iter().map(|proposal| proposal.action).collect();
                port.commit(Action::Batch { actions }).await
            };
            let reply = batcher.join(Proposal { node: self.node, action }, send).await;
            let (result, position) = reply.ok_or(SubmitError::Deadline)?;
            let outcome = (*result).as_ref().map_err(SubmitError::clone)?;
            Ok(outcome.of_action(position).expect("each action has a result")?)
        })
    }

    fn watch(&self) -> watch::Receiver<Arc<Applied>> {
        self.group.panics.maybe_panic(InjectionPoint::WatchCatalog);
        self.group.lock().watchers[&self.node].subscribe()
    }

    fn read(&self) -> ReadFuture<'_> {
        Box::pin(async {
            tokio::time::sleep(COMMIT_LATENCY).await;
            self.available()?;
            Ok(self.watch().borrow().clone())
        })
    }

    fn status(&self) -> Status {
        let inner = self.group.lock();
        let is_leader = inner.leader == Some(self.node);
        let cut = inner.cut.get(&self.node).map(|at| at.elapsed().as_millis() as u64);
        Status {
            node_id: self.node,
            node_name: self.node.to_string(),
            is_leader,
            leader: inner.leader,
            term: inner.term,
            last_applied: inner.watchers[&self.node].borrow().index,
            millis_since_quorum_ack: is_leader.then(|| cut.unwrap_or(0)),
            voters: inner.watchers.keys().copied().collect(),
            settled_voters: inner.watchers.keys().copied().collect(),
            stopped: None,
            removed: false,
        }
    }

    fn members(&self) -> Option<RaftMembers> {
        // Other tests cover changes of the voters.
        None
    }

    fn change(&self, _: MembershipChange) -> ChangeFuture<'_> {
        Box::pin(async { Ok(()) })
    }
}

pub struct FakePeerCalls {
    pub group: Arc<FakeConsensus>,
    pub from: NodeId,
}

impl Call for FakePeerCalls {
    fn call(&self, to: NodeId, service: Service, request: Bytes, within: Duration) -> CallFuture {
        let (group, from) = (self.group.clone(), self.from);
        Box::pin(async move {
            assert_eq!(service, Service::Fleet);
            let reach = || {
                let inner = group.lock();
                let lost = inner.is_cut(from) || inner.is_cut(to);
                (!lost).then(|| inner.engines.get(&to).cloned()).flatten()
            };
            tokio::time::sleep(NETWORK_DELAY).await;
            let Some(engine) = reach() else {
                tokio::time::sleep(within).await;
                return Err(CallError::Deadline { node: to, within });
            };
            let response = engine.serve(from, request);
            tokio::time::sleep(NETWORK_DELAY).await;
            Ok(response)
        })
    }
}
