//! The text about fillers in `lockstep mirror describe` and in the preview of a stop.

use std::collections::BTreeMap;

use api_model::states::MirrorStatus;
use api_model::{FillersRow, MirrorRow};

use super::omissions::list;

/// Returns the line about the fillers before the first record, if the mirror has written any or may do so.
pub fn prefix(row: &MirrorRow) -> Option<(&'static str, String)> {
    let written = row.gap_offsets_filled.map_or(0, |filled| filled.prefix);
    let text = format!(
        "{written} written before the first record since the nodes started; consumers can read such records until they \
         are deleted, and can skip them by the header __lockstep.filler"
    );
    let is_expected = row.mirror_status == MirrorStatus::PendingSynchronize && row.first_copy.is_empty();
    (written > 0 || is_expected).then_some(("Prefix fillers", text))
}

/// Returns one line for each group of partitions that wait for the same thing.
pub fn lines(label: &'static str, rows: &[FillersRow]) -> Vec<(&'static str, String)> {
    let mut by_message: BTreeMap<&str, Vec<FillersRow>> = BTreeMap::new();
    for row in rows {
        by_message.entry(&row.message).or_default().push(row.clone());
    }
    by_message
        .iter()
        .filter_map(|(message, rows)| Some((label, format!("{}: {message}", list(rows, range)?))))
        .collect()
}

/// Returns the clauses that follow a topic's lag in the preview of a stop. `effect` applies to a leader's fillers.
pub fn preview(row: &MirrorRow, effect: &str) -> String {
    let effect = if row.stop_result.is_some() { "were left by the stop" } else { effect };
    clauses(&row.uncleaned_fillers, &row.follower_fillers, effect)
}

pub fn clauses(on_leaders: &[FillersRow], on_followers: &[FillersRow], effect: &str) -> String {
    let on_leaders = list(on_leaders, range).map(|ranges| format!("; fillers {effect}: {ranges}"));
    let on_followers =
        list(on_followers, range).map(|ranges| format!("; followers may hold fillers: {ranges}"));
    on_leaders.into_iter().chain(on_followers).collect()
}

fn range(FillersRow { partition, from_offset, to_offset, .. }: &FillersRow) -> String {
    match to_offset {
        Some(to) => format!("partition {partition} from offset {from_offset} to {}", to - 1),
        None => format!("partition {partition} from offset {from_offset}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_with_the_same_message_share_a_line() {
        let row = |partition, to_offset, message: &str| FillersRow {
            partition,
            from_offset: 2,
            to_offset,
            message: message.into(),
        };
        let found = lines("Fillers", &[row(0, Some(9), "a"), row(1, None, "b"), row(2, None, "a")]);
        assert_eq!(found[0].1, "partition 0 from offset 2 to 8, partition 2 from offset 2: a");
        assert_eq!(found[1].1, "partition 1 from offset 2: b");
    }
}
