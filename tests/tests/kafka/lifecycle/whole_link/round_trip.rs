//! Protects a cluster, loses it under load, fails over, fails back and brings the clients home, twice in a row. The
//! link's manager or the Raft leader is killed in each step. Lockstep is no super user, so a write block that
//! is left behind stops it too.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use tests::kafka::acls::{self, Acls};
use tests::kafka::client::{delete_topic, write_keyed};
use tests::kafka::groups::{CommittedOffsets, commit_offsets, committed_offsets};
use tests::kafka::secured::SecuredKafka;
use tests::load::create_topic;
use tests::lockstep::rounds::{Task, wait_rounds_on_all};
use tests::support::scenario::Scenario;
use tests::verify::image::{check_same_log, read_both};
use tests::wait_until;

use super::fixture::{
    BACK, FORWARD, Fixture, LIMIT, LOCKSTEP_ACLS, Link, PARTITIONS, block, check_acls, check_outcome, read,
    side, text, wait_acls, write_access,
};
use super::producer::{Load, Records, check_denied, write};

const NODES: usize = 3;
/// This topic is under load when east is lost, and must be restored. The others can be reversed.
const ORDERS: &str = "orders";
const GROUP: &str = "billing";
/// This group commits only before the first trip.
const IDLE_GROUP: &str = "reports";
const FAILBACK: [&str; 3] = ["link", "failback", FORWARD.name];

const WRITES_PAYMENTS: &str = "ALLOW User:alice WRITE TOPIC PREFIXED pay *";

struct Trip {
    is_first: bool,
    /// The topic that is created in east before the disaster.
    home_topic: &'static str,
    /// The topic that is created in west after the failover.
    away_topic: &'static str,
}

const TRIPS: [Trip; 2] = [
    Trip { is_first: true, home_topic: "payments", away_topic: "refunds" },
    Trip { is_first: false, home_topic: "payouts", away_topic: "returns" },
];

type Step = fn(&mut Journey, &Trip) -> Result<()>;

const STEPS: [(&str, Step); 7] = [
    ("protect", Journey::protect),
    ("fail over", Journey::fail_over),
    ("work in west", Journey::work_in_west),
    ("refuse unsafe failbacks", Journey::refuse_failbacks),
    ("fail back", Journey::failback),
    ("go home", Journey::go_home),
    ("work in east", Journey::work_in_east),
];

#[test]
fn a_cluster_fails_over_and_returns_twice_while_nodes_are_killed() {
    Scenario::share("round-trip", |scenario| {
        let mut journey = Journey::start(scenario.directory())?;
        for (number, trip) in (1..).zip(&TRIPS) {
            for (name, step) in STEPS {
                step(&mut journey, trip).with_context(|| format!("trip {number}: {name}"))?;
                scenario.note(&format!("trip {number}: {name}"));
            }
        }
        Ok(())
    });
}

/// What the applications have done, and so what both clusters must hold.
#[derive(Default)]
struct Expected {
    records: BTreeMap<&'static str, Records>,
    /// The committed offsets by group and topic.
    positions: BTreeMap<(&'static str, &'static str), CommittedOffsets>,
    acls: Acls,
}

impl Expected {
    fn topics(&self) -> Vec<&'static str> {
        self.records.keys().copied().collect()
    }

    fn create_topic(&mut self, kafka: &SecuredKafka, topic: &'static str) -> Result<()> {
        self.records.insert(topic, Records::new());
        create_topic(&kafka.cluster.bootstrap(), topic, PARTITIONS, &[])
    }

    /// Writes to every topic, and commits the offsets of the last records.
    fn work(&mut self, kafka: &SecuredKafka, group: &'static str) -> Result<()> {
        for (topic, records) in &mut self.records {
            let written = write(kafka, topic)?;
            let last: CommittedOffsets = written.keys().copied().collect();
            commit_offsets(&kafka.cluster.bootstrap(), group, topic, &Vec::from_iter(last.clone()))?;
            self.positions.insert((group, topic), last);
            records.extend(written);
        }
        Ok(())
    }

    fn grant(&mut self, kafka: &SecuredKafka, acl: &str) -> Result<()> {
        self.acls.insert(acl.to_owned());
        acls::create(&kafka.cluster.bootstrap(), &[acl])
    }

    fn revoke(&mut self, kafka: &SecuredKafka, acl: &str) -> Result<()> {
        self.acls.remove(acl);
        acls::delete(&kafka.cluster.bootstrap(), &[acl])
    }

    /// Checks the records, the committed offsets and the read access in one cluster.
    fn check(&self, kafka: &SecuredKafka) -> Result<()> {
        let name = kafka.cluster.name();
        for (topic, wanted) in &self.records {
            let found = read(kafka, topic)?;
            let wrong = wanted.keys().chain(found.keys()).find(|at| wanted.get(at) != found.get(at));
            ensure!(wrong.is_none(), "{topic} in {name} differs at the partition and offset {wrong:?}");
        }
        check_acls(kafka, "READ", &self.acls.iter().filter(|acl| acl.contains("READ")).cloned().collect())?;
        for ((group, topic), wanted) in &self.positions {
            let found = committed_offsets(&kafka.cluster.bootstrap(), group, topic, PARTITIONS)?;
            ensure!(found == *wanted, "{group} is at {found:?} of {topic} in {name}, not at {wanted:?}");
        }
        Ok(())
    }
}

