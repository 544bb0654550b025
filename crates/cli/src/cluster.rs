//! `lockstep cluster`: registers and manages the Kafka clusters that links connect.

use api_model::states::CapabilityState;
use api_model::{ClusterRow, CreateCluster, UpdateCluster};
use catalog::relays::RELAY_KEY;
use clap::{Args, Subcommand};
use settings::validate::lookup::Owner;

use super::Remote;
use super::client::ChangeOptions;
use super::configs::{Changes, Input, Target};
use super::failure::Failure;
use super::output::{self, or_dash, print_message};

const EXAMPLE: &str = "\
Example:
  lockstep cluster create east --bootstrap-server east-1:9092,east-2:9092";

const UPDATE_EXAMPLE: &str = "\
Examples:
  lockstep cluster update east --bootstrap-server east-3:9092,east-4:9092
  lockstep cluster update east --config sasl.password=file:/run/secrets/new --delete-config client.id";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLE)]
pub struct ClusterCommand {
    #[command(flatten)]
    remote: Remote,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Register a Kafka cluster under a name
    #[command(after_help = EXAMPLE)]
    Create(Create),
    /// List the registered clusters
    #[command(after_help = "Example:\n  lockstep cluster list -o json")]
    List,
    /// Show a cluster, its client configuration and its capabilities
    #[command(after_help = "Example:\n  lockstep cluster describe east")]
    Describe {
        /// Name of the cluster in Lockstep
        name: String,
    },
    /// Change a cluster's client configuration. Links that use the cluster apply the change immediately
    #[command(after_help = UPDATE_EXAMPLE)]
    Update(Update),
    /// Unregister a cluster that no link uses
    #[command(after_help = "Example:\n  lockstep cluster delete east")]
    Delete {
        /// Name of the cluster in Lockstep
        name: String,
        /// Validate the request without applying it
        #[arg(long)]
        dry_run: bool,
        /// Accepted for scripts. This command asks for no confirmation
        #[arg(long, visible_alias = "force")]
        yes: bool,
    },
}

#[derive(Debug, Args)]
struct Create {
    /// Name of the cluster in Lockstep
    name: String,
    /// Bootstrap servers of the cluster
    #[arg(long, value_name = "HOST:PORT,…")]
    bootstrap_server: Option<String>,
    /// Relay through which the nodes reach the brokers. The cluster can then only be a source
    #[arg(long, value_name = "RELAY")]
    relay: Option<String>,
    /// Kafka client configuration: key=value pairs, a properties file, or - for stdin (repeatable)
    #[arg(long, visible_alias = "config-file", value_name = "K=V,…|FILE")]
    config: Vec<String>,
    /// Expected Kafka cluster id (required with --no-validate)
    #[arg(long, value_name = "ID")]
    cluster_id: Option<String>,
    /// Do not connect to the brokers to validate the configuration
    #[arg(long)]
    no_validate: bool,
    /// Validate the request without applying it
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Args)]
struct Update {
    /// Name of the cluster in Lockstep
    name: String,
    /// New bootstrap servers of the cluster
    #[arg(long, value_name = "HOST:PORT,…")]
    bootstrap_server: Option<String>,
    /// New relay of the cluster. --delete-config connection.relay returns to direct connections
    #[arg(long, value_name = "RELAY")]
    relay: Option<String>,
    #[command(flatten)]
    changes: Changes,
    /// Accept the new Kafka cluster id of a rebuilt source whose links have stopped, so that a failback can fill it
    #[arg(long, conflicts_with = "no_validate")]
    rebuilt: bool,
    /// Do not connect to the brokers to validate the configuration
    #[arg(long)]
    no_validate: bool,
    /// Validate the request without applying it
    #[arg(long)]
    dry_run: bool,
}

/// This many names fit a terminal of 100 columns.
const CAPABILITIES_PER_LINE: usize = 4;

impl ClusterCommand {
    pub fn run(self) -> Result<(), Failure> {
        let Self { remote, verb } = self;
        match verb {
            Verb::Create(create) => create.run(&remote),
            Verb::List => list(&remote),
            Verb::Describe { name } => {
                let row = remote.client().cluster(&name)?;
                output::show(remote.output, &row.json, || describe(&row))
            }
            Verb::Update(update) => update.run(&remote),
            Verb::Delete { name, dry_run, yes: _ } => {
                let row = remote.client().delete_cluster(&name, dry_run)?;
                print_message(&format!(
                    "{} cluster '{name}'.",
                    if dry_run { "Would delete" } else { "Deleted" }
                ));
                output::show(remote.output, &row.json, String::new)
            }
        }
    }
}

