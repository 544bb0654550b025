//! In-process tests of the API. They use the real router, a real single-node Raft group and fake Kafka
//! clusters.

mod auth;
mod authorities;
mod config_defaults;
mod configs;
mod confluent;
mod cuts;
mod errors;
mod events;
mod failback;
mod group_offsets;
mod link_deletion;
mod mirror_actions;
mod openapi;
mod relays;
mod resources;
mod schemas;
mod secrets;
mod selection;
mod unfinished;
mod waves;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use actors::lifecycle::preflight::failback::divergent::{ExportedRecord, ExportedRecordPage};
use actors::lifecycle::preflight::failback::{FailbackOptions, FailbackPlan, FailbackRoute, Overlap};
use actors::lifecycle::preflight::{MirrorPlan, MirrorRequest, PreflightError, ProbedCluster};
use actors::lifecycle::start_offset::SourceLog;
use actors::sync::acls::prerequisites::AclSyncObstacle;
use actors::sync::group_offsets::report::{InSyncOffset, OffsetReport, OffsetState, OutOfSyncOffset};
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{HeaderMap, Request};
use catalog::command::{NewMirror, NodeDescription};
use catalog::failback::{Failback, FailbackMode};
use catalog::{Action, Catalog, Link, MirrorTopic, ProducerIdentity, TopicId};
use consensus::{Consensus, Options};
use kafka::api::fetch::TopicPartition;
use kafka::net::connection::Gate;
use operations::api::Api;
use operations::api::preflight::{AclCheckFuture, AclPreviewFuture, PlansFuture, Preflight, PreflightFuture};
use operations::caller::Caller;
use operations::status::StatusCollector;
use runtime::clock::WallClock;
use runtime::entropy::Entropy;
use serde_json::{Value, json};
use tempfile::TempDir;
use tower::ServiceExt;

use super::auth::AccessControl;
use super::router;
use crate::metrics::Exporter;

/// Fake clusters, identified by bootstrap address. Both `east:9092` and `east-2:9092` belong to Kafka cluster
/// `id-east`. The host `away` is unreachable.
#[derive(Default)]
struct FakeClusters {
    /// The fenced topics of deleted mirrors.
    fenced: Mutex<Vec<String>>,
}

/// A network that refuses every connection.
struct NoNetwork;

impl kafka::client::Dial for NoNetwork {
    fn dial(&self, _: Arc<str>) -> kafka::client::DialFuture {
        Box::pin(async { Err(std::io::ErrorKind::ConnectionRefused.into()) })
    }
}

impl Preflight for FakeClusters {
    fn dial(&self) -> Arc<dyn kafka::client::Dial> {
        Arc::new(NoNetwork)
    }

