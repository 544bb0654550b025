//! Runs the parts of the full check, and lists those that the current sources still need.

use std::path::PathBuf;

use anyhow::{Result, ensure};

use crate::inputs::Snapshot;
use crate::progress::Progress;
use crate::runner::Runner;
use crate::suite::{self, Tier};
use crate::{fresh_seed, parts, reports, setup};

/// A part should fit into this time on two cores.
const PART_BUDGET_MINUTES: f32 = 30.0;

/// The full check has its own file, so that a run of a shorter tier keeps its passes.
pub fn progress_file() -> Result<PathBuf> {
    Ok(reports::folder()?.join("full-check.json"))
}

/// Returns the recorded check, or a new one if none is recorded.
pub fn current_progress() -> Result<Progress> {
    let file = progress_file()?;
    Ok(Progress::read(file.clone())?.unwrap_or_else(|| Progress::new(file, fresh_seed())))
}

/// Runs `cargo xtask parts`. Only the names go to stdout, so that a script can read them.
pub fn list_needed() -> Result<()> {
    let progress = current_progress()?;
    let sources = Snapshot::read()?;
    let mut parts = parts::all(&sources, progress.seed);
    let total = parts.len();
    parts.retain(|part| part.is_needed(&sources, &progress));
    if parts.is_empty() {
        eprintln!("All {total} parts have passed with the current sources and seed {}.", progress.seed);
    } else {
        let count = parts.len();
        eprintln!(
            "The current sources need {count} of {total} parts. `cargo xtask test --part NAME` runs one."
        );
    }
    parts.iter().for_each(|part| println!("{}", part.name));
    Ok(())
}

/// Runs the named parts, or all parts if `names` is empty. The first part that fails ends the run.
pub fn run(names: &[String], progress: Progress) -> Result<()> {
    let sources = Snapshot::read()?;
    let mut parts = parts::all(&sources, progress.seed);
    let known: Vec<_> = parts.iter().map(|part| part.name).collect();
    for name in names {
        ensure!(
            known.contains(&name.as_str()),
            "no part is named {name}. The parts are {}",
            known.join(", ")
        );
    }
    parts.retain(|part| names.is_empty() || names.iter().any(|name| name == part.name));
    setup::require(parts.iter().map(parts::Part::setup).max().unwrap_or(Tier::Full))?;

    let seed = progress.seed;
    let runner = Runner::new(sources, progress)?;
    eprintln!(
        "The full check has seed {seed}. `cargo xtask test --full --continue` runs all that it still needs"
    );
    let mut hint = None;
    let outcome = parts.iter().try_for_each(|part| {
        let name = part.name;
        let outcome =
            runner.measure(&format!("part {name}"), Some(PART_BUDGET_MINUTES), || runner.run(&part.steps));
        if outcome.is_err() {
            hint = Some(format!("`cargo xtask test --part {name} --seed {seed}` repeats what has failed."));
        }
        outcome
    });
    eprintln!("\n{}", runner.minutes());
    list_needed()?;
    hint.iter().for_each(|hint| eprintln!("{hint}"));
    outcome?;
    suite::print_left_out(Tier::Full, &runner);
    Ok(())
}
