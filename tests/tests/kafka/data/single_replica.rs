//! Tests a first copy of transactions that runs with one replica, and gets the others afterwards.

use std::time::Duration;

use anyhow::{Result, ensure};
use tests::kafka::client::{own_topic_configs, write_keyed};
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::load::transactions::{TransactionalProducer, wait_ended};
use tests::load::{PROFILES, create_topic};
use tests::lockstep::link_fixture::{LINK, WEST, sides};
use tests::lockstep::mirror::wait_caught_up;
use tests::lockstep::node::Node;
use tests::support::scenario::Scenario;
use tests::verify::image::{LogImage, check_exact, compare_images};
use tests::verify::wire::Marker;
use tests::wait_until;

const TOPIC: &str = "ledger";
/// A client of west writes to this topic.
const OWN: &str = "own";
const PARTITIONS: i32 = 4;
const LIMIT: Duration = Duration::from_secs(120);
const ANNOUNCEMENT: &str = "will have only one replica";

fn risks(node: &Node) -> Result<String> {
    Ok(node.get_json(&format!("/kafka/v3/clusters/{WEST}/links/{LINK}"))?["protection"]["risks"].to_string())
}

#[test]
fn a_backlog_is_copied_to_one_replica_and_then_to_all() {
    Scenario::share("single-replica", |scenario| {
        scenario.sampled_versions(|version, parent| {
            let west = KafkaConfig { brokers: 3, ..KafkaConfig::single(WEST, parent).version(version) };
            let west = west.property("default.replication.factor", "3").property("min.insync.replicas", "2");
            let (east, mut west) =
                KafkaCluster::start_both(KafkaConfig::single("east", parent).version(version), west)?;
            create_topic(&east.bootstrap(), TOPIC, PARTITIONS, &[])?;
            let mut producer = TransactionalProducer::new(&east.bootstrap(), TOPIC, "backlog", PROFILES[1])?;
            let mut rng = scenario.rng();
            for _ in 0..40 {
                producer.begin()?;
                (0..PARTITIONS).try_for_each(|partition| producer.write(partition, &mut rng))?;
                producer.end(Marker::Commit)?;
            }
            wait_ended(&east.bootstrap(), TOPIC)?;

            let mut node = Node::bootstrap("node-1", parent)?;
            let run = |node: &Node, line: &str| node.cli_output(&line.split_whitespace().collect::<Vec<_>>());
            for cluster in [&east, &west] {
                node.cli(&["cluster", "create", cluster.name(), "--bootstrap-server", &cluster.bootstrap()])?;
            }
            // The cap keeps the small backlog from being copied at once.
            let link = "--source east --destination west --topics ledger --config gap.fill.single.replica.ms=0 \
                        --config throughput.max.bytes.per.second=1024";
            let check = run(&node, &format!("link create {LINK} {link} --dry-run"))?;
            let words = Vec::from_iter(check.stdout.split_whitespace()).join(" ");
            ensure!(words.contains(ANNOUNCEMENT), "{}{}", check.stdout, check.stderr);
            let created = run(&node, &format!("link create {LINK} {link}"))?;
            let replicas_on = |west: &KafkaCluster| {
                let (_, mirror) = sides(&east, west, TOPIC);
                (1..=3).filter(|broker| LogImage::read_replicas(&mirror, *broker).is_ok()).count()
            };
            wait_until("the topic has one replica", LIMIT, || {
                let risks = risks(&node)?;
                ensure!(risks.contains("the first copy has one replica"), "{risks} {}", created.stderr);
                ensure!(replicas_on(&west) == 0, "a broker has all partitions");
                Ok(())
            })?;
            ensure!(own_topic_configs(&west.bootstrap(), TOPIC)?["min.insync.replicas"] == "1");
            wait_until("the mirror shows its replica", LIMIT, || {
                let layout = node.mirror_json(WEST, LINK, TOPIC)?["mirror_layout"].take();
                ensure!(layout["replicas"] == 1, "{layout}");
                Ok(())
            })?;

            west.kill(2)?;
            west.restart(2)?;
            create_topic(&west.bootstrap(), OWN, 1, &[])?;
            wait_until("the node has seen west's own client", LIMIT, || {
                write_keyed(&west.bootstrap(), OWN, 0, 1)?;
                ensure!(node.metric_with("lockstep_destination_client_write_bytes_per_second", "")? > 0.0, "not yet");
                Ok(())
            })?;
            node.cli(&["link", "update", LINK, "--config", "throughput.max.bytes.per.second=100000000"])?;
            wait_until("the replicas are in sync", LIMIT, || {
                write_keyed(&west.bootstrap(), OWN, 0, 1)?;
                let risks = risks(&node)?;
                ensure!(!risks.contains("FEWER_REPLICAS"), "{risks}");
                Ok(())
            })?;
            ensure!(replicas_on(&west) == 3, "a broker lacks partitions");
            let configs = own_topic_configs(&west.bootstrap(), TOPIC)?;
            ensure!(!configs.keys().any(|key| key.ends_with(".replicas")), "{configs:?}");
            let log = node.log_text()?;
            let changes = Vec::from_iter(log.lines().filter(|line| line.contains("changed the replication throttle")));
            let count = |rate| changes.iter().filter(|line| line.contains(rate)).count();
            ensure!(count("Some(10007531)") > 0 && count("None") == count("Some("), "{changes:#?}");
            wait_caught_up(&mut node, &east, &west, (LINK, TOPIC), LIMIT)?;
            let (source, mirror) = sides(&east, &west, TOPIC);
            compare_images(&source, &mirror, check_exact)?;
            node.sigterm()
        })
    });
}
