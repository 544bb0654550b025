//! Tests the failback that skips history, and the way home after it.

use std::time::Duration;

use broker::{ApiKey, Caller, Fault, Profile, Stop};
use catalog::{MirrorError, MirrorStatus};
use kafka_protocol::messages::DeleteRecordsRequest;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::clusters::{RECORDS, TestCluster};
use super::refused_deletions::{OPERATION, assert_mentions, complete};
use super::{MIRRORS, TestNode};

const BACK_OPERATION: &str = "/lockstep/v1/clusters/east/links/east-west-back/operation";
const BACK_MIRRORS: &str = "/kafka/v3/clusters/east/links/east-west-back/mirrors";
const BACK_MIRROR: &str = "/kafka/v3/clusters/east/links/east-west-back/mirrors/orders";
/// The log end of east's partition 0, which has diverged. Partition 1 has not.
const END: i64 = RECORDS + 5;
/// A trim is durable after 70 seconds.
const TRIM_SETTLES: Duration = Duration::from_secs(80);

fn offsets(cluster: &TestCluster, partition: i32) -> (i64, i64) {
    cluster.with(|state| {
        let log = &state.partition("orders", partition).expect("a partition").log;
        (log.start(), log.end())
    })
}

fn configure(node: &TestNode, key: &str, value: &str) {
    for cluster in [node.east(), node.west()] {
        cluster.with(|state| state.configure_topic("orders", key, value)).expect("a valid config");
    }
}

fn crash(cluster: &TestCluster) {
    cluster.stop_broker(1, Stop::Crash);
    cluster.start_broker(1);
}

/// Fails the node's link over, and lets a forgotten producer write to east.
async fn diverge(node: &TestNode) {
    complete(node, OPERATION, "failover", json!({})).await;
    // The records of these tests are from 1970.
    configure(node, "retention.ms", "3000000000000");
    node.east().write_value_until("orders", 0, "abandoned", END);
}

async fn diverged() -> TestNode {
    let node = TestNode::mirroring().await;
    node.sync_groups().await;
    diverge(&node).await;
    node
}

async fn plan(node: &TestNode, body: Value) -> Value {
    node.post(&format!("{OPERATION}:failback?validate_only=true"), body).await.body
}

async fn assert_restored(node: &TestNode, why: &str) {
    let planned = plan(node, json!({"skip_history": true})).await;
    assert_eq!(planned["outcomes"][0]["outcome"], "RESTORED", "{planned:#}");
    assert!(planned["skipped_history"].is_null());
    assert_mentions(&planned["warnings"], why);
}

async fn skip_history(node: &TestNode) {
    let done = complete(node, OPERATION, "failback", json!({"skip_history": true, "discard": true})).await;
    assert_eq!(done["outcomes"][0]["outcome"], "EMPTIED", "{done:#}");
    assert!(offsets(node.east(), 0).0 >= END, "the result has reported a deletion");
}

#[tokio::test(start_paused = true)]
async fn the_failback_reports_no_deletion_that_a_late_producer_has_prevented() {
    let node = diverged().await;
    node.east().interceptors().add(|_: &Caller, request: &DeleteRecordsRequest| {
        if request.topics.iter().any(|topic| &**topic.name == "orders") { Fault::Drop } else { Fault::Pass }
    });
    let body = json!({"skip_history": true, "discard": true});
    assert!(node.post(&format!("{OPERATION}:failback"), body).await.status < 300);
    node.wait_for(OPERATION, |row| row["waiting_for"].to_string().contains("the deletion of the diverged"))
        .await;
    assert_eq!(node.get(OPERATION).await.body["outcomes"][0]["outcome"], "PENDING");
    node.east().write_value_until("orders", 0, "late", END + 1);
    sleep(TRIM_SETTLES).await;
    let row = node.get(OPERATION).await.body;
    assert_eq!(row["outcomes"][0]["outcome"], "FAILED", "{row:#}");
    assert_mentions(&row["total"], "may or may not still have 5 offsets");
    assert!(!row["total"].to_string().contains("deleted"), "{row:#}");
}

