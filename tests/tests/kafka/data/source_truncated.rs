//! Tests an unclean leader election at the source that replaces mirrored records with others at the same
//! offsets. The mirror detects the divergence although the log ends look alike, stops, and keeps its records.
//!
//! A second mirror was failed over before the election. When the source is restored from that mirror, the
//! replacement records are still counted and exported.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests::kafka::admin;
use tests::kafka::client::write_values;
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::load::{create_topic, now_ms};
use tests::lockstep::mirror::{create_mirror, describe};
use tests::lockstep::node::Node;
use tests::poll_until;
use tests::support::scenario::Scenario;
use tests::verify::wire::RawReader;

const TOPIC: &str = "orders";
const FAILED_OVER: &str = "orders-copy";
const LINK: &str = "east-west";
const WEST: &str = "west";
/// This limit covers a killed broker's session timeout, its restart and its catch-up.
const IN_SYNC_LIMIT: Duration = Duration::from_secs(90);
const LIMIT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(200);

#[test]
fn mirror_stops_when_the_source_diverges_with_similar_log_ends() {
    Scenario::share("source-truncated", |scenario| {
        scenario.sampled_versions(|version, parent| {
            let mut east = KafkaConfig::single("east", parent).version(version);
            east.brokers = 3;
            // With two replicas on three brokers, the controllers keep a quorum while either replica is down.
            for (key, value) in [("default.replication.factor", "2"), ("min.insync.replicas", "1")] {
                east = east.property(key, value);
            }
            let mut east = KafkaCluster::start(east)?;
            let west = KafkaCluster::start(KafkaConfig::single(WEST, parent).version(version))?;
            create_topic(&east.bootstrap(), TOPIC, 1, &[("unclean.leader.election.enable", "true")])?;
            let at_ms = now_ms();
            // Each value gets its own batch.
            let write = |east: &KafkaCluster, values: &[&str]| {
                let mut values = values.iter();
                values.try_for_each(|value| {
                    write_values(&east.bootstrap(), TOPIC, 0, &[value.as_bytes()], at_ms)
                })
            };
            write(&east, &["kept"])?;
            let mut node = Node::bootstrap("node-1", parent)?;
            create_mirror(&node, &east, &west, LINK, TOPIC)?;
            node.cli(&["mirror", "create", FAILED_OVER, "--source-topic", TOPIC, "--link", LINK])?;

            let placement = admin::placement(&east.bootstrap(), TOPIC)?;
            let found = placement.get(&0).context("a partition")?;
            let leader = found.leader;
            let follower =
                *found.replicas.iter().find(|replica| **replica != leader).context("a follower")?;
            east.kill(u16::try_from(follower)?)?;
            admin::wait_placement(&east.bootstrap(), TOPIC, IN_SYNC_LIMIT, "led alone", |_, found| {
                found.in_sync == [leader]
            })?;
            write(&east, &["lost", "lost, too", "as ever"])?;
            let mirror_end = |topic| RawReader::new(&west.bootstrap())?.log_end(topic, 0);
            for topic in [TOPIC, FAILED_OVER] {
                poll_until(LIMIT, POLL, || (mirror_end(topic).ok()? == 4).then_some(()))
                    .with_context(|| format!("not mirrored: {}", describe(&node, LINK, topic)))?;
            }
            node.cli(&["mirror", "failover", FAILED_OVER, "--link", LINK, "--yes", "--wait"])?;

            // When the node returns, the source is longer than the mirror and has the same record at the mirror's end.
            // A frozen node remembers what it has mirrored, and a restarted node compares the logs.
            let hangs = scenario.seed().is_multiple_of(2);
            if hangs {
                node.pause()?
            } else {
                node.kill9()?
            }
            east.kill(u16::try_from(leader)?)?;
            east.restart(u16::try_from(follower)?)?;
            admin::wait_placement(
                &east.bootstrap(),
                TOPIC,
                IN_SYNC_LIMIT,
                "led by the other",
                |_, found| found.leader == follower,
            )?;
            write(&east, &["other", "another", "as ever", "more"])?;
            if hangs {
                node.resume()?
            } else {
                node.restart()?
            }

            let mut last = String::new();
            let failed = poll_until(LIMIT, POLL, || {
                let mirror = node.mirror_json(WEST, LINK, TOPIC).ok()?;
                last = format!("{mirror:#}");
                (mirror["mirror_status"] == "FAILED").then_some(mirror)
            });
            let failed = failed.with_context(|| format!("not FAILED: {last}"))?;
            ensure!(failed["mirror_topic_error"] == "UNEXPECTED_TRUNCATION", "{last}");
            ensure!(
                last.contains("partition 0 at offset 1:"),
                "the first offset that differs isn't named: {last}"
            );
            ensure!(mirror_end(TOPIC)? == 4, "something was written behind what differs");
            let described = node.cli(&["mirror", "describe", TOPIC, "--link", LINK])?;
            ensure!(described.contains("Next step"), "{described}");
            east.restart(u16::try_from(leader)?)?;
            repair(&node, &east, &west, parent)?;
            restore(&node, parent)?;
            node.sigterm()
        })
    });
}

