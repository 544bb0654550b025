//! Tests that a link with a schema sync leaves the topics of both registries alone.

use anyhow::{Context, Result, ensure};
use broker::{Acl, TcpCluster, TopicConfigs};
use serde_json::Value;
use test_registry::{Flavor, Registry};
use tests::kafka::client::{topic_names, write_key};
use tests::lockstep::link_fixture::{LINK, WEST};
use tests::lockstep::rounds::{Task, wait_rounds};
use tests::support::scenario::Scenario;
use tests::wait_until;

use super::fixture::{Fixture, LIMIT};
use crate::operations::embedded::mirror;

const BACK: &str = "east-west-back";

fn create_empty(cluster: &TcpCluster, topic: &str) {
    cluster.cluster.with(|state| state.create_topic(topic, 1, 3, TopicConfigs::default()));
}

/// Writes the record that Confluent's registry writes when it starts.
fn start_registry(cluster: &TcpCluster, topic: &str) -> Result<()> {
    let keys = Registry::new(Flavor::Confluent).storage_keys();
    keys.iter().try_for_each(|key| write_key(&cluster.bootstrap, topic, 0, key, None))
}

fn create_storage(cluster: &TcpCluster, topic: &str) -> Result<()> {
    create_empty(cluster, topic);
    start_registry(cluster, topic)
}

fn check_mirrors(fixture: &Fixture, cluster: &str, link: &str, wanted: &[&str]) -> Result<()> {
    let list = fixture.node.get_json(&format!("/kafka/v3/clusters/{cluster}/links/{link}/mirrors"))?;
    let rows = list["data"].as_array().context("data")?;
    let names: Vec<_> = rows.iter().filter_map(|row| row["mirror_topic_name"].as_str()).collect();
    ensure!(names == wanted, "link '{link}' mirrors {names:?}");
    Ok(())
}

#[test]
fn no_filter_selects_a_registry_topic_and_no_reversal_takes_one() {
    Scenario::share("schema-storage-selection", |scenario| {
        let fixture = Fixture::mirroring(scenario, &["orders"])?;
        let east = &fixture.clusters.east;
        let west = &fixture.clusters.west;
        create_empty(east, "_schemas");
        create_empty(east, "unused");
        for topic in ["both", "only-east", "by-hand"] {
            create_storage(east, topic)?;
        }
        for topic in ["_schemas", "unused", "both", "only-west"] {
            create_storage(west, topic)?;
        }
        fixture.clusters.create_topic("table_schemas", 1, &[])?;
        mirror(&fixture.node, "by-hand", &[])?;
        fixture.run("link update east-west --topics *")?;
        wait_rounds(&fixture.node, LINK, Task::AutoCreate, 3)?;
        check_mirrors(&fixture, WEST, LINK, &["by-hand", "orders", "table_schemas"])?;
        wait_until("the link is protected", LIMIT, || {
            let protection = fixture.link().protection()?;
            ensure!(protection["level"] == "PROTECTED", "{protection:#}");
            Ok(())
        })?;
        let advice = fixture.refusal("mirror create both --link east-west")?;
        ensure!(advice.contains("another name") && !advice.contains("delete"), "{advice}");

        fixture.run("link promote east-west --reverse --yes --wait")?;
        wait_rounds(&fixture.node, BACK, Task::AutoCreate, 3)?;
        check_mirrors(&fixture, "east", BACK, &["orders", "table_schemas"])
    });
}

#[test]
fn a_failback_keeps_the_registry_topics_that_were_mirrored() {
    Scenario::share("schema-storage-failback", |scenario| {
        let fixture = Fixture::mirroring(scenario, &["orders"])?;
        let east = &fixture.clusters.east;
        for topic in ["_schemas", "renamed"] {
            create_storage(east, topic)?;
            mirror(&fixture.node, topic, &[])?;
        }
        fixture.run("link update east-west --topics *")?;
        fixture.run("link failover east-west --yes --wait")?;
        start_registry(east, "_schemas")?;
        start_registry(east, "renamed")?;
        create_storage(&fixture.clusters.west, "only-west")?;

        let plan: Value = serde_json::from_str(&fixture.run("link failback east-west --dry-run -o json")?)?;
        ensure!(!plan["total"].as_str().context("total")?.contains("delete"), "{plan:#}");
        check_mirrors(&fixture, WEST, LINK, &["_schemas", "orders", "renamed"])?;

        fixture.run("link create single --source west --destination east")?;
        let refusal = fixture.refusal("mirror truncate-and-restore renamed --link east-west --yes")?;
        ensure!(refusal.contains("schema registry's storage"), "{refusal}");
        fixture.run("link delete single --yes")?;

        fixture.run("link failback east-west --discard --yes --wait")?;
        wait_rounds(&fixture.node, BACK, Task::AutoCreate, 3)?;
        check_mirrors(&fixture, "east", BACK, &["orders"])?;
        check_mirrors(&fixture, WEST, LINK, &[])?;
        for topic in ["_schemas", "renamed"] {
            let refusal = fixture.refusal(&format!("mirror create {topic} --link {BACK}"))?;
            ensure!(refusal.contains("ends at offset 2"), "east has lost a record: {refusal}");
        }
        Ok(())
    });
}

#[test]
fn a_mirror_that_a_registry_has_failed_is_removed_and_its_topic_stays() {
    Scenario::share("schema-storage-failed", |scenario| {
        let fixture = Fixture::mirroring(scenario, &["orders"])?;
        let east = &fixture.clusters.east;
        let west = &fixture.clusters.west;
        create_storage(east, "renamed")?;
        mirror(&fixture.node, "renamed", &[])?;
        write_key(&west.bootstrap, "orders", 0, "foreign", Some("write"))?;
        write_key(&east.bootstrap, "orders", 0, "next", Some("record"))?;
        fixture.link().wait_risk("LOGS_DIVERGED", true)?;
        start_registry(west, "renamed")?;
        start_registry(east, "renamed")?;
        wait_until("only the ordinary mirror is left", LIMIT / 4, || {
            check_mirrors(&fixture, WEST, LINK, &["orders"])
        })?;
        ensure!(topic_names(&west.bootstrap)?.contains(&"renamed".to_owned()));
        Ok(())
    });
}

#[test]
fn a_failback_lifts_an_earlier_block_of_a_registry_topic() {
    Scenario::share("schema-storage-block", |scenario| {
        let fixture = Fixture::start(scenario)?;
        let east = &fixture.clusters.east;
        let allow_all_on_every_topic = Acl {
            resource_type: 2,
            pattern_type: 3,
            resource_name: "*".into(),
            principal: "User:*".into(),
            host: "*".into(),
            operation: 2,
            permission: 3,
        };
        east.cluster.with(|state| state.acls = Some([allow_all_on_every_topic].into()));
        let is_blocked = || {
            east.cluster.with(|state| state.acls.iter().flatten().any(|acl| acl.resource_name == "_schemas"))
        };
        create_storage(east, "_schemas")?;
        mirror(&fixture.node, "_schemas", &[])?;
        fixture.run("link promote east-west --block-writes --yes --wait")?;
        ensure!(is_blocked());

        fixture.turn_on()?;
        fixture.run("link failback east-west --yes --wait")?;
        check_mirrors(&fixture, "east", BACK, &[])?;
        wait_until("the registry can write", LIMIT, || {
            ensure!(!is_blocked());
            Ok(())
        })
    });
}
