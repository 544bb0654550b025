//! Mirrors a source whose firewall drops every inbound connection, while relay processes and nodes fail.
//!
//! The namespace `site` holds the source, the relay processes and the test's clients of the source. The namespace
//! `cloud` holds the nodes and the destination. The nodes log in to the source with SASL_SSL and verify its
//! certificate. The relay processes have neither the password nor a certificate.

use std::fs;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::kafka::secured::{SCRAM_USER, SecuredKafka};
use tests::load::{Load, LoadConfig, create_topic};
use tests::lockstep::fleet::Fleet;
use tests::lockstep::link_fixture::{LINK, WEST};
use tests::lockstep::mirror::{describe, ends_table};
use tests::lockstep::relay::Relay;
use tests::support::namespace::Namespace;
use tests::support::ports::PortLease;
use tests::support::process::{Process, Signal};
use tests::support::scenario::Scenario;
use tests::verify::compare::{self, Side};
use tests::verify::settled::{check_active, wait_no_lag};
use tests::verify::wire::{RawReader, TopicEnds};
use tests::wait_until;

/// RFC 2544 reserves these addresses for tests. They exist only in the two namespaces.
const SITE: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 1);
const CLOUD: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 2);

const RELAY: &str = "dc1";
const TOPIC: &str = "orders";
const PARTITIONS: i32 = 6;
const RECORDS_PER_SECOND: u32 = 600;
/// The only node whose address the relay processes get in `--connect`.
const FIRST_NODE: &str = "node-1";
/// The source's listener with SASL_SSL.
const LISTENER: &str = "BOTH";

/// The longest wait, for the partitions of a killed node, takes about 30 s on an idle machine.
const LIMIT: Duration = Duration::from_secs(150);
/// This allows for one retransmission of the SYN packet.
const DROPPED_AFTER: Duration = Duration::from_secs(2);

#[test]
fn a_mirror_of_a_firewalled_source_is_exact_after_relays_and_nodes_fail() {
    Scenario::share("firewalled-source", |scenario| {
        let [site, cloud] = Namespace::connected_pair([SITE, CLOUD])?;
        cloud.run(|| run(scenario, &site))
    });
}

fn run(scenario: &Scenario, site: &Namespace) -> Result<()> {
    let mut fixture = Fixture::start(scenario.directory(), site)?;
    fixture.close_firewall()?;
    scenario.note("the firewall drops inbound connections");

    let mut relays = [fixture.spawn_relay("relay-1")?, fixture.spawn_relay("relay-2")?];
    fixture.wait_relays(2)?;
    fixture.create_link()?;
    let source = fixture.east.cluster.bootstrap();
    let load = site.run(|| {
        create_topic(&source, TOPIC, PARTITIONS, &[])?;
        Load::start(&LoadConfig::fresh(&source, TOPIC, PARTITIONS, RECORDS_PER_SECOND, scenario.seed()))
    })?;
    fixture.fleet.any()?.cli(&["mirror", "create", TOPIC, "--link", LINK])?;
    let dropped = site.dropped_syn_packets()?;
    let check_mirroring = |fixture: &Fixture, when: &str| {
        fixture.wait_new_records_mirrored().with_context(|| format!("{when}: {}", fixture.describe()))?;
        scenario.note(&format!("mirrored {when}"));
        anyhow::Ok(())
    };
    check_mirroring(&fixture, "with two nodes")?;

    fixture.fleet.add("node-3")?;
    fixture.wait_relays(2)?;
    wait_until("all three nodes own partitions", LIMIT, || {
        let members = fixture.fleet.wait_settled(3)?;
        ensure!(members.iter().all(|member| member.owned > 0), "{members:?}");
        Ok(())
    })?;
    check_mirroring(&fixture, "after a third node joined")?;

    // The second kill leaves only a process that started after the first kill.
    for (process, name) in relays.iter_mut().zip(["relay-1", "relay-2"]) {
        process.check_running()?;
        process.kill()?;
        check_mirroring(&fixture, &format!("without {name}"))?;
        fixture.wait_relays(1)?;
        *process = fixture.spawn_relay(name)?;
        fixture.wait_relays(2)?;
    }

    fixture.fleet.kill(FIRST_NODE)?;
    check_mirroring(&fixture, "without the node that --connect names")?;
    fixture.fleet.restart(FIRST_NODE)?;
    fixture.wait_relays(2)?;

    relays.iter_mut().try_for_each(|process| process.signal(Signal::STOP))?;
    fixture.wait_source_unavailable()?;
    scenario.note("the frozen relay is reported");
    relays.iter_mut().try_for_each(|process| process.signal(Signal::CONT))?;
    check_mirroring(&fixture, "after the relay processes continued")?;
    fixture.wait_relays(2)?;

    let acknowledged = load.stop()?.total();
    fixture.check_exact(acknowledged)?;
    ensure!(site.dropped_syn_packets()? == dropped, "a node tried to connect to the source directly");
    relays.iter_mut().try_for_each(Process::check_running)?;
    fixture.fleet.names().iter().try_for_each(|name| fixture.fleet.node(name)?.check_running())
}

