//! Tests promotions and failovers in both directions under load, with a node killed during each one. The
//! victim is usually the node that performs the stop, either while the promotion catches up or during the
//! fence.
//!
//! Every acknowledged record must be in the mirror or reported as lag. After the stop, Lockstep must not
//! change the topic's log, configs, committed offsets or ACLs.
//!
//! A normal run does one stop of each kind for each version. A long run does twenty.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use serde_json::Value;
use tests::kafka::acls::{acls, create as create_acls};
use tests::kafka::admin::set_topic_config;
use tests::kafka::client::own_topic_configs;
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::kafka::groups::{self, CommittedOffsets};
use tests::load::{Load, LoadConfig, LoadReport, create_topic};
use tests::lockstep::fleet::Fleet;
use tests::lockstep::mirror::mirrored;
use tests::lockstep::rounds::{Task, wait_rounds_on_all};
use tests::poll_until;
use tests::support::scenario::{self, Scenario};
use tests::verify::compare::{self, Side};
use tests::verify::stopped;
use tests::verify::wire::RawReader;

const NODES: usize = 3;
const PARTITIONS: i32 = 3;
const RECORDS_PER_SECOND: u32 = 400;
const WRITTEN: i64 = 400;
const IN_A_LONG_RUN: usize = 20;

const MIRRORED_LIMIT: Duration = Duration::from_secs(60);
/// This limit covers the quiet period of ten seconds, a partition takeover and the fence.
const STOP_LIMIT: Duration = Duration::from_secs(120);
const SYNCED_LIMIT: Duration = Duration::from_secs(30);
/// A producer at the source gets another acknowledgement within this time, even on a busy machine.
const WRITES_ON: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(200);
/// The delay between the command and a kill that hits while the promotion catches up.
const CATCHES_UP_MS: RangeInclusive<u64> = 0..=2_000;
/// The delay between the observed start of the fence and a kill, which hits the fence or the final syncs.
const FENCES_MS: RangeInclusive<u64> = 0..=60;
const FENCE_POLL: Duration = Duration::from_millis(5);
/// These rounds of the slowest sync also take longer than every retry delay.
const QUIET_ROUNDS: u32 = 3;

const SYNCS: &str =
    "consumer.offset.sync.enable=true,consumer.offset.sync.ms=1000,acl.sync.enable=true,acl.sync.ms=1000";
const ALL_GROUPS: &str = r#"consumer.offset.group.filters={"groupFilters":[{"name":"*","patternType":"LITERAL","filterType":"INCLUDE"}]}"#;
const ALL_ACLS: &str = r#"acl.filters={"aclFilters":[{"resourceFilter":{"resourceType":"topic","patternType":"any"},"accessFilter":{"operation":"any","permissionType":"any"}}]}"#;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stop {
    Promote,
    FailOver,
}

#[test]
fn stops_account_for_every_record_when_a_node_is_killed() {
    Scenario::share("fleet-promotions", |scenario| {
        scenario.every_version(|version, parent| Fixture::start(scenario, version, parent)?.run(version))
    });
}

/// Checks that every offset that the source had at the time of the command is mirrored or reported as lag.
fn check_mirrored_or_reported(mirror: &Value, known: &BTreeMap<i32, i64>) -> Result<()> {
    for row in mirror["mirror_lags"].as_array().context("no partitions")? {
        let number = |key: &str| row[key].as_i64().with_context(|| format!("no {key} in {row}"));
        let (partition, reported) =
            (i32::try_from(number("partition")?)?, number("mirror_end_offset")? + number("lag")?);
        ensure!(
            known[&partition] <= reported,
            "the source had {} offsets, and {reported} are told of: {row}",
            known[&partition]
        );
    }
    Ok(())
}

/// The state of a destination topic at the time of its stop.
#[derive(Debug, PartialEq, Eq)]
struct StoppedTopic {
    ends: BTreeMap<i32, (i64, i64)>,
    configs: BTreeMap<String, String>,
    committed_offsets: CommittedOffsets,
    acls: BTreeSet<String>,
}

struct Fixture {
    clusters: [KafkaCluster; 2],
    fleet: Fleet,
    rng: StdRng,
    seed: u64,
    /// The number of kills that hit the fencing node and left the mirror PENDING_STOPPED.
    kills_during_fence: usize,
}

