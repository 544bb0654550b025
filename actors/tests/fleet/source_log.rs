//! Writes and reads the first partition of a topic whose configs a test chooses.

use broker::Cluster;
use bytes::Bytes;
use kafka::record::batch;
use kafka::record::records::{self, Records};
use test_client::batch::{BatchIdentity, Record};

use crate::clusters::{Clusters, TOPIC, append};
use crate::world::TestFleet;

/// The offset, key and value of a record.
pub type Stored = (i64, Option<String>, Option<String>);

pub fn configure(cluster: &Cluster, configs: &[(&str, &str)]) {
    for (key, value) in configs {
        cluster.with(|state| state.configure_topic(TOPIC, key, value)).expect("a valid config");
    }
}

pub fn config(cluster: &Cluster, key: &str) -> String {
    cluster.with(|state| state.topic(TOPIC).expect("a topic").configs.get(key).to_owned())
}

/// Starts a fleet of one node, with a mirror that is created with the source's present configs.
pub async fn start_mirror(mut clusters: Clusters) -> TestFleet {
    for key in ["cleanup.policy", "retention.ms", "retention.bytes", "delete.retention.ms"] {
        clusters.mirror_configs.insert(key.to_owned(), config(&clusters.east, key));
    }
    let world = TestFleet::without_engines(1, clusters);
    world.run_node(1, world.dial()).await;
    world
}

/// Appends one batch with these keys to the source. Without a value, its records are tombstones.
pub fn write_keys(clusters: &Clusters, keys: impl IntoIterator<Item = impl ToString>, value: Option<&str>) {
    let now_ms = clusters.clocks().wall.now_ms();
    let record = |key: String| Record {
        key: Some(key.into()),
        value: value.map(Vec::from),
        ..Record::new(now_ms, "")
    };
    let records = Vec::from_iter(keys.into_iter().map(|key| record(key.to_string())));
    append(&clusters.east, 0, &test_client::batch::write(&records, BatchIdentity::NONE), now_ms);
}

pub fn log_start(cluster: &Cluster) -> i64 {
    cluster.with(|state| state.partition(TOPIC, 0).expect("a partition").log.start())
}

pub fn log_bytes(cluster: &Cluster) -> u64 {
    cluster.with(|state| state.partition(TOPIC, 0).expect("a partition").log.stored_bytes())
}

/// Returns the records that a consumer reads.
pub fn read(cluster: &Cluster) -> Vec<Stored> {
    let batches: Vec<Bytes> = cluster.with(|state| {
        state
            .partition(TOPIC, 0)
            .expect("a partition")
            .log
            .batches()
            .map(|batch| batch.bytes.clone())
            .collect()
    });
    let text = |bytes: Option<&[u8]>| bytes.map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    let mut found = Vec::new();
    for batch in batches.iter().flat_map(batch::all).filter(|batch| batch.header.has_data()) {
        let plain = records::decompress(&batch).expect("readable");
        for record in Records::new(&batch.header, &plain).expect("a valid header") {
            let record = record.expect("a valid record");
            found.push((record.offset, text(record.key), text(record.value)));
        }
    }
    let start = log_start(cluster);
    found.retain(|(offset, ..)| *offset >= start);
    found
}
