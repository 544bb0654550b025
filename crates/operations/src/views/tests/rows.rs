//! Tests that response rows contain the observed values and report everything else as unknown.

use std::sync::Arc;

use api_model::MirrorRow;
use assessment::protection::Facts;
use assessment::snapshot::{FleetSnapshot, ObservedLink, ObservedMirror, StatusResponse};
use catalog::model::MirrorPartition;
use catalog::{Catalog, Cluster, Failure, LinkId, MirrorError, Node, NodeId};
use data_path::status::registry::{FilledCounts, PartitionView};
use data_path::support::fixture::owned_by;
use serde_json::json;
use settings::secrets::HIDDEN;

use super::{east_west, orders, running};
use crate::views;

fn lagging(partition: u32) -> PartitionView {
    PartitionView {
        lag: Some(3),
        lag_ms: Some(20),
        last_known_lag: Some(3),
        last_known_ms: Some(1_700),
        source_end_offset: Some(13),
        source_last_stable_offset: Some(13),
        filled: FilledCounts { prefix: 5, control: 2, record: 0 },
        since_ms: 1_500,
        progress: Default::default(),
        ..running(partition)
    }
}

/// Returns the row of a mirror whose partition 0 is observed, partition 1 is not observed and partition 2 has
/// failed.
fn mirror_row(link: Option<ObservedLink>) -> MirrorRow {
    mirror_row_with(link, FleetSnapshot::default())
}

fn mirror_row_with(link: Option<ObservedLink>, mut snapshot: FleetSnapshot) -> MirrorRow {
    let owned = owned_by(NodeId(1), false);
    let failure =
        Failure { error: MirrorError::ForeignWrite, offset: 7, message: "not ours".into(), at_ms: 0 };
    let failed = MirrorPartition { failure: Some(failure), ..owned.clone() };
    let mirror = orders(vec![owned.clone(), owned, failed]);
    let parent = east_west();
    let mut catalog = Catalog::default();
    catalog.nodes.insert(NodeId(1), Node::of_level_1("node-1".into(), 1));
    let partitions = vec![views::observed(lagging(0))];
    let waiting_for = Some("a topic".to_owned());
    let mirrors = vec![(
        parent.key(&mirror.name),
        ObservedMirror { partitions, waiting_for, ..ObservedMirror::default() },
    )];
    let links = link.map(|link| (parent.id.clone(), link)).into_iter().collect();
    snapshot.add(NodeId(1), None, StatusResponse { links, mirrors, ..StatusResponse::default() });
    // A report from a node that does not own the partition is stale.
    let partitions = vec![views::observed(lagging(1))];
    let mirrors =
        vec![(parent.key(&mirror.name), ObservedMirror { partitions, ..ObservedMirror::default() })];
    snapshot.add(NodeId(2), None, StatusResponse { mirrors, ..StatusResponse::default() });
    views::mirror(&Facts { catalog: &catalog, link: &parent, snapshot: &snapshot }.report(), &mirror).body
}

#[test]
fn partitions_of_an_unresponsive_node_are_unknown_with_the_reason() {
    let mut snapshot = FleetSnapshot::default();
    snapshot.unresponsive.insert(NodeId(1), "timed out".into());
    let mut catalog = Catalog::default();
    catalog.nodes.insert(NodeId(1), Node::of_level_1("node-1".into(), 1));
    assert_eq!(
        snapshot.unresponsive_message(&catalog, NodeId(1)).as_deref(),
        Some("node node-1 does not respond: timed out")
    );
    assert_eq!(snapshot.unresponsive_message(&catalog, NodeId(2)), None);
    let row = &mirror_row_with(None, snapshot).mirror_lags[1];
    assert_eq!(row.lag, None);
    assert_eq!(row.error_message.as_deref(), Some("node node-1 does not respond: timed out"));
}

