//! Runs of an auto-creating link whose source has the daily life of a company, which includes deleted and recreated
//! topics. They have a reserved range of seeds, so they change no other seed.
//!
//! - `source` changes the source cluster, and compares the destination with it.
//! - `deletions` aims at each rule for the copy of a deleted topic.
//! - `life` plays random events and faults.

mod deletions;
mod life;
mod source;

use std::ops::Range;

use anyhow::Result;

use self::source::Company;
use crate::scenarios::options::SimOptions;
use crate::scenarios::round_trip;
use crate::scenarios::scripted::ScriptedScene;
use crate::scenarios::scripted::stage::Stage;

const SEEDS: Range<u64> = 17_000_000_000..18_000_000_000;
/// The seeds below this one follow the aimed scripts.
const FIRST_RANDOM_SEED: u64 = 17_000_001_000;
const RETENTION_KEY: &str = "deleted.topic.retention.ms";
/// This is well above the time for which Lockstep waits for late writes, so an early expiry shows.
const RETENTION_MS: &str = "45000";

/// Returns the seed of one random run.
pub fn seed_of(run: u64) -> u64 {
    FIRST_RANDOM_SEED + run % (SEEDS.end - FIRST_RANDOM_SEED)
}

/// Returns the options of a reserved seed, or `None` for any other seed.
pub fn options_of(seed: u64) -> Option<SimOptions> {
    SEEDS.contains(&seed).then(|| ScriptedScene::Company.apply(SimOptions::without_scene(seed)))
}

pub fn configure(options: &mut SimOptions) {
    round_trip::script::configure(options);
    if options.seed < FIRST_RANDOM_SEED {
        options.nodes = 1;
    }
    let configs = &mut options.link_configs;
    configs.insert("failover.consistency".into(), "ordered".into());
    configs.insert("mirror.replication.factor".into(), "source".into());
    if !options.seed.is_multiple_of(2) {
        configs.insert(RETENTION_KEY.into(), RETENTION_MS.into());
        // No copy expires within the link's delay.
        configs.insert(catalog::Link::DELETION_DELAY_KEY.into(), RETENTION_MS.into());
    }
}

pub async fn run(stage: &Stage) -> Result<()> {
    let seed = stage.producers.options.seed;
    let mut company = Company::found(stage).await?;
    if seed >= FIRST_RANDOM_SEED {
        life::run(&mut company, seed).await
    } else if company.has_retention() {
        deletions::expire(&mut company).await
    } else {
        deletions::recreate(&mut company).await
    }
}
