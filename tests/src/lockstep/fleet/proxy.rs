//! A loopback TCP proxy that simulates a network partition. While the proxy is cut, connections stay open and
//! new ones are accepted, but no bytes pass in either direction. Bytes in flight are delivered after it
//! heals, as with TCP.
//!
//! The proxy can be cut for a single process. It finds the inode of a client's socket in `/proc/net/tcp`, and
//! the process that holds the inode in `/proc/PID/fd`.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result};

use crate::support::ports::PortLease;

const CHUNK_BYTES: usize = 64 * 1024;
/// The pauses between the attempts grow, and add up to 90 ms.
const LOOKUP_ATTEMPTS_MAX: u32 = 10;
const LOOKUP_BACKOFF: Duration = Duration::from_millis(2);

/// A listening proxy. Its port stays open until the test process exits.
#[derive(Debug)]
pub struct CuttableProxy {
    port: PortLease,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    routing: Mutex<Routing>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Routing {
    target: Option<SocketAddr>,
    all: bool,
    cut: BTreeSet<u32>,
}

impl Routing {
    /// Returns whether traffic may pass for the client with this socket inode.
    fn is_open_for(&self, client: &str) -> bool {
        !self.all && !self.cut.iter().any(|pid| holds(*pid, client))
    }
}

impl CuttableProxy {
    pub fn open() -> Result<CuttableProxy> {
        let port = PortLease::take()?;
        let listener = TcpListener::bind(port.address()).context("listen for a gate")?;
        let shared = Arc::new(Shared::default());
        let through = shared.clone();
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let through = through.clone();
                std::thread::spawn(move || serve(client, &through));
            }
        });
        Ok(CuttableProxy { port, shared })
    }

    pub fn address(&self) -> SocketAddr {
        self.port.address()
    }

    /// Sets the address to which new connections are forwarded.
    pub fn set_target(&self, target: SocketAddr) {
        self.change(|routing| routing.target = Some(target));
    }

    pub fn cut_all(&self) {
        self.change(|routing| routing.all = true);
    }

    /// Blocks the traffic of this process only.
    pub fn cut(&self, pid: u32) {
        self.change(|routing| {
            routing.cut.insert(pid);
        });
    }

    pub fn heal(&self) {
        self.change(|routing| {
            routing.all = false;
            routing.cut.clear();
        });
    }

    fn change(&self, change: impl FnOnce(&mut Routing)) {
        change(&mut lock(&self.shared));
        self.shared.changed.notify_all();
    }
}

/// Locks the routing. Poisoning is ignored, because each update leaves the routing consistent.
fn lock(shared: &Shared) -> MutexGuard<'_, Routing> {
    shared.routing.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Waits until the client's traffic may pass, and returns the target address.
fn wait_until_open(shared: &Shared, client: &str) -> Option<SocketAddr> {
    let mut routing = lock(shared);
    while !routing.is_open_for(client) {
        routing = shared.changed.wait(routing).unwrap_or_else(PoisonError::into_inner);
    }
    routing.target
}

fn serve(client: TcpStream, shared: &Arc<Shared>) {
    let socket = inode_of(&client);
    let Some(target) = wait_until_open(shared, &socket) else { return };
    // If the target is down, the client sees its connection close.
    let Ok(server) = TcpStream::connect(target) else { return };
    let (Ok(back), Ok(forth)) = (server.try_clone(), client.try_clone()) else { return };
    for stream in [&client, &server] {
        if stream.set_nodelay(true).is_err() {
            return;
        }
    }
    let (through, same) = (shared.clone(), socket.clone());
    std::thread::spawn(move || pump(back, forth, &through, &same));
    pump(client, server, shared, &socket);
}

fn pump(mut from: TcpStream, mut to: TcpStream, shared: &Shared, client: &str) {
    let mut chunk = vec![0; CHUNK_BYTES];
    while let Ok(length @ 1..) = from.read(&mut chunk) {
        wait_until_open(shared, client);
        if to.write_all(&chunk[..length]).is_err() {
            break;
        }
    }
    // A network partition also delays the closing of a connection.
    wait_until_open(shared, client);
    for stream in [&from, &to] {
        // The stream may already be closed.
        let _ = stream.shutdown(Shutdown::Both);
    }
}

/// Returns whether the process has this socket open.
fn holds(pid: u32, inode: &str) -> bool {
    let wanted = format!("socket:[{inode}]");
    let Ok(open) = fs::read_dir(format!("/proc/{pid}/fd")) else { return false };
    open.flatten().any(|entry| fs::read_link(entry.path()).is_ok_and(|to| to == Path::new(&wanted)))
}

/// Returns the inode of the client's socket, or an empty string if the socket is gone. The lookup is retried, because
/// the proxy cannot block an unidentified client.
fn inode_of(client: &TcpStream) -> String {
    let found = (0..LOOKUP_ATTEMPTS_MAX).find_map(|look| {
        std::thread::sleep(LOOKUP_BACKOFF * look);
        listed_inode_of(client)
    });
    found.unwrap_or_default()
}

fn listed_inode_of(client: &TcpStream) -> Option<String> {
    const LOCAL: usize = 1;
    const REMOTE: usize = 2;
    const INODE: usize = 9;
    // Both addresses must match, because several connections can share a source port.
    let (local, remote) = (listed_as(client.peer_addr().ok()?)?, listed_as(client.local_addr().ok()?)?);
    let table = fs::read_to_string("/proc/net/tcp").ok()?;
    let mut rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let row = rows.find(|row| row.get(LOCAL) == Some(&&*local) && row.get(REMOTE) == Some(&&*remote))?;
    row.get(INODE).map(|inode| (*inode).to_owned())
}

/// Formats an address as in `/proc/net/tcp`, where the IP address is a number in native byte order.
fn listed_as(address: SocketAddr) -> Option<String> {
    let SocketAddr::V4(address) = address else { return None };
    Some(format!("{:08X}:{:04X}", u32::from_ne_bytes(address.ip().octets()), address.port()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a proxy in front of an echo server, and a connection through the proxy.
    fn echo() -> (CuttableProxy, TcpStream) {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let gate = CuttableProxy::open().unwrap();
        gate.set_target(server.local_addr().unwrap());
        std::thread::spawn(move || {
            let (mut stream, _) = server.accept().unwrap();
            let mut reader = stream.try_clone().unwrap();
            std::io::copy(&mut reader, &mut stream)
        });
        let stream = TcpStream::connect(gate.address()).unwrap();
        stream.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
        (gate, stream)
    }

    fn echoes(stream: &mut TcpStream, byte: u8) -> bool {
        stream.write_all(&[byte]).unwrap();
        let mut back = [0];
        stream.read_exact(&mut back).is_ok() && back == [byte]
    }

    #[test]
    fn cut_keeps_bytes_and_connections() {
        let (gate, mut stream) = echo();
        assert!(echoes(&mut stream, 1));
        gate.cut_all();
        assert!(!echoes(&mut stream, 2));
        gate.heal();
        let mut back = [0];
        stream.read_exact(&mut back).unwrap();
        assert_eq!(back, [2]);
        assert!(echoes(&mut stream, 3));
    }

    #[test]
    fn cut_can_affect_one_process() {
        let (gate, mut stream) = echo();
        assert!(echoes(&mut stream, 1));
        gate.cut(1);
        assert!(echoes(&mut stream, 2), "the first process of the machine isn't us");
        gate.cut(std::process::id());
        assert!(!echoes(&mut stream, 3));
    }
}
