//! Runs the parts of the full check, and shows the commits at which they have passed.

use std::path::PathBuf;

use anyhow::{Result, ensure};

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

/// Runs `cargo xtask parts`.
pub fn list() -> Result<()> {
    let progress = current_progress()?;
    let parts = parts::all()?;
    let width = parts.iter().map(|part| part.name.len()).max().unwrap_or_default();
    let mut needed = 0;
    for part in &parts {
        let commits = part.passed_at(&progress);
        needed += usize::from(commits.is_none());
        let state =
            commits.map_or("NEEDED".to_owned(), |commits| format!("passed at {}", commits.join(", ")));
        println!("{:width$}  {state}", part.name);
    }
    eprintln!(
        "The full check with seed {} still needs {needed} of {} parts. A pass outlasts later commits, so see \
         \"What a change repeats\" in CONTRIBUTING.md.",
        progress.seed,
        parts.len()
    );
    Ok(())
}

/// Runs the named parts, or all parts if `names` is empty. The first part that fails ends the run.
///
/// Unless the run `resumes`, it first forgets the passes of these parts, so that a failure leaves no earlier pass behind.
pub fn run(names: &[String], mut progress: Progress, resumes: bool) -> Result<()> {
    let mut parts = parts::all()?;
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
    if !resumes {
        parts.iter().flat_map(|part| &part.steps).try_for_each(|step| progress.forget(&step.name(seed)))?;
    }
    let runner = Runner::new(progress)?;
    eprintln!(
        "The full check has seed {seed}. `cargo xtask test --full --continue` runs all that it still needs"
    );
    let mut hint = None;
    let outcome = parts.iter().try_for_each(|part| {
        let name = part.name;
        let outcome =
            runner.measure(&format!("part {name}"), Some(PART_BUDGET_MINUTES), || runner.run(&part.steps));
        if outcome.is_err() {
            hint = Some(format!(
                "`cargo xtask test --part {name} --seed {seed}` repeats this part, and \
                 `cargo xtask test --part {name} --continue` repeats only what has not passed."
            ));
        }
        outcome
    });
    eprintln!("\n{}", runner.minutes());
    list()?;
    hint.iter().for_each(|hint| eprintln!("{hint}"));
    outcome?;
    suite::print_left_out(Tier::Full, &runner);
    Ok(())
}
