//! A test fleet whose nodes use in-memory disks and an in-memory network.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use catalog::command::NodeDescription;
use catalog::{Action, NodeId, Outcome};
use consensus::{Consensus, Options, Status};
use runtime::entropy::Entropy;
use tokio::time::{Instant, sleep};

use super::disk::Disk;
use super::fixed_clock;
use super::net::Net;
use super::rng::SeededRng;

pub const MS: Duration = Duration::from_millis(1);
/// A timeout that exceeds the duration of any automatic recovery.
pub const LONG: Duration = Duration::from_secs(20);

pub struct Fleet {
    pub net: Net,
    pub nodes: Vec<Member>,
    pub seed: u64,
    pub snapshot_after: u64,
    pub log_kept: u64,
}

pub struct Member {
    pub id: NodeId,
    pub disk: Disk,
    consensus: Option<Consensus>,
}

impl Member {
    pub fn get(&self) -> &Consensus {
        self.consensus.as_ref().expect("it runs")
    }

    pub fn is_running(&self) -> bool {
        self.consensus.is_some()
    }
}

enum Start {
    Bootstrap,
    Enter,
    Open,
}

impl Fleet {
    /// Bootstraps a fleet of one node.
    pub async fn founded(seed: u64) -> Self {
        Self::founded_with(seed, 5_000, 1_000).await
    }

    pub async fn founded_with(seed: u64, snapshot_after: u64, log_kept: u64) -> Self {
        let mut fleet = Self { net: Net::new(seed), nodes: Vec::new(), seed, snapshot_after, log_kept };
        let founder = fleet.begin(0, Disk::default(), Start::Bootstrap).await;
        fleet.nodes.push(founder);
        let start = Action::RecordStart { node: fleet.nodes[0].id, description: description(0) };
        assert_eq!(fleet.nodes[0].get().submit(start).await.expect("submit"), Outcome::Done);
        fleet
    }

    /// Starts a fleet of `size` voters.
    pub async fn of(size: usize, seed: u64) -> Self {
        Self::with(size, seed, 5_000, 1_000).await
    }

    pub async fn with(size: usize, seed: u64, snapshot_after: u64, log_kept: u64) -> Self {
        let mut fleet = Self::founded_with(seed, snapshot_after, log_kept).await;
        for _ in 1..size {
            fleet.admit().await;
        }
        fleet.let_all_vote().await;
        fleet
    }

    /// Adds a node as a learner, and waits until it has caught up.
    pub async fn admit(&mut self) -> NodeId {
        let id = self.wait_to_join().await;
        let leader = self.leader().await;
        leader.add_learner(id).await.expect("added");
        self.until("the learner has caught up", |fleet| {
            fleet.current_leader().is_some_and(|leader| leader.members().caught_up.contains(&id))
        })
        .await;
        id
    }

    /// Starts a node and admits it to the catalog, but does not add it to the Raft group.
    pub async fn wait_to_join(&mut self) -> NodeId {
        let number = self.nodes.len();
        let member = self.begin(number, Disk::default(), Start::Enter).await;
        let id = member.id;
        self.nodes.push(member);
        let admit = Action::AdmitNode { node: id, description: description(number), token: None };
        self.leader().await.submit(admit).await.expect("admitted");
        id
    }

    pub async fn let_all_vote(&self) {
        let all: BTreeSet<NodeId> = self.nodes.iter().map(|node| node.id).collect();
        let leader = self.leader().await;
        leader.set_voters(all.clone()).await.expect("set");
        self.until("all know that they vote", |fleet| {
            fleet.nodes.iter().all(|node| node.get().members().voters == all)
        })
        .await;
    }

    pub fn options(&self, number: usize) -> Options {
        let rng = Mutex::new(SeededRng::new(self.seed.wrapping_mul(31).wrapping_add(number as u64)));
        Options {
            clock: fixed_clock(),
            entropy: Entropy::from_numbers(move || rng.lock().expect("no panic while held").next_u64()),
            snapshot_after_entries: self.snapshot_after,
            log_kept_entries: self.log_kept,
            ..Options::new(Path::new("memory"), format!("node-{number}"))
        }
    }

