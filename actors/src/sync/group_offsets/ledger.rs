//! Tracks the commits that this node has made at the destination (ADR 9). The module does no I/O.
//!
//! The ledger determines who committed a position, which is a group's committed offset and its metadata. It
//! lasts as long as this node owns the mirror. Positions that have stopped changing are also saved in the
//! catalog ([`catalog::positions`]) for the next owner.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::positions::{Fingerprint, GROUP_ID_BYTES_MAX, PositionUpdate, SavedPosition, UPDATES_MAX};
use catalog::{MirrorTopic, ProducerIdentity};
use kafka::api::fetch::TopicPartition;
use kafka::api::groups::GroupOffset;
use tokio::time::Instant;

use super::plan::{Author, is_marked};

/// A position is saved once it has not moved for this long. Consumers commit every five seconds by default, so
/// the positions of a busy group cause no writes to the catalog.
const SAVE_AFTER: Duration = Duration::from_secs(6);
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
        Some(Self { producer: mirror.producer?, assignment_epoch: mirror.first_assignment()?.epoch })
    }
}

#[derive(Default)]
pub struct Ledger {
    mirrors: BTreeMap<Arc<str>, MirrorEntries>,
    /// A rewind has made a record in the catalog wrong, so the next save must not wait.
    has_urgent_update: bool,
}

struct MirrorEntries {
    ownership: Ownership,
    groups: BTreeMap<Arc<str>, BTreeMap<i32, Entry>>,
}

/// The state of one group in one partition.
struct Entry {
    /// Lockstep's commit that the destination holds, as far as this node knows.
    own: Option<Own>,
    /// The commits that were sent and have no response, oldest first.
    in_doubt: Vec<(Fingerprint, Instant)>,
    /// The catalog's record at the last read. A record counts once, because the position may move on afterwards.
    used_record: Option<SavedPosition>,
    /// True if the position has been Lockstep's during this ownership, so that any other value comes from
    /// another client.
    was_own: bool,
    used_at: Instant,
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
    if is_marked(found) {
        Author::Lockstep
    } else if found.has_leader_epoch {
        // Lockstep never commits a leader epoch.
        Author::Other
    } else if record.is_some_and(|record| record.fingerprint == fingerprint(found)) {
        Author::Lockstep
    } else {
        Author::Unknown
    }
}

impl Entry {
    fn set_own(&mut self, fingerprint: Fingerprint, now: Instant) {
        self.was_own = true;
        if self.own.as_ref().is_none_or(|own| own.fingerprint != fingerprint) {
            let is_saved = self.used_record.is_some_and(|record| record.fingerprint == fingerprint);
            self.own = Some(Own { fingerprint, since: now, is_saved });
        }
    }

    /// A consumer that starts from the rewound position can reach the saved offset. The next owner would then take
    /// the consumer's commit for Lockstep's.
    fn is_below_record(&self) -> bool {
        let both = self.own.as_ref().zip(self.used_record);
        both.is_some_and(|(own, record)| !own.is_saved && own.fingerprint.offset < record.fingerprint.offset)
    }
}

impl Ledger {
    /// Starts a ledger for each of these mirrors that has none. A ledger of an earlier assignment is dropped,
    /// because another node may have moved the groups since.
    pub fn open(&mut self, mirrors: &[Arc<MirrorTopic>]) {
        for mirror in mirrors {
            let Some(ownership) = Ownership::of(mirror) else { continue };
            if self.mirrors.get(&mirror.name).is_none_or(|known| known.ownership != ownership) {
                self.mirrors
                    .insert(mirror.name.clone(), MirrorEntries { ownership, groups: BTreeMap::new() });
            }
        }
    }

    /// Drops the mirrors for which `is_owned` is false, and entries that are no longer used.
    pub fn prune(&mut self, is_owned: impl Fn(&str) -> bool, now: Instant) {
        self.mirrors.retain(|topic, _| is_owned(topic));
        for mirror in self.mirrors.values_mut() {
            mirror.groups.retain(|_, entries| {
                entries.retain(|_, entry| now - entry.used_at < UNUSED_FOR);
                !entries.is_empty()
            });
        }
    }

    fn entry(&mut self, group: &str, at: &TopicPartition, now: Instant) -> Option<&mut Entry> {
        let entries = self.mirrors.get_mut(&at.topic)?.groups.entry(group.into()).or_default();
        let new = Entry { own: None, in_doubt: Vec::new(), used_record: None, was_own: false, used_at: now };
        let entry = entries.entry(at.partition).or_insert(new);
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
        let Some(entry) = self.entry(group, at, now) else { return recorded_author(found, record) };
        let seen = fingerprint(found);
        let is_sent = entry.own.as_ref().is_some_and(|own| own.fingerprint == seen)
            || entry.in_doubt.iter().any(|(sent, _)| *sent == seen);
        let author = match recorded_author(found, record.filter(|_| record != entry.used_record)) {
            Author::Unknown if is_sent => Author::Lockstep,
            Author::Unknown if entry.was_own => Author::Other,
            author => author,
        };
        entry.used_record = record;
        entry.in_doubt.retain(|(sent, at)| *sent != seen && now - *at < IN_DOUBT_FOR);
        if author == Author::Lockstep && !is_marked(found) {
            entry.set_own(seen, now);
        } else {
            entry.own = None;
        }
        let is_urgent = entry.is_below_record();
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
        if result == CommitResult::Committed {
            entry.set_own(sent, now);
        }
        let is_urgent = entry.is_below_record();
        self.has_urgent_update |= is_urgent;
    }

    pub fn has_urgent_update(&self) -> bool {
        self.has_urgent_update
    }

    /// Returns the positions for one save: rewinds first, then those that have not moved for the longest time.
    pub fn updates(&mut self, now: Instant) -> Vec<PositionUpdate> {
        let mut due = Vec::new();
        for (topic, MirrorEntries { ownership, groups }) in &self.mirrors {
            for (group, entries) in groups.iter().filter(|(group, _)| group.len() <= GROUP_ID_BYTES_MAX) {
                for (partition, entry) in entries {
                    let Some(own) = entry.own.as_ref().filter(|own| !own.is_saved) else { continue };
                    if entry.is_below_record() || now - own.since >= SAVE_AFTER {
                        let update = PositionUpdate {
                            topic: topic.clone(),
                            producer: ownership.producer,
                            assignment_epoch: Some(ownership.assignment_epoch),
                            group: group.clone(),
                            partition: *partition,
                            fingerprint: own.fingerprint,
                        };
                        due.push(((!entry.is_below_record(), own.since), update));
                    }
                }
            }
        }
        due.sort_by_key(|(order, _)| *order);
        self.has_urgent_update = due.get(UPDATES_MAX).is_some_and(|((can_wait, _), _)| !can_wait);
        due.into_iter().take(UPDATES_MAX).map(|(_, update)| update).collect()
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
