//! Tests that a key that is limited to clusters neither sees nor changes other clusters.

use broker::Stop;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::super::standbys::{SETTLING, linked, operate, path, write};
use super::super::{LINKS, MIRRORS, TestNode};
use super::{KeyedNode, entries};

/// Starts a node with the mirror topic `orders` on `west`, and the mirror topic `hidden-topic` on `north`.
async fn two_destinations() -> KeyedNode {
    let node = TestNode::with_mirror().await;
    assert_eq!(node.create_cluster("north").await.status, 201);
    let configs = json!({"configs": entries(&[("source.cluster", "east")])});
    assert_eq!(node.post("/kafka/v3/clusters/north/links?link_name=hidden-link", configs).await.status, 201);
    node.east().add_topic("hidden-topic");
    let topic = json!({"source_topic_name": "hidden-topic"});
    assert_eq!(node.post("/kafka/v3/clusters/north/links/hidden-link/mirrors", topic).await.status, 201);
    KeyedNode::new(node)
}

#[tokio::test(start_paused = true)]
async fn lists_contain_only_the_clusters_of_the_key() {
    let node = two_destinations().await;
    for route in [
        "GET /lockstep/v1/clusters",
        "GET /kafka/v3/clusters/-/links",
        "GET /kafka/v3/clusters/-/links/-/mirrors",
        "GET /lockstep/v1/assignments",
        "GET /lockstep/v1/assignments?cluster=-",
        "GET /lockstep/v1/events",
        "GET /lockstep/v1/events?cluster=-&topic=-",
    ] {
        for (key, expected) in
            [("viewer", [true, true]), ("west-admin", [true, false]), ("north-viewer", [false, true])]
        {
            let rows = node.call(key, route, Value::Null).await.body["data"].to_string();
            assert_eq!(["west", "north"].map(|name| rows.contains(name)), expected, "{key} {route}: {rows}");
        }
    }
    let history = node.call("west-admin", "GET /lockstep/v1/events?topic=hidden-topic", Value::Null).await;
    assert_eq!(history.body["data"], json!([]));
    let fleet = node.call("west-admin", "GET /lockstep/v1/fleet", Value::Null).await.body;
    assert_eq!(["clusters", "links", "mirror_topics"].map(|count| fleet[count].as_u64()), [Some(1); 3]);
}

#[tokio::test(start_paused = true)]
async fn a_cluster_is_recognized_by_name_and_by_id() {
    let node = two_destinations().await;
    for key in ["west-admin", "both-operator"] {
        for (cluster, status) in [
            ("west", 200),
            ("id-west", 200),
            ("we%73t", 200),
            ("north", 403),
            ("id-north", 403),
            ("nor%74h", 403),
            ("missing", 403),
            ("%ff", 403),
        ] {
            for route in [
                format!("GET /kafka/v3/clusters/{cluster}/links"),
                format!("GET /lockstep/v1/assignments?cluster={cluster}"),
                format!("GET /lockstep/v1/events?cluster={cluster}"),
            ] {
                assert_eq!(node.status(key, &route).await, status, "{key} {route}");
            }
        }
        assert_eq!(node.status(key, "DELETE /kafka/v3/clusters/-/links/hidden-link").await, 403);
    }
}

