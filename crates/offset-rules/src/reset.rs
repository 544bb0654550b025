//! Decides how `link sync-offsets --reset` makes a group follow the source again (ADR 9).

use catalog::positions::PositionUpdate;
use catalog::{Catalog, Feature, Link};
use kafka::api::fetch::TopicPartition;
use kafka::api::groups::{GroupOffset, GroupOffsets};

use crate::ledger::{fingerprint, recorded_author};
use crate::plan::{Author, NO_OFFSET, is_marked};

pub struct ResetPlan {
    /// The commit fails if the group has members. The offsets that stay do not move, but lose their leader epochs.
    pub commits: GroupOffsets,
    /// Once the catalog has these positions, they count as Lockstep's own, and the next round rewinds them.
    pub updates: Vec<PositionUpdate>,
}

/// `absent` are the partitions in which the group certainly has no position at the source.
pub fn plan(
    catalog: &Catalog,
    link: &Link,
    group: &str,
    mut found: GroupOffsets,
    absent: Vec<TopicPartition>,
) -> ResetPlan {
    let mut commits = GroupOffsets::new();
    for at in absent {
        let Some(position) = found.remove(&at) else { continue };
        let record = catalog.saved_position(&link.key(&at.topic), group, at.partition);
        if catalog.supports(Feature::Routes) || recorded_author(&position, record) != Author::Other {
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
