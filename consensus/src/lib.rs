//! The Raft group that replicates the catalog.
//!
//! Each process has one [`Consensus`], which the node's API and the actors use. [`Consensus::submit`]
//! proposes a change, [`Consensus::watch`] publishes the applied catalog, and [`Consensus::read`] performs a
//! linearizable read. An acknowledged command is on disk and is never lost (CT-6).
//!
//! - [`Options`]: the data directory, timeouts and injected dependencies (peers, clock, randomness, disk
//!   delay).
//! - `handle`: creates, opens and stops a node.
//! - `status`: reports the local Raft state.
//! - `forward`: forwards commands and reads from any node to the Raft leader.
//! - `address_book`: publishes the members' addresses.
//! - `election`: decides when a node starts an election.
//! - `handover`: transfers the leadership to another voter.
//! - `membership`: changes the voters and learners at the coordinator's request.
//! - `network`: sends and serves Raft requests over [`peers::Call`].
//! - `data_dir`: creates and locks the data directory.
//! - `store`: keeps the log, the vote and snapshots in one redb file.
//! - `log_size`: purges the log when it has grown by many bytes.
//! - `recover`: makes one node the only voter after the majority is permanently lost.
//! - `runtime`: runs openraft's tasks and supplies their randomness.
//!
//! This crate does not depend on Kafka, and it leaves the meaning of commands to [`catalog::Catalog::apply`].
//! Its API exposes no openraft type, so that library can be replaced.

// The simulation runs this crate, so randomness and time must come from injected dependencies.
#![warn(clippy::disallowed_methods)]

mod address_book;
mod batch;
mod data_dir;
mod election;
mod error;
mod forward;
mod handle;
mod handover;
mod log_size;
mod membership;
mod network;
mod offload;
mod options;
mod raft;
mod recover;
mod restart;
mod runtime;
mod status;
mod store;

pub use address_book::watch_address_book;
pub use error::{MemberError, OpenError, RecoverError, SubmitError};
pub use handle::Consensus;
pub use offload::offload;
pub use options::{DiskDelay, Options};
pub use recover::{Recovered, RecoveryPreview, preview_recovery, recover, recover_on};
pub use status::Status;
pub use store::Applied;
