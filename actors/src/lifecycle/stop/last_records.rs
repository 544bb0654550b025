//! Compares the last records of a mirror that is failed over with its source. A source that lost records and then
//! accepted others has log ends that hide the difference.

use std::sync::Arc;
use std::time::Duration;

use catalog::MirrorTopic;
use catalog::stop::StoppedPartition;

use crate::clusters::link_clusters::{LinkClusters, LinkMetadata};
use crate::clusters::log::idle_tail::{CONCURRENT_COMPARISONS_MAX, matches_source};
use crate::support::concurrency;

/// The time limit of the comparison. The source has just responded.
const LIMIT: Duration = Duration::from_secs(5);

/// Returns a remark if the last records of a partition differ from the source's, or if that could not be checked.
pub(super) async fn difference(
    clusters: &LinkClusters,
    mirror: &MirrorTopic,
    ends: &[StoppedPartition],
) -> Option<String> {
    // The stop's result reports the other partitions already.
    let in_question = (0..).zip(ends.iter().zip(&mirror.partitions)).filter(|(_, (end, partition))| {
        end.records_end > 0
            && !end.is_ahead()
            && partition.failure.is_none()
            && partition.divergence.is_none()
    });
    let in_question: Vec<(u32, i64)> =
        in_question.map(|(index, (end, _))| (index, end.records_end)).collect();
    if in_question.is_empty() {
        return None;
    }
    let Some(mut differing) = clusters.source_reads.run(LIMIT, compare(clusters, mirror, in_question)).await
    else {
        return Some("the last records of the topic and its source could not be compared".into());
    };
    differing.sort_unstable();
    let (first, others) = differing.split_first()?;
    let more = if others.is_empty() { String::new() } else { format!(" and of {} more", others.len()) };
    Some(format!(
        "the last records of partition {first}{more} differ from the source's, so more offsets are missing"
    ))
}

/// Returns the partitions that differ, or `None` if any could not be compared.
async fn compare(clusters: &LinkClusters, mirror: &MirrorTopic, ends: Vec<(u32, i64)>) -> Option<Vec<u32>> {
    let metadata = &LinkMetadata {
        source: Arc::new(clusters.source().metadata(Some(&[&mirror.source_topic])).await.ok()?),
        destination: Arc::new(clusters.destination().metadata(Some(&[&mirror.name])).await.ok()?),
        ..LinkMetadata::default()
    };
    let each = ends.into_iter().map(|(index, end)| async move {
        matches_source(clusters, metadata, mirror, index, end).await.map(|matches| (index, matches)).ok_or(())
    });
    let compared = concurrency::try_join_ordered(CONCURRENT_COMPARISONS_MAX, each.collect()).await.ok()?;
    Some(compared.into_iter().filter(|(_, matches)| !matches).map(|(index, _)| index).collect())
}
