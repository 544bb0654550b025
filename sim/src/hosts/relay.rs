//! The simulated relay processes. Each runs Lockstep's real relay on its own host, and knows only one node at its
//! start.

use std::io;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use peers::dial::DialFuture;
use peers::join::Channel;
use relay::agent::{self, AllowList, Network, ResolveFuture, Settings};
use runtime::stream::BoxedStream;
use turmoil::Sim;
use turmoil::net::TcpStream;

use crate::checks::checker::{Checker, Observation};
use crate::env::rng::{SeededRng, SharedRng};
use crate::env::tap::{Direction, Tapped};
use crate::env::{clusters, relays};
use crate::faults::relay::Processes;
use crate::model::relay::{RelayEvent, RelayModel, TokenId};

/// A process keeps its old token for this long after the operator has received a new one.
const OLD_TOKEN_MS: RangeInclusive<u64> = 0..=8_000;

/// Starts, kills and restarts the relay processes of a run.
pub struct RelayHosts {
    pub model: RelayModel,
    slots: Vec<Slot>,
    rng: SeededRng,
}

struct Slot {
    name: &'static str,
    /// The newest token for which a restart was scheduled.
    token: Option<TokenId>,
    /// The time at which the process restarts to take that token.
    takes_token_at: Option<Duration>,
    /// The time at which a killed process starts again.
    restart_at: Option<Duration>,
}

impl RelayHosts {
    pub fn new(
        sim: &mut Sim<'_>,
        seed: u64,
        (hosts, nodes): (&[&'static str], &[&'static str]),
        model: RelayModel,
        checker: &Checker,
    ) -> Self {
        let mut rng = SeededRng::new(seed, "relay hosts");
        for &name in hosts {
            let known_node = *rng.pick(nodes);
            let (model, checker, rng) = (model.clone(), checker.clone(), SharedRng::new(seed, name));
            sim.host(name, move || run(name, known_node, model.clone(), checker.clone(), rng.clone()));
        }
        let slot = |&name| Slot { name, token: None, takes_token_at: None, restart_at: None };
        Self { model, slots: hosts.iter().map(slot).collect(), rng }
    }

    pub fn kill(&mut self, sim: &mut Sim<'_>, processes: Processes, until: Duration) {
        let names: Vec<_> = processes.select(&self.slots).iter().map(|slot| slot.name).collect();
        for slot in self.slots.iter_mut().filter(|slot| names.contains(&slot.name)) {
            tracing::info!("relay: {} is down until {until:?}", slot.name);
            if slot.restart_at.is_none() {
                sim.crash(slot.name);
            }
            slot.restart_at = slot.restart_at.max(Some(until));
        }
    }

    /// Restarts the processes that are due. A process takes the newest token whenever it starts.
    pub fn before_step(&mut self, sim: &mut Sim<'_>, now: Duration) {
        let newest = self.model.token_id();
        for slot in &mut self.slots {
            if slot.token != newest {
                let delay_ms = if slot.token.is_some() { self.rng.between(OLD_TOKEN_MS) } else { 0 };
                (slot.token, slot.takes_token_at) = (newest, Some(now + Duration::from_millis(delay_ms)));
            }
            let takes_token = slot.takes_token_at.take_if(|at| *at <= now).is_some();
            let is_back = slot.restart_at.take_if(|at| *at <= now).is_some();
            if is_back || (takes_token && slot.restart_at.is_none()) {
                tracing::info!("relay: {} starts", slot.name);
                sim.bounce(slot.name);
            }
        }
    }

    /// Returns true if no process is waiting for a restart.
    pub fn is_settled(&self) -> bool {
        self.slots.iter().all(|slot| slot.takes_token_at.is_none() && slot.restart_at.is_none())
    }
}

