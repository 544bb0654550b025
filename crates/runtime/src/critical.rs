//! Tasks that a node cannot run without. A panic in such a task is recorded, and the node exits.

use std::any::Any;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::task::Poll;

use tokio::task::JoinHandle;

/// The first failure among a group of critical tasks. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct CriticalTasks(Arc<OnceLock<String>>);

impl CriticalTasks {
    /// Spawns a critical task. A task that returns or is aborted has not failed.
    pub fn spawn<T: Send + 'static>(
        &self,
        task: &'static str,
        work: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        let (tasks, work) = (self.clone(), Box::pin(work));
        tokio::spawn(async move {
            catch_panic(work).await.unwrap_or_else(|message| {
                tasks.fail(task, &message);
                resume_unwind(Box::new(message))
            })
        })
    }

    /// Records that a critical task has panicked with this message.
    pub fn fail(&self, task: &str, message: &str) {
        self.0.get_or_init(|| {
            format!(
                "the critical task {task} panicked: {message}. This is a bug in Lockstep. Start the node again, \
                 and report the bug with the node's log"
            )
        });
    }

    /// Returns a description of the first failure, if a task has failed.
    pub fn failure(&self) -> Option<String> {
        self.0.get().cloned()
    }
}

/// Runs `work` to its end.
///
/// # Errors
/// Returns the panic message if `work` panics.
pub async fn catch_panic<T>(work: impl Future<Output = T>) -> Result<T, String> {
    let mut work = pin!(work);
    poll_fn(|context| match catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(context))) {
        Ok(polled) => polled.map(Ok),
        Err(payload) => Poll::Ready(Err(panic_message(&*payload).to_owned())),
    })
    .await
}

/// Returns the text of a panic's payload.
pub fn panic_message(payload: &(dyn Any + Send)) -> &str {
    let owned = payload.downcast_ref::<String>().map(String::as_str);
    owned.or_else(|| payload.downcast_ref::<&str>().copied()).unwrap_or("the panic has no message")
}
