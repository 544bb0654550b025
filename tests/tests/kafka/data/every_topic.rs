//! Tests transactional, compacted and `LogAppendTime` topics, and oversized records. Consumers of the mirror
//! must see exactly the source's records at the same offsets, even when the node is killed.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rand::RngExt;
use tests::kafka::admin::set_topic_config;
use tests::kafka::artifacts::KAFKA_DEFAULT;
use tests::kafka::client::write_values;
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::load::compaction::{
    self, CompactionStats, KeyedLoad, MIXED, check_compacted, check_horizons, wait_compacted,
};
use tests::load::transactions::{
    TransactionCounts, TransactionalLoad, TransactionalProducer, TransactionsConfig, wait_ended,
    write_consecutive_markers,
};
use tests::load::{Load, LoadConfig, PROFILES, create_topic, now_ms};
use tests::lockstep::link_fixture::{LINK, LinkFixture, WEST};
use tests::lockstep::mirror::{create_link, describe};
use tests::lockstep::node::Node;
use tests::poll_until;
use tests::support::scenario::Scenario;
use tests::verify::compare::{self, Side, View};
use tests::verify::image::{
    LogImage, check_exact, check_filled_with_records, check_same_records, compare_images, read_both,
};
use tests::verify::wire::{Marker, RawBatch, RawReader};

const PARTITIONS: i32 = 3;

const LEDGER: &str = "ledger";
const PRODUCERS: u32 = 4;
/// The rate is low, because each transaction spans about two partitions and each gap takes several sequential requests.
const TRANSACTIONS_PER_SECOND: u32 = 16;
/// The rate of the non-transactional load.
const RECORDS_PER_SECOND: u32 = 120;
const CONSECUTIVE_MARKERS: u32 = 8;
/// A restarted node waits 20 s if it does not know what its previous process wrote. Each marker then takes more time.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(240);
/// This many records include several batches from each producer.
const ENOUGH: u64 = 1_000;
const WRITTEN_LIMIT: Duration = Duration::from_secs(60);
/// The time for which an open transaction blocks the mirror.
const OPEN_TRANSACTION_HOLD: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(100);

/// Each topic's name, `cleanup.policy` and `delete.retention.ms`. Tombstones expire in the first topic and outlast the
/// test in the second. None expires before it is mirrored, even after a kill and its ambiguity wait of 20 s.
const COMPACTED: [(&str, &str, i64); 2] =
    [("state", "compact", 45_000), ("both", "compact,delete", 24 * 3_600_000)];
const COMPACTED_LIMIT: Duration = Duration::from_secs(120);
/// The time from the creation of the mirror to the end of the load.
const COMPACTED_LOAD: Duration = Duration::from_secs(15);

#[test]
fn only_committed_records_are_visible_in_the_mirror() {
    Scenario::share("transactions", |scenario| {
        scenario.sampled_versions(|version, parent| {
            let mut fixture = LinkFixture::start(scenario, version, parent, &[])?;
            let (source, mirror) = mirror_transactions(&mut fixture, 3)?;
            let raw = compare_images(&source, &mirror, check_exact)?;
            ensure!(raw.mirror_markers as i64 == raw.gap_offsets, "{raw:?}");
            let committed = compare::records(&source, &mirror)?;
            let uncommitted = compare::records_as((&source, View::Committed), (&mirror, View::Uncommitted))?;
            eprintln!("equal: raw {raw:?}, read_committed {committed:?}, read_uncommitted {uncommitted:?}");
            ensure!(committed.records == raw.records as u64 && uncommitted == committed);
            fixture.node.sigterm()
        })
    });
}

