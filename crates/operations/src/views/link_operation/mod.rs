//! Describes the plan, the progress and the result of an operation on a whole link. The functions are pure.

mod outcomes;
mod plan;
mod progress;
mod stop_notice;

use api_model::{OperationState, OperationSummary};
use assessment::wording::rfc3339;
use catalog::link_operation::{LinkOperation, OperationKind, Phase};
use catalog::write_blocks::{BlockState, LateBlock};
use catalog::{Catalog, Link};

pub use self::outcomes::describe_failback;
pub use self::plan::{OperationPlan, PlannedReverseLink};
pub use self::progress::progress;

/// Returns true until the operation has ended and no step of its stops is pending. A cancellation lasts until the
/// writers are unblocked.
pub fn is_running(catalog: &Catalog, link: &Link, operation: &LinkOperation) -> bool {
    let unblocks = matches!(operation.kind, OperationKind::Promotion { .. } | OperationKind::Revert)
        && catalog.count_blocks(link, &[BlockState::Lifting]) > 0;
    operation.is_running()
        || unblocks
        || catalog.unfinished_in_operation(link).any(|(_, steps)| steps.has_pending())
}

pub fn has_refusal(catalog: &Catalog, link: &Link) -> bool {
    catalog.unfinished_in_operation(link).any(|(_, steps)| steps.refusals().next().is_some())
}

pub fn summary(catalog: &Catalog, link: &Link, operation: &LinkOperation) -> OperationSummary {
    let (state, ended_at_ms) = match operation.phase {
        Phase::Held | Phase::Running => (OperationState::Running, None),
        _ if is_running(catalog, link, operation) => (OperationState::Running, None),
        Phase::Cancelled { at_ms } => (OperationState::Cancelled, Some(at_ms)),
        Phase::Ended { at_ms } if operation.has_failed() || has_refusal(catalog, link) => {
            (OperationState::Failed, Some(at_ms))
        }
        Phase::Ended { at_ms } => (OperationState::Done, Some(at_ms)),
    };
    let is_released = matches!(operation.kind, OperationKind::Promotion { .. })
        && matches!(operation.phase, Phase::Running | Phase::Ended { .. })
        && state == OperationState::Running;
    OperationSummary {
        stops_are_final: is_released && operation.cancellable_mirrors(link).next().is_none(),
        number: link.operations.number,
        kind: kind_row(operation.kind),
        state,
        back_link: operation.back.as_ref().and_then(|back| Some(catalog.links.get(back)?.name.to_string())),
        started_at: rfc3339(operation.started_at_ms),
        ended_at: ended_at_ms.and_then(rfc3339),
        blocks_writes: operation.kind == OperationKind::Promotion { blocks_writes: true }
            && operation.is_running()
            && link.mirrors.values().all(|mirror| mirror.pending_late_block() != Some(LateBlock::Due))
            && catalog.count_blocks(link, &[BlockState::Requested, BlockState::Intended, BlockState::Placed])
                > 0,
        is_block_pending: operation.is_running()
            && catalog.count_blocks(link, &[BlockState::Requested, BlockState::Intended]) > 0,
        wave: operation.is_wave,
        cancels_at: link.block_deadline_ms().and_then(rfc3339),
    }
}

/// Returns the registered name of the link's source, or else its Kafka cluster id.
pub fn source_name(catalog: &Catalog, link: &Link) -> String {
    catalog
        .cluster(&link.source_cluster_id)
        .map_or(&link.source_cluster_id, |source| &source.name)
        .to_string()
}

/// Says how to free the topics that a failback needs from the mirrors of `other`. The text follows "the topic is".
pub fn describe_obstacle(other: &Link) -> String {
    let Link { name, destination, .. } = other;
    format!(
        "still a mirror of link '{name}' on '{destination}'; first run 'lockstep mirror delete TOPIC --link {name} \
         --cluster {destination}', which keeps its records"
    )
}

/// Returns the name of the cluster whose topics the operation turns into mirrors.
fn overwritten_name(catalog: &Catalog, link: &Link, kind: OperationKind) -> String {
    if kind == OperationKind::Revert { link.destination.to_string() } else { source_name(catalog, link) }
}

fn kind_row(kind: OperationKind) -> api_model::OperationKind {
    match kind {
        OperationKind::Failover => api_model::OperationKind::Failover,
        OperationKind::Promotion { .. } => api_model::OperationKind::Promotion,
        OperationKind::Failback => api_model::OperationKind::Failback,
        OperationKind::Revert => api_model::OperationKind::Revert,
    }
}
