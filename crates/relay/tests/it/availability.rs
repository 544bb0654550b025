//! Tests that connections survive what they should, and end quickly otherwise.

use relay::agent::Settings;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{Instant, sleep, timeout};

use crate::site::*;

#[tokio::test(start_paused = true)]
async fn bytes_arrive_unchanged_and_an_idle_connection_stays_open() {
    let site = Site::default();
    let (hub, _relay) = (site.node("a:1", &[]), site.relay(settings("a:1")));
    let stream = open(&hub, BROKER).await.unwrap();
    sleep(600 * SECOND).await;
    let (mut read, mut write) = tokio::io::split(stream);
    let sent: Vec<u8> = (0..300_000_u32).map(|n| (n % 251) as u8).collect();
    let mut received = vec![0; sent.len()];
    let send = async { write.write_all(&sent).await.and(write.flush().await) };
    tokio::try_join!(send, read.read_exact(&mut received)).unwrap();
    assert!(received == sent);
    let status = &hub.status().relays["dc"];
    assert_eq!((status.bytes_in, status.bytes_out), (300_000, 300_000));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_does_not_read_stops_the_broker_instead_of_filling_the_relay() {
    let site = Site::default();
    let (hub, _relay) = (site.node("a:1", &[]), site.relay(settings("a:1")));
    let mut stream = open(&hub, BROKER).await.unwrap();
    assert!(timeout(60 * SECOND, stream.write_all(&vec![0; 1 << 20])).await.is_err());
    assert!(hub.status().relays["dc"].bytes_out < 256 * 1024);
}

#[tokio::test(start_paused = true)]
async fn a_frozen_relay_is_named_within_seconds_and_returns() {
    let site = Site::default();
    let (hub, relay) = (site.node("a:1", &[]), site.relay(settings("a:1")));
    let mut stream = open(&hub, BROKER).await.unwrap();
    relay.is_frozen.send_replace(true);
    let frozen_at = Instant::now();
    assert_eq!(echo(&mut stream).await.unwrap_err(), "relay 'dc' on host has sent nothing for 5 s");
    assert!(frozen_at.elapsed() <= 6 * SECOND);
    assert!(refusal(&hub, BROKER).await.starts_with("relay 'dc' is not connected to node 'a:1'"));
    relay.is_frozen.send_replace(false);
    echo(&mut open(&hub, BROKER).await.unwrap()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn processes_share_the_connections_and_replace_each_other() {
    let site = Site::default();
    let (hub, first, _second) =
        (site.node("a:1", &[]), site.relay(settings("a:1")), site.relay(settings("a:1")));
    sleep(SECOND).await;
    let mut streams = Vec::new();
    for _ in 0..6 {
        streams.push(open(&hub, BROKER).await.unwrap());
    }
    assert_eq!(loads(&hub), [3, 3]);
    first.task.abort();
    sleep(SECOND).await;
    let mut working = 0;
    for stream in &mut streams {
        working += u32::from(echo(stream).await.is_ok());
    }
    assert_eq!((working, loads(&hub)), (3, vec![3]));
    echo(&mut open(&hub, BROKER).await.unwrap()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_dial_leaves_a_process_that_has_just_frozen_for_another() {
    let site = Site::default();
    let (hub, first, _second) =
        (site.node("a:1", &[]), site.relay(settings("a:1")), site.relay(settings("a:1")));
    sleep(SECOND).await;
    first.is_frozen.send_replace(true);
    let frozen_at = Instant::now();
    // The processes have equal loads, so each receives one of these requests.
    let (one, other) = tokio::join!(open(&hub, BROKER), open(&hub, BROKER));
    // A dial that waits until the frozen process is declared lost takes 4 s or more on this paused clock.
    assert!(frozen_at.elapsed() < 3 * SECOND, "{:?}", frozen_at.elapsed());
    for stream in [one, other] {
        echo(&mut stream.unwrap()).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_joins_is_found_unless_discovery_is_off() {
    let site = Site::default();
    let first = site.node("a:1", &["a:1"]);
    let _relays =
        [true, false].map(|discovers_nodes| site.relay(Settings { discovers_nodes, ..settings("a:1") }));
    sleep(SECOND).await;
    let second = site.node("b:1", &["a:1", "b:1"]);
    first.update(directory("a:1", Some(token(1)), &["a:1", "b:1"]));
    echo(&mut open(&second, BROKER).await.unwrap()).await.unwrap();
    sleep(10 * SECOND).await;
    assert_eq!((loads(&first).len(), loads(&second).len()), (2, 1));
}
