//! The thresholds and rate limits for moving partitions.

use std::time::Duration;

/// The minimum time between two moves of a partition, except after a failure or for a drain.
pub const MOVE_COOLDOWN: Duration = Duration::from_secs(60);

/// The time after which a handover counts as stuck. It is then cancelled, and restarted if it is still
/// needed. The value is twice as long as an unresponsive broker can delay an owner's stop.
pub const HAND_OVER_MAX: Duration = Duration::from_secs(30);

/// The maximum number of handovers in progress in the fleet. Each one reopens a partition on both clusters,
/// so this also bounds the extra requests that a membership change causes.
pub const HAND_OVERS_MAX: usize = 1_024;

/// The maximum number of handovers to one receiver that are in progress or were completed in the last second.
/// A node cannot open a thousand cold partitions in one second.
pub const RECEIVER_MAX: usize = 512;

/// The maximum number of handovers in progress from stopping nodes to one receiver. Each takes about 150 ms.
/// With a higher limit, the receiver would start the last partitions a second later
/// (`cargo xtask bench scale`).
pub const STOPPING_MAX: usize = 96;

/// The maximum number of handovers in progress for balancing throughput. The rates measured afterwards decide
/// whether more are needed.
pub const RATE_HAND_OVERS_MAX: usize = 64;

/// The number of partitions that a node accepts in its first live second. The allowance doubles every second.
/// The node's connections and caches are cold, and after an outage it may be due thousands of partitions.
pub const SLOW_START_FIRST: usize = 8;

pub const SLOW_START_STEP: Duration = Duration::from_secs(1);

/// The number of doublings until [`RECEIVER_MAX`] is reached.
const SLOW_START_STEPS: u32 = (RECEIVER_MAX / SLOW_START_FIRST).ilog2();

/// The duration of a node's slow start.
pub const SLOW_START: Duration = SLOW_START_STEP.saturating_mul(SLOW_START_STEPS);

/// The tolerated difference between the highest and the lowest partition count: this number, or the following
/// percentage of the mean if that is larger. A move pauses a partition briefly, while a small imbalance costs
/// nothing.
pub const COUNT_SPREAD: usize = 2;
pub const COUNT_SPREAD_PERCENT: usize = 2;

/// A node that has been live for this long and owns nothing gets a partition, even if the imbalance is small.
/// The delay keeps a flapping node from taking partitions.
pub const IDLE_AFTER: Duration = Duration::from_secs(10);

/// The time after the last handover during which a rebalance still counts as in progress. It covers the
/// second that a receiver waits after reaching [`RECEIVER_MAX`].
pub const REBALANCE_LINGER: Duration = Duration::from_secs(2);

/// The percentages above the mean rate at which balancing by throughput starts and stops. The difference
/// keeps fluctuating measurements from causing moves.
pub const RATE_START_PERCENT: u64 = 25;
pub const RATE_STOP_PERCENT: u64 = 10;

/// The minimum excess over the mean rate, in bytes per second, at which balancing starts and stops.
pub const RATE_START_MIN: u64 = 1024 * 1024;
pub const RATE_STOP_MIN: u64 = 512 * 1024;

/// From this many bytes per second, a partition is placed by its rate and not by its source broker. Owners that
/// keep up report no smaller change of a rate.
pub const BUSY_RATE_MIN: u64 = 64 * 1024;

/// The longest time between two plans while several nodes accept partitions. A change in rates does not
/// trigger a plan.
pub const REPLAN_INTERVAL: Duration = Duration::from_secs(10);

/// The zones of one region differ by less than this round trip.
const DISTANCE_MARGIN: Duration = Duration::from_millis(10);

/// Returns true if the nearest node would fill gaps more than twice as fast as a node at this round trip.
pub fn is_distant(distance: Duration, nearest: Duration) -> bool {
    distance >= nearest.saturating_mul(2).saturating_add(DISTANCE_MARGIN)
}

/// Returns the maximum number of handovers in progress to a node that has been live for `age`.
pub fn receiver_max(age: Duration) -> usize {
    let doublings = age.as_secs().min(u64::from(SLOW_START_STEPS));
    (SLOW_START_FIRST << doublings).min(RECEIVER_MAX)
}

/// Returns the tolerated difference in partition counts when no rebalance is in progress.
pub fn count_spread(total: usize, nodes: usize) -> usize {
    COUNT_SPREAD.max(total / nodes.max(1) * COUNT_SPREAD_PERCENT / 100)
}

pub fn rate_start_threshold(mean: u64) -> u64 {
    mean.saturating_add(RATE_START_MIN.max(mean / 100 * RATE_START_PERCENT))
}

pub fn rate_stop_threshold(mean: u64) -> u64 {
    mean.saturating_add(RATE_STOP_MIN.max(mean / 100 * RATE_STOP_PERCENT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_start_begins_at_eight_and_doubles_each_second() {
        let at = |ms| receiver_max(Duration::from_millis(ms));
        assert_eq!([at(0), at(999), at(1_000), at(2_500), at(4_999)], [8, 8, 16, 32, 128]);
        assert_eq!([at(5_000), at(6_000), at(u64::MAX)], [256, 512, 512]);
        assert_eq!(SLOW_START, Duration::from_secs(6));
    }
}
