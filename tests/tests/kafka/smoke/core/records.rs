//! The steps that mirror three kinds of topics under load, kill nodes, and compare the records.

use anyhow::{Context, Result, ensure};
use tests::load::compaction::{self, CompactionStats, KeyedLoad, check_compacted};
use tests::load::shapes::Census;
use tests::load::transactions::{TransactionalLoad, TransactionsConfig, wait_ended};
use tests::load::{Load, create_topic};
use tests::lockstep::link_fixture::{LINK, WEST};
use tests::verify::compare::{self, View};
use tests::verify::image::{LogImage, check_exact, compare_images, read_both};
use tests::verify::settled::{check_active_or_starting, compare_topics, wait_no_lag};

use super::fixture::{Fixture, PARTITIONS};

pub const CODECS: &str = "codecs";
pub const TRANSACTIONS: &str = "transactions";
const COMPACTED: &str = "compacted";
const TOPICS: [&str; 3] = [CODECS, TRANSACTIONS, COMPACTED];

/// Kafka's four compression codecs, and no compression.
const CODEC_COUNT: usize = 5;
const KILLS: u32 = 2;
const NODES: usize = 3;
const RECORDS_PER_SECOND: u32 = 400;
const TRANSACTIONS_PER_SECOND: u32 = 3;

/// The producers of all three topics.
///
/// No step waits for a mirror to catch up while they run. A busy machine may fill gaps more slowly than the
/// producers create them, so the backlog would grow with each wait.
struct Loads {
    codecs: Load,
    transactions: TransactionalLoad,
    compacted: KeyedLoad,
}

impl Loads {
    fn start(fixture: &Fixture) -> Result<Loads> {
        let (bootstrap, seed) = (fixture.source(), fixture.seed);
        let transactions = TransactionalLoad::start(&TransactionsConfig {
            bootstrap: bootstrap.clone(),
            topic: TRANSACTIONS.to_owned(),
            partitions: PARTITIONS,
            producers: 3,
            transactions_per_second: TRANSACTIONS_PER_SECOND,
            seed,
        })?;
        let codecs = fixture.start_load(&fixture.east.cluster, CODECS, RECORDS_PER_SECOND)?;
        let compacted = KeyedLoad::start(&bootstrap, &[(COMPACTED, compaction::MIXED)], PARTITIONS, seed);
        Ok(Loads { codecs, transactions, compacted })
    }

    /// Lets the producers write to every partition once more, and stops them. Then waits until the mirrors have
    /// caught up and Lockstep reports so.
    fn stop_and_catch_up(self, fixture: &mut Fixture) -> Result<()> {
        TOPICS.into_iter().try_for_each(|topic| fixture.wait_written(topic))?;
        fixture.acknowledged_records += self.codecs.stop()?.total();
        fixture.committed_records += self.transactions.stop()?.committed_records;
        self.compacted.stop()?;
        for topic in TOPICS {
            wait_ended(&fixture.source(), topic)?;
            fixture.wait_mirrored(topic)?;
            fixture.wait_until(&format!("Lockstep reports '{topic}' as active and without lag"), || {
                wait_no_lag(fixture.fleet.any()?, WEST, LINK, topic)?;
                check_active_or_starting(fixture.fleet.any()?, WEST, LINK, topic)
            })?;
        }
        Ok(())
    }
}

pub fn kill_the_only_node(fixture: &mut Fixture) -> Result<()> {
    let compacted: Vec<_> =
        compaction::TOPIC_CONFIGS.into_iter().chain([("cleanup.policy", "compact")]).collect();
    for (topic, configs) in [(CODECS, &[][..]), (TRANSACTIONS, &[]), (COMPACTED, &compacted)] {
        create_topic(&fixture.source(), topic, PARTITIONS, configs)?;
    }
    let loads = Loads::start(fixture)?;
    wait_source_has_every_case(fixture)?;
    TOPICS.into_iter().try_for_each(|topic| fixture.create_mirror(topic))?;
    for kill in 1..=KILLS {
        fixture.wait_appended(&TOPICS).with_context(|| format!("before kill {kill}"))?;
        fixture.fleet.kill_all()?;
        fixture.fleet.restart("node-1")?;
    }
    loads.stop_and_catch_up(fixture)
}

