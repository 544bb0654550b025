//! A private network. A bridge in the *hub* connects one namespace for each node. Further namespaces reach the hub
//! over a routed [`Line`].

use std::fs;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use harness::support::namespace::Namespace;

/// The range 198.18.0.0/15 is reserved for benchmarks (RFC 2544).
pub const HUB_HOST: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 1);
const NODES_SUBNET: &str = "198.18.0.0/24";
/// A token bucket holds a hundredth of a second, but at least some packets.
const BURST_DIVISOR: u64 = 100;
const BURST_BYTES_MIN: u64 = 16 * 1024;
/// A queue of this length drops nothing at the rates of the benchmarks.
const AMPLE_PACKETS: u32 = 100_000;
/// Routes name Linux's default congestion control, so that the machine's own choice does not change the results.
const CUBIC: &str = "congctl cubic";

pub struct Network {
    pub hub: Namespace,
    pub nodes: Vec<Namespace>,
    line_count: AtomicU8,
}

/// The path between a namespace and the hub. Its queues are in a router of its own, because TCP keeps a queue in the
/// sender's own namespace short.
pub struct Line {
    /// The address of the attached namespace.
    pub host: Ipv4Addr,
    gateway: Ipv4Addr,
    router: Namespace,
}

pub fn node_host(index: usize) -> Ipv4Addr {
    Ipv4Addr::from_bits(HUB_HOST.to_bits() + 1 + index as u32)
}

/// Creates a namespace that forwards packets, and accepts them on another line than that of its responses.
pub fn routing_namespace() -> Result<Namespace> {
    let namespace = Namespace::create()?;
    namespace.run(|| {
        [("ip_forward", "1"), ("conf/all/rp_filter", "0"), ("conf/default/rp_filter", "0")]
            .iter()
            .try_for_each(|(key, value)| {
                fs::write(format!("/proc/sys/net/ipv4/{key}"), value).with_context(|| format!("set {key}"))
            })
    })?;
    Ok(namespace)
}

impl Network {
    pub fn create(node_count: usize) -> Result<Self> {
        let hub = routing_namespace()?;
        run(&hub, "ip", "link add name hub up type bridge")?;
        run(&hub, "ip", &format!("address add {HUB_HOST}/24 dev hub"))?;
        let mut nodes = Vec::new();
        for index in 0..node_count {
            let node = Namespace::create()?;
            run(
                &hub,
                "ip",
                &format!("link add name node{index} type veth peer name wan netns {}", node.path()),
            )?;
            run(&hub, "ip", &format!("link set node{index} master hub up"))?;
            run(&node, "ip", &format!("address add {}/24 dev wan", node_host(index)))?;
            run(&node, "ip", "link set wan up")?;
            run(&node, "ip", &format!("route add default via {HUB_HOST} {CUBIC}"))?;
            nodes.push(node);
        }
        Ok(Self { hub, nodes, line_count: AtomicU8::new(0) })
    }

    /// Caps each direction of a node, for the traffic of Kafka and of Raft together.
    pub fn cap(&self, index: usize, bytes_per_second: u64) -> Result<()> {
        cap(&self.hub, &format!("node{index}"), bytes_per_second)?;
        cap(&self.nodes[index], "wan", bytes_per_second)
    }

    /// Connects a namespace to the hub. The namespace sends over its latest line.
    pub fn attach(&self, namespace: &Namespace) -> Result<Line> {
        let number = self.line_count.fetch_add(1, Ordering::Relaxed) + 1;
        let [hub, outer] = [1, 2].map(|end| Ipv4Addr::new(198, 18, number, end));
        let [gateway, host] = [1, 2].map(|end| Ipv4Addr::new(198, 19, number, end));
        let (router, device) = (routing_namespace()?, format!("line{number}"));
        connect([(&self.hub, device.as_str(), hub), (&router, "outer", outer)])?;
        connect([(&router, "inner", gateway), (namespace, device.as_str(), host)])?;
        run(&self.hub, "ip", &format!("route add {host} via {outer}"))?;
        run(&router, "ip", &format!("route add default via {hub}"))?;
        run(namespace, "ip", &format!("route replace default via {gateway} {CUBIC}"))?;
        Ok(Line { host, gateway, router })
    }
}

impl Line {
    pub fn cap_inbound(&self, bytes_per_second: u64) -> Result<()> {
        cap(&self.router, "inner", bytes_per_second)
    }

    pub fn cap_outbound(&self, bytes_per_second: u64) -> Result<()> {
        cap(&self.router, "outer", bytes_per_second)
    }

    pub fn uncap_outbound(&self) -> Result<()> {
        run(&self.router, "tc", &format!("qdisc replace dev outer root pfifo limit {AMPLE_PACKETS}"))
    }

    /// Delays the packets from `namespace` to the nodes, for which it uses this line. Fails if the kernel lacks netem.
    pub fn delay_to_nodes(&self, namespace: &Namespace, delay: Duration) -> Result<()> {
        let netem = format!("netem delay {}ms limit {AMPLE_PACKETS}", delay.as_millis());
        run(&self.router, "tc", &format!("qdisc replace dev outer root {netem}"))?;
        run(namespace, "ip", &format!("route add {NODES_SUBNET} via {} {CUBIC}", self.gateway))
    }
}

/// Creates a veth pair. Each end has a namespace, a device name and an address.
fn connect(ends: [(&Namespace, &str, Ipv4Addr); 2]) -> Result<()> {
    let [(near, near_device, _), (far, far_device, _)] = ends;
    run(
        near,
        "ip",
        &format!("link add name {near_device} type veth peer name {far_device} netns {}", far.path()),
    )?;
    ends.into_iter().try_for_each(|(namespace, device, address)| {
        run(namespace, "ip", &format!("address add {address}/24 dev {device}"))?;
        run(namespace, "ip", &format!("link set {device} up"))
    })
}

fn cap(namespace: &Namespace, device: &str, bytes_per_second: u64) -> Result<()> {
    let burst = BURST_BYTES_MIN.max(bytes_per_second / BURST_DIVISOR);
    let bucket = format!("tbf rate {}bit burst {burst} latency 50ms", bytes_per_second * 8);
    run(namespace, "tc", &format!("qdisc replace dev {device} root {bucket}"))
}

fn run(namespace: &Namespace, program: &str, arguments: &str) -> Result<()> {
    namespace.command(program, &arguments.split(' ').collect::<Vec<_>>()).map(drop)
}
