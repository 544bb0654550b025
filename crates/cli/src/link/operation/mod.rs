//! `lockstep link failover`, `promote`, `failback` and `revert`. Each shows the node's plan, asks for confirmation and
//! starts the operation, which then runs in the fleet. `report` formats it, and `wait` follows it.

pub mod block;
mod consent;
mod ends;
pub(super) mod export;
mod outcomes;
mod report;
#[cfg(test)]
mod tests;
mod wait;

use std::path::PathBuf;
use std::time::Duration;

use api_model::text::printable;
use api_model::{FailBackLink, LinkOperationRow, OperationState, PromoteLink, RevertLink};
use clap::Args;

use self::consent::Consent;
pub use self::consent::lift_block;
use self::ends::EndsFile;
use self::report::Report;
pub use self::report::fields;
use crate::client::{Client, ExportSide, LinkName, LinkOperation, Received};
use crate::failure::Failure;
use crate::output::{self, Format, print_message};
use crate::terminal::progress::ProgressBar;
use crate::wait_flag::WaitFlag;
use crate::{Remote, Scope};

#[derive(Debug, Args)]
pub struct OperationFlags {
    /// Name of the link
    name: String,
    #[command(flatten)]
    scope: Scope,
    /// Show the plan without changing anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    wait: WaitFlag,
    /// Skip the confirmation prompt (required without a terminal)
    #[arg(long, visible_alias = "force")]
    yes: bool,
    /// Also show routine remarks, the names of all topics, and more progress
    #[arg(long)]
    verbose: bool,
}

#[derive(Debug, Args)]
pub struct Failover {
    #[command(flatten)]
    flags: OperationFlags,
    #[command(flatten)]
    ends: EndsFile,
    /// If the source was down, deny writes there when it returns, in each topic that clients have written to at the
    /// destination [default: the link's promotion.block.writes]
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    block_writes: Option<bool>,
}

#[derive(Debug, Args)]
pub struct Promote {
    #[command(flatten)]
    flags: OperationFlags,
    #[command(flatten)]
    ends: EndsFile,
    /// Promote only one wave: the mirrors of these source topics, such as 'shop-*'. The link goes on for the others
    #[arg(long, value_name = "GLOB,…", value_delimiter = ',', conflicts_with = "cancel")]
    topics: Option<Vec<String>>,
    /// Deny all writes to the source topics at once, or with 'false' never. The ACL stays, unless you cancel, revert or
    /// fail back [default: deny them once the topics are quiet, if the link has promotion.block.writes]
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    block_writes: Option<bool>,
    /// Cancel the promotion and allow writes again if no topic has stopped after this time, such as 2min
    #[arg(long, value_name = "TIME", requires = "block_writes", value_parser = humantime::parse_duration)]
    block_timeout: Option<Duration>,
    /// Afterwards, make the source follow the destination
    #[arg(long)]
    reverse: bool,
    /// Link in the reverse direction, created if it is missing (default: the only existing one, or NAME-back)
    #[arg(long, value_name = "LINK", requires = "reverse")]
    back_link: Option<String>,
    /// Cancel the promotion, and allow writes at the source again. Topics that have stopped stay stopped
    #[arg(long, conflicts_with_all = ["ends", "block_writes", "reverse", "back_link", "skip_topics"])]
    cancel: bool,
    /// Leave these topics out this once, for example because of a conflict. No setting changes
    #[arg(long, value_name = "TOPIC,…", value_delimiter = ',')]
    skip_topics: Vec<String>,
}

#[derive(Debug, Args)]
pub struct Failback {
    #[command(flatten)]
    flags: OperationFlags,
    /// Deny all writes to all of the source's topics at once, or with 'false' to none [default: deny them to the topics
    /// that are deleted or emptied]. A topic without a block must be quiet for ten seconds before its deletion
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    block_writes: Option<bool>,
    /// Only lift the write block of a failback or restore that was interrupted before it started
    #[arg(long, conflicts_with_all = ["block_writes", "export", "discard", "skip_topics"])]
    cancel: bool,
    /// Create these topics again although the source has deleted them
    #[arg(long, value_name = "GLOB,…", value_delimiter = ',')]
    revive_topics: Vec<String>,
    /// Link in the reverse direction, created if it is missing (default: the only existing one, or NAME-back)
    #[arg(long, value_name = "LINK")]
    back_link: Option<String>,
    /// Empty the diverged partitions of the source and mirror them from their ends, instead of copying their topics
    /// again. Only the destination then keeps their older records
    #[arg(long)]
    skip_history: bool,
    /// Save the records that only the source holds to DIR/TOPIC.jsonl before they are deleted. If that file exists
    /// with other content, the new one is TOPIC~2.jsonl. A dry run writes nothing
    #[arg(long, value_name = "DIR")]
    export: Option<PathBuf>,
    /// Delete the records that only the source holds without saving them, also those written after the plan
    #[arg(long, conflicts_with = "export")]
    discard: bool,
    /// Leave these topics out, for example because of a conflict. A stopped mirror stays stopped, and a new topic counts as
    /// the destination's own from then on
    #[arg(long, value_name = "TOPIC,…", value_delimiter = ',')]
    skip_topics: Vec<String>,
    /// Let topics whose first offsets take over a minute to fill wait for 'lockstep link prepare' on the reverse link.
    /// The command then ends once only those topics remain
    #[arg(long)]
    prepare: bool,
}

