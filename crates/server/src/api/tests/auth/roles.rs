//! Tests which role may call which route, and which config keys an operator may change.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};

use super::super::{LINKS, TestNode};
use super::{KeyedNode, entries, from_host, request, with_wrong_key};

// These lists of operation ids are written from the guide, not from the table of permissions.
const PUBLIC: &str = "healthz readyz metrics showDescription";
const VIEWER: &str = "showSession showFleet listAssignments listEvents listNodes showNode listAuthorities \
     listClusters showCluster listLinks showLink listLinkConfigs showLinkConfig listConsumerOffsets \
     listMirrors showMirror checkLink checkCluster listRelays showKafkaCluster listLinkLags showLinkHistory listLinkTopics \
     listUnmirroredTopics showLinkOperation showPreparation showCodes listRecoveryRecords showRescue";
const OPERATOR: &str = "createLink deleteLink alterLinkConfigs setLinkConfig deleteLinkConfig syncLateOffsets \
     resetConsumerOffsets createMirror createMirrors deleteMirror pauseMirrors resumeMirrors promoteMirrors \
     failOverMirrors reverseAndStartMirrors reverseAndPauseMirrors truncateAndRestoreMirrors \
     listDivergentRecords tryCluster deleteMirrorTopic dismissForeignConfigs failOverLink promoteLink \
     failBackLink revertLink replaceCopies repairPartitions rescueLink prepareLink clearOverrides replayRecords digestRecords";
const ADMIN: &str = "createCluster updateCluster deleteCluster changeNode removeNode createJoinToken \
     rotateAuthority removeAuthority listSecretKeys rotateSecretKey createRelay deleteRelay recoverLink";

/// Returns the method, path and description of each operation in `/openapi.json`.
async fn operations(node: &KeyedNode) -> Vec<(String, String, Value)> {
    let description = node.send(request("GET /openapi.json")).await.body;
    let mut operations = Vec::new();
    for (path, item) in description["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            operations.push((method.to_uppercase(), path.clone(), operation.clone()));
        }
    }
    operations
}

#[tokio::test(start_paused = true)]
async fn every_route_needs_its_role_before_validation_and_look_ups() {
    let node = KeyedNode::new(TestNode::start().await);
    let lists = [PUBLIC, VIEWER, OPERATOR, ADMIN];
    let mut unseen: BTreeSet<&str> = lists.iter().flat_map(|list| list.split(' ')).collect();
    for (host, (method, path, operation)) in (1u8..).zip(operations(&node).await) {
        let id = operation["operationId"].as_str().unwrap();
        assert!(unseen.remove(id), "this test has no expectation for {id}");
        let needed = lists.iter().position(|list| list.split(' ').any(|listed| listed == id)).unwrap();
        // The objects do not exist, and the query and the body are invalid.
        let route = format!("{method} {}?unknown=1", path.replace(['{', '}'], ""));
        for unknown in [request(&route), from_host(with_wrong_key(request(&route)), host)] {
            let reply = node.send(unknown).await;
            assert_eq!(reply.status == 401, needed > 0, "{route}: {reply:?}");
        }
        for (held, role) in (1usize..).zip(["viewer", "operator", "admin"]) {
            let status = node.status(role, &route).await;
            assert!(status != 401 && status != 429, "{role} {route}: {status}");
            assert_eq!(status == 403, held < needed, "{role} {route}: {status}");
            if held == needed {
                assert_eq!(operation["security"], json!([{"basic": [role]}, {"bearer": [role]}]), "{id}");
            }
        }
        assert!(method == "GET" || needed > 1, "a viewer may only read: {route}");
        for status in ["401", "403", "429"] {
            assert_eq!(operation["responses"][status].is_object(), needed > 0, "{id} {status}");
        }
        // This key has the highest role, and no access to the cluster in the path.
        let is_foreign = path.contains("{cluster}") || method != "GET" || id == "listSecretKeys";
        assert_eq!(node.status("west-admin", &route).await == 403, is_foreign, "{route}");
    }
    assert!(unseen.is_empty(), "the description lacks {unseen:?}");
}

