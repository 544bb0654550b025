//! Tests that `/openapi.json` is valid and describes exactly the routes that exist.

use std::collections::BTreeSet;

use axum::body::Body;
use axum::http::Request;
use serde_json::Value;

use super::TestNode;

/// The method and path of every route. This list is written separately, and must agree with the router and
/// the description.
const ROUTES: [&str; 78] = [
    "GET /kafka/v3/clusters/{cluster}",
    "DELETE /kafka/v3/clusters/{cluster}/topics/{topic}",
    "DELETE /kafka/v3/clusters/{cluster}/links/{link}",
    "DELETE /kafka/v3/clusters/{cluster}/links/{link}/configs/{name}",
    "DELETE /kafka/v3/clusters/{cluster}/links/{link}/mirrors/{topic}",
    "DELETE /lockstep/v1/authorities/{authority}",
    "DELETE /lockstep/v1/clusters/{cluster}",
    "GET /healthz",
    "GET /kafka/v3/clusters/{cluster}/links",
    "GET /kafka/v3/clusters/{cluster}/links/{link}",
    "GET /kafka/v3/clusters/{cluster}/links/{link}/configs",
    "GET /kafka/v3/clusters/{cluster}/links/{link}/configs/{name}",
    "GET /kafka/v3/clusters/{cluster}/links/{link}/mirrors",
    "GET /kafka/v3/clusters/{cluster}/links/{link}/mirrors/{topic}",
    "GET /lockstep/v1/assignments",
    "GET /lockstep/v1/authorities",
    "GET /lockstep/v1/clusters",
    "GET /lockstep/v1/clusters/{cluster}",
    "GET /lockstep/v1/clusters/{cluster}/doctor",
    "POST /lockstep/v1/clusters/{cluster}/doctor:trial",
    "GET /lockstep/v1/clusters/{cluster}/links/{link}/doctor",
    "GET /lockstep/v1/clusters/{cluster}/links/{link}/history",
    "GET /lockstep/v1/clusters/{cluster}/links/{link}/topics",
    "GET /lockstep/v1/clusters/{cluster}/links/{link}/unmirrored-topics",
    "GET /lockstep/v1/lags",
    "GET /lockstep/v1/codes",
    "GET /lockstep/v1/events",
    "GET /lockstep/v1/fleet",
    "GET /lockstep/v1/nodes",
    "GET /lockstep/v1/nodes/{node}",
    "GET /lockstep/v1/secret-keys",
    "GET /lockstep/v1/session",
    "GET /metrics",
    "GET /openapi.json",
    "GET /readyz",
    "PATCH /lockstep/v1/clusters/{cluster}",
    "POST /kafka/v3/clusters/{cluster}/links",
    "POST /kafka/v3/clusters/{cluster}/links/{link}/mirrors",
    "POST /kafka/v3/clusters/{cluster}/links/{link}/mirrors:failover",
    "POST /kafka/v3/clusters/{cluster}/links/{link}/mirrors:dismiss-foreign-config",
    "POST /kafka/v3/clusters/{cluster}/links/{link}/mirrors:clear-overrides",
    "POST /kafka/v3/clusters/{cluster}/links/{link}/mirrors:pause",
    "POST /kafka/v3/clusters/{cluster}/links/{link}/mirrors:promote",
    "POST /kafka/v3/clusters/{cluster}/links/{link}/mirrors:resume",
    "POST /kafka/v3/clusters/{cluster}/links/{link}/mirrors:reverse-and-pause-mirror",
    "POST /kafka/v3/clusters/{cluster}/links/{link}/mirrors:reverse-and-start-mirror",
    "POST /kafka/v3/clusters/{cluster}/links/{link}/mirrors:truncate-and-restore",
    "GET /lockstep/v1/clusters/{cluster}/links/{link}/mirrors/{topic}/divergent-records",
    "GET /lockstep/v1/clusters/{cluster}/links/{link}/consumer-offsets",
    "POST /lockstep/v1/clusters/{cluster}/links/{link}/consumer-offsets:reset",
    "POST /lockstep/v1/clusters/{cluster}/links/{link}/consumer-offsets:sync-late",
    "GET /lockstep/v1/clusters/{cluster}/links/{link}/operation",
    "POST /lockstep/v1/clusters/{cluster}/links/{link}/operation:failover",
    "POST /lockstep/v1/clusters/{cluster}/links/{link}/operation:promote",
    "POST /lockstep/v1/clusters/{cluster}/links/{link}/operation:failback",
    "POST /lockstep/v1/clusters/{cluster}/links/{link}/operation:revert",
    "GET /lockstep/v1/clusters/{cluster}/links/{link}/rescue",
    "POST /lockstep/v1/clusters/{cluster}/links/{link}/rescue",
    "POST /lockstep/v1/clusters/{cluster}/links/{link}/copies:replace",
    "POST /lockstep/v1/clusters/{cluster}/links/{link}/mirrors/{topic}/partitions:repair",
    "GET /lockstep/v1/clusters/{cluster}/recovery-records",
    "POST /lockstep/v1/clusters/{cluster}/recovery-records:recover",
    "POST /lockstep/v1/clusters/{cluster}/records:replay",
    "POST /lockstep/v1/clusters/{cluster}/records:digest",
    "GET /lockstep/v1/clusters/{cluster}/links/{link}/preparation",
    "POST /lockstep/v1/clusters/{cluster}/links/{link}/preparation",
    "POST /lockstep/v1/clusters/{cluster}/links/{link}/mirrors:create",
    "POST /lockstep/v1/authorities",
    "POST /lockstep/v1/clusters",
    "POST /lockstep/v1/join-tokens",
    "GET /lockstep/v1/relays",
    "POST /lockstep/v1/relays",
    "DELETE /lockstep/v1/relays/{relay}",
    "POST /lockstep/v1/secret-keys",
    "POST /lockstep/v1/nodes/{node}",
    "DELETE /lockstep/v1/nodes/{node}",
    "PUT /kafka/v3/clusters/{cluster}/links/{link}/configs/{name}",
    "PUT /kafka/v3/clusters/{cluster}/links/{link}/configs:alter",
];

