//! Tests `deploy/monitoring` with `promtool`, and with a real Prometheus that scrapes three nodes.

mod queries;

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use broker::{Fault, Stop};
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{ProduceRequest, ProduceResponse};
use serde_json::json;
use test_registry::Flavor;
use tests::kafka::client::{delete_records, delete_topic, write_key, write_keyed, write_transaction};
use tests::kafka::secured::Authority;
use tests::lockstep::fleet::Fleet;
use tests::lockstep::link_fixture::{LINK, WEST};
use tests::lockstep::node::Node;
use tests::support::prometheus::{Prometheus, promtool};
use tests::support::scenario::Scenario;
use tests::{wait_until, workspace_root};

use super::embedded::{BROKERS, Clusters, LIMIT, mirror};
use crate::schemas::registry::TestRegistry;

const TOPIC_AUTHORIZATION_FAILED: i16 = 29;
/// The embedded clusters have no authorizer, so this sync fails.
const ACL_SYNC: &str = r#"acl.sync.enable=true
acl.filters={"aclFilters":[{"resourceFilter":{"resourceType":"any","patternType":"any"},"accessFilter":{"operation":"any","permissionType":"any"}}]}
"#;

#[test]
fn every_alert_has_a_unit_test_and_a_runbook_section() -> Result<()> {
    let folder = queries::folder();
    promtool(&folder, &["check", "rules", "alerts.yaml"])?;
    promtool(&folder, &["test", "rules", "alerts.test.yaml", "recovery-point.test.yaml"])?;
    let rules = fs::read_to_string(folder.join("alerts.yaml"))?;
    let unit_tests = fs::read_to_string(folder.join("alerts.test.yaml"))?;
    let runbook = fs::read_to_string(workspace_root().join("docs/operations/runbook.md"))?;
    let mut names = Vec::new();
    for rule in rules.split("- alert: ").skip(1) {
        let name = rule.lines().next().context("a name")?;
        let link = format!("runbook_url: docs/operations/runbook.md#{}\n", name.to_lowercase());
        ensure!(rule.contains(&link), "{name} lacks {link}");
        ensure!(unit_tests.contains(&format!("- alertname: {name}\n")), "{name} has no unit test");
        names.push(name);
    }
    let sections: Vec<&str> = runbook.lines().filter_map(|line| line.strip_prefix("### ")).collect();
    ensure!(
        !names.is_empty() && names == sections,
        "the alerts are {names:?}, and the sections {sections:?}"
    );
    Ok(())
}

#[test]
fn every_query_meets_real_series_and_real_faults_raise_alerts() {
    Scenario::share("monitoring", |scenario| {
        let directory = scenario.directory();
        let mut fleet = Fleet::bootstrap(directory, 3, false)?;
        let clusters = Clusters::link(fleet.any()?)?;
        restart_with_expired_tls_and_topic_metrics(fleet.node("node-3")?, directory)?;
        fleet.wait_stable()?;
        let targets: Vec<String> = fleet.running().map(|node| node.metrics_address().to_string()).collect();
        let prometheus = Prometheus::start(directory, &targets, &queries::folder().join("alerts.yaml"))?;

        scenario.note("a healthy link");
        let node = fleet.any()?;
        for (topic, partitions) in
            [("orders", 6), ("stalled", 1), ("foreign", 1), ("trimmed", 1), ("gone", 1)]
        {
            clusters.create_topic(topic, partitions, &[])?;
            mirror(node, topic, &[])?;
        }
        wait_for_loss(&prometheus, "0")?;
        wait_for_alerts(
            &prometheus,
            &["ApiCertificateExpiring"],
            &["LinkUnhealthy", "LinkAtRisk", "LinkNotProtected", "LagUnknown", "NoRaftLeader"],
        )?;
        check_partition_series(&prometheus, &targets[2])?;

        scenario.note("a schema conflict, and then a registry that is down");
        let [source_registry, _destination_registry] = cause_a_schema_conflict(node)?;
        wait_for_alerts(&prometheus, &["SchemaConflicts"], &["SchemasNotSynced"])?;
        source_registry.disconnect();

        scenario.note("a paused mirror falls behind");
        node.cli(&["mirror", "pause", "orders", "--link", LINK])?;
        wait_for_series(&prometheus, "sum(lockstep_mirror_partition_count{state=\"PAUSED\"}) == 6")?;
        (0..6).try_for_each(|partition| write_keyed(&clusters.east.bootstrap, "orders", partition, 7))?;
        wait_for_loss(&prometheus, "42")?;

        scenario.note("faults of mirrors and syncs");
        cause_faults(node, &clusters, directory)?;
        pause_a_transactional_mirror(node, &clusters)?;
        let raised = [
            "LinkUnhealthy",
            "LinkAtRisk",
            "LinkNotProtected",
            "LinkNotConsistent",
            "RecoveryPointExceeded",
            "MirrorFailed",
            "MirrorStalled",
            "RecordsDeletedEarly",
            "SyncErrors",
            "SchemasNotSynced",
            "RelayProcessesMissing",
        ];
        wait_for_alerts(&prometheus, &raised, &["NoRaftLeader", "NodeDown", "NotScraped", "TaskPanicked"])?;
        check_all_queries(&prometheus)?;
        wait_for_series(
            &prometheus,
            r#"lockstep_link_problem{kind="MIRROR_FAILED", severity="ERROR", cause=""}"#,
        )?;

        scenario.note("the source is lost");
        node.cli(&["mirror", "delete", "foreign", "--link", LINK, "--yes"])?;
        node.cli(&["mirror", "delete", "gone", "--link", LINK, "--yes"])?;
        BROKERS.into_iter().for_each(|broker| clusters.east.cluster.stop_broker(broker, Stop::Crash));
        wait_for_series(
            &prometheus,
            r#"sum(lockstep_mirror_topic_lag_known_partitions{topic="orders"}) == 0"#,
        )?;
        wait_for_alerts(&prometheus, &["LinkUnhealthy"], &["LagUnknown", "SyncErrors", "LinkNotProtected"])?;
        wait_for_loss(&prometheus, "-1")?;

        scenario.note("the Raft leader loses its majority");
        let leader = fleet.raft_leader()?;
        fleet.names().iter().filter(|name| **name != leader).try_for_each(|name| fleet.kill(name))?;
        wait_for_alerts(&prometheus, &["NoRaftLeader", "HalfOfNodesDown", "NodeDown"], &[])
    });
}

