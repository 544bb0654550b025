//! Tests that the requests of one caller reach the broker intact and in the order in which they were started.
//! This must hold both for direct writes and for writes by the writer task.

use std::time::Duration;

use bytes::Bytes;
use kafka::Error;
use kafka::net::connection::{Api, Connection, ConnectionOptions};
use kafka::net::frame::FramePool;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

/// No Kafka request has this key, so the responses are not searched for a throttle time.
static PROBE: Api = Api { key: 255, name: "Probe", versions: &[(8, false, &[])] };
const REQUESTS: u32 = 30_000;
/// The stream buffers less than many requests need, so those requests are written in several steps.
const STREAM_BYTES: usize = 400;
const IN_FLIGHT: usize = 60;

/// Reads a request and returns its correlation id and its body. The body follows the length, API key,
/// version, correlation id and client id.
async fn read_request(stream: &mut DuplexStream) -> (i32, Vec<u8>) {
    let length = stream.read_i32().await.expect("a request");
    let mut request = vec![0; length as usize];
    stream.read_exact(&mut request).await.expect("the whole request");
    let client_id_bytes = usize::from(u16::from_be_bytes([request[8], request[9]]));
    let correlation_id = i32::from_be_bytes(request[4..8].try_into().expect("4 bytes"));
    (correlation_id, request.split_off(10 + client_id_bytes))
}

async fn write_response(stream: &mut DuplexStream, correlation_id: i32, body: &[u8]) {
    let mut frame = (4 + body.len() as i32).to_be_bytes().to_vec();
    frame.extend_from_slice(&correlation_id.to_be_bytes());
    frame.extend_from_slice(body);
    stream.write_all(&frame).await.expect("answer");
}

/// An ApiVersions v0 response that offers only version 8 of the probe.
const VERSIONS: [u8; 12] = [0, 0, 0, 0, 0, 1, 0, 255, 0, 8, 0, 8];

/// Returns a body whose size varies irregularly, from almost empty to more than the stream buffers.
fn body(number: u32) -> Vec<Bytes> {
    let size = (number.wrapping_mul(2_654_435_761) >> 23) as usize;
    let filler = Bytes::from(vec![number as u8; size]);
    vec![Bytes::copy_from_slice(&number.to_be_bytes()), filler.slice(..size / 3), filler.slice(size / 3..)]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn requests_arrive_whole_and_in_the_order_of_their_start() {
    let (near, mut far) = tokio::io::duplex(STREAM_BYTES);
    let broker = tokio::spawn(async move {
        let (id, _) = read_request(&mut far).await;
        write_response(&mut far, id, &VERSIONS).await;
        for number in 0..REQUESTS {
            let (id, body) = read_request(&mut far).await;
            assert_eq!(body[..4], number.to_be_bytes(), "request {number} is out of order");
            assert!(
                body[4..].iter().all(|byte| *byte == number as u8),
                "request {number} is interleaved with another request"
            );
            write_response(&mut far, id, &number.to_be_bytes()).await;
        }
    });
    let options = ConnectionOptions {
        client_id: "test".into(),
        request_timeout: Duration::from_secs(20),
        frames: FramePool::new(1 << 20),
    };
    let connection = Connection::open(Box::new(near), "broker:9092".into(), &options).await.expect("open");
    let mut in_flight = std::collections::VecDeque::new();
    for number in 0..REQUESTS {
        if in_flight.len() == IN_FLIGHT {
            await_oldest_response(&mut in_flight).await;
        }
        let reply = connection.start(&PROBE, body(number), 1024, Duration::from_secs(20)).await;
        in_flight.push_back((number, reply.expect("start")));
    }
    while !in_flight.is_empty() {
        await_oldest_response(&mut in_flight).await;
    }
    broker.await.expect("the broker saw all in order");
}

async fn await_oldest_response(
    in_flight: &mut std::collections::VecDeque<(u32, kafka::net::connection::PendingResponse)>,
) {
    let (number, mut reply) = in_flight.pop_front().expect("a request in flight");
    assert_eq!(reply.wait().await.expect("answer")[..], number.to_be_bytes());
}

/// Handles that callers still hold must not keep the stream open.
#[tokio::test]
async fn a_closed_connection_releases_its_stream_while_a_handle_exists() {
    let (near, mut far) = tokio::io::duplex(STREAM_BYTES);
    let broker = tokio::spawn(async move {
        let (id, _) = read_request(&mut far).await;
        write_response(&mut far, id, &VERSIONS).await;
        let (id, _) = read_request(&mut far).await;
        write_response(&mut far, id + 1, &[]).await;
        far.read_u8().await.expect_err("the stream is closed").kind()
    });
    let options = ConnectionOptions {
        client_id: "test".into(),
        request_timeout: Duration::from_secs(20),
        frames: FramePool::new(1 << 20),
    };
    let connection = Connection::open(Box::new(near), "broker:9092".into(), &options).await.expect("open");
    let mut reply = connection.start(&PROBE, body(1), 1024, Duration::from_secs(20)).await.expect("start");
    reply.wait().await.expect_err("a wrong correlation id");
    let end = tokio::time::timeout(Duration::from_secs(5), broker).await.expect("closed at once");
    assert_eq!(end.expect("broker"), std::io::ErrorKind::UnexpectedEof);
    assert!(connection.closed().is_some());
}

/// A stop takes that error for a refusal, so it must not get the error of a sync that shares its connection.
#[tokio::test]
async fn only_the_request_for_a_large_list_learns_that_it_is_too_large() {
    static LIST: Api = Api { key: 29, name: "DescribeAcls", versions: &[(1, false, &[])] };
    let (near, mut far) = tokio::io::duplex(STREAM_BYTES);
    tokio::spawn(async move {
        let (id, _) = read_request(&mut far).await;
        write_response(&mut far, id, &[0, 0, 0, 0, 0, 1, 0, 29, 0, 1, 0, 1]).await;
        let (id, _) = read_request(&mut far).await;
        read_request(&mut far).await;
        write_response(&mut far, id, &[0; 200]).await;
    });
    let limit = Duration::from_secs(20);
    let options =
        ConnectionOptions { client_id: "test".into(), request_timeout: limit, frames: FramePool::new(0) };
    let connection = Connection::open(Box::new(near), "broker:9092".into(), &options).await.expect("open");
    let call = async || connection.start(&LIST, body(0), 100, limit).await?.wait().await;
    let (first, second) = tokio::join!(biased; call(), call());
    assert!(matches!(first, Err(Error::ListTooLarge { bytes: 204, .. })), "{first:?}");
    for other in [second, call().await] {
        assert!(matches!(other, Err(Error::Closed { .. })), "{other:?}");
    }
}
