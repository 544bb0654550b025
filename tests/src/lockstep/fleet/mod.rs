//! Runs several Lockstep processes as one fleet. The first node bootstraps the fleet, and the others join
//! with a token.
//!
//! The submodules provide a proxy that simulates network partitions, a fixture with a fleet under load, a
//! steady producer for every partition, and a monitor that measures how long partitions stall.

#[cfg(feature = "witness")]
pub mod fixture;
pub mod proxy;
#[cfg(feature = "witness")]
pub mod stall_monitor;
#[cfg(feature = "witness")]
pub mod ticker;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use self::proxy::CuttableProxy;
use crate::lockstep::node::{Node, find_binary};
use crate::poll_until;
use crate::support::ports::PortLease;

/// An election, a join and a voter change each take under 2 s. The rest is a margin for a busy machine.
const SETTLE_LIMIT: Duration = Duration::from_secs(30);
const SETTLE_POLL: Duration = Duration::from_millis(200);

/// A running fleet. Dropping it kills its nodes.
#[derive(Debug)]
pub struct Fleet {
    binary: PathBuf,
    parent: PathBuf,
    nodes: BTreeMap<String, Node>,
    /// The proxies in front of the nodes' peer ports, if the test cuts connections.
    gates: Option<BTreeMap<String, CuttableProxy>>,
    paused: BTreeSet<String>,
    /// The address on which all nodes listen for relays, if they do.
    relay_host: Option<IpAddr>,
    relay_ports: BTreeMap<String, PortLease>,
    /// The flags that every node gets.
    flags: Vec<String>,
}

/// One row of the list of members.
#[derive(Clone, Debug)]
pub struct Member {
    pub name: String,
    pub live: bool,
    pub duty: String,
    pub raft_role: String,
    pub owned: u64,
    pub moving: u64,
}

impl Fleet {
    /// Bootstraps a fleet of `count` nodes, named `node-1` and so on, and waits until it has settled. With
    /// `gated`, each peer port is behind a proxy.
    pub fn bootstrap(parent: &Path, count: usize, gated: bool) -> Result<Fleet> {
        Fleet::bootstrap_binary(find_binary()?, parent, count, gated)
    }

    /// Like `bootstrap`, with the binary at this path.
    pub fn bootstrap_binary(binary: PathBuf, parent: &Path, count: usize, gated: bool) -> Result<Fleet> {
        Fleet::start(binary, parent, count, gated, None, Vec::new())
    }

    /// Like `bootstrap`, with nodes that listen for relays on `host`.
    pub fn bootstrap_for_relays(parent: &Path, count: usize, host: IpAddr) -> Result<Fleet> {
        Fleet::bootstrap_with(find_binary()?, parent, count, host, Vec::new())
    }

    /// Like `bootstrap_for_relays`, with the binary at this path and further flags for every node.
    pub fn bootstrap_with(
        binary: PathBuf,
        parent: &Path,
        count: usize,
        relay_host: IpAddr,
        flags: Vec<String>,
    ) -> Result<Fleet> {
        Fleet::start(binary, parent, count, false, Some(relay_host), flags)
    }

    fn start(
        binary: PathBuf,
        parent: &Path,
        count: usize,
        gated: bool,
        relay_host: Option<IpAddr>,
        flags: Vec<String>,
    ) -> Result<Fleet> {
        eprintln!("a fleet of {}", binary.display());
        let gates = gated.then(BTreeMap::new);
        let parent = parent.to_path_buf();
        let (nodes, paused, relay_ports) = Default::default();
        let mut fleet = Fleet { binary, parent, nodes, gates, paused, relay_host, relay_ports, flags };
        let mut first = fleet.prepare("node-1")?;
        first.start(&["--bootstrap"])?;
        fleet.nodes.insert("node-1".to_owned(), first);
        for number in 2..=count {
            fleet.add(&format!("node-{number}"))?;
        }
        fleet.wait_settled(count)?;
        Ok(fleet)
    }

    /// Starts a new node, which joins with a one-time token.
    pub fn add(&mut self, name: &str) -> Result<()> {
        let token = self.any()?.cli(&["node", "token"])?;
        let members: Vec<String> = self.listed()?.iter().filter_map(|row| row.1.clone()).collect();
        let mut node = self.prepare(name)?;
        node.start(&["--join", &members.join(","), "--join-token", token.trim()])
            .with_context(|| format!("{name} joins at {members:?}"))?;
        self.nodes.insert(name.to_owned(), node);
        Ok(())
    }

