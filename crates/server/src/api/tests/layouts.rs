//! Tests rings, meshes and active/active pairs, and the empty topics that a destination has of its own.

use std::time::Duration;

use broker::Stop;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::clusters::{PARTITIONS, read_grant};
use super::selection::create_all;
use super::{LINKS, TestNode};

/// This time covers several rounds of auto-create for each hop.
const SETTLING: Duration = Duration::from_secs(40);
const SITES: [&str; 3] = ["east", "west", "south"];
const RING: [(&str, &str); 3] = [("east", "west"), ("west", "south"), ("south", "east")];
const OPERATION: &str = "/lockstep/v1/clusters/west/links/east-west/operation";

impl TestNode {
    async fn with_sites(sites: &[&str]) -> Self {
        let node = Self::start().await;
        node.run_beside(sites).await;
        node
    }

    async fn run_beside(&self, sites: &[&str]) {
        for site in sites {
            assert_eq!(self.create_cluster(site).await.status, 201);
        }
        self.start_data_plane().await;
    }

    /// Gives the site a topic `orders` with 130 records in each partition that no other site has.
    fn add_orders(&self, site: &str) {
        let cluster = self.clusters.named(site);
        cluster.add_empty_topic("orders");
        (0..PARTITIONS).for_each(|partition| cluster.write_value_until("orders", partition, site, 130));
    }

    /// Creates a link that selects everything, with its source's name as the prefix.
    async fn link_with_prefix(&self, (from, to): (&str, &str), configs: &[(&str, &str)]) {
        let prefix = format!("{from}.");
        let own = [("source.cluster", from), ("cluster.link.prefix", &prefix), ("acl.sync.enable", "false")];
        let configs = own.iter().chain(configs).map(|(name, value)| json!({"name": name, "value": value}));
        let body = json!({"configs": Vec::from_iter(configs), "selection": {"all": true}});
        let reply = self.post(&format!("/kafka/v3/clusters/{to}/links?link_name={from}-{to}"), body).await;
        assert_eq!(reply.status, 201, "{reply:?}");
    }

    fn topics(&self, site: &str) -> String {
        self.clusters.named(site).with(|state| {
            let mut names = Vec::from_iter(state.topics().map(|(name, _)| name));
            names.retain(|name| !name.starts_with("__"));
            names.sort_unstable();
            names.join(" ")
        })
    }

    async fn tasks(&self, (from, to): (&str, &str)) -> String {
        let path = format!("/kafka/v3/clusters/{to}/links/{from}-{to}?include_tasks=true");
        self.get(&path).await.body["tasks"].to_string()
    }

    async fn operate(&self, verb: &str, body: Value) -> Value {
        let reply = self.post(&format!("{OPERATION}:{verb}"), body).await;
        assert!(reply.status < 300, "{reply:?}");
        self.wait_for(OPERATION, |row| row["operation"]["state"] == "DONE").await
    }
}

#[tokio::test(start_paused = true)]
async fn a_mesh_brings_each_topic_once_even_if_the_direct_link_is_late() {
    let node = TestNode::with_sites(&SITES).await;
    for link in RING {
        node.link_with_prefix(link, &[]).await;
    }
    node.link_with_prefix(("east", "south"), &[("cluster.link.paused", "true")]).await;
    node.add_orders("east");
    sleep(SETTLING).await;
    assert_eq!(SITES.map(|site| node.topics(site)), ["orders", "east.orders", ""]);
    assert!(node.tasks(RING[1]).await.contains("link 'east-south' brings the same records"));
}

#[tokio::test(start_paused = true)]
async fn two_routes_of_equal_length_bring_one_copy_and_a_later_direct_link_is_reported() {
    let node = TestNode::with_sites(&["east", "west", "north", "south"]).await;
    for link in [("east", "west"), ("east", "north"), ("west", "south"), ("north", "south")] {
        node.link_with_prefix(link, &[]).await;
    }
    node.add_orders("east");
    sleep(SETTLING).await;
    let first = node.topics("south");
    let via = first.strip_suffix(".east.orders").filter(|via| !via.contains(' ')).expect(&first);
    node.link_with_prefix(("east", "south"), &[]).await;
    sleep(SETTLING).await;
    assert_eq!(node.topics("south"), format!("east.orders {first}"));
    assert!(node.tasks((via, "south")).await.contains("is a second copy: link 'east-south'"));
}