/// Empties the mirror, which then takes the source's last record.
fn repair(node: &Node, east: &KafkaCluster, west: &KafkaCluster, parent: &Path) -> Result<()> {
    let file = parent.join("only-in-west.jsonl");
    node.cli(&[
        "mirror",
        "repair",
        TOPIC,
        "--link",
        LINK,
        "--yes",
        "--export",
        file.to_str().context("a path")?,
    ])?;
    ensure!(exported_offsets(&file)? == [1, 2, 3]);
    let ends =
        |cluster: &KafkaCluster| Some(RawReader::new(&cluster.bootstrap()).ok()?.ends(TOPIC).ok()?[&0]);
    poll_until(LIMIT, POLL, || ends(west).filter(|ends| *ends == (4, 5)))
        .with_context(|| format!("{:?} of {:?}: {}", ends(west), ends(east), describe(node, LINK, TOPIC)))?;
    Ok(())
}

fn exported_offsets(file: &Path) -> Result<Vec<Value>> {
    let lines = std::fs::read_to_string(file)?;
    lines.lines().map(|line| Ok(serde_json::from_str::<Value>(line)?["offset"].clone())).collect()
}

/// Restores the source from the failed-over mirror. The mirror ends at offset 4 and the source at 5, but they diverge
/// at 1.
fn restore(node: &Node, parent: &Path) -> Result<()> {
    node.cli(&["link", "create", "back", "--source", WEST, "--destination", "east"])?;
    let restore = ["mirror", "truncate-and-restore", FAILED_OVER, "--link", LINK];
    let mut last = None;
    // The command is refused until the restarted broker has caught up.
    let counted = poll_until(IN_SYNC_LIMIT, POLL, || {
        let output = last.insert(node.cli_output(&[&restore[..], &["--dry-run"]].concat()).ok()?);
        output.status.success().then(|| output.stderr.clone())
    });
    let counted = counted.with_context(|| format!("{last:?}"))?;
    ensure!(counted.contains("(4 offsets that only the source has)"), "{counted}");
    let trusted = node.cli_output(&[&restore[..], &["--dry-run", "--skip-comparison"]].concat())?;
    ensure!(trusted.stderr.contains("(1 offsets that only the source has)"), "{trusted:?}");
    let file = parent.join("lost.jsonl");
    node.cli(&[&restore[..], &["--export", file.to_str().context("a path")?, "--dry-run"]].concat())?;
    ensure!(!file.exists(), "a dry run created the export");
    node.cli(
        &[&restore[..], &["--export", file.to_str().context("a path")?, "--yes", "--wait=90s"]].concat(),
    )?;
    let mode = std::os::unix::fs::MetadataExt::mode(&std::fs::metadata(&file)?) & 0o777;
    ensure!(mode == 0o600, "the export has mode {mode:o}");
    let offsets = exported_offsets(&file)?;
    ensure!(offsets == [1, 2, 3, 4], "exported are {offsets:?}");
    let mirror = node.mirror_json("east", "back", TOPIC)?;
    ensure!(mirror["mirror_status"] == "ACTIVE", "it wasn't waited for: {mirror:#}");
    Ok(())
}
