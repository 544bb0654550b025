//! Compares the log starts of a stopping mirror and its source. Equal log ends do not prove that the mirror holds
//! everything, because the destination may have deleted records that the source still has.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use api_model::limits::MESSAGE_NAMES_MAX;
use api_model::text::capped;
use catalog::MirrorTopic;

/// The time limit of a request for the source's log starts. The source has just responded.
pub(super) const LIMIT: Duration = Duration::from_secs(5);

/// Returns a remark if the source holds offsets below the mirror's log start, or if that could not be checked.
///
/// The mirror must be read first. If both delete a segment meanwhile, the source's start is then the later one.
pub(super) fn missing_offsets(
    mirror: &MirrorTopic,
    at_mirror: &[i64],
    at_source: Option<&BTreeMap<u32, i64>>,
) -> Option<String> {
    let range = |partition: usize| {
        // The offsets before a chosen start offset were never meant to be mirrored.
        let from = mirror.start_offset(partition).max(*at_source?.get(&(partition as u32))?);
        Some(from..*at_mirror.get(partition)?)
    };
    match (0..mirror.partitions.len()).map(range).collect::<Option<Vec<_>>>() {
        Some(ranges) => remark(&ranges),
        None => Some("the log starts of the topic and its source could not be compared".into()),
    }
}

/// Returns a remark that lists the missing offsets, if there are any. `missing` is indexed by partition.
fn remark(missing: &[Range<i64>]) -> Option<String> {
    let missing: Vec<_> = missing.iter().enumerate().filter(|(_, range)| !range.is_empty()).collect();
    let count: i64 = missing.iter().map(|(_, range)| range.end - range.start).sum();
    let name = |(partition, range): &(usize, &Range<i64>)| {
        format!("partition {partition} offsets {} to {}", range.start, range.end - 1)
    };
    let named = capped(missing.iter().map(name), MESSAGE_NAMES_MAX, |more| format!("{more} more partitions"));
    (count > 0).then(|| {
        format!("the source still holds {count} offsets below this topic's log start ({})", named.join(", "))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_partitions_that_start_later_than_their_source_are_named() {
        assert_eq!(remark(&[0..0, Range { start: 9, end: 4 }]), None);
        let expected =
            "the source still holds 7 offsets below this topic's log start (partition 1 offsets 3 to 9)";
        assert_eq!(remark(&[5..5, 3..10]).as_deref(), Some(expected));
    }
}
