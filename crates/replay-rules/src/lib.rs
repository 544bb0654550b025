//! Decides which exported records a replay appends (ADR 37). The crate does no I/O. The CLI applies it to a whole export
//! with an index on disk, and a node applies it to the records of one request with an index in memory.
//!
//! Each module imports only from those below it. A test checks this.
//!
//! - `comparison` compares exported records with those that a partition has.
//! - `limits` derives from a topic's configs which records its brokers accept.
//! - `record` decodes an exported record, and computes fingerprints.

pub mod comparison;
pub mod limits;
pub mod record;