/// Runs one process until its host is crashed.
async fn run(
    host: &'static str,
    known_node: &'static str,
    model: RelayModel,
    checker: Checker,
    rng: SharedRng,
) -> turmoil::Result {
    let Some((token_id, token)) = model.token() else { return std::future::pending().await };
    let settings = Settings {
        connect: vec![relays::node_address(known_node).into()],
        token,
        allow: AllowList::parse(&relays::allowed_addresses())?,
        proxy: None,
        connections_max: agent::CONNECTIONS_MAX_DEFAULT,
        discovers_nodes: true,
        host: host.to_owned(),
        version: "simulated".to_owned(),
        channel: Channel::UnprotectedForSimulation,
    };
    agent::run(settings, Arc::new(SimNetwork { token: token_id, model, checker, rng })).await;
    Err("the relay exited unexpectedly".into())
}

/// The network of one process. It reports every dial and every forwarded request.
#[derive(Clone)]
struct SimNetwork {
    token: TokenId,
    model: RelayModel,
    checker: Checker,
    rng: SharedRng,
}

impl SimNetwork {
    fn observe(&self, event: RelayEvent<'_>) {
        self.checker.observe(Observation::Relay(event));
    }
}

impl Network for SimNetwork {
    fn dial_node(&self, address: Arc<str>) -> DialFuture {
        if agent::split_address(&address).is_none_or(|(_, port)| port != relays::PORT) {
            self.observe(RelayEvent::RelayDials { address: &address });
        }
        Box::pin(async move { Ok(Box::new(TcpStream::connect(&*address).await?) as BoxedStream) })
    }

    /// Resolves the brokers of every cluster, so that only the allow list keeps the relay from reaching them.
    fn resolve(&self, host: &str) -> ResolveFuture {
        let is_known = clusters::ALL.iter().any(|cluster| cluster.hosts.contains(&host));
        let found = is_known.then(|| vec![turmoil::lookup(host)]);
        Box::pin(async { found.ok_or_else(|| io::ErrorKind::NotFound.into()) })
    }

    fn dial_broker(&self, addresses: Vec<SocketAddr>) -> DialFuture {
        let network = self.clone();
        Box::pin(async move {
            let target = *addresses.first().ok_or(io::ErrorKind::InvalidInput)?;
            let host = turmoil::reverse_lookup(target.ip()).unwrap_or_default();
            let address = format!("{host}:{}", target.port());
            network.observe(RelayEvent::RelayDials { address: &address });
            let stream = TcpStream::connect(target).await?;
            network.model.record_connection(&address, network.token);
            let mut requests = RequestScanner::default();
            let stream = Tapped::new(stream, move |direction, bytes| {
                if direction == Direction::Written {
                    for api_key in requests.scan(bytes) {
                        network.observe(RelayEvent::Forwarded { address: &address, api_key });
                    }
                }
            });
            Ok(Box::new(stream) as BoxedStream)
        })
    }

    fn random(&self) -> u64 {
        self.rng.with(SeededRng::next)
    }
}

/// Finds the API keys in a stream of Kafka requests.
#[derive(Default)]
struct RequestScanner {
    /// The bytes of the last request, while it is incomplete.
    pending: Vec<u8>,
}

impl RequestScanner {
    /// Returns the key of each request that `bytes` complete.
    fn scan(&mut self, bytes: &[u8]) -> Vec<i16> {
        self.pending.extend_from_slice(bytes);
        let mut keys = Vec::new();
        while let Some((length, rest)) = self.pending.split_first_chunk()
            && let Some(request) = rest.get(..u32::from_be_bytes(*length) as usize)
        {
            keys.push(request.first_chunk().map_or(-1, |key| i16::from_be_bytes(*key)));
            let end = length.len() + request.len();
            self.pending.drain(..end);
        }
        keys
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_request_is_found_wherever_the_stream_is_split() {
        let stream = [0, 0, 0, 3, 0, 18, 9, 0, 0, 0, 2, 0, 1, 0, 0, 0, 4, 0, 0, 9, 9];
        for chunk_bytes in 1..=stream.len() {
            let mut scanner = RequestScanner::default();
            let keys: Vec<i16> = stream.chunks(chunk_bytes).flat_map(|chunk| scanner.scan(chunk)).collect();
            assert_eq!(keys, [18, 1, 0]);
        }
    }
}
