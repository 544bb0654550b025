//! Measures cuts at a destination with three replicas: under a wide load, and behind a long transaction.

use std::thread::sleep;
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Result, anyhow, ensure};
use harness::wait_until;
use test_client::batch::Record;

use super::{CutBench, LIMIT, MEMORY_MAX_MIB, MIB, TICK, TRANSACTIONAL, cut_age_seconds};
use crate::goals::{Goal, at_most};
use crate::report::number;
use crate::stats::percentile;

pub const REPLICAS: u16 = 3;
const AGE_MAX_SECONDS: f64 = 3.0;
/// From this age on, a link reports its cut as old.
const CURRENT_MAX_SECONDS: f64 = 10.0;
const COMMIT_DELAY_MAX_SECONDS: f64 = 5.0;

const PARTITIONS: u32 = 500;
/// The memory that a partition may take besides its records.
const PARTITION_MIB_MAX: f64 = 0.1;
const PARTITIONS_PER_TRANSACTION: usize = 25;
/// Each partition gets one such batch a second, which makes 5 MB/s.
const BATCH_RECORDS: usize = 10;
const RECORD_BYTES: usize = 1_000;
const WARM_UP_SECONDS: u32 = 20;
/// A load that takes longer than planned by this factor has missed its rate.
const LOAD_DELAY_MAX: f64 = 1.03;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);
/// The first transaction stays open for this long, so that it is staged before its commit.
const STAGED_WITHIN: Duration = Duration::from_secs(3);
const OPEN_FOR: Duration = Duration::from_secs(60);

/// Returns the size of the source's log, and of all replicas of the staging topic and the mirror.
pub fn gigabytes(seconds: u32) -> f64 {
    let batches = f64::from((WARM_UP_SECONDS + seconds) * PARTITIONS);
    batches * (BATCH_RECORDS * RECORD_BYTES) as f64 * f64::from(1 + 2 * REPLICAS) / 1e9
}

fn batch() -> Result<Vec<Record>> {
    let now_ms = UNIX_EPOCH.elapsed()?.as_millis() as i64;
    Ok(vec![Record::new(now_ms, vec![b'.'; RECORD_BYTES]); BATCH_RECORDS])
}

impl CutBench {
    pub(super) fn replicated_goals(&self, seconds: u32) -> Result<Vec<Goal>> {
        let delay = self.commit_delay_seconds()?;
        eprintln!("a commit is mirrored after {delay:.2} s");
        let ages = self.wide_ages(seconds, PARTITIONS)?;
        Ok(vec![
            at_most(
                format!(
                    "{REPLICAS} replicas: the cut's greatest age in {seconds} s, {PARTITIONS} transactional partitions at 5 MB/s"
                ),
                AGE_MAX_SECONDS,
                percentile(&ages, 100.0),
            ),
            at_most(
                format!(
                    "{REPLICAS} replicas: seconds until a commit is mirrored, the next one open for {OPEN_FOR:?}"
                ),
                COMMIT_DELAY_MAX_SECONDS,
                Some(delay),
            ),
        ])
    }

    /// Like a Flink sink, the producer writes to its next transaction before it commits. The mirror gets only what the
    /// cut has.
    fn commit_delay_seconds(&self) -> Result<f64> {
        const TOPIC: &str = "checkpoints";
        let mut source = self.clusters.source.client()?;
        let mut mirror = self.clusters.destination.client()?;
        source.create_topic(TOPIC, 1)?;
        mirror.create_topic_on(TOPIC, 1, REPLICAS)?;
        let node = self.start_link(TOPIC, TRANSACTIONAL, &[TOPIC.to_owned()])?;
        let first = source.open_transaction("even", (TOPIC, 0..1), &batch()?)?;
        source.end_transaction(&first)?;
        wait_until("the link has a cut", LIMIT, || cut_age_seconds(&node))?;
        sleep(STAGED_WITHIN);
        let expected = mirror.end_offset_sum(TOPIC, 1)? + BATCH_RECORDS as i64;
        let commit = source.open_transaction("even", (TOPIC, 0..1), &batch()?)?;
        sleep(STAGED_WITHIN);
        let next_commit = source.open_transaction("odd", (TOPIC, 0..1), &batch()?)?;
        let committed = Instant::now();
        source.end_transaction(&commit)?;
        while mirror.end_offset_sum(TOPIC, 1)? < expected && committed.elapsed() < OPEN_FOR {
            sleep(TICK);
        }
        let delay = committed.elapsed();
        sleep(OPEN_FOR.saturating_sub(delay));
        // A mirror that has left the cut would be quick too.
        cut_age_seconds(&node)?;
        source.end_transaction(&next_commit)?;
        Ok(delay.as_secs_f64())
    }

