//! Tests what returns to a former source: no copy of its own records, and the committed offsets of a restored topic.
//! The last part rebuilds the destination and follows the advice.

use std::net::Ipv4Addr;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};
use broker::{Settings, TcpCluster, system_clock};
use tests::kafka::client::{delete_records, delete_topic_without_waiting, write_keyed, write_values};
use tests::kafka::cluster::KafkaCluster;
use tests::kafka::groups::{commit_offsets, committed_offsets};
use tests::load::create_topic;
use tests::lockstep::link_fixture::{LINK, LinkFixture};
use tests::lockstep::mirror::{create_link, mirrored};
use tests::lockstep::node::Node;
use tests::support::scenario::Scenario;
use tests::verify::stopped;
use tests::verify::wire::RawReader;
use tests::wait_until;

const ALL_TOPICS: &str = r#"auto.create.mirror.topics.enable=true,auto.create.mirror.topics.filters={"topicFilters":[{"name":"*","patternType":"LITERAL","filterType":"INCLUDE"}]}"#;
const SOME_GROUPS: &str = r#"consumer.offset.sync.enable=true,consumer.offset.group.filters={"groupFilters":[{"name":"synced","patternType":"PREFIXED","filterType":"INCLUDE"}]}"#;
const PURGED: &str = "app-repartition";
const LIMIT: Duration = Duration::from_secs(120);

pub(crate) fn run(node: &Node, command: &str) -> Result<String> {
    exits_with(0, node, command)
}

/// Runs a command, and returns all that it printed.
pub(crate) fn exits_with(code: i32, node: &Node, command: &str) -> Result<String> {
    let output = node.cli_output(&command.split_whitespace().collect::<Vec<_>>())?;
    ensure!(output.status.code() == Some(code), "{command}: {output:?}");
    Ok(output.stdout + &output.stderr)
}

pub(crate) fn has(text: &str, wanted: &[&str]) -> Result<()> {
    ensure!(wanted.iter().all(|words| text.contains(words)), "{wanted:?} must be in: {text}");
    Ok(())
}

fn new_topic(cluster: &KafkaCluster, topic: &str, records: u32) -> Result<()> {
    create_topic(&cluster.bootstrap(), topic, 1, &[])?;
    write_keyed(&cluster.bootstrap(), topic, 0, records)
}

#[test]
fn two_fleets_do_not_mirror_records_back() {
    Scenario::share("loops", |scenario| {
        scenario.sampled_versions(|version, parent| {
            let LinkFixture { east, west, node, .. } = LinkFixture::start(scenario, version, parent, &[])?;
            let other = Node::bootstrap("other", parent)?;
            create_link(&other, &west, &east, "unused")?;
            for (topic, records) in
                [("orders", 100), ("empty", 0), ("failed", 10), ("copied", 5), ("ledger", 9)]
            {
                new_topic(&east, topic, records)?;
            }
            // `mm2_copied` has the last records of `copied` at other offsets, as a copy by MirrorMaker 2 does.
            for (topic, records) in [("orders", 7), ("reorders", 7), ("mm2_copied", 0), ("Eledger", 1)] {
                new_topic(&west, topic, records)?;
            }
            let now_ms = i64::try_from(SystemTime::UNIX_EPOCH.elapsed()?.as_millis())?;
            for (cluster, topic) in [(&east, "copied"), (&west, "mm2_copied")] {
                write_values(&cluster.bootstrap(), topic, 0, &[b"one", b"two"], now_ms)?;
            }
            let link = |node, name, (from, to), prefix| {
                let configs = format!("--config cluster.link.prefix={prefix} --config {ALL_TOPICS}");
                run(node, &format!("link create {name} --source {from} --destination {to} {configs}"))
            };
            link(&node, "there", ("east", "west"), "E")?;
            let shows = |path: &str, words: &str| has(&node.get_json(path)?.to_string(), &[words]);
            let there = "/kafka/v3/clusters/west/links/there";
            wait_until("the conflict is a risk", LIMIT, || shows(there, "TOPIC_NOT_MIRRORED"))?;
            wait_until("the conflict is the cause", LIMIT, || {
                shows("/lockstep/v1/clusters/west/links/there/unmirrored-topics", "it is not empty")
            })?;
            delete_topic_without_waiting(&west.bootstrap(), "Eledger")?;
            wait_until("the mirror can stop", LIMIT, || {
                run(&node, "mirror promote Efailed --link there --dry-run")
            })?;
            run(&node, "mirror promote Efailed --link there --yes --wait=2m")?;
            write_keyed(&west.bootstrap(), "Efailed", 0, 50)?;

            link(&other, "back", ("west", "east"), "W")?;
            let skipped = |node, link, topics: &[&str]| {
                wait_until("the copies are skipped", LIMIT, || {
                    let tasks = run(node, &format!("link task list {link}"))?;
                    topics.iter().try_for_each(|topic| has(&tasks, &[&format!("'{topic}': is not mirrored")]))
                })
            };
            skipped(&other, "back", &["Eorders", "Eempty", "Efailed", "Eledger", "mm2_copied"])?;
            skipped(&node, "there", &["Worders", "Wreorders"])?;
            let back = other.get_json("/kafka/v3/clusters/east/links/back")?;
            ensure!(back["topic_names"] == serde_json::json!(["Worders", "Wreorders"]), "{back:#}");
            wait_until("no selected topic lacks a mirror", LIMIT, || {
                let dry_run = run(&node, "mirror failover Eorders --link there --dry-run")?;
                ensure!(!dry_run.contains("it has no mirror"), "{dry_run}");
                Ok(())
            })?;
            run(&node, "link pause there")?;
            new_topic(&east, "unseen", 1)?;
            has(
                &run(&node, "mirror failover Eorders --link there --dry-run")?,
                &["'unseen'", "it has no mirror"],
            )
        })
    });
}

