//! Tests the forced deletion of a link. The link is deleted only after all of its mirror topics are STOPPED.

use std::time::Duration;

use api_model::error::STILL_STOPPING;
use catalog::command::Move;
use catalog::stop::StoppedPartition;
use catalog::{Action, Link, MirrorStatus};
use operations::actions::link_deletion::force_delete;
use serde_json::json;

use super::clusters::RECORDS;
use super::{LINKS, MIRRORS, PRODUCER, TestNode};

const FORCED: &str = "/kafka/v3/clusters/west/links/east-west?force=true";

impl TestNode {
    pub(super) fn link(&self) -> Link {
        Link::clone(self.catalog().link_on("west", "east-west").expect("link"))
    }

    fn status(&self, topic: &str) -> Option<MirrorStatus> {
        Some(self.catalog().link_on("west", "east-west")?.mirrors.get(topic)?.status)
    }

    /// Adds a mirror that is set up and assigned to this node.
    pub(super) async fn add_running(&self, topic: &str) {
        if topic != "orders" {
            self.create_mirror(topic).await;
        }
        self.mark_running(topic).await;
    }

    /// Assigns an existing mirror to this node, and sets it up.
    pub(super) async fn mark_running(&self, topic: &str) {
        let mirror = self.link().key(&topic.into());
        let node = self.api.consensus.node_id();
        let to = |partition| Move { mirror: mirror.clone(), partition, node, expected_epoch: None };
        let assign = Action::Assign { moves: (0..2).map(to).collect() };
        self.api.consensus.submit(assign).await.expect("assigned");
        self.mark_mirror_ready(topic).await;
    }

    /// Waits until the mirror must stop, then fences it and reports the completed stop as the data plane would.
    pub(super) async fn complete_stop(&self, topic: &str) {
        while !self.link().mirrors[topic].is_fenced() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        self.west().write_fence(topic, PRODUCER.producer_id);
        let end = StoppedPartition { records_end: RECORDS, log_end: RECORDS + 1, source_end: None };
        let mirror = self.link().key(&topic.into());
        let epoch = self.catalog().mirror(&mirror).and_then(|m| Some(m.manager_assignment()?.epoch));
        let stopped = Action::MirrorStopped {
            mirror,
            producer: PRODUCER,
            assignment_epoch: epoch.expect("an owner"),
            ends: vec![end; 2],
            remarks: vec![],
        };
        self.api.consensus.submit(stopped).await.expect("stopped");
    }
}

#[tokio::test(start_paused = true)]
async fn a_link_is_deleted_after_its_mirrors_have_stopped() {
    let node = TestNode::with_mirror().await;
    for topic in ["orders", "payments"] {
        node.add_running(topic).await;
    }
    node.post(&format!("{MIRRORS}:promote"), json!({"mirror_topic_names": ["payments"]})).await;
    let stops = async {
        node.complete_stop("orders").await;
        assert!(node.catalog().link_on("west", "east-west").is_some(), "one mirror is still stopping");
        node.complete_stop("payments").await;
    };
    let (reply, ()) = tokio::join!(node.delete(FORCED), stops);
    assert_eq!(reply.status, 200, "{reply:?}");
    assert_eq!(reply.body["category_counts"], json!([{"state_category": "STOPPED", "count": 2}]));
    assert_eq!(node.get(&format!("{LINKS}/east-west")).await.status, 404);
    let events = node.get("/lockstep/v1/events?link=east-west").await;
    let rows = events.body["data"].as_array().expect("a list");
    assert_eq!(rows[0]["kind"], "LINK_DELETED");
    assert_eq!(
        rows.iter().filter(|row| row["cause"] == "FAILED_OVER").count(),
        2,
        "the promoted mirror is failed over too"
    );
}

