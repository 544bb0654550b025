//! A private network, in which a bridge connects the brokers' namespace with one namespace for each node.

use std::net::Ipv4Addr;

use anyhow::Result;
use harness::support::namespace::Namespace;

/// This range is reserved for benchmarks (RFC 2544).
pub const BROKER_HOST: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 1);
/// A token bucket holds a hundredth of a second, but at least some packets.
const BURST_DIVISOR: u64 = 100;
const BURST_BYTES_MIN: u64 = 16 * 1024;

pub struct Network {
    pub brokers: Namespace,
    pub nodes: Vec<Namespace>,
}

pub fn node_host(index: usize) -> Ipv4Addr {
    Ipv4Addr::from_bits(BROKER_HOST.to_bits() + 1 + index as u32)
}

impl Network {
    pub fn create(node_count: usize) -> Result<Self> {
        let brokers = Namespace::create()?;
        run(&brokers, "ip", "link add name hub up type bridge")?;
        run(&brokers, "ip", &format!("address add {BROKER_HOST}/24 dev hub"))?;
        let mut nodes = Vec::new();
        for index in 0..node_count {
            let node = Namespace::create()?;
            run(
                &brokers,
                "ip",
                &format!("link add name node{index} type veth peer name wan netns {}", node.path()),
            )?;
            run(&brokers, "ip", &format!("link set node{index} master hub up"))?;
            run(&node, "ip", &format!("address add {}/24 dev wan", node_host(index)))?;
            run(&node, "ip", "link set wan up")?;
            nodes.push(node);
        }
        Ok(Self { brokers, nodes })
    }

    /// Caps each direction of a node, for the traffic of Kafka and of Raft together.
    pub fn cap(&self, index: usize, bytes_per_second: u64) -> Result<()> {
        let burst = BURST_BYTES_MIN.max(bytes_per_second / BURST_DIVISOR);
        let bucket = format!("root tbf rate {}bit burst {burst} latency 50ms", bytes_per_second * 8);
        run(&self.brokers, "tc", &format!("qdisc replace dev node{index} {bucket}"))?;
        run(&self.nodes[index], "tc", &format!("qdisc replace dev wan {bucket}"))
    }
}

fn run(namespace: &Namespace, program: &str, arguments: &str) -> Result<()> {
    namespace.command(program, &arguments.split(' ').collect::<Vec<_>>()).map(drop)
}
