//! Tests the placements with nodes beside each cluster, and a drained voter in a third place.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests::kafka::client::{Batching, write_records};
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::load::create_topic;
use tests::lockstep::fleet::Fleet;
use tests::lockstep::fleet::proxy::CuttableProxy;
use tests::lockstep::mirror::wait_caught_up;
use tests::support::scenario::Scenario;
use tests::verify::settled::compare_topics;
use tests::verify::stopped;
use tests::wait_until;

const LINK: &str = "east-west";
const PARTITIONS: i32 = 6;
const RECORDS: u32 = 100;
const LIMIT: Duration = Duration::from_secs(120);

struct Regions {
    east: KafkaCluster,
    west: KafkaCluster,
    gates: [CuttableProxy; 2],
    fleet: Fleet,
}

#[test]
fn with_only_the_destinations_nodes_at_work_a_failover_needs_no_fence() {
    Scenario::share("drained-source", |scenario| {
        let mut regions = Regions::start(scenario, 5)?;
        let (third, others) = regions.drain_the_leader()?;
        let (in_east, in_west) = others.split_at(2);
        in_east.iter().try_for_each(|name| regions.drain(name))?;
        regions.cut_from_clusters(&third)?;
        regions.protect(&in_west[0])?;
        in_east.iter().chain([&third]).try_for_each(|name| regions.check_idle(name))?;
        ensure!(regions.fleet.raft_leader()? == third, "another node leads");

        let mirror = regions.lose_east(in_east, &in_west[0])?;
        ensure!(!stopped::is_fenced(&mirror) && knows_every_lag(&mirror), "{mirror:#}");
        regions.check_idle(&third)
    });
}

#[test]
fn a_working_node_that_is_lost_with_the_source_costs_a_fence_and_its_lags() {
    Scenario::share("drained-voter", |scenario| {
        let mut regions = Regions::start(scenario, 3)?;
        let (third, others) = regions.drain_the_leader()?;
        regions.cut_from_clusters(&third)?;
        regions.protect(&others[0])?;
        let doctor = regions.fleet.node(&others[0])?.cli_output(&["doctor", "--link", LINK])?;
        ensure!(doctor.stdout.contains(&format!("'{third}' cannot reach")), "{doctor:?}");

        // The manager's loss is the harder case.
        let manager = regions.fleet.any()?.manager("west", LINK)?;
        let (in_east, in_west): (Vec<_>, Vec<_>) = others.into_iter().partition(|name| *name == manager);
        let mirror = regions.lose_east(&in_east, &in_west[0])?;
        ensure!(stopped::is_fenced(&mirror) && !knows_every_lag(&mirror), "{mirror:#}");
        regions.check_idle(&third)
    });
}

/// This is the situation after a change of direction, if nobody has swapped the drains.
#[test]
fn a_failover_works_when_only_drained_nodes_survive() {
    Scenario::share("drained-survivors", |scenario| {
        let mut regions = Regions::start(scenario, 3)?;
        let (in_east, in_west, third) = ("node-1", "node-2", "node-3");
        regions.drain(in_west)?;
        regions.drain(third)?;
        regions.protect(in_east)?;
        regions.lose_east(&[in_east.to_owned()], in_west).map(drop)
    });
}

#[test]
fn a_drain_outlasts_restarts_but_a_fourth_node_takes_the_vote() {
    Scenario::share("drained-restarts", |scenario| {
        let mut regions = Regions::start(scenario, 3)?;
        let (worker, third) = ("node-1", "node-3");
        regions.protect(worker)?;

        // The signal follows at once, so that it arrives before the partitions have moved.
        let drained = regions.fleet.node(third)?.post(&format!("/lockstep/v1/nodes/{third}:drain"))?;
        regions.fleet.stop(third)?;
        ensure!(drained.status == 200, "{drained:?}");
        regions.fleet.restart(third)?;
        regions.mirror(worker, "payments")?;
        regions.check_idle(third).context("after a stop during the drain")?;

        regions.fleet.kill_all()?;
        regions.fleet.restart_all()?;
        regions.mirror(worker, "refunds")?;
        regions.check_idle(third).context("after a crash of all nodes")?;

        for (count, votes) in [(4, false), (5, true)] {
            regions.fleet.add(&format!("node-{count}"))?;
            wait_until(&format!("the voters of {count} nodes are chosen"), LIMIT, || {
                let member = regions.fleet.member(third)?;
                ensure!((member.raft_role != "LEARNER") == votes, "{member:?}");
                Ok(())
            })?;
        }
        Ok(())
    });
}

/// Returns true if the result of the stop has a last known lag for all partitions.
fn knows_every_lag(mirror: &Value) -> bool {
    let summary = mirror["stop_result"]["summary"].as_str().unwrap_or_default();
    summary.contains("last known lag") && !summary.contains(&format!("of {PARTITIONS} partitions"))
}

