//! Runs each transition once without a fault, and then once for each fault at each of its steps.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use clap::ValueEnum as _;

use crate::env::rng::SeededRng;
use crate::runner::swarm;
use crate::scenarios::transitions::steps::{FaultTarget, OPEN_TO, STEP, StepFault};
use crate::scenarios::transitions::{Transition, TransitionScenario};

/// The text that precedes the outcome in the trace.
pub const OUTCOME: &str = "transition: outcome: ";

/// The steps and outcome parsed from a run's trace.
struct RunReport {
    /// The number of each step and the faults that apply to it.
    steps: Vec<(u32, Vec<StepFault>)>,
    outcome: String,
}

/// Runs the sweep. `sample` limits it to that many faults, chosen at random from the seed.
///
/// # Errors
/// Returns an error if a run fails or a fault changes the outcome of a transition.
pub fn run(seed: u64, transitions: &[Transition], sample: Option<usize>, at_once: usize) -> Result<()> {
    let begun = Instant::now();
    let plain: Vec<TransitionScenario> =
        transitions.iter().map(|&transition| TransitionScenario { transition, target: None }).collect();
    let report = map_parallel(&plain, at_once, |scenario| run_one(seed, *scenario, None))?;
    let baselines: Vec<RunReport> =
        report.into_iter().collect::<Option<_>>().context("failed without any fault")?;
    let mut fault_runs = Vec::new();
    for (&transition, baseline) in transitions.iter().zip(&baselines) {
        for &(step, ref faults) in &baseline.steps {
            let scene = |&fault| TransitionScenario { transition, target: Some(FaultTarget { step, fault }) };
            fault_runs.extend(faults.iter().map(scene).map(|scene| (scene, baseline.outcome.as_str())));
        }
    }
    let (possible, mut rng) = (fault_runs.len(), SeededRng::new(seed, "a sample of faults at steps"));
    while sample.is_some_and(|sample| fault_runs.len() > sample) {
        fault_runs.remove(rng.between(0..=fault_runs.len() as u64 - 1) as usize);
    }
    let passed = map_parallel(&fault_runs, at_once, |(scene, outcome)| {
        Ok(run_one(seed, *scene, Some(outcome))?.is_some())
    })?;
    println!("{:<28} steps faults failed  ends as", "transition");
    for (transition, RunReport { steps, outcome }) in transitions.iter().zip(&baselines) {
        let own = || fault_runs.iter().zip(&passed).filter(|((scene, _), _)| scene.transition == *transition);
        let (faults, failed) = (own().count(), own().filter(|(_, passed)| !**passed).count());
        println!("{transition:<28} {:>5} {faults:>6} {failed:>6}  {outcome}", steps.len());
    }
    let (steps, failed) =
        (baselines.iter().flat_map(|baseline| &baseline.steps), passed.iter().filter(|passed| !**passed));
    let (steps, failed, seconds) = (steps.count(), failed.count(), begun.elapsed().as_secs());
    println!(
        "seed {seed}: {} transitions, {steps} steps, {} of {possible} faults, {failed} failed, in \
         {seconds} s",
        transitions.len(),
        fault_runs.len()
    );
    ensure!(failed == 0, "{failed} faults failed their transitions");
    Ok(())
}

/// Runs one scenario. If it fails, prints the reason and returns `None`.
fn run_one(seed: u64, scenario: TransitionScenario, outcome: Option<&str>) -> Result<Option<RunReport>> {
    let arguments = format!("transition {scenario} --seed {seed}");
    let output = swarm::run_self(arguments.split(' '))?;
    let report = parse_report(&String::from_utf8_lossy(&output.stdout)).filter(|_| output.status.success());
    let why = match (report, outcome) {
        (Some(report), Some(wanted)) if report.outcome != wanted => {
            format!("the outcome is {}, but without the fault it is {wanted}\n", report.outcome)
        }
        (Some(report), _) => return Ok(Some(report)),
        (None, _) => String::from_utf8_lossy(&output.stderr).into_owned(),
    };
    println!("{why}to repeat: cargo xtask sim {arguments}");
    Ok(None)
}

fn parse_report(trace: &str) -> Option<RunReport> {
    let step = |(_, report): (&str, &str)| {
        let ((number, _), (_, names)) = (report.split_once(':')?, report.split_once(OPEN_TO)?);
        let faults = names.split(' ').map(|name| StepFault::from_str(name, false).ok());
        Some((number.parse().ok()?, faults.collect::<Option<_>>()?))
    };
    Some(RunReport {
        steps: trace.lines().filter_map(|line| line.split_once(STEP)).map(step).collect::<Option<_>>()?,
        outcome: trace.lines().find_map(|line| line.split_once(OUTCOME))?.1.to_owned(),
    })
}

/// Applies `run` to every item on `at_once` threads, and returns the results in input order.
pub fn map_parallel<T: Sync, R: Send>(
    all: &[T],
    at_once: usize,
    run: impl Fn(&T) -> Result<R> + Sync,
) -> Result<Vec<R>> {
    let (next, done) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    swarm::run_workers(at_once, || {
        loop {
            let index = next.fetch_add(1, Ordering::Relaxed);
            let Some(one) = all.get(index) else { return Ok(()) };
            let result = run(one)?;
            done.lock().expect("no worker panics while it holds the lock").push((index, result));
        }
    })?;
    let mut done = done.into_inner().expect("no worker panics while it holds the lock");
    done.sort_by_key(|(index, _)| *index);
    Ok(done.into_iter().map(|(_, result)| result).collect())
}