#[test]
fn gap_fill_record_writes_a_filler_at_every_gap_offset() {
    Scenario::share("gap-fill-record", |scenario| {
        scenario.sampled_versions(|version, parent| {
            let mut fixture = LinkFixture::start(scenario, version, parent, &[])?;
            fixture.node.cli(&["link", "update", LINK, "--config", "gap.fill=record"])?;
            let (source, mirror) = mirror_transactions(&mut fixture, 2)?;
            let raw = compare_images(&source, &mirror, check_filled_with_records)?;
            ensure!(raw.fillers as i64 == raw.gap_offsets, "{raw:?}");
            let mut image = LogImage::read_all(&mirror)?.remove(0);
            let fillers = image.split_fillers();
            let is_shared = |batch: &RawBatch| {
                fillers.contains_key(&batch.base_offset) && !fillers.contains_key(&batch.last_offset())
            };
            ensure!(image.batches.iter().any(is_shared), "no filler shares a batch with records");
            let seen = compare::records_as((&source, View::Committed), (&mirror, View::WithoutFillers))?;
            eprintln!("equal: raw {raw:?}, but for fillers {seen:?}");
            ensure!(seen.records == raw.records as u64);
            fixture.node.sigterm()
        })
    });
}

#[test]
fn gap_fill_fail_stops_at_the_first_marker_until_filling_is_allowed() {
    const RECORDS: i64 = 20;
    Scenario::share("gap-fill-fail", |scenario| {
        let mut fixture = LinkFixture::start(scenario, KAFKA_DEFAULT, scenario.directory(), &[])?;
        fixture.node.cli(&["link", "update", LINK, "--config", "gap.fill=fail"])?;
        create_topic(&fixture.east.bootstrap(), LEDGER, 1, &[])?;
        let mut producer =
            TransactionalProducer::new(&fixture.east.bootstrap(), LEDGER, "stops-it", PROFILES[1])?;
        for _ in 0..2 {
            producer.begin()?;
            (0..RECORDS).try_for_each(|_| producer.write(0, &mut fixture.rng))?;
            producer.end(Marker::Commit)?;
        }
        fixture.mirror(&[LEDGER])?;
        let mut last = None;
        let stopped = poll_until(CATCH_UP_LIMIT, POLL, || {
            last = fixture.node.mirror_json(WEST, LINK, LEDGER).ok();
            let row = &last.as_ref()?["mirror_lags"][0];
            (row["state"] == "FAILED" && row["error"] == "GAP_FILL_REFUSED").then_some(())
        });
        stopped.with_context(|| format!("it doesn't stop: {last:#?}"))?;
        let end = RawReader::new(&fixture.west.bootstrap())?.log_end(LEDGER, 0)?;
        ensure!(end == RECORDS, "the mirror ends at {end}, the first marker is at {RECORDS}");
        fixture.node.cli(&["link", "update", LINK, "--config", "gap.fill=control"])?;
        fixture.node.cli(&["mirror", "resume", LEDGER, "--link", LINK])?;
        fixture.settle(LEDGER, CATCH_UP_LIMIT)?;
        let (source, mirror) = fixture.sides(LEDGER);
        let raw = compare_images(&source, &mirror, check_exact)?;
        ensure!((raw.records as i64, raw.gap_offsets) == (2 * RECORDS, 2), "{raw:?}");
        fixture.node.sigterm()
    });
}

/// A broker closes the connection without a response if a request exceeds `socket.request.max.bytes`.
#[test]
fn oversized_record_is_reported_and_blocks_no_other_topic() {
    const LIMIT: (&str, &str) = ("socket.request.max.bytes", "500000");
    const LARGE: &str = "large";
    Scenario::share("request-limit", |scenario| {
        let of = |name| KafkaConfig::single(name, scenario.directory()).version(KAFKA_DEFAULT);
        let east = KafkaCluster::start(of("east"))?;
        let west = KafkaCluster::start(of(WEST).property(LIMIT.0, LIMIT.1))?;
        let node = Node::bootstrap("node-1", scenario.directory())?;
        create_link(&node, &east, &west, LINK)?;
        let mut fixture = LinkFixture { east, west, node, rng: scenario.rng(), seed: scenario.seed() };
        for (topic, large) in [(LEDGER, 1_000), (LARGE, 900_000)] {
            create_topic(&fixture.east.bootstrap(), topic, 1, &[])?;
            for bytes in [1_000, large, 1_000] {
                write_values(&fixture.east.bootstrap(), topic, 0, &[&vec![b'v'; bytes]], now_ms())?;
            }
        }
        fixture.mirror(&[LEDGER, LARGE])?;
        let mut last = None;
        let reported = poll_until(CATCH_UP_LIMIT, POLL, || {
            last = fixture.node.mirror_json(WEST, LINK, LARGE).ok();
            let row = &last.as_ref()?["mirror_lags"][0];
            let names_it = row["error_message"].as_str().is_some_and(|told| told.contains(LIMIT.0));
            (row["error"] == "RECORD_TOO_LARGE" && row["lag"] == 2 && names_it).then_some(())
        });
        reported.with_context(|| format!("it isn't told: {last:#?}"))?;
        fixture.settle(LEDGER, CATCH_UP_LIMIT)?;
        fixture.node.sigterm()
    });
}

