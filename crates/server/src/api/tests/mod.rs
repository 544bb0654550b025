//! In-process tests of the API. They use the real router, a real single-node Raft group and embedded Kafka clusters.
//! Connections are in memory, and time is virtual.
//!
//! Only [`TestNode::mirroring`] starts a data plane. Other tests take its steps themselves, such as a mirror's set-up.

mod access_rule;
mod aspects;
mod auth;
mod authorities;
mod backups;
mod causes;
mod clusters;
mod config_defaults;
mod configs;
mod confluent;
mod cuts;
mod departures;
mod distance;
mod early_deletions;
mod errors;
mod events;
mod failback;
mod fitness;
mod following;
mod gap_samples;
mod group_offsets;
mod history;
mod homes;
mod lacks;
mod latest;
mod layouts;
mod link_clients;
mod link_deletion;
mod mirror_actions;
mod mistakes;
mod moved_addresses;
mod never_copied;
mod offset_expiry;
mod openapi;
mod other_brokers;
mod preparation;
mod recovery;
mod refused_deletions;
mod relays;
mod repair;
mod replay;
mod resources;
mod round_trips;
mod schemas;
mod secrets;
mod selection;
mod skipped_history;
mod source_return;
mod standbys;
mod stop_waits;
mod topic_configs;
mod topic_deletion;
mod unfinished;
mod upgrade;
mod waves;
mod writable;

use std::sync::Arc;
use std::time::Duration;

use actors::supervisor::engine::Engine;
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{HeaderMap, Request};
use catalog::command::NodeDescription;
use catalog::{Action, Catalog, ProducerIdentity};
use consensus::{Consensus, Options};
use data_path::clusters::link_clients::LinkClients;
use data_path::support::clock::{Clocks, Uptime};
use operations::api::Api;
use operations::caller::Caller;
use operations::status::StatusCollector;
use runtime::clock::WallClock;
use runtime::entropy::Entropy;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::{Instant, sleep};
use tower::ServiceExt;

use self::clusters::{Clusters, TestCluster};
use super::auth::AccessControl;
use super::router;
use crate::metrics::Exporter;

/// The virtual time after which a test gives up waiting for the data plane.
const WAIT_MAX: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

struct TestNode {
    api: Api,
    clusters: Clusters,
    router: Router,
    _directory: TempDir,
}

#[derive(Debug)]
struct Reply {
    status: u16,
    headers: HeaderMap,
    body: Value,
}

impl Reply {
    /// Returns the status, error code and message of an error response.
    fn error(&self) -> (u16, u64, &str) {
        let keys: Vec<&String> = self.body.as_object().expect("an object").keys().collect();
        assert_eq!(keys, ["error_code", "message"], "an error body has exactly these fields");
        let code = self.body["error_code"].as_u64().expect("a number");
        (self.status, code, self.body["message"].as_str().expect("a string"))
    }
}

impl TestNode {
    async fn start() -> Self {
        Self::start_at_level(catalog::fleet::LEVEL).await
    }

    /// Starts a node that records `level` as its command level.
    async fn start_at_level(level: u32) -> Self {
        let now_ms = broker::system_clock();
        let clusters = Clusters::new(&now_ms);
        Self::start_beside(clusters, WallClock::new(move || now_ms()), level).await
    }

    /// Starts the only node of a new fleet.
    async fn start_beside(clusters: Clusters, clock: WallClock, level: u32) -> Self {
        Self::start_in(tempfile::tempdir().expect("directory"), clusters, clock, level).await
    }

    /// The directory is empty, or holds the state of a fleet's only node.
    async fn start_in(
        directory: tempfile::TempDir,
        clusters: Clusters,
        clock: WallClock,
        level: u32,
    ) -> Self {
        let options = Options { clock: clock.clone(), ..Options::new(directory.path(), "node-1") };
        let consensus = Consensus::bootstrap(options).await.expect("consensus");
        let description = NodeDescription {
            name: "node-1".into(),
            address: Some("a:1".into()),
            level,
            version: "1".into(),
        };
        let start = Action::RecordStart { node: consensus.node_id(), description };
        consensus.submit(start).await.expect("started");
        let fleet = StatusCollector::new(consensus.node_id(), Arc::new(peers::NoPeers));
        let api = Api {
            clients: LinkClients::of_node(Arc::new(clusters.clone()), Arc::new(consensus.clone())),
            consensus,
            planner: Arc::default(),
            fleet,
            clock,
            entropy: Entropy::system(),
            caller: Caller::unrestricted(),
            secrets: Default::default(),
            audit: Default::default(),
        };
        Self {
            router: router(api.clone(), AccessControl::open(), Exporter::gauges_only()),
            api,
            clusters,
            _directory: directory,
        }
    }

    /// Starts a node with the clusters `east` and `west`, and the link `east-west`.
    async fn with_link() -> Self {
        let node = Self::start().await;
        for name in ["east", "west"] {
            assert_eq!(node.create_cluster(name).await.status, 201);
        }
        assert_eq!(node.create_link("east-west").await.status, 201);
        node
    }

    /// Starts a node with the link `east-west` and its mirror topic `orders`, which is not set up.
    async fn with_mirror() -> Self {
        let node = Self::with_link().await;
        node.create_mirror("orders").await;
        node
    }

    /// Starts a node whose data plane has caught up with the mirror topic `orders`.
    async fn mirroring() -> Self {
        let node = Self::with_mirror().await;
        node.start_data_plane().await;
        node.wait_for(&format!("{MIRRORS}/orders"), |mirror| {
            mirror["protection"]["level"] == "PROTECTED" && mirror["protection"]["loss"]["offsets"] == 0
        })
        .await;
        node
    }