/// Waits until the source has the cases that the comparisons are about. A mirror that is created earlier could
/// copy each record before the source's log cleaner removes it.
fn wait_source_has_every_case(fixture: &Fixture) -> Result<()> {
    fixture.wait_until("the source has every codec, with and without idempotence", || {
        let Census { codecs_plain, codecs_idempotent, .. } = Census::take(&fixture.source(), CODECS)?;
        let is_complete = codecs_plain.len() == CODEC_COUNT && codecs_idempotent.len() == CODEC_COUNT;
        ensure!(is_complete, "it has {codecs_plain:?} and {codecs_idempotent:?}");
        Ok(())
    })?;
    fixture.wait_until("the source has an aborted transaction", || {
        let images = LogImage::read_all(&fixture.sides(TRANSACTIONS).0)?;
        ensure!(images.iter().any(|image| !image.aborted.is_empty()), "it has none");
        Ok(())
    })?;
    fixture.wait_until("the source's log cleaner removes whole batches and parts of batches", || {
        let stats = CompactionStats::from_images(&LogImage::read_all(&fixture.sides(COMPACTED).0)?);
        ensure!(stats.holes > 0 && stats.thinned_compressed > 0, "{stats:?}");
        Ok(())
    })
}

/// Grows the fleet to three nodes and kills the node with the most partitions. That node stays down.
pub fn lose_one_node_of_three(fixture: &mut Fixture) -> Result<()> {
    for number in 2..=NODES {
        fixture.fleet.add(&format!("node-{number}"))?;
    }
    let lost = fixture.wait_until("three voters share the partitions", || {
        let members = fixture.fleet.wait_settled(NODES)?;
        ensure!(members.iter().all(|member| member.owned > 0), "{members:?}");
        fixture.fleet.busiest()
    })?;
    let loads = Loads::start(fixture)?;
    fixture.wait_appended(&TOPICS).context("before the loss")?;
    fixture.fleet.kill(&lost)?;
    loads.stop_and_catch_up(fixture).with_context(|| format!("after the loss of {lost}"))
}

pub fn check_all(fixture: &mut Fixture) -> Result<()> {
    check_codecs(fixture).context(CODECS)?;
    check_transactions(fixture).context(TRANSACTIONS)?;
    check_compaction(fixture).context(COMPACTED)
}

pub fn check_codecs(fixture: &mut Fixture) -> Result<()> {
    let records = compare_topics(&fixture.east.cluster, &fixture.west.cluster, CODECS)?;
    // A producer without idempotence may write a record twice.
    let acknowledged = fixture.acknowledged_records;
    ensure!(
        records >= acknowledged,
        "both topics have {records} records, but {acknowledged} were acknowledged"
    );
    Ok(())
}

pub fn check_transactions(fixture: &mut Fixture) -> Result<()> {
    let (source, mirror) = fixture.sides(TRANSACTIONS);
    let counts = compare_images(&source, &mirror, check_exact)?;
    ensure!(counts.aborted > 0 && counts.markers > 0, "no aborted transaction was compared: {counts:?}");
    for view in [View::Committed, View::Uncommitted] {
        let read = compare::records_as((&source, View::Committed), (&mirror, view))
            .with_context(|| format!("a consumer of the mirror with the view {view:?}"))?;
        let (read, committed) = (read.records, fixture.committed_records);
        ensure!(read == committed, "the view {view:?} has {read} records, but {committed} were committed");
    }
    Ok(())
}

pub fn check_compaction(fixture: &mut Fixture) -> Result<()> {
    let (source, mirror) = fixture.sides(COMPACTED);
    for (source, mirror) in read_both(&source, &mirror)? {
        let partition = source.partition;
        let compared = check_compacted(&source, &mirror).with_context(|| format!("partition {partition}"))?;
        ensure!(compared.at_both > 0, "no record of partition {partition} was compared");
    }
    let is_same = compare::latest_by_key(&source)? == compare::latest_by_key(&mirror)?;
    ensure!(is_same, "librdkafka reads different latest values from the source and the mirror");
    Ok(())
}
