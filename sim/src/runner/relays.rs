//! Runs the reserved seeds with a relay, each in its own process.

use anyhow::{Result, ensure};

use crate::runner::swarm;
use crate::runner::sweep::map_parallel;
use crate::scenarios::relays::seed_of;

/// Runs `count` seeds from the run `first` on. With `twice`, each seed runs again and must print the same output.
///
/// # Errors
/// Returns an error if a run fails or is not repeatable.
pub fn run(first: u64, count: u64, twice: bool, at_once: usize) -> Result<()> {
    let seeds: Vec<u64> = (0..count).map(|run| seed_of(first.wrapping_add(run))).collect();
    let outcomes = map_parallel(&seeds, at_once, |seed| {
        let output = swarm::run_seed(*seed)?;
        if twice {
            swarm::check_repeats(*seed, &output)?;
        }
        Ok((!swarm::report("relay", *seed, &output)).then_some(*seed))
    })?;
    let failed: Vec<u64> = outcomes.into_iter().flatten().collect();
    println!("{count} runs with a relay, {} failed", failed.len());
    ensure!(failed.is_empty(), "failed: seeds {failed:?}");
    Ok(())
}
