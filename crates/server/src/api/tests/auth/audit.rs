//! Tests that every changing route leaves an event and a log line with the name of the key, and that refusals
//! do too.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use catalog::command::NodeDescription;
use catalog::deleted_topics::DeletionStep;
use catalog::risks::{RiskChange, RiskKind};
use catalog::{Action, FleetId, Link, NodeId};
use parking_lot::Mutex;
use peers::pki::authority::{create, fingerprint};
use peers::tls::Tls;
use runtime::clock::system_now_ms;
use serde_json::{Value, json};
use tracing::Dispatch;
use tracing::dispatcher::DefaultGuard;
use tracing::subscriber::NoSubscriber;

use super::super::{CLUSTERS, LINKS, MIRRORS, TestNode};
use super::{KeyedNode, entries, from_host, request, with_wrong_key};
use crate::peering::trust;

const PASSWORD: &str = "dummy-password";

#[derive(Clone, Default)]
struct Buffer(Arc<Mutex<Vec<u8>>>);

impl io::Write for Buffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The log of the current thread, which runs all tasks of a test.
pub(super) struct Log {
    buffer: Buffer,
    _guard: DefaultGuard,
    /// With a single dispatcher, `tracing` lets the first thread that reaches a log statement decide for all
    /// threads whether the statement is enabled.
    _second: Dispatch,
}

impl Log {
    pub(super) fn capture() -> Self {
        let buffer = Buffer::default();
        let writer = buffer.clone();
        let second = Dispatch::new(NoSubscriber::default());
        let subscriber = tracing_subscriber::fmt().json().with_writer(move || writer.clone()).finish();
        Self { buffer, _guard: tracing::subscriber::set_default(subscriber), _second: second }
    }

    fn text(&self) -> String {
        String::from_utf8(self.buffer.0.lock().clone()).unwrap()
    }

    /// Returns the fields of each audit line, oldest first.
    pub(super) fn audit_lines(&self) -> Vec<Value> {
        let text = self.text();
        let lines = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        lines.filter(|line| line["target"] == "lockstep::audit").map(|line| line["fields"].clone()).collect()
    }
}

/// A node with keys, its log, and the requests whose events were checked.
struct AuditedNode {
    keyed: KeyedNode,
    log: Log,
    checked: Vec<String>,
}

impl AuditedNode {
    fn new(node: TestNode) -> Self {
        Self { keyed: KeyedNode::new(node), log: Log::capture(), checked: Vec::new() }
    }

    /// Returns the events with a number above `after`, oldest first.
    async fn events(&self, after: u64) -> Vec<Value> {
        let reply = self.keyed.call("viewer", "GET /lockstep/v1/events?page_size=1000", Value::Null).await;
        let rows = reply.body["data"].as_array().unwrap().iter().rev();
        rows.filter(|row| row["number"].as_u64() > Some(after)).cloned().collect()
    }

    /// Sends a request with the key `admin`, and checks that its events and log lines have these kinds and that
    /// key. Returns the response's body and the last event.
    async fn change(&mut self, route: &str, body: Value, kinds: &[&str]) -> (Value, Value) {
        let events_before = self.keyed.node.catalog().events.count;
        let lines_before = self.log.audit_lines().len();
        let reply = self.keyed.call("admin", route, body).await;
        assert!(reply.status < 300, "{route}: {reply:?}");
        let mut events = self.events(events_before).await;
        // A cancellation also ends its operation.
        events.retain(|event| event["kind"] != "LINK_OPERATION_ENDED");
        let lines = self.log.audit_lines().split_off(lines_before);
        let expected: Vec<Value> = kinds.iter().map(|kind| json!([kind, "admin"])).collect();
        for found in [&events, &lines] {
            let found: Vec<Value> = found.iter().map(|row| json!([row["kind"], row["key"]])).collect();
            assert_eq!(found, expected, "{route}: {reply:?}");
        }
        assert!(lines.iter().all(|line| line["outcome"] == "applied"), "{route}: {lines:?}");
        self.checked.push(route.to_owned());
        (reply.body, events.last().cloned().unwrap_or_default())
    }

