//! The task `Rescue` takes a link's rescue through its steps (ADR 38). The rescue link does the copying.
//!
//! Every step follows from the catalog, so a new manager continues where the last one has ended.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::read_only::DenyState;
use catalog::rescue::{PositionKey, Rescue, RescueStep};
use catalog::write_blocks::BlockState;
use catalog::{Action, Catalog, Link, MirrorStatus, MirrorTopic};
use consensus::Applied;
use data_path::status::problem::Problem;
use kafka::api::fetch::TopicPartition;
use kafka::api::groups::GroupOffset;
use offset_rules::plan::Positions;
use tokio::time::Instant;

use crate::sync::context::LinkContext;
use crate::sync::group_offsets::rescued;
use crate::sync::problems;
use crate::sync::runner::{LinkTask, Schedule};

pub const TASK: &str = "Rescue";

const INTERVAL: Duration = Duration::from_millis(250);
/// The pause between two attempts at the groups, while no topic has become ready.
const GROUP_INTERVAL: Duration = Duration::from_secs(1);
/// A coordinator that learns late of a topic's deletion drops new commits too, so they are read back after this time.
const DELETION_SETTLES_AFTER: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct RescueTask {
    /// The time at which this task first saw each rescued topic at the source.
    created_at: BTreeMap<Arc<str>, Instant>,
    groups_tried_at: Option<Instant>,
    group_problems: Vec<Problem>,
}

impl LinkTask for RescueTask {
    const NAME: &'static str = TASK;
    const IS_LISTED: bool = false;

    fn schedule(&mut self, context: &LinkContext, _: &Catalog, link: &Link) -> Schedule {
        if link.running_rescue().is_some() && context.manages(link) {
            return Schedule::Every(INTERVAL);
        }
        *self = Self::default();
        Schedule::Off
    }

    async fn round(&mut self, context: &LinkContext, applied: &Applied, link: &Arc<Link>) -> Vec<Problem> {
        let Some(rescue) = link.running_rescue() else { return Vec::new() };
        let advance = |step| Action::AdvanceRescue { link: link.id.clone(), number: rescue.number, step };
        let catalog = &applied.catalog;
        let known = self.created_at.len();
        for (name, topic) in &rescue.topics {
            if !rescue.is_rescuing(name)
                || restored(catalog, rescue, &topic.source_topic)
                    .is_some_and(|mirror| mirror.producer.is_some())
            {
                self.created_at.entry(name.clone()).or_insert_with(Instant::now);
            }
        }
        // The positions go first, so that a consumer finds them when the topic opens.
        let is_due = self.created_at.len() > known
            || self.groups_tried_at.is_none_or(|at| at.elapsed() >= GROUP_INTERVAL);
        let mut steps = Vec::new();
        if is_due {
            steps = Box::pin(self.restore_positions(context, link, rescue)).await;
            self.groups_tried_at = Some(Instant::now());
        }
        steps.extend(next_steps(catalog, link, rescue));
        // A refusal means that the catalog has changed, and the next round plans from the new state.
        context.catalog.submit_all(steps.into_iter().map(advance).collect()).await;
        self.group_problems.clone()
    }
}

/// Returns the mirror that restores a source topic.
pub fn restored<'a>(
    catalog: &'a Catalog,
    rescue: &Rescue,
    source_topic: &str,
) -> Option<&'a Arc<MirrorTopic>> {
    catalog.links.get(rescue.back.as_ref()?)?.mirrors.get(source_topic)
}

