//! `lockstep node`: manages the nodes of the fleet.

use std::time::{Duration, Instant};

use api_model::states::{NodeState, RaftRole};
use api_model::{CreateJoinToken, LostMajority, NodeRow};
use clap::{Args, Subcommand};

use super::Remote;
use super::authority::{self, AuthorityVerb};
use super::client::{Client, Received};
use super::failure::Failure;
use super::output::{self, or_dash};
use super::terminal::progress::{ProgressBar, Share};

/// The interval between polls of a draining node.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

const EXAMPLE: &str = "\
Examples:
  lockstep node list
  lockstep node token
  lockstep node drain node-2 --wait";

const RECOVER_EXAMPLE: &str = "Example: stop a surviving node, then run on its machine:\n  lockstep node recover --data-dir \
     /var/lib/lockstep\n  lockstep server --data-dir /var/lib/lockstep";

// `R` holds the flags of `recover`. The binary implements that command, because it opens the Raft store.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLE)]
pub struct NodeCommand<R: Args> {
    #[command(subcommand)]
    verb: Verb<R>,
    #[command(flatten)]
    remote: Remote,
}

#[derive(Debug, Subcommand)]
enum Verb<R: Args> {
    /// List the nodes of the fleet and their state
    #[command(after_help = "Example:\n  lockstep node list")]
    List,
    /// Show one node
    #[command(after_help = "Example:\n  lockstep node describe node-2")]
    Describe {
        /// Name of the node
        name: String,
    },
    /// Move a node's partitions to other nodes and stop assigning partitions to it
    #[command(after_help = "Example:\n  lockstep node drain node-2 --wait=60s")]
    Drain {
        /// Name of the node
        name: String,
        /// Cancel the drain, so that the node is assigned partitions again
        #[arg(long)]
        undo: bool,
        /// Wait until the node owns no partitions (60s if no time is given)
        #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "60s", value_name = "TIME", conflicts_with = "undo")]
        wait: Option<humantime::Duration>,
    },
    /// Permanently remove a node from the fleet
    #[command(
        after_help = "Examples:\n  lockstep node remove node-2           remove a drained node\n  lockstep node \
             remove node-2 --lost    remove a node that is permanently lost"
    )]
    Remove {
        /// Name of the node
        name: String,
        /// Remove a permanently lost node. Other nodes take over its partitions as after a crash
        #[arg(long)]
        lost: bool,
        /// Skip the confirmation prompt (required without a terminal)
        #[arg(long)]
        yes: bool,
    },
    /// Manage the certificate authorities that sign the nodes' peer certificates
    #[command(after_help = authority::EXAMPLE)]
    Authority {
        #[command(subcommand)]
        verb: AuthorityVerb,
    },
    /// Make the local node the only member of its fleet, after a majority of nodes is permanently lost
    #[command(after_help = RECOVER_EXAMPLE)]
    Recover(R),
    /// Create a single-use token that lets a new node join the fleet
    #[command(
        after_help = "Example:\n  lockstep node token > token\n  lockstep server --data-dir DIR --join node-1:7781 \
             --join-token file:token \\\n    --peer-listen 0.0.0.0:7781 --advertise HOST:7781"
    )]
    Token {
        /// How long the token is valid
        #[arg(long, default_value = "1h", value_name = "TIME")]
        expires_in: humantime::Duration,
    },
}

impl<R: Args> NodeCommand<R> {
    pub fn run(self, recover: impl FnOnce(R) -> Result<(), Failure>) -> Result<(), Failure> {
        let client = self.remote.client();
        let format = self.remote.output;
        match self.verb {
            Verb::Recover(args) => recover(args),
            Verb::Authority { verb } => verb.run(&client, format),
            Verb::List => {
                let rows = client.nodes()?;
                output::show(format, &rows.json, || table(&rows))
            }
            Verb::Describe { name } => {
                let row = client.node(&name)?;
                output::show(format, &row.json, || description(&row))
            }
            Verb::Drain { name, undo, wait } => {
                let mut found = if undo { client.undrain_node(&name)? } else { client.drain_node(&name)? };
                if let Some(wait) = wait {
                    found = wait_until_empty(&client, &name, found, *wait)?;
                }
                output::print_message(&drain_message(&found, undo));
                output::show(format, &found.json, String::new)
            }
            Verb::Remove { name, lost, yes } => {
                let row = client.node(&name)?;
                output::confirm(&remove_prompt(&row, lost), yes)?;
                let removed = client.remove_node(&name, lost)?;
                output::print_message(&format!(
                    "Removed node {name} from the fleet. You can delete its data directory."
                ));
                output::show(format, &removed.json, String::new)
            }
            Verb::Token { expires_in } => {
                let body = CreateJoinToken { expires_in_seconds: Some(expires_in.as_secs()) };
                let token = client.create_join_token(&body)?;
                output::print_message(&format!(
                    "The token admits one node and expires at {}. Pass any of these addresses to --join: {}",
                    token.expires_at,
                    token.addresses.join(", ")
                ));
                output::show(format, &token.json, || token.token.clone())
            }
        }
    }
}

