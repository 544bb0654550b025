//! The queue in which stopping mirrors read their source. Only many simultaneous stops ever wait in it.

use std::time::Duration;

use catalog::MirrorTopic;
use catalog::stop::StopKind;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::link_clusters::LinkClusters;

/// The maximum number of stops that read the source at the same time.
const SOURCE_READS_MAX: usize = 64;
/// The longest wait for a turn. A stop reads twice, so a slow source can delay it by twice this time.
const QUEUE_TIME_MAX: Duration = Duration::from_secs(30);
/// The pause after a probe has timed out. For this long, the client would only repeat the error of its dial.
const PROBE_PAUSE: Duration = Duration::from_secs(1);

/// Limits the concurrent reads from the source, so that they do not time out behind each other.
pub struct SourceReads {
    permits: Semaphore,
    /// Signals each read that has timed out.
    timeouts: watch::Sender<()>,
    /// The start of the probe that is in flight.
    probed_at: watch::Sender<Option<Instant>>,
    /// Owns the task of the probe, so that it ends with the link.
    probe: Mutex<JoinSet<()>>,
}

impl Default for SourceReads {
    fn default() -> Self {
        Self {
            permits: Semaphore::new(SOURCE_READS_MAX),
            timeouts: watch::Sender::default(),
            probed_at: watch::Sender::default(),
            probe: Mutex::default(),
        }
    }
}

impl SourceReads {
    /// Runs `read` for at most `limit`, when it is its turn. The source may be lost, so one timeout ends the wait of
    /// all queued reads.
    pub async fn run<T>(&self, limit: Duration, read: impl Future<Output = Option<T>>) -> Option<T> {
        let mut timeouts = self.timeouts.subscribe();
        let _permit = tokio::select! {
            biased;
            permit = self.permits.acquire() => permit.ok(),
            _ = timeouts.changed() => None,
            () = sleep(QUEUE_TIME_MAX) => None,
        };
        timeout(limit, read).await.inspect_err(|_| self.timeouts.send_replace(())).ok().flatten()
    }

    /// Runs `probe` in the background, unless another one is in flight.
    fn start_probe(&self, probe: impl Future<Output = ()> + Send + 'static) {
        if self.probed_at.send_if_modified(|at| at.is_none() && at.replace(Instant::now()).is_none()) {
            let (mut task, probed_at) = (self.probe.lock(), self.probed_at.clone());
            *task = JoinSet::new();
            task.spawn(async move {
                probe.await;
                probed_at.send_replace(None);
            });
        }
    }
}

impl LinkClusters {
    /// Asks the source for its brokers in the background, unless such a request is in flight.
    pub(crate) fn probe_source(&self) {
        let source = self.source().clone();
        self.source_reads.start_probe(async move {
            // A timeout does not end the silence. A refused connection does, because reads then fail at once.
            let started = Instant::now();
            while started.elapsed() < QUEUE_TIME_MAX {
                let sent_at = Instant::now();
                if source.metadata(Some(&[])).await.is_ok() || sent_at.elapsed() < PROBE_PAUSE {
                    break;
                }
                sleep(PROBE_PAUSE).await;
            }
        });
    }

    /// Runs `read` in the queue. A failover gives up once the whole source has been silent for `limit`, so all reads of all
    /// its mirrors wait for a lost source only once. A read that only its own partition leader delays affects no other.
    pub(crate) async fn read_source_at_stop<T>(
        &self,
        mirror: &MirrorTopic,
        limit: Duration,
        read: impl Future<Output = Option<T>>,
    ) -> Option<T> {
        if mirror.stop.as_ref().is_some_and(|stop| stop.kind == StopKind::FailOver) {
            let mut probe = self.source_reads.probed_at.subscribe();
            let probed_at = *probe.borrow_and_update();
            if let Some(at) = probed_at
                && timeout_at(at + limit, probe.changed()).await.is_err()
            {
                return None;
            }
        }
        self.source_reads.run(limit, read).await
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::time::Instant;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(2);

    /// Runs 5,000 reads at once. Returns the number that succeeded, and the time that all took.
    async fn read_all<F: Future<Output = ()>>(read: impl Fn() -> F) -> (usize, Duration) {
        let (reads, started) = (SourceReads::default(), Instant::now());
        let one = || async {
            read().await;
            Some(())
        };
        let results = join_all((0..5_000).map(|_| reads.run(LIMIT, one()))).await;
        (results.iter().flatten().count(), started.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn a_source_that_answers_one_read_at_a_time_answers_all() {
        let connection = tokio::sync::Mutex::new(());
        let (succeeded, _) = read_all(|| async {
            let _turn = connection.lock().await;
            sleep(Duration::from_millis(4)).await;
        })
        .await;
        assert_eq!(succeeded, 5_000);
    }

    #[tokio::test(start_paused = true)]
    async fn a_lost_or_slow_source_delays_the_reads_for_a_bounded_time() {
        assert_eq!(read_all(std::future::pending).await, (0, 2 * LIMIT));
        let (succeeded, time) = read_all(|| sleep(LIMIT / 2)).await;
        assert!(succeeded == 5_000 && time <= QUEUE_TIME_MAX + LIMIT, "{succeeded} in {time:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_probe_ends_with_its_link() {
        let (reads, (sender, mut receiver)) = (SourceReads::default(), watch::channel(()));
        reads.start_probe(async move { sender.closed().await });
        reads.start_probe(async {});
        assert!(timeout(LIMIT, receiver.changed()).await.is_err(), "the first probe still runs");
        drop(reads);
        assert!(timeout(LIMIT, receiver.changed()).await.is_ok(), "the probe has dropped its sender");
    }
}
