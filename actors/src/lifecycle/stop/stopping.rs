//! The progress of final stops, and the choice of the topics that take a step together. This module does no I/O.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::MirrorTopic;
use catalog::stop::StopKind;
use data_path::config::link_size::LinkSize;
use data_path::status::waits::Awaits;
use runtime::backoff::ExponentialBackoff;
use tokio::time::Instant;

use super::fence::{FenceResult, FenceRetryState};
use crate::sync::stop_set::StepOutcome;
use crate::sync::wait::Wait;

const RETRY: ExponentialBackoff =
    ExponentialBackoff { first: Duration::from_millis(200), max: Duration::from_secs(5) };

/// A healthy node acknowledges within a few round trips. A failover is urgent, so it waits only briefly for the others.
const FAILOVER_ACKNOWLEDGED_WITHIN: Duration = Duration::from_secs(3);
/// A promotion is planned, so it also outlasts a Raft election.
const PROMOTION_ACKNOWLEDGED_WITHIN: Duration = Duration::from_secs(10);

/// Each topic has its own fence. A fenced topic waits this long for the others, so that they go on as one set.
const GATHER_MAX: Duration = Duration::from_secs(1);

/// The steps of a final stop, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    Acknowledgements,
    FenceDecision,
    /// A completed fence is not repeated, because each fence uses an offset in every partition.
    Fence,
    Loss,
    Offsets,
    Configs,
    /// The ACLs are the last write, because they admit producers, and a DENY among them may apply to Lockstep.
    Acls,
    Record,
    Done,
}

impl Step {
    fn next(self) -> Self {
        match self {
            Self::Acknowledgements => Self::FenceDecision,
            Self::FenceDecision => Self::Fence,
            Self::Fence => Self::Loss,
            Self::Loss => Self::Offsets,
            Self::Offsets => Self::Configs,
            Self::Configs => Self::Acls,
            Self::Acls => Self::Record,
            Self::Record | Self::Done => Self::Done,
        }
    }

    /// Returns the clusters whose delay can be the cause of a wait at this step.
    pub fn awaits(self, is_promotion: bool) -> Awaits {
        match self {
            Self::Acknowledgements | Self::FenceDecision | Self::Record | Self::Done => Awaits::Fleet,
            Self::Loss => Awaits::BothClusters,
            Self::Offsets | Self::Configs | Self::Acls if is_promotion => Awaits::BothClusters,
            Self::Fence | Self::Offsets | Self::Configs | Self::Acls => Awaits::Destination,
        }
    }

    /// Completes the phrase "The mirror waits for".
    pub fn phrase(self) -> &'static str {
        match self {
            Self::Acknowledgements => "its current and former owners to acknowledge the stop",
            Self::FenceDecision => "the Raft leader to record whether the stop needs a fence",
            Self::Fence => "the destination to confirm where its records end",
            Self::Loss => "the last reading of its source",
            Self::Offsets => "the final sync of its consumer group offsets",
            Self::Configs => "its topic configs to be written",
            Self::Acls => "its ACLs to be written",
            Self::Record | Self::Done => "the Raft leader to record the stop",
        }
    }
}

/// One mirror whose stop is final.
pub(super) struct Stopping {
    pub mirror: Arc<MirrorTopic>,
    pub step: Step,
    /// The number of earlier attempts at this step.
    pub attempt: usize,
    pub due_at: Instant,
    pause: Duration,
    gather_max: Duration,
    /// The reason why the last attempt did not complete the step.
    pub wait: Option<Wait>,
    pub fence: FenceRetryState,
    pub fenced: FenceResult,
    pub outcomes: BTreeMap<Step, StepOutcome>,
}

impl Stopping {
    pub fn new(mirror: Arc<MirrorTopic>, size: LinkSize, now: Instant) -> Self {
        let limit =
            if is_promotion(&mirror) { PROMOTION_ACKNOWLEDGED_WITHIN } else { FAILOVER_ACKNOWLEDGED_WITHIN };
        // A large promotion becomes final in parts, and each set reads all groups and ACLs.
        let gather_max = if is_promotion(&mirror) { GATHER_MAX * size.factor() } else { GATHER_MAX };
        Self {
            mirror,
            gather_max,
            step: Step::Acknowledgements,
            attempt: 0,
            due_at: now + limit * size.urgent_factor(),
            pause: RETRY.first,
            wait: None,
            fence: FenceRetryState::default(),
            fenced: FenceResult::default(),
            outcomes: BTreeMap::new(),
        }
    }

    /// Takes the catalog's current entry, and completes the steps that only wait for the catalog.
    pub fn observe(&mut self, mirror: &Arc<MirrorTopic>, now: Instant) {
        self.mirror = mirror.clone();
        if self.step == Step::Acknowledgements {
            // The acknowledgements of a failover bring the last known lag, even when the fence is decided already.
            let wants_lag = !is_promotion(mirror);
            let needs_more =
                (wants_lag || mirror.writers.is_undecided()) && !mirror.unacknowledged().is_empty();
            if !needs_more || now >= self.due_at {
                self.advance(now);
            }
        }
        if self.step == Step::FenceDecision && !mirror.writers.is_undecided() {
            self.advance(now);
        }
    }

    /// Takes the result of an attempt at the current step.
    pub fn conclude(&mut self, result: Result<StepOutcome, Wait>, now: Instant) {
        match result {
            Ok(outcome) => {
                self.outcomes.insert(self.step, outcome);
                self.advance(now);
            }
            Err(wait) => {
                self.wait = Some(wait);
                self.attempt += 1;
                self.due_at = now + self.pause;
                self.pause = RETRY.after(self.pause);
            }
        }
    }

