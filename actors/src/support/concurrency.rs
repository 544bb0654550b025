//! Runs futures concurrently, with a limit on how many run at a time.

use futures_util::{StreamExt, TryStreamExt, stream};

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
