//! Helpers that create a mirror topic with the same name as its source, wait for its progress and read its
//! status.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use crate::kafka::cluster::KafkaCluster;
use crate::lockstep::node::Node;
use crate::poll_until;
use crate::verify::wire::{RawReader, TopicEnds};

const POLL: Duration = Duration::from_millis(500);
const CREATED_LIMIT: Duration = Duration::from_secs(90);

/// Registers both clusters, creates a link and mirrors `topic`.
pub fn create_mirror(
    node: &Node,
    source: &KafkaCluster,
    destination: &KafkaCluster,
    link: &str,
    topic: &str,
) -> Result<()> {
    create_link(node, source, destination, link)?;
    node.cli(&["mirror", "create", topic, "--link", link])?;
    Ok(())
}

/// Mirrors `topic` from the source's latest offsets, and waits until Lockstep has resolved those offsets. The
/// mirror gets every record that is written after this function returns.
pub fn create_mirror_from_latest(
    node: &Node,
    destination: &KafkaCluster,
    link: &str,
    topic: &str,
) -> Result<()> {
    node.cli(&["mirror", "create", topic, "--link", link, "--config", "mirror.start.offset.spec=latest"])?;
    // The set-up resolves `latest` after the command has returned, and creates the topic after that.
    let mut reader = RawReader::new(&destination.bootstrap())?;
    let created = poll_until(CREATED_LIMIT, POLL, || reader.ends_if_exists(topic).transpose());
    created
        .with_context(|| format!("the mirror topic was not created:\n{}", describe(node, link, topic)))?
        .map(drop)
}

/// Registers both clusters and creates a link between them.
pub fn create_link(node: &Node, source: &KafkaCluster, destination: &KafkaCluster, link: &str) -> Result<()> {
    for cluster in [source, destination] {
        node.cli(&["cluster", "create", cluster.name(), "--bootstrap-server", &cluster.bootstrap()])?;
    }
    node.cli(&["link", "create", link, "--source", source.name(), "--destination", destination.name()])?;
    Ok(())
}

/// Returns the number of offsets at the destination, summed over all partitions, or 0 if the topic does not
/// exist.
pub fn mirrored(destination: &mut RawReader, topic: &str) -> Result<i64> {
    let ends = destination.ends_if_exists(topic)?.unwrap_or_default();
    Ok(ends.values().map(|(_, end)| end).sum())
}

/// Waits until every mirror partition has the same offset range as its source partition. The source must be
/// idle.
pub fn wait_caught_up(
    node: &mut Node,
    source: &KafkaCluster,
    destination: &KafkaCluster,
    (link, topic): (&str, &str),
    limit: Duration,
) -> Result<()> {
    wait_caught_up_while(node, source, destination, (link, topic), limit, Node::check_running)
}

/// Like [`wait_caught_up`], but stops early if `check` returns an error.
pub fn wait_caught_up_while(
    node: &mut Node,
    source: &KafkaCluster,
    destination: &KafkaCluster,
    (link, topic): (&str, &str),
    limit: Duration,
    check: impl Fn(&mut Node) -> Result<()>,
) -> Result<()> {
    let mut source = RawReader::new(&source.bootstrap())?;
    let wanted = source.ends(topic)?;
    let mut reader = RawReader::new(&destination.bootstrap())?;
    let deadline = Instant::now() + limit;
    loop {
        let found = reader.ends_if_exists(topic)?.unwrap_or_default();
        if is_caught_up(&mut source, topic, &wanted, &found)? {
            return Ok(());
        }
        check(node)?;
        if Instant::now() >= deadline {
            bail!(
                "the mirror has not caught up after {limit:?}\n{}\n{}",
                ends_table(&wanted, &found),
                describe(node, link, topic)
            );
        }
        std::thread::sleep(POLL);
    }
}

/// Returns whether the log end and log start offsets match. If the source's log begins with a compaction hole, the
/// mirror may start inside the hole or at its end.
fn is_caught_up(source: &mut RawReader, topic: &str, wanted: &TopicEnds, found: &TopicEnds) -> Result<bool> {
    for (partition, (first, next)) in wanted {
        let Some((mirror_first, mirror_next)) = found.get(partition) else { return Ok(false) };
        if next != mirror_next || mirror_first < first {
            return Ok(false);
        }
        if mirror_first > first {
            let batches = source.fetch(topic, *partition, *first)?;
            if batches.first().is_none_or(|batch| batch.base_offset < *mirror_first) {
                return Ok(false);
            }
        }
    }
    Ok(found.len() == wanted.len())
}

/// Formats the offset ranges that differ, with one line for each partition.
pub fn ends_table(source: &TopicEnds, destination: &TopicEnds) -> String {
    let mut lines = vec!["partition: (first, next) offset at the source, at the destination".to_owned()];
    for (partition, ends) in source {
        let found = destination.get(partition);
        if found != Some(ends) {
            lines.push(format!("{partition:9}: {ends:?}, {found:?}"));
        }
    }
    lines.join("\n")
}

/// Returns the output of `mirror describe`, or the error if the command fails.
pub fn describe(node: &Node, link: &str, topic: &str) -> String {
    let output = node.cli(&["mirror", "describe", topic, "--link", link, "-o", "json"]);
    output.unwrap_or_else(|error| format!("{error:#}"))
}
