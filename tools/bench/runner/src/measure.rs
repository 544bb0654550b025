//! Measures a copy from the outside, using the destination's log end offsets and the kernel's process
//! statistics.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use super::client::Client;
use super::outcome::{BacklogFigures, CopyResult};
use super::proc::{self, Cpu};

/// A JVM that starts beside two brokers takes ten seconds.
const FIRST_RECORD_LIMIT: Duration = Duration::from_secs(60);
/// A copy counts as stalled if no record arrives for this long.
const STALL_LIMIT: Duration = Duration::from_secs(10);
/// The interval is 1% of a short copy. A hundred tiny requests per second cost a broker little.
const POLL: Duration = Duration::from_millis(10);

/// The processes whose resource use is measured.
#[derive(Clone, Debug)]
pub struct Pids {
    /// The processes of the mirror.
    pub mirror: Vec<u32>,
    pub source: u32,
    pub destination: u32,
}

/// The expected size and the time limit of a copy.
#[derive(Clone, Copy, Debug)]
pub struct ExpectedCopy {
    pub records: i64,
    /// The size of one record before compression, including its share of the batch header.
    pub record_bytes: f64,
    /// The time limit from the first record to the last.
    pub limit: Duration,
}

#[derive(Clone, Copy, Debug)]
struct CopySample {
    at: Instant,
    records: i64,
    mirror: Cpu,
    source: Cpu,
    destination: Cpu,
    steal_seconds: f64,
}

impl Pids {
    fn mirror_cpu(&self) -> Result<Cpu> {
        self.mirror
            .iter()
            .try_fold(Cpu::default(), |sum, pid| Ok(sum.plus(proc::cpu(*pid).context("the mirror")?)))
    }

    fn memory_peak_bytes(&self) -> Result<u64> {
        self.mirror.iter().map(|pid| proc::memory_peak_bytes(*pid)).sum()
    }
}

impl CopySample {
    fn take(pids: &Pids, records: i64) -> Result<CopySample> {
        Ok(CopySample {
            at: Instant::now(),
            records,
            mirror: pids.mirror_cpu()?,
            source: proc::cpu(pids.source).context("the source's broker")?,
            destination: proc::cpu(pids.destination).context("the destination's broker")?,
            steal_seconds: proc::steal_seconds()?,
        })
    }
}

/// Measures the copy to `topic` from its first record to its last. `started` is the mirror's start time.
pub fn copy(
    mut destination: Client,
    topic: &str,
    partitions: i32,
    pids: Pids,
    expected: ExpectedCopy,
    started: Instant,
) -> Result<CopyResult> {
    let first = loop {
        let records = destination.end_offset_sum(topic, partitions)?;
        if records > 0 {
            break CopySample::take(&pids, records)?;
        }
        pids.mirror_cpu()?;
        ensure!(started.elapsed() < FIRST_RECORD_LIMIT, "no record came within {FIRST_RECORD_LIMIT:?}");
        std::thread::sleep(POLL);
    };
    ensure!(first.records < expected.records, "all records were there at the first look: too few");
    let (mut seen, mut moved) = (first.records, first.at);
    let last = loop {
        std::thread::sleep(POLL);
        let records = destination.end_offset_sum(topic, partitions)?;
        if records > seen {
            (seen, moved) = (records, Instant::now());
        }
        if records >= expected.records || first.at.elapsed() > expected.limit {
            break CopySample::take(&pids, records)?;
        }
        if moved.elapsed() > STALL_LIMIT {
            bail!("stopped at {records} of {} records", expected.records);
        }
    };
    ensure!(last.records > first.records, "no record came after the first look");
    let cut = last.records < expected.records;
    let memory_peak_bytes = pids.memory_peak_bytes()?;
    Ok(figures(started, first, last, expected.record_bytes, cut, memory_peak_bytes))
}

/// Measures a whole copy that begins now, and is complete when `wait` returns.
pub fn until(
    pids: &Pids,
    expected: ExpectedCopy,
    started: Instant,
    wait: impl FnOnce() -> Result<()>,
) -> Result<CopyResult> {
    let first = CopySample::take(pids, 0)?;
    wait()?;
    let last = CopySample::take(pids, expected.records)?;
    Ok(figures(started, first, last, expected.record_bytes, false, pids.memory_peak_bytes()?))
}

fn figures(
    started: Instant,
    first: CopySample,
    last: CopySample,
    record_bytes: f64,
    cut: bool,
    memory_peak_bytes: u64,
) -> CopyResult {
    let seconds = last.at.duration_since(first.at).as_secs_f64();
    let bytes = (last.records - first.records) as f64 * record_bytes;
    let gigabytes = bytes / 1e9;
    let mirror = last.mirror.since(first.mirror);
    let per_gigabyte = |earlier: Cpu, later: Cpu| later.since(earlier).seconds() / gigabytes;
    CopyResult {
        seconds,
        bytes,
        megabytes_per_second: bytes / 1e6 / seconds,
        mirror_cpu: mirror.seconds() / gigabytes,
        source_cpu: per_gigabyte(first.source, last.source),
        destination_cpu: per_gigabyte(first.destination, last.destination),
        mirror_system_share: mirror.system_seconds / mirror.seconds().max(f64::EPSILON),
        memory_peak_bytes,
        first_record_seconds: first.at.duration_since(started).as_secs_f64(),
        cut,
        steal_seconds: last.steal_seconds - first.steal_seconds,
        backlog: BacklogFigures::default(),
        profile: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_count_from_the_first_record_seen() {
        let started = Instant::now();
        let cpu = |user_seconds| Cpu { user_seconds, system_seconds: 1.0 };
        let sample = |seconds, records, used| CopySample {
            at: started + Duration::from_secs(seconds),
            records,
            mirror: Cpu { user_seconds: used, system_seconds: used },
            source: cpu(used),
            destination: cpu(3.0 * used),
            steal_seconds: 0.5 * used,
        };
        let found = figures(started, sample(2, 1_000, 1.0), sample(6, 2_001_000, 5.0), 1_000.0, false, 7);
        assert_eq!((found.seconds, found.bytes, found.megabytes_per_second), (4.0, 2e9, 500.0));
        assert_eq!((found.mirror_cpu, found.source_cpu, found.destination_cpu), (4.0, 2.0, 6.0));
        assert_eq!((found.mirror_system_share, found.first_record_seconds), (0.5, 2.0));
        assert_eq!(found.steal_seconds, 2.0);
    }
}
