//! Lets a paced client appear beside some nodes that copy a backlog through the same resource.

mod client;
mod resource;

use std::collections::VecDeque;
use std::time::Duration;

use self::client::Client;
pub use self::resource::Kind;
use self::resource::{Resource, Service};
use super::super::usage::Traffic;
use super::super::window::BATCH_BYTES;
use super::{BrokerControl, Fetched, Load};

const TICK: Duration = Duration::from_micros(200);
const POLL_TICKS: u32 = 2_500;
const CLIENT_APPEARS_AT: Duration = Duration::from_secs(5);
/// In a cluster that was idle, the nodes notice the client at this time. Until then, their requests have this size.
const CLIENT_NOTICED_AT: Duration = Duration::from_millis(6_500);
const UNLIMITED_BYTES: usize = 300_000;
/// The nodes have these times to adapt to the client.
const SETTLE_TIME: Duration = Duration::from_secs(10);
const QUOTA_SETTLE_TIME: Duration = Duration::from_secs(20);
const MEASURED_TIME: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug)]
pub struct SetUp {
    pub kind: Kind,
    pub bytes_per_second: f64,
    /// The part of the resource that the client needs.
    pub load: f64,
    /// True if the cluster had no other client before.
    pub was_idle: bool,
    pub nodes: usize,
    /// The number of fleets, which do not know of each other. Each has `nodes` nodes.
    pub fleets: usize,
    pub batch_bytes: usize,
    /// The time between the nodes and the broker, and the most that is added at random in each direction.
    pub round_trip: Duration,
    pub jitter: Duration,
    /// The most that the broker adds at random to a request with records, as for its replication.
    pub broker_jitter: Duration,
    /// If this is set, the nodes fetch backlogs that together grow at this rate. Otherwise they write.
    pub source_growth: Option<f64>,
}

pub const NEAR: SetUp = SetUp {
    kind: Kind::Line,
    bytes_per_second: 4e6,
    load: 0.0,
    was_idle: false,
    nodes: 1,
    fleets: 1,
    batch_bytes: 16_000,
    round_trip: Duration::from_micros(800),
    jitter: Duration::from_micros(300),
    broker_jitter: Duration::ZERO,
    source_growth: None,
};

#[derive(Debug)]
pub struct Outcome {
    /// The part of its rate that the client has kept.
    pub client_share: f64,
    /// The 99th percentile of the client's wait for the resource.
    pub client_wait: Duration,
    /// The part of the resource that each node has used.
    pub node_parts: Vec<f64>,
}

impl Outcome {
    pub fn mirror_part(&self) -> f64 {
        self.node_parts.iter().sum()
    }
}

struct Request {
    load: Load,
    sent_at: Duration,
    arrives_at: Duration,
    /// The times at which the first and the last byte of the response are back.
    response: Option<Service>,
}

#[derive(Default)]
struct Node {
    control: BrokerControl,
    in_flight: VecDeque<Request>,
    answered_at: Duration,
    muted_until: Duration,
    measured_bytes: usize,
}

struct World {
    set_up: SetUp,
    now: Duration,
    random: u64,
    resource: Resource,
    traffic: Traffic,
}

impl World {
    fn up_to(&mut self, time: Duration) -> Duration {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        time.mul_f64((self.random >> 40) as f64 / f64::from(1 << 24))
    }

    fn one_way(&mut self) -> Duration {
        self.set_up.round_trip / 2 + self.up_to(self.set_up.jitter)
    }

    fn is_limited(&self) -> bool {
        !self.set_up.was_idle || self.now >= CLIENT_NOTICED_AT
    }

    /// A link reads a distant source over several connections.
    fn fetches(&self) -> usize {
        (self.set_up.round_trip.as_millis() as usize / 5).clamp(1, 16)
    }

    fn serve(&mut self, node: &mut Node) {
        let next = node.in_flight.iter_mut().find(|request| request.response.is_none());
        let Some(request) = next.filter(|request| request.arrives_at <= self.now) else { return };
        let service = self.resource.serve(self.now, request.load.bytes, false);
        let way_back = self.one_way() + self.up_to(self.set_up.broker_jitter);
        request.response =
            Some(Service { start: service.start + way_back, end: service.end + way_back, ..service });
        self.traffic.mirror_bytes += request.load.bytes as f64;
    }

    fn receive(&mut self, node: &mut Node) {
        let now = self.now;
        let is_back = |next: &mut Request| next.response.as_ref().is_some_and(|response| response.end <= now);
        let Some(Request { load, sent_at, response: Some(response), .. }) =
            node.in_flight.pop_front_if(is_back)
        else {
            return;
        };
        let latency = now - sent_at;
        node.control.on_throttle(now, response.throttle);
        if !self.is_limited() {
            node.control.on_unlimited_response(now, load, latency);
        } else if let Some(growth) = self.set_up.source_growth {
            let fetched = Fetched {
                load,
                backlog_bytes: load.bytes,
                grown_bytes: growth / self.set_up.nodes as f64 * (now - node.answered_at).as_secs_f64(),
                first_byte: response.start - sent_at,
                latency,
                round_trip: self.set_up.round_trip,
                was_limited: true,
            };
            node.control.on_fetched(now, &fetched, self.fetches());
        } else {
            node.control.on_produce_response(now, load, latency);
        }
        node.answered_at = now;
        node.muted_until = now + response.throttle;
        node.measured_bytes += load.bytes;
    }

