//! Tests operations on a mirror under load: changing the link's config and a cluster's connection settings, a
//! pause, a source outage and deletion. Mirroring resumes promptly after each change, even for unguarded
//! partitions, and the mirror stays exact.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::kafka::secured::{BRIEF_SESSION_MS, SCRAM_USER, SecuredKafka, User};
use tests::kafka::tools;
use tests::load::{Load, LoadConfig, PROFILES, create_topic};
use tests::lockstep::mirror::{create_link, describe, mirrored, wait_caught_up};
use tests::lockstep::node::Node;
use tests::lockstep::rounds::{Task, wait_rounds};
use tests::poll_until;
use tests::support::scenario::Scenario;
use tests::verify::settled::{check_active, compare_topics, wait_no_lag};
use tests::verify::wire::RawReader;

const TOPIC: &str = "orders";
const LINK: &str = "east-west";
const WEST: &str = "west";
const NEXT_USER: User = ("carol", "carols-password");
const PARTITIONS: i32 = 4;
const RECORDS_PER_SECOND: u32 = 300;
/// This age exceeds the day for which brokers keep producer state. The partitions are therefore unguarded, and wait 20
/// s whenever a request may still be in flight.
const AGE: Duration = Duration::from_secs(2 * 24 * 3600);

/// Mirroring resumes in about a second on an idle machine. This limit is well below the ambiguity wait of 20 s.
const PROGRESS_LIMIT: Duration = Duration::from_secs(10);
/// Requests that were in flight during a change arrive within this time.
const SETTLE: Duration = Duration::from_millis(500);
const REPORTED_LIMIT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(50);
const CATCH_UP_LIMIT: Duration = Duration::from_secs(60);
/// DeleteTopics returns before every broker knows of the deletion.
const DELETED_LIMIT: Duration = Duration::from_secs(10);

#[test]
fn mirror_stays_exact_through_live_changes() {
    Scenario::share("operations", |scenario| {
        let mut east = SecuredKafka::start("east", scenario.directory())?;
        let west = KafkaCluster::start(KafkaConfig::single(WEST, scenario.directory()))?;
        create_topic(&east.cluster.bootstrap(), TOPIC, PARTITIONS, &[])?;
        let mut node = Node::bootstrap("node-1", scenario.directory())?;
        create_link(&node, &east.cluster, &west, LINK)?;
        wait_states(&node, "ACTIVE", None)?;

        let load = Load::start(&LoadConfig {
            bootstrap: east.cluster.bootstrap(),
            topic: TOPIC.to_owned(),
            partitions: PARTITIONS,
            profiles: PROFILES.to_vec(),
            records_per_second: RECORDS_PER_SECOND,
            seed: scenario.seed(),
            age: AGE,
        })?;
        node.cli(&["mirror", "create", TOPIC, "--link", LINK])?;
        wait_states(&node, "ACTIVE", Some("ACTIVE"))?;
        let mut reader = RawReader::new(&west.bootstrap())?;
        wait_for_progress("a new mirror", &node, &mut reader)?;

        alter_link(&node, &mut reader)?;
        alter_cluster(&node, &mut reader, &east, &west, scenario.directory())?;
        pause(&node, &mut reader)?;

        let report = load.stop()?;
        wait_caught_up(&mut node, &east.cluster, &west, (LINK, TOPIC), CATCH_UP_LIMIT)?;
        let records = compare_topics(&east.cluster, &west, TOPIC)?;
        ensure!(records == report.total(), "{records} at both ends, {} acknowledged", report.total());
        wait_no_lag(&node, WEST, LINK, TOPIC)?;
        check_active(&node, WEST, LINK, TOPIC)?;
        for name in ["fetch", "produce", "end_to_end"] {
            let name = format!("lockstep_{name}_seconds_count");
            ensure!(node.metric(&name)? > 0.0, "{name} counts nothing");
        }

        lose_source(&node, &mut east.cluster)?;
        delete_all(&node, &mut reader, &mut east)?;
        node.sigterm()
    });
}

fn alter_link(node: &Node, reader: &mut RawReader) -> Result<()> {
    let changes = "replica.fetch.wait.max.ms=100,metadata.max.age.ms=1000,availability.check.ms=500";
    node.cli(&["link", "update", LINK, "--config", changes])?;
    wait_for_progress("another configuration", node, reader)?;
    node.cli(&["link", "update", LINK, "--delete-config", "replica.fetch.wait.max.ms"])?;
    wait_for_progress("a default again", node, reader)?;
    let listed = node.cli(&["link", "configuration", "list", LINK])?;
    for line in ["metadata.max.age.ms 1000 set", "replica.fetch.wait.max.ms 500 default"] {
        let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
        ensure!(listed.lines().any(|found| words(found) == line), "{line} is not in\n{listed}");
    }
    Ok(())
}

