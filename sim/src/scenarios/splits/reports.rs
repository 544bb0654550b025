//! CT-13: on a stable network, each node names the failed paths of which news can reach it, and no path that works.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::stage::{FLEET, PlacedFleet};
use crate::env::clusters::{DESTINATION, Side};
use crate::model::places::End;
use crate::scenarios::scripted::steps::{FORWARD, items};

pub async fn check(fleet: &PlacedFleet<'_>) -> Result<()> {
    for node in fleet.network.all() {
        let report = fleet.get(node, FLEET).await?;
        let link = fleet.get(node, &format!("/kafka/v3/{FORWARD}")).await?;
        check_node(fleet, node, &report, &link)
            .with_context(|| format!("{} reports {}", fleet.names[node], report["split"]))?;
    }
    Ok(())
}

fn check_node(fleet: &PlacedFleet<'_>, node: usize, report: &Value, link: &Value) -> Result<()> {
    let network = &fleet.network;
    let known = network.connected_to(node);
    let split = &report["split"];
    let works = |node: usize| known.contains(&node) && !network.nodes[node].is_drained;
    for (from, end) in network.paths() {
        let (one, other) = (fleet.names[from].as_str(), fleet.name_of(end));
        let is_named = items(&split["failed_paths"]).any(|row| {
            let names = |one: &str, other: &str| {
                row["node"] == one
                    && items(&row["nodes"]).chain(items(&row["clusters"])).any(|name| name == other)
            };
            names(one, other) || names(other, one)
        });
        if network.works(from, end) {
            ensure!(!is_named, "the path from {one} to {other} works");
            continue;
        }
        let (must_be_named, harms_health) = match end {
            // A node without any path looks like one that has stopped, which leaves a link healthy.
            End::Node(to) => {
                (known.contains(&from) || known.contains(&to), known.contains(&from) && known.contains(&to))
            }
            // A cluster that no working node reaches is reported as unavailable. A drained node needs no cluster.
            End::Cluster(_) => (
                works(from) && network.all().any(|node| works(node) && network.works(node, end)),
                works(from),
            ),
        };
        ensure!(is_named || !must_be_named, "the path from {one} to {other} has failed");
        ensure!(
            link["health"] != "OK" || !harms_health,
            "the health is OK without the path from {one} to {other}"
        );
    }
    let advises_recovery = !report["lost_majority"].is_null();
    ensure!(advises_recovery != network.can_have_leader(node), "its majority is {}", report["lost_majority"]);
    if network.failed.iter().any(|path| path.to != End::Cluster(Side::Source)) && !split.is_null() {
        let row = items(&split["failovers"])
            .find(|row| row["cluster"] == DESTINATION.name)
            .context("it has no advice")?;
        let named: BTreeSet<_> = items(&row["nodes"]).filter_map(Value::as_str).collect();
        let able = known.iter().filter(|node| network.must_fail_over(**node));
        let name = |node: &usize| fleet.names[*node].as_str();
        let allowed: BTreeSet<_> = able.clone().map(name).collect();
        let required: BTreeSet<_> = able.filter(|node| works(**node)).map(name).collect();
        ensure!(
            named.is_subset(&allowed)
                && named.is_superset(&required)
                && named.is_empty() == allowed.is_empty(),
            "a failover works on {allowed:?}"
        );
    }
    Ok(())
}