    /// Spreads the same load over more partitions.
    pub(super) fn widest_goal(&self, seconds: u32, partitions: u32) -> Result<Goal> {
        let what =
            format!("the cut's greatest age in {seconds} s, {partitions} transactional partitions at 5 MB/s");
        Ok(at_most(what, CURRENT_MAX_SECONDS, percentile(&self.wide_ages(seconds, partitions)?, 100.0)))
    }

    fn wide_ages(&self, seconds: u32, partitions: u32) -> Result<Vec<f64>> {
        const TOPIC: &str = "wide";
        let mut source = self.clusters.source.client()?;
        source.create_topic(TOPIC, partitions as i32)?;
        wait_until("the source has its logs", LIMIT, || source.await_leaders(TOPIC, partitions as i32))?;
        let node = self.start_link(TOPIC, TRANSACTIONAL, &[TOPIC.to_owned()])?;
        let first = source.open_transaction(TOPIC, (TOPIC, 0..1), &batch()?)?;
        source.end_transaction(&first)?;
        wait_until("the link has a cut", LIMIT, || cut_age_seconds(&node))?;
        let planned = WARM_UP_SECONDS + seconds;
        let load = std::thread::spawn(move || {
            let started = Instant::now();
            for number in (0..planned * PARTITIONS).step_by(PARTITIONS_PER_TRANSACTION) {
                sleep((Duration::from_secs(number.into()) / PARTITIONS).saturating_sub(started.elapsed()));
                let first = (number % (partitions - partitions % PARTITIONS_PER_TRANSACTION as u32)) as i32;
                let partitions = first..first + PARTITIONS_PER_TRANSACTION as i32;
                let commit =
                    source.open_transaction(&format!("{TOPIC}-{first}"), (TOPIC, partitions), &batch()?)?;
                source.end_transaction(&commit)?;
            }
            anyhow::Ok(started.elapsed().as_secs_f64())
        });
        sleep(Duration::from_secs(WARM_UP_SECONDS.into()));
        let mut ages = Vec::new();
        while !load.is_finished() {
            ages.push(cut_age_seconds(&node)?);
            sleep(SAMPLE_INTERVAL);
        }
        let [median, high, greatest] = [50.0, 99.0, 100.0].map(|rank| number(percentile(&ages, rank), 2));
        eprintln!(
            "the cut's age has a median of {median} s, a 99th percentile of {high} s and a maximum of {greatest} s"
        );
        let peak_mib = crate::proc::memory_peak_bytes(node.pid()?)? as f64 / MIB;
        eprintln!("the node's memory had a peak of {peak_mib:.0} MiB");
        ensure!(
            peak_mib <= MEMORY_MAX_MIB + f64::from(partitions) * PARTITION_MIB_MAX,
            "the node took {peak_mib:.0} MiB"
        );
        let taken = load.join().map_err(|_| anyhow!("the load has panicked"))??;
        ensure!(taken <= f64::from(planned) * LOAD_DELAY_MAX, "the load of {planned} s took {taken:.0} s");
        wait_until("the mirror has caught up", LIMIT, || {
            let protection = node.mirror_json("destination", "link", TOPIC)?["protection"].take();
            ensure!(protection["loss"]["offsets"] == 0, "{protection:#}");
            Ok(())
        })?;
        Ok(ages)
    }
}
