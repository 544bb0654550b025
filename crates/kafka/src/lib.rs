//! A Kafka wire client for mirroring. It fetches and produces record batches as raw bytes.
//!
//! A module imports only from the modules below it in this list.
//!
//! - `registry` sends HTTP requests to the schema registry of a cluster.
//! - `authorizer` models what a cluster's ACLs allow.
//! - `api` has the typed requests, such as Fetch, Produce and the admin requests.
//! - `client` represents one cluster. It finds leaders and coordinators, and opens and shares connections.
//! - `auth` logs in with SASL, and fetches tokens and cloud credentials.
//! - `net` runs connections over TCP and TLS, pipelines requests and checks responses before they are decoded.
//! - `record` reads, splits, re-encodes and coalesces record batches, and builds filler batches.
//! - `error` has the error type and Kafka's error codes.
//! - `config` parses Kafka client configs and resolves references to secrets.
//! - `keystore` decodes certificates and private keys from PEM, DER, PKCS12 and JKS.
//! - `text` decodes text files, and refuses values that cannot be decoded.
//!
//! This crate does not depend on links, mirror topics or Raft.

// The simulation runs this crate, so randomness and time must come from sources that the simulation controls.
#![warn(clippy::disallowed_methods)]

pub mod api;
pub mod auth;
pub mod authorizer;
pub mod client;
pub mod config;
pub mod error;
mod keystore;
pub mod net;
pub mod record;
pub mod registry;
pub mod text;

pub use auth::login_context::LoginContext;
pub use auth::sasl::{BearerToken, bearer_token};
pub use client::Client;
pub use client::metadata::{Metadata, PartitionMap, PartitionMetadata, TopicMetadata};
pub use client::tls_export::{TlsPem, tls_as_pem};
pub use config::material::decrypt_private_key;
pub use config::{ClientConfig, ConfigError};
pub use error::{Error, ErrorCode};
pub use keystore::provider as crypto_provider;
pub use net::connection::Connection;
