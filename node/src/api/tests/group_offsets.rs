//! Tests the comparison of committed offsets and the reset of a consumer group.

use serde_json::json;

use super::TestNode;

const OFFSETS: &str = "/lockstep/v1/clusters/west/links/east-west/consumer-offsets";

#[tokio::test]
async fn out_of_sync_groups_are_listed_with_both_offsets() {
    let node = TestNode::with_mirror().await;
    let reply = node.get(OFFSETS).await;
    assert_eq!(reply.status, 200, "{reply:?}");
    let row = |partition, found, state| {
        json!({
            "consumer_group_id": "app",
            "mirror_topic_name": "orders",
            "partition": partition,
            "source_offset": 5,
            "destination_offset": found,
            "state": state,
        })
    };
    let rows = json!([row(0, json!(9), "AHEAD"), row(1, json!(null), "PENDING")]);
    let expected = json!({
        "consumer_groups": 3,
        "out_of_step": rows,
        "more_out_of_step": 0,
        "errors": ["link east-west"],
    });
    assert_eq!(reply.body, expected);
}

#[tokio::test]
async fn a_group_with_members_at_the_destination_is_not_reset() {
    let node = TestNode::with_mirror().await;
    let path = format!("{OFFSETS}:reset");
    let reset = |group: &str| node.post(&path, json!({"consumer_group_id": group}));
    assert_eq!(reset("app").await.status, 204);
    let refused = reset("live").await;
    assert_eq!(refused.error(), (409, 409, "group 'live' has members on cluster 'west': stop them first"));
}
