//! Tests a revert with its exports, and then a failback to a rebuilt source. These clusters have no authorizer.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::Value;
use tests::kafka::client::{delete_records, write_keyed};
use tests::kafka::groups::{Member, commit_offsets, committed_offsets};
use tests::load::transactions::TransactionalProducer;
use tests::load::{PROFILES, create_topic};
use tests::lockstep::link_fixture::start_clusters;
use tests::lockstep::node::Node;
use tests::support::scenario::Scenario;
use tests::verify::wire::{Marker, RawReader};
use tests::wait_until;

use crate::lifecycle::way_back::{exits_with, has, run};

const LIMIT: Duration = Duration::from_secs(60);
const TOPICS: [&str; 3] = ["tested", "untouched", "foreign"];

#[test]
fn a_stop_is_reverted_and_a_rebuilt_source_is_filled() {
    Scenario::share("revert", |scenario| {
        scenario.sampled_versions(|version, parent| {
            let (mut east_cluster, west_cluster) = start_clusters(version, parent, &[])?;
            let east = &east_cluster.bootstrap();
            let west = &west_cluster.bootstrap();
            let mut node = Node::bootstrap("node-1", parent)?;
            for topic in TOPICS {
                let configs = Vec::from_iter((topic == "tested").then_some(("retention.ms", "-1")));
                create_topic(east, topic, 1, &configs)?;
                write_keyed(east, topic, 0, 100)?;
            }
            commit_offsets(east, "app", "untouched", &[(0, 40)])?;
            run(&node, &format!("cluster create east --bootstrap-server {east}"))?;
            run(&node, &format!("cluster create west --bootstrap-server {west}"))?;
            run(&node, "link create east-west --source east --destination west --all")?;
            wait_in_step(east, west)?;
            wait_until("a recovery's plan names the topic of a config", LIMIT, || {
                let plan: Value = serde_json::from_str(&node.cli(&[
                    "link",
                    "recover",
                    "east-west",
                    "--destination=west",
                    "--output=json",
                ])?)?;
                ensure!(
                    plan["topics_by_config"]["retention.ms=-1"] == serde_json::json!(["tested"]),
                    "{plan:#}"
                );
                Ok(())
            })?;
            export_foreign_records(&node, east, west, &parent.join("foreign.jsonl"))?;
            revert(&node, east, west, &parent.join("export"))?;

            east_cluster.kill(1)?;
            run(&node, "link failover east-west --yes --wait")?;
            east_cluster.start_as_other_cluster(1)?;
            has(&exits_with(1, &node, "link failback east-west --yes")?, &["cluster update east --rebuilt"])?;
            run(&node, "cluster update east --rebuilt")?;
            run(&node, "link failback east-west --yes --wait")?;
            wait_in_step(west, east)?;
            node.sigterm()
        })
    });
}

fn export_foreign_records(node: &Node, east: &str, west: &str, file: &Path) -> Result<()> {
    let command = format!("mirror export foreign --link east-west --file {}", file.display());
    has(&exits_with(1, node, &command)?, &["nothing to export"])?;
    write_keyed(west, "foreign", 0, 3)?;
    // The mirror's next append finds the foreign records at once, and lands behind them.
    write_keyed(east, "foreign", 0, 1)?;
    wait_until("the mirror fails", LIMIT, || {
        has(&run(node, "mirror describe foreign --link east-west")?, &["FOREIGN_WRITE"])
    })?;
    run(node, &command)?;
    let offsets = column(file, "offset")?;
    ensure!(offsets == Vec::from_iter(100..RawReader::new(west)?.log_end("foreign", 0)?), "{offsets:?}");
    Ok(())
}

fn revert(node: &Node, east: &str, west: &str, export: &Path) -> Result<()> {
    has(&run(node, "link failover east-west --yes --wait")?, &["link revert", "link failback"])?;
    let mut producer = TransactionalProducer::new(west, "tested", "test", PROFILES[1])?;
    for outcome in [Marker::Abort, Marker::Commit] {
        producer.begin()?;
        producer.write_text("tested", "key", "value")?;
        producer.end(outcome)?;
    }
    delete_records(east, "tested", &[(0, 2)])?;
    write_keyed(east, "untouched", 0, 10)?;
    commit_offsets(west, "app", "untouched", &[(0, 100)])?;
    let member = Member::join(west, "app", "untouched", &[])?;
    has(&exits_with(1, node, "link revert east-west --discard --yes")?, &["'app' has members on 'west'"])?;
    member.leave()?;
    create_topic(west, "drill", 1, &[])?;
    let plan = exits_with(2, node, "link revert east-west --yes")?;
    has(
        &plan,
        &[
            "(untouched) would be resumed",
            "'east' was written to in topic 'untouched'",
            "nothing protects",
            "only 'west' has topic 'drill', which",
        ],
    )?;
    run(node, &format!("link revert east-west --export {} --yes --wait", export.display()))?;
    let outcomes = column(&export.join("tested.jsonl"), "transaction")?;
    ensure!(outcomes == [Value::Null, Value::Null, "ABORTED".into(), "COMMITTED".into()], "{outcomes:?}");
    ensure!(column(&export.join("foreign.jsonl"), "offset")?.first() == Some(&100.into()));
    run(node, "link revert east-west --yes --wait")?;
    wait_in_step(east, west)
}

fn column(file: &Path, field: &str) -> Result<Vec<Value>> {
    let text = std::fs::read_to_string(file)?;
    text.lines().map(|line| Ok(serde_json::from_str::<Value>(line)?[field].clone())).collect()
}

fn wait_in_step(from: &str, to: &str) -> Result<()> {
    wait_until("the records and the group's offset have arrived", LIMIT, || {
        for topic in TOPICS {
            let wanted = RawReader::new(from)?.log_end(topic, 0)?;
            let found = RawReader::new(to)?.log_end(topic, 0)?;
            ensure!(found == wanted, "'{topic}' ends at {found}, not at {wanted}");
        }
        let committed = committed_offsets(to, "app", "untouched", 1)?;
        ensure!(committed.get(&0) == Some(&40), "{committed:?}");
        Ok(())
    })
}
