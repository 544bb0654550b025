//! The rates at which offsets without a record are filled, and the estimates that follow from them.
//!
//! The rates apply to a nearby destination to which no clients write. They are rough, so a fill on a slow
//! machine can take twice the estimated time. `docs/performance.md` has measured rates.

use std::time::Duration;

/// The rounds of marker requests that a broker completes. All of its partitions share each round.
pub const MARKER_ROUNDS_PER_SECOND: f64 = 1_250.0;
/// The gaps that one broker takes, over all of its partitions.
pub const GAPS_PER_SECOND: f64 = 15_000.0;
/// The markers that one broker takes, over all of its partitions.
pub const MARKERS_PER_SECOND: f64 = 65_000.0;
/// The offsets that `gap.fill=cleaner` fills.
pub const CLEANER_OFFSETS_PER_SECOND: f64 = 1_300_000.0;
/// The time from the last filler until the fillers are gone. It is mostly Kafka's `log.cleaner.backoff.ms`.
pub const CLEANING_TIME: Duration = Duration::from_secs(15);
/// The filler records that one partition's prefix takes (`cargo xtask bench fills`).
pub const PREFIX_FILLERS_PER_SECOND: f64 = 3_000_000.0;
/// The filler records that one broker takes, over all of its partitions.
pub const ALL_PREFIX_FILLERS_PER_SECOND: f64 = 6_000_000.0;
/// The time that each follower adds to filler records, as a share of the leader's. It is assumed to be small, because
/// only the leader parses them.
const FOLLOWER_SHARE_OF_FILLERS: f64 = 0.15;
/// The same share for markers, which cost a follower nearly as much as the leader (`cargo xtask bench --replicated`).
const FOLLOWER_SHARE_OF_MARKERS: f64 = 0.8;
/// From this time on, preparing a topic's directories is quicker than filling its prefix.
pub const LONG_FILL: Duration = Duration::from_secs(60);

/// The gaps of one partition. The numbers are fractions because they are extrapolated.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct GapCounts {
    pub gaps: f64,
    /// The offsets in those gaps.
    pub offsets: f64,
    /// The rounds of marker requests that fill them.
    pub rounds: f64,
}

impl GapCounts {
    /// Returns the counts of one gap. Its last offset is written in a round of its own.
    pub fn of_gap(offsets: i64) -> Self {
        Self {
            gaps: offsets.clamp(0, 1) as f64,
            offsets: offsets.max(0) as f64,
            rounds: offsets.clamp(0, 2) as f64,
        }
    }

    /// Returns the counts of a log of this many `offsets` in which every second one is a gap.
    pub fn alternating(offsets: i64) -> Self {
        Self::of_gap(1).times((offsets.max(0) / 2) as f64)
    }

    pub fn times(self, factor: f64) -> Self {
        Self { gaps: self.gaps * factor, offsets: self.offsets * factor, rounds: self.rounds * factor }
    }

    pub fn plus(self, other: Self) -> Self {
        Self {
            gaps: self.gaps + other.gaps,
            offsets: self.offsets + other.offsets,
            rounds: self.rounds + other.rounds,
        }
    }
}

/// The gaps of some partitions, and the time that each method needs for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GapEstimate {
    pub gaps: u64,
    pub offsets: u64,
    pub marker_time: Duration,
    /// The time until the fillers are gone.
    pub cleaner_time: Duration,
}

impl GapEstimate {
    /// Returns the estimate for partitions whose leaders are spread evenly over the destination's `brokers`.
    pub fn new(partitions: impl IntoIterator<Item = GapCounts>, brokers: usize) -> Self {
        let on_one_broker =
            |counts: GapCounts| (counts.gaps / GAPS_PER_SECOND).max(counts.offsets / MARKERS_PER_SECOND);
        let mut all = GapCounts::default();
        let mut slowest = 0.0_f64;
        for counts in partitions {
            all = all.plus(counts);
            slowest = slowest.max(counts.rounds / MARKER_ROUNDS_PER_SECOND).max(on_one_broker(counts));
        }
        let cleaning = if all.offsets > 0.0 { CLEANING_TIME } else { Duration::ZERO };
        Self {
            gaps: all.gaps.round() as u64,
            offsets: all.offsets.round() as u64,
            marker_time: whole_seconds(slowest.max(on_one_broker(all) / brokers.max(1) as f64)),
            cleaner_time: whole_seconds(all.offsets / CLEANER_OFFSETS_PER_SECOND).saturating_add(cleaning),
        }
    }

    /// Returns the time by which the followers of a topic with this many replicas prolong the markers.
    pub fn follower_time(&self, replicas: u32) -> Duration {
        whole_seconds(
            self.marker_time.as_secs_f64()
                * FOLLOWER_SHARE_OF_MARKERS
                * f64::from(replicas.saturating_sub(1)),
        )
    }

    pub fn is_cleaner_faster(&self) -> bool {
        self.cleaner_time < self.marker_time
    }
}

/// The destination's brokers, over which the leaders are spread evenly, and a topic's replication factor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placement {
    pub brokers: usize,
    pub replicas: usize,
}

