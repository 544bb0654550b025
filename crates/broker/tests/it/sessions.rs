//! Tests of incremental fetch sessions and waiting fetches.
#![allow(clippy::unwrap_used, reason = "a test ends at what it didn't expect")]

use std::time::Duration;

use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};

use crate::support::{TestBatch, TestCluster, topic_name};

const UNSUPPORTED_VERSION: i16 = 35;

#[tokio::test]
async fn old_fetch_version_in_a_newer_session_cannot_receive_a_diverging_epoch() {
    let world = TestCluster::new(1);
    world.topic("orders", 1, 1);
    world.topic("clicks", 1, 1);
    let mut wire = world.connect(1);
    // The fetch offset is beyond the end of the empty log, in an epoch that ended at offset 0.
    let wanted = FetchPartition::default()
        .with_fetch_offset(1_000)
        .with_last_fetched_epoch(0)
        .with_partition_max_bytes(1);
    let topic = FetchTopic::default().with_topic(topic_name("orders")).with_partitions(vec![wanted]);
    let open = FetchRequest::default().with_max_wait_ms(0).with_topics(vec![topic]).with_session_epoch(0);
    let opened = wire.call(12, &open).await;
    assert_eq!(opened.responses[0].partitions[0].diverging_epoch.end_offset, 0);
    let named = |topic: &str| {
        let wanted = FetchPartition::default().with_partition_max_bytes(1);
        FetchTopic::default().with_topic(topic_name(topic)).with_partitions(vec![wanted])
    };
    let mut go_on = async |version, epoch, topics| {
        let request = FetchRequest::default().with_max_wait_ms(0).with_session_id(opened.session_id);
        let response = wire.call(version, &request.with_session_epoch(epoch).with_topics(topics)).await;
        assert_eq!(response.session_id, opened.session_id);
        let rows = response.responses.iter().map(|topic| {
            let codes = topic.partitions.iter().map(|row| row.error_code);
            (topic.topic.to_string(), codes.collect::<Vec<_>>())
        });
        (response.error_code, rows.collect::<Vec<_>>())
    };
    assert_eq!(go_on(9, 1, vec![]).await, (UNSUPPORTED_VERSION, vec![]));
    // Only the partitions in the request itself are rejected.
    let refused = ("clicks".to_owned(), vec![UNSUPPORTED_VERSION]);
    assert_eq!(go_on(9, 2, vec![named("clicks")]).await, (UNSUPPORTED_VERSION, vec![refused]));
    // The session treats the result for `clicks` as sent, although it could not be encoded.
    assert_eq!(go_on(12, 3, vec![]).await, (0, vec![("orders".to_owned(), vec![0])]));
}

#[tokio::test(start_paused = true)]
async fn large_fetch_pauses_between_polls_only_within_the_setting_and_its_deadline() {
    for (pause_max_ms, wait_ms, expected_ms) in [(0, 500, 10), (50, 500, 50), (200, 500, 100), (200, 30, 30)]
    {
        let world = TestCluster::new(1);
        world.cluster.with(|state| state.fetch_poll_pause_max_ms = pause_max_ms);
        world.topic("orders", 500, 1);
        let wanted = |index| FetchPartition::default().with_partition(index).with_partition_max_bytes(1_000);
        let topic = FetchTopic::default()
            .with_topic(topic_name("orders"))
            .with_partitions((0..500).map(wanted).collect());
        let request =
            FetchRequest::default().with_max_wait_ms(wait_ms).with_min_bytes(1).with_topics(vec![topic]);
        let (mut reader, mut writer) = (world.connect(1), world.connect(1));
        let begun = tokio::time::Instant::now();
        let write = async {
            tokio::time::sleep(Duration::from_millis(10)).await;
            writer.produce("orders", &TestBatch::plain(&["a"])).await;
        };
        let (response, ()) = tokio::join!(reader.call(12, &request), write);
        assert_eq!(response.responses[0].partitions[0].high_watermark, 1);
        assert!(begun.elapsed().as_millis().abs_diff(expected_ms) <= 1);
    }
}