#[test]
fn compacted_topics_agree_on_every_key_while_both_ends_are_compacted() {
    Scenario::share("compacted", |scenario| {
        scenario.sampled_versions(|version, parent| compacted(scenario, version, parent))
    });
}

#[test]
fn log_append_time_is_preserved() {
    Scenario::share("log-append-time", |scenario| {
        scenario.sampled_versions(|version, parent| log_append_time(scenario, version, parent))
    });
}

/// Mirrors all kinds of transactions while they are written, and kills the node repeatedly. The last kill happens while
/// a transaction is open.
fn mirror_transactions(fixture: &mut LinkFixture, kills: u32) -> Result<(Side, Side)> {
    let bootstrap = fixture.east.bootstrap();
    create_topic(&bootstrap, LEDGER, PARTITIONS, &[])?;
    let before =
        write_consecutive_markers(&bootstrap, LEDGER, PARTITIONS, CONSECUTIVE_MARKERS, &mut fixture.rng)?;
    fixture.mirror(&[LEDGER])?;
    let (transactions, plain) = start_transactions(&bootstrap, fixture.seed)?;
    for kill in 1..kills {
        let before = fixture.kill_while_mirroring(LEDGER)?;
        eprintln!("kill {kill} hit a mirror that went on from {before} offsets");
    }
    let held = hold_a_transaction_open(fixture)?;
    let written = before.plus(transactions.stop()?).plus(held);
    let plain = plain.stop()?.total();
    let after =
        write_consecutive_markers(&bootstrap, LEDGER, PARTITIONS, CONSECUTIVE_MARKERS, &mut fixture.rng)?;
    let written = written.plus(after);
    eprintln!("{written:?}, and {plain} plain records");

    fixture.settle(LEDGER, CATCH_UP_LIMIT)?;
    let (source, mirror) = fixture.sides(LEDGER);
    check_census(&LogImage::read_all(&source)?, written, plain)?;
    Ok((source, mirror))
}

/// Checks that the mirror stops at an open transaction while other producers keep writing.
fn hold_a_transaction_open(fixture: &mut LinkFixture) -> Result<TransactionCounts> {
    let mut open = TransactionalProducer::new(&fixture.east.bootstrap(), LEDGER, "held-open", PROFILES[1])?;
    open.begin()?;
    for partition in 0..PARTITIONS {
        open.write(partition, &mut fixture.rng)?;
    }
    open.flush()?;
    fixture.kill()?;
    let mut readers =
        (RawReader::new(&fixture.east.bootstrap())?, RawReader::new(&fixture.west.bootstrap())?);
    let started = Instant::now();
    let mut stood = None;
    loop {
        let (mut behind, mut beyond) = (0, 0);
        for partition in 0..PARTITIONS {
            let end = readers.1.log_end(LEDGER, partition)?;
            let stable = readers.0.last_stable_offset(LEDGER, partition)?;
            ensure!(end <= stable, "partition {partition} is at {end}, beyond the stable {stable}");
            behind += stable - end;
            beyond += readers.0.log_end(LEDGER, partition)? - stable;
        }
        match (behind, stood) {
            (0, None) => stood = Some(Instant::now()),
            (0, Some(since)) if since.elapsed() >= OPEN_TRANSACTION_HOLD => {
                ensure!(beyond > i64::from(PARTITIONS), "nobody wrote beside the open transaction");
                let lag = reported_lag(fixture)?;
                ensure!(lag > i64::from(PARTITIONS), "a lag of {lag} is shown of {beyond} offsets");
                eprintln!("stood before the open transaction, {beyond} offsets behind it, {lag} shown");
                break;
            }
            _ => {}
        }
        fixture.node.check_running()?;
        if started.elapsed() >= CATCH_UP_LIMIT {
            bail!(
                "{behind} offsets below open transactions are missing: {}",
                describe(&fixture.node, LINK, LEDGER)
            );
        }
        std::thread::sleep(POLL);
    }
    let fate = if fixture.rng.random_bool(0.5) { Marker::Commit } else { Marker::Abort };
    let mut written = TransactionCounts::default();
    written.add(fate, open.end(fate)?);
    Ok(written)
}

