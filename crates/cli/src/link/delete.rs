//! `lockstep link delete`. With `--failover-mirrors`, the command first fails over the link's mirror topics.
//! A failover cannot be undone, so the command shows what each topic would lose and asks for confirmation.

use std::time::Duration;

use api_model::states::MirrorStatus;
use api_model::{LinkRow, MirrorRow};
use clap::Args;

use super::{Client, Failure, Remote, Scope, find, output, print_message};
use crate::client::{LinkDeletion, LinkName};
use crate::mirror::stop;

/// The time to wait for the failovers. A failover takes seconds if the destination is reachable.
const STOP_LIMIT: Duration = Duration::from_secs(5 * 60);

#[derive(Debug, Args)]
pub struct Delete {
    /// Name of the link
    name: String,
    #[command(flatten)]
    scope: Scope,
    /// First fail over the link's mirror topics without catching up. Mirrors that are not set up yet are
    /// removed
    #[arg(long)]
    failover_mirrors: bool,
    /// First remove the link's mirrors without stopping them, because the destination was rebuilt or is permanently
    /// lost
    #[arg(long, conflicts_with = "failover_mirrors")]
    abandon_mirrors: bool,
    /// Skip the confirmation prompt (required without a terminal)
    #[arg(long, visible_alias = "force")]
    yes: bool,
    /// Validate the request and show what would happen to the mirror topics, without applying it
    #[arg(long)]
    dry_run: bool,
}

impl Delete {
    pub fn run(self, remote: &Remote, client: &Client) -> Result<(), Failure> {
        let Self { name, scope, failover_mirrors, abandon_mirrors, yes, dry_run } = self;
        let link = find(client, &name, &scope)?;
        if abandon_mirrors {
            return abandon(remote, client, &link, yes, dry_run);
        }
        let deletion =
            if failover_mirrors { LinkDeletion::FailOverMirrors } else { LinkDeletion::RequireStopped };
        if failover_mirrors && !dry_run {
            // The node refuses if the failovers could never finish.
            warn_of_schemas(&client.delete_link(&link, deletion, true)?.body);
        }
        let rows: Vec<MirrorRow> = match failover_mirrors {
            true => client.mirrors(&link, None)?.body,
            false => vec![],
        };
        let not_stopped: Vec<&MirrorRow> =
            rows.iter().filter(|row| row.mirror_status != MirrorStatus::Stopped).collect();
        if !not_stopped.is_empty() {
            crate::protection::print(&client.link(&link)?.protection);
        }
        if dry_run {
            let found = client.delete_link(&link, deletion, true)?;
            warn_of_schemas(&found);
            not_stopped.iter().for_each(|row| {
                print_message(&format!("Would {}.", planned_action(row, stop::FAIL_OVER.in_dry_run())))
            });
            print_message(&format!("Would delete link '{name}'."));
            return output::show(remote.output, &found.json, String::new);
        }
        if !yes {
            let row = client.link(&link)?;
            output::confirm(&prompt(&name, &row.destination_cluster, &not_stopped), yes)?;
        }
        if !not_stopped.is_empty() {
            let topics =
                not_stopped.iter().filter(|row| is_set_up(row)).map(|row| row.mirror_topic_name.clone());
            stop::fail_over(client, &link, topics.collect(), STOP_LIMIT)?;
        }
        // Ask for failovers even if all topics are STOPPED, because a new mirror topic may have been created in
        // the meantime.
        let found = client.delete_link(&link, deletion, false)?;
        output::warn(&found.warnings);
        print_message(&format!("Deleted link '{name}'."));
        output::show(remote.output, &found.json, String::new)
    }
}

/// Prints the warnings of a dry run if the link syncs schemas. Otherwise they only repeat the planned actions.
fn warn_of_schemas(row: &LinkRow) {
    if row.protection.schemas.is_some() {
        output::warn(&row.warnings);
    }
}

fn abandon(
    remote: &Remote,
    client: &Client,
    link: &LinkName,
    yes: bool,
    dry_run: bool,
) -> Result<(), Failure> {
    let mut found = client.delete_link(link, LinkDeletion::AbandonMirrors, true)?;
    warn_of_schemas(&found);
    let LinkRow { link_name, destination_cluster, topic_names, .. } = &found.body;
    let what =
        format!("link '{link_name}' to cluster '{destination_cluster}' with {} mirror(s)", topic_names.len());
    if !dry_run {
        let effect = "Nothing is failed over. If the cluster returns, its topics have the configs and ACLs of mirrors.";
        output::confirm(&format!("Delete {what}? {effect}"), yes)?;
        found = client.delete_link(link, LinkDeletion::AbandonMirrors, false)?;
        output::warn(&found.warnings);
    }
    print_message(&format!("{} {what}.", if dry_run { "Would delete" } else { "Deleted" }));
    output::show(remote.output, &found.json, String::new)
}

/// Returns true if the mirror is set up and can be failed over. The node decides what happens to the other
/// mirrors.
fn is_set_up(row: &MirrorRow) -> bool {
    ![MirrorStatus::PendingMirror, MirrorStatus::PendingRestore, MirrorStatus::PendingSetupForRestore]
        .contains(&row.mirror_status)
}

pub fn prompt(link: &str, cluster: &str, not_stopped: &[&MirrorRow]) -> String {
    // Failback needs the link, because the link stores the offsets at which its mirror topics stopped.
    let failback_warning = "stopped mirrors can no longer be reversed or restored";
    if not_stopped.is_empty() {
        return format!("Delete link '{link}' to cluster '{cluster}'? Afterwards, its {failback_warning}.");
    }
    let actions: Vec<String> = not_stopped.iter().map(|row| planned_action(row, stop::FAIL_OVER)).collect();
    format!(
        "Delete link '{link}' to cluster '{cluster}'? This will first {}. This cannot be undone, and {failback_warning}.",
        stop::abbreviated_list(&actions)
    )
}

fn planned_action(row: &MirrorRow, texts: stop::StopTexts) -> String {
    match is_set_up(row) {
        true => format!("fail over {}", texts.with_loss(row).annotated()),
        false => format!("remove {} (not set up yet)", row.mirror_topic_name),
    }
}
