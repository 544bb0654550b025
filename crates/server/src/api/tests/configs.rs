//! Tests config changes: the stored result, rejected changes, and the probe of a cluster before a change.

use serde_json::{Value, json};

use super::clusters::read_grant;
use super::{LINKS, Reply, TestNode};

const CONFIGS: &str = "/kafka/v3/clusters/west/links/east-west/configs";
const ALTER: &str = "/kafka/v3/clusters/west/links/east-west/configs:alter";
const EAST: &str = "/lockstep/v1/clusters/east";

async fn alter(node: &TestNode, query: &str, data: Value) -> Reply {
    node.put(&format!("{ALTER}{query}"), json!({ "data": data })).await
}

/// Returns the configs that are set explicitly on the link.
fn explicit_configs(node: &TestNode) -> Vec<String> {
    let catalog = node.catalog();
    let link = catalog.link_on("west", "east-west").expect("link");
    link.own_configs().iter().map(|(name, value)| format!("{name}={value}")).collect()
}

fn row(reply: &Reply) -> (&Value, &Value, &Value) {
    (&reply.body["value"], &reply.body["source"], &reply.body["read_only"])
}

#[tokio::test(start_paused = true)]
async fn one_key_is_set_read_and_reset() {
    let node = TestNode::with_mirror().await;
    let path = format!("{CONFIGS}/replica.fetch.wait.max.ms");
    let by_default = (&json!("500"), &json!("DEFAULT_CONFIG"), &json!(false));
    assert_eq!(row(&node.get(&path).await), by_default);
    assert_eq!(node.put(&format!("{path}?validate_only=true"), json!({"value": "100"})).await.status, 204);
    assert_eq!(row(&node.get(&path).await), by_default);
    assert_eq!(node.put(&path, json!({"value": "100"})).await.status, 204);
    let set = (&json!("100"), &json!("DYNAMIC_CLUSTER_LINK_CONFIG"), &json!(false));
    assert_eq!(row(&node.get(&path).await), set);
    assert_eq!(node.delete(&path).await.status, 204);
    assert_eq!(row(&node.get(&path).await), by_default);
    assert_eq!(row(&node.get(&format!("{CONFIGS}/source.cluster")).await).2, &json!(true));
}

#[tokio::test(start_paused = true)]
async fn an_alter_is_atomic() {
    let node = TestNode::with_mirror().await;
    let changes = json!([
        {"name": "metadata.max.age.ms", "value": "1000", "operation": "SET"},
        {"name": "availability.check.ms", "value": "2000"},
        {"name": "replica.fetch.min.bytes", "operation": "DELETE"},
        {"name": "acks", "value": "all"},
    ]);
    let before = node.catalog();
    let dry_run = alter(&node, "?validate_only=true", changes.clone()).await;
    assert_eq!(node.catalog(), before);
    let done = alter(&node, "", changes).await;
    assert_eq!((dry_run.status, done.status), (200, 200));
    assert_eq!(dry_run.body["data"], done.body["data"]);
    let rows: Vec<_> =
        done.body["data"].as_array().expect("rows").iter().map(|r| (&r["name"], &r["value"])).collect();
    let expected = [
        ("availability.check.ms", "2000"),
        ("metadata.max.age.ms", "1000"),
        ("replica.fetch.min.bytes", "1"),
    ];
    assert_eq!(
        rows,
        expected
            .map(|(name, value)| (json!(name), json!(value)))
            .iter()
            .map(|(n, v)| (n, v))
            .collect::<Vec<_>>()
    );
    assert_eq!(done.body["warnings"], json!(["acks: has no effect in Lockstep and was ignored"]));
    assert_eq!(explicit_configs(&node), ["availability.check.ms=2000", "metadata.max.age.ms=1000"]);

    let half = json!([
        {"name": "metadata.max.age.ms", "value": "2000"},
        {"name": "replica.fetch.min.bytes", "value": "none"},
    ]);
    let message = "replica.fetch.min.bytes: must be an integer from 1 to 2147483647";
    assert_eq!(alter(&node, "", half).await.error(), (400, 40_002, message));
    assert_eq!(explicit_configs(&node), ["availability.check.ms=2000", "metadata.max.age.ms=1000"]);
}

