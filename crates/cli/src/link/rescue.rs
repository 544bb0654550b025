//! `lockstep link rescue`: brings topics and the positions of groups back to the source.

use std::path::{Path, PathBuf};
use std::time::Duration;

use api_model::text::{self, counted, printable};
use api_model::{OperationState, RescueLink, RescueRow, RescuedTopicRow};
use clap::Args;

use super::operation::export::save_and_start;
use super::{Client, Failure, LinkName, Remote, Scope, find, output, print_message};
use crate::client::{ExportSide, Received};
use crate::poll::{Announcer, Awaited, Poller};
use crate::record_export::RecordExport;
use crate::terminal::progress::{ProgressBar, Share};
use crate::times;
use crate::wait_flag::WaitFlag;

/// A table has at most this many topics or groups. The JSON output has all.
const ROWS_MAX: usize = 50;

#[derive(Debug, Args)]
pub struct Rescue {
    /// Name of the link
    name: String,
    #[command(flatten)]
    scope: Scope,
    /// Bring these source topics back, with the positions of their groups. Each is deleted and created again at the source
    #[arg(long, value_name = "GLOB,…", value_delimiter = ',')]
    topics: Vec<String>,
    /// Give these groups the positions that they have lost, or those of --at
    #[arg(long, value_name = "GLOB,…", value_delimiter = ',')]
    groups: Vec<String>,
    /// Use the positions of this time, such as 2027-01-04T09:10Z or 15min for that long ago. No record is removed for it
    #[arg(long, value_name = "TIME", value_parser = times::parse_ms)]
    at: Option<i64>,
    /// Save the records that only the source holds to DIR/TOPIC.jsonl before they are deleted, for 'lockstep replay'
    #[arg(long, value_name = "DIR")]
    export: Option<PathBuf>,
    /// Delete the records that only the source holds without saving them, also those written after the plan
    #[arg(long, conflicts_with = "export")]
    discard: bool,
    /// Let topics whose first offsets take over a minute to fill wait for 'lockstep link prepare NAME-rescue'
    #[arg(long)]
    prepare: bool,
    /// Give up what a rescue has not done, and lift the write block of one that was interrupted before it started
    #[arg(long, conflicts_with_all = ["topics", "groups", "at", "export", "discard", "prepare"])]
    cancel: bool,
    /// Show the plan without changing anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    wait: WaitFlag,
    /// Skip the confirmation prompt (required without a terminal)
    #[arg(long, visible_alias = "force")]
    yes: bool,
}

type Row = Received<RescueRow>;

impl Rescue {
    pub fn run(self, remote: &Remote, client: &Client) -> Result<(), Failure> {
        let link = find(client, &self.name, &self.scope)?;
        let Self { topics, groups, at: at_ms, discard, prepare, cancel, .. } = &self;
        let body = RescueLink {
            topics: topics.clone(),
            groups: groups.clone(),
            at_ms: *at_ms,
            discard: *discard,
            prepare: *prepare,
            cancel: *cancel,
            ..RescueLink::default()
        };
        let plan = client.rescue(&link, &body, true)?;
        if self.cancel {
            return self.cancel(remote, client, &link, &body, plan);
        }
        if self.topics.is_empty() && self.groups.is_empty() {
            show(remote, &plan)?;
            if !plan.topics.is_empty() {
                print_message("To bring topics back, select them with --topics.");
            } else if plan.warnings.is_empty() {
                print_message(
                    "The standby has no deleted topic, and delays no deletion. To reset a group, use --groups and --at.",
                );
            }
            return Ok(());
        }
        let row = match plan.state {
            OperationState::Planned if !self.dry_run => self.start(client, &link, &body, &plan)?,
            OperationState::Planned => {
                print(&consequences(&plan));
                plan
            }
            _ => plan,
        };
        let limit = self.wait.limit().filter(|_| row.state == OperationState::Running && !self.dry_run);
        let row = match limit {
            Some(limit) => follow(client, &link, row, limit)?,
            None => row,
        };
        show(remote, &row)?;
        self.conclude(&row, limit.is_some())
    }

    fn cancel(
        &self,
        remote: &Remote,
        client: &Client,
        link: &LinkName,
        body: &RescueLink,
        plan: Row,
    ) -> Result<(), Failure> {
        output::warn(&plan.warnings);
        if self.dry_run {
            return output::show(remote.output, &plan.json, String::new);
        }
        if !plan.warnings.is_empty() {
            output::confirm("Cancel the running rescue?", self.yes)?;
        }
        let row = client.rescue(link, body, false)?;
        print_message("No rescue runs now, and none blocks a topic.");
        output::show(remote.output, &row.json, String::new)
    }

