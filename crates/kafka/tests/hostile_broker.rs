//! Tests the client against a broken or malicious broker. The worst outcome must be a closed connection with
//! a clear error, at most one second after the deadline and with at most 16 MiB of extra memory.

use std::sync::Arc;
use std::time::Duration;

use kafka::Error;
use kafka::api::fetch::{self, FetchPosition, TopicPartition};
use kafka::api::{offsets, producers};
use kafka::net::connection::{CONTROL_FRAME_BYTES_MAX, Connection, ConnectionOptions};
use kafka::net::frame::FramePool;
use kafka::record::{filler, split};
use peak_alloc::PeakAlloc;
use runtime::stream::BoxedStream;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::Instant;

const REQUEST_TIMEOUT: Duration = Duration::from_millis(300);
/// The time after the deadline within which a call must return.
const AFTER_DEADLINE_MAX: Duration = Duration::from_secs(1);
/// At this rate, 170 bytes take five times the request timeout.
const DRIP_EVERY: Duration = Duration::from_millis(10);
const GROWTH_BYTES_MAX: usize = 16 * 1024 * 1024;

#[global_allocator]
static ALLOCATOR: PeakAlloc = PeakAlloc;

/// Measures time and memory from its creation on. Allocations are counted for the whole process, so the tests
/// in this file run one at a time.
struct Measurement {
    what: &'static str,
    allocated_bytes: usize,
    started: Instant,
    _alone: MutexGuard<'static, ()>,
}

impl Measurement {
    async fn start(what: &'static str) -> Self {
        static ALONE: Mutex<()> = Mutex::const_new(());
        let alone = ALONE.lock().await;
        ALLOCATOR.reset_peak_usage();
        let allocated_bytes = ALLOCATOR.current_usage();
        Self { what, allocated_bytes, started: Instant::now(), _alone: alone }
    }

    fn check(self) {
        let growth = ALLOCATOR.peak_usage().saturating_sub(self.allocated_bytes);
        let took = self.started.elapsed();
        eprintln!("{}: {} KiB, {} ms", self.what, growth / 1024, took.as_millis());
        assert!(growth <= GROWTH_BYTES_MAX, "{}: grew by {growth} bytes", self.what);
        assert!(took <= REQUEST_TIMEOUT + AFTER_DEADLINE_MAX, "{}: took {took:?}", self.what);
    }
}

/// Returns the ApiVersions v0 response of a broker that supports Fetch 11, ListOffsets 5 and Metadata 9.
fn api_versions() -> Vec<u8> {
    let mut body = vec![0, 0, 0, 0, 0, 3];
    for (key, version) in [(1i16, 11i16), (2, 5), (3, 9)] {
        for field in [key, version, version] {
            body.extend_from_slice(&field.to_be_bytes());
        }
    }
    body
}

async fn read_request(stream: &mut DuplexStream) -> i32 {
    let length = stream.read_i32().await.expect("a request");
    let mut request = vec![0; length as usize];
    stream.read_exact(&mut request).await.expect("the whole request");
    i32::from_be_bytes(request[4..8].try_into().expect("correlation id"))
}

fn frame(correlation_id: i32, body: &[u8]) -> Vec<u8> {
    let mut frame = (body.len() as i32 + 4).to_be_bytes().to_vec();
    frame.extend_from_slice(&correlation_id.to_be_bytes());
    frame.extend_from_slice(body);
    frame
}

/// The mock broker's reaction to the first request after ApiVersions.
enum Misbehavior {
    /// Sends these bytes and keeps the connection open.
    Send(Vec<u8>),
    SendAndHangUp(Vec<u8>),
    /// Sends these bytes one at a time.
    Drip(Vec<u8>),
}

/// Connects to a mock broker that responds to ApiVersions. The closure gets the correlation id of the next
/// request and chooses the reaction.
async fn connect(misbehave: impl FnOnce(i32) -> Misbehavior + Send + 'static) -> Connection {
    let (near, mut far) = tokio::io::duplex(1 << 20);
    tokio::spawn(async move {
        let correlation_id = read_request(&mut far).await;
        far.write_all(&frame(correlation_id, &api_versions())).await.expect("write");
        let correlation_id = read_request(&mut far).await;
        // The client may close the connection at any time, so write errors are ignored.
        match misbehave(correlation_id) {
            Misbehavior::Send(bytes) => {
                let _ = far.write_all(&bytes).await;
                std::future::pending::<()>().await;
            }
            Misbehavior::SendAndHangUp(bytes) => {
                let _ = far.write_all(&bytes).await;
            }
            Misbehavior::Drip(bytes) => {
                for byte in bytes {
                    let _ = far.write_all(&[byte]).await;
                    tokio::time::sleep(DRIP_EVERY).await;
                }
            }
        }
    });
    open(near).await.expect("open")
}

