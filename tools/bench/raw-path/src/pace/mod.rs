//! `raw-path pace` is an open-loop producer. It sends each batch when it is due, without waiting for earlier
//! responses, so a broker stall affects every batch that was due during the stall. Latency runs from the due
//! time to the acknowledgement. The command prints one line of JSON per second and one for the whole run.

#[cfg(feature = "librdkafka")]
mod librdkafka;

use std::io::IoSlice;
use std::net::TcpStream;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde_json::{Value, json};

use crate::append::write_all;
use crate::load::{IN_FLIGHT_MAX, Shape, now_ms};
use crate::wire::{Connection, parse_produce, partition_head, read_frame};

/// The request limit of a paced producer. A stall that reaches it blocks the producer but does not shift due times.
const IN_FLIGHT_MAX_PACED: usize = 100_000;
const NANOS_PER_SECOND: i128 = 1_000_000_000;

#[derive(Clone, Debug, clap::Args)]
pub struct Arguments {
    /// HOST:PORT of the only broker
    #[arg(long)]
    broker: String,
    #[arg(long)]
    topic: String,
    #[arg(long)]
    partitions: i32,
    #[arg(long, default_value_t = 16 * 1024)]
    batch_bytes: usize,
    /// Send at this fixed rate. By default, send as fast as the broker accepts, with a few requests in flight
    #[arg(long, value_parser = clap::value_parser!(u64).range(100_000..))]
    bytes_per_second: Option<u64>,
    /// Length of the warm-up. Its seconds are printed with negative numbers and excluded from the summary
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=600))]
    warm_up_seconds: u64,
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    seconds: u64,
    #[arg(long)]
    seed: u64,
    /// Send each batch's records through librdkafka, as an application does, instead of as one request
    #[cfg(feature = "librdkafka")]
    #[arg(long)]
    librdkafka: bool,
}

/// A batch that was acknowledged.
struct Acknowledgement {
    due: Instant,
    latency: Duration,
}

/// The latencies of a set of batches, unsorted.
#[derive(Default)]
struct Latencies(Vec<Duration>);

pub fn run(arguments: &Arguments) -> Result<()> {
    let mut rng = StdRng::seed_from_u64(arguments.seed);
    #[cfg(feature = "librdkafka")]
    if arguments.librdkafka {
        return librdkafka::run(arguments, &mut rng);
    }
    let batch = Shape::Small.template_with_limit(arguments.batch_bytes, &mut rng, now_ms()?)?.batch;
    let mut connection = Connection::open(&arguments.broker)?;
    connection.log_ends(&arguments.topic, arguments.partitions)?;
    let responses = connection.stream.try_clone().context("share the connection")?;
    let in_flight_max = arguments.bytes_per_second.map_or(IN_FLIGHT_MAX, |_| IN_FLIGHT_MAX_PACED);
    // The thread that reads responses holds one more entry.
    let (in_flight, due) = sync_channel(in_flight_max - 1);
    let answers = read_acknowledgements(due, responses, arguments.topic.clone());
    send_and_measure(arguments, batch.len(), answers, move |number, due| {
        in_flight.send(due).context("nobody takes answers any more")?;
        let partition = (number % arguments.partitions.unsigned_abs()).cast_signed();
        send(&mut connection, &arguments.topic, partition, &batch)
    })
}

/// Sends each batch when it is due, and prints the latencies. `responses` must end after `send` is dropped.
fn send_and_measure(
    arguments: &Arguments,
    batch_bytes: usize,
    responses: impl Iterator<Item = Result<Acknowledgement>> + Send + 'static,
    send: impl FnMut(u32, Instant) -> Result<()>,
) -> Result<()> {
    let start = Instant::now();
    let begin = start + Duration::from_secs(arguments.warm_up_seconds);
    let measuring = std::thread::spawn(move || measure(responses, begin, batch_bytes));
    let sent = send_all(arguments, batch_bytes, start, send);
    // The measuring thread's error comes first, because it explains why sending failed.
    measuring.join().map_err(|_| anyhow!("the measuring thread panicked"))??;
    sent
}

fn send_all(
    arguments: &Arguments,
    batch_bytes: usize,
    start: Instant,
    mut send: impl FnMut(u32, Instant) -> Result<()>,
) -> Result<()> {
    let end = start + Duration::from_secs(arguments.warm_up_seconds + arguments.seconds);
    for number in 0.. {
        let due = match arguments.bytes_per_second {
            Some(rate) => due(start, number, batch_bytes, rate),
            None => Instant::now(),
        };
        if due >= end {
            break;
        }
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
        send(number, due)?;
    }
    Ok(())
}

