//! Decides how `link sync-offsets --reset` makes a group follow the source again (ADR 9).

use catalog::Link;
use catalog::positions::PositionUpdate;
use kafka::api::fetch::TopicPartition;
use kafka::api::groups::{GroupOffset, GroupOffsets};

use crate::ledger::fingerprint;
use crate::plan::{NO_OFFSET, is_marked};

pub struct ResetPlan {
    /// The commit fails if the group has members. The offsets that stay do not move, but lose their leader epochs.
    pub commits: GroupOffsets,
    /// Once the catalog has these positions, they count as Lockstep's own, and the next round rewinds them.
    pub updates: Vec<PositionUpdate>,
}

/// `absent` are the partitions in which the group certainly has no position at the source.
pub fn plan(link: &Link, group: &str, mut found: GroupOffsets, absent: Vec<TopicPartition>) -> ResetPlan {
    let mut commits = GroupOffsets::new();
    for at in absent {
        if found.remove(&at).is_some() {
            commits.insert(at, GroupOffset::new(NO_OFFSET, ""));
        }
    }
    found.retain(|_, position| !is_marked(position));
    let update = |(at, position): (&TopicPartition, &GroupOffset)| {
        Some(PositionUpdate {
            topic: at.topic.clone(),
            producer: link.mirrors.get(&at.topic)?.producer?,
            assignment_epoch: None,
            group: group.into(),
            partition: at.partition,
            fingerprint: fingerprint(position),
        })
    };
    let updates = found.iter().filter_map(update).collect();
    commits.extend(found);
    ResetPlan { commits, updates }
}