fn restart_with_expired_tls_and_topic_metrics(node: &mut Node, directory: &Path) -> Result<()> {
    let issued = Authority::new("api")?.issue_until(2020, "api", &["127.0.0.1"])?;
    for (variable, file, text) in
        [("LOCKSTEP_TLS_CERT", "api.pem", issued.chain), ("LOCKSTEP_TLS_KEY", "api.key", issued.key)]
    {
        fs::write(directory.join(file), text)?;
        node.set_variable(variable, &directory.join(file).display().to_string());
    }
    node.set_variable("LOCKSTEP_PARTITION_METRICS", "false");
    node.expect_tls()?;
    node.sigterm()?;
    node.restart()
}

fn cause_faults(node: &Node, clusters: &Clusters, directory: &Path) -> Result<()> {
    let (east, west) = (&clusters.east.bootstrap, &clusters.west.bootstrap);
    clusters.west.cluster.interceptors().add(|_, request: &ProduceRequest| refuse(request, "stalled"));
    write_keyed(east, "stalled", 0, 10)?;

    write_keyed(west, "foreign", 0, 1)?;
    write_keyed(east, "foreign", 0, 3)?;
    delete_records(west, "trimmed", &[(0, 5)])?;
    delete_topic(east, "gone")?;

    // Compaction spares the active segment, so the segments are small.
    clusters.create_topic("changelog", 1, &[("cleanup.policy", "compact"), ("segment.bytes", "300")])?;
    for key in ["a", "a", "a", "b", "c", "d", "e", "f", "g"] {
        write_key(east, "changelog", 0, key, Some("value"))?;
    }
    clusters.east.cluster.with(broker::State::compact);
    node.cli(&["mirror", "create", "changelog", "--link", LINK, "--config", "gap.fill=cleaner"])?;

    let acls = directory.join("acls.properties");
    fs::write(&acls, ACL_SYNC)?;
    node.cli(&["link", "update", LINK, "--config", &acls.display().to_string()])?;
    node.cli(&["relay", "create", "dc1"]).map(drop)
}

/// Syncs two registries in which the first id names different schemas.
fn cause_a_schema_conflict(node: &Node) -> Result<[TestRegistry; 2]> {
    let registries =
        [TestRegistry::in_memory(Flavor::Confluent)?, TestRegistry::in_memory(Flavor::Confluent)?];
    for (cluster, registry) in ["east", WEST].into_iter().zip(&registries) {
        registry.register("orders-value", cluster)?;
        node.cli(&["cluster", "update", cluster, &registry.flag()])?;
    }
    registries[1].send("PUT", "/mode?force=true", Some(json!({ "mode": "IMPORT" })))?;
    node.cli(&["link", "update", LINK, "--config=schema.sync.enable=true"])?;
    Ok(registries)
}

