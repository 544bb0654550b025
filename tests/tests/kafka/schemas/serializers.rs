//! Confluent's Python serializers write Avro, JSON Schema and Protobuf on Apache Kafka. The records must decode after
//! a failover with the source gone, after the failback, and after the return.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use tests::kafka::artifacts::KAFKA_DEFAULT;
use tests::kafka::cluster::KafkaCluster;
use tests::load::create_topic;
use tests::lockstep::link_fixture::{LINK, LinkFixture, WEST};
use tests::lockstep::mirror::wait_caught_up;
use tests::support::process::Process;
use tests::support::python;
use tests::support::scenario::Scenario;
use tests::{wait_until, workspace_root};

use super::fixture::{LIMIT, LinkView, run, set_registries};
use super::registry::TestRegistry;

const TOPICS: [&str; 3] = ["avro", "json", "protobuf"];
const BACK: &str = "east-west-back";

#[test]
fn records_decode_after_a_failover_and_a_failback() {
    Scenario::share("serializers", |scenario| {
        let directory = scenario.directory();
        let (source, destination) = TestRegistry::pair()?;
        let LinkFixture { mut east, west, mut node, .. } =
            LinkFixture::start(scenario, KAFKA_DEFAULT, directory, &[])?;
        set_registries(&node, &source, &destination)?;
        source.seed()?;
        for topic in TOPICS {
            create_topic(&east.bootstrap(), topic, 1, &[])?;
            source.set_level(&format!("{topic}-value"), "NONE")?;
        }
        records(directory, "write", &east, &source, &["one", "two"])?;
        run(&node, "link delete east-west --yes")?;
        run(&node, "link create east-west --source east --destination west --all")?;
        LinkView { node: &node, destination: WEST, name: LINK }.wait_copied(&source, &destination, "")?;
        for topic in TOPICS {
            wait_until("the mirror exists", LIMIT, || node.mirror_json(WEST, LINK, topic))?;
            wait_caught_up(&mut node, &east, &west, (LINK, topic), LIMIT)?;
        }

        scenario.note("the source is lost");
        source.disconnect();
        let unseen = source.register("unseen-value", "unseen")?;
        east.kill(1)?;
        run(&node, "link failover east-west --yes --wait")?;
        LinkView { node: &node, destination: WEST, name: LINK }.wait_state("RELEASED")?;
        records(directory, "write", &west, &destination, &["three"])?;
        records(directory, "read", &west, &destination, &["one", "two", "three"])?;
        ensure!(
            destination.get(&format!("/schemas/ids/{unseen}")).is_err(),
            "the id {unseen} was given out twice"
        );

        scenario.note("the failback");
        source.server.clear_hook();
        east.restart(1)?;
        wait_until("the failback has ended", LIMIT, || {
            run(&node, "link failback east-west --discard --yes --wait")
        })?;
        let versions = destination.versions("")?;
        LinkView { node: &node, destination: "east", name: BACK }
            .wait("the schemas are back", |schemas| {
                schemas["versions"] == versions.len() && schemas["conflict_count"] == 0
            })?;
        source.wait_subject_fenced("avro-value")?;
        let mut at_source = source.versions("")?;
        ensure!(at_source.remove("unseen-value 1").is_some() && at_source == versions, "{at_source:?}");

        scenario.note("the return");
        run(&node, "link promote east-west-back --reverse --yes --wait")?;
        LinkView { node: &node, destination: "east", name: BACK }.wait_state("RELEASED")?;
        records(directory, "write", &east, &source, &["four"])?;
        records(directory, "read", &east, &source, &["one", "two", "three", "four"])?;
        LinkView { node: &node, destination: WEST, name: LINK }.wait_copied(&source, &destination, "")?;
        destination.wait_subject_fenced("avro-value")
    });
}

fn records(
    directory: &Path,
    action: &str,
    cluster: &KafkaCluster,
    registry: &TestRegistry,
    fields: &[&str],
) -> Result<()> {
    let mut command = Command::new(python::install("serializers")?);
    command.arg(workspace_root().join("tests/clients/serializers/records.py")).env("no_proxy", "*");
    command.args([action, &cluster.bootstrap(), &registry.server.url()]).args(fields);
    let status = Process::spawn("records.py", command, &directory.join("records.log"))?.wait(LIMIT)?;
    ensure!(status.success(), "the serializers cannot {action} {fields:?} at '{}'", cluster.name());
    Ok(())
}
