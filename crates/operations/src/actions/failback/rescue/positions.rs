//! Decides which offsets the groups get in a rescue. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use actors::lifecycle::preflight::rescue::{Logs, TopicReading};
use actors::sync::group_offsets::rescued::Groups;
use api_model::limits::MESSAGE_NAMES_MAX;
use api_model::{RescuedGroupRow, text};
use catalog::rescue::PositionKey;
use catalog::restored_offsets::{RestoredGroup, RestoredOffset};
use catalog::{Link, MirrorTopic};
use kafka::api::groups::GroupOffset;
use offset_rules::history::Snapshot;
use offset_rules::plan::{Positions, target};
use offset_rules::settings::OffsetSettings;
use settings::filters::Filters;

/// The positions in one topic, by the group's id at the source and by partition.
type TopicPositions = BTreeMap<(String, i32), GroupOffset>;
type ByTopic = BTreeMap<Arc<str>, TopicPositions>;

#[derive(Default)]
pub(super) struct PlannedPositions {
    /// The former offset is where the group stands at the source, or else its new offset.
    pub offsets: BTreeMap<PositionKey, RestoredGroup>,
    pub warnings: Vec<String>,
}

impl PlannedPositions {
    pub fn rows(&self) -> Vec<RescuedGroupRow> {
        let mut rows = BTreeMap::new();
        for (PositionKey { group, .. }, offsets) in &self.offsets {
            let new = || RescuedGroupRow {
                consumer_group_id: group.clone(),
                partitions: 0,
                rewound_offsets: 0,
                advanced_offsets: 0,
            };
            let row = rows.entry(group).or_insert_with(new);
            for saved in offsets.values() {
                row.partitions += 1;
                row.rewound_offsets += (saved.former_offset - saved.offset).max(0);
                row.advanced_offsets += (saved.offset - saved.former_offset).max(0);
            }
        }
        rows.into_values().collect()
    }
}

pub(super) struct Planner<'a> {
    link: &'a Link,
    selected: Option<&'a Filters>,
    history: Option<&'a Snapshot>,
    at_source: ByTopic,
    /// The standby's positions that the offset sync has committed.
    synced: ByTopic,
    /// The stored positions of the selected groups.
    stored: ByTopic,
    planned: PlannedPositions,
    /// The groups that lose a position, and get none.
    lost: BTreeSet<String>,
    /// The groups whose stored position lies before the first record.
    too_late: BTreeSet<String>,
}

fn by_topic(positions: &Positions, id_at_source: impl Fn(&str, &GroupOffset) -> Option<String>) -> ByTopic {
    let mut sorted = ByTopic::new();
    for (group, offsets) in positions {
        for (at, position) in offsets {
            if let Some(group) = id_at_source(group, position) {
                sorted.entry(at.topic.clone()).or_default().insert((group, at.partition), position.clone());
            }
        }
    }
    sorted
}

impl<'a> Planner<'a> {
    pub fn new(
        link: &'a Link,
        groups: &Groups,
        selected: Option<&'a Filters>,
        history: Option<&'a Snapshot>,
    ) -> Self {
        let settings = OffsetSettings::of(&link.configs);
        let id_at_source = |group: &str| Some(settings.as_ref()?.at_source(group)?.to_owned());
        let is_selected = |group: &String| selected.is_none_or(|selected| selected.includes(group));
        let stored = history
            .map(|history| by_topic(&history.positions, |group, _| id_at_source(group).filter(is_selected)));
        let hidden = Vec::from_iter(
            groups.at_source.iter().filter(|(_, offsets)| offsets.is_empty()).map(|(group, _)| group),
        );
        let warning = (!hidden.is_empty()).then(|| {
            format!(
                "Lockstep lacks DESCRIBE on {} at the source, and restores no position there",
                text::groups(hidden.iter(), MESSAGE_NAMES_MAX)
            )
        });
        Self {
            link,
            selected,
            history,
            at_source: by_topic(&groups.at_source, |group, _| Some(group.to_owned())),
            // The sync commits no leader epoch, so such a commit comes from one of the standby's own readers.
            synced: by_topic(&groups.at_destination, |group, position| {
                id_at_source(group).filter(|_| !position.has_leader_epoch)
            }),
            stored: stored.unwrap_or_default(),
            planned: PlannedPositions { warnings: Vec::from_iter(warning), ..PlannedPositions::default() },
            lost: BTreeSet::new(),
            too_late: BTreeSet::new(),
        }
    }