/// Each link has its own fleet. Without a prefix, only the held configs show which topic is the original.
#[test]
fn a_ring_is_mirrored_as_far_as_the_last_cluster() {
    Scenario::share("ring", |scenario| {
        scenario.sampled_versions(|_, parent| {
            let runtime =
                tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
            let start = |name: &str, seed| {
                let settings = |brokers| Settings::new(name, brokers, seed);
                runtime.block_on(TcpCluster::listen(
                    Ipv4Addr::LOCALHOST.into(),
                    &[0],
                    settings,
                    system_clock(),
                ))
            };
            let ring = [start("a", 1)?, start("b", 2)?, start("c", 3)?];
            for (topic, records) in [("orders", 10), ("empty", 0)] {
                create_topic(&ring[0].bootstrap, topic, 1, &[])?;
                write_keyed(&ring[0].bootstrap, topic, 0, records)?;
            }
            let mut fleets = Vec::new();
            for from in 0..ring.len() {
                let node = Node::bootstrap(&format!("fleet-{from}"), parent)?;
                for (name, cluster) in [("from", &ring[from]), ("to", &ring[(from + 1) % ring.len()])] {
                    run(&node, &format!("cluster create {name} --bootstrap-server {}", cluster.bootstrap))?;
                }
                run(
                    &node,
                    &format!("link create ring --source from --destination to --config {ALL_TOPICS}"),
                )?;
                fleets.push(node);
            }
            wait_until("the last link skips both topics", LIMIT, || {
                let skipped = ["'orders': is not mirrored back", "'empty': is not mirrored yet"];
                has(&run(&fleets[2], "link task list ring")?, &skipped)
            })
        })
    });
}

#[test]
fn a_restore_keeps_committed_offsets_and_a_rebuilt_destination_has_a_way_out() {
    Scenario::share("way-back", |scenario| {
        scenario.sampled_versions(|version, parent| {
            let mut fixture = LinkFixture::start(scenario, version, parent, &[])?;
            restore(&mut fixture)?;
            fail_over_during_restore(&mut fixture)?;
            rebuild(&mut fixture, &parent.join("links.yaml"))
        })
    });
}

