//! LV-3: while mirroring catches up, it and the destination's clients do not starve each other. The check
//! applies only in the busy-destination scenario, because brokers have no throughput limit elsewhere.

use std::ops::Range;
use std::time::Duration;

use super::Invariant;
use crate::checks::checker::{ClusterLogs, Observation};
use crate::scenarios::busy_destination::BYTES_PER_SECOND;

/// The largest mirroring request while clients are active (ADR 11). With the longest round trip, it bounds the latency
/// of a client that waits behind one such request.
const YIELDING_REQUEST_BYTES: u64 = 512 * 1024;
const ROUND_TRIP_MAX: Duration = Duration::from_millis(120);
/// The share of client requests that must meet the bound. Others precede Lockstep's estimate of broker capacity.
const SERVED_PERCENT: usize = 90;

/// The guaranteed mirroring rate (ADR 11), measured over `SPAN`.
const FLOOR_BYTES_PER_SECOND: u64 = 1024 * 1024;
const SPAN: Duration = Duration::from_secs(5);
/// A margin for the batch, of at most one megabyte, that may be in flight when a span ends.
const IN_FLIGHT_MARGIN: Duration = Duration::from_secs(1);
/// The longest pause of a backlog under a quota (ADR 34).
const PAUSE_MAX: Duration = Duration::from_secs(12);

#[derive(Default)]
pub struct NoStarvation {
    /// This period does not count towards the length of a span. It is empty in a run without a quota.
    quota_pacing: Range<Duration>,
    /// How long clients' requests took since mirroring began to catch up.
    latencies: Vec<Duration>,
    /// The start of the current span and the bytes mirrored by then, while mirroring catches up.
    span: Option<(Duration, u64)>,
    /// The time of the last append, and the bytes mirrored by then.
    last_append: (Duration, u64),
}

impl Invariant for NoStarvation {
    fn id(&self) -> &'static str {
        "LV-3"
    }

    fn observe(&mut self, observation: Observation<'_>) -> Result<(), String> {
        match observation {
            Observation::ClientLatency(after) => self.latencies.push(after),
            Observation::Logs(logs) if !self.latencies.is_empty() => return self.check_throughput(logs),
            _ => {}
        }
        Ok(())
    }
}

impl NoStarvation {
    pub fn new(quota_pacing: Option<Range<Duration>>) -> Self {
        Self { quota_pacing: quota_pacing.unwrap_or_default(), ..Self::default() }
    }

    fn check_pause(&mut self, now: Duration, mirrored_bytes: u64) -> Result<(), String> {
        let (appended_at, bytes_before) = self.last_append;
        if mirrored_bytes != bytes_before {
            self.last_append = (now, mirrored_bytes);
        } else if now > appended_at + PAUSE_MAX + IN_FLIGHT_MARGIN {
            return Err(format!("nothing was mirrored to a busy destination for more than {PAUSE_MAX:?}"));
        }
        Ok(())
    }

    fn check_throughput(&mut self, logs: &ClusterLogs<'_>) -> Result<(), String> {
        let mirrored_bytes: u64 =
            logs.checked_mirror_logs().map(|mirror_log| mirror_log.partition.log.stored_bytes()).sum();
        let is_behind =
            logs.checked_mirror_logs().any(|image| image.partition.log.end() < image.source.stable_to());
        if mirrored_bytes == 0 || !is_behind {
            let latencies = std::mem::take(&mut self.latencies);
            return if self.span.take().is_some() { check_client_latency(latencies) } else { Ok(()) };
        }
        self.check_pause(logs.at, mirrored_bytes)?;
        let paced = logs.at.min(self.quota_pacing.end).saturating_sub(self.quota_pacing.start);
        let now = logs.at - paced;
        let (since, before) = *self.span.get_or_insert((now, mirrored_bytes));
        if now < since + SPAN {
            return Ok(());
        }
        self.span = Some((now, mirrored_bytes));
        check_mirrored_bytes(mirrored_bytes - before)
    }
}

fn check_client_latency(mut latencies: Vec<Duration>) -> Result<(), String> {
    let (count, place) = (latencies.len(), (latencies.len() - 1) * SERVED_PERCENT / 100);
    let most = *latencies.select_nth_unstable(place).1;
    tracing::trace!(mark = "clients-compete-with-backlog");
    tracing::info!("busy destination: {SERVED_PERCENT}% of {count} client requests took at most {most:?}");
    let fair = ROUND_TRIP_MAX + Duration::from_secs(YIELDING_REQUEST_BYTES) / BYTES_PER_SECOND as u32;
    if most <= fair {
        return Ok(());
    }
    Err(format!("{SERVED_PERCENT}% of client requests took up to {most:?}, and the limit is {fair:?}"))
}

fn check_mirrored_bytes(bytes: u64) -> Result<(), String> {
    let floor = FLOOR_BYTES_PER_SECOND * (SPAN - IN_FLIGHT_MARGIN).as_secs();
    tracing::info!("busy destination: {bytes} bytes were mirrored within {SPAN:?}");
    if bytes >= floor {
        return Ok(());
    }
    Err(format!(
        "{bytes} bytes were mirrored to a busy destination within {SPAN:?}, and the minimum \
     is {floor}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_append_ends_a_pause() {
        let mut check = NoStarvation::default();
        let readings = [(5, 100), (17, 100), (18, 200), (30, 200), (32, 200)];
        let passes =
            readings.map(|(second, bytes)| check.check_pause(Duration::from_secs(second), bytes).is_ok());
        assert_eq!(passes, [true, true, true, true, false]);
    }
}
