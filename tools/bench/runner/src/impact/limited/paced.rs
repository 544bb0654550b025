//! The client: a producer whose batches are due at even intervals, and a consumer that follows it. Both use one
//! partition, and return the time at which each batch was complete, in seconds since the start.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::{ScopedJoinHandle, scope, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ApiKey, ProduceRequest, ProduceResponse, RequestHeader, TopicName};
use kafka_protocol::protocol::{Decodable, Encodable};
use test_client::batch::{self, BatchIdentity};

use super::figures::BATCH_BYTES;
use crate::client::{BROKER_TIMEOUT_MS, Client, PRODUCE_VERSION, text, zeroed_record};

/// The default of Kafka's Java producer.
const IN_FLIGHT_MAX: usize = 5;
/// A producer that is behind fills its requests up to the usual limit of 1 MB.
const BATCHES_PER_REQUEST_MAX: usize = 60;

#[derive(Clone, Copy)]
pub struct Schedule {
    pub start: Instant,
    pub end: Instant,
    pub bytes_per_second: f64,
}

pub fn sleep_until(time: Instant) {
    sleep(time.saturating_duration_since(Instant::now()));
}

pub fn join<T>(thread: ScopedJoinHandle<'_, Result<T>>) -> Result<T> {
    thread.join().map_err(|_| anyhow!("a thread of the client panicked"))?
}

pub fn produce(address: &str, topic: &str, schedule: Schedule) -> Result<Vec<f64>> {
    let stream = &TcpStream::connect(address).with_context(|| format!("connect to {address}"))?;
    stream.set_nodelay(true)?;
    // The receiving thread holds one more request.
    let (in_flight, awaited) = sync_channel(IN_FLIGHT_MAX - 1);
    // At the end, the shutdown interrupts both threads with an error.
    let unless_ended = |result: Result<()>| if Instant::now() < schedule.end { result } else { Ok(()) };
    let mut completions = Vec::new();
    scope(|scope| {
        let sender = scope.spawn(|| unless_ended(send(stream, topic, schedule, in_flight)));
        let receiver =
            scope.spawn(|| unless_ended(receive(stream, schedule.start, awaited, &mut completions)));
        sleep_until(schedule.end);
        let closed = stream.shutdown(Shutdown::Both);
        join(receiver).and(join(sender))?;
        closed.context("close the producer's connection")
    })?;
    Ok(completions)
}

/// Sends the batches that are due. A request's correlation id is the number of batches up to its own.
fn send(mut stream: &TcpStream, topic: &str, schedule: Schedule, in_flight: SyncSender<()>) -> Result<()> {
    let interval = Duration::from_secs_f64(BATCH_BYTES as f64 / schedule.bytes_per_second);
    let mut sent = 0;
    loop {
        sleep_until(schedule.start + interval * sent as u32);
        in_flight.send(())?;
        let due = schedule.start.elapsed().div_duration_f64(interval) as usize + 1;
        let count = due.saturating_sub(sent).clamp(1, BATCHES_PER_REQUEST_MAX);
        sent += count;
        stream.write_all(&request(topic, count, sent as i32)?).context("send a Produce request")?;
    }
}

fn request(topic: &str, batches: usize, correlation_id: i32) -> Result<Vec<u8>> {
    let records = batch::write(&vec![zeroed_record(BATCH_BYTES)?; batches], BatchIdentity::NONE);
    let data = TopicProduceData::default()
        .with_name(TopicName(text(topic)))
        .with_partition_data(vec![PartitionProduceData::default().with_records(Some(records))]);
    let mut body = Vec::new();
    RequestHeader::default()
        .with_request_api_key(ApiKey::Produce as i16)
        .with_request_api_version(PRODUCE_VERSION)
        .with_correlation_id(correlation_id)
        .with_client_id(Some(text("application")))
        .encode(&mut body, ApiKey::Produce.request_header_version(PRODUCE_VERSION))?;
    ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(BROKER_TIMEOUT_MS)
        .with_topic_data(vec![data])
        .encode(&mut body, PRODUCE_VERSION)?;
    Ok([&(body.len() as u32).to_be_bytes()[..], &body].concat())
}

fn receive(
    mut stream: &TcpStream,
    start: Instant,
    awaited: Receiver<()>,
    completions: &mut Vec<f64>,
) -> Result<()> {
    for () in awaited {
        let mut length = [0; 4];
        stream.read_exact(&mut length).context("wait for a Produce response")?;
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        stream.read_exact(&mut frame).context("read a Produce response")?;
        let (correlation_id, mut body) = frame.split_first_chunk().context("the response has no header")?;
        let response = ProduceResponse::decode(&mut body, PRODUCE_VERSION)?;
        for result in response.responses.iter().flat_map(|topic| &topic.partition_responses) {
            ensure!(result.error_code == 0, "the client's write failed with error {}", result.error_code);
        }
        completions.resize(u32::from_be_bytes(*correlation_id) as usize, start.elapsed().as_secs_f64());
    }
    Ok(())
}

pub fn consume(address: &str, topic: &str, schedule: Schedule) -> Result<Vec<f64>> {
    let mut client = Client::open(address)?;
    let mut completions = Vec::new();
    while Instant::now() < schedule.end {
        let next_offset = client.fetch(topic, completions.len() as i64)?;
        completions.resize(next_offset as usize, schedule.start.elapsed().as_secs_f64());
    }
    Ok(completions)
}
