//! Detects foreign writes to idle mirror partitions. Without this check, a foreign write would go unnoticed
//! until Lockstep's next append.
//!
//! Each round sends one or a few requests per destination broker. An unexpected end offset only makes the
//! partition check both logs again. That check decides what has happened.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use data_path::clusters::link_clusters::LinkClusters;
use data_path::clusters::log_offsets::{self, OffsetKind};
use data_path::partition::{PartitionEvent, PartitionMessage};
use data_path::status::registry::{PartitionState, PartitionStats};
use kafka::api::fetch::TopicPartition;
use ractor::ActorRef;
use tokio::time::Instant;
use tokio_util::task::AbortOnDrop;

/// A handle to the latest round of a periodic check. Dropping the handle aborts the round.
pub struct CheckRound {
    begun: Instant,
    task: AbortOnDrop,
}

impl CheckRound {
    pub fn begin(work: impl Future<Output = ()> + Send + 'static) -> Self {
        Self { begun: Instant::now(), task: AbortOnDrop::new(tokio::spawn(work).abort_handle()) }
    }

    /// Returns true if the next round must wait, because this round is still running or began less than
    /// `pause` ago. Each round queries every idle partition, so frequent metadata refreshes must not cause
    /// more rounds.
    pub fn delays_next(&self, pause: Duration) -> bool {
        !self.task.is_finished() || self.begun.elapsed() < pause
    }
}

/// A running mirror partition, as its supervisor knows it.
pub struct WatchedPartition {
    pub mirror: TopicPartition,
    pub stats: Arc<PartitionStats>,
    pub actor: ActorRef<PartitionMessage>,
}

/// Returns the end offset after Lockstep's last append, if the partition is running and has nothing in
/// flight.
fn idle_end(stats: &PartitionStats) -> Option<i64> {
    let runs = stats.state() == PartitionState::Running;
    let idle = stats.outstanding_bytes.load(Ordering::Acquire) == 0;
    (runs && idle).then(|| stats.mirror_end.load(Ordering::Acquire))
}

/// Checks the end offsets of all idle partitions once. A broker that does not respond is skipped.
pub async fn run(clusters: Arc<LinkClusters>, watched: Vec<WatchedPartition>) {
    let metadata = clusters.metadata().destination;
    let mut idle = BTreeMap::new();
    for partition in &watched {
        idle.extend(idle_end(&partition.stats).map(|end| (&partition.mirror, (end, partition))));
    }
    let wanted = idle.keys().copied().collect();
    let (ends, errors) =
        log_offsets::list(clusters.destination(), &metadata, &wanted, OffsetKind::LogEnd).await;
    for error in errors {
        tracing::debug!(%error, "cannot read the end offsets of idle mirror partitions");
    }
    if clusters.is_large() {
        // A partition leader may have moved, and the topic's next regular reading can be far off.
        for unread in idle.keys().filter(|mirror| !ends.contains_key(**mirror)) {
            clusters.destination_metadata.request_topic(&unread.topic);
        }
    }
    for (mirror, (end, watched)) in idle {
        // If the partition is still idle at the same offset, Lockstep cannot have moved the log end.
        if ends.get(mirror).is_some_and(|found| *found != end) && idle_end(&watched.stats) == Some(end) {
            let _ = watched.actor.cast(PartitionMessage::Event(PartitionEvent::LogEndMoved));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAUSE: Duration = Duration::from_secs(30);

    #[tokio::test(start_paused = true)]
    async fn the_next_round_waits_for_the_pause_and_for_a_slow_broker() {
        let quick = CheckRound::begin(std::future::ready(()));
        tokio::time::sleep(PAUSE - Duration::from_millis(10)).await;
        assert!(quick.delays_next(PAUSE), "however often metadata changes");
        tokio::time::sleep(Duration::from_millis(10)).await;
        assert!(!quick.delays_next(PAUSE));
        let slow = CheckRound::begin(tokio::time::sleep(3 * PAUSE));
        tokio::time::sleep(2 * PAUSE).await;
        assert!(slow.delays_next(PAUSE), "one at a time");
        tokio::time::sleep(2 * PAUSE).await;
        assert!(!slow.delays_next(PAUSE));
    }

    #[test]
    fn only_a_running_partition_with_nothing_in_flight_is_idle() {
        let stats = PartitionStats::default();
        stats.record_log_ends(70, 70, 1);
        assert_eq!(idle_end(&stats), None, "the partition is still checking");
        stats.set_state(PartitionState::Running, 1);
        assert_eq!(idle_end(&stats), Some(70));
        stats.outstanding_bytes.store(1, Ordering::Relaxed);
        assert_eq!(idle_end(&stats), None, "bytes are in flight");
    }
}
