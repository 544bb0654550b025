//! Takes the plans of a set of topics through their steps. A topic keeps its first error, and skips the later steps.

use std::time::Duration;

use catalog::Link;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, timeout_at};

use super::PreflightError;

/// The number of topics that a caller plans together. It bounds the memory, and lets the first set-ups start early.
pub const SET_MAX: usize = 500;
/// A step ends when no topic has completed it for this long. The wait behind other topics therefore does not count.
const SILENCE_MAX: Duration = Duration::from_secs(20);

pub(crate) struct Drafts<T> {
    topics: Vec<Entry<T>>,
    limit: Limit,
}

struct Entry<T> {
    draft: T,
    error: Option<PreflightError>,
}

struct Limit {
    clusters: String,
    deadline: Option<Instant>,
}

impl Limit {
    async fn apply<V>(&self, work: impl Future<Output = V>) -> Result<V, PreflightError> {
        let silent_at = Instant::now() + SILENCE_MAX;
        let until = self.deadline.map_or(silent_at, |deadline| deadline.min(silent_at));
        timeout_at(until, work).await.map_err(|_| {
            let message = match until == silent_at {
                true => format!("no response within {} s", SILENCE_MAX.as_secs()),
                false => "the topics used up the time limit; request fewer topics at once".to_owned(),
            };
            PreflightError::Unreachable { cluster: self.clusters.clone(), message }
        })
    }
}

impl<T: Send> Drafts<T> {
    /// `deadline` is the time at which a user stops waiting for the plans.
    pub fn new(link: &Link, drafts: impl IntoIterator<Item = T>, deadline: Option<Instant>) -> Self {
        Self {
            topics: drafts.into_iter().map(|draft| Entry { draft, error: None }).collect(),
            limit: Limit { clusters: format!("source or destination of link '{}'", link.name), deadline },
        }
    }

    /// Returns the distinct names that `name` gives for the topics without an error.
    pub fn names<'a>(&self, name: impl Fn(&T) -> Option<&'a str>) -> Vec<&'a str> {
        let open = self.topics.iter().filter(|entry| entry.error.is_none());
        let mut names: Vec<&str> = open.filter_map(|entry| name(&entry.draft)).collect();
        names.sort_unstable();
        names.dedup();
        names
    }

    pub fn decide(&mut self, mut step: impl FnMut(&mut T) -> Result<(), PreflightError>) {
        for entry in self.topics.iter_mut().filter(|entry| entry.error.is_none()) {
            entry.error = step(&mut entry.draft).err();
        }
    }

    /// Makes one read for the whole set. Returns `None` if every topic has an error afterwards.
    pub fn read_once<'a, V: Send + 'a>(
        &'a mut self,
        read: impl Future<Output = Result<V, PreflightError>> + Send + 'a,
    ) -> BoxFuture<'a, Option<V>> {
        let read = read.boxed();
        Box::pin(async move {
            if self.topics.iter().all(|entry| entry.error.is_some()) {
                return None;
            }
            let result = self.limit.apply(read).await.flatten();
            result.inspect_err(|error| self.decide(|_| Err(error.clone()))).ok()
        })
    }

    /// Starts the step for all topics at once, so that they share their requests.
    pub fn read_each<'a, F>(&'a mut self, mut step: impl FnMut(&'a mut T) -> F) -> BoxFuture<'a, ()>
    where
        F: Future<Output = Result<(), PreflightError>> + Send + 'a,
    {
        let running = FuturesUnordered::new();
        let mut unanswered = Vec::new();
        for Entry { draft, error } in self.topics.iter_mut().filter(|entry| entry.error.is_none()) {
            let index = unanswered.len();
            running.push(step(draft).map(move |result| (index, result)).boxed());
            unanswered.push(Some(error));
        }
        Box::pin(unconstrained(collect_errors(running, unanswered, &self.limit)))
    }

    /// Returns the results in the order of the drafts.
    pub fn finish<V>(self, mut last: impl FnMut(T) -> V) -> Vec<Result<V, PreflightError>> {
        self.topics
            .into_iter()
            .map(|Entry { draft, error }| error.map_or_else(|| Ok(last(draft)), Err))
            .collect()
    }
}

type Running<'a> = FuturesUnordered<BoxFuture<'a, (usize, Result<(), PreflightError>)>>;

async fn collect_errors(
    mut running: Running<'_>,
    mut unanswered: Vec<Option<&mut Option<PreflightError>>>,
    limit: &Limit,
) {
    let timeout = loop {
        match limit.apply(running.next()).await {
            Ok(Some((index, result))) => {
                if let Some(error) = unanswered[index].take() {
                    *error = result.err();
                }
            }
            Ok(None) => return,
            Err(timeout) => break timeout,
        }
    };
    for error in unanswered.into_iter().flatten() {
        *error = Some(timeout.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_step_gives_up_only_after_silence_or_at_the_deadline() {
        for (limit_s, expected) in [(None, [true, true, true, false]), (Some(40), [true, true, false, false])]
        {
            let deadline = limit_s.map(|seconds| Instant::now() + Duration::from_secs(seconds));
            let mut drafts =
                Drafts::new(&Link::default(), [15, 30, 45, 100].map(Duration::from_secs), deadline);
            drafts.read_each(|delay| tokio::time::sleep(*delay).map(Ok)).await;
            assert_eq!(Vec::from_iter(drafts.finish(drop).iter().map(Result::is_ok)), expected);
        }
    }
}
