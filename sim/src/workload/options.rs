//! The part of a seed's options that the producers and consumers read.

use std::sync::Arc;
use std::time::Duration;

use crate::model::source_topic::SourceTopic;
use crate::workload::promotions::StopPlan;
use crate::workload::transaction_plan::TransactionPlan;

/// A callback that receives the topic and the time when the producer of one partition has finished.
pub type ProducerDone = Arc<dyn Fn(&str, Duration) + Send + Sync>;

pub struct WorkloadOptions {
    pub seed: u64,
    /// The time for which the clients are active.
    pub busy: Duration,
    pub topics: Vec<SourceTopic>,
    /// The source topic of each consumer group.
    pub groups: Vec<String>,
    pub stops: StopPlan,
    pub transactions: TransactionPlan,
    pub on_producer_done: ProducerDone,
}
