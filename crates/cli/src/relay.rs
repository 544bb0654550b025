//! `lockstep relay`: manages and runs the relays that reach a source behind a firewall.

use api_model::{CreateRelay, CreatedRelay, RelayRow};
use clap::{Args, Subcommand};

use super::Remote;
use super::failure::Failure;
use super::output::{self, print_message};

const EXAMPLE: &str = "\
Example:
  lockstep relay create dc1 > relay.token
  lockstep relay run --connect node-1:7783 --token file:relay.token --allow kafka-1:9092   beside the source
  lockstep cluster create east --bootstrap-server kafka-1:9092 --relay dc1";

const RUN_EXAMPLE: &str = "\
Examples:
  lockstep relay run --connect node-1:7783,node-2:7783 --token file:relay.token --allow kafka-1:9092,kafka-2:9092
  lockstep relay run --connect node-1:7783 --token env:TOKEN --allow 10.1.0.0/24:9092-9094 --proxy http://proxy:3128";

// `R` holds the flags of `run`. The binary implements that command, because it is a server.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLE)]
pub struct RelayCommand<R: Args> {
    #[command(flatten)]
    remote: Remote,
    #[command(subcommand)]
    verb: Verb<R>,
}

#[derive(Debug, Subcommand)]
enum Verb<R: Args> {
    /// Create a relay and print its token
    #[command(after_help = "Example:\n  lockstep relay create dc1 > relay.token")]
    Create {
        /// Name of the relay
        name: String,
    },
    /// List the relays, their processes and the nodes that they have not reached
    #[command(after_help = "Example:\n  lockstep relay list")]
    List,
    /// Delete a relay, which revokes its token and closes its connections
    #[command(after_help = "Example:\n  lockstep relay delete dc1 --yes")]
    Delete {
        /// Name of the relay
        name: String,
        /// Skip the confirmation prompt (required without a terminal)
        #[arg(long)]
        yes: bool,
    },
    /// Run a relay process beside a source. It dials out to the nodes and opens no port
    #[command(after_help = RUN_EXAMPLE)]
    Run(R),
}

impl<R: Args> RelayCommand<R> {
    pub fn run(self, run_relay: impl FnOnce(R) -> Result<(), Failure>) -> Result<(), Failure> {
        let Self { remote, verb } = self;
        match verb {
            Verb::Create { name } => create(&remote, name),
            Verb::List => {
                let rows = remote.client().relays()?;
                output::show(remote.output, &rows.json, || table(&rows))
            }
            Verb::Delete { name, yes } => delete(&remote, &name, yes),
            Verb::Run(args) => run_relay(args),
        }
    }
}

fn create(remote: &Remote, name: String) -> Result<(), Failure> {
    let response = remote.client().create_relay(&CreateRelay { name })?;
    let CreatedRelay { name, token, addresses, warnings } = response.body;
    output::warn(&warnings);
    let connect = if addresses.is_empty() { "NODE:PORT".to_owned() } else { addresses.join(",") };
    print_message(&format!(
        "Created relay '{name}'. Its token is shown only once. Store it in a file beside the source, and run there:\n  \
         lockstep relay run --connect {connect} --token file:relay.token --allow BROKER:PORT,…"
    ));
    output::show(remote.output, &response.json, || token)
}

fn delete(remote: &Remote, name: &str, yes: bool) -> Result<(), Failure> {
    let client = remote.client();
    let rows = client.relays()?;
    // The node reports a relay that does not exist.
    if let Some(row) = rows.iter().find(|row| row.name == name && row.created_ms.is_some()) {
        let effect = match row.links.is_empty() {
            true => "No link uses it.".to_owned(),
            false => format!("These links will lose their source: {}.", row.links.join(", ")),
        };
        output::confirm(
            &format!("The token of relay '{name}' will stop working. {effect} Delete the relay?"),
            yes,
        )?;
    }
    let row = client.delete_relay(name)?;
    print_message(&format!("Deleted relay '{}'.", row.name));
    if !row.links.is_empty() {
        let links = row.links.join(", ");
        output::warn(&[format!(
            "these links cannot reach their source until a new relay '{name}' runs: {links}"
        )]);
    }
    output::show(remote.output, &row.json, String::new)
}

pub(super) fn table(rows: &[RelayRow]) -> String {
    let list = |names: Vec<&str>| if names.is_empty() { "-".to_owned() } else { names.join(",") };
    let cells = |row: &RelayRow| {
        vec![
            row.name.clone(),
            row.state.name().to_owned(),
            list(row.clusters.iter().map(String::as_str).collect()),
            list(row.processes.iter().map(|process| &*process.host).collect()),
            row.processes.iter().map(|process| process.connections).sum::<u64>().to_string(),
            list(row.missing_on.iter().chain(&row.not_listening).map(String::as_str).collect()),
        ]
    };
    output::table(
        &["RELAY", "STATE", "CLUSTERS", "PROCESSES", "CONNECTIONS", "NOT CONNECTED TO"],
        rows.iter().map(cells),
    )
}