    fn take_stored(&mut self, mirror: &MirrorTopic) -> TopicPositions {
        let is_same_topic = self.history.is_some_and(|history| {
            history.topics.get(&mirror.source_topic) == Some(&mirror.destination_topic_id)
        });
        self.stored.remove(&mirror.source_topic).filter(|_| is_same_topic).unwrap_or_default()
    }

    /// Kafka deletes all positions with a topic, so every group needs its own back.
    pub fn add_rescued(&mut self, reading: &TopicReading<'_>) {
        let mirror = reading.mirror;
        let at_source = self.at_source.remove(&mirror.source_topic).unwrap_or_default();
        let mut wanted = self.synced.remove(&mirror.name).unwrap_or_default();
        let current = if reading.original().is_some() { at_source.clone() } else { TopicPositions::new() };
        if reading.original().is_some() {
            wanted.clone_from(&current);
        }
        let prefix = Link::group_prefix(&self.link.configs);
        for (group, unread) in &mirror.delayed.unread {
            let group = group.strip_prefix(prefix).unwrap_or(group);
            for (&partition, &offset) in unread {
                let position = wanted
                    .get_mut(&(group.to_owned(), partition as i32))
                    .filter(|position| position.offset > offset);
                position.into_iter().for_each(|position| *position = GroupOffset::new(offset, ""));
            }
        }
        if mirror.delayed.has_more_unread && self.history.is_none() {
            self.planned.warnings.push(format!(
                "too many groups may have skipped records of topic '{}' to rewind them all; add --at with a time before the deletion",
                mirror.source_topic
            ));
        }
        wanted.extend(self.take_stored(mirror));
        self.lost
            .extend(at_source.into_keys().filter(|key| !wanted.contains_key(key)).map(|(group, _)| group));
        let mut logs = reading.standby.clone();
        for (end, source) in logs.ends.iter_mut().zip(reading.partitions()) {
            *end = source.mirrored_end_offset.max(*end);
        }
        self.add(mirror, &logs, wanted, &current);
    }

    /// Only the selected groups move in a topic that stays as it is.
    pub fn add_untouched(&mut self, mirror: &MirrorTopic, logs: &Logs) {
        let current = self.at_source.remove(&mirror.source_topic).unwrap_or_default();
        let mut wanted = self.take_stored(mirror);
        if self.history.is_none() {
            wanted = self.synced.remove(&mirror.name).unwrap_or_default();
            wanted.retain(|key, _| {
                self.selected.is_some_and(|selected| selected.includes(&key.0)) && !current.contains_key(key)
            });
        }
        wanted.retain(|key, position| current.get(key).is_none_or(|now| now.offset != position.offset));
        let is_gone = |((_, partition), position): &(&(String, i32), &GroupOffset)| {
            logs.starts.get(*partition as usize).is_some_and(|start| position.offset < *start)
        };
        self.too_late.extend(wanted.iter().filter(is_gone).map(|((group, _), _)| group.clone()));
        self.add(mirror, logs, wanted, &current);
    }

    fn add(&mut self, mirror: &MirrorTopic, logs: &Logs, wanted: TopicPositions, current: &TopicPositions) {
        for (key, position) in wanted {
            let Some((start, end)) = logs.starts.get(key.1 as usize).zip(logs.ends.get(key.1 as usize))
            else {
                continue;
            };
            let GroupOffset { offset, metadata, .. } = target(&position, *start, *end);
            let saved = RestoredOffset {
                offset,
                metadata,
                former_offset: current.get(&key).map_or(offset, |now| now.offset),
            };
            self.planned
                .offsets
                .entry(PositionKey { topic: mirror.name.clone(), group: key.0 })
                .or_default()
                .insert(key.1, saved);
        }
    }

    pub fn finish(mut self) -> PlannedPositions {
        let named = |groups: &BTreeSet<String>| {
            (!groups.is_empty()).then(|| text::groups(groups.iter(), MESSAGE_NAMES_MAX))
        };
        self.planned.warnings.extend(named(&self.lost).map(|groups| {
            format!("the standby has no position for {groups} in a recreated topic, where auto.offset.reset then decides")
        }));
        self.planned.warnings.extend(named(&self.too_late).map(|groups| {
            format!("the source has deleted records that {groups} had not read then; select their topics to bring those back too")
        }));
        self.planned
    }
}
