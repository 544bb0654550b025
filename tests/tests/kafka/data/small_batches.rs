//! Tests that small batches are coalesced when they are queued together. Every record keeps its contents and
//! its offset.

use std::time::Duration;

use anyhow::{Result, ensure};
use tests::load::{Load, LoadConfig, Profile, create_topic};
use tests::lockstep::link_fixture::{LINK, LinkFixture};
use tests::support::scenario::Scenario;
use tests::verify::compare::{self, ComparisonCounts};

const COALESCED: &str = "joined";
const NOT_COALESCED: &str = "apart";
const PARTITIONS: i32 = 2;
/// At this rate, each partition gets dozens of batches in a tenth of a second.
const RECORDS_PER_SECOND: u32 = 2_000;
const ENOUGH: u64 = 4_000;
const WRITTEN_LIMIT: Duration = Duration::from_secs(60);
const CATCH_UP_LIMIT: Duration = Duration::from_secs(120);
const KILLS: u32 = 3;

/// Producers that linger briefly or not at all.
const SMALL: [Profile; 3] = [
    Profile { codec: "none", idempotent: true, linger_ms: 0, batch_records_max: 1 },
    Profile { codec: "none", idempotent: false, linger_ms: 5, batch_records_max: 5 },
    Profile { codec: "lz4", idempotent: true, linger_ms: 5, batch_records_max: 3 },
];

#[test]
fn small_batches_are_coalesced_exactly_despite_kills() {
    Scenario::run("small-batches", |scenario| {
        scenario.sampled_versions(|version, parent| {
            let mut fixture = LinkFixture::start(scenario, version, parent, &[])?;
            let joined = mirror(&mut fixture, COALESCED, KILLS)?;
            ensure!(joined.right_batches < joined.batches, "nothing was joined: {joined:?}");
            fixture.node.cli(&["link", "update", LINK, "--config", "batch.coalesce=off"])?;
            let apart = mirror(&mut fixture, NOT_COALESCED, 1)?;
            ensure!(apart.right_batches == apart.batches, "joined though it is off: {apart:?}");
            fixture.node.sigterm()
        })
    });
}

/// Mirrors a load of small batches while the node is killed, and returns the counts of the comparison.
fn mirror(fixture: &mut LinkFixture, topic: &str, kills: u32) -> Result<ComparisonCounts> {
    create_topic(&fixture.east.bootstrap(), topic, PARTITIONS, &[])?;
    let load = Load::start(&LoadConfig {
        bootstrap: fixture.east.bootstrap(),
        topic: topic.to_owned(),
        partitions: PARTITIONS,
        profiles: SMALL.to_vec(),
        records_per_second: RECORDS_PER_SECOND,
        seed: fixture.seed,
        age: Duration::ZERO,
    })?;
    fixture.mirror(&[topic])?;
    for _ in 0..kills {
        fixture.kill_while_mirroring(topic)?;
    }
    load.wait_acknowledged(ENOUGH, WRITTEN_LIMIT)?;
    let written = load.stop()?.total();
    fixture.settle(topic, CATCH_UP_LIMIT)?;
    let (source, mirror) = fixture.sides(topic);
    let (by_batch, by_record) =
        (compare::raw_batches(&source, &mirror)?, compare::records(&source, &mirror)?);
    eprintln!("{topic}: equal by batch {by_batch:?}, by record {by_record:?}");
    ensure!(by_batch.records == written && by_record.records == written, "{written} were acknowledged");
    Ok(by_batch)
}
