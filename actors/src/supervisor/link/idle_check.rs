//! Detects foreign writes to idle mirror partitions. Without this check, a foreign write would go unnoticed
//! until Lockstep's next append.
//!
//! Each round sends one or a few requests per destination broker. An unexpected end offset only makes the
//! partition check both logs again. That check decides what has happened.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kafka::api::fetch::TopicPartition;
use kafka::api::offsets;
use ractor::ActorRef;
use tokio::time::Instant;
use tokio_util::task::AbortOnDrop;

use crate::clusters::link_clusters::LinkClusters;
use crate::partition::{PartitionEvent, PartitionMessage};
use crate::status::registry::{PartitionState, PartitionStats};

/// The number of partitions per request. It keeps responses well below the size limit of a control
/// connection.
const PARTITIONS_PER_REQUEST: usize = 2_000;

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
    let mut by_leader: BTreeMap<i32, Vec<(TopicPartition, i32)>> = BTreeMap::new();
    let mut idle: BTreeMap<TopicPartition, (i64, WatchedPartition)> = BTreeMap::new();
    for partition in watched {
        let Some(end) = idle_end(&partition.stats) else { continue };
        let TopicPartition { topic, partition: index } = &partition.mirror;
        let Some(Ok(topic)) = metadata.topics.get(&**topic) else { continue };
        let Some(found) = topic.partitions.get(index) else { continue };
        let Some(leader) = found.leader else { continue };
        by_leader.entry(leader).or_default().push((partition.mirror.clone(), found.leader_epoch));
        idle.insert(partition.mirror.clone(), (end, partition));
    }
    let mut chunks: Vec<(i32, &[(TopicPartition, i32)])> = Vec::new();
    for (leader, all) in &by_leader {
        chunks.extend(all.chunks(PARTITIONS_PER_REQUEST).map(|some| (*leader, some)));
    }
    for (leader, partitions) in chunks {
        let Ok(connection) = clusters.destination().control(leader).await else { continue };
        let ends = match offsets::end_offsets(&connection, partitions).await {
            Ok(ends) => ends,
            Err(error) => {
                tracing::debug!(%error, "cannot read the end offsets of idle mirror partitions");
                continue;
            }
        };
        for (mirror, found) in ends {
            let Some((end, watched)) = idle.get(&mirror) else { continue };
            // If the partition is still idle at the same offset, Lockstep cannot have moved the log end.
            if found != *end && idle_end(&watched.stats) == Some(*end) {
                let _ = watched.actor.cast(PartitionMessage::Event(PartitionEvent::LogEndMoved));
            }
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