#[tokio::test(start_paused = true)]
async fn a_ring_returns_neither_a_topic_nor_a_group_even_after_a_stop() {
    for has_group_prefix in [false, true] {
        let node = TestNode::with_sites(&SITES).await;
        let key = has_group_prefix.to_string();
        for link in RING {
            node.link_with_prefix(link, &[("consumer.group.prefix.enable", &key)]).await;
        }
        node.add_orders("east");
        for offset in [90, 40] {
            node.east().commit("app", "orders", 0, offset);
            sleep(SETTLING).await;
            let group = if has_group_prefix { "west.east.app" } else { "app" };
            assert_eq!(node.clusters.named("south").committed(group, "west.east.orders", 0), Some(offset));
            assert_eq!(node.east().committed("app", "orders", 0), Some(offset));
            assert!(node.east().with(|state| state.groups.get("south.west.east.app").is_none()));
        }
        // Without these records, no comparison can recognise the copy.
        (0..PARTITIONS).for_each(|partition| node.east().trim("orders", partition, 130));
        node.operate("failover", json!({})).await;
        sleep(SETTLING).await;
        assert_eq!(SITES.map(|site| node.topics(site)), ["orders", "east.orders", "west.east.orders"]);
        let tasks = node.tasks(RING[2]).await;
        assert!(tasks.contains("it follows the stopped mirror") && tasks.contains("link revert"), "{tasks}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_deleted_topic_does_not_return_around_a_ring() {
    let node = TestNode::with_sites(&SITES).await;
    for link in RING {
        node.link_with_prefix(link, &[]).await;
    }
    node.add_orders("east");
    sleep(SETTLING).await;
    node.east().with(|state| state.delete_topic("orders"));
    sleep(10 * SETTLING).await;
    assert!(
        node.catalog()
            .link_on("west", "east-west")
            .expect("the link")
            .kept_copies
            .contains_key("east.orders")
    );
    assert_eq!(SITES.map(|site| node.topics(site)), ["", "east.orders", "west.east.orders"]);
}

#[tokio::test(start_paused = true)]
async fn a_ring_of_three_fleets_ends_and_says_so() {
    let first = TestNode::start().await;
    let mut fleets = Vec::new();
    for link in RING {
        let (clusters, clock) = (first.clusters.clone(), first.api.clock.clone());
        let node = TestNode::start_beside(clusters, clock, catalog::fleet::LEVEL).await;
        node.run_beside(&[link.0, link.1]).await;
        node.link_with_prefix(link, &[]).await;
        fleets.push(node);
    }
    first.add_orders("east");
    sleep(SETTLING).await;
    assert_eq!(SITES.map(|site| first.topics(site)), ["orders", "east.orders", "west.east.orders"]);
    assert!(fleets[2].tasks(RING[2]).await.contains("would form a loop"));
}

#[tokio::test(start_paused = true)]
async fn active_active_is_advised_to_revert_and_keeps_its_commits() {
    for has_written_to_mirror in [false, true] {
        let node = TestNode::with_sites(&SITES[..2]).await;
        for link in [("east", "west"), ("west", "east")] {
            node.add_orders(link.0);
            node.link_with_prefix(link, &[("consumer.offset.sync.back.enable", "true")]).await;
        }
        node.east().commit("app", "orders", 0, 100);
        sleep(SETTLING).await;
        let link = format!("{LINKS}/east-west");
        node.east().stop_broker(1, Stop::Clean);
        let row =
            node.wait_for(&link, |row| row["protection"].to_string().contains("SOURCE_UNAVAILABLE")).await;
        assert!(row["active_active"] == true && !row.to_string().contains("link failover"), "{row:#}");
        let plan = node.post(&format!("{OPERATION}:failover?validate_only=true"), json!({})).await.body;
        assert!(plan["warnings"].to_string().contains("need no failover"), "{plan:#}");

        let result = node.operate("failover", json!({})).await;
        node.west().commit("app", "east.orders", 0, 120);
        if has_written_to_mirror {
            node.west().write_until("east.orders", 0, 150);
            node.west().commit("ahead", "east.orders", 0, 150);
        }
        node.east().start_broker(1);
        node.east().write_value_until("orders", 0, "new", 140);
        sleep(SETTLING).await;
        let views =
            [result.to_string(), node.get(&link).await.body.to_string(), node.tasks(("west", "east")).await];
        for view in views {
            let advises_failback =
                ["link failback", "reverse-and-start"].iter().any(|step| view.contains(step));
            assert!(view.contains("link revert") && !advises_failback, "{view}");
        }
        let plan = node.post(&format!("{OPERATION}:failback?validate_only=true"), json!({})).await.body;
        for warning in
            ["would replace the live topics", "'orders' on 'east' becomes a mirror of 'east.orders'"]
        {
            assert!(plan["warnings"].to_string().contains(warning), "{plan:#}");
        }
        let refusal = node.post(&format!("{OPERATION}:failback"), json!({})).await;
        assert!(refusal.error().2.contains("link revert east-west"), "{refusal:?}");

        node.operate("revert", json!({"discard": true})).await;
        sleep(SETTLING).await;
        for (cluster, topic) in [(node.east(), "orders"), (node.west(), "east.orders")] {
            assert_eq!(cluster.committed("app", topic, 0), Some(120));
            assert_eq!(cluster.committed("ahead", topic, 0), has_written_to_mirror.then_some(130));
        }
        assert_eq!(node.get(&link).await.body["protection"]["level"], "PROTECTED");
    }
}

#[tokio::test(start_paused = true)]
async fn an_empty_topic_is_a_conflict_only_if_it_would_get_a_new_reader() {
    let node = TestNode::with_sites(&SITES[..2]).await;
    for topic in ["alerts", "prepared"] {
        node.east().add_topic(topic);
        node.west().add_empty_topic(topic);
    }
    for (cluster, topic) in [(node.west(), "alerts"), (node.west(), "prepared"), (node.east(), "prepared")] {
        let grant = broker::Acl { resource_name: topic.into(), ..read_grant("User:owner") };
        cluster.with(|state| state.acls.as_mut().expect("an authorizer").insert(grant));
    }
    let conflicts = async |configs| {
        create_all(&node, "east-west&validate_only=true", configs).await["plan"]["conflicts"].to_string()
    };
    let found = conflicts(&[]).await;
    assert!(found.contains(r#"["alerts"]"#) && found.contains("reader 'User:owner'"), "{found}");
    assert_eq!(conflicts(&[("acl.sync.enable", "false")]).await, "[]");

    create_all(&node, "east-west", &[]).await;
    let link = format!("{LINKS}/east-west");
    let row = node.wait_for(&link, |row| row.to_string().contains("TOPIC_NOT_MIRRORED")).await;
    assert_eq!(row["topic_names"], json!(["prepared"]));
    let accepted = json!({"value": "User:owner"});
    assert!(node.put(&format!("{link}/configs/acl.sync.accepted.readers"), accepted).await.status < 300);
    node.wait_for(&link, |row| row["topic_names"] == json!(["alerts", "prepared"])).await;
}
