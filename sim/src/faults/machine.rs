//! Generates faults of a node's clocks and disk. They use their own random stream, so they do not change the
//! other faults of a seed.

use std::fmt;
use std::time::Duration;

use crate::env::disk::Damage;
use crate::env::rng::SeededRng;
use crate::env::time::ClockRate;
use crate::faults::fleet::{CutDirection, CutTarget, FleetFault};
use crate::faults::plan::{FaultKind, ScheduledFault};

/// The percentage of seeds with these faults.
const PERCENT: u64 = 40;
const FAULTS_MAX: u64 = 6;

/// The maximum rate at which Linux slews a clock, including the clock that counts suspended time.
const FAST_PPM_MAX: u64 = 500;
const UPTIME_MAX_S: u64 = 30 * 24 * 3_600;

/// This lag stays within the hour that Lockstep subtracts from the brokers' producer state expiry. Beyond that, a
/// broker may have expired state that Lockstep considers fresh.
const BEHIND_MAX_MS: u64 = 50 * 60_000;
/// A clock may be ahead by any amount, which makes fresh records look old.
const AHEAD_MAX_MS: u64 = 3 * 24 * 3_600_000;
/// The size of a manual clock correction.
const NEAR_MS: u64 = 5_000;

/// The commit latencies range from a shared disk to a failing one.
const COMMIT_TAKES_MS: [std::ops::RangeInclusive<u64>; 3] = [5..=100, 100..=1_000, 1_000..=6_000];
const SLOW_MS: std::ops::RangeInclusive<u64> = 500..=25_000;

/// The percentage of eligible seeds that damage a disk.
const DAMAGE_PERCENT: u64 = 40;
/// A store has some hundreds of pages, most of them with something in them.
const DAMAGED_BITS: [u64; 4] = [1, 10, 100, 1_000];
const DAMAGED_PAGES: [u64; 3] = [1, 5, 50];
/// The time until the damaged disk is replaced.
const DAMAGED_MS: std::ops::RangeInclusive<u64> = 500..=15_000;

/// The percentage of clock changes with a network cut. A wrong clock does harm when the node is cut off from its peers
/// for longer than an unclean takeover of an unguarded partition takes.
const CUT_OFF_PERCENT: u64 = 50;
const CUT_OFF_BEFORE_MS: std::ops::RangeInclusive<u64> = 0..=2_500;
const CUT_OFF_MS: std::ops::RangeInclusive<u64> = 5_000..=60_000;

/// A fault of a node's machine. Its target is a random number, as in `FaultKind`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MachineFault {
    /// The wall clock is set `ahead_ms` ahead of the true time.
    ClockSet { which: u64, ahead_ms: i64 },
    /// Each commit waits `commit_takes` for the disk, and none fails.
    SlowDisk { which: u64, commit_takes: Duration, lasts: Duration },
    /// The disk is corrupted. Whether or not the node notices, it later gets a new disk and joins as a new node. With
    /// `restarts`, it first restarts on the damaged disk.
    DamagedDisk { which: u64, damage: Damage, restarts: bool, lasts: Duration },
}

impl MachineFault {
    pub fn name(&self) -> &'static str {
        match self {
            Self::ClockSet { .. } => "clock set",
            Self::SlowDisk { .. } => "disk slow",
            Self::DamagedDisk { .. } => "disk damaged",
        }
    }

    fn random(rng: &mut SeededRng) -> Self {
        let which = rng.next();
        if rng.percent(50) {
            return Self::ClockSet { which, ahead_ms: ahead_ms(rng) };
        }
        let takes = rng.pick(&COMMIT_TAKES_MS).clone();
        Self::SlowDisk {
            which,
            commit_takes: Duration::from_millis(rng.between(takes)),
            lasts: Duration::from_millis(rng.between(SLOW_MS)),
        }
    }
}

fn ahead_ms(rng: &mut SeededRng) -> i64 {
    let most = match rng.between(0..=9) {
        0..2 => return 0,
        2..4 => return rng.between(0..=2 * NEAR_MS) as i64 - NEAR_MS as i64,
        4..7 => return -(rng.between(NEAR_MS..=BEHIND_MAX_MS) as i64),
        7..9 => BEHIND_MAX_MS,
        _ => AHEAD_MAX_MS,
    };
    rng.between(NEAR_MS..=most) as i64
}