impl Create {
    fn run(self, remote: &Remote) -> Result<(), Failure> {
        let mut input = Input::read(&self.config, Target::New(Owner::Cluster))?;
        if let Some(servers) = self.bootstrap_server {
            input.set("bootstrap.servers", servers);
        }
        if let Some(relay) = self.relay {
            input.set(RELAY_KEY, relay);
        }
        let body = CreateCluster { name: self.name, configs: input.entries()?, cluster_id: self.cluster_id };
        let options = ChangeOptions { dry_run: self.dry_run, no_validate: self.no_validate };
        let row = remote
            .client()
            .create_cluster(&body, options)
            .map_err(|failure| input.explain(with_cluster_hint(failure)))?;
        input.warn(&row.warnings);
        let action = if self.dry_run { "Would register" } else { "Registered" };
        print_message(&format!("{action} cluster '{}' (Kafka cluster id {}).", row.name, row.cluster_id));
        output::show(remote.output, &row.json, String::new)
    }
}

impl Update {
    fn run(self, remote: &Remote) -> Result<(), Failure> {
        let mut input = self.changes.read(Owner::Cluster)?;
        if let Some(servers) = self.bootstrap_server {
            input.set("bootstrap.servers", servers);
        }
        if let Some(relay) = self.relay {
            input.set(RELAY_KEY, relay);
        }
        let configs =
            if self.rebuilt { self.changes.all(&input)? } else { self.changes.to_request(&input)? };
        let body = UpdateCluster { configs, rebuilt: self.rebuilt };
        let options = ChangeOptions { dry_run: self.dry_run, no_validate: self.no_validate };
        let row = remote
            .client()
            .update_cluster(&self.name, &body, options)
            .map_err(|failure| input.explain(with_cluster_hint(failure)))?;
        input.warn(&row.warnings);
        print_message(&format!(
            "{} cluster '{}'.",
            if self.dry_run { "Would update" } else { "Updated" },
            row.name
        ));
        output::show(remote.output, &row.json, String::new)
    }
}

fn list(remote: &Remote) -> Result<(), Failure> {
    let rows = remote.client().clusters()?;
    output::show(remote.output, &rows.json, || {
        let bootstrap = |row: &ClusterRow| {
            let entry = row.configs.iter().find(|entry| entry.name == "bootstrap.servers");
            or_dash(entry.map(|entry| &entry.value))
        };
        let cells = rows
            .iter()
            .map(|r| vec![r.name.clone(), r.cluster_id.clone(), r.state.to_string(), bootstrap(r)]);
        output::table(&["NAME", "CLUSTER ID", "STATE", "BOOTSTRAP SERVERS"], cells)
    })
}

fn describe(row: &ClusterRow) -> String {
    let mut fields = vec![
        ("Name", row.name.clone()),
        ("Cluster id", row.cluster_id.clone()),
        ("State", row.state.to_string()),
    ];
    fields.extend(row.state_message.clone().map(|message| ("Reason", message)));
    let configs = row.configs.iter().map(|entry| ("Config", format!("{}={}", entry.name, entry.value)));
    fields.extend(configs);
    fields.extend(capabilities(row));
    output::fields(&fields)
}

fn capabilities(row: &ClusterRow) -> Vec<(&'static str, String)> {
    let trial = match (row.trial_time_ms, row.looks_like_apache_kafka) {
        (_, None) => return vec![("Capabilities", "unknown".to_owned())],
        (Some(time_ms), _) => output::time(time_ms),
        (None, Some(true)) => "none; the cluster looks like Apache Kafka".to_owned(),
        (None, Some(false)) => "none yet; the cluster does not look like Apache Kafka".to_owned(),
    };
    let mut fields = vec![("Last trial", trial)];
    for (label, state) in [("Confirmed", CapabilityState::Confirmed), ("Offered", CapabilityState::Offered)] {
        let names: Vec<&str> =
            row.capabilities.iter().filter(|one| one.state == state).map(|one| &*one.name).collect();
        fields.extend(names.chunks(CAPABILITIES_PER_LINE).map(|names| (label, names.join(", "))));
    }
    let missing =
        row.capabilities.iter().filter_map(|one| Some(format!("{}: {}", one.name, one.detail.as_ref()?)));
    fields.extend(missing.map(|line| ("Missing", line)));
    fields
}

/// Replaces the usual advice to choose another name, which does not help if the brokers are already registered.
fn with_cluster_hint(failure: Failure) -> Failure {
    match failure.error_code {
        Some(api_model::error::EXISTS) => {
            failure.hint("run 'lockstep cluster list' to see the registered clusters")
        }
        _ => failure,
    }
}