    fn start(
        &self,
        client: &Client,
        link: &LinkName,
        body: &RescueLink,
        plan: &RescueRow,
    ) -> Result<Row, Failure> {
        print(&Vec::from_iter(tables(plan).lines().map(str::to_owned)));
        output::warn(&plan.warnings);
        print(&consequences(plan));
        if !plan.deletions.is_empty() && self.export.is_none() && !self.discard {
            return Err(Failure::usage(format!(
                "nothing was changed, because the rescue would delete records that only cluster '{}' holds. Pass --export \
                 DIR to save those records first, or --discard to lose them.",
                plan.source_cluster
            )));
        }
        let topics = plan.topics.iter().filter(|topic| topic.state == OperationState::Planned).count();
        let prompt = format!(
            "Bring {} and the positions of {} back to '{}'?",
            counted(topics, "topic"),
            counted(plan.groups.len(), "group"),
            plan.source_cluster
        );
        output::confirm(&prompt, self.yes)?;
        match &self.export {
            Some(directory) if !plan.deletions.is_empty() => export_and_start(client, link, body, directory),
            _ => client.rescue(link, body, false),
        }
    }

    fn conclude(&self, row: &RescueRow, has_waited: bool) -> Result<(), Failure> {
        let obstacles = row.obstacles.join("; ");
        match row.state {
            OperationState::Done => {
                let restart = if row.topics.is_empty() {
                    "Start the consumers."
                } else {
                    "Restart the topics' clients, because each topic has a new id."
                };
                print_message(&format!("The rescue is complete. {restart}"));
                Ok(())
            }
            OperationState::Running if row.awaits_preparation => {
                print_message(&format!(
                    "Topics wait for '{}'.",
                    text::lockstep("link prepare", &format!("{}-rescue", self.name), "")
                ));
                Ok(())
            }
            OperationState::Running if has_waited => {
                Err(Failure::new(format!("the wait has ended, and the rescue goes on. {obstacles}"))
                    .hint("repeat the command to wait longer"))
            }
            OperationState::Refused => Err(Failure::new(format!("nothing was changed: {obstacles}"))),
            OperationState::Failed => Err(Failure::new(format!(
                "the rescue has not brought everything back. {obstacles}"
            ))
            .hint("a rescue deletes nothing at the standby, so remove the cause and repeat the command")),
            _ => Ok(()),
        }
    }
}

/// Only the count behind the write block is final, so the export follows the block.
fn export_and_start(
    client: &Client,
    link: &LinkName,
    body: &RescueLink,
    directory: &Path,
) -> Result<Row, Failure> {
    let blocked = client.rescue(link, &RescueLink { block_only: true, ..body.clone() }, false)?;
    let export = RecordExport { client, link, side: ExportSide::Source { back_link: None } };
    let cluster = blocked.source_cluster.clone();
    let started = save_and_start(
        blocked.body.deletions,
        |topics| {
            let records = counted(export.write_directory(topics, directory)?, "record");
            let replay =
                text::lockstep("replay", &directory.display().to_string(), &text::flag("cluster", &cluster));
            print_message(&format!(
                "Exported {records}. After the rescue, this appends them again: {replay}"
            ));
            Ok(())
        },
        |counted_offsets| client.rescue(link, &RescueLink { counted_offsets, ..body.clone() }, false),
        || Ok(client.rescue(link, body, true)?.body.deletions),
    );
    // The cancellation would also end another rescue that is running.
    let is_blocked = !started.as_ref().is_ok_and(|row| row.number.is_some());
    let is_idle = || {
        client
            .latest_rescue(link)
            .is_ok_and(|latest| latest.is_none_or(|row| row.state != OperationState::Running))
    };
    if is_blocked
        && !(is_idle()
            && client.rescue(link, &RescueLink { cancel: true, ..RescueLink::default() }, false).is_ok())
    {
        print_message(&format!(
            "The write block may remain. To lift it, run '{}'.",
            text::lockstep("link rescue", &link.name, " --cancel")
        ));
    }
    started
}

fn print(lines: &[String]) {
    lines.iter().for_each(|line| print_message(&printable(line)));
}

