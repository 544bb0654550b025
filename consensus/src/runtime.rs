//! The async runtime for openraft: tokio, with the node's own source of randomness.
//!
//! openraft gets the randomness for election timeouts from a function without arguments, so the source is
//! stored in a task-local. Every task spawned inside [`with_entropy`], directly or indirectly, uses the given
//! [`Entropy`]. Scheduling and timers are the same as in tokio.

use std::future::Future;
use std::time::Duration;

use openraft::{AsyncRuntime, OptionalSend, TokioRuntime};
use rand_core::RngCore;
use runtime::critical::CriticalTasks;
use runtime::entropy::Entropy;
use tokio::task_local;

task_local! {
    static SOURCE: (Entropy, CriticalTasks);
}

/// Runs `future` so that openraft takes its randomness from `source`. Every task that openraft spawns is
/// added to `critical`, because openraft does not notice a panic in its timer or in a replication task.
pub(crate) async fn with_entropy<F: Future>(
    source: Entropy,
    critical: CriticalTasks,
    future: F,
) -> F::Output {
    SOURCE.scope((source, critical), future).await
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Runtime;

/// A random number generator that reads the current task's source.
pub(crate) struct EntropyRng(Entropy);

impl RngCore for EntropyRng {
    fn next_u32(&mut self) -> u32 {
        // Use the upper half, because some sources mix their lower bits poorly.
        (self.next_u64() >> 32) as u32
    }

    fn next_u64(&mut self) -> u64 {
        self.0.number()
    }

    fn fill_bytes(&mut self, dest: &mut [u8]) {
        rand_core::impls::fill_bytes_via_next(self, dest);
    }

    fn try_fill_bytes(&mut self, dest: &mut [u8]) -> Result<(), rand_core::Error> {
        self.fill_bytes(dest);
        Ok(())
    }
}

impl AsyncRuntime for Runtime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = EntropyRng;
    type OneshotSender<T: OptionalSend> = <TokioRuntime as AsyncRuntime>::OneshotSender<T>;
    type OneshotReceiverError = <TokioRuntime as AsyncRuntime>::OneshotReceiverError;
    type OneshotReceiver<T: OptionalSend> = <TokioRuntime as AsyncRuntime>::OneshotReceiver<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        match SOURCE.try_with(Clone::clone) {
            Ok((source, critical)) => {
                critical.spawn("Raft", SOURCE.scope((source, critical.clone()), future))
            }
            Err(_) => TokioRuntime::spawn(future),
        }
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(join_error)
    }

    fn thread_rng() -> EntropyRng {
        EntropyRng(SOURCE.try_with(|(source, _)| source.clone()).unwrap_or_else(|_| Entropy::system()))
    }

    fn oneshot<T>() -> (Self::OneshotSender<T>, Self::OneshotReceiver<T>)
    where
        T: OptionalSend,
    {
        TokioRuntime::oneshot()
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[tokio::test]
    async fn nested_openraft_tasks_use_the_given_entropy() {
        let random = || Runtime::thread_rng().next_u64();
        let nested =
            async move { Runtime::spawn(async move { Runtime::spawn(async move { random() }).await }).await };
        let source = Entropy::from_numbers(|| 7);
        let found = with_entropy(source, CriticalTasks::default(), nested)
            .await
            .expect("not cancelled")
            .expect("not cancelled");
        assert_eq!(found, 7);
        assert_ne!(random(), random(), "outside the scope, the system's randomness is used");
    }

    #[tokio::test]
    async fn a_panic_in_any_task_of_openraft_is_recorded() {
        let critical = CriticalTasks::default();
        let nested =
            async { Runtime::spawn(async { Runtime::spawn(async { panic!("injected") }).await }).await };
        let ended: Result<(), _> = with_entropy(Entropy::from_numbers(|| 7), critical.clone(), nested)
            .await
            .expect("the outer task returns");
        assert!(ended.is_err_and(|error| Runtime::is_panic(&error)));
        assert!(critical.failure().is_some_and(|failure| failure.contains("Raft panicked: injected")));
    }
}
