//! Keeps the offsets of the destination's own readers from returning to them (ADR 32).
//!
//! A group that reads a mirror, and that the source does not have, belongs to the destination. While the topic's clients are
//! there, the way back copies the group's offsets, because the group may have to leave with them. If it stays, the source
//! keeps a copy that never moves again. The sync treats such a copy as missing, until the group runs at the source.

use std::collections::BTreeMap;

use catalog::abandoned::GroupInTopic;
use catalog::homes::OWN_CHANGES_MAX;
use catalog::own_readers::{OWN_READERS_MAX, OwnReader};
use catalog::positions::GROUP_ID_BYTES_MAX;
use catalog::{Action, Catalog, Feature, Link, MirrorTopic};
use kafka::api::groups::{GroupOffset, GroupOffsets};

use crate::plan::Positions;

/// The source's positions that are only copies of an own reader's, by the groups' ids at the destination.
#[derive(Debug, Default)]
pub struct Copies(Positions);

impl Copies {
    /// Removes the copies from the source's positions. A group that has no other position leaves `at_source`.
    pub fn take(link: &Link, at_source: &mut Positions) -> Self {
        let mut copies = Positions::new();
        for (key, reader) in &link.homes.own_readers {
            let Some(mirror) = link.mirrors.get(&key.topic) else { continue };
            let Some(positions) = at_source.get_mut(&*key.group) else { continue };
            let mut in_topic = positions.iter().filter(|(at, _)| at.topic == mirror.source_topic).peekable();
            if in_topic.peek().is_none()
                || !in_topic.all(|(at, position)| is_copy(mirror, reader, at.partition, position))
            {
                continue;
            }
            let (taken, rest): (GroupOffsets, GroupOffsets) =
                std::mem::take(positions).into_iter().partition(|(at, _)| at.topic == mirror.source_topic);
            *positions = rest;
            if positions.is_empty() {
                at_source.remove(&*key.group);
            }
            copies.entry(key.group.to_string()).or_default().extend(taken);
        }
        Self(copies)
    }

    fn offsets(&self, group: &str, mirror: &MirrorTopic) -> BTreeMap<i32, i64> {
        let positions = self.0.get(group).into_iter().flatten();
        let in_topic = positions.filter(|(at, _)| at.topic == mirror.source_topic);
        in_topic.map(|(at, position)| (at.partition, position.offset)).collect()
    }
}

/// Lockstep commits no leader epoch. A new copy can arrive only while the topic is the source of a way back, so it lies
/// within the records that the topic had at its reversal.
fn is_copy(mirror: &MirrorTopic, reader: &OwnReader, partition: i32, position: &GroupOffset) -> bool {
    let former = mirror.former_source.as_ref().filter(|_| mirror.producer != Some(reader.producer));
    let former_end = former.and_then(|former| former.topic.ends.get(partition as usize));
    let is_new = former_end.is_some_and(|end| position.offset <= *end);
    !position.has_leader_epoch && (is_new || reader.copies.get(&partition) == Some(&position.offset))
}

/// Returns true if the source may list the group only because it has got copies of the group's offsets.
pub fn may_be_copied(link: &Link, group: &str) -> bool {
    link.topics_of_own_reader(group).any(|(topic, reader)| {
        let is_new = link.mirrors.get(topic).is_some_and(|mirror| mirror.producer != Some(reader.producer));
        is_new || !reader.copies.is_empty()
    })
}

/// One complete search of both clusters.
pub struct OwnReaderSearch<'a> {
    /// The searched mirrors.
    pub mirrors: &'a [&'a MirrorTopic],
    /// The positions on those mirrors of the groups that the source does not have.
    pub found: &'a Positions,
    pub copies: &'a Copies,
}

impl OwnReaderSearch<'_> {
    /// Returns the command that brings the link's list up to date, or closer to that. An unchanged list needs none.
    pub fn command(&self, catalog: &Catalog, link: &Link) -> Option<Action> {
        if !catalog.supports(Feature::Homes) {
            return None;
        }
        let running = self.mirrors.iter().filter(|mirror| !mirror.is_fenced());
        let running = BTreeMap::from_iter(running.map(|mirror| (&mirror.name, *mirror)));
        let reader = |key: &GroupInTopic| {
            let mirror = running.get(&key.topic)?;
            Some(OwnReader { producer: mirror.producer?, copies: self.copies.offsets(&key.group, mirror) })
        };
        let mut wanted = BTreeMap::new();
        for (group, positions) in self.found.iter().filter(|(group, _)| group.len() <= GROUP_ID_BYTES_MAX) {
            for at in positions.keys().filter(|at| running.contains_key(&at.topic)) {
                let key = GroupInTopic { group: group.as_str().into(), topic: at.topic.clone() };
                wanted.entry(key).or_insert_with_key(reader);
            }
        }
        let listed = &link.homes.own_readers;
        for key in listed.keys().filter(|key| running.contains_key(&key.topic)) {
            // The group gets its offsets back when the restore has copied enough.
            let is_restoring = catalog.restored_offsets.contains_key(&link.key(&key.topic));
            wanted.entry(key.clone()).or_insert_with_key(|key| reader(key).filter(|_| is_restoring));
        }
        let has_room = listed.len() < OWN_READERS_MAX;
        wanted.retain(|key, reader| {
            listed.get(key) != reader.as_ref() && (has_room || listed.contains_key(key))
        });
        let changes = Vec::from_iter(wanted.into_iter().take(OWN_CHANGES_MAX));
        (!changes.is_empty()).then(|| Action::RecordOwnReaders { link: link.id.clone(), changes })
    }
}
