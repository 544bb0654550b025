//! Tests two extreme cases: the largest record that brokers accept by default, and a gap so large that its
//! owner and the partition leader can be killed while it is filled.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rand::Rng;
use tests::kafka::admin::placement;
use tests::kafka::artifacts::KAFKA_DEFAULT;
use tests::kafka::client::{write_key, write_values};
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::load::compaction::{self, check_compacted, wait_compacted, write_commits};
use tests::load::{create_topic, now_ms};
use tests::lockstep::link_fixture::{LINK, LinkFixture, WEST};
use tests::lockstep::mirror::{create_link, describe, mirrored};
use tests::lockstep::node::Node;
use tests::poll_until;
use tests::support::scenario::Scenario;
use tests::verify::compare;
use tests::verify::image::{check_exact, compare_images, read_both};
use tests::verify::wire::RawReader;

const TOPIC: &str = "extreme";
/// This size exceeds a link's credit and is just below the 100 MiB of `socket.request.max.bytes`.
const RECORD_BYTES: usize = 99 * 1024 * 1024;
/// Filling this hole takes forty marker requests.
const HOLE_OFFSETS: u32 = 200_000;
/// The number of records that are written during the fill, and again after it.
const LIVE_COMMITS: u32 = 10_000;
/// This wait exceeds `segment.ms`, because only rolled segments are compacted.
const SEGMENT_ENDS: Duration = Duration::from_millis(1_500);
const BROKERS: u16 = 3;
/// This limit covers the wait for markers in doubt, and the seconds until a killed broker is detected.
const LIMIT: Duration = Duration::from_secs(240);
const POLL: Duration = Duration::from_millis(10);

#[test]
fn a_record_of_99_mib_is_mirrored_between_small_ones() {
    Scenario::share("largest-record", |scenario| {
        let mut fixture = LinkFixture::start(scenario, KAFKA_DEFAULT, scenario.directory(), &[])?;
        let bootstrap = fixture.east.bootstrap();
        create_topic(&bootstrap, TOPIC, 1, &[("max.message.bytes", "104857600")])?;
        let mut large = vec![0; RECORD_BYTES];
        fixture.rng.fill_bytes(&mut large);
        for value in [b"before", &large[..], b"behind"] {
            write_values(&bootstrap, TOPIC, 0, &[value], now_ms())?;
        }
        fixture.mirror(&[TOPIC])?;
        fixture.settle(TOPIC, LIMIT)?;
        let (source, mirror) = fixture.sides(TOPIC);
        let raw = compare_images(&source, &mirror, check_exact)?;
        ensure!(raw.records == 3, "{raw:?}");
        fixture.node.sigterm()
    });
}

#[test]
fn huge_gap_is_exact_after_owner_and_leader_are_killed() {
    Scenario::share("huge-hole", |scenario| {
        scenario.sampled_versions(|version, parent| fill_through_kills(start(scenario, version, parent)?))
    });
}

fn start(scenario: &Scenario, version: &str, parent: &Path) -> Result<LinkFixture> {
    let of = |name| KafkaConfig::single(name, parent).version(version);
    let cleans =
        compaction::BROKER_PROPERTIES.iter().fold(of("east"), |all, (key, value)| all.property(key, value));
    let east = KafkaCluster::start(cleans)?;
    let west = KafkaCluster::start(KafkaConfig { brokers: BROKERS, ..of(WEST) })?;
    let node = Node::bootstrap("node-1", parent)?;
    create_link(&node, &east, &west, LINK)?;
    Ok(LinkFixture { east, west, node, rng: scenario.rng(), seed: scenario.seed() })
}

fn fill_through_kills(mut fixture: LinkFixture) -> Result<()> {
    let (source, mirror) = fixture.sides(TOPIC);
    let configs: Vec<_> =
        compaction::TOPIC_CONFIGS.into_iter().chain([("cleanup.policy", "compact")]).collect();
    create_topic(&source.bootstrap, TOPIC, 1, &configs)?;
    write_key(&source.bootstrap, TOPIC, 0, "before", Some("the hole"))?;
    write_commits(&source.bootstrap, TOPIC, 0, HOLE_OFFSETS)?;
    std::thread::sleep(SEGMENT_ENDS);
    write_key(&source.bootstrap, TOPIC, 0, "behind", Some("the hole"))?;
    wait_compacted(&source, LIMIT, |traces| traces.records < 100)?;

    fixture.mirror(&[TOPIC])?;
    let mut reader = RawReader::new(&mirror.bootstrap)?;
    let begun = poll_until(LIMIT, POLL, || mirrored(&mut reader, TOPIC).ok().filter(|end| *end > 1_000));
    begun.with_context(|| format!("nothing is filled: {}", describe(&fixture.node, LINK, TOPIC)))?;
    fixture.node.kill9()?;
    let end = mirrored(&mut reader, TOPIC)?;
    ensure!(end < i64::from(HOLE_OFFSETS), "the kill came too late to prove anything: at {end}");
    let leader = u16::try_from(placement(&mirror.bootstrap, TOPIC)?[&0].leader)?;
    fixture.west.kill(leader)?;
    eprintln!("the node and broker {leader} were killed at offset {end}");
    fixture.node.restart()?;
    fixture.west.restart(leader)?;

    for _ in 0..2 {
        write_commits(&source.bootstrap, TOPIC, 0, LIVE_COMMITS)?;
        fixture.settle(TOPIC, LIMIT)?;
    }
    for (one, two) in &read_both(&source, &mirror)? {
        let agreed = check_compacted(one, two)?;
        ensure!(agreed.keys > 2 && agreed.at_both >= agreed.keys as u64, "{agreed:?}");
    }
    ensure!(
        compare::latest_by_key(&source)? == compare::latest_by_key(&mirror)?,
        "a client ends with other values"
    );
    fixture.node.sigterm()
}
