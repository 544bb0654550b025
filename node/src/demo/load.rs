//! Produces the demo's load: order records with a key, a value and a header, at a steady rate.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use anyhow::Result;
use bytes::Bytes;
use parking_lot::Mutex;
use rand::RngExt;
use rand::rngs::SmallRng;
use test_client::batch::{self, BatchIdentity, Record};
use tokio::time::{Instant, MissedTickBehavior};

use super::TOPIC;
use super::kafka_client::PartitionClient;

/// The interval between two batches to the same partition.
const BATCH_INTERVAL: Duration = Duration::from_millis(20);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
const POLL: Duration = Duration::from_millis(20);

/// The shared state of the producer tasks.
pub struct Load {
    stopping: AtomicBool,
    running: AtomicUsize,
    /// The log end offset of each partition after its last acknowledged batch.
    ends: Vec<AtomicI64>,
    acknowledged: AtomicI64,
    last_error: Mutex<Option<String>>,
}

impl Load {
    pub fn new(partitions: i32) -> Self {
        Self {
            stopping: AtomicBool::new(false),
            running: AtomicUsize::new(0),
            ends: (0..partitions).map(|_| AtomicI64::new(0)).collect(),
            acknowledged: AtomicI64::new(0),
            last_error: Mutex::default(),
        }
    }

    pub fn stop(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    pub fn ends(&self) -> Vec<i64> {
        self.ends.iter().map(|end| end.load(Ordering::Relaxed)).collect()
    }

    /// Returns the number of acknowledged records.
    pub fn records(&self) -> i64 {
        self.acknowledged.load(Ordering::Relaxed)
    }

    /// Fails if a partition received no records, because comparing an empty partition verifies nothing.
    pub fn check_all_produced(&self) -> Result<(), String> {
        let Some(empty) = self.ends().iter().position(|end| *end == 0) else { return Ok(()) };
        let last_error = self.last_error.lock().clone();
        let why = last_error.map(|why| format!(": {why}")).unwrap_or_default();
        Err(format!("nothing was produced to {TOPIC}-{empty}{why}"))
    }

    /// Waits until all producer tasks have finished their in-flight batches and exited.
    pub async fn wait_until_stopped(&self, deadline: Instant) -> Result<(), String> {
        while self.running.load(Ordering::Relaxed) > 0 {
            if Instant::now() >= deadline {
                let last_error = self.last_error.lock().clone();
                return Err(format!(
                    "the producers did not stop in time: {}",
                    last_error.unwrap_or_default()
                ));
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    /// Produces to one partition until [`Load::stop`] is called.
    pub async fn run(self: Arc<Self>, bootstrap: String, partition: i32, records_per_second: f64) {
        self.running.fetch_add(1, Ordering::Relaxed);
        while let Err(error) = self.produce(&bootstrap, partition, records_per_second).await {
            *self.last_error.lock() = Some(format!("{error:#}"));
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        self.running.fetch_sub(1, Ordering::Relaxed);
    }

    async fn produce(&self, bootstrap: &str, index: i32, records_per_second: f64) -> Result<()> {
        let mut partition = PartitionClient::open(bootstrap, TOPIC, index).await?;
        let mut random: SmallRng = rand::make_rng();
        let mut ticks = tokio::time::interval(BATCH_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // Send the first record immediately. At a low rate it could otherwise be due only after the demo
        // ends.
        let mut records_due = 1.0;
        while !self.stopping.load(Ordering::Relaxed) {
            ticks.tick().await;
            records_due += records_per_second * BATCH_INTERVAL.as_secs_f64();
            let count = records_due as i32;
            if count == 0 {
                continue;
            }
            records_due -= f64::from(count);
            let base = partition.produce(orders(count, &mut random)?).await?;
            self.acknowledged.fetch_add(count.into(), Ordering::Relaxed);
            self.ends[index as usize].store(base + i64::from(count), Ordering::Relaxed);
        }
        Ok(())
    }
}

fn orders(count: i32, random: &mut SmallRng) -> Result<Bytes> {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?.as_millis() as i64;
    let records: Vec<Record> = (0..count).map(|_| order(now, random)).collect();
    Ok(batch::write(&records, BatchIdentity::NONE))
}

fn order(now_ms: i64, random: &mut SmallRng) -> Record {
    let number: u32 = random.random();
    let (customer, cents) = (random.random_range(1..10_000), random.random_range(100..100_000));
    let value = format!(
        "{{\"order\":{number},\"customer\":{customer},\"cents\":{cents},\"note\":\"{:x}\"}}",
        random.random::<u128>()
    );
    Record {
        timestamp_ms: now_ms,
        key: Some(format!("order-{number}").into()),
        value: Some(value.into()),
        headers: vec![("trace".to_owned(), random.random::<u64>().to_be_bytes().to_vec())],
    }
}

#[cfg(test)]
mod tests {
    use super::super::clusters::Clusters;
    use super::*;

    #[tokio::test]
    async fn first_record_is_sent_immediately_at_a_low_rate() {
        let clusters = Clusters::start(None).await.unwrap();
        let load = Arc::new(Load::new(1));
        tokio::spawn(load.clone().run(clusters.east.bootstrap.clone(), 0, 0.01));
        let produced = async {
            while load.check_all_produced().is_err() {
                tokio::time::sleep(POLL).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(10), produced).await.unwrap();
    }

    #[test]
    fn error_names_the_empty_partition() {
        let load = Load::new(2);
        load.ends[0].store(5, Ordering::Relaxed);
        assert_eq!(load.check_all_produced(), Err("nothing was produced to orders-1".to_owned()));
        load.ends[1].store(5, Ordering::Relaxed);
        assert_eq!(load.check_all_produced(), Ok(()));
    }
}
