//! A test fixture with a fleet that mirrors between two clusters under load. After each event it checks that
//! records flow again and that unaffected partitions did not stall. At the end it checks that both topics are
//! identical.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use super::Fleet;
use super::proxy::CuttableProxy;
use super::stall_monitor::StallMonitor;
use super::ticker::Ticker;
use crate::kafka::cluster::{KafkaCluster, KafkaConfig};
use crate::load::{Load, LoadConfig, PROFILES, create_topic};
use crate::lockstep::fault_setup::{FRESH, LINK, RecordAge, TOPIC, WEST};
use crate::lockstep::mirror::ends_table;
use crate::lockstep::node::find_binary;
use crate::poll_until;
use crate::support::scenario::Scenario;
use crate::verify::settled::{check_active, compare_topics, wait_no_lag};
use crate::verify::wire::RawReader;

/// This count gives each of four nodes three partitions.
pub const PARTITIONS: i32 = 12;
/// The rate is low, because the load shares two cores with the brokers and several nodes.
const RECORDS_PER_SECOND: u32 = 300;
/// This interval is short enough to detect a stall of one second.
pub const TICK: Duration = Duration::from_millis(100);

/// The number of ticks to wait after an event. The first tick may already have been in flight.
const TICKS_AFTER: u32 = 3;

/// Guarded partitions are taken over within 5 s, and unguarded partitions within 30 s. The rest is a margin for a
/// simultaneous broker kill and a busy machine.
const FLOW_LIMIT: Duration = Duration::from_secs(60);
const CATCH_UP_LIMIT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(250);
/// An untouched partition is never stopped, but processes here wait for their turn on two cores.
const UNAFFECTED_STALL_MAX: Duration = Duration::from_secs(3);

/// The status of one partition, as Lockstep reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionRun {
    pub node: String,
    pub state: String,
    pub since: String,
    pub guarded: Option<bool>,
    /// True if the previous owner was not seen to stop.
    pub unclean: bool,
}

/// The durations for which partitions stalled during an event.
#[derive(Clone, Debug, Default)]
pub struct EventStalls {
    pub touched_max: Duration,
    pub untouched: u32,
    pub untouched_max: Duration,
    /// The number of partitions that moved between unaffected nodes.
    pub moved: u32,
}

/// The clusters, the fleet and the load that events act on.
#[derive(Debug)]
pub struct FleetFixture<'a> {
    pub scenario: &'a Scenario,
    pub east: KafkaCluster,
    pub west: KafkaCluster,
    /// The proxy in front of the destination broker, if the setup is `gated`.
    pub west_gate: Option<CuttableProxy>,
    pub fleet: Fleet,
    pub stall_monitor: StallMonitor,
    /// True if the destination keeps producer state for the mirrored records.
    pub guarded: bool,
    load: Load,
    ticker: Ticker,
    tick: Duration,
}

/// The parameters of the fixture.
#[derive(Clone, Copy, Debug)]
pub struct FleetSetup {
    pub age: RecordAge,
    pub nodes: usize,
    pub destination_brokers: u16,
    /// Puts proxies in front of the nodes' peer ports and the destination's only broker.
    pub gated: bool,
    /// The interval between two records for each partition.
    pub tick: Duration,
}

/// A fleet of three nodes that mirrors records with current timestamps.
pub const THREE_NODES: FleetSetup =
    FleetSetup { age: FRESH, nodes: 3, destination_brokers: 1, gated: false, tick: TICK };

