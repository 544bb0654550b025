//! Stops sets of mirror topics (ADR 28). A promotion first catches up with the source, and a failover does not. The
//! stop is then final, which the catalog calls "fenced". Fence markers are written only if a node may still write.
//!
//! The link's manager runs the stop, and the next manager can repeat every step. Lockstep writes no record to a topic
//! once it is STOPPED.
//!
//! Until a stop is final:
//! - `promotions` is the loop that takes all promotions of a link to their fence.
//! - `promotion` and [`catch_up`] decide when one of them may proceed.
//! - `hold` keeps those of a whole link together, and `unread` finds the groups that have not finished.
//! - `log_ends` reads the log ends of both topics, and `source_producers` names the producers that still write.
//! - `confirm` checks that other brokers agree on the leaders and coordinators that were read.
//! - `schema_pass` holds a promotion for the last pass of the schema sync, and `before_fence` for that of the others.
//! - `landing` completes a consistent cut before the fence of a failover.
//!
//! Afterwards:
//! - `final_stops` is the loop that takes all final stops of a link to STOPPED.
//! - `stopping` decides which topics take which step together, and `steps` performs the steps.
//! - [`fence`] keeps late writes out.
//! - `loss` finds out what the topics lack, with `log_starts` for their starts and `last_records` for their ends.
//! - `origin` adds what the end of a chain lacks beyond its own source.
//! - `configs` restores the configs that were held while mirroring.
//! - `evidence` finds what nobody has checked for a topic.
//! - `record` stores the results, and [`reports`] ensures that they arrive before a restarted loop fences again.
//! - `finish` is the task that retries what a stopped topic is still owed.

mod before_fence;
pub mod catch_up;
pub(crate) mod configs;
mod confirm;
pub(crate) mod evidence;
pub mod fence;
pub(crate) mod final_stops;
pub(crate) mod finish;
pub(crate) mod hold;
pub(crate) mod landing;
mod last_records;
mod late_block;
mod log_ends;
mod log_starts;
mod loss;
mod origin;
mod promotion;
pub(crate) mod promotions;
mod record;
pub mod reports;
mod schema_pass;
mod size_limits;
mod source_producers;
mod steps;
mod stopping;
pub(crate) mod unread;

use std::sync::Arc;
use std::time::Duration;

use catalog::{MirrorStatus, MirrorTopic, NodeId};
use data_path::config::link_size::LinkSize;
use kafka::net::connection::Gate;

use crate::sync::context::LinkContext;

/// Returns the time limit of one request after `attempt` earlier attempts: from 3 s to about 3 minutes.
fn request_limit(attempt: usize) -> Duration {
    Duration::from_secs(3 << attempt.min(6))
}

/// Works like [`request_limit`], but spares a large link the attempts that are too short for it.
fn sized_request_limit(attempt: usize, size: LinkSize) -> Duration {
    request_limit(attempt).max(request_limit(0) * size.urgent_factor())
}

/// Returns true if the mirror is PENDING_STOPPED and `node` is responsible for stopping it.
fn is_stopped_by(mirror: &MirrorTopic, node: NodeId) -> bool {
    mirror.status == MirrorStatus::PendingStopped && mirror.is_managed_by(node)
}

fn assignment_epoch(mirror: &MirrorTopic) -> Option<u64> {
    mirror.manager_assignment().map(|assignment| assignment.epoch)
}

/// Returns true if both entries describe the same phase of the same stop, under the same assignment.
fn is_same_stop(earlier: &MirrorTopic, later: &MirrorTopic) -> bool {
    earlier.producer == later.producer
        && assignment_epoch(earlier) == assignment_epoch(later)
        && earlier.is_fenced() == later.is_fenced()
        && earlier.is_landing() == later.is_landing()
}

/// Returns a gate that is open while this node must stop all these mirrors. A node that was isolated or paused
/// therefore writes nothing after another node has finished the stop.
fn stop_gate(context: &LinkContext, mirrors: Vec<Arc<MirrorTopic>>) -> Gate {
    let node = context.node;
    context.permit(move |_, link| {
        mirrors.iter().all(|mirror| {
            let current = link.mirrors.get(&mirror.name);
            current.is_some_and(|current| is_same_stop(mirror, current) && is_stopped_by(current, node))
        })
    })
}
