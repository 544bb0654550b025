//! The node's HTTP server. It serves a router over TLS or plain TCP, with deadlines and a connection limit.
//!
//! - This module accepts connections. At the limit, it closes the connection that has waited longest for its
//!   client, so that stalled clients cannot lock out others.
//! - `connection` serves one connection. `activity` records whether a connection waits for its client, and
//!   `tracked` feeds that record from the stream and the bodies.
//! - `owner` finds the user of a client on this machine.
//! - `tls` holds the TLS configuration and reloads it.

mod activity;
mod connection;
mod owner;
#[cfg(test)]
mod tests;
mod tls;
mod tracked;

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use rustix::process::{Resource, getrlimit};
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use self::activity::Activity;
pub use self::tls::ServerTls;
use crate::metrics::table;

/// The number of connections that the kernel queues until the server accepts them.
const BACKLOG: u32 = 1024;
/// A fixed send buffer bounds the kernel memory of a client that does not read. It also lets the server see
/// the progress of a slow download, which a buffer of several MiB would hide for minutes.
const SEND_BUFFER_BYTES: u32 = 256 * 1024;
/// A connection is not evicted before it has waited this long, so that a new client can send its request.
const EVICTION_GRACE: Duration = Duration::from_millis(250);
/// The pause before the server looks again for a connection to evict.
const FULL_PAUSE: Duration = Duration::from_millis(10);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The limits of one listener.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    connections: usize,
    /// The time for the TLS handshake.
    handshake: Duration,
    /// The time that a client has for each step: to send the headers of its next request, to send the body,
    /// and to read more of the response.
    stall: Duration,
}

impl Limits {
    /// Returns the limits of the API. It uses at most a quarter of the process's file descriptors.
    pub fn api() -> Self {
        Self::new(connections_max(getrlimit(Resource::Nofile).current, 4, 1024))
    }

    /// Returns the limits of the listener for probes and metrics.
    pub fn probes() -> Self {
        Self::new(connections_max(getrlimit(Resource::Nofile).current, 8, 512))
    }

    fn new(connections: usize) -> Self {
        Self { connections, handshake: Duration::from_secs(10), stall: Duration::from_secs(25) }
    }
}

/// Returns `1 / divisor` of the file descriptor limit, but at most `most`. `None` means no limit.
fn connections_max(descriptors: Option<u64>, divisor: u64, most: usize) -> usize {
    let share = descriptors.and_then(|limit| usize::try_from(limit / divisor).ok());
    share.unwrap_or(most).clamp(1, most)
}

/// Opens a listening socket for a [`Server`].
///
/// # Errors
/// Fails if the address is in use or not available.
pub fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.set_reuseaddr(true)?;
    // Accepted sockets inherit the size.
    socket.set_send_buffer_size(SEND_BUFFER_BYTES)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// The HTTP server of one listener.
#[derive(Clone)]
pub struct Server {
    /// The value of the `listener` label in metrics and logs.
    pub name: &'static str,
    pub router: Router,
    pub tls: Option<ServerTls>,
    pub limits: Limits,
    /// True if the router needs the owner of each client's socket.
    pub finds_owners: bool,
    pub stopping: watch::Receiver<bool>,
}

impl Server {
    /// Serves requests until `stopping` becomes true, then completes the requests in flight.
    pub async fn serve(self, listener: TcpListener) {
        let mut open = Connections { listener: self.name, list: Vec::new(), last_warning: None };
        tokio::select! {
            () = self.accept(&listener, &mut open) => {}
            () = self.stopped() => {}
        }
        drop(listener);
        for (_, task) in open.list {
            // The panic hook has already logged a handler's panic, which ends only its connection.
            let _ = task.await;
        }
    }

    async fn accept(&self, listener: &TcpListener, open: &mut Connections) {
        loop {
            match listener.accept().await {
                Ok((stream, address)) => {
                    while open.count() >= self.limits.connections {
                        open.make_room("the listener has reached its connection limit").await;
                    }
                    let activity = Activity::start();
                    let served = connection::serve(self.clone(), stream, address, activity.clone());
                    open.list.push((activity, tokio::spawn(served)));
                }
                // The client left before the server accepted its connection.
                Err(error)
                    if matches!(error.kind(), ErrorKind::ConnectionAborted | ErrorKind::ConnectionReset) => {}
                // The process is usually out of file descriptors or memory.
                Err(error) => open.make_room(&error.to_string()).await,
            }
        }
    }

    async fn stopped(&self) {
        // A dropped sender also means that the node is stopping.
        let _ = self.stopping.clone().wait_for(|stopping| *stopping).await;
    }
}

/// The open connections of one listener.
struct Connections {
    listener: &'static str,
    list: Vec<(Activity, JoinHandle<()>)>,
    last_warning: Option<Instant>,
}

impl Connections {
    fn count(&mut self) -> usize {
        self.forget_closed();
        self.list.len()
    }

    fn forget_closed(&mut self) {
        self.list.retain(|(_, task)| !task.is_finished());
    }

    /// Closes the connection that has waited longest for its client. If there is none, asks all connections
    /// to close after their current response, and pauses.
    async fn make_room(&mut self, cause: &str) {
        if self.last_warning.is_none_or(|last| last.elapsed() >= WARNING_INTERVAL) {
            self.last_warning = Some(Instant::now());
            let listener = self.listener;
            tracing::warn!(
                listener,
                cause,
                "cannot accept more connections; closing those that wait longest"
            );
        }
        self.forget_closed();
        let waiting = self.list.iter().enumerate();
        let oldest =
            waiting.filter_map(|(index, (activity, _))| Some((activity.waiting_since()?, index))).min();
        let Some((_, index)) = oldest.filter(|(since, _)| since.elapsed() >= EVICTION_GRACE) else {
            // Clients that send requests without a break never wait, and would keep their connections forever.
            self.list.iter().for_each(|(activity, _)| activity.retire());
            tokio::time::sleep(FULL_PAUSE).await;
            return;
        };
        let (_, task) = self.list.swap_remove(index);
        task.abort();
        // The file descriptor is free only when the task has ended.
        let _ = task.await;
        table::HTTP_CONNECTIONS_DROPPED.series([self.listener, "evicted"]).increment(1);
    }
}
