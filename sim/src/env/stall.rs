//! Stops chosen tasks of a node, as a blocked runtime does, while the node's other tasks go on.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Poll, Waker};

use parking_lot::Mutex;

/// It holds the wakers of the tasks that wait, and is `None` while nothing is stalled.
#[derive(Clone, Default)]
pub struct Stall(Arc<Mutex<Option<Vec<Waker>>>>);

impl Stall {
    pub fn begin(&self) {
        self.0.lock().get_or_insert_default();
    }

    pub fn end(&self) {
        self.0.lock().take().into_iter().flatten().for_each(Waker::wake);
    }

    /// Runs `task`, but does not poll it during a stall.
    pub async fn run<F: Future>(self, task: F) -> F::Output {
        let mut task = pin!(task);
        poll_fn(|context| {
            if let Some(waiting) = &mut *self.0.lock() {
                waiting.push(context.waker().clone());
                return Poll::Pending;
            }
            task.as_mut().poll(context)
        })
        .await
    }
}
