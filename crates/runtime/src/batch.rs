//! Joins concurrent requests of one type into batches, so that thousands of independent jobs send few requests.
//!
//! A batch collects requests while the batch before it runs, so a request that comes alone does not wait. A batch
//! starts after all of its requests were made. No caller therefore gets a result that is older than its call.

use std::any::{Any, TypeId};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// A request that can share a batch with others of its type.
pub trait Batched: Send + 'static {
    /// The result of a whole batch. Each caller picks its own part.
    type Response: Send + Sync;

    /// The limit for the total weight of a batch. A heavier request gets a batch of its own.
    const WEIGHT_MAX: usize;
    /// The longest wait for earlier batches. It keeps their timeouts from adding up.
    const WAIT_MAX: Duration = Duration::from_millis(50);

    fn weight(&self) -> usize {
        1
    }

    /// Returns one of a few numbers, such as a broker id. Requests in different queues are independent.
    fn queue(&self) -> i64 {
        0
    }

    /// Returns true if the two requests must not be in one batch.
    fn conflicts_with(&self, _other: &Self) -> bool {
        false
    }
}

/// The response to a batch, and the position of the caller's request in that batch.
pub type Reply<R> = (Arc<<R as Batched>::Response>, usize);

/// The queues of one recipient, such as a connection.
#[derive(Default)]
pub struct Batcher(Mutex<BTreeMap<(TypeId, i64), Queue>>);

#[derive(Default)]
struct Queue {
    /// The newest `Mutex<Batch<R>>`. Its task owns it, so the callers notice if that task is dropped.
    newest: Option<Weak<dyn Any + Send + Sync>>,
    turn: Arc<tokio::sync::Mutex<()>>,
}

struct Batch<R: Batched> {
    /// The list is empty once the batch has started.
    callers: Vec<(R, oneshot::Sender<Reply<R>>)>,
    weight: usize,
}

impl<R: Batched> Batch<R> {
    fn accepts(&self, request: &R) -> bool {
        !self.callers.is_empty()
            && self.weight + request.weight() <= R::WEIGHT_MAX
            && !self.callers.iter().any(|(other, _)| request.conflicts_with(other))
    }
}

impl Batcher {
    /// Adds the request to a batch. The `send` of the batch's first caller runs in a task, with at least one request.
    ///
    /// Dropping the future withdraws the request unless its batch has started. A batch is cancelled when it has no
    /// caller left. The result is `None` if the task panicked or its runtime ended, which leaves a write in doubt.
    pub fn join<R, S, F>(&self, request: R, send: S) -> impl Future<Output = Option<Reply<R>>> + use<R, S, F>
    where
        R: Batched,
        S: FnOnce(Vec<R>) -> F + Send + 'static,
        F: Future<Output = R::Response> + Send + 'static,
    {
        let (reply, receiver) = oneshot::channel();
        let mut queues = self.0.lock();
        let queue = queues.entry((TypeId::of::<R>(), request.queue())).or_default();
        let newest =
            queue.newest.as_ref().and_then(|batch| batch.upgrade()?.downcast::<Mutex<Batch<R>>>().ok());
        if let Some(mut batch) =
            newest.as_ref().map(|batch| batch.lock()).filter(|batch| batch.accepts(&request))
        {
            batch.weight += request.weight();
            batch.callers.push((request, reply));
        } else {
            let batch =
                Arc::new(Mutex::new(Batch { weight: request.weight(), callers: vec![(request, reply)] }));
            queue.newest = Some(Arc::<Mutex<Batch<R>>>::downgrade(&batch));
            tokio::spawn(run(batch, queue.turn.clone(), send));
        }
        async { receiver.await.ok() }
    }
}

