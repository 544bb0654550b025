//! Picks the newest of several brokers' Metadata responses.
//!
//! Each response shows the controller's state at one moment, so the responses have an order. A response does
//! not identify that moment. This module infers the order from leader epochs and broker lists.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::{Metadata, TopicMetadata};

/// Returns the broker whose response is the newest. `preferred` wins a tie.
///
/// The evidence, strongest first:
/// 1. Under one topic id, leader epochs and partition counts only rise.
/// 2. The controller fences a broker that it has lost, and current brokers stop listing that broker.
/// 3. Most brokers agree on which topics exist, and on their ids.
/// 4. Without topic ids, a higher leader epoch is usually newer. It is older if the topic was recreated.
/// 5. A topic that only one of two brokers knows is more often new than deleted.
pub(crate) fn newest(responses: &BTreeMap<i32, Metadata>, preferred: Option<i32>) -> Option<i32> {
    // The brokers nearly always agree, and one pass over the topics shows that.
    let differ =
        responses.values().zip(responses.values().skip(1)).any(|(one, next)| one.topics != next.topics);
    let rank = |broker: i32, own: &Metadata| {
        let count = |test: &dyn Fn(&Metadata) -> bool| responses.values().filter(|other| test(other)).count();
        (
            count(&|other| differ && is_behind(own, other, true)),
            count(&|other| !other.brokers.contains_key(&broker)),
            count(&|other| differ && !has_same_topics(own, other)),
            count(&|other| differ && is_behind(own, other, false)),
            Reverse(own.topics.values().filter(|topic| topic.is_ok()).count()),
            Some(broker) != preferred,
        )
    };
    responses.iter().min_by_key(|(broker, own)| rank(**broker, own)).map(|(broker, _)| *broker)
}

/// Returns true if `other` has a later leader epoch or an added partition in a topic that both responses have.
fn is_behind(own: &Metadata, other: &Metadata, with_ids: bool) -> bool {
    own.topics.iter().any(|(name, own)| {
        let (Ok(own), Some(Ok(other))) = (own, other.topics.get(name)) else { return false };
        own.topic_id == other.topic_id && own.topic_id.is_nil() != with_ids && has_later_partition(other, own)
    })
}

fn has_later_partition(topic: &TopicMetadata, than: &TopicMetadata) -> bool {
    topic.partitions.iter().any(|(index, partition)| {
        than.partitions.get(index).is_none_or(|earlier| earlier.leader_epoch < partition.leader_epoch)
    })
}

fn has_same_topics(own: &Metadata, other: &Metadata) -> bool {
    let id = |topic: &Result<TopicMetadata, _>| topic.as_ref().ok().map(|topic| topic.topic_id);
    own.topics.keys().eq(other.topics.keys()) && own.topics.values().map(id).eq(other.topics.values().map(id))
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{response, topic};
    use super::*;

    const ALL: &[i32] = &[1, 2, 3];

    /// Broker 1 gives the first response and is preferred.
    fn winner<const N: usize>(responses: [Metadata; N]) -> i32 {
        newest(&(1..).zip(responses).collect(), Some(1)).expect("a response")
    }

    #[test]
    fn the_preferred_broker_wins_a_tie() {
        let same = || response(ALL, Some(topic(7, &[(1, 4)])));
        assert_eq!(newest(&[(1, same()), (2, same())].into(), Some(2)), Some(2));
        assert_eq!(newest(&BTreeMap::new(), Some(2)), None);
    }

    #[test]
    fn one_higher_leader_epoch_or_added_partition_beats_a_majority() {
        let stale = || response(ALL, Some(topic(7, &[(1, 4)])));
        assert_eq!(winner([stale(), stale(), response(ALL, Some(topic(7, &[(3, 5)])))]), 3);
        assert_eq!(winner([stale(), stale(), response(ALL, Some(topic(7, &[(1, 4), (2, 0)])))]), 3);
    }

    #[test]
    fn a_fenced_broker_loses_without_any_leader_epoch_to_compare() {
        assert_eq!(winner([response(ALL, None), response(&[2, 3, 4], None)]), 2);
        let (old, recreated) = (|| Some(topic(7, &[(1, 9)])), Some(topic(8, &[(3, 0)])));
        assert_eq!(winner([response(ALL, old()), response(ALL, old()), response(&[3], recreated)]), 3);
        assert_eq!(winner([response(ALL, old()), response(&[2, 3], None)]), 2, "the topic was deleted");
    }

    #[test]
    fn the_majority_decides_which_topic_has_a_name() {
        for (old_id, new_id) in [(7, 8), (0, 8)] {
            let new = || response(ALL, Some(topic(new_id, &[(2, 0)])));
            assert_eq!(winner([response(ALL, Some(topic(old_id, &[(1, 9)]))), new(), new()]), 2);
        }
        let known = || response(ALL, Some(topic(7, &[(1, 0)])));
        assert_eq!(winner([known(), response(ALL, None), response(ALL, None)]), 2);
        assert_eq!(
            winner([response(ALL, None), known()]),
            2,
            "in a tie, the response that has the topic wins"
        );
    }

    #[test]
    fn without_topic_ids_a_higher_epoch_counts_unless_its_broker_is_fenced() {
        let at = |brokers, epoch| response(brokers, Some(topic(0, &[(1, epoch)])));
        assert_eq!(winner([at(ALL, 4), at(ALL, 5)]), 2);
        assert_eq!(winner([at(ALL, 9), at(&[2, 3], 0)]), 2, "the topic was recreated");
    }
}