impl Regions {
    fn start(scenario: &Scenario, nodes: usize) -> Result<Self> {
        let gates = [CuttableProxy::open()?, CuttableProxy::open()?];
        let config = |name: &str, gate: &CuttableProxy| {
            KafkaConfig::single(name, scenario.directory())
                .property("advertised.listeners", &format!("PLAINTEXT://{}", gate.address()))
        };
        let (east, west) = KafkaCluster::start_both(config("east", &gates[0]), config("west", &gates[1]))?;
        let fleet = Fleet::bootstrap(scenario.directory(), nodes, false)?;
        for (cluster, gate) in [&east, &west].into_iter().zip(&gates) {
            gate.set_target(cluster.bootstrap().parse()?);
            fleet.any()?.cli(&[
                "cluster",
                "create",
                cluster.name(),
                "--bootstrap-server",
                &gate.address().to_string(),
            ])?;
        }
        Ok(Self { east, west, gates, fleet })
    }

    fn cli(&mut self, node: &str, line: &str) -> Result<String> {
        self.fleet.node(node)?.cli(&line.split(' ').collect::<Vec<_>>())
    }

    fn drain(&mut self, name: &str) -> Result<()> {
        self.cli(name, &format!("node drain {name} --wait")).map(drop)
    }

    /// Returns the names of the Raft leader and of the other nodes.
    fn drain_the_leader(&mut self) -> Result<(String, Vec<String>)> {
        let leader = self.fleet.raft_leader()?;
        self.drain(&leader)?;
        let others = self.fleet.names().into_iter().filter(|name| *name != leader).collect();
        Ok((leader, others))
    }

    fn cut_from_clusters(&mut self, name: &str) -> Result<()> {
        let pid = self.fleet.node(name)?.pid()?;
        self.gates.iter().for_each(|gate| gate.cut(pid));
        Ok(())
    }

    /// Creates the link through this node, and waits until it protects the topic `orders`.
    fn protect(&mut self, node: &str) -> Result<()> {
        self.cli(node, &format!("link create {LINK} --source east --destination west --all"))?;
        self.mirror(node, "orders")?;
        wait_until("the link is protected", LIMIT, || {
            let link = self.fleet.node(node)?.get_json(&format!("/kafka/v3/clusters/west/links/{LINK}"))?;
            ensure!(link["protection"]["level"] == "PROTECTED", "{link:#}");
            Ok(())
        })
    }

    /// Kills the source and its nodes, fails over through `survivor`, and returns the stopped mirror.
    fn lose_east(&mut self, in_east: &[String], survivor: &str) -> Result<Value> {
        in_east.iter().try_for_each(|name| self.fleet.kill(name))?;
        self.east.kill(1)?;
        self.fleet.wait_stable()?;
        self.cli(survivor, &format!("link failover {LINK} --yes --wait=120s"))?;
        let mirror = self.fleet.node(survivor)?.mirror_json("west", LINK, "orders")?;
        let ends: Vec<i64> = stopped::ends(&mirror)?.into_values().collect();
        ensure!(ends == [i64::from(RECORDS); PARTITIONS as usize], "{mirror:#}");
        write_records(&self.west.bootstrap(), "orders", 0, RECORDS, Batching::Large)?;
        Ok(mirror)
    }

    /// Creates a source topic with records, and checks that the link copies it exactly.
    fn mirror(&mut self, node: &str, topic: &str) -> Result<()> {
        create_topic(&self.east.bootstrap(), topic, PARTITIONS, &[])?;
        for partition in 0..PARTITIONS {
            write_records(&self.east.bootstrap(), topic, partition, RECORDS, Batching::Large)?;
        }
        let node = self.fleet.node(node)?;
        wait_until("the mirror is ACTIVE", LIMIT, || {
            let mirror = node.mirror_json("west", LINK, topic)?;
            ensure!(mirror["mirror_status"] == "ACTIVE", "{mirror:#}");
            Ok(())
        })?;
        wait_caught_up(node, &self.east, &self.west, (LINK, topic), LIMIT)?;
        compare_topics(&self.east, &self.west, topic).map(drop)
    }

    /// Checks that the node votes, has no work, and has mirrored nothing since its start.
    fn check_idle(&mut self, name: &str) -> Result<()> {
        self.fleet.wait_stable()?;
        let member = self.fleet.member(name)?;
        ensure!(member.duty == "DRAINS" && member.owned == 0 && member.raft_role != "LEARNER", "{member:?}");
        ensure!(self.fleet.any()?.manager("west", LINK)? != name, "{name} manages the link");
        let mut copiers = Vec::new();
        for node in self.fleet.running() {
            if node.metric("lockstep_mirror_bytes_total")? > 0.0 {
                copiers.push(node.name());
            }
        }
        ensure!(!copiers.is_empty() && !copiers.contains(&name), "{copiers:?} have mirrored records");
        Ok(())
    }
}
