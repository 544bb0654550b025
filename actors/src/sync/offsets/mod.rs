//! Group offsets follow the source (SPEC section 5, task `ConsumerOffsetSync`): groups that the filters name
//! stand at the destination where they stand at the source, never beyond what is mirrored.
//!
//! Each node does it for the mirrors whose partition 0 it owns, as it would stop them: nothing is committed
//! without its lease, nor for a mirror that isn't mirrored any more. A promotion waits while groups can't be synced,
//! and syncs once more behind its fence.
//! Brokers refuse a commit for a group that has members: those are left alone, and told.
//!
//! It never joins a group.
//!
//! - [`plan`]: where a group is to stand, as a value. [`settings`]: the keys.
//! - `round`: all groups once. `step`: some groups of one coordinator. `read`: groups and log ends, in bulk.
//! - `coordinators`: the broker to read each group from.
//! - `memory`: what rounds before have seen. `ledger`: who committed a position. [`kept`]: the remark about positions that stay.
//! - `upkeep`: the work between rounds. `marks`: replaces the commit metadata of earlier versions.
//! - [`standings`]: where groups stand, for whoever asks. [`reset`]: makes a group that is ahead follow the source again.

pub(crate) mod coordinators;
pub mod kept;
pub(crate) mod ledger;
mod marks;
mod memory;
pub mod plan;
pub(in crate::sync) mod read;
pub mod reset;
mod round;
pub mod settings;
pub mod standings;
mod step;
mod upkeep;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::positions::SAVED_FROM_LEVEL;
use catalog::{Link, LinkId, MirrorStatus, MirrorTopic, NodeId};
use consensus::Applied;
use kafka::connection::Gate;
use tokio::time::Instant;

use self::memory::{COMMIT_AGAIN, Memory};
use self::round::{Outcome, round};
use self::settings::OffsetSettings;
use self::upkeep::Upkeep;
use crate::catalog_port::CatalogPort;
use crate::observe::{Observatory, TaskError, TaskView};
use crate::plane::LinkPlane;
use crate::sync::Writer;
use crate::sync::found::Found;

/// What a user calls it.
pub const TASK: &str = "ConsumerOffsetSync";

/// How often it is looked whether a round is due: configs may have changed.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// However seldom rounds are wanted: a promotion goes by the last one, and its quiet time is to see one.
const WHILE_PROMOTING_MAX: Duration = Duration::from_secs(5);

/// So many errors and remarks are kept, and a count of the others.
const TOLD_MAX: usize = 50;

/// A promotion's last sync.
const LAST_MAX: Duration = Duration::from_secs(10);
const LAST_AGAIN: Duration = Duration::from_millis(500);
/// Then it begins beside the others.
const LAST_TURN_MAX: Duration = Duration::from_secs(60);

pub struct OffsetSync {
    pub link: LinkId,
    pub node: NodeId,
    pub plane: Arc<LinkPlane>,
    pub catalog: Arc<dyn CatalogPort>,
    pub observatory: Arc<Observatory>,
}

/// The surroundings of one round or one sweep.
#[derive(Clone)]
struct Context {
    plane: Arc<LinkPlane>,
    writer: Writer,
    link: LinkId,
    /// The catalog before any position was read.
    applied: Arc<Applied>,
}

impl OffsetSync {
    fn context(&self) -> Context {
        let (catalog, link, node) = (self.catalog.clone(), self.link.clone(), self.node);
        let writer = Writer::Sync { catalog, link: link.clone(), node };
        Context { plane: self.plane.clone(), writer, link, applied: self.catalog.applied() }
    }

    /// Until the task is aborted.
    pub async fn run(self) {
        let mut memory = Memory::default();
        let mut last: Option<(Instant, OffsetSettings)> = None;
        let mut told = BTreeMap::new();
        let mut took = Duration::ZERO;
        let (mut upkeep, started) = (Upkeep::default(), Instant::now());
        // The marks rule of the last pass. A round comes before a sweep, because a round has the source's metadata.
        let mut kept_marks = None;
        loop {
            if kept_marks.is_some() && upkeep.run(&self).await {
                memory.look_again();
            }
            let wait =
                last.as_ref().map(|(at, settings)| pause(settings.every, took).saturating_sub(at.elapsed()));
            tokio::time::sleep(wait.unwrap_or(LOOK_EVERY).min(LOOK_EVERY)).await;
            let context = self.context();
            // A marked position cannot be renewed without replacing its mark, and it must not expire.
            let keeps_marks =
                context.applied.catalog.level() < SAVED_FROM_LEVEL && started.elapsed() < COMMIT_AGAIN;
            let is_new_rule = kept_marks.replace(keeps_marks) != Some(keeps_marks);
            let link = context.applied.catalog.links.get(&self.link).cloned();
            let enabled =
                link.and_then(|link| OffsetSettings::of(&link.configs).map(|settings| (link, settings)));
            let Some((link, settings)) = enabled else {
                (memory, last) = (Memory::default(), None);
                self.plane.group_trouble().send_replace(None);
                self.observatory.clear_task(&self.link, TASK);
                continue;
            };
            let is_changed = is_new_rule || last.as_ref().is_none_or(|(_, known)| *known != settings);
            if is_changed {
                memory.look_again();
            } else if last
                .as_ref()
                .is_some_and(|(at, _)| at.elapsed() < pause(every(settings.every, &link), took))
            {
                continue;
            }
            last = Some((Instant::now(), settings.clone()));
            let ours = link.mirrors.values().filter(|m| super::is_ours(&link, m, self.node));
            let ours: Vec<Arc<MirrorTopic>> = ours.cloned().collect();
            let begun = Instant::now();
            let Outcome { mut found, trouble } =
                round(&context, &ours, &settings, &mut memory, keeps_marks).await;
            for (group, cause) in &upkeep.remaining_marks {
                found.remarks.entry(group.clone()).or_insert_with(|| cause.clone());
            }
            took = begun.elapsed();
            self.plane.group_trouble().send_replace(trouble);
            let Found { errors, remarks } = found.bounded(TOLD_MAX);
            let loggable = errors.iter().filter(|_| !self.plane.has_outage());
            for (group, error) in loggable.filter(|(group, error)| told.get(*group) != Some(*error)) {
                tracing::warn!(%group, "{TASK}: {}", error.message);
            }
            told = errors.clone();
            self.observatory.set_task(&self.link, TaskView { name: TASK, errors, remarks });
        }
    }
}

