//! A node's settings for its connections to other nodes.

use std::path::PathBuf;
use std::sync::Arc;

use catalog::command::NodeDescription;
use catalog::fleet::LEVEL;
use peers::Token;

/// A node's settings for peer connections and for joining a fleet.
#[derive(Clone, Debug)]
pub struct PeeringConfig {
    pub data_dir: PathBuf,
    /// The `host:port` at which other nodes reach this node.
    pub address: Arc<str>,
    /// The addresses in `--join` or `--bootstrap-peers`.
    pub join: Vec<String>,
    /// True if the node creates a fleet when no node in `join` has one.
    pub may_found: bool,
    /// A single-use join token, or a `file:` reference to one. It is read only when the node joins.
    pub token: Option<String>,
    /// The join secret that all nodes share.
    pub shared: Option<Token>,
    pub own: Option<OwnCertificates>,
    /// An error message if the fleet could not reach this node after it joined.
    pub unreachable_error: Option<String>,
}

/// The PEM files of operator-provided certificates, which replace those from the fleet's built-in authority.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnCertificates {
    pub certificate: PathBuf,
    pub key: PathBuf,
    pub authority: PathBuf,
}

impl PeeringConfig {
    pub fn description(&self, name: &str) -> NodeDescription {
        NodeDescription {
            name: name.into(),
            address: Some(self.address.clone()),
            level: LEVEL,
            version: env!("CARGO_PKG_VERSION").into(),
        }
    }
}
