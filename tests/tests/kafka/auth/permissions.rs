//! Tests a destination user that lacks some of the permissions that a mirror needs. Lockstep names the
//! missing ACL and continues all other work. The mirror resumes when the ACL is granted.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::Value;
use tests::kafka::acls;
use tests::kafka::admin::set_topic_config;
use tests::kafka::client::{Batching, delete_records, write_records, write_values};
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::kafka::groups;
use tests::kafka::secured::{PLAIN_USER, SecuredKafka};
use tests::load::changelog::{CLEANER_BACKOFF, Changelog};
use tests::load::transactions::{TransactionalProducer, wait_ended};
use tests::load::{PROFILES, create_topic, now_ms};
use tests::lockstep::link_fixture::{LINK, WEST, sides};
use tests::lockstep::mirror::{describe, wait_caught_up};
use tests::lockstep::node::Node;
use tests::poll_until;
use tests::support::scenario::Scenario;
use tests::verify::cleaned::{check_cleaned, wait_leaders_cleaned};
use tests::verify::compare;
use tests::verify::image::{check_exact, check_filled_with_records, compare_images};
use tests::verify::settled::{check_active_or_starting, wait_no_lag};
use tests::verify::wire::{Marker, RawReader};

const LEDGER: &str = "ledger";
const PLAIN: &str = "plain";
/// A topic that is mirrored with `gap.fill=record`.
const BY_RECORDS: &str = "by-records";
const BY_RECORDS_LINK: &str = "east-west-by-records";
/// A compacted topic, which is mirrored with `gap.fill=cleaner` after its markers are refused.
const BY_CLEANER: &str = "by-cleaner";
/// A topic whose log starts above offset 0.
const CUT: &str = "cut";
const POLL: Duration = Duration::from_millis(100);

const REFUSED_LIMIT: Duration = Duration::from_secs(60);
/// A parked partition tries again within a minute.
const GRANTED_LIMIT: Duration = Duration::from_secs(100);
/// All ACLs that a mirror needs, except those for filling gaps.
const GRANTS: [&str; 3] = [
    "ALLOW User:alice ALL TOPIC LITERAL * *",
    "ALLOW User:alice ALL TRANSACTIONAL_ID PREFIXED lockstep. *",
    "ALLOW User:alice DESCRIBE CLUSTER LITERAL kafka-cluster *",
];
/// Either of these ACLs allows Lockstep to fill gaps with markers.
const GAP_GRANTS: [&str; 2] = [
    "ALLOW User:alice ALTER CLUSTER LITERAL kafka-cluster *",
    "ALLOW User:alice CLUSTER_ACTION CLUSTER LITERAL kafka-cluster *",
];

/// A source topic with a record above its current size limit.
const LARGE: &str = "large";
const LIMIT: &str = "max.message.bytes";
const NO_ALTER: &str = "DENY User:alice ALTER_CONFIGS TOPIC LITERAL large *";

/// This ACL prevents the trim of a mirror whose log starts above offset 0.
const NO_DELETE: &str = "DENY User:alice DELETE TOPIC LITERAL cut *";

#[test]
fn missing_acl_is_reported_and_the_mirror_resumes_when_granted() {
    Scenario::share("missing-rights", |scenario| {
        scenario.sampled_versions(|version, parent| missing_permissions(scenario, version, parent))
    });
}

