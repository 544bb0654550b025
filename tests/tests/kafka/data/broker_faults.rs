//! Tests that a mirror stays exact through faults of the node and of the brokers on both sides. One test uses
//! current timestamps, so the mirror is guarded. The other uses timestamps so old that the destination
//! expires the producer state.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use tests::kafka::admin::{self, Placement};
use tests::kafka::cluster::KafkaCluster;
use tests::lockstep::fault_setup::{
    FRESH, LINK, OLD, RecordAge, TOPIC, VERSIONS, WEST, check_guarded, start_clusters, start_load,
};
use tests::lockstep::mirror::{create_mirror, describe, ends_table, wait_caught_up};
use tests::lockstep::node::Node;
use tests::support::scenario::{self, Scenario};
use tests::verify::settled::{check_active, check_not_failed, compare_topics, wait_no_lag};
use tests::verify::wire::{PartitionMetadata, RawReader};

/// The session outlasts a freeze. The frozen broker therefore stays in the in-sync replicas, and the high watermark
/// falls behind the log end.
const SESSION_TIMEOUT: (&str, &str) = ("broker.session.timeout.ms", "18000");
const FOLLOWER_FROZEN: Duration = Duration::from_secs(15);
/// The time within the freeze at which the node is killed. A request is in doubt by then, and the restarted node still
/// has time to check both logs.
const NODE_KILLED_AFTER_MS: std::ops::RangeInclusive<u64> = 2_000..=8_000;
/// The freeze outlasts every request timeout of the node.
const NODE_FROZEN: Duration = Duration::from_secs(35);
/// The shortest outages end before the cluster notices them. During the longest, some partition leaders move.
const BROKER_DOWN_MS: std::ops::RangeInclusive<u64> = 0..=4_000;
const BETWEEN_FAULTS_MS: std::ops::RangeInclusive<u64> = 500..=3_000;

/// This limit covers a killed broker's session timeout, its restart and its catch-up.
const IN_SYNC_LIMIT: Duration = Duration::from_secs(90);
/// After a fault, the node may back off for up to 30 s and also wait for a request in doubt.
const PROGRESS_LIMIT: Duration = Duration::from_secs(90);
const CATCH_UP_LIMIT: Duration = Duration::from_secs(180);
const POLL: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug)]
enum Fault {
    KillDestinationBroker,
    HoldDestinationFollower,
    KillSourceBroker,
    HoldNode,
    MoveDestinationLeaders,
}

const FAULTS: [Fault; 6] = [
    Fault::KillDestinationBroker,
    Fault::KillDestinationBroker,
    Fault::HoldDestinationFollower,
    Fault::KillSourceBroker,
    Fault::HoldNode,
    Fault::MoveDestinationLeaders,
];

#[test]
fn a_mirror_is_exact_after_faults_of_brokers_on_both_sides() {
    stays_exact_through_faults(FRESH, 4);
}

#[test]
fn a_mirror_of_old_records_is_exact_after_faults_of_brokers_on_both_sides() {
    // Each fault costs an ambiguity wait of 20 s.
    stays_exact_through_faults(OLD, 2);
}

/// Injects all faults in a random order. A normal run may stop after `faults_max` of them.
fn stays_exact_through_faults(age: RecordAge, faults_max: usize) {
    Scenario::share(&format!("broker-faults-{}", age.name), |scenario| {
        let mut rng = scenario.rng();
        let mut versions = VERSIONS;
        versions.shuffle(&mut rng);
        let mut faults = FAULTS.to_vec();
        faults.shuffle(&mut rng);
        if !scenario::all_variants() {
            faults.truncate(faults_max);
        }
        eprintln!("Kafka {versions:?}, {faults:?}");

        let properties = [SESSION_TIMEOUT, ("min.insync.replicas", "2")];
        let (east, west) = start_clusters(scenario, versions, age, &properties)?;
        let load = start_load(scenario, &east, age)?;
        let node = Node::bootstrap("node-1", scenario.directory())?;
        create_mirror(&node, &east, &west, LINK, TOPIC)?;
        let mut fixture = Fixture { east, west, node, was_active: false, rng };
        fixture.expect_progress().context("before the first fault")?;
        for fault in faults {
            let started = Instant::now();
            fixture.inject(fault).with_context(|| format!("{fault:?}"))?;
            fixture.expect_progress().with_context(|| format!("after {fault:?}"))?;
            fixture.check()?;
            eprintln!("{fault:?} over, and mirroring, after {:?}", started.elapsed());
            fixture.sleep(BETWEEN_FAULTS_MS);
        }

        let report = load.stop()?;
        let Fixture { east, west, mut node, .. } = fixture;
        wait_caught_up(&mut node, &east, &west, (LINK, TOPIC), CATCH_UP_LIMIT)?;
        wait_no_lag(&node, WEST, LINK, TOPIC)?;
        check_active(&node, WEST, LINK, TOPIC)?;
        check_guarded(&node, age.guarded)?;
        let records = compare_topics(&east, &west, TOPIC)?;
        // A non-idempotent producer may resend records after a broker kill, so the count can be higher but never lower.
        ensure!(records >= report.total(), "{records} at both ends, acknowledged {}", report.total());
        node.sigterm()
    });
}