/// A link with the indexes of its source and destination clusters.
#[derive(Clone, Copy, Debug)]
struct Direction {
    link: &'static str,
    from: usize,
    to: usize,
}

const DIRECTIONS: [Direction; 2] =
    [Direction { link: "east-west", from: 0, to: 1 }, Direction { link: "west-east", from: 1, to: 0 }];

impl Fixture {
    fn start(scenario: &Scenario, version: &str, parent: &Path) -> Result<Fixture> {
        let cluster = |name: &str| {
            let config = KafkaConfig::single(name, parent)
                .version(version)
                .property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
                .property("super.users", "User:ANONYMOUS");
            KafkaCluster::start(config)
        };
        let clusters = [cluster("east")?, cluster("west")?];
        let fleet = Fleet::bootstrap(parent, NODES, false)?;
        let node = fleet.any()?;
        for cluster in &clusters {
            node.cli(&["cluster", "create", cluster.name(), "--bootstrap-server", &cluster.bootstrap()])?;
        }
        for Direction { link, from, to } in DIRECTIONS {
            let (source, destination) = (clusters[from].name(), clusters[to].name());
            node.cli(&["link", "create", link, "--source", source, "--destination", destination])?;
            let mut update = vec!["link", "update", link];
            for config in SYNCS.split(',').chain([ALL_GROUPS, ALL_ACLS]) {
                update.extend(["--config", config]);
            }
            node.cli(&update)?;
        }
        Ok(Fixture { clusters, fleet, rng: scenario.rng(), seed: scenario.seed(), kills_during_fence: 0 })
    }

    fn run(mut self, version: &str) -> Result<()> {
        let of_each = if scenario::all_variants() { IN_A_LONG_RUN } else { 1 };
        let mut left = Vec::new();
        let mut ways = DIRECTIONS;
        for round in 0..of_each {
            ways.shuffle(&mut self.rng);
            for (stop, direction) in [Stop::Promote, Stop::FailOver].into_iter().zip(ways) {
                let topic =
                    format!("{}-{round}", if stop == Stop::Promote { "promoted" } else { "failed-over" });
                let found = self.stop_one(stop, direction, &topic);
                left.push((
                    direction,
                    topic,
                    found.with_context(|| format!("{stop:?} {round} of {direction:?}"))?,
                ));
            }
        }
        let links = DIRECTIONS.map(|direction| direction.link);
        wait_rounds_on_all(self.fleet.running(), &links, Task::TopicConfigs, QUIET_ROUNDS)?;
        for (way, topic, before) in &left {
            let now = self.snapshot(*way, topic)?;
            ensure!(now == *before, "{topic} changed after it had STOPPED\nfrom {before:#?}\nto {now:#?}");
        }
        eprintln!(
            "counted: Kafka {version}, {of_each} promotions and {of_each} failovers with a kill each, {} of them in the fence; \
             nothing followed",
            self.kills_during_fence
        );
        ensure!(
            self.kills_during_fence >= of_each / 2,
            "kills come too late to hit a fence: lower FENCES_MS"
        );
        self.fleet.shut_down()
    }

