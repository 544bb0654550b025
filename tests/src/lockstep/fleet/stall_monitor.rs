//! Measures how long each mirror partition stalls while it lags. The monitor polls both clusters with the raw
//! reader and does not rely on Lockstep's status.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::Result;

use crate::verify::wire::RawReader;

/// This interval is the resolution of every measurement.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// A slower poll indicates an unavailable broker, so its time does not count as a stall.
const POLL_DURATION_MAX: Duration = Duration::from_secs(1);
/// The pause after a failed poll.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Polls the log end offsets of both clusters in a background thread.
#[derive(Debug)]
pub struct StallMonitor {
    stop: Arc<AtomicBool>,
    stalls: Arc<Mutex<Stalls>>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct Stalls {
    partitions: BTreeMap<i32, Progress>,
}

/// The progress of one mirror partition.
#[derive(Clone, Copy, Debug)]
struct Progress {
    end: i64,
    /// The last time at which the partition grew or had no lag.
    last_progress: Instant,
    stall_max: Duration,
}

impl StallMonitor {
    pub fn start(source: &str, destination: &str, topic: &str) -> StallMonitor {
        let (stop, seen) = (Arc::new(AtomicBool::new(false)), Arc::new(Mutex::new(Stalls::default())));
        let ends = (source.to_owned(), destination.to_owned(), topic.to_owned());
        let (stopped, shared) = (stop.clone(), seen.clone());
        let thread = std::thread::spawn(move || {
            while !stopped.load(Ordering::Relaxed) {
                // The monitor retries an unavailable broker, and does not count that time as a stall.
                if poll_until_stopped(&stopped, &ends, &shared).is_err() {
                    lock(&shared).forget_time(Instant::now());
                    std::thread::sleep(RETRY_PAUSE);
                }
            }
        });
        StallMonitor { stop, stalls: seen, thread: Some(thread) }
    }

    /// Forgets the stalls so far.
    pub fn reset(&self) {
        let now = Instant::now();
        for progress in lock(&self.stalls).partitions.values_mut() {
            progress.stall_max = Duration::ZERO;
            progress.last_progress = now;
        }
    }

    /// Returns the longest stall of each partition since the last reset, including a stall that has not
    /// ended.
    pub fn stalls(&self) -> BTreeMap<i32, Duration> {
        lock(&self.stalls).partitions.iter().map(|(partition, p)| (*partition, p.stall_max)).collect()
    }
}

impl Drop for StallMonitor {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            eprintln!("the watch panicked");
        }
    }
}

fn poll_until_stopped(
    stop: &AtomicBool,
    (source, destination, topic): &(String, String, String),
    seen: &Mutex<Stalls>,
) -> Result<()> {
    let (mut source, mut destination) = (RawReader::new(source)?, RawReader::new(destination)?);
    while !stop.load(Ordering::Relaxed) {
        let begun = Instant::now();
        // The source is read first, so that records written between the two reads do not look like a stall.
        let wanted = log_ends(&mut source, topic)?;
        let found = log_ends(&mut destination, topic)?;
        let now = Instant::now();
        if now - begun > POLL_DURATION_MAX {
            lock(seen).forget_time(now);
        }
        lock(seen).add(now, &wanted, &found);
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

fn log_ends(reader: &mut RawReader, topic: &str) -> Result<BTreeMap<i32, i64>> {
    let partitions = reader.partitions(topic)?;
    partitions.into_iter().map(|partition| Ok((partition, reader.log_end(topic, partition)?))).collect()
}

impl Stalls {
    fn add(&mut self, now: Instant, wanted: &BTreeMap<i32, i64>, found: &BTreeMap<i32, i64>) {
        for (partition, end) in found {
            let source_end = wanted.get(partition).copied().unwrap_or_default();
            let new = Progress { end: *end, last_progress: now, stall_max: Duration::ZERO };
            let progress = self.partitions.entry(*partition).or_insert(new);
            progress.stall_max =
                progress.stall_max.max(now.saturating_duration_since(progress.last_progress));
            if *end > progress.end || *end >= source_end {
                progress.end = *end;
                progress.last_progress = now;
            }
        }
    }

    fn forget_time(&mut self, now: Instant) {
        self.partitions.values_mut().for_each(|progress| progress.last_progress = now);
    }
}

/// Locks the stalls. Poisoning is ignored, because each poll leaves them consistent.
fn lock(seen: &Mutex<Stalls>) -> MutexGuard<'_, Stalls> {
    seen.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_stalls_only_while_it_lags() {
        let ends = |end: i64| BTreeMap::from([(0, end)]);
        let start = Instant::now();
        let at = |seconds: u64| start + Duration::from_secs(seconds);
        let mut seen = Stalls::default();
        seen.add(at(0), &ends(5), &ends(5));
        seen.add(at(9), &ends(5), &ends(5));
        seen.add(at(10), &ends(6), &ends(5));
        seen.add(at(13), &ends(7), &ends(5));
        seen.add(at(14), &ends(9), &ends(8));
        let stall = seen.partitions[&0].stall_max;
        // The mirror had no lag until second 9.
        assert!(stall >= Duration::from_secs(4) && stall <= Duration::from_secs(9), "{stall:?}");
        seen.add(at(15), &ends(9), &ends(9));
        assert_eq!(seen.partitions[&0].last_progress, at(15));
    }
}
