//! Decides, without I/O, which offsets are safe to commit and which mirrors they wait for.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::ordering::{Membership, MembershipUpdate};
use catalog::stop::StopKind;
use catalog::{Link, MirrorStatus, MirrorTopic};
use data_path::clusters::high_watermarks::TopicEnds;
use data_path::config::topic::may_be_compacted;
use offset_rules::plan::Positions;
use tokio::time::Instant;

/// The maximum number of readings that wait. A further one replaces the newest, so that the oldest are released.
pub const PENDING_MAX: usize = 8;

/// The time in which compacted mirrors must pass a reading.
pub const COMPACTION_WINDOW: Duration = Duration::from_secs(30);

/// Offsets wait this long for an unreadable source topic of a wave. A stopped mirror never joins again, so an election
/// must not make it leave.
const ELECTION_TIME_MAX: Duration = Duration::from_secs(20);

/// A mirror that joins delays all offsets by its lag, so it first reduces the lag to this time if it can.
const JOINING_LAG_MAX: Duration = Duration::from_secs(5);

/// Even a busy broker fills this many offsets within a round of the sync.
const BRIEF_FILL_OFFSETS_MAX: i64 = 1_000;
/// Kafka Streams purges routinely and loses nothing, so offsets wait for a few seconds of markers.
const BRIEF_PURGE_OFFSETS_MAX: i64 = 250_000;

/// What one round has read, in the order of the reads. Both kinds of ends are keyed by mirror topic, and lack the topics
/// that could not be read.
pub struct Observation<'a> {
    pub started_at: Instant,
    pub positions: &'a Positions,
    pub link: &'a Link,
    pub source_ends: TopicEnds,
    pub mirror_ends: TopicEnds,
    pub ended_at: Instant,
}

/// Group offsets, and log ends of the source that were read after them.
struct Reading {
    at: Instant,
    positions: Positions,
    ends: TopicEnds,
    /// The updates from `Joining` to `Member` that are due when this reading is released.
    admissions: Vec<MembershipUpdate>,
    /// True once all compacted mirrors have passed the reading in time.
    has_beaten_compaction: bool,
}

#[derive(Default)]
pub struct Readings {
    /// The offsets of the newest released reading.
    pub released: Positions,
    /// The last time at which the source had the released offsets.
    pub released_at: Option<Instant>,
    /// The mirror that holds the oldest reading back.
    pub waits_for: Option<Arc<str>>,
    pending: Vec<Reading>,
    first_copies: BTreeMap<Arc<str>, CopyGoal>,
}

/// Log ends that a mirror outside must reach, and the update that then lets it join.
struct CopyGoal {
    ends: Vec<i64>,
    update: MembershipUpdate,
    read_at: Instant,
    /// How long the mirror was seen below these ends, and below those of its previous goal.
    lag: Duration,
    previous_lag: Option<Duration>,
}

impl CopyGoal {
    /// Returns true if the mirror lacks what the source wrote during a long copy, and is still gaining on it.
    fn leaves_backlog(&self) -> bool {
        self.lag > JOINING_LAG_MAX && self.previous_lag.is_none_or(|previous| self.lag < previous)
    }
}

fn is_halted(mirror: &MirrorTopic) -> bool {
    mirror.status == MirrorStatus::Paused || mirror.first_failure().is_some()
}

/// Returns true if no membership needs an update by the node that syncs the mirrors `own`.
pub fn are_memberships_settled(link: &Link, own: &BTreeSet<&str>) -> bool {
    link.mirrors.values().filter(|mirror| !mirror.is_fenced()).all(|mirror| match is_halted(mirror) {
        true => !mirror.ordering.holds_offsets(),
        false => !(own.contains(&*mirror.name) && mirror.ordering.withdraws_promise()),
    })
}

