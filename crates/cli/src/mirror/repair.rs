//! `lockstep mirror repair`: empties the failed partitions that differ from their source.

use std::path::PathBuf;

use api_model::text::{counted, named};
use api_model::{DivergentPartition, RepairedPartition};
use clap::Args;

use super::LinkArgs;
use crate::Remote;
use crate::client::{Client, ExportSide};
use crate::failure::Failure;
use crate::output::{self, print_message};
use crate::record_export::RecordExport;

const NAMED_MAX: usize = 10;
const COLUMNS: [&str; 4] = ["PARTITION", "OFFSETS TO DELETE", "ONLY IN THE MIRROR", "SOURCE"];

#[derive(Debug, Args)]
pub struct Repair {
    /// Name of the mirror topic
    topic: String,
    #[command(flatten)]
    of: LinkArgs,
    /// First export the records that differ from the source's to this new file (JSON Lines, with keys, values and
    /// headers in base64). Only you can read it
    #[arg(long, value_name = "FILE")]
    export: Option<PathBuf>,
    /// Delete those records without saving them
    #[arg(long, conflicts_with = "export")]
    discard: bool,
    /// Show the partitions without changing them
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation prompt (required without a terminal)
    #[arg(long, visible_alias = "force")]
    yes: bool,
}

impl Repair {
    pub fn run(self, remote: &Remote, client: &Client) -> Result<(), Failure> {
        let Self { topic, of, export, discard, dry_run, yes } = self;
        let link = &of.find(client)?;
        let plan = client.repair_partitions(link, &topic, None)?;
        let table = || output::table(&COLUMNS, plan.partitions.iter().map(row));
        let ready = Vec::from_iter(plan.partitions.iter().filter(|partition| partition.is_ready()));
        if dry_run || ready.is_empty() {
            output::show(remote.output, &plan.json, table)?;
            return check_none_waits(&plan.partitions);
        }
        table().lines().for_each(print_message);
        if export.is_none() && !discard {
            return Err(Failure::new(
                "nothing was deleted, because only the mirror has some of these records",
            )
            .hint("save them with 'lockstep mirror repair TOPIC --link LINK --export FILE', or give them up with --discard"));
        }
        let prompt = format!(
            "Delete all records of {} of the mirror '{topic}'? A failover will lack what the source has at these offsets.",
            partitions(ready.iter().copied())
        );
        output::confirm(&prompt, yes)?;
        if let Some(file) = export {
            let topics = [(topic.clone(), ready.into_iter().map(to_export).collect())];
            let records =
                RecordExport { client, link, side: ExportSide::Destination }.write_file(&topics, &file)?;
            print_message(&format!("Exported {} to {}.", counted(records, "record"), file.display()));
        }
        let ends = plan.partitions.iter().map(|partition| partition.log_end_offset).collect();
        let result = client.repair_partitions(link, &topic, Some(ends))?;
        let (emptied, ordered): (Vec<_>, Vec<_>) =
            result.partitions.iter().filter(|found| found.is_ready()).partition(|found| found.is_emptied);
        if !emptied.is_empty() {
            print_message(&format!("Emptied {}.", partitions(emptied.into_iter())));
        }
        if !ordered.is_empty() {
            print_message(&format!(
                "The deletion in {} is ordered, and has not happened yet. To follow it, run: lockstep mirror describe \
                 {topic} --link {}",
                partitions(ordered.into_iter()),
                link.name
            ));
        }
        output::show(remote.output, &result.json, String::new)?;
        check_none_waits(&result.partitions)
    }
}

fn partitions<'a>(partitions: impl Iterator<Item = &'a RepairedPartition>) -> String {
    named("partition", partitions.map(|found| found.partition), NAMED_MAX)
}

fn row(found: &RepairedPartition) -> Vec<String> {
    let range = |start: i64, end: i64| {
        if start < end { format!("{start} to {}", end - 1) } else { "none".to_owned() }
    };
    let source = match found.log_end_offset - found.source_end_offset {
        missing @ 1.. => format!("needs {}", counted(missing, "more offset")),
        _ => format!("has {}", range(found.source_start_offset, found.source_end_offset)),
    };
    let [deleted, own] =
        [found.log_start_offset, found.diverged_offset].map(|start| range(start, found.log_end_offset));
    vec![found.partition.to_string(), deleted, own, source]
}

fn to_export(found: &RepairedPartition) -> DivergentPartition {
    DivergentPartition {
        partition: found.partition,
        log_start_offset: found.log_start_offset,
        mirrored_start_offset: found.log_start_offset,
        mirrored_end_offset: found.diverged_offset,
        log_end_offset: found.log_end_offset,
    }
}

fn check_none_waits(all: &[RepairedPartition]) -> Result<(), Failure> {
    let mut waiting = all.iter().filter(|partition| !partition.is_ready()).peekable();
    if waiting.peek().is_none() {
        return Ok(());
    }
    Err(Failure::new(format!("the source has not passed the mirror's end in {}", partitions(waiting)))
        .hint("repeat the command once the source has more records there"))
}
