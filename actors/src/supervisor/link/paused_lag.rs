//! Measures the lag of partitions that are not fetching.
//!
//! A paused or failed partition receives no fetch responses, but operators still need its lag. A throttled
//! partition may also fetch nothing for minutes. This check reads high watermarks, with one or a few requests per
//! broker. It reads records only if a paused partition's logs may have changed under it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use catalog::risks::{ObservedRisk, RiskChange, RiskKind};
use catalog::{Link, MirrorStatus, MirrorTopic, NodeId, TopicId};
use data_path::clusters::high_watermarks;
use data_path::clusters::link_clusters::{LinkClusters, LinkMetadata};
use data_path::clusters::log::idle_tail;
use data_path::clusters::log_offsets::{self, OffsetKind};
use data_path::status::registry::PartitionStats;
use data_path::support::catalog_port::CatalogPort;
use data_path::support::concurrency;
use kafka::api::fetch::TopicPartition;
use tokio::time::Instant;

use crate::supervisor::plan::LinkPartitionKey;

/// The time that one round may spend on comparing records. The lags of the remaining partitions wait for the next.
const COMPARISON_TIME_MAX: Duration = Duration::from_secs(5);
/// A slow read of log starts must not delay the next round until the lags have expired.
const SOURCE_STARTS_TIME_MAX: Duration = Duration::from_secs(2);

/// A paused or failed mirror partition, with its statistics.
pub struct InactivePartition {
    pub source: (TopicPartition, TopicId),
    pub mirror: (TopicPartition, TopicId),
    pub stats: Arc<PartitionStats>,
    /// The time at which the partition stopped, in milliseconds since the Unix epoch.
    pub since_ms: i64,
}

impl InactivePartition {
    /// Makes sure that the partition's lag counts no foreign record as mirrored, unless the catalog names that risk.
    /// Returns `None` if that cannot be checked now.
    async fn compare_logs(
        &self,
        clusters: &LinkClusters,
        catalog: &dyn CatalogPort,
        link: &Link,
        metadata: &LinkMetadata,
        mirror_end: i64,
        deadline: Instant,
    ) -> Option<()> {
        let (mirror, index) = (link.mirrors.get(&self.mirror.0.topic)?, self.mirror.0.partition);
        let source = metadata.source.topics.get(&*mirror.source_topic)?.as_ref().ok()?;
        let current = (mirror_end, source.partitions.get(&index)?.leader_epoch);
        let end_of_last_run = self.stats.mirror_end.load(Ordering::Relaxed);
        let compared = *self.stats.compared_while_paused.lock().get_or_insert((end_of_last_run, current.1));
        if compared == current || mirror.partitions.get(index as usize)?.failure.is_some() {
            return Some(());
        }
        if Instant::now() >= deadline {
            return None;
        }
        if !idle_tail::matches_source(clusters, metadata, mirror, index as u32, mirror_end).await? {
            let risk = ObservedRisk::new("the paused mirror ends in records that are not the source's");
            let change = RiskChange::of_mirror(mirror, RiskKind::LogsDiverged, Some(risk));
            catalog.record_risks(&link.id, vec![change]).await.ok()?;
        }
        *self.stats.compared_while_paused.lock() = Some(current);
        Some(())
    }

    /// Records the end offsets, unless the partition has run since they were requested. A run produces newer
    /// offsets, even if the partition has stopped again.
    fn record_ends(&self, mirror_end: i64, source_high_watermark: i64, now_ms: i64) {
        if self.stats.stopped_since() == Some(self.since_ms) {
            self.stats.record_log_ends(mirror_end, source_high_watermark, now_ms);
        }
    }
}

/// A running partition that has not been able to fetch for some time.
pub struct UnfetchedPartition {
    pub source: (TopicPartition, TopicId),
    pub stats: Arc<PartitionStats>,
}

/// Returns the partitions of `node` that are not being mirrored now but may be resumed.
pub fn inactive_partitions(link: &Link, node: NodeId) -> Vec<LinkPartitionKey> {
    let mirrors = link.mirrors.values().filter(|mirror| is_resumable(mirror));
    let partitions = mirrors.flat_map(|mirror| {
        let all = (0..).zip(&mirror.partitions);
        let is_inactive = move |failed: bool| failed || !link.is_mirroring(mirror);
        let local = all.filter(move |(_, partition)| {
            partition.assignment.as_ref().is_some_and(|a| a.node == node)
                && is_inactive(partition.failure.is_some())
        });
        local.map(|(index, _)| (mirror.name.clone(), index))
    });
    partitions.collect()
}

/// Returns true if the topic is being mirrored, or will be once the topic or its link is resumed.
pub fn is_resumable(mirror: &MirrorTopic) -> bool {
    mirror.is_mirrored() || (mirror.status == MirrorStatus::Paused && mirror.producer.is_some())
}

