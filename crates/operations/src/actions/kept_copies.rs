//! Gives up the copies of deleted topics for their successors (ADR 30). The link's task deletes them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use actors::lifecycle::deleted_topics::is_gone;
use actors::lifecycle::preflight::{PreflightError, deleted_offsets};
use api_model::{ReplaceCopies, ReplacedCopies, ReplacedCopy};
use assessment::protection::is_stop_final;
use assessment::snapshot::FleetSnapshot;
use catalog::Link;
use catalog::deleted_topics::DeletionStep;
use consensus::Applied;
use data_path::config::auto_create::superseded_copies;
use futures_util::future::try_join_all;
use kafka::client::confirm::topics::Presence;
use tokio::time::timeout;

use super::PROBE_TIMEOUT;
use crate::api::preflight::destination_of;
use crate::api::{Api, find_link};
use crate::error::{ApiError, ApiResult};

/// This covers a refresh of the link's metadata and the confirmation by the brokers.
const RETIREMENT_WAIT: Duration = Duration::from_secs(12);
/// Concurrent commands share their Raft entries.
const SUBMITTED_AT_ONCE: usize = 256;

pub async fn replace(
    api: &Api,
    cluster: &str,
    name: &str,
    body: ReplaceCopies,
    validate_only: bool,
) -> ApiResult<ReplacedCopies> {
    let applied = api.catalog();
    let link = find_link(&applied.catalog, cluster, name)?;
    let wanted = body.mirror_topic_names.map(BTreeSet::from_iter);
    let mut copies = Vec::new();
    let mut actions = Vec::new();
    let mut newly_replaced = BTreeSet::new();
    for copy in superseded_copies(link) {
        if wanted.as_ref().is_some_and(|wanted| !wanted.contains(&*copy.name)) {
            continue;
        }
        let kept_because = copy.reason_to_keep().map(str::to_owned);
        if kept_because.is_none() {
            actions.push(link.deletion_command(copy, DeletionStep::RequestReplacement));
            if !copy.source_deletion.is_some_and(|deletion| deletion.is_replacement_requested) {
                newly_replaced.insert(copy.name.clone());
            }
        }
        copies.push(ReplacedCopy {
            mirror_topic_name: copy.name.to_string(),
            deleted_at_ms: copy.source_deletion.unwrap_or_default().at_ms,
            kept_because,
        });
    }
    if link.is_paused() && !actions.is_empty() {
        return Err(ApiError::conflict(format!(
            "link '{name}' is paused, and deletes no copy: resume it first"
        )));
    }
    let mut warnings = Vec::new();
    // A client that waits repeats its dry run, which must not read all groups each time.
    if !newly_replaced.is_empty() {
        let destination =
            api.clients.destination_for_changes(&applied.catalog, link).map_err(PreflightError::from)?;
        let cluster = destination_of(link);
        warnings.extend(
            Box::pin(deleted_offsets::deletion_warning(&destination, &cluster, &newly_replaced)).await,
        );
    }
    if !validate_only {
        for actions in actions.chunks(SUBMITTED_AT_ONCE) {
            let submissions: Vec<_> =
                actions.iter().map(|action| api.submit(action.clone(), false)).collect();
            try_join_all(submissions).await?;
        }
    }
    let is_set_up =
        |name: &String| link.mirrors.get(name.as_str()).is_some_and(|mirror| mirror.producer.is_some());
    Ok(ReplacedCopies {
        copies,
        warnings,
        unmirrored: wanted.into_iter().flatten().filter(|name| !is_set_up(name)).collect(),
    })
}

/// Waits for the retirement of the mirrors whose source topics were deleted just now, and which would refuse a
/// promotion. Returns true if there were any, and all have left the link.
pub(super) async fn await_retirements(api: &Api, link: &Link, snapshot: &FleetSnapshot) -> bool {
    let applied = api.catalog();
    let mut mirrors: Vec<_> = link.mirrors.values().collect();
    mirrors.retain(|mirror| {
        !is_stop_final(mirror) && snapshot.unreadable_sources.contains(&link.key(&mirror.name))
    });
    if mirrors.is_empty() {
        return false;
    }
    let Ok(source) = api.clients.source(&applied.catalog, link) else { return false };
    let names: Vec<&str> = mirrors.iter().map(|mirror| &*mirror.source_topic).collect();
    let Ok(Ok(metadata)) = timeout(PROBE_TIMEOUT, source.metadata(Some(&names))).await else { return false };
    if !mirrors
        .iter()
        .all(|mirror| is_gone(Presence::of(&metadata, &mirror.source_topic), mirror.source_topic_id))
    {
        return false;
    }
    let have_left = |now: &Arc<Applied>| {
        mirrors.iter().all(|mirror| now.catalog.mirror(&link.key(&mirror.name)).is_none())
    };
    let mut watch = api.consensus.watch();
    matches!(timeout(RETIREMENT_WAIT, watch.wait_for(have_left)).await, Ok(Ok(_)))
}