/// The POST operations that take no request body.
const WITHOUT_BODY: [&str; 5] =
    ["failOverLink", "changeNode", "rotateAuthority", "rotateSecretKey", "tryCluster"];

const METHODS: [&str; 5] = ["get", "put", "post", "delete", "patch"];

/// Returns the method, path and description of each operation.
fn operations(description: &Value) -> Vec<(String, &str, &Value)> {
    let paths = description["paths"].as_object().expect("paths").iter();
    let all = paths
        .flat_map(|(path, item)| METHODS.map(|method| (method.to_uppercase(), path.as_str(), &item[method])));
    all.filter(|(_, _, operation)| !operation.is_null()).collect()
}

/// Collects every value with the name `key` at any depth of `value`.
fn collect_values<'a>(value: &'a Value, key: &str, found: &mut Vec<&'a Value>) {
    match value {
        Value::Object(fields) => {
            found.extend(fields.get(key));
            fields.values().for_each(|field| collect_values(field, key, found));
        }
        Value::Array(elements) => elements.iter().for_each(|element| collect_values(element, key, found)),
        _ => {}
    }
}

async fn description() -> Value {
    let reply = TestNode::start().await.get("/openapi.json").await;
    assert_eq!(
        (reply.status, &reply.headers["content-type"]),
        (200, &"application/json".parse().expect("value"))
    );
    reply.body
}

