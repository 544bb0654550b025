//! `lockstep mirror`: manages mirror topics. This module defines the subcommands and implements pause, resume
//! and delete. Its submodules implement the others.

mod create;
mod display;
pub mod errors;
mod export;
mod fillers;
mod first_copy;
mod layout;
mod omissions;
mod overrides;
mod repair;
pub mod restore;
mod shared_lines;
pub mod stop;
pub mod stop_wait;
mod watch;

use std::collections::BTreeSet;
use std::time::Duration;

use api_model::{AlterMirrorRow, AlterMirrors, DeletedMirror, LinkRow};
use clap::{Args, Subcommand};
use serde_json::Value;

use super::client::{Client, LinkName, MirrorAction, MirrorDeletion, Received};
use super::failure::Failure;
use super::output::{self, print_message};
use super::{Remote, Scope, link};
use create::Create;
pub use display::describe;
use display::list;
use restore::Restore;
use stop::Stop;

const EXAMPLE: &str = "\
Example: mirror all topics, and look at them:
  lockstep link create east-west --source east --destination west --all
  lockstep mirror list --link east-west
  lockstep mirror describe orders --link east-west";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLE)]
pub struct MirrorCommand {
    #[command(flatten)]
    remote: Remote,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List mirror topics
    #[command(after_help = "Examples:\n  lockstep mirror list --link east-west --mirror-status failed\n  \
                            lockstep mirror list --watch")]
    List {
        /// List only the mirror topics of this link
        #[arg(long, value_name = "LINK")]
        link: Option<String>,
        /// List only the mirror topics with this status, such as active or failed
        #[arg(long, value_name = "STATUS")]
        mirror_status: Option<String>,
        /// Repeat the list until you interrupt it (every 2s if no time is given)
        #[arg(long, value_name = "TIME", num_args = 0..=1, require_equals = true, default_missing_value = "2s", value_parser = watch::parse_interval)]
        watch: Option<Duration>,
        #[command(flatten)]
        scope: Scope,
    },
    /// Show a mirror topic and each of its partitions
    #[command(after_help = "Example:\n  lockstep mirror describe orders --link east-west")]
    Describe {
        /// Name of the mirror topic
        topic: String,
        #[command(flatten)]
        of: LinkArgs,
    },
    /// Create a mirror topic
    #[command(after_help = "Examples:\n  lockstep mirror create orders --link east-west --dry-run\n  \
                            lockstep mirror create orders --link east-west --config mirror.start.offset.spec=latest\n  \
                            lockstep mirror create orders --link east-west --adopt\n  \
                            lockstep mirror create orders-copy --link east-west --source-topic orders")]
    Create(Create),
    /// Pause mirror topics. They resume from the same offsets
    #[command(after_help = "Example:\n  lockstep mirror pause orders payments --link east-west")]
    Pause(TopicSelection),
    /// Resume paused mirror topics, or retry failed ones after you have fixed the cause
    #[command(after_help = "Example:\n  lockstep mirror resume --pattern 'orders.*' --link east-west")]
    Resume(TopicSelection),
    /// Convert mirror topics to ordinary topics after they have caught up with an idle source
    #[command(after_help = "Examples:\n  lockstep mirror promote orders --link east-west\n  \
                            lockstep mirror promote orders --link east-west --cancel")]
    Promote {
        #[command(flatten)]
        stop: Stop,
        #[command(flatten)]
        block: BlockFlag,
        /// Cancel a promotion or reversal that is still catching up
        #[arg(long, conflicts_with_all = ["wait", "yes", "block_writes"])]
        cancel: bool,
    },
    /// Convert mirror topics to ordinary topics immediately, without catching up. Works when the source is
    /// down
    ///
    /// Afterwards, stop the clients, change their address, and start them again. A running client whose address
    /// is moved can skip or double records.
    #[command(after_help = "Examples:\n  lockstep mirror failover orders --link east-west\n  \
                            lockstep mirror failover --pattern 'orders-.*' --link east-west --yes --wait=5m")]
    Failover(Stop),
    /// Remove a mirror. The destination topic is kept unless you use --delete-topic
    #[command(after_help = "Examples:\n  lockstep mirror delete orders --link east-west --yes\n  \
                            lockstep mirror delete orders --link east-west --delete-topic")]
    Delete {
        /// Name of the mirror topic
        topic: String,
        #[command(flatten)]
        of: LinkArgs,
        /// Also delete the destination topic with its records and committed offsets
        #[arg(long)]
        delete_topic: bool,
        /// Abandon the stop of a mirror that is stuck in PENDING_STOPPED because its destination is
        /// permanently lost
        #[arg(long, conflicts_with = "delete_topic")]
        abandon: bool,
        /// Skip the confirmation prompt (required without a terminal)
        #[arg(long, visible_alias = "force")]
        yes: bool,
        /// Validate the request without applying it
        #[arg(long)]
        dry_run: bool,
    },
    /// Swap the roles of mirror topics and their source topics without copying data. Stop the source's
    /// producers first
    #[command(
        after_help = "Example: produce to 'orders' in west and mirror it to east:\n  lockstep link create west-east \
             --source west --destination east --config syncs.properties\n  lockstep mirror reverse-and-start orders --link east-west"
    )]
    ReverseAndStart(Reverse),
    /// Like reverse-and-start, but leave the new mirror topics paused
    #[command(after_help = "Example:\n  lockstep mirror reverse-and-pause orders --link east-west")]
    ReverseAndPause(Reverse),
    /// Delete the source topics of stopped mirrors and recreate them as mirrors. Use this to fail back when a
    /// source has records that were never mirrored
    #[command(
        after_help = "Examples:\n  lockstep mirror truncate-and-restore orders --link east-west --dry-run\n  \
                            lockstep mirror truncate-and-restore orders --link east-west --export lost.jsonl"
    )]
    TruncateAndRestore(Restore),
    /// Save a failed mirror's foreign records, or all records of a stopped mirror or of a deleted topic's copy
    #[command(after_help = "Example:\n  lockstep mirror export orders --link east-west --file foreign.jsonl")]
    Export(export::Export),
    /// Empty the failed partitions that differ from their source, and mirror them from their ends
    #[command(
        after_help = "Example:\n  lockstep mirror repair orders --link east-west --export only-in-west.jsonl"
    )]
    Repair(repair::Repair),
    /// Remove the risk FOREIGN_CONFIG from mirror topics, after you have compared their records or accepted the loss
    #[command(after_help = "Example:\n  lockstep mirror dismiss-foreign-config orders --link east-west")]
    DismissForeignConfig(TopicSelection),
    /// Let mirror topics follow their sources in the configs that they keep as their own. This can delete records
    #[command(
        after_help = "Example:\n  lockstep mirror clear-overrides orders --link east-west --key retention.ms"
    )]
    ClearOverrides(overrides::ClearOverrides),
    /// Show the error history of a mirror topic
    #[command(after_help = "Example:\n  lockstep mirror state-transition-error list orders --link east-west")]
    StateTransitionError {
        #[command(subcommand)]
        verb: errors::Verb,
    },
}