/// Reads and records the current end offsets of source and mirror. An offset that cannot be read keeps its
/// old value, which soon expires.
pub async fn check(
    clusters: Arc<LinkClusters>,
    catalog: Arc<dyn CatalogPort>,
    link: Arc<Link>,
    inactive: Vec<InactivePartition>,
    unfetched: Vec<UnfetchedPartition>,
) {
    let (known, requested_ms) = (clusters.metadata(), clusters.now_ms());
    let sources = inactive.iter().map(|entry| &entry.source).chain(unfetched.iter().map(|one| &one.source));
    let sources: Vec<_> = sources.collect();
    let (source, mirror) = tokio::join!(
        high_watermarks::of_partitions(clusters.source(), &known.source, sources.into_iter()),
        high_watermarks::of_partitions(
            clusters.destination(),
            &known.destination,
            inactive.iter().map(|one| &one.mirror)
        )
    );
    if clusters.is_large() {
        // A partition leader may have moved, and the lag would expire before the topic's next regular reading.
        let sources =
            inactive.iter().map(|one| &one.source.0).chain(unfetched.iter().map(|one| &one.source.0));
        for unread in sources.filter(|partition| !source.contains_key(*partition)) {
            clusters.source_metadata.request_topic(&unread.topic);
        }
        for unread in inactive.iter().filter(|one| !mirror.contains_key(&one.mirror.0)) {
            clusters.destination_metadata.request_topic(&unread.mirror.0.topic);
        }
    }
    for one in unfetched {
        if let Some(source) = source.get(&one.source.0) {
            one.stats.record_polled_high_watermark(*source, requested_ms, clusters.now_ms());
        }
    }
    let (read_ms, deadline) = (clusters.now_ms(), Instant::now() + COMPARISON_TIME_MAX);
    let (clusters, catalog, link, known) = (&*clusters, &*catalog, &*link, &known);
    let mut each = Vec::new();
    let mut behind = Vec::new();
    for one in &inactive {
        let (Some(&mirror_end), Some(&source_end)) = (mirror.get(&one.mirror.0), source.get(&one.source.0))
        else {
            continue;
        };
        if mirror_end < source_end {
            behind.push((one, mirror_end));
        }
        each.push(async move {
            // A partition that needs no request passes after the deadline too.
            let compared = Box::pin(one.compare_logs(clusters, catalog, link, known, mirror_end, deadline));
            if let Ok(Some(())) = tokio::time::timeout_at(deadline, compared).await {
                one.record_ends(mirror_end, source_end, read_ms);
            }
        });
    }
    concurrency::join_unordered(idle_tail::CONCURRENT_COMPARISONS_MAX, each).await;
    if !behind.is_empty() {
        // The next round repeats what does not finish in time.
        let recorded = Box::pin(record_source_starts(clusters, catalog, link, &behind));
        let _ = tokio::time::timeout(SOURCE_STARTS_TIME_MAX, recorded).await;
    }
}

/// Records where retention has overtaken these partitions, which come with their log ends.
async fn record_source_starts(
    clusters: &LinkClusters,
    catalog: &dyn CatalogPort,
    link: &Link,
    behind: &[(&InactivePartition, i64)],
) {
    let sources: BTreeSet<_> = behind.iter().map(|(one, _)| &one.source.0).collect();
    let known = clusters.metadata();
    let (starts, _) =
        log_offsets::list(clusters.source(), &known.source, &sources, OffsetKind::LogStart).await;
    let mut by_topic: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (one, end) in behind {
        if let Some(&start) = starts.get(&one.source.0) {
            let TopicPartition { topic, partition } = one.mirror.0.clone();
            by_topic.entry(topic).or_default().push((partition as u32, *end..start));
        }
    }
    let mut commands = Vec::new();
    for (topic, unmirrored) in by_topic {
        if let Some(mirror) = link.mirrors.get(&topic) {
            commands.extend(catalog.source_starts_command(link.key(&topic), mirror, unmirrored.into_iter()));
        }
    }
    catalog.submit_all(commands).await;
}

#[cfg(test)]
mod tests {
    use catalog::model::MirrorPartition;
    use catalog::stop::{Stop, StopKind};
    use catalog::{Failure, MirrorError};
    use data_path::clusters::high_watermarks::is_same_topic;
    use data_path::status::registry::PartitionState;
    use data_path::support::fixture::{self, owned_by};
    use kafka::TopicMetadata;

    use super::*;

    const HERE: NodeId = NodeId(1);

    fn failed() -> MirrorPartition {
        let (error, message) = (MirrorError::ForeignWrite, "another wrote".to_owned());
        let failure = Failure { error, offset: 5, message, at_ms: 1 };
        MirrorPartition { failure: Some(failure), ..owned_by(HERE, false) }
    }

