//! Decides which steps of a plan are sent, and which of them at the same time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;

use api_model::CreateMirrors;

use super::step::{Object, Step, Verb};
use crate::client::{CONCURRENT_REQUESTS_MAX, LinkName};
use crate::failure::Failure;
use crate::terminal::progress::{ProgressBar, Share};

#[derive(Debug, PartialEq, Eq)]
pub enum Outcome {
    Done,
    /// The step depends on a step that was not applied.
    Skipped,
    Failed(String),
}

/// A step with its position in the plan.
type Numbered<'a> = (usize, &'a Step);

/// Applies the steps in order, or only validates them. A failure skips the steps that depend on the failed one, and
/// every step that deletes something.
///
/// The new mirrors of one link go to `create` in sets. If it returns `None`, they are sent concurrently instead.
pub fn run(
    steps: &[Step],
    dry_run: bool,
    create: impl Fn(&LinkName, &[&Step]) -> Option<Vec<Result<(), Failure>>>,
    send: impl Fn(&Step) -> Result<(), Failure> + Sync,
) -> Vec<Outcome> {
    let progress = Mutex::new(Progress { dry_run, ..Progress::default() });
    let bar = Mutex::new(ProgressBar::start());
    let record = |step: Numbered<'_>, result| {
        let done = lock(&progress).record(step, result) as i64;
        let total = steps.len() as i64;
        lock(&bar).show_or_log(Some(Share { done, total }), &format!("{done} of {total} changes processed"));
    };
    let apply = |&(index, step): &Numbered<'_>| {
        let is_skipped = lock(&progress).skips(step);
        record((index, step), (!is_skipped).then(|| send(step)));
    };
    let numbered: Vec<Numbered<'_>> = steps.iter().enumerate().collect();
    let batches = numbered.chunk_by(|(_, a), (_, b)| batch_of(a).is_some() && batch_of(a) == batch_of(b));
    for batch in batches.flat_map(|batch| batch.chunks(CreateMirrors::MAX)) {
        let (new, others): (Vec<Numbered<'_>>, Vec<Numbered<'_>>) = batch
            .iter()
            .copied()
            .partition(|(_, step)| step.verb == Verb::Create && !lock(&progress).skips(step));
        let set: Vec<&Step> = new.iter().map(|(_, step)| *step).collect();
        match set.first().and_then(|first| create(batch_of(first)?, &set)) {
            Some(results) => {
                new.into_iter().zip(results).for_each(|(step, result)| record(step, Some(result)));
                apply_concurrently(&others, apply);
            }
            None => apply_concurrently(batch, apply),
        }
    }
    std::mem::take(&mut lock(&progress).outcomes).into_values().collect()
}

fn apply_concurrently(batch: &[Numbered<'_>], apply: impl Fn(&Numbered<'_>) + Copy + Sync) {
    let mut objects = batch.chunk_by(|(_, a), (_, b)| a.object == b.object);
    // The first new mirror goes alone, because it may cause the trial of its destination.
    if batch.iter().any(|(_, step)| step.verb == Verb::Create) {
        for object in objects.by_ref() {
            object.iter().for_each(apply);
            if object.iter().any(|(_, step)| step.verb == Verb::Create) {
                break;
            }
        }
    }
    let objects = Mutex::new(objects);
    let work = || std::iter::from_fn(|| lock(&objects).next()).flatten().for_each(apply);
    thread::scope(|scope| {
        for _ in 1..batch.len().min(CONCURRENT_REQUESTS_MAX) {
            // The other threads take the share of one that cannot be started.
            let _ = thread::Builder::new().spawn_scoped(scope, work);
        }
        work();
    });
}

/// Returns the link of a step that may run beside the steps of the link's other mirrors.
fn batch_of(step: &Step) -> Option<&LinkName> {
    match (&step.object, step.verb) {
        (Object::Mirror(link, _), Verb::Create | Verb::Pause | Verb::Resume) => Some(link),
        _ => None,
    }
}

/// Ignores poisoning, because the scope of the threads passes a panic on.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[derive(Default)]
struct Progress {
    dry_run: bool,
    outcomes: BTreeMap<usize, Outcome>,
    unapplied: BTreeSet<Object>,
    has_failed: bool,
    is_unreachable: bool,
}

impl Progress {
    fn skips(&self, step: &Step) -> bool {
        let is_held = self.has_failed && !self.dry_run && step.risk.is_some() && !step.verb.is_stop();
        self.is_unreachable || is_held || step.needs.iter().any(|need| self.unapplied.contains(need))
    }

    /// Records the result, which is `None` for a skipped step. Returns the number of recorded steps.
    fn record(&mut self, (index, step): Numbered<'_>, result: Option<Result<(), Failure>>) -> usize {
        let outcome = match result {
            None => Outcome::Skipped,
            Some(Ok(())) => Outcome::Done,
            Some(Err(failure)) => {
                self.has_failed = true;
                self.is_unreachable |= failure.reached_no_node;
                Outcome::Failed(failure.message)
            }
        };
        if self.dry_run || outcome != Outcome::Done {
            self.unapplied.insert(step.object.clone());
        }
        self.outcomes.insert(index, outcome);
        self.outcomes.len()
    }
}
