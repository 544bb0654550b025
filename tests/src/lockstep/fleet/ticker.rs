//! Writes a record to every partition many times a second, so that a stalled partition is noticed quickly.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};
use rdkafka::producer::Producer;

use crate::load::{LoadReport, Profile, Record, Sender, all_acknowledged};

/// The producer sends each record immediately and writes no duplicates.
const PROFILE: Profile = Profile { codec: "none", idempotent: true, linger_ms: 0, batch_records_max: 1 };
/// A tick is skipped while more ticks are unacknowledged. Each record takes its own request, so a slow source
/// would otherwise get a backlog that outlasts the final flush.
const BACKLOG_TICKS_MAX: i32 = 10;

/// A running producer, which stops without a report when it is dropped.
#[derive(Debug)]
pub struct Ticker {
    stop: Arc<AtomicBool>,
    report: Arc<Mutex<LoadReport>>,
    thread: Option<JoinHandle<Result<()>>>,
}

impl Ticker {
    /// Starts writing to each partition at the interval `every`. The timestamps are `age` in the past.
    pub fn start(
        bootstrap: &str,
        topic: &str,
        partitions: i32,
        every: Duration,
        age: Duration,
    ) -> Result<Ticker> {
        let (stop, report) = (Arc::new(AtomicBool::new(false)), Arc::default());
        let sender = Sender::new(bootstrap, topic, PROFILE, Arc::clone(&report))?;
        let stopped = stop.clone();
        let thread = std::thread::spawn(move || {
            while !stopped.load(Ordering::Relaxed) {
                let now = SystemTime::now() - age;
                let now = now.duration_since(SystemTime::UNIX_EPOCH).context("read the clock")?;
                let record = Record {
                    value: Some(b"tick".to_vec()),
                    timestamp_ms: Some(i64::try_from(now.as_millis()).context("a far future")?),
                    ..Record::default()
                };
                if sender.producer.in_flight_count() <= partitions * BACKLOG_TICKS_MAX {
                    for partition in 0..partitions {
                        sender.send(partition, &record)?;
                    }
                }
                std::thread::sleep(every);
            }
            sender.flush()
        });
        Ok(Ticker { stop, report, thread: Some(thread) })
    }

    /// Stops, waits for every acknowledgement, and fails when one was refused.
    pub fn stop(mut self) -> Result<LoadReport> {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            thread.join().map_err(|_| anyhow::anyhow!("the ticker panicked"))??;
        }
        all_acknowledged(&self.report)
    }
}

impl Drop for Ticker {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}
