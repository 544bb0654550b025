//! Runs in which the nodes and clusters are in distant places, and some paths between them fail.
//!
//! - `plan` derives the placement, the Raft leader and the failed paths from the seed.
//! - `stage` gives the hosts their places, and cuts and restores paths.
//! - `script` plays the run, and judges the failover, the mirroring and the leadership (LV-4, OW-4).
//! - `reports` judges what each node says about the paths (CT-13).

mod plan;
mod reports;
pub mod script;
mod stage;

use crate::scenarios::options::SimOptions;
use crate::scenarios::scripted::ScriptedScene;

/// The first seed of the runs that enumerate the failed paths between places.
const BETWEEN_PLACES: u64 = 25_000_000_000;
/// The first seed of the runs that cut single nodes off.
const BETWEEN_HOSTS: u64 = BETWEEN_PLACES + SEEDS;
const SEEDS: u64 = 1_000_000_000;

pub fn seed_of(run: u64) -> u64 {
    BETWEEN_PLACES + run % SEEDS
}

pub fn paths_seed_of(run: u64) -> u64 {
    BETWEEN_HOSTS + run % SEEDS
}

/// Returns the options of a reserved seed, or `None` for any other seed.
pub fn options_of(seed: u64) -> Option<SimOptions> {
    let is_reserved = (BETWEEN_PLACES..BETWEEN_HOSTS + SEEDS).contains(&seed);
    is_reserved.then(|| ScriptedScene::Split.apply(SimOptions::without_scene(seed)))
}
