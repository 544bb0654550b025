//! One node with one link. Cases share their brokers, so the names of topics and groups start with the case's name.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests::kafka::client::{Batching, write_records};
use tests::kafka::groups::{self, CommittedOffsets};
use tests::load::transactions::TransactionalProducer;
use tests::load::{Load, LoadConfig, PROFILES, create_topic};
use tests::lockstep::mirror::mirrored;
use tests::lockstep::node::Node;
use tests::poll_until;
use tests::support::scenario::Scenario;
use tests::verify::compare::{self, Side, View};
use tests::verify::image::{check_exact, check_filled_with_records, compare_images};
use tests::verify::stopped;
use tests::verify::wire::{Marker, RawReader};

pub const EAST: &str = "east";
pub const WEST: &str = "west";
pub const PARTITIONS: i32 = 2;
/// The number of records that [`Case::write`] adds to each partition.
pub const RECORDS: u32 = 50;
const RECORDS_PER_SECOND: u32 = 200;
/// Long enough for two waits for a former owner on a busy machine.
const LIMIT: Duration = Duration::from_secs(100);
const POLL: Duration = Duration::from_millis(500);

pub struct Case<'a> {
    pub scenario: &'a Scenario,
    /// The name of the node and of the link.
    pub name: &'a str,
    pub node: Node,
    /// The addresses for the test's own clients, which pass no proxy.
    pub source: String,
    pub destination: String,
    /// Further `KEY=VALUE` settings of the link.
    pub configs: &'a [&'a str],
}

