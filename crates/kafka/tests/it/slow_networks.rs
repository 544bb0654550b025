//! Tests of deadlines while bytes arrive slowly, and of heartbeats on an idle connection.

use std::time::Duration;

use kafka::Error;
use kafka::net::connection::{Api, Connection, ConnectionOptions};
use kafka::net::frame::FramePool;
use tokio::io::{AsyncWriteExt, DuplexStream};
use tokio::time::{Instant, sleep, timeout};

use crate::gates::{read_request, write_response};

static PRODUCE: Api = Api { key: 0, name: "Produce", versions: &[(4, false, &[])] };
static FETCH: Api = Api { key: 1, name: "Fetch", versions: &[(4, false, &[])] };
/// An ApiVersions v0 response that offers version 4 of both.
const VERSIONS: [u8; 18] = [0, 0, 0, 0, 0, 2, 0, 0, 0, 4, 0, 4, 0, 1, 0, 4, 0, 4];
const SECOND: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(10);

async fn connect() -> (Connection, DuplexStream) {
    let (near, mut far) = tokio::io::duplex(4096);
    let options =
        ConnectionOptions { client_id: "test".into(), request_timeout: TIMEOUT, frames: FramePool::new(0) };
    let (connection, ()) = tokio::join!(
        Connection::open(Box::new(near), "broker:9092".into(), &options),
        serve_versions(&mut far)
    );
    (connection.expect("open"), far)
}

async fn serve_versions(far: &mut DuplexStream) {
    let (id, _) = read_request(far).await.expect("a request");
    write_response(far, id, &VERSIONS).await;
}

/// Sends `sent` of a response's `total` kilobytes, one a second. Returns whether the request succeeded, and after
/// how many seconds it ended.
async fn transfer(api: &'static Api, sent: i32, total: i32) -> (bool, u64) {
    let ((connection, mut far), started) = (connect().await, Instant::now());
    let mut response = connection.start(api, Vec::new(), 1 << 20, TIMEOUT).await.expect("start");
    tokio::spawn(async move {
        let (id, _) = read_request(&mut far).await.expect("a request");
        far.write_i32(4 + total * 1_000).await?;
        far.write_i32(id).await?;
        for _ in 0..sent {
            sleep(SECOND).await;
            far.write_all(&[0; 1_000]).await?;
        }
        std::future::pending::<std::io::Result<()>>().await
    });
    (response.wait().await.is_ok(), started.elapsed().as_secs())
}

#[tokio::test(start_paused = true)]
async fn a_read_times_out_on_silence_and_a_write_on_its_whole_time() {
    assert_eq!(transfer(&FETCH, 95, 95).await, (true, 95));
    assert_eq!(transfer(&FETCH, 35, 95).await, (false, 45));
    assert_eq!(transfer(&FETCH, 900, 900).await, (false, 200));
    assert_eq!(transfer(&PRODUCE, 95, 95).await, (false, 10));
}

#[tokio::test(start_paused = true)]
async fn an_idle_connection_has_heartbeats_and_closes_when_one_is_lost() {
    let ((connection, mut far), started) = (connect().await, Instant::now());
    connection.limit_idle_time(8 * SECOND);
    for beat in 1..=3 {
        serve_versions(&mut far).await;
        assert_eq!(started.elapsed(), beat * 4 * SECOND);
    }
    assert!(matches!(connection.wait_closed().await, Error::Deadline { what: "ApiVersions", .. }));
}

#[tokio::test(start_paused = true)]
async fn a_produce_request_and_a_heartbeat_are_never_in_flight_together() {
    let (connection, mut far) = connect().await;
    connection.limit_idle_time(2 * SECOND);
    let (heartbeat, _) = read_request(&mut far).await.expect("a heartbeat");
    let _response = connection.start(&PRODUCE, vec![vec![7].into()], 1024, TIMEOUT).await.expect("start");
    assert!(timeout(SECOND, read_request(&mut far)).await.is_err());
    write_response(&mut far, heartbeat, &VERSIONS).await;
    assert_eq!(read_request(&mut far).await.expect("the request").1, [7]);
    assert!(timeout(5 * SECOND, read_request(&mut far)).await.is_err());
}
