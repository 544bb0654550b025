//! An in-memory network with nodes, relay processes and a broker that echoes what it receives.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use catalog::NodeId;
use catalog::relays::{Relay, Relays};
use kafka::auth::dial::TcpDial;
use parking_lot::Mutex;
use peers::dial::{AcceptFuture, Accepted, DialFuture, Listen};
use peers::join::Channel;
use peers::tls::anonymous::Acceptor;
use relay::agent::{self, AllowList, Network, ResolveFuture, Settings};
use relay::hub::Directory;
use relay::{Hub, Token};
use runtime::stream::BoxedStream;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

pub const BROKER: &str = "192.0.2.1:9092";
pub const SECOND: Duration = Duration::from_secs(1);
pub const PIPE_BYTES: usize = 4_096;

pub fn token(secret: u8) -> Token {
    Token::new("dc".into(), [secret; 32])
}

pub fn settings(connect: &str) -> Settings {
    Settings {
        connect: vec![connect.into()],
        token: token(1),
        allow: AllowList::parse(&[BROKER]).expect("a valid list"),
        proxy: None,
        connections_max: 100,
        discovers_nodes: true,
        host: "host".into(),
        version: "1".into(),
        channel: Channel::Tls,
    }
}

#[derive(Clone, Default)]
pub struct Site {
    listeners: Arc<Mutex<BTreeMap<Arc<str>, mpsc::Sender<Accepted>>>>,
    pub broker_connections: Arc<AtomicUsize>,
}

pub struct Process {
    pub task: JoinHandle<()>,
    /// While this is true, the process's connections to the nodes deliver nothing and stay open.
    pub is_frozen: watch::Sender<bool>,
}

pub struct Port(pub mpsc::Receiver<Accepted>);

impl Listen for Port {
    fn accept(&mut self) -> AcceptFuture<'_> {
        Box::pin(async { self.0.recv().await.ok_or_else(|| io::Error::other("closed")) })
    }
}

impl Site {
    pub fn listen(&self, address: &str) -> Port {
        let (sender, receiver) = mpsc::channel(1_000);
        self.listeners.lock().insert(address.into(), sender);
        Port(receiver)
    }

    /// Starts a node that knows the relay and announces `nodes`.
    pub fn node(&self, address: &str, nodes: &[&str]) -> Hub {
        let hub = Hub::default();
        hub.update(directory(address, Some(token(1)), nodes));
        let acceptor = Acceptor::new(Channel::Tls).expect("a certificate");
        tokio::spawn(hub.clone().serve(Box::new(self.listen(address)), acceptor));
        hub
    }

    pub fn network(&self) -> impl Network {
        ProcessNetwork { site: self.clone(), is_frozen: watch::Sender::new(false) }
    }

    pub fn relay(&self, settings: Settings) -> Process {
        let is_frozen = watch::Sender::new(false);
        let network = ProcessNetwork { site: self.clone(), is_frozen: is_frozen.clone() };
        Process { task: tokio::spawn(agent::run(settings, Arc::new(network))), is_frozen }
    }
}

pub fn directory(address: &str, token: Option<Token>, nodes: &[&str]) -> Directory {
    let relays = Relays {
        by_name: token
            .into_iter()
            .map(|token| (token.name.clone(), Relay { keys: token.keys(), created_ms: 0 }))
            .collect(),
        node_addresses: (0..).map(NodeId).zip(nodes.iter().map(|node| Arc::from(*node))).collect(),
    };
    Directory { node_name: address.into(), own_address: Some(address.into()), relays: Arc::new(relays) }
}

struct ProcessNetwork {
    site: Site,
    is_frozen: watch::Sender<bool>,
}

impl Network for ProcessNetwork {
    fn dial_node(&self, address: Arc<str>) -> DialFuture {
        let (listener, mut is_frozen) =
            (self.site.listeners.lock().get(&address).cloned(), self.is_frozen.subscribe());
        Box::pin(async move {
            let ((near, mut inner), (mut outer, far)) =
                (tokio::io::duplex(PIPE_BYTES), tokio::io::duplex(PIPE_BYTES));
            let accepted = Accepted { stream: Box::new(far), from: "192.0.2.9:1".into() };
            listener
                .and_then(|listener| listener.try_send(accepted).ok())
                .ok_or(io::ErrorKind::ConnectionRefused)?;
            tokio::spawn(async move {
                let mut copy = std::pin::pin!(tokio::io::copy_bidirectional(&mut inner, &mut outer));
                loop {
                    let is_running = !*is_frozen.borrow_and_update();
                    tokio::select! {
                        biased;
                        Ok(()) = is_frozen.changed() => {}
                        _ = &mut copy, if is_running => return,
                        else => return,
                    }
                }
            });
            Ok(Box::new(near) as _)
        })
    }

    fn resolve(&self, host: &str) -> ResolveFuture {
        let parsed = host.parse::<IpAddr>().map_err(io::Error::other);
        Box::pin(async { Ok(vec![parsed?]) })
    }

    fn dial_broker(&self, _: Vec<SocketAddr>) -> DialFuture {
        self.site.broker_connections.fetch_add(1, Ordering::Relaxed);
        let (near, far) = tokio::io::duplex(PIPE_BYTES);
        let (mut read, mut write) = tokio::io::split(far);
        tokio::spawn(async move { tokio::io::copy(&mut read, &mut write).await });
        Box::pin(async { Ok(Box::new(near) as _) })
    }
}

/// Opens a connection through the relay. The direct dialer is never used.
pub async fn open(hub: &Hub, address: &str) -> Result<BoxedStream, String> {
    hub.dial(Arc::new(TcpDial))
        .dial_through("dc".into(), address.into())
        .await
        .map_err(|error| error.to_string())
}

pub async fn refusal(hub: &Hub, address: &str) -> String {
    open(hub, address).await.err().expect("the dial fails")
}

pub async fn echo(stream: &mut BoxedStream) -> Result<(), String> {
    let exchange = async {
        stream.write_all(&[42]).await?;
        stream.flush().await?;
        stream.read_u8().await
    };
    exchange.await.map(|byte| assert_eq!(byte, 42)).map_err(|error| error.to_string())
}

/// Returns the number of connections of each connected process, in ascending order.
pub fn loads(hub: &Hub) -> Vec<u64> {
    let status = hub.status();
    let mut loads: Vec<u64> =
        status.relays.values().flat_map(|relay| relay.processes.values()).map(|p| p.connections).collect();
    loads.sort_unstable();
    loads
}