#[tokio::test(start_paused = true)]
async fn writing_to_the_source_or_reading_its_records_needs_both_clusters() {
    let node = two_destinations().await;
    let topics = json!({"mirror_topic_names": ["orders"]});
    let both_ways =
        json!({"configs": entries(&[("source.cluster", "east"), ("link.mode", "bidirectional")])});
    let back = ("consumer.offset.sync.back.enable", "true");
    let syncs_back = json!({"configs": entries(&[("source.cluster", "east"), back])});
    let enable = json!({"value": back.1});
    let records = "/lockstep/v1/clusters/west/links/east-west/mirrors/orders/divergent-records";
    for (route, body) in [
        (format!("POST {MIRRORS}:reverse-and-start-mirror"), &topics),
        (format!("POST {MIRRORS}:reverse-and-pause-mirror"), &topics),
        (format!("POST {MIRRORS}:truncate-and-restore?validate_only=true"), &topics),
        (format!("GET {records}?partition=0&offset=0"), &Value::Null),
        (format!("POST {LINKS}?link_name=both-ways"), &both_ways),
        (format!("POST {LINKS}?link_name=syncs-back"), &syncs_back),
        (format!("PUT {LINKS}/east-west/configs/{}", back.0), &enable),
    ] {
        assert_eq!(node.call("west-admin", &route, body.clone()).await.status, 403, "{route}");
        assert_ne!(node.call("both-operator", &route, body.clone()).await.status, 403, "{route}");
    }
    assert!(node.node.catalog().link_on("east", "both-ways").is_some());
    assert_eq!(node.call("west-admin", &format!("POST {MIRRORS}:pause"), topics).await.status, 200);
}

