//! Compares the log starts of a stopping mirror and its source. Equal log ends do not prove that the mirror holds
//! everything, because the destination may have deleted records that the source still has.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use catalog::MirrorTopic;
use kafka::Client;
use kafka::api::offsets;

use crate::clusters::link_clusters::LinkClusters;
use crate::clusters::log::topic_partition;
use crate::clusters::partition_leaders;

/// The time limit of the comparison. The source has just responded, and the comparison takes two requests to
/// each cluster.
const LIMIT: Duration = Duration::from_secs(5);

/// The maximum number of partitions that the remark names.
const NAMED_MAX: usize = 8;

/// Returns a remark if the source holds offsets below the mirror's log start, or if that could not be checked.
pub(super) async fn missing_offsets(clusters: &LinkClusters, mirror: &MirrorTopic) -> Option<String> {
    let read = async {
        // The mirror is read first. If both delete a segment meanwhile, the source's start is the later one.
        let at_mirror = log_starts(clusters.destination(), &mirror.name).await?;
        Some((at_mirror, log_starts(clusters.source(), &mirror.source_topic).await?))
    };
    let ranges = tokio::time::timeout(LIMIT, read).await.ok().flatten().and_then(|(at_mirror, at_source)| {
        let range = |partition: u32| {
            // The offsets before a chosen start offset were never meant to be mirrored.
            let from = mirror.start_offset(partition as usize).max(*at_source.get(&partition)?);
            Some(from..*at_mirror.get(&partition)?)
        };
        (0..mirror.partitions.len() as u32).map(range).collect::<Option<Vec<_>>>()
    });
    match ranges {
        Some(ranges) => remark(&ranges),
        None => Some("the log starts of the topic and its source could not be compared".into()),
    }
}

async fn log_starts(client: &Client, topic: &Arc<str>) -> Option<BTreeMap<u32, i64>> {
    let mut by_leader: BTreeMap<i32, Vec<_>> = BTreeMap::new();
    for (index, partition) in partition_leaders::topic(client, topic).await.ok()?.partitions {
        let entry = (topic_partition(topic, index as u32), partition.leader_epoch);
        by_leader.entry(partition.leader?).or_default().push(entry);
    }
    let mut starts = BTreeMap::new();
    for (leader, partitions) in by_leader {
        let found = offsets::start_offsets(&client.control(leader).await.ok()?, &partitions).await.ok()?;
        starts.extend(found.into_iter().map(|(at, start)| (at.partition as u32, start)));
    }
    Some(starts)
}

/// Returns a remark that lists the missing offsets, if there are any. `missing` is indexed by partition.
fn remark(missing: &[Range<i64>]) -> Option<String> {
    let missing: Vec<_> = missing.iter().enumerate().filter(|(_, range)| !range.is_empty()).collect();
    let count: i64 = missing.iter().map(|(_, range)| range.end - range.start).sum();
    let name = |(partition, range): &(usize, &Range<i64>)| {
        format!("partition {partition} offsets {} to {}", range.start, range.end - 1)
    };
    let mut named: Vec<String> = missing.iter().take(NAMED_MAX).map(name).collect();
    if missing.len() > NAMED_MAX {
        named.push(format!("{} more partitions", missing.len() - NAMED_MAX));
    }
    (count > 0).then(|| {
        format!("the source still holds {count} offsets below this topic's log start ({})", named.join(", "))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_partitions_that_start_later_than_their_source_are_named() {
        assert_eq!(remark(&[0..0, Range { start: 9, end: 4 }]), None);
        let expected =
            "the source still holds 7 offsets below this topic's log start (partition 1 offsets 3 to 9)";
        assert_eq!(remark(&[5..5, 3..10]).as_deref(), Some(expected));
    }
}
