//! Keeps the offsets of the destination's own readers from returning to them (ADR 32).
//!
//! A group that reads a mirror, and that the source does not have, belongs to the destination. While the topic's clients are
//! there, the way back copies the group's offsets, because the group may have to leave with them. If it stays, the source
//! keeps a copy that never moves again. The sync treats such a copy as missing, until the group runs at the source.

use std::collections::{BTreeMap, BTreeSet};

use catalog::abandoned::GroupInTopic;
use catalog::homes::OWN_CHANGES_MAX;
use catalog::own_readers::{OWN_READERS_MAX, OwnReader};
use catalog::positions::GROUP_ID_BYTES_MAX;
use catalog::{Action, Catalog, Link, MirrorTopic};
use kafka::api::groups::{GroupOffset, GroupOffsets};

use crate::plan::Positions;
use crate::settings::OffsetSettings;

/// The source's positions that are only copies of an own reader's, by the groups' ids at the destination.
#[derive(Debug, Default)]
pub struct Copies(Positions);

impl Copies {
    /// Removes the copies from the source's positions. A group that has no other position leaves `at_source`.
    pub fn take(link: &Link, at_source: &mut Positions) -> Self {
        let mut copies = Positions::new();
        for group in BTreeSet::from_iter(link.homes.own_readers.keys().map(|key| &*key.group)) {
            let Some(positions) = at_source.get_mut(group) else { continue };
            let taken = copies_among(link, group, positions);
            if taken.is_empty() {
                continue;
            }
            positions.retain(|at, _| !taken.contains_key(at));
            if positions.is_empty() {
                at_source.remove(group);
            }
            copies.insert(group.to_owned(), taken);
        }
        Self(copies)
    }

    fn offsets(&self, group: &str, mirror: &MirrorTopic) -> BTreeMap<i32, i64> {
        let positions = self.0.get(group).into_iter().flatten();
        let in_topic = positions.filter(|(at, _)| at.topic == mirror.source_topic);
        in_topic.map(|(at, position)| (at.partition, position.offset)).collect()
    }
}

/// Returns the copies among one group's positions at the source. A topic has none once the group has committed in it there.
pub fn copies_among(link: &Link, group: &str, at_source: &GroupOffsets) -> GroupOffsets {
    let mut copies = GroupOffsets::new();
    for (topic, reader) in link.topics_of_own_reader(group) {
        let Some(mirror) = link.mirrors.get(topic) else { continue };
        let in_topic = at_source.iter().filter(|(at, _)| at.topic == mirror.source_topic);
        if in_topic.clone().all(|(at, position)| is_copy(mirror, reader, at.partition, position)) {
            copies.extend(in_topic.map(|(at, position)| (at.clone(), position.clone())));
        }
    }
    copies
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
        // The search has not read an excluded group, which may be selected again.
        let settings = OffsetSettings::of(&link.configs)?;
        let is_searched = |key: &&GroupInTopic| {
            running.contains_key(&key.topic) && settings.at_source(&key.group).is_some()
        };
        for key in listed.keys().filter(is_searched) {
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

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use catalog::ProducerIdentity;
    use data_path::support::fixture::{self, HERE};
    use kafka::api::fetch::TopicPartition;

    use super::*;

    /// Returns the number of copies among the offsets of a reader whose recorded copies are 50 and 60.
    fn copies(offsets: [i64; 2], has_leader_epoch: bool) -> usize {
        let mut link = fixture::link(&[("orders", vec![fixture::owned_by(HERE, false); 2])]);
        let producer = ProducerIdentity { producer_id: 7, producer_epoch: 0 };
        Arc::make_mut(link.mirrors.get_mut("orders").unwrap()).producer = Some(producer);
        let key = GroupInTopic { group: "reports".into(), topic: "orders".into() };
        link.homes.own_readers.insert(key, OwnReader { producer, copies: [(0, 50), (1, 60)].into() });
        let position = |(partition, offset)| {
            let at = TopicPartition { topic: "orders".into(), partition };
            (at, GroupOffset { has_leader_epoch, ..GroupOffset::new(offset, "") })
        };
        let at_source = (0..).zip(offsets).map(position).collect();
        assert!(copies_among(&link, "billing", &at_source).is_empty());
        copies_among(&link, "reports", &at_source).len()
    }

    #[test]
    fn any_commit_at_the_source_ends_the_copies_of_its_topic() {
        assert_eq!(copies([50, 60], false), 2);
        assert_eq!(copies([50, 60], true), 0);
        assert_eq!(copies([50, 61], false), 0);
        assert_eq!(copies([49, 60], false), 0);
    }
}