    /// Mirrors a topic under load and stops the mirror. Then changes every kind of synced state at the source.
    fn stop_one(&mut self, stop: Stop, direction: Direction, topic: &str) -> Result<StoppedTopic> {
        let (source, destination) =
            (self.clusters[direction.from].bootstrap(), self.clusters[direction.to].bootstrap());
        create_topic(&source, topic, PARTITIONS, &[("retention.ms", "86400000")])?;
        let load = self.load(&source, topic)?;
        self.fleet.any()?.cli(&["mirror", "create", topic, "--link", direction.link])?;
        // The ACLs are created after the mirror. For an unmirrored topic, the WRITE ACL would be synced too, and it
        // would stay after a failover.
        let reads = format!("ALLOW User:reader READ TOPIC LITERAL {topic} *");
        let writes = format!("ALLOW User:writer WRITE TOPIC LITERAL {topic} *");
        create_acls(&source, &[&reads, &writes])?;
        let on_mirror = BTreeSet::from([reads.clone(), writes.replace("WRITE", "DESCRIBE")]);
        let after_stop = BTreeSet::from([reads, writes]);
        let mut reader = RawReader::new(&destination)?;
        let begun = || mirrored(&mut reader, topic).map(|count| (count > WRITTEN).then_some(())).transpose();
        poll_until(MIRRORED_LIMIT, POLL, begun).unwrap_or_else(|| bail!("nothing mirrored"))?;
        let group = format!("readers-of-{topic}");
        groups::commit_offsets(&source, &group, topic, &[(0, 20)])?;
        // A failover writes the withheld ACLs as they were recorded. They are recorded once the reader's ACL is synced.
        let synced = || {
            let left = self.snapshot(direction, topic).ok()?;
            (left.committed_offsets == CommittedOffsets::from([(0, 20)]) && left.acls == on_mirror)
                .then_some(())
        };
        poll_until(SYNCED_LIMIT, POLL, synced)
            .context("its group or its reader's ACL isn't at the mirror")?;

        let known: BTreeMap<i32, i64> =
            RawReader::new(&source)?.ends(topic)?.into_iter().map(|(p, (_, end))| (p, end)).collect();
        let order = if stop == Stop::Promote { "promote" } else { "failover" };
        let (killed, report) = self.stop_and_kill((stop, order), direction, topic, load)?;
        // A promotion syncs the latest committed offsets.
        let mut positions = CommittedOffsets::from([(0, 20)]);
        positions.extend((stop == Stop::Promote).then_some((1, 30)));
        let mirror = self.wait_stopped(direction, topic)?;
        self.fleet.restart(&killed)?;
        self.account(direction, topic, &mirror, stop, &report)?;
        check_mirrored_or_reported(&mirror, &known)?;
        eprintln!("{order} of {topic} ({}): {killed} was killed", direction.link);

        let synced = poll_until(SYNCED_LIMIT, POLL, || {
            let left = self.snapshot(direction, topic).ok()?;
            (left.committed_offsets == positions && left.acls == after_stop).then_some(left)
        });
        let left = synced.with_context(|| {
            format!("its groups and ACLs aren't there: {:?}, {mirror}", self.snapshot(direction, topic))
        })?;
        groups::commit_offsets(&source, &group, topic, &[(0, 25), (2, 5)])?;
        create_acls(&source, &[&format!("ALLOW User:late READ TOPIC LITERAL {topic} *")])?;
        set_topic_config(&source, topic, "retention.ms", "43200000")?;
        self.load(&source, topic)?.stop()?;
        Ok(left)
    }

    /// Stops the mirror and kills a node during the stop. Returns the node's name and the load's final report.
    fn stop_and_kill(
        &mut self,
        (stop, order): (Stop, &str),
        direction: Direction,
        topic: &str,
        load: Load,
    ) -> Result<(String, LoadReport)> {
        let manager = self.fleet.any()?.manager(self.clusters[direction.to].name(), direction.link)?;
        let victim =
            if self.rng.random_ratio(3, 4) { manager.clone() } else { self.fleet.other_than(&manager)? };
        self.fleet.any()?.cli(&[
            "mirror",
            order,
            topic,
            "--link",
            direction.link,
            "--yes",
            "--wait=false",
        ])?;
        if stop == Stop::FailOver {
            self.kill_during_fence(direction, topic, &victim, &manager)?;
            // A failover does not wait for the source, whose producers keep writing.
            self.wait_stopped(direction, topic)?;
            load.wait_acknowledged(load.acknowledged() + 1, WRITES_ON)
                .context("nobody writes to the source any more")?;
            return Ok((victim, load.stop()?));
        }
        groups::commit_offsets(
            &self.clusters[direction.from].bootstrap(),
            &format!("readers-of-{topic}"),
            topic,
            &[(1, 30)],
        )?;
        if self.rng.random() {
            std::thread::sleep(Duration::from_millis(self.rng.random_range(CATCHES_UP_MS)));
            self.fleet.kill(&victim)?;
            return Ok((victim, load.stop()?));
        }
        // A promotion waits until the source is idle.
        let report = load.stop()?;
        let events = format!("/lockstep/v1/events?link={}&topic={topic}", direction.link);
        let has_caught_up =
            || self.fleet.any().ok()?.get_text(&events).ok()?.contains("CAUGHT_UP").then_some(());
        poll_until(STOP_LIMIT, FENCE_POLL, has_caught_up).context("it doesn't catch up")?;
        self.kill_during_fence(direction, topic, &victim, &manager)?;
        Ok((victim, report))
    }

