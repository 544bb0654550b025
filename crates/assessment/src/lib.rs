//! Assesses links and mirror topics from the catalog and from the nodes' status. This crate does no I/O.
//!
//! Each module imports only from those below it. A test checks this.
//!
//! - `health` derives the health of partitions, mirror topics and links.
//! - `protection` finds the records that a failover would lose, and the risks beside them.
//! - `snapshot` defines the status messages of the nodes, and merges the responses.
//! - `measures` sums up compact figures of partitions.
//! - `registries` compares the two schema registries of a link.
//! - `schema_rows` shows the catalog's record of a schema sync.
//! - `wording` formats times and lists.

// The documentation of a public module may link to its private parts.
#![allow(rustdoc::private_intra_doc_links)]
// The simulation runs this crate, so randomness and time must come from injected dependencies.
#![warn(clippy::disallowed_methods)]

pub mod health;
pub mod measures;
pub mod protection;
pub mod registries;
pub mod schema_rows;
pub mod snapshot;
pub mod wording;
