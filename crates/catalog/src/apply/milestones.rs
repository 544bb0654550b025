//! Records the end of an operation, and a change of protection.

use crate::Feature;
use crate::audit::Change;
use crate::command::Outcome;
use crate::events::LinkName;
use crate::link_operation::{LinkOperation, Phase, TopicState};
use crate::milestones::{Ending, OperationEnd};
use crate::model::{Catalog, Link, LinkId};

impl Catalog {
    /// Records the link's latest operation, which has just ended.
    pub(super) fn record_operation_end(&mut self, id: &LinkId) {
        let Some(link) = self.links.get(id).filter(|_| self.supports(Feature::SafeDefaults)) else { return };
        let Some(operation) = &link.operations.latest else { return };
        let is_incomplete = operation.has_failed() || self.unfinished_in_operation(link).next().is_some();
        let (ending, at_ms) = match operation.phase {
            Phase::Held | Phase::Running => return,
            Phase::Cancelled { at_ms } => (Ending::Cancelled, at_ms),
            Phase::Ended { at_ms } if is_incomplete => (Ending::Incomplete, at_ms),
            Phase::Ended { at_ms } => (Ending::Done, at_ms),
        };
        let end = OperationEnd {
            kind: operation.kind,
            ending,
            topics: operation.topics.len() as u64,
            duration_ms: at_ms.saturating_sub(operation.started_at_ms).max(0),
            lost: if ending == Ending::Cancelled { Some(0) } else { loss(link, operation) },
        };
        self.record_own_change(Change::OperationEnded { link: LinkName::of(link), end }, at_ms);
    }

    /// Records a change that a node has observed, unless an earlier Raft leader has done so.
    pub(super) fn record_protection(&mut self, change: Change, at_ms: i64) -> Outcome {
        let change = change.bounded();
        let Change::ProtectionChanged { link, level, .. } = &change else { return Outcome::Unchanged };
        if self.link_on(&link.destination, &link.name).is_none()
            || self.milestones.protection(link) == Some(level)
        {
            return Outcome::Unchanged;
        }
        self.record_own_change(change, at_ms);
        Outcome::Done
    }
}

fn loss(link: &Link, operation: &LinkOperation) -> Option<i64> {
    // Nothing has counted the records of a selected topic that has no mirror.
    if operation.kind.stops_mirrors() && (operation.unmirrored.count > 0 || operation.may_miss_topics) {
        return None;
    }
    let mut changed = operation.topics.iter().filter(|(_, topic)| topic.state != TopicState::Unchanged);
    changed.try_fold(0, |sum: i64, (name, topic)| {
        let lost = match operation.kind.stops_mirrors() {
            true => {
                let mirror = topic.promoted.as_ref().or(link.mirrors.get(name))?;
                // The mirror of a cancelled promotion runs on.
                if mirror.stop.is_none() {
                    return Some(sum);
                }
                mirror.lacking_at(&mirror.stopped().ok()?.ends)?
            }
            false => topic.failback.as_ref().map_or(0, |failback| failback.lost()),
        };
        Some(sum.saturating_add(lost))
    })
}
