//! Tests how long synced offsets live, while a link runs and after its stop.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use runtime::clock::WallClock;
use serde_json::json;
use tokio::time::sleep;

use super::clusters::Clusters;
use super::following::{OUT, ROUNDS, operate};
use super::{MIRRORS, TestNode};

const DAY_MS: i64 = 86_400_000;

/// A mirroring node, and the time by which all clocks are ahead.
struct Calendar(TestNode, Arc<AtomicI64>);

impl Calendar {
    /// The groups have the offset 3 in both clusters. Only west expires offsets.
    async fn start(groups: &[&str]) -> Self {
        let (ahead_ms, system) = (Arc::new(AtomicI64::new(0)), broker::system_clock());
        let read = ahead_ms.clone();
        let now_ms: broker::Clock = Arc::new(move || system() + read.load(Ordering::Relaxed));
        let clusters = Clusters::new(&now_ms);
        let node =
            TestNode::start_beside(clusters, WallClock::new(move || now_ms()), catalog::fleet::LEVEL).await;
        for name in ["east", "west"] {
            assert_eq!(node.create_cluster(name).await.status, 201);
        }
        assert_eq!(node.create_link("east-west").await.status, 201);
        node.east().add_topic("orders");
        node.east().with(|state| {
            state.groups.settings.offsets_retention_ms = 1_000 * DAY_MS;
            state.configure_topic("orders", "retention.ms", "-1").expect("valid");
        });
        node.create_mirror("orders").await;
        node.sync_groups().await;
        for group in groups {
            node.east().commit(group, "orders", 0, 3);
        }
        node.start_data_plane().await;
        node.wait_for(&format!("{MIRRORS}/orders"), |mirror| mirror["protection"]["level"] == "PROTECTED")
            .await;
        sleep(ROUNDS).await;
        Self(node, ahead_ms)
    }

    async fn pass(&self, days: i64) {
        self.1.fetch_add(days * DAY_MS, Ordering::Relaxed);
        sleep(ROUNDS * 2).await;
    }

    fn in_west(&self, group: &str) -> Option<i64> {
        self.0.west().committed(group, "orders", 0)
    }
}

#[tokio::test(start_paused = true)]
async fn synced_offsets_outlive_a_clients_commit_after_each_kind_of_stop() {
    for stop in ["promote", "failover"] {
        let calendar = Calendar::start(&["quarterly", "returned"]).await;
        let node = &calendar.0;
        // For this group, the broker counts from the end of the member's session.
        node.west().join("returned").await;
        sleep(Duration::from_secs(310)).await;
        calendar.pass(8).await;
        node.west().with(|state| state.groups.settings.offsets_retention_ms = 365 * DAY_MS);
        operate(node, OUT, stop, json!({})).await;
        node.west().commit("client", "orders", 0, 3);
        for (days, of_client) in [(31, Some(3)), (335, None)] {
            calendar.pass(days).await;
            let offsets = ["quarterly", "returned", "client"].map(|group| calendar.in_west(group));
            assert_eq!(offsets, [Some(3), Some(3), of_client], "{stop}, {days} days");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_running_link_removes_the_offsets_that_its_source_has_lacked_for_a_month() {
    let calendar = Calendar::start(&["gone", "returning", "idle"]).await;
    let node = &calendar.0;
    node.east().with(|state| {
        let committer = broker::Committer { member_id: "", instance_id: None, generation: -1 };
        let now_ms = state.now_ms();
        for group in ["gone", "returning"] {
            state.groups.committing(group, committer, now_ms).expect("no members").forget_topic("orders");
        }
    });
    calendar.pass(1).await;
    assert_eq!(node.link().abandoned_offsets.len(), 2);
    node.east().commit("returning", "orders", 0, 3);
    sleep(ROUNDS).await;
    let offsets = || ["gone", "returning", "idle"].map(|group| calendar.in_west(group));
    calendar.pass(29).await;
    assert_eq!(offsets(), [Some(3); 3]);
    calendar.pass(1).await;
    assert_eq!(offsets(), [Some(-1), Some(3), Some(3)]);
    calendar.pass(2).await;
    assert_eq!(offsets(), [None, Some(3), Some(3)]);
    assert!(node.link().abandoned_offsets.is_empty());
}