    async fn begin(&self, number: usize, disk: Disk, start: Start) -> Member {
        let caller = self.net.caller();
        let options = Options { peers: Arc::new(caller.clone()), ..self.options(number) };
        let consensus = match start {
            Start::Bootstrap => Consensus::bootstrap_on(disk.clone(), options).await,
            Start::Enter => Consensus::join_on(disk.clone(), options).await,
            Start::Open => Consensus::open_on(disk.clone(), options).await,
        };
        let consensus = consensus.expect("it starts");
        self.net.up(&caller, &consensus);
        Member { id: consensus.node_id(), disk, consensus: Some(consensus) }
    }

    /// Stops a node as if its process were killed. The other nodes get neither responses nor a notification.
    pub async fn kill(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        self.net.down(node.id);
        // The store must be closed before it can be reopened. The shutdown does not notify the other nodes.
        node.consensus.take().expect("it runs").shutdown().await;
    }

    pub async fn start(&mut self, number: usize) {
        let disk = self.nodes[number].disk.clone();
        self.nodes[number] = self.begin(number, disk, Start::Open).await;
    }

    /// The Raft leader of the highest term, with a quorum behind it.
    pub fn current_leader(&self) -> Option<&Consensus> {
        self.running()
            .filter(|node| node.status().is_leader && node.status().stopped.is_none())
            .max_by_key(|node| node.status().term)
            .filter(|node| node.status().millis_since_quorum_ack.is_some_and(|age| age < 1_000))
    }

    pub async fn leader(&self) -> &Consensus {
        self.until("there is a Raft leader", |fleet| fleet.current_leader().is_some()).await;
        self.current_leader().expect("just seen")
    }

    pub fn number_of(&self, id: NodeId) -> usize {
        self.nodes.iter().position(|node| node.id == id).expect("a member")
    }

    pub async fn a_follower(&self) -> usize {
        let leader = self.leader().await.node_id();
        self.nodes.iter().position(|node| node.id != leader && node.is_running()).expect("there is one")
    }

    pub fn running(&self) -> impl Iterator<Item = &Consensus> {
        self.nodes.iter().filter_map(|node| node.consensus.as_ref())
    }

    pub fn statuses(&self) -> Vec<Status> {
        self.running().map(Consensus::status).collect()
    }

    /// Waits until the condition holds, and returns the elapsed time. Panics after `LONG`.
    pub async fn until(&self, what: &str, mut holds: impl FnMut(&Self) -> bool) -> Duration {
        let started = Instant::now();
        while !holds(self) {
            assert!(started.elapsed() < LONG, "seed {}: never: {what}: {:#?}", self.seed, self.statuses());
            sleep(5 * MS).await;
        }
        started.elapsed()
    }

    /// Waits until all running nodes have applied the same entries, and checks that their catalogs are equal (CT-1).
    pub async fn until_equal(&self) {
        let all: Vec<usize> =
            (0..self.nodes.len()).filter(|number| self.nodes[*number].is_running()).collect();
        self.until_equal_of(&all).await;
    }

    pub async fn until_equal_of(&self, numbers: &[usize]) {
        let index = |number: &usize| self.nodes[*number].get().status().last_applied;
        self.until("all have applied as much", |_| {
            numbers.iter().map(index).collect::<BTreeSet<u64>>().len() == 1
        })
        .await;
        let mut applied = numbers.iter().map(|number| self.nodes[*number].get().watch().borrow().clone());
        let first = applied.next().expect("one runs");
        for other in applied {
            assert_eq!(first, other);
        }
    }
}

pub fn description(number: usize) -> NodeDescription {
    NodeDescription {
        name: format!("node-{number}").into(),
        address: None,
        level: catalog::fleet::LEVEL,
        version: "test".into(),
    }
}
