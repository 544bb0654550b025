//! Measures a node's load: the demand of each partition for the heartbeats, and the sums for the load report.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use catalog::{LinkId, PartitionKey};
use data_path::config::link_size::LinkSize;
use data_path::status::load::LoadReading;

use super::demand::Demand;
use super::report::{Broker, Flow, LoadReport};
use super::verdict::BACKLOG_BYTES_MIN;

pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
/// The copied rate covers this many samples. Two responses arrive in that time even over a slow network.
const WINDOW_SAMPLES: usize = 4;

/// A change of demand is reported from this size on, if it is also an eighth of the larger value. That is half of the
/// imbalance that the planner tolerates.
const STEP_MIN_BYTES_PER_S: u64 = 64 * 1024;
const STEP_DIVISOR: u64 = 8;

/// The maximum number of rates in one heartbeat, about 50 KiB. A node reports 20,000 busy partitions within
/// 16 s.
pub const RATES_PER_HEARTBEAT_MAX: usize = 512;

/// A node that is behind also reports a few small demands in each heartbeat, so that a probe finds a partition with traffic.
const SMALL_RATES_PER_HEARTBEAT: usize = 8;
const SMALL_RATE_MIN_BYTES_PER_S: u64 = 1024;

/// A partition usually starts within a second. A start that takes this long shows before the next step of a return.
const SLOW_START_MS: i64 = 10_000;

/// A node counts as idle once its rates and its backlog have been below this many bytes for the following time. In that
/// time, a node that has lost all partitions learns its standing.
const BUSY_FROM_BYTES: u64 = 64 * 1024;
const IDLE_AFTER: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub struct LoadMeter {
    /// The partitions in the order of their keys.
    partitions: Vec<(PartitionKey, MeteredPartition)>,
    /// True while no partition has a demand to report.
    is_reported: bool,
    /// It includes partitions that have left, so that a node does not look slower after a handover.
    window: VecDeque<CopiedBytes>,
    report: LoadReport,
    sampled_at: Option<Duration>,
    busy_until: Duration,
}

#[derive(Debug)]
struct MeteredPartition {
    demand: Demand,
    rate: u64,
    reported: u64,
}

/// What the node has appended between two samples.
#[derive(Debug, Default)]
struct CopiedBytes {
    elapsed: Duration,
    total: u64,
    brokers: BTreeMap<Broker, u64>,
}

impl LoadMeter {
    pub fn is_due(&self, now: Duration) -> bool {
        // A sample visits every partition, and says little about a node without traffic.
        let factor = if self.is_busy(now) {
            1
        } else {
            LinkSize::of_partitions(self.partitions.len()).urgent_factor()
        };
        self.sampled_at.is_none_or(|at| now >= at + SAMPLE_INTERVAL * factor)
    }

    /// Takes a sample of all partitions on this node, which come in the order of their keys.
    pub fn sample(
        &mut self,
        now: Duration,
        readings: Vec<(PartitionKey, LoadReading)>,
        throttled: &BTreeSet<LinkId>,
    ) {
        let elapsed = now.saturating_sub(self.sampled_at.replace(now).unwrap_or(now));
        let usual_bytes = self.mean_bytes_per_offset();
        let mut before = std::mem::replace(&mut self.partitions, Vec::with_capacity(readings.len()))
            .into_iter()
            .peekable();
        self.is_reported = false;
        let mut copied = CopiedBytes { elapsed, ..CopiedBytes::default() };
        let mut with_held = Flow::default();
        self.report = LoadReport::default();
        for (key, reading) in readings {
            while before.next_if(|(other, _)| *other < key).is_some() {}
            let Some((_, mut partition)) = before.next_if(|(other, _)| *other == key) else {
                self.partitions
                    .push((key, MeteredPartition { demand: Demand::new(reading), rate: 0, reported: 0 }));
                continue;
            };
            let bytes = partition.demand.record(reading, elapsed);
            let mut flow = partition.demand.flow(usual_bytes);
            partition.rate = partition.demand.bytes_per_second(flow).unwrap_or_default();
            copied.total += bytes;
            self.report.has_slow_start |= reading.checking_ms >= SLOW_START_MS;
            if let Some(pair) = reading.brokers {
                let link = &key.mirror.link;
                with_held.add(flow);
                if flow.waiting > 0
                    && (reading.is_held || partition.demand.is_new() || throttled.contains(link))
                {
                    flow = Flow { held: 1, ..Flow::default() };
                }
                let report = &mut self.report;
                for broker in [
                    Broker::Source(link.clone(), pair.source),
                    Broker::Destination(link.clone(), pair.destination),
                ] {
                    report.brokers.entry(broker.clone()).or_default().add(flow);
                    *copied.brokers.entry(broker).or_default() += bytes;
                }
                report.total.add(flow);
                report.partition_growth_max = report.partition_growth_max.max(flow.growth);
                report.partition_copied_max =
                    report.partition_copied_max.max(partition.demand.copied_per_second());
            }
            self.partitions.push((key, partition));
        }
        self.add_copied_rates(copied);
        if self.report.total.copied.max(with_held.growth).max(with_held.backlog_bytes) >= BUSY_FROM_BYTES {
            self.busy_until = now + IDLE_AFTER;
        }
    }

