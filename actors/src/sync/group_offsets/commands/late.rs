//! `link sync-offsets --late`: copies the offsets that a group has committed at the source since its topics were
//! promoted (ADR 9). This is an exception of CT-3.

use std::collections::{BTreeMap, BTreeSet};

use api_model::{LateOffsetRow, LateOffsets, LateOutcome};
use catalog::positions::{GROUP_ID_BYTES_MAX, PositionUpdate};
use catalog::{Catalog, Link};
use data_path::clusters::link_clients::LinkClients;
use data_path::clusters::log::topic_partition;
use data_path::clusters::preflight_error::PreflightError;
use data_path::support::catalog_port::CatalogPort;
use futures_util::future::BoxFuture;
use kafka::api::groups::GroupOffsets;
use kafka::client::Client;
use kafka::net::connection::Gate;
use offset_rules::late::{self, promoted_mirrors, targets_in};
use offset_rules::ledger::fingerprint;
use offset_rules::plan::Targets;

use super::reset::{commit, destination_error, fetch};
use crate::sync::group_offsets::comparison::unreachable;
use crate::sync::group_offsets::ordered::lagging_mirror;
use crate::sync::group_offsets::requests::read::{self, Wanted};
use crate::sync::group_offsets::share_groups;
use crate::sync::group_offsets::stops::consumers_among;
use crate::sync::side::Side;
use crate::sync::{permit, problems};

#[derive(Debug, Default)]
pub struct LateSync {
    pub result: LateOffsets,
    /// The commits. The caller saves them in the catalog, so that a later request may replace them.
    pub positions: Vec<PositionUpdate>,
}

/// Brings the group forward, whether or not the link's filters select it.
///
/// # Errors
/// Returns an error if the group has members at the destination, a cluster does not respond, or the link changes
/// before the commit.
pub fn sync<'a>(
    clients: &'a LinkClients,
    port: &'a dyn CatalogPort,
    catalog: &'a Catalog,
    link: &'a Link,
    group: &'a str,
    is_dry_run: bool,
) -> BoxFuture<'a, Result<LateSync, PreflightError>> {
    Box::pin(async move {
        let source_group = id_at_source(link, group)?;
        let source = clients.source(catalog, link)?;
        let destination = clients.destination_for_changes(catalog, link)?;
        let mut result = LateOffsets::default();
        let targets =
            read_targets(&source, &destination, catalog, link, source_group, &mut result.problems).await;
        let targets = targets.map_err(|message| unreachable(link, message))?;
        if targets.is_empty() {
            if share_groups::commands::is_at_source(&source, link, group).await? {
                result.problems = vec![format!(
                    "'{group}' is a share group, so set its offsets with kafka-share-groups.sh"
                )];
            }
            return Ok(LateSync { result, positions: Vec::new() });
        }
        let failed = |error| destination_error(link, group, &error);
        let (connection, current) =
            fetch(&destination, group, Some(targets.keys().collect())).await.map_err(failed)?;
        let mut commits = GroupOffsets::new();
        for (at, target) in &targets {
            let outcome = late::outcome(catalog, link, group, at, target.offset, current.get(at));
            if outcome == LateOutcome::Moved && !is_dry_run {
                commits.insert(at.clone(), target.clone());
            }
            result.offsets.push(LateOffsetRow {
                mirror_topic_name: at.topic.to_string(),
                partition: at.partition,
                source_offset: target.offset,
                destination_offset: current.get(at).map(|found| found.offset),
                outcome,
            });
        }
        if !commits.is_empty() {
            commit(&connection, link, group, &commits, gate(port, link, &commits)).await?;
        }
        let positions = commits.iter().filter_map(|(at, position)| {
            Some(PositionUpdate {
                topic: at.topic.clone(),
                producer: link.mirrors.get(&at.topic)?.producer?,
                assignment_epoch: None,
                group: group.into(),
                partition: at.partition,
                fingerprint: fingerprint(position),
            })
        });
        Ok(LateSync { result, positions: positions.collect() })
    })
}

/// Returns a gate that is open while the topics of `commits` are promoted. A revert gives them back to the sync.
fn gate(port: &dyn CatalogPort, link: &Link, commits: &GroupOffsets) -> Gate {
    let topics: BTreeSet<_> = commits.keys().map(|at| at.topic.clone()).collect();
    permit::for_command(port, link.id.clone(), move |catalog, link| {
        topics.is_subset(&promoted_mirrors(catalog, link).iter().map(|mirror| mirror.name.clone()).collect())
    })
}

fn id_at_source<'a>(link: &Link, group: &'a str) -> Result<&'a str, PreflightError> {
    let invalid = |message| PreflightError::Invalid { field: "consumer_group_id".into(), message };
    if !(1..=GROUP_ID_BYTES_MAX).contains(&group.len()) {
        return Err(invalid(format!("must have 1 to {GROUP_ID_BYTES_MAX} bytes")));
    }
    let prefix = Link::group_prefix(&link.configs);
    group
        .strip_prefix(prefix)
        .ok_or_else(|| invalid(format!("use the group's name at the destination: '{prefix}{group}'")))
}

/// Returns the group's positions at the source, by the partitions of the promoted topics.
async fn read_targets(
    source: &Client,
    destination: &Client,
    catalog: &Catalog,
    link: &Link,
    group: &str,
    problems: &mut Vec<String>,
) -> Result<Targets, String> {
    let mut mirrors = promoted_mirrors(catalog, link);
    if mirrors.is_empty() {
        return Ok(Targets::new());
    }
    // The members are read first, so that the offsets include the last commit of one that has left.
    let consumed = consumers_among(source, |id| id == group).await?;
    if mirrors.iter().any(|mirror| consumed.contains_key(&mirror.source_topic)) {
        problems.push("the group still consumes at the source; stop it, and repeat the request".into());
    }
    let mut wanted = Wanted::new();
    let partitions = wanted.entry(group.to_owned()).or_default();
    for mirror in &mirrors {
        partitions.extend(
            (0..mirror.partitions.len() as u32).map(|index| topic_partition(&mirror.source_topic, index)),
        );
    }
    let (mut found, errors) = read::named_groups((Side::Source, source), &wanted, &mut BTreeMap::new()).await;
    if let Some(error) = problems::first(errors) {
        return Err(error.detail);
    }
    let at_source = found.remove(group).unwrap_or_default();
    mirrors.retain(|mirror| !targets_in(mirror, &at_source).is_empty());
    let (_, _, unchanged, errors) =
        read::verify_topics(source, destination, &mirrors).await.map_err(|error| error.detail)?;
    problems.extend(problems::merge(errors).into_iter().map(|error| error.detail));
    if let Some(topic) = lagging_mirror(source, destination, link).await? {
        problems.push(format!(
            "the link orders its offsets, and mirror topic '{topic}' may lack the group's results; repeat the request \
             when it has caught up"
        ));
        return Ok(Targets::new());
    }
    Ok(unchanged.into_iter().flat_map(|mirror| targets_in(mirror, &at_source)).collect())
}
