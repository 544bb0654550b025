//! Tracks the commits that this node has made at the destination (ADR 9). The module does no I/O.
//!
//! The ledger determines who committed a position, which is a group's committed offset and its metadata. It
//! lasts as long as this node owns the mirror. Positions that have stopped changing are also saved in the
//! catalog ([`catalog::positions`]) for the next owner.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use catalog::positions::{Fingerprint, GROUP_ID_BYTES_MAX, PositionUpdate, SavedPosition, UPDATES_MAX};
use catalog::{MirrorTopic, ProducerIdentity};
use kafka::api::fetch::TopicPartition;
use kafka::api::groups::GroupOffset;
use tokio::time::Instant;

use crate::moved::ForwardMoves;
use crate::plan::{Author, is_marked};

/// A position is saved once it has not moved for this long. Consumers commit every five seconds by default, so
/// the positions of a busy group cause no writes to the catalog.
const SAVE_AFTER: Duration = Duration::from_secs(6);
/// The number of positions in one save. A round waits for the save.
const SAVED_AT_ONCE: usize = 10 * UPDATES_MAX;
/// The number of positions that a handover saves. No node manages the link meanwhile.
const HANDED_OVER_MAX: usize = 50 * UPDATES_MAX;
/// A commit without a response is forgotten when the destination still does not show it this long after it was sent.
const IN_DOUBT_FOR: Duration = Duration::from_secs(120);
/// The largest number of commits without a response that are remembered for one position.
const IN_DOUBT_MAX: usize = 8;
/// An entry is dropped when the sync has not read its position for this long.
const UNUSED_FOR: Duration = Duration::from_secs(24 * 3_600);

/// One period in which this node owns one mirror.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Ownership {
    producer: ProducerIdentity,
    assignment_epoch: u64,
}

impl Ownership {
    fn of(mirror: &MirrorTopic) -> Option<Self> {
        Some(Self { producer: mirror.producer?, assignment_epoch: mirror.manager_assignment()?.epoch })
    }
}

#[derive(Default)]
pub struct Ledger {
    mirrors: BTreeMap<Arc<str>, MirrorEntries>,
    /// A rewind has made a record in the catalog wrong, so the next save must not wait.
    has_urgent_update: bool,
    /// The source topics whose positions the next round must read at the destination.
    to_read: BTreeSet<Arc<str>>,
}

struct MirrorEntries {
    ownership: Ownership,
    /// True if the topic had clients before it became a mirror.
    has_history: bool,
    /// True once a round has read all synced positions. A position that appears later is not an earlier owner's.
    is_watched: bool,
    /// The time at which a promotion last read the source. A round that began earlier may have older offsets.
    superseded_at: Option<Instant>,
    moves: ForwardMoves,
    /// The entries are boxed, because even the smallest map has room for eleven values.
    groups: BTreeMap<Arc<str>, BTreeMap<i32, Box<Entry>>>,
}

/// The state of one group in one partition.
struct Entry {
    /// The record for the catalog. It is usually Lockstep's commit that the destination holds.
    own: Option<Own>,
    /// The commits that were sent and have no response, oldest first.
    in_doubt: Vec<(Fingerprint, Instant)>,
    /// The catalog's record at the last read. A record counts once, because the position may move on afterwards.
    used_record: Option<SavedPosition>,
    inherited: Inherited,
    /// The offset of another client's commit, if the last read found one.
    foreign_offset: Option<i64>,
    /// The last position that was synced back, unless Lockstep has committed at the destination since.
    synced_back: Option<Fingerprint>,
    /// The first position that was read after a carried group's last wave.
    at_arrival: Option<Fingerprint>,
    used_at: Instant,
}

/// The position that the destination had when this node became the owner. An earlier owner may have committed it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Inherited {
    NotRead,
    Position(Fingerprint),
    /// The position has changed or its author is known, so any value that this node did not send is another client's.
    None,
}