#[derive(Debug, Args)]
pub struct BlockFlag {
    /// Whether an ACL denies all writes to the source topics once they are quiet [default: the link's
    /// promotion.block.writes]
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    block_writes: Option<bool>,
}

#[derive(Debug, Args)]
pub struct LinkArgs {
    /// Link that the mirror topic belongs to
    #[arg(long, value_name = "LINK")]
    link: String,
    #[command(flatten)]
    scope: Scope,
}

#[derive(Debug, Args)]
pub struct TopicSelection {
    /// Names of the mirror topics
    #[arg(required_unless_present = "pattern", value_name = "TOPIC")]
    topics: Vec<String>,
    /// Select every mirror topic of the link whose whole name matches. Fails if none matches
    #[arg(long, value_name = "REGEX", conflicts_with = "topics")]
    pattern: Option<String>,
    #[command(flatten)]
    of: LinkArgs,
    /// Show what would be done without doing it
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Args)]
struct Reverse {
    #[command(flatten)]
    stop: Stop,
    #[command(flatten)]
    block: BlockFlag,
    /// Link in the reverse direction (needed if there are several and none has the same name as --link)
    #[arg(long, value_name = "LINK")]
    back_link: Option<String>,
}

impl Reverse {
    fn run(self, remote: &Remote, client: &Client, is_paused: bool) -> Result<(), Failure> {
        let action = MirrorAction::Reverse {
            is_paused,
            back_link: self.back_link.as_deref(),
            block_writes: self.block.block_writes,
        };
        self.stop.run(remote, client, action, &stop::REVERSE)
    }
}

