//! Connects nodes to each other over the simulated network and lets them join a fleet. It uses no TLS and no
//! certificates.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use catalog::command::NodeDescription;
use catalog::{FleetId, NodeId, fleet};
use consensus::Consensus;
use peers::Token;
use peers::dial::{AcceptFuture, Accepted, Dial, DialFuture, Listen};
use peers::join::{Admitted, Channel, Joiner};
use peers::token::SHARED;
use runtime::stream::BoxedStream;
use server::peering::join_handler::JoinHandler;
use test_client::Bandwidth;
use turmoil::net::{TcpListener, TcpStream};

use crate::env::rng::SharedRng;

const PORT: u16 = 7400;

/// The join secret of all nodes. The join proof works as in production, but is not bound to a TLS session.
const SECRET: &[u8] = b"the secret of a simulated fleet.";

/// The delay between two rounds of join attempts.
const JOIN_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Returns the peer address of the node on this host.
pub fn address(host: &str) -> Arc<str> {
    format!("{host}:{PORT}").into()
}

/// The fleet of every simulation.
pub fn fleet_id() -> FleetId {
    FleetId("simulated".into())
}

/// Returns a placeholder certificate authority. Nothing reads it, because connections have no TLS.
pub fn authority() -> fleet::Authority {
    fleet::Authority { certificate: (*b"certificate").into(), key: (*b"key").into() }
}

pub struct PeerDial(pub SharedRng, pub Bandwidth);

impl Dial for PeerDial {
    fn dial(&self, address: Arc<str>) -> DialFuture {
        let line = self.1.clone();
        Box::pin(async move {
            let stream = TcpStream::connect(&*address).await?;
            Ok(Box::new(line.limit(stream)) as BoxedStream)
        })
    }

    fn random(&self) -> u64 {
        self.0.with(|rng| rng.next())
    }
}

pub struct SimPeerListener(TcpListener, Bandwidth);

impl SimPeerListener {
    /// # Errors
    /// Returns an error if turmoil cannot bind the port.
    pub async fn bind(line: Bandwidth) -> io::Result<Self> {
        Ok(Self(TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT)).await?, line))
    }
}

impl Listen for SimPeerListener {
    fn accept(&mut self) -> AcceptFuture<'_> {
        Box::pin(async move {
            let (stream, from) = self.0.accept().await?;
            Ok(Accepted { stream: Box::new(self.1.limit(stream)), from: from.to_string() })
        })
    }
}

/// Returns a handler that admits any node that knows the shared secret. It signs no certificates.
pub fn join_handler(consensus: &Consensus, address: Arc<str>) -> JoinHandler {
    let shared = Some(Token { id: SHARED.into(), secret: SECRET.into() });
    JoinHandler {
        consensus: consensus.clone(),
        node: consensus.node_id(),
        address,
        shared,
        own_certificates: true,
    }
}

/// Asks the other nodes in turn until one admits this node.
///
/// # Errors
/// Returns an error if all of them refuse. The binary also exits in that case.
pub async fn join(
    dial: &PeerDial,
    others: &[&'static str],
    node: NodeId,
    description: NodeDescription,
) -> anyhow::Result<Admitted> {
    let token = Token { id: SHARED.into(), secret: SECRET.into() };
    let joiner = Joiner { node, description, key: None, channel: Channel::UnprotectedForSimulation };
    loop {
        let mut refusals = 0;
        for host in others {
            match peers::join::join(dial, &address(host), &token, &joiner).await {
                Ok(admitted) => return Ok(admitted),
                Err(error) => {
                    tracing::info!("node: {error}");
                    refusals += usize::from(!error.is_retriable());
                }
            }
        }
        if refusals == others.len() {
            anyhow::bail!("every member rejected the join request");
        }
        tokio::time::sleep(JOIN_RETRY_DELAY).await;
    }
}
