//! Tests of `__transaction_state` and `__consumer_offsets`.
#![allow(clippy::unwrap_used, reason = "a test ends at what it didn't expect")]

use broker::{Committed, Committer, State};
use kafka_protocol::records::{Record, RecordBatchDecoder};

use crate::support::{TestCluster, text};

/// The position of the status in a transaction's value, after the version, producer id, epoch and timeout.
const STATUS_AT: usize = 16;
const EMPTY: u8 = 0;
const ONGOING: u8 = 1;
const PREPARE_COMMIT: u8 = 2;
const COMPLETE_COMMIT: u8 = 4;

fn records(world: &TestCluster, topic: &str) -> Vec<Record> {
    world.cluster.with(|state| {
        let batches =
            state.topic(topic).unwrap().partitions.iter().flat_map(|partition| partition.log.batches());
        batches
            .flat_map(|batch| RecordBatchDecoder::decode(&mut batch.bytes.clone()).unwrap().records)
            .collect()
    })
}

#[tokio::test]
async fn a_commit_is_prepared_before_its_marker_and_completed_after_its_replication() {
    let world = TestCluster::new(3);
    world.topic("orders", 1, 3);
    world.cluster.with(|state| {
        state.keep_coordinator_logs();
        state.scatter_markers(10);
        state.partition_mut("orders", 0).unwrap().hold_followers();
    });
    let statuses = || -> Vec<u8> {
        records(&world, "__transaction_state")
            .into_iter()
            .map(|record| record.value.unwrap()[STATUS_AT])
            .collect()
    };
    let mut producer = world.transactional().await;
    assert_eq!((producer.add("orders").await, producer.end(true).await), (0, 0));
    assert_eq!((statuses(), records(&world, "orders").len()), (vec![EMPTY, ONGOING, PREPARE_COMMIT], 0));
    world.advance(1_000);
    assert_eq!((statuses(), records(&world, "orders").len()), (vec![EMPTY, ONGOING, PREPARE_COMMIT], 1));
    world.cluster.with(|state| state.partition_mut("orders", 0).unwrap().release_followers());
    world.advance(1_000);
    assert_eq!(statuses(), [EMPTY, ONGOING, PREPARE_COMMIT, COMPLETE_COMMIT]);
}

#[test]
fn commits_and_deletions_of_offsets_are_logged() {
    let world = TestCluster::new(1);
    world.cluster.with(State::keep_coordinator_logs);
    world.cluster.with(|state| {
        let committer = Committer { member_id: "", instance_id: None, generation: -1 };
        let at =
            Committed { offset: 7, leader_epoch: -1, metadata: text(""), committed_ms: 0, expires_ms: None };
        let offsets = state.groups.committing("g", committer, 0).unwrap();
        offsets.commit(("t".to_owned(), 0), at.clone());
        offsets.commit_pending(5, ("t".to_owned(), 0), at);
    });
    world.cluster.with(|state| state.groups.delete("g")).unwrap();
    let logged = records(&world, "__consumer_offsets");
    let kinds: Vec<_> = logged.iter().map(|record| (record.transactional, record.value.is_some())).collect();
    assert_eq!(kinds, [(false, true), (true, true), (false, false)]);
    assert_eq!(logged[0].key.as_deref().unwrap(), [0, 1, 0, 1, b'g', 0, 1, b't', 0, 0, 0, 0]);
    assert_eq!(logged[0].value.as_deref().unwrap()[..10], [0, 3, 0, 0, 0, 0, 0, 0, 0, 7]);
}
