//! Tests that synced offsets do not expire, although brokers delete the offsets of idle groups. The cases are
//! a source that is down, a paused mirror, a group that previously had members, and a stop.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tests::kafka::client::{Batching, write_records};
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::kafka::groups::{CommittedOffsets, Member, commit_offsets, committed_offsets};
use tests::load::create_topic;
use tests::lockstep::mirror::{create_link, wait_caught_up};
use tests::lockstep::node::Node;
use tests::poll_until;
use tests::support::scenario::Scenario;
use tests::verify::wire::RawReader;

const LINK: &str = "east-west";
const RECORDS: u32 = 100;
/// A group with the topic that it reads.
const GROUPS: [(&str, &str); 2] = [("app", "orders"), ("idle", "clicks")];
const COMMITTED: [(i32, i64); 1] = [(0, 40)];
/// A group that commits once, directly at the destination, so its offsets expire.
const BY_HAND: &str = "by-hand";
const EVERY_GROUP: &str = r#"consumer.offset.group.filters={"groupFilters":[{"name":"*","patternType":"LITERAL","filterType":"INCLUDE"}]}"#;
const LIMIT: Duration = Duration::from_secs(40);
const POLL: Duration = Duration::from_millis(200);
/// The destination retains offsets for one minute in this test.
const EXPIRES_WITHIN: Duration = Duration::from_secs(120);

#[test]
fn synced_offsets_do_not_expire_while_the_source_is_down() {
    Scenario::share("offsets-kept", |scenario| scenario.sampled_versions(run))
}

fn run(version: &str, parent: &Path) -> Result<()> {
    let config = |name| KafkaConfig::single(name, parent).version(version);
    let mut east = KafkaCluster::start(config("east"))?;
    let forgets = config("west").property("offsets.retention.minutes", "1");
    let west = KafkaCluster::start(forgets.property("offsets.retention.check.interval.ms", "1000"))?;
    let mut node = Node::bootstrap("node-1", parent)?;
    create_link(&node, &east, &west, LINK)?;
    for (group, topic) in GROUPS {
        create_topic(&east.bootstrap(), topic, 1, &[])?;
        write_records(&east.bootstrap(), topic, 0, RECORDS, Batching::Large)?;
        node.cli(&["mirror", "create", topic, "--link", LINK])?;
        wait_caught_up(&mut node, &east, &west, (LINK, topic), LIMIT)?;
        commit_offsets(&east.bootstrap(), group, topic, &COMMITTED)?;
    }
    node.cli(&["link", "update", LINK, "--config", EVERY_GROUP])?;
    node.cli(&["link", "update", LINK, "--config", "consumer.offset.sync.enable=true"])?;
    let committed = |group, topic| committed_offsets(&west.bootstrap(), group, topic, 1);
    for (group, topic) in GROUPS {
        let synced =
            || committed(group, topic).ok().filter(|found| *found == CommittedOffsets::from(COMMITTED));
        poll_until(LIMIT, POLL, synced).with_context(|| format!("'{group}' isn't synced"))?;
    }
    // For a group that had members, retention counts from the time at which it became empty.
    Member::join(&west.bootstrap(), "app", "orders", &[])?.leave()?;
    node.cli(&["mirror", "pause", "clicks", "--link", LINK])?;
    commit_offsets(&west.bootstrap(), BY_HAND, "orders", &COMMITTED)?;
    east.kill(1)?;

    let forgotten = || committed(BY_HAND, "orders").ok().filter(CommittedOffsets::is_empty);
    poll_until(EXPIRES_WITHIN, POLL, forgotten).context("the destination forgets nobody")?;
    for (group, topic) in GROUPS {
        let found = committed(group, topic)?;
        ensure!(
            found == CommittedOffsets::from(COMMITTED),
            "'{group}' is forgotten at the destination: {found:?}"
        );
    }
    node.cli(&["link", "failover", LINK, "--yes", "--wait=2m"])?;
    for (group, _) in GROUPS {
        let days = stored_retention_days(&west.bootstrap(), group)?;
        ensure!(
            days >= 3_650,
            "the broker keeps the offset of '{group}' for only {days} days after the stop"
        );
    }
    node.sigterm()
}

/// Returns the time between the commit and the expiry in the group's last record of `__consumer_offsets`.
fn stored_retention_days(bootstrap: &str, group: &str) -> Result<i64> {
    const TOPIC: &str = "__consumer_offsets";
    // The key of an offset has version 1. So does a value with an expiry, and it ends with both times.
    let key_start = [&[0, 1, 0, group.len() as u8], group.as_bytes()].concat();
    let mut reader = RawReader::new(bootstrap)?;
    let mut last = None;
    for partition in reader.partitions(TOPIC)? {
        let end = reader.log_end(TOPIC, partition)?;
        for batch in reader.batches(TOPIC, partition, 0..end) {
            let records = batch?.records()?.into_iter();
            let mut own =
                records.filter(|record| record.key.as_ref().is_some_and(|key| key.starts_with(&key_start)));
            last = own.next_back().or(last);
        }
    }
    let value = last.and_then(|record| record.value).context("the group has no offset")?;
    ensure!(value.starts_with(&[0, 1]), "the offset has no expiry of its own: {value:?}");
    let time = |from_end: usize| value[value.len() - from_end..][..8].try_into().map(i64::from_be_bytes);
    Ok((time(8)? - time(16)?) / 86_400_000)
}
