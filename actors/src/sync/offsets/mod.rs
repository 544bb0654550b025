//! Group offsets follow the source (SPEC section 5, task `ConsumerOffsetSync`): groups that the filters name
//! stand at the destination where they stand at the source, never beyond what is mirrored.
//!
//! Each node does it for the mirrors whose partition 0 it owns, as it would stop them: nothing is committed
//! without its lease, nor for a mirror that isn't mirrored any more. A promotion waits while groups can't be synced,
//! and syncs once more behind its fence.
//! Brokers refuse a commit for a group that has members: those are left alone, and told.
//!
//! It never joins a group, and remembers nothing that a restart would miss.
//!
//! - [`plan`]: where a group is to stand, as a value. [`settings`]: the keys.
//! - `round`: all groups once. `step`: some groups of one coordinator. `read`: groups and log ends, in bulk.
//! - `coordinators`: the broker to read each group from.
//! - `memory`: what rounds before have seen.
//! - [`standings`]: where groups stand, for whoever asks; and one that went ahead by itself given back to the sync.

pub(crate) mod coordinators;
mod memory;
pub mod plan;
pub(in crate::sync) mod read;
mod round;
pub mod settings;
pub mod standings;
mod step;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::{Link, LinkId, MirrorStatus, MirrorTopic, NodeId};
use kafka::connection::Gate;
use tokio::time::Instant;

use self::memory::Memory;
use self::round::{Outcome, round};
use self::settings::OffsetSettings;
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

impl OffsetSync {
    /// Until the task is aborted.
    pub async fn run(self) {
        let mut memory = Memory::default();
        let mut last: Option<(Instant, OffsetSettings)> = None;
        let mut told = BTreeMap::new();
        let mut took = Duration::ZERO;
        loop {
            let wait =
                last.as_ref().map(|(at, settings)| pause(settings.every, took).saturating_sub(at.elapsed()));
            tokio::time::sleep(wait.unwrap_or(LOOK_EVERY).min(LOOK_EVERY)).await;
            let link = self.catalog.watch().borrow().catalog.links.get(&self.link).cloned();
            let enabled =
                link.and_then(|link| OffsetSettings::of(&link.configs).map(|settings| (link, settings)));
            let Some((link, settings)) = enabled else {
                (memory, last) = (Memory::default(), None);
                self.plane.group_trouble().send_replace(None);
                self.observatory.clear_task(&self.link, TASK);
                continue;
            };
            let is_changed = last.as_ref().is_none_or(|(_, known)| *known != settings);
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
            let (catalog, link, node) = (self.catalog.clone(), self.link.clone(), self.node);
            let writer = Writer::Sync { catalog, link, node };
            let begun = Instant::now();
            let Outcome { found, trouble } = round(&self.plane, &ours, &settings, &mut memory, &writer).await;
            took = begun.elapsed();
            self.plane.group_trouble().send_replace(trouble);
            let Found { errors, remarks } = found.bounded(TOLD_MAX);
            for (group, error) in errors.iter().filter(|(group, error)| told.get(*group) != Some(*error)) {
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
    mirror: &Arc<MirrorTopic>,
    settings: &OffsetSettings,
    gate: &Gate,
) -> Vec<String> {
    let _turn = tokio::time::timeout(LAST_TURN_MAX, plane.last_syncs().acquire()).await;
    let writer = Writer::Stop(gate.clone());
    let (mut memory, mut left) = (Memory::default(), None);
    let tries = async {
        loop {
            let Outcome { found, .. } =
                round(plane, std::slice::from_ref(mirror), settings, &mut memory, &writer).await;
            let is_done = found.errors.values().all(TaskError::is_group_in_use);
            left = Some(found.bounded(TOLD_MAX).errors);
            if is_done {
                return;
            }
            tokio::time::sleep(LAST_AGAIN).await;
        }
    };
    let in_time = tokio::time::timeout(LAST_MAX, tries).await.is_ok();
    match left {
        Some(left) if in_time || !left.is_empty() => left.into_iter().map(in_words).collect(),
        _ => vec![format!("it wasn't done within {} s", LAST_MAX.as_secs())],
    }
}

fn in_words((group, error): (Arc<str>, TaskError)) -> String {
    match group.is_empty() {
        true => error.message,
        false => format!("'{group}': {}", error.message),
    }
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
