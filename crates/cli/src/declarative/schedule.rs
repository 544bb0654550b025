//! Decides which steps of a plan are sent, and which of them at the same time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;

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

/// Applies the steps in order, or only validates them. The new mirrors of one link are created
/// concurrently. A failure skips the steps that depend on the failed one, and every step that deletes something.
pub fn run(
    steps: &[Step],
    dry_run: bool,
    send: impl Fn(&Step) -> Result<(), Failure> + Sync,
) -> Vec<Outcome> {
    let progress = Mutex::new(Progress { dry_run, ..Progress::default() });
    let bar = Mutex::new(ProgressBar::start());
    let apply = |&(index, step): &Numbered<'_>| {
        let is_skipped = lock(&progress).skips(step);
        let result = (!is_skipped).then(|| send(step));
        let (done, total) = (lock(&progress).record((index, step), result) as i64, steps.len() as i64);
        lock(&bar).show_or_log(Some(Share { done, total }), &format!("{done} of {total} changes processed"));
    };
    let numbered: Vec<Numbered<'_>> = steps.iter().enumerate().collect();
    for batch in numbered.chunk_by(|(_, a), (_, b)| batch_of(a).is_some() && batch_of(a) == batch_of(b)) {
        let mut objects = batch.chunk_by(|(_, a), (_, b)| a.object == b.object);
        // The first new mirror goes alone, because it may cause the trial of its destination.
        for object in objects.by_ref() {
            object.iter().for_each(apply);
            if object.iter().any(|(_, step)| step.verb == Verb::Create) {
                break;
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
    std::mem::take(&mut lock(&progress).outcomes).into_values().collect()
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
