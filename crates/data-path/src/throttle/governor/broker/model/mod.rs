//! A resource that serves the requests of a paced client and of some nodes in the order of their arrival.

use std::collections::VecDeque;
use std::time::Duration;

use super::super::usage::Traffic;
use super::super::window::BATCH_BYTES;
use super::{BrokerControl, Fetched, Load};

const TICK: Duration = Duration::from_micros(200);
const POLL_TICKS: u32 = 2_500;
/// The socket buffers keep the rest of a starved client's backlog out of the queue.
const CLIENT_BATCHES_QUEUED_MAX: usize = 12;
const CLIENT_APPEARS_AT: Duration = Duration::from_secs(5);
const MEASURED_FROM: Duration = Duration::from_secs(15);
const ENDS_AT: Duration = Duration::from_secs(45);

#[derive(Clone, Copy, Debug)]
pub struct SetUp {
    pub bytes_per_second: f64,
    /// The part of the resource that the client needs.
    pub load: f64,
    pub nodes: usize,
    /// The number of fleets, which do not know of each other. Each has `nodes` nodes.
    pub fleets: usize,
    pub batch_bytes: usize,
    /// The time between the nodes and the broker, and the most that is added at random in each direction.
    pub round_trip: Duration,
    pub jitter: Duration,
    /// If this is set, the nodes fetch backlogs that together grow at this rate. Otherwise they write.
    pub source_growth: Option<f64>,
}

pub const NEAR: SetUp = SetUp {
    bytes_per_second: 4e6,
    load: 0.0,
    nodes: 1,
    fleets: 1,
    batch_bytes: 16_000,
    round_trip: Duration::from_micros(800),
    jitter: Duration::from_micros(300),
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
    bytes: usize,
    sent_at: Duration,
    arrives_at: Duration,
    /// The times at which the first and the last byte of the response are back.
    answered_at: Option<(Duration, Duration)>,
}

#[derive(Default)]
struct Node {
    control: BrokerControl,
    in_flight: VecDeque<Request>,
    answered_at: Duration,
    measured_bytes: usize,
}

struct World {
    set_up: SetUp,
    now: Duration,
    random: u64,
    free_at: Duration,
    traffic: Traffic,
}

impl World {
    fn one_way(&mut self) -> Duration {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        self.set_up.round_trip / 2
            + self.set_up.jitter.mul_f64((self.random >> 40) as f64 / f64::from(1 << 24))
    }

    /// Returns the start and the end of the service.
    fn serve(&mut self, bytes: usize) -> (Duration, Duration) {
        let start = self.free_at.max(self.now);
        self.free_at = start + Duration::from_secs_f64(bytes as f64 / self.set_up.bytes_per_second);
        (start, self.free_at)
    }

    fn run_node(&mut self, node: &mut Node) {
        let SetUp { batch_bytes, source_growth, nodes, .. } = self.set_up;
        let now = self.now;
        // A link reads a distant source over several connections.
        let fetches = (self.set_up.round_trip.as_millis() as usize / 5).clamp(1, 16);
        if let Some(request) = node.in_flight.iter_mut().find(|request| request.answered_at.is_none())
            && request.arrives_at <= now
        {
            let (start, end) = self.serve(request.bytes);
            let way_back = self.one_way();
            request.answered_at = Some((start + way_back, end + way_back));
            self.traffic.mirror_bytes += request.bytes as f64;
        }
        if let Some(request) =
            node.in_flight.pop_front_if(|next| next.answered_at.is_some_and(|at| at.1 <= now))
        {
            let latency = now - request.sent_at;
            if let (Some(growth), Some((first_byte_at, _))) = (source_growth, request.answered_at) {
                let grown_bytes = growth / nodes as f64 * (now - node.answered_at).as_secs_f64();
                let first_byte = first_byte_at - request.sent_at;
                let fetched = Fetched {
                    load: request.load,
                    backlog_bytes: request.bytes,
                    grown_bytes,
                    first_byte,
                    latency,
                    round_trip: self.set_up.round_trip,
                    was_limited: true,
                };
                node.control.on_fetched(now, &fetched, fetches);
            } else {
                node.control.on_produce_response(now, request.load, latency);
            }
            node.answered_at = now;
            node.measured_bytes += if now >= MEASURED_FROM { request.bytes } else { 0 };
        }
        let requests = if source_growth.is_some() { fetches } else { node.control.requests_max() };
        // A timer fires once a millisecond.
        let is_awake = node.answered_at == now || now.as_micros().is_multiple_of(1_000);
        if is_awake && node.in_flight.len() < requests && node.control.pause(now).is_zero() {
            let bytes_max = node.control.request_bytes_max(now, requests);
            let bytes = (bytes_max / batch_bytes).max(1) * batch_bytes;
            let load = Load::new(bytes, 1, bytes_max);
            node.control.count(bytes);
            match source_growth {
                Some(_) => node.control.on_fetch_sent(now),
                None => node.control.on_produce_sent(now, load),
            }
            let arrives_at = now + self.one_way();
            node.in_flight.push_back(Request { load, bytes, sent_at: now, arrives_at, answered_at: None });
        }
    }
}

pub fn run(set_up: SetUp) -> Outcome {
    let mut world = World {
        set_up,
        now: Duration::ZERO,
        random: 1,
        free_at: Duration::ZERO,
        traffic: Traffic::default(),
    };
    let mut nodes: Vec<Node> = (0..set_up.nodes * set_up.fleets).map(|_| Node::default()).collect();
    nodes.iter_mut().for_each(|node| node.control.set_round_trip(set_up.round_trip));
    let client_rate = set_up.load * set_up.bytes_per_second;
    let client_interval = Duration::from_secs_f64(BATCH_BYTES as f64 / client_rate.max(1.0));
    let mut client_due_at = CLIENT_APPEARS_AT;
    let mut client_queue: VecDeque<Duration> = VecDeque::new();
    let mut client_waits = Vec::new();
    for tick in 1..(ENDS_AT.as_micros() / TICK.as_micros()) as u32 {
        let now = TICK * tick;
        world.now = now;
        client_queue.pop_front_if(|ends_at| *ends_at <= now);
        if client_rate > 0.0 && client_due_at <= now && client_queue.len() < CLIENT_BATCHES_QUEUED_MAX {
            let (start, end) = world.serve(BATCH_BYTES);
            client_queue.push_back(end);
            client_waits.extend((now >= MEASURED_FROM).then(|| start - client_due_at));
            client_due_at += client_interval;
            world.traffic.client_bytes += BATCH_BYTES as f64;
        }
        nodes.iter_mut().for_each(|node| world.run_node(node));
        if tick % POLL_TICKS == 0 {
            let observed =
                Some(std::mem::take(&mut world.traffic)).filter(|_| set_up.source_growth.is_none());
            let share = 1.0 / set_up.nodes as f64;
            nodes
                .iter_mut()
                .for_each(|node| node.control.record_poll(now, TICK * POLL_TICKS, observed, share));
        }
    }
    let seconds = (ENDS_AT - MEASURED_FROM).as_secs_f64();
    client_waits.sort();
    Outcome {
        client_share: (client_waits.len() * BATCH_BYTES) as f64 / seconds / client_rate.max(1.0),
        client_wait: client_waits.get(client_waits.len() * 99 / 100).copied().unwrap_or_default(),
        node_parts: nodes
            .iter()
            .map(|node| node.measured_bytes as f64 / seconds / set_up.bytes_per_second)
            .collect(),
    }
}
