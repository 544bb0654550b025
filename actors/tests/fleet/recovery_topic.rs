//! Tests the recovery topic on destinations that lack a request, a broker or a setting.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use broker::{ApiKey, Caller, Fault, Profile, Stop};
use data_path::clusters::recovery_store as store;
use kafka_protocol::messages::FetchRequest;

use crate::clusters::Clusters;
use crate::ownership::{now_ms, other_fleet, recorded_link};

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn without_trims_the_topic_has_a_size_limit_and_only_its_end_is_read() {
    let clusters = Clusters::without_topics(3);
    clusters.west.set_profile(Profile::default().without(&[ApiKey::DeleteRecords]));
    let client = &other_fleet(&clusters);
    let link = &recorded_link();
    // The last record has more fragments than a reader starts with.
    let large = vec![7; 2_200_000];
    for bytes in (0..50).map(|number| vec![number]).chain([large.clone()]) {
        store::write(client, link, &bytes, now_ms(&clusters), None, None).await.expect("written");
    }
    let lowest_offset = Arc::new(AtomicI64::new(i64::MAX));
    let seen = lowest_offset.clone();
    clusters.west.interceptors().add(move |_: &Caller, request: &FetchRequest| {
        seen.fetch_min(request.topics[0].partitions[0].fetch_offset, Ordering::Relaxed);
        Fault::Pass
    });
    let record = store::read(client, &link.id).await.expect("readable").expect("a record");
    assert!(record.bytes == large);
    assert_eq!(lowest_offset.load(Ordering::Relaxed), 47);
    let name = store::topic_name(&link.id);
    let configs = clusters.west.with(|state| state.topic(&name).expect("a topic").configs.clone());
    assert_eq!((configs.get("retention.bytes"), configs.get("retention.ms")), ("67108864", "-1"));
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_record_is_removed_although_its_topic_cannot_be_deleted() {
    for profile in [Profile::default(), Profile::default().without(&[ApiKey::DeleteRecords])] {
        let clusters = Clusters::without_topics(3);
        clusters.west.set_profile(profile);
        clusters.west.with(|state| state.settings.delete_topic_enable = false);
        let client = &other_fleet(&clusters);
        let link = &recorded_link();
        for _ in 0..2 {
            store::write(client, link, b"record", now_ms(&clusters), None, None).await.expect("written");
            assert!(store::read(client, &link.id).await.expect("readable").is_some());
            store::remove(client, link, now_ms(&clusters)).await.expect("removed");
            assert_eq!(store::read(client, &link.id).await, Ok(None));
        }
    }
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_broker_that_is_down_still_gets_a_replica() {
    for brokers in [2, 3] {
        let clusters = Clusters::without_topics(brokers);
        clusters.west.stop_broker(brokers, Stop::Clean);
        let client = &other_fleet(&clusters);
        let link = &recorded_link();
        store::write(client, link, b"record", now_ms(&clusters), None, None).await.expect("written");
        let name = store::topic_name(&link.id);
        let replicas =
            clusters.west.with(|state| state.partition(&name, 1).expect("a partition").replicas.len());
        assert_eq!(replicas, brokers as usize);
    }
}
