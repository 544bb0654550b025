//! The lines of `lockstep mirror describe` about records that the source has and the mirror lacks.

use api_model::limits::MESSAGE_NAMES_MAX;
use api_model::text::capped;
use api_model::{DeletedEarlyRow, KeylessRecordsRow};

pub fn deleted_early(rows: &[DeletedEarlyRow]) -> Option<(&'static str, String)> {
    let ranges = list(rows, |row| {
        format!("offsets {} to {} of partition {}", row.first_offset, row.last_offset, row.partition)
    })?;
    let text = format!(
        "The mirror deleted {ranges} while the source still had them, and its retention does not explain that. To copy \
         them again, mirror the source under another name."
    );
    Some(("Deleted early", text))
}

pub fn keyless_records(rows: &[KeylessRecordsRow]) -> Option<(&'static str, String)> {
    let counts = list(rows, |row| {
        format!("{} in partition {} up to offset {}", row.count, row.partition, row.last_offset)
    })?;
    let total: u64 = rows.iter().map(|row| row.count).sum();
    let text = format!(
        "{total} records without a key, which a compacted topic rejects ({counts}). The source's log \
         cleaner removes them too."
    );
    Some(("Left out", text))
}

pub(super) fn list<T>(rows: &[T], show: impl Fn(&T) -> String) -> Option<String> {
    let named = capped(rows.iter().map(show), MESSAGE_NAMES_MAX, |more| {
        format!("and some in {more} more partitions")
    });
    (!named.is_empty()).then(|| named.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_names_the_first_partitions_and_counts_all_records() {
        assert_eq!((deleted_early(&[]), keyless_records(&[])), (None, None));
        let row = |partition| KeylessRecordsRow { partition, count: 3, last_offset: 7 };
        let (_, text) = keyless_records(&(0..10).map(row).collect::<Vec<_>>()).expect("a line");
        assert!(text.starts_with("30 records without a key"), "{text}");
        assert!(text.contains("3 in partition 7 up to offset 7, and some in 2 more partitions)"), "{text}");
    }
}
