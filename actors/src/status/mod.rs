//! The state that this node shows of its links and partitions, and their metrics. The HTTP API reads it.

pub(crate) mod lag;
pub mod link_metrics;
pub mod metrics;
pub(crate) mod outages;
pub(crate) mod partition;
pub(crate) mod progress;
pub mod registry;
pub(crate) mod source_ends;
pub(crate) mod task_rounds;
pub(crate) mod throttle;
pub(crate) mod transactions;
