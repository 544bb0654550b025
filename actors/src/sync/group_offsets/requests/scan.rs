//! Limits what repeated rounds read from a cluster that has many groups.
//!
//! Kafka cannot list the groups of a topic, so every group has to be read to find them. A group without offsets in
//! the wanted topics is called unrelated. Unrelated groups take turns, and all others are read in every round.

use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::time::Duration;

use kafka::{Client, Metadata};
use tokio::time::Instant;

use super::coordinators::{self, Listing};
use super::read::{self, ClusterGroups};
use super::{CLIENT_LIMIT, Requests};
use crate::sync::side::Side;

/// The time in which every unrelated group gets its turn.
const ROTATION: Duration = Duration::from_secs(20);
/// A turn has at least this many groups, which take two requests.
const TURN_GROUPS_MIN: usize = 1_000;
/// A listing is reused for one second for every this many groups in it, up to [`ROTATION`].
const LISTED_PER_SECOND: usize = 5_000;

pub type Topics = BTreeSet<Arc<str>>;

/// The groups that had no offsets in these topics when they were last read.
#[derive(Default)]
struct Unrelated {
    topics: Topics,
    groups: BTreeSet<String>,
}

#[derive(Default)]
pub struct GroupScan {
    unrelated: Unrelated,
    /// The time limit of a request, if it is not the client's.
    limit: Option<Duration>,
    /// The unrelated group that had the latest turn, and the time of that turn.
    last_turn: Option<(String, Instant)>,
    /// The latest listing, and the time until which it is reused.
    listing: Option<(Listing, Instant)>,
}

impl GroupScan {
    pub fn within(limit: Duration) -> Self {
        Self { limit: Some(limit), ..Self::default() }
    }

    /// Returns the offsets of the selected groups in `topics`. A new scan reads every group, and so does one that
    /// gets a new topic. `is_selected` must be the same in all calls.
    pub async fn read(
        &mut self,
        side: Side,
        (client, metadata): (&Client, &Metadata),
        is_selected: impl Fn(&str) -> bool,
        topics: Topics,
    ) -> ClusterGroups {
        let requests = Requests { client, limit: self.limit.unwrap_or(CLIENT_LIMIT) };
        if !topics.is_subset(&self.unrelated.topics) {
            (self.unrelated, self.listing) = (Unrelated::default(), None);
        }
        self.unrelated.topics = topics;
        let is_current = |(listing, until): &(Listing, Instant)| {
            Instant::now() < *until && listing.confirmed.keys().all(|id| metadata.brokers.contains_key(id))
        };
        let (listing, until) = match self.listing.take().filter(is_current) {
            Some(current) => current,
            None => {
                let listing = coordinators::list_within(requests, metadata, is_selected).await;
                let until = Instant::now() + lifetime(&listing);
                (listing, until)
            }
        };
        self.take_turns(Instant::now());
        let Unrelated { topics, groups } = &mut self.unrelated;
        let mut found = read::listed_groups_within(
            side,
            requests,
            &listing,
            |group| !groups.contains(group),
            Some(topics),
        )
        .await;
        groups.extend(found.positions.iter().filter(|(_, at)| at.is_empty()).map(|(group, _)| group.clone()));
        found.positions.retain(|_, offsets| !offsets.is_empty());
        // After an error a group may have another coordinator.
        self.listing = found.errors.is_empty().then_some((listing, until));
        found
    }

    /// Returns the time for which a change in some group can stay unseen by this scan.
    pub fn delay_max(&self) -> Duration {
        let listed = self.listing.as_ref().map_or(Duration::ZERO, |(listing, _)| lifetime(listing));
        if self.unrelated.groups.len() > TURN_GROUPS_MIN { ROTATION } else { listed }
    }

    /// Forgets the unrelated groups whose turn it is, so that they are read again if they still exist.
    fn take_turns(&mut self, now: Instant) {
        let groups = &mut self.unrelated.groups;
        let (last, at) = self.last_turn.take().unwrap_or((String::new(), now));
        let share = (groups.len() as f64 * (now - at).div_duration_f64(ROTATION)).ceil() as usize;
        let in_turn = groups.range::<String, _>((Excluded(&last), Unbounded)).chain(groups.iter());
        let mut due: Vec<String> =
            in_turn.take(share.max(TURN_GROUPS_MIN).min(groups.len())).cloned().collect();
        for group in &due {
            groups.remove(group);
        }
        self.last_turn = Some((due.pop().unwrap_or_default(), now));
    }
}

fn lifetime(listing: &Listing) -> Duration {
    Duration::from_secs((listing.total / LISTED_PER_SECOND) as u64).min(ROTATION)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the groups that each of `rounds` rounds reads again, one round a second.
    fn turns(groups: usize, rounds: u64) -> Vec<BTreeSet<String>> {
        let all: BTreeSet<String> = (0..groups).map(|n| format!("group-{n}")).collect();
        let (mut scan, start) = (GroupScan::default(), Instant::now());
        scan.take_turns(start);
        let round = |second| {
            scan.unrelated.groups.clone_from(&all);
            scan.take_turns(start + Duration::from_secs(second));
            &all - &scan.unrelated.groups
        };
        (1..=rounds).map(round).collect()
    }

    #[test]
    fn few_groups_are_all_read_in_every_round() {
        assert!(turns(TURN_GROUPS_MIN, 3).iter().all(|turn| turn.len() == TURN_GROUPS_MIN));
    }

    #[test]
    fn many_groups_are_each_read_once_in_a_rotation() {
        let turns = turns(50_000, ROTATION.as_secs() + 3);
        assert!(turns.iter().all(|turn| turn.len() <= 2_501));
        assert_eq!(turns[3..].iter().flatten().collect::<BTreeSet<_>>().len(), 50_000);
    }
}