impl Observation<'_> {
    /// Returns the offset after the source's records in a mirror partition. A missing partition is empty.
    fn mirrored_end(&self, mirror: &MirrorTopic, partition: usize) -> Option<i64> {
        match &mirror.stop {
            Some(stop) if mirror.status == MirrorStatus::Stopped => {
                Some(stop.ends.get(partition).map_or(0, |end| end.records_end))
            }
            // Fence markers can take the offsets of records that were not mirrored.
            Some(stop) if stop.kind == StopKind::FailOver => None,
            _ => {
                let end = self.mirror_ends.get(&mirror.name)?.get(partition);
                Some(
                    mirror
                        .partitions
                        .get(partition)
                        .zip(end)
                        .map_or(0, |(known, end)| known.mirrored_end(*end)),
                )
            }
        }
    }

    fn has_reached(&self, mirror: &MirrorTopic, ends: &[i64]) -> bool {
        ends.iter().enumerate().all(|(partition, end)| self.mirrored_end(mirror, partition) >= Some(*end))
    }

    pub fn has_passed(&self, mirror: &MirrorTopic, ends: &TopicEnds) -> bool {
        ends.get(&mirror.name).is_some_and(|ends| self.has_reached(mirror, ends))
    }

    /// Returns the mirrors for which offsets wait and that have not reached these log ends.
    fn behind<'a>(&'a self, ends: &'a TopicEnds) -> impl Iterator<Item = &'a Arc<MirrorTopic>> {
        self.link
            .mirrors
            .values()
            .filter(|mirror| mirror.ordering.holds_offsets() && !self.has_passed(mirror, ends))
    }

    /// Returns true if the mirror must fill many offsets that its source has deleted, before its next record.
    fn fills_expired_range(&self, mirror: &MirrorTopic) -> bool {
        let brief_max =
            if mirror.is_repartition_topic() { BRIEF_PURGE_OFFSETS_MAX } else { BRIEF_FILL_OFFSETS_MAX };
        mirror.partitions.iter().enumerate().any(|(index, partition)| {
            let fills_to = partition.lost.map_or(0, |lost| lost.last + 1).max(mirror.start_offset(index));
            self.mirrored_end(mirror, index).is_some_and(|end| fills_to - end > brief_max)
        })
    }

    /// Returns the updates for the mirrors that would hold the offsets back for long or without end.
    fn departures(&self, waited: Duration) -> impl Iterator<Item = MembershipUpdate> {
        let leaves = move |mirror: &&Arc<MirrorTopic>| match mirror.status {
            _ if mirror.is_promoted_in_wave() && !self.source_ends.contains_key(&mirror.name) => {
                waited > ELECTION_TIME_MAX
            }
            MirrorStatus::Stopped => !self.has_passed(mirror, &self.source_ends),
            _ => is_halted(mirror) || self.fills_expired_range(mirror),
        };
        let holding = self.link.mirrors.values().filter(|mirror| mirror.ordering.holds_offsets());
        holding.filter(leaves).map(|mirror| MembershipUpdate::of(mirror, Membership::Outside))
    }
}

impl Readings {
    /// Lowers the known offsets to the source's. A group that was rewound or deleted writes its results again.
    /// Only a complete read shows that an offset is gone.
    pub fn follow_rewinds(&mut self, current: &Positions, is_complete: bool) {
        let pending = self.pending.iter_mut().map(|reading| &mut reading.positions);
        for known in pending.chain([&mut self.released]) {
            known.retain(|group, offsets| {
                offsets.retain(|at, position| {
                    let now = current.get(group).and_then(|offsets| offsets.get(at));
                    if let Some(lower) = now.filter(|now| now.offset < position.offset) {
                        position.clone_from(lower);
                    }
                    now.is_some() || !is_complete
                });
                !offsets.is_empty()
            });
        }
    }

    /// Records that the source still had the released offsets at this time.
    pub fn confirm(&mut self, at: Instant) {
        self.pending.clear();
        (self.released_at, self.waits_for) = (Some(at), None);
    }

    /// Adds a reading, and releases the newest one that the mirrors have passed. Returns the updates for the catalog.
    /// A mirror joins only through the node that syncs it, so `own` names those of this node.
    pub fn advance(&mut self, seen: &Observation<'_>, own: &BTreeSet<&str>) -> Vec<MembershipUpdate> {
        let own = own.iter().filter_map(|name| seen.link.mirrors.get(*name));
        let running: Vec<_> = own.filter(|mirror| !is_halted(mirror) && !mirror.is_fenced()).collect();
        let having =
            |wanted| running.iter().copied().filter(move |mirror| mirror.ordering.membership == wanted);
        self.pending.push(Reading {
            at: seen.started_at,
            positions: seen.positions.clone(),
            ends: seen.source_ends.clone(),
            admissions: having(Membership::Joining)
                .map(|mirror| MembershipUpdate::of(mirror, Membership::Member))
                .collect(),
            has_beaten_compaction: false,
        });
        let waited = seen.ended_at - self.pending[0].at;
        let mut updates: Vec<_> = seen.departures(waited).collect();
        updates.extend(self.release(seen));
        updates.extend(self.finished_copies(seen, having(Membership::Outside)));
        updates.retain(|update| {
            seen.link.mirrors.get(&update.topic).is_some_and(|mirror| update.applies_to(mirror))
        });
        updates
    }