fn missing_permissions(scenario: &Scenario, version: &str, parent: &Path) -> Result<()> {
    let (backoff, backoff_ms) = CLEANER_BACKOFF;
    let east = KafkaConfig::single("east", parent).version(version).property(backoff, backoff_ms);
    let east = KafkaCluster::start(east)?;
    let secured = KafkaConfig::single(WEST, parent)
        .version(version)
        .property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .property(backoff, backoff_ms)
        .property("super.users", "User:ANONYMOUS");
    let west = SecuredKafka::start_as(secured)?;
    let [topics, transactional_ids, cluster] = GRANTS;
    acls::create(&west.cluster.bootstrap(), &[topics, cluster, NO_DELETE, NO_ALTER])?;
    let mut node = Node::bootstrap("node-1", parent)?;
    let password = parent.join("password");
    fs::write(&password, PLAIN_USER.1)?;
    let keys = west.plain_properties(&password, parent)?;
    node.cli(&["cluster", "create", "east", "--bootstrap-server", &east.bootstrap()])?;
    node.cli(&["cluster", "create", WEST, "--config", keys.to_str().context("a path of UTF-8")?])?;
    node.cli(&["link", "create", LINK, "--source", "east", "--destination", WEST])?;

    let bootstrap = east.bootstrap();
    let gap = write_topics(&bootstrap, &mut scenario.rng())?;
    node.cli(&["link", "create", BY_RECORDS_LINK, "--source", "east", "--destination", WEST])?;
    node.cli(&["link", "update", BY_RECORDS_LINK, "--config", "gap.fill=record"])?;
    node.cli(&["mirror", "create", BY_RECORDS, "--link", BY_RECORDS_LINK])?;
    for topic in [LEDGER, PLAIN, CUT, LARGE] {
        node.cli(&["mirror", "create", topic, "--link", LINK])?;
    }
    wait_reported(&node, PLAIN, |mirror| {
        let reported = mirror["waiting_for"].as_str()?;
        reported.contains("grant DESCRIBE and WRITE on that transactional id").then_some(())
    })?;
    acls::create(&west.cluster.bootstrap(), &[transactional_ids])?;

    let row = wait_refused(&node, CUT, "AUTHORIZATION_ERROR")?;
    ensure!(row["error_message"].as_str().is_some_and(|told| told.contains("grant DELETE")), "{row:#}");
    acls::delete(&west.cluster.bootstrap(), &[NO_DELETE])?;
    let row = wait_refused(&node, LARGE, "RECORD_TOO_LARGE")?;
    ensure!(
        row["error_message"].as_str().is_some_and(|told| told.contains("grant ALTER_CONFIGS")),
        "{row:#}"
    );
    acls::delete(&west.cluster.bootstrap(), &[NO_ALTER])?;

    let row = wait_refused(&node, LEDGER, "GAP_FILL_REFUSED")?;
    eprintln!("{row:#}");
    let told = row["error_message"].as_str().unwrap_or_default();
    let (first, last) = (gap.start.to_string(), (gap.end - 1).to_string());
    for part in [&first, &last, "ALTER", "cluster", "gap.fill=record"] {
        ensure!(told.contains(part), "'{part}' isn't named: {row:#}");
    }
    ensure!(row["state"] == "PARKED" && !row["retry_at"].is_null(), "it won't try again: {row:#}");

    by_records(&mut node, &east, &west.cluster)?;
    by_cleaner(scenario, &mut node, &east, &west.cluster)?;
    write_records(&bootstrap, PLAIN, 0, 1_000, Batching::Large)?;
    wait_caught_up(&mut node, &east, &west.cluster, (LINK, PLAIN), GRANTED_LIMIT)?;
    let log_end = RawReader::new(&west.cluster.bootstrap())?.log_end(LEDGER, 0)?;
    ensure!(log_end == gap.start, "the mirror stands at {log_end}, the gap is {gap:?}");

    let grant = GAP_GRANTS[scenario.rng().random_range(0..GAP_GRANTS.len())];
    acls::create(&west.cluster.bootstrap(), &[grant])?;
    let granted = Instant::now();
    wait_caught_up(&mut node, &east, &west.cluster, (LINK, LEDGER), GRANTED_LIMIT)?;
    eprintln!("caught up {:?} after {grant}", granted.elapsed());
    for topic in [CUT, LARGE] {
        wait_caught_up(&mut node, &east, &west.cluster, (LINK, topic), GRANTED_LIMIT)?;
    }
    let shown = node.mirror_json(WEST, LINK, LEDGER)?;
    ensure!(
        shown["gap_fill"] == "control"
            && shown["timestamp_lookups"].as_str().is_some_and(|told| told
                .contains("unreliable in partitions 0")
                && told.contains("first marker")),
        "{shown:#}"
    );
    for topic in [LEDGER, PLAIN, CUT, LARGE] {
        wait_no_lag(&node, WEST, LINK, topic)?;
        check_active_or_starting(&node, WEST, LINK, topic)?;
        let (source, mirror) = sides(&east, &west.cluster, topic);
        let raw = compare_images(&source, &mirror, check_exact)?;
        let seen = compare::records(&source, &mirror)?;
        eprintln!("{topic}: equal {raw:?}, {seen:?}");
    }
    a_promotion_fails_until_its_group_is_granted(&node, &bootstrap, &west.cluster.bootstrap())?;
    node.sigterm()
}

/// A promotion must name the missing grant, instead of completing without the offsets. The group
/// has the same name as its topic.
fn a_promotion_fails_until_its_group_is_granted(node: &Node, east: &str, west: &str) -> Result<()> {
    const READERS: &str = r#"consumer.offset.group.filters={"groupFilters":[{"name":"plain","patternType":"LITERAL","filterType":"INCLUDE"}]}"#;
    groups::commit_offsets(east, PLAIN, PLAIN, &[(0, 77)])?;
    node.cli(&["link", "update", LINK, "--config", "consumer.offset.sync.enable=true", "--config", READERS])?;
    let promote = ["mirror", "promote", PLAIN, "--link", LINK, "--yes", "--wait"];
    let refused = node.cli_output(&promote)?;
    ensure!(refused.status.code() == Some(1), "{refused:?}");
    for part in ["on group 'plain' in 'west'", "--print-acls' prints the grants"] {
        ensure!(refused.stderr.contains(part), "{refused:?}");
    }
    check_active_or_starting(node, WEST, LINK, PLAIN).context("after the refused promotion")?;
    acls::create(west, &["ALLOW User:alice READ GROUP LITERAL plain *"])?;
    node.cli(&promote)?;
    let found = groups::committed_offsets(west, PLAIN, PLAIN, 1)?;
    ensure!(found == groups::CommittedOffsets::from([(0, 77)]), "it stands at {found:?}");
    Ok(())
}

