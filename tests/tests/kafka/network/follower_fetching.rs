//! With `client.rack`, records come from the follower in that rack, but only while it follows its leader.

use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, ensure};
use tests::kafka::client::{create_topic_on, write_values};
use tests::kafka::cluster::{JVM_LOW_OVERHEAD, KafkaCluster, KafkaConfig};
use tests::load::now_ms;
use tests::lockstep::fleet::proxy::CuttableProxy;
use tests::lockstep::link_fixture::{LINK, sides};
use tests::lockstep::mirror::wait_caught_up;
use tests::lockstep::node::Node;
use tests::support::ports::PortLease;
use tests::support::scenario::Scenario;
use tests::support::shaped_proxy::ShapedProxy;
use tests::verify::compare;

const TOPIC: &str = "orders";
const LIMIT: Duration = Duration::from_secs(60);

#[test]
fn a_follower_in_the_rack_serves_the_records_until_it_falls_behind() {
    Scenario::share("follower-fetching", |scenario| {
        let ports = PortLease::take_consecutive::<4>()?;
        let [leader, controller, follower, _] = ports.each_ref().map(PortLease::address);
        let config = KafkaConfig::single("east", scenario.directory())
            .property("controller.quorum.voters", &format!("1@{controller}"))
            .property("replica.selector.class", "org.apache.kafka.common.replica.RackAwareReplicaSelector")
            .property("replica.lag.time.max.ms", "8000");
        // The proxy recognises a process only by its IPv4 sockets.
        let jvm = ["-Xmx384m", "-Djava.net.preferIPv4Stack=true"].into_iter().chain(JVM_LOW_OVERHEAD);
        let config = KafkaConfig { brokers: 2, first_port: Some(leader.port()), ..config };
        let mut east = KafkaCluster::start_tuned(config, &[], jvm.map(String::from).collect())?;
        let (to_leader, to_follower) = (CuttableProxy::open()?, ShapedProxy::start(follower)?);
        to_leader.set_target(leader);
        move_broker(&mut east, 1, "far", to_leader.address())?;
        move_broker(&mut east, 2, "near", to_follower.address())?;
        let west = KafkaCluster::start(KafkaConfig::single("west", scenario.directory()))?;
        create_topic_on(&east.bootstrap(), TOPIC, &[1, 2])?;
        let write = || write_values(&east.bootstrap(), TOPIC, 0, &[&[7; 10_000][..]; 200], now_ms());
        write()?;

        let mut node = Node::bootstrap("node-1", scenario.directory())?;
        node.cli(&[
            "cluster",
            "create",
            "east",
            "--bootstrap-server",
            &east.bootstrap(),
            "--config",
            "client.rack=near",
        ])?;
        node.cli(&["cluster", "create", "west", "--bootstrap-server", &west.bootstrap()])?;
        node.cli(&["link", "create", LINK, "--source", "east", "--destination", "west"])?;
        node.cli(&["mirror", "create", TOPIC, "--link", LINK])?;
        wait_caught_up(&mut node, &east, &west, (LINK, TOPIC), LIMIT)?;
        // The follower must also pass two checks against its leader.
        std::thread::sleep(Duration::from_secs(12));
        write()?;
        wait_caught_up(&mut node, &east, &west, (LINK, TOPIC), LIMIT)?;
        let served = to_follower.traffic().carried_bytes;
        ensure!(served >= 4_000_000, "the follower served only {served} bytes");

        // The follower keeps responding to fetches, but no longer gets new records.
        to_leader.cut(east.running_brokers()[1].pid);
        write()?;
        wait_caught_up(&mut node, &east, &west, (LINK, TOPIC), LIMIT)?;
        let log = node.log_text()?;
        ensure!(log.contains("no longer follows"), "the stale follower was not named:\n{log}");
        let (source, mirror) = sides(&east, &west, TOPIC);
        ensure!(compare::records(&source, &mirror)?.records == 600);
        node.sigterm()
    });
}

/// Restarts a broker in a rack and behind a proxy.
fn move_broker(cluster: &mut KafkaCluster, broker: u16, rack: &str, proxy: SocketAddr) -> Result<()> {
    let path = cluster.running_brokers().remove(usize::from(broker) - 1).properties;
    cluster.stop_broker(broker)?;
    let before = fs::read_to_string(&path)?;
    fs::write(&path, format!("{before}\nbroker.rack={rack}\nadvertised.listeners=PLAINTEXT://{proxy}\n"))?;
    cluster.restart(broker)
}