async fn open(stream: DuplexStream) -> Result<Connection, Error> {
    let options = ConnectionOptions {
        client_id: "test".into(),
        request_timeout: REQUEST_TIMEOUT,
        frames: FramePool::new(1 << 20),
    };
    Connection::open(Box::new(stream) as BoxedStream, "evil:9092".into(), &options).await
}

/// Returns the error of a ListOffsets call, and checks that the connection was closed.
async fn error_of(what: &'static str, misbehave: impl FnOnce(i32) -> Misbehavior + Send + 'static) -> Error {
    let measurement = Measurement::start(what).await;
    let connection = connect(misbehave).await;
    let error = offsets::log_ends(&connection, "orders", 0, 3).await.expect_err("the call must fail");
    assert!(connection.closed().is_some(), "the connection must not be used again after {error}");
    measurement.check();
    assert!(error.to_string().contains("evil:9092"), "the error does not name the broker: {error}");
    error
}

/// Returns the error of one fetch.
async fn fetch_error_of(
    what: &'static str,
    misbehave: impl FnOnce(i32) -> Misbehavior + Send + 'static,
) -> Error {
    let measurement = Measurement::start(what).await;
    let connection = connect(misbehave).await;
    let error = fetch(&connection).await.expect_err("the fetch must fail");
    measurement.check();
    error
}

async fn fetch(connection: &Connection) -> Result<fetch::FetchedPartition, Error> {
    let partition = TopicPartition { topic: Arc::from("orders"), partition: 0 };
    let position =
        FetchPosition { topic_id: uuid::Uuid::nil(), offset: 0, leader_epoch: -1, bytes_max: None };
    fetch::fetch_once(connection, &partition, position, 1024).await
}

/// Returns a Fetch v11 response for partition 0 of `orders` with these records.
fn fetch_response(records: &[u8]) -> Vec<u8> {
    let mut body = vec![0; 10];
    body.extend_from_slice(&1i32.to_be_bytes());
    body.extend_from_slice(&6i16.to_be_bytes());
    body.extend_from_slice(b"orders");
    body.extend_from_slice(&1i32.to_be_bytes());
    body.extend_from_slice(&[0; 4 + 2 + 8 + 8 + 8 + 4 + 4]);
    body.extend_from_slice(&(records.len() as i32).to_be_bytes());
    body.extend_from_slice(records);
    body
}

fn batch_bytes(count: i32) -> Vec<u8> {
    let out = filler::filler_batch(0, count, false).rewrite_header(7, 1, 0);
    [out.head, out.payload].concat()
}

#[tokio::test]
async fn a_frame_of_an_impossible_length_ends_the_connection() {
    for length in [i32::MAX, i32::MIN, -1, 0, 3, 1 << 30] {
        let error =
            error_of("impossible length", move |_| Misbehavior::Send(length.to_be_bytes().to_vec())).await;
        assert!(matches!(error, Error::Protocol { .. }), "{length}: {error}");
        assert!(error.to_string().contains(&format!("a frame of {length} bytes")), "{error}");
    }
}

/// The frame declares the largest size that a control response may have, but never arrives completely. Memory
/// use must stay within the bound.
#[tokio::test]
async fn an_incomplete_frame_of_the_maximum_size_is_a_missed_deadline() {
    let error = error_of("1 MiB claimed, half of it sent", |id| {
        let mut bytes = (CONTROL_FRAME_BYTES_MAX as i32).to_be_bytes().to_vec();
        bytes.extend_from_slice(&id.to_be_bytes());
        bytes.resize(CONTROL_FRAME_BYTES_MAX / 2, 0);
        Misbehavior::Send(bytes)
    })
    .await;
    assert!(matches!(error, Error::Deadline { what: "ListOffsets", .. }), "{error}");
}

/// A batch of 128 MiB is allowed, but declaring that size must not allocate it.
#[tokio::test]
async fn a_truncated_fetch_response_of_the_maximum_size_is_a_closed_connection() {
    let error = fetch_error_of("128 MiB claimed, 1 MiB sent, hung up", |id| {
        let mut bytes = (128i32 << 20).to_be_bytes().to_vec();
        bytes.extend_from_slice(&id.to_be_bytes());
        bytes.resize(1 << 20, 0);
        Misbehavior::SendAndHangUp(bytes)
    })
    .await;
    assert!(matches!(error, Error::Closed { .. }), "{error}");
}

#[tokio::test]
async fn a_wrong_correlation_id_ends_the_connection() {
    for wrong in [1, -1, i32::MAX] {
        let error = error_of("wrong correlation id", move |id| {
            Misbehavior::Send(frame(id.wrapping_add(wrong), &[0; 40]))
        })
        .await;
        assert!(error.to_string().contains("correlation id"), "{error}");
    }
}