#[tokio::test(start_paused = true)]
async fn a_limited_admin_cannot_make_a_node_read_its_files_or_variables() {
    let node = two_destinations().await;
    let update = "PATCH /lockstep/v1/clusters/west";
    for config in [
        ("sasl.password", " file:/run/secrets/north"),
        ("sasl.username", "env:NORTH_PASSWORD"),
        ("sasl.jaas.config", "PlainLoginModule required username=\"a\" password=\"${env:NORTH}\";"),
        ("sasl.jaas.config", "OAuthBearerLoginModule required oauth.access.token.location=\"/run/north\";"),
        (
            "sasl.jaas.config",
            r#"OAuthBearerLoginModule required "oauth.refresh.token.loc\141tion"="/run/n";"#,
        ),
        (
            "sasl.jaas.config",
            "OAuthBearerLoginModule required oauth.token.endpoint.uri=\" file:/run/north\";",
        ),
        ("sasl.jaas.config", r#"OAuthBearerLoginModule required ssl.truststore.password="\044{env:NORTH}";"#),
        ("sasl.jaas.config", r#"OAuthBearerLoginModule required "awsProfile\116ame"="north";"#),
        ("ssl.keystore.location", "/run/secrets/north.pem"),
        ("ssl.key.location", "/run/secrets/north.pem"),
        ("sasl.password", "${alias:/run/secrets/north:password}"),
        ("sasl.mechanism", "aws_msk_iam"),
        ("sasl.aws.access.key.id", ""),
    ] {
        for (route, field) in [
            (update.to_owned(), "configs"),
            (format!("POST {LINKS}?link_name=new"), "configs"),
            (format!("PUT {LINKS}/east-west/configs:alter"), "data"),
        ] {
            let body = json!({field: entries(&[config])});
            assert_eq!(node.call("west-admin", &route, body.clone()).await.status, 403, "{route} {body}");
        }
    }
    let address = json!({"configs": entries(&[("bootstrap.servers", "west-2:9092")])});
    assert_eq!(node.call("west-admin", update, address).await.status, 200);
}

#[tokio::test(start_paused = true)]
async fn a_limited_admin_cannot_make_an_aws_login_fall_back_to_the_identity_of_a_node() {
    let node = two_destinations().await;
    let update = "PATCH /lockstep/v1/clusters/west?validate_cluster=false";
    let line = "IAMLoginModule required awsRoleArn=\"arn:aws:iam::123456789012:role/west\" \
                awsRoleAccessKeyId=\"dummy\" awsRoleSecretAccessKey=\"dummy\";";
    let login =
        [("security.protocol", "SASL_SSL"), ("sasl.mechanism", "AWS_MSK_IAM"), ("sasl.jaas.config", line)];
    let reply = node.call("admin", update, json!({"configs": entries(&login)})).await;
    assert_eq!(reply.status, 200, "{reply:?}");
    for (name, value, status) in [("sasl.jaas.config", "", 403), ("client.id", "west", 200)] {
        let reply = node.call("west-admin", update, json!({"configs": entries(&[(name, value)])})).await;
        assert_eq!(reply.status, status, "{reply:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_doctor_prints_a_variable_for_a_source_outside_the_limit() {
    let node = two_destinations().await;
    let route = "GET /lockstep/v1/clusters/north/links/hidden-link/doctor";
    for (key, servers) in [("viewer", "east:9092"), ("north-viewer", "${BOOTSTRAP_EAST:?}")] {
        let report = node.call(key, route, Value::Null).await.body;
        assert!(report["acl_commands"][0].as_str().unwrap().contains(servers), "{report}");
        assert_eq!(report["failover"]["readiness"], "BLOCKED");
    }
    assert_eq!(node.status("west-admin", route).await, 403);
    assert_eq!(node.status("viewer", &format!("{route}?topic=a%20b")).await, 400);
}

/// A relay leads into another site, whose other brokers may belong to other teams.
#[tokio::test(start_paused = true)]
async fn a_limited_key_neither_sees_nor_uses_other_relays() {
    let node = two_destinations().await;
    assert_eq!(node.call("admin", "POST /lockstep/v1/relays", json!({"name": "dc"})).await.status, 201);
    for (key, count) in [("viewer", 1), ("west-admin", 0)] {
        let listed = node.call(key, "GET /lockstep/v1/relays", Value::Null).await;
        assert_eq!(listed.body["data"].as_array().unwrap().len(), count, "{key}");
    }
    let relayed =
        json!({"configs": entries(&[("bootstrap.servers", "south:9092"), ("connection.relay", "dc")])});
    let create = format!("POST {LINKS}?link_name=relayed");
    assert_eq!(node.call("west-admin", &create, relayed.clone()).await.status, 403);
    assert_eq!(node.call("admin", &create, relayed).await.status, 201);
}

/// Checks that a response has the text for every key, and names the cluster `south` only to an unlimited one.
async fn assert_south_is_hidden(node: &KeyedNode, route: &str, text: &str) {
    for (key, is_named) in [("admin", true), ("west-admin", false)] {
        let body = node.call(key, route, json!({})).await.body.to_string();
        assert_eq!((body.contains(text), body.contains("south")), (true, is_named), "{key} {route}: {body}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_limited_key_learns_of_another_standby_without_its_names() {
    let node = linked(["east-west", "east-south"]).await;
    node.post(&format!("{MIRRORS}:pause"), json!({"mirror_topic_names": ["orders"]})).await;
    sleep(SETTLING).await;
    write(&node, "east", 130);
    sleep(SETTLING).await;
    node.east().stop_broker(1, Stop::Clean);
    sleep(SETTLING).await;
    let mut node = KeyedNode::new(node);
    let (row, api) = (format!("GET {LINKS}/east-west"), path("lockstep/v1", "east-west"));
    let (plan, doctor) =
        (format!("POST {api}/operation:failover?validate_only=true"), format!("GET {api}/doctor"));
    assert_south_is_hidden(&node, &row, "only one").await;
    for route in [&plan, &doctor] {
        assert_south_is_hidden(&node, route, "OTHER_STANDBY_AHEAD").await;
    }

    node.node.use_flags(&["--insecure", "--listen", "0.0.0.0:7780"]);
    operate(&node.node, "east-south", "failover", json!({})).await;
    let node = KeyedNode::new(node.node);
    for route in [&row, &plan, &doctor, &format!("GET {MIRRORS}/orders")] {
        assert_south_is_hidden(&node, route, "CLIENTS_MOVED").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_limited_key_learns_of_an_upstream_risk_without_its_link() {
    let node = linked(["east-south", "south-west"]).await;
    let pause = path("kafka/v3", "east-south") + "/mirrors:pause";
    node.post(&pause, json!({"mirror_topic_names": ["orders"]})).await;
    sleep(4 * SETTLING).await;
    let node = KeyedNode::new(node);
    for (key, is_named) in [("viewer", true), ("west-admin", false)] {
        let row = node.call(key, &format!("GET {LINKS}/south-west"), Value::Null).await.body.to_string();
        assert_eq!((row.contains("UPSTREAM_RISK"), row.contains("east-south")), (true, is_named), "{row}");
    }
}