/// Switches the cluster to another listener of the same brokers, which requires a login.
fn alter_cluster(
    node: &Node,
    reader: &mut RawReader,
    east: &SecuredKafka,
    west: &KafkaCluster,
    directory: &Path,
) -> Result<()> {
    let update = |arguments: &[&str]| node.cli(&[&["cluster", "update", "east"], arguments].concat());
    let other = update(&["--bootstrap-server", &west.bootstrap()]).expect_err("another cluster is refused");
    ensure!(format!("{other:#}").contains("the brokers belong to Kafka cluster"), "{other:#}");

    let password = directory.join("password");
    fs::write(&password, "wrong-password").context("write the password")?;
    let login = format!(
        "bootstrap.servers=localhost:{},security.protocol=SASL_PLAINTEXT,sasl.mechanism=SCRAM-SHA-512,\
         sasl.username={},sasl.password=file:{}",
        east.port("BRIEF"),
        SCRAM_USER.0,
        password.display()
    );
    let refused = update(&["--config", &login]).expect_err("a wrong password is refused");
    ensure!(format!("{refused:#}").contains("invalid credentials"), "{refused:#}");
    wait_for_progress("changes that were refused", node, reader)?;
    update(&["--config", &login, "--no-validate"])?;
    let link = wait_states(node, "UNAVAILABLE", Some("SOURCE_UNAVAILABLE"))?;
    ensure!(link["link_error"] == "AUTHENTICATION_ERROR", "{link:#}");

    fs::write(&password, SCRAM_USER.1).context("write the password")?;
    wait_states(node, "ACTIVE", Some("ACTIVE"))?;
    wait_for_progress("a login", node, reader)?;
    rotate_login(node, reader, east, directory)?;
    let plain = ["--bootstrap-server", &east.cluster.bootstrap(), "--config", "security.protocol=PLAINTEXT"];
    let login_keys = ["--delete-config", "sasl.mechanism,sasl.username,sasl.password"];
    update(&[plain.as_slice(), &login_keys].concat())?;
    wait_for_progress("no login any more", node, reader)
}

/// Switches to another user, because brokers keep one password for each user. Both logins work until the old one is
/// deleted.
fn rotate_login(node: &Node, reader: &mut RawReader, east: &SecuredKafka, directory: &Path) -> Result<()> {
    let server = east.cluster.bootstrap();
    let alter = |user: &str, change: &str, value: &str| {
        let of = ["--bootstrap-server", &server, "--alter", "--entity-type", "users", "--entity-name", user];
        tools::run("ConfigCommand", &[&of[..], &[change, value]].concat(), "").map(drop)
    };
    alter(NEXT_USER.0, "--add-config", &format!("SCRAM-SHA-512=[password={}]", NEXT_USER.1))?;
    let password = directory.join("next-password");
    fs::write(&password, NEXT_USER.1).context("write the password")?;
    let login = format!("sasl.username={},sasl.password=file:{}", NEXT_USER.0, password.display());
    let reported = || node.cli(&["events", "--link", LINK]);
    let before = reported()?;
    node.cli(&["cluster", "update", "east", "--config", &login])?;
    wait_for_progress("another login", node, reader)?;
    alter(SCRAM_USER.0, "--delete-config", "SCRAM-SHA-512")?;
    std::thread::sleep(Duration::from_millis(BRIEF_SESSION_MS));
    wait_for_progress("the end of the old login and its sessions", node, reader)?;
    let after = reported()?;
    ensure!(after == before, "the link or its mirror was disturbed: {after}");
    Ok(())
}

fn pause(node: &Node, reader: &mut RawReader) -> Result<()> {
    node.cli(&["mirror", "pause", TOPIC, "--link", LINK])?;
    // The requests that were in flight arrive during the first round.
    wait_rounds(node, LINK, Task::TopicConfigs, 1)?;
    let paused_at = mirrored(reader, TOPIC)?;
    wait_rounds(node, LINK, Task::TopicConfigs, 1)?;
    let still_at = mirrored(reader, TOPIC)?;
    ensure!(still_at == paused_at, "{} offsets were mirrored during a pause", still_at - paused_at);
    let refused = node.cli(&["link", "delete", LINK, "--yes"]).expect_err("a link in use stays");
    ensure!(format!("{refused:#}").contains("is still in use: 1 mirror topic(s)"), "{refused:#}");
    node.cli(&["mirror", "resume", TOPIC, "--link", LINK])?;
    wait_for_progress("a pause", node, reader)
}

fn lose_source(node: &Node, east: &mut KafkaCluster) -> Result<()> {
    outage(node, east, KafkaCluster::kill, "BOOTSTRAP_TCP_CONNECTION_FAILED_ERROR", KafkaCluster::restart)?;
    outage(node, east, KafkaCluster::pause, "TIMEOUT_ERROR", KafkaCluster::resume)
}

type BrokerAction = fn(&mut KafkaCluster, u16) -> Result<()>;

