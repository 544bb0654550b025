//! Two single-broker clusters that Lockstep reaches through shaped proxies. Other clients connect directly.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rdkafka::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};

use crate::kafka::cluster::{KafkaCluster, KafkaConfig};
use crate::load::create_topic;
use crate::lockstep::link_fixture::{LINK, sides};
use crate::lockstep::mirror::wait_caught_up;
use crate::lockstep::node::Node;
use crate::support::ports::PortLease;
use crate::support::shaped_proxy::{Shape, ShapedProxy};
use crate::verify::compare;

const LIMIT: Duration = Duration::from_secs(150);
const RECORD_BYTES: usize = 4_000;

pub struct ProxiedCluster {
    pub cluster: KafkaCluster,
    pub proxy: ShapedProxy,
    _ports: [PortLease; 3],
}

impl ProxiedCluster {
    fn start(name: &str, parent: &Path) -> Result<ProxiedCluster> {
        let ports = PortLease::take_consecutive::<3>()?;
        let [plain, controller, behind] = ports.each_ref().map(PortLease::address);
        let proxy = ShapedProxy::start(behind)?;
        let config = KafkaConfig { first_port: Some(plain.port()), ..KafkaConfig::single(name, parent) }
            .property(
                "listeners",
                &format!("PLAINTEXT://{plain},PROXIED://{behind},CONTROLLER://{controller}"),
            )
            .property("advertised.listeners", &format!("PLAINTEXT://{plain},PROXIED://{}", proxy.address()))
            .property(
                "listener.security.protocol.map",
                "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PROXIED:PLAINTEXT",
            );
        Ok(ProxiedCluster { cluster: KafkaCluster::start(config)?, proxy, _ports: ports })
    }
}

/// The size and the layout of a topic's records.
#[derive(Clone, Copy, Debug)]
pub struct Backlog {
    pub bytes: u64,
    pub partitions: i32,
    pub batch_bytes: usize,
}

impl Backlog {
    /// Creates the topic and writes the records.
    pub fn write(self, bootstrap: &str, topic: &str) -> Result<()> {
        create_topic(bootstrap, topic, self.partitions, &[])?;
        let producer: BaseProducer = ClientConfig::new()
            .set("bootstrap.servers", bootstrap)
            .set("linger.ms", "500")
            .set("batch.size", self.batch_bytes.to_string())
            .create()?;
        let value = [7; RECORD_BYTES];
        for partition in (0..self.partitions).cycle().take(self.bytes as usize / RECORD_BYTES) {
            let record = BaseRecord::<(), [u8]>::to(topic).partition(partition).payload(&value[..]);
            producer.send(record).map_err(|(error, _)| error)?;
        }
        producer.flush(LIMIT).context("wait for the acknowledgements")
    }
}

/// The cost of mirroring a backlog, from `mirror create` until the mirror has caught up.
pub struct SlowCopy {
    pub took: Duration,
    pub carried_bytes: u64,
    pub log: String,
}

pub struct NetworkFixture {
    pub east: ProxiedCluster,
    pub west: ProxiedCluster,
    directory: PathBuf,
}

impl NetworkFixture {
    pub fn start(parent: &Path) -> Result<NetworkFixture> {
        let (east, west) = (ProxiedCluster::start("east", parent)?, ProxiedCluster::start("west", parent)?);
        Ok(NetworkFixture { east, west, directory: parent.to_owned() })
    }

    /// Starts a node with a link from east to west. Both clusters are registered with `arguments`.
    pub fn start_node(&self, name: &str, arguments: &[&str]) -> Result<Node> {
        let node = Node::bootstrap(name, &self.directory)?;
        for side in [&self.east, &self.west] {
            let address = side.proxy.address().to_string();
            let create = ["cluster", "create", side.cluster.name(), "--bootstrap-server", &address];
            node.cli(&[&create, arguments].concat())?;
        }
        node.cli(&["link", "create", LINK, "--source", "east", "--destination", "west"])?;
        Ok(node)
    }

    pub fn wait_caught_up(&self, node: &mut Node, topic: &str) -> Result<()> {
        wait_caught_up(node, &self.east.cluster, &self.west.cluster, (LINK, topic), LIMIT)
    }

    pub fn compare(&self, topic: &str) -> Result<()> {
        let (source, mirror) = sides(&self.east.cluster, &self.west.cluster, topic);
        compare::records(&source, &mirror).map(drop)
    }

    /// Mirrors a new topic with a new node while the network to `slow` has this shape, and compares the copy.
    pub fn copy(
        &self,
        topic: &str,
        backlog: Backlog,
        slow: &ProxiedCluster,
        shape: Shape,
    ) -> Result<SlowCopy> {
        backlog.write(&self.east.cluster.bootstrap(), topic)?;
        for side in [&self.east, &self.west] {
            side.proxy.set_shape(Shape::default());
        }
        slow.proxy.set_shape(shape);
        let mut node = self.start_node(topic, &[])?;
        let started = Instant::now();
        node.cli(&["mirror", "create", topic, "--link", LINK])?;
        self.wait_caught_up(&mut node, topic)?;
        let (took, carried_bytes) = (started.elapsed(), slow.proxy.traffic().carried_bytes);
        self.compare(topic)?;
        Ok(SlowCopy { took, carried_bytes, log: node.log_text()? })
    }
}
