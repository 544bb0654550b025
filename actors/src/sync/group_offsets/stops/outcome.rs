//! Turns the results of groups into what each topic is owed, waits for or reports. The module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api_model::limits::LISTED_MAX;
use catalog::MirrorTopic;
use catalog::risks::{ObservedRisk, RiskChange, RiskKind};
use catalog::unfinished::{Owed, OwedOffset, OwedOffsets, Unfinished};
use data_path::status::problem::{Problem, ProblemKind};
use kafka::api::fetch::TopicPartition;
use kafka::api::groups::GroupOffset;
use offset_rules::kept;
use offset_rules::ledger::{Ledger, fingerprint};
use offset_rules::owed::{UNKNOWN, identity, owe};
use offset_rules::plan::KeptOffset;

use crate::sync::group_offsets::findings::WITHOUT_OFFSET;
use crate::sync::group_offsets::requests::commit::{GroupCommitError, GroupResult, StopWork};
use crate::sync::group_offsets::requests::scan::Topics;
use crate::sync::group_offsets::with_group;
use crate::sync::stop_set::StepOutcome;
use crate::sync::wait::Wait;

/// The reason why the destination has not taken a group's offsets.
enum Obstacle {
    Gate,
    Transient(String),
    Members,
    Refusal(String),
}

/// The reason why an ordered link holds offsets back.
#[derive(Clone)]
pub struct Hold {
    pub message: String,
    pub cause: HoldCause,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum HoldCause {
    /// The destination did not respond. A stop waits for it without a limit.
    Destination,
    /// The source or another mirror is in trouble, which may never end.
    Unreleased,
    /// The mirrors have passed the offsets, so only a cut limits them.
    Cut,
}

#[derive(Default)]
pub struct GroupOutcome {
    left: BTreeMap<TopicPartition, OwedOffset>,
    /// The stored offsets that the group now has.
    delivered: BTreeMap<TopicPartition, OwedOffset>,
    obstacle: Option<Obstacle>,
    /// The stored offsets that were not committed, because the position's author is unknown.
    undecided: BTreeMap<TopicPartition, OwedOffset>,
    kept: Vec<KeptOffset>,
    /// The topics in which the group has members and commits of its own, and is therefore owed nothing.
    migrated: Topics,
    pub held: Topics,
}

impl GroupOutcome {
    pub fn of(work: &StopWork, result: GroupResult, ledger: &Ledger) -> Self {
        let is_rejected = result.rejection.is_some_and(|code| !code.is_retriable());
        let obstacle = result.outcome.err().map(|error| match error {
            GroupCommitError::NotSent => Obstacle::Gate,
            GroupCommitError::InUse => Obstacle::Members,
            GroupCommitError::Failed(error)
                if is_rejected
                    || matches!(error.kind, ProblemKind::NotAuthorized | ProblemKind::Misconfigured) =>
            {
                Obstacle::Refusal(error.detail)
            }
            GroupCommitError::Failed(error) => Obstacle::Transient(error.detail),
        });
        let mut outcome = Self { obstacle, ..Self::default() };
        if result.plan.is_none() {
            outcome.add_unread(&result.group, work, ledger);
        }
        for (at, owed) in &work.stored.owed {
            let was_there = result.found.get(at).is_some_and(|found| found.offset == owed.offset);
            if was_there || result.committed.contains(at) {
                outcome.delivered.insert(at.clone(), owed.clone());
            }
        }
        let plan = result.plan.unwrap_or_default();
        for (at, position) in plan.commits.iter().filter(|(at, _)| !result.committed.contains(*at)) {
            outcome.left.insert(at.clone(), owe(position, result.found.get(at).map(identity)));
        }
        for (at, owed) in work.stored.owed.iter().filter(|(at, _)| plan.undecided.contains(*at)) {
            // The next attempt takes the position for a client's, and ends the step.
            outcome.undecided.insert(at.clone(), OwedOffset { replaces: None, ..owed.clone() });
        }
        if matches!(outcome.obstacle, Some(Obstacle::Members)) {
            let has_migrated = |at: &TopicPartition, owed: &mut OwedOffset| {
                result
                    .found
                    .get(at)
                    .is_some_and(|found| found.has_leader_epoch || found.offset == owed.offset)
                    || ledger.is_foreign(&result.group, at)
            };
            outcome.migrated = outcome.left.extract_if(.., has_migrated).map(|(at, _)| at.topic).collect();
        }
        for (at, owed) in &mut outcome.left {
            owed.is_restored = work.stored.is_restored(at) && !work.targets.contains_key(at);
        }
        outcome.held.extend(plan.held);
        Self { kept: plan.kept, ..outcome }
    }