fn read_access(user: &str, topic: &str) -> String {
    format!("ALLOW User:{user} READ TOPIC LITERAL {topic} *")
}

struct Journey {
    fixture: Fixture,
    expected: Expected,
}

impl Journey {
    fn start(directory: &Path) -> Result<Self> {
        let (fixture, mut expected) = (Fixture::start(directory, NODES, false)?, Expected::default());
        for kafka in [&fixture.east, &fixture.west] {
            LOCKSTEP_ACLS.iter().try_for_each(|acl| expected.grant(kafka, acl))?;
            fixture.register_with_login(kafka)?;
        }
        for acl in [&write_access(ORDERS), WRITES_PAYMENTS, "ALLOW User:carl READ GROUP LITERAL billing *"] {
            expected.grant(&fixture.east, acl)?;
        }
        expected.create_topic(&fixture.east, ORDERS)?;
        expected.work(&fixture.east, GROUP)?;
        expected.work(&fixture.east, IDLE_GROUP)?;
        Ok(Self { fixture, expected })
    }

    fn protect(&mut self, trip: &Trip) -> Result<()> {
        let Self { fixture, expected } = self;
        let leader = fixture.fleet.raft_leader()?;
        for user in ["kept", "revoked"] {
            expected.grant(&fixture.east, &read_access(user, trip.home_topic))?;
        }
        expected.create_topic(&fixture.east, trip.home_topic)?;
        if trip.is_first {
            fixture.create_link()?;
        }
        fixture.fleet.kill(&leader)?;
        expected.work(&fixture.east, GROUP)?;
        self.wait_in_step(FORWARD)?;
        self.restart(&leader)
    }

    fn fail_over(&mut self, _: &Trip) -> Result<()> {
        let load = Load::start(&self.fixture.east, ORDERS)?;
        let before = self.expected.records[ORDERS].len();
        wait_until("the load reaches west", LIMIT, || {
            ensure!(read(&self.fixture.west, ORDERS)?.len() > before + 50, "west has too few records");
            Ok(())
        })?;
        self.fixture.east.cluster.kill(1)?;
        load.abandon()?;
        // The failback's subject is what a forgotten application writes in east, so east must stay open when it returns.
        let command = ["link", "failover", FORWARD.name, "--block-writes=false"];
        let row = self.operate(FORWARD, &command, |_| Ok(()))?;
        check_outcome(&row, "STOPPED", &self.expected.topics())?;
        let repeated = self.fixture.json(&[&command[..], &["--yes", "--wait"]].concat())?;
        ensure!(
            repeated["operation"] == row["operation"],
            "the repetition is another operation: {repeated:#}"
        );
        let text =
            self.fixture.fleet.any()?.cli_output(&[&command[..], &["--yes", "--wait"]].concat())?.stderr;
        // The killed node makes a fence necessary, which is a real exception.
        let lines = text.lines().filter(|line| !line.contains("empty offset")).count();
        ensure!(
            lines <= 6 && text.contains("writable on 'west'") && text.contains(" ago, with a lag of"),
            "{text}"
        );

        // West must have the start of each of east's logs, without a hole.
        let Self { fixture, expected } = self;
        fixture.east.cluster.restart(1)?;
        let ends: BTreeMap<i32, i64> = read(&fixture.west, ORDERS)?.into_keys().collect();
        let mut kept = wait_until("east serves its records", LIMIT, || read(&fixture.east, ORDERS))?;
        kept.retain(|(partition, offset), _| Some(offset) <= ends.get(partition));
        expected.records.entry(ORDERS).or_default().extend(kept);
        expected.check(&fixture.west)
    }

