//! Tests that a faulty request for a wave never promotes the whole link.

use serde_json::json;

use super::TestNode;

#[tokio::test(start_paused = true)]
async fn a_wave_with_an_empty_or_misspelt_selection_changes_nothing() {
    let node = TestNode::with_mirror().await;
    node.mark_mirror_ready("orders").await;
    for (body, expected) in [
        (json!({"topics": []}), "must have 1 to"),
        (json!({"topics": [""]}), "a name is empty"),
        (json!({"topics": ["ord*", "odrers"]}), "'odrers' matches no source topic"),
        (json!({"topics": ["orders"], "cancel": true}), "set it alone"),
    ] {
        let reply =
            node.post("/lockstep/v1/clusters/west/links/east-west/operation:promote", body).await.body;
        assert!(reply["message"].as_str().is_some_and(|message| message.contains(expected)), "{reply}");
    }
    assert_eq!(node.catalog().link_on("west", "east-west").expect("the link").operations.number, 0);
}