    /// Owes a group whose coordinator did not respond every offset that it is not known to have.
    fn add_unread(&mut self, group: &str, work: &StopWork, ledger: &Ledger) {
        for (at, saved) in &work.stored.restored {
            self.left.insert(at.clone(), owe(&GroupOffset::new(saved.offset, &saved.metadata), None));
        }
        self.left.extend(work.stored.owed.clone());
        for (at, target) in &work.targets {
            let last = ledger.last_commit(group, at);
            if last == Some(fingerprint(target)) && !ledger.is_in_doubt(group, at) {
                self.left.remove(at);
                continue;
            }
            let limit = work.limits.get(at).map(|limit| limit.as_ref().map(|limit| limit.offset));
            if limit.is_some_and(|limit| limit < Some(target.offset)) {
                self.held.insert(at.topic.clone());
                continue;
            }
            let stored = work.stored.owed.get(at).map_or(Some(UNKNOWN), |owed| owed.replaces);
            self.left.insert(at.clone(), owe(target, last.or(stored)));
        }
    }
}

#[derive(Default)]
pub struct TopicOutcome {
    pub unfinished: Unfinished,
    pub remarks: Vec<String>,
    /// The stored offsets that each group now has.
    delivered: BTreeMap<String, OwedOffsets>,
    is_gate_closed: bool,
    /// The cause for the first group whose offsets are pending.
    pending: Option<String>,
    /// True after a refusal for another reason than members, which show that a group has migrated.
    has_refusal: bool,
    hold: Option<Hold>,
    /// The groups that lack an offset because they have members.
    missing: BTreeSet<String>,
}

impl TopicOutcome {
    fn add_left(&mut self, group: &str, offsets: OwedOffsets, obstacle: &Obstacle) {
        let owed = match obstacle {
            Obstacle::Gate => {
                self.is_gate_closed = true;
                Owed::pending(offsets)
            }
            Obstacle::Transient(cause) => {
                self.pending.get_or_insert_with(|| with_group(group, cause.clone()));
                Owed::pending(offsets)
            }
            Obstacle::Members => {
                if offsets.values().any(|owed| owed.replaces.is_none()) {
                    self.missing.insert(group.to_owned());
                }
                let refusal = format!(
                    "group '{group}' has members at the destination, so its offsets are not synced: stop those consumers"
                );
                Owed::refused(offsets, refusal)
            }
            Obstacle::Refusal(cause) => {
                self.has_refusal = true;
                Owed::refused(offsets, format!("group '{group}' did not get its offsets: {cause}"))
            }
        };
        self.unfinished.groups.insert(group.to_owned(), owed);
    }

    fn add_undecided(&mut self, group: &str, offsets: OwedOffsets) {
        if let Some(owed) = self.unfinished.groups.get_mut(group) {
            // The step has another obstacle, so these offsets are reported after that one.
            let unknown = |owed| OwedOffset { replaces: Some(UNKNOWN), ..owed };
            owed.value.extend(offsets.into_iter().map(|(partition, owed)| (partition, unknown(owed))));
            return;
        }
        let named =
            offsets.iter().map(|(partition, owed)| format!("{} in partition {partition}", owed.offset));
        let refusal = format!(
            "group '{group}' did not get the source's offset {}, because it is not known who committed its current \
             position. Reset the group if that position is wrong. A repeated command leaves it unchanged",
            kept::list(named).unwrap_or_default()
        );
        self.unfinished.groups.insert(group.to_owned(), Owed::refused(offsets, refusal));
    }

    /// Replaces the pending offsets in `steps` with those that are left. Returns the groups that got all of theirs.
    pub fn settle(mut self, steps: &mut Unfinished) -> Vec<String> {
        let mut repaired = Vec::new();
        for (group, owed) in steps.groups.extract_if(.., |_, owed| owed.is_pending()) {
            let delivered = self.delivered.remove(&group).unwrap_or_default();
            let mut missed = owed.value;
            missed.retain(|partition, _| !delivered.contains_key(partition));
            if let Some(left) = self.unfinished.groups.get_mut(&group) {
                // An offset that gave way to the group's own commit stays listed, so that no later attempt claims a repair.
                for (partition, offset) in missed {
                    left.value.entry(partition).or_insert(offset);
                }
            } else if missed.is_empty() {
                repaired.push(group);
            }
        }
        steps.groups.extend(self.unfinished.groups);
        repaired
    }

    pub fn pending_wait(&self) -> Option<Wait> {
        if self.is_gate_closed { Some(Wait::Gate) } else { self.pending.clone().map(Wait::GroupOffsets) }
    }

    /// No group at the destination holds the fence, because the catalog stores the offsets that it is owed.
    pub fn before_fence(self) -> Result<Unfinished, Wait> {
        if self.is_gate_closed {
            return Err(Wait::Gate);
        }
        if let Some(hold) = self.hold.filter(|hold| hold.cause != HoldCause::Cut) {
            return Err(Wait::GroupSync(hold.message));
        }
        Ok(self.unfinished)
    }

