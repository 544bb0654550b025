//! `lockstep replay`: appends the records of an export to their topics, once (ADR 37).
//!
//! `files` reads the export, `index` keeps the comparison with the cluster, and `partition` plans and sends. The files
//! stay on this machine, so the CLI applies the node's rules to them, and the node applies them again to each request.

mod files;
mod index;
mod partition;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use api_model::text::{counted, named};
use api_model::{DigestRecords, RecordDigests, ReplayCounts, ReplayRecords, ReplayedRecords};
use clap::Args;
use serde_json::{Value, json};

use self::files::Export;
use self::partition::{Plan, REQUEST_BYTES, Session, Target};
use crate::Remote;
use crate::client::Client;
use crate::failure::Failure;
use crate::output::{self, print_message};
use crate::terminal::progress::{ProgressBar, Share};

const EXAMPLE: &str = "\
Example: after a failback, give the clients in west the records that only east had:
  lockstep replay only-in-east --cluster west --dry-run
  lockstep replay only-in-east --cluster west";

/// The number of records between two updates of the progress.
const PROGRESS_STEP: u64 = 1_024;
/// The number of topics that a warning names.
const NAMED_MAX: usize = 5;

#[derive(Debug, Args)]
#[command(after_help = EXAMPLE)]
pub struct ReplayCommand {
    /// Export files, or directories that --export has written
    #[arg(value_name = "PATH", required = true)]
    paths: Vec<PathBuf>,
    /// Registered cluster in which the topics' clients write
    #[arg(long, value_name = "CLUSTER")]
    cluster: String,
    /// Show the plan without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Accept the plan without the confirmation prompt (required without a terminal)
    #[arg(long, visible_alias = "force")]
    yes: bool,
    #[command(flatten)]
    remote: Remote,
}

type ByTopic = BTreeMap<String, ReplayCounts>;

impl Target for (Client, &str) {
    fn digests(&self, body: &DigestRecords) -> Result<RecordDigests, Failure> {
        self.0.digest_records(self.1, body)
    }

    fn replay(&self, body: &ReplayRecords) -> Result<ReplayedRecords, Failure> {
        self.0.replay_records(self.1, body)
    }
}

impl ReplayCommand {
    pub fn run(self) -> Result<(), Failure> {
        let target = (self.remote.client(), self.cluster.as_str());
        // A wrong name or key should not have to wait for large files.
        target.0.cluster(&self.cluster)?;
        let mut bar = ProgressBar::start();
        let export = Export::scan(&self.paths, |path, line| {
            if line % PROGRESS_STEP == 0 {
                bar.show_or_log(None, &format!("checking {}", path.display()));
            }
        })?;
        drop(bar);
        output::warn(&Vec::from_iter(
            export.empty_files.iter().map(|path| format!("{} has no records", path.display())),
        ));
        index::with_index(|index| {
            let mut session = Session {
                target: &target,
                index,
                request_bytes: REQUEST_BYTES,
                progress: progress("compared", export.lines),
            };
            let plans = (0..)
                .zip(&export.partitions)
                .map(|(number, (at, sections))| session.plan(number, at, sections));
            let plans = plans.collect::<Result<Vec<_>, _>>()?;
            session.progress = Box::new(|_| {});
            if self.confirm(&plans)? {
                let lines =
                    plans.iter().filter(|plan| plan.has_work()).map(|plan| records(&plan.counts)).sum();
                session.progress = progress("replayed", lines);
                self.replay(session, plans)?;
            }
            Ok(())
        })
    }

