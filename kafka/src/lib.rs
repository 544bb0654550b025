//! Kafka's wire protocol for mirroring: raw record batches in, raw record batches out.
//!
//! - [`connection`]: pipelined requests over any byte stream, a deadline on each.
//! - [`frame`]: response frames in reused buffers, shared as [`bytes::Bytes`].
//! - [`shape`]: the check that every count in a response fits its frame, before it is decoded.
//! - [`client`]: one cluster: brokers, metadata, control requests. [`confirm`]: whether other brokers agree on a
//!   leader or coordinator.
//! - [`batch`]: record-batch headers: read and re-written; records aren't decoded. [`cut`]: what of them is to be
//!   mirrored, and where nothing is.
//! - [`fetch`], [`produce`]: the data plane's two requests.
//! - [`reencode`]: batches that can't be passed on as they are; there records (`records`) are read,
//!   and decompressed (`compression`). [`join`]: small batches that become one. [`filler`]: records that only take
//!   up offsets.
//! - [`acls`]: read whole, created and deleted one by one.
//! - [`creations`]: new topics. [`topics`]: those that are there, and their configs.
//! - [`log_dirs`]: how large logs are.
//! - [`groups`]: consumer groups from outside. [`coordinator`]: whom to ask about one.
//! - [`transactions`]: markers that fence a producer.
//! - [`config`]: Kafka client keys. [`secret`]: values that aren't shown, references to them.
//! - [`dial`]: from an address to a connection: byte stream, TLS (`tls`), SASL (`sasl`).
//!
//! Knows nothing of links, mirrors or Raft.

// Simulation runs this crate: chance and time come through its seams.
#![warn(clippy::disallowed_methods)]

pub mod acls;
pub mod batch;
pub mod client;
mod compression;
pub mod config;
pub mod confirm;
pub mod connection;
pub mod coordinator;
pub mod creations;
pub mod cut;
pub mod dial;
pub mod error;
pub mod fetch;
pub mod filler;
pub mod filler_age;
pub mod frame;
pub mod groups;
pub mod join;
pub mod keyless;
pub mod log_dirs;
pub mod metadata;
pub mod offsets;
mod piece;
pub mod produce;
pub mod producers;
pub mod records;
pub mod reencode;
mod sasl;
pub mod secret;
pub mod shape;
mod tls;
pub mod topics;
pub mod transactions;

pub use client::Client;
pub use config::{ClientConfig, ConfigError};
pub use connection::Connection;
pub use error::{Error, ErrorCode};
pub use metadata::{Metadata, PartitionMetadata, TopicMetadata};