fn next_steps(catalog: &Catalog, link: &Link, rescue: &Rescue) -> Vec<RescueStep> {
    let back = rescue.back.as_ref().and_then(|back| catalog.links.get(back));
    let awaited = rescue.awaited_groups();
    let step = |name: &Arc<str>, source_topic: &str| {
        let fail = |why: &str| Some(RescueStep::Fail(name.clone(), why.into()));
        let Some(mirror) = restored(catalog, rescue, source_topic) else {
            return fail("its mirror on the rescue link was deleted");
        };
        if !link.kept_copies.contains_key(name) {
            return fail("the standby's copy was failed over, resumed or deleted");
        }
        if let Some((_, failure)) = mirror.first_failure() {
            return fail(&failure.message);
        }
        match (mirror.status, &mirror.stop) {
            (MirrorStatus::Stopped, Some(stop)) if stop.kind == catalog::stop::StopKind::FailOver => {
                fail("its mirror on the rescue link was failed over, so the source may lack records")
            }
            (MirrorStatus::Stopped, _) => {
                let is_unfinished = back.is_some_and(|back| {
                    catalog.unfinished_stops(&back.id).any(|(topic, _)| *topic == mirror.name)
                });
                (!is_unfinished).then(|| RescueStep::Finish(name.clone()))
            }
            (MirrorStatus::Active, None) if !awaited.contains_key(&**name) => {
                Some(RescueStep::Open(name.clone()))
            }
            _ => None,
        }
    };
    let mut steps =
        Vec::from_iter(rescue.running_topics().filter_map(|(name, topic)| step(name, &topic.source_topic)));
    // Only the rescue link can delete its ACLs.
    let is_spent = |back: &Arc<Link>| {
        back.mirrors.values().all(|mirror| mirror.status == MirrorStatus::Stopped)
            && catalog.denied_writers(back).all(|(_, state)| state == DenyState::Lifted)
            && !catalog
                .blocks_at(&back.destination_cluster_id)
                .any(|(_, block)| block.link == back.id && block.state == BlockState::Lifting)
    };
    if rescue.running_topics().next().is_none() && rescue.positions.is_empty() && back.is_none_or(is_spent) {
        steps.push(RescueStep::End);
    }
    steps
}

impl RescueTask {
    /// Commits the positions whose topics exist. A later round confirms them, or commits those that have vanished again.
    async fn restore_positions(
        &mut self,
        context: &LinkContext,
        link: &Link,
        rescue: &Rescue,
    ) -> Vec<RescueStep> {
        let age = |topic: &Arc<str>| match rescue.topics.contains_key(topic) {
            true => self.created_at.get(topic).map(Instant::elapsed),
            false => Some(Duration::MAX),
        };
        let (mut due, mut to_check) = (Vec::new(), Vec::new());
        for (key, saved) in &rescue.positions {
            match age(&key.topic) {
                Some(_) if !saved.is_committed => due.push(key),
                Some(age) if age >= DELETION_SETTLES_AFTER => to_check.push(key),
                _ => {}
            }
        }
        let (found, mut errors) = rescued::read_back(context, &positions(link, rescue, &to_check)).await;
        let mut confirmed = Vec::new();
        for key in to_check.into_iter().filter(|key| found.contains_key(&key.group)) {
            let is_there = positions(link, rescue, &[key])
                .values()
                .flatten()
                .all(|(at, _)| found[&key.group].contains_key(at));
            if is_there { confirmed.push(key.clone()) } else { due.push(key) }
        }
        let (done, refusals) = rescued::commit(context, link, &positions(link, rescue, &due)).await;
        errors.extend(refusals);
        self.group_problems = problems::merge(errors);
        let committed = Vec::from_iter(due.into_iter().filter(|key| done.contains(&key.group)).cloned());
        let mut steps = Vec::from_iter((!committed.is_empty()).then_some(RescueStep::Committed(committed)));
        steps.extend((!confirmed.is_empty()).then_some(RescueStep::Confirmed(confirmed)));
        steps
    }
}

fn positions(link: &Link, rescue: &Rescue, keys: &[&PositionKey]) -> Positions {
    let mut positions = Positions::new();
    for &key in keys {
        let of_mirror = || link.mirror_or_copy(&key.topic).map(|mirror| &mirror.source_topic);
        let Some(topic) = rescue.topics.get(&key.topic).map(|topic| &topic.source_topic).or_else(of_mirror)
        else {
            continue;
        };
        for (&partition, saved) in &rescue.positions[key].offsets {
            let position = GroupOffset::new(saved.offset, &saved.metadata);
            positions
                .entry(key.group.clone())
                .or_default()
                .insert(TopicPartition { topic: topic.clone(), partition }, position);
        }
    }
    positions
}