    /// Returns the mirrors that have not passed the oldest reading.
    pub fn awaited<'a>(&'a self, seen: &'a Observation<'_>) -> Vec<&'a Arc<MirrorTopic>> {
        self.pending.first().map(|oldest| seen.behind(&oldest.ends).collect()).unwrap_or_default()
    }

    /// Returns true if the oldest reading waits only for records beyond these last stable offsets.
    pub fn awaits_only_transactions(&self, seen: &Observation<'_>, stable: &TopicEnds) -> bool {
        let Some(oldest) = self.pending.first() else { return false };
        seen.behind(&oldest.ends).all(|mirror| {
            oldest.ends.get(&mirror.name).zip(stable.get(&mirror.name)).is_some_and(|(ends, stable)| {
                let readable: Vec<i64> =
                    ends.iter().zip(stable).map(|(end, stable)| *end.min(stable)).collect();
                seen.has_reached(mirror, &readable)
            })
        })
    }

    fn release(&mut self, seen: &Observation<'_>) -> Vec<MembershipUpdate> {
        self.pending.retain_mut(|reading| {
            // Any log end will do that was read after the offsets.
            for (topic, ends) in &seen.source_ends {
                reading.ends.entry(topic.clone()).or_insert_with(|| ends.clone());
            }
            if seen.ended_at - reading.at > COMPACTION_WINDOW {
                return reading.has_beaten_compaction;
            }
            reading.has_beaten_compaction |=
                !seen.behind(&reading.ends).any(|mirror| may_be_compacted(&mirror.configs));
            true
        });
        let passed = self.pending.iter().rposition(|reading| seen.behind(&reading.ends).next().is_none());
        let newest = passed.and_then(|last| self.pending.drain(..=last).next_back());
        if self.pending.len() > PENDING_MAX {
            self.pending.remove(PENDING_MAX - 1);
        }
        self.waits_for =
            self.pending.first().and_then(|oldest| Some(seen.behind(&oldest.ends).next()?.name.clone()));
        let Some(reading) = newest else { return Vec::new() };
        (self.released, self.released_at) = (reading.positions, Some(reading.at));
        reading.admissions
    }

    /// Returns the updates for the mirrors that have caught up as far as they can.
    fn finished_copies<'a>(
        &mut self,
        seen: &Observation<'_>,
        outside: impl Iterator<Item = &'a Arc<MirrorTopic>>,
    ) -> Vec<MembershipUpdate> {
        let (mut known, mut finished) = (std::mem::take(&mut self.first_copies), Vec::new());
        for mirror in outside {
            let new = |previous_lag| {
                Some(CopyGoal {
                    ends: seen.source_ends.get(&mirror.name)?.clone(),
                    update: MembershipUpdate::of(mirror, Membership::Joining),
                    read_at: seen.started_at,
                    lag: Duration::ZERO,
                    previous_lag,
                })
            };
            let goal = known.remove(&mirror.name).filter(|goal| goal.update.applies_to(mirror));
            let Some(mut goal) = goal.or_else(|| new(None)) else { continue };
            let has_reached = seen.has_reached(mirror, &goal.ends);
            // A change of leader can lower the source's log end.
            if seen.has_passed(mirror, &seen.source_ends) || (has_reached && !goal.leaves_backlog()) {
                finished.push(goal.update.clone());
            } else if has_reached {
                goal = new(Some(goal.lag)).unwrap_or(goal);
            } else {
                goal.lag = seen.started_at - goal.read_at;
            }
            self.first_copies.insert(mirror.name.clone(), goal);
        }
        finished
    }
}