impl<'a> FleetFixture<'a> {
    pub fn start(scenario: &'a Scenario, setup: FleetSetup) -> Result<FleetFixture<'a>> {
        FleetFixture::start_binary(scenario, setup, find_binary()?)
    }

    /// Like [`start`](Self::start), with the binary at this path for all nodes.
    pub fn start_binary(
        scenario: &'a Scenario,
        setup: FleetSetup,
        binary: PathBuf,
    ) -> Result<FleetFixture<'a>> {
        let FleetSetup { age, nodes, gated, .. } = setup;
        let (east, west, west_gate) = start_clusters(scenario, setup)?;
        create_topic(&east.bootstrap(), TOPIC, PARTITIONS, &[("retention.ms", "-1")])?;
        let fleet = Fleet::bootstrap_binary(binary, scenario.directory(), nodes, gated)?;
        scenario.note("brokers and fleet run");
        let west_address = match &west_gate {
            Some(gate) => gate.address().to_string(),
            None => west.bootstrap(),
        };
        let any = fleet.any()?;
        for (name, address) in [(east.name(), &east.bootstrap()), (WEST, &west_address)] {
            any.cli(&["cluster", "create", name, "--bootstrap-server", address])?;
        }
        any.cli(&["link", "create", LINK, "--source", east.name(), "--destination", WEST])?;
        any.cli(&["mirror", "create", TOPIC, "--link", LINK])?;
        let load = Load::start(&LoadConfig {
            bootstrap: east.bootstrap(),
            topic: TOPIC.to_owned(),
            partitions: PARTITIONS,
            profiles: PROFILES.to_vec(),
            records_per_second: RECORDS_PER_SECOND,
            seed: scenario.seed(),
            age: age.age(),
        })?;
        let ticker = Ticker::start(&east.bootstrap(), TOPIC, PARTITIONS, setup.tick, age.age())?;
        let watch = StallMonitor::start(&east.bootstrap(), &west.bootstrap(), TOPIC);
        let (guarded, tick) = (age.guarded, setup.tick);
        let stage = FleetFixture {
            scenario,
            east,
            west,
            west_gate,
            fleet,
            stall_monitor: watch,
            guarded,
            load,
            ticker,
            tick,
        };
        stage.wait_flowing().context("before the first event")?;
        stage.fleet.wait_settled(nodes)?;
        stage.wait_guarded(age.guarded)?;
        scenario.note("mirroring");
        Ok(stage)
    }

