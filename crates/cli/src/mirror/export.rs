//! `lockstep mirror export`: saves the destination's records before an operator deletes a topic.

use std::path::PathBuf;

use api_model::DivergentPartition;
use api_model::text::counted;
use clap::Args;
use serde_json::json;

use super::LinkArgs;
use crate::Remote;
use crate::client::{Client, ExportSide, LinkName};
use crate::failure::Failure;
use crate::output::{self, print_message};
use crate::record_export::RecordExport;

#[derive(Debug, Args)]
pub struct Export {
    /// Name of the mirror topic
    topic: String,
    #[command(flatten)]
    of: LinkArgs,
    /// New file for the records (JSON Lines, with keys, values and headers in base64). Only you can read it
    #[arg(long, value_name = "FILE")]
    file: PathBuf,
}

impl Export {
    pub fn run(self, remote: &Remote, client: &Client) -> Result<(), Failure> {
        let Self { topic, of, file } = self;
        let link = &of.find(client)?;
        let partitions = read_ends(client, link, &topic)?;
        let export = RecordExport { client, link, side: ExportSide::Destination };
        let records = export.write_file(&[(topic.clone(), partitions.clone())], &file)?;
        print_message(&format!("Exported {} to {}.", counted(records, "record"), file.display()));
        output::show(remote.output, &json!({"mirror_topic_name": topic, "records": records}), String::new)?;
        if read_ends(client, link, &topic)? != partitions {
            return Err(Failure::new(
                "the topic has grown during the export; stop its producers, and export it again",
            ));
        }
        Ok(())
    }
}

/// Returns each partition with all its offsets. The node skips those that the source has too.
fn read_ends(client: &Client, link: &LinkName, topic: &str) -> Result<Vec<DivergentPartition>, Failure> {
    let mut partitions = Vec::new();
    let mut count = 1_u32;
    while partitions.len() < count as usize {
        let partition = partitions.len() as u32;
        let page = client.divergent_records(link, ExportSide::Destination, topic, partition, i64::MAX)?;
        let page: api_model::DivergentRecords = crate::client::parse_text(&page)?;
        let Some((log_end_offset, all)) = page.end_offset.zip(page.num_partitions) else {
            return Err(Failure::new("the node does not say where the topic ends"));
        };
        count = all;
        partitions.push(DivergentPartition {
            partition,
            log_start_offset: 0,
            mirrored_start_offset: 0,
            mirrored_end_offset: 0,
            log_end_offset,
        });
    }
    Ok(partitions)
}
