//! The steps that a failover, a promotion, a failback and a revert of a whole link share (ADR 23).
//!
//! A request first reads its facts. A pure function then derives a [`Decision`] from them, and one catalog command
//! starts the operation. The link's task continues it.

pub mod registry_mirrors;
pub(super) mod skipping;

use std::collections::BTreeMap;

use api_model::LinkOperationRow;
use api_model::limits::DETAILED_MAX;
use assessment::protection::{Facts, is_stop_final};
use assessment::snapshot::FleetSnapshot;
use catalog::link_operation::{OperationKind, OperationRequest};
use catalog::{Action, Catalog, Link, MirrorStatus, MirrorTopic};

use crate::api::{Api, find_link};
use crate::error::{ApiError, ApiResult};
use crate::views::link_operation::{self as view, OperationPlan};

const PARTLY_THE_SAME: &str =
    "It has some of the same topics, so do not stop all of it. If the clients of another topic must move too";

/// What an operation would do, and the request that starts it unless the plan has a refusal.
pub struct Decision {
    pub plan: OperationPlan,
    pub request: OperationRequest,
}

/// Returns the progress or the result of the link's latest operation.
pub async fn describe(api: &Api, cluster: &str, link: &str) -> ApiResult<LinkOperationRow> {
    let applied = api.catalog();
    let catalog = &applied.catalog;
    let link = find_link(catalog, cluster, link)?;
    let Some(operation) = &link.operations.latest else {
        return Err(ApiError::not_found(format!(
            "link '{}' has no failover, promotion, failback or revert",
            link.name
        )));
    };
    let back = operation.receiving_link(link).and_then(|back| catalog.links.get(back));
    let mut pending: Vec<_> = with_status(link, MirrorStatus::PendingStopped).collect();
    pending.extend(back.into_iter().flat_map(|back| with_status(back, MirrorStatus::PendingMirror)));
    let snapshot = match pending.len() {
        _ if !view::is_running(catalog, link, operation) => {
            FleetSnapshot { taken_at_ms: api.clock.now_ms(), ..FleetSnapshot::default() }
        }
        1.. => {
            // Any mirror of the link brings the link's tasks into the snapshot.
            pending.extend(with_status(link, MirrorStatus::Stopped).take(1));
            api.fleet.mirrors(catalog, &pending).await
        }
        0 => {
            api.fleet
                .links(catalog, std::iter::once(link).chain(back.filter(|back| back.id != link.id)))
                .await
        }
    };
    let mut row = view::progress(Facts { catalog, link, snapshot: &snapshot }, operation);
    match operation.kind {
        OperationKind::Failover => row.next_steps.extend(other_links(api, catalog, link, false)),
        OperationKind::Promotion { .. }
            if row.operation.state == api_model::OperationState::Done && !operation.is_wave =>
        {
            row.next_steps.extend(other_links(api, catalog, link, true));
        }
        _ => {}
    }
    Ok(row)
}

/// Names the caller's links that still mirror from the same source, because they are easily forgotten in an emergency.
fn other_links(api: &Api, catalog: &Catalog, link: &Link, is_promotion: bool) -> Vec<String> {
    let source = view::source_name(catalog, link);
    let others = catalog.links.values().filter(|other| {
        other.id != link.id
            && other.source_cluster_id == link.source_cluster_id
            && api.caller.has_link(catalog, other)
            && !catalog.routes().is_active_active(other)
            && !other.mirrors.values().all(|mirror| is_stop_final(mirror))
    });
    let steps = others.map(|other| {
        let Link { name, destination, .. } = &**other;
        let advice = match (repeated_topics(link, other, is_promotion), is_promotion) {
            (Overlap::None, true) => {
                format!("If its clients must move too, run: lockstep link promote {name} --cluster {destination}")
            }
            (Overlap::None, false) => {
                format!("If its clients must move too, run: lockstep link failover {name} --cluster {destination}")
            }
            (Overlap::Some, true) => format!(
                "{PARTLY_THE_SAME}, run: lockstep mirror promote TOPIC --link {name} --cluster {destination}"
            ),
            (Overlap::Some, false) => format!(
                "{PARTLY_THE_SAME}, run: lockstep mirror failover TOPIC --link {name} --cluster {destination}"
            ),
            (Overlap::All, _) => format!(
                "It has the same topics, so do not stop it too. For what it protects now, run: lockstep link describe \
                 {name} --cluster {destination}"
            ),
        };
        format!("Link '{name}' still mirrors '{source}' to '{destination}'. {advice}")
    });
    crate::views::truncate_list(steps, |count| format!("{count} more links mirror '{source}'."))
}

enum Overlap {
    None,
    Some,
    All,
}

/// Says how many of the running mirrors of `other` have a topic whose clients the latest operation of `link` may have moved.
fn repeated_topics(link: &Link, other: &Link, is_promotion: bool) -> Overlap {
    let topics = link.operations.latest.iter().flat_map(|latest| &latest.topics);
    let stopped = BTreeMap::from_iter(topics.map(|(name, topic)| (&topic.source_topic, name)));
    let running = other.mirrors.values().filter(|mirror| !is_stop_final(mirror));
    // A failover to another name serves other readers or a test.
    let (same, different): (Vec<_>, Vec<_>) = running.partition(|mirror| {
        let name = stopped.get(&mirror.source_topic);
        name.is_some_and(|name| is_promotion || [&mirror.source_topic, &mirror.name].contains(name))
    });
    match (same.is_empty(), different.is_empty()) {
        (true, _) => Overlap::None,
        (false, true) => Overlap::All,
        (false, false) => Overlap::Some,
    }
}

fn with_status(link: &Link, status: MirrorStatus) -> impl Iterator<Item = (&Link, &MirrorTopic)> {
    link.mirrors
        .values()
        .filter(move |mirror| mirror.status == status)
        .take(DETAILED_MAX)
        .map(move |mirror| (link, &**mirror))
}

/// Retries the steps that were refused to the topics of the link's operation, and returns its progress.
pub(super) async fn repeat(api: &Api, link: &Link, validate_only: bool) -> ApiResult<LinkOperationRow> {
    let applied = api.catalog();
    let has_refusal =
        applied.catalog.links.get(&link.id).is_some_and(|link| view::has_refusal(&applied.catalog, link));
    if has_refusal && !validate_only {
        api.submit(Action::RetryUnfinished { link: link.id.clone(), topic: None }, false).await?;
    }
    describe(api, &link.destination, &link.name).await
}

/// Returns the plan in a dry run. Otherwise submits the request, unless a topic has refused it.
pub(super) async fn start(
    api: &Api,
    link: &Link,
    Decision { plan, request }: Decision,
    validate_only: bool,
) -> ApiResult<LinkOperationRow> {
    match plan.refusal() {
        Some(refusal) if !validate_only => return Err(ApiError::conflict(refusal)),
        Some(_) => {}
        None => {
            api.submit(Action::RequestOperation { link: link.id.clone(), request }, validate_only).await?
        }
    }
    if validate_only {
        return Ok(plan.into_row(&api.catalog().catalog, link));
    }
    let mut row = repeat(api, link, false).await?;
    row.warnings.extend(crate::views::truncate_list(plan.warnings.into_iter(), |count| {
        format!("and {count} more warnings")
    }));
    row.clients = plan.clients;
    row.shared = plan.shared;
    Ok(row)
}