/// The work of filling one range of offsets in each of some partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct FillWork {
    pub offsets: i64,
    /// The time of the slowest partition, which more brokers do not shorten.
    slowest_seconds: f64,
    /// The time for which each broker is busy.
    busy_seconds: f64,
}

impl FillWork {
    pub fn of_fillers(offsets: impl Iterator<Item = i64>, placement: Placement) -> Self {
        Self::at_rates(offsets, PREFIX_FILLERS_PER_SECOND, ALL_PREFIX_FILLERS_PER_SECOND)
            .placed(placement, FOLLOWER_SHARE_OF_FILLERS)
    }

    pub fn of_markers(offsets: impl Iterator<Item = i64>, placement: Placement) -> Self {
        Self::at_rates(offsets, MARKERS_PER_SECOND, MARKERS_PER_SECOND)
            .placed(placement, FOLLOWER_SHARE_OF_MARKERS)
    }

    fn at_rates(
        offsets: impl Iterator<Item = i64>,
        partition_per_second: f64,
        broker_per_second: f64,
    ) -> Self {
        let each = offsets.filter(|offsets| *offsets > 0).map(|offsets| Self {
            offsets,
            slowest_seconds: offsets as f64 / partition_per_second,
            busy_seconds: offsets as f64 / broker_per_second,
        });
        each.fold(Self::default(), Self::plus)
    }

    fn placed(self, placement: Placement, follower_share: f64) -> Self {
        let factor = 1.0 + placement.replicas.saturating_sub(1) as f64 * follower_share;
        Self {
            slowest_seconds: self.slowest_seconds * factor,
            busy_seconds: self.busy_seconds * factor / placement.brokers.max(1) as f64,
            ..self
        }
    }

    /// Adds a wait after the fill, during which the brokers are free.
    pub fn followed_by(self, wait: Duration) -> Self {
        Self { slowest_seconds: self.seconds() + wait.as_secs_f64(), ..self }
    }

    /// Adds work that runs at the same time on the same brokers.
    pub fn plus(self, other: Self) -> Self {
        Self {
            offsets: self.offsets.saturating_add(other.offsets),
            slowest_seconds: self.slowest_seconds.max(other.slowest_seconds),
            busy_seconds: self.busy_seconds + other.busy_seconds,
        }
    }

    pub fn time(self) -> Duration {
        whole_seconds(self.seconds())
    }

    fn seconds(self) -> f64 {
        self.slowest_seconds.max(self.busy_seconds)
    }
}

fn whole_seconds(seconds: f64) -> Duration {
    Duration::from_secs(seconds as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn marker_seconds(each: GapCounts, partitions: usize, brokers: usize) -> u64 {
        GapEstimate::new(vec![each; partitions], brokers).marker_time.as_secs()
    }

    #[test]
    fn partitions_share_rounds_until_the_broker_is_the_limit() {
        let gaps = |offsets| GapCounts::of_gap(offsets).times(MARKER_ROUNDS_PER_SECOND * 10.0);
        assert_eq!([1, 2].map(|partitions| marker_seconds(gaps(1), partitions, 1)), [10, 10]);
        assert_eq!(marker_seconds(gaps(3), 1, 1), 20);
        let busy = GapCounts::of_gap(1).times(GAPS_PER_SECOND);
        assert_eq!([1, 3].map(|brokers| marker_seconds(busy, 300, brokers)), [300, 100]);
    }

    #[test]
    fn brokers_share_prefixes_and_replicas_slow_them() {
        let seconds = |partitions, brokers, replicas| {
            FillWork::of_fillers(
                std::iter::repeat_n(300_000_001, partitions),
                Placement { brokers, replicas },
            )
            .time()
            .as_secs()
        };
        assert_eq!([seconds(12, 1, 1), seconds(12, 3, 1), seconds(12, 3, 3)], [600, 200, 260]);
        assert_eq!([seconds(1, 1, 1), seconds(1, 30, 1), seconds(1, 30, 3)], [100, 100, 130]);
    }

    #[test]
    fn topics_fill_concurrently_until_the_brokers_are_the_limit() {
        let one = FillWork::of_fillers([300_000_000].into_iter(), Placement { brokers: 2, replicas: 1 });
        let total = |topics| std::iter::repeat_n(one, topics).fold(FillWork::default(), FillWork::plus);
        assert_eq!([1, 4, 8].map(|topics| total(topics).time().as_secs()), [100, 100, 200]);
    }

    #[test]
    fn more_brokers_do_not_shorten_one_long_gap() {
        assert_eq!(marker_seconds(GapCounts::of_gap(MARKERS_PER_SECOND as i64 * 9), 1, 3), 9);
    }

    #[test]
    fn the_cleaner_is_faster_only_if_markers_take_longer_than_cleaning() {
        let is_faster = |offsets| GapEstimate::new([GapCounts::alternating(offsets)], 1).is_cleaner_faster();
        assert_eq!([-1, 0, 1_000, 10_000_000, i64::MAX].map(is_faster), [false, false, false, true, true]);
    }
}
