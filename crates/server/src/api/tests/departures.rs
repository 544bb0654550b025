//! Lets mirrors, links, clusters and nodes come and go, and compares what a node keeps afterwards.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use actors::supervisor::engine::Engine;
use catalog::command::NodeDescription;
use catalog::{Action, NodeId};
use operations::status::history;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::clusters::{PARTITIONS, RECORDS};
use super::{CLUSTERS, LINKS, MIRRORS, TestNode};
use crate::api::auth::AccessControl;
use crate::api::router;
use crate::metrics::tests::check_declared;
use crate::metrics::{Exporter, Recorder, upkeep};

const MINUTE: Duration = Duration::from_secs(60);
/// The destinations that the waves' links take in turn.
const DESTINATIONS: [&str; 3] = ["north", "south", "rebuilt"];

/// A node with the idle mirror `orders`, whose link selects all topics and groups. It runs the tasks that keep metrics.
struct Site {
    node: TestNode,
    engine: Engine,
    tasks: JoinSet<()>,
}

impl Site {
    async fn start(recorder: &Recorder, configs: Value) -> Self {
        let mut node = TestNode::with_mirror().await;
        let exporter = Exporter { recorder: recorder.clone(), ..Exporter::gauges_only() };
        node.router = router(node.api.clone(), AccessControl::open(), exporter);
        let body = json!({"data": configs, "selection": {"topics": ["*"], "groups": ["*"]}});
        let reply = node.put(&format!("{LINKS}/east-west/configs:alter"), body).await;
        assert_eq!(reply.status, 200, "{reply:?}");
        let engine = node.start_engine().await;
        let (member, api) = (engine.member().clone(), &node.api);
        let mut tasks = JoinSet::new();
        tasks.spawn(async move { member.run().await });
        tasks.spawn(upkeep::run(recorder.clone(), api.consensus.clone(), api.fleet.clone()));
        tasks.spawn(history::keep(api.fleet.clone(), api.consensus.clone(), api.clock.clone()));
        let site = Self { node, engine, tasks };
        site.wait_for_copy(&format!("{MIRRORS}/orders")).await;
        site
    }

    async fn wait_for_copy(&self, path: &str) {
        let is_copied = |mirror: &Value| {
            mirror["mirror_status"] == "ACTIVE" && mirror["protection"]["loss"]["offsets"] == 0
        };
        self.node.wait_for(path, is_copied).await;
    }

    /// Adds source topics that auto-create mirrors, a cluster with a link and a mirror, and a node, and removes them again.
    /// Each new name contains `temporary`. Returns a scrape from the time at which they all existed.
    async fn wave(&self, number: usize, topic_count: usize) -> String {
        let Self { node, .. } = self;
        // Long names make each entry that is left behind stand out in the memory.
        let topics: Vec<String> =
            (0..topic_count).map(|index| format!("temporary-{number}-{index:0200}")).collect();
        for topic in &topics {
            node.east().add_topic(topic);
            node.east().commit("app", topic, 0, 1);
        }
        let cluster = format!("temporary-cluster-{number}");
        let address = json!([{"name": "bootstrap.servers", "value": format!("{}:9092", DESTINATIONS[number % DESTINATIONS.len()])}]);
        assert_eq!(node.post(CLUSTERS, json!({"name": cluster, "configs": address})).await.status, 201);
        let (links, name) =
            (format!("/kafka/v3/clusters/{cluster}/links"), format!("temporary-link-{number}"));
        let source = json!({"configs": [{"name": "source.cluster", "value": "east"}]});
        assert_eq!(node.post(&format!("{links}?link_name={name}"), source).await.status, 201);
        let link = format!("{links}/{name}");
        assert_eq!(
            node.post(&format!("{link}/mirrors"), json!({"source_topic_name": "orders"})).await.status,
            201
        );
        self.wait_for_copy(&format!("{link}/mirrors/orders")).await;
        for topic in &topics {
            self.wait_for_copy(&format!("{MIRRORS}/{topic}")).await;
        }
        // The syncs need a round with the new mirrors.
        sleep(MINUTE / 6).await;
        let name = format!("temporary-node-{number}");
        let level = catalog::fleet::LEVEL;
        let description =
            NodeDescription { name: name.as_str().into(), address: None, level, version: "1".into() };
        let id = NodeId(2 + node.catalog().fleet.removed.len() as u64);
        let admit = Action::AdmitNode { node: id, description, token: None };
        node.api.consensus.submit(admit).await.expect("admitted");
        let scrape = self.scrape().await;

        let member = format!("/lockstep/v1/nodes/{name}");
        node.post(&format!("{member}:drain"), Value::Null).await;
        for path in [
            member,
            format!("{link}/mirrors/orders?delete_topic=true"),
            link,
            format!("{CLUSTERS}/{cluster}"),
        ] {
            let reply = node.delete(&path).await;
            assert!(reply.status < 300, "{path}: {reply:?}");
        }
        for topic in &topics {
            node.east().with(|state| state.delete_topic(topic).is_some());
        }
        node.wait_for(MIRRORS, |list| list["data"].as_array().is_some_and(|mirrors| mirrors.len() == 1))
            .await;
        scrape
    }

    async fn scrape(&self) -> String {
        self.node.get("/metrics").await.body.as_str().expect("text").to_owned()
    }

