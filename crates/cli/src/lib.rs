//! The commands that call the API of a node. The `lockstep` binary combines them with the commands that need the
//! server.
//!
//! Each top-level command has its own module. A subcommand makes one or two API calls and prints the result. The API
//! makes all decisions, except that `replay` compares its local files by the node's rules.
//!
//! Data goes to stdout, and messages go to stderr. The exit code is 0 on success, 1 on failure and 2 if the
//! command line is invalid.

// The documentation of a public module may link to its private parts.
#![allow(rustdoc::private_intra_doc_links)]

mod authority;
pub mod client;
pub mod cluster;
pub mod configs;
mod connect;
pub mod declarative;
pub mod doctor;
pub mod events;
mod failure;
mod hints;
pub mod import;
mod kubernetes;
pub mod link;
pub mod mirror;
pub mod node;
pub mod output;
mod poll;
mod protection;
mod record_export;
pub mod relay;
pub mod replay;
pub mod secret_key;
pub mod status;
pub mod terminal;
#[cfg(test)]
mod tests;
mod times;
mod wait_flag;

use clap::Args;

use client::Client;
pub use failure::Failure;
use output::Format;

/// Flags that select the node, the credentials and the output format.
#[derive(Clone, Debug, Args)]
pub struct Remote {
    /// API addresses of the nodes. The first reachable node is used
    #[arg(
        long,
        env = "LOCKSTEP_URL",
        value_name = "URL,…",
        value_delimiter = ',',
        default_value = client::URL_DEFAULT,
        // A URL may contain a key.
        hide_env_values = true,
        global = true
    )]
    url: Vec<String>,
    /// Output format
    #[arg(
        short,
        long,
        value_enum,
        ignore_case = true,
        default_value_t,
        value_name = "FORMAT",
        global = true
    )]
    pub output: Format,
    #[command(flatten)]
    credentials: connect::CredentialArgs,
}

impl Remote {
    pub fn client(&self) -> Client {
        Client::with_credentials(&self.url, &self.credentials)
    }
}

impl Scope {
    /// Returns the selected cluster. An empty `LOCKSTEP_CLUSTER` counts as unset.
    fn cluster(&self) -> Option<&str> {
        self.cluster.as_deref().filter(|cluster| !cluster.is_empty())
    }
}

/// The flag that selects a link's destination cluster.
#[derive(Clone, Debug, Args)]
pub struct Scope {
    /// Destination cluster of the link (needed only if the link name is ambiguous)
    #[arg(long, env = "LOCKSTEP_CLUSTER", value_name = "CLUSTER")]
    cluster: Option<String>,
}
