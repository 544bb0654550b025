//! The soak of `cargo xtask nightly`. Three nodes protect the company under additional load, while nodes are killed and
//! one node's disk fills up. The mirrors must stay exact, and a node that is never restarted must not grow.

mod disk;
mod usage;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::json;
use tests::load::transactions::{TransactionalLoad, TransactionsConfig, wait_ended};
use tests::load::{Load, LoadConfig, create_topic};
use tests::lockstep::fleet::Fleet;
use tests::support::scenario::{self, Scenario};
use tests::verify::compare::{self, Side};
use tests::wait_until;

use self::disk::SmallDisk;
use crate::fleet::company::script::{Generator, Past, Step};
use crate::fleet::company::{Company, LIMIT};

/// The first node is only frozen, because a restart would hide a leak.
const NODES: [&str; 3] = ["node-1", "node-2", "node-3"];
const MEASURED: &str = NODES[0];
const ON_SMALL_DISK: &str = NODES[2];
const PLAIN: &str = "clicks";
const TRANSACTIONAL: &str = "payments";
const PARTITIONS: i32 = 6;
/// A Raft log has its full size after this many entries.
const LOG_ENTRIES_MAX: u32 = 6_000;
/// With this many more entries in each round, the nodes take several snapshots.
const ENTRIES_PER_ROUND: u32 = 300;
const EVENTS_PER_ROUND: usize = 3;

#[test]
fn mirrors_stay_exact_and_a_node_stays_level() {
    Scenario::share("soak", |scenario| {
        let duration = scenario::soak_duration()?;
        let seed = scenario.seed();
        let mut generator = Generator::new(seed);
        let past = Past { brokers: 1, wants_consistent_cuts: false, third: None, ..generator.past.clone() };
        let mut company = Company::start(scenario, past, NODES.len())?;
        company.fleet.stop(ON_SMALL_DISK)?;
        let disk = SmallDisk::replace(company.fleet.node(ON_SMALL_DISK)?.data())?;
        company.fleet.restart(ON_SMALL_DISK)?;
        let east = company.active().bootstrap();
        for topic in [PLAIN, TRANSACTIONAL] {
            create_topic(&east, topic, PARTITIONS, &[])?;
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

        let began = Instant::now();
        let mut rng = scenario.rng();
        let mut samples = Vec::new();
        // A store that has reached its full size reuses its pages, and would not notice a full disk.
        fill_disk(&mut company, &disk).context("the full disk")?;
        scenario.note("the node with the full disk is back");
        while began.elapsed() < duration {
            let number = samples.len();
            let events = generator.events(EVENTS_PER_ROUND);
            round(&mut company, events, &mut rng).with_context(|| format!("round {number}"))?;
            samples.push(usage::sample(company.fleet.node(MEASURED)?)?);
            scenario.note(&format!("round {number} ends with the usage {:?}", samples[number]));
        }

        eprintln!("{} records, {:?}", plain.stop()?.total(), transactions.stop()?);
        wait_ended(&east, TRANSACTIONAL)?;
        company.finish()?;
        check_load(&company)?;
        usage::check_level(&samples)?;
        company.fleet.shut_down()
    });
}

/// Compares the topics of the additional load, which the company's judge does not read.
fn check_load(company: &Company) -> Result<()> {
    let sides = |topic: &str| {
        [company.active(), company.standby()].map(|site| Side {
            name: site.name,
            bootstrap: site.bootstrap(),
            topic: topic.into(),
        })
    };
    for [source, mirror] in [PLAIN, TRANSACTIONAL].map(sides) {
        wait_until("the mirror is exact", LIMIT, || compare::records(&source, &mirror))?;
    }
    let [source, mirror] = sides(PLAIN);
    compare::raw_batches(&source, &mirror).map(drop)
}

/// The node must stop and say why. It returns after the others have dropped the log entries that it lacks.
fn fill_disk(company: &mut Company, disk: &SmallDisk) -> Result<()> {
    disk.fill()?;
    grow_raft_log(&mut company.fleet, LOG_ENTRIES_MAX)?;
    let node = company.fleet.node(ON_SMALL_DISK)?;
    ensure!(
        !node.wait_for_exit(LIMIT)?.success() && node.log_text()?.contains("no space left"),
        "the node hides its full disk"
    );
    company.perform(Step::Work)?;
    company.perform(Step::Check)?;
    disk.free()?;
    company.fleet.restart(ON_SMALL_DISK)
}

/// Plays the events, strikes a node while Lockstep follows them, and checks the standby.
fn round(company: &mut Company, events: Vec<Step>, rng: &mut StdRng) -> Result<()> {
    for step in events {
        // The measured node must keep running, and the additional load expects brokers that respond.
        let is_fault = matches!(step, Step::KillNode | Step::RestartBroker(_) | Step::StallBroker { .. });
        if company.applies(step) && !is_fault {
            eprintln!("{step:?}");
            company.perform(step)?;
        }
    }
    strike(&mut company.fleet, rng)?;
    grow_raft_log(&mut company.fleet, ENTRIES_PER_ROUND)?;
    company.perform(Step::Check)
}

fn strike(fleet: &mut Fleet, rng: &mut StdRng) -> Result<()> {
    let name = NODES[rng.random_range(0..NODES.len())];
    let mut pause = || std::thread::sleep(Duration::from_millis(rng.random_range(0..6_000)));
    pause();
    eprintln!("striking {name}");
    if name == MEASURED { fleet.pause(name) } else { fleet.kill(name) }?;
    pause();
    if name == MEASURED { fleet.resume(name) } else { fleet.restart(name) }?;
    fleet.wait_settled(NODES.len()).map(drop)
}

/// Changes a config that restarts nothing. A change may meet an election, so it is retried.
fn grow_raft_log(fleet: &mut Fleet, entries: u32) -> Result<()> {
    let url = format!("{}/kafka/v3/clusters/west/links/east-west/configs:alter", fleet.node(MEASURED)?.url());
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
