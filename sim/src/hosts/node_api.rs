//! Serves Lockstep's HTTP API on a simulated node. Provides the listener and the state of the handlers.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::serve::Listener;
use consensus::Consensus;
use data_path::clusters::link_clients::LinkClients;
use kafka::client::Dial;
use operations::api::Api;
use operations::caller::Caller;
use operations::status::StatusCollector;
use runtime::clock::WallClock;
use runtime::entropy::Entropy;
use turmoil::net::{TcpListener, TcpStream};

use crate::env::rng::SharedRng;
use crate::env::time::MachineClock;

/// The port of every node's HTTP API.
pub const PORT: u16 = 8080;

/// The delay after an accept error, as in `axum`.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_secs(1);

pub struct SimApiListener(TcpListener);

impl SimApiListener {
    /// # Errors
    /// Returns an error if turmoil cannot bind the port.
    pub async fn bind() -> io::Result<Self> {
        Ok(Self(TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT)).await?))
    }
}

impl Listener for SimApiListener {
    type Io = TcpStream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (TcpStream, SocketAddr) {
        loop {
            match self.0.accept().await {
                Ok(accepted) => return accepted,
                Err(_) => tokio::time::sleep(ACCEPT_RETRY_DELAY).await,
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

/// Builds the API state as the binary does.
pub fn api_state(
    consensus: &Consensus,
    fleet: &StatusCollector,
    dial: Arc<dyn Dial>,
    clock: &MachineClock,
    rng: &SharedRng,
) -> Api {
    let (clock, rng) = (clock.clone(), rng.clone());
    Api {
        consensus: consensus.clone(),
        clients: LinkClients::of_node(dial, Arc::new(consensus.clone())),
        planner: Arc::default(),
        fleet: fleet.clone(),
        clock: WallClock::new(move || clock.wall_ms()),
        entropy: Entropy::new(move |bytes| rng.with(|rng| bytes.fill_with(|| rng.next() as u8))),
        caller: Caller::unrestricted(),
        secrets: Default::default(),
        audit: Default::default(),
    }
}
