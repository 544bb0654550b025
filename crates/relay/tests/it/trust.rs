//! Tests that the source's site stays in control, and that each side knows with whom it talks.

use std::sync::atomic::Ordering;

use peers::join::Channel;
use peers::tls::anonymous::{self, Acceptor};
use relay::agent::{Network as _, Settings};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{sleep, timeout};

use crate::site::*;

#[tokio::test(start_paused = true)]
async fn an_address_outside_the_list_is_never_connected() {
    let site = Site::default();
    let (hub, _relay) = (site.node("a:1", &[]), site.relay(settings("a:1")));
    for address in ["192.0.2.1:22", "192.0.2.2:9092", "database:9092"] {
        assert!(refusal(&hub, address).await.ends_with("add it to the relay's --allow"), "{address}");
    }
    assert_eq!(site.broker_connections.load(Ordering::Relaxed), 0);
    assert_eq!(hub.status().relays["dc"].failed_dials, 3);
}

#[tokio::test(start_paused = true)]
async fn the_limit_on_connections_holds_and_a_closed_connection_frees_its_place() {
    let site = Site::default();
    let (hub, _relay) =
        (site.node("a:1", &[]), site.relay(Settings { connections_max: 1, ..settings("a:1") }));
    let only = open(&hub, BROKER).await.unwrap();
    assert!(refusal(&hub, BROKER).await.ends_with("raise --max-connections"));
    drop(only);
    sleep(SECOND).await;
    echo(&mut open(&hub, BROKER).await.unwrap()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_deleted_or_replaced_token_is_cut_off_at_once() {
    for next in [None, Some(token(2))] {
        let site = Site::default();
        let (hub, relay) = (site.node("a:1", &[]), site.relay(settings("a:1")));
        let mut stream = open(&hub, BROKER).await.unwrap();
        // The cut must not depend on the relay's cooperation.
        relay.is_frozen.send_replace(true);
        hub.update(directory("a:1", next, &[]));
        assert_eq!(echo(&mut stream).await.unwrap_err(), "relay 'dc' on host was deleted");
        relay.is_frozen.send_replace(false);
        sleep(30 * SECOND).await;
        assert!(loads(&hub).is_empty() && hub.status().refused_connections > 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_relay_obeys_no_node_that_lacks_the_token() {
    let site = Site::default();
    let (mut port, _relay) = (site.listen("a:1"), site.relay(settings("a:1")));
    let accepted = port.0.recv().await.unwrap();
    let (mut stream, _) = Acceptor::new(Channel::Tls).unwrap().accept(accepted.stream).await.unwrap();
    let mut hello = vec![0; stream.read_u16().await.unwrap().into()];
    stream.read_exact(&mut hello).await.unwrap();
    let open = format!(r#"{{"type":"open","request":1,"address":"{BROKER}"}}"#);
    let frame = |text: &str| [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat();
    let messages = [frame(r#"{"type":"welcome","proof":"AAAA","node":"a"}"#), frame(&open)].concat();
    stream.write_all(&messages).await.unwrap();
    stream.flush().await.unwrap();
    assert!(timeout(SECOND, stream.read_u8()).await.unwrap().is_err(), "the relay closes the connection");
    assert_eq!(site.broker_connections.load(Ordering::Relaxed), 0);
}

#[tokio::test(start_paused = true)]
async fn a_proxy_that_intercepts_tls_cannot_pass_the_proof_on() {
    let site = Site::default();
    let (hub, mut port, _relay) =
        (site.node("a:1", &[]), site.listen("proxy:1"), site.relay(settings("proxy:1")));
    let accepted = port.0.recv().await.unwrap();
    let (mut near, _) = Acceptor::new(Channel::Tls).unwrap().accept(accepted.stream).await.unwrap();
    let far = site.network().dial_node("a:1".into()).await.unwrap();
    let (mut far, _) = anonymous::connect(Channel::Tls, far).await.unwrap();
    let _ = timeout(3 * SECOND, tokio::io::copy_bidirectional(&mut near, &mut far)).await;
    assert_eq!((hub.status().refused_connections, loads(&hub)), (1, Vec::new()));
}
