//! The counters of mirror topics. They bypass the metrics recorder, which needs 6 KB for the twelve series of a topic.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use catalog::{Catalog, Link};
use kafka::record::split::AppendPath;
use parking_lot::Mutex;
use runtime::declared_metric::Metric;
use tokio::time::Instant;

use crate::status::partition::FillerKind;
use crate::support::metric_table;

/// The time for which the series of a deleted mirror or link stay, so that Prometheus scrapes their last values.
pub const SERIES_KEPT_FOR: Duration = Duration::from_secs(300);

const PATHS: [(AppendPath, &str); 4] = [
    (AppendPath::Raw, "raw"),
    (AppendPath::Coalesced, "coalesced"),
    (AppendPath::Reencoded, "reencoded"),
    (AppendPath::Filler, "filler"),
];
const FILLER_KINDS: [FillerKind; 4] =
    [FillerKind::Prefix, FillerKind::Control, FillerKind::Record, FillerKind::Cleaner];

#[derive(Default)]
pub struct Count(AtomicU64);

impl Count {
    pub fn increment(&self, amount: u64) {
        self.0.fetch_add(amount, Ordering::Relaxed);
    }

    fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The counters that the partitions of one mirror topic share.
#[derive(Default)]
pub struct MirrorMetrics {
    /// The bytes of the batches that hold source records.
    pub bytes: Count,
    pub records: Count,
    pub foreign_writes: Count,
    pub lost_to_retention: Count,
    batches: [Count; PATHS.len()],
    filled_offsets: [Count; FILLER_KINDS.len()],
}

impl MirrorMetrics {
    pub fn batches(&self, path: AppendPath) -> &Count {
        let path = if path == AppendPath::Tombstones { AppendPath::Reencoded } else { path };
        &self.batches[path as usize]
    }

    pub fn filled_offsets(&self, kind: FillerKind) -> &Count {
        &self.filled_offsets[kind as usize]
    }
}

/// The counters of one append queue.
pub struct AppendMetrics {
    pub mirror: Arc<MirrorMetrics>,
    /// The kind of the filler records that the queue writes.
    pub filler_kind: FillerKind,
}

/// The names of a link, its destination and a mirror topic.
type Labels = [Arc<str>; 3];

#[derive(Clone)]
struct Entry {
    counters: Arc<MirrorMetrics>,
    /// The last time at which the mirror existed or a partition asked for the counters.
    needed_at: Instant,
}

/// The counters of the mirrors that have run on this node. They keep their values when a partition leaves and returns.
#[derive(Default)]
pub struct TopicCounters(Mutex<BTreeMap<Labels, Entry>>);

impl TopicCounters {
    pub fn of(&self, link: &Link, topic: &Arc<str>) -> Arc<MirrorMetrics> {
        let labels = [link.name.clone(), link.destination.clone(), topic.clone()];
        let now = Instant::now();
        let mut topics = self.0.lock();
        let entry =
            topics.entry(labels).or_insert_with(|| Entry { counters: Arc::default(), needed_at: now });
        entry.needed_at = now;
        entry.counters.clone()
    }

    /// Removes the counters of the mirrors that no link has listed for [`SERIES_KEPT_FOR`], unless a partition holds them.
    pub(super) fn forget_deleted(&self, catalog: &Catalog) {
        let now = Instant::now();
        let mut topics = self.0.lock();
        for link in catalog.links.values() {
            for mirror in link.listed_mirrors() {
                if let Some(entry) =
                    topics.get_mut(&[link.name.clone(), link.destination.clone(), mirror.name.clone()])
                {
                    entry.needed_at = now;
                }
            }
        }
        topics.retain(|_, entry| {
            now < entry.needed_at + SERIES_KEPT_FOR || Arc::strong_count(&entry.counters) > 1
        });
    }