    /// An offset that is held back cannot be owed, because nothing would release it after the stop.
    pub fn after_fence(mut self, topic: &Arc<str>, may_retry: bool) -> Result<StepOutcome, Wait> {
        if self.is_gate_closed {
            return Err(Wait::Gate);
        }
        if let Some(hold) = self.hold
            && (hold.cause == HoldCause::Destination || (hold.cause == HoldCause::Unreleased && may_retry))
        {
            return Err(Wait::GroupOffsets(hold.message));
        }
        if self.remarks.len() > LISTED_MAX {
            let more = self.remarks.drain(..self.remarks.len() - LISTED_MAX).count();
            self.remarks.push(format!("and {more} more groups"));
        }
        let problem = |remark| {
            Problem::of_topic(
                ProblemKind::StopRemark,
                topic,
                format!("the last sync of group offsets: {remark}"),
            )
        };
        Ok(StepOutcome {
            problems: self.remarks.iter().map(problem).collect(),
            risks: Vec::new(),
            unfinished: self.unfinished,
        })
    }
}

#[derive(Default)]
pub struct Outcomes(BTreeMap<Arc<str>, TopicOutcome>);

impl Outcomes {
    pub fn of(groups: BTreeMap<String, GroupOutcome>, hold: Option<&Hold>) -> Self {
        let mut topics: BTreeMap<Arc<str>, TopicOutcome> = BTreeMap::new();
        for (group, outcome) in groups {
            if let Some(obstacle) = &outcome.obstacle {
                for (topic, offsets) in by_topic(outcome.left) {
                    topics.entry(topic).or_default().add_left(&group, offsets, obstacle);
                }
            }
            for (topic, offsets) in by_topic(outcome.delivered) {
                topics.entry(topic).or_default().delivered.insert(group.clone(), offsets);
            }
            for (topic, offsets) in by_topic(outcome.undecided) {
                topics.entry(topic).or_default().add_undecided(&group, offsets);
            }
            for kept in outcome.kept.chunk_by(|one, next| one.partition.topic == next.partition.topic) {
                let remark = kept::after_promotion(kept).map(|remark| with_group(&group, remark));
                topics.entry(kept[0].partition.topic.clone()).or_default().remarks.extend(remark);
            }
            for topic in outcome.migrated {
                let remark = "has members at the destination, so it keeps its own offsets there";
                topics.entry(topic).or_default().remarks.push(with_group(&group, remark.into()));
            }
            for topic in outcome.held {
                let of_topic = topics.entry(topic).or_default();
                of_topic.remarks.extend(hold.map(|hold| with_group(&group, hold.message.clone())));
                of_topic.hold = hold.cloned();
            }
        }
        Self(topics)
    }

    /// Adds the outcomes of other topics.
    pub fn extend(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    pub fn take(&mut self, topic: &str) -> TopicOutcome {
        self.0.remove(topic).unwrap_or_default()
    }

    /// Returns the change of the mirror's risk, or `None` if a failed request may hide such a group.
    pub fn missing_offsets(&self, mirror: &MirrorTopic) -> Option<RiskChange> {
        let risk = match self.0.get(&mirror.name) {
            Some(topic) if !topic.missing.is_empty() => Some(ObservedRisk {
                groups: topic.missing.iter().collect(),
                ..ObservedRisk::new(WITHOUT_OFFSET)
            }),
            Some(topic) if topic.pending.is_some() || topic.has_refusal => return None,
            _ => None,
        };
        Some(RiskChange::of_mirror(mirror, RiskKind::GroupWithoutOffset, risk))
    }
}

fn by_topic(offsets: BTreeMap<TopicPartition, OwedOffset>) -> BTreeMap<Arc<str>, OwedOffsets> {
    let mut topics: BTreeMap<Arc<str>, OwedOffsets> = BTreeMap::new();
    for (at, owed) in offsets {
        topics.entry(at.topic).or_default().insert(at.partition, owed);
    }
    topics
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_repaired_only_if_it_got_every_offset_in_some_attempt() {
        let offsets = |partitions: &[i32]| -> OwedOffsets {
            partitions.iter().map(|partition| (*partition, owe(&GroupOffset::new(5, ""), None))).collect()
        };
        for (delivered_first, expected) in [(&[0][..], &["g"][..]), (&[], &[])] {
            let mut steps = Unfinished::default();
            steps.groups.insert("g".into(), Owed::pending(offsets(&[0, 1])));
            let mut first = TopicOutcome::default();
            first.delivered.insert("g".into(), offsets(delivered_first));
            first.add_left("g", offsets(&[1]), &Obstacle::Gate);
            assert!(first.settle(&mut steps).is_empty());
            let mut second = TopicOutcome::default();
            second.delivered.insert("g".into(), offsets(&[1]));
            assert_eq!(second.settle(&mut steps), expected);
            assert!(steps.is_empty());
        }
    }

    #[test]
    fn held_offsets_wait_for_a_slow_destination_even_after_the_last_retry() {
        let waits = |may_retry| {
            [HoldCause::Destination, HoldCause::Unreleased, HoldCause::Cut].map(|cause| {
                let hold = Some(Hold { message: "held".into(), cause });
                let outcome = TopicOutcome { hold, ..TopicOutcome::default() };
                outcome.after_fence(&"orders".into(), may_retry).is_err()
            })
        };
        assert_eq!(waits(true), [true, true, false]);
        assert_eq!(waits(false), [true, false, false]);
    }
}