/// Creates a second link, whose paused mirror keeps a failover from landing on a cut.
fn pause_a_transactional_mirror(node: &Node, clusters: &Clusters) -> Result<()> {
    node.cli(&["link", "create", "ledger", "--source", "east", "--destination", WEST])?;
    for topic in ["ledger-in", "ledger-out"] {
        clusters.create_topic(topic, 1, &[])?;
        write_transaction(&clusters.east.bootstrap, topic, 0, &[b"booked"], 0)?;
        node.cli(&["mirror", "create", topic, "--link", "ledger"])?;
    }
    wait_until("the link has met its transactions", LIMIT, || {
        let link = node.get_json(&format!("/kafka/v3/clusters/{WEST}/links/ledger"))?;
        ensure!(link["protection"]["cut"].is_object(), "{link:#}");
        Ok(())
    })?;
    wait_until("the mirror is paused", LIMIT, || {
        node.cli(&["mirror", "pause", "ledger-out", "--link", "ledger"]).map(drop)
    })
}

/// Refuses the writes to partition 0 of `topic`, which parks that partition.
fn refuse(request: &ProduceRequest, topic: &str) -> Fault<ProduceResponse> {
    let Some(data) = request.topic_data.iter().find(|data| data.name.as_str() == topic) else {
        return Fault::Pass;
    };
    let refused = PartitionProduceResponse::default().with_error_code(TOPIC_AUTHORIZATION_FAILED);
    let response =
        TopicProduceResponse::default().with_name(data.name.clone()).with_partition_responses(vec![refused]);
    Fault::Answer(ProduceResponse::default().with_responses(vec![response]))
}

/// Checks that one node leaves out the series of its partitions, and still reports their lag for the topic.
fn check_partition_series(prometheus: &Prometheus, without: &str) -> Result<()> {
    wait_for_series(prometheus, &format!("lockstep_mirror_topic_lag_records{{instance=\"{without}\"}}"))?;
    wait_for_series(prometheus, "count(count by (instance) (lockstep_mirror_lag_records)) == 2")?;
    let found = prometheus.query(&format!("{{instance=\"{without}\", partition!=\"\"}}"))?;
    ensure!(found.is_empty(), "{without} exports {found:?}");
    Ok(())
}

/// Waits until each query of the dashboard, and each selector of the rules, has returned a series.
fn check_all_queries(prometheus: &Prometheus) -> Result<()> {
    let mut open = queries::dashboard()?;
    for rule in queries::rules(prometheus)? {
        ensure!(rule["health"] == "ok", "{rule:#}");
        open.extend(queries::selectors(&rule)?);
    }
    eprintln!("checking {} queries", open.len());
    wait_until("every query has met a series", LIMIT, || {
        let mut errors = Vec::new();
        open.retain(|query| {
            query.check(prometheus).map_err(|error| errors.push(format!("{error:#}"))).is_err()
        });
        ensure!(errors.is_empty(), "{}", errors.join("\n"));
        Ok(())
    })
}

fn wait_for_series(prometheus: &Prometheus, expression: &str) -> Result<()> {
    wait_until(expression, LIMIT, || prometheus.query(expression)?.first().map(drop).context("no series"))
}

/// Waits until the dashboard shows this loss in offsets. It shows -1 as "unknown".
fn wait_for_loss(prometheus: &Prometheus, offsets: &str) -> Result<()> {
    let panel =
        queries::dashboard()?.into_iter().find(|query| query.owner == "Offsets").context("the panel")?;
    wait_until(&format!("the dashboard shows a loss of {offsets}"), LIMIT, || {
        let found = prometheus.query(&panel.expression)?;
        ensure!(found.len() == 1 && found[0]["value"][1] == offsets, "{found:?}");
        Ok(())
    })
}

/// Waits until the conditions of `raised` hold and those of `silent` do not. The unit tests cover the delays.
fn wait_for_alerts(prometheus: &Prometheus, raised: &[&str], silent: &[&str]) -> Result<()> {
    wait_until(&format!("{raised:?} are raised and {silent:?} are not"), LIMIT, || {
        let alerts = prometheus.query("count by (alertname) (ALERTS)")?;
        let names: Vec<&str> = alerts
            .iter()
            .filter_map(|alert| alert["metric"]["alertname"].as_str()?.strip_prefix("Lockstep"))
            .collect();
        let is_raised = |name: &&str| names.contains(name);
        ensure!(raised.iter().all(is_raised) && !silent.iter().any(is_raised), "raised are {names:?}");
        Ok(())
    })
}