    fn prepare(&mut self, name: &str) -> Result<Node> {
        let mut node = Node::prepare(self.binary.clone(), name, &self.parent)?;
        let mut settings = vec!["--node-name".to_owned(), name.to_owned()];
        settings.extend(self.flags.iter().cloned());
        if let Some(gates) = &mut self.gates {
            let gate = CuttableProxy::open()?;
            gate.set_target(node.peer_address());
            settings.extend(["--advertise".to_owned(), gate.address().to_string()]);
            gates.insert(name.to_owned(), gate);
        }
        if self.relay_host.is_some() {
            self.relay_ports.insert(name.to_owned(), PortLease::take()?);
            settings.extend(["--relay-listen".to_owned(), self.relay_address(name)?.to_string()]);
        }
        node.set_flags(settings);
        Ok(node)
    }

    /// Returns the address on which the node listens for relays.
    pub fn relay_address(&self, name: &str) -> Result<SocketAddr> {
        let address = self.relay_host.zip(self.relay_ports.get(name).map(PortLease::port));
        address.map(SocketAddr::from).with_context(|| format!("{name} does not listen for relays"))
    }

    pub fn node(&mut self, name: &str) -> Result<&mut Node> {
        self.nodes.get_mut(name).with_context(|| format!("the fleet has no {name}"))
    }

    pub fn names(&self) -> Vec<String> {
        self.nodes.keys().cloned().collect()
    }

    /// Returns the nodes that are running and not paused.
    pub fn running(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values().filter(|node| node.is_running() && !self.paused.contains(node.name()))
    }

    /// Returns a node that is running and not paused.
    pub fn any(&self) -> Result<&Node> {
        self.running().next().context("no node runs")
    }

    /// Returns the members, as reported by the first node that responds.
    pub fn members(&self) -> Result<Vec<Member>> {
        Ok(self.listed()?.into_iter().map(|(member, _)| member).collect())
    }

    /// Returns the members, as reported by the named node.
    pub fn members_reported_by(&self, name: &str) -> Result<Vec<Member>> {
        let node_to_query = self.running().find(|node| node.name() == name).context("it doesn't run")?;
        Ok(members_of(&node_to_query.get_json("/lockstep/v1/nodes")?)?
            .into_iter()
            .map(|(member, _)| member)
            .collect())
    }

    fn listed(&self) -> Result<Vec<(Member, Option<String>)>> {
        let mut last = None;
        for node in self.running() {
            match node.get_json("/lockstep/v1/nodes") {
                Ok(list) => return members_of(&list),
                Err(error) => last = Some(error),
            }
        }
        Err(last.unwrap_or_else(|| anyhow::anyhow!("no node runs")))
    }

    pub fn member(&self, name: &str) -> Result<Member> {
        let found = self.members()?.into_iter().find(|member| member.name == name);
        found.with_context(|| format!("{name} isn't a member"))
    }

    /// Returns the name of any running node except `name`.
    pub fn other_than(&self, name: &str) -> Result<String> {
        let other = self.running().find(|node| node.name() != name);
        Ok(other.context("no other node runs")?.name().to_owned())
    }

    pub fn raft_leader(&self) -> Result<String> {
        let leader = poll_until(SETTLE_LIMIT, SETTLE_POLL, || {
            self.members().ok()?.into_iter().find(|member| member.raft_role == "LEADER" && member.live)
        });
        Ok(leader.with_context(|| format!("no Raft leader after {SETTLE_LIMIT:?}"))?.name)
    }

    /// Returns a voter that is not the Raft leader.
    pub fn follower(&self) -> Result<String> {
        let found = self.members()?.into_iter().find(|m| m.raft_role == "VOTER" && m.live);
        Ok(found.context("no follower")?.name)
    }

    /// Returns the Raft follower that owns the most mirror partitions.
    pub fn busiest_follower(&self) -> Result<String> {
        let followers = self.members()?.into_iter().filter(|m| m.raft_role == "VOTER" && m.live);
        Ok(followers.max_by_key(|m| m.owned).context("no follower")?.name)
    }

    /// Returns the live node that owns the most mirror partitions.
    pub fn busiest(&self) -> Result<String> {
        let busiest = self.members()?.into_iter().filter(|m| m.live).max_by_key(|m| m.owned);
        let busiest = busiest.context("no node is live")?;
        ensure!(busiest.owned > 0, "nobody owns anything");
        Ok(busiest.name)
    }

    pub fn kill(&mut self, name: &str) -> Result<()> {
        self.node(name)?.kill9()
    }

    pub fn restart(&mut self, name: &str) -> Result<()> {
        self.node(name)?.restart()
    }

    /// Kills all running nodes with SIGKILL.
    pub fn kill_all(&mut self) -> Result<()> {
        self.nodes.values_mut().filter(|node| node.is_running()).try_for_each(Node::kill9)
    }

    /// Restarts all nodes concurrently and waits until each is ready.
    pub fn restart_all(&mut self) -> Result<()> {
        std::thread::scope(|scope| {
            let starts: Vec<_> = self.nodes.values_mut().map(|node| scope.spawn(|| node.restart())).collect();
            starts.into_iter().try_for_each(|start| match start.join() {
                Ok(started) => started,
                Err(_) => bail!("a node's start panicked"),
            })
        })
    }