/// Generates the nodes' clock rates and machine faults.
pub fn random_clocks_and_faults(
    rng: &mut SeededRng,
    busy: Duration,
    nodes: u64,
) -> (Vec<ClockRate>, Vec<ScheduledFault>) {
    if !rng.percent(PERCENT) {
        return ((0..nodes).map(|_| ClockRate::default()).collect(), Vec::new());
    }
    let rate = |rng: &mut SeededRng| {
        let begins_at = Duration::from_secs(rng.between(0..=UPTIME_MAX_S));
        ClockRate::new(begins_at, rng.between(0..=2 * FAST_PPM_MAX) as i64 - FAST_PPM_MAX as i64)
    };
    let rates = (0..nodes).map(|_| rate(rng)).collect();
    let last_ms = u64::try_from(busy.as_millis()).unwrap_or(u64::MAX);
    let fault = |rng: &mut SeededRng| ScheduledFault {
        at: Duration::from_millis(rng.between(1..=last_ms)),
        kind: FaultKind::Machine(MachineFault::random(rng)),
    };
    let mut faults: Vec<ScheduledFault> = (0..rng.between(1..=FAULTS_MAX)).map(|_| fault(rng)).collect();
    if nodes > 1 {
        let cuts: Vec<ScheduledFault> =
            faults.iter().filter_map(|fault| isolate_before_clock_change(rng, fault)).collect();
        faults.extend(cuts);
    }
    (rates, faults)
}

/// May generate disk damage if no other member is lost, because three voters tolerate only one loss.
pub fn random_disk_damage(
    rng: &mut SeededRng,
    busy: Duration,
    nodes: u64,
    faults: &[ScheduledFault],
) -> Option<ScheduledFault> {
    let loses = |fault: &ScheduledFault| {
        matches!(fault.kind, FaultKind::Fleet(FleetFault::DiskLost { .. } | FleetFault::Removed { .. }))
    };
    if !rng.percent(DAMAGE_PERCENT) || nodes < 3 || faults.iter().any(loses) {
        return None;
    }
    let last_ms = u64::try_from(busy.as_millis()).unwrap_or(u64::MAX);
    let which = rng.next();
    let damage = match rng.between(0..=2) {
        0 => Damage::Bits(*rng.pick(&DAMAGED_BITS)),
        1 => Damage::Zeroed(*rng.pick(&DAMAGED_PAGES)),
        _ => Damage::Misplaced(*rng.pick(&DAMAGED_PAGES)),
    };
    let (restarts, lasts) = (rng.percent(70), Duration::from_millis(rng.between(DAMAGED_MS)));
    let kind = FaultKind::Machine(MachineFault::DamagedDisk { which, damage, restarts, lasts });
    Some(ScheduledFault { at: Duration::from_millis(rng.between(last_ms / 5..=last_ms)), kind })
}

/// May generate a cut between a node and its peers just before its clock is set.
fn isolate_before_clock_change(rng: &mut SeededRng, set: &ScheduledFault) -> Option<ScheduledFault> {
    let FaultKind::Machine(MachineFault::ClockSet { which, .. }) = set.kind else { return None };
    let before = Duration::from_millis(rng.between(CUT_OFF_BEFORE_MS));
    let lasts = Duration::from_millis(rng.between(CUT_OFF_MS));
    let cut = FleetFault::Cut { which, from: CutTarget::Peers, direction: CutDirection::Both, lasts };
    let at = set.at.saturating_sub(before).max(Duration::from_millis(1));
    rng.percent(CUT_OFF_PERCENT).then_some(ScheduledFault { at, kind: FaultKind::Fleet(cut) })
}

impl fmt::Display for MachineFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ClockSet { ahead_ms, .. } => {
                let far = Duration::from_millis(ahead_ms.unsigned_abs());
                let how = if *ahead_ms < 0 { "behind" } else { "ahead" };
                write!(f, "a node's wall clock is set to {far:?} {how}")
            }
            Self::DamagedDisk { damage, restarts, lasts, .. } => {
                let then = if *restarts { " and the node restarts" } else { "" };
                write!(f, "a node's disk is damaged{then}: {damage:?}; the disk is replaced {lasts:?} later")
            }
            Self::SlowDisk { commit_takes, lasts, .. } => {
                write!(f, "a node's disk takes {commit_takes:?} for each commit, for {lasts:?}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clocks_jump_both_ways_within_the_supported_skew() {
        let mut rng = SeededRng::new(1, "test");
        let drawn: Vec<i64> = (0..1_000).map(|_| ahead_ms(&mut rng)).collect();
        let (least, most) = (drawn.iter().min().unwrap(), drawn.iter().max().unwrap());
        assert!(*least < -30 * 60_000 && *least >= -(BEHIND_MAX_MS as i64), "{least}");
        assert!(*most > 24 * 3_600_000 && drawn.contains(&0), "{most}");
    }
}
