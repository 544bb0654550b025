//! Cuts one path between three distant places, for both placements with a drained voter in the third.
//!
//! The simulation judges how long a failover may take. These tests only note it.

use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests::kafka::client::{Batching, write_records};
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::load::transactions::{TransactionalLoad, TransactionsConfig};
use tests::load::{Load, LoadConfig, create_topic};
use tests::lockstep::node::{Node, find_binary};
use tests::support::browser::Browser;
use tests::support::places::Place::{self, East, Third, West};
use tests::support::places::Places;
use tests::support::ports::PortLease;
use tests::support::scenario::Scenario;
use tests::verify::compare::{self, Side};
use tests::verify::stopped;
use tests::verify::wire::{RawReader, TopicEnds};
use tests::wait_until;

const LINK: &str = "east-west";
const LINK_PATH: &str = "/kafka/v3/clusters/west/links/east-west";
const FLEET_PATH: &str = "/lockstep/v1/fleet";
const TOPICS: [&str; 3] = ["plain", "old", "transactional"];
const PARTITIONS: i32 = 2;
const LIMIT: Duration = Duration::from_secs(150);
const HEADING: &str = "Network paths have failed";

#[test]
fn three_nodes_fail_over_although_the_leader_and_the_manager_are_in_east() {
    Scenario::share("split-three", |scenario| {
        let regions = Regions::start(scenario, &["east-1", "west-1", "third"], &["third"])?;
        let manager = regions.on("east-1", |node| node.manager("west", LINK))?;
        ensure!(manager == "east-1", "{manager} manages the link");
        regions.fail_over_in_split(scenario)
    });
}

#[test]
fn five_nodes_fail_over_although_the_leader_is_in_east() {
    Scenario::share("split-five", |scenario| {
        let names = ["east-1", "east-2", "third", "west-1", "west-2"];
        Regions::start(scenario, &names, &names[..3])?.fail_over_in_split(scenario)
    });
}

#[test]
fn mirroring_continues_when_a_drained_leader_loses_the_working_nodes() {
    Scenario::share("split-leader", |scenario| {
        let names = ["third", "east-1", "east-2", "west-1", "west-2"];
        let regions = Regions::start(scenario, &names, &names[..3])?;
        regions.places.cut(Third, West)?;
        let path = "node 'third' cannot reach nodes 'west-1'";
        regions.wait_until_named(scenario, path)?;
        // The leases of the first leader have expired by now.
        regions.wait_until_mirrored()?;
        regions.on("east-1", |node| {
            let doctor = node.cli_output(&["doctor", "--link", LINK])?.stdout;
            scenario.note(&doctor);
            ensure!(doctor.contains(path) && doctor.contains("UNCERTAIN"), "{doctor}");
            let browser = Browser::start(scenario.directory())?;
            browser.open(&node.url())?;
            browser.wait_for("Node 'third' cannot reach nodes 'west-1'").map(drop)
        })?;
        regions.restore()?;
        regions.wait_until_protected()
    });
}

struct Regions {
    _loads: (Load, Load, TransactionalLoad),
    nodes: Vec<Node>,
    east: Broker,
    west: Broker,
    places: Places,
}

struct Broker {
    place: Place,
    /// The listener for all places.
    address: String,
    _running: (KafkaCluster, [PortLease; 3]),
}

fn place_of(node: &str) -> Place {
    match node.split('-').next() {
        Some("east") => East,
        Some("west") => West,
        _ => Third,
    }
}

impl Broker {
    fn start(scenario: &Scenario, places: &Places, name: &str) -> Result<Self> {
        let (place, ports) = (place_of(name), PortLease::take_consecutive::<3>()?);
        let address = SocketAddr::from((place.address(), ports[2].port())).to_string();
        let advertised = format!("PLAINTEXT://{},OUTSIDE://{address}", ports[0].address());
        let config = KafkaConfig {
            first_port: Some(ports[0].port()),
            ..KafkaConfig::single(name, scenario.directory())
        }
        .property("listeners", &format!("{advertised},CONTROLLER://{}", ports[1].address()))
        .property("advertised.listeners", &advertised)
        .property(
            "listener.security.protocol.map",
            "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,OUTSIDE:PLAINTEXT",
        );
        Ok(Self { place, address, _running: (places.run(place, || KafkaCluster::start(config))?, ports) })
    }