/// Returns the reported lag, summed over all partitions.
fn reported_lag(fixture: &LinkFixture) -> Result<i64> {
    let shown = fixture.node.mirror_json(WEST, LINK, LEDGER)?;
    let lags = shown["mirror_lags"].as_array().into_iter().flatten().map(|row| row["lag"].as_i64());
    lags.sum::<Option<i64>>().with_context(|| format!("unknown: {shown:#}"))
}

fn start_transactions(bootstrap: &str, seed: u64) -> Result<(TransactionalLoad, Load)> {
    let transactions = TransactionalLoad::start(&TransactionsConfig {
        bootstrap: bootstrap.to_owned(),
        topic: LEDGER.to_owned(),
        partitions: PARTITIONS,
        producers: PRODUCERS,
        transactions_per_second: TRANSACTIONS_PER_SECOND,
        seed,
    })?;
    Ok((transactions, start_load(bootstrap, LEDGER, PARTITIONS, seed)?))
}

fn start_load(bootstrap: &str, topic: &str, partitions: i32, seed: u64) -> Result<Load> {
    Load::start(&LoadConfig::fresh(bootstrap, topic, partitions, RECORDS_PER_SECOND, seed))
}

/// Checks that the source has all the cases under test and that the reader has found every record.
fn check_census(source: &[LogImage], written: TransactionCounts, plain: u64) -> Result<()> {
    let count = |of: fn(&LogImage) -> usize| source.iter().map(of).sum::<usize>() as u64;
    let (records, aborted) = (count(|image| image.records.len()), count(|image| image.aborted.len()));
    ensure!(records == written.committed_records + plain, "{records} records, {written:?}, {plain} plain");
    ensure!(aborted == written.aborted_records, "{aborted} aborted records, {written:?}");
    let markers = count(|image| image.markers.len());
    ensure!(markers > written.committed + written.aborted, "no transaction spans partitions: {markers}");
    let share = written.aborted as f64 / (written.committed + written.aborted) as f64;
    ensure!(written.aborted > 0 && share < 0.3, "{share} of the transactions aborted");
    for image in source {
        let run = image.longest_run_of_markers();
        ensure!(
            run >= CONSECUTIVE_MARKERS as usize,
            "only {run} markers in a row in partition {}",
            image.partition
        );
    }
    Ok(())
}

