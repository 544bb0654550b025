//! Tests gap filling on three brokers while nodes and brokers are killed or frozen in turn. The faults hit an
//! owner with markers in flight, a partition leader that accepted them, or a follower that delays them. The
//! mirror must stay exact.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rand::RngExt;
use rand::seq::SliceRandom;
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::load::create_topic;
use tests::load::transactions::{TransactionalLoad, TransactionsConfig, wait_ended};
use tests::lockstep::fleet::Fleet;
use tests::lockstep::link_fixture::{LINK, WEST, sides};
use tests::lockstep::mirror::{describe, mirrored, wait_caught_up};
use tests::poll_until;
use tests::support::scenario::{self, Scenario};
use tests::verify::compare;
use tests::verify::image::{check_exact, compare_images};
use tests::verify::settled::check_active;
use tests::verify::wire::RawReader;

const TOPIC: &str = "ledger";
const PARTITIONS: i32 = 3;
const NODES: usize = 3;
const BROKERS: u16 = 3;
const PRODUCERS: u32 = 4;
const TRANSACTIONS_PER_SECOND: u32 = 12;

#[derive(Clone, Copy, Debug)]
enum Fault {
    NodeKilled,
    /// Freezes a node beyond its lease. Another owner continues the fill, and the node resumes with unsent markers.
    NodeHangs,
    BrokerKilled,
    /// Freezes a broker, so that markers are appended without being replicated or get no response.
    BrokerHangs,
}

const FAULTS: [Fault; 4] = [Fault::NodeKilled, Fault::NodeHangs, Fault::BrokerKilled, Fault::BrokerHangs];

/// The number of faults in a short run. Their order is random.
const IN_A_SHORT_RUN: usize = 2;
const IN_A_LONG_RUN: usize = 20;

const DOWN_MS: std::ops::RangeInclusive<u64> = 500..=3_000;
const HANGS_MS: std::ops::RangeInclusive<u64> = 5_000..=20_000;
/// The number of offsets by which the mirror must advance between two faults.
const PROGRESS_OFFSETS: i64 = 200;
/// Gap filling waits 26 s after an unclean takeover, and a killed broker can be missing for as long.
const PROGRESS_LIMIT: Duration = Duration::from_secs(120);
const CATCH_UP_LIMIT: Duration = Duration::from_secs(240);
const POLL: Duration = Duration::from_millis(200);

#[test]
fn gaps_are_exact_through_node_and_broker_faults() {
    Scenario::share("fleet-gaps", |scenario| {
        scenario.sampled_versions(|version, parent| fill_with_faults(scenario, version, parent))
    });
}

fn fill_with_faults(scenario: &Scenario, version: &str, parent: &Path) -> Result<()> {
    let mut rng = scenario.rng();
    let east = KafkaCluster::start(KafkaConfig::single("east", parent).version(version))?;
    let mut west = KafkaConfig::single(WEST, parent).version(version);
    west.brokers = BROKERS;
    let mut west = KafkaCluster::start(west)?;
    create_topic(&east.bootstrap(), TOPIC, PARTITIONS, &[])?;
    let mut fleet = Fleet::bootstrap(parent, NODES, false)?;
    for cluster in [&east, &west] {
        let bootstrap = cluster.bootstrap();
        fleet.any()?.cli(&["cluster", "create", cluster.name(), "--bootstrap-server", &bootstrap])?;
    }
    fleet.any()?.cli(&["link", "create", LINK, "--source", east.name(), "--destination", WEST])?;
    fleet.any()?.cli(&["mirror", "create", TOPIC, "--link", LINK])?;
    let load = TransactionalLoad::start(&TransactionsConfig {
        bootstrap: east.bootstrap(),
        topic: TOPIC.to_owned(),
        partitions: PARTITIONS,
        producers: PRODUCERS,
        transactions_per_second: TRANSACTIONS_PER_SECOND,
        seed: scenario.seed(),
    })?;
    wait_for_progress(&fleet, &west).context("before the first fault")?;

    let mut faults = FAULTS.to_vec();
    faults.shuffle(&mut rng);
    let count = if scenario::all_variants() { IN_A_LONG_RUN } else { IN_A_SHORT_RUN };
    for fault in faults.into_iter().cycle().take(count) {
        let names = fleet.names();
        let (node, broker) = (&names[rng.random_range(0..names.len())], rng.random_range(1..=BROKERS));
        let down = Duration::from_millis(rng.random_range(DOWN_MS));
        let hangs = Duration::from_millis(rng.random_range(HANGS_MS));
        match fault {
            Fault::NodeKilled => {
                fleet.kill(node)?;
                std::thread::sleep(down);
                fleet.restart(node)?;
            }
            Fault::NodeHangs => {
                fleet.pause(node)?;
                std::thread::sleep(hangs);
                fleet.resume(node)?;
            }
            Fault::BrokerKilled => {
                west.kill(broker)?;
                std::thread::sleep(down);
                west.restart(broker)?;
            }
            Fault::BrokerHangs => {
                west.pause(broker)?;
                std::thread::sleep(hangs);
                west.resume(broker)?;
            }
        }
        scenario.note(&format!("{fault:?} ({node}, broker {broker}, {down:?}, {hangs:?}) is over"));
        wait_for_progress(&fleet, &west).with_context(|| format!("after {fault:?}"))?;
    }

    let written = load.stop()?;
    wait_ended(&east.bootstrap(), TOPIC)?;
    fleet.wait_stable()?;
    let name = fleet.names().remove(0);
    let node = fleet.node(&name)?;
    wait_caught_up(node, &east, &west, (LINK, TOPIC), CATCH_UP_LIMIT)?;
    check_active(node, WEST, LINK, TOPIC)?;
    let (source, mirror) = sides(&east, &west, TOPIC);
    let raw = compare_images(&source, &mirror, check_exact)?;
    let seen = compare::records(&source, &mirror)?;
    eprintln!("{written:?}; equal: raw {raw:?}, to a consumer {seen:?}");
    ensure!(raw.mirror_markers > 0 && seen.records == written.committed_records, "{raw:?}, {seen:?}");
    fleet.shut_down()
}

fn wait_for_progress(fleet: &Fleet, west: &KafkaCluster) -> Result<()> {
    let now = || mirrored(&mut RawReader::new(&west.bootstrap())?, TOPIC);
    let before = poll_until(PROGRESS_LIMIT, POLL, || now().ok()).context("the destination doesn't answer")?;
    let goes_on =
        poll_until(PROGRESS_LIMIT, POLL, || now().ok().filter(|end| *end >= before + PROGRESS_OFFSETS));
    if goes_on.is_none() {
        bail!("stands at {before} offsets: {}", describe(fleet.any()?, LINK, TOPIC));
    }
    Ok(())
}