    fn found(link: &Link) -> Vec<(String, u32)> {
        inactive_partitions(link, HERE).into_iter().map(|(topic, index)| (topic.to_string(), index)).collect()
    }

    fn set_status(link: &mut Link, status: MirrorStatus) {
        Arc::make_mut(link.mirrors.get_mut("orders").expect("there")).status = status;
    }

    #[test]
    fn a_recreated_topic_is_not_used_for_the_lag() {
        let topic = |id: u8| TopicMetadata {
            topic_id: uuid::Uuid::from_bytes([id; 16]),
            is_internal: false,
            partitions: Default::default(),
        };
        let known = TopicId([7; 16]);
        assert!(is_same_topic(&topic(7), known) && !is_same_topic(&topic(8), known));
        assert!(is_same_topic(&topic(0), known) && is_same_topic(&topic(8), TopicId::NONE), "without ids");
    }

    #[test]
    fn a_late_response_is_ignored_if_the_partition_has_run_since() {
        let stats = Arc::new(PartitionStats::default());
        stats.set_state(PartitionState::Stopped, 1_000);
        let orders = || (TopicPartition { topic: "orders".into(), partition: 0 }, TopicId::NONE);
        let inactive = |since_ms| InactivePartition {
            source: orders(),
            mirror: orders(),
            stats: stats.clone(),
            since_ms,
        };
        let end = || stats.view(0, 5_000).mirror_end_offset;
        let pending = inactive(1_000);
        pending.record_ends(10, 12, 2_000);
        assert_eq!(end(), Some(10));
        stats.set_state(PartitionState::Running, 2_000);
        stats.appended_to(20, 2_500);
        pending.record_ends(10, 12, 2_600);
        assert_eq!(end(), Some(20), "the partition is running");
        stats.set_state(PartitionState::Stopped, 3_000);
        pending.record_ends(10, 12, 3_100);
        assert_eq!(end(), Some(20), "the partition has stopped again");
        inactive(3_000).record_ends(21, 22, 3_200);
        assert_eq!(end(), Some(21));
    }

    #[test]
    fn paused_and_failed_partitions_of_this_node_are_inactive() {
        let local = || owned_by(HERE, false);
        let mut link = fixture::link(&[("orders", vec![local(), owned_by(NodeId(2), false), failed()])]);
        assert_eq!(found(&link), [("orders".into(), 2)]);
        set_status(&mut link, MirrorStatus::Paused);
        assert_eq!(found(&link), [("orders".into(), 0), ("orders".into(), 2)]);
        set_status(&mut link, MirrorStatus::Stopped);
        assert_eq!(found(&link), []);
        set_status(&mut link, MirrorStatus::Active);
        link.configs.insert(Link::PAUSED_KEY.into(), "true".into());
        assert_eq!(found(&link), [("orders".into(), 0), ("orders".into(), 2)]);
    }

    #[test]
    fn a_promotion_on_a_paused_link_is_inactive_until_it_is_fenced() {
        let mut link = fixture::link(&[("orders", vec![owned_by(HERE, false)])]);
        link.configs.insert(Link::PAUSED_KEY.into(), "true".into());
        set_status(&mut link, MirrorStatus::PendingStopped);
        for (fenced_at_ms, inactive) in [(None, 1), (Some(2), 0)] {
            let stop = Stop {
                kind: StopKind::Promote,
                requested_at_ms: 1,
                before: MirrorStatus::Active,
                fenced_at_ms,
                ends: Vec::new(),
                remarks: Vec::new(),
                reversal: None,
                is_wave: false,
            };
            Arc::make_mut(link.mirrors.get_mut("orders").expect("there")).stop = Some(stop);
            assert_eq!(found(&link).len(), inactive);
        }
    }

    /// Without this check, the lag of a partition under a throughput cap would be unknown most of the time.
    #[test]
    fn a_throttled_partition_has_a_lag_without_a_fetch() {
        let stats = PartitionStats::default();
        stats.set_state(PartitionState::Running, 0);
        stats.record_log_ends(10, 50, 1_000);
        let shown = |now_ms| {
            let view = stats.view(0, now_ms);
            (view.lag, view.source_last_stable_offset)
        };
        assert_eq!(shown(20_000), (None, None));
        stats.record_polled_high_watermark(70, 19_000, 20_000);
        assert_eq!(shown(20_000), (Some(60), None), "no transaction appears to be open");
        stats.record_fetch_response(90, 85, 22_000);
        stats.record_polled_high_watermark(80, 21_000, 23_000);
        assert_eq!(shown(23_000), (Some(80), Some(85)), "a newer fetch response takes precedence");
    }
}
