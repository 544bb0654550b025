//! Tests that each cluster keeps its own topics and ACLs, with the whole data plane between lived-in clusters.

use std::collections::BTreeSet;
use std::time::Duration;

use access_rules::fixture::acl;
use catalog::ownership::RECORD_PREFIX;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::TestNode;
use super::clusters::{Network, TestCluster};

/// Every task has two rounds within this time, and a revocation passes three links.
pub(super) const SETTLED: Duration = Duration::from_secs(75);
pub(super) const OUT: &str = "clusters/west/links/east-west";
const BACK: &str = "clusters/east/links/east-west-back";

const EAST_WRITES_AUDIT: &str = "ALLOW User:east-app ALL TOPIC LITERAL audit *";
const WEST_WRITES_AUDIT: &str = "ALLOW User:west-app WRITE TOPIC LITERAL audit *";
const READS_ORDERS: &str = "ALLOW User:reader READ TOPIC LITERAL orders *";
const OLD_DENY: &str = "DENY User:reader READ TOPIC LITERAL orders *";
const JOINS: &str = "ALLOW User:reader READ GROUP LITERAL app *";

fn stored(text: &str) -> broker::Acl {
    let acl = acl(text);
    broker::Acl {
        resource_type: acl.resource_type.code(),
        pattern_type: acl.pattern_type.code(),
        resource_name: acl.resource_name.to_string(),
        principal: acl.principal.to_string(),
        host: acl.host.to_string(),
        operation: acl.operation.code(),
        permission: acl.permission.code(),
    }
}

impl TestCluster {
    pub(super) fn grant(&self, texts: &[&str]) {
        self.with(|state| state.acls.as_mut().unwrap().extend(texts.iter().map(|text| stored(text))));
    }

    pub(super) fn revoke(&self, text: &str) {
        assert!(self.with(|state| state.acls.as_mut().unwrap().remove(&stored(text))));
    }

    pub(super) fn has_acl(&self, text: &str) -> bool {
        self.with(|state| state.acls.as_ref().unwrap().contains(&stored(text)))
    }

    fn names_granted_to(&self, principal: &str) -> BTreeSet<String> {
        self.with(|state| {
            let own = state.acls.iter().flatten().filter(|acl| acl.principal == principal);
            own.map(|acl| acl.resource_name.clone()).collect()
        })
    }
}

impl TestNode {
    pub(super) async fn lived_in(clusters: &[&str]) -> Self {
        let node = Self::start().await;
        for name in clusters {
            assert_eq!(node.create_cluster(name).await.status, 201);
        }
        node.east().add_topic("orders");
        node.start_data_plane().await;
        node
    }

    /// Both clusters have their own topic `audit`.
    async fn with_namesakes() -> Self {
        let node = Self::lived_in(&["east", "west"]).await;
        for (cluster, grant) in [(node.east(), EAST_WRITES_AUDIT), (node.west(), WEST_WRITES_AUDIT)] {
            cluster.add_topic("audit");
            cluster.grant(&[grant]);
        }
        node.east().grant(&[READS_ORDERS]);
        node
    }

    /// Creates a link that syncs all ACLs, and mirrors these topics.
    pub(super) async fn link_up(
        &self,
        name: &str,
        (source, destination): (&str, &str),
        topics: &[&str],
        configs: &[(&str, &str)],
    ) {
        let usual = [
            ("source.cluster", source),
            ("acl.sync.enable", "true"),
            ("acl.filters", settings::acl_filters::EXAMPLE),
        ];
        let configs: std::collections::BTreeMap<_, _> = usual.iter().chain(configs).copied().collect();
        let configs =
            Vec::from_iter(configs.iter().map(|(name, value)| json!({"name": name, "value": value})));
        let selection = if topics.is_empty() { json!({}) } else { json!({"topics": topics}) };
        let path = format!("/kafka/v3/clusters/{destination}/links?link_name={name}");
        let created = self.post(&path, json!({"configs": configs, "selection": selection})).await;
        assert_eq!(created.status, 201, "{created:?}");
    }

