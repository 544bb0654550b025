//! The clusters, the node, the proxies and the relay that all steps share.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests::kafka::cluster::{KafkaCluster, KafkaConfig};
use tests::lockstep::fleet::proxy::CuttableProxy;
use tests::lockstep::link_fixture::{LINK, WEST};
use tests::lockstep::node::{Node, find_binary};
use tests::lockstep::relay::Relay;
use tests::support::connect_proxy::ConnectProxy;
use tests::support::ports::PortLease;
use tests::support::process::Process;
use tests::wait_until;

pub const RELAY: &str = "dc1";
/// The words with which a message names the relay.
pub const NAMED: &str = "relay 'dc1'";
/// The longest wait takes about 20 s on an idle machine.
pub const LIMIT: Duration = Duration::from_secs(120);

pub struct Fixture {
    pub east: KafkaCluster,
    pub west: KafkaCluster,
    pub node: Node,
    /// The address that Lockstep has for the source. It carries no bytes for the node's process.
    pub east_gate: CuttableProxy,
    pub proxy: ConnectProxy,
    pub relay: Relay,
    /// A deleted relay of the same name. Only the secret in its token is wrong.
    pub deleted_relay: Relay,
    pub process: Option<Process>,
    /// The node advertises this address to relays. Nothing listens on it, and only the proxy leads to the node.
    advertised: PortLease,
    _ports: ([PortLease; 3], PortLease),
}

impl Fixture {
    pub fn start(directory: &Path) -> Result<Fixture> {
        let with_acls = |name| {
            KafkaConfig::single(name, directory)
                .property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
                .property("super.users", "User:ANONYMOUS")
        };
        let ports = PortLease::take_consecutive::<3>()?;
        let [plain, controller, gated] = ports.each_ref().map(PortLease::address);
        let east_gate = CuttableProxy::open()?;
        east_gate.set_target(gated);
        let east = KafkaConfig { first_port: Some(plain.port()), ..with_acls("east") }
            .property("listeners", &format!("PLAINTEXT://{plain},GATED://{gated},CONTROLLER://{controller}"))
            .property("advertised.listeners", &format!("PLAINTEXT://{plain},GATED://{}", east_gate.address()))
            .property(
                "listener.security.protocol.map",
                "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,GATED:PLAINTEXT",
            );
        let (east, west) = (KafkaCluster::start(east)?, KafkaCluster::start(with_acls(WEST))?);

        let (listen, advertised) = (PortLease::take()?, PortLease::take()?);
        let proxy = ConnectProxy::start(advertised.address(), listen.address())?;
        let mut node = Node::prepare(find_binary()?, "node-1", directory)?;
        node.set_flags(vec![
            format!("--relay-listen={}", listen.address()),
            format!("--relay-advertise={}", advertised.address()),
        ]);
        node.start(&["--bootstrap"])?;
        east_gate.cut(node.pid()?);
        node.cli(&["cluster", "create", WEST, "--bootstrap-server", &west.bootstrap()])?;

        let deleted_relay = Relay::create(&node, RELAY, &directory.join("deleted-relay"))?;
        node.cli(&["relay", "delete", RELAY, "--yes"])?;
        let relay = Relay::create(&node, RELAY, &directory.join("relay"))?;
        Ok(Fixture {
            east,
            west,
            node,
            east_gate,
            proxy,
            relay,
            deleted_relay,
            process: None,
            advertised,
            _ports: (ports, listen),
        })
    }

    /// Starts a process that may connect to both clusters, so that `--allow` is not what refuses a write.
    pub fn spawn(&self, relay: &Relay, name: &str, proxy_login: &str) -> Result<Process> {
        let allow = format!("{},{}", self.east_gate.address(), self.west.bootstrap());
        let connect = self.advertised.address().to_string();
        relay
            .spawn(name, &["--connect", &connect, "--allow", &allow, "--proxy", &self.proxy.url(proxy_login)])
    }

    /// Runs a command that must fail with a message that contains each of `expected`.
    pub fn check_refused(&self, command: &[&str], expected: &[&str]) -> Result<()> {
        let output = self.node.cli_output(command)?;
        let (command, printed) = (command.join(" "), output.stdout + &output.stderr);
        eprintln!("lockstep {command}\n{printed}");
        ensure!(!output.status.success(), "`{command}` succeeded:\n{printed}");
        ensure!(
            expected.iter().all(|text| printed.contains(text)),
            "`{command}` lacks {expected:?}:\n{printed}"
        );
        Ok(())
    }

    /// Runs a command with `-o json`, and returns its output whatever its exit code is.
    pub fn json(&self, command: &[&str]) -> Result<Value> {
        let output = self.node.cli_output(&[command, &["-o", "json"]].concat())?;
        serde_json::from_str(&output.stdout).with_context(|| format!("{command:?}: {output:?}"))
    }

    /// Waits until the mirror has this status, and returns the mirror.
    pub fn wait_status(&self, topic: &str, status: &str) -> Result<Value> {
        wait_until(&format!("the mirror of '{topic}' is {status}"), LIMIT, || {
            let mirror = self.node.mirror_json(WEST, LINK, topic)?;
            ensure!(mirror["mirror_status"] == status, "{mirror:#}");
            Ok(mirror)
        })
    }

    /// Returns the doctor's findings of the check `relay`.
    pub fn relay_findings(&self) -> Result<Vec<Value>> {
        let report = self.json(&["doctor", "--link", LINK])?;
        let findings = report["findings"].as_array().into_iter().flatten();
        let found: Vec<Value> = findings.filter(|finding| finding["check"] == "relay").cloned().collect();
        ensure!(!found.is_empty(), "the doctor did not check the relay: {report:#}");
        Ok(found)
    }
}
