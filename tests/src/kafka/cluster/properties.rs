//! The default `server.properties` of test brokers. A test can override each property.

use std::collections::BTreeMap;

use super::{Broker, KafkaCluster};

/// Kafka's default of 128 MiB is allocated at start, a quarter of a test broker's heap.
const CLEANER_BUFFER_BYTES: &str = "16777216";
/// After SIGKILL a broker's id is taken until its session ends (Kafka's default is 9 s).
const SESSION_TIMEOUT_MS: &str = "6000";

impl KafkaCluster {
    pub(super) fn default_properties(&self, broker: &Broker) -> BTreeMap<String, String> {
        let count = self.brokers.len();
        let data = broker.directory.join("data").display().to_string();
        // With three brokers, these are the usual production values: three replicas, at least two of them in sync.
        let (copies, in_sync) = (count.min(3).to_string(), count.min(2).to_string());
        let common = [
            ("log.dirs", &*data),
            // A client that asks for a topic too early must see an error, not make the topic.
            ("auto.create.topics.enable", "false"),
            ("default.replication.factor", &copies),
            ("group.initial.rebalance.delay.ms", "0"),
            ("log.cleaner.dedupe.buffer.size", CLEANER_BUFFER_BYTES),
            ("offsets.topic.num.partitions", "4"),
            ("offsets.topic.replication.factor", &copies),
            ("transaction.state.log.min.isr", &in_sync),
            ("transaction.state.log.num.partitions", "4"),
            ("transaction.state.log.replication.factor", &copies),
        ];
        let listener = format!("PLAINTEXT://{}", broker.port.address());
        let of_cluster = match &self.zookeeper {
            Some(keeper) => vec![
                ("broker.id", broker.id.to_string()),
                ("listeners", listener.clone()),
                ("zookeeper.connect", keeper.address()),
                ("zookeeper.session.timeout.ms", SESSION_TIMEOUT_MS.to_owned()),
            ],
            None => self.controller_properties(broker, &listener),
        };
        let common = common.into_iter().map(|(key, value)| (key, value.to_owned()));
        common
            .chain(of_cluster)
            .chain([("advertised.listeners", listener.clone())])
            .chain(self.role_properties(broker, &listener))
            .map(|(key, value)| (key.to_owned(), value))
            .collect()
    }

    /// Returns what changes if a test sets `controller.quorum.voters`. Only those brokers are controllers then, and
    /// they advertise the addresses given there, which may be proxies.
    fn role_properties(&self, broker: &Broker, listener: &str) -> Vec<(&'static str, String)> {
        let Some(voters) = self.config.properties.get("controller.quorum.voters") else { return Vec::new() };
        match voters.split(',').find_map(|voter| voter.strip_prefix(&format!("{}@", broker.id))) {
            Some(address) => vec![("advertised.listeners", format!("{listener},CONTROLLER://{address}"))],
            None => vec![("process.roles", "broker".to_owned()), ("listeners", listener.to_owned())],
        }
    }

    /// Returns the properties of a broker that is also a controller.
    fn controller_properties(&self, broker: &Broker, listener: &str) -> Vec<(&'static str, String)> {
        let voter = |broker: &Broker| format!("{}@{}", broker.id, broker.controller_port.address());
        let voters: Vec<String> = self.brokers.values().map(voter).collect();
        vec![
            ("process.roles", "broker,controller".to_owned()),
            ("node.id", broker.id.to_string()),
            ("controller.quorum.voters", voters.join(",")),
            ("controller.listener.names", "CONTROLLER".to_owned()),
            ("listeners", format!("{listener},CONTROLLER://{}", broker.controller_port.address())),
            ("listener.security.protocol.map", "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT".to_owned()),
            ("broker.session.timeout.ms", SESSION_TIMEOUT_MS.to_owned()),
        ]
    }
}
