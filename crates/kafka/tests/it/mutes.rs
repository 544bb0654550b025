//! Tests that a connection writes nothing while a quota has muted it, and keeps waiting for a write that is
//! already in the socket.

use std::time::Duration;

use bytes::Bytes;
use kafka::net::connection::{Api, Connection, ConnectionOptions, PendingResponse};
use kafka::net::frame::FramePool;
use tokio::io::DuplexStream;
use tokio::time::{Instant, sleep, timeout};

use crate::gates::{read_request, write_response};

static COMMIT: Api = Api { key: 8, name: "OffsetCommit", versions: &[(4, false, &[])] };
/// An ApiVersions v0 response that offers only OffsetCommit 4.
const VERSIONS: [u8; 12] = [0, 0, 0, 0, 0, 1, 0, 8, 0, 4, 0, 4];
const TIMEOUT: Duration = Duration::from_secs(10);
const MUTE: Duration = Duration::from_secs(300);

async fn connect() -> (Connection, DuplexStream) {
    let (near, mut far) = tokio::io::duplex(4096);
    let frames = FramePool::new(1 << 20);
    let options = ConnectionOptions { client_id: "test".into(), request_timeout: TIMEOUT, frames };
    let versions = async {
        let (id, _) = read_request(&mut far).await.expect("a request");
        write_response(&mut far, id, &VERSIONS).await;
    };
    let (connection, ()) =
        tokio::join!(Connection::open(Box::new(near), "broker:9092".into(), &options), versions);
    (connection.expect("open"), far)
}

async fn commit(connection: &Connection, byte: u8) -> PendingResponse {
    connection.start(&COMMIT, vec![Bytes::from(vec![byte])], 1024, TIMEOUT).await.expect("start")
}

/// Responds to the next request and returns the body of that request.
async fn respond(far: &mut DuplexStream, throttle: Duration) -> Vec<u8> {
    let (id, body) = read_request(far).await.expect("a request");
    write_response(far, id, &(throttle.as_millis() as i32).to_be_bytes()).await;
    body
}

async fn mute(connection: &Connection, far: &mut DuplexStream, throttle: Duration) {
    let mut reply = commit(connection, 0).await;
    respond(far, throttle).await;
    reply.wait().await.expect("a response");
}

#[tokio::test(start_paused = true)]
async fn a_request_waits_for_the_end_of_a_mute_and_a_cancelled_one_is_never_sent() {
    let (connection, mut far) = connect().await;
    let start = Instant::now();
    mute(&connection, &mut far, TIMEOUT / 2).await;
    drop(commit(&connection, 1).await);
    let mut kept = commit(&connection, 2).await;
    assert_eq!(respond(&mut far, Duration::ZERO).await, [2]);
    assert_eq!(start.elapsed(), TIMEOUT / 2);
    kept.wait().await.expect("a response");
}

#[tokio::test(start_paused = true)]
async fn a_request_that_a_long_mute_holds_back_fails_unsent_and_names_the_quota() {
    let (connection, mut far) = connect().await;
    mute(&connection, &mut far, MUTE).await;
    let error = commit(&connection, 1).await.wait().await.expect_err("a timeout");
    assert!(error.to_string().contains("a quota has muted the connection for another 290 s"), "{error}");
    assert!(read_request(&mut far).await.is_err(), "nothing is in the socket");
    assert_eq!(connection.unread_until(), None);
}

#[tokio::test(start_paused = true)]
async fn pipelined_writes_do_not_time_out_during_one_mute_after_another() {
    let (connection, mut far) = connect().await;
    let mut replies =
        [commit(&connection, 1).await, commit(&connection, 2).await, commit(&connection, 3).await];
    let broker = async {
        for _ in 0..3 {
            respond(&mut far, MUTE).await;
            sleep(MUTE).await;
        }
    };
    tokio::join!(broker, async { replies[2].wait().await.expect("a response") });
}

#[tokio::test(start_paused = true)]
async fn a_write_in_a_muted_socket_times_out_only_after_the_mute() {
    let (connection, mut far) = connect().await;
    let (_first, mut second) = (commit(&connection, 1).await, commit(&connection, 2).await);
    respond(&mut far, MUTE).await;
    assert!(timeout(MUTE + TIMEOUT / 2, second.wait()).await.is_err());
    assert!(matches!(timeout(TIMEOUT, second.wait()).await, Ok(Err(kafka::Error::Deadline { .. }))));
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_ends_during_a_mute_reports_how_long_a_write_may_stay_unread() {
    let (connection, mut far) = connect().await;
    let (_first, mut second) = (commit(&connection, 1).await, commit(&connection, 2).await);
    respond(&mut far, MUTE).await;
    drop(far);
    second.wait().await.expect_err("the connection has ended");
    assert_eq!(connection.unread_until(), Some(Instant::now() + MUTE));
}