    fn work_in_west(&mut self, trip: &Trip) -> Result<()> {
        let Self { fixture, expected } = self;
        let topic = trip.away_topic;
        for acl in [write_access(topic), read_access("kept", topic), read_access("revoked", topic)] {
            expected.grant(&fixture.west, &acl)?;
        }
        expected.grant(&fixture.west, &read_access("added", trip.home_topic))?;
        expected.create_topic(&fixture.west, topic)?;
        let leader = fixture.fleet.raft_leader()?;
        fixture.fleet.kill(&leader)?;
        expected.work(&fixture.west, GROUP)?;

        // An application that nobody moved writes and commits in east, beyond the group's offsets in west.
        let load = Load::start(&fixture.east, ORDERS)?;
        fixture.wait_active_at_source(ORDERS)?;
        let last: CommittedOffsets = load.finish()?.acknowledged.into_keys().collect();
        commit_offsets(&fixture.east.cluster.bootstrap(), GROUP, ORDERS, &Vec::from_iter(last))?;
        self.restart(&leader)
    }

    fn refuse_failbacks(&mut self, trip: &Trip) -> Result<()> {
        let (fixture, east) = (&self.fixture, self.fixture.east.cluster.bootstrap());
        let with = |flags: &[&'static str]| [&FAILBACK, flags].concat();
        let before = read(&fixture.east, ORDERS)?;
        create_topic(&east, trip.away_topic, PARTITIONS, &[])?;
        write_keyed(&east, trip.away_topic, 0, 1)?;
        check_outcome(&fixture.json(&with(&["--dry-run"]))?, "CONFLICT", &[trip.away_topic])?;
        fixture.check_refused(&with(&["--discard", "--yes"]), &[trip.away_topic])?;
        ensure!(read(&fixture.east, trip.away_topic)?.len() == 1, "the unrelated topic was changed");
        delete_topic(&east, trip.away_topic)?;
        fixture.check_refused(&with(&["--yes"]), &["--export", "--discard"])?;
        ensure!(read(&fixture.east, ORDERS)? == before, "a refused failback deleted records");
        let mut stopped = self.expected.topics();
        stopped.retain(|topic| *topic != trip.away_topic);
        fixture.check_mirrors(FORWARD, &stopped, "STOPPED")
    }

    fn failback(&mut self, trip: &Trip) -> Result<()> {
        let mut lost = read(&self.fixture.east, ORDERS)?;
        lost.retain(|at, value| self.expected.records[ORDERS].get(at) != Some(value));
        let plan = self.fixture.json(&[&FAILBACK[..], &["--dry-run"]].concat())?;
        ensure!(
            plan["source_cluster"] == "east" && plan["deletions"][0]["offsets"] == lost.len(),
            "only east has {} records: {plan:#}",
            lost.len()
        );
        let export = self.fixture.directory.join("export");
        let flag = if trip.is_first { format!("--export={}", export.display()) } else { "--discard".into() };
        let load = Load::start(&self.fixture.west, ORDERS)?;
        let row = self.operate(FORWARD, &[&FAILBACK[..], &[&flag]].concat(), |_| Ok(()))?;
        let deliveries = load.finish()?;
        ensure!(!deliveries.has_denial(), "the failback interrupted a producer in west");
        self.expected.records.entry(ORDERS).or_default().extend(deliveries.acknowledged);
        if trip.is_first {
            ensure!(read_export(&export)? == lost, "the export differs from the records that only east had");
        }
        let mut reversed = self.expected.topics();
        reversed.retain(|topic| ![ORDERS, trip.away_topic].contains(topic));
        check_outcome(&row, "REVERSED", &reversed)?;
        check_outcome(&row, "RESTORED", &[ORDERS])?;
        check_outcome(&row, "MIRRORED", &[trip.away_topic])?;
        self.wait_in_step(BACK)
    }

    fn go_home(&mut self, trip: &Trip) -> Result<()> {
        self.expected.revoke(&self.fixture.west, &read_access("revoked", trip.away_topic))?;
        self.expected.work(&self.fixture.west, GROUP)?;
        let topics = self.expected.topics();
        let load = Load::start(&self.fixture.west, ORDERS)?;
        let command = ["link", "promote", BACK.name, "--reverse", "--block-writes"];
        // A slow node leaves the lag of its partitions unknown, and Lockstep then refuses the block.
        wait_until("the promotion can start", LIMIT, || {
            self.fixture.cli(&[&command[..], &["--dry-run"]].concat())
        })?;
        let mut forgotten = None;
        let row = self.operate(BACK, &command, |journey| {
            let Self { fixture, expected } = journey;
            wait_acls(&fixture.west, "DENY", &topics.iter().copied().map(block).collect())?;
            check_denied(&fixture.west, ORDERS)?;
            expected.records.entry(ORDERS).or_default().extend(load.finish()?.acknowledged);
            forgotten = Some(Load::start(&fixture.west, ORDERS)?);
            // The first trip loses its node while the promotion waits, and the second one between stop and reversal.
            wait_until("a mirror has stopped", LIMIT, || {
                let waits = fixture.check_mirrors(BACK, &topics, "PENDING_STOPPED").is_ok();
                ensure!(trip.is_first || !waits, "all mirrors are PENDING_STOPPED");
                Ok(())
            })
        })?;
        let written = forgotten.context("the forgotten producer has not started")?.finish()?.acknowledged;
        ensure!(written.is_empty(), "west took {} records of a forgotten producer", written.len());
        check_outcome(&row, "REVERSED", &topics)?;
        // The clients may start in east at once, so this check does not wait.
        self.expected.check(&self.fixture.east)?;
        check_acls(&self.fixture.east, "", &self.expected.acls)
    }

    fn work_in_east(&mut self, trip: &Trip) -> Result<()> {
        self.expected.revoke(&self.fixture.east, &read_access("revoked", trip.home_topic))?;
        self.expected.work(&self.fixture.east, GROUP)?;
        self.wait_in_step(FORWARD)?;
        let Self { fixture, expected } = self;
        wait_rounds_on_all(fixture.fleet.running(), &[FORWARD.name, BACK.name], Task::Acls, 3)?;
        check_acls(&fixture.east, "", &expected.acls)?;
        // West keeps only the write access that was granted there.
        let withheld = BTreeSet::from([write_access(ORDERS), WRITES_PAYMENTS.to_owned()]);
        let mut in_west = &expected.acls - &withheld;
        in_west.extend(withheld.iter().map(|acl| acl.replace("WRITE", "DESCRIBE")));
        wait_acls(&fixture.west, "ALLOW", &in_west)?;
        check_acls(&fixture.west, "DENY User:*", &Acls::new())?;
        check_denied(&fixture.west, trip.away_topic)?;
        check_denied(&fixture.west, ORDERS)?;
        wait_until("the link protects east again", LIMIT, || {
            let link = fixture.link(FORWARD)?;
            ensure!(
                link["protection"]["level"] == "PROTECTED" && link["auto_create_ended"] != true,
                "{link:#}"
            );
            Ok(())
        })
    }

    /// Starts an operation, and kills the link's manager when `before_kill` returns. The other nodes must finish the
    /// operation without a further command.
    fn operate(
        &mut self,
        link: Link,
        command: &[&str],
        before_kill: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<Value> {
        let manager = self.fixture.fleet.any()?.manager(link.destination, link.name)?;
        let started = self.fixture.json(&[command, &["--yes", "--wait=false"]].concat())?;
        ensure!(started["operation"]["state"] == "RUNNING", "the operation does not run: {started:#}");
        before_kill(self)?;
        self.fixture.fleet.kill(&manager)?;
        let progress =
            self.fixture.operation(link).map(|row| format!("{} {}", row["operation"], row["total"]));
        eprintln!("killed {manager} during {progress:?}");
        let row = self.fixture.wait_ended(link, "DONE")?;
        ensure!(
            row["operation"]["number"] == started["operation"]["number"],
            "another operation ran: {row:#}"
        );
        self.restart(&manager)?;
        Ok(row)
    }

    fn restart(&mut self, node: &str) -> Result<()> {
        self.fixture.fleet.restart(node)?;
        self.fixture.fleet.wait_settled(NODES).map(drop)
    }

    /// Waits until `link` mirrors every topic, and both clusters hold what the applications expect.
    fn wait_in_step(&self, link: Link) -> Result<()> {
        let (Fixture { east, west, .. }, topics) = (&self.fixture, self.expected.topics());
        self.fixture.wait_active(link, &topics)?;
        wait_until("both clusters are in step", LIMIT, || {
            for topic in &topics {
                let logs = read_both(&side(east, topic), &side(west, topic))?;
                logs.iter().try_for_each(|(east, west)| check_same_log(east, west)).context(*topic)?;
            }
            [east, west].into_iter().try_for_each(|kafka| self.expected.check(kafka))
        })
    }
}

fn read_export(directory: &Path) -> Result<Records> {
    let mut records = Records::new();
    for line in fs::read_to_string(directory.join(format!("{ORDERS}.jsonl")))?.lines() {
        let record: Value = serde_json::from_str(line)?;
        let at = serde_json::from_value(json!([record["partition"], record["offset"]]))?;
        records.insert(at, BASE64_STANDARD.decode(text(&record["value"]))?);
    }
    Ok(records)
}
