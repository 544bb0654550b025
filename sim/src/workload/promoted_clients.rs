//! Producers that write to former mirror topics, starting soon after STOPPED. Each partition gets one. They
//! run on the producer host and use the same code as the source producers.

use std::time::Duration;

use test_client::batch::{self, BatchIdentity};

use crate::env::clusters::Side;
use crate::env::rng::SeededRng;
use crate::model::batches::StoredBatch;
use crate::model::source_topic::{CompactionPlan, RecordAge, SourceTopic, VALUE_BYTES_MAX};
use crate::model::stopped_topics::StoppedTopics;
use crate::workload::producer::{Producer, Producers};

const BATCHES_MAX: u64 = 15;
/// The number of failed batches after which a client gives up, because its topic may have been deleted.
const FAILURES_MAX: u64 = 3;
const PAUSE_MS: std::ops::RangeInclusive<u64> = 0..=500;

struct PromotedTopicClient {
    producer: Producer,
    batches: u64,
    stopped: StoppedTopics,
}

/// Starts clients for newly stopped topics, if the seed has such clients.
pub fn spawn_for_stopped_topics(all: &Producers) {
    if !all.options.stops.has_clients {
        return;
    }
    for (topic, partitions) in all.stopped.claim_new_topics() {
        for partition in 0..partitions {
            tokio::task::spawn_local(client(all, &topic, partition).run());
        }
    }
}

fn client(all: &Producers, topic: &str, partition: i32) -> PromotedTopicClient {
    let mut rng = SeededRng::new(all.options.seed, &format!("client of {topic} {partition}"));
    let topic = SourceTopic {
        name: topic.to_owned(),
        partitions: 0,
        replication: 0,
        in_sync_min: 0,
        age: RecordAge::Fresh,
        is_idempotent: rng.percent(50),
        pause: Duration::from_millis(rng.between(PAUSE_MS)),
        preloaded_max: 0,
        batch_bytes_max: 0,
        value_bytes_max: VALUE_BYTES_MAX,
        deleted_prefix: None,
        has_append_time: false,
        // The topic may be compacted, in which case it rejects records without a key.
        compacted: Some(CompactionPlan { keys: u64::MAX, deletes: false, overwritten_batches: 0 }),
    };
    let batches = rng.between(1..=BATCHES_MAX);
    let mut producer = all.producer(&topic, partition);
    producer.side = Side::Destination;
    producer.oracle = all.stopped.acknowledged();
    producer.rng = rng;
    if topic.is_idempotent {
        all.stopped.will_be_idempotent(&producer.key());
    }
    PromotedTopicClient { producer, batches, stopped: all.stopped.clone() }
}

impl PromotedTopicClient {
    /// Writes the planned number of batches, or fewer if writes fail.
    async fn run(mut self) {
        let key = self.producer.key();
        let mut misses = 0;
        for _ in 0..self.batches {
            tokio::time::sleep(self.producer.topic.pause).await;
            let records = self.producer.records();
            let sent = StoredBatch::read(&batch::write(&records, BatchIdentity::NONE));
            self.stopped.record_sent(&key, &sent.and_then(|(sent, _)| sent.records()).unwrap_or_default());
            misses += u64::from(!self.producer.send(&records).await);
            if misses == FAILURES_MAX {
                break;
            }
        }
        self.stopped.client_is_done();
    }
}