/// The clusters and the fleet. Its methods run in the namespace `cloud`.
struct Fixture<'a> {
    site: &'a Namespace,
    east: SecuredKafka,
    west: KafkaCluster,
    /// The destination's listener for the final comparison, which runs at the site.
    west_from_site: SocketAddr,
    /// The path of the source's client properties.
    login: String,
    fleet: Fleet,
    relay: Relay,
    _west_ports: [PortLease; 3],
}

impl<'a> Fixture<'a> {
    fn start(directory: &Path, site: &'a Namespace) -> Result<Fixture<'a>> {
        let east =
            site.run(|| SecuredKafka::start_on(&SITE.to_string(), KafkaConfig::single("east", directory)))?;
        let password = directory.join("password");
        fs::write(&password, SCRAM_USER.1)?;
        let login = east.login_properties(&password, directory)?.display().to_string();

        let ports = PortLease::take_consecutive::<3>()?;
        let west_from_site = SocketAddr::from((CLOUD, ports[2].port()));
        let advertised = format!("PLAINTEXT://{},OUTSIDE://{west_from_site}", ports[0].address());
        let west = KafkaConfig { first_port: Some(ports[0].port()), ..KafkaConfig::single(WEST, directory) }
            .property("listeners", &format!("{advertised},CONTROLLER://{}", ports[1].address()))
            .property("advertised.listeners", &advertised)
            .property(
                "listener.security.protocol.map",
                "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,OUTSIDE:PLAINTEXT",
            );
        let west = KafkaCluster::start(west)?;

        let fleet = Fleet::bootstrap_for_relays(directory, 2, CLOUD.into())?;
        let relay = Relay::create(fleet.any()?, RELAY, &directory.join("relay"))?;
        Ok(Fixture { site, east, west, west_from_site, login, fleet, relay, _west_ports: ports })
    }

    /// Installs the firewall, and checks that only the firewall keeps the nodes from the source.
    fn close_firewall(&self) -> Result<()> {
        let broker: SocketAddr = self.east.address(LISTENER).parse()?;
        TcpStream::connect_timeout(&broker, LIMIT).context("connect to the source without a firewall")?;
        self.site.drop_inbound()?;
        let connected = TcpStream::connect_timeout(&broker, DROPPED_AFTER).map_err(|error| error.kind());
        ensure!(matches!(connected, Err(ErrorKind::TimedOut)), "the firewall did not drop: {connected:?}");

        let dropped = self.site.dropped_syn_packets()?;
        let direct = self.fleet.any()?.cli_output(&["cluster", "create", "east", "--config", &self.login])?;
        ensure!(!direct.status.success(), "the source was registered without a relay: {direct:?}");
        ensure!(self.site.dropped_syn_packets()? > dropped, "it failed for another reason: {direct:?}");
        Ok(())
    }

    fn spawn_relay(&self, name: &str) -> Result<Process> {
        let connect = self.fleet.relay_address(FIRST_NODE)?.to_string();
        let allow = format!("{SITE}/32:{}", self.east.port(LISTENER));
        self.site.run(|| self.relay.spawn(name, &["--connect", &connect, "--allow", &allow]))
    }

    fn wait_relays(&self, processes: usize) -> Result<()> {
        self.relay.wait_connected(&self.fleet.running().collect::<Vec<_>>(), processes)
    }

    fn create_link(&self) -> Result<()> {
        let node = self.fleet.any()?;
        node.cli(&["cluster", "create", "east", "--config", &self.login, "--relay", RELAY])?;
        node.cli(&["cluster", "create", WEST, "--bootstrap-server", &self.west.bootstrap()])?;
        node.cli(&["link", "create", LINK, "--source", "east", "--destination", WEST]).map(drop)
    }

    fn source_ends(&self) -> Result<TopicEnds> {
        let bootstrap = self.east.cluster.bootstrap();
        self.site.run(|| RawReader::new(&bootstrap)?.ends(TOPIC))
    }

    /// Waits until every mirror partition has a record that was written after this call.
    fn wait_new_records_mirrored(&self) -> Result<()> {
        self.wait_mirror_ends("every partition has mirrored a new record", |source, mirror| mirror > source)
    }

    /// Waits until `holds` is true of each partition's end offsets: the source's at this call, and the mirror's.
    fn wait_mirror_ends(&self, condition: &str, holds: fn(i64, i64) -> bool) -> Result<()> {
        let source = self.source_ends()?;
        let mut reader = RawReader::new(&self.west.bootstrap())?;
        wait_until(condition, LIMIT, || {
            let mirror = reader.ends_if_exists(TOPIC)?.unwrap_or_default();
            let is_done = source
                .iter()
                .all(|(partition, (_, end))| mirror.get(partition).is_some_and(|found| holds(*end, found.1)));
            ensure!(is_done, "{}", ends_table(&source, &mirror));
            Ok(())
        })
    }

    fn wait_source_unavailable(&self) -> Result<()> {
        let node = self.fleet.any()?;
        wait_until("the mirror is SOURCE_UNAVAILABLE and names the relay", LIMIT, || {
            let mirror = node.mirror_json(WEST, LINK, TOPIC)?;
            let reason = mirror["health_reason"].as_str().unwrap_or_default();
            let names_relay = reason.contains(&format!("relay '{RELAY}'"));
            ensure!(mirror["mirror_status"] == "SOURCE_UNAVAILABLE" && names_relay, "{mirror:#}");
            let row = self.relay.row(node)?;
            ensure!(row["state"] == "DISCONNECTED", "{row:#}");
            Ok(())
        })
    }

    fn check_exact(&self, acknowledged: u64) -> Result<()> {
        self.wait_mirror_ends("the mirror has caught up", |source, mirror| mirror == source)?;
        wait_until("the mirror is active and has no lag", LIMIT, || {
            wait_no_lag(self.fleet.any()?, WEST, LINK, TOPIC)?;
            check_active(self.fleet.any()?, WEST, LINK, TOPIC)
        })?;
        let side = |name, bootstrap| Side { name, bootstrap, topic: TOPIC.to_owned() };
        let source = side("source", self.east.cluster.bootstrap());
        let mirror = side("mirror", self.west_from_site.to_string());
        let (by_batch, by_record) = self
            .site
            .run(|| Ok((compare::raw_batches(&source, &mirror)?, compare::records(&source, &mirror)?)))?;
        eprintln!("equal by batch {by_batch:?}, by record {by_record:?}");
        // A producer without idempotence may write a record twice.
        ensure!(
            by_batch.records == by_record.records && by_record.records >= acknowledged,
            "{acknowledged} records were acknowledged"
        );
        Ok(())
    }

    fn describe(&self) -> String {
        self.fleet.any().map_or_else(|error| error.to_string(), |node| describe(node, LINK, TOPIC))
    }
}
