//! Tests that the end of a SASL session leaves no request in doubt and keeps the order of requests.

#![allow(clippy::unwrap_used, reason = "a test should panic on an unexpected result")]

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use kafka::net::connection::{Api, PendingResponse};
use kafka::{Connection, Error};
use tokio::time::{Instant, sleep, timeout};

use crate::sasl_peers::{ENDPOINT, Peers};

static PRODUCE: Api = Api { key: 0, name: "Produce", versions: &[(8, false, &[])] };

const PLAIN: [(&str, &str); 3] =
    [("sasl.mechanism", "PLAIN"), ("sasl.username", "u"), ("sasl.password", "p")];
const OAUTH: [(&str, &str); 4] = [
    ("sasl.mechanism", "OAUTHBEARER"),
    ("sasl.oauthbearer.token.endpoint.url", ENDPOINT),
    ("sasl.oauthbearer.client.id", "id"),
    ("sasl.oauthbearer.client.secret", "secret"),
];

/// Connects to a broker whose sessions last 10 s.
async fn connect(keys: &[(&str, &str)], latency_ms: u64) -> (Peers, Connection) {
    let peers = Peers::default();
    peers.script().session_ms = 10_000;
    peers.script().latency = Duration::from_millis(latency_ms);
    let connection = peers.client(keys).any_broker().await.unwrap();
    (peers, connection)
}

async fn send(connection: &Connection, number: u8) -> PendingResponse {
    connection.start(&PRODUCE, vec![Bytes::from(vec![number])], 64, Duration::from_secs(30)).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn pipelined_requests_are_executed_once_and_in_order_across_sessions() {
    for keys in [&PLAIN[..], &OAUTH[..]] {
        let (peers, connection) = connect(keys, 400).await;
        let (mut in_flight, started) = (VecDeque::new(), Instant::now());
        for number in 0..250 {
            in_flight.push_back(send(&connection, number).await);
            if in_flight.len() == 5 {
                in_flight.pop_front().unwrap().wait().await.unwrap();
            }
        }
        for mut response in in_flight {
            response.wait().await.unwrap();
        }
        assert!(started.elapsed() < Duration::from_secs(101), "the broker never waited for a request");
        let script = peers.script();
        assert_eq!((&script.executed, script.expired), (&(0..250).collect::<Vec<u8>>(), 0));
        assert!((12..=16).contains(&script.sasl_messages.len()), "{}", script.sasl_messages.len());
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_that_outlasts_two_sessions_gets_its_response() {
    let (peers, connection) = connect(&PLAIN, 25_000).await;
    send(&connection, 1).await.wait().await.unwrap();
    send(&connection, 2).await.wait().await.unwrap();
    assert_eq!(peers.script().expired, 0);
}

#[tokio::test(start_paused = true)]
async fn an_idle_connection_stays_usable_and_a_dropped_one_stops_logging_in() {
    let (peers, connection) = connect(&OAUTH, 0).await;
    sleep(Duration::from_secs(100)).await;
    send(&connection, 1).await.wait().await.unwrap();
    assert!(!peers.script().sasl_messages.last().unwrap().contains("token-1\x01"), "the token was renewed");
    drop(connection);
    let logins = peers.script().sasl_messages.len();
    sleep(Duration::from_secs(100)).await;
    assert_eq!(peers.script().sasl_messages.len(), logins);
}

#[tokio::test(start_paused = true)]
async fn a_failed_login_leaves_the_old_session_usable() {
    let (peers, connection) = connect(&PLAIN, 0).await;
    peers.script().refuses = Some("p");
    sleep(Duration::from_millis(8_200)).await;
    send(&connection, 1).await.wait().await.unwrap();
    peers.script().refuses = None;
    sleep(Duration::from_secs(5)).await;
    send(&connection, 2).await.wait().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn without_a_new_session_every_request_has_a_known_outcome() {
    let (peers, connection) = connect(&PLAIN, 2_000).await;
    peers.script().refuses = Some("p");
    sleep(Duration::from_millis(8_500)).await;
    let mut sent = send(&connection, 1).await;
    sleep(Duration::from_secs(1)).await;
    let mut held = send(&connection, 2).await;
    sent.wait().await.unwrap();
    assert!(matches!(held.wait().await, Err(Error::NotSent { .. })));
    let error = connection.wait_closed().await.to_string();
    assert!(error.contains("no new session was opened: authentication with broker:9092 failed"), "{error}");
    assert_eq!(peers.script().executed, [1]);
}

/// Connects to the cluster `east`, whose sessions last 10 s, with a client that checks the cluster id.
async fn connect_verified() -> (Peers, Connection) {
    let peers = Peers::default();
    peers.script().session_ms = 10_000;
    peers.script().cluster_id = "east";
    let connection = peers.verifying_client(&PLAIN).any_broker().await.unwrap();
    (peers, connection)
}

#[tokio::test(start_paused = true)]
async fn a_connection_never_moves_to_another_cluster() {
    let (peers, connection) = connect_verified().await;
    // The first session is replaced after 7 to 8 s, and the second one is unusable after 16 to 17 s.
    sleep(Duration::from_secs(12)).await;
    send(&connection, 1).await.wait().await.unwrap();
    peers.script().cluster_id = "west";
    let closed = timeout(Duration::from_secs(6), connection.wait_closed()).await.unwrap().to_string();
    let cause = Error::WrongCluster { expected: "east".into(), found: "west".into() };
    assert!(closed.contains(&cause.to_string()), "{closed}");
}

#[tokio::test(start_paused = true)]
async fn nothing_is_written_while_the_new_stream_is_muted() {
    let (peers, connection) = connect_verified().await;
    let started = Instant::now();
    peers.script().metadata_throttle_ms = 3_000;
    sleep(Duration::from_millis(8_500)).await;
    send(&connection, 1).await.wait().await.unwrap();
    assert!(started.elapsed() >= Duration::from_millis(9_900), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn an_idle_connection_does_not_move_to_a_restarted_broker() {
    let (peers, connection) = connect(&PLAIN, 0).await;
    peers.script().crashes += 1;
    sleep(Duration::from_millis(8_500)).await;
    let error = connection.closed().unwrap().to_string();
    assert!(error.contains("may have restarted"), "{error}");
}
