//! Runs in which one cluster is not Apache Kafka. They have a reserved range of seeds, so they change no other seed.
//!
//! - `cases` lists the profiles and their sides.
//! - `random` fits a seed's random topics, commands and faults to a profile.
//! - `scripts` holds the scripted runs.

mod cases;
mod random;
mod scripts;

pub use cases::{CASES, Case};
pub use scripts::Script;

use crate::env::clusters::Side;
use crate::scenarios::options::SimOptions;
use crate::scenarios::scripted::ScriptedScene;

/// The first reserved seed. Random seeds lie far below it.
const FIRST_SEED: u64 = 9_000_000_000;
const SEEDS_PER_CASE: u64 = 1_000_000;
/// This many consecutive runs of a case include each of its scripts and a random run.
pub const RUNS_PER_ROUND: u64 = 4;

/// Returns the seed of one run of the case at `position` in [`CASES`].
pub fn seed_of(position: usize, run: u64) -> u64 {
    FIRST_SEED + position as u64 * SEEDS_PER_CASE + run % SEEDS_PER_CASE
}

/// Returns the options of a reserved seed, or `None` for any other seed.
pub fn options_of(seed: u64) -> Option<SimOptions> {
    let case = *CASES.get(usize::try_from(seed.checked_sub(FIRST_SEED)? / SEEDS_PER_CASE).ok()?)?;
    let options = SimOptions { profile: Some(case), ..SimOptions::without_scene(seed) };
    let script = match (case.side, seed % RUNS_PER_ROUND) {
        _ if case.refused_for().is_some() => Script::Limits,
        (Side::Source, 0) => Script::RecreatedSource,
        (Side::Destination, 0) => Script::Limits,
        (Side::Destination, 1) => Script::LateBatches,
        _ => return Some(random::fit(options, case)),
    };
    Some(ScriptedScene::Profile(case, script).apply(options))
}

#[cfg(test)]
mod tests {
    use broker::Profile;

    use super::*;

    #[test]
    fn only_reserved_seeds_have_a_profile() {
        for (position, case) in CASES.iter().enumerate() {
            assert_eq!(SimOptions::from_seed(seed_of(position, u64::MAX)).profile, Some(*case));
            assert_ne!(case.profile(), Profile::default());
        }
        for seed in [0, FIRST_SEED - 1, seed_of(CASES.len(), 0), u64::MAX] {
            assert!(options_of(seed).is_none(), "{seed}");
        }
    }

    #[test]
    fn every_named_profile_is_a_source_and_a_destination() {
        for name in Profile::NAMES {
            let sides: Vec<_> = CASES.iter().filter(|case| case.name == name).map(|case| case.side).collect();
            assert_eq!(sides, Side::BOTH, "{name}");
        }
    }
}
