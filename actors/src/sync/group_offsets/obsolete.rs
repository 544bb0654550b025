//! Finds the positions that Lockstep committed and that the source no longer has.
//!
//! Kafka does not show whether an offset was deleted or has expired. A position that was synced within the last day
//! counts as deleted, which is a risk. An older one counts as abandoned, and is only named. The risk is a mere
//! notice for a group that has no offset left, because applications and tools discard such groups all the time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::positions::SavedPosition;
use catalog::{Link, MirrorTopic};
use data_path::status::problem::{Problem, ProblemKind};
use kafka::api::acls::ResourceType;
use kafka::api::fetch::TopicPartition;
use kafka::api::groups::{GroupOffset, GroupOffsets};
use kafka::authorizer::Resource;
use offset_rules::kept::list;
use offset_rules::ledger::fingerprint;
use offset_rules::plan::{Author, original};
use offset_rules::settings::OffsetSettings;
use tokio::time::Instant;

use super::OffsetSyncContext;
use super::requests::GROUPS_PER_REQUEST;
use super::requests::read::{self, Wanted};
use crate::sync::side::Side;

/// The shortest default of `offsets.retention.minutes` in any version of Kafka.
const ABANDONED_AFTER_MS: i64 = 24 * 3_600_000;
/// The interval at which the same candidates are read again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The pause after a check, for each request that it needed. A cluster can have thousands of abandoned groups.
const PAUSE_PER_REQUEST: Duration = Duration::from_millis(200);

pub const DETAIL: &str = "the destination has synced offsets that the source no longer has, so these groups would \
     continue from them instead of applying auto.offset.reset";

/// Returns true if Lockstep's position has not moved for so long that the source may have expired it.
pub fn is_abandoned(found: &GroupOffset, record: Option<SavedPosition>, now_ms: i64) -> bool {
    record.is_some_and(|record| {
        record.fingerprint == fingerprint(found) && now_ms - record.saved_at_ms >= ABANDONED_AFTER_MS
    })
}

pub fn remark(offsets: &GroupOffsets) -> String {
    let named =
        offsets.iter().map(|(at, found)| format!("{}[{}] at {}", at.topic, at.partition, found.offset));
    format!(
        "OBSOLETE: the source no longer has the synced offsets {}. To remove them, run 'lockstep link sync-offsets \
         LINK --reset GROUP'",
        list(named).unwrap_or_default()
    )
}

pub fn abandoned_remark(groups: String) -> String {
    format!(
        "the destination keeps old synced offsets of {groups}, which expired or were deleted at the source"
    )
}

/// The result of the latest check, by the groups' ids at the destination.
#[derive(Default)]
pub struct ObsoleteOffsets {
    pub deleted: BTreeMap<String, GroupOffsets>,
    /// The groups in `deleted` that still have other offsets at the source.
    pub in_use: BTreeSet<String>,
    pub abandoned: BTreeMap<String, GroupOffsets>,
    /// The reads that failed. The result is incomplete if there are any.
    pub errors: Vec<Problem>,
    /// The groups that the source has refused by name.
    pub hidden: Vec<Resource>,
    checked: Option<(Wanted, Instant)>,
}

impl ObsoleteOffsets {
    /// Returns true if the last check found a risk or failed.
    pub fn has_findings(&self) -> bool {
        !self.deleted.is_empty() || !self.errors.is_empty()
    }

    /// Checks Lockstep's positions that are missing from `listed`, a complete read of the source.
    pub(super) async fn update(
        &mut self,
        context: &OffsetSyncContext,
        settings: &OffsetSettings,
        mirrors: &[&Arc<MirrorTopic>],
        listed: &BTreeMap<String, GroupOffsets>,
    ) {
        let Some(link) = context.applied.catalog.links.get(&context.link) else { return };
        let candidates = candidates(context, link, settings, mirrors, listed);
        if self.checked.as_ref().is_some_and(|(checked, at)| {
            let is_known =
                *checked == candidates && self.errors.is_empty() && at.elapsed() < RECHECK_INTERVAL;
            is_known || at.elapsed() < PAUSE_PER_REQUEST * (checked.len() / GROUPS_PER_REQUEST) as u32
        }) {
            return;
        }
        let destination = (Side::Destination, context.clusters.group_destination());
        let (mut own, mut errors) = read::named_groups(destination, &candidates, &mut BTreeMap::new()).await;
        let mut wanted = Wanted::new();
        for (group, offsets) in &mut own {
            offsets.retain(|at, found| context.author(group, at, found) == Author::Lockstep);
            if let Some(group) = settings.at_source(group).filter(|_| !offsets.is_empty()) {
                wanted.insert(group.to_owned(), offsets.keys().filter_map(|at| original(link, at)).collect());
            }
        }
        // A listing omits a group whose coordinator is moving, and one that Lockstep may no longer describe.
        let source = (Side::Source, context.clusters.group_source());
        let (at_source, source_errors) = read::named_groups(source, &wanted, &mut BTreeMap::new()).await;
        let refused = source_errors.iter().filter(|error| error.kind == ProblemKind::NotAuthorized);
        let refused = refused.filter_map(|error| error.subject.name());
        let hidden = refused.map(|group| Resource::literal(ResourceType::Group, group)).collect();
        errors.extend(source_errors);
        *self = Self { errors, hidden, checked: Some((candidates, Instant::now())), ..Self::default() };
        for (group, offsets) in own {
            let Some(at_source) = settings.at_source(&group).and_then(|id| at_source.get(id)) else {
                continue;
            };
            for (at, found) in offsets {
                if original(link, &at).is_some_and(|original| !at_source.contains_key(&original)) {
                    let is_old = is_abandoned(&found, context.record(&group, &at), context.clusters.now_ms());
                    let groups = if is_old { &mut self.abandoned } else { &mut self.deleted };
                    groups.entry(group.clone()).or_default().insert(at, found);
                }
            }
        }
        let is_in_use = |group: &&String| listed.get(*group).is_some_and(|offsets| !offsets.is_empty());
        self.in_use = self.deleted.keys().filter(is_in_use).cloned().collect();
    }
}

fn candidates(
    context: &OffsetSyncContext,
    link: &Link,
    settings: &OffsetSettings,
    mirrors: &[&Arc<MirrorTopic>],
    listed: &BTreeMap<String, GroupOffsets>,
) -> Wanted {
    let (ledger, mut candidates) = (context.locks.commit_ledger(), Wanted::new());
    for mirror in mirrors {
        let saved = context.applied.catalog.own_positions(&link.key(&mirror.name));
        for (group, partition) in ledger.own_positions(&mirror.name).chain(saved) {
            let original = TopicPartition { topic: mirror.source_topic.clone(), partition };
            let is_listed = listed.get(&**group).is_some_and(|offsets| offsets.contains_key(&original));
            if !is_listed && settings.at_source(group).is_some() {
                let at = TopicPartition { topic: mirror.name.clone(), partition };
                candidates.entry(group.to_string()).or_default().insert(at);
            }
        }
    }
    candidates
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_position_that_has_not_moved_for_a_day_is_abandoned() {
        let found = GroupOffset::new(900, "");
        let record = Some(SavedPosition { fingerprint: fingerprint(&found), saved_at_ms: 0 });
        assert!(is_abandoned(&found, record, ABANDONED_AFTER_MS));
        assert!(!is_abandoned(&found, record, ABANDONED_AFTER_MS - 1));
        assert!(!is_abandoned(&GroupOffset::new(901, ""), record, ABANDONED_AFTER_MS));
        assert!(!is_abandoned(&found, None, ABANDONED_AFTER_MS));
    }
}
