//! Decides which ACLs the stop of a set of mirrors writes.
//!
//! - `topic` selects one topic's part of what the stop has read, and describes its result.
//! - `plan` decides which ACLs that topic needs.
//! - `destination` holds what is known of the destination.
//! - `denies` decides which of the mirror's own DENY ACLs end.

pub mod denies;
pub mod destination;
pub mod plan;
pub mod topic;
