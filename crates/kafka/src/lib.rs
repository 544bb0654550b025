//! A Kafka wire client for mirroring. It fetches and produces record batches as raw bytes.
//!
//! - `client` represents one cluster. It tracks the brokers, polls metadata and shares control connections.
//! - `api` has the typed requests, such as Fetch, Produce and the admin requests.
//! - `record` reads, splits, re-encodes and coalesces record batches, and builds filler batches.
//! - `net` opens connections with TLS and SASL, pipelines requests and checks responses before they are
//!   decoded.
//! - `config` parses Kafka client configs and resolves references to secrets.
//! - `error` has the error type and Kafka's error codes.
//!
//! This crate does not depend on links, mirror topics or Raft.

// The simulation runs this crate, so randomness and time must come from sources that the simulation controls.
#![warn(clippy::disallowed_methods)]

pub mod api;
pub mod client;
pub mod config;
pub mod error;
pub mod net;
pub mod record;

pub use api::metadata::{Metadata, PartitionMetadata, TopicMetadata};
pub use client::Client;
pub use config::{ClientConfig, ConfigError};
pub use error::{Error, ErrorCode};
pub use net::connection::Connection;
pub use net::login_context::LoginContext;
pub use net::sasl::{BearerToken, bearer_token};
pub use net::tls::{TlsPem, decrypt_private_key, tls_as_pem};