#[tokio::test(start_paused = true)]
async fn only_the_diverged_partition_is_emptied_and_only_with_consent() {
    let node = diverged().await;
    node.west().write_until("orders", 0, RECORDS + 2);
    node.east().trim("orders", 0, 1);
    (0..2).for_each(|partition| node.west().trim("orders", partition, 3));
    let planned = plan(&node, json!({"skip_history": true})).await;
    assert_eq!(planned["outcomes"][0]["outcome"], "EMPTIED", "{planned:#}");
    assert_eq!(planned["deletions"][0]["offsets"], 2 + 5, "west has deleted two offsets: {planned:#}");
    let history = &planned["skipped_history"];
    let partitions = json!([{"partition": 0, "start_offset": 3, "end_offset": END}]);
    assert_eq!(history["topics"][0]["partitions"], partitions);
    // The embedded broker reports no sizes, so the test on Kafka compares the bytes.
    assert_mentions(
        &planned["warnings"],
        "offsets less than a restore (the sizes of the logs are not known)",
    );
    assert_mentions(&planned["warnings"], "only 'west' keeps 6 older offsets of topic 'orders', until");
    assert_mentions(&planned["warnings"], "up to 3 markers");
    let refused = node.post(&format!("{OPERATION}:failback"), json!({"skip_history": true})).await;
    assert_mentions(&refused.body, "would delete 7 offsets");
    assert_eq!((offsets(node.east(), 0), offsets(node.west(), 0)), ((1, END), (3, RECORDS + 2)));

    let topic_id = node.east().topic_id("orders");
    node.east().with(|state| state.settings.delete_topic_enable = false);
    skip_history(&node).await;
    assert_eq!(offsets(node.west(), 0), (3, END));
    (0..2).for_each(|partition| node.west().write_until("orders", partition, 20));
    let expected = [(END, 20), (0, 20)];
    node.wait_for(BACK_MIRROR, |_| [0, 1].map(|index| offsets(node.east(), index)) == expected).await;
    assert_eq!(node.east().topic_id("orders"), topic_id);
    sleep(TRIM_SETTLES).await;
    node.wait_for(BACK_MIRROR, |row| row["protection"]["level"] == "PROTECTED").await;
}

#[tokio::test(start_paused = true)]
async fn a_commit_in_an_emptied_partition_moves_to_its_end() {
    let node = diverged().await;
    for partition in 0..2 {
        node.east().commit("local", "orders", partition, 2);
    }
    assert_mentions(
        &plan(&node, json!({"skip_history": true})).await["warnings"],
        "the offsets of group 'local'",
    );
    skip_history(&node).await;
    node.wait_for(BACK_MIRROR, |_| node.east().committed("local", "orders", 0) == Some(END)).await;
    assert_eq!(node.east().committed("local", "orders", 1), Some(2));
    node.wait_for(BACK_MIRROR, |_| node.catalog().restored_offsets.is_empty()).await;
}

