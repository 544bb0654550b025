//! `lockstep link sync-offsets --late`: brings one group forward on promoted topics.

use api_model::text::{counted, printable};
use api_model::{LateOffsets, LateOutcome, SyncLateGroup};

use crate::Remote;
use crate::client::{Client, LinkName};
use crate::failure::Failure;
use crate::output::{self, print_message};

pub fn run(
    remote: &Remote,
    client: &Client,
    link: &LinkName,
    group: String,
    dry_run: bool,
) -> Result<(), Failure> {
    let name = printable(&group);
    let result = client.sync_late_group(link, &SyncLateGroup { consumer_group_id: group }, dry_run)?;
    output::show(remote.output, &result.json, || table(&result))?;
    let verb = if dry_run { "Would move" } else { "Moved" };
    let moved = counted(count(&result, &LateOutcome::Moved), "partition");
    if !result.offsets.is_empty() {
        print_message(&format!("{verb} group '{name}' forward in {moved}."));
    }
    check(&result)
}

fn count(result: &LateOffsets, outcome: &LateOutcome) -> usize {
    result.offsets.iter().filter(|row| row.outcome == *outcome).count()
}

fn table(result: &LateOffsets) -> String {
    let cells = result.offsets.iter().map(|row| {
        vec![
            row.mirror_topic_name.clone(),
            row.partition.to_string(),
            row.source_offset.to_string(),
            output::or_dash(row.destination_offset),
            row.outcome.to_string(),
        ]
    });
    output::table(&["TOPIC", "PARTITION", "SOURCE", "DESTINATION BEFORE", "OUTCOME"], cells)
}

/// Fails if the group may read records again at the destination.
fn check(result: &LateOffsets) -> Result<(), Failure> {
    if !result.problems.is_empty() {
        return Err(Failure::new(printable(&result.problems.join("; "))));
    }
    if result.offsets.is_empty() {
        return Err(Failure::new("the source has no offset of this group in a promoted topic of the link")
            .hint("check the group's name. Topics that were failed over are left out"));
    }
    match count(result, &LateOutcome::Kept) {
        0 => Ok(()),
        kept => Err(Failure::new(format!(
            "the group stays behind in {}, because it may have committed at the destination",
            counted(kept, "partition")
        ))
        .hint("to skip to the source's offsets all the same, set them with kafka-consumer-groups.sh")),
    }
}

#[cfg(test)]
mod tests {
    use api_model::LateOffsetRow;

    use super::*;

    #[test]
    fn an_unknown_group_and_a_kept_offset_are_no_success() {
        let with = |outcome| LateOffsets {
            offsets: vec![LateOffsetRow {
                mirror_topic_name: "orders".into(),
                partition: 0,
                source_offset: 9,
                destination_offset: Some(5),
                outcome,
            }],
            problems: Vec::new(),
        };
        assert!(check(&with(LateOutcome::Moved)).is_ok());
        assert!(check(&with(LateOutcome::Kept)).is_err());
        assert!(check(&LateOffsets::default()).is_err());
    }
}
