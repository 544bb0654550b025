//! Each transition once without a fault, and then once for each fault at each of its steps.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use clap::ValueEnum as _;

use super::steps::{Aim, OPEN_TO, STEP, StepFault};
use super::{Scene, Transition};
use crate::chance::Chance;
use crate::processes;

/// In the trace.
pub const OUTCOME: &str = "transition: in the end ";

/// What a run has told.
struct Told {
    /// Their numbers, and the faults that each is open to.
    steps: Vec<(u32, Vec<StepFault>)>,
    outcome: String,
}

/// `sample`: of all faults at all steps only so many, drawn from the seed.
///
/// # Errors
/// When a run fails, or a fault changes how a transition ends.
pub fn run(seed: u64, transitions: &[Transition], sample: Option<usize>, at_once: usize) -> Result<()> {
    let begun = Instant::now();
    let plain: Vec<Scene> = transitions.iter().map(|&transition| Scene { transition, aim: None }).collect();
    let told = each(&plain, at_once, |scene| one(seed, *scene, None))?;
    let told: Vec<Told> = told.into_iter().collect::<Option<_>>().context("failed without any fault")?;
    let mut struck = Vec::new();
    for (&transition, told) in transitions.iter().zip(&told) {
        for &(step, ref faults) in &told.steps {
            let scene = |&fault| Scene { transition, aim: Some(Aim { step, fault }) };
            struck.extend(faults.iter().map(scene).map(|scene| (scene, told.outcome.as_str())));
        }
    }
    let (possible, mut chance) = (struck.len(), Chance::of(seed, "a sample of faults at steps"));
    while sample.is_some_and(|sample| struck.len() > sample) {
        struck.remove(chance.between(0..=struck.len() as u64 - 1) as usize);
    }
    let passed = each(&struck, at_once, |(scene, outcome)| Ok(one(seed, *scene, Some(outcome))?.is_some()))?;
    println!("{:<28} steps faults failed  ends as", "transition");
    for (transition, Told { steps, outcome }) in transitions.iter().zip(&told) {
        let own = || struck.iter().zip(&passed).filter(|((scene, _), _)| scene.transition == *transition);
        let (faults, failed) = (own().count(), own().filter(|(_, passed)| !**passed).count());
        println!("{transition:<28} {:>5} {faults:>6} {failed:>6}  {outcome}", steps.len());
    }
    let (steps, failed) =
        (told.iter().flat_map(|told| &told.steps), passed.iter().filter(|passed| !**passed));
    let (steps, failed, seconds) = (steps.count(), failed.count(), begun.elapsed().as_secs());
    println!(
        "seed {seed}: {} transitions, {steps} steps, {} of {possible} faults, {failed} failed, in {seconds} s",
        transitions.len(),
        struck.len()
    );
    ensure!(failed == 0, "{failed} faults failed their transitions");
    Ok(())
}

/// None where it fails, which is told.
fn one(seed: u64, scene: Scene, outcome: Option<&str>) -> Result<Option<Told>> {
    let arguments = format!("transition {scene} --seed {seed}");
    let output = processes::own(arguments.split(' '))?;
    let told = read(&String::from_utf8_lossy(&output.stdout)).filter(|_| output.status.success());
    let why = match (told, outcome) {
        (Some(told), Some(wanted)) if told.outcome != wanted => {
            format!("in the end {}; without the fault {wanted}\n", told.outcome)
        }
        (Some(told), _) => return Ok(Some(told)),
        (None, _) => String::from_utf8_lossy(&output.stderr).into_owned(),
    };
    println!("{why}to repeat: cargo xtask sim {arguments}");
    Ok(None)
}

fn read(trace: &str) -> Option<Told> {
    let step = |(_, told): (&str, &str)| {
        let ((number, _), (_, names)) = (told.split_once(':')?, told.split_once(OPEN_TO)?);
        let faults = names.split(' ').map(|name| StepFault::from_str(name, false).ok());
        Some((number.parse().ok()?, faults.collect::<Option<_>>()?))
    };
    Some(Told {
        steps: trace.lines().filter_map(|line| line.split_once(STEP)).map(step).collect::<Option<_>>()?,
        outcome: trace.lines().find_map(|line| line.split_once(OUTCOME))?.1.to_owned(),
    })
}

/// So many at once; what each gave, in their order.
fn each<T: Sync, R: Send>(all: &[T], at_once: usize, run: impl Fn(&T) -> Result<R> + Sync) -> Result<Vec<R>> {
    let (next, done) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    processes::at_once(at_once, || {
        loop {
            let place = next.fetch_add(1, Ordering::Relaxed);
            let Some(one) = all.get(place) else { return Ok(()) };
            let given = run(one)?;
            done.lock().expect("no panic while held").push((place, given));
        }
    })?;
    let mut done = done.into_inner().expect("no panic while held");
    done.sort_by_key(|(place, _)| *place);
    Ok(done.into_iter().map(|(_, given)| given).collect())
}