    /// Ends everything but consensus, and checks that nothing holds the node's status any longer.
    async fn stop(self) -> impl Sized {
        let Self { node, engine, mut tasks } = self;
        let registry = Arc::downgrade(engine.status_registry());
        tasks.shutdown().await;
        assert!(engine.stop(MINUTE).await);
        let others = (node.api.consensus.clone(), node.clusters, node._directory);
        drop((engine, node.api, node.router));
        sleep(MINUTE / 6).await;
        assert_eq!(registry.strong_count(), 0);
        others
    }
}

/// Returns the name and the labels of each series of a link, a cluster or a node.
fn series(scrape: &str) -> BTreeSet<&str> {
    let has_subject =
        |line: &&str| ["link=\"", "cluster=\"", "node=\""].iter().any(|label| line.contains(label));
    scrape.lines().filter(has_subject).filter_map(|line| Some(line.rsplit_once(' ')?.0)).collect()
}

#[tokio::test(start_paused = true)]
async fn the_series_of_deleted_subjects_end_and_idle_ones_keep_their_values() {
    let recorder = Recorder::default();
    let _recorder = metrics::set_default_local_recorder(&recorder);
    let site = Site::start(&recorder, json!([{"name": "deletion.delay.ms", "value": "0"}])).await;
    let during = site.wave(0, 2).await;
    assert_eq!(check_declared(&during), Ok(()));
    for start in [
        r#"lockstep_mirror_records_total{link="east-west",cluster="west",topic="temporary-0-"#,
        r#"lockstep_mirror_records_total{link="temporary-link-0",cluster="temporary-cluster-0""#,
        r#"lockstep_produce_seconds_count{link="temporary-link-0"}"#,
        r#"lockstep_link_task_rounds_total{link="temporary-link-0""#,
        r#"lockstep_assignments{node="temporary-node-0"}"#,
    ] {
        assert!(during.contains(start), "{start} is not in\n{during}");
    }

    let is_recorded = |name: &&str| name.contains("_total{") || name.contains("_seconds_");
    let recorded: BTreeSet<&str> = series(&during).into_iter().filter(is_recorded).collect();
    sleep(3 * MINUTE).await;
    let soon = site.scrape().await;
    // The supervisor keeps the throttle's counters, which end with it.
    let has_ended_early = |name: &&&str| !soon.contains(**name) && !name.starts_with("lockstep_throttle_");
    assert_eq!(recorded.iter().find(has_ended_early), None, "Prometheus must get the last values");

    sleep(3 * MINUTE).await;
    let after = site.scrape().await;
    assert_eq!(series(&after).into_iter().find(|name| name.contains("temporary")), None);
    assert_eq!(recorded.iter().find(|name| !name.contains("temporary") && !after.contains(**name)), None);
    let records = RECORDS * i64::from(PARTITIONS);
    let copied = |link: &str, cluster: &str| {
        format!(
            "lockstep_mirror_records_total{{link=\"{link}\",cluster=\"{cluster}\",topic=\"orders\"}} {records}\n"
        )
    };
    assert!(after.contains(&copied("east-west", "west")), "{after}");

    let again = site.wave(0, 0).await;
    assert!(again.contains(&copied("temporary-link-0", "temporary-cluster-0")), "{again}");
    assert!(again.contains(r#"lockstep_produce_seconds_count{link="temporary-link-0"}"#), "{again}");
}

/// Returns the heap that a node holds long after its waves, without that of consensus and the catalog.
///
/// The brokers run in this process too, so the function counts the bytes that become free when the node stops.
fn bytes_kept_after(waves: usize) -> i64 {
    const TOPICS_PER_WAVE: usize = 15;
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    let recorder = Recorder::default();
    let site = runtime.block_on(async {
        let _recorder = metrics::set_default_local_recorder(&recorder);
        // The history of a link grows with time, so all runs take equally long.
        let end = Instant::now() + 32 * MINUTE;
        let configs = json!([
            {"name": "deleted.topic.retention.ms", "value": "0"},
            {"name": "deletion.delay.ms", "value": "0"},
            {"name": "deleted.topic.delete.max.percent", "value": "100"},
        ]);
        let site = Site::start(&recorder, configs).await;
        for number in 0..waves {
            site.wave(number, TOPICS_PER_WAVE).await;
        }
        // A client remembers a topic's leader epochs for up to eleven minutes.
        assert!(Instant::now() + 12 * MINUTE < end, "the waves took too long");
        sleep_until(end).await;
        assert!(site.node.link().kept_copies.is_empty());
        site
    });
    let mut others = None;
    let change = allocation_counter::measure(|| {
        others = Some(runtime.block_on(site.stop()));
        drop(recorder);
    });
    drop(others);
    -change.bytes_current
}

#[test]
fn the_memory_of_a_node_does_not_grow_with_what_is_gone() {
    /// The names of the 660 further topics alone take 140 KB. The pools of equal runs differ by up to 30 KB.
    const DIFFERENCE_BYTES_MAX: i64 = 80_000;
    // The first waves grow the pools and queues to their working size.
    let [few, many] = [4, 48].map(bytes_kept_after);
    println!("the node keeps {few} bytes after four waves, and {many} after 48");
    assert!(few > 10 * DIFFERENCE_BYTES_MAX, "the measurement has missed the node");
    assert!(many - few < DIFFERENCE_BYTES_MAX, "{few} bytes have become {many}");
}