    /// Passes the metric, the label values and the value of each series to `visit`.
    pub fn for_each_series(&self, mut visit: impl FnMut(Metric, &[&str], u64)) {
        // The copy lets partitions start during a scrape.
        let topics = self.0.lock().clone();
        for ([link, cluster, topic], Entry { counters, .. }) in &topics {
            for (declared, count) in [
                (metric_table::MIRROR_BYTES, &counters.bytes),
                (metric_table::MIRROR_RECORDS, &counters.records),
                (metric_table::FOREIGN_WRITES, &counters.foreign_writes),
                (metric_table::RETENTION_GAP_RECORDS, &counters.lost_to_retention),
            ] {
                visit(declared.metric, &[link, cluster, topic], count.get());
            }
            for (path, name) in PATHS {
                let batches = counters.batches(path).get();
                visit(metric_table::MIRROR_BATCHES.metric, &[link, cluster, topic, name], batches);
            }
            for kind in FILLER_KINDS {
                let offsets = counters.filled_offsets(kind).get();
                visit(metric_table::GAP_OFFSETS_FILLED.metric, &[link, cluster, topic, kind.name()], offsets);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::support::fixture;

    #[test]
    fn a_topic_has_all_series_from_its_start_and_keeps_their_values() {
        let counters = TopicCounters::default();
        let link = Link { name: "dr".into(), destination: "west".into(), ..Link::default() };
        let orders = || counters.of(&link, &"orders".into());
        orders().bytes.increment(1);
        orders().bytes.increment(1);
        orders().records.increment(3);
        orders().foreign_writes.increment(4);
        orders().lost_to_retention.increment(5);
        orders().batches(AppendPath::Coalesced).increment(6);
        orders().filled_offsets(FillerKind::Cleaner).increment(7);
        let mut series = Vec::new();
        counters.for_each_series(|metric, labels, value| {
            assert_eq!(labels.len(), metric.labels.len());
            series.push(format!("{} {} {value}", metric.name, labels.join(",")));
        });
        assert_eq!(
            series,
            [
                "lockstep_mirror_bytes_total dr,west,orders 2",
                "lockstep_mirror_records_total dr,west,orders 3",
                "lockstep_foreign_write_total dr,west,orders 4",
                "lockstep_retention_gap_records_total dr,west,orders 5",
                "lockstep_mirror_batches_total dr,west,orders,raw 0",
                "lockstep_mirror_batches_total dr,west,orders,coalesced 6",
                "lockstep_mirror_batches_total dr,west,orders,reencoded 0",
                "lockstep_mirror_batches_total dr,west,orders,filler 0",
                "lockstep_gap_offsets_filled_total dr,west,orders,prefix 0",
                "lockstep_gap_offsets_filled_total dr,west,orders,control 0",
                "lockstep_gap_offsets_filled_total dr,west,orders,record 0",
                "lockstep_gap_offsets_filled_total dr,west,orders,cleaner 7",
            ]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn counters_end_only_without_their_mirror_and_its_partitions() {
        let counters = TopicCounters::default();
        let link = fixture::link(&[("idle", Vec::new())]);
        let mut catalog = Catalog::default();
        catalog.links.insert(link.id.clone(), Arc::new(link.clone()));
        let of = |topic: &str| counters.of(&link, &topic.into());
        let clean_up = || {
            counters.forget_deleted(&catalog);
            let mut bytes = Vec::new();
            counters.for_each_series(|metric, labels, value| {
                if metric == metric_table::MIRROR_BYTES.metric {
                    bytes.push(format!("{}={value}", labels[2]));
                }
            });
            bytes
        };
        let held = of("held");
        for topic in ["deleted", "held", "idle"] {
            of(topic).bytes.increment(5);
        }
        tokio::time::advance(SERIES_KEPT_FOR / 2).await;
        assert_eq!(clean_up(), ["deleted=5", "held=5", "idle=5"]);
        tokio::time::advance(SERIES_KEPT_FOR * 100).await;
        assert_eq!(clean_up(), ["held=5", "idle=5"]);
        drop(held);
        of("deleted").bytes.increment(2);
        assert_eq!(clean_up(), ["deleted=2", "idle=5"]);
    }
}
