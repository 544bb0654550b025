//! The steps that turn mirror topics into ordinary topics.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests::kafka::acls::acls;
use tests::kafka::client::{Batching, write_records};
use tests::kafka::groups::{commit_offsets, committed_offsets};
use tests::load::create_topic;
use tests::lockstep::link_fixture::LINK;
use tests::verify::wire::RawReader;
use tests::verify::{compare, stopped};

use super::fixture::{Fixture, PARTITIONS};
use super::records::{CODECS, TRANSACTIONS};
use super::syncs::{GROUP, WRITE_ACL};

const FAILED_OVER: &str = "failed-over";
const RECORDS: u32 = 100;
const RECORDS_PER_SECOND: u32 = 1_000;

pub fn promote(fixture: &mut Fixture) -> Result<()> {
    let (source, mirror) = fixture.sides(CODECS);
    // The promotion must include the records and the commit that immediately precede it.
    let last = write_records(&source.bootstrap, CODECS, 0, RECORDS, Batching::Large)?;
    commit_offsets(&source.bootstrap, GROUP, CODECS, &[(0, last.end)])?;
    let status = stop(fixture, "promote", CODECS)?;

    let ends = stopped::ends(&status)?;
    let source_ends = RawReader::new(&source.bootstrap)?.ends(CODECS)?;
    let is_complete = source_ends.iter().all(|(partition, (_, end))| ends.get(partition) == Some(end));
    ensure!(is_complete, "the mirror ends at {ends:?}, but the source has {source_ends:?}");
    compare::raw_up_to(&source, &mirror, &ends)?;
    let offsets = committed_offsets(&mirror.bootstrap, GROUP, CODECS, PARTITIONS)?;
    ensure!(offsets.get(&0) == Some(&last.end), "the last commit, {}, is missing from {offsets:?}", last.end);
    fixture.wait_until("the destination has the ACL that allows writes", || {
        let found = acls(&mirror.bootstrap)?;
        ensure!(found.contains(WRITE_ACL), "it has {found:?}");
        Ok(())
    })?;

    // The link carries a later write to another topic, so it had the chance to carry the first write too.
    for topic in [CODECS, TRANSACTIONS] {
        write_records(&source.bootstrap, topic, 0, RECORDS, Batching::Large)?;
    }
    fixture.wait_mirrored(TRANSACTIONS)?;
    check_only_clients_write(fixture, CODECS, &status)
}

pub fn fail_over(fixture: &mut Fixture) -> Result<()> {
    let (source, mirror) = fixture.sides(FAILED_OVER);
    create_topic(&source.bootstrap, FAILED_OVER, PARTITIONS, &[])?;
    fixture.create_mirror(FAILED_OVER)?;
    let load = fixture.start_load(&fixture.east.cluster, FAILED_OVER, RECORDS_PER_SECOND)?;
    fixture.wait_written(FAILED_OVER)?;
    fixture.wait_mirrored(FAILED_OVER)?;
    let mirrored = RawReader::new(&mirror.bootstrap)?.ends(FAILED_OVER)?;
    fixture.east.cluster.kill(1)?;
    drop(load);
    let status = stop(fixture, "failover", FAILED_OVER)?;

    let ends = stopped::ends(&status)?;
    let keeps_all = mirrored.iter().all(|(partition, (_, end))| ends.get(partition) >= Some(end));
    ensure!(keeps_all, "the mirror ends at {ends:?}, but it had {mirrored:?} before the failover");
    fixture.east.cluster.restart(1)?;
    fixture.wait_until("the restarted source serves the topic", || {
        RawReader::new(&source.bootstrap)?.ends(FAILED_OVER)
    })?;
    compare::raw_up_to(&source, &mirror, &ends)?;
    check_only_clients_write(fixture, FAILED_OVER, &status)
}

/// Runs `mirror promote` or `mirror failover`, and returns the mirror's status once it is STOPPED.
fn stop(fixture: &Fixture, command: &str, topic: &str) -> Result<Value> {
    fixture.fleet.any()?.cli(&["mirror", command, topic, "--link", LINK, "--yes"])?;
    fixture.wait_until(&format!("the mirror of '{topic}' is STOPPED"), || {
        let status = fixture.mirror(topic)?;
        ensure!(status["mirror_status"] == "STOPPED", "{status:#}");
        Ok(status)
    })
}

/// Writes to the stopped topic, and checks that exactly those records follow the mirrored records.
fn check_only_clients_write(fixture: &Fixture, topic: &str, status: &Value) -> Result<()> {
    let load = fixture.start_load(&fixture.west.cluster, topic, RECORDS_PER_SECOND)?;
    let (ends, is_fenced) = (stopped::ends(status)?, stopped::is_fenced(status));
    stopped::write_after_stop(load, (&fixture.destination(), topic), &ends, is_fenced)
        .context("only the destination's own clients may write after the stop")
        .map(drop)
}