#[tokio::test(start_paused = true)]
async fn an_invalid_alter_is_rejected_with_the_name_of_its_key() {
    let node = TestNode::with_mirror().await;
    let before = node.catalog();
    let immutable = "source.cluster: cannot be changed on an existing link; create a new link";
    let unknown =
        "metadata.maxage.ms: is not a configuration key of a link; did you mean 'metadata.max.age.ms'?";
    for (change, message) in [
        (json!({"name": "source.cluster", "value": "west"}), immutable),
        (json!({"name": "metadata.maxage.ms", "value": "1"}), unknown),
    ] {
        assert_eq!(alter(&node, "", json!([change])).await.error(), (400, 40_002, message));
    }
    let reply = alter(&node, "", json!([{"name": "client.id", "value": "x", "operation": "APPEND"}])).await;
    let (status, code, message) = reply.error();
    assert_eq!((status, code), (400, 40_002));
    assert!(
        message.starts_with("data[0].operation: unknown variant `APPEND`, expected `SET` or `DELETE`"),
        "{message}"
    );

    assert_eq!(node.get(&format!("{CONFIGS}/metadata.maxage.ms")).await.error(), (404, 404, unknown));
    let unset = "'sasl.mechanism' is not set on link 'east-west' and has no default";
    assert_eq!(node.get(&format!("{CONFIGS}/sasl.mechanism")).await.error(), (404, 404, unset));
    let no_effect = node.put(&format!("{CONFIGS}/acks"), json!({"value": "all"})).await;
    assert_eq!(no_effect.error(), (400, 40_002, "acks: has no effect in Lockstep"));
    let reply = node.put(&format!("{LINKS}/nope/configs:alter"), json!({"data": []})).await;
    assert_eq!(reply.error().1, 40_404);
    assert_eq!(node.catalog(), before);
}

#[tokio::test(start_paused = true)]
async fn a_links_source_is_probed_before_its_client_keys_change() {
    let node = TestNode::with_mirror().await;
    let body = json!({"configs": [{"name": "bootstrap.servers", "value": "north:9092"}]});
    assert_eq!(node.post(&format!("{LINKS}?link_name=own"), body).await.status, 201);
    let path = format!("{LINKS}/own/configs/bootstrap.servers");
    let set =
        async |value: &str, query: &str| node.put(&format!("{path}{query}"), json!({ "value": value })).await;
    let other = "bootstrap.servers: the brokers belong to Kafka cluster 'id-south', not 'id-north'";
    assert_eq!(set("south:9092", "").await.error(), (400, 40_002, other));
    let unreachable =
        "bootstrap.servers: cluster 'source' cannot be used: cannot connect to away:1: connection refused";
    assert_eq!(set("away:1", "").await.error(), (400, 40_002, unreachable));
    assert_eq!(node.get(&path).await.body["value"], "north:9092");
    assert_eq!(set("north-2:9092", "").await.status, 204);
    assert_eq!(set("away:1", "?validate_link=false").await.status, 204);
    assert_eq!(node.get(&path).await.body["value"], "away:1");
    let gone = "bootstrap.servers: cannot be deleted, because the link needs it to reach its source; set it to \
         other brokers instead";
    assert_eq!(node.delete(&path).await.error(), (400, 40_002, gone));
}