impl LinkArgs {
    fn find(&self, client: &Client) -> Result<LinkName, Failure> {
        link::find(client, &self.link, &self.scope)
    }

    /// Returns the link, whose clusters a prompt names.
    fn link_row(&self, client: &Client) -> Result<LinkRow, Failure> {
        Ok(client.link(&self.find(client)?)?.body)
    }
}

impl MirrorCommand {
    pub fn run(self) -> Result<(), Failure> {
        let Self { remote, verb } = self;
        let client = remote.client();
        match verb {
            Verb::Create(create) => create.run(&remote, &client),
            Verb::List { link, mirror_status, watch, scope } => {
                list(&remote, &client, link.as_deref(), mirror_status.as_deref(), &scope, watch)
            }
            Verb::Describe { topic, of } => {
                let row = client.mirror(&of.find(&client)?, &topic)?;
                output::show(remote.output, &row.json, || describe(&row))
            }
            Verb::Pause(several) => {
                several.run(&remote, &client, MirrorAction::Pause, ["Would pause", "Paused"])
            }
            Verb::Resume(several) => {
                several.run(&remote, &client, MirrorAction::Resume, ["Would resume", "Resumed"])
            }
            Verb::Promote { stop: Stop { several, .. }, cancel: true, .. } => {
                let did = ["Would cancel the promotion of", "Cancelled the promotion of"];
                several.run(&remote, &client, MirrorAction::CancelPromotion, did)
            }
            Verb::Promote { stop, block: BlockFlag { block_writes }, cancel: false } => {
                stop.run(&remote, &client, MirrorAction::Promote { block_writes }, &stop::PROMOTE)
            }
            Verb::Failover(stop) => stop.run(&remote, &client, MirrorAction::Failover, &stop::FAIL_OVER),
            Verb::ReverseAndStart(reverse) => reverse.run(&remote, &client, false),
            Verb::ReverseAndPause(reverse) => reverse.run(&remote, &client, true),
            Verb::TruncateAndRestore(restore) => restore.run(&remote, &client),
            Verb::DismissForeignConfig(several) => {
                let did = ["Would dismiss any foreign config of", "Dismissed any foreign config of"];
                several.run(&remote, &client, MirrorAction::DismissForeignConfig, did)
            }
            Verb::Export(export) => export.run(&remote, &client),
            Verb::Repair(repair) => repair.run(&remote, &client),
            Verb::ClearOverrides(clear) => clear.run(&remote, &client),
            Verb::StateTransitionError { verb } => verb.run(&remote, &client),
            Verb::Delete { topic, of, delete_topic, abandon, yes, dry_run } => {
                let (link, deletion) = (of.find(&client)?, MirrorDeletion { delete_topic, abandon });
                let send = |dry_run: bool| client.delete_mirror(&link, &topic, deletion, dry_run);
                let mut shown = Vec::new();
                if !dry_run && !yes {
                    shown = send(true)?.body.mirror.warnings;
                    output::warn(&shown);
                    let cluster = of.link_row(&client)?.destination_cluster;
                    let prompt = format!("Remove the mirror of topic '{topic}' from link '{}'", of.link);
                    let more = match (delete_topic, abandon) {
                        (true, _) => {
                            format!("and delete the topic on cluster '{cluster}' with all its records")
                        }
                        (_, true) => format!(
                            "and leave the topic on cluster '{cluster}' partly stopped, with the configs and \
                             ACLs of a mirror"
                        ),
                        _ => format!("and keep the topic on cluster '{cluster}'"),
                    };
                    output::confirm(&format!("{prompt} {more}?"), yes)?;
                }
                let Received { body: deleted, json } = send(dry_run)?;
                if deleted.mirror.warnings != shown {
                    output::warn(&deleted.mirror.warnings);
                }
                let did = if dry_run { "Would remove" } else { "Removed" };
                print_message(&format!(
                    "{did} the mirror of topic '{topic}'; {}.",
                    topic_outcome(&deleted, delete_topic, dry_run)
                ));
                output::show(remote.output, &json, String::new)?;
                deleted.error_message.map_or(Ok(()), |message| Err(Failure::new(message)))
            }
        }
    }
}