    /// Shows the plan, and returns true if it is to be carried out.
    fn confirm(&self, plans: &[Plan<'_>]) -> Result<bool, Failure> {
        let mut planned = ByTopic::new();
        plans.iter().for_each(|plan| *planned.entry(plan.next.topic.clone()).or_default() += plan.counts);
        let (total, has_work) = (sum(&planned), plans.iter().any(Plan::has_work));
        if self.dry_run || !has_work {
            output::show(self.remote.output, &self.data(&planned, true), || table(&planned, "TO APPEND"))?;
        } else {
            // Stdout gets only the result.
            print_message(&table(&planned, "TO APPEND"));
        }
        output::warn(&warnings(plans));
        let mut work = format!("{} to cluster '{}'", counted(total.appended, "record"), self.cluster);
        if total.restored_keys > 0 {
            work += &format!(", and the newer values of {} again", counted(total.restored_keys, "key"));
        }
        match (has_work, self.dry_run) {
            (false, _) => print_message(&format!("Nothing is left to append to cluster '{}'.", self.cluster)),
            (true, true) => print_message(&format!("Would append {work}.")),
            (true, false) => output::confirm(&format!("Append {work}? This cannot be undone."), self.yes)?,
        }
        Ok(has_work && !self.dry_run)
    }

    fn replay(&self, mut session: Session<'_, '_>, mut plans: Vec<Plan<'_>>) -> Result<(), Failure> {
        let mut outcome = ByTopic::new();
        let result = plans.iter_mut().try_for_each(|plan| {
            let counts = outcome.entry(plan.next.topic.clone()).or_default();
            session.replay(plan, counts)
        });
        drop(session);
        output::show(self.remote.output, &self.data(&outcome, result.is_ok()), || {
            table(&outcome, "APPENDED")
        })?;
        let ReplayCounts { appended, restored_keys, .. } = sum(&outcome);
        if restored_keys > 0 {
            print_message(&format!(
                "Wrote the newer values of {} again, because replayed records had landed behind them.",
                counted(restored_keys, "key")
            ));
        }
        let appended = format!("{} to cluster '{}'", counted(appended, "record"), self.cluster);
        match result {
            Ok(()) => print_message(&format!("Appended {appended}.")),
            Err(_) => {
                print_message(&format!("The replay is incomplete. It has appended at least {appended}."))
            }
        }
        result.map_err(|failure| failure.hint("run the command again. It continues, and doubles no record"))
    }

    fn data(&self, topics: &ByTopic, is_complete: bool) -> Value {
        let rows = topics.iter().map(|(topic, counts)| json!({"topic": topic, "counts": counts}));
        json!({
            "cluster": self.cluster,
            "dry_run": self.dry_run,
            "complete": is_complete,
            "counts": sum(topics),
            "topics": Vec::from_iter(rows),
        })
    }
}

fn progress(verb: &'static str, total: u64) -> Box<dyn FnMut(u64)> {
    let (mut bar, mut done) = (ProgressBar::start(), 0_u64);
    Box::new(move |more| {
        done += more;
        if more == 0 || done % PROGRESS_STEP == 0 {
            let share = Share { done: done as i64, total: total as i64 };
            bar.show_or_log(Some(share), &format!("{done} of {} {verb}", counted(total, "record")));
        }
    })
}

fn sum(topics: &ByTopic) -> ReplayCounts {
    let mut total = ReplayCounts::default();
    topics.values().for_each(|counts| total += *counts);
    total
}

/// Returns the counts in which each record is once, in the order of the table's columns.
fn columns(counts: &ReplayCounts) -> [u64; 7] {
    let ReplayCounts { appended, present, superseded, aborted, undecided, fillers, keyless, .. } = *counts;
    [appended, present, superseded, aborted, undecided, fillers, keyless]
}

fn records(counts: &ReplayCounts) -> u64 {
    columns(counts).iter().sum()
}

fn table(topics: &ByTopic, appended: &str) -> String {
    let header = ["TOPIC", appended, "PRESENT", "SUPERSEDED", "ABORTED", "UNDECIDED", "FILLERS", "KEYLESS"];
    let row = |(topic, counts): (&String, _)| {
        std::iter::once(topic.clone()).chain(columns(counts).map(|count| count.to_string())).collect()
    };
    output::table(&header, topics.iter().map(row))
}

fn warnings(plans: &[Plan<'_>]) -> Vec<String> {
    let warning = |count: fn(&Plan<'_>) -> u64, text: &str| {
        let concerned = plans.iter().filter(|plan| count(plan) > 0);
        let topics = BTreeSet::from_iter(concerned.map(|plan| plan.next.topic.as_str()));
        let records = counted(plans.iter().map(count).sum::<u64>(), "record");
        (!topics.is_empty())
            .then(|| format!("{records} of {}: {text}", named("topic", topics.iter(), NAMED_MAX)))
    };
    let undecided = "skipped, because a transaction was open during the export. To replay one that was committed, \
         set its field transaction to COMMITTED";
    let expired = "older than retention.ms, so Kafka may delete them before they are read. Raise it first";
    let deleted = "older than delete.retention.ms, so a key that clients have deleted since may return";
    let all = [
        warning(|plan| plan.counts.undecided, undecided),
        warning(|plan| plan.expired, expired),
        warning(|plan| plan.beyond_tombstones, deleted),
    ];
    all.into_iter().flatten().collect()
}
