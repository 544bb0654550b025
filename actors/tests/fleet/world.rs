//! A test fleet that runs the engines of several nodes in this process on a fake consensus.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use actors::supervisor::engine::Engine;
use catalog::command::{Move, NodeDescription};
use catalog::fleet::LEVEL;
use catalog::{Action, Assignment, NodeId};
use data_path::support::clock::Clocks;
use kafka::client::Dial;
use runtime::clock::WallClock;

use crate::clusters::{Clusters, POLL_INTERVAL, mirror};
use crate::fake_consensus::{FakeCatalogPort, FakeConsensus, FakePeerCalls};
use crate::panics::InjectionPoint;

pub struct TestFleet {
    pub consensus: Arc<FakeConsensus>,
    pub clusters: Clusters,
}

impl Deref for TestFleet {
    type Target = Clusters;

    fn deref(&self) -> &Clusters {
        &self.clusters
    }
}

pub fn node(id: u64) -> NodeId {
    NodeId(id)
}

fn description(id: u64) -> NodeDescription {
    NodeDescription {
        name: format!("n{id}").into(),
        address: Some(format!("n{id}:9000").into()),
        level: LEVEL,
        version: "test".into(),
    }
}

impl TestFleet {
    /// Starts a fleet of `nodes` nodes. Node `1 + i % nodes` owns partition `i` of the mirror, and node 1 manages it.
    pub async fn start(nodes: u64, partitions: u32) -> Self {
        Self::start_with_delay(nodes, partitions, Duration::ZERO).await
    }

    /// Starts a fleet with a one-way network delay to both clusters.
    pub async fn start_with_delay(nodes: u64, partitions: u32, delay: Duration) -> Self {
        let world = Self::without_engines(nodes, Clusters::new(partitions, delay));
        for id in 1..=nodes {
            world.run_node(id, world.dial()).await;
        }
        world
    }

    /// Returns the fleet of [`Self::start`] before any node runs.
    pub fn without_engines(nodes: u64, clusters: Clusters) -> Self {
        let partitions = clusters.partitions;
        let world = Self { consensus: FakeConsensus::new((1..=nodes).map(node)), clusters };
        world.admit_nodes(nodes);
        for command in world.commands() {
            world.consensus.apply(command).expect("accepted");
        }
        let step = catalog::manager::ManagerStep::Name { node: node(1), lost: [].into() };
        world
            .consensus
            .apply(Action::AdvanceManager { link: mirror().link, epoch: 0, step })
            .expect("a manager");
        let moves = (0..partitions).map(|partition| Move {
            mirror: mirror(),
            partition,
            node: node(1 + u64::from(partition) % nodes),
            expected_epoch: None,
        });
        world.consensus.apply(Action::Assign { moves: moves.collect() }).expect("owners");
        world
    }

    pub fn admit_nodes(&self, nodes: u64) {
        for id in 1..=nodes {
            let admit = Action::AdmitNode { node: node(id), description: description(id), token: None };
            self.consensus.apply(admit).expect("admitted");
            self.record_start(id);
        }
    }

    pub fn record_start(&self, id: u64) {
        let start = Action::RecordStart { node: node(id), description: description(id) };
        self.consensus.apply(start).expect("started");
    }

    pub async fn run_node(&self, id: u64, dial: Arc<dyn Dial>) {
        let node = node(id);
        let port = Arc::new(FakeCatalogPort { group: self.consensus.clone(), node });
        let calls = Arc::new(FakePeerCalls { group: self.consensus.clone(), from: node });
        let (Clocks { wall, uptime }, group) = (self.clocks(), self.consensus.clone());
        let wall = WallClock::new(move || {
            group.panics.maybe_panic(InjectionPoint::WallClock);
            wall.now_ms()
        });
        let engine = Engine::start_on(
            port,
            Clocks { wall, uptime },
            dial,
            calls,
            data_path::pipeline::credit::CreditLimits::default(),
        )
        .await
        .expect("actors");
        self.consensus.add(node, engine.clone());
        tokio::spawn(engine.member().clone().run());
    }

    pub fn turn_delay_off(&self) {
        let expected = self.consensus.catalog().links[&mirror().link].own_configs();
        let mut configs = expected.clone();
        configs.insert(catalog::Link::DELETION_DELAY_KEY.into(), "0".into());
        let alter = Action::AlterLinkConfigs { link: mirror().link, expected, configs };
        self.consensus.apply(alter).expect("accepted");
    }

    pub fn assignment(&self, partition: u32) -> Assignment {
        let mirror = self.consensus.catalog().mirror(&mirror()).expect("a mirror").clone();
        mirror.partitions[partition as usize].assignment.clone().expect("an owner")
    }

    pub fn owner(&self, partition: u32) -> NodeId {
        self.assignment(partition).node
    }

    fn move_to(&self, partition: u32, to: u64) -> Vec<Move> {
        let expected_epoch = Some(self.assignment(partition).epoch);
        vec![Move { mirror: mirror(), partition, node: node(to), expected_epoch }]
    }

    /// Reassigns a partition without a handover, as if its owner were lost.
    pub fn reassign(&self, partition: u32, to: u64) {
        self.consensus.apply(Action::Assign { moves: self.move_to(partition, to) }).expect("accepted");
    }

    pub fn hand_over(&self, partition: u32, to: u64) {
        self.consensus.apply(Action::HandOver { moves: self.move_to(partition, to) }).expect("accepted");
    }

    pub fn hand_over_all(&self, from: u64, to: u64) {
        let owned = (0..self.partitions).filter(|partition| self.owner(*partition) == node(from));
        let moves = owned.flat_map(|partition| self.move_to(partition, to)).collect();
        self.consensus.apply(Action::HandOver { moves }).expect("accepted");
    }

    pub fn state(&self, id: u64, partition: u32) -> Option<&'static str> {
        let rows = self.consensus.engine(node(id)).status_registry().partitions(&mirror());
        rows.into_iter().find(|row| row.partition == partition).map(|row| row.state)
    }

    pub async fn until(&self, what: &str, within: Duration, mut condition: impl FnMut() -> bool) {
        let waited = tokio::time::timeout(within, async {
            while !condition() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        });
        if waited.await.is_err() {
            for partition in 0..self.partitions {
                let states = self.consensus.catalog().nodes.into_keys().map(|id| self.state(id.0, partition));
                let (ends, assignment) = (self.ends(partition), self.assignment(partition));
                eprintln!("partition {partition}: {ends:?} {assignment:?} {:?}", states.collect::<Vec<_>>());
            }
            panic!("not within {within:?}: {what}");
        }
    }

    pub async fn wait_until_replicating(&self) {
        let all = || (0..self.partitions).all(|partition| self.mirror_end(partition) > 100);
        self.until("every partition replicates", Duration::from_secs(10), all).await;
    }

    /// Waits until the mirror has caught up, and asserts that it equals the source and has not failed.
    pub async fn wait_until_exact(&self, within: Duration) {
        self.until("the mirror has caught up", within, || self.is_caught_up()).await;
        self.assert_exact();
        let mirror = self.consensus.catalog().mirror(&mirror()).expect("a mirror").clone();
        assert_eq!(mirror.first_failure(), None);
    }
}
