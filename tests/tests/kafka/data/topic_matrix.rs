//! Tests many kinds of topics at once, under load and with node kills. Consumers must see the same records in
//! both clusters at either isolation level.
//!
//! In a normal run, the seed selects some kinds and one Kafka version. `LOCKSTEP_TEST_ALL_CELLS=1` runs all
//! of them.

use std::fmt;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rand::RngExt;
use rand::seq::SliceRandom;
use tests::kafka::admin::set_topic_config;
use tests::kafka::client::delete_records;
use tests::load::compaction::{self, BurstStyle, KeyedLoad, check_compacted};
use tests::load::create_topic;
use tests::load::transactions::wait_ended;
use tests::lockstep::link_fixture::{LINK, LinkFixture, WEST};
use tests::lockstep::mirror::describe;
use tests::support::scenario::{self, Scenario};
use tests::verify::compare::{self, View};
use tests::verify::image::{LogImage, check_same_log, read_both};
use tests::verify::settled::{check_active_or_starting, wait_no_lag};
use tests::verify::wire::RawReader;
use tests::wait_until;

const PARTITIONS: i32 = 2;
/// The number of topic kinds that are tested together on one pair of clusters.
const KINDS_AT_ONCE: usize = 6;
const KILLS: u32 = 2;

/// The load writes a backlog for at least this time before mirroring starts.
const INITIAL_LOAD: Duration = Duration::from_secs(8);
/// The load serves the topics in turn, and its first transaction waits for the broker to create a coordinator.
const FIRST_BURST_LIMIT: Duration = Duration::from_secs(90);
/// The load continues after the last kill, so that the restarted node mirrors a growing log.
const FINAL_LOAD: Duration = Duration::from_secs(5);
/// A restarted node waits 20 s if it does not know what its previous process wrote. Each gap then takes more time.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(240);
const POLL: Duration = Duration::from_millis(250);

const POLICIES: [&str; 3] = ["delete", "compact", "compact,delete"];
const CODECS: [&str; 3] = ["none", "lz4", "zstd"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct TopicKind {
    policy: &'static str,
    codec: &'static str,
    transactional: bool,
    starts_high: bool,
    has_append_time: bool,
}

impl TopicKind {
    fn all() -> Vec<TopicKind> {
        let mut all = Vec::new();
        for policy in POLICIES {
            for codec in CODECS {
                for bits in 0..8 {
                    let [transactional, starts_high, has_append_time] = [1, 2, 4].map(|bit| bits & bit != 0);
                    all.push(TopicKind { policy, codec, transactional, starts_high, has_append_time });
                }
            }
        }
        all
    }

    fn is_compacted(self) -> bool {
        self.policy != POLICIES[0]
    }

    fn burst_style(self) -> BurstStyle {
        let transactional_share = f64::from(u8::from(self.transactional));
        BurstStyle { codec: Some(self.codec), transactional_share, aborted_share: 0.1 }
    }
}

/// Formats the kind as its topic name.
impl fmt::Display for TopicKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let choose = |is, yes, no| if is { yes } else { no };
        write!(
            f,
            "{}.{}.{}.{}.{}",
            self.policy.replace(',', "-"),
            self.codec,
            choose(self.transactional, "transactional", "plain"),
            choose(self.starts_high, "high", "zero"),
            choose(self.has_append_time, "append-time", "create-time"),
        )
    }
}

#[test]
fn every_kind_of_topic_reads_the_same_in_both_clusters() {
    Scenario::share("topic-matrix", |scenario| {
        let mut kinds = TopicKind::all();
        kinds.shuffle(&mut scenario.rng());
        if !scenario::all_variants() {
            kinds.truncate(KINDS_AT_ONCE);
        }
        scenario.sampled_versions(|version, parent| {
            for (round, kinds) in kinds.chunks(KINDS_AT_ONCE).enumerate() {
                let parent = parent.join(round.to_string());
                std::fs::create_dir(&parent).context("make a directory")?;
                mirror_kinds(scenario, version, &parent, kinds)?;
            }
            Ok(())
        })
    });
}

fn mirror_kinds(scenario: &Scenario, version: &str, parent: &Path, kinds: &[TopicKind]) -> Result<()> {
    let named: Vec<(String, TopicKind)> = kinds.iter().map(|kind| (kind.to_string(), *kind)).collect();
    let topics: Vec<&str> = named.iter().map(|(topic, _)| &**topic).collect();
    eprintln!("{}", topics.join("\n"));
    let mut fixture = LinkFixture::start(scenario, version, parent, &compaction::BROKER_PROPERTIES)?;
    let bootstrap = fixture.east.bootstrap();
    for (topic, kind) in &named {
        create_source(&bootstrap, topic, *kind)?;
    }
    let manners: Vec<_> = named.iter().map(|(topic, kind)| (&**topic, kind.burst_style())).collect();
    let load = KeyedLoad::start(&bootstrap, &manners, PARTITIONS, fixture.seed);
    std::thread::sleep(INITIAL_LOAD);
    for (topic, _) in named.iter().filter(|(_, kind)| kind.starts_high) {
        delete_random_prefix(&mut fixture, topic)?;
    }
    for (topic, kind) in named.iter().filter(|(_, kind)| kind.starts_high) {
        // The policy is set only now, because `cleanup.policy=compact` rules out DeleteRecords.
        set_topic_config(&bootstrap, topic, "cleanup.policy", kind.policy)?;
    }
    fixture.mirror(&topics)?;
    for _ in 0..KILLS {
        let topic = topics[fixture.rng.random_range(0..topics.len())];
        let before = fixture.kill_while_mirroring(topic)?;
        eprintln!("a kill hit a node that had mirrored more than {before} offsets of {topic}");
    }
    std::thread::sleep(FINAL_LOAD);
    eprintln!("{} records written", load.stop()?);
    for (topic, kind) in &named {
        wait_ended(&bootstrap, topic)?;
        wait_same_ends(&mut fixture, topic, *kind)?;
        wait_no_lag(&fixture.node, WEST, LINK, topic)?;
        check_active_or_starting(&fixture.node, WEST, LINK, topic)?;
        check(&fixture, topic, *kind).with_context(|| format!("{topic}, Kafka {version}"))?;
    }
    fixture.node.sigterm()
}

