//! The staging topics at the destination. Each held mirror has one, with as many partitions as the mirror.
//!
//! - `chunk` is the format of their records.
//! - `topics` creates and deletes them.
//! - `leaders` reaches the leaders of their partitions, and of the source's.
//! - `writer` appends the chunks of one term, and trims those that the mirrors have.
//! - `reader` reads them, and `tail` compares them with the end of a mirror.

pub mod chunk;
pub mod leaders;
pub mod reader;
pub mod tail;
pub mod topics;
pub mod writer;

const WAY_OUT: &str = "; failover.consistency=ordered does without cuts";

/// Marks a reason for a missing cut as one that no retry ends, such as a missing grant or a limit.
pub fn lasting(reason: &str) -> String {
    if is_lasting(reason) { reason.to_owned() } else { format!("{reason}{WAY_OUT}") }
}

pub fn is_lasting(reason: &str) -> bool {
    reason.ends_with(WAY_OUT)
}