#[tokio::test(start_paused = true)]
async fn a_timeout_keeps_the_link_and_names_the_unstopped_mirrors() {
    let node = TestNode::with_mirror().await;
    for topic in ["orders", "payments"] {
        node.add_running(topic).await;
    }
    let limit = Duration::from_millis(300);
    let link = node.link();
    let (refused, ()) = tokio::join!(force_delete(&node.api, &link, limit), node.complete_stop("payments"));
    let error = refused.expect_err("orders has not stopped");
    assert_eq!((error.status.as_u16(), error.code), (409, STILL_STOPPING));
    let expected = "link 'east-west' was not deleted: these mirror topics did not stop within 0 s: 'orders' \
         (PENDING_STOPPED). They continue";
    assert!(error.message.starts_with(expected), "{}", error.message);
    assert_eq!(node.status("payments"), Some(MirrorStatus::Stopped));
    // A repeated request continues the deletion.
    let (reply, ()) = tokio::join!(node.delete(FORCED), node.complete_stop("orders"));
    assert_eq!(reply.status, 200, "{reply:?}");
}

/// Without `abandon`, the mirror, its link and its cluster could never be deleted after the destination is
/// lost.
#[tokio::test(start_paused = true)]
async fn a_failover_to_a_lost_destination_can_be_abandoned() {
    let node = TestNode::with_mirror().await;
    node.add_running("orders").await;
    let abandon = format!("{MIRRORS}/orders?abandon=true");
    assert_eq!(node.delete(&abandon).await.status, 409, "a running mirror cannot be abandoned");
    node.post(&format!("{MIRRORS}:failover"), json!({"mirror_topic_names": ["orders"]})).await;
    let refused = node.delete(&format!("{MIRRORS}/orders")).await;
    assert!(refused.error().2.contains("--abandon"), "{refused:?}");
    assert_eq!(node.delete(&abandon).await.status, 200);
    let newest = &node.get("/lockstep/v1/events").await.body["data"][0];
    assert!(
        newest["cause_message"].as_str().is_some_and(|message| message.contains("abandoned")),
        "{newest}"
    );
    assert_eq!(node.delete(&format!("{LINKS}/east-west")).await.status, 200);
}

#[tokio::test(start_paused = true)]
async fn only_abandoning_its_mirrors_deletes_a_link_to_a_rebuilt_destination() {
    let node = TestNode::with_mirror().await;
    for (topic, action) in [("failing", "failover"), ("promoted", "promote"), ("paused", "pause")] {
        node.add_running(topic).await;
        node.post(&format!("{MIRRORS}:{action}"), json!({"mirror_topic_names": [topic]})).await;
    }
    let abandon = format!("{LINKS}/east-west?abandon=true");
    assert!(node.delete(&abandon).await.error().2.contains("cluster 'west' responds"));
    let expected = node.catalog().clusters["west"].configs.clone();
    let configs = [("bootstrap.servers".to_owned(), "rebuilt:9092".to_owned())].into();
    node.api
        .consensus
        .submit(Action::UpdateCluster { name: "west".into(), expected, configs })
        .await
        .expect("updated");
    let from_east = json!({"configs": [{"name": "source.cluster", "value": "east"}]});
    for refused in [node.delete(FORCED).await, node.post(&format!("{LINKS}?link_name=new"), from_east).await]
    {
        assert!(refused.error().2.contains("'id-rebuilt', not 'id-west'"), "{refused:?}");
    }
    assert_eq!(node.delete(&format!("{abandon}&validate_only=true")).await.status, 200);
    assert_eq!(node.status("paused"), Some(MirrorStatus::Paused));
    assert_eq!(node.delete(&abandon).await.status, 200);
    assert!(node.catalog().links.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_mirror_that_is_not_set_up_is_deleted_with_its_link() {
    let node = TestNode::with_mirror().await;
    let reply = node.delete(FORCED).await;
    assert_eq!(reply.status, 200, "{reply:?}");
    assert!(node.catalog().links.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_dry_run_previews_a_forced_deletion() {
    let node = TestNode::with_mirror().await;
    node.create_mirror("payments").await;
    node.mark_mirror_ready("orders").await;
    let before = node.catalog();
    let reply = node.delete(&format!("{FORCED}&validate_only=true")).await;
    assert_eq!(reply.status, 200, "{reply:?}");
    assert_eq!(
        reply.body["warnings"],
        json!([
            "mirror topic 'orders' would be failed over with the records that it has now",
            "mirror topic 'payments' is not set up, so its mirror would be deleted",
        ])
    );
    assert_eq!(node.catalog(), before);
    let missing = node.delete(&format!("{LINKS}/nope?force=true")).await;
    assert_eq!(missing.error(), (404, 40_404, "link 'nope' was not found on cluster 'west'"));
}
