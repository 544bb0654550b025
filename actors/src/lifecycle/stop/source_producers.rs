//! Names the producers that still write to the source of a mirror that is being promoted, so that the
//! operator can stop them.

use std::sync::Arc;
use std::time::Duration;

use api_model::limits::EXAMPLES_MAX;
use api_model::text::{list, plural};
use catalog::MirrorTopic;
use data_path::clusters::link_clusters::LinkClusters;
use kafka::api::producers::{self, ProducerState};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::catch_up::QUIET;
use super::promotion::Promotion;
use crate::sync::wait::Wait;

/// The interval between DescribeProducers requests for one topic. They use separate connections, because a partition
/// may have state for tens of thousands of producers.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// The maximum number of requests in flight. A pass starts no more than that.
const READS_MAX: usize = 4;

/// The description of one source topic's producers, and the time at which it was last requested.
#[derive(Default)]
pub(super) struct SourceProducers {
    description: Arc<Mutex<String>>,
    requested_at: Option<Instant>,
}

impl SourceProducers {
    /// Returns a text to append to a message, which is empty if no active producer is known.
    pub fn description(&self) -> String {
        self.description.lock().clone()
    }
}

/// The requests in flight. They only improve a message, so no pass waits for them.
#[derive(Default)]
pub(super) struct ProducerReads(JoinSet<()>);

impl ProducerReads {
    /// Requests the descriptions that are oldest.
    pub fn refresh(&mut self, clusters: &Arc<LinkClusters>, promotions: &mut [Promotion]) {
        while self.0.try_join_next().is_some() {}
        let mut due = Vec::new();
        for promotion in promotions {
            let is_old =
                promotion.source_producers.requested_at.is_none_or(|at| at.elapsed() >= REFRESH_INTERVAL);
            if is_old && let Some(&Wait::CatchUp { partition, .. }) = promotion.waits.first() {
                due.push((promotion, partition));
            }
        }
        due.sort_by_key(|(promotion, _)| promotion.source_producers.requested_at);
        for (promotion, partition) in due.into_iter().take(READS_MAX - self.0.len()) {
            promotion.source_producers.requested_at = Some(Instant::now());
            let description = promotion.source_producers.description.clone();
            let clusters = clusters.clone();
            let mirror = promotion.mirror.clone();
            self.0.spawn(async move {
                let found = at_source(&clusters, &mirror, partition).await;
                *description.lock() = found.unwrap_or_default();
            });
        }
    }
}

/// Asks the source's partition leader for its producers. The leader knows only idempotent and transactional
/// producers.
async fn at_source(clusters: &LinkClusters, mirror: &MirrorTopic, partition: u32) -> Option<String> {
    let known = clusters.metadata();
    let topic = known.source.topics.get(&*mirror.source_topic)?.as_ref().ok()?;
    let partition = i32::try_from(partition).ok()?;
    let leader = topic.partitions.get(&partition)?.leader?;
    let connection = clusters.group_source().control(leader).await.ok()?;
    let found = producers::describe_producers(&connection, &mirror.source_topic, partition).await.ok()?;
    format_producers(found, partition, clusters.now_ms())
}

/// Formats the active producers. An open transaction takes precedence, because the records after its start
/// are not mirrored until it ends.
fn format_producers(mut producers: Vec<ProducerState>, partition: i32, now_ms: i64) -> Option<String> {
    let silent_s = |producer: &ProducerState| (now_ms - producer.last_timestamp_ms).max(0) / 1_000;
    if let Some(open) = producers.iter().find(|producer| producer.is_in_transaction) {
        return Some(format!(
            "; producer id {} has a transaction open in partition {partition} at the source, and wrote to \
             it {} s ago (kafka-transactions.sh can abort a hanging transaction)",
            open.producer_id,
            silent_s(open)
        ));
    }
    producers.retain(|producer| silent_s(producer) < QUIET.as_secs() as i64);
    producers.sort_by_key(|producer| (silent_s(producer), producer.producer_id));
    let named =
        producers.iter().map(|producer| format!("{} ({} s ago)", producer.producer_id, silent_s(producer)));
    let (ids, named) = (plural(producers.len(), "producer id"), list(named, EXAMPLES_MAX));
    (!producers.is_empty()).then(|| format!("; recently wrote to partition {partition}: {ids} {named}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: i64 = 100_000;

    fn producer(producer_id: i64, silent_ms: i64) -> ProducerState {
        let last_timestamp_ms = NOW_MS - silent_ms;
        ProducerState {
            producer_id,
            producer_epoch: 0,
            last_sequence: 5,
            last_timestamp_ms,
            is_in_transaction: false,
        }
    }

    fn words(producers: &[ProducerState]) -> String {
        format_producers(producers.to_vec(), 2, NOW_MS).unwrap_or_default()
    }

    #[test]
    fn producers_active_within_the_quiet_time_are_named_latest_first() {
        let one = [producer(7, 3_000), producer(8, 60_000)];
        assert_eq!(words(&one), "; recently wrote to partition 2: producer id 7 (3 s ago)");
        let many: Vec<_> = (0..5).map(|id| producer(id, (9 - id) * 1_000)).collect();
        assert_eq!(
            words(&many),
            "; recently wrote to partition 2: producer ids 4 (5 s ago), 3 (6 s ago), 2 (7 s ago) and 2 more"
        );
        assert_eq!(words(&[producer(8, 60_000)]), "");
    }

    #[test]
    fn an_open_transaction_takes_precedence_over_other_producers() {
        let open = ProducerState { is_in_transaction: true, ..producer(9, 45_000) };
        let words = words(&[producer(7, 0), open]);
        assert!(words.starts_with("; producer id 9 has a transaction open in partition 2"), "{words}");
        assert!(words.contains("45 s ago"), "{words}");
    }
}