    async fn change_clusters(&mut self) {
        let configs = entries(&[
            ("bootstrap.servers", "north:9092"),
            ("security.protocol", "SASL_SSL"),
            ("sasl.mechanism", "PLAIN"),
            ("sasl.username", "dummy-user"),
            ("sasl.password", PASSWORD),
        ]);
        // The embedded brokers have no logins, so these two requests skip the probe.
        let north = json!({"name": "north", "cluster_id": "id-north", "configs": configs});
        self.change(&format!("POST {CLUSTERS}?validate_cluster=false"), north, &["CLUSTER_CREATED"]).await;
        let next = json!({"configs": entries(&[("sasl.password", "dummy-password-2")])});
        let (_, event) = self
            .change(&format!("PATCH {CLUSTERS}/north?validate_cluster=false"), next, &["CLUSTER_UPDATED"])
            .await;
        assert_eq!(
            (&event["cluster"], &event["changed_configs"]),
            (&json!("north"), &json!(["sasl.password"]))
        );
        self.change("POST /lockstep/v1/secret-keys", Value::Null, &["SECRET_KEY_ROTATED"]).await;
        self.change(&format!("POST {CLUSTERS}/north/doctor:trial"), Value::Null, &["TRIAL_REQUESTED"]).await;
        self.change("POST /lockstep/v1/relays", json!({"name": "dc"}), &["RELAY_CREATED"]).await;
        self.change("DELETE /lockstep/v1/relays/dc", Value::Null, &["RELAY_DELETED"]).await;
        self.change(&format!("DELETE {CLUSTERS}/north"), Value::Null, &["CLUSTER_DELETED"]).await;
    }

    async fn change_links(&mut self) {
        let from = |source: &str| json!({"configs": entries(&[("source.cluster", source)])});
        self.change("POST /kafka/v3/clusters/east/links?link_name=back", from("west"), &["LINK_CREATED"])
            .await;
        self.change(&format!("POST {LINKS}?link_name=spare"), from("east"), &["LINK_CREATED"]).await;
        let configs = format!("{LINKS}/spare/configs");
        let key = "consumer.offset.sync.ms";
        let changed = ["LINK_CONFIGS_CHANGED"];
        let (_, event) =
            self.change(&format!("PUT {configs}/{key}"), json!({"value": "7000"}), &changed).await;
        assert_eq!((&event["link"], &event["changed_configs"]), (&json!("spare"), &json!([key])));
        self.change(&format!("DELETE {configs}/{key}"), Value::Null, &changed).await;
        self.operate_on_spare_link().await;
        let both = json!({"data": entries(&[(key, "8000"), ("cluster.link.paused", "true")])});
        self.change(&format!("PUT {configs}:alter"), both, &["LINK_CONFIGS_CHANGED", "LINK_PAUSED"]).await;
        self.change(&format!("DELETE {LINKS}/spare"), Value::Null, &["LINK_DELETED"]).await;
        let reset = format!("POST {CLUSTERS}/west/links/east-west/consumer-offsets:reset");
        let (_, event) =
            self.change(&reset, json!({"consumer_group_id": "a\nb"}), &["GROUP_OFFSETS_RESET"]).await;
        assert_eq!(event["cause_message"], "request to reset consumer group 'a\\nb'");
        let late = format!("POST {CLUSTERS}/west/links/east-west/consumer-offsets:sync-late");
        let (_, event) =
            self.change(&late, json!({"consumer_group_id": "a"}), &["GROUP_OFFSETS_RESET"]).await;
        assert_eq!(event["cause_message"], "request to move consumer group 'a' forward on promoted topics");
    }

    async fn operate_on_spare_link(&mut self) {
        let route = |verb| format!("POST {CLUSTERS}/west/links/spare/operation:{verb}");
        let requested = ["LINK_OPERATION_REQUESTED"];
        let prepare = format!("POST {CLUSTERS}/west/links/spare/preparation");
        self.change(&prepare, json!({"action": "BEGIN"}), &requested).await;
        self.change(&route("promote"), json!({}), &requested).await;
        self.change(&route("promote"), json!({"cancel": true}), &requested).await;
        let (_, event) = self.change(&route("failover"), Value::Null, &requested).await;
        assert_eq!(event["cause_message"], "failover");
        let link = self.keyed.node.catalog().link_on("west", "spare").unwrap().id.clone();
        for (number, next) in [(2, "revert"), (3, "failback")] {
            let step = catalog::link_operation::OperationStep::End { unmirrored: None };
            let end = Action::AdvanceOperation { link: link.clone(), number, step };
            self.keyed.node.api.consensus.submit(end).await.unwrap();
            self.change(&route(next), json!({}), &requested).await;
        }
    }