    /// The rates are low, because a node in east fills each gap across the distance.
    fn start_loads(&self, seed: u64) -> Result<(Load, Load, TransactionalLoad)> {
        TOPICS.iter().try_for_each(|topic| create_topic(&self.address, topic, PARTITIONS, &[]))?;
        let config = |topic| LoadConfig::fresh(&self.address, topic, PARTITIONS, 20, seed);
        let old = LoadConfig { age: Duration::from_secs(2 * 24 * 3_600), ..config(TOPICS[1]) };
        let transactions = TransactionsConfig {
            bootstrap: self.address.clone(),
            topic: TOPICS[2].to_owned(),
            partitions: PARTITIONS,
            producers: 1,
            transactions_per_second: 1,
            seed,
        };
        Ok((Load::start(&config(TOPICS[0]))?, Load::start(&old)?, TransactionalLoad::start(&transactions)?))
    }
}

impl Regions {
    /// The first node is the Raft leader. It also manages the link, unless it is drained.
    fn start(scenario: &Scenario, names: &[&str], drained: &[&str]) -> Result<Self> {
        let places = Places::create(scenario.directory())?;
        let (east, west) =
            (Broker::start(scenario, &places, "east")?, Broker::start(scenario, &places, "west")?);
        let loads = places.run(East, || {
            let began = Instant::now();
            TcpStream::connect_timeout(&west.address.parse()?, LIMIT)?;
            ensure!(began.elapsed() >= Duration::from_millis(80), "the path has no delay");
            east.start_loads(scenario.seed())
        })?;
        let mut regions = Self { _loads: loads, nodes: Vec::new(), east, west, places };
        let first = names[0];
        regions.add(scenario, first, &["--bootstrap"])?;
        for (name, broker) in [("east", &regions.east), ("west", &regions.west)] {
            regions.cli(first, &format!("cluster create {name} --bootstrap-server {}", broker.address))?;
        }
        regions.cli(first, &format!("link create {LINK} --source east --destination west --all"))?;
        for name in &names[1..] {
            let (token, member) =
                (regions.cli(first, "node token")?, regions.nodes[0].peer_address().to_string());
            regions.add(scenario, name, &["--join", &member, "--join-token", token.trim()])?;
        }
        wait_until("every node votes", LIMIT, || {
            let list = regions.cli(first, "node list")?;
            ensure!(list.matches("LIVE").count() == names.len() && !list.contains("LEARNER"), "{list}");
            Ok(())
        })?;
        for name in drained {
            regions.cli(first, &format!("node drain {name} --wait"))?;
        }
        regions.wait_until_protected()?;
        regions.wait_until_mirrored()?;
        let fleet = regions.get(first, FLEET_PATH)?;
        ensure!(
            fleet["raft_leader"] == first && fleet["split"].is_null(),
            "distance alone has an effect: {fleet:#}"
        );
        Ok(regions)
    }

    fn add(&mut self, scenario: &Scenario, name: &str, flags: &[&str]) -> Result<()> {
        let mut node = Node::prepare(find_binary()?, name, scenario.directory())?;
        node.set_peer_host(place_of(name).address().into());
        node.set_flags(vec!["--node-name".to_owned(), name.to_owned()]);
        self.places.run(place_of(name), || node.start(flags))?;
        self.nodes.push(node);
        Ok(())
    }

