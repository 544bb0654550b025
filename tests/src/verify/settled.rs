//! Checks for a mirror whose source is idle: Lockstep reports it as active with no lag, and both readers find
//! the topics equal.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::kafka::cluster::KafkaCluster;
use crate::lockstep::node::Node;
use crate::poll_until;
use crate::verify::compare::{self, Side};

/// Lockstep updates the reported lag every few seconds.
const LAG_LIMIT: Duration = Duration::from_secs(30);
const LAG_POLL: Duration = Duration::from_millis(250);

/// Checks that the mirror is ACTIVE and that no partition has failed. A failure persists until an operator
/// acts, so this also detects earlier failures.
pub fn check_active(node: &Node, destination: &str, link: &str, topic: &str) -> Result<()> {
    check_status(&node.mirror_json(destination, link, topic)?, &["ACTIVE"])
}

/// Like [`check_active`], but also accepts a source that is temporarily unavailable.
pub fn check_not_failed(node: &Node, destination: &str, link: &str, topic: &str) -> Result<()> {
    check_status(&node.mirror_json(destination, link, topic)?, &["ACTIVE", "SOURCE_UNAVAILABLE"])
}

/// Like [`check_active`], but also accepts `PENDING_SYNCHRONIZE`. A mirror has that state for about a minute
/// after its prefix is trimmed.
pub fn check_active_or_starting(node: &Node, destination: &str, link: &str, topic: &str) -> Result<()> {
    check_status(&node.mirror_json(destination, link, topic)?, &["ACTIVE", "PENDING_SYNCHRONIZE"])
}

fn check_status(mirror: &Value, right: &[&str]) -> Result<()> {
    let is_right = right.iter().any(|status| mirror["mirror_status"] == *status);
    ensure!(is_right, "the mirror isn't {}: {mirror:#}", right.join(" or "));
    let failed = rows(mirror)?.iter().any(|row| row["state"] == "FAILED");
    ensure!(!failed, "the mirror has a failed partition: {mirror:#}");
    Ok(())
}

/// Waits until Lockstep reports a known lag of 0 for every partition.
pub fn wait_no_lag(node: &Node, destination: &str, link: &str, topic: &str) -> Result<()> {
    let mut last = Ok(Value::Null);
    let settled = poll_until(LAG_LIMIT, LAG_POLL, || {
        last = node.mirror_json(destination, link, topic);
        let rows = rows(last.as_ref().ok()?).ok()?;
        (!rows.is_empty() && rows.iter().all(|row| row["lag"] == 0)).then_some(())
    });
    settled.with_context(|| match &last {
        Ok(mirror) => format!("lag shown {LAG_LIMIT:?} after both ends were equal: {mirror:#}"),
        Err(error) => format!("no lag shown after {LAG_LIMIT:?}: {error:#}"),
    })
}

/// Compares the topics by raw batches and with librdkafka. Returns the number of records.
pub fn compare_topics(source: &KafkaCluster, destination: &KafkaCluster, topic: &str) -> Result<u64> {
    let source = Side { name: "source", bootstrap: source.bootstrap(), topic: topic.to_owned() };
    let destination =
        Side { name: "destination", bootstrap: destination.bootstrap(), topic: topic.to_owned() };
    let by_batch = compare::raw_batches(&source, &destination)?;
    let by_record = compare::records(&source, &destination)?;
    eprintln!("equal by batch {by_batch:?}, by record {by_record:?}");
    ensure!(by_batch.records == by_record.records, "{by_batch:?}, {by_record:?}");
    Ok(by_batch.records)
}

fn rows(mirror: &Value) -> Result<&Vec<Value>> {
    mirror["mirror_lags"].as_array().with_context(|| format!("no partitions in {mirror:#}"))
}
