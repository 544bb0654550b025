//! A scenario in which a broker loses its controller, at a random time or during a promotion.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::env::clusters::Side;
use crate::env::rng::SeededRng;
use crate::faults::controller_loss::ControllerLoss;
use crate::faults::plan::{FaultKind, ScheduledFault, TriggeredFault};
use crate::scenarios::options::SimOptions;
use crate::workload::transaction_plan::TransactionPlan;

/// The share of seeds in which a broker is cut off at a random time.
const RANDOM_PERCENT: u64 = 20;
const RANDOM_LASTS_MS: RangeInclusive<u64> = 1_000..=30_000;

/// The share of seeds with stops in which a cut waits for a promotion.
const PROMOTIONS_PERCENT: u64 = 25;
/// The share of those seeds with nothing else that keeps a promotion waiting for longer than the cut lasts.
const UNDISTURBED_PERCENT: u64 = 60;
const TRIGGERS: usize = 2;
const TRIGGER_DELAY_MS: RangeInclusive<u64> = 0..=1_000;
/// Longer than a promotion's quiet time.
const TRIGGERED_LASTS_MS: RangeInclusive<u64> = 16_000..=24_000;
const EXTRA_BUSY_TIME: Duration = Duration::from_secs(20);

pub fn apply_scenario(options: &mut SimOptions, rng: &mut SeededRng) {
    let milliseconds = |rng: &mut SeededRng, range| Duration::from_millis(rng.between(range));
    if rng.percent(RANDOM_PERCENT) {
        let side = if rng.percent(70) { Side::Source } else { Side::Destination };
        let at = milliseconds(rng, 1..=options.busy.as_millis() as u64);
        let (broker, lasts) = (rng.between(1..=3) as i32, milliseconds(rng, RANDOM_LASTS_MS));
        let kind = FaultKind::CutOff(ControllerLoss { side, broker, leads: None, with_nodes: false, lasts });
        options.faults.push(ScheduledFault { at, kind });
    }
    if options.stops.commands_percent == 0 || options.failback.is_some() || !rng.percent(PROMOTIONS_PERCENT) {
        return;
    }
    // A promotion can lose records only if another broker takes over and producers keep writing.
    options.topics.iter_mut().for_each(|topic| topic.replication = 3);
    options.stops.quiet_from.clear();
    options.busy += EXTRA_BUSY_TIME;
    for _ in 0..TRIGGERS {
        let cut = ControllerLoss {
            side: Side::Source,
            broker: rng.between(1..=3) as i32,
            leads: None,
            with_nodes: rng.percent(70),
            lasts: milliseconds(rng, TRIGGERED_LASTS_MS),
        };
        options.stops.cut_offs.push(TriggeredFault {
            after: milliseconds(rng, TRIGGER_DELAY_MS),
            kind: FaultKind::CutOff(cut),
        });
    }
    if rng.percent(UNDISTURBED_PERCENT) {
        remove_other_delays(options);
    }
}

/// Removes other faults, open transactions, consumer groups and prefixes to fill.
fn remove_other_delays(options: &mut SimOptions) {
    options.faults.clear();
    options.prefix_triggers.clear();
    options.handover_triggers.clear();
    options.stops.loss = None;
    options.stops.only_promotes = true;
    options.pauses_link = false;
    options.transactions = TransactionPlan::default();
    options.groups.clear();
    options
        .link_configs
        .retain(|key, _| !key.starts_with("consumer.offset.") && key != "mirror.start.offset.spec");
    options.topics.iter_mut().for_each(|topic| (topic.deleted_prefix, topic.compacted) = (None, None));
}
