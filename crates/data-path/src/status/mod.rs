//! The state that this node shows of its links and partitions, and their metrics. Supervisors, partitions and
//! tasks write to the `registry`. The HTTP API and the heartbeats read it.
//!
//! The registry reads the credit, the pacer and the lease through the traits in `flow`.

pub(crate) mod causes;
pub mod copy_work;
pub mod fillers;
pub mod fitness;
pub mod flow;
pub mod group_states;
pub(crate) mod lag;
pub mod link_metrics;
pub mod load;
pub mod metrics;
pub mod outages;
pub mod partition;
pub mod paths;
pub mod problem;
pub(crate) mod progress;
pub mod readings;
pub mod registry;
pub mod retention_edge;
pub(crate) mod source_ends;
pub mod task_rounds;
pub mod throttle;
pub mod transactions;
pub(crate) mod trend;
pub mod waits;