struct Own {
    fingerprint: Fingerprint,
    since: Instant,
    is_saved: bool,
}

/// The result of one commit in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitResult {
    Committed,
    /// The commit was certainly not applied.
    Rejected,
}

pub fn fingerprint(position: &GroupOffset) -> Fingerprint {
    Fingerprint::new(position.offset, &position.metadata)
}

/// Returns the author of a position as far as the position and the catalog's record show it.
pub fn recorded_author(found: &GroupOffset, record: Option<SavedPosition>) -> Author {
    let record = record.map(|record| record.fingerprint);
    if is_marked(found) {
        Author::Lockstep
    } else if record == Some(fingerprint(found).synced_back()) {
        Author::SyncedBack
    } else if found.has_leader_epoch || record == Some(Fingerprint::FOREIGN) {
        // Lockstep never commits a leader epoch.
        Author::Other
    } else if record == Some(fingerprint(found)) {
        Author::Lockstep
    } else {
        Author::Unknown
    }
}

impl Entry {
    /// Returns the offsets that the commit has skipped, if it replaces another client's commit.
    fn set_own(&mut self, fingerprint: Fingerprint, now: Instant) -> Option<Range<i64>> {
        self.set_record(fingerprint, now);
        self.synced_back = None;
        self.foreign_offset.take().map(|from| from..fingerprint.offset).filter(|skipped| !skipped.is_empty())
    }

    fn set_synced_back(&mut self, fingerprint: Fingerprint, now: Instant) {
        self.set_record(fingerprint.synced_back(), now);
        (self.synced_back, self.foreign_offset) = (Some(fingerprint), None);
    }

    fn has_record(&self, fingerprint: Fingerprint) -> bool {
        self.own.as_ref().is_some_and(|own| own.fingerprint == fingerprint)
    }

    fn has_sent(&self, fingerprint: Fingerprint) -> bool {
        self.has_record(fingerprint) || self.in_doubt.iter().any(|(sent, _)| *sent == fingerprint)
    }

    fn set_record(&mut self, fingerprint: Fingerprint, now: Instant) {
        self.inherited = Inherited::None;
        if !self.has_record(fingerprint) {
            let is_saved = self.used_record.is_some_and(|record| record.fingerprint == fingerprint);
            self.own = Some(Own { fingerprint, since: now, is_saved });
        }
    }

    /// Returns true if the catalog's record would mislead the next owner.
    ///
    /// A consumer that starts from a rewound position can reach the saved offset, and its commit would count as
    /// Lockstep's. After [`Fingerprint::FOREIGN`], Lockstep's commit would count as a consumer's.
    fn is_record_wrong(&self) -> bool {
        let own = self.own.as_ref().filter(|own| !own.is_saved && own.fingerprint.is_own());
        own.zip(self.used_record).is_some_and(|(own, SavedPosition { fingerprint: saved, .. })| {
            own.fingerprint.offset < saved.offset || saved == Fingerprint::FOREIGN
        })
    }
}

impl Ledger {
    /// Starts a ledger for each of these mirrors that has none. A ledger of an earlier assignment is dropped,
    /// because another node may have moved the groups since.
    pub fn open(&mut self, mirrors: &[Arc<MirrorTopic>]) {
        for mirror in mirrors {
            let Some(ownership) = Ownership::of(mirror) else { continue };
            if self.mirrors.get(&mirror.name).is_none_or(|known| known.ownership != ownership) {
                let entries = MirrorEntries {
                    ownership,
                    has_history: mirror.former_source.is_some() || mirror.adopted.is_some(),
                    is_watched: false,
                    superseded_at: None,
                    moves: ForwardMoves::default(),
                    groups: BTreeMap::new(),
                };
                self.mirrors.insert(mirror.name.clone(), entries);
                self.to_read.insert(mirror.source_topic.clone());
            }
        }
    }