    async fn set_config(&self, name: &str, value: &str) {
        let reply = self.put(&format!("{LINKS}/east-west/configs/{name}"), json!({"value": value})).await;
        assert!(reply.status < 300, "{reply:?}");
    }

    /// Lets the doctor find the link ready. The embedded brokers do not report the permission that closes a mirror.
    async fn leave_mirrors_open(&self) {
        self.set_config(catalog::Link::READ_ONLY_KEY, "false").await;
    }

    async fn start_data_plane(&self) {
        let engine = self.start_engine().await;
        tokio::spawn(async move { engine.member().clone().run().await });
    }

    /// Starts the actors. The caller must run the engine's member.
    async fn start_engine(&self) -> Engine {
        let began = Instant::now();
        let clocks = Clocks { wall: self.api.clock.clone(), uptime: Uptime::new(move || began.elapsed()) };
        let dial = Arc::new(self.clusters.uncounted());
        let peers = Arc::new(peers::NoPeers);
        let engine = Engine::start(self.api.consensus.clone(), clocks, dial, peers, Default::default()).await;
        let engine = engine.expect("the actors start");
        assert!(self.api.fleet.registry.set(engine.status_registry().clone()).is_ok());
        engine
    }

    /// Repeats a GET request until its response's body fulfils the condition, and returns that body.
    async fn wait_for(&self, path: &str, condition: impl Fn(&Value) -> bool) -> Value {
        let deadline = Instant::now() + WAIT_MAX;
        loop {
            let body = self.get(path).await.body;
            if condition(&body) {
                return body;
            }
            assert!(Instant::now() < deadline, "{path} still returns {body:#}");
            sleep(POLL_INTERVAL).await;
        }
    }

    fn east(&self) -> &TestCluster {
        self.clusters.east()
    }

    fn west(&self) -> &TestCluster {
        self.clusters.west()
    }

    /// Creates a topic at the source, unless it exists, and its mirror on the link `east-west`.
    async fn create_mirror(&self, topic: &str) {
        self.east().add_topic(topic);
        let created = self.post(MIRRORS, json!({"source_topic_name": topic})).await;
        assert_eq!(created.status, 201, "{created:?}");
    }

    /// Creates the mirror's topic with the source's records and marks the mirror as set up, as the data plane does.
    async fn mark_mirror_ready(&self, topic: &str) {
        self.west().add_topic(topic);
        self.mark_existing_topic_ready(topic).await;
    }

    async fn mark_existing_topic_ready(&self, topic: &str) {
        let ready = Action::MirrorReady {
            mirror: self.link().key(&topic.into()),
            destination_topic_id: self.west().topic_id(topic).expect("a topic"),
            producer: PRODUCER,
        };
        self.api.consensus.submit(ready).await.expect("ready");
    }

    /// Makes the link `east-west` sync the offsets of all groups.
    async fn sync_groups(&self) {
        let body = json!({"selection": {"groups": ["*"]}});
        let reply = self.put(&format!("{LINKS}/east-west/configs:alter"), body).await;
        assert_eq!(reply.status, 200, "{reply:?}");
    }

    async fn create_cluster(&self, name: &str) -> Reply {
        let configs = json!([{"name": "bootstrap.servers", "value": format!("{name}:9092")}]);
        self.post(CLUSTERS, json!({"name": name, "configs": configs})).await
    }

    async fn create_link(&self, name: &str) -> Reply {
        let configs = json!([{"name": "source.cluster", "value": "east"}]);
        self.post(&format!("{LINKS}?link_name={name}"), json!({"configs": configs})).await
    }

    async fn get(&self, path: &str) -> Reply {
        self.send(Request::get(path).body(Body::empty())).await
    }

    async fn delete(&self, path: &str) -> Reply {
        self.send(Request::delete(path).body(Body::empty())).await
    }

    async fn post(&self, path: &str, body: Value) -> Reply {
        self.post_text(path, "application/json", body.to_string()).await
    }

    async fn put(&self, path: &str, body: Value) -> Reply {
        let request = Request::put(path).header("content-type", "application/json");
        self.send(request.body(Body::from(body.to_string()))).await
    }

    async fn patch(&self, path: &str, body: Value) -> Reply {
        let request = Request::patch(path).header("content-type", "application/json");
        self.send(request.body(Body::from(body.to_string()))).await
    }

    async fn post_text(&self, path: &str, content_type: &str, body: String) -> Reply {
        self.send(Request::post(path).header("content-type", content_type).body(Body::from(body))).await
    }

    async fn send(&self, request: Result<Request<Body>, axum::http::Error>) -> Reply {
        let response = self.router.clone().oneshot(request.expect("request")).await.expect("response");
        let (parts, body) = response.into_parts();
        let bytes = to_bytes(body, usize::MAX).await.expect("body");
        let text = String::from_utf8(bytes.to_vec()).expect("text");
        let body = serde_json::from_str(&text).unwrap_or(Value::String(text));
        Reply { status: parts.status.as_u16(), headers: parts.headers, body }
    }

    fn catalog(&self) -> Catalog {
        self.api.catalog().catalog.clone()
    }
}

/// The producer of each mirror that [`TestNode::mark_mirror_ready`] has set up. No broker hands out this id.
const PRODUCER: ProducerIdentity = ProducerIdentity { producer_id: 1 << 40, producer_epoch: 0 };
const CLUSTERS: &str = "/lockstep/v1/clusters";
const LINKS: &str = "/kafka/v3/clusters/west/links";
const MIRRORS: &str = "/kafka/v3/clusters/west/links/east-west/mirrors";