async fn run<R: Batched, F: Future<Output = R::Response>>(
    batch: Arc<Mutex<Batch<R>>>,
    turn: Arc<tokio::sync::Mutex<()>>,
    send: impl FnOnce(Vec<R>) -> F,
) {
    let _turn = tokio::time::timeout(R::WAIT_MAX, turn.lock()).await;
    // The tasks that were woken together with the first caller are about to make the same request.
    tokio::task::yield_now().await;
    let callers = std::mem::take(&mut batch.lock().callers);
    let (requests, mut replies): (Vec<_>, Vec<_>) =
        callers.into_iter().filter(|(_, reply)| !reply.is_closed()).unzip();
    if requests.is_empty() {
        return;
    }
    let abandoned = async {
        for reply in &mut replies {
            reply.closed().await;
        }
    };
    let response = tokio::select! {
        biased;
        () = abandoned => return,
        response = Box::pin(send(requests)) => Arc::new(response),
    };
    for (position, reply) in replies.into_iter().enumerate() {
        let _ = reply.send((response.clone(), position));
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    const ROUND_TRIP: Duration = Duration::from_millis(10);

    /// A name, a weight and a queue.
    struct Named(&'static str, usize, i64);

    impl Batched for Named {
        type Response = String;
        const WEIGHT_MAX: usize = 10;

        fn weight(&self) -> usize {
            self.1
        }

        fn queue(&self) -> i64 {
            self.2
        }

        fn conflicts_with(&self, other: &Self) -> bool {
            self.0 == other.0
        }
    }

    async fn echo(batch: Vec<Named>) -> String {
        sleep(ROUND_TRIP).await;
        batch.iter().map(|request| request.0).collect::<Vec<_>>().join(" ")
    }

    fn reply(names: &str, position: usize) -> Option<Reply<Named>> {
        Some((Arc::new(names.to_owned()), position))
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_omits_duplicate_and_cancelled_requests_and_respects_the_weight_limit() {
        let batcher = Batcher::default();
        let join = |name, weight, queue| batcher.join(Named(name, weight, queue), echo);
        let huge = join("huge", 11, 0);
        drop(join("given-up", 1, 0));
        for (joined, expected) in [
            (huge, reply("huge", 0)),
            (join("a", 1, 0), reply("a", 0)),
            (join("a", 1, 0), reply("a large", 0)),
            (join("elsewhere", 1, 1), reply("elsewhere", 0)),
            (join("large", 9, 0), reply("a large", 1)),
            (join("b", 1, 0), reply("b", 0)),
        ] {
            assert_eq!(joined.await, expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_started_batch_takes_no_request_and_outlives_its_first_caller() {
        let batcher = Batcher::default();
        let join = |name| batcher.join(Named(name, 1, 0), echo);
        let (first, second) = (join("a"), join("b"));
        sleep(ROUND_TRIP / 5).await;
        drop(first);
        let third = join("c");
        sleep(ROUND_TRIP / 5).await;
        assert_eq!(join("d").await, reply("c d", 1));
        assert_eq!((second.await, third.await), (reply("a b", 1), reply("c d", 0)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_stuck_batch_delays_the_next_briefly_and_ends_with_its_callers() {
        let (batcher, started) = (Batcher::default(), Instant::now());
        let stuck = batcher.join(Named("a", 1, 0), |_| std::future::pending());
        batcher.join(Named("a", 1, 0), echo).await;
        assert_eq!(started.elapsed(), Named::WAIT_MAX + ROUND_TRIP);
        drop(stuck);
        batcher.join(Named("a", 1, 0), echo).await;
        assert_eq!(started.elapsed(), Named::WAIT_MAX + 2 * ROUND_TRIP);
    }

    #[tokio::test(start_paused = true)]
    async fn a_panic_ends_only_its_own_batch() {
        let batcher = Batcher::default();
        assert_eq!(batcher.join(Named("a", 1, 0), |_| async { panic!("injected") }).await, None);
        assert_eq!(batcher.join(Named("b", 1, 0), echo).await, reply("b", 0));
    }
}
