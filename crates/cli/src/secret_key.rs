//! `lockstep secret-key`: lists and rotates the keys that encrypt stored secrets.

use api_model::SecretKeyRow;
use clap::{Args, Subcommand};

use super::failure::Failure;
use super::{Remote, output};

const EXAMPLE: &str = "Examples:\n  lockstep secret-key list\n  lockstep secret-key rotate --yes";

const ROTATE_PROMPT: &str = "All stored secrets will be encrypted with a new key, and every node will delete the \
                             previous key. Running mirrors are not interrupted. Rotate the key?";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLE)]
pub struct SecretKeyCommand {
    #[command(flatten)]
    remote: Remote,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List the keys, the secrets that each encrypts and the nodes that hold it
    #[command(after_help = "Example:\n  lockstep secret-key list")]
    List,
    /// Encrypt all stored secrets with a new key, and delete the previous key
    #[command(after_help = "Example:\n  lockstep secret-key rotate --yes")]
    Rotate {
        /// Skip the confirmation prompt (required without a terminal)
        #[arg(long)]
        yes: bool,
    },
}

impl SecretKeyCommand {
    pub fn run(self) -> Result<(), Failure> {
        let (client, format) = (self.remote.client(), self.remote.output);
        match self.verb {
            Verb::List => {
                let rows = client.secret_keys()?;
                output::warn(&unreadable(&rows));
                output::show(format, &rows.json, || table(&rows))
            }
            Verb::Rotate { yes } => {
                output::confirm(ROTATE_PROMPT, yes)?;
                let row = client.rotate_secret_key()?;
                output::print_message(&format!(
                    "The new key encrypts {} stored secret(s).",
                    row.secrets.len()
                ));
                if !row.not_known_of.is_empty() {
                    output::print_message(&format!(
                        "These nodes did not respond, and keep the previous key until they return: {}.",
                        row.not_known_of.join(", ")
                    ));
                }
                output::show(format, &row.json, || row.key_id.clone())?;
                match row.warnings.first() {
                    None => Ok(()),
                    Some(warning) => Err(Failure::new(warning.clone())
                        .hint("run 'lockstep secret-key list' to see the secrets that remain")),
                }
            }
        }
    }
}

/// Returns a warning for each secret whose key no responding node holds.
fn unreadable(rows: &[SecretKeyRow]) -> Vec<String> {
    let secrets = rows.iter().filter(|row| row.held_by.is_empty()).flat_map(|row| &row.secrets);
    secrets
        .map(|secret| {
            format!("no responding node can decrypt {secret}; start a node that has the key, or set it again")
        })
        .collect()
}

fn table(rows: &[SecretKeyRow]) -> String {
    let names = |names: &[String]| if names.is_empty() { "-".to_owned() } else { names.join(",") };
    let row = |row: &SecretKeyRow| {
        vec![
            row.key_id.clone(),
            row.state.to_string(),
            output::or_dash(row.current_since_ms.map(output::time)),
            row.secrets.len().to_string(),
            names(&row.held_by),
            names(&row.unwrapped_on),
            names(&row.missing_on),
            names(&row.not_known_of),
        ]
    };
    output::table(
        &["KEY", "STATE", "SINCE", "SECRETS", "HELD BY", "NOT WRAPPED ON", "MISSING ON", "NOT RESPONDING"],
        rows.iter().map(row),
    )
}