impl<'a> Case<'a> {
    pub fn start(scenario: &'a Scenario, name: &'a str, source: &str, destination: &str) -> Result<Case<'a>> {
        let node = Node::bootstrap(name, scenario.directory())?;
        Ok(Case {
            scenario,
            name,
            node,
            source: source.to_owned(),
            destination: destination.to_owned(),
            configs: &[],
        })
    }

    /// Registers the clusters with these addresses, and creates a link that syncs the case's group.
    pub fn link(&self, source: &str, destination: &str) -> Result<()> {
        for (cluster, address) in [(EAST, source), (WEST, destination)] {
            self.node.cli(&["cluster", "create", cluster, "--bootstrap-server", address])?;
        }
        let filter = format!(r#"{{"name":"{}","patternType":"LITERAL","filterType":"INCLUDE"}}"#, self.name);
        let groups = format!(r#"consumer.offset.group.filters={{"groupFilters":[{filter}]}}"#);
        let syncs = "consumer.offset.sync.enable=true,consumer.offset.sync.ms=2000,topic.config.sync.ms=2000";
        let create = ["link", "create", self.name, "--source", EAST, "--destination", WEST];
        let mut arguments = [&create[..], &["--config", syncs, "--config", &groups]].concat();
        arguments.extend(self.configs.iter().flat_map(|config| ["--config", config]));
        self.node.cli(&arguments).map(drop)
    }

    /// Runs a `mirror` command on the link.
    pub fn mirror(&self, arguments: &[&str]) -> Result<String> {
        self.node.cli(&[&["mirror"], arguments, &["--link", self.name]].concat())
    }

    pub fn status(&self, topic: &str) -> Result<Value> {
        self.node.mirror_json(WEST, self.name, topic)
    }

    pub fn kill_and_restart(&mut self) -> Result<()> {
        self.node.kill9()?;
        self.node.restart()
    }

    /// Kills and restarts the node while it mirrors the records of running producers.
    pub fn kill_under_load(&mut self, topic: &str) -> Result<()> {
        let mut reader = RawReader::new(&self.destination)?;
        let busy = mirrored(&mut reader, topic)? + i64::from(RECORDS_PER_SECOND);
        let config =
            LoadConfig::fresh(&self.source, topic, PARTITIONS, RECORDS_PER_SECOND, self.scenario.seed());
        let load = Load::start(&config)?;
        self.wait(topic, "the load's records", || Ok(mirrored(&mut reader, topic)? >= busy))?;
        self.kill_and_restart()?;
        load.stop().map(drop)
    }

    /// Creates a source topic with some records, and returns its name.
    pub fn topic(&self, suffix: &str) -> Result<String> {
        let topic = format!("{}.{suffix}", self.name);
        create_topic(&self.source, &topic, PARTITIONS, &[])?;
        self.write(&topic).map(|()| topic)
    }

    pub fn write(&self, topic: &str) -> Result<()> {
        (0..PARTITIONS).try_for_each(|partition| {
            write_records(&self.source, topic, partition, RECORDS, Batching::Large).map(drop)
        })
    }

    /// Writes an aborted transaction between two committed ones, and waits for their markers.
    pub fn write_transactions(&self, topic: &str) -> Result<()> {
        let mut reader = RawReader::new(&self.source)?;
        let mut expected = reader.ends(topic)?;
        let mut producer = TransactionalProducer::new(&self.source, topic, topic, PROFILES[0])?;
        let mut rng = self.scenario.rng();
        for outcome in [Marker::Commit, Marker::Abort, Marker::Commit] {
            producer.begin()?;
            for (partition, (_, end)) in &mut expected {
                producer.write(*partition, &mut rng)?;
                // One offset for the record, and one for the marker.
                *end += 2;
            }
            producer.end(outcome)?;
        }
        self.wait(topic, "the source's markers", || Ok(reader.ends(topic)? == expected))
    }

    /// Waits for a condition. A failure shows the status of the topic's mirror.
    pub fn wait(&self, topic: &str, what: &str, mut holds: impl FnMut() -> Result<bool>) -> Result<()> {
        let mut last = Ok(false);
        let held = poll_until(LIMIT, POLL, || {
            last = holds();
            matches!(last, Ok(true)).then_some(())
        });
        held.with_context(|| {
            format!(
                "{topic}: timed out waiting for {what} ({last:?}): {}",
                self.status(topic).unwrap_or_default()
            )
        })
    }

    /// Waits until both topics have the same offset ranges, and returns them for a comparison.
    pub fn caught_up(&self, topic: &str) -> Result<(Side, Side)> {
        let ends = Some(RawReader::new(&self.source)?.ends(topic)?);
        let mut reader = RawReader::new(&self.destination)?;
        self.wait(topic, "the source's offsets", || Ok(reader.ends_if_exists(topic)? == ends))?;
        let side =
            |name, bootstrap: &str| Side { name, bootstrap: bootstrap.to_owned(), topic: topic.to_owned() };
        Ok((side("source", &self.source), side("mirror", &self.destination)))
    }

    /// Compares the topics with both readers. Each gap must be filled with markers.
    pub fn check_exact(&self, topic: &str) -> Result<()> {
        let (source, mirror) = self.caught_up(topic)?;
        compare_images(&source, &mirror, check_exact)?;
        compare::records_as((&source, View::Committed), (&mirror, View::Uncommitted)).map(drop)
    }

    /// Compares the topics with both readers. Each gap must be filled with records.
    pub fn check_filled_with_records(&self, topic: &str) -> Result<()> {
        let (source, mirror) = self.caught_up(topic)?;
        ensure!(
            compare_images(&source, &mirror, check_filled_with_records)?.fillers > 0,
            "{topic} has no fillers"
        );
        compare::records_as((&source, View::Committed), (&mirror, View::WithoutFillers)).map(drop)
    }

    /// Commits an offset at the source, and waits for it at the destination.
    pub fn check_offset_sync(&self, topic: &str) -> Result<()> {
        let offsets = [(0, 20), (1, 7)];
        groups::commit_offsets(&self.source, self.name, topic, &offsets)?;
        self.wait(topic, "the committed offsets", || {
            let synced = groups::committed_offsets(&self.destination, self.name, topic, PARTITIONS)?;
            Ok(synced == CommittedOffsets::from(offsets))
        })
    }

    /// Waits until the mirror has stopped with all of the source's offsets, and writes to it. Returns its status.
    pub fn check_stopped(&self, topic: &str) -> Result<Value> {
        self.wait(topic, "the stop", || Ok(self.status(topic)?["mirror_status"] == "STOPPED"))?;
        let status = self.status(topic)?;
        let source = RawReader::new(&self.source)?.ends(topic)?;
        let source_ends = source.into_iter().map(|(partition, (_, end))| (partition, end));
        ensure!(
            source_ends.eq(stopped::ends(&status)?),
            "{topic} does not end where its source ends: {status}"
        );
        write_records(&self.destination, topic, 0, 1, Batching::Single)?;
        Ok(status)
    }

    /// Promotes the mirrors, and checks that their results are complete. If the source's configs cannot be restored,
    /// each result must instead be incomplete, with that as its only remark.
    pub fn promote(&self, topics: &[&str], restores_configs: bool) -> Result<()> {
        for topic in topics {
            self.mirror(&["promote", topic, "--yes"])?;
        }
        for topic in topics {
            let status = self.check_stopped(topic)?;
            let remarks =
                status["mirror_state_transition_errors"].as_array().context("no list of remarks")?;
            let is_about_configs =
                matches!(&remarks[..], [only] if only.to_string().contains("held while mirroring"));
            ensure!(status["stop_result"]["complete"] == restores_configs, "a wrong result: {status}");
            ensure!(restores_configs || is_about_configs, "wrong remarks: {status}");
        }
        Ok(())
    }

    /// Checks that `cluster describe` shows exactly these capabilities as missing, and returns its JSON.
    pub fn check_missing(&self, cluster: &str, expected: &[&str]) -> Result<Value> {
        let described: Value =
            serde_json::from_str(&self.node.cli(&["cluster", "describe", cluster, "-o", "json"])?)?;
        let missing = capabilities_in_state(&described, "MISSING")?;
        ensure!(
            missing == BTreeSet::from_iter(expected.iter().copied()),
            "{cluster} lacks {missing:?}: {described}"
        );
        let text = self.node.cli(&["cluster", "describe", cluster])?;
        ensure!(expected.iter().all(|name| text.contains(name)), "a missing capability is not shown: {text}");
        Ok(described)
    }

    /// Checks that the mirror's weaker guarantees name exactly these capabilities of the cluster in `role`.
    pub fn check_weaker_guarantees(&self, topic: &str, role: &str, expected: &[&str]) -> Result<()> {
        let (status, text) = (self.status(topic)?, self.mirror(&["describe", topic])?);
        let sentences = &status["weaker_guarantees"];
        let is_named = |name: &&str| {
            sentences.to_string().contains(&format!("the {role} lacks the capability {name} "))
                && text.contains(name)
        };
        let count = sentences.as_array().map_or(0, Vec::len);
        ensure!(
            count == expected.len() && expected.iter().all(is_named),
            "not {expected:?}: {sentences}\n{text}"
        );
        Ok(())
    }
}

/// Returns the names of a described cluster's capabilities that have this state.
pub fn capabilities_in_state<'a>(cluster: &'a Value, state: &str) -> Result<BTreeSet<&'a str>> {
    let rows = cluster["capabilities"].as_array().filter(|rows| !rows.is_empty());
    let rows = rows.with_context(|| format!("no capabilities in {cluster}"))?;
    Ok(rows.iter().filter(|row| row["state"] == state).filter_map(|row| row["name"].as_str()).collect())
}

/// Checks that a command has failed and has named the capability.
pub fn check_refusal<T>(outcome: Result<T>, capability: &str) -> Result<()> {
    let refusal = outcome.err().with_context(|| format!("a command succeeded without {capability}"))?;
    let is_named = format!("{refusal:#}").contains(&format!("lacks the capability {capability} "));
    ensure!(is_named, "the refusal does not name {capability}: {refusal:#}");
    Ok(())
}
