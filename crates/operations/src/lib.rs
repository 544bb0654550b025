//! Everything that a caller can ask of a node. This crate knows no HTTP server.
//!
//! Each module imports only from those below it. A test checks this.
//!
//! - `doctor` examines a link or a cluster.
//! - `actions` has the operations on clusters, links, mirror topics and the fleet.
//! - `needs` lists what mirroring and each operation need from the clusters.
//! - `api` has the state that all operations share.
//! - `status` collects the runtime status of the fleet.
//! - `views` builds the rows of responses.
//! - `secrets` has the keys that encrypt stored secrets.
//! - `registries` checks the schema registries of a link.
//! - `caller` decides what the sender of a request may do.
//! - `error` has the error of an operation.
//! - `shell` writes the commands that messages recommend.

// The documentation of a public module may link to its private parts.
#![allow(rustdoc::private_intra_doc_links)]

pub mod actions;
pub mod api;
pub mod caller;
pub mod doctor;
pub mod error;
pub mod needs;
mod registries;
pub mod secrets;
mod shell;
pub mod status;
pub mod views;
