//! Runs the reserved seeds of the broker profiles, each in its own process.

use anyhow::{Result, ensure};

use crate::runner::swarm;
use crate::runner::sweep::map_parallel;
use crate::scenarios::profiles::{CASES, seed_of};

/// Runs the named cases, or all cases, `count` times from the run `first` on.
///
/// # Errors
/// Returns an error if a name is unknown or a run fails.
pub fn run(names: &[String], first: u64, count: u64, at_once: usize) -> Result<()> {
    let known: Vec<String> = CASES.iter().map(ToString::to_string).collect();
    for name in names {
        ensure!(known.contains(name), "there is no case {name}; choose from {}", known.join(", "));
    }
    let chosen = known.iter().enumerate().filter(|(_, name)| names.is_empty() || names.contains(name));
    let runs: Vec<_> = chosen
        .flat_map(|(position, name)| {
            (0..count).map(move |run| (name, seed_of(position, first.wrapping_add(run))))
        })
        .collect();
    let outcomes = map_parallel(&runs, at_once, |(name, seed)| {
        let output = swarm::run_seed(*seed)?;
        Ok((!swarm::report(name, *seed, &output)).then_some(*seed))
    })?;
    let failed: Vec<u64> = outcomes.into_iter().flatten().collect();
    println!("{} runs with profiles, {} failed", runs.len(), failed.len());
    ensure!(failed.is_empty(), "failed: seeds {failed:?}");
    Ok(())
}
