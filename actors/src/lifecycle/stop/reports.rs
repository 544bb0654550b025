//! Lets a stop's report to the catalog finish even if the loop is cancelled. A link restarts its loops
//! when its configs change.

use std::sync::Arc;

use tokio::sync::RwLock;

/// Tracks the stop reports that are in flight on this node, across all its links.
#[derive(Clone, Default)]
pub struct StopReports(Arc<RwLock<()>>);

impl StopReports {
    /// Runs a report in its own task, which completes even if this future is dropped. Returns `None` if the
    /// report panics.
    pub async fn run<T: Send + 'static>(
        &self,
        report: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let in_flight = self.0.clone().read_owned().await;
        let task = tokio::spawn(async move {
            let _in_flight = in_flight;
            report.await
        });
        task.await.ok()
    }

    /// Waits until no report is in flight. A fence must not start earlier, because its markers would follow
    /// the log ends that are being reported.
    pub async fn wait_until_idle(&self) {
        drop(self.0.write().await);
    }
}

#[cfg(test)]
mod tests {
    use std::task::Poll;

    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_report_outlives_its_cancelled_job_and_is_waited_for() {
        let (reports, (sender, receiver)) = (StopReports::default(), oneshot::channel::<()>());
        let shared = reports.clone();
        let job = tokio::spawn(async move { shared.run(receiver).await });
        while reports.0.try_write().is_ok() {
            tokio::task::yield_now().await;
        }
        job.abort();
        assert!(job.await.is_err_and(|error| error.is_cancelled()));
        let mut next = std::pin::pin!(reports.wait_until_idle());
        assert!(std::future::poll_fn(|context| Poll::Ready(next.as_mut().poll(context).is_pending())).await);
        sender.send(()).expect("the report is still running");
        next.await;
    }
}
