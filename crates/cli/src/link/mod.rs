//! `lockstep link`: manages links, each of which connects a source cluster to a destination cluster.

mod copy_progress;
mod create;
pub mod delete;
mod describe;
mod late_offsets;
pub(crate) mod operation;
mod pause;
mod plan;
mod prepare;
mod recover;
mod replace_copies;
mod rescue;
mod selection;
mod sync_offsets;

use std::collections::BTreeMap;

use api_model::states::{ConfigSource, LinkError};
use api_model::{AlterConfigs, LinkConfigRow, LinkRow, TaskRow};
use clap::{Args, Subcommand};
use settings::filter_summary;
use settings::link_keys::{DELETION_DELAY_MS, is_delay_lowered};
use settings::selection::removed_exclusions;
use settings::validate::lookup::Owner;

use super::client::{ChangeOptions, Client, LinkName, Received};
use super::configs::Changes;
use super::failure::Failure;
use super::output::{self, or_dash, print_message};
use super::{Remote, Scope};

const EXAMPLE: &str = "\
Examples:
  lockstep link create east-west --source east --destination west --all
  lockstep link describe east-west
  lockstep link failover east-west";

const CREATE_EXAMPLE: &str = "\
Examples:
  lockstep link create east-west --source east --destination west
  lockstep link create east-west --source east --destination west --all --exclude-topics 'tmp-*'
  lockstep link create east-west --destination west --config link.config
  lockstep link create east-west --destination west --source-bootstrap-server east-1:9092 \\
    --source-api-key mirror --source-api-secret env:EAST_SECRET";

const UPDATE_EXAMPLE: &str = "\
Each of --topics, --groups and their excluding forms replaces its own list and keeps the others.

Examples:
  lockstep link configuration list east-west
  lockstep link update east-west --topics 'orders,pay-*' --groups '*'
  lockstep link update east-west --config replica.fetch.wait.max.ms=100
  lockstep link update east-west --delete-config replica.fetch.wait.max.ms";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLE)]
pub struct LinkCommand {
    #[command(flatten)]
    remote: Remote,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Create a link
    #[command(after_help = CREATE_EXAMPLE)]
    Create(create::Create),
    /// List all links, or the links of one destination cluster
    #[command(after_help = "Example:\n  lockstep link list --cluster west")]
    List {
        #[command(flatten)]
        scope: Scope,
        /// Show the names of each link's mirror topics instead of their number
        #[arg(long)]
        include_topics: bool,
    },
    /// Show what a failover would lose, and the link's state and configs
    #[command(after_help = "Example:\n  lockstep link describe east-west")]
    Describe {
        /// Name of the link
        name: String,
        #[command(flatten)]
        scope: Scope,
        #[command(flatten)]
        wait: copy_progress::CopyWait,
    },
    /// Stop every mirror of a link now, also without the source. Records that are not mirrored yet are left behind
    #[command(after_help = "Examples:\n  lockstep link failover east-west --dry-run\n  \
                            lockstep link failover east-west")]
    Failover(operation::Failover),
    /// After a failover or promotion, make the link's source follow its destination
    #[command(after_help = "Examples:\n  lockstep link failback east-west --dry-run\n  \
                            lockstep link failback east-west --export lost-records")]
    Failback(operation::Failback),
    /// Stop every mirror of a link once all have caught up
    #[command(after_help = "Examples:\n  lockstep link promote east-west\n  \
                            lockstep link promote east-west-back --reverse\n  \
                            lockstep link promote east-west --cancel")]
    Promote(operation::Promote),
    /// Undo a failover or promotion: make the link's destination follow its source again
    #[command(after_help = "Examples:\n  lockstep link revert east-west --dry-run\n  \
                            lockstep link revert east-west --export test-records\n  \
                            lockstep link revert east-west --topics 'shop.*' --discard")]
    Revert(operation::Revert),
    /// Change a link's configuration. The change takes effect immediately
    #[command(after_help = UPDATE_EXAMPLE)]
    Update(Update),
    /// Pause mirroring and syncing on a link. You can still fail over its mirror topics
    #[command(after_help = "Example:\n  lockstep link pause east-west")]
    Pause(pause::Pause),
    /// Resume a paused link from where it stopped
    #[command(after_help = "Example:\n  lockstep link resume east-west")]
    Resume(pause::Pause),
    /// Delete a link. Its mirror topics must be STOPPED, unless you use --failover-mirrors
    #[command(after_help = "Examples:\n  lockstep link delete east-west --yes\n  \
                            lockstep link delete east-west --failover-mirrors")]
    Delete(delete::Delete),
    /// After the loss of all nodes, rebuild a link from the record at its destination
    #[command(after_help = "Examples:\n  lockstep link recover --destination west\n  \
                            lockstep link recover east-west --destination west")]
    Recover(recover::Recover),
    /// Wait until consumer group offsets at the destination match the source. Exits with 1 if some do not
    #[command(after_help = "Examples:\n  lockstep link sync-offsets east-west\n  \
                            lockstep link sync-offsets east-west --reset billing")]
    SyncOffsets(sync_offsets::SyncOffsets),
    /// Show a link's tasks that sync topic configs, consumer group offsets and ACLs
    #[command(after_help = "Example:\n  lockstep link task list east-west")]
    Task {
        #[command(subcommand)]
        verb: TaskVerb,
    },
    /// List or change a link's configuration
    #[command(after_help = UPDATE_EXAMPLE)]
    Configuration {
        #[command(subcommand)]
        verb: ConfigurationVerb,
    },
    /// Start topics at high offsets without fillers, with a script for the destination's brokers
    #[command(after_help = "Examples:\n  lockstep link prepare east-west --script prepare.sh\n  \
                            lockstep link prepare east-west --continue --wait")]
    Prepare(prepare::Prepare),
    /// Delete the old copies of recreated source topics, so that the link mirrors the new topics
    #[command(after_help = "Examples:\n  lockstep link replace-copies east-west --dry-run\n  \
                            lockstep link replace-copies east-west")]
    ReplaceCopies(replace_copies::Replace),
    /// Bring deleted topics, records or the positions of groups back to the source, with equal offsets
    ///
    /// Without a selection, it lists what could be brought back. The standby loses nothing and stays closed to writers.
    #[command(after_help = "Examples:\n  lockstep link rescue east-west\n  \
                            lockstep link rescue east-west --topics orders --export saved\n  \
                            lockstep link rescue east-west --groups billing --at 2027-01-04T09:10Z")]
    Rescue(rescue::Rescue),
}

