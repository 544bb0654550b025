//! Compares the last records of a mirror that is failed over with its source. A source that lost records and then
//! accepted others has log ends that hide the difference.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use data_path::clusters::link_clusters::{LinkClusters, LinkMetadata};
use data_path::clusters::log::idle_tail::LogPair;
use data_path::config::link_size::PARTITIONS_PER_STEP;
use data_path::support::concurrency::together;
use futures_util::{StreamExt, stream};
use tokio::time::timeout;

use super::stopping::Stopping;

/// The comparisons end if none completes for this long. The source has just responded.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// The longest time by which a slow source can delay the failover.
const TOTAL_MAX: Duration = Duration::from_secs(10);
/// Each comparison holds a batch of both logs.
const CONCURRENT_MAX: usize = 64;

/// Whether each compared partition matches its source, by topic and index.
type Matches = BTreeMap<(Arc<str>, u32), bool>;

/// Returns a remark for each topic whose last records differ from the source's, or could not be checked.
/// `factor` extends the silence that is tolerated, but not the total time.
pub(super) async fn differences(
    clusters: &LinkClusters,
    topics: &[&Stopping],
    factor: u32,
) -> Vec<(Arc<str>, Option<String>)> {
    let mut matches = Matches::new();
    if topics.iter().any(|topic| !in_question(topic).is_empty()) {
        // The remarks name the topics that were not reached.
        let _ = timeout(TOTAL_MAX, compare(clusters, topics, SILENCE_MAX * factor, &mut matches)).await;
    }
    topics.iter().map(|topic| (topic.mirror.name.clone(), remark(topic, &matches))).collect()
}

/// Returns the partitions to compare, with their ends. The stop's result reports the others already.
fn in_question(topic: &Stopping) -> Vec<(u32, i64)> {
    let mut found = Vec::new();
    for (index, (end, partition)) in topic.fenced.ends.iter().zip(&topic.mirror.partitions).enumerate() {
        let has_records = end.records_end > topic.mirror.start_offset(index);
        if has_records && !end.is_ahead() && partition.failure.is_none() && partition.divergence.is_none() {
            found.push((index as u32, end.records_end));
        }
    }
    found
}

async fn compare(
    clusters: &LinkClusters,
    topics: &[&Stopping],
    silence_max: Duration,
    matches: &mut Matches,
) -> Option<()> {
    let sources: Vec<&str> = topics.iter().map(|topic| &*topic.mirror.source_topic).collect();
    let mirrors: Vec<&str> = topics.iter().map(|topic| &*topic.mirror.name).collect();
    let (source, destination) = tokio::join!(
        timeout(silence_max, clusters.source().metadata(Some(&sources))),
        clusters.destination().metadata(Some(&mirrors)),
    );
    let metadata = &LinkMetadata {
        source: Arc::new(source.ok()?.ok()?),
        destination: Arc::new(destination.ok()?),
        ..LinkMetadata::default()
    };
    let mut partitions = Vec::new();
    for topic in topics {
        partitions.extend(in_question(topic).into_iter().map(|(index, end)| (&*topic.mirror, index, end)));
    }
    let mut comparisons = Vec::new();
    // The logs of a chunk are opened together, so that they share the requests for their offsets.
    for chunk in partitions.chunks(PARTITIONS_PER_STEP) {
        let mut opening = Vec::new();
        for &(mirror, index, _) in chunk {
            opening.push(Box::pin(timeout(silence_max, LogPair::open(clusters, metadata, mirror, index))));
        }
        for (opened, &(mirror, index, end)) in together(opening).await.into_iter().zip(chunk) {
            let Ok(Some(logs)) = opened else { continue };
            comparisons.push(async move {
                let is_match = Box::pin(logs.matches(clusters, mirror, index, end)).await?;
                Some(((mirror.name.clone(), index), is_match))
            });
        }
    }
    let mut compared = stream::iter(comparisons).buffer_unordered(CONCURRENT_MAX);
    while let Some(result) = timeout(silence_max, compared.next()).await.ok()? {
        matches.extend(result);
    }
    Some(())
}

fn remark(topic: &Stopping, matches: &Matches) -> Option<String> {
    let mut differing = Vec::new();
    for (index, _) in in_question(topic) {
        match matches.get(&(topic.mirror.name.clone(), index)) {
            None => return Some("the last records of the topic and its source could not be compared".into()),
            Some(false) => differing.push(index),
            Some(true) => {}
        }
    }
    let (first, others) = differing.split_first()?;
    let more = if others.is_empty() { String::new() } else { format!(" and of {} more", others.len()) };
    Some(format!(
        "the last records of partition {first}{more} differ from the source's, so more offsets are missing"
    ))
}
