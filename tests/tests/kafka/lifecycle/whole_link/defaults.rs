//! Tests a link and its commands without any safety option. Lockstep is no super user.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail, ensure};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use tests::kafka::acls::{self, Acls};
use tests::kafka::client::write_keyed;
use tests::kafka::groups::{commit_offsets, committed_offsets};
use tests::kafka::secured::{PLAIN_USER, SecuredKafka};
use tests::load::create_topic;
use tests::support::scenario::Scenario;
use tests::wait_until;

use super::fixture::{
    FORWARD, Fixture, LIMIT, LOCKSTEP_ACLS, PARTITIONS, block, check_acls, read, wait_acls, write_access,
};
use super::producer::{check_denied, write};

const TOPICS: [&str; 2] = ["orders", "payments"];
const EXCLUDED: &str = "secrets";
const GROUP: &str = "app";
const DENIES_EVERYBODY: &str = "DENY User:*";

#[test]
fn a_user_who_sets_nothing_loses_nothing() {
    Scenario::share("defaults", |scenario| {
        let fixture = Fixture::start(scenario.directory(), 1, false)?;
        set_up(&fixture)?;
        let checks =
            [sync_offsets, refuse_stray_writer, keep_exclusion, promote_mirror, promote_link, revert_drill];
        // Each check has its own fault, so a failure does not hide the later ones.
        let failures = Vec::from_iter(checks.iter().filter_map(|check| check(&fixture).err()));
        ensure!(failures.is_empty(), "{failures:#?}");
        Ok(())
    });
}

#[test]
fn a_source_that_returns_after_a_failover_refuses_a_forgotten_producer() {
    Scenario::share("defaults-return", |scenario| {
        let mut fixture = Fixture::start(scenario.directory(), 1, false)?;
        set_up(&fixture)?;
        sync_offsets(&fixture)?;
        fixture.east.cluster.kill(1)?;
        let plan = fixture.cli(&words("link failover east-west --dry-run -o json"))?;
        ensure!(plan.contains("if 'east' is down and returns"), "{plan}");
        fixture.cli(&words("link failover east-west --yes"))?;
        write(&fixture.west, "orders")?;
        fixture.east.cluster.restart(1)?;
        wait_acls(&fixture.east, DENIES_EVERYBODY, &Acls::from([block("orders")]))?;
        check_denied(&fixture.east, "orders")?;
        fixture.cli(&words("link revert east-west --topics * --discard --yes"))?;
        wait_acls(&fixture.east, DENIES_EVERYBODY, &Acls::new())?;
        write(&fixture.east, "orders").map(drop)
    });
}

#[test]
fn an_early_reader_that_assigns_its_partitions_receives_no_filler() {
    Scenario::share("defaults-fillers", |scenario| {
        let fixture = Fixture::start(scenario.directory(), 1, false)?;
        for kafka in [&fixture.east, &fixture.west] {
            acls::create(&kafka.cluster.bootstrap(), &LOCKSTEP_ACLS)?;
            acls::create(&kafka.cluster.bootstrap(), &["ALLOW User:alice READ TOPIC LITERAL * *"])?;
            fixture.register_with_login(kafka)?;
        }
        let starts = [("short", 20_000), ("long", 30_000_000)];
        for (topic, start) in starts {
            fixture.east.cluster.prepare_directory(topic, 0, start)?;
            create_topic(&fixture.east.cluster.bootstrap(), topic, 1, &[])?;
            write_keyed(&fixture.east.cluster.bootstrap(), topic, 0, 10)?;
        }
        std::thread::scope(|scope| {
            let west = &fixture.west;
            let readers = starts.map(|(topic, _)| scope.spawn(move || first_offset_read(west, topic)));
            fixture.cli(&words("link create east-west --source east --destination west --topics *"))?;
            for (reader, (topic, start)) in readers.into_iter().zip(starts) {
                let first = reader.join().map_err(|_| anyhow!("the reader has panicked"))??;
                ensure!(first == start, "the reader of {topic} has received offset {first}");
            }
            Ok(())
        })
    });
}

/// Restarts a job without a group, as its scheduler would, until it receives a record.
fn first_offset_read(kafka: &SecuredKafka, topic: &str) -> Result<i64> {
    wait_until("the job has received a record", LIMIT, || {
        let consumer: BaseConsumer = ClientConfig::new()
            .set("bootstrap.servers", kafka.address("LOGIN"))
            .set("broker.address.family", "v4")
            .set("security.protocol", "SASL_PLAINTEXT")
            .set("sasl.mechanism", "PLAIN")
            .set("sasl.username", PLAIN_USER.0)
            .set("sasl.password", PLAIN_USER.1)
            .set("group.id", "unused")
            .set("topic.metadata.refresh.interval.ms", "200")
            .set("enable.auto.commit", "false")
            .set("auto.offset.reset", "earliest")
            .create()?;
        let mut partitions = TopicPartitionList::new();
        partitions.add_partition_offset(topic, 0, Offset::Beginning)?;
        consumer.assign(&partitions)?;
        let deadline = Instant::now() + Duration::from_secs(2);
        while Instant::now() < deadline {
            if let Some(Ok(record)) = consumer.poll(Duration::from_millis(100)) {
                return Ok(record.offset());
            }
        }
        bail!("no record yet")
    })
}

