//! A proxy between the nodes and the brokers. It counts requests, delays responses and stalls a cluster.
//!
//! Like a broker, it serves one request of a connection at a time, so the delays of pipelined requests add up. It
//! leaves the clusters' interceptors to the tests.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use broker::ApiKey;
use kafka::client::{Dial, DialFuture};
use parking_lot::Mutex;
use runtime::stream::BoxedStream;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::time::{Instant, sleep, sleep_until};

use super::link::TOPIC_PREFIX;

pub const STALL: Duration = Duration::from_secs(60);
const SOCKET_BUFFER_BYTES: usize = 1 << 20;

/// The requests of one type to one cluster.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    pub requests: usize,
    /// The number of times that their responses name a topic.
    pub rows: usize,
}

/// The traffic of each API key except Fetch and Produce.
pub type TrafficByApi = BTreeMap<i16, Traffic>;

/// The path to one cluster.
#[derive(Clone)]
pub struct Wire(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    traffic: TrafficByApi,
    connections_opened: usize,
    used_connections: BTreeSet<(usize, i16)>,
    random: u64,
    delay_max: Duration,
    stalls_from: Option<ApiKey>,
    stalled_until: Option<Instant>,
}

impl Wire {
    pub fn new(seed: u64, delay_max: Duration) -> Self {
        Self(Arc::new(Mutex::new(State { random: seed, delay_max, ..State::default() })))
    }

    pub fn set_delay_max(&self, delay_max: Duration) {
        self.0.lock().delay_max = delay_max;
    }

    /// Holds back all requests for [`STALL`], starting with the next one of this type. The cluster then executes them,
    /// even if their client has given up.
    pub fn stall_from(&self, api: ApiKey) {
        let mut state = self.0.lock();
        state.stalls_from = Some(api);
        state.stalled_until = None;
    }

    /// Holds back all requests from now on.
    pub fn stall_for(&self, duration: Duration) {
        self.0.lock().stalled_until = Some(Instant::now() + duration);
    }

    pub fn has_stalled(&self) -> bool {
        self.0.lock().stalled_until.is_some()
    }

    pub fn take_traffic(&self) -> TrafficByApi {
        std::mem::take(&mut self.0.lock().traffic)
    }

    /// Returns the number of each connection that was used since the last call, with each of its API keys.
    pub fn take_connections(&self) -> BTreeSet<(usize, i16)> {
        std::mem::take(&mut self.0.lock().used_connections)
    }

    async fn forward(self, mut node: DuplexStream, mut broker: BoxedStream) -> io::Result<()> {
        self.0.lock().connections_opened += 1;
        let number = self.0.lock().connections_opened;
        loop {
            let request = read_frame(&mut node).await?;
            let api = ApiKey::try_from(i16::from_be_bytes([request[4], request[5]])).expect("an API key");
            self.0.lock().used_connections.insert((number, api as i16));
            if let Some(end) = self.record_request(api) {
                sleep_until(end).await;
            }
            broker.write_all(&request).await?;
            let response = read_frame(&mut broker).await?;
            sleep(self.record_response(api, &response)).await;
            node.write_all(&response).await?;
        }
    }

    /// Returns the end of the latest stall.
    fn record_request(&self, api: ApiKey) -> Option<Instant> {
        let mut state = self.0.lock();
        if is_counted(api) {
            state.traffic.entry(api as i16).or_default().requests += 1;
        }
        if state.stalls_from == Some(api) {
            state.stalls_from = None;
            state.stalled_until = Some(Instant::now() + STALL);
        }
        state.stalled_until
    }

    /// Returns the response's delay.
    fn record_response(&self, api: ApiKey, response: &[u8]) -> Duration {
        let mut state = self.0.lock();
        if is_counted(api) {
            let rows = String::from_utf8_lossy(response).matches(TOPIC_PREFIX).count();
            state.traffic.entry(api as i16).or_default().rows += rows;
        }
        // This is Knuth's linear congruential generator, whose upper bits are the most random.
        state.random =
            state.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        Duration::from_millis(1 + (state.random >> 33) % state.delay_max.as_millis().max(1) as u64)
    }
}

fn is_counted(api: ApiKey) -> bool {
    !matches!(api, ApiKey::Fetch | ApiKey::Produce)
}

/// Returns a frame with its length prefix.
async fn read_frame(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let length = stream.read_u32().await?;
    let mut frame = vec![0; 4 + length as usize];
    frame[..4].copy_from_slice(&length.to_be_bytes());
    stream.read_exact(&mut frame[4..]).await?;
    Ok(frame)
}

pub struct WireDial {
    pub direct: Arc<dyn Dial>,
    pub east: Wire,
    pub west: Wire,
}

impl Dial for WireDial {
    fn dial(&self, address: Arc<str>) -> DialFuture {
        let wire = if address.starts_with("east:") { self.east.clone() } else { self.west.clone() };
        let broker = self.direct.dial(address);
        Box::pin(async move {
            let (near, far) = duplex(SOCKET_BUFFER_BYTES);
            tokio::spawn(wire.forward(far, broker.await?));
            Ok(Box::new(near) as BoxedStream)
        })
    }
}
