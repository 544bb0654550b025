//! What a node and the coordinator tell each other about the node's load. The encoding is positional.

use std::collections::BTreeMap;

use catalog::LinkId;
use catalog::placement::NodeLimit;
use serde::{Deserialize, Serialize};

/// A backlog that is gone within this many seconds is not worth a move.
pub const CATCH_UP_SECONDS: u64 = 30;

/// The load of one node. Its size depends on the number of brokers, and not on the number of partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadReport {
    pub total: Flow,
    pub brokers: BTreeMap<Broker, Flow>,
    /// The highest growth of one source partition, in bytes per second.
    pub partition_growth_max: u64,
    /// The most bytes per second that one partition has copied.
    pub partition_copied_max: u64,
    /// True if a partition takes long to start. Before its first run, it counts for no flow.
    pub has_slow_start: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Broker {
    Source(LinkId, i32),
    Destination(LinkId, i32),
}

/// The sums of some partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flow {
    /// The bytes per second that were appended.
    pub copied: u64,
    /// The bytes per second by which the sources grow.
    pub growth: u64,
    /// The number of partitions that have waited for seconds without a known cause.
    pub waiting: u32,
    /// The bytes that those partitions lack.
    pub backlog_bytes: u64,
    /// The number of partitions that would wait on any node. They count for neither the growth nor the backlog.
    pub held: u32,
}

impl Flow {
    pub fn add(&mut self, other: Self) {
        self.copied = self.copied.saturating_add(other.copied);
        self.growth = self.growth.saturating_add(other.growth);
        self.backlog_bytes = self.backlog_bytes.saturating_add(other.backlog_bytes);
        self.waiting += other.waiting;
        self.held += other.held;
    }

    /// Returns the bytes per second with which the partitions would catch up soon.
    pub fn needed(&self) -> u64 {
        self.growth.saturating_add(self.backlog_bytes / CATCH_UP_SECONDS)
    }

    /// Returns true if partitions wait, and will not catch up soon.
    pub fn is_behind(&self) -> bool {
        self.waiting > 0 && self.copied <= self.needed()
    }

    /// Returns true if partitions wait, and their backlog grows.
    pub fn is_falling_behind(&self) -> bool {
        self.waiting > 0 && self.copied < self.growth
    }
}

/// The coordinator's decision about a node. The node repeats it in its reports, so that it outlasts the coordinator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standing {
    pub limit: Option<NodeLimit>,
    /// Set from the proof that the node is slow until its limit is lifted.
    pub shortfall: Option<Shortfall>,
    /// How often the node has recently had to give partitions up.
    pub setbacks: u32,
}

/// The figures that proved a node slow, in bytes per second.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shortfall {
    pub copied: u64,
    /// The rate of the fastest other node.
    pub copied_by_other: u64,
}

impl Standing {
    /// Returns the text for operators, if the node is slow.
    pub fn describe(&self) -> Option<String> {
        let Shortfall { copied, copied_by_other } = self.shortfall?;
        let consequence = match self.limit? {
            NodeLimit::Returning { .. } => {
                "the fleet is returning partitions to it in steps, to see whether it has recovered"
            }
            _ => "the fleet moves its work to nodes that keep up",
        };
        Some(format!(
            "it fell behind at {} kB/s while another node copied {} kB/s; {consequence}",
            copied / 1_000,
            copied_by_other / 1_000
        ))
    }
}