#[tokio::test(start_paused = true)]
async fn unknown_paths_and_methods_need_a_key_too() {
    let node = KeyedNode::new(TestNode::start().await);
    for (route, status) in
        [("GET /lockstep/v2", 404), ("PUT /lockstep/v1/fleet", 405), ("HEAD /lockstep/v1/fleet", 200)]
    {
        assert_eq!(node.send(request(route)).await.status, 401, "{route}");
        assert_eq!(node.status("viewer", route).await, status, "{route}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_operator_replays_only_into_the_topics_of_links() {
    let node = KeyedNode::new(TestNode::with_mirror().await);
    node.node.east().add_empty_topic("payroll");
    let route = "POST /lockstep/v1/clusters/east/records:replay";
    for (key, topic, status) in
        [("operator", "payroll", 403), ("admin", "payroll", 200), ("operator", "orders", 200)]
    {
        let record = json!({
            "topic": topic, "partition": 0, "offset": 0, "timestamp_ms": 1, "key": null, "value": "", "headers": [],
            "transactional": false,
        });
        let reply = node.call(key, route, json!({"records": [record]})).await;
        assert_eq!(reply.status, status, "{key} {topic}: {reply:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_operator_changes_link_settings_but_no_address_or_credential() {
    let node = KeyedNode::new(TestNode::with_mirror().await);
    let create = |name: &str| format!("POST {LINKS}?link_name={name}");
    let registered = json!({"configs": entries(&[("source.cluster", "east"), ("acl.sync.ms", "2000")])});
    assert_eq!(node.call("operator", &create("registered"), registered).await.status, 201);
    let inline = json!({"configs": entries(&[("bootstrap.servers", "north:9092")])});
    let refused = node.call("operator", &create("inline"), inline.clone()).await;
    let message = "API key 'operator' has the role operator, but the role admin is required to change the \
         client key 'bootstrap.servers'; use a key with that role";
    assert_eq!(refused.error(), (403, 403, message));
    assert_eq!(node.call("admin", &create("inline"), inline).await.status, 201);

    let configs = format!("{LINKS}/inline/configs");
    let before = node.node.catalog().link_on("west", "inline").unwrap().configs.clone();
    for name in ["bootstrap.servers", "metadata.broker.list", "sasl.password", "ssl.truststore.location"] {
        let alter = json!({"data": entries(&[("acl.sync.ms", "2000"), (name, "x")])});
        for (route, body) in [
            (format!("PUT {configs}/{name}?validate_link=false"), json!({"value": "x"})),
            (format!("DELETE {configs}/{name}"), Value::Null),
            (format!("PUT {configs}:alter?validate_only=true"), alter),
        ] {
            assert_eq!(node.call("operator", &route, body).await.status, 403, "{route}");
        }
    }
    assert_eq!(node.node.catalog().link_on("west", "inline").unwrap().configs, before);
    let setting =
        node.call("operator", &format!("PUT {configs}/acl.sync.ms"), json!({"value": "2000"})).await;
    assert_eq!(setting.status, 204);
}

#[tokio::test(start_paused = true)]
async fn a_refused_change_is_an_event_with_the_name_of_the_key() {
    let node = KeyedNode::new(TestNode::start().await);
    assert_eq!(node.status("viewer", "POST /lockstep/v1/join-tokens").await, 403);
    let first_event = async {
        loop {
            let mut reply = node.call("admin", "GET /lockstep/v1/events?key=viewer", Value::Null).await;
            if let Some(event) = reply.body["data"].get_mut(0) {
                return event.take();
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let event = tokio::time::timeout(Duration::from_secs(30), first_event).await.unwrap();
    assert!(event.to_string().contains("/lockstep/v1/join-tokens"), "{event}");
}