#[tokio::test]
async fn an_unsolicited_response_ends_the_connection() {
    let responses = |id| {
        Misbehavior::Send([list_offsets(id), list_offsets(id), list_offsets(id), list_offsets(id)].concat())
    };
    let error = error_of("unsolicited responses", responses).await;
    let message = error.to_string();
    assert!(message.contains("an unsolicited frame") || message.contains("correlation id"), "{error}");
}

fn list_offsets(correlation_id: i32) -> Vec<u8> {
    let mut body = vec![0; 4];
    body.extend_from_slice(&1i32.to_be_bytes());
    body.extend_from_slice(&6i16.to_be_bytes());
    body.extend_from_slice(b"orders");
    body.extend_from_slice(&1i32.to_be_bytes());
    body.extend_from_slice(&[0; 4 + 2 + 8 + 8 + 4]);
    frame(correlation_id, &body)
}

#[tokio::test]
async fn half_a_frame_and_silence_is_a_missed_deadline() {
    let error = error_of("half a frame", |id| Misbehavior::Send(frame(id, &[0; 40])[..20].to_vec())).await;
    assert!(matches!(error, Error::Deadline { what: "ListOffsets", .. }), "{error}");
}

#[tokio::test]
async fn half_a_frame_and_a_hang_up_is_a_closed_connection() {
    let error = error_of("half a frame, hung up", |id| {
        Misbehavior::SendAndHangUp(frame(id, &[0; 40])[..20].to_vec())
    })
    .await;
    assert!(matches!(error, Error::Closed { .. }), "{error}");
}

#[tokio::test]
async fn a_stalled_socket_is_a_missed_deadline() {
    let error = error_of("stalled", |_| Misbehavior::Send(Vec::new())).await;
    assert!(matches!(error, Error::Deadline { .. }), "{error}");
}

/// A trickle counts as silence, so it does not extend the deadline.
#[tokio::test]
async fn a_trickling_response_is_a_missed_deadline() {
    let error = error_of("dripping", |id| Misbehavior::Drip(list_offsets(id).repeat(3))).await;
    assert!(matches!(error, Error::Deadline { .. }), "{error}");
}

#[tokio::test]
async fn a_broker_that_never_responds_is_a_missed_deadline() {
    let measurement = Measurement::start("no response to ApiVersions").await;
    let (near, _far) = tokio::io::duplex(1 << 20);
    let error = open(near).await.err().expect("no connection");
    measurement.check();
    assert!(matches!(error, Error::Deadline { what: "ApiVersions", .. }), "{error}");
}

/// The deadline also applies to a request that cannot be written.
#[tokio::test]
async fn a_broker_that_reads_nothing_is_a_missed_deadline() {
    let measurement = Measurement::start("nothing read").await;
    let (near, _far) = tokio::io::duplex(8);
    let error = open(near).await.err().expect("no connection");
    measurement.check();
    assert!(matches!(error, Error::Deadline { what: "ApiVersions", .. }), "{error}");
}

#[tokio::test]
async fn a_count_that_no_frame_could_hold_reserves_nothing() {
    // The body has the throttle time and then the topic count.
    for (count, reason) in [(i32::MAX, "a count larger than the frame"), (-2, "a negative count")] {
        let body = [0i32.to_be_bytes(), count.to_be_bytes()].concat();
        let error = error_of("huge count", move |id| Misbehavior::Send(frame(id, &body))).await;
        assert!(error.to_string().contains(reason), "{count}: {error}");
    }
}

/// Huge values in every field must be rejected before the codec reads them.
#[tokio::test]
async fn a_frame_of_the_largest_numbers_reserves_nothing() {
    for byte in [0xff, 0x7f] {
        let error = error_of("largest numbers", move |id| Misbehavior::Send(frame(id, &[byte; 4096]))).await;
        assert!(matches!(error, Error::Protocol { .. }), "{error}");
        let error =
            fetch_error_of("fetch of largest numbers", move |id| Misbehavior::Send(frame(id, &[byte; 4096])))
                .await;
        assert!(matches!(error, Error::Protocol { .. }), "{error}");
    }
}

#[tokio::test]
async fn a_huge_count_of_api_versions_fails_the_open() {
    let measurement = Measurement::start("huge count of versions").await;
    let (near, mut far) = tokio::io::duplex(1 << 20);
    tokio::spawn(async move {
        let correlation_id = read_request(&mut far).await;
        let body = [&[0, 0][..], &i32::MAX.to_be_bytes()].concat();
        far.write_all(&frame(correlation_id, &body)).await.expect("write");
        std::future::pending::<()>().await;
    });
    let error = open(near).await.err().expect("no connection");
    measurement.check();
    assert!(error.to_string().contains("a count larger than the frame"), "{error}");
}

