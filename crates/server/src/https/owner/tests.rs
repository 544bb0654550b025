//! Tests the lookup with sockets of this process.

use std::net::{IpAddr, SocketAddr};

use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpStream};

use super::find;
use super::linux::{maps_every_user, query, read_tables, user_of};

const MAPPED: &str = "::ffff:127.0.0.1";

/// Returns the client's and the server's end of a connection, or `None` if the machine lacks the address.
async fn connect(listen: &str, dial: &str) -> Option<(TcpStream, TcpStream)> {
    let ip = |text: &str| text.parse::<IpAddr>().expect("a loopback socket");
    let listener = TcpListener::bind((ip(listen), 0)).await.ok()?;
    let client = TcpStream::connect((ip(dial), listener.local_addr().expect("a loopback socket").port()))
        .await
        .ok()?;
    Some((client, listener.accept().await.expect("a loopback socket").0))
}

fn addresses(accepted: &TcpStream) -> (SocketAddr, SocketAddr) {
    (accepted.peer_addr().expect("a loopback socket"), accepted.local_addr().expect("a loopback socket"))
}

fn owner_in_tables((client, server): (SocketAddr, SocketAddr)) -> Option<u32> {
    read_tables().expect("a loopback socket").into_iter().find_map(|socket| socket.owner_as(client, server))
}

#[tokio::test]
async fn the_owner_is_found_at_every_form_of_a_loopback_address() {
    let own = rustix::process::geteuid().as_raw();
    let v4 = "127.0.0.1";
    for (listen, dial) in [(v4, v4), ("127.0.0.2", "127.0.0.2"), ("::1", "::1"), (v4, MAPPED), (MAPPED, v4)] {
        let Some((_client, accepted)) = connect(listen, dial).await else {
            assert!(listen.contains(':') || dial.contains(':'), "only IPv6 may be missing");
            continue;
        };
        assert_eq!(find(&accepted).await.unwrap(), own, "{listen} {dial}");
        let (client, server) = addresses(&accepted);
        assert_eq!(owner_in_tables((client, server)), Some(own), "{listen} {dial}");
        match query(client, server) {
            Ok(socket) => assert_eq!(socket.owner_as(client, server), Some(own), "{listen} {dial}"),
            // A sandbox may refuse the socket for the query.
            Err(error) => assert!(error.raw_os_error().is_some(), "{listen} {dial}: {error}"),
        }
    }
}

#[tokio::test]
async fn a_closed_socket_has_no_owner() {
    let (client, mut accepted) = connect("127.0.0.1", "127.0.0.1").await.unwrap();
    drop(client);
    assert_eq!(accepted.read(&mut [0]).await.unwrap(), 0);
    let error = find(&accepted).await.unwrap_err();
    assert!(error.to_string().contains("no process"), "{error}");
    assert_eq!(owner_in_tables(addresses(&accepted)), None);
}

#[tokio::test]
async fn a_listener_on_the_port_of_a_vanished_client_is_not_its_owner() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
    assert!(user_of(listener.local_addr().unwrap(), server.local_addr().unwrap()).is_err());
}

#[test]
fn only_the_full_map_has_every_user() {
    assert!(maps_every_user("         0          0 4294967295\n"));
    for partial in ["", "0 0 1\n65534 65534 1\n", "0 100000 65536\n"] {
        assert!(!maps_every_user(partial), "{partial}");
    }
}
