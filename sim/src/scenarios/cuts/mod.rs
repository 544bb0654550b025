//! Runs of a link with `failover.consistency=transactional`, whose source has an exactly-once application. They have a
//! reserved range of seeds, so they change no other seed.
//!
//! - `script` holds the cases.
//! - `steps` holds their faults, requests and waits.
//! - `processors` runs the application's transactions.

mod processors;
pub mod script;
mod steps;

use crate::scenarios::options::SimOptions;
use crate::scenarios::scripted::ScriptedScene;

/// The first reserved seed. The seeds with ordered offsets lie below it.
const FIRST_SEED: u64 = 14_000_000_000;
/// The first seed with long transactions and with transaction version 2.
const FIRST_LONG_SEED: u64 = 24_000_000_000;
const SEEDS: u64 = 1_000_000_000;

/// Returns the seed of one run.
pub fn seed_of(run: u64) -> u64 {
    FIRST_SEED + run % SEEDS
}

/// Returns the seed of one run with long transactions.
pub fn long_seed_of(run: u64) -> u64 {
    FIRST_LONG_SEED + run % SEEDS
}

fn has_long_transactions(seed: u64) -> bool {
    (FIRST_LONG_SEED..FIRST_LONG_SEED + SEEDS).contains(&seed)
}

/// Returns the options of a reserved seed, or `None` for any other seed.
pub fn options_of(seed: u64) -> Option<SimOptions> {
    let is_reserved = (FIRST_SEED..FIRST_SEED + SEEDS).contains(&seed) || has_long_transactions(seed);
    is_reserved.then(|| ScriptedScene::Cuts.apply(SimOptions::without_scene(seed)))
}
