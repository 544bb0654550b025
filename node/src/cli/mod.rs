//! The command-line interface. Each top-level command has its own module. A subcommand makes one or two API
//! calls and prints the result. The API makes all decisions.
//!
//! Data goes to stdout, and messages go to stderr. The exit code is 0 on success, 1 on failure and 2 if the
//! command line is invalid.

mod api_key;
mod authority;
pub mod client;
mod cluster;
mod completions;
mod configs;
mod connect;
mod declarative;
mod doctor;
mod events;
mod failure;
mod hints;
mod import;
mod link;
mod mirror;
mod node;
pub mod output;
mod protection;
mod recover;
mod relay;
mod secret_key;
mod shared_flags;
mod status;
mod terminal;
#[cfg(test)]
mod tests;
mod verify;

use std::process::ExitCode;

use clap::{Args, CommandFactory, Parser, Subcommand};

use crate::config::{ConfigError, ServerArgs};
use crate::demo::DemoCommand;
use crate::server;
use client::Client;
pub use failure::Failure;
use output::Format;

const EXAMPLE: &str = "Example: mirror topic 'orders' from cluster east to cluster west:\n  lockstep server --data-dir \
     /var/lib/lockstep --bootstrap &\n  lockstep cluster create east --bootstrap-server east-1:9092\n  \
     lockstep cluster create west --bootstrap-server west-1:9092\n  lockstep link create east-west --source \
     east --destination west\n  lockstep mirror create orders --link east-west\n  lockstep mirror describe \
     orders --link east-west\n\nThe flags --url, -o, --cluster, --api-key, --ca-file, --client-cert and --client-key may also \
     come\nbefore the command:\n  lockstep --url http://node-1:7780 -o json status";

const SERVER_EXAMPLE: &str = "Examples:\n  lockstep server --data-dir /var/lib/lockstep --bootstrap   first start of a new fleet\n  \
     lockstep server --data-dir /var/lib/lockstep               later starts\n  lockstep server --config \
     /etc/lockstep.toml                settings from a file";

const DEMO_EXAMPLE: &str = "\
Examples:
  lockstep demo
  lockstep demo --for 2m --port 7800 --records-per-second 10000";

/// Offset-exact, byte-exact cluster linking for Apache Kafka
#[derive(Debug, Parser)]
#[command(name = "lockstep", version, after_help = EXAMPLE)]
pub struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a self-contained demo on this machine that mirrors a topic and verifies every record
    #[command(after_help = DEMO_EXAMPLE)]
    Demo(DemoCommand),
    /// Run a node
    #[command(after_help = SERVER_EXAMPLE)]
    Server(Box<ServerArgs>),
    /// Register and manage Kafka clusters
    Cluster(cluster::ClusterCommand),
    /// Manage links from a source cluster to a destination cluster
    Link(link::LinkCommand),
    /// Manage mirror topics
    Mirror(mirror::MirrorCommand),
    /// Create and update clusters, links and mirrors from a YAML file
    Apply(declarative::ApplyCommand),
    /// Print the clusters, links and mirrors as a file for 'lockstep apply'
    Export(declarative::ExportCommand),
    /// Convert the configuration of another tool into a file for 'lockstep apply'
    Import(import::ImportCommand),
    /// Manage the nodes of the fleet
    Node(node::NodeCommand),
    /// Manage and run relays, which reach a source behind a firewall
    Relay(relay::RelayCommand),
    /// List and rotate the keys that encrypt stored secrets
    SecretKey(secret_key::SecretKeyCommand),
    /// Create, list and delete API keys in a node's API keys file
    ApiKey(api_key::ApiKeyCommand),
    /// Show the status of the fleet, its nodes and its links
    Status(status::StatusCommand),
    /// Find out what is wrong with a link or a cluster, and whether a failover would work
    Doctor(doctor::DoctorCommand),
    /// List recent events with their time, cause and initiator
    Events(events::EventsCommand),
    /// Compare mirror topics with their sources record by record, using an independent Kafka client
    Verify(verify::VerifyCommand),
    /// Print a script that completes commands and flags in a shell
    Completions(completions::CompletionsCommand),
}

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
    output: Format,
    #[command(flatten)]
    credentials: connect::CredentialArgs,
}

impl Remote {
    fn client(&self) -> Client {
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

pub fn run() -> ExitCode {
    let arguments = shared_flags::place(Cli::command(), std::env::args_os());
    let result = match Cli::parse_from(arguments).command {
        Command::Demo(command) => return command.run().unwrap_or_else(Failure::report),
        Command::Server(args) => serve(*args),
        Command::Cluster(command) => command.run(),
        Command::Link(command) => command.run(),
        Command::Mirror(command) => command.run(),
        Command::Apply(command) => command.run(),
        Command::Export(command) => command.run(),
        Command::Import(command) => command.run(),
        Command::Node(command) => command.run(),
        Command::Relay(command) => command.run(),
        Command::SecretKey(command) => command.run(),
        Command::ApiKey(command) => command.run(),
        Command::Status(command) => command.run(),
        Command::Doctor(command) => command.run(),
        Command::Events(command) => command.run(),
        Command::Verify(command) => command.run(),
        Command::Completions(command) => command.run(),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

fn serve(args: ServerArgs) -> Result<(), Failure> {
    let settings = args.settings(|name| std::env::var(name).ok()).map_err(|error| match error {
        ConfigError::Read { .. } => Failure::from(anyhow::Error::new(error)),
        other => Failure::usage(other.to_string()),
    })?;
    server::run(&settings).map_err(Failure::from)
}
