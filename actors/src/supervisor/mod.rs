//! The supervision tree. `node` and `sim` call it, and no other folder does.
//!
//! - `engine` starts and stops the actors of one node.
//! - `reconciler` follows the applied catalog and runs one supervisor for each link.
//! - `link` is that supervisor, and `plan` decides what it starts and stops.
//! - `in_doubt` tracks the partitions whose earlier requests may still reach a broker.

pub mod engine;
pub(crate) mod in_doubt;
pub mod link;
mod managers;
pub(crate) mod plan;
pub(crate) mod reconciler;