const SHORTER_DELAY: &str =
    "The link keeps records that its source has deleted, and a shorter delay can delete them now";
/// The two keys that together make a link delete ACLs that it did not create.
const ACL_SYNC: [&str; 2] = ["acl.sync.enable", "acl.sync.mode"];

fn deletes_acls_prompt(cluster: &str) -> String {
    format!(
        "The link will delete every ACL on cluster '{cluster}' that matches acl.filters and does not exist at \
         the source, including ACLs that it did not create. Continue?"
    )
}

#[derive(Debug, Subcommand)]
enum TaskVerb {
    /// List a link's tasks with their state, errors and notes
    #[command(after_help = "Example:\n  lockstep link task list east-west -o json")]
    List {
        /// Name of the link
        name: String,
        #[command(flatten)]
        scope: Scope,
    },
}

#[derive(Debug, Subcommand)]
enum ConfigurationVerb {
    /// List a link's configuration, including default values
    #[command(after_help = "Example:\n  lockstep link configuration list east-west -o json")]
    List {
        /// Name of the link
        name: String,
        #[command(flatten)]
        scope: Scope,
    },
    /// Change a link's configuration (same as 'lockstep link update')
    #[command(after_help = UPDATE_EXAMPLE)]
    Update(Update),
}

#[derive(Debug, Args)]
struct Update {
    /// Name of the link
    name: String,
    #[command(flatten)]
    scope: Scope,
    #[command(flatten)]
    changes: Changes,
    #[command(flatten)]
    selection: selection::SelectionFlags,
    /// Do not connect to the source brokers to validate a changed client configuration
    #[arg(long)]
    no_validate: bool,
    /// Skip the confirmation prompt for acl.sync.mode=mirror (required for that mode without a terminal)
    #[arg(long, visible_alias = "force")]
    yes: bool,
    /// Validate the request without applying it. For ACL sync keys, also show their effect
    #[arg(long)]
    dry_run: bool,
}

/// Returns the link called `name`. Without a cluster in `scope`, exactly one link must have
/// that name.
pub fn find(client: &Client, name: &str, scope: &Scope) -> Result<LinkName, Failure> {
    if let Some(cluster) = scope.cluster() {
        return Ok(LinkName::new(name, cluster));
    }
    match client.destinations_of(name)?.as_slice() {
        [] => Err(Failure::new(format!("link '{name}' does not exist"))
            .hint("run 'lockstep link list' to see the existing links")),
        [cluster] => Ok(LinkName::new(name, cluster)),
        several => Err(Failure::usage(format!(
            "link '{name}' is ambiguous: it exists on clusters {}; select one with --cluster",
            several.join(", ")
        ))),
    }
}