fn words(command: &str) -> Vec<&str> {
    command.split(' ').collect()
}

fn set_up(fixture: &Fixture) -> Result<()> {
    for kafka in [&fixture.east, &fixture.west] {
        acls::create(&kafka.cluster.bootstrap(), &LOCKSTEP_ACLS)?;
        acls::create(&kafka.cluster.bootstrap(), &[&write_access("*")])?;
        fixture.register_with_login(kafka)?;
    }
    let east = fixture.east.cluster.bootstrap();
    for topic in TOPICS.into_iter().chain([EXCLUDED]) {
        create_topic(&east, topic, PARTITIONS, &[])?;
        write(&fixture.east, topic)?;
    }
    commit_offsets(&east, GROUP, TOPICS[0], &[(0, 0), (1, 0)])?;
    fixture.cli(&words("link create east-west --source east --destination west --exclude-topics secrets"))?;
    fixture.wait_active(FORWARD, &TOPICS)
}

fn sync_offsets(fixture: &Fixture) -> Result<()> {
    wait_until("the link is PROTECTED", LIMIT, || {
        let protection = &fixture.link(FORWARD)?["protection"];
        ensure!(protection["level"] == "PROTECTED", "{protection:#}");
        Ok(())
    })?;
    let [at_source, at_destination] = [&fixture.east, &fixture.west]
        .map(|kafka| committed_offsets(&kafka.cluster.bootstrap(), GROUP, TOPICS[0], PARTITIONS));
    ensure!(at_source? == at_destination?, "the link is PROTECTED without the group's offsets");
    let exported = fixture.cli(&["export"])?;
    ensure!(!exported.contains("consumer.offset") && !exported.contains("read.only"), "{exported}");
    Ok(())
}

fn refuse_stray_writer(fixture: &Fixture) -> Result<()> {
    check_denied(&fixture.west, TOPICS[0])
}

fn keep_exclusion(fixture: &Fixture) -> Result<()> {
    fixture.check_refused(&words("link update east-west --exclude-topics logs"), &["--yes"])?;
    fixture.cli(&words("link update east-west --exclude-topics logs,secrets")).map(drop)
}

fn promote_mirror(fixture: &Fixture) -> Result<()> {
    fixture.cli(&words("mirror promote payments --link east-west --yes"))?;
    check_denied(&fixture.east, "payments")?;
    ensure!(read(&fixture.east, "payments")? == read(&fixture.west, "payments")?, "the records differ");
    write(&fixture.west, "payments").map(drop)
}

fn promote_link(fixture: &Fixture) -> Result<()> {
    // A producer that still writes is not refused, and its records arrive.
    fixture.cli(&words("link promote east-west --yes --wait=false"))?;
    write(&fixture.east, "orders")?;
    check_acls(&fixture.east, DENIES_EVERYBODY, &Acls::from([block("payments")]))?;
    fixture.cli(&words("link promote east-west --yes"))?;
    check_denied(&fixture.east, "orders")?;
    ensure!(read(&fixture.east, "orders")? == read(&fixture.west, "orders")?, "the records differ");

    fixture.cli(&words("link revert east-west --topics * --discard --yes"))?;
    wait_acls(&fixture.east, DENIES_EVERYBODY, &Acls::new())?;
    write(&fixture.east, "orders").map(drop)
}

fn revert_drill(fixture: &Fixture) -> Result<()> {
    fixture.wait_active(FORWARD, &TOPICS)?;
    wait_until("the mirror has caught up", LIMIT, || {
        ensure!(read(&fixture.east, "orders")? == read(&fixture.west, "orders")?, "the records differ");
        Ok(())
    })?;
    fixture.cli(&words("link failover east-west --yes"))?;
    write(&fixture.west, "orders")?;
    // An export that fails leaves no block behind.
    let file = fixture.directory.join("not-a-directory");
    std::fs::write(&file, "")?;
    let revert = |export: &Path| format!("link revert east-west --yes --export {}", export.display());
    fixture.check_refused(&words(&revert(&file)), &["denies all writes to topic 'orders'"])?;
    write(&fixture.west, "orders")?;

    let own = read(&fixture.west, "orders")?.len() - read(&fixture.east, "orders")?.len();
    let export = fixture.directory.join("drill");
    fixture.cli(&words(&revert(&export)))?;
    let exported = std::fs::read_to_string(export.join("orders.jsonl"))?.lines().count();
    ensure!(exported == own, "the export has {exported} of {own} records");
    wait_acls(&fixture.west, DENIES_EVERYBODY, &Acls::new())?;
    check_denied(&fixture.west, "orders")
}
