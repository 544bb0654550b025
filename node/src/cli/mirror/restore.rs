//! `lockstep mirror truncate-and-restore`: what would go is counted, exported when that is wanted, and asked about
//! before anything is deleted.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use serde::Serialize;

use super::stop::{begun, named, say_refused, wait_for};
use super::{Client, Failure, Remote, Several, escaped, output, say, typed};
use crate::api::types::{AlterMirrorRow, DivergentPartition, DivergentRecords, RecordRow, RestoreMirrors};

#[derive(Debug, Args)]
pub struct Restore {
    #[command(flatten)]
    several: Several,
    /// Write what would be lost to this new file first: a JSON object a line, keys, values and headers in base64
    #[arg(long, value_name = "FILE")]
    export: Option<PathBuf>,
    /// The link that leads back, when several do and none of them has this one's name
    #[arg(long, value_name = "LINK")]
    back_link: Option<String>,
    /// Where the logs can't be compared: count from where mirroring ended, and miss what a source took in place of lost records
    #[arg(long)]
    skip_comparison: bool,
    /// Wait until the sources are deleted and are mirrors, for so long at most; they catch up from then on
    #[arg(long, value_name = "TIME", num_args = 0..=1, require_equals = true, default_missing_value = "60s", value_parser = humantime::parse_duration)]
    wait: Option<Duration>,
    /// Don't ask; required without a terminal
    #[arg(long)]
    yes: bool,
}

/// A line of the export.
#[derive(Serialize)]
struct Line<'a> {
    topic: &'a str,
    #[serde(flatten)]
    record: &'a RecordRow,
}

impl Restore {
    pub fn run(self, remote: &Remote, client: &Client) -> Result<(), Failure> {
        let Self { several, export, back_link, skip_comparison, wait, yes } = self;
        let mirrors = several.of.path(client)?;
        let back = back_link.map(|name| format!("&back_link={}", escaped(&name))).unwrap_or_default();
        let ask = |validate_only: bool, body: &RestoreMirrors| -> Result<_, Failure> {
            let path = format!("{mirrors}:truncate-and-restore?validate_only={validate_only}{back}");
            let answer = client.post(&path, body)?;
            let rows: Vec<AlterMirrorRow> = typed(&answer["data"])?;
            Ok((answer, rows))
        };
        let body = several.body();
        let (answer, rows) = ask(
            true,
            &RestoreMirrors {
                mirror_topic_names: body.mirror_topic_names,
                mirror_topic_name_pattern: body.mirror_topic_name_pattern,
                skip_comparison,
                ..RestoreMirrors::default()
            },
        )?;
        several.require_match(remote, &rows)?;
        let (total, mut refused) = (rows.len(), say_refused(&rows));
        let taken = rows.into_iter().filter(|row| row.error_code.is_none());
        let topics: Vec<(String, Vec<DivergentPartition>)> =
            taken.map(|row| (row.mirror_topic_name, row.source_partitions.unwrap_or_default())).collect();
        let shown: Vec<String> = topics.iter().map(|(topic, partitions)| fate(topic, partitions)).collect();
        if !several.dry_run && !topics.is_empty() {
            let question =
                format!("Delete and mirror anew the source of {}? What only it has is lost.", named(&shown));
            output::confirm(&question, yes)?;
        }
        if let Some(file) = export.filter(|_| !topics.is_empty()) {
            let records = write(client, &mirrors, &back, &topics, &file)?;
            say(&format!("Exported {records} records to {}.", file.display()));
        }
        if several.dry_run {
            shown
                .iter()
                .for_each(|topic| say(&format!("Would delete and mirror anew the source of {topic}.")));
            output::show(remote.output, &answer["data"], String::new)?;
        } else if !topics.is_empty() {
            let ends = |partitions: Vec<DivergentPartition>| {
                partitions.into_iter().map(|partition| partition.log_end_offset).collect()
            };
            // Only what was shown, and only if that is still all.
            let body = RestoreMirrors {
                mirror_topic_names: Some(topics.iter().map(|(topic, _)| topic.clone()).collect()),
                mirror_topic_name_pattern: None,
                skip_comparison,
                source_log_ends: topics
                    .into_iter()
                    .map(|(topic, partitions)| (topic, ends(partitions)))
                    .collect(),
            };
            let (answer, rows) = ask(false, &body)?;
            refused += say_refused(&rows);
            let begun = begun(rows);
            begun.keys().for_each(|topic| say(&format!("Restores the source of '{topic}'.")));
            output::show(remote.output, &answer["data"], String::new)?;
            if let Some(limit) = wait {
                if begun.values().any(Option::is_none) {
                    return Err(Failure::new(
                        "this node is too old to be waited for: 'lockstep mirror list' shows how far it is",
                    ));
                }
                wait_for(client, &mirrors, &begun, limit)?;
            }
        }
        match refused {
            0 => Ok(()),
            _ => Err(Failure::new(format!("{refused} of {total} mirror topics failed"))),
        }
    }
}

fn fate(topic: &str, partitions: &[DivergentPartition]) -> String {
    let lost: i64 = partitions.iter().map(DivergentPartition::offsets).sum();
    format!("{topic} ({lost} offsets that only the source has)")
}

/// How many records there were. Nothing may be deleted before they are safe.
fn write(
    client: &Client,
    mirrors: &str,
    back: &str,
    topics: &[(String, Vec<DivergentPartition>)],
    path: &Path,
) -> Result<u64, Failure> {
    let failed = |error: io::Error| Failure::new(format!("can't write {}: {error}", path.display()));
    let mut file = BufWriter::new(File::create_new(path).map_err(failed)?);
    let mirrors = mirrors.replacen("/kafka/v3/", "/lockstep/v1/", 1);
    let mut records = 0;
    for (topic, partitions) in topics {
        let ranges = partitions.iter().flat_map(|of| of.ranges().map(|range| (of.partition, range)));
        for (partition, range) in ranges {
            let mut next = range.start;
            while next < range.end {
                let query = format!("partition={partition}&offset={next}{back}");
                let path = format!("{mirrors}/{}/divergent-records?{query}", escaped(topic));
                let found: DivergentRecords = typed(&client.get(&path)?)?;
                if found.next_offset <= next {
                    let message = format!("{topic}[{partition}] ends at offset {next} by now: look again");
                    return Err(Failure::new(message));
                }
                for record in found.records.iter().filter(|record| record.offset < range.end) {
                    serde_json::to_writer(&mut file, &Line { topic, record })
                        .map_err(|e| failed(e.into()))?;
                    file.write_all(b"\n").map_err(failed)?;
                    records += 1;
                }
                next = found.next_offset;
            }
        }
    }
    let file = file.into_inner().map_err(|error| failed(error.into_error()))?;
    file.sync_all().map_err(failed)?;
    Ok(records)
}
