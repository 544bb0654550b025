//! The readings from which the fleet derives what a node is asked to copy, and what it achieves.

use catalog::PartitionKey;

use crate::status::registry::StatusRegistry;

/// The partition leaders between which a run copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokerPair {
    pub source: i32,
    pub destination: i32,
}

/// The counters of one partition at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct LoadReading {
    /// `None` if the partition does not copy from its source, as when it is paused, fills a prefix or reads a cut.
    pub brokers: Option<BrokerPair>,
    pub appended_bytes: u64,
    pub mirror_end: i64,
    pub source_end: i64,
    /// The time at which the source reported that end, in milliseconds since the Unix epoch.
    pub source_end_at_ms: i64,
    /// How long the partition has waited for records that it knows of, or for a response of the source.
    pub waited_ms: i64,
    /// True if any owner would wait: for a source quota, an error, an open transaction or gap markers.
    pub is_held: bool,
    /// How long the partition has been checking its logs without progress, or 0 in any other state.
    pub checking_ms: i64,
}

impl StatusRegistry {
    /// Returns a reading of each partition on this node.
    pub fn load_readings(&self) -> Vec<(PartitionKey, LoadReading)> {
        let now_ms = self.now_ms();
        let mut readings = Vec::new();
        for (mirror, partitions) in &self.inner.lock().mirrors {
            for (partition, stats) in partitions {
                let key = PartitionKey { mirror: mirror.clone(), partition: *partition };
                readings.push((key, stats.load_reading(now_ms)));
            }
        }
        readings
    }
}