#[tokio::test(start_paused = true)]
async fn the_description_matches_the_routes() {
    let description = description().await;
    let described: Vec<String> =
        operations(&description).iter().map(|(method, path, _)| format!("{method} {path}")).collect();
    let described: BTreeSet<&str> = described.iter().map(String::as_str).collect();
    assert_eq!(described, BTreeSet::from(ROUTES));

    let node = TestNode::start().await;
    for route in ROUTES {
        let (method, path) = route.split_once(' ').expect("method and path");
        let path = path.replace(['{', '}'], "");
        let reply = node.send(Request::builder().method(method).uri(&path).body(Body::empty())).await;
        let message = reply.body["message"].as_str().unwrap_or_default();
        assert!(!message.starts_with("unknown path") && reply.status != 405, "{route}: {message}");
        // A method that is not described must not be routed.
        for other in METHODS.map(str::to_uppercase) {
            let template = route.split_once(' ').expect("path").1;
            if !described.contains(format!("{other} {template}").as_str()) {
                let reply =
                    node.send(Request::builder().method(other.as_str()).uri(&path).body(Body::empty())).await;
                assert_eq!(reply.status, 405, "{other} {path}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_description_is_valid() {
    let description = description().await;
    oas3::from_json(description.to_string()).expect("OpenAPI 3.1");
    let mut references = Vec::new();
    collect_values(&description, "$ref", &mut references);
    assert!(!references.is_empty());
    for reference in references {
        let pointer = reference.as_str().and_then(|r| r.strip_prefix('#')).expect("a local reference");
        assert!(description.pointer(pointer).is_some(), "{reference} does not resolve");
    }
    let mut ids = BTreeSet::new();
    for (method, path, operation) in operations(&description) {
        let id = operation["operationId"].as_str().expect("an id");
        assert!(ids.insert(id), "{id} twice");
        assert!(operation["summary"].is_string(), "{id} has no summary");
        let parameters = operation["parameters"].as_array().map(Vec::as_slice).unwrap_or_default();
        let in_path = parameters.iter().filter(|p| p["in"] == "path");
        let named: BTreeSet<&str> = in_path.filter_map(|p| p["name"].as_str()).collect();
        let wanted: BTreeSet<&str> = path.split(['{', '}']).skip(1).step_by(2).collect();
        assert_eq!(named, wanted, "{id}");
        assert_eq!(
            operation["requestBody"].is_object(),
            ["PUT", "POST", "PATCH"].contains(&method.as_str()) && !WITHOUT_BODY.contains(&id),
            "{id}"
        );
        let responses = operation["responses"].as_object().expect("responses");
        assert!(responses.keys().any(|status| status.starts_with('2')), "{id}");
        let error = &responses["default"]["content"]["application/json"]["schema"]["$ref"];
        assert_eq!(error, "#/components/schemas/ErrorBody", "{id}");
    }
}

#[tokio::test(start_paused = true)]
async fn parameters_and_bodies_are_those_of_the_handlers() {
    let description = description().await;
    let create = &description["paths"]["/kafka/v3/clusters/{cluster}/links"]["post"];
    let in_query = create["parameters"].as_array().expect("parameters").iter().filter(|p| p["in"] == "query");
    let names: Vec<&Value> = in_query.map(|p| &p["name"]).collect();
    assert_eq!(names, ["link_name", "validate_only", "validate_link", "half"]);
    let body = &create["requestBody"]["content"]["application/json"]["schema"]["$ref"];
    assert_eq!(body, "#/components/schemas/CreateLink");
    let lag = &description["components"]["schemas"]["LagRow"]["properties"]["lag"]["type"];
    assert_eq!(lag, &serde_json::json!(["integer", "null"]), "a lag may be unknown");
}

#[tokio::test(start_paused = true)]
async fn the_node_serves_the_table_of_codes() {
    let reply = TestNode::start().await.get("/lockstep/v1/codes").await;
    let codes = reply.body["codes"].as_array().expect("a list");
    let ready = codes.iter().find(|entry| entry["family"] == "readiness" && entry["code"] == "READY");
    assert_eq!(
        ready.expect("an entry")["meaning"],
        "A failover can run now, and no sync reports a risk for the clients."
    );
    assert!(codes.iter().any(|entry| entry["code"] == "data_dir"));
}