    fn kill_during_fence(
        &mut self,
        direction: Direction,
        topic: &str,
        victim: &str,
        manager: &str,
    ) -> Result<()> {
        std::thread::sleep(Duration::from_millis(self.rng.random_range(FENCES_MS)));
        self.fleet.kill(victim)?;
        let is_left =
            victim == manager && self.mirror_status(direction, topic)?["mirror_status"] == "PENDING_STOPPED";
        self.kills_during_fence += usize::from(is_left);
        Ok(())
    }

    fn mirror_status(&self, direction: Direction, topic: &str) -> Result<Value> {
        self.fleet.any()?.mirror_json(self.clusters[direction.to].name(), direction.link, topic)
    }

    fn load(&self, bootstrap: &str, topic: &str) -> Result<Load> {
        Load::start(&LoadConfig::fresh(bootstrap, topic, PARTITIONS, RECORDS_PER_SECOND, self.seed))
    }

    fn wait_stopped(&self, direction: Direction, topic: &str) -> Result<Value> {
        let since = Instant::now();
        let mut last = None;
        let stopped = poll_until(STOP_LIMIT, POLL, || {
            last = Some(self.mirror_status(direction, topic));
            let mirror = last.as_ref()?.as_ref().ok()?;
            (mirror["mirror_status"] == "STOPPED").then(|| mirror.clone())
        });
        stopped.with_context(|| format!("not STOPPED after {:?}: {last:#?}", since.elapsed()))
    }

    /// Checks that every acknowledged source record is either in the mirror or after the mirror's reported end.
    fn account(
        &self,
        direction: Direction,
        topic: &str,
        mirror: &Value,
        stop: Stop,
        report: &LoadReport,
    ) -> Result<()> {
        let side = |index: usize, name| Side {
            name,
            bootstrap: self.clusters[index].bootstrap(),
            topic: topic.to_owned(),
        };
        let ends = stopped::ends(mirror)?;
        let compared =
            compare::raw_up_to(&side(direction.from, "source"), &side(direction.to, "destination"), &ends)?;
        let rows = mirror["mirror_lags"].as_array().context("no partitions")?;
        let mut reader = RawReader::new(&self.clusters[direction.from].bootstrap())?;
        let mut lost = 0;
        for row in rows {
            let number = |key: &str| row[key].as_i64().with_context(|| format!("no {key} in {row}"));
            let (partition, end, lag) =
                (i32::try_from(number("partition")?)?, number("mirror_end_offset")?, number("lag")?);
            let source_end = reader.log_end(topic, partition)?;
            // The source is idle after a promotion, but it received more records after a failover.
            let is_reported =
                if stop == Stop::Promote { source_end == end && lag == 0 } else { source_end >= end + lag };
            ensure!(is_reported, "the source ends at {source_end}, its mirror at {end} with a lag of {lag}");
            lost += u64::try_from(source_end - end)?;
        }
        eprintln!("{topic}: equal up to its end {compared:?}, {lost} records behind it");
        let acknowledged = report.total();
        ensure!(
            compared.records + lost == acknowledged,
            "{acknowledged} acknowledged, {compared:?}, {lost} behind it"
        );
        ensure!(compared.records > u64::try_from(WRITTEN)?, "{compared:?}");
        Ok(())
    }

    fn snapshot(&self, direction: Direction, topic: &str) -> Result<StoppedTopic> {
        let bootstrap = self.clusters[direction.to].bootstrap();
        let about = format!(" TOPIC LITERAL {topic} ");
        Ok(StoppedTopic {
            ends: RawReader::new(&bootstrap)?.ends(topic)?.into_iter().collect(),
            configs: own_topic_configs(&bootstrap, topic)?,
            committed_offsets: groups::committed_offsets(
                &bootstrap,
                &format!("readers-of-{topic}"),
                topic,
                PARTITIONS,
            )?,
            acls: acls(&bootstrap)?.into_iter().filter(|acl| acl.contains(&about)).collect(),
        })
    }
}
