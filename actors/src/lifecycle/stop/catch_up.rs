//! Decides, without I/O, whether a promotion has caught up (CT-4).
//!
//! Every mirror partition must end at the source's log end offset, which is read after the mirror's. In
//! addition, no source log end may have moved during the quiet time.

use std::collections::BTreeMap;
use std::time::Duration;

use api_model::limits::MESSAGE_NAMES_MAX;
use api_model::text::{list, plural};
use tokio::time::Instant;

/// The time for which the source must receive no records. A producer that is only slow writes again within
/// this time.
pub const QUIET: Duration = Duration::from_secs(10);

/// The time after which a lag that does not change is explained. It exceeds the waits of a handover.
const STALLED_AFTER: Duration = Duration::from_secs(60);

/// The log end offsets of one partition. The mirror's offset was read first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEndPair {
    pub mirror: i64,
    pub source: i64,
}

#[derive(Debug, PartialEq, Eq)]
pub enum CatchUpProgress {
    Done,
    Waiting {
        /// A description of what the promotion waits for.
        message: String,
        /// The first partition that is unknown, behind, ahead or still receiving records.
        partition: u32,
    },
}

#[derive(Debug, Default)]
pub struct CatchUp {
    /// The source's log end offset of each partition, and the time at which that offset was first observed.
    source_ends: BTreeMap<u32, (i64, Instant)>,
    /// The log ends of each partition that is behind, and the time at which both were first observed.
    lagging: BTreeMap<u32, (LogEndPair, Instant)>,
    quiet_at: Option<Instant>,
    /// True if the source is a kept copy, which no producer writes to. Two equal readings are then enough.
    pub is_source_closed: bool,
}

impl CatchUp {
    /// Returns the end of the quiet time, if the latest reading has left nothing else to wait for.
    pub fn quiet_at(&self) -> Option<Instant> {
        self.quiet_at
    }

    pub fn source_ends(&self) -> impl Iterator<Item = i64> {
        self.source_ends.values().map(|(end, _)| *end)
    }

    /// Returns a number that changes when the source receives a record.
    pub fn source_ends_sum(&self) -> i64 {
        self.source_ends().fold(0, i64::wrapping_add)
    }

    /// Takes one reading of all partitions and returns the progress. `None` marks a partition that could not
    /// be read.
    ///
    /// The source's log ends were valid at some moment between `requested_at` and `received_at`. A late
    /// response therefore does not prove that the source was quiet until it arrived.
    pub fn update(
        &mut self,
        requested_at: Instant,
        received_at: Instant,
        partitions: &BTreeMap<u32, Option<LogEndPair>>,
    ) -> CatchUpProgress {
        self.record_lags(received_at, partitions);
        self.quiet_at = None;
        let mut unknown = Vec::new();
        let mut behind = Vec::new();
        let mut ahead = Vec::new();
        let mut moving = Vec::new();
        let (mut lag, mut surplus) = (0, 0);
        let mut quiet_at = requested_at;
        for (partition, ends) in partitions {
            let Some(ends) = ends else {
                // The source may have received records in the meantime, so the quiet time restarts.
                self.source_ends.remove(partition);
                unknown.push(*partition);
                continue;
            };
            let (end, since) = self.source_ends.entry(*partition).or_insert((ends.source, received_at));
            if *end != ends.source {
                (*end, *since) = (ends.source, received_at);
            }
            let until = if self.is_source_closed { *since } else { *since + QUIET };
            if requested_at < until {
                quiet_at = quiet_at.max(until);
                moving.push(*partition);
            }
            if ends.mirror < ends.source {
                lag += ends.source - ends.mirror;
                behind.push(*partition);
            } else if ends.mirror > ends.source {
                surplus += ends.mirror - ends.source;
                ahead.push(*partition);
            }
        }
        if let Some(&partition) = unknown.first() {
            let message = format!("{} to be readable at both clusters", format_partitions(&unknown));
            return CatchUpProgress::Waiting { message, partition };
        }
        if let Some(&partition) = behind.first().or(ahead.first()) {
            let mut waits = Vec::new();
            if !behind.is_empty() {
                waits.push(format!("{} to catch up: {lag} offsets", format_partitions(&behind)));
            }
            if !ahead.is_empty() {
                waits.push(format!(
                    "the source's log end of {}: the mirror is {surplus} offsets ahead of the end that the source \
                     reports. If the source has lost records, the partition fails. If it reports too low an end, write \
                     a single record to each such source partition, or end the promotion with 'lockstep mirror failover'",
                    format_partitions(&ahead)
                ));
            }
            return CatchUpProgress::Waiting { message: waits.join(", and "), partition };
        }
        if let Some(&partition) = moving.first() {
            self.quiet_at = Some(quiet_at);
            let left = quiet_at.saturating_duration_since(requested_at).as_secs_f32();
            let message = format!(
                "the source to be quiet: the log end of {} must stand still for {} s; {left:.0} s more if \
                 no record arrives",
                format_partitions(&moving),
                QUIET.as_secs()
            );
            return CatchUpProgress::Waiting { message, partition };
        }
        CatchUpProgress::Done
    }

    fn record_lags(&mut self, now: Instant, partitions: &BTreeMap<u32, Option<LogEndPair>>) {
        let lagging = partitions.iter().filter_map(|(partition, ends)| {
            let ends = ends.filter(|ends| ends.mirror < ends.source)?;
            let unchanged = self.lagging.get(partition).filter(|(known, _)| *known == ends);
            Some((*partition, unchanged.copied().unwrap_or((ends, now))))
        });
        self.lagging = lagging.collect();
    }

