//! Closes a connection whose reader or writer panics, so that its requests fail at once and its owner reconnects.

use std::sync::Arc;

use tokio::task::JoinHandle;

use super::Shared;

pub(super) fn spawn(shared: &Arc<Shared>, work: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    let (guard, work) = (CloseOnPanic(shared.clone()), Box::pin(work));
    tokio::spawn(async move {
        let _guard = guard;
        work.await;
    })
}

struct CloseOnPanic(Arc<Shared>);

impl Drop for CloseOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.close(self.0.closed_error("the connection's task panicked"));
        }
    }
}
