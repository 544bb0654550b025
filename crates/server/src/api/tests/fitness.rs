//! Tests that a stuck node says so, and that its links are not PROTECTED.

use std::time::Duration;

use tokio::time::sleep;

use super::refused_deletions::assert_mentions;
use super::{MIRRORS, TestNode};
use crate::watchdog;

#[tokio::test(start_paused = true)]
async fn a_node_whose_coordinator_or_data_plane_is_stuck_fails_its_health_check() {
    for part in ["coordinator", "data plane"] {
        let node = TestNode::with_mirror().await;
        let engine = node.start_engine().await;
        let registry = engine.status_registry().clone();
        let watchdog = tokio::spawn(watchdog::run(node.api.consensus.clone(), registry.clone()));
        let start = |part: &str| {
            let registry = registry.clone();
            match part {
                "coordinator" => tokio::spawn(engine.member().clone().run()),
                _ => tokio::spawn(async move { registry.fitness.data_plane.keep().await }),
            }
        };
        start(if part == "coordinator" { "data plane" } else { "coordinator" });
        let task = start(part);
        let mirror = format!("{MIRRORS}/orders");
        node.wait_for(&mirror, |row| row["protection"]["level"] == "PROTECTED").await;
        sleep(Duration::from_secs(30)).await;
        assert_eq!(node.get("/healthz").await.status, 200);

        task.abort();
        sleep(Duration::from_secs(12)).await;
        let reply = node.get("/healthz").await;
        assert_eq!(reply.status, 503);
        assert_mentions(&reply.body, part);
        let protection = node.get(&mirror).await.body["protection"].clone();
        assert_eq!(protection["level"], "AT_RISK");
        assert_mentions(&protection["risks"], &format!("node 'node-1' has a stuck {part}"));

        start(part);
        node.wait_for(&mirror, |row| row["protection"]["level"] == "PROTECTED").await;
        assert_eq!(node.get("/healthz").await.status, 200);
        watchdog.abort();
    }
}