#[derive(Debug, Args)]
pub struct Revert {
    #[command(flatten)]
    flags: OperationFlags,
    /// Revert only the stopped mirrors whose source topics match (default: all but those that were promoted in a wave
    /// or before the failover)
    #[arg(long, value_name = "GLOB,…", value_delimiter = ',')]
    topics: Vec<String>,
    /// Only lift the write block of a revert that was interrupted before it started
    #[arg(long, conflicts_with_all = ["topics", "export", "discard", "skip_topics"])]
    cancel: bool,
    /// Save the records that only the destination holds to DIR/TOPIC.jsonl before they are deleted. A dry run writes
    /// nothing
    #[arg(long, value_name = "DIR")]
    export: Option<PathBuf>,
    /// Delete the records that only the destination holds without saving them, also those written after the plan
    #[arg(long, conflicts_with = "export")]
    discard: bool,
    /// Leave these mirrors stopped. No setting changes
    #[arg(long, value_name = "TOPIC,…", value_delimiter = ',')]
    skip_topics: Vec<String>,
    /// Let topics whose first offsets take over a minute to fill wait for 'lockstep link prepare'. The command then ends once
    /// only those topics remain
    #[arg(long)]
    prepare: bool,
}

impl Failover {
    pub fn run(self, remote: &Remote, client: &Client) -> Result<(), Failure> {
        let operation = LinkOperation::Failover { block_writes: self.block_writes };
        Invocation::new(self.flags, remote, client)?.stop(&operation, self.ends)
    }
}

impl Promote {
    pub fn run(self, remote: &Remote, client: &Client) -> Result<(), Failure> {
        let Self {
            flags,
            ends,
            topics,
            block_writes,
            block_timeout,
            reverse,
            back_link,
            cancel,
            skip_topics,
        } = self;
        let block_timeout_ms = block_timeout.map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
        let operation = LinkOperation::Promote(PromoteLink {
            topics,
            block_writes,
            block_timeout_ms,
            reverse,
            back_link,
            cancel,
            skip_topics,
        });
        let mut invocation = Invocation::new(flags, remote, client)?;
        if cancel {
            invocation.goal = OperationState::Cancelled;
        }
        if cancel && !invocation.flags.dry_run {
            invocation.start(&operation)
        } else {
            invocation.stop(&operation, ends)
        }
    }
}

impl Failback {
    pub fn run(self, remote: &Remote, client: &Client) -> Result<(), Failure> {
        let Self {
            flags,
            block_writes,
            cancel,
            revive_topics,
            back_link,
            skip_history,
            export,
            discard,
            skip_topics,
            prepare,
        } = self;
        let mut invocation = Invocation::new(flags, remote, client)?;
        let body = FailBackLink {
            block_writes,
            revive_topics,
            back_link,
            skip_history,
            discard,
            skip_topics,
            prepare,
            ..FailBackLink::default()
        };
        if cancel {
            return invocation.cancel(&LinkOperation::Failback(body));
        }
        invocation.expects_preparation = prepare;
        let consent =
            Consent { export, discard, side: ExportSide::Source { back_link: body.back_link.as_deref() } };
        invocation.delete_with_consent(consent, |counted_offsets| {
            LinkOperation::Failback(FailBackLink { counted_offsets, ..body.clone() })
        })
    }
}