#[tokio::test(start_paused = true)]
async fn a_cluster_is_probed_before_its_client_keys_change() {
    let node = TestNode::with_mirror().await;
    let set = |name: &str, value: &str| json!({"configs": [{"name": name, "value": value}]});
    let servers = |node: &TestNode| node.catalog().clusters["east"].configs["bootstrap.servers"].clone();
    let before = node.catalog();
    let other = "bootstrap.servers: the brokers belong to Kafka cluster 'id-west', not 'id-east'";
    let refused = node.patch(EAST, set("bootstrap.servers", "west:9092")).await;
    let (status, code, message) = refused.error();
    assert_eq!((status, code), (400, 40_002));
    assert!(
        message.starts_with(other) && message.contains("leads to the registered cluster 'west'"),
        "{message}"
    );
    let unreachable =
        "bootstrap.servers: cluster 'east' cannot be used: cannot connect to away:1: connection refused";
    assert_eq!(
        node.patch(EAST, set("bootstrap.servers", "away:1")).await.error(),
        (400, 40_002, unreachable)
    );
    let nearest = "client.ip: is not a configuration key of a cluster; did you mean 'client.id'?";
    assert_eq!(node.patch(EAST, set("client.ip", "x")).await.error(), (400, 40_002, nearest));
    let secret = node.patch(EAST, set("sasl.password", "hunter2")).await;
    assert!(!secret.error().2.contains("hunter2"), "{secret:?}");
    let dry_run =
        node.patch(&format!("{EAST}?validate_only=true"), set("bootstrap.servers", "east-2:9092")).await;
    assert_eq!(dry_run.body["configs"], json!([{"name": "bootstrap.servers", "value": "east-2:9092"}]));
    assert_eq!(node.catalog(), before);

    let done = node.patch(EAST, set("bootstrap.servers", "east-2:9092")).await;
    assert_eq!(
        (done.status, &done.body["state"], servers(&node).as_str()),
        (200, &json!("ACTIVE"), "east-2:9092")
    );
    let done =
        node.patch(&format!("{EAST}?validate_cluster=false"), set("bootstrap.servers", "away:1")).await;
    assert_eq!(
        (done.status, &done.body["state"], servers(&node).as_str()),
        (200, &json!("UNKNOWN"), "away:1")
    );
    assert_eq!(node.patch("/lockstep/v1/clusters/nope", set("client.id", "x")).await.status, 404);
}

#[tokio::test(start_paused = true)]
async fn a_dry_run_of_acl_keys_previews_the_acl_changes() {
    let node = TestNode::with_mirror().await;
    node.east().with(|state| state.acls = Some([read_grant("User:app")].into()));
    node.west().with(|state| state.acls = Some([read_grant("User:stale")].into()));
    let mode = || {
        json!([
                {"name": "acl.sync.enable", "value": "true"},
                {"name": "acl.filters", "value": settings::acl_filters::EXAMPLE},
                {"name": "acl.sync.mode", "value": "mirror"},
        ])
    };
    let dry_run = alter(&node, "?validate_only=true", mode()).await;
    let changes = json!([
        "AclSync would delete ALLOW User:stale READ on TOPIC LITERAL 'orders' from *",
        "AclSync would create ALLOW User:app READ on TOPIC LITERAL 'orders' from *",
    ]);
    assert_eq!((dry_run.status, &dry_run.body["warnings"]), (200, &changes), "{dry_run:?}");
    assert!(explicit_configs(&node).is_empty());
    assert_eq!(alter(&node, "", mode()).await.body["warnings"], Value::Null);
    let others = json!([{"name": "metadata.max.age.ms", "value": "1000"}]);
    assert_eq!(alter(&node, "?validate_only=true", others).await.body["warnings"], Value::Null);
}

#[tokio::test(start_paused = true)]
async fn a_regular_expression_has_a_limit_of_length() {
    let node = TestNode::with_link().await;
    let name = format!("(?iu){}", r"[\x00-\x{10FFFF}]{0}".repeat(250));
    let filters = json!({"topicFilters": [{"name": name, "patternType": "REGEX", "filterType": "INCLUDE"}]});
    let path = format!("{}/east-west/configs/auto.create.mirror.topics.filters", super::LINKS);
    let refused = node.put(&path, json!({"value": filters.to_string()})).await;
    assert!(refused.error().2.contains("filter 1 has 5005 bytes, and the limit is 4096"), "{refused:?}");
}