    fn fail_over_in_split(&self, scenario: &Scenario) -> Result<()> {
        self.places.cut(East, West)?;
        let cut_at = Instant::now();
        let result = self.cli("west-1", &format!("link failover {LINK} --yes --wait=120s"))?;
        scenario.note(&format!("the failover ended {:.1?} after the cut:\n{result}", cut_at.elapsed()));
        self.places.run(West, || write_records(&self.west.address, TOPICS[0], 0, 10, Batching::Large))?;
        let at_stop = self.ends(&self.west)?;
        let plural = if self.nodes.len() > 3 { "s" } else { "" };
        self.wait_until_named(scenario, &format!("cannot reach node{plural} 'east-1'"))?;
        self.restore()?;
        for topic in &TOPICS[..2] {
            let ends = stopped::ends(&self.on("east-1", |node| node.mirror_json("west", LINK, topic))?)?;
            let side = |name, broker: &Broker| Side {
                name,
                bootstrap: broker.address.clone(),
                topic: topic.to_string(),
            };
            let (source, mirror) = (side("source", &self.east), side("mirror", &self.west));
            let compared = self.places.run(West, || compare::raw_up_to(&source, &mirror, &ends))?;
            ensure!(compared.records > 0, "{topic} has no records");
        }
        ensure!(self.ends(&self.west)? == at_stop, "a node has written after the stop");
        Ok(())
    }

    fn wait_until_named(&self, scenario: &Scenario, path: &str) -> Result<()> {
        for name in self.nodes.iter().map(Node::name) {
            wait_until(&format!("{name} names the failed path"), LIMIT, || {
                let (status, link) = (self.cli(name, "status")?, self.get(name, LINK_PATH)?);
                ensure!(
                    status.starts_with(HEADING) && status.contains(path) && link["health"] != "OK",
                    "{status}"
                );
                scenario.note(&status);
                Ok(())
            })?;
        }
        Ok(())
    }

    fn restore(&self) -> Result<()> {
        self.places.restore()?;
        wait_until("every node reaches all nodes and clusters", LIMIT, || {
            self.nodes.iter().try_for_each(|node| {
                let (status, link) = (self.cli(node.name(), "status")?, self.get(node.name(), LINK_PATH)?);
                ensure!(!status.contains(HEADING) && link["link_state"] == "ACTIVE", "{status}");
                Ok(())
            })
        })
    }

    fn wait_until_protected(&self) -> Result<()> {
        wait_until("the link is protected", LIMIT, || {
            let link = self.get("west-1", LINK_PATH)?;
            ensure!(link["protection"]["level"] == "PROTECTED" && link["health"] == "OK", "{link:#}");
            Ok(())
        })
    }

    /// Waits until each mirror partition has a record that its source does not have yet.
    fn wait_until_mirrored(&self) -> Result<()> {
        let wanted = self.ends(&self.east)?;
        wait_until("new records are mirrored", LIMIT, || {
            let found = self.ends(&self.west)?;
            let mut pairs = found.iter().flatten().zip(wanted.iter().flatten());
            ensure!(
                pairs.all(|((_, found), (_, wanted))| found.1 > wanted.1),
                "{found:?} are not beyond {wanted:?}"
            );
            Ok(())
        })
    }

    fn ends(&self, broker: &Broker) -> Result<Vec<TopicEnds>> {
        let address = &broker.address;
        self.places
            .run(broker.place, || TOPICS.iter().map(|topic| RawReader::new(address)?.ends(topic)).collect())
    }

    /// Runs `body` in the place of the node, whose API listens on loopback.
    fn on<T: Send>(&self, name: &str, body: impl FnOnce(&Node) -> Result<T> + Send) -> Result<T> {
        let node = self.nodes.iter().find(|node| node.name() == name).context("no such node")?;
        self.places.run(place_of(name), || body(node))
    }

    fn cli(&self, name: &str, line: &str) -> Result<String> {
        self.on(name, |node| node.cli(&line.split(' ').collect::<Vec<_>>()))
    }

    fn get(&self, name: &str, path: &str) -> Result<Value> {
        self.on(name, |node| node.get_json(path))
    }
}