    /// Needs the running mirrors `orders`, `started` and `paused`, and the reverse link.
    async fn change_mirrors(&mut self) {
        let create = format!("POST {CLUSTERS}/west/links/east-west/mirrors:create");
        self.change(&create, json!({"mirrors": [{"source_topic_name": "set"}]}), &["MIRROR_CREATED"]).await;
        self.change(&format!("DELETE {MIRRORS}/set"), Value::Null, &["MIRROR_DELETED"]).await;
        self.change(&format!("POST {MIRRORS}"), json!({"source_topic_name": "brief"}), &["MIRROR_CREATED"])
            .await;
        self.keyed.node.mark_mirror_ready("brief").await;
        let delete = format!("DELETE {MIRRORS}/brief?delete_topic=true");
        self.change(&delete, Value::Null, &["TOPIC_DELETION_ASKED", "MIRROR_DELETED"]).await;
        for (topic, cluster) in
            [("root", "/kafka/v3/clusters/west"), ("other", "/confluent/west/kafka/v3/clusters/id-west")]
        {
            let create = format!("POST {cluster}/links/east-west/mirrors");
            self.change(&create, json!({"source_topic_name": topic}), &["MIRROR_CREATED"]).await;
            self.keyed.node.mark_mirror_ready(topic).await;
            let delete = format!("DELETE {cluster}/topics/{topic}");
            self.change(&delete, Value::Null, &["TOPIC_DELETION_ASKED", "MIRROR_DELETED"]).await;
        }
        let catalog = self.keyed.node.catalog();
        let link = catalog.links.values().find(|link| &*link.name == "east-west").unwrap();
        let risk =
            RiskChange::of_mirror(&link.mirrors["orders"], RiskKind::ForeignConfig, Some(Default::default()));
        let record = Action::RecordRisks { link: link.id.clone(), changes: vec![risk] };
        self.keyed.node.api.consensus.submit(record).await.unwrap();
        let dismiss = format!("POST {MIRRORS}:dismiss-foreign-config");
        self.change(&dismiss, json!({"mirror_topic_names": ["orders"]}), &["FOREIGN_CONFIG_DISMISSED"]).await;
        let archive = catalog::command::NewMirror {
            mirror: link.key(&"archive".into()),
            source_topic: "archive".into(),
            source_topic_id: catalog::TopicId::NONE,
            partitions: 1,
            replication_factor: None,
            configs: [(catalog::MirrorTopic::OVERRIDES_KEY.into(), "retention.ms".into())].into(),
        };
        self.keyed.node.api.consensus.submit(Action::CreateMirror(archive)).await.unwrap();
        let clear = format!("POST {MIRRORS}:clear-overrides");
        self.change(&clear, json!({"mirror_topic_names": ["archive"]}), &["OVERRIDES_CLEARED"]).await;
        self.change(&format!("DELETE {MIRRORS}/archive"), Value::Null, &["MIRROR_DELETED"]).await;
        for (action, topic) in [
            ("pause", "orders"),
            ("resume", "orders"),
            ("promote", "orders"),
            ("failover", "orders"),
            ("promote", "started"),
            // This request leaves the status as it is, and adds a reversal to the promotion.
            ("reverse-and-start-mirror", "started"),
            ("reverse-and-pause-mirror", "paused"),
        ] {
            let body = json!({"mirror_topic_names": [topic]});
            self.change(&format!("POST {MIRRORS}:{action}"), body, &["MIRROR_CHANGED"]).await;
        }
        self.keyed.node.complete_stop("orders").await;
        let body = json!({"mirror_topic_names": ["orders"], "source_log_ends": {"orders": [7, 7]}});
        // No task places the write block, so the request lifts it again and waits for the quiet time.
        let events = ["LINK_OPERATION_REQUESTED", "LINK_OPERATION_REQUESTED", "MIRROR_CREATED"];
        self.change(&format!("POST {MIRRORS}:truncate-and-restore"), body, &events).await;
    }

