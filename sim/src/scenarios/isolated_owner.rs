//! A scenario that isolates the owner of an unguarded partition from its peers until another node takes over.
//! The old owner still reaches both clusters. No other fault hits a node, because a random mix of faults
//! rarely produces this case.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::env::rng::SeededRng;
use crate::faults::fleet::{CutDirection, CutTarget};
use crate::faults::plan::{FaultKind, FleetFault, ScheduledFault};
use crate::model::source_topic::RecordAge;
use crate::scenarios::options::SimOptions;

/// The percentage of seeds with this scenario, among those with three nodes and no failback.
const PERCENT: u64 = 8;
/// The cut starts once mirrors are running.
const FROM_MS: RangeInclusive<u64> = 12_000..=20_000;
/// The cut outlasts the takeover, which takes about 33 s.
const LASTS_MS: RangeInclusive<u64> = 42_000..=55_000;
const PRODUCER_CHECK_MS: i64 = 10;

pub fn apply_scenario(options: &mut SimOptions, rng: &mut SeededRng) {
    if options.nodes != 3 || options.failback.is_some() || !rng.percent(PERCENT) {
        return;
    }
    let mut milliseconds = |range| Duration::from_millis(rng.between(range));
    let (at, lasts) = (milliseconds(FROM_MS), milliseconds(LASTS_MS));
    options.faults.retain(|fault| !fault.kind.targets_a_node());
    options.prefix_triggers.clear();
    options.handover_triggers.clear();
    let cut =
        FleetFault::Cut { which: rng.next(), from: CutTarget::Peers, direction: CutDirection::Both, lasts };
    options.faults.push(ScheduledFault { at, kind: FaultKind::Fleet(cut) });
    options.busy = options.busy.max(at + lasts);
    // Brokers must expire producer state quickly, or they would reject the second owner's duplicate appends.
    options.producer_check_ms = PRODUCER_CHECK_MS;
    for topic in options.topics.iter_mut().filter(|topic| topic.compacted.is_none()) {
        topic.age = RecordAge::Old;
    }
}