/// Returns a batch's due time. It is computed from `start`, so that delays do not accumulate.
fn due(start: Instant, number: u32, batch_bytes: usize, bytes_per_second: u64) -> Instant {
    start + Duration::from_secs_f64(f64::from(number) * batch_bytes as f64 / bytes_per_second as f64)
}

fn send(connection: &mut Connection, topic: &str, partition: i32, batch: &[u8]) -> Result<()> {
    let head = connection.produce_head(topic, 1, batch.len());
    let partition_head = partition_head(partition, batch.len());
    let mut slices = [&head, &partition_head[..], batch].map(IoSlice::new);
    write_all(&mut connection.stream, &mut slices).context("send a produce request")
}

/// Returns an iterator that reads one acknowledgement for each due time.
fn read_acknowledgements(
    due: Receiver<Instant>,
    mut stream: TcpStream,
    topic: String,
) -> impl Iterator<Item = Result<Acknowledgement>> {
    let mut response = Vec::new();
    due.into_iter().map(move |due| {
        let length = read_frame(&mut stream, &mut response).context("receive a produce answer")?;
        let latency = due.elapsed();
        for appended in parse_produce(&response[..length], &topic) {
            let (partition, code) = (appended.partition, appended.error);
            ensure!(code == 0, "{topic}-{partition}: Produce answers error {code}");
        }
        Ok(Acknowledgement { due, latency })
    })
}

/// Prints the latencies of each second. An out-of-order acknowledgement counts towards the latest second seen.
fn measure(
    responses: impl Iterator<Item = Result<Acknowledgement>>,
    begin: Instant,
    batch_bytes: usize,
) -> Result<()> {
    let (mut whole, mut second) = (Latencies::default(), Latencies::default());
    let mut number = None;
    for response in responses {
        let Acknowledgement { due, latency } = response?;
        let of = second_of(due, begin);
        if let Some(before) = number.filter(|before| *before < of) {
            println!("{}", std::mem::take(&mut second).second_summary(before));
        }
        number = number.max(Some(of));
        second.0.push(latency);
        if of >= 0 {
            whole.0.push(latency);
        }
    }
    println!("{}", second.second_summary(number.context("no batch was sent")?));
    println!("{}", whole.total_summary(batch_bytes));
    Ok(())
}

/// Returns the second in which `due` falls, counted from the end of the warm-up.
fn second_of(due: Instant, begin: Instant) -> i64 {
    let after = due.saturating_duration_since(begin).as_nanos().cast_signed();
    let before = begin.saturating_duration_since(due).as_nanos().cast_signed();
    (after - before).div_euclid(NANOS_PER_SECOND) as i64
}

impl Latencies {
    fn second_summary(mut self, second: i64) -> Value {
        self.0.sort_unstable();
        json!({
            "second": second,
            "batches": self.0.len(),
            "p50_ms": self.percentile_ms(50.0),
            "p99_ms": self.percentile_ms(99.0),
            "max_ms": self.percentile_ms(100.0),
        })
    }

    fn total_summary(mut self, batch_bytes: usize) -> Value {
        self.0.sort_unstable();
        json!({
            "batches": self.0.len(),
            "bytes": self.0.len() * batch_bytes,
            "p50_ms": self.percentile_ms(50.0),
            "p99_ms": self.percentile_ms(99.0),
            "p999_ms": self.percentile_ms(99.9),
            "max_ms": self.percentile_ms(100.0),
        })
    }

    /// Returns the nearest-rank percentile, or `None` without values. The latencies must be sorted.
    fn percentile_ms(&self, percent: f64) -> Option<f64> {
        let rank = (self.0.len() as f64 * percent / 100.0).ceil().max(1.0) as usize;
        self.0.get(rank - 1).map(|latency| latency.as_secs_f64() * 1e3)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_are_due_at_fixed_intervals() {
        let start = Instant::now();
        let at = |number| due(start, number, 16_000, 1_600_000).duration_since(start);
        assert_eq!((at(0), at(1), at(250)), (Duration::ZERO, ms(10), ms(2_500)));
    }

    #[test]
    fn the_warm_up_has_negative_seconds() {
        let start = Instant::now();
        let of = |at: u64| second_of(start + ms(at), start + ms(2_000));
        assert_eq!([0, 999, 1_000, 1_999, 2_000, 2_999, 3_000].map(of), [-2, -2, -1, -1, 0, 0, 1]);
    }

    #[test]
    fn percentiles_are_latencies_that_were_measured() {
        let summary = Latencies((1..=1_000).rev().map(ms).collect()).total_summary(16);
        let expected = json!({
            "batches": 1_000, "bytes": 16_000, "p50_ms": 500.0, "p99_ms": 990.0, "p999_ms": 999.0, "max_ms": 1_000.0,
        });
        assert_eq!(summary, expected);
        assert_eq!(Latencies::default().second_summary(3)["p99_ms"], Value::Null);
    }

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }
}