/// Returns the node's resource once the node owns no partition.
fn wait_until_empty(
    client: &Client,
    name: &str,
    mut node: Received<NodeRow>,
    limit: Duration,
) -> Result<Received<NodeRow>, Failure> {
    let deadline = Instant::now() + limit;
    let (mut bar, mut total) = (ProgressBar::start(), 0);
    loop {
        let owned = node.assignments;
        if owned == 0 {
            return Ok(node);
        }
        if Instant::now() >= deadline {
            let message = format!("timed out: node {name} still owns {owned} mirror partitions");
            return Err(Failure::new(message).hint(
                "the drain continues in the background. Run 'lockstep node list' to follow its progress",
            ));
        }
        total = total.max(owned as i64);
        let share = Share { done: total - owned as i64, total };
        bar.show(Some(share), &format!("node {name} still owns {owned} mirror partitions"));
        std::thread::sleep(POLL_INTERVAL);
        node = client.node(name)?;
    }
}

fn drain_message(row: &NodeRow, undone: bool) -> String {
    match (undone, row.assignments) {
        (true, _) => format!("Node {} can be assigned mirror partitions again.", row.name),
        (false, 0) => format!("Node {} is drained and owns no mirror partitions.", row.name),
        (false, owned) => {
            format!("Node {} is draining and is handing over {owned} mirror partition(s).", row.name)
        }
    }
}

fn remove_prompt(row: &NodeRow, lost: bool) -> String {
    let lost = if lost { " as lost" } else { "" };
    format!(
        "Node {} ({}) is {} and owns {} mirror partition(s). After removal it can only rejoin as a new \
         node, with an empty data directory. Permanently remove it{lost}?",
        row.name, row.node_id, row.state, row.assignments
    )
}

/// A node names the last leader that it knew, even if that leader is silent or has no majority.
pub(crate) fn is_leader_gone(nodes: &[NodeRow]) -> bool {
    LostMajority::of(nodes).is_some() || is_leader_silent(nodes)
}

pub(crate) fn is_leader_silent(nodes: &[NodeRow]) -> bool {
    nodes.iter().any(|node| node.raft_role == RaftRole::Leader && node.state == NodeState::Silent)
}

pub(crate) fn role(node: &NodeRow, is_leader_gone: bool) -> String {
    match &node.raft_role {
        RaftRole::Leader if is_leader_gone => RaftRole::Voter.to_string(),
        role => role.to_string(),
    }
}

/// Returns the reason why the starting nodes wait, if the fleet knows one. All of them have the same reason.
pub(crate) fn starting_notice(nodes: &[NodeRow]) -> Option<String> {
    let mut starting = nodes.iter().filter(|node| node.state == NodeState::Starting);
    let reason = starting.find_map(|node| node.state_message.as_ref())?;
    Some(format!("The upgrade is not complete: {}.", api_model::text::printable(reason)))
}

fn table(rows: &[NodeRow]) -> String {
    let is_leader_gone = is_leader_gone(rows);
    let row = |node: &NodeRow| {
        let partitions = match (node.leaving, node.coming) {
            (0, 0) => node.assignments.to_string(),
            (leaving, coming) => format!("{} (-{leaving} +{coming})", node.assignments),
        };
        vec![
            node.name.clone(),
            node.node_id.clone(),
            node.state.to_string(),
            node.duty.to_string(),
            role(node, is_leader_gone),
            partitions,
            node.version.clone(),
            or_dash(node.address.as_ref()),
        ]
    };
    let table = output::table(
        &["NODE", "ID", "STATE", "DUTY", "RAFT", "MIRROR PARTITIONS", "VERSION", "ADDRESS"],
        rows.iter().map(row),
    );
    match starting_notice(rows) {
        Some(notice) => format!("{table}\n\n{notice}"),
        None => table,
    }
}

fn description(node: &NodeRow) -> String {
    let state = match (&node.state_message, &node.slow_message) {
        (Some(message), _) => format!("{}: {message}", node.state),
        (None, Some(message)) => format!("{}, but slow: {message}", node.state),
        (None, None) => node.state.to_string(),
    };
    output::fields(&[
        ("Name", node.name.clone()),
        ("Id", node.node_id.clone()),
        ("State", state),
        ("Duty", node.duty.to_string()),
        ("Raft", node.raft_role.to_string()),
        ("Peer address", or_dash(node.address.as_ref())),
        ("Version", node.version.clone()),
        ("Starts", node.starts.to_string()),
        ("Mirror partitions", node.assignments.to_string()),
        ("Partitions moving out", node.leaving.to_string()),
        ("Partitions moving in", node.coming.to_string()),
    ])
}