/// Prints each warning of the rows once, unless it was `shown` before. Returns the printed warnings.
fn print_warnings(rows: &[AlterMirrorRow], shown: &[String]) -> Vec<String> {
    let all: BTreeSet<&String> = rows.iter().flat_map(|row| &row.warnings).collect();
    let new: Vec<String> = all.into_iter().filter(|warning| !shown.contains(warning)).cloned().collect();
    output::warn(&new);
    new
}

fn topic_outcome(deleted: &DeletedMirror, delete_topic: bool, dry_run: bool) -> &'static str {
    match (delete_topic, dry_run, deleted.topic_deleted) {
        (true, true, _) => "the destination topic would be deleted",
        (true, false, true) => "the destination topic was deleted",
        (true, false, false) => "the deletion of the destination topic is not confirmed",
        _ => "the destination topic is kept",
    }
}

impl TopicSelection {
    fn body(&self) -> AlterMirrors {
        AlterMirrors {
            mirror_topic_names: self.pattern.is_none().then(|| self.topics.clone()),
            mirror_topic_name_pattern: self.pattern.clone(),
        }
    }

    /// Replaces the pattern with the names that match it now. The caller can then split them into batches,
    /// because a pattern may match more topics than the API accepts in one request.
    fn resolve_pattern(self, client: &Client, action: MirrorAction<'_>) -> Result<Self, Failure> {
        if self.pattern.is_none() || self.dry_run {
            return Ok(self);
        }
        let (rows, _) = client.alter_mirrors(&self.of.find(client)?, action, &self.body(), true)?;
        if rows.is_empty() {
            return Ok(self);
        }
        Ok(Self {
            topics: rows.body.into_iter().map(|row| row.mirror_topic_name).collect(),
            pattern: None,
            ..self
        })
    }

    /// Applies `action` to the selected topics and prints the result for each.
    fn run(
        self,
        remote: &Remote,
        client: &Client,
        action: MirrorAction<'_>,
        verb: [&str; 2],
    ) -> Result<(), Failure> {
        let selection = self.resolve_pattern(client, action)?;
        let link = selection.of.find(client)?;
        let Received { body: rows, json } = match selection.topics.is_empty() {
            true => client.alter_mirrors(&link, action, &selection.body(), selection.dry_run)?.0,
            false => client.alter_named_mirrors(&link, action, &selection.topics, selection.dry_run)?,
        };
        let [would, done] = verb;
        // A resume has a warning only if the link is paused.
        let stays_paused = matches!(action, MirrorAction::Resume) && !print_warnings(&rows, &[]).is_empty();
        let did = match (stays_paused, selection.dry_run) {
            (true, true) => "Would wait for the link:",
            (true, false) => "Waiting for the link:",
            (false, true) => would,
            (false, false) => done,
        };
        selection.require_match(remote, &rows)?;
        let mut failed = 0;
        for row in &rows {
            match &row.error_message {
                None => print_message(&format!("{did} '{}'.", row.mirror_topic_name)),
                Some(message) => {
                    failed += 1;
                    print_message(&format!("error: '{}': {message}", row.mirror_topic_name));
                }
            }
        }
        output::show(remote.output, &json, String::new)?;
        if failed > 0 {
            return Err(Failure::new(format!("{failed} of {} mirror topics failed", rows.len())));
        }
        Ok(())
    }

    /// Fails if the pattern matches no mirror topic. JSON output is still an empty list.
    fn require_match(&self, remote: &Remote, rows: &[AlterMirrorRow]) -> Result<(), Failure> {
        let Some(pattern) = self.pattern.as_ref().filter(|_| rows.is_empty()) else { return Ok(()) };
        output::show(remote.output, &Value::Array(Vec::new()), String::new)?;
        let link = &self.of.link;
        let hint = format!(
            "the pattern must match the whole topic name. Run 'lockstep mirror list --link {link}' to see \
             the names"
        );
        Err(Failure::new(format!("no mirror topic of link '{link}' matches the pattern '{pattern}'"))
            .hint(hint))
    }
}
