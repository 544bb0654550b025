//! Finds *stray* commits: other clients' commits on a mirror, in partitions in which the source's group has none.
//!
//! No round replaces such a commit, so after a move the group would continue from it instead of applying
//! `auto.offset.reset`. A group that the source does not have belongs to the destination, unless it has
//! left a former source with the clients and has ended since.

use std::collections::BTreeSet;

use catalog::{Catalog, Link};
use kafka::api::fetch::TopicPartition;
use kafka::api::groups::{GroupOffset, GroupOffsets};

use crate::follow::is_from_next_hop;
use crate::kept::list;
use crate::ledger::{Ledger, fingerprint, recorded_author};
use crate::own_readers;
use crate::plan::{Author, Positions, original};
use crate::settings::OffsetSettings;

pub const DETAIL: &str = "the destination has commits in partitions in which these groups have none at the source, so \
     they can skip records after a move";

pub const ENDED_DETAIL: &str = "the source does not have these groups, but the destination keeps their offsets from before \
     the clients left, so a new group of such an id would skip records after the return; reset a group that was \
     deleted, and exclude one that belongs to the destination";

/// One complete read of the source's groups.
#[derive(Clone, Copy)]
pub struct StraySearch<'a> {
    pub catalog: &'a Catalog,
    pub link: &'a Link,
    pub settings: &'a OffsetSettings,
    /// The positions in the source topics of the searched mirrors.
    pub at_source: &'a Positions,
    /// The selected groups, by their ids at the source.
    pub listed: &'a BTreeSet<String>,
}

