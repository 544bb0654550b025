//! An in-memory network that delays and loses messages, and can be cut in one or both directions. A delivered
//! request takes effect even if its response is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use catalog::NodeId;
use consensus::Consensus;
use peers::{Call, CallError, CallFuture, Service};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::rng::SeededRng;

#[derive(Clone)]
pub struct Net(Arc<Mutex<State>>);

struct State {
    nodes: BTreeMap<NodeId, (Consensus, Handle)>,
    cut: BTreeSet<(NodeId, NodeId)>,
    rng: SeededRng,
    latency_max: Duration,
    loss_percent: u64,
    /// The number of calls that each node has made.
    calls: BTreeMap<NodeId, u64>,
    bytes_max: usize,
    /// The node behind a narrow line, and the time until which that line carries earlier messages to it.
    narrow: Option<(NodeId, Instant)>,
}

impl Net {
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            nodes: BTreeMap::new(),
            cut: BTreeSet::new(),
            rng: SeededRng::new(seed),
            latency_max: Duration::from_millis(5),
            loss_percent: 0,
            calls: BTreeMap::new(),
            bytes_max: 0,
            narrow: None,
        })))
    }

    /// Returns a handle for one node's outgoing calls. The node's id is set later.
    pub fn caller(&self) -> NetCaller {
        NetCaller { net: self.clone(), me: Arc::default() }
    }

    pub fn up(&self, caller: &NetCaller, consensus: &Consensus) {
        *caller.me.lock().expect("no panic while held") = Some(consensus.node_id());
        self.state().nodes.insert(consensus.node_id(), (consensus.clone(), Handle::current()));
    }

    pub fn down(&self, node: NodeId) {
        self.state().nodes.remove(&node);
    }

    /// Drops all messages from `from` to `to`. The opposite direction is unaffected.
    pub fn cut_one_way(&self, from: NodeId, to: NodeId) {
        self.state().cut.insert((from, to));
    }

    pub fn isolate(&self, node: NodeId) {
        let mut state = self.state();
        let others: Vec<NodeId> = state.nodes.keys().copied().filter(|id| *id != node).collect();
        for other in others {
            state.cut.extend([(node, other), (other, node)]);
        }
    }

    pub fn heal(&self) {
        self.state().cut.clear();
    }

    pub fn lose(&self, percent: u64) {
        self.state().loss_percent = percent;
    }

    pub fn latency_max(&self, latency: Duration) {
        self.state().latency_max = latency;
    }

    /// Puts the node behind a line of 1 Mbit/s with a round trip of 300 ms. An abandoned request still takes its time.
    pub fn narrow(&self, node: NodeId) {
        self.state().narrow = Some((node, Instant::now()));
    }

    /// Returns the time at which a message has crossed the narrow line, if it must.
    fn crossing(&self, from: NodeId, to: NodeId, bytes: usize) -> Option<Instant> {
        let mut state = self.state();
        let (node, busy_until) = state.narrow.as_mut().filter(|(node, _)| [from, to].contains(node))?;
        let mut sent_at = Instant::now();
        if *node == to {
            sent_at = sent_at.max(*busy_until) + Duration::from_micros(8 * bytes as u64);
            *busy_until = sent_at;
        }
        Some(sent_at + Duration::from_millis(150))
    }

    pub fn bytes_max(&self) -> usize {
        self.state().bytes_max
    }

    pub fn calls(&self) -> BTreeMap<NodeId, u64> {
        self.state().calls.clone()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no panic while held")
    }

    /// Returns the latency of one message, or `None` if the message is lost.
    fn message(&self, from: NodeId, to: NodeId) -> Option<Duration> {
        let mut state = self.state();
        let max = u64::try_from(state.latency_max.as_micros()).expect("short");
        let latency = Duration::from_micros(state.rng.below(max.max(1)));
        let lost = state.rng.below(100) < state.loss_percent;
        (!lost && !state.cut.contains(&(from, to))).then_some(latency)
    }

    async fn carry(self, from: NodeId, to: NodeId, request: Bytes) -> Result<Bytes, CallError> {
        let never = std::future::pending::<Result<Bytes, CallError>>();
        {
            let mut state = self.state();
            *state.calls.entry(from).or_default() += 1;
            state.bytes_max = state.bytes_max.max(request.len());
        }
        let Some(latency) = self.message(from, to) else { return never.await };
        sleep(latency).await;
        if let Some(arrival) = self.crossing(from, to, request.len()) {
            sleep_until(arrival).await;
        }
        let server = self.state().nodes.get(&to).cloned();
        let Some((server, runtime)) = server else {
            let (address, why) = ("memory".to_owned(), "down".to_owned());
            return Err(CallError::Unreachable { node: to, address, why });
        };
        // The request runs to completion even if the caller stops waiting.
        let served = runtime.spawn(async move { server.serve(from, request).await });
        let Ok(answer) = served.await else { return never.await };
        let Some(latency) = self.message(to, from) else { return never.await };
        sleep(latency).await;
        if let Some(arrival) = self.crossing(to, from, answer.len()) {
            sleep_until(arrival).await;
        }
        Ok(answer)
    }
}

#[derive(Clone)]
pub struct NetCaller {
    net: Net,
    me: Arc<Mutex<Option<NodeId>>>,
}

impl Call for NetCaller {
    fn call(&self, to: NodeId, service: Service, request: Bytes, within: Duration) -> CallFuture {
        assert_eq!(service, Service::Raft);
        let me = *self.me.lock().expect("no panic while held");
        let net = self.net.clone();
        Box::pin(async move {
            let Some(me) = me else { return Err(CallError::NoAddress(to)) };
            match timeout(within, net.carry(me, to, request)).await {
                Ok(answer) => answer,
                Err(_) => Err(CallError::Deadline { node: to, within }),
            }
        })
    }

    fn members(&self) -> Vec<NodeId> {
        self.net.state().nodes.keys().copied().collect()
    }
}
