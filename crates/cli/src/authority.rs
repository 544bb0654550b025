//! `lockstep node authority`: manages the certificate authorities (CAs) that sign the nodes' peer
//! certificates.

use std::time::{Duration, Instant};

use api_model::AuthorityRow;
use clap::Subcommand;

use super::client::Client;
use super::failure::Failure;
use super::output::{self, Format, or_unknown};
use super::terminal::progress::{ProgressBar, Share};

/// The interval between polls while nodes renew their certificates.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub const EXAMPLE: &str = "Examples:\n  lockstep node authority list\n  lockstep node authority rotate --wait    create a CA and \
     wait for all nodes to use it\n  lockstep node authority remove ID        then stop trusting the old CA";

const REMOVE_EXAMPLE: &str = "\
Example:
  lockstep node authority remove 3f5c0d0f8e2b7c1d9a6e4b3a2c1d0e9f8a7b6c5d4e3f2a1b0c9d8e7f6a5b4c3d";

#[derive(Debug, Subcommand)]
pub enum AuthorityVerb {
    /// List the trusted certificate authorities and the nodes that use each
    #[command(after_help = "Example:\n  lockstep node authority list")]
    List,
    /// Create a new certificate authority. The previous authority stays trusted until you remove it
    #[command(
        after_help = "Examples:\n  lockstep node authority rotate\n  lockstep node authority rotate --wait=60s --yes"
    )]
    Rotate {
        /// Wait until every node has a certificate from the new authority (60s if no time is given)
        #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "60s", value_name = "TIME")]
        wait: Option<humantime::Duration>,
        /// Skip the confirmation prompt (required without a terminal)
        #[arg(long)]
        yes: bool,
    },
    /// Stop trusting a certificate authority that no node uses
    #[command(after_help = REMOVE_EXAMPLE)]
    Remove {
        /// Authority id, as shown by 'lockstep node authority list'
        id: String,
        /// Skip the confirmation prompt (required without a terminal)
        #[arg(long)]
        yes: bool,
    },
}

impl AuthorityVerb {
    pub(super) fn run(self, client: &Client, format: Format) -> Result<(), Failure> {
        match self {
            Self::List => {
                let rows = client.authorities()?;
                output::show(format, &rows.json, || table(&rows))
            }
            Self::Rotate { wait, yes } => {
                output::confirm(ROTATE_PROMPT, yes)?;
                let created = client.create_authority()?;
                output::print_message(
                    "Created a new certificate authority. Nodes renew their certificates as soon as all \
                     nodes trust it.",
                );
                output::show(format, &created.json, || created.authority_id.clone())?;
                if let Some(wait) = wait {
                    wait_for_renewal(client, &created.authority_id, *wait)?;
                    output::print_message(
                        "Every node has a certificate from the new authority. You can now remove the old \
                         authority.",
                    );
                }
                Ok(())
            }
            Self::Remove { id, yes } => {
                output::confirm(&remove_prompt(&id), yes)?;
                let removed = client.remove_authority(&id)?;
                output::print_message(&format!("Removed certificate authority {id}."));
                output::show(format, &removed.json, String::new)
            }
        }
    }
}

const ROTATE_PROMPT: &str = "The new authority will sign all node certificates. The previous authority stays trusted until you \
     remove it. You cannot undo a rotation, but you can rotate again. Create a new certificate authority?";

fn remove_prompt(id: &str) -> String {
    format!(
        "Nodes will stop trusting the authority and will reconnect to each other. The removal is rejected \
         if a node still uses the authority or does not respond. Permanently remove certificate authority \
         {id}?"
    )
}

/// Waits until every node is known to have a certificate from the authority `id`.
fn wait_for_renewal(client: &Client, id: &str, limit: Duration) -> Result<(), Failure> {
    let deadline = Instant::now() + limit;
    let mut bar = ProgressBar::start();
    loop {
        let rows = client.authorities()?;
        let pending = nodes_not_renewed(&rows, id);
        if pending.is_empty() {
            return Ok(());
        }
        if Instant::now() >= deadline {
            let message = format!(
                "timed out waiting for these nodes to get a certificate from the new authority: {}",
                pending.join(", ")
            );
            return Err(Failure::new(message).hint(
                "the nodes keep retrying, but one unresponsive node blocks renewal for all of them. Run \
                 'lockstep node list' to find it. If it is permanently lost, run 'lockstep node remove NAME \
                 --lost'",
            ));
        }
        let done = rows.iter().find(|row| row.authority_id == id).map_or(0, |row| row.held_by.len() as i64);
        let share = Share { done, total: done + pending.len() as i64 };
        bar.show(Some(share), &format!("waiting for a new certificate on {}", pending.join(", ")));
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Returns the nodes that have a certificate from an authority other than `id`, and the nodes that did not
/// respond.
pub(super) fn nodes_not_renewed(rows: &[AuthorityRow], id: &str) -> Vec<String> {
    let others = rows.iter().filter(|row| row.authority_id != id).flat_map(|row| row.held_by.clone());
    // Every row lists the same unresponsive nodes.
    let unknown = rows.iter().take(1).flat_map(|row| &row.not_known_of);
    others.chain(unknown.map(|name| format!("{name} (not responding)"))).collect()
}

pub(super) fn table(rows: &[AuthorityRow]) -> String {
    let row = |row: &AuthorityRow| {
        vec![
            row.authority_id.clone(),
            if row.signs { "yes" } else { "no" }.to_owned(),
            or_unknown(row.not_before.as_ref()),
            or_unknown(row.not_after.as_ref()),
            names(&row.held_by),
            names(&row.not_known_of),
        ]
    };
    output::table(
        &["AUTHORITY", "SIGNING", "VALID FROM", "VALID UNTIL", "USED BY", "NOT RESPONDING"],
        rows.iter().map(row),
    )
}

fn names(names: &[String]) -> String {
    if names.is_empty() { "-".to_owned() } else { names.join(",") }
}
