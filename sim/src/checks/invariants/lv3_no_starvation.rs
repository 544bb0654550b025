//! LV-3: while mirroring catches up, the destination's clients keep their rate, and mirroring keeps its floor. The check
//! applies only in the busy-destination scenario, because brokers have no throughput limit elsewhere.

use std::time::Duration;

use super::Invariant;
use crate::checks::checker::{ClusterLogs, Observation};
use crate::env::clusters::Side;
use crate::scenarios::busy_destination::BYTES_PER_SECOND;

/// The clients' latencies count from this time after the first mirrored batch.
const SETTLING_TIME: Duration = Duration::from_secs(10);
/// This share of the clients' batches must be acknowledged within this time after they were due. The longest round trip
/// takes 120 ms of it. A client that loses 3 % of its rate misses the limit after ten seconds.
const SERVED_PERCENT: usize = 90;
const LATENCY_MAX: Duration = Duration::from_millis(285);

/// The part of the brokers' throughput that the whole fleet keeps (ADR 11), measured over `SPAN`.
const FLOOR_PERCENT: u64 = 5;
const SPAN: Duration = Duration::from_secs(5);
/// A margin for the batches that each node has not sent yet when a span ends.
const IN_FLIGHT_MARGIN: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct NoStarvation {
    has_clients: bool,
    /// The times of the first mirrored batch and of the last reading of the logs.
    mirroring: Option<(Duration, Duration)>,
    /// How long clients' batches took since mirroring has settled.
    latencies: Vec<Duration>,
    /// The start of the current span and the bytes mirrored by then, while mirroring catches up.
    span: Option<(Duration, u64)>,
}

impl Invariant for NoStarvation {
    fn id(&self) -> &'static str {
        "LV-3"
    }

    fn observe(&mut self, observation: Observation<'_>) -> Result<(), String> {
        match observation {
            Observation::ClientLatency(latency) => {
                self.has_clients = true;
                if self.mirroring.is_some_and(|(since, now)| now >= since + SETTLING_TIME) {
                    self.latencies.push(latency);
                }
            }
            Observation::Logs(logs) if self.has_clients => return self.check_throughput(logs),
            _ => {}
        }
        Ok(())
    }
}

impl NoStarvation {
    fn check_throughput(&mut self, logs: &ClusterLogs<'_>) -> Result<(), String> {
        let mirrored_bytes: u64 =
            logs.checked_mirror_logs().map(|mirror_log| mirror_log.partition.log.stored_bytes()).sum();
        let is_behind =
            logs.checked_mirror_logs().any(|image| image.partition.log.end() < image.source.stable_to());
        if mirrored_bytes == 0 || !is_behind {
            self.mirroring = None;
            self.span = None;
            return check_client_latency(std::mem::take(&mut self.latencies));
        }
        let now = logs.at;
        self.mirroring = Some((self.mirroring.map_or(now, |(since, _)| since), now));
        let (since, before) = *self.span.get_or_insert((now, mirrored_bytes));
        if now < since + SPAN {
            return Ok(());
        }
        self.span = Some((now, mirrored_bytes));
        check_mirrored_bytes(mirrored_bytes - before)
    }
}

fn check_client_latency(mut latencies: Vec<Duration>) -> Result<(), String> {
    let count = latencies.len();
    if count == 0 {
        return Ok(());
    }
    let most = *latencies.select_nth_unstable((count - 1) * SERVED_PERCENT / 100).1;
    tracing::trace!(mark = "clients-compete-with-backlog");
    tracing::info!("busy destination: {SERVED_PERCENT}% of {count} client batches took at most {most:?}");
    if most <= LATENCY_MAX {
        return Ok(());
    }
    Err(format!("{SERVED_PERCENT}% of client batches took up to {most:?}, and the limit is {LATENCY_MAX:?}"))
}

fn check_mirrored_bytes(bytes: u64) -> Result<(), String> {
    let capacity = BYTES_PER_SECOND * Side::Destination.spec().hosts.len() as u64;
    let floor = capacity * FLOOR_PERCENT / 100 * (SPAN - IN_FLIGHT_MARGIN).as_secs();
    tracing::info!("busy destination: {bytes} bytes were mirrored within {SPAN:?}");
    if bytes >= floor {
        return Ok(());
    }
    Err(format!(
        "{bytes} bytes were mirrored to a busy destination within {SPAN:?}, and the minimum is {floor}"
    ))
}