impl LinkCommand {
    pub fn run(self) -> Result<(), Failure> {
        let Self { remote, verb } = self;
        let client = remote.client();
        match verb {
            Verb::Create(create) => create.run(&remote, &client),
            Verb::Prepare(prepare) => prepare.run(&remote, &client),
            Verb::List { scope, include_topics } => {
                let rows = client.links(scope.cluster())?;
                output::show(remote.output, &rows.json, || list(&rows, include_topics))
            }
            Verb::Describe { name, scope, wait } => {
                let link = find(&client, &name, &scope)?;
                wait.follow(&client, &link, 1)?;
                let Received { body: (row, configs), json } = client.link_with_configs(&link)?;
                output::show(remote.output, &json, || describe::text(&row, &configs))
            }
            Verb::Update(update) | Verb::Configuration { verb: ConfigurationVerb::Update(update) } => {
                update.run(&remote, &client)
            }
            Verb::Configuration { verb: ConfigurationVerb::List { name, scope } } => {
                let rows = client.link_configs(&find(&client, &name, &scope)?)?;
                output::show(remote.output, &rows.json, || config_table(&rows))
            }
            Verb::Task { verb: TaskVerb::List { name, scope } } => {
                let rows = client.link_tasks(&find(&client, &name, &scope)?)?;
                output::show(remote.output, &rows.json, || task_table(&rows))
            }
            Verb::Recover(recover) => recover.run(&remote, &client),
            Verb::Rescue(rescue) => rescue.run(&remote, &client),
            Verb::ReplaceCopies(replace) => replace.run(&remote, &client),
            Verb::SyncOffsets(sync) => sync.run(&remote, &client),
            Verb::Pause(pause) => pause.run(&remote, &client, true),
            Verb::Resume(resume) => resume.run(&remote, &client, false),
            Verb::Failover(failover) => failover.run(&remote, &client),
            Verb::Promote(promote) => promote.run(&remote, &client),
            Verb::Failback(failback) => failback.run(&remote, &client),
            Verb::Revert(revert) => revert.run(&remote, &client),
            Verb::Delete(delete) => delete.run(&remote, &client),
        }
    }
}

const FILTERS: [&str; 2] =
    [settings::link_keys::AUTO_CREATE_FILTERS.name, settings::link_keys::OFFSET_GROUP_FILTERS.name];

impl Update {
    fn run(self, remote: &Remote, client: &Client) -> Result<(), Failure> {
        let input = self.changes.read(Owner::Link)?;
        let selection = self.selection.to_request(false);
        let is_only_selection = selection.is_some() && self.changes.is_empty();
        let data = if is_only_selection { Vec::new() } else { self.changes.to_request(&input)? };
        let body = AlterConfigs { data, selection };
        let link = find(client, &self.name, &self.scope)?;
        let put = |dry_run: bool| {
            let options = ChangeOptions { dry_run, no_validate: self.no_validate };
            client.alter_link_configs(&link, &body, options).map_err(|failure| input.explain(failure))
        };
        if !self.dry_run && body.data.iter().any(|change| ACL_SYNC.contains(&&*change.name)) {
            let rows = client.link_configs(&link)?;
            let current = || rows.iter().map(|row| (row.name.clone(), row.value.clone()));
            // A deleted key returns to its default, and the defaults delete no ACLs.
            let changes = body
                .data
                .iter()
                .map(|change| (change.name.clone(), change.value.clone().unwrap_or_default()));
            if !deletes_foreign_acls(current()) && deletes_foreign_acls(current().chain(changes)) {
                let preview = put(true)?;
                input.warn(&preview.warnings);
                let row = client.link(&link)?;
                output::confirm(&deletes_acls_prompt(&row.destination_cluster), self.yes)?;
            }
        }
        if !self.dry_run && !self.yes && body.data.iter().any(|change| change.name == DELETION_DELAY_MS.name)
        {
            let before =
                client.link_configs(&link)?.body.into_iter().map(|row| (row.name, row.value)).collect();
            let after = body
                .data
                .iter()
                .filter_map(|change| Some((change.name.clone(), change.value.clone()?)))
                .collect();
            if is_delay_lowered(&before, &after)
                && !client.rescue(&link, &Default::default(), true)?.topics.is_empty()
            {
                output::confirm(&format!("{SHORTER_DELAY}. Continue?"), false)?;
            }
        }
        let may_change_filters =
            body.selection.is_some() || body.data.iter().any(|change| FILTERS.contains(&&*change.name));
        if !self.dry_run && !self.yes && may_change_filters {
            let before = BTreeMap::from_iter(
                client.link_configs(&link)?.body.into_iter().map(|row| (row.name, row.value)),
            );
            let mut after = before.clone();
            // A deleted key without a default has no row.
            after.retain(|name, _| body.data.iter().all(|change| change.name != *name));
            after.extend(put(true)?.body.data.into_iter().map(|row| (row.body.name, row.body.value)));
            let removed = removed_exclusions(&before, &after);
            if !removed.is_empty() {
                let prompt = format!(
                    "Link '{}' then no longer excludes {}, and a copy cannot be recalled. To keep an exclusion, list it \
                     again. Continue?",
                    self.name,
                    api_model::text::list(&removed, api_model::limits::REVIEW_NAMES_MAX)
                );
                output::confirm(&prompt, false)?;
            }
        }
        let Received { body: altered, json } = put(self.dry_run)?;
        input.warn(&altered.warnings);
        let action = if self.dry_run { "Would update" } else { "Updated" };
        print_message(&format!("{action} the configuration of link '{}'.", self.name));
        output::show(remote.output, &json, || {
            let rows: Vec<LinkConfigRow> = altered.data.into_iter().map(|row| row.body).collect();
            if rows.is_empty() { String::new() } else { config_table(&rows) }
        })
    }
}

