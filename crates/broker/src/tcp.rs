//! Serves a cluster on local TCP ports.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::BufReader;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use crate::clock::Clock;
use crate::cluster::Cluster;
use crate::state::{Endpoint, Settings};

/// The maximum number of open connections per broker. Further clients wait to be accepted.
const CONNECTIONS_MAX: usize = 1_000;
/// The pause after a failed accept, which lets other connections release file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A cluster whose brokers 1, 2, … each listen on their own port. Dropping this value stops them.
pub struct TcpCluster {
    pub cluster: Cluster,
    pub bootstrap: String,
    /// The listener tasks. Dropping them also closes their connections.
    _listeners: JoinSet<()>,
}

impl TcpCluster {
    /// Binds a port for each broker and starts serving. Port 0 selects a free port.
    ///
    /// # Errors
    /// Fails if a port cannot be bound. The error names the port.
    pub async fn listen(
        ip: IpAddr,
        ports: &[u16],
        settings: impl FnOnce(Vec<Endpoint>) -> Settings,
        clock: Clock,
    ) -> io::Result<Self> {
        let mut bound = Vec::new();
        let mut endpoints = Vec::new();
        for (id, port) in (1..).zip(ports) {
            let listener = TcpListener::bind((ip, *port)).await;
            let listener =
                listener.map_err(|error| io::Error::new(error.kind(), format!("{ip}:{port}: {error}")))?;
            endpoints.push(Endpoint { id, host: ip.to_string(), port: listener.local_addr()?.port() });
            bound.push((id, listener));
        }
        let addresses: Vec<String> = endpoints.iter().map(|at| format!("{}:{}", at.host, at.port)).collect();
        let cluster = Cluster::new(settings(endpoints), clock);
        let mut listeners = JoinSet::new();
        for (broker, listener) in bound {
            listeners.spawn(accept(cluster.clone(), broker, listener));
        }
        Ok(Self { cluster, bootstrap: addresses.join(","), _listeners: listeners })
    }
}

async fn accept(cluster: Cluster, broker: i32, listener: TcpListener) {
    let free = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let mut connections = JoinSet::new();
    loop {
        let Ok(permit) = free.clone().acquire_owned().await else { return };
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::warn!(broker, %error, "a connection wasn't accepted");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        if stream.set_nodelay(true).is_err() {
            continue;
        }
        let cluster = cluster.clone();
        connections.spawn(async move {
            cluster.serve(broker, BufReader::new(stream)).await;
            drop(permit);
        });
        while connections.try_join_next().is_some() {}
    }
}