    /// Makes the next round read the positions of these mirrors, as it does for a new ledger.
    pub fn request_reads(&mut self, mirrors: &[Arc<MirrorTopic>]) {
        self.to_read.extend(mirrors.iter().map(|mirror| mirror.source_topic.clone()));
    }

    pub fn take_topics_to_read(&mut self) -> BTreeSet<Arc<str>> {
        std::mem::take(&mut self.to_read)
    }

    /// Keeps the running round from committing in these mirrors, where it could undo a promotion's commits.
    pub fn supersede_rounds(&mut self, mirrors: &[Arc<MirrorTopic>], now: Instant) {
        for mirror in mirrors {
            if let Some(entries) = self.mirrors.get_mut(&mirror.name) {
                entries.superseded_at = Some(now);
            }
        }
    }

    pub fn is_superseded(&self, topic: &str, round_started_at: Instant) -> bool {
        self.mirrors.get(topic).is_some_and(|mirror| mirror.superseded_at >= Some(round_started_at))
    }

    /// Records that a round has read all synced positions of the mirror.
    pub fn set_watched(&mut self, topic: &str) {
        if let Some(mirror) = self.mirrors.get_mut(topic) {
            mirror.is_watched = true;
        }
    }

    pub fn is_watched(&self, topic: &str) -> bool {
        self.mirrors.get(topic).is_some_and(|mirror| mirror.is_watched)
    }

    pub fn moves(&mut self, topic: &str) -> Option<&mut ForwardMoves> {
        self.mirrors.get_mut(topic).map(|mirror| &mut mirror.moves)
    }

    fn add_move(&mut self, group: &str, at: &TopicPartition, skipped: Option<Range<i64>>) {
        if let Some((skipped, moves)) = skipped.zip(self.moves(&at.topic)) {
            moves.add(group, at.partition, skipped);
        }
    }

