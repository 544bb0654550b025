//! Decides from brokers' responses whether partition leaders and group coordinators are confirmed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::client::metadata::{Metadata, PartitionMetadata, TopicMetadata};
use crate::error::ErrorCode;

/// At most this many brokers are named in a message.
const NAMED_MAX: usize = 6;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Confirmation {
    Confirmed,
    /// A broker contradicts the leader. No further response can change that.
    Contradicted(String),
    /// Too few brokers agree so far.
    Undecided(String),
}

enum Vote {
    Agrees,
    Contradicts(String),
    /// The broker has not responded, has returned an error, or has older metadata.
    Abstains,
}

/// The brokers' responses about one topic, and the metadata that the caller used.
pub(super) struct Tally<'a> {
    pub name: &'a str,
    pub expected: &'a TopicMetadata,
    /// The brokers that the newest metadata lists.
    pub listed: &'a BTreeSet<i32>,
    pub responses: BTreeMap<i32, Arc<Metadata>>,
}

impl Tally<'_> {
    /// Decides whether a partition's leader is confirmed. No broker may contradict the leader, and the leader
    /// itself must agree. A majority of either the partition's replicas or the listed brokers must also
    /// agree. A broker that is permanently down is not listed.
    pub fn confirmation(&self, index: i32, partition: &PartitionMetadata) -> Confirmation {
        let Some(leader) = partition.leader else {
            return Confirmation::Contradicted(format!("partition {index} has no leader"));
        };
        let claim = || format!("broker {leader} leads partition {index} at epoch {}", partition.leader_epoch);
        let mut agreeing = BTreeSet::new();
        for (broker, response) in &self.responses {
            match self.vote(response, index, partition) {
                Vote::Agrees => drop(agreeing.insert(*broker)),
                Vote::Contradicts(how) => {
                    return Confirmation::Contradicted(format!(
                        "the metadata reported that {}, but broker {broker} {how}",
                        claim()
                    ));
                }
                Vote::Abstains => {}
            }
        }
        let replicas: BTreeSet<i32> = partition.replicas.iter().copied().collect();
        let has_majority = is_majority(&agreeing, &replicas) || is_majority(&agreeing, self.listed);
        if agreeing.contains(&leader) && has_majority {
            return Confirmation::Confirmed;
        }
        let missing = replicas.union(self.listed).filter(|broker| !agreeing.contains(broker));
        Confirmation::Undecided(format!("{} did not confirm that {}", format_brokers(missing), claim()))
    }

    fn vote(&self, response: &Metadata, index: i32, expected: &PartitionMetadata) -> Vote {
        let topic = match response.topics.get(self.name) {
            Some(Ok(topic)) => topic,
            Some(Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)) => {
                return Vote::Contradicts("does not know the topic".into());
            }
            Some(Err(_)) | None => return Vote::Abstains,
        };
        // During an upgrade to Kafka 2.8 only some brokers report topic ids.
        let ids = [topic.topic_id, self.expected.topic_id];
        if ids[0] != ids[1] && !ids.iter().any(uuid::Uuid::is_nil) {
            return Vote::Contradicts("has another topic with the same name".into());
        }
        if topic.partitions.len() > self.expected.partitions.len() {
            return Vote::Contradicts(format!("reports {} partitions", topic.partitions.len()));
        }
        match topic.partitions.get(&index) {
            Some(found)
                if found.leader_epoch == expected.leader_epoch
                    && (found.leader == expected.leader || response.is_routing_hint(topic, found)) =>
            {
                Vote::Agrees
            }
            Some(found) if found.leader_epoch >= expected.leader_epoch => {
                let leader =
                    found.leader.map_or("no leader".to_owned(), |id| format!("broker {id} as leader"));
                Vote::Contradicts(format!("reports {leader} at epoch {}", found.leader_epoch))
            }
            _ => Vote::Abstains,
        }
    }
}

/// Returns the coordinator that a majority of the listed brokers report. `named` maps each broker to the
/// coordinator that it reported.
pub(super) fn coordinator(listed: &BTreeSet<i32>, named: &BTreeMap<i32, i32>) -> Option<i32> {
    named.values().copied().find(|candidate| {
        let agreeing = named.iter().filter(|(_, named)| *named == candidate).map(|(broker, _)| *broker);
        is_majority(&agreeing.collect(), listed)
    })
}

fn is_majority(agreeing: &BTreeSet<i32>, of: &BTreeSet<i32>) -> bool {
    agreeing.intersection(of).count() * 2 > of.len()
}

