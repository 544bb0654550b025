//! Moves record batches from source brokers to destination brokers. A partition's actor registers with it for
//! each run.

pub mod append_queue;
pub mod appender;
pub mod credit;
pub(crate) mod fetch_group;
pub mod fetcher;
pub mod filler;
pub mod plane;