    /// Returns each group and partition of a mirror whose last known position is Lockstep's.
    pub fn own_positions(&self, topic: &str) -> impl Iterator<Item = (&Arc<str>, i32)> + use<'_> {
        self.mirrors.get(topic).into_iter().flat_map(|mirror| &mirror.groups).flat_map(|(group, entries)| {
            let is_own = |entry: &Entry| entry.own.as_ref().is_some_and(|own| own.fingerprint.is_own());
            entries
                .iter()
                .filter(move |(_, entry)| is_own(entry))
                .map(move |(partition, _)| (group, *partition))
        })
    }

    /// Makes the next owner recognise that another client commits in this partition.
    pub fn set_foreign(&mut self, group: &str, at: &TopicPartition, now: Instant) {
        if let Some(entry) = self.entry(group, at, now) {
            entry.set_record(Fingerprint::FOREIGN, now);
        }
    }

    /// Records that a restore gives back a position from before the mirror. It is no client's new commit, so the sync may
    /// rewind it. It is no copy either, so it stays while the source has none.
    pub fn set_restored(&mut self, group: &str, at: &TopicPartition, position: &GroupOffset, now: Instant) {
        if let Some(entry) = self.entry(group, at, now) {
            entry.set_record(fingerprint(position).restored(), now);
            entry.inherited = Inherited::Position(fingerprint(position));
        }
    }

    /// Returns true if a restore has committed the position, on this node or by the catalog's `record`.
    pub fn is_restored(
        &self,
        group: &str,
        at: &TopicPartition,
        found: &GroupOffset,
        record: Option<SavedPosition>,
    ) -> bool {
        let restored = fingerprint(found).restored();
        record.is_some_and(|record| record.fingerprint == restored)
            || self.known(group, at).is_some_and(|entry| entry.has_record(restored))
    }

    /// Returns true if a carried group has arrived, and its position has not changed since. The call must precede
    /// [`Ledger::observe`]. A position that an earlier owner has recorded as another client's may be younger.
    pub fn predates_arrival(
        &mut self,
        (group, has_arrived): (&str, bool),
        at: &TopicPartition,
        found: &GroupOffset,
        record: Option<SavedPosition>,
        now: Instant,
    ) -> bool {
        let may_be_younger = self.known(group, at).is_none()
            && record.is_some_and(|record| record.fingerprint == Fingerprint::FOREIGN);
        let Some(entry) = self.entry(group, at, now) else { return false };
        let first = if may_be_younger { Fingerprint::FOREIGN } else { fingerprint(found) };
        entry.at_arrival = has_arrived.then(|| entry.at_arrival.unwrap_or(first));
        entry.at_arrival == Some(fingerprint(found))
    }

    /// Records that a position of unknown author is a copy of the source's.
    pub fn adopt(&mut self, group: &str, at: &TopicPartition, found: &GroupOffset, now: Instant) {
        if let Some(entry) = self.entry(group, at, now) {
            entry.set_record(fingerprint(found), now);
        }
    }

    /// Records that a position which was never read may be an earlier owner's, even though its mirror is watched.
    pub fn expect_inherited(&mut self, group: &str, at: &TopicPartition, now: Instant) {
        if self.known(group, at).is_none()
            && let Some(entry) = self.entry(group, at, now)
        {
            entry.inherited = Inherited::NotRead;
        }
    }

    /// Records that the source has another client's commit too.
    pub fn set_synced_back(
        &mut self,
        group: &str,
        at: &TopicPartition,
        position: &GroupOffset,
        now: Instant,
    ) {
        if let Some(entry) = self.entry(group, at, now) {
            entry.set_synced_back(fingerprint(position), now);
        }
    }

    pub fn last_synced_back(&self, group: &str, at: &TopicPartition) -> Option<Fingerprint> {
        self.known(group, at)?.synced_back
    }

    /// Returns the destination's last known position, if it is Lockstep's commit.
    pub fn last_commit(&self, group: &str, at: &TopicPartition) -> Option<Fingerprint> {
        Some(self.known(group, at)?.own.as_ref()?.fingerprint).filter(|own| own.is_own())
    }

    /// Returns true if the last read found another client's commit.
    pub fn is_foreign(&self, group: &str, at: &TopicPartition) -> bool {
        self.known(group, at)
            .is_some_and(|entry| entry.foreign_offset.is_some() || entry.synced_back.is_some())
    }

    pub fn is_in_doubt(&self, group: &str, at: &TopicPartition) -> bool {
        self.known(group, at).is_some_and(|entry| !entry.in_doubt.is_empty())
    }

    /// Returns true if the position is this node's last commit, or one that got no response.
    pub fn has_sent(&self, group: &str, at: &TopicPartition, found: &GroupOffset) -> bool {
        !found.has_leader_epoch
            && self.known(group, at).is_some_and(|entry| entry.has_sent(fingerprint(found)))
    }

    /// Records that the destination has no position.
    pub fn set_missing(&mut self, group: &str, at: &TopicPartition) {
        let entries = self.mirrors.get_mut(&at.topic).and_then(|mirror| mirror.groups.get_mut(group));
        if let Some(entry) = entries.and_then(|entries| entries.get_mut(&at.partition)) {
            entry.own.take_if(|own| own.fingerprint.is_own());
            entry.foreign_offset = None;
        }
    }

    fn known(&self, group: &str, at: &TopicPartition) -> Option<&Entry> {
        self.mirrors.get(&at.topic)?.groups.get(group)?.get(&at.partition).map(Box::as_ref)
    }

    /// Drops the mirrors for which `is_owned` is false, and entries that are no longer used.
    pub fn prune(&mut self, is_owned: impl Fn(&str) -> bool, now: Instant) {
        self.mirrors.retain(|topic, _| is_owned(topic));
        for mirror in self.mirrors.values_mut() {
            mirror.groups.retain(|_, entries| {
                let before = entries.len();
                entries.retain(|_, entry| now - entry.used_at < UNUSED_FOR);
                mirror.is_watched &= entries.len() == before;
                !entries.is_empty()
            });
        }
    }

    fn entry(&mut self, group: &str, at: &TopicPartition, now: Instant) -> Option<&mut Entry> {
        let mirror = self.mirrors.get_mut(&at.topic)?;
        let new = Entry {
            own: None,
            in_doubt: Vec::new(),
            used_record: None,
            inherited: if mirror.is_watched { Inherited::None } else { Inherited::NotRead },
            foreign_offset: None,
            synced_back: None,
            at_arrival: None,
            used_at: now,
        };
        let entry = mirror
            .groups
            .entry(group.into())
            .or_default()
            .entry(at.partition)
            .or_insert_with(|| Box::new(new));
        entry.used_at = now;
        Some(entry)
    }

    /// Returns the author of a position that was just read. `record` must be from a catalog that is older than the read.
    pub fn observe(
        &mut self,
        group: &str,
        at: &TopicPartition,
        found: &GroupOffset,
        record: Option<SavedPosition>,
        now: Instant,
    ) -> Author {
        let has_history = self.mirrors.get(&at.topic).is_some_and(|mirror| mirror.has_history);
        let Some(entry) = self.entry(group, at, now) else { return recorded_author(found, record) };
        let seen = fingerprint(found);
        let is_sent = entry.has_sent(seen);
        let is_inherited = [Inherited::NotRead, Inherited::Position(seen)].contains(&entry.inherited);
        let author = match recorded_author(found, record.filter(|_| record != entry.used_record)) {
            Author::Lockstep => Author::Lockstep,
            _ if is_sent && !found.has_leader_epoch => Author::Lockstep,
            _ if entry.has_record(seen.synced_back()) => Author::SyncedBack,
            Author::Unknown if !is_inherited => Author::Other,
            Author::Other if is_inherited && has_history && record.is_none() => Author::BeforeMirror,
            author => author,
        };
        entry.used_record = record;
        entry.in_doubt.retain(|(sent, at)| *sent != seen && now - *at < IN_DOUBT_FOR);
        let is_other = author == Author::Other;
        entry.inherited = if is_inherited && !is_other { Inherited::Position(seen) } else { Inherited::None };
        let mut skipped = None;
        match author {
            // A position that an operator's reset has claimed was not moved by Lockstep.
            Author::Lockstep if !is_marked(found) => skipped = entry.set_own(seen, now).filter(|_| is_sent),
            Author::SyncedBack => entry.set_synced_back(seen, now),
            _ => {
                entry.own.take_if(|own| ![Fingerprint::FOREIGN, seen.restored()].contains(&own.fingerprint));
                entry.foreign_offset = is_other.then_some(found.offset);
            }
        }
        let is_urgent = entry.is_record_wrong();
        self.add_move(group, at, skipped);
        self.has_urgent_update |= is_urgent;
        author
    }

    /// Records a commit before it is sent. The commit stays in doubt until [`Ledger::on_response`] is called.
    pub fn on_send(&mut self, group: &str, at: &TopicPartition, position: &GroupOffset, now: Instant) {
        let Some(entry) = self.entry(group, at, now) else { return };
        if entry.in_doubt.len() == IN_DOUBT_MAX {
            entry.in_doubt.remove(0);
        }
        entry.in_doubt.push((fingerprint(position), now));
    }

    pub fn on_response(
        &mut self,
        group: &str,
        at: &TopicPartition,
        position: &GroupOffset,
        result: CommitResult,
        now: Instant,
    ) {
        let Some(entry) = self.entry(group, at, now) else { return };
        let sent = fingerprint(position);
        // An earlier attempt with the same value stays in doubt.
        if let Some(index) = entry.in_doubt.iter().rposition(|(known, _)| *known == sent) {
            entry.in_doubt.remove(index);
        }
        let skipped = if result == CommitResult::Committed { entry.set_own(sent, now) } else { None };
        let is_urgent = entry.is_record_wrong();
        self.add_move(group, at, skipped);
        self.has_urgent_update |= is_urgent;
    }

    pub fn has_urgent_update(&self) -> bool {
        self.has_urgent_update
    }

    /// Drops each unsaved note of another client's commit whose position an operator's reset has claimed since. Saving the
    /// note would undo the reset. `record` returns the catalog's record of a group in a partition.
    pub fn yield_to_resets(&mut self, record: impl Fn(&Arc<str>, &str, i32) -> Option<SavedPosition>) {
        for (topic, mirror) in &mut self.mirrors {
            for (group, entries) in &mut mirror.groups {
                for (partition, entry) in entries {
                    let is_unsaved = entry
                        .own
                        .as_ref()
                        .is_some_and(|own| own.fingerprint == Fingerprint::FOREIGN && !own.is_saved);
                    let is_claim = |saved: &SavedPosition| {
                        Some(*saved) != entry.used_record
                            && Some(saved.fingerprint.offset) == entry.foreign_offset
                    };
                    if is_unsaved && record(topic, group, *partition).is_some_and(|saved| is_claim(&saved)) {
                        entry.own = None;
                    }
                }
            }
        }
    }

    /// Returns the positions for one save: rewinds first, then those that have not moved for the longest time.
    pub fn updates(&mut self, now: Instant) -> Vec<PositionUpdate> {
        self.oldest_updates(now, SAVED_AT_ONCE, |_| true)
    }

    /// Returns the positions for the next manager, including those that still move.
    pub fn unsaved(&mut self, now: Instant) -> Vec<PositionUpdate> {
        self.oldest_updates(now + SAVE_AFTER, HANDED_OVER_MAX, |_| true)
    }

    /// Works like [`Self::unsaved`] for these mirrors.
    pub fn unsaved_at_stop(&mut self, topics: &BTreeSet<&str>, now: Instant) -> Vec<PositionUpdate> {
        let was_urgent = self.has_urgent_update;
        let updates = self.oldest_updates(now + SAVE_AFTER, HANDED_OVER_MAX, |topic| topics.contains(topic));
        self.has_urgent_update = was_urgent;
        updates
    }

    fn oldest_updates(
        &mut self,
        now: Instant,
        count_max: usize,
        is_selected: impl Fn(&str) -> bool,
    ) -> Vec<PositionUpdate> {
        let mut due = Vec::new();
        for (topic, MirrorEntries { ownership, groups, .. }) in
            self.mirrors.iter().filter(|(topic, _)| is_selected(topic))
        {
            for (group, entries) in groups.iter().filter(|(group, _)| group.len() <= GROUP_ID_BYTES_MAX) {
                for (partition, entry) in entries {
                    let Some(own) = entry.own.as_ref().filter(|own| !own.is_saved) else { continue };
                    if entry.is_record_wrong() || now - own.since >= SAVE_AFTER {
                        let update = PositionUpdate {
                            topic: topic.clone(),
                            producer: ownership.producer,
                            assignment_epoch: Some(ownership.assignment_epoch),
                            group: group.clone(),
                            partition: *partition,
                            fingerprint: own.fingerprint,
                        };
                        due.push(((!entry.is_record_wrong(), own.since), update));
                    }
                }
            }
        }
        due.sort_by_key(|(order, _)| *order);
        self.has_urgent_update = due.get(count_max).is_some_and(|((can_wait, _), _)| !can_wait);
        due.into_iter().take(count_max).map(|(_, update)| update).collect()
    }

    /// Records that the catalog has accepted these updates.
    pub fn saved(&mut self, updates: &[PositionUpdate]) {
        for update in updates {
            let entries = self.mirrors.get_mut(&update.topic).and_then(|of| of.groups.get_mut(&update.group));
            let own = entries.and_then(|entries| entries.get_mut(&update.partition)?.own.as_mut());
            if let Some(own) = own.filter(|own| own.fingerprint == update.fingerprint) {
                own.is_saved = true;
            }
        }
    }
}

#[cfg(test)]
mod tests;