/// Returns "broker 2" or "brokers 2, 3".
pub(super) fn format_brokers<'a>(ids: impl Iterator<Item = &'a i32>) -> String {
    let ids = Vec::from_iter(ids);
    format!("{} {}", phrases::plural(ids.len(), "broker"), phrases::list(&ids, NAMED_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::metadata::fixture::{TOPIC, response, topic};

    /// The caller read from broker 1 at epoch 4.
    fn same() -> Option<TopicMetadata> {
        Some(topic(7, &[(1, 4)]))
    }

    fn verdict(replicas: &[i32], listed: &[i32], responses: &[(i32, Option<TopicMetadata>)]) -> Confirmation {
        let expected = same().expect("a topic");
        let partition = PartitionMetadata { replicas: replicas.to_vec(), ..expected.partitions[&0].clone() };
        let responses =
            responses.iter().map(|(broker, topic)| (*broker, response(listed, topic.clone()).into()));
        let listed = &listed.iter().copied().collect();
        Tally { name: TOPIC, expected: &expected, listed, responses: responses.collect() }
            .confirmation(0, &partition)
    }

    fn is_confirmed(replicas: &[i32], listed: &[i32], agreeing: &[i32]) -> bool {
        let responses: Vec<_> = agreeing.iter().map(|broker| (*broker, same())).collect();
        verdict(replicas, listed, &responses) == Confirmation::Confirmed
    }

    #[test]
    fn a_leader_alone_is_not_confirmed_and_the_silent_brokers_are_named() {
        let open = "brokers 2, 3 did not confirm that broker 1 leads partition 0 at epoch 4";
        assert_eq!(verdict(&[1, 2, 3], &[1, 2, 3], &[(1, same())]), Confirmation::Undecided(open.into()));
        assert!(is_confirmed(&[1, 2, 3], &[1, 2, 3, 4, 5, 6], &[1, 3]));
        assert!(!is_confirmed(&[1, 2, 3], &[1, 2, 3], &[2, 3]), "the leader must agree too");
    }

    #[test]
    fn one_contradiction_outweighs_a_majority() {
        for (newer, how) in [
            (Some(topic(7, &[(3, 5)])), "broker 3 reports broker 3 as leader at epoch 5"),
            (Some(topic(7, &[(-1, 5)])), "broker 3 reports no leader at epoch 5"),
            (Some(topic(7, &[(1, 4), (2, 0)])), "broker 3 reports 2 partitions"),
            (Some(topic(8, &[(1, 4)])), "broker 3 has another topic"),
            (None, "broker 3 does not know the topic"),
        ] {
            let found = verdict(&[1, 2, 3], &[1, 2, 3], &[(1, same()), (2, same()), (3, newer)]);
            assert!(matches!(&found, Confirmation::Contradicted(why) if why.contains(how)), "{found:?}");
        }
    }

    #[test]
    fn another_leader_at_the_same_epoch_contradicts_only_where_leaders_are_elected() {
        let is_confirmed = |lacks_elections, epoch, other| {
            let (expected, listed) = (topic(0, &[(1, epoch)]), [1, 2].into());
            let said = |leader| Metadata { lacks_elections, ..response(&[1, 2], Some(topic(0, &[leader]))) };
            let responses = [(1, said((1, epoch)).into()), (2, said(other).into())].into();
            let tally = Tally { name: TOPIC, expected: &expected, listed: &listed, responses };
            tally.confirmation(0, &expected.partitions[&0]) == Confirmation::Confirmed
        };
        for epoch in [-1, 0] {
            assert!(is_confirmed(false, epoch, (1, epoch)));
            assert!(!is_confirmed(false, epoch, (2, epoch)));
            assert!(is_confirmed(true, epoch, (2, epoch)));
            assert!(!is_confirmed(true, epoch, (-1, epoch)));
            assert!(!is_confirmed(true, epoch, (2, epoch + 1)));
        }
    }

    #[test]
    fn a_broker_that_is_behind_neither_confirms_nor_contradicts() {
        let behind = || (3, Some(topic(7, &[(3, 3)])));
        assert!(matches!(
            verdict(&[1, 2, 3], &[1, 2, 3], &[(1, same()), behind()]),
            Confirmation::Undecided(_)
        ));
        assert_eq!(
            verdict(&[1, 2, 3], &[1, 2, 3], &[(1, same()), (2, same()), behind()]),
            Confirmation::Confirmed
        );
    }

    #[test]
    fn a_permanently_down_broker_does_not_block_small_replication_factors() {
        assert!(is_confirmed(&[1], &[1, 3], &[1]));
        assert!(is_confirmed(&[1, 2], &[1, 3], &[1, 3]));
        assert!(is_confirmed(&[1, 2], &[1], &[1]), "a cluster of two brokers");
        assert!(!is_confirmed(&[1, 2], &[1, 3], &[1]));
        assert!(!is_confirmed(&[1, 2], &[1, 2], &[1]), "broker 2 is listed, so it may be the leader now");
    }

    #[test]
    fn a_coordinator_needs_a_majority_of_the_listed_brokers() {
        let listed = BTreeSet::from([1, 2, 3]);
        assert_eq!(coordinator(&listed, &[(1, 1), (2, 3), (3, 3)].into()), Some(3));
        assert_eq!(coordinator(&listed, &[(1, 1), (2, 3)].into()), None);
        assert_eq!(coordinator(&listed, &[(1, 1)].into()), None);
    }

    #[test]
    fn many_brokers_are_not_all_named() {
        assert_eq!(format_brokers((1..=9).collect::<Vec<_>>().iter()), "brokers 1, 2, 3, 4, 5, 6 and 3 more");
    }
}