    fn mean_bytes_per_offset(&self) -> f64 {
        let sizes =
            || self.partitions.iter().filter_map(|(_, partition)| partition.demand.bytes_per_offset());
        sizes().sum::<f64>() / sizes().count().max(1) as f64
    }

    fn add_copied_rates(&mut self, newest: CopiedBytes) {
        self.window.push_front(newest);
        self.window.truncate(WINDOW_SAMPLES);
        let elapsed: Duration = self.window.iter().map(|sample| sample.elapsed).sum();
        let per_second = |bytes: u64| (bytes as f64 / elapsed.max(SAMPLE_INTERVAL).as_secs_f64()) as u64;
        self.report.total.copied = per_second(self.window.iter().map(|sample| sample.total).sum());
        for (broker, flow) in &mut self.report.brokers {
            flow.copied =
                per_second(self.window.iter().filter_map(|sample| sample.brokers.get(broker)).sum());
        }
        self.report.brokers.retain(|_, flow| *flow != Flow::default());
    }

    pub fn report(&self) -> &LoadReport {
        &self.report
    }

    /// Returns false if the node has too little work to be judged or to be compared with.
    pub fn is_busy(&self, now: Duration) -> bool {
        now < self.busy_until
    }

    /// Returns the changed demands for the next heartbeat, and marks them as reported.
    pub fn take_changes(&mut self) -> Vec<(PartitionKey, u64)> {
        if self.is_reported {
            return Vec::new();
        }
        let changed = self.partitions.iter_mut().filter(|(_, partition)| partition.has_changed());
        let mark_reported = |(key, partition): &mut (PartitionKey, MeteredPartition)| {
            partition.reported = partition.rate;
            (key.clone(), partition.rate)
        };
        let mut rates: Vec<_> = changed.take(RATES_PER_HEARTBEAT_MAX).map(mark_reported).collect();
        if rates.is_empty() && self.report.total.backlog_bytes >= BACKLOG_BYTES_MIN {
            let small = self.partitions.iter_mut().filter(|(_, partition)| {
                partition.reported == 0 && partition.rate >= SMALL_RATE_MIN_BYTES_PER_S
            });
            rates.extend(small.take(SMALL_RATES_PER_HEARTBEAT).map(mark_reported));
        }
        self.is_reported = rates.is_empty();
        rates
    }

    /// Marks all demands as unreported. Call this when the coordinator has changed or may have missed a
    /// heartbeat.
    pub fn reset_reported(&mut self) {
        self.partitions.iter_mut().for_each(|(_, partition)| partition.reported = 0);
        self.is_reported = false;
    }
}

impl MeteredPartition {
    fn has_changed(&self) -> bool {
        self.reported.abs_diff(self.rate)
            >= (self.reported.max(self.rate) / STEP_DIVISOR).max(STEP_MIN_BYTES_PER_S)
    }
}