impl Revert {
    pub fn run(self, remote: &Remote, client: &Client) -> Result<(), Failure> {
        let Self { flags, topics, cancel, export, discard, skip_topics, prepare } = self;
        let mut invocation = Invocation::new(flags, remote, client)?;
        invocation.expects_preparation = prepare;
        let body = RevertLink { topics, discard, skip_topics, prepare, ..RevertLink::default() };
        if cancel {
            return invocation.cancel(&LinkOperation::Revert(body));
        }
        let consent = Consent { export, discard, side: ExportSide::Destination };
        invocation.delete_with_consent(consent, |counted_offsets| {
            LinkOperation::Revert(RevertLink { counted_offsets, ..body.clone() })
        })
    }
}

/// The steps that the commands share.
struct Invocation<'a> {
    client: &'a Client,
    link: LinkName,
    flags: OperationFlags,
    format: Format,
    /// The final state that counts as success.
    goal: OperationState,
    /// True if it also counts as success that only topics remain which wait for `link prepare`.
    expects_preparation: bool,
    ends: EndsFile,
    report: Report,
}

impl<'a> Invocation<'a> {
    fn new(flags: OperationFlags, remote: &Remote, client: &'a Client) -> Result<Self, Failure> {
        let link = super::find(client, &flags.name, &flags.scope)?;
        let report = Report::new(flags.verbose);
        Ok(Self {
            client,
            link,
            flags,
            format: remote.output,
            goal: OperationState::Done,
            expects_preparation: false,
            ends: EndsFile::default(),
            report,
        })
    }

    /// Plans, confirms and starts a failover or promotion.
    fn stop(mut self, operation: &LinkOperation, ends: EndsFile) -> Result<(), Failure> {
        ends.check(self.flags.wait.limit().is_some())?;
        self.ends = ends;
        let plan = self.client.plan_operation(&self.link, operation)?;
        if self.ends_with(&plan) {
            return self.finish(&plan);
        }
        self.confirm(operation, &plan)?;
        self.start(operation)
    }

    fn ends_with(&self, plan: &LinkOperationRow) -> bool {
        self.flags.dry_run || plan.operation.state == OperationState::Refused
    }

    fn confirm(&mut self, operation: &LinkOperation, plan: &LinkOperationRow) -> Result<(), Failure> {
        // Without a prompt, the topics appear only in the result. So do the risks that a repeated command may remove.
        if !self.flags.yes {
            print(&self.report.plan(plan));
        } else if plan.operation.state == OperationState::Planned {
            print(&match self.flags.wait.limit() {
                Some(_) => self.report.before_start(plan),
                None => self.report.notices(plan),
            });
        }
        output::confirm(&report::prompt(operation, &self.link.name, plan), self.flags.yes)
    }

    fn start(self, operation: &LinkOperation) -> Result<(), Failure> {
        let started = self.client.start_operation(&self.link, operation);
        let row = started.map_err(|failure| self.report.without_repetition(failure))?;
        self.follow(row)
    }

    fn follow(mut self, mut row: Received<LinkOperationRow>) -> Result<(), Failure> {
        if let Some(limit) = self.flags.wait.limit() {
            let at_interrupt = block::InterruptNotice::default();
            at_interrupt.update(&self.link.name, &row);
            if let Some(notice) = block::notice(&self.link.name, &row.destination_cluster, &row.operation) {
                at_interrupt.print_at_interrupt();
                print(&[notice]);
            }
            print(&self.report.warnings(&row));
            row = wait::follow(row, limit, ProgressBar::for_stop(self.flags.verbose), || {
                let latest = self.client.operation(&self.link)?;
                if let Some(latest) = &latest {
                    at_interrupt.update(&self.link.name, latest);
                }
                Ok(latest)
            })?;
        }
        let saved = self.ends.save(&self.link.name, &row);
        match &saved {
            Ok(message) => print(message.as_slice()),
            // The operation's own failure ends the command, and would hide this one.
            Err(failure) if row.operation.state != self.goal => print_message(&failure.message),
            Err(_) => {}
        }
        self.finish(&row).and(saved.map(drop))
    }

    /// Prints the plan or the result.
    fn finish(mut self, row: &Received<LinkOperationRow>) -> Result<(), Failure> {
        let waited =
            if self.flags.dry_run || row.awaits_preparation { None } else { self.flags.wait.limit() };
        let (lines, result) = self.report.conclusion(row, &self.goal, waited);
        print(&lines);
        output::show(self.format, &row.json, String::new)?;
        if row.awaits_preparation
            && self.flags.wait.limit().is_some()
            && !self.flags.dry_run
            && !self.expects_preparation
        {
            return Err(Failure::new("topics wait for 'lockstep link prepare'"));
        }
        result
    }
}

fn print(lines: &[String]) {
    lines.iter().for_each(|line| print_message(&printable(line)));
}
