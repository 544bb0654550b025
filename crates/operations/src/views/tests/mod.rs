//! Tests the assessment together with the rows that show it.

mod health;
mod protection;
mod recorded;
mod rows;
mod tasks;

use catalog::model::MirrorPartition;
use catalog::{Link, LinkId, MirrorTopic, TopicId};
use data_path::status::registry::{PartitionView, ProgressView};
use data_path::support::fixture;

/// Returns a link without mirrors.
fn east_west() -> Link {
    Link {
        id: LinkId("id".into()),
        name: "east-west".into(),
        source_cluster_id: "e".into(),
        destination_cluster_id: "w".into(),
        ..fixture::link(&[])
    }
}

/// Returns an active mirror whose topics have no ids.
fn orders(partitions: Vec<MirrorPartition>) -> MirrorTopic {
    MirrorTopic {
        source_topic_id: TopicId::NONE,
        destination_topic_id: TopicId::NONE,
        status_since_ms: 5,
        ..fixture::mirror("orders", partitions)
    }
}

/// Returns a partition that has caught up.
fn running(partition: u32) -> PartitionView {
    PartitionView {
        partition,
        state: "RUNNING",
        lag: Some(0),
        lag_ms: Some(0),
        last_known_lag: Some(0),
        last_known_ms: Some(1_000),
        last_source_fetch_offset: Some(9),
        source_end_offset: Some(10),
        source_last_stable_offset: Some(10),
        mirror_end_offset: Some(10),
        guarded: Some(true),
        outstanding_bytes: 0,
        fills_to: None,
        filled: Default::default(),
        error: None,
        since_ms: 1_000,
        retry_at_ms: None,
        progress: ProgressView { progressed_ms: 1_000, is_fetched: true, ..ProgressView::default() },
    }
}
