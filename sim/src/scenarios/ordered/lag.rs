//! Makes the mirror of one topic lag, and leaves the other topics on the same connections alone. Fetch responses end
//! before the topic's recent batches, as they do before an open transaction.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use broker::{Caller, Cluster, Fault};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use parking_lot::Mutex;

use crate::model::batches::StoredBatch;
use crate::scenarios::scripted::stage::Stage;

/// A mirror with this lag gets no further record.
pub const STALLED: Duration = Duration::from_secs(3_600);

pub struct Lags {
    source: Cluster,
    by_topic_id: Arc<Mutex<BTreeMap<u128, Duration>>>,
}

impl Lags {
    pub fn install(stage: &Stage) -> Self {
        let by_topic_id = Arc::<Mutex<BTreeMap<u128, Duration>>>::default();
        let shared = (by_topic_id.clone(), stage.producers.time.clone());
        stage.source.interceptors().add(move |_: &Caller, _: &FetchRequest| {
            let (lags, time) = shared.clone();
            Fault::ApplyThenAnswer(Box::new(move |mut response: FetchResponse| {
                for topic in &mut response.responses {
                    let Some(lag) = lags.lock().get(&topic.topic_id.as_u128()).copied() else { continue };
                    let newest_ms = time.wall_ms() - lag.as_millis() as i64;
                    topic.partitions.iter_mut().for_each(|partition| hide_after(partition, newest_ms));
                }
                response
            }))
        });
        Self { source: stage.source.clone(), by_topic_id }
    }

    pub fn set(&self, topic: &str, lag: Duration) {
        tracing::info!("script: the mirror of {topic} lags by {lag:?}");
        let id = self.source.with(|state| state.topic(topic).map(|topic| topic.id.as_u128()));
        self.by_topic_id.lock().extend(id.map(|id| (id, lag)));
    }

    pub fn clear(&self) {
        tracing::info!("script: no mirror lags");
        self.by_topic_id.lock().clear();
    }
}

fn hide_after(partition: &mut PartitionData, newest_ms: i64) {
    let Some(records) = &mut partition.records else { return };
    let mut rest = records.clone();
    while let Some((batch, behind)) = StoredBatch::read(&rest) {
        let (.., max_timestamp_ms, _) = batch.header_fields;
        if max_timestamp_ms > newest_ms {
            records.truncate(records.len() - rest.len());
            partition.last_stable_offset = batch.base_offset;
            return;
        }
        rest = behind;
    }
}
