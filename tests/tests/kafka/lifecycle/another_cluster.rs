//! Tests a link whose bootstrap address starts to reach a different Kafka cluster, as after a host is rebuilt
//! or a DNS name moves. The link stops, reports the error and mirrors nothing. It resumes automatically when
//! the right cluster is back.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests::kafka::client::{Batching, write_records};
use tests::kafka::cluster::KafkaCluster;
use tests::load::create_topic;
use tests::lockstep::link_fixture::{LINK, LinkFixture, WEST};
use tests::lockstep::rounds::{Task, wait_rounds};
use tests::poll_until;
use tests::support::scenario::Scenario;
use tests::verify::compare;
use tests::verify::wire::RawReader;

const TOPIC: &str = "orders";
const RECORDS: u32 = 500;
const REPORTED_LIMIT: Duration = Duration::from_secs(60);
const SETTLE_LIMIT: Duration = Duration::from_secs(60);
/// These rounds take longer than every retry delay.
const QUIET_ROUNDS: u32 = 2;
const POLL: Duration = Duration::from_millis(100);

#[test]
fn link_stops_when_the_cluster_id_changes() {
    Scenario::share("another-cluster", |scenario| {
        scenario.sampled_versions(|version, parent| {
            let mut fixture = LinkFixture::start(scenario, version, parent, &[])?;
            write(&fixture.east, true)?;
            fixture.mirror(&[TOPIC])?;
            fixture.settle(TOPIC, SETTLE_LIMIT)?;
            let before = RawReader::new(&fixture.west.bootstrap())?.ends(TOPIC)?;

            fixture.east.kill(1)?;
            fixture.east.start_as_other_cluster(1)?;
            // The other cluster gets more records than the mirror has, so the excess could be mistaken for new source
            // records.
            write(&fixture.east, true)?;
            write(&fixture.east, false)?;
            let link = wait_link(&fixture, "FAILED")?;
            let why = link["link_error_message"].as_str().unwrap_or_default();
            ensure!(why.contains("source: expected cluster id"), "{link:#}");
            let mirror = fixture.node.mirror_json(WEST, LINK, TOPIC)?;
            ensure!(mirror["mirror_status"] == "LINK_FAILED", "{mirror:#}");
            wait_rounds(&fixture.node, LINK, Task::TopicConfigs, QUIET_ROUNDS)?;
            let after = RawReader::new(&fixture.west.bootstrap())?.ends(TOPIC)?;
            ensure!(before == after, "another cluster's records are mirrored: {before:?}, {after:?}");

            fixture.east.kill(1)?;
            fixture.east.start_as_other_cluster(1)?;
            wait_link(&fixture, "ACTIVE")?;
            write(&fixture.east, false)?;
            fixture.settle(TOPIC, SETTLE_LIMIT)?;
            let (source, mirror) = fixture.sides(TOPIC);
            let compared = compare::records(&source, &mirror)?;
            ensure!(compared.records == 2 * u64::from(RECORDS), "{compared:?}");
            fixture.node.sigterm()
        })
    });
}

fn write(cluster: &KafkaCluster, is_new: bool) -> Result<()> {
    if is_new {
        create_topic(&cluster.bootstrap(), TOPIC, 1, &[])?;
    }
    write_records(&cluster.bootstrap(), TOPIC, 0, RECORDS, Batching::Large).map(drop)
}

fn wait_link(fixture: &LinkFixture, state: &str) -> Result<Value> {
    let mut last = Value::Null;
    let found = poll_until(REPORTED_LIMIT, POLL, || {
        last = fixture.node.get_json(&format!("/kafka/v3/clusters/{WEST}/links/{LINK}")).ok()?;
        (last["link_state"] == state).then(|| last.clone())
    });
    found.with_context(|| format!("not {state} after {REPORTED_LIMIT:?}: {last:#}"))
}