impl StraySearch<'_> {
    /// Returns the destination's positions that are stray, or will be once the source has their group.
    pub fn candidates(self, ledger: &Ledger, mut at_destination: Positions) -> Positions {
        at_destination.retain(|group, positions| {
            positions.retain(|at, found| {
                self.lacks(group, at)
                    && !self.is_own(ledger, group, at, found)
                    && !self.awaits_record(ledger, group, at, found)
            });
            !positions.is_empty()
        });
        at_destination
    }

    /// Returns the stray commits among the [`Self::candidates`] of this or an earlier read.
    pub fn among(self, candidates: &Positions) -> Positions {
        let mut strays = Positions::new();
        for (group, positions) in candidates
            .iter()
            .filter(|(group, found)| self.follows_source(group) || self.has_ended(group, found))
        {
            for (at, found) in
                positions.iter().filter(|(at, found)| self.lacks(group, at) && can_skip(self.link, at, found))
            {
                strays.entry(group.clone()).or_default().insert(at.clone(), found.clone());
            }
        }
        strays
    }

    /// Returns the [`Self::candidates`] of the groups that belong to the destination. `new` has the groups that
    /// first appeared there while the mirrors ran, which therefore are not left from before a reversal.
    pub fn of_own_readers(self, candidates: &Positions, new: &BTreeSet<String>) -> Positions {
        let mut found = candidates.clone();
        found.retain(|group, positions| {
            // A restore creates groups too.
            let is_reversed = |at: &TopicPartition| {
                self.link.mirrors.get(&at.topic).is_some_and(|mirror| mirror.former_source.is_some())
                    && !self.catalog.restored_offsets.contains_key(&self.link.key(&at.topic))
            };
            let is_new = new.contains(group) && positions.keys().all(is_reversed);
            // A listed reader stays listed until its offsets have gone back.
            let is_listed = self.is_listed_reader(group);
            !self.follows_source(group)
                && (is_new || !self.has_ended(group, positions))
                && (is_listed || !self.settings.sends_back(self.catalog, self.link, group))
        });
        found
    }

    /// Returns true if the source has the group, and its commits on the mirrors are not meant to go there.
    pub fn follows_source(self, group: &str) -> bool {
        let Some(id) = self.settings.at_source(group) else { return false };
        let reads_topics = self.at_source.get(group).is_some_and(|positions| !positions.is_empty());
        let is_copy = || self.may_be_copy(id) || own_readers::may_be_copied(self.link, group);
        (reads_topics || (self.listed.contains(id) && !is_copy()))
            && !self.settings.sends_back(self.catalog, self.link, group)
    }

    /// Returns true if the group has left a former source with the clients, and their new cluster does not have it. A group
    /// that the outward link has not selected, or that has read a newer record since, belongs to the destination.
    fn has_ended(self, group: &str, at_destination: &GroupOffsets) -> bool {
        let Some(id) = self.settings.at_source(group) else { return false };
        let is_from_before = |(at, found): (&TopicPartition, &GroupOffset)| {
            let mirror = self.link.mirrors.get(&at.topic).filter(|mirror| !mirror.is_reverting);
            let former = mirror.and_then(|mirror| mirror.former_source.as_ref());
            let end = former.and_then(|former| former.topic.ends.get(at.partition as usize));
            end.is_some_and(|end| found.offset <= *end) || self.is_restored_at_home(group, at, found)
        };
        if self.is_listed_reader(group)
            || (self.listed.contains(id) && !self.may_be_copy(id))
            || !at_destination.iter().all(is_from_before)
        {
            return false;
        }
        if at_destination
            .iter()
            .all(|(at, found)| is_from_next_hop(self.catalog, self.link, group, at, found))
        {
            return false;
        }
        let outward = Vec::from_iter(self.catalog.routes().opposite(self.link));
        let has_selected = |out: &&Link| {
            OffsetSettings::of(&out.configs).is_some_and(|settings| settings.filters.includes(group))
        };
        // A reverse link has inherited the filters of a deleted original.
        (outward.is_empty() || outward.iter().any(has_selected))
            && !self.settings.sends_back(self.catalog, self.link, group)
    }

    /// Returns true if the restore of a failback has put the position back. The catalog forgets the log ends of a topic
    /// that a restore deletes, so only the saved position shows that the commit is older.
    fn is_restored_at_home(self, group: &str, at: &TopicPartition, found: &GroupOffset) -> bool {
        let record = self.catalog.saved_position(&self.link.key(&at.topic), group, at.partition);
        self.link.homes.way_back.is_some()
            && record.is_some_and(|record| record.fingerprint == fingerprint(found).restored())
    }

    /// Returns true if the catalog has yet to record that a failback has restored the position. Its group would pass for one
    /// of the destination's own readers, whose commits no revert undoes.
    fn awaits_record(self, ledger: &Ledger, group: &str, at: &TopicPartition, found: &GroupOffset) -> bool {
        self.link.homes.way_back.is_some()
            && ledger.is_restored(group, at, found, None)
            && !self.is_restored_at_home(group, at, found)
            && !self.is_listed_reader(group)
    }

    /// Returns true if another link may have created the source's group, for the offsets of its own topics.
    fn may_be_copy(self, id: &str) -> bool {
        self.catalog.routes().arriving_at(&self.link.source_cluster_id).any(|other| {
            other.mirrors.values().any(|mirror| !mirror.is_fenced())
                && OffsetSettings::of(&other.configs).is_some_and(|settings| settings.at_source(id).is_some())
        })
    }

    fn is_listed_reader(self, group: &str) -> bool {
        self.link.topics_of_own_reader(group).next().is_some()
    }

    fn lacks(self, group: &str, at: &TopicPartition) -> bool {
        original(self.link, at)
            .is_some_and(|at| self.at_source.get(group).is_none_or(|positions| !positions.contains_key(&at)))
    }

    /// Lockstep's own positions that the source lacks have rules of their own.
    fn is_own(self, ledger: &Ledger, group: &str, at: &TopicPartition, found: &GroupOffset) -> bool {
        let record = self.catalog.saved_position(&self.link.key(&at.topic), group, at.partition);
        ledger.has_sent(group, at, found)
            || (recorded_author(found, record) == Author::Lockstep && !ledger.is_foreign(group, at))
    }
}

/// Returns false for an offset at the mirror's start. A restore gives that to the readers of a topic that was recreated.
pub fn can_skip(link: &Link, at: &TopicPartition, found: &GroupOffset) -> bool {
    link.mirrors
        .get(&at.topic)
        .is_some_and(|mirror| found.offset > mirror.start_offset(at.partition as usize))
}

/// Returns the task list's remark about one group.
pub fn remark(strays: &GroupOffsets) -> String {
    let named =
        strays.iter().map(|(at, found)| format!("{}[{}] at {}", at.topic, at.partition, found.offset));
    format!(
        "OBSOLETE: only the destination has the commits {}. To remove them, run 'lockstep link sync-offsets LINK \
         --reset GROUP'. Exclude a group that belongs to the destination",
        list(named).unwrap_or_default()
    )
}

#[cfg(test)]
mod tests;
