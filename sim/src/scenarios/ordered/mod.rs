//! Runs of a link with `failover.consistency=ordered`, whose source has an application that reads, processes and writes
//! records. They have a reserved range of seeds, so they change no other seed.
//!
//! - `script` holds the episodes and their faults.
//! - `application` runs the processing steps.
//! - `lag` makes the mirrors of single topics fall behind.

pub mod application;
pub mod lag;
pub mod script;

use crate::scenarios::options::SimOptions;
use crate::scenarios::scripted::ScriptedScene;

/// The first reserved seed. The seeds that restart the Raft leader lie below it.
const FIRST_SEED: u64 = 13_000_000_000;
const SEEDS: u64 = 1_000_000_000;

/// Returns the seed of one run.
pub fn seed_of(run: u64) -> u64 {
    FIRST_SEED + run % SEEDS
}

/// Returns the options of a reserved seed, or `None` for any other seed.
pub fn options_of(seed: u64) -> Option<SimOptions> {
    let is_reserved = (FIRST_SEED..FIRST_SEED + SEEDS).contains(&seed);
    is_reserved.then(|| ScriptedScene::Ordered.apply(SimOptions::without_scene(seed)))
}
