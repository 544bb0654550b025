//! Runs in which nodes reach the source only through a relay. They have a reserved range of seeds, so they change no
//! other seed.

pub mod script;

use std::time::Duration;

use crate::env::rng::SeededRng;
use crate::faults::relay;
use crate::model::failback_topic::is_failback_topic;
use crate::scenarios::many_gaps;
use crate::scenarios::options::SimOptions;
use crate::scenarios::scripted::ScriptedScene;

/// The first reserved seed. Random seeds and those of the profiles lie below it.
const FIRST_SEED: u64 = 10_000_000_000;
const SEEDS: u64 = 1_000_000_000;
/// One in this many runs follows the script. The others have random faults.
const SCRIPT_EVERY_RUNS: u64 = 8;
/// The added busy time leaves room for outages that outlast every wait.
const EXTRA_BUSY_TIME: Duration = Duration::from_secs(20);

/// Returns the seed of one run.
pub fn seed_of(run: u64) -> u64 {
    FIRST_SEED + run % SEEDS
}

/// Returns the options of a reserved seed, or `None` for any other seed.
pub fn options_of(seed: u64) -> Option<SimOptions> {
    let run = seed.checked_sub(FIRST_SEED).filter(|run| *run < SEEDS)?;
    let mut options = SimOptions::without_scene(seed);
    if run.is_multiple_of(SCRIPT_EVERY_RUNS) {
        return Some(ScriptedScene::Relay.apply(options));
    }
    let mut rng = SeededRng::new(seed, "relays");
    options.relay_processes = rng.between(1..=2) as usize;
    // A failback would write to the source.
    options.failback = None;
    options.topics.retain(|topic| !is_failback_topic(&topic.name));
    many_gaps::apply_scenario(&mut options, &mut SeededRng::new(seed, "extra gap fills"));
    options.busy += EXTRA_BUSY_TIME;
    options.faults.extend(relay::random_faults(&mut rng, options.busy));
    options.faults.sort_by_key(|fault| fault.at);
    Some(options)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faults::plan::FaultKind;
    use crate::scenarios::profiles;

    #[test]
    fn only_reserved_seeds_have_a_relay() {
        let has_relay = |seed| SimOptions::from_seed(seed).relay_processes > 0;
        assert!([0, 1, u64::MAX].map(seed_of).into_iter().all(has_relay));
        let last_profile = profiles::seed_of(profiles::CASES.len() - 1, u64::MAX);
        assert!(![0, last_profile, FIRST_SEED - 1, FIRST_SEED + SEEDS].into_iter().any(has_relay));
    }

    #[test]
    fn seeds_select_every_relay_fault() {
        let faults = (0..40).flat_map(|run| SimOptions::from_seed(seed_of(run)).faults);
        let kinds = faults.map(|fault| fault.kind).filter(|kind| matches!(kind, FaultKind::Relay(_)));
        let names: std::collections::BTreeSet<_> = kinds.map(|kind| kind.name()).collect();
        assert_eq!(names.len(), 5, "{names:?}");
    }
}
