//! A broker that stalls in the middle of a WriteTxnMarkers request. Kafka appends the markers one by one, so other
//! requests can see, and write between, the two parts.

use broker::{Cluster, Late, Marker, State};
use kafka_protocol::messages::WriteTxnMarkersRequest;

use crate::faults::error_responses::marked_partitions;
use crate::model::source_history::TopicPartition;

/// Appends the first `percent` of the markers now, and the others when `resume` completes.
pub fn execute(cluster: &Cluster, broker: i32, request: &WriteTxnMarkersRequest, percent: u64, resume: Late) {
    let mut markers = Vec::new();
    for entry in &request.markers {
        let marker = Marker {
            producer_id: entry.producer_id.0,
            producer_epoch: entry.producer_epoch,
            commit: entry.transaction_result,
            coordinator_epoch: entry.coordinator_epoch,
        };
        markers.extend(marked_partitions(std::slice::from_ref(entry)).map(|key| (key, marker)));
    }
    let rest = markers.split_off(markers.len() * percent as usize / 100);
    let cluster = cluster.clone();
    tokio::spawn(async move {
        cluster.with(|state| append(state, broker, markers));
        resume.await;
        cluster.with(|state| append(state, broker, rest));
    });
}

fn append(state: &mut State, broker: i32, markers: Vec<(TopicPartition, Marker)>) {
    let now_ms = state.now_ms();
    for ((topic, index), marker) in markers {
        let Some(rules) = state.topic(&topic).map(|found| found.configs.rules()) else { continue };
        if let Some(partition) =
            state.partition_mut(&topic, index).filter(|found| found.leader == Some(broker))
        {
            let (epoch, high_watermark) = (partition.leader_epoch, partition.high_watermark());
            // Nobody waits for the result.
            let _ = partition.log.append_marker(marker, &rules, epoch, now_ms, high_watermark);
        }
    }
}
