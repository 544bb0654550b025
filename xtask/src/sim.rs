//! `cargo xtask sim`: builds the simulation and runs seeds in it, or the same seeds twice.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};
use clap::{Args, Subcommand};
use harness::workspace_root;

use crate::build::Tested;
use crate::exec;
use crate::mutants;
use crate::nightly::{commit, utc};
use crate::suite::fresh_seed;

/// What `meta` compares by default: enough for each kind of event to happen in one of them.
const META_SEEDS: u64 = 5;

/// In the suite, some two minutes on two cores: always the same from the first on, so that a change that
/// breaks what held is seen, and one that nobody has seen yet. Looking for more is `swarm`'s and nightly's.
/// In the first of them everything happens that `meta` wants to have seen.
const SUITE_FIRST: u64 = 9;
const SUITE_SEEDS: u64 = 25;
/// Beside each transition without a fault; all of them are nightly's.
const SUITE_FAULTS_AT_STEPS: u64 = 30;

/// What a known bug is hunted with by default.
const MUTANT_SEEDS: u64 = 1_000;

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Arguments {
    #[command(subcommand)]
    what: Option<What>,
    #[command(flatten)]
    seeds: Seeds,
}

#[derive(Debug, Args)]
struct Seeds {
    /// The first one; drawn at random by default
    #[arg(long)]
    seed: Option<u64>,
    /// How many, each in a process of its own. One shows its whole trace
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    count: u64,
    /// Writes the commit and the outcome to docs/evidence
    #[arg(long)]
    evidence: bool,
}

