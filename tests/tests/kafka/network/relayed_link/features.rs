//! The steps that check that a relayed link does what a direct link does.

use anyhow::{Result, ensure};
use serde_json::json;
use tests::kafka::acls::{self, Acls};
use tests::kafka::admin::set_topic_config;
use tests::kafka::client::{Batching, own_topic_configs, write_records};
use tests::kafka::groups::{CommittedOffsets, commit_offsets, committed_offsets};
use tests::load::create_topic;
use tests::lockstep::link_fixture::{LINK, WEST, sides};
use tests::lockstep::mirror::wait_caught_up;
use tests::verify::settled::compare_topics;
use tests::verify::{compare, stopped};
use tests::wait_until;

use super::fixture::{Fixture, LIMIT, RELAY};

const PROMOTED: &str = "promoted";
pub const FAILED_OVER: &str = "failed-over";
/// This topic is still mirrored when the relay is deleted.
pub const CUT_OFF: &str = "cut-off";
const PARTITIONS: i32 = 2;
const RECORDS: u32 = 1_000;
const GROUP: &str = "readers";

const LINK_CONFIGS: [&str; 6] = [
    "connection.mode=INBOUND,link.mode=DESTINATION",
    "topic.config.sync.ms=1000,acl.sync.enable=true,acl.sync.ms=1000",
    "consumer.offset.sync.enable=true,auto.create.mirror.topics.enable=true",
    r#"consumer.offset.group.filters={"groupFilters":[{"name":"*","patternType":"LITERAL","filterType":"INCLUDE"}]}"#,
    r#"acl.filters={"aclFilters":[{"resourceFilter":{"resourceType":"any"},"accessFilter":{"operation":"any"}}]}"#,
    r#"auto.create.mirror.topics.filters={"topicFilters":[{"name":"*","patternType":"LITERAL","filterType":"INCLUDE"}]}"#,
];

pub fn create_link(fixture: &mut Fixture) -> Result<()> {
    let mut create = vec!["link", "create", LINK, "--source", "east", "--destination", WEST];
    let at_source = [&create[..], &["--config", "link.mode=SOURCE,connection.mode=OUTBOUND"]].concat();
    fixture.check_refused(&at_source, &["relay create", "relay run"])?;
    create.extend(LINK_CONFIGS.into_iter().flat_map(|config| ["--config", config]));
    fixture.node.cli(&create).map(drop)
}

pub fn mirror_topics(fixture: &mut Fixture) -> Result<()> {
    let (source, topics) = (fixture.east.bootstrap(), [PROMOTED, FAILED_OVER, CUT_OFF]);
    for topic in topics {
        create_topic(&source, topic, PARTITIONS, &[])?;
        for partition in 0..PARTITIONS {
            write_records(&source, topic, partition, RECORDS, Batching::Large)?;
        }
    }
    for topic in topics {
        wait_caught_up(&mut fixture.node, &fixture.east, &fixture.west, (LINK, topic), LIMIT)?;
        compare_topics(&fixture.east, &fixture.west, topic)?;
    }
    Ok(())
}

pub fn check_syncs(fixture: &mut Fixture) -> Result<()> {
    const RETENTION: (&str, &str) = ("retention.ms", "1728000000");
    const OFFSETS: [(i32, i64); 2] = [(0, 10), (1, 20)];
    const ACL: &str = "ALLOW User:reader READ TOPIC LITERAL promoted *";
    let (source, destination) = (fixture.east.bootstrap(), fixture.west.bootstrap());
    set_topic_config(&source, PROMOTED, RETENTION.0, RETENTION.1)?;
    commit_offsets(&source, GROUP, PROMOTED, &OFFSETS)?;
    acls::create(&source, &[ACL])?;
    wait_until("the destination has the config, the offsets and the ACL", LIMIT, || {
        let configs = own_topic_configs(&destination, PROMOTED)?;
        ensure!(configs.get(RETENTION.0).is_some_and(|value| value == RETENTION.1), "it has {configs:?}");
        let offsets = committed_offsets(&destination, GROUP, PROMOTED, PARTITIONS)?;
        ensure!(offsets == CommittedOffsets::from(OFFSETS), "it has {offsets:?}");
        let found = acls::acls(&destination)?;
        ensure!(found == Acls::from([ACL.to_owned()]), "it has {found:?}");
        Ok(())
    })
}

pub fn check_views(fixture: &mut Fixture) -> Result<()> {
    for row in [&fixture.json(&["relay", "list"])?[0], &fixture.json(&["status"])?["relays"][0]] {
        ensure!(row["name"] == RELAY && row["state"] == "CONNECTED", "{row:#}");
        ensure!(row["clusters"] == json!(["east"]), "{row:#}");
        ensure!(row["processes"][0]["connections"].as_u64() > Some(0), "{row:#}");
    }
    for command in [&["relay", "list"][..], &["status"]] {
        let printed = fixture.node.cli(command)?;
        let shows = |line: &str| line.contains(RELAY) && line.contains(" CONNECTED");
        ensure!(printed.lines().any(shows), "{command:?} does not show the relay:\n{printed}");
    }
    let findings = fixture.relay_findings()?;
    ensure!(findings.iter().all(|finding| finding["severity"] != "ERROR"), "{findings:#?}");

    let metric = |name| fixture.node.metric_with(name, &format!("relay=\"{RELAY}\""));
    ensure!(metric("lockstep_relay_connections")? > 0.0, "the metrics show no connection");
    // Three topics were mirrored, and each record has at least its four bytes of value.
    let carried = metric("lockstep_relay_bytes_total")?;
    ensure!(carried > f64::from(RECORDS * 3 * 4) * f64::from(PARTITIONS), "the metrics show {carried} bytes");
    Ok(())
}

pub fn promote(fixture: &mut Fixture) -> Result<()> {
    let last = write_records(&fixture.east.bootstrap(), PROMOTED, 0, RECORDS, Batching::Large)?;
    commit_offsets(&fixture.east.bootstrap(), GROUP, PROMOTED, &[(0, last.end)])?;
    stop(fixture, "promote", PROMOTED, last.end)?;
    let offsets = committed_offsets(&fixture.west.bootstrap(), GROUP, PROMOTED, PARTITIONS)?;
    ensure!(offsets.get(&0) == Some(&last.end), "the last commit, {}, is missing from {offsets:?}", last.end);
    Ok(())
}

pub fn fail_over(fixture: &mut Fixture) -> Result<()> {
    stop(fixture, "failover", FAILED_OVER, RECORDS.into())
}

pub fn fail_over_without_relay(fixture: &mut Fixture) -> Result<()> {
    stop(fixture, "failover", CUT_OFF, RECORDS.into())
}

/// Stops a mirror whose first partition must end at `first_end`, compares it, and writes to it.
fn stop(fixture: &Fixture, command: &str, topic: &str, first_end: i64) -> Result<()> {
    let mut arguments = vec!["mirror", command, topic, "--link", LINK, "--yes"];
    if command == "promote" {
        fixture.check_refused(&arguments, &["--block-writes=false"])?;
        arguments.push("--block-writes=false");
    }
    fixture.node.cli(&arguments)?;
    let ends = stopped::ends(&fixture.wait_status(topic, "STOPPED")?)?;
    ensure!(ends == [(0, first_end), (1, RECORDS.into())].into(), "the mirror ends at {ends:?}");
    let (source, mirror) = sides(&fixture.east, &fixture.west, topic);
    compare::raw_up_to(&source, &mirror, &ends)?;
    write_records(&mirror.bootstrap, topic, 0, RECORDS, Batching::Large).map(drop)
}