    pub(super) async fn link_east_west(&self, topics: &[&str]) {
        self.link_up("east-west", ("east", "west"), topics, &[]).await;
        sleep(SETTLED).await;
    }

    pub(super) async fn task_list(&self) -> String {
        self.get(&format!("/kafka/v3/{OUT}?include_tasks=true")).await.body["tasks"].to_string()
    }

    /// Runs an operation to its end, and returns its plan.
    pub(super) async fn plan_and_run(&self, link: &str, verb: &str, body: Value) -> String {
        let path = format!("/lockstep/v1/{link}/operation");
        let plan = self.post(&format!("{path}:{verb}?validate_only=true"), body.clone()).await.body;
        let started = self.post(&format!("{path}:{verb}"), body).await;
        assert!(started.status < 300, "{started:?}");
        let row = self.wait_for(&path, |row| row["operation"]["state"] != "RUNNING").await;
        assert_eq!(row["operation"]["state"], "DONE", "{row:#}");
        plan.to_string()
    }
}

#[tokio::test(start_paused = true)]
async fn no_grant_is_copied_onto_a_topic_of_the_destination() {
    let node = TestNode::with_namesakes().await;
    let reads_empty = "ALLOW User:reader READ TOPIC LITERAL prepared *";
    node.west().add_empty_topic("prepared");
    node.east().grant(&[reads_empty]);
    node.link_east_west(&["orders"]).await;
    assert!(!node.west().has_acl(EAST_WRITES_AUDIT));
    assert!(node.west().has_acl(READS_ORDERS) && node.west().has_acl(reads_empty));
    let tasks = node.task_list().await;
    assert!(tasks.contains("the destination has its own topic of that name"), "{tasks}");
}

#[tokio::test(start_paused = true)]
async fn no_deny_is_copied_onto_a_topic_of_the_destination() {
    let node = TestNode::with_namesakes().await;
    let deny = "DENY User:clerk READ TOPIC LITERAL audit *";
    node.east().grant(&[deny]);
    node.link_east_west(&["orders"]).await;
    assert!(!node.west().has_acl(deny) && node.west().has_acl(READS_ORDERS));
}