/// Returns true if a link with these configs deletes ACLs that it did not create. If a key repeats, its last
/// value applies.
pub(super) fn deletes_foreign_acls(configs: impl Iterator<Item = (String, String)>) -> bool {
    let configs: BTreeMap<String, String> = configs.collect();
    let wanted = ["true", "mirror"];
    ACL_SYNC
        .iter()
        .zip(wanted)
        .all(|(key, wanted)| configs.get(*key).is_some_and(|value| value.trim().eq_ignore_ascii_case(wanted)))
}

fn config_table(rows: &[LinkConfigRow]) -> String {
    let cells = rows.iter().map(|config| {
        let origin = match config.inherited {
            Some(_) => "inherited",
            None if config.source == ConfigSource::DefaultConfig => "default",
            None => "set",
        };
        let value =
            filter_summary::in_full(&config.name, &config.value).unwrap_or_else(|| config.value.clone());
        vec![config.name.clone(), value, origin.to_owned()]
    });
    output::table(&["CONFIG", "VALUE", "ORIGIN"], cells)
}

/// Formats a link's tasks. A task's first error or note is in the task's row, and each further one gets its
/// own row.
fn task_table(rows: &[TaskRow]) -> String {
    let cells = rows.iter().flat_map(|task| {
        let errors = task.errors.iter().map(|error| format!("{}: {}", error.error_code, error.error_message));
        let mut messages = errors.chain(task.remarks.iter().cloned());
        let first = vec![task.task_name.clone(), task.state.to_string(), or_dash(messages.next())];
        let more = messages.map(|message| vec![String::new(), String::new(), message]);
        std::iter::once(first).chain(more).collect::<Vec<_>>()
    });
    output::table(&["TASK", "STATE", "MESSAGE"], cells)
}

pub(super) fn source(row: &LinkRow) -> &str {
    row.source_cluster.as_deref().unwrap_or(&row.source_cluster_id)
}

/// Returns how many of a link's mirror topics have each health value.
pub(super) fn health_counts(row: &LinkRow) -> String {
    let counts: Vec<String> = row.health_counts.iter().map(|c| format!("{} {}", c.count, c.health)).collect();
    or_dash(Some(counts.join(", ")).filter(|text| !text.is_empty()))
}

fn list(rows: &[LinkRow], include_topics: bool) -> String {
    let cells = rows.iter().map(|row| {
        vec![
            row.link_name.clone(),
            source(row).to_owned(),
            row.destination_cluster.clone(),
            row.link_state.to_string(),
            match include_topics && !row.topic_names.is_empty() {
                true => row.topic_names.join(","),
                false => row.topic_names.len().to_string(),
            },
            if row.link_error == LinkError::NoError { "-".to_owned() } else { row.link_error.to_string() },
            output::health(&row.health, row.health_reason.as_ref()),
        ]
    });
    let header = vec!["NAME", "SOURCE", "DESTINATION", "STATE", "MIRROR TOPICS", "ERROR", "HEALTH"];
    super::protection::table(header, cells.collect(), rows.iter().map(|row| &row.protection))
}
