//! Generates the faults of a seed and injects them into nodes, brokers, requests and the network. The runner
//! injects each fault when it is due.

pub(crate) mod broker;
pub(crate) mod cluster;
pub(crate) mod controller_loss;
pub(crate) mod epoch_exhaustion;
pub(crate) mod error_responses;
pub(crate) mod fleet;
pub(crate) mod inject;
pub(crate) mod interceptor;
pub(crate) mod machine;
mod partial_markers;
pub(crate) mod plan;
pub(crate) mod recreated_topic;
pub(crate) mod relay;