fn outage(
    node: &Node,
    east: &mut KafkaCluster,
    begin: BrokerAction,
    error: &str,
    end: BrokerAction,
) -> Result<()> {
    begin(east, 1)?;
    let link = wait_states(node, "UNAVAILABLE", Some("SOURCE_UNAVAILABLE"))?;
    ensure!(link["link_error"] == error, "{link:#}");
    let mirror = node.mirror_json(WEST, LINK, TOPIC)?;
    let rows = mirror["mirror_lags"].as_array().context("rows")?;
    ensure!(rows.iter().all(|row| row["lag"].is_null()), "a lag without a source: {mirror:#}");
    ensure!(node.metric("lockstep_mirror_lag_known")? == 0.0, "a known lag without a source");
    end(east, 1)?;
    wait_states(node, "ACTIVE", Some("ACTIVE"))?;
    wait_no_lag(node, WEST, LINK, TOPIC)?;
    let events = || node.cli(&["events", "--link", LINK, "--last", "4"]).ok();
    let begins =
        |line: &str| line.contains("LINK_UNAVAILABLE") && line.contains(&format!("{error}: source: "));
    let is_over = |reported: &String| {
        let last = reported.lines().last();
        reported.lines().any(begins) && last.is_some_and(|line| line.contains("LINK_AVAILABLE"))
    };
    let told = poll_until(REPORTED_LIMIT, POLL, || events().filter(is_over));
    told.map(drop).with_context(|| format!("no outage with its end in {:?}", events()))
}

/// Runs the deletions while partitions are checking a source that keeps its connections open but does not respond.
fn delete_all(node: &Node, reader: &mut RawReader, east: &mut SecuredKafka) -> Result<()> {
    let unasked = node.cli(&["mirror", "delete", TOPIC, "--link", LINK, "--delete-topic"]);
    let unasked = unasked.expect_err("nobody is there to be asked");
    ensure!(format!("{unasked:#}").contains("needs --yes"), "{unasked:#}");
    ensure!(reader.ends_if_exists(TOPIC)?.is_some(), "the topic went unasked");
    node.cli(&["mirror", "pause", TOPIC, "--link", LINK])?;
    std::thread::sleep(SETTLE);
    east.cluster.pause(1)?;
    node.cli(&["mirror", "resume", TOPIC, "--link", LINK])?;
    std::thread::sleep(SETTLE);
    let asked_at = Instant::now();
    node.cli(&["mirror", "delete", TOPIC, "--link", LINK, "--delete-topic", "--yes"])?;
    ensure!(asked_at.elapsed() < PROGRESS_LIMIT, "the deletion took {:?}", asked_at.elapsed());
    eprintln!("deleted {:?} after it was asked for", asked_at.elapsed());
    poll_until(DELETED_LIMIT, POLL, || reader.ends_if_exists(TOPIC).ok()?.is_none().then_some(()))
        .context("the topic is still there")?;
    east.cluster.resume(1)?;
    wait_states(node, "ACTIVE", None)?;
    node.cli(&["link", "delete", LINK, "--yes"])?;
    node.cli(&["cluster", "delete", "east"])?;
    Ok(())
}

/// Waits until the mirror grows beyond the requests that were already in flight.
fn wait_for_progress(after: &str, node: &Node, reader: &mut RawReader) -> Result<()> {
    let changed_at = Instant::now();
    std::thread::sleep(SETTLE);
    let settled = mirrored(reader, TOPIC)?;
    while mirrored(reader, TOPIC)? <= settled {
        if changed_at.elapsed() > PROGRESS_LIMIT {
            bail!("nothing mirrored for {PROGRESS_LIMIT:?} after {after}\n{}", describe(node, LINK, TOPIC));
        }
        std::thread::sleep(POLL);
    }
    eprintln!("goes on {:?} after {after}", changed_at.elapsed());
    Ok(())
}

/// Waits until the link, and its mirror if there is one, shows this state. Returns the link.
fn wait_states(node: &Node, link_state: &str, mirror_status: Option<&str>) -> Result<Value> {
    let mut last = String::new();
    let since = Instant::now();
    let found = poll_until(REPORTED_LIMIT, POLL, || {
        let link = node.get_json(&format!("/kafka/v3/clusters/{WEST}/links/{LINK}")).ok()?;
        let mirror = match mirror_status {
            Some(_) => node.mirror_json(WEST, LINK, TOPIC).ok()?["mirror_status"].clone(),
            None => Value::Null,
        };
        last = format!("{} {} {mirror}", link["link_state"], link["link_error_message"]);
        (link["link_state"] == link_state && mirror.as_str() == mirror_status).then_some(link)
    });
    eprintln!("{link_state} {mirror_status:?} after {:?}", since.elapsed());
    found.with_context(|| format!("not {link_state}, {mirror_status:?} after {REPORTED_LIMIT:?}, but {last}"))
}