    pub fn stop(&mut self, name: &str) -> Result<()> {
        self.node(name)?.sigterm()
    }

    /// Moves the node's peer port to a new number, without a proxy.
    pub fn move_address(&mut self, name: &str) -> Result<()> {
        let node = self.node(name)?;
        node.move_peer_port()?;
        node.set_flags(vec!["--node-name".to_owned(), name.to_owned()]);
        Ok(())
    }

    pub fn pause(&mut self, name: &str) -> Result<()> {
        self.node(name)?.pause()?;
        self.paused.insert(name.to_owned());
        Ok(())
    }

    pub fn resume(&mut self, name: &str) -> Result<()> {
        self.paused.remove(name);
        self.node(name)?.resume()
    }

    /// Stops tracking a node that the test has removed from the fleet, and returns it.
    pub fn forget(&mut self, name: &str) -> Result<Node> {
        self.nodes.remove(name).with_context(|| format!("the fleet has no {name}"))
    }

    /// Blocks all traffic between this node and the other nodes, in both directions.
    pub fn isolate(&mut self, name: &str) -> Result<()> {
        let pid = self.node(name)?.pid()?;
        for (of, gate) in self.gates.as_ref().context("this fleet has no gates")? {
            if of == name { gate.cut_all() } else { gate.cut(pid) }
        }
        Ok(())
    }

    /// Blocks all traffic between these two nodes. The other nodes still reach both.
    pub fn cut_between(&mut self, one: &str, other: &str) -> Result<()> {
        for (name, peer) in [(one, other), (other, one)] {
            let pid = self.node(peer)?.pid()?;
            let gates = self.gates.as_ref().context("this fleet has no gates")?;
            gates.get(name).with_context(|| format!("no gate in front of {name}"))?.cut(pid);
        }
        Ok(())
    }

    /// Restores all connections that `isolate` or `cut_between` blocked.
    pub fn heal(&self) {
        self.gates.iter().flat_map(BTreeMap::values).for_each(CuttableProxy::heal);
    }

    /// Waits until the fleet has `count` live members, the full number of voters, one Raft leader and no
    /// moving partitions.
    pub fn wait_settled(&self, count: usize) -> Result<Vec<Member>> {
        self.wait_members(|members| {
            let voters = members.iter().filter(|member| member.raft_role != "LEARNER").count();
            members.len() == count
                && members.iter().all(|member| member.live)
                && voters == voters_of(count)
                && is_stable(members)
        })
    }

    /// Like [`wait_settled`](Self::wait_settled), but considers only the running nodes.
    pub fn wait_stable(&self) -> Result<Vec<Member>> {
        self.wait_members(|members| {
            let is_live = |name: &str| members.iter().any(|member| member.name == name && member.live);
            self.running().all(|node| is_live(node.name())) && is_stable(members)
        })
    }

    fn wait_members(&self, wanted: impl Fn(&[Member]) -> bool) -> Result<Vec<Member>> {
        let mut last = String::new();
        let settled = poll_until(SETTLE_LIMIT, SETTLE_POLL, || match self.members() {
            Ok(members) if wanted(&members) => Some(members),
            other => {
                last = format!("{other:?}");
                None
            }
        });
        settled.with_context(|| format!("the fleet hasn't settled after {SETTLE_LIMIT:?}: {last}"))
    }

    /// Stops all nodes with SIGTERM, one after the other.
    pub fn shut_down(mut self) -> Result<()> {
        self.nodes.values_mut().filter(|node| node.is_running()).try_for_each(Node::sigterm)
    }
}

/// Returns the expected number of Raft voters, which is odd and at most five.
fn voters_of(nodes: usize) -> usize {
    match nodes {
        0..3 => 1,
        3..5 => 3,
        _ => 5,
    }
}

/// Returns whether the fleet has a live Raft leader and no moving partitions.
fn is_stable(members: &[Member]) -> bool {
    members.iter().any(|member| member.raft_role == "LEADER" && member.live)
        && members.iter().all(|member| member.moving == 0)
}

fn members_of(list: &Value) -> Result<Vec<(Member, Option<String>)>> {
    let rows = list["data"].as_array().with_context(|| format!("no members in {list}"))?;
    let member = |row: &Value| {
        let text = |name: &str| row[name].as_str().map(str::to_owned);
        let wanted = |name: &str| text(name).with_context(|| format!("no {name} in {row}"));
        let number = |name: &str| row[name].as_u64().with_context(|| format!("no {name} in {row}"));
        let member = Member {
            name: wanted("name")?,
            live: wanted("state")? == "LIVE",
            duty: wanted("duty")?,
            raft_role: wanted("raft_role")?,
            owned: number("assignments")?,
            moving: number("leaving")? + number("coming")?,
        };
        Ok((member, text("address")))
    };
    rows.iter().map(member).collect()
}