#[tokio::test(start_paused = true)]
async fn a_topic_that_cannot_skip_its_history_is_restored_and_the_plan_says_why() {
    let node = diverged().await;
    configure(&node, "cleanup.policy", "compact,delete");
    assert_restored(&node, "it is compacted").await;
    configure(&node, "cleanup.policy", "delete");
    configure(&node, "retention.ms", "-1");
    assert_restored(&node, "its retention is unlimited").await;
    configure(&node, "retention.bytes", "1000000000");
    let configs =
        json!([{"name": "source.cluster", "value": "west"}, {"name": "gap.fill.markers.max", "value": "4"}]);
    let created =
        node.post("/kafka/v3/clusters/east/links?link_name=back", json!({"configs": configs})).await;
    assert_eq!(created.status, 201, "{created:?}");
    assert_restored(&node, "gap.fill.markers.max=4").await;
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_deletes_no_records_gets_a_restore() {
    let node = diverged().await;
    node.east().set_profile(Profile::default().without(&[ApiKey::DeleteRecords]));
    assert_restored(&node, "delete_records").await;
}

#[tokio::test(start_paused = true)]
async fn the_plain_plan_mentions_the_flag_only_if_it_saves_ten_minutes() {
    const HIGH: i64 = 1_000_000_000_000;
    let node = diverged().await;
    assert!(!plan(&node, json!({})).await.to_string().contains("--skip-history"));
    // Both logs are replaced by ones with high offsets, which a restore would have to fill.
    for (cluster, start) in [(node.east(), HIGH + 5), (node.west(), HIGH)] {
        let log = broker::Log::starting_at(start);
        cluster.with(|state| state.partition_mut("orders", 0).expect("a partition").log = log);
    }
    assert_mentions(&plan(&node, json!({})).await["warnings"], "with --skip-history");
    skip_history(&node).await;
    node.west().write_until("orders", 0, HIGH + 9);
    node.wait_for(BACK_MIRROR, |_| offsets(node.east(), 0) == (HIGH + 5, HIGH + 9)).await;
}

#[tokio::test(start_paused = true)]
async fn a_source_that_has_deleted_the_next_offsets_is_mirrored_from_its_start() {
    let node = diverged().await;
    node.west().write_until("orders", 0, 30);
    node.west().trim("orders", 0, 20);
    skip_history(&node).await;
    node.wait_for(BACK_MIRROR, |_| offsets(node.east(), 0) == (20, 30)).await;
}

#[tokio::test(start_paused = true)]
async fn a_forgotten_deletion_is_repeated_by_the_mirror_and_by_a_stop() {
    let node = diverged().await;
    skip_history(&node).await;
    let forget = || {
        crash(node.east());
        assert_eq!(offsets(node.east(), 0), (0, END), "the broker has forgotten the deletion");
    };
    forget();
    node.wait_for(BACK_MIRROR, |_| offsets(node.east(), 0) == (END, END)).await;
    let pause = json!({"mirror_topic_names": ["orders"]});
    let paused = node.post("/kafka/v3/clusters/east/links/east-west-back/mirrors:pause", pause).await;
    assert_eq!(paused.status, 200, "{paused:?}");
    sleep(Duration::from_secs(2)).await;
    forget();
    complete(&node, BACK_OPERATION, "failover", json!({})).await;
    assert_eq!(offsets(node.east(), 0).0, END);
}

#[tokio::test(start_paused = true)]
async fn the_promotion_home_waits_for_the_groups_that_need_skipped_records() {
    let node = diverged().await;
    node.west().write_until("orders", 0, RECORDS + 1);
    node.west().commit("slow", "orders", 0, RECORDS);
    node.west().commit("idle", "orders", 0, RECORDS + 1);
    skip_history(&node).await;
    sleep(TRIM_SETTLES).await;
    let row = node.wait_for(BACK_MIRROR, |row| row["protection"].to_string().contains("'slow'")).await;
    assert!(!row["protection"].to_string().contains("idle"), "only markers follow its offset: {row:#}");
    let refused = node.post(&format!("{BACK_OPERATION}:promote"), json!({"block_writes": true})).await;
    assert_eq!(refused.status, 409, "{refused:?}");
    assert_mentions(&refused.body, "'slow' would skip 1 offset. Let them read on in 'west', or exclude them");
    assert_mentions(&refused.body, "link update east-west-back --cluster east --exclude-groups GROUP");
    assert_mentions(&refused.body, "so repeat the present ones");
    assert!(node.catalog().write_blocks.is_empty());
    node.west().commit("slow", "orders", 0, RECORDS + 1);
    let planned = node.post(&format!("{BACK_OPERATION}:promote?validate_only=true"), json!({})).await.body;
    assert_eq!(planned["operation"]["state"], "PLANNED", "{planned:#}");
    assert_mentions(&planned["warnings"], "only 'west' keeps 8 older offsets of topic 'orders'");
    complete(&node, BACK_OPERATION, "promote", json!({})).await;
    assert_eq!(node.east().committed("idle", "orders", 0), Some(END));
}

/// Sends a request for `orders`, and returns its row.
async fn request(node: &TestNode, path: &str, mut body: Value) -> Value {
    body["mirror_topic_names"] = json!(["orders"]);
    let mut reply = node.post(path, body).await;
    assert_eq!(reply.status, 200, "{reply:?}");
    reply.body["data"][0].take()
}

/// Checks that the request is refused until the group has read the skipped records.
async fn check_promotion_home(path: &str) {
    let node = diverged().await;
    node.west().write_until("orders", 0, RECORDS + 1);
    node.west().commit("slow", "orders", 0, RECORDS);
    skip_history(&node).await;
    sleep(TRIM_SETTLES).await;
    let dry_run = format!("{path}?validate_only=true");
    for path in [&dry_run, path] {
        let row = request(&node, path, json!({})).await;
        assert_mentions(&row["error_message"], "'slow' would skip 1 offset. Let them read on in 'west'");
    }
    assert_eq!(node.get(BACK_MIRROR).await.body["mirror_status"], "ACTIVE");
    node.west().commit("slow", "orders", 0, RECORDS + 1);
    if path.starts_with(BACK_MIRRORS) {
        let row = request(&node, &dry_run, json!({})).await;
        assert_mentions(&row["warnings"], "only 'west' keeps 8 older offsets of topic 'orders'");
    }
    assert_eq!(request(&node, path, json!({})).await["error_message"], Value::Null);
    node.wait_for(MIRRORS, |_| node.east().committed("slow", "orders", 0) == Some(END)).await;
}

#[tokio::test(start_paused = true)]
async fn a_single_promotion_is_refused_while_a_group_needs_skipped_records() {
    check_promotion_home(&format!("{BACK_MIRRORS}:promote")).await;
    check_promotion_home(&format!("/confluent/east{BACK_MIRRORS}:promote")).await;
}

#[tokio::test(start_paused = true)]
async fn a_single_reversal_is_refused_while_a_group_needs_skipped_records() {
    check_promotion_home(&format!("{BACK_MIRRORS}:reverse-and-start-mirror")).await;
    check_promotion_home(&format!("/confluent/east{BACK_MIRRORS}:reverse-and-pause-mirror")).await;
}

#[tokio::test(start_paused = true)]
async fn a_group_that_needs_skipped_records_refuses_no_failover() {
    let node = diverged().await;
    node.west().commit("slow", "orders", 0, 1);
    skip_history(&node).await;
    let row = request(&node, &format!("{BACK_MIRRORS}:failover"), json!({})).await;
    assert_eq!(row["error_message"], Value::Null);
}

#[tokio::test(start_paused = true)]
async fn a_single_restore_deletes_the_only_copy_of_the_history_only_with_consent() {
    let own = format!("{BACK_MIRRORS}:truncate-and-restore");
    let of_confluent = format!("/confluent/west{MIRRORS}:truncate-and-restore");
    let node = diverged().await;
    skip_history(&node).await;
    sleep(TRIM_SETTLES).await;
    complete(&node, BACK_OPERATION, "promote", json!({})).await;
    let topic_id = node.west().topic_id("orders");
    let previewed = json!({"source_log_ends": {"orders": [END, RECORDS]}});
    for (path, body) in [(&own, json!({})), (&own, previewed), (&of_confluent, json!({}))] {
        let row = request(&node, path, body).await;
        assert_mentions(&row["error_message"], "--export FILE");
    }
    assert!(node.link().mirrors.is_empty());
    let consent = json!({"discard": true});
    assert_eq!(request(&node, &own, consent).await["error_message"], Value::Null);
    node.wait_for(MIRRORS, |_| node.west().topic_id("orders") != topic_id).await;
}

#[tokio::test(start_paused = true)]
async fn the_only_copy_of_the_history_is_deleted_only_with_consent() {
    for (goes_home, path) in
        [(false, format!("{BACK_OPERATION}:failback")), (true, format!("{OPERATION}:revert"))]
    {
        let node = diverged().await;
        skip_history(&node).await;
        sleep(TRIM_SETTLES).await;
        complete(&node, BACK_OPERATION, "promote", json!({"reverse": goes_home})).await;
        if goes_home {
            complete(&node, OPERATION, "failover", json!({})).await;
        }
        assert_eq!(offsets(node.west(), 0).0, 0);
        node.west().write_value_until("orders", 1, "drill", RECORDS + 3);
        let planned = node.post(&format!("{path}?validate_only=true"), json!({})).await.body;
        assert_mentions(&planned["warnings"], "'west' holds the only copy of the records before");
        assert_eq!(planned["deletions"][0]["partitions"][0]["mirrored_start_offset"], END, "{planned:#}");
        assert_mentions(&node.post(&path, json!({})).await.body, "that only cluster 'west' holds");
        if !goes_home {
            let path = "/kafka/v3/clusters/east/links/east-west-back/mirrors:truncate-and-restore?validate_only=true";
            let rows = node.post(path, json!({"mirror_topic_names": ["orders"]})).await.body;
            assert_eq!(rows["data"][0]["deletes_skipped_history"], true, "{rows:#}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_later_sync_of_log_starts_keeps_the_only_copy_and_a_deletion_names_it() {
    let node = diverged().await;
    skip_history(&node).await;
    sleep(TRIM_SETTLES).await;
    complete(&node, BACK_OPERATION, "promote", json!({"reverse": true})).await;
    let data = json!({"data": [{"name": "log.start.offset.sync.enable", "value": "true"}]});
    let altered = node.put("/kafka/v3/clusters/west/links/east-west/configs:alter", data).await;
    assert!(altered.status < 300, "{altered:?}");
    sleep(Duration::from_secs(20)).await;
    assert_eq!(offsets(node.west(), 0).0, 0);
    let planned = node.delete(&format!("{MIRRORS}/orders?delete_topic=true&validate_only=true")).await;
    assert_mentions(&planned.body, "'west' may hold the only copy");
}

#[tokio::test(start_paused = true)]
async fn another_mirror_of_an_emptied_partition_fails_and_stays_failed() {
    const OTHERS: &str = "/kafka/v3/clusters/north/links/east-north/mirrors";
    let node = TestNode::mirroring().await;
    assert_eq!(node.create_cluster("north").await.status, 201);
    let link = json!({"configs": [{"name": "source.cluster", "value": "east"}]});
    assert_eq!(node.post("/kafka/v3/clusters/north/links?link_name=east-north", link).await.status, 201);
    assert_eq!(node.post(OTHERS, json!({"source_topic_name": "orders"})).await.status, 201);
    diverge(&node).await;
    let north = node.clusters.named("north");
    node.wait_for(MIRRORS, |_| north.topic_id("orders").is_some() && offsets(north, 0).1 == END).await;
    assert_mentions(&plan(&node, json!({"skip_history": true})).await["warnings"], "will fail there");
    skip_history(&node).await;
    (0..2).for_each(|partition| node.west().write_until("orders", partition, 20));
    for _ in 0..2 {
        sleep(Duration::from_secs(40)).await;
        let other = node.catalog().link_on("north", "east-north").expect("a link").mirrors["orders"].clone();
        let (partition, failure) = other.first_failure().expect("a failure");
        assert_eq!(
            (partition, failure.error, failure.offset),
            (0, MirrorError::DestinationLogDiverged, RECORDS)
        );
        assert_eq!((other.status, offsets(north, 0).1, offsets(north, 1).1), (MirrorStatus::Failed, END, 20));
        node.post(&format!("{OTHERS}:resume"), json!({"mirror_topic_names": ["orders"]})).await;
    }
}
