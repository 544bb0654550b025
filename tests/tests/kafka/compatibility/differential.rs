//! Tests that the embedded cluster responds like real Kafka.
//!
//! A normal run uses a few sequences from a fixed seed and from a new seed. `LOCKSTEP_TEST_ALL_CELLS=1` runs
//! all sequences. To run one sequence, set `LOCKSTEP_TEST_SEED=s LOCKSTEP_TEST_SEQUENCE=n`.

use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use tests::differential::{
    EmbeddedEndpoint, Endpoint, RealEndpoint, Recorder, Replayer, Sequence, check_all_supported, common, play,
};
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::support::scenario::{Scenario, all_variants};
use tokio::runtime::Runtime;

/// Every run repeats the sequences of this seed as a regression test.
const FIXED_SEED: u64 = 1;
/// Every run also repeats these sequences, which cover rare cases.
const RARE_SEQUENCES: [Sequence; 1] = [
    // A whole Fetch request fails with UNSUPPORTED_VERSION.
    Sequence { seed: 561_280_317, number: 2, traced: false },
];
const SEQUENCES_ALL: u64 = 200;
/// The number of sequences from the fixed seed in a normal run.
const SEQUENCES_FIXED: u64 = 30;
/// The number of sequences from the run's own seed. It is small, because the nightly run searches for new differences.
const SEQUENCES_FRESH: u64 = 4;
/// The environment variable that selects a single sequence of the run's seed.
const SEQUENCE_VARIABLE: &str = "LOCKSTEP_TEST_SEQUENCE";
/// The environment variable that names a directory in which the real broker's responses are recorded.
const RECORD_VARIABLE: &str = "LOCKSTEP_TEST_RECORD";
/// The environment variable that names a directory of recorded responses, which replace the real broker.
const REPLAY_VARIABLE: &str = "LOCKSTEP_TEST_REPLAY";
/// Reports are long, and one difference often shows in many sequences.
const REPORTED: usize = 5;

/// These properties disable delays and time-based cleanup. The sequences use old timestamps, but the effects of passing
/// time are not compared.
const TIMING_INDEPENDENT_PROPERTIES: [(&str, &str); 7] = [
    ("group.initial.rebalance.delay.ms", "0"),
    // This is Kafka's default. Adding a group to a transaction also admits the other groups in its partition.
    ("offsets.topic.num.partitions", "50"),
    ("log.initial.task.delay.ms", "86400000"),
    ("log.cleaner.backoff.ms", "86400000"),
    ("log.retention.check.interval.ms", "86400000"),
    ("producer.id.expiration.check.interval.ms", "86400000"),
    ("max.incremental.fetch.session.cache.slots", "100000"),
];

#[test]
fn embedded_cluster_matches_the_newest_kafka_4() {
    compare("4.4.0");
}

#[test]
fn embedded_cluster_matches_kafka_3_9() {
    compare("3.9.1");
}

fn compare(version: &str) {
    if let Ok(directory) = std::env::var(REPLAY_VARIABLE) {
        let reference = |sequence| {
            let name = format!("Kafka {version}");
            let end = Replayer::open(&PathBuf::from(&directory), &name, sequence)?;
            Ok(Box::new(end) as Box<dyn Endpoint>)
        };
        let seed = tests::support::scenario::seed().expect("the seed");
        return replay(seed, reference).expect("the recorded answers");
    }
    Scenario::run(&format!("differential-{version}"), |scenario| {
        let mut config = KafkaConfig::single("reference", scenario.directory());
        config.version = version.to_owned();
        for (key, value) in TIMING_INDEPENDENT_PROPERTIES {
            config = config.property(key, value);
        }
        if version.starts_with("3.") {
            // This is the default of Kafka 4. Kafka 3 has no limit by default.
            config = config.property("log.message.timestamp.after.max.ms", "3600000");
        }
        let cluster = KafkaCluster::start(config)?;
        let mut real = RealEndpoint::ready(version, cluster.bootstrap().parse()?)?;
        let runtime = Runtime::new().context("start a runtime")?;
        let versions = common(&real.versions()?, &EmbeddedEndpoint::start(&runtime, 0, 0)?.versions()?);
        let mut differences = Vec::new();
        for sequence in sequences(scenario.seed())? {
            if let Ok(directory) = std::env::var(RECORD_VARIABLE) {
                let mut recorder = Recorder::new(&mut real, &PathBuf::from(directory), sequence)?;
                play(sequence, &versions, &mut recorder, None)?;
                continue;
            }
            let mut embedded = EmbeddedEndpoint::start(&runtime, real.now_ms(), sequence.seed)?;
            differences.extend(play(sequence, &versions, &mut real, Some(&mut embedded)).err());
        }
        scenario.note("played all sequences");
        check_no_differences(&differences, REPORTED)?;
        // Dropping the cluster kills it: a clean stop would sync every partition of data that nobody needs.
        check_all_supported(&versions)
    });
}

fn replay(seed: u64, reference: impl Fn(Sequence) -> Result<Box<dyn Endpoint>>) -> Result<()> {
    let runtime = Runtime::new().context("start a runtime")?;
    let mut differences = Vec::new();
    for sequence in sequences(seed)? {
        let mut recorded = reference(sequence)?;
        let mut embedded = EmbeddedEndpoint::start(&runtime, recorded.now_ms(), sequence.seed)?;
        let versions = common(&recorded.versions()?, &embedded.versions()?);
        differences.extend(play(sequence, &versions, &mut *recorded, Some(&mut embedded)).err());
    }
    check_no_differences(&differences, differences.len())
}

fn sequences(seed: u64) -> Result<Vec<Sequence>> {
    if let Ok(text) = std::env::var(SEQUENCE_VARIABLE) {
        let number = text.trim().parse().with_context(|| format!("{SEQUENCE_VARIABLE}={text:?}"))?;
        return Ok(vec![Sequence { seed, number, traced: true }]);
    }
    let numbered = |seed, count| (0..count).map(move |number| Sequence { seed, number, traced: false });
    let mut sequences: Vec<Sequence> = if all_variants() {
        numbered(seed, SEQUENCES_ALL).collect()
    } else {
        let fresh = numbered(seed, if seed == FIXED_SEED { 0 } else { SEQUENCES_FRESH });
        numbered(FIXED_SEED, SEQUENCES_FIXED).chain(fresh).collect()
    };
    // A sequence cannot run twice on one broker, because its topics remain.
    for rare in RARE_SEQUENCES {
        if !sequences.iter().any(|known| (known.seed, known.number) == (rare.seed, rare.number)) {
            sequences.push(rare);
        }
    }
    Ok(sequences)
}

fn check_no_differences(differences: &[anyhow::Error], reported: usize) -> Result<()> {
    for difference in differences.iter().take(reported) {
        eprintln!("{difference:#}\n");
    }
    if !differences.is_empty() {
        bail!("{} sequences differ; the first of them are above", differences.len());
    }
    Ok(())
}
