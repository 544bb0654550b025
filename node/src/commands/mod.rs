//! The command line of the binary. It combines the commands of the crate `cli` with those that run a server or work
//! on a node's files.

#[cfg(test)]
mod advice;
mod api_key;
mod check;
mod completions;
mod explain;
mod man_pages;
mod recover;
mod run_relay;
mod shared_flags;
mod spelling;
#[cfg(test)]
mod tests;
mod verify;

use std::process::ExitCode;

use clap::{ArgMatches, CommandFactory, Parser, Subcommand};
use cli::Failure;
use server::config::{ConfigError, ServerArgs};

use crate::demo::DemoCommand;

const EXAMPLE: &str = "\
Example: mirror all topics, committed offsets and ACLs from cluster east to cluster west:
  lockstep server --data-dir /var/lib/lockstep --bootstrap &
  lockstep cluster create east --bootstrap-server east-1:9092
  lockstep cluster create west --bootstrap-server west-1:9092
  lockstep link create east-west --source east --destination west --all
  lockstep status

The flags --url, -o, --cluster, --api-key, --ca-file, --client-cert and --client-key may also come
before the command:
  lockstep --url http://node-1:7780 -o json status";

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
    /// Check two clusters without a node: logins, missing grants, and what a link would mirror
    Check(check::CheckCommand),
    /// Show the status of the fleet, its nodes and its links
    Status(cli::status::StatusCommand),
    /// Link two clusters, fail over, and come back
    Link(cli::link::LinkCommand),
    /// Show and manage single mirror topics
    Mirror(cli::mirror::MirrorCommand),
    /// Find out what is wrong with a link or a cluster, and whether a failover would work
    Doctor(cli::doctor::DoctorCommand),
    /// Create and update clusters, links and mirrors from a YAML file
    Apply(cli::declarative::ApplyCommand),
    /// List recent events with their time, cause and initiator
    Events(cli::events::EventsCommand),
    /// Explain a risk, error, state, alert or config key, without a node
    Explain(explain::ExplainCommand),
    /// Run a self-contained demo on this machine that mirrors a topic and verifies every record
    #[command(after_help = DEMO_EXAMPLE)]
    Demo(DemoCommand),
    /// Run a node
    #[command(after_help = SERVER_EXAMPLE)]
    Server(Box<ServerArgs>),
    /// Register and manage Kafka clusters
    Cluster(cli::cluster::ClusterCommand),
    /// Manage the nodes of the fleet
    Node(cli::node::NodeCommand<recover::RecoverArgs>),
    /// Compare mirror topics with their sources record by record, using an independent Kafka client
    Verify(verify::VerifyCommand),
    /// Print the clusters, links and mirrors as a file for 'lockstep apply'
    Export(cli::declarative::ExportCommand),
    /// Append the records that a failback or 'mirror export' has saved to their topics, once
    Replay(cli::replay::ReplayCommand),
    /// Convert the configuration of another tool into a file for 'lockstep apply'
    Import(cli::import::ImportCommand),
    /// Manage and run relays, which reach a source behind a firewall
    Relay(cli::relay::RelayCommand<run_relay::Run>),
    /// List and rotate the keys that encrypt stored secrets
    SecretKey(cli::secret_key::SecretKeyCommand),
    /// Create, list and delete API keys in a node's API keys file
    ApiKey(api_key::ApiKeyCommand),
    /// Print a script that completes commands and flags in a shell
    Completions(completions::CompletionsCommand),
    /// Write a man page for each command into a folder
    ManPages(man_pages::ManPagesCommand),
}

pub fn run() -> ExitCode {
    let arguments = shared_flags::place(Cli::command(), std::env::args_os());
    if let Some(advice) = spelling::with_noun(&Cli::command(), &arguments) {
        return Failure::usage(advice).report();
    }
    let arguments = spelling::attach_time(Cli::command(), arguments);
    if let Some((_, joined)) = spelling::detached_time(&arguments) {
        cli::output::warn(&[format!(
            "a time after a space counts as a name here. To set a time, write {joined}"
        )]);
    }
    let matches = Cli::command().get_matches_from(&arguments);
    let result = match Cli::parse_from(arguments).command {
        Command::Demo(command) => return command.run().unwrap_or_else(Failure::report),
        Command::Check(command) => command.run(),
        Command::Server(args) => serve(*args),
        Command::Cluster(command) => command.run(),
        Command::Link(command) => command.run(),
        Command::Mirror(command) => command.run(),
        Command::Apply(command) => command.run(),
        Command::Export(command) => command.run(),
        Command::Replay(command) => command.run(),
        Command::Import(command) => command.run(),
        Command::Node(command) => command.run(recover::RecoverArgs::run),
        Command::Relay(command) => command.run(run_relay::Run::run),
        Command::SecretKey(command) => command.run(),
        Command::ApiKey(command) => command.run(),
        Command::Status(command) => command.run(),
        Command::Doctor(command) => command.run(),
        Command::Explain(command) => command.run(),
        Command::Events(command) => command.run(),
        Command::Verify(command) => command.run(),
        Command::Completions(command) => command.run(),
        Command::ManPages(command) => command.run(),
    };
    if is_dry_run(&matches) {
        cli::output::print_message("This was a dry run. Nothing has changed.");
    }
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

fn is_dry_run(matches: &ArgMatches) -> bool {
    matches!(matches.try_get_one::<bool>("dry_run"), Ok(Some(true)))
        || matches.subcommand().is_some_and(|(_, inner)| is_dry_run(inner))
}

fn serve(args: ServerArgs) -> Result<(), Failure> {
    let settings = args.settings(|name| std::env::var(name).ok()).map_err(|error| match error {
        ConfigError::Read { .. } => Failure::from(anyhow::Error::new(error)),
        other => Failure::usage(other.to_string()),
    })?;
    server::node::run(&settings).map_err(Failure::from)
}