    fn probe<'a>(
        &'a self,
        name: &'a str,
        configs: &'a BTreeMap<String, String>,
    ) -> PreflightFuture<'a, ProbedCluster> {
        let host = configs["bootstrap.servers"].split(':').next().unwrap_or_default().to_owned();
        Box::pin(async move {
            if host == "away" {
                let cluster = format!("cluster '{name}'");
                let message = "connection refused".into();
                return Err(PreflightError::Unreachable { cluster, message });
            }
            let cluster = host.trim_end_matches("-2");
            Ok(ProbedCluster {
                cluster_id: format!("id-{cluster}"),
                brokers: 1,
                capabilities: Default::default(),
            })
        })
    }

    fn prepare_destination<'a>(
        &'a self,
        _: &'a dyn data_path::support::catalog_port::CatalogPort,
        link: &'a Link,
        _: i64,
    ) -> PreflightFuture<'a, ()> {
        let untried = PreflightError::Unreachable { cluster: "it".into(), message: "must be tried".into() };
        Box::pin(async { if &*link.name == "untried" { Err(untried) } else { Ok(()) } })
    }

    fn plan<'a>(
        &'a self,
        _: &'a Catalog,
        link: &'a Link,
        request: &'a MirrorRequest,
    ) -> PreflightFuture<'a, MirrorPlan> {
        let cluster = format!("the source of link '{}'", link.name);
        let log =
            |(start_offset, end_offset, first_offset)| SourceLog { start_offset, end_offset, first_offset };
        Box::pin(async move {
            match request.source_topic.as_str() {
                "missing" => {
                    Err(PreflightError::TopicNotFound { topic: request.source_topic.clone(), cluster })
                }
                "away" => Err(PreflightError::Unreachable { cluster, message: "connection refused".into() }),
                "full" => Err(PreflightError::TopicExists {
                    topic: request.mirror_topic.clone(),
                    cluster: "cluster 'west'".into(),
                    message: "it isn't empty".into(),
                }),
                _ => Ok(MirrorPlan {
                    source_topic: request.source_topic.clone(),
                    source_topic_id: TopicId([7; 16]),
                    mirror_topic: request.mirror_topic.clone(),
                    partitions: 2,
                    replication_factor: request.replication_factor,
                    topic_configs: BTreeMap::from([("compression.type".into(), "producer".into())]),
                    source_logs: [(0, 10, 0), (5, 25, 5)].map(log).into(),
                    markers_max: 1_000_000,
                    existing: (request.source_topic == "empty")
                        .then_some(actors::lifecycle::preflight::ExistingTopic::Empty { ends: Vec::new() }),
                    warnings: Vec::from_iter(
                        (request.source_topic == "tiered").then(|| "it is tiered".into()),
                    ),
                    ..MirrorPlan::default()
                }),
            }
        })
    }

    fn plan_all<'a>(
        &'a self,
        catalog: &'a Catalog,
        link: &'a Link,
        requests: &'a [MirrorRequest],
    ) -> PreflightFuture<'a, Vec<Result<MirrorPlan, PreflightError>>> {
        let plans =
            futures_util::future::join_all(requests.iter().map(|request| self.plan(catalog, link, request)));
        Box::pin(async { Ok(plans.await) })
    }

    fn failback<'a>(
        &'a self,
        _: &'a Catalog,
        mirrors: Vec<FailbackRoute<'a>>,
        FailbackOptions { mode, .. }: FailbackOptions,
    ) -> PlansFuture<'a> {
        Box::pin(async move { mirrors.into_iter().map(|route| Ok(failback_plan(route, mode))).collect() })
    }

    fn read_divergent_records<'a>(
        &'a self,
        _: &'a Catalog,
        _: FailbackRoute<'a>,
        _: u32,
        offset: i64,
    ) -> PreflightFuture<'a, ExportedRecordPage> {
        let record = |offset| ExportedRecord {
            offset,
            timestamp_ms: 1,
            key: None,
            value: Some(b"v".to_vec()),
            headers: vec![(b"h".to_vec(), None)],
            transaction: None,
        };
        Box::pin(async move {
            Ok(ExportedRecordPage {
                records: (offset..12).map(record).collect(),
                next_offset: 12,
                high_watermark: 12,
                partitions: 2,
            })
        })
    }

    fn delete_topic<'a>(
        &'a self,
        _: &'a Catalog,
        _: &'a Link,
        topic: &'a str,
        topic_id: TopicId,
    ) -> PreflightFuture<'a, ()> {
        assert_eq!(topic_id, DESTINATION_TOPIC_ID, "the topic id must be that of the mirror topic");
        Box::pin(async move { FakeClusters::delete(topic) })
    }

    fn restore_configs<'a>(
        &'a self,
        _: &'a Catalog,
        _: &'a Link,
        _: &'a MirrorTopic,
    ) -> PreflightFuture<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    fn fence<'a>(
        &'a self,
        _: &'a Catalog,
        _: &'a Link,
        mirror: &'a MirrorTopic,
        gate: Gate,
    ) -> PreflightFuture<'a, ()> {
        assert!(gate(), "the gate is open after the mirror is deleted");
        self.fenced.lock().expect("no panic").push(mirror.name.to_string());
        // Fencing fails for the same topics as deletion does.
        let topic = mirror.name.to_string();
        let cluster = "cluster 'west'".to_owned();
        let fenced = match topic.starts_with("kept") {
            true => Err(PreflightError::NotFenced { topic, cluster, message: "nobody answers".into() }),
            false => Ok(()),
        };
        Box::pin(async { fenced })
    }

    /// Group `app` is ahead in partition 0 and has no committed offset in partition 1 yet.
    fn compare_group_offsets<'a>(
        &'a self,
        _: &'a Catalog,
        link: &'a Link,
        _: &'a data_path::status::group_states::GroupStates,
        _: i64,
    ) -> PreflightFuture<'a, OffsetReport> {
        let row = |partition, found, state| OutOfSyncOffset {
            group: "app".into(),
            mirror: TopicPartition { topic: "orders".into(), partition },
            wanted: Some(5),
            found,
            state,
        };
        let errors = vec![format!("link {}", link.name)];
        let out_of_step = vec![row(0, Some(9), OffsetState::Ahead), row(1, None, OffsetState::Pending)];
        let mirror = TopicPartition { topic: "orders".into(), partition: 2 };
        let commits_below_start = [("app".to_owned(), [(mirror.clone(), 3)].into())].into();
        let in_sync = vec![InSyncOffset { group: "app".into(), mirror, offset: 7 }];
        let report = OffsetReport {
            groups: 3,
            out_of_sync: out_of_step,
            in_sync,
            commits_below_start,
            errors,
            ..OffsetReport::default()
        };
        Box::pin(async move { Ok(report) })
    }

    fn reset_group<'a>(
        &'a self,
        _: &'a Catalog,
        _: &'a Link,
        group: &'a str,
    ) -> PreflightFuture<'a, Vec<catalog::positions::PositionUpdate>> {
        let group = group.to_owned();
        let cluster = "cluster 'west'".to_owned();
        Box::pin(async move {
            if group == "live" { Err(PreflightError::GroupInUse { group, cluster }) } else { Ok(Vec::new()) }
        })
    }

    fn check_acl_sync<'a>(&'a self, _: &'a Catalog, link: &'a Link) -> AclCheckFuture<'a> {
        Box::pin(async {
            match &*link.name {
                "no-authorizer" => Err(AclSyncObstacle::NoAuthorizer { side: "source" }),
                "certificate" => Err(AclSyncObstacle::Other("name the principal".into())),
                _ => Ok(Vec::new()),
            }
        })
    }

    fn preview_acl_sync<'a>(&'a self, _: &'a Catalog, link: &'a Link) -> AclPreviewFuture<'a> {
        let mode = link.configs.get("acl.sync.mode").cloned().unwrap_or_default();
        Box::pin(async move { vec![format!("what {mode} would do")] })
    }
}

