//! The soak of `cargo xtask nightly`. Three nodes mirror live load while topics and groups come and go, nodes are
//! killed, and one node's disk fills up. The mirrors must end exact, and a node that is never restarted must not grow.

mod disk;
mod usage;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rand::Rng;
use rand::rngs::StdRng;
use serde_json::json;
use tests::kafka::artifacts::KAFKA_DEFAULT;
use tests::kafka::client::delete_topic;
use tests::kafka::groups::{self, commit_offsets, committed_offsets};
use tests::load::transactions::{TransactionalLoad, TransactionsConfig, wait_ended};
use tests::load::{Load, LoadConfig, create_topic};
use tests::lockstep::cleaner_fixture::{CleanerFixture, LIMIT};
use tests::lockstep::fault_setup::FRESH;
use tests::lockstep::link_fixture::{LINK, WEST};
use tests::support::scenario::{self, Scenario};
use tests::verify::compare;
use tests::wait_until;

use self::disk::SmallDisk;

/// The first node is only frozen, because a restart would hide a leak.
const NODES: [&str; 3] = ["node-1", "node-2", "node-3"];
const MEASURED: &str = NODES[0];
const ON_SMALL_DISK: &str = NODES[2];
const PLAIN: &str = "orders";
const TRANSACTIONAL: &str = "payments";
const PARTITIONS: i32 = 6;
/// A Raft log has its full size after this many entries.
const LOG_ENTRIES_MAX: u32 = 6_000;
/// With this many more entries in each round, the nodes take several snapshots.
const ENTRIES_PER_ROUND: u32 = 300;

#[test]
fn mirrors_stay_exact_and_a_node_stays_level() {
    Scenario::share("soak", |scenario| {
        let duration = scenario::soak_duration()?;
        let mut fixture =
            CleanerFixture::start(scenario, KAFKA_DEFAULT, scenario.directory(), NODES.len(), &[])?;
        fixture.fleet.stop(ON_SMALL_DISK)?;
        let disk = SmallDisk::replace(fixture.fleet.node(ON_SMALL_DISK)?.data())?;
        fixture.fleet.restart(ON_SMALL_DISK)?;
        let configs = "--config=gap.fill=first-copy,gap.fill.markers.max=100,failover.consistency=ordered";
        fixture.fleet.any()?.cli(&[
            "link",
            "update",
            LINK,
            "--topics=*",
            "--exclude-topics=table-*",
            "--groups=*",
            configs,
        ])?;
        let (east, seed) = (fixture.east.bootstrap(), scenario.seed());
        for topic in [PLAIN, TRANSACTIONAL] {
            create_topic(&east, topic, PARTITIONS, &[])?;
            fixture.wait_state(topic, "ACTIVE")?;
        }
        let plain = Load::start(&LoadConfig::fresh(&east, PLAIN, PARTITIONS, 100, seed))?;
        let transactions = TransactionalLoad::start(&TransactionsConfig {
            bootstrap: east.clone(),
            topic: TRANSACTIONAL.into(),
            partitions: PARTITIONS,
            producers: 2,
            transactions_per_second: 2,
            seed,
        })?;

        let (began, mut rng, mut samples) = (Instant::now(), scenario.rng(), Vec::new());
        // A store that has reached its full size reuses its pages, and would not notice a full disk.
        fill_disk(&mut fixture, &disk).context("the full disk")?;
        scenario.note("the node with the full disk is back");
        while began.elapsed() < duration {
            let number = samples.len();
            round(&mut fixture, number, &mut rng).with_context(|| format!("round {number}"))?;
            samples.push(usage::sample(fixture.fleet.node(MEASURED)?)?);
            scenario.note(&format!("round {number} ends with the usage {:?}", samples[number]));
        }

        eprintln!("{} records, {:?}", plain.stop()?.total(), transactions.stop()?);
        wait_ended(&east, TRANSACTIONAL)?;
        [PLAIN, TRANSACTIONAL].iter().try_for_each(|topic| fixture.check_exact(topic))?;
        let (source, mirror) = fixture.sides(PLAIN);
        compare::raw_batches(&source, &mirror)?;
        usage::check_level(&samples)?;
        fixture.fleet.shut_down()
    });
}