    async fn replace_a_copy(&mut self) {
        self.change(&format!("POST {MIRRORS}"), json!({"source_topic_name": "again"}), &["MIRROR_CREATED"])
            .await;
        self.keyed.node.mark_mirror_ready("again").await;
        let link = self.keyed.node.catalog().link_on("west", "east-west").unwrap().clone();
        let mut configs = link.configs.clone();
        configs.insert(Link::AUTO_CREATE_KEY.into(), "true".into());
        configs.insert(Link::AUTO_CREATE_FILTERS_KEY.into(), settings::filters::EVERY_TOPIC.into());
        let retire = DeletionStep::Retire { is_routine: true, has_successor: true };
        for action in [
            Action::AlterLinkConfigs { link: link.id.clone(), expected: link.own_configs(), configs },
            link.deletion_command(&link.mirrors["again"], retire),
        ] {
            self.keyed.node.api.consensus.submit(action).await.unwrap();
        }
        let replace = format!("POST {CLUSTERS}/west/links/east-west/copies:replace");
        self.change(&replace, json!({}), &["TOPIC_DELETION_ASKED"]).await;
    }

    /// Returns the secret of the join token that it creates.
    async fn change_fleet(&mut self) -> String {
        let api = self.keyed.node.api.clone();
        let fleet = FleetId("aB_-xyzXYZ0123456789ab".into());
        let authority = create(&fleet, system_now_ms()).unwrap();
        let old = fingerprint(&authority.certificate);
        api.consensus.submit(Action::CreateFleet { fleet, authority }).await.unwrap();
        self.change("POST /lockstep/v1/authorities", Value::Null, &["AUTHORITY_ADDED"]).await;
        let directory = tempfile::tempdir().unwrap();
        let fleet = self.keyed.node.catalog().fleet;
        let renewed = trust::refresh_certificate(directory.path(), &fleet, api.consensus.node_id(), true);
        assert!(api.fleet.tls.set(Tls::new(renewed.unwrap().unwrap()).unwrap()).is_ok());
        let remove = format!("DELETE /lockstep/v1/authorities/{old}");
        let (_, event) = self.change(&remove, Value::Null, &["AUTHORITY_REMOVED"]).await;
        assert_eq!(event["cause_message"], format!("authority {old}"));

        let level = catalog::fleet::LEVEL;
        let description =
            NodeDescription { name: "node-2".into(), address: None, level, version: "1".into() };
        api.consensus.submit(Action::AdmitNode { node: NodeId(2), description, token: None }).await.unwrap();
        self.change("POST /lockstep/v1/nodes/node-2:drain", Value::Null, &["NODE_DRAINS"]).await;
        self.change("DELETE /lockstep/v1/nodes/node-2", Value::Null, &["NODE_REMOVED"]).await;
        let (body, _) =
            self.change("POST /lockstep/v1/join-tokens", json!({}), &["JOIN_TOKEN_CREATED"]).await;
        body["token"].as_str().unwrap().split_once('.').unwrap().1.to_owned()
    }
}

/// Returns true if a request such as `PUT /a/b?c` belongs to a route such as `PUT /a/{name}`.
fn belongs_to(sent: &str, route: &str) -> bool {
    let sent = sent.split('?').next().unwrap().split('/');
    let route = route.split('/');
    sent.clone().count() == route.clone().count()
        && sent.zip(route).all(|(sent, route)| sent == route || route.starts_with('{'))
}