impl FakeClusters {
    /// Fails for topics whose names begin with `kept`.
    fn delete(topic: &str) -> Result<(), PreflightError> {
        if topic.starts_with("kept") {
            let topic = topic.to_owned();
            let cluster = "cluster 'west'".to_owned();
            return Err(PreflightError::TopicNotDeleted {
                topic,
                cluster,
                message: "grant DELETE on it".into(),
            });
        }
        Ok(())
    }
}

/// Returns a failback plan in which every source partition ends at offset 7, or at offset 12 if the topic's
/// name begins with `more`.
fn failback_plan(
    FailbackRoute { link, stopped, back }: FailbackRoute<'_>,
    mode: FailbackMode,
) -> FailbackPlan {
    let topic = &stopped.source_topic;
    let ends = vec![if topic.starts_with("more") { 12 } else { 7 }; stopped.partitions.len()];
    let mirror = NewMirror {
        mirror: back.key(topic),
        source_topic: stopped.name.clone(),
        source_topic_id: DESTINATION_TOPIC_ID,
        partitions: ends.len() as u32,
        replication_factor: None,
        configs: BTreeMap::new(),
    };
    let producer = stopped.producer;
    let stopped = link.key(&stopped.name);
    let overlaps = vec![Overlap { log_start: 2, mirrored: 5..7 }; ends.len()];
    let requested =
        Failback { stopped, producer, mode, topic_id: TopicId([7; 16]), ends, mirror, is_paused: false };
    FailbackPlan {
        command: requested,
        overlaps,
        fill: Default::default(),
        offsets: Default::default(),
        config_warnings: Vec::new(),
        growth: Default::default(),
        copied_offsets: 0,
    }
}

struct TestNode {
    api: Api,
    clusters: Arc<FakeClusters>,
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
        let directory = tempfile::tempdir().expect("directory");
        let consensus =
            Consensus::bootstrap(Options::new(directory.path(), "node-1")).await.expect("consensus");
        let description = NodeDescription {
            name: "node-1".into(),
            address: Some("a:1".into()),
            level,
            version: "1".into(),
        };
        let start = Action::RecordStart { node: consensus.node_id(), description };
        consensus.submit(start).await.expect("started");
        let fleet = StatusCollector::new(consensus.node_id(), Arc::new(peers::NoPeers));
        let clusters = Arc::new(FakeClusters::default());
        let api = Api {
            consensus,
            preflight: clusters.clone(),
            fleet,
            clock: WallClock::system(),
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

    /// Starts a node with the clusters `east` and `west`, the link `east-west` and the mirror topic `orders`.
    async fn with_mirror() -> Self {
        let node = Self::start().await;
        for name in ["east", "west"] {
            assert_eq!(node.create_cluster(name).await.status, 201);
        }
        assert_eq!(node.create_link("east-west").await.status, 201);
        let created = node.post(MIRRORS, json!({"source_topic_name": "orders"})).await;
        assert_eq!(created.status, 201, "{created:?}");
        node
    }

    /// Marks the mirror as set up, as the data plane does after it has created the destination topic.
    async fn mark_mirror_ready(&self, topic: &str) {
        let catalog = self.catalog();
        let link = catalog.link_on("west", "east-west").expect("link");
        let ready = Action::MirrorReady {
            mirror: link.key(&topic.into()),
            destination_topic_id: DESTINATION_TOPIC_ID,
            producer: ProducerIdentity { producer_id: 1, producer_epoch: 0 },
        };
        self.api.consensus.submit(ready).await.expect("ready");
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

const DESTINATION_TOPIC_ID: TopicId = TopicId([9; 16]);
const CLUSTERS: &str = "/lockstep/v1/clusters";
const LINKS: &str = "/kafka/v3/clusters/west/links";
const MIRRORS: &str = "/kafka/v3/clusters/west/links/east-west/mirrors";