/// The node must stop and say why. It returns after the others have dropped the log entries that it lacks.
fn fill_disk(fixture: &mut CleanerFixture, disk: &SmallDisk) -> Result<()> {
    disk.fill()?;
    grow_raft_log(fixture, LOG_ENTRIES_MAX)?;
    let node = fixture.fleet.node(ON_SMALL_DISK)?;
    ensure!(
        !node.wait_for_exit(LIMIT)?.success() && node.log_text()?.contains("no space left"),
        "the node hides its full disk"
    );
    let written = fixture.ends(PLAIN)?.0;
    fixture.wait(PLAIN, "the other nodes", || Ok(fixture.ends(PLAIN)?.1 > written))?;
    disk.free()?;
    fixture.fleet.restart(ON_SMALL_DISK)
}

/// Creates two topics and a group, strikes a node while they are copied, checks them and deletes them.
fn round(fixture: &mut CleanerFixture, number: usize, rng: &mut StdRng) -> Result<()> {
    let (east, west) = (fixture.east.bootstrap(), fixture.west.bootstrap());
    let [table, events, group] = ["table", "events", "group"].map(|name| format!("{name}-{number}"));
    fixture.changelog(&table, 3, FRESH)?.write_history(600)?;
    create_topic(&east, &events, 3, &[])?;
    let load = Load::start(&LoadConfig::fresh(&east, &events, 3, 200, rng.random()))?;
    commit_offsets(&east, &group, &table, &[(0, 300)])?;
    fixture.mirror("create", &table, &[])?;
    strike(fixture, rng)?;
    load.stop()?;
    grow_raft_log(fixture, ENTRIES_PER_ROUND)?;
    fixture.wait(&table, "the group's offset", || {
        Ok(committed_offsets(&west, &group, &table, 1)?.get(&0) == Some(&300))
    })?;
    for topic in [&table, &events] {
        fixture.check_exact(topic)?;
    }
    groups::delete(&east, &group)?;
    for topic in [&table, &events] {
        fixture.mirror("delete", topic, &["--delete-topic", "--yes"])?;
        delete_topic(&east, topic)?;
    }
    Ok(())
}

fn strike(fixture: &mut CleanerFixture, rng: &mut StdRng) -> Result<()> {
    let (fleet, name) = (&mut fixture.fleet, NODES[rng.random_range(0..NODES.len())]);
    let mut pause = || std::thread::sleep(Duration::from_millis(rng.random_range(0..6_000)));
    pause();
    eprintln!("striking {name}");
    if name == MEASURED { fleet.pause(name) } else { fleet.kill(name) }?;
    pause();
    if name == MEASURED { fleet.resume(name) } else { fleet.restart(name) }?;
    fleet.wait_settled(NODES.len()).map(drop)
}

/// Changes a config that restarts nothing. A change may meet an election, so it is retried.
fn grow_raft_log(fixture: &mut CleanerFixture, entries: u32) -> Result<()> {
    let url = format!(
        "{}/kafka/v3/clusters/{WEST}/links/{LINK}/configs:alter",
        fixture.fleet.node(MEASURED)?.url()
    );
    let agent = ureq::Agent::config_builder().proxy(None).timeout_global(Some(LIMIT)).build().new_agent();
    (0..entries).try_for_each(|entry| {
        let body =
            json!({ "data": [{ "name": "gap.fill.markers.max", "value": (101 + entry % 2).to_string() }] });
        wait_until("the config is changed", LIMIT, || {
            Ok(agent.put(&url).send_json(&body)?.body_mut().read_to_vec()?)
        })
        .map(drop)
    })
}
