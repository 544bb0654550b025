//! An HTTP CONNECT proxy on loopback that requires Basic authentication and leads to one server.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use anyhow::Result;

/// The user and password of the proxy. They are the example of RFC 7617, as written in a URL.
pub const USER_AND_PASSWORD: &str = "Aladdin:open%20sesame";
/// The RFC's encoding of [`USER_AND_PASSWORD`].
const AUTHORIZATION: &str = "Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==";

/// A listening proxy. Its port stays open until the test process exits.
pub struct ConnectProxy {
    address: SocketAddr,
    route: Arc<Route>,
}

struct Route {
    requested: SocketAddr,
    target: SocketAddr,
    tunnels: AtomicU64,
    refused_logins: AtomicU64,
}

impl ConnectProxy {
    /// Starts a proxy that connects a request for `requested` to `target`, and refuses all other requests. If
    /// nothing listens on `requested`, a client that ignores the proxy reaches nothing.
    pub fn start(requested: SocketAddr, target: SocketAddr) -> Result<ConnectProxy> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let route = Arc::new(Route { requested, target, tunnels: 0.into(), refused_logins: 0.into() });
        let proxy = ConnectProxy { address: listener.local_addr()?, route: route.clone() };
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let route = route.clone();
                // After an error, the client sees its connection close.
                thread::spawn(move || serve(client, &route));
            }
        });
        Ok(proxy)
    }

    pub fn url(&self, user_and_password: &str) -> String {
        format!("http://{user_and_password}@{}", self.address)
    }

    /// Returns the number of tunnels that were opened so far.
    pub fn tunnels(&self) -> u64 {
        self.route.tunnels.load(Ordering::Relaxed)
    }

    /// Returns the number of requests that got the status 407.
    pub fn refused_logins(&self) -> u64 {
        self.route.refused_logins.load(Ordering::Relaxed)
    }
}

fn serve(mut client: TcpStream, route: &Route) -> io::Result<()> {
    let mut reader = BufReader::new(client.try_clone()?);
    let head: Vec<String> =
        (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let mut headers = head.iter().filter_map(|line| line.split_once(": "));
    if !headers
        .any(|(name, value)| name.eq_ignore_ascii_case("proxy-authorization") && value == AUTHORIZATION)
    {
        route.refused_logins.fetch_add(1, Ordering::Relaxed);
        return client
            .write_all(b"HTTP/1.1 407 Proxy Authentication Required\r\nProxy-Authenticate: Basic\r\n\r\n");
    }
    if head[0] != format!("CONNECT {} HTTP/1.1", route.requested) {
        return client.write_all(b"HTTP/1.1 403 Forbidden\r\n\r\n");
    }
    let server = TcpStream::connect(route.target)?;
    route.tunnels.fetch_add(1, Ordering::Relaxed);
    client.write_all(b"HTTP/1.1 200 Connection established\r\nVia: 1.1 test\r\n\r\n")?;
    let responses = BufReader::new(server.try_clone()?);
    thread::spawn(move || forward(responses, client));
    forward(reader, server)
}

fn forward(mut from: BufReader<TcpStream>, mut to: TcpStream) -> io::Result<()> {
    let copied = to.set_nodelay(true).and_then(|()| io::copy(&mut from, &mut to));
    to.shutdown(Shutdown::Both).and(copied.map(drop))
}