/// From the beginning of a round to that of the next: what moves when one has just begun is to be in step by the end
/// of the next, `every` later. A quarter is in reserve: a round takes longer when much has moved. Half of that at least,
/// however long they take.
fn pause(every: Duration, took: Duration) -> Duration {
    every.saturating_sub(took + every / 4).max(every / 2)
}

fn every(wanted: Duration, link: &Link) -> Duration {
    let is_promoting = || link.mirrors.values().any(|mirror| mirror.status == MirrorStatus::PendingStopped);
    if wanted > WHILE_PROMOTING_MAX && is_promoting() { WHILE_PROMOTING_MAX } else { wanted }
}

/// Once more, of a mirror that is being stopped, for a limited time. What is left, in words.
pub async fn last_time(
    plane: &Arc<LinkPlane>,
    catalog: &dyn CatalogPort,
    link: &LinkId,
    mirror: &Arc<MirrorTopic>,
    settings: &OffsetSettings,
    gate: &Gate,
) -> Vec<String> {
    let _turn = tokio::time::timeout(LAST_TURN_MAX, plane.last_syncs().acquire()).await;
    let writer = Writer::Stop(gate.clone());
    let context = Context { plane: plane.clone(), writer, link: link.clone(), applied: catalog.applied() };
    let mirrors = std::slice::from_ref(mirror);
    let mut left = last_rounds(&context, mirrors, settings).await;
    left.extend(last_sweeps(&context, mirrors).await);
    left
}

async fn last_rounds(
    context: &Context,
    mirrors: &[Arc<MirrorTopic>],
    settings: &OffsetSettings,
) -> Vec<String> {
    let (mut memory, mut left) = (Memory::default(), None);
    let tries = async {
        loop {
            let Outcome { found, .. } = round(context, mirrors, settings, &mut memory, false).await;
            let is_done = found.errors.values().all(TaskError::is_group_in_use);
            left = Some(found.bounded(TOLD_MAX).errors);
            if is_done {
                return;
            }
            tokio::time::sleep(LAST_AGAIN).await;
        }
    };
    let in_time = tokio::time::timeout(LAST_MAX, tries).await.is_ok();
    let mut left: Vec<String> = match left {
        Some(left) if in_time || !left.is_empty() => left.into_iter().map(in_words).collect(),
        _ => vec![format!("it wasn't done within {} s", LAST_MAX.as_secs())],
    };
    let unknown =
        memory.groups.iter().filter_map(|(group, known)| Some((group, kept::after_promotion(&known.kept)?)));
    left.extend(listed(unknown.map(|(group, remark)| about(group, remark))));
    left
}

/// Replaces the remaining marks, also before all nodes are upgraded: no node needs them after the stop, and no
/// node may replace them then.
async fn last_sweeps(context: &Context, mirrors: &[Arc<MirrorTopic>]) -> Vec<String> {
    let unchecked = format!(
        "the check for the commit metadata '{}' of an earlier version did not end within {} s",
        plan::LEGACY_MARK,
        LAST_MAX.as_secs()
    );
    let mut left = vec![unchecked];
    let tries = async {
        loop {
            let marks::Swept { remaining, may_pass } = marks::sweep(context, mirrors).await;
            left = listed(remaining.into_iter().map(|(group, cause)| about(&group, cause)));
            if !may_pass {
                return;
            }
            tokio::time::sleep(LAST_AGAIN).await;
        }
    };
    // After a timeout, `left` holds the result of the last complete sweep.
    let _ = tokio::time::timeout(LAST_MAX, tries).await;
    left
}

/// Returns the first [`TOLD_MAX`] remarks and a count of the rest.
fn listed(mut remarks: impl Iterator<Item = String>) -> Vec<String> {
    let mut first: Vec<String> = remarks.by_ref().take(TOLD_MAX).collect();
    first
        .extend(Some(remarks.count()).filter(|more| *more > 0).map(|more| format!("and {more} more groups")));
    first
}

fn about(group: &str, text: String) -> String {
    if group.is_empty() { text } else { format!("'{group}': {text}") }
}

fn in_words((group, error): (Arc<str>, TaskError)) -> String {
    about(&group, error.message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_come_sooner_while_a_mirror_is_promoted() {
        let (second, hour) = (Duration::from_secs(1), Duration::from_secs(3_600));
        let mut link = crate::fixture::link(&[("orders", vec![])]);
        assert_eq!(every(hour, &link), hour);
        link.mirrors
            .values_mut()
            .for_each(|mirror| Arc::make_mut(mirror).status = MirrorStatus::PendingStopped);
        assert_eq!([every(second, &link), every(hour, &link)], [second, WHILE_PROMOTING_MAX]);
    }

    #[test]
    fn rounds_begin_early_enough_to_end_in_time() {
        let ms = Duration::from_millis;
        assert_eq!([0, 200, 900].map(|took| pause(ms(1_000), ms(took))), [750, 550, 500].map(ms));
    }
}