    fn advance(&mut self, now: Instant) {
        // Offsets that the catalog could not store were retried. The topic is open, so its other steps stay done.
        if self.step == Step::Offsets && self.outcomes.contains_key(&Step::Acls) {
            self.step = Step::Record;
            return;
        }
        self.step = self.step.next();
        // Nothing is written for a topic that was deleted or recreated.
        if self.fenced.is_gone && self.step > Step::Loss {
            self.step = self.step.max(Step::Record);
        }
        self.attempt = 0;
        self.due_at = now;
        self.pause = RETRY.first;
        self.wait = None;
    }

    /// Returns true while the topic is on its first way through the fence.
    pub fn will_soon_be_fenced(&self) -> bool {
        self.step <= Step::Fence && (self.attempt == 0 || self.step == Step::FenceDecision)
    }
}

pub(super) fn is_promotion(mirror: &MirrorTopic) -> bool {
    mirror.stop.as_ref().is_some_and(|stop| stop.kind == StopKind::Promote)
}

/// What the loop does next.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Plan {
    /// The topics of each set that starts now.
    pub sets: Vec<Vec<Arc<str>>>,
    pub next_due_at: Option<Instant>,
}

/// Groups the topics that are due. Topics that have failed at a step never join those that reach it for the first time.
pub(super) fn plan<'a>(idle: impl Iterator<Item = &'a Stopping>, expects_more: bool, now: Instant) -> Plan {
    let mut groups: BTreeMap<_, Vec<&Stopping>> = BTreeMap::new();
    for topic in idle.filter(|topic| topic.step != Step::Done) {
        groups.entry((topic.step, topic.attempt, is_promotion(&topic.mirror))).or_default().push(topic);
    }
    let mut plan = Plan::default();
    for ((step, attempt, _), topics) in groups {
        let mut due_at = topics.iter().map(|topic| topic.due_at).min().unwrap_or(now);
        if step == Step::Loss && attempt == 0 && expects_more {
            due_at += topics[0].gather_max;
        }
        let names = topics.iter().map(|topic| topic.mirror.name.clone());
        if due_at > now || step == Step::Acknowledgements {
            plan.next_due_at = Some(plan.next_due_at.map_or(due_at, |other| other.min(due_at)));
        } else if step == Step::Fence {
            // The fences start together and so share their reads, but none waits for another topic's leader.
            plan.sets.extend(names.map(|name| vec![name]));
        } else {
            plan.sets.push(names.collect());
        }
    }
    plan
}

#[cfg(test)]
mod tests {
    use data_path::support::fixture;

    use super::*;

    fn at(step: Step, name: &str, now: Instant) -> Stopping {
        let mirror = fixture::link(&[(name, Vec::new())]).mirrors[name].clone();
        Stopping { step, due_at: now, ..Stopping::new(mirror, LinkSize::SMALL, now) }
    }

    fn sets(topics: &[Stopping], expects_more: bool, now: Instant) -> Vec<String> {
        plan(topics.iter(), expects_more, now).sets.iter().map(|set| set.join(" ")).collect()
    }

    #[test]
    fn the_owners_of_a_large_link_have_longer_to_acknowledge() {
        let now = Instant::now();
        let wait = |count| Stopping::new(Arc::default(), LinkSize::of_partitions(count), now).due_at - now;
        assert_eq!([5_000, 39_000].map(wait), [3, 12].map(Duration::from_secs));
    }

    #[test]
    fn a_topic_that_has_failed_retries_apart_from_the_others() {
        let now = Instant::now();
        let mut topics = ["a", "b", "c"].map(|name| at(Step::Configs, name, now));
        topics[1].conclude(Err(Wait::Gate), now);
        assert_eq!(sets(&topics, false, now), ["a c"]);
        assert_eq!(sets(&topics, false, now + RETRY.first), ["a c", "b"]);
    }

    #[test]
    fn fenced_topics_wait_only_briefly_for_a_slow_fence() {
        let now = Instant::now();
        let topics = [at(Step::Loss, "a", now), at(Step::Loss, "b", now + GATHER_MAX / 2)];
        assert_eq!(
            plan(topics.iter(), true, now),
            Plan { sets: vec![], next_due_at: Some(now + GATHER_MAX) }
        );
        assert_eq!(sets(&topics, true, now + GATHER_MAX), ["a b"]);
        assert_eq!(sets(&topics, false, now + GATHER_MAX / 2), ["a b"]);
    }

    #[test]
    fn a_retry_of_offsets_rewrites_no_configs_or_acls_of_an_open_topic() {
        let now = Instant::now();
        let mut topic = at(Step::Acls, "a", now);
        topic.conclude(Ok(StepOutcome::default()), now);
        topic.step = Step::Offsets;
        topic.conclude(Err(Wait::Gate), now);
        topic.conclude(Ok(StepOutcome::default()), now);
        assert_eq!(topic.step, Step::Record);
        assert_eq!(topic.attempt, 1, "the time limit must keep growing");
    }

    #[test]
    fn a_deleted_topic_gets_no_writes() {
        let now = Instant::now();
        let mut topic = at(Step::Loss, "a", now);
        topic.fenced.is_gone = true;
        topic.conclude(Ok(StepOutcome::default()), now);
        assert_eq!(topic.step, Step::Record);
    }
}
