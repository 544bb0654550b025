//! Runs a range of reserved seeds, each in its own process.

use anyhow::{Result, ensure};

use crate::runner::swarm;
use crate::runner::sweep::map_parallel;

#[derive(Debug, clap::Args)]
pub struct Runs {
    /// The first run
    #[arg(long, default_value_t = 0)]
    first: u64,
    /// The number of runs
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u64).range(1..))]
    count: u64,
    /// Repeat each run and check that the output is identical
    #[arg(long)]
    twice: bool,
}

/// Makes the runs of one `kind`, whose seeds `seed_of` returns.
///
/// # Errors
/// Returns an error if a run fails or is not repeatable.
pub fn run(kind: &str, seed_of: fn(u64) -> u64, runs: &Runs, at_once: usize) -> Result<()> {
    let Runs { first, count, twice } = *runs;
    let seeds: Vec<u64> = (0..count).map(|run| seed_of(first.wrapping_add(run))).collect();
    let outcomes = map_parallel(&seeds, at_once, |seed| {
        let output = swarm::run_seed(*seed)?;
        if twice {
            swarm::check_repeats(*seed, &output)?;
        }
        Ok((!swarm::report(kind, *seed, &output)).then_some(*seed))
    })?;
    let failed: Vec<u64> = outcomes.into_iter().flatten().collect();
    println!("{count} runs with a {kind}, {} failed", failed.len());
    ensure!(failed.is_empty(), "failed: seeds {failed:?}");
    Ok(())
}
