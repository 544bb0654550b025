//! The API in process: the real router and a real Raft group of one, with clusters made up.

mod authorities;
mod configs;
mod description;
mod errors;
mod events;
mod fail_back;
mod group_offsets;
mod link_deletion;
mod resources;
mod shown;
mod tasks;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use actors::clock::WallClock;
use actors::preflight::divergent::{KeptRecord, KeptRecords};
use actors::preflight::fail_back::{Overlap, Planned, Sides, Wish};
use actors::preflight::{ClusterFacts, MirrorPlan, MirrorRequest, PreflightError};
use actors::start::SourceLog;
use actors::sync::offsets::standings::{OutOfStep, Standings};
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{HeaderMap, Request};
use catalog::command::{NewMirror, NodeDescription};
use catalog::fail_back::{FailBack, Way};
use catalog::{Action, Catalog, Link, MirrorTopic, ProducerIdentity, TopicId};
use consensus::{Consensus, Options};
use kafka::connection::Gate;
use kafka::fetch::TopicPartition;
use metrics_exporter_prometheus::PrometheusBuilder;
use serde_json::{Value, json};
use tempfile::TempDir;
use tower::ServiceExt;

use super::entropy::Entropy;
use super::preflight::{Answer, Lines, Plans, Preflight};
use super::{Api, router};
use crate::status::Fleet;

/// Clusters by bootstrap address: `east:9092` is Kafka cluster `id-east`, and so is `east-2:9092`;
/// `away:…` is away.
#[derive(Default)]
struct FakeClusters {
    /// Topics of deleted mirrors.
    fenced: Mutex<Vec<String>>,
}

impl Preflight for FakeClusters {
    fn probe<'a>(&'a self, name: &'a str, configs: &'a BTreeMap<String, String>) -> Answer<'a, ClusterFacts> {
        let host = configs["bootstrap.servers"].split(':').next().unwrap_or_default().to_owned();
        Box::pin(async move {
            if host == "away" {
                let (cluster, message) = (format!("cluster '{name}'"), "connection refused".into());
                return Err(PreflightError::Unreachable { cluster, message });
            }
            let cluster = host.trim_end_matches("-2");
            Ok(ClusterFacts { cluster_id: format!("id-{cluster}"), brokers: 1 })
        })
    }

    fn plan<'a>(
        &'a self,
        _: &'a Catalog,
        link: &'a Link,
        request: &'a MirrorRequest,
    ) -> Answer<'a, MirrorPlan> {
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
                    existing: None,
                    left_out: Vec::new(),
                }),
            }
        })
    }

    fn fail_back<'a>(&'a self, _: &'a Catalog, mirrors: Vec<Sides<'a>>, Wish { way, .. }: Wish) -> Plans<'a> {
        Box::pin(async move { mirrors.into_iter().map(|sides| Ok(changed_places(sides, way))).collect() })
    }

    fn divergent<'a>(&'a self, _: &'a Catalog, _: Sides<'a>, _: u32, offset: i64) -> Answer<'a, KeptRecords> {
        let record = |offset| KeptRecord {
            offset,
            timestamp_ms: 1,
            key: None,
            value: Some(b"v".to_vec()),
            headers: vec![(b"h".to_vec(), None)],
            is_transactional: false,
        };
        Box::pin(
            async move { Ok(KeptRecords { records: (offset..12).map(record).collect(), next_offset: 12 }) },
        )
    }

    fn delete_topic<'a>(
        &'a self,
        _: &'a Catalog,
        _: &'a Link,
        topic: &'a str,
        topic_id: TopicId,
    ) -> Answer<'a, ()> {
        assert_eq!(topic_id, DESTINATION_TOPIC_ID, "the topic that was the mirror's");
        Box::pin(async move { FakeClusters::delete(topic) })
    }

    fn fence<'a>(
        &'a self,
        _: &'a Catalog,
        _: &'a Link,
        mirror: &'a MirrorTopic,
        gate: Gate,
    ) -> Answer<'a, ()> {
        assert!(gate(), "the mirror is forgotten");
        self.fenced.lock().expect("no panic").push(mirror.name.to_string());
        // As where its topic can't be deleted.
        let (topic, cluster) = (mirror.name.to_string(), "cluster 'west'".to_owned());
        let fenced = match topic.starts_with("kept") {
            true => Err(PreflightError::NotFenced { topic, cluster, message: "nobody answers".into() }),
            false => Ok(()),
        };
        Box::pin(async { fenced })
    }

    /// `app` is ahead in the first partition, and has no position in the second yet.
    fn groups<'a>(&'a self, _: &'a Catalog, link: &'a Link) -> Answer<'a, Standings> {
        let row = |partition, found, is_ahead| OutOfStep {
            group: "app".into(),
            mirror: TopicPartition { topic: "orders".into(), partition },
            wanted: 5,
            found,
            is_ahead,
            needs_owner: false,
        };
        let errors = vec![format!("link {}", link.name)];
        let out_of_step = vec![row(0, Some(9), true), row(1, None, false)];
        Box::pin(async move { Ok(Standings { groups: 3, out_of_step, more: 0, errors }) })
    }

    fn give_back<'a>(
        &'a self,
        _: &'a Catalog,
        _: &'a Link,
        group: &'a str,
    ) -> Answer<'a, Vec<catalog::positions::PositionUpdate>> {
        let (group, cluster) = (group.to_owned(), "cluster 'west'".to_owned());
        Box::pin(async move {
            if group == "live" { Err(PreflightError::GroupInUse { group, cluster }) } else { Ok(Vec::new()) }
        })
    }

    fn acls<'a>(&'a self, _: &'a Catalog, link: &'a Link) -> Lines<'a> {
        let mode = link.configs.get("acl.sync.mode").cloned().unwrap_or_default();
        Box::pin(async move { vec![format!("what {mode} would do")] })
    }
}

