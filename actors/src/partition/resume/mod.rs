//! Finds the offset and producer state from which a mirror partition continues.

pub(crate) mod context;
mod mirror_batches;
pub(crate) mod point;
pub(crate) mod producer_state;
pub(crate) mod task;
