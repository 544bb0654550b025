//! Decides when Lockstep removes its positions that the source has deleted or expired (ADR 9).
//!
//! A broker does not expire a synced position, because nothing would renew it after a stop. The running link therefore
//! takes the broker's place.

use std::collections::BTreeSet;
use std::sync::Arc;

use catalog::Link;
use catalog::abandoned::{ABANDONED_MAX, GroupInTopic};

use crate::plan::Positions;

/// A source that has lost its offsets by accident does not destroy their copy for this long.
pub const KEPT_FOR_MS: i64 = 30 * 24 * 3_600_000;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct ExpiryPlan {
    /// The groups whose wait begins.
    pub found: Vec<GroupInTopic>,
    /// The groups whose wait ends, because the source has their offsets again or the destination no longer does.
    pub forgotten: Vec<GroupInTopic>,
    /// The positions to remove now.
    pub due: Positions,
}

/// `abandoned` has Lockstep's positions that a complete read of the source lacks, for the mirror topics in `checked`.
pub fn plan(link: &Link, checked: &BTreeSet<Arc<str>>, abandoned: &Positions, now_ms: i64) -> ExpiryPlan {
    // A failed mirror may be the only copy of a deleted topic, whose offsets went with it.
    let is_checked = |topic: &Arc<str>| {
        checked.contains(topic)
            && link.mirrors.get(topic).is_some_and(|mirror| mirror.first_failure().is_none())
    };
    let mut plan = ExpiryPlan::default();
    let mut present = BTreeSet::new();
    for (group, offsets) in abandoned {
        for (at, position) in offsets.iter().filter(|(at, _)| is_checked(&at.topic)) {
            let key = GroupInTopic { group: group.as_str().into(), topic: at.topic.clone() };
            if link.abandoned_since_ms(&key).is_some_and(|since_ms| now_ms - since_ms >= KEPT_FOR_MS) {
                plan.due.entry(group.clone()).or_default().insert(at.clone(), position.clone());
            }
            present.insert(key);
        }
    }
    let has_ended = |key: &&GroupInTopic| {
        link.abandoned_since_ms(key).is_none() || (is_checked(&key.topic) && !present.contains(*key))
    };
    plan.forgotten = link.abandoned_offsets.keys().filter(has_ended).cloned().collect();
    let room = (ABANDONED_MAX + plan.forgotten.len()).saturating_sub(link.abandoned_offsets.len());
    plan.found =
        present.into_iter().filter(|key| link.abandoned_since_ms(key).is_none()).take(room).collect();
    plan
}

#[cfg(test)]
mod tests {
    use catalog::ProducerIdentity;
    use catalog::abandoned::Abandoned;
    use data_path::clusters::log::topic_partition;
    use kafka::api::groups::GroupOffset;

    use super::*;

    const PRODUCER: ProducerIdentity = ProducerIdentity { producer_id: 7, producer_epoch: 0 };

    #[test]
    fn a_position_is_removed_after_thirty_days_without_the_source() {
        let mut link = data_path::support::fixture::link(&[("orders", vec![])]);
        link.mirrors.values_mut().for_each(|mirror| Arc::make_mut(mirror).producer = Some(PRODUCER));
        let key = GroupInTopic { group: "app".into(), topic: "orders".into() };
        let checked = [key.topic.clone()].into();
        let offsets = [(topic_partition(&key.topic, 0), GroupOffset::new(5, ""))].into();
        let abandoned: Positions = [("app".to_owned(), offsets)].into();
        let begins = ExpiryPlan { found: vec![key.clone()], ..ExpiryPlan::default() };
        assert_eq!(plan(&link, &checked, &abandoned, KEPT_FOR_MS), begins);

        link.abandoned_offsets.insert(key.clone(), Abandoned { producer: PRODUCER, since_ms: 0 });
        assert_eq!(plan(&link, &checked, &abandoned, KEPT_FOR_MS - 1), ExpiryPlan::default());
        assert_eq!(plan(&link, &checked, &abandoned, KEPT_FOR_MS).due, abandoned);
        assert_eq!(plan(&link, &BTreeSet::new(), &abandoned, KEPT_FOR_MS), ExpiryPlan::default());
        assert_eq!(plan(&link, &checked, &Positions::new(), 1).forgotten, std::slice::from_ref(&key));

        let producer = ProducerIdentity { producer_id: 6, ..PRODUCER };
        link.abandoned_offsets.insert(key.clone(), Abandoned { producer, since_ms: 0 });
        let of_earlier_mirror = ExpiryPlan { forgotten: vec![key], ..begins };
        assert_eq!(plan(&link, &checked, &abandoned, KEPT_FOR_MS), of_earlier_mirror);
    }
}