impl FakeClusters {
    /// Mirrors of topics that begin with `kept` have topics that can't be deleted.
    fn delete(topic: &str) -> Result<(), PreflightError> {
        if topic.starts_with("kept") {
            let (topic, cluster) = (topic.to_owned(), "cluster 'west'".to_owned());
            return Err(PreflightError::TopicStays { topic, cluster, message: "grant DELETE on it".into() });
        }
        Ok(())
    }
}

/// Every partition of a topic ends at offset 7, of one that begins with `more` at 12.
fn changed_places(Sides { link, stopped, back }: Sides<'_>, way: Way) -> Planned {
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
    let (stopped, producer) = (link.key(&stopped.name), stopped.producer);
    let overlaps = vec![Overlap { log_start: 2, mirrored: 5..7 }; ends.len()];
    let asked =
        FailBack { stopped, producer, way, topic_id: TopicId([7; 16]), ends, mirror, is_paused: false };
    Planned { asked, overlaps }
}

struct Node {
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
    /// Status, code and message of an answer that isn't a success.
    fn error(&self) -> (u16, u64, &str) {
        let keys: Vec<&String> = self.body.as_object().expect("an object").keys().collect();
        assert_eq!(keys, ["error_code", "message"], "an error has this body and no other");
        let code = self.body["error_code"].as_u64().expect("a number");
        (self.status, code, self.body["message"].as_str().expect("a string"))
    }
}

impl Node {
    async fn start() -> Self {
        let directory = tempfile::tempdir().expect("directory");
        let consensus =
            Consensus::bootstrap(Options::new(directory.path(), "node-1")).await.expect("consensus");
        let description = NodeDescription {
            name: "node-1".into(),
            address: Some("a:1".into()),
            level: catalog::fleet::LEVEL,
            version: "1".into(),
        };
        let start = Action::RecordStart { node: consensus.node_id(), description };
        consensus.submit(start).await.expect("started");
        let fleet = Fleet {
            me: consensus.node_id(),
            peers: Arc::new(peers::Alone),
            observatory: Arc::default(),
            tls: Arc::default(),
        };
        let clusters = Arc::new(FakeClusters::default());
        let api = Api {
            consensus,
            preflight: clusters.clone(),
            metrics: PrometheusBuilder::new().build_recorder().handle(),
            fleet,
            clock: WallClock::system(),
            entropy: Entropy::system(),
        };
        Self { router: router(api.clone()), api, clusters, _directory: directory }
    }

    /// With clusters east and west, link `east-west`, and mirror topic `orders`.
    async fn with_mirror() -> Self {
        let node = Self::start().await;
        for name in ["east", "west"] {
            assert_eq!(node.create_cluster(name).await.status, 201);
        }
        assert_eq!(node.create_link("east-west").await.status, 201);
        let made = node.post(MIRRORS, json!({"source_topic_name": "orders"})).await;
        assert_eq!(made.status, 201, "{made:?}");
        node
    }

    /// As the data plane does when it has made the destination topic.
    async fn mirror_is_ready(&self, topic: &str) {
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
        let answer = self.router.clone().oneshot(request.expect("request")).await.expect("answer");
        let (parts, body) = answer.into_parts();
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