fn restore(fixture: &mut LinkFixture) -> Result<()> {
    let (east, west) = (fixture.east.bootstrap(), fixture.west.bootstrap());
    run(&fixture.node, &format!("link update {LINK} --config {SOME_GROUPS}"))?;
    for topic in ["orders", PURGED] {
        // Kafka Streams creates a repartition topic without a retention limit.
        create_topic(&east, topic, 1, &[("retention.ms", "-1")])?;
        write_keyed(&east, topic, 0, 1_000)?;
        fixture.mirror(&[topic])?;
        fixture.settle(topic, LIMIT)?;
    }
    let node = &mut fixture.node;
    run(node, &format!("mirror failover --pattern .* --link {LINK} --yes --wait=2m"))?;
    for (cluster, topic, records) in [(&east, "orders", 30), (&west, "orders", 200), (&east, PURGED, 4)] {
        write_keyed(cluster, topic, 0, records)?;
    }
    delete_records(&west, PURGED, &[(0, 900)])?;
    // Each group has its offset before and after the restore.
    let groups =
        [("local", 700, 700), ("ahead", 1_020, 1_000), ("synced", 900, 400), ("synced-idle", 50, 50)];
    for (group, before, _) in groups {
        commit_offsets(&east, group, "orders", &[(0, before)])?;
    }
    commit_offsets(&west, "synced", "orders", &[(0, 400)])?;

    let dry_run = format!("mirror truncate-and-restore --pattern .* --link {LINK} --dry-run");
    let refusal = exits_with(1, node, &dry_run)?;
    let hint =
        refusal.lines().find_map(|line| line.split_once("create one with: lockstep ")).context("a hint")?.1;
    run(
        node,
        "link create bare --source west --destination east --config consumer.offset.sync.enable=false",
    )?;
    let warning = "syncs consumer offsets and the reverse link 'bare' does not";
    has(&run(node, &dry_run)?, &[warning, "'ahead', 'local'", "app-repartition (4 offsets"])?;
    run(node, "link delete bare --yes")?;
    run(node, &hint.replace('\'', ""))?;
    let output =
        run(node, &format!("mirror truncate-and-restore orders --link {LINK} --discard --yes --wait=false"))?;
    // East has no authorizer.
    let warnings = Vec::from_iter(output.lines().filter(|line| line.contains("warning")));
    ensure!(matches!(warnings[..], [only] if only.contains("are not blocked")), "{output}");
    node.kill9()?;
    node.restart()?;
    wait_until("each group has its offset, and none is pending", LIMIT, || {
        for (group, _, after) in groups {
            let found = committed_offsets(&east, group, "orders", 1)?;
            ensure!(found.get(&0) == Some(&after), "{group}: {found:?}");
        }
        let tasks = run(node, "link task list east-back")?;
        ensure!(!tasks.contains("RestoreGroupOffsets"), "{tasks}");
        Ok(())
    })?;
    let delete = "mirror delete orders --link east-back --delete-topic";
    for (code, flags) in [(0, "--dry-run"), (2, "")] {
        has(&exits_with(code, node, &format!("{delete} {flags}"))?, &["offsets of groups 'ahead', 'local'"])?;
    }
    run(node, &format!("link update {LINK} --config consumer.offset.sync.enable=false"))?;
    has(
        &run(node, "mirror reverse-and-start orders --link east-back --dry-run")?,
        &["syncs consumer offsets and"],
    )?;
    Ok(())
}

/// The mirror is too slow to reach the saved offset, so its stop must commit the offset at which the topic ends.
fn fail_over_during_restore(fixture: &mut LinkFixture) -> Result<()> {
    let east = fixture.east.bootstrap();
    new_topic(&fixture.east, "slow", 300_000)?;
    commit_offsets(&east, "local", "slow", &[(0, 300_000)])?;
    fixture.mirror(&["slow"])?;
    fixture.settle("slow", LIMIT)?;
    let node = &fixture.node;
    run(node, &format!("mirror failover slow --link {LINK} --yes --wait=2m"))?;
    run(node, "link update east-back --config throughput.max.bytes.per.second=8000")?;
    run(node, &format!("mirror truncate-and-restore slow --link {LINK} --yes --wait=2m"))?;
    wait_until("the group waits", LIMIT, || {
        has(&run(node, "link task list east-back")?, &["to reach offset 300000"])
    })?;
    run(node, "mirror failover slow --link east-back --yes --wait=2m")?;
    let ends = stopped::ends(&node.mirror_json("east", "east-back", "slow")?)?;
    let found = committed_offsets(&east, "local", "slow", 1)?;
    ensure!(found == ends && ends[&0] < 300_000, "{found:?}, {ends:?}");
    Ok(())
}

fn rebuild(LinkFixture { east, node, .. }: &mut LinkFixture, file: &std::path::Path) -> Result<()> {
    east.kill(1)?;
    east.start_as_other_cluster(1)?;
    for command in [
        "link delete east-back --yes",
        "link delete east-back --yes --failover-mirrors",
        "link create new --source west --destination east",
        &format!("cluster update east --bootstrap-server {}", east.bootstrap()),
    ] {
        has(&exits_with(1, node, command)?, &["--abandon-mirrors"])?;
    }
    let report = exits_with(1, node, "doctor --link east-back")?;
    let steps = ["link delete east-back --cluster east --abandon-mirrors", "cluster delete east"];
    has(&report, &steps)?;
    ensure!(!report.contains("mirror resume"), "{report}");
    run(node, &format!("link delete {LINK} --failover-mirrors --yes"))?;
    std::fs::write(file, node.cli_output(&["export"])?.stdout)?;
    run(node, &format!("{} --yes", steps[0]))?;
    run(node, steps[1])?;
    node.cli(&["apply", "-f", file.to_str().context("a path")?])?;
    wait_until("the topic is mirrored again", LIMIT, || {
        let offsets = mirrored(&mut RawReader::new(&east.bootstrap())?, "orders")?;
        ensure!(offsets >= 1_200, "{offsets}");
        Ok(())
    })
}