#[tokio::test(start_paused = true)]
async fn a_later_grant_on_a_group_of_the_destination_is_reported() {
    const REMARK: &str = "also opens groups that the destination already has: 'app'";
    for (topic, is_own) in [("audit", true), ("orders", false)] {
        let node = TestNode::with_namesakes().await;
        node.link_east_west(&["orders"]).await;
        node.west().commit("app", topic, 0, 1);
        node.east().grant(&[JOINS]);
        sleep(SETTLED).await;
        let tasks = node.task_list().await;
        assert!(node.west().has_acl(JOINS));
        assert_eq!(tasks.contains(REMARK), is_own, "{tasks}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_filter_that_names_a_topic_of_the_destination_copies_its_grants() {
    let node = TestNode::with_namesakes().await;
    let filters = r#"{"aclFilters":[{"resourceFilter":{"name":"audit"},"accessFilter":{}}]}"#;
    node.link_up("east-west", ("east", "west"), &["orders"], &[("acl.filters", filters)]).await;
    sleep(SETTLED).await;
    assert!(node.west().has_acl(EAST_WRITES_AUDIT));
}

#[tokio::test(start_paused = true)]
async fn the_plan_names_the_grants_that_cover_a_topic_or_a_group_of_the_destination() {
    let node = TestNode::with_namesakes().await;
    node.east().grant(&["ALLOW User:reader READ TOPIC LITERAL * *", JOINS]);
    node.west().commit("app", "audit", 0, 1);
    let body = json!({"configs": [{"name": "source.cluster", "value": "east"}], "selection": {"all": true}});
    let plan =
        node.post("/kafka/v3/clusters/west/links?link_name=east-west&validate_only=true", body).await.body;
    assert!(
        plan.to_string().contains("also opens groups that the destination already has: 'app'"),
        "{plan:#}"
    );
    assert!(
        plan.to_string().contains("is copied only for each mirror, because it would open topic 'audit'"),
        "{plan:#}"
    );
}

/// A link that syncs only ACLs makes the copy, which its first mirror turns into an earlier copy.
#[tokio::test(start_paused = true)]
async fn an_earlier_copy_is_withdrawn_only_if_the_topic_never_was_a_mirror() {
    for has_other_fleet in [false, true] {
        let node = TestNode::with_namesakes().await;
        if has_other_fleet {
            node.west().add_topic(&format!("{RECORD_PREFIX}unknown"));
        }
        node.link_east_west(&[]).await;
        assert!(node.west().has_acl(EAST_WRITES_AUDIT));
        node.create_mirror("orders").await;
        sleep(SETTLED).await;
        assert_eq!(node.west().has_acl(EAST_WRITES_AUDIT), has_other_fleet);
        assert_eq!(
            node.task_list().await.contains("cannot know that the topic never was a mirror"),
            has_other_fleet
        );
        assert!(node.west().has_acl(WEST_WRITES_AUDIT));
    }
}

#[tokio::test(start_paused = true)]
async fn a_migrated_topic_keeps_its_grants_when_its_link_is_deleted() {
    let node = TestNode::with_namesakes().await;
    node.east().add_topic("payments");
    node.east().grant(&["ALLOW User:shop WRITE TOPIC LITERAL orders *"]);
    node.link_up("first", ("east", "west"), &["orders"], &[]).await;
    node.link_east_west(&["payments"]).await;
    node.plan_and_run("clusters/west/links/first", "promote", json!({})).await;
    assert!(node.delete("/kafka/v3/clusters/west/links/first").await.status < 300);
    sleep(SETTLED).await;
    assert!(node.west().has_acl(READS_ORDERS));
    let link = node.get(&format!("/kafka/v3/{OUT}")).await.body;
    assert_eq!(link["protection"]["level"], "PROTECTED", "{link:#}");
}

#[tokio::test(start_paused = true)]
async fn the_way_back_carries_only_what_is_new_since_the_stop() {
    let node = TestNode::lived_in(&["east", "west"]).await;
    let (east, west) = (node.east(), node.west());
    east.grant(&[READS_ORDERS]);
    node.link_east_west(&["*"]).await;
    for trip in ["first", "second"] {
        east.set_network(Network::Refuses);
        let (own, new) = (format!("own-{trip}"), format!("new-{trip}"));
        let [writes_own, writes_new] =
            [&own, &new].map(|topic| format!("ALLOW User:app WRITE TOPIC LITERAL {topic} *"));
        west.add_topic(&own);
        west.grant(&[OLD_DENY, &writes_own]);
        sleep(SETTLED).await;
        node.plan_and_run(OUT, "failover", json!({})).await;
        east.set_network(Network::Open);
        west.add_topic(&new);
        west.grant(&[&writes_new]);

        let plan = node.plan_and_run(OUT, "failback", json!({"discard": true})).await;
        let carried = format!("new on 'west': {}", acl(&writes_new));
        let left = format!(
            "the topic stays in its cluster, which had it or its producers before the clients came; to mirror it, run 'lockstep mirror create {own}"
        );
        for text in [&carried, &left, "these ACLs stay on 'west'", &acl(OLD_DENY).to_string()] {
            assert!(plan.contains(text), "{text} is missing in {plan}");
        }
        sleep(SETTLED).await;
        let back = node.get(&format!("/kafka/v3/{BACK}")).await.body;
        assert_eq!(back["protection"]["level"], "PROTECTED", "{back:#}");
        node.plan_and_run(BACK, "promote", json!({"reverse": true})).await;
        sleep(SETTLED).await;

        assert!(east.topic_id(&new).is_some() && east.has_acl(&writes_new) && east.has_acl(READS_ORDERS));
        assert!(east.topic_id(&own).is_none() && !east.has_acl(&writes_own) && !east.has_acl(OLD_DENY));
        assert!(west.has_acl(&writes_own) && west.has_acl(OLD_DENY));
        let risks = node.get(&format!("/kafka/v3/{OUT}")).await.body["protection"]["risks"].to_string();
        assert!(risks.contains("User:reader (a DENY") && !risks.contains("OUTDATED_ACLS"), "{risks}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_way_back_takes_no_grant_on_a_namesake_for_revoked() {
    let node = TestNode::with_namesakes().await;
    node.link_east_west(&["orders"]).await;
    node.plan_and_run(OUT, "failover", json!({})).await;
    node.west().revoke(READS_ORDERS);
    node.plan_and_run(OUT, "failback", json!({"discard": true})).await;
    sleep(SETTLED).await;
    let risks = node.get(&format!("/kafka/v3/{BACK}")).await.body["protection"]["risks"].to_string();
    assert!(risks.contains("the source lacks 1 of the ACLs") && !risks.contains("east-app"), "{risks}");
}

#[tokio::test(start_paused = true)]
async fn a_topic_from_the_failover_is_closed_in_the_standby_until_the_next_one() {
    let node = TestNode::lived_in(&["east", "west"]).await;
    let [grant, deny] = ["ALLOW", "DENY"].map(|kind| format!("{kind} User:app WRITE TOPIC LITERAL new *"));
    node.link_east_west(&["*"]).await;
    for trip in 0..2 {
        node.plan_and_run(OUT, "failover", json!({})).await;
        assert!(!node.west().has_acl(&deny));
        if trip == 0 {
            node.west().add_topic("new");
            node.west().grant(&[&grant]);
        }
        node.plan_and_run(OUT, "failback", json!({"discard": true})).await;
        sleep(SETTLED).await;
        node.plan_and_run(BACK, "promote", json!({"reverse": true})).await;
        assert!(node.west().has_acl(&deny));
        sleep(SETTLED).await;
        assert!(node.west().has_acl(&grant) && node.west().has_acl(&deny));
        assert!(node.east().has_acl(&grant) && !node.east().has_acl(&deny));
        let link = node.get(&format!("/kafka/v3/{OUT}")).await.body;
        assert_eq!(link["protection"]["level"], "PROTECTED", "{link:#}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_way_back_leaves_a_new_topic_of_an_application_of_the_standby() {
    let node = TestNode::lived_in(&["east", "west"]).await;
    node.east().grant(&["ALLOW User:shop WRITE TOPIC PREFIXED west-shop *"]);
    node.west().grant(&[
        "ALLOW User:west-app WRITE TOPIC PREFIXED west- *",
        "ALLOW User:loader WRITE TOPIC LITERAL * *",
    ]);
    node.link_east_west(&["*"]).await;
    node.plan_and_run(OUT, "failover", json!({})).await;
    for topic in ["west-new", "west-shop-new", "loaded"] {
        node.west().add_topic(topic);
    }
    let plan = node.plan_and_run(OUT, "failback", json!({"discard": true})).await;
    assert!(plan.contains("lockstep mirror create west-new"), "{plan}");
    sleep(SETTLED).await;
    assert!(node.east().topic_id("west-new").is_none() && node.east().topic_id("west-shop-new").is_some());
    // A wildcard does not show whose the topic is.
    let back = node.get(&format!("/kafka/v3/{BACK}")).await.body["protection"].to_string();
    assert!(back.contains("ACCESS_NOT_COPIED") && back.contains("writes to topic 'loaded'"), "{back}");
}

#[tokio::test(start_paused = true)]
async fn the_way_back_outlasts_its_original() {
    let node = TestNode::lived_in(&["east", "west"]).await;
    node.west().add_topic("own");
    node.west().grant(&[OLD_DENY]);
    node.link_east_west(&["*"]).await;
    // Only the reading at the start of the stop finds this topic.
    node.west().add_topic("recent");
    let plan = node.plan_and_run(OUT, "promote", json!({"reverse": true})).await;
    assert!(plan.contains("'west' keeps its own topic 'own' to itself"), "{plan}");
    assert!(node.delete(&format!("/kafka/v3/{OUT}")).await.status < 300);
    sleep(SETTLED).await;
    assert!(node.east().topic_id("own").is_none() && !node.east().has_acl(OLD_DENY));
    assert!(node.east().topic_id("recent").is_none());
}

#[tokio::test(start_paused = true)]
async fn no_acl_returns_around_a_ring_or_a_mesh() {
    let ring = [("east", "west"), ("west", "south"), ("south", "east")];
    let mesh = [ring, ring.map(|(from, to)| (to, from))].concat();
    for links in [&ring[..], &mesh] {
        let node = TestNode::lived_in(&["east", "west", "south"]).await;
        node.east().grant(&[READS_ORDERS, JOINS]);
        for (from, to) in links {
            let prefix = format!("{from}.");
            node.link_up(&format!("{from}-{to}"), (from, to), &[], &[("cluster.link.prefix", &prefix)]).await;
        }
        sleep(SETTLED).await;
        assert_eq!(node.east().names_granted_to("User:reader"), ["app", "orders"].map(String::from).into());
        assert!(node.clusters.named("south").has_acl(JOINS));

        node.east().revoke(JOINS);
        for _ in 0..SETTLED.as_secs() {
            sleep(Duration::from_secs(1)).await;
            assert!(!node.east().has_acl(JOINS), "the revoked grant has returned");
        }
        assert!(!node.west().has_acl(JOINS) && !node.clusters.named("south").has_acl(JOINS));
    }
}

#[tokio::test(start_paused = true)]
async fn a_ring_that_another_fleet_closes_stops_growing() {
    let node = TestNode::lived_in(&["east", "west"]).await;
    let other =
        TestNode::start_beside(node.clusters.clone(), node.api.clock.clone(), catalog::fleet::LEVEL).await;
    for name in ["east", "west"] {
        assert_eq!(other.create_cluster(name).await.status, 201);
    }
    other.start_data_plane().await;
    node.east().grant(&[READS_ORDERS]);
    node.link_up("east-west", ("east", "west"), &[], &[("cluster.link.prefix", "east.")]).await;
    other.link_up("west-east", ("west", "east"), &[], &[("cluster.link.prefix", "west.")]).await;
    sleep(SETTLED).await;
    assert_eq!(node.east().names_granted_to("User:reader").len(), 3);
    let tasks = node.task_list().await;
    assert!(tasks.contains("links of another fleet lead back"), "{tasks}");
}

#[tokio::test(start_paused = true)]
async fn active_active_is_protected_only_if_the_clients_may_use_the_other_clusters_own_topic() {
    let node = TestNode::with_namesakes().await;
    node.east().revoke(EAST_WRITES_AUDIT);
    node.east().grant(&["ALLOW User:east-app WRITE TOPIC LITERAL audit *"]);
    let protection = async || node.get(&format!("/kafka/v3/{OUT}")).await.body["protection"].take();
    node.link_up("east-west", ("east", "west"), &["audit", "orders"], &[("cluster.link.prefix", "east.")])
        .await;
    sleep(SETTLED).await;
    assert_eq!(protection().await["level"], "PROTECTED", "no client moves to west's topic in this layout");

    node.link_up("west-east", ("west", "east"), &["audit"], &[("cluster.link.prefix", "west.")]).await;
    sleep(SETTLED).await;
    let partial = protection().await;
    assert_eq!(partial["level"], "PARTIAL", "{partial:#}");
    let risks = partial["risks"].to_string();
    assert!(
        risks.contains("User:east-app (no grant of WRITE on topic 'audit', which its clients use"),
        "{partial:#}"
    );
    assert!(!risks.contains("User:reader"), "only east has a topic 'orders': {partial:#}");
    let report = node.get(&format!("/lockstep/v1/{OUT}/doctor")).await.body;
    assert_eq!(report["failover"]["readiness"], "UNCERTAIN", "{report:#}");
    let differences = report["clients"]["differences"].as_array().expect("differences");
    let lost = differences.iter().find(|difference| difference["kind"] == "ACCESS_LOST");
    assert!(lost.is_some_and(|lost| lost["commands"].to_string().contains("User:east-app")), "{report:#}");

    node.west().grant(&["ALLOW User:east-app WRITE TOPIC LITERAL audit *"]);
    sleep(SETTLED).await;
    assert_eq!(protection().await["level"], "PROTECTED");
}
