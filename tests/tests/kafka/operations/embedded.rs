//! Two embedded clusters and a link between them.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use broker::{Settings, TcpCluster, TopicConfigs, system_clock};
use tests::kafka::client::write_keyed;
use tests::lockstep::link_fixture::{LINK, WEST};
use tests::lockstep::node::Node;
use tests::wait_until;
use tokio::runtime::Runtime;

/// The longest wait takes about 70 s on an idle machine.
pub const LIMIT: Duration = Duration::from_secs(300);
pub const BROKERS: [i32; 3] = [1, 2, 3];

pub struct Clusters {
    pub east: TcpCluster,
    pub west: TcpCluster,
    _runtime: Runtime,
}

impl Clusters {
    /// Starts the clusters `east` and `west`.
    pub fn start() -> Result<Clusters> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let start = |name: &str, seed| -> Result<TcpCluster> {
            let settings = |brokers| Settings::new(name, brokers, seed);
            let ports = BROKERS.map(|_| 0);
            let listen = TcpCluster::listen(Ipv4Addr::LOCALHOST.into(), &ports, settings, system_clock());
            Ok(runtime.block_on(listen)?)
        };
        Ok(Clusters { east: start("east", 1)?, west: start(WEST, 2)?, _runtime: runtime })
    }

    /// Starts the clusters, and links them through `node`.
    pub fn link(node: &Node) -> Result<Clusters> {
        let clusters = Self::start()?;
        for (name, cluster) in [("east", &clusters.east), (WEST, &clusters.west)] {
            node.cli(&["cluster", "create", name, "--bootstrap-server", &cluster.bootstrap])?;
        }
        let replicas = "--config=mirror.replication.factor=source";
        node.cli(&["link", "create", LINK, "--source", "east", "--destination", WEST, replicas])?;
        Ok(clusters)
    }

    /// Creates a source topic with ten records in each partition.
    pub fn create_topic(&self, topic: &str, partitions: i32, configs: &[(&str, &str)]) -> Result<()> {
        let mut topic_configs = TopicConfigs::default();
        for (name, value) in configs {
            topic_configs.set(name, value).map_err(|error| anyhow!(error))?;
        }
        self.east.cluster.with(|state| state.create_topic(topic, partitions, 3, topic_configs));
        (0..partitions).try_for_each(|partition| write_keyed(&self.east.bootstrap, topic, partition, 10))
    }
}

/// Mirrors `topic`, and waits until it has no lag.
pub fn mirror(node: &Node, topic: &str, flags: &[&str]) -> Result<()> {
    node.cli(&[&["mirror", "create", topic, "--link", LINK], flags].concat())?;
    wait_until(&format!("'{topic}' has caught up"), LIMIT, || {
        let row = node.mirror_json(WEST, LINK, topic)?;
        let caught_up =
            row["mirror_lags"].as_array().is_some_and(|rows| rows.iter().all(|row| row["lag"] == 0));
        ensure!(caught_up && row["mirror_status"] == "ACTIVE", "{row:#}");
        Ok(())
    })
}