fn create_source(bootstrap: &str, topic: &str, kind: TopicKind) -> Result<()> {
    let policy = if kind.starts_high && kind.is_compacted() { POLICIES[2] } else { kind.policy };
    let time = if kind.has_append_time { "LogAppendTime" } else { "CreateTime" };
    let own = [("cleanup.policy", policy), ("message.timestamp.type", time)];
    let configs: Vec<_> = compaction::TOPIC_CONFIGS.into_iter().chain(own).collect();
    create_topic(bootstrap, topic, PARTITIONS, &configs)
}

/// Deletes records up to a random offset in each partition. The offset may be inside a batch, a transaction or a
/// compaction hole.
fn delete_random_prefix(fixture: &mut LinkFixture, topic: &str) -> Result<()> {
    let bootstrap = fixture.east.bootstrap();
    let ends = wait_until(&format!("each partition of {topic} has records"), FIRST_BURST_LIMIT, || {
        let ends = RawReader::new(&bootstrap)?.ends(topic)?;
        ensure!(ends.values().all(|(_, end)| *end > 2), "{ends:?}");
        Ok(ends)
    })?;
    let starts: Vec<_> =
        ends.into_iter().map(|(partition, (_, end))| (partition, fixture.rng.random_range(1..end))).collect();
    delete_records(&bootstrap, topic, &starts)
}

/// Waits until the offset ranges match. A log start inside a batch is applied shortly after that batch arrives. The log
/// start of a compacted mirror depends on its own cleaner and is ignored.
fn wait_same_ends(fixture: &mut LinkFixture, topic: &str, kind: TopicKind) -> Result<()> {
    let (mut source, mut mirror) =
        (RawReader::new(&fixture.east.bootstrap())?, RawReader::new(&fixture.west.bootstrap())?);
    let started_at = Instant::now();
    loop {
        let (theirs, ours) = (source.ends(topic)?, mirror.ends(topic)?);
        let is_there = |(partition, (start, end)): (&i32, &(i64, i64))| {
            ours.get(partition)
                .is_some_and(|(first, next)| next == end && (kind.is_compacted() || first == start))
        };
        if theirs.iter().all(is_there) {
            return Ok(());
        }
        fixture.node.check_running()?;
        let reported = describe(&fixture.node, LINK, topic);
        if reported.contains("FAILED") || started_at.elapsed() >= CATCH_UP_LIMIT {
            bail!("{topic}: {theirs:?} at the source, {ours:?} after {:?}: {reported}", started_at.elapsed());
        }
        std::thread::sleep(POLL);
    }
}

fn check(fixture: &LinkFixture, topic: &str, kind: TopicKind) -> Result<()> {
    let (source, mirror) = fixture.sides(topic);
    let both = read_both(&source, &mirror)?;
    let count = |of: fn(&LogImage) -> u64| both.iter().map(|(source, _)| of(source)).sum::<u64>();
    let [markers, stamped] = [count(|image| image.markers.len() as u64), count(|image| image.append_timed)];
    ensure!(kind.transactional == (markers > 0), "{markers} markers at the source");
    ensure!(kind.has_append_time == (stamped > 0), "{stamped} batches with append time at the source");
    if kind.is_compacted() {
        let mut agreed = 0;
        for (one, two) in &both {
            let found = check_compacted(one, two).with_context(|| format!("partition {}", one.partition))?;
            agreed += found.at_both;
        }
        let (ours, theirs) = (compare::latest_by_key(&source)?, compare::latest_by_key(&mirror)?);
        ensure!(ours == theirs && !ours.is_empty(), "clients end with other values by key");
        // The mirror has no aborted records at either isolation level.
        let uncommitted = compare::latest_by_key_as(&mirror, View::Uncommitted)?;
        ensure!(ours == uncommitted, "clients that read what isn't committed end with other values by key");
        eprintln!("{topic}: {agreed} records at both ends, {} keys", ours.len());
        return Ok(());
    }
    for (one, two) in &both {
        check_same_log(one, two).with_context(|| format!("partition {}", one.partition))?;
        ensure!(!kind.starts_high || one.start > 0, "partition {} starts at 0", one.partition);
    }
    let aborted = count(|image| image.aborted.len() as u64);
    // The deleted prefix may have contained all the aborted records.
    let is_expected = kind.transactional == (aborted > 0) || (kind.transactional && kind.starts_high);
    ensure!(is_expected, "{aborted} records of aborted transactions at the source");
    let committed = compare::records(&source, &mirror)?;
    let uncommitted = compare::records_as((&source, View::Committed), (&mirror, View::Uncommitted))?;
    ensure!(committed == uncommitted && committed.records > 0, "{committed:?}, {uncommitted:?}");
    eprintln!("{topic}: {} records, {markers} markers", committed.records);
    Ok(())
}