fn show(remote: &Remote, row: &Row) -> Result<(), Failure> {
    output::show(remote.output, &row.json, || tables(row))?;
    output::warn(&row.warnings);
    Ok(())
}

fn tables(row: &RescueRow) -> String {
    let mut parts = Vec::new();
    let number = |count: Option<i64>| count.map_or_else(|| "-".to_owned(), |count| count.to_string());
    // The topics that need attention come first.
    let mut topics: Vec<&RescuedTopicRow> = row.topics.iter().collect();
    topics.sort_by_key(|topic| matches!(topic.state, OperationState::Done | OperationState::Planned));
    if !topics.is_empty() {
        let cells = |topic: &&RescuedTopicRow| {
            vec![
                topic.source_topic_name.clone(),
                topic.state.to_string(),
                number(topic.regained_offsets),
                topic.detail.clone(),
            ]
        };
        parts.push(output::table(
            &["TOPIC", "STATE", "REGAINED", "DETAIL"],
            topics.iter().take(ROWS_MAX).map(cells),
        ));
    }
    if !row.groups.is_empty() {
        let cells = row.groups.iter().take(ROWS_MAX).map(|group| {
            vec![
                group.consumer_group_id.clone(),
                group.partitions.to_string(),
                group.rewound_offsets.to_string(),
                group.advanced_offsets.to_string(),
            ]
        });
        parts.push(output::table(&["GROUP", "PARTITIONS", "BACK BY", "FORWARD BY"], cells));
    }
    let hidden = topics.len().saturating_sub(ROWS_MAX) + row.groups.len().saturating_sub(ROWS_MAX);
    parts.extend((hidden > 0).then(|| format!("The JSON output has {} more.\n", counted(hidden, "row"))));
    parts.join("\n")
}

fn consequences(plan: &RescueRow) -> Vec<String> {
    let mut lines = Vec::from_iter(
        plan.positions_at_ms.map(|at_ms| format!("The positions are those of {}.", output::time(at_ms))),
    );
    let cluster = &plan.source_cluster;
    if plan.topics.iter().any(|topic| topic.copied_offsets.is_some()) {
        let copied: i64 = plan.topics.iter().filter_map(|topic| topic.copied_offsets).sum();
        lines.push(format!(
            "'{cluster}' takes no writes to these topics while {} are copied. It can be quicker to read the missing records \
             at the standby, or to fail a topic over.",
            counted(copied, "offset")
        ));
    }
    lines.extend(plan.fill.as_ref().map(|fill| fill.summary.clone()));
    lines.extend(plan.deletions.iter().take(ROWS_MAX).map(|topic| {
        format!(
            "Only '{cluster}' holds {} of topic '{}', which the rescue deletes.",
            counted(topic.offsets, "offset"),
            topic.source_topic_name
        )
    }));
    lines
}

fn follow(client: &Client, link: &LinkName, row: Row, limit: Duration) -> Result<Row, Failure> {
    let mut rescue = AwaitedRescue { client, link, row, announcer: Announcer::default() };
    Poller::start(limit).follow(&mut rescue, &mut ProgressBar::start())?;
    Ok(rescue.row)
}

struct AwaitedRescue<'a> {
    client: &'a Client,
    link: &'a LinkName,
    row: Row,
    announcer: Announcer,
}

impl Awaited for AwaitedRescue<'_> {
    fn refresh(&mut self) -> Result<(), Failure> {
        match self.client.latest_rescue(self.link)? {
            Some(latest) if latest.number == self.row.number => self.row = latest,
            Some(latest) if latest.number > self.row.number => {
                return Err(Failure::new("a later rescue has replaced this one"));
            }
            // A node that has just restarted may not have applied the rescue yet.
            _ => {}
        }
        Ok(())
    }

    fn has_ended(&self) -> bool {
        self.row.state != OperationState::Running || self.row.awaits_preparation
    }

    fn show_progress(&mut self, bar: &mut ProgressBar) {
        let running =
            Vec::from_iter(self.row.topics.iter().filter(|topic| topic.state == OperationState::Running));
        let share = Share {
            done: (self.row.topics.len() - running.len()) as i64,
            total: self.row.topics.len() as i64,
        };
        self.announcer.show(self.row.obstacles.first().map(String::as_str));
        match running.first() {
            Some(topic) => {
                bar.show_or_log(Some(share), &format!("topic '{}' {}", topic.source_topic_name, topic.detail))
            }
            None => bar.show_or_log(None, "confirming the groups' positions"),
        }
    }
}