#[tokio::test]
async fn a_response_without_the_requested_partition_is_an_error() {
    let body = [0i32.to_be_bytes(), 0i32.to_be_bytes()].concat();
    let measurement = Measurement::start("another topic").await;
    let connection = connect(move |id| Misbehavior::Send(frame(id, &body))).await;
    let error = offsets::last_stable_offset(&connection, "orders", 0, 3)
        .await
        .expect_err("the response lacks the partition");
    measurement.check();
    assert!(error.to_string().contains("without orders[0]"), "{error}");
}

/// Empty elements take the most memory per wire byte when they are decoded.
#[tokio::test]
async fn a_response_of_nothing_but_empty_elements_stays_within_the_bound() {
    // The ListOffsets v5 body has the throttle time, followed by topics with an empty name and no partitions.
    let topics = (CONTROL_FRAME_BYTES_MAX - 16) / 6;
    let mut body = vec![0; 4];
    body.extend_from_slice(&(topics as i32).to_be_bytes());
    body.resize(8 + 6 * topics, 0);
    let measurement = Measurement::start("1 MiB of empty topics").await;
    let connection = connect(move |id| Misbehavior::Send(frame(id, &body))).await;
    let error =
        offsets::last_stable_offset(&connection, "orders", 0, 3).await.expect_err("only empty topics");
    measurement.check();
    assert!(error.to_string().contains("without orders[0]"), "{error}");
}

/// A request is not sent if the broker supports none of Lockstep's versions of it.
#[tokio::test]
async fn a_request_the_broker_does_not_know_is_not_sent() {
    let measurement = Measurement::start("unsupported").await;
    let connection = connect(|_| panic!("no request should be sent")).await;
    let error = producers::describe_producers(&connection, "orders", 0).await.expect_err("not offered");
    measurement.check();
    assert!(matches!(error, Error::Unsupported { api: "DescribeProducers", .. }), "{error}");
    let message = "supports DescribeProducers in no version; lockstep needs version 0";
    assert!(error.to_string().ends_with(message), "{error}");
}

#[tokio::test]
async fn a_garbled_fetch_response_is_an_error() {
    let error = fetch_error_of("rubbish", |id| Misbehavior::Send(frame(id, &[0xff; 64]))).await;
    assert!(matches!(error, Error::Protocol { .. }), "{error}");
}

/// Fetches a response with these records and splits them.
async fn fetch_and_split(what: &'static str, records: Vec<u8>) -> split::SplitRecords {
    let measurement = Measurement::start(what).await;
    let connection = connect(move |id| Misbehavior::Send(frame(id, &fetch_response(&records)))).await;
    let fetched = fetch(&connection).await.expect("a fetched partition");
    let cut = split::split(&fetched.records, 0, fetched.aborted);
    measurement.check();
    cut
}

#[tokio::test]
async fn a_batch_with_a_wrong_crc_is_reported_as_corrupt() {
    let good = fetch_and_split("good batch", batch_bytes(3)).await;
    assert_eq!((good.pieces.len(), good.unmirrorable), (1, None));
    let mut records = batch_bytes(3);
    *records.last_mut().expect("a byte") ^= 1;
    let cut = fetch_and_split("wrong CRC", records).await;
    assert!(cut.pieces.is_empty());
    let Some(split::UnmirrorableBatch::Corrupt { offset: 0, reason }) = cut.unmirrorable else {
        panic!("{cut:?}")
    };
    assert!(reason.contains("CRC32C"), "{reason}");
}

#[tokio::test]
async fn a_batch_with_a_wrong_length_or_count_is_corrupt_or_truncated() {
    for length in [i32::MIN, -1, 0, 20] {
        let mut records = batch_bytes(3);
        records[8..12].copy_from_slice(&length.to_be_bytes());
        let cut = fetch_and_split("wrong batch length", records).await;
        assert!(cut.pieces.is_empty());
        assert!(
            matches!(cut.unmirrorable, Some(split::UnmirrorableBatch::Corrupt { offset: 0, .. })),
            "{length}: {cut:?}"
        );
    }
    let mut records = batch_bytes(3);
    records[8..12].copy_from_slice(&i32::MAX.to_be_bytes());
    let cut = fetch_and_split("batch of 2 GiB", records).await;
    assert_eq!((cut.pieces.len(), cut.unmirrorable), (0, None), "the batch is treated as truncated");
    let mut records = batch_bytes(3);
    records[57..61].copy_from_slice(&i32::MAX.to_be_bytes());
    let crc = crc32c::crc32c(&records[21..]);
    records[17..21].copy_from_slice(&crc.to_be_bytes());
    let cut = fetch_and_split("two billion records", records).await;
    assert!(matches!(cut.unmirrorable, Some(split::UnmirrorableBatch::Corrupt { .. })), "{cut:?}");
}