/// The clusters and the node that faults act on.
struct Fixture {
    east: KafkaCluster,
    west: KafkaCluster,
    node: Node,
    was_active: bool,
    rng: StdRng,
}

impl Fixture {
    fn inject(&mut self, fault: Fault) -> Result<()> {
        match fault {
            Fault::KillDestinationBroker => self.kill_destination_broker(),
            Fault::HoldDestinationFollower => self.freeze_destination_follower(),
            Fault::KillSourceBroker => {
                self.east.kill(1)?;
                self.sleep(BROKER_DOWN_MS);
                self.east.restart(1)
            }
            Fault::HoldNode => {
                self.node.pause()?;
                std::thread::sleep(NODE_FROZEN);
                self.node.resume()
            }
            Fault::MoveDestinationLeaders => self.move_destination_leaders(),
        }
    }

    fn kill_destination_broker(&mut self) -> Result<()> {
        let broker = self.any_destination_broker();
        self.west.kill(broker)?;
        self.sleep(BROKER_DOWN_MS);
        self.west.restart(broker)?;
        self.wait_in_sync().map(drop)
    }

    /// Freezes a follower, so that its leaders append batches without acknowledging them. The node is killed with those
    /// batches in doubt, and after its restart it finds the high watermark behind the log end.
    fn freeze_destination_follower(&mut self) -> Result<()> {
        let broker = self.any_destination_broker();
        self.west.pause(broker)?;
        let held = Instant::now();
        self.sleep(NODE_KILLED_AFTER_MS);
        self.node.kill9()?;
        self.node.restart()?;
        std::thread::sleep(FOLLOWER_FROZEN.saturating_sub(held.elapsed()));
        self.west.resume(broker)?;
        self.wait_in_sync().map(drop)
    }

    /// Moves partition leaders away with a controlled shutdown, and back with a preferred leader election.
    fn move_destination_leaders(&mut self) -> Result<()> {
        let broker = self.any_destination_broker();
        self.west.stop_broker(broker)?;
        self.west.restart(broker)?;
        let before = self.wait_in_sync()?;
        let partitions: Vec<i32> = before.keys().copied().collect();
        let moved = admin::elect_preferred_leaders(&self.west.bootstrap(), TOPIC, &partitions)?;
        ensure!(moved > 0, "no leader had to move: {before:?}");
        let is_preferred = |_: i32, found: &PartitionMetadata| found.replicas.first() == Some(&found.leader);
        let bootstrap = self.west.bootstrap();
        admin::wait_placement(&bootstrap, TOPIC, IN_SYNC_LIMIT, "led by preferred leaders", is_preferred)?;
        eprintln!("{moved} partition leaders moved back to broker {broker}");
        Ok(())
    }

    fn any_destination_broker(&mut self) -> u16 {
        self.rng.random_range(1..=3)
    }

    /// Waits until all replicas are in sync, so that faults do not overlap. With two brokers down,
    /// `min.insync.replicas` would block all writes.
    fn wait_in_sync(&self) -> Result<Placement> {
        let in_sync = |_: i32, found: &PartitionMetadata| found.leader >= 0 && found.in_sync.len() == 3;
        admin::wait_placement(&self.west.bootstrap(), TOPIC, IN_SYNC_LIMIT, "in sync", in_sync)
    }

    /// Checks that the source's current records are mirrored in time while the load continues.
    fn expect_progress(&mut self) -> Result<()> {
        let wanted = RawReader::new(&self.east.bootstrap())?.ends(TOPIC)?;
        let mut reader = RawReader::new(&self.west.bootstrap())?;
        let deadline = Instant::now() + PROGRESS_LIMIT;
        loop {
            let found = reader.ends_if_exists(TOPIC)?.unwrap_or_default();
            let reached =
                |(number, end): (&i32, &(i64, i64))| found.get(number).is_some_and(|at| at.1 >= end.1);
            if wanted.iter().all(reached) {
                return Ok(());
            }
            self.check()?;
            if Instant::now() >= deadline {
                bail!(
                    "what the source held {PROGRESS_LIMIT:?} ago isn't mirrored\n{}\n{}",
                    ends_table(&wanted, &found),
                    describe(&self.node, LINK, TOPIC)
                );
            }
            std::thread::sleep(POLL);
        }
    }

    fn check(&mut self) -> Result<()> {
        self.node.check_running()?;
        // Until it is set up, a mirror is not ACTIVE yet.
        if !self.was_active {
            self.was_active = check_active(&self.node, WEST, LINK, TOPIC).is_ok();
            return Ok(());
        }
        // The only source broker may be down, or the node may not have noticed its return yet.
        check_not_failed(&self.node, WEST, LINK, TOPIC)
    }

    fn sleep(&mut self, range_ms: std::ops::RangeInclusive<u64>) {
        std::thread::sleep(Duration::from_millis(self.rng.random_range(range_ms)));
    }
}