#[tokio::test(start_paused = true)]
async fn every_changing_route_leaves_an_event_and_a_log_line_with_the_key() {
    let node = TestNode::with_mirror().await;
    for topic in ["orders", "started", "paused"] {
        node.add_running(topic).await;
    }
    for topic in ["set", "brief", "root", "other", "again"] {
        node.east().add_topic(topic);
    }
    node.sync_groups().await;
    let mut audited = AuditedNode::new(node);
    audited.change_clusters().await;
    audited.change_links().await;
    audited.change_mirrors().await;
    audited.replace_a_copy().await;
    // A recovery needs the record of another fleet, so its test on Kafka checks the event.
    audited.checked.push(format!("POST {CLUSTERS}/west/recovery-records:recover"));
    // A rescue needs a running engine, so `mistakes::rescue` checks its event.
    audited.checked.push(format!("POST {CLUSTERS}/west/links/east-west/rescue"));
    // `repair` checks the event of a repair.
    audited.checked.push(format!("POST {CLUSTERS}/west/links/east-west/mirrors/orders/partitions:repair"));
    // `replay` checks the event of a replay, and a digest changes nothing.
    audited.checked.extend(["replay", "digest"].map(|verb| format!("POST {CLUSTERS}/west/records:{verb}")));
    let token_secret = audited.change_fleet().await;

    let description = serde_json::to_value(crate::api::openapi::describe()).unwrap();
    for (path, item) in description["paths"].as_object().unwrap() {
        for method in
            ["post", "put", "patch", "delete"].into_iter().filter(|method| item[*method].is_object())
        {
            let route = format!("{} {path}", method.to_uppercase());
            assert!(audited.checked.iter().any(|sent| belongs_to(sent, &route)), "{route} was not checked");
        }
    }
    let shown = format!("{}{}", Value::from(audited.events(0).await), audited.log.text());
    for secret in [PASSWORD, "dummy-user", token_secret.as_str()] {
        assert!(!shown.contains(secret), "{secret}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_dry_run_leaves_no_trace_and_events_can_be_selected_by_key() {
    let mut audited = AuditedNode::new(TestNode::with_mirror().await);
    let body = json!({"mirror_topic_names": ["orders"]});
    audited.change(&format!("POST {MIRRORS}:pause?validate_only=true"), body.clone(), &[]).await;
    audited.change(&format!("POST {MIRRORS}:pause"), body, &["MIRROR_CHANGED"]).await;
    for (key, count) in [("admin", 1), ("operator", 0)] {
        let reply =
            audited.keyed.call("viewer", &format!("GET /lockstep/v1/events?key={key}"), Value::Null).await;
        assert_eq!(reply.body["data"].as_array().unwrap().len(), count, "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_refusal_is_recorded_and_a_flood_adds_few_commands_and_lines() {
    let audited = AuditedNode::new(TestNode::with_mirror().await);
    let keyed = &audited.keyed;
    let before = audited.keyed.node.catalog();
    assert_eq!(keyed.status("viewer", &format!("DELETE {MIRRORS}/orders?password={PASSWORD}")).await, 403);
    let mut applied = keyed.node.api.consensus.watch();
    let recorded = applied.wait_for(|applied| !applied.catalog.audit.refusals.is_empty());
    assert!(tokio::time::timeout(Duration::from_secs(10), recorded).await.is_ok_and(|found| found.is_ok()));
    let events = audited.events(before.events.count).await;
    let message = format!("DELETE {MIRRORS}/orders from an unknown address got status 403 (1 attempt)");
    let row = |row: &Value| json!([row["kind"], row["key"], row["cause_message"]]);
    assert_eq!(events.iter().map(row).collect::<Vec<_>>(), [json!(["REQUEST_REFUSED", "viewer", message])]);
    assert_eq!(audited.log.audit_lines()[0]["key"], "viewer");

    let index = keyed.node.api.catalog().index;
    assert_eq!(keyed.send(with_wrong_key(request("POST /lockstep/v1/clusters"))).await.status, 401);
    for number in 0..1_000 {
        let reply = keyed.send(from_host(request(&format!("DELETE {CLUSTERS}/c{number}")), 2)).await;
        assert_eq!(reply.status, 401);
    }
    // A slow machine may pass the end of an interval.
    assert!(keyed.node.api.catalog().index <= index + 2);
    assert!(audited.log.audit_lines().len() < 40, "{}", audited.log.text());
    assert_eq!(keyed.node.catalog().events.newest, before.events.newest);
    assert!(!audited.log.text().contains(PASSWORD) && !audited.log.text().contains("hunter2"));
}
