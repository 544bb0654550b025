//! Runs futures concurrently, with a limit on how many run at a time.

use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, timeout_at};

/// Starts all futures at once, so that their next requests form full batches. Returns the outputs in order.
pub async fn together<F: Future>(futures: Vec<F>) -> Vec<F::Output> {
    // Tokio's budget would let a batch start after about 100 futures.
    unconstrained(join_all(futures)).await
}

/// Works like [`together`], but yields the outputs in groups. An output waits at most `patience` for the other futures.
pub fn in_groups<F: Future>(futures: Vec<F>, patience: Duration) -> impl Stream<Item = Vec<F::Output>> {
    stream::unfold(FuturesUnordered::from_iter(futures), move |mut running| {
        unconstrained(async move {
            let mut group = vec![running.next().await?];
            let deadline = Instant::now() + patience;
            while let Ok(Some(output)) = timeout_at(deadline, running.next()).await {
                group.push(output);
            }
            Some((group, running))
        })
    })
}

/// Returns the outputs of all futures in the order of their completion.
pub async fn join_unordered<F: Future>(limit: usize, futures: Vec<F>) -> Vec<F::Output> {
    stream::iter(futures).buffer_unordered(limit).collect().await
}

/// Returns the outputs of all futures in the order of `futures`.
///
/// # Errors
/// Returns the first error in that order, and drops the futures that are still running.
pub async fn try_join_ordered<T, E, F: Future<Output = Result<T, E>>>(
    limit: usize,
    futures: Vec<F>,
) -> Result<Vec<T>, E> {
    stream::iter(futures).buffered(limit).try_collect().await
}
