//! Checks for a stopped mirror topic: where the mirrored records end, and that clients can append after them.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::kafka::tools;
use crate::load::Load;
use crate::verify::wire::RawReader;

const WRITTEN: u64 = 1_500;
const WRITTEN_LIMIT: Duration = Duration::from_secs(60);
/// The number of records that each Java producer writes.
const OWN_WRITTEN: u64 = 600;

/// Returns the end offset of the mirrored records in each partition, as Lockstep reports it.
pub fn ends(mirror: &Value) -> Result<BTreeMap<i32, i64>> {
    let rows = mirror["mirror_lags"].as_array().context("no partitions")?;
    let end = |row: &Value| {
        let partition = row["partition"].as_i64().context("no partition")?;
        let end = row["mirror_end_offset"].as_i64().with_context(|| format!("no end in {row}"))?;
        Ok((i32::try_from(partition)?, end))
    };
    rows.iter().map(end).collect()
}

/// Returns whether the product says that the stop needed a fence.
pub fn is_fenced(mirror: &Value) -> bool {
    mirror["stop_result"]["fence_reason"].is_string()
}

/// Lets `load` write to the topic for a while, and returns the number of its records. Each acknowledged record must be
/// after the mirror's end exactly once. Every partition must have a fence marker if `is_fenced`, and none otherwise.
/// No other client may write.
pub fn write_after_stop(
    load: Load,
    (bootstrap, topic): (&str, &str),
    ends: &BTreeMap<i32, i64>,
    is_fenced: bool,
) -> Result<u64> {
    load.wait_acknowledged(load.acknowledged() + WRITTEN, WRITTEN_LIMIT)?;
    let report = load.stop()?;
    let mut reader = RawReader::new(bootstrap)?;
    for (partition, end) in ends {
        let log_end = reader.log_end(topic, *partition)?;
        let (mut own, mut fences) = (0, 0);
        for batch in reader.batches(topic, *partition, *end..log_end) {
            let batch = batch?;
            match batch.is_control() {
                true => fences += 1,
                false => own += u64::try_from(batch.record_count)?,
            }
        }
        let acknowledged = report.acknowledged.get(partition).copied().unwrap_or_default();
        ensure!(own == acknowledged, "partition {partition}: {own} records of {acknowledged} acknowledged");
        ensure!((fences >= 1) == is_fenced, "partition {partition} has {fences} markers after offset {end}");
    }
    eprintln!("{} own records behind the mirror's ends", report.total());
    Ok(report.total())
}

/// Writes to the topic with Kafka's Java client, first idempotently and then in transactions, and checks that
/// each record appears once. No other client may write.
pub fn write_with_java(bootstrap: &str, topic: &str, partitions: i32) -> Result<()> {
    let (records, server) = (OWN_WRITTEN.to_string(), format!("bootstrap.servers={bootstrap}"));
    let same = ["--topic", topic, "--num-records", &records, "--record-size", "100", "--throughput", "3000"];
    let transactional = ["--transactional-id", "own", "--transaction-duration-ms", "50"];
    for (more, is_in_transactions) in [(&[][..], false), (&transactional[..], true)] {
        let ends = RawReader::new(bootstrap)?.ends(topic)?;
        let properties = ["--producer-props", &server, "acks=all", "enable.idempotence=true"];
        tools::run("ProducerPerformance", &[&same[..], more, &properties].concat(), "")?;
        let mut reader = RawReader::new(bootstrap)?;
        let (mut found, mut commits) = (0, 0);
        for partition in 0..partitions {
            let end = reader.log_end(topic, partition)?;
            for batch in reader.batches(topic, partition, ends[&partition].1..end) {
                let batch = batch?;
                match batch.is_control() {
                    true => commits += 1,
                    false => found += u64::try_from(batch.record_count)?,
                }
            }
        }
        ensure!(found == OWN_WRITTEN, "{found} records of {OWN_WRITTEN} that {more:?} wrote");
        ensure!((commits > 0) == is_in_transactions, "{commits} markers of {more:?}");
    }
    Ok(())
}