fn compacted(scenario: &Scenario, version: &str, parent: &Path) -> Result<()> {
    let mut fixture = LinkFixture::start(scenario, version, parent, &compaction::BROKER_PROPERTIES)?;
    let fill = ["gap.fill=auto", "gap.fill=record"][fixture.rng.random_range(0..2)];
    eprintln!("{fill}");
    fixture.node.cli(&["link", "update", LINK, "--config", fill])?;
    let topics = COMPACTED.map(|(topic, ..)| topic);
    for (topic, policy, retention_ms) in COMPACTED {
        let retention_ms = retention_ms.to_string();
        let own = [("cleanup.policy", policy), ("delete.retention.ms", &*retention_ms)];
        let configs: Vec<_> = compaction::TOPIC_CONFIGS.into_iter().chain(own).collect();
        create_topic(&fixture.east.bootstrap(), topic, PARTITIONS, &configs)?;
    }
    let load = KeyedLoad::start(
        &fixture.east.bootstrap(),
        &topics.map(|topic| (topic, MIXED)),
        PARTITIONS,
        fixture.seed,
    );
    for topic in topics {
        let traces =
            wait_compacted(&fixture.sides(topic).0, COMPACTED_LIMIT, CompactionStats::has_every_kind)?;
        eprintln!("{topic} at the source, before its mirror: {traces:?}");
    }
    let (begun, begun_ms) = (Instant::now(), now_ms());
    fixture.mirror(&topics)?;
    fixture.kill()?;
    std::thread::sleep(COMPACTED_LOAD.saturating_sub(begun.elapsed()));
    // Markers have the time of the fill, and a segment that starts with one rolls only on newer records. The load must
    // therefore continue after the mirror has caught up.
    for topic in topics {
        let traces = wait_compacted(&fixture.sides(topic).1, COMPACTED_LIMIT, |traces| traces.thinned > 0)?;
        eprintln!("{topic} at the mirror: {traces:?}");
    }
    eprintln!("{} records written", load.stop()?);
    for (topic, _, retention_ms) in COMPACTED {
        wait_ended(&fixture.east.bootstrap(), topic)?;
        fixture.settle(topic, CATCH_UP_LIMIT)?;
        let (source, mirror) = fixture.sides(topic);
        for (one, two) in &read_both(&source, &mirror)? {
            let agreed =
                check_compacted(one, two).with_context(|| format!("{topic}, partition {}", one.partition))?;
            ensure!(agreed.at_both > 0, "nothing is left at both ends");
            let waiting = check_horizons(two, begun_ms, retention_ms).with_context(|| topic)?;
            eprintln!("{topic}, partition {}: {agreed:?}, {waiting} batches with tombstones", one.partition);
        }
        let (ours, theirs) = (compare::latest_by_key(&source)?, compare::latest_by_key(&mirror)?);
        ensure!(ours == theirs && !ours.is_empty(), "clients end with other values by key in {topic}");
        eprintln!("{topic}: a client ends with the same {} values at both ends", ours.len());
    }
    fixture.node.sigterm()
}

/// Tests one topic that always has `LogAppendTime` and another that switches to it midway.
fn log_append_time(scenario: &Scenario, version: &str, parent: &Path) -> Result<()> {
    const ALWAYS: &str = "stamped";
    const LATER: &str = "stamped-later";
    const BOTH: [&str; 2] = [ALWAYS, LATER];
    const APPEND_TIME: (&str, &str) = ("message.timestamp.type", "LogAppendTime");
    let mut fixture = LinkFixture::start(scenario, version, parent, &[])?;
    let bootstrap = fixture.east.bootstrap();
    create_topic(&bootstrap, ALWAYS, PARTITIONS, &[APPEND_TIME])?;
    create_topic(&bootstrap, LATER, PARTITIONS, &[])?;
    fixture.mirror(&BOTH)?;
    let seed = fixture.seed;
    let always = start_load(&bootstrap, ALWAYS, PARTITIONS, seed)?;
    let later = start_load(&bootstrap, LATER, PARTITIONS, seed)?;
    fixture.kill()?;
    later.wait_acknowledged(ENOUGH, WRITTEN_LIMIT)?;
    set_topic_config(&bootstrap, LATER, APPEND_TIME.0, APPEND_TIME.1)?;
    later.wait_acknowledged(later.acknowledged() + ENOUGH, WRITTEN_LIMIT)?;
    fixture.kill()?;
    let written = [always.stop()?.total(), later.stop()?.total()];
    for (topic, written) in BOTH.into_iter().zip(written) {
        fixture.settle(topic, CATCH_UP_LIMIT)?;
        let (source, mirror) = fixture.sides(topic);
        let (mut batches, mut stamped) = (0, 0);
        for (one, two) in &read_both(&source, &mirror)? {
            check_same_records(one, two).with_context(|| topic)?;
            ensure!(two.append_timed == 0, "{} batches of append time at the mirror", two.append_timed);
            (batches, stamped) = (batches + one.batches.len() as u64, stamped + one.append_timed);
        }
        ensure!(stamped > 0 && (topic == LATER) == (stamped < batches), "{topic}: {stamped} of {batches}");
        let compared = compare::records(&source, &mirror)?;
        ensure!(compared.records == written, "{compared:?}, {written} written");
        eprintln!("{topic}: equal {compared:?}, {stamped} of {batches} source batches with append time");
    }
    fixture.node.sigterm()
}
