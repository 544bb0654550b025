//! A Kafka cluster in a network namespace, which clients reach from other namespaces.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Context, Result};
use harness::kafka::cluster::{KafkaCluster, KafkaConfig};

/// The namespace is private, so fixed ports are free. The harness gives each broker two ports on loopback.
pub const FIRST_PORT: u16 = 9_000;
/// The outer listener's port is this far above the broker's port on loopback.
const OUTER_PORT_DISTANCE: u16 = 100;
/// The port on which a broker listens for its proxy.
pub const PROXIED_PORT: u16 = 9_900;

pub struct Brokers {
    /// The HOST:PORT of each broker's outer listener, in the order of their ids.
    pub addresses: Vec<String>,
    cluster: KafkaCluster,
}

impl Brokers {
    /// Starts one broker for each host, in the caller's namespace. With a `proxy`, the first broker also has a
    /// listener that advertises it.
    pub fn start(mut config: KafkaConfig, hosts: &[Ipv4Addr], proxy: Option<SocketAddr>) -> Result<Self> {
        config.brokers = hosts.len() as u16;
        let first_port = *config.first_port.get_or_insert(FIRST_PORT);
        let mut addresses = Vec::new();
        for (id, host) in (1..).zip(hosts) {
            let port = first_port + 2 * (id - 1);
            let address = format!("{host}:{}", port + OUTER_PORT_DISTANCE);
            let mut advertised = format!("PLAINTEXT://127.0.0.1:{port},OUTER://{address}");
            let mut listeners = format!("{advertised},CONTROLLER://127.0.0.1:{}", port + 1);
            if let Some(proxy) = proxy.filter(|_| id == 1) {
                advertised += &format!(",PROXIED://{proxy}");
                listeners += &format!(",PROXIED://{host}:{PROXIED_PORT}");
            }
            let own = [("listeners".to_owned(), listeners), ("advertised.listeners".to_owned(), advertised)];
            config.broker_properties.insert(id, own.into());
            addresses.push(address);
        }
        let protocols = "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,OUTER:PLAINTEXT,PROXIED:PLAINTEXT";
        let cluster = KafkaCluster::start(config.property("listener.security.protocol.map", protocols))?;
        Ok(Self { addresses, cluster })
    }

    /// Returns the address of the first broker.
    pub fn address(&self) -> &str {
        &self.addresses[0]
    }

    /// Returns the process id of the first broker.
    pub fn pid(&self) -> Result<u32> {
        Ok(self.cluster.running_brokers().first().context("the cluster has no broker")?.pid)
    }
}