    /// Runs an event that should affect only the partitions that the given nodes own before or after it.
    /// Waits until records flow again, and checks that the other partitions did not stall.
    pub fn event(
        &mut self,
        what: &str,
        touched: &[&str],
        strike: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<EventStalls> {
        self.fleet.wait_stable().with_context(|| format!("before {what}"))?;
        let before = self.wait_runs().with_context(|| format!("before {what}"))?;
        self.stall_monitor.reset();
        let begun = Instant::now();
        strike(self).with_context(|| what.to_owned())?;
        let struck = begun.elapsed();
        // After this sleep, each partition has a record that was written after the event.
        std::thread::sleep(self.tick * TICKS_AFTER);
        self.wait_flowing().with_context(|| format!("after {what}"))?;
        let flowing = begun.elapsed();
        let after = self.wait_runs().with_context(|| format!("after {what}"))?;
        let stalls = self.stall_monitor.stalls();
        let judged = check_unaffected(&before, &after, &stalls, touched, begun.elapsed());
        let paused = judged.with_context(|| format!("after {what}"))?;
        check_active(self.fleet.any()?, WEST, LINK, TOPIC)?;
        eprintln!(
            "{what}: took {struck:.1?}, everything flowed after {flowing:.1?}; longest pause of a touched \
             partition {:.1?}, of {} others {:.1?}; {} of these moved",
            paused.touched_max, paused.untouched, paused.untouched_max, paused.moved
        );
        self.scenario.note(what);
        Ok(paused)
    }

    /// Like [`event`](Self::event), and also checks that no takeover was unclean.
    pub fn orderly_event(
        &mut self,
        what: &str,
        touched: &[&str],
        strike: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<EventStalls> {
        let before = self.wait_runs().with_context(|| format!("before {what}"))?;
        let paused = self.event(what, touched, strike)?;
        for (partition, is) in self.wait_runs()? {
            let was = before.get(&partition).filter(|was| was.unclean && was.node == is.node);
            ensure!(
                !is.unclean || was.is_some(),
                "{what}: partition {partition} was taken over unclean: {is:?}"
            );
        }
        Ok(paused)
    }

    /// Waits until the mirror has every record that the source has now.
    pub fn wait_flowing(&self) -> Result<()> {
        let wanted = RawReader::new(&self.east.bootstrap())?.ends(TOPIC)?;
        let mut reader = RawReader::new(&self.west.bootstrap())?;
        let deadline = Instant::now() + FLOW_LIMIT;
        loop {
            let found = reader.ends_if_exists(TOPIC)?.unwrap_or_default();
            let reached = |(partition, (_, end)): (&i32, &(i64, i64))| {
                found.get(partition).is_some_and(|(_, found)| found >= end)
            };
            if wanted.iter().all(reached) {
                return Ok(());
            }
            if Instant::now() >= deadline {
                let table = ends_table(&wanted, &found);
                bail!("not mirrored within {FLOW_LIMIT:?}\n{table}\n{:#?}", self.runs());
            }
            std::thread::sleep(POLL);
        }
    }

    /// Waits until all partitions run, and returns their status.
    pub fn wait_runs(&self) -> Result<BTreeMap<u64, PartitionRun>> {
        let mut last = None;
        let runs = poll_until(FLOW_LIMIT, POLL, || match self.runs() {
            Ok(runs) if runs.len() == PARTITIONS as usize && runs.values().all(|r| r.state == "RUNNING") => {
                Some(runs)
            }
            other => {
                last = Some(other);
                None
            }
        });
        runs.with_context(|| format!("not every partition is RUNNING after {FLOW_LIMIT:?}: {last:#?}"))
    }

    /// Waits until every partition's `guarded` equals `wanted`, so that the test covers the intended mode. A partition
    /// is guarded once the destination has shown that it keeps the producer state.
    fn wait_guarded(&self, wanted: bool) -> Result<()> {
        let mut last = BTreeMap::new();
        let found = poll_until(FLOW_LIMIT, POLL, || {
            last = self.wait_runs().ok()?;
            last.values().all(|run| run.guarded == Some(wanted)).then_some(())
        });
        found.with_context(|| format!("guarded isn't {wanted} everywhere: {last:#?}"))
    }

    fn runs(&self) -> Result<BTreeMap<u64, PartitionRun>> {
        let mirror = self.fleet.any()?.mirror_json(WEST, LINK, TOPIC)?;
        let rows = mirror["mirror_lags"].as_array().with_context(|| format!("no partitions in {mirror}"))?;
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let run = |row: &Value| {
            let partition = row["partition"].as_u64().with_context(|| format!("no number in {row}"))?;
            let (node, state, since) = (text(&row["node"]), text(&row["state"]), text(&row["since"]));
            let (guarded, unclean) = (row["guarded"].as_bool(), row["unclean"] == true);
            Ok((partition, PartitionRun { node, state, since, guarded, unclean }))
        };
        rows.iter().map(run).collect()
    }

    /// Checks that the partitions selected by `mine` neither restarted nor stalled.
    pub fn check_uninterrupted(
        &self,
        before: &BTreeMap<u64, PartitionRun>,
        mine: impl Fn(&PartitionRun) -> bool,
    ) -> Result<()> {
        let after = self.runs()?;
        let stalls = self.stall_monitor.stalls();
        let chosen: BTreeMap<u64, PartitionRun> =
            before.iter().filter(|(_, run)| mine(run)).map(|(number, run)| (*number, run.clone())).collect();
        ensure!(!chosen.is_empty(), "no partition to look at in {before:#?}");
        check_unaffected(&chosen, &after, &stalls, &[], Duration::ZERO).map(drop)
    }

    /// Ends the load, waits for the mirror, compares every record of both topics, and stops the fleet.
    pub fn finish(self) -> Result<()> {
        self.compare()?.fleet.shut_down()
    }

    /// Stops everything without comparing the topics.
    pub fn shut_down(self) -> Result<()> {
        let FleetFixture { fleet, stall_monitor: watch, load, ticker, .. } = self;
        drop((watch, ticker));
        load.stop()?;
        fleet.shut_down()
    }

    /// Like [`finish`](Self::finish), but leaves the fleet and the clusters running.
    pub fn compare(self) -> Result<IdleFleetFixture> {
        let FleetFixture {
            scenario, east, west, fleet, stall_monitor: watch, load, ticker, west_gate, ..
        } = self;
        drop(watch);
        let acknowledged = load.stop()?.total() + ticker.stop()?.total();
        let wanted = RawReader::new(&east.bootstrap())?.ends(TOPIC)?;
        let mut reader = RawReader::new(&west.bootstrap())?;
        let caught_up = poll_until(CATCH_UP_LIMIT, POLL, || {
            let found = reader.ends(TOPIC);
            found.map(|found| (found == wanted).then_some(())).transpose()
        });
        caught_up.with_context(|| format!("not caught up after {CATCH_UP_LIMIT:?}"))??;
        wait_no_lag(fleet.any()?, WEST, LINK, TOPIC)?;
        check_active(fleet.any()?, WEST, LINK, TOPIC)?;
        scenario.note("caught up");
        let records = compare_topics(&east, &west, TOPIC)?;
        // A non-idempotent producer may resend records to a slow broker, so the count can be higher but never lower.
        ensure!(records >= acknowledged, "{records} at both ends, {acknowledged} acknowledged");
        Ok(IdleFleetFixture { east, west, west_gate, fleet })
    }
}

/// A fixture whose load has stopped and whose topics were found to be equal.
#[derive(Debug)]
pub struct IdleFleetFixture {
    pub east: KafkaCluster,
    pub west: KafkaCluster,
    pub west_gate: Option<CuttableProxy>,
    pub fleet: Fleet,
}

/// The time for which a moved partition stays on its new node.
const MOVE_COOLDOWN: Duration = Duration::from_secs(60);

/// Checks that each partition that no node in `touched` owned either kept running or had a planned move.
fn check_unaffected(
    before: &BTreeMap<u64, PartitionRun>,
    after: &BTreeMap<u64, PartitionRun>,
    stalls: &BTreeMap<i32, Duration>,
    touched: &[&str],
    lasted: Duration,
) -> Result<EventStalls> {
    let mut paused = EventStalls::default();
    for (partition, was) in before {
        let is = after.get(partition).with_context(|| format!("no partition {partition} any more"))?;
        let number = i32::try_from(*partition).context("a partition's number")?;
        let stall = stalls.get(&number).copied().unwrap_or_default();
        if touched.contains(&was.node.as_str()) || touched.contains(&is.node.as_str()) {
            paused.touched_max = paused.touched_max.max(stall);
            continue;
        }
        if was.node == is.node && lasted < MOVE_COOLDOWN {
            ensure!(was == is, "partition {partition} wasn't touched, but ran as {was:?}, now as {is:?}");
        } else if was != is {
            // The fleet is still rebalancing after an earlier event. During a long event, a partition may even move
            // back.
            paused.moved += 1;
        }
        ensure!(
            stall <= UNAFFECTED_STALL_MAX,
            "partition {partition} ({was:?}, then {is:?}) wasn't touched and stood for {stall:?}"
        );
        paused.untouched += 1;
        paused.untouched_max = paused.untouched_max.max(stall);
    }
    Ok(paused)
}

fn start_clusters(
    scenario: &Scenario,
    setup: FleetSetup,
) -> Result<(KafkaCluster, KafkaCluster, Option<CuttableProxy>)> {
    let east = KafkaCluster::start(KafkaConfig::single("east", scenario.directory()))?;
    let mut west = KafkaConfig::single(WEST, scenario.directory());
    west.brokers = setup.destination_brokers;
    for (key, value) in setup.age.destination_properties() {
        west = west.property(key, value);
    }
    if !setup.gated {
        return Ok((east, KafkaCluster::start(west)?, None));
    }
    ensure!(setup.destination_brokers == 1, "one gate is for one broker");
    let gate = CuttableProxy::open()?;
    let west = west.property("advertised.listeners", &format!("PLAINTEXT://{}", gate.address()));
    let west = KafkaCluster::start(west)?;
    gate.set_target(west.bootstrap().parse().context("the broker's address")?);
    Ok((east, west, Some(gate)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn runs(of: &[(&str, &str)]) -> BTreeMap<u64, PartitionRun> {
        let run = |(node, since): &(&str, &str)| PartitionRun {
            node: (*node).to_owned(),
            state: "RUNNING".to_owned(),
            since: (*since).to_owned(),
            guarded: Some(true),
            unclean: false,
        };
        (0..).zip(of.iter().map(run)).collect()
    }

    #[test]
    fn unaffected_partition_must_not_restart_or_stall() {
        let before = runs(&[("a", "1"), ("b", "1"), ("b", "1")]);
        let none = BTreeMap::new();
        let taken_over = runs(&[("b", "2"), ("b", "1"), ("b", "1")]);
        let paused = check_unaffected(&before, &taken_over, &none, &["a"], Duration::ZERO).unwrap();
        assert_eq!((paused.moved, paused.untouched), (0, 2));
        let moved_too = runs(&[("b", "2"), ("c", "2"), ("b", "1")]);
        assert_eq!(check_unaffected(&before, &moved_too, &none, &["a"], Duration::ZERO).unwrap().moved, 1);
        let again = runs(&[("b", "2"), ("b", "3"), ("b", "1")]);
        assert!(check_unaffected(&before, &again, &none, &["a"], Duration::ZERO).is_err(), "started again");
        let there_and_back = check_unaffected(&before, &again, &none, &["a"], MOVE_COOLDOWN).unwrap();
        assert_eq!(there_and_back.moved, 1);
        let stalls = |partition| BTreeMap::from([(partition, UNAFFECTED_STALL_MAX * 2)]);
        assert_eq!(
            check_unaffected(&before, &taken_over, &stalls(0), &["a"], Duration::ZERO).unwrap().touched_max,
            UNAFFECTED_STALL_MAX * 2
        );
        assert!(
            check_unaffected(&before, &taken_over, &stalls(1), &["a"], Duration::ZERO).is_err(),
            "stood still"
        );
        assert!(
            check_unaffected(&before, &runs(&[("b", "2")]), &none, &["a"], Duration::ZERO).is_err(),
            "partitions are missing"
        );
    }
}