/// Checks that `gap.fill=record`, which the error suggests, works without the missing ACL.
fn by_records(node: &mut Node, east: &KafkaCluster, west: &KafkaCluster) -> Result<()> {
    wait_caught_up(node, east, west, (BY_RECORDS_LINK, BY_RECORDS), GRANTED_LIMIT)?;
    let (source, mirror) = sides(east, west, BY_RECORDS);
    let raw = compare_images(&source, &mirror, check_filled_with_records)?;
    ensure!(raw.fillers as i64 == raw.gap_offsets && raw.fillers > 0, "{raw:?}");
    let shown = node.mirror_json(WEST, BY_RECORDS_LINK, BY_RECORDS)?;
    ensure!(shown["gap_fill"] == "record" && shown["timestamp_lookups"].is_null(), "{shown:#}");
    Ok(())
}

/// The refusal on a compacted topic offers `gap.fill=cleaner`, which needs no grant. The link keeps that
/// value, so the rest of the test also shows that its other topics still use markers.
fn by_cleaner(scenario: &Scenario, node: &mut Node, east: &KafkaCluster, west: &KafkaCluster) -> Result<()> {
    let mut changelog = Changelog::create(&east.bootstrap(), BY_CLEANER, 1, Duration::ZERO, scenario.seed())?;
    changelog.write_history(1_000)?;
    node.cli(&["mirror", "create", BY_CLEANER, "--link", LINK])?;
    let row = wait_refused(node, BY_CLEANER, "GAP_FILL_REFUSED")?;
    ensure!(row["error_message"].as_str().is_some_and(|text| text.contains("gap.fill=cleaner")), "{row:#}");
    node.cli(&["link", "update", LINK, "--config", "gap.fill=cleaner"])?;
    wait_caught_up(node, east, west, (LINK, BY_CLEANER), GRANTED_LIMIT)?;
    let (source, mirror) = sides(east, west, BY_CLEANER);
    wait_leaders_cleaned(&mirror).with_context(|| describe(node, LINK, BY_CLEANER))?;
    check_cleaned(&source, &mirror)
}

/// Creates and fills one topic of each kind, and returns the offsets of the ledger's gap.
fn write_topics(bootstrap: &str, rng: &mut StdRng) -> Result<std::ops::Range<i64>> {
    create_topic(bootstrap, LEDGER, 1, &[])?;
    create_topic(bootstrap, PLAIN, 1, &[])?;
    create_topic(bootstrap, CUT, 1, &[])?;
    let gap = write_a_gap(bootstrap, LEDGER, rng)?;
    create_topic(bootstrap, BY_RECORDS, 1, &[])?;
    write_a_gap(bootstrap, BY_RECORDS, rng)?;
    write_records(bootstrap, PLAIN, 0, 100, Batching::Large)?;
    write_records(bootstrap, CUT, 0, 50, Batching::Single)?;
    delete_records(bootstrap, CUT, &[(0, 30)])?;
    create_topic(bootstrap, LARGE, 1, &[])?;
    write_values(bootstrap, LARGE, 0, &[&[7; 200_000]], now_ms())?;
    set_topic_config(bootstrap, LARGE, LIMIT, "100000")?;
    Ok(gap)
}

/// Writes an aborted transaction between two committed ones. Returns the gap, which consists of a marker, the aborted
/// records and another marker. Everything fits into one fetch, so the mirror sees the whole gap.
fn write_a_gap(bootstrap: &str, topic: &str, rng: &mut StdRng) -> Result<std::ops::Range<i64>> {
    let mut producer = TransactionalProducer::new(bootstrap, topic, &format!("gap-of-{topic}"), PROFILES[1])?;
    for (records, fate) in [(123, Marker::Commit), (7, Marker::Abort), (5, Marker::Commit)] {
        producer.begin()?;
        for _ in 0..records {
            producer.write(0, rng)?;
        }
        producer.end(fate)?;
    }
    wait_ended(bootstrap, topic)?;
    let end = RawReader::new(bootstrap)?.log_end(topic, 0)?;
    ensure!(end == 123 + 1 + 7 + 1 + 5 + 1, "the log ends at {end}");
    Ok(123..123 + 1 + 7 + 1)
}

/// Waits until the topic's only partition is parked with this error, and returns its status row.
fn wait_refused(node: &Node, topic: &str, error: &str) -> Result<Value> {
    wait_reported(node, topic, |mirror| {
        let row = mirror["mirror_lags"].as_array()?.first()?.clone();
        (row["error"] == error).then_some(row)
    })
}

fn wait_reported<T>(node: &Node, topic: &str, extract: impl Fn(&Value) -> Option<T>) -> Result<T> {
    let found = poll_until(REFUSED_LIMIT, POLL, || extract(&node.mirror_json(WEST, LINK, topic).ok()?));
    found.with_context(|| format!("not told within {REFUSED_LIMIT:?}: {}", describe(node, LINK, topic)))
}
