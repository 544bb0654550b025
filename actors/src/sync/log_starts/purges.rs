//! Decides, without I/O, how a move of the source's log starts changes a mirror's record of delayed deletions (ADR 38).

use std::collections::BTreeMap;
use std::ops::Range;

use catalog::delay::{Delayed, Purge};
use catalog::{Link, MirrorTopic};
use offset_rules::history::Snapshot;

/// The moves within this part of the delay share one deadline, so that a continuous purge stays a small record.
const PURGES_PER_DELAY: i64 = 24;
/// Purges that cannot follow pile up. Beyond this number, a new one joins the last.
const PURGES_MAX: usize = 32;
const UNREAD_MAX: usize = 5_000;

/// Returns true if nobody knows when the source deleted what the mirror has before the source's log start.
pub(super) fn needs_baseline(link: &Link, mirror: &MirrorTopic) -> bool {
    mirror.delayed.settled_starts.is_none()
        && (mirror.existing_topic().is_some() || !link.has_always_had_defaults())
}

/// Returns the source's log start up to which the record knows every deletion.
pub(super) fn covered(mirror: &MirrorTopic, partition: u32) -> i64 {
    let purged = mirror.delayed.purges.iter().filter_map(|purge| Some(purge.ranges.get(&partition)?.end));
    let settled = mirror.delayed.settled_starts.as_ref().and_then(|starts| starts.get(&partition));
    purged.chain(settled.copied()).fold(mirror.start_offset(partition as usize), i64::max)
}

/// Returns a measure of the record's size. Its fixed parts count as ten entries.
pub(super) fn entries(delayed: &Delayed) -> usize {
    let ranges = delayed.purges.iter().map(|purge| purge.ranges.len());
    let unread = delayed.unread.values().map(BTreeMap::len);
    10 + ranges.chain(unread).chain(delayed.settled_starts.as_ref().map(BTreeMap::len)).sum::<usize>()
}

/// Returns the first offset that a purge still protects.
pub(super) fn first_delayed(delayed: &Delayed, partition: u32) -> Option<i64> {
    delayed.purges.iter().filter_map(|purge| Some(purge.ranges.get(&partition)?.start)).min()
}

/// Adds a purge. `before` has the groups' positions from before it.
pub(super) fn add(
    (link, mirror): (&Link, &MirrorTopic),
    delayed: &mut Delayed,
    ranges: BTreeMap<u32, Range<i64>>,
    before: &Snapshot,
    now_ms: i64,
) {
    let is_same_topic = before.topics.get(&mirror.source_topic) == Some(&mirror.destination_topic_id);
    let mut count: usize = delayed.unread.values().map(BTreeMap::len).sum();
    for (group, offsets) in before.positions.iter().filter(|_| is_same_topic) {
        for (&partition, range) in &ranges {
            let at = data_path::clusters::log::topic_partition(&mirror.source_topic, partition);
            let Some(offset) =
                offsets.get(&at).map(|position| position.offset).filter(|offset| *offset < range.end)
            else {
                continue;
            };
            if delayed.unread.get(group.as_str()).is_some_and(|unread| unread.contains_key(&partition)) {
                continue;
            }
            count += 1;
            delayed.has_more_unread |= count > UNREAD_MAX;
            if count <= UNREAD_MAX {
                delayed
                    .unread
                    .entry(group.as_str().into())
                    .or_default()
                    .insert(partition, offset.max(range.start));
            }
        }
    }
    let is_full = delayed.purges.len() >= PURGES_MAX;
    let is_recent = |last: &Purge| {
        !last.is_accepted && now_ms - last.began_at_ms < link.deletion_delay_ms() / PURGES_PER_DELAY
    };
    match delayed.purges.last_mut().filter(|last| is_full || is_recent(last)) {
        Some(last) => {
            (last.at_ms, last.is_accepted) = (now_ms, false);
            for (partition, range) in ranges {
                last.ranges.entry(partition).or_insert(range.clone()).end = range.end;
            }
        }
        None => delayed.purges.push(Purge { began_at_ms: now_ms, at_ms: now_ms, ranges, is_accepted: false }),
    }
}

pub(super) fn is_due(link: &Link, purge: &Purge, now_ms: i64) -> bool {
    purge.is_accepted || now_ms - purge.at_ms >= link.deletion_delay_ms()
}

/// Returns the log start of each partition after the purges that are due.
pub(super) fn due_starts(link: &Link, delayed: &Delayed, now_ms: i64) -> BTreeMap<u32, i64> {
    let due = delayed.purges.iter().filter(|purge| is_due(link, purge, now_ms));
    due.flat_map(|purge| &purge.ranges).map(|(partition, range)| (*partition, range.end)).collect()
}

/// Ends the delay of one partition's offsets below `start`.
pub(super) fn end(delayed: &mut Delayed, partition: u32, start: i64) {
    delayed.settled_starts.get_or_insert_default().insert(partition, start);
    for purge in &mut delayed.purges {
        purge.ranges.retain(|index, range| *index != partition || range.end > start);
    }
    delayed.purges.retain(|purge| !purge.ranges.is_empty());
    let next = first_delayed(delayed, partition);
    delayed.unread.retain(|_, unread| {
        if let Some((offset, next)) = unread.remove(&partition).zip(next) {
            unread.insert(partition, offset.max(next));
        }
        !unread.is_empty()
    });
    delayed.has_more_unread &= !delayed.purges.is_empty();
}