#[test]
fn the_worst_link_state_is_shown_with_the_reporting_node() {
    let link = |state: &str, message: Option<&str>| ObservedLink {
        state: state.into(),
        error_message: message.map(Into::into),
        ..ObservedLink::default()
    };
    let id = LinkId("id".into());
    let response = |link| StatusResponse { links: vec![(id.clone(), link)], ..StatusResponse::default() };
    let mut snapshot = FleetSnapshot::default();
    snapshot.add(NodeId(1), Some("a"), response(link("ACTIVE", None)));
    snapshot.add(NodeId(2), Some("b"), response(link("UNAVAILABLE", Some("source: cut off"))));
    snapshot.add(NodeId(3), Some("c"), response(link("ACTIVE", None)));
    let merged = &snapshot.links[&id];
    assert_eq!(
        (merged.state.name(), merged.error_message.as_deref()),
        ("UNAVAILABLE", Some("source: cut off (seen by node b)"))
    );
}

#[test]
fn a_partition_is_shown_as_observed_and_unknown_otherwise() {
    let rows = serde_json::to_value(mirror_row(None).mirror_lags).expect("JSON");
    let expected = json!({
        "partition": 0, "lag": 3, "last_source_fetch_offset": 9, "lag_ms": 20, "last_known_lag": 3,
        "last_known_at": "1970-01-01T00:00:01.700Z", "source_end_offset": 13,
        "source_last_stable_offset": 13, "mirror_end_offset": 10, "node": "node-1", "state": "RUNNING",
        "guarded": true, "unclean": false, "fills_to": null,
        "gap_offsets_filled": { "prefix": 5, "control": 2, "record": 0 }, "error": null, "error_message": null,
        "since": "1970-01-01T00:00:01.500Z", "retry_at": null, "health": "OK", "health_reason": null,
    });
    assert_eq!(rows[0], expected);
    assert_eq!((&rows[1]["state"], &rows[1]["lag"]), (&json!("UNKNOWN"), &json!(null)));
    assert_eq!((&rows[2]["state"], &rows[2]["error"]), (&json!("FAILED"), &json!("FOREIGN_WRITE")));
}

#[test]
fn a_mirror_shows_its_first_failure_and_waits_only_while_pending() {
    let row = mirror_row(None);
    assert_eq!(row.mirror_topic_error.name(), "FOREIGN_WRITE");
    assert_eq!(row.mirror_topic_error_message.as_deref(), Some("partition 2 at offset 7: not ours"));
    assert_eq!(row.waiting_for, None);
}

#[test]
fn mirror_status_reflects_a_failed_link_or_an_unavailable_source() {
    let view = |state: &str, source_available| ObservedLink {
        state: state.into(),
        source_available,
        ..ObservedLink::default()
    };
    assert_eq!(mirror_row(Some(view("FAILED", false))).mirror_status.name(), "LINK_FAILED");
    assert_eq!(mirror_row(Some(view("UNAVAILABLE", false))).mirror_status.name(), "SOURCE_UNAVAILABLE");
    let since = |state, source_available| {
        mirror_row(Some(ObservedLink { since_ms: 1_900, ..view(state, source_available) })).state_time_ms
    };
    assert_eq!(
        (since("UNAVAILABLE", false), since("UNAVAILABLE", true)),
        (1_900, mirror_row(None).state_time_ms)
    );
    // Here the destination is unavailable, not the source.
    assert_eq!(mirror_row(Some(view("UNAVAILABLE", true))).mirror_status.name(), "ACTIVE");
}

#[test]
fn a_clusters_secrets_are_never_shown() {
    let secret = [("sasl.password", "hunter2"), ("sasl.jaas.config", "file:/run/jaas")];
    let cluster = Cluster {
        name: "east".into(),
        cluster_id: "e".into(),
        configs: secret.into_iter().map(|(k, v)| (k.into(), v.into())).collect(),
    };
    let row = views::cluster(&Arc::new(cluster), &Default::default(), "ACTIVE".into(), None).body;
    let values: Vec<&str> = row.configs.iter().map(|c| c.value.as_str()).collect();
    assert_eq!(values, ["file:/run/jaas", HIDDEN]);
}