#[derive(Debug, Subcommand)]
enum What {
    /// Runs seeds twice, in two processes each, and compares what they print byte by byte
    Meta {
        /// The first one; drawn at random by default
        #[arg(long)]
        seed: Option<u64>,
        #[arg(long, default_value_t = META_SEEDS, value_parser = clap::value_parser!(u64).range(1..))]
        count: u64,
    },
    /// Runs fresh seeds for a while, each in a process of its own
    Swarm {
        #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
        minutes: u64,
        /// The first one; drawn at random by default
        #[arg(long)]
        seed: Option<u64>,
        /// Writes the commit and the outcome to docs/evidence
        #[arg(long)]
        evidence: bool,
    },
    /// Takes a mirror through each transition of docs/mirror-states.md, with each fault at each step
    Transitions {
        /// Only these, as status:event, such as paused:fail-over
        names: Vec<String>,
        /// Drawn at random by default
        #[arg(long)]
        seed: Option<u64>,
        /// Only so many of the faults, drawn from the seed
        #[arg(long)]
        sample: Option<u64>,
        /// Writes the commit and the outcome to docs/evidence
        #[arg(long)]
        evidence: bool,
    },
    /// One transition with its whole trace: NAME [--seed N] [--step K --fault FAULT]
    #[command(disable_help_flag = true)]
    Transition {
        #[arg(allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Runs seeds again, without their traces: those named, or all of sim/regressions.txt
    Replay { seeds: Vec<u64> },
    /// Builds a copy of the last commit with known bugs, and runs seeds with one at a time until an invariant
    /// catches it
    #[command(visible_alias = "planted")]
    Mutants {
        /// Only these bugs of sim/mutants; all by default
        names: Vec<String>,
        /// The first one; by default each bug has the one that sim/README.md names, and then from 1 on
        #[arg(long)]
        seed: Option<u64>,
        /// How many, at most, for each bug
        #[arg(long, default_value_t = MUTANT_SEEDS, value_parser = clap::value_parser!(u64).range(1..))]
        count: u64,
        /// Writes the commit and the outcome to docs/evidence
        #[arg(long)]
        evidence: bool,
    },
}

pub fn run(arguments: &Arguments) -> Result<()> {
    let Seeds { seed, count, evidence } = arguments.seeds;
    match &arguments.what {
        Some(What::Meta { seed, count }) => {
            simulate(&Tested::build()?.simulation, &from("meta", *seed, "--count", *count))
        }
        Some(What::Mutants { names, seed, count, evidence }) => mutants::run(names, *seed, *count, *evidence),
        Some(What::Swarm { minutes, seed, evidence }) => {
            simulate_or_prove(&from("swarm", *seed, "--minutes", *minutes), *evidence)
        }
        Some(What::Transitions { names, seed, sample, evidence }) => {
            simulate_or_prove(&[&transitions(*seed, *sample), &names[..]].concat(), *evidence)
        }
        Some(What::Transition { arguments }) => {
            simulate(&Tested::build()?.simulation, &[&["transition".to_owned()], &arguments[..]].concat())
        }
        Some(What::Replay { seeds }) => {
            let seeds = seeds.iter().map(u64::to_string);
            simulate(
                &Tested::build()?.simulation,
                &["replay".to_owned()].into_iter().chain(seeds).collect::<Vec<_>>(),
            )
        }
        None => simulate_or_prove(&from("seeds", seed, "--count", count), evidence),
    }
}

/// What every change must pass: the same seeds twice, then some more.
pub fn run_some(binary: &Path, seed: u64) -> Result<()> {
    simulate(binary, &["replay".to_owned()])?;
    simulate(binary, &from("meta", Some(SUITE_FIRST), "--count", META_SEEDS))?;
    simulate(binary, &from("seeds", Some(SUITE_FIRST + META_SEEDS), "--count", SUITE_SEEDS))?;
    simulate(binary, &from("seeds", Some(seed), "--count", 1))?;
    simulate(binary, &transitions(Some(seed), Some(SUITE_FAULTS_AT_STEPS)))
}

/// Fresh seeds for so long, and all faults at all steps, with logs in `docs/evidence`.
pub fn run_for(minutes: u64) -> Result<()> {
    prove(&from("swarm", None, "--minutes", minutes)).and(prove(&transitions(None, None)))
}

fn transitions(seed: Option<u64>, sample: Option<u64>) -> Vec<String> {
    let all = ["transitions".to_owned(), format!("--seed={}", seed.unwrap_or_else(fresh_seed))];
    all.into_iter().chain(sample.map(|sample| format!("--sample={sample}"))).collect()
}

/// What the simulation is told: how many of which seeds.
fn from(what: &str, seed: Option<u64>, how: &str, many: u64) -> Vec<String> {
    let seed = seed.unwrap_or_else(fresh_seed);
    [what, "--seed", &seed.to_string(), how, &many.to_string()].map(str::to_owned).to_vec()
}

fn simulate_or_prove(arguments: &[String], evidence: bool) -> Result<()> {
    let is_long = arguments.first().is_some_and(|what| what == "swarm" || what == "transitions");
    match evidence {
        true => prove(arguments),
        false => simulate(
            &if is_long { Tested::build_for_long()? } else { Tested::build()? }.simulation,
            arguments,
        ),
    }
}

fn simulate(binary: &Path, arguments: &[String]) -> Result<()> {
    let status = Command::new(binary).args(arguments).status()?;
    if !status.success() {
        bail!("the simulation failed");
    }
    Ok(())
}

/// Seeds as ever, with a log that says which commit held under which of them.
fn prove(arguments: &[String]) -> Result<()> {
    let (commit, begun) = (commit()?, utc("%Y%m%dT%H%MZ")?);
    let (passed, output) = exec::follow(Command::new(Tested::build_for_long()?.simulation).args(arguments))?;
    // One line a seed would say no more than that it passed.
    let told: Vec<&str> = output.lines().filter(|line| !line.contains(" passed: ")).collect();
    let told = told.join("\n");
    let folder = workspace_root().join("docs").join("evidence");
    fs::create_dir_all(&folder).with_context(|| format!("create {}", folder.display()))?;
    let log = folder.join(format!("sim-{begun}.log"));
    let text = format!("commit {commit}, sim {}\n{told}\n", arguments.join(" "));
    fs::write(&log, &text).with_context(|| format!("write {}", log.display()))?;
    let total = total(&folder)?;
    fs::write(&log, format!("{text}{total}\n")).with_context(|| format!("write {}", log.display()))?;
    println!("{total}\nlog: {}", log.display());
    if passed { Ok(()) } else { bail!("the simulation failed") }
}

/// Of all logs that are kept, in words.
fn total(folder: &Path) -> Result<String> {
    let (mut logs, mut seeds, mut failed) = (0, 0, 0);
    for entry in fs::read_dir(folder).with_context(|| format!("read {}", folder.display()))? {
        let path = entry?.path();
        let is_log = path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("sim-"));
        let text = if is_log { fs::read_to_string(&path)? } else { continue };
        if let Some((ran, wrong)) = text.lines().find_map(counted) {
            (logs, seeds, failed) = (logs + 1, seeds + ran, failed + wrong);
        }
    }
    Ok(format!("in all {logs} logs: {seeds} seeds, {failed} failed"))
}

/// Seeds, and those of them that failed, as the last words of a run have them.
fn counted(line: &str) -> Option<(u64, u64)> {
    let (seeds, rest) = line.split_once(" seeds")?;
    let (failed, _) = rest.split_once(" failed, in ")?;
    Some((seeds.parse().ok()?, failed.rsplit(' ').next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_are_counted_by_the_last_words_of_each_run() {
        assert_eq!(
            counted("1121 seeds from 1 on, 8 failed, in 3601.1 s: 19 seeds a minute"),
            Some((1121, 8))
        );
        assert_eq!(counted("1000 seeds, 0 failed, in 522.6 s: 115 seeds a minute"), Some((1000, 0)));
        assert_eq!(counted("of 100 seeds, walked by"), None);
        let folder = workspace_root().join("docs").join("evidence");
        assert!(total(&folder).unwrap().contains(" seeds, "));
    }
}