    fn send(&mut self, node: &mut Node) {
        let SetUp { batch_bytes, source_growth, .. } = self.set_up;
        let now = self.now;
        // A timer fires once a millisecond.
        let is_awake = node.answered_at == now || now.as_micros().is_multiple_of(1_000);
        if !is_awake || now < node.muted_until || !node.control.pause(now).is_zero() {
            return;
        }
        let requests = if source_growth.is_some() { self.fetches() } else { node.control.requests_max() };
        if node.in_flight.len() >= requests {
            return;
        }
        let bytes_max = match self.is_limited() {
            true => node.control.request_bytes_max(now, requests),
            false => node.control.unlimited_bytes_max().min(UNLIMITED_BYTES),
        };
        let bytes = (bytes_max / batch_bytes).max(1) * batch_bytes;
        let load = Load::new(bytes, 1, bytes_max);
        node.control.count(bytes);
        match source_growth {
            _ if !self.is_limited() => node.control.on_unlimited_bytes(now, bytes),
            Some(_) => node.control.on_fetch_sent(now),
            None => node.control.on_produce_sent(now, load),
        }
        let arrives_at = now + self.one_way();
        node.in_flight.push_back(Request { load, sent_at: now, arrives_at, response: None });
    }

    fn poll(&mut self, nodes: &mut [Node]) {
        let client_rate = self.traffic.client_bytes / (TICK * POLL_TICKS).as_secs_f64();
        let traffic = std::mem::take(&mut self.traffic);
        let observed = self.set_up.source_growth.is_none().then_some(traffic);
        let share = 1.0 / self.set_up.nodes as f64;
        for node in nodes {
            let queue = match self.set_up.kind {
                Kind::Line | Kind::ShapedLine => self.resource.serve(self.now, 0, false).end - self.now,
                Kind::ThrottledDisk | Kind::Quota { .. } => Duration::ZERO,
            };
            if self.is_limited() {
                node.control.record_probe(self.now, self.one_way() + queue + self.one_way());
            }
            node.control.record_client_rate(Some(client_rate));
            node.control.record_poll(self.now, TICK * POLL_TICKS, observed, share);
            if self.set_up.was_idle && self.now == CLIENT_NOTICED_AT {
                node.control.restart();
            }
        }
    }
}

pub fn run(set_up: SetUp) -> Outcome {
    let SetUp { kind, bytes_per_second, .. } = set_up;
    let resource = Resource::new(kind, bytes_per_second);
    let mut world = World { set_up, now: Duration::ZERO, random: 1, resource, traffic: Traffic::default() };
    let mut nodes: Vec<Node> = (0..set_up.nodes * set_up.fleets).map(|_| Node::default()).collect();
    let quota = matches!(kind, Kind::Quota { is_readable: true, .. }).then_some(bytes_per_second);
    for node in &mut nodes {
        node.control = BrokerControl::new(1.0 / set_up.nodes as f64, quota);
        node.control.set_round_trip(set_up.round_trip);
    }
    let client_rate = set_up.load * bytes_per_second;
    let mut client = Client::new(kind, client_rate, CLIENT_APPEARS_AT);
    let settle_time = if matches!(kind, Kind::Quota { .. }) { QUOTA_SETTLE_TIME } else { SETTLE_TIME };
    let measured_from = CLIENT_APPEARS_AT + settle_time;
    for tick in 1..(measured_from + MEASURED_TIME).div_duration_f64(TICK) as u32 {
        world.now = TICK * tick;
        if world.now == measured_from {
            client.waits.clear();
            nodes.iter_mut().for_each(|node| node.measured_bytes = 0);
        }
        world.traffic.client_bytes += client.send(world.now, &mut world.resource) as f64;
        for node in &mut nodes {
            world.serve(node);
            world.receive(node);
            world.send(node);
        }
        if tick % POLL_TICKS == 0 {
            world.poll(&mut nodes);
        }
    }
    let seconds = MEASURED_TIME.as_secs_f64();
    let mut waits = client.waits;
    waits.sort();
    Outcome {
        client_share: (waits.len() * BATCH_BYTES) as f64 / seconds / client_rate.max(1.0),
        client_wait: waits.get(waits.len() * 99 / 100).copied().unwrap_or_default(),
        node_parts: nodes
            .iter()
            .map(|node| node.measured_bytes as f64 / seconds / bytes_per_second)
            .collect(),
    }
}