    /// Returns the ways to end the promotion of a compacted topic whose lag no longer changes, as the end of a
    /// message. The promotion cannot skip those offsets, because records that the source withholds look the same.
    pub fn stall_advice(&self, now: Instant, is_compacted: bool) -> String {
        let stalled = self.lagging.iter().filter(|(_, (_, since))| *since + STALLED_AFTER <= now);
        let stalled: Vec<u32> = stalled.map(|(partition, _)| *partition).collect();
        if stalled.is_empty() || !is_compacted {
            return String::new();
        }
        format!(
            "; the lag of {} does not change. If a consumer at the source gets no record from the mirror's log end \
             on, compaction has removed the last offsets, as Redpanda does. In that case, write a tombstone for an \
             unused key to each such source partition, or end the promotion with 'lockstep mirror failover'",
            format_partitions(&stalled)
        )
    }
}

fn format_partitions(partitions: &[u32]) -> String {
    format!("{} {}", plural(partitions.len(), "partition"), list(partitions, MESSAGE_NAMES_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn update(catch_up: &mut CatchUp, now: Instant, ends: &[Option<(i64, i64)>]) -> CatchUpProgress {
        let ends = ends.iter().map(|e| e.map(|(mirror, source)| LogEndPair { mirror, source }));
        catch_up.update(now, now, &(0..).zip(ends).collect())
    }

    fn waits_for(progress: CatchUpProgress, what: &str) {
        let CatchUpProgress::Waiting { message, .. } = progress else {
            panic!("done, and not waiting for {what}")
        };
        assert!(message.contains(what), "{message}");
    }

    #[test]
    fn done_when_the_log_ends_are_equal_and_the_quiet_time_has_passed() {
        let (start, mut catch_up) = (Instant::now(), CatchUp::default());
        waits_for(
            update(&mut catch_up, start, &[Some((3, 5)), Some((7, 7))]),
            "partition 0 to catch up: 2 offsets",
        );
        let caught_up = [Some((5, 5)), Some((7, 7))];
        let almost = start + QUIET - Duration::from_millis(1);
        waits_for(update(&mut catch_up, almost, &caught_up), "partitions 0, 1 must");
        assert_eq!(update(&mut catch_up, start + QUIET, &caught_up), CatchUpProgress::Done);
    }

    #[test]
    fn a_source_write_restarts_the_quiet_time() {
        let (start, mut catch_up) = (Instant::now(), CatchUp::default());
        update(&mut catch_up, start, &[Some((5, 5))]);
        let moved = start + Duration::from_secs(9);
        waits_for(update(&mut catch_up, moved, &[Some((6, 6))]), "partition 0 must");
        waits_for(update(&mut catch_up, start + QUIET, &[Some((6, 6))]), "9 s more");
        assert_eq!(update(&mut catch_up, moved + QUIET, &[Some((6, 6))]), CatchUpProgress::Done);
    }

    /// A late response says nothing about records that arrived after the request was sent.
    #[test]
    fn a_late_response_does_not_count_towards_the_quiet_time() {
        let (start, mut catch_up) = (Instant::now(), CatchUp::default());
        let ends = [(0, Some(LogEndPair { mirror: 5, source: 5 }))].into();
        let mut update =
            |requested_at, received_at| catch_up.update(start + requested_at, start + received_at, &ends);
        let s = Duration::from_secs;
        waits_for(update(s(0), s(2)), "partition 0 must");
        waits_for(update(s(3), s(30)), "9 s more");
        waits_for(update(s(11), s(11)), "1 s more");
        assert_eq!(update(s(12), s(13)), CatchUpProgress::Done);
    }

    /// A source that ends below its mirror is not caught up either.
    #[test]
    fn ends_that_differ_either_way_are_not_caught_up() {
        let (start, mut catch_up) = (Instant::now(), CatchUp::default());
        update(&mut catch_up, start, &[Some((5, 4))]);
        let later = start + QUIET * 2;
        waits_for(
            update(&mut catch_up, later, &[Some((5, 4))]),
            "partition 0: the mirror is 1 offsets ahead",
        );
        waits_for(
            update(&mut catch_up, later, &[Some((53, 4)), Some((1, 50))]),
            "partition 1 to catch up: 49 offsets, and the source's log end of partition 0: the mirror is 49",
        );
    }

    #[test]
    fn an_unreadable_partition_restarts_the_quiet_time() {
        let (start, mut catch_up) = (Instant::now(), CatchUp::default());
        update(&mut catch_up, start, &[Some((5, 5))]);
        waits_for(update(&mut catch_up, start + QUIET, &[None]), "partition 0 to be readable");
        waits_for(update(&mut catch_up, start + QUIET * 2, &[Some((5, 5))]), "10 s more");
    }

    #[test]
    fn only_an_unchanged_lag_of_a_compacted_topic_gets_advice() {
        let (start, mut catch_up) = (Instant::now(), CatchUp::default());
        update(&mut catch_up, start, &[Some((4, 5)), Some((1, 5)), Some((5, 5)), Some((4, 5))]);
        assert_eq!(catch_up.stall_advice(start + QUIET, true), "");
        let later = start + STALLED_AFTER;
        waits_for(
            update(&mut catch_up, later, &[Some((4, 5)), Some((2, 5)), Some((5, 5)), Some((4, 6))]),
            "to catch up",
        );
        let advice = catch_up.stall_advice(later, true);
        assert!(advice.contains("of partition 0 does") && advice.contains("mirror failover"), "{advice}");
        assert_eq!(catch_up.stall_advice(later, false), "");
    }

    #[test]
    fn many_partitions_are_not_all_named() {
        let partitions: Vec<u32> = (0..20).collect();
        assert_eq!(format_partitions(&partitions), "partitions 0, 1, 2, 3, 4, 5, 6, 7 and 12 more");
    }
}
