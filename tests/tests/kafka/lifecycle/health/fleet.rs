//! Tests that all nodes show the same status when one node lacks a secret, and that they report an
//! unreachable owner.

use anyhow::{Context, Result, ensure};
use tests::kafka::secured::{SCRAM_USER, SecuredKafka};
use tests::load::create_topic;
use tests::lockstep::fleet::Fleet;
use tests::lockstep::node::Node;
use tests::poll_until;
use tests::support::scenario::Scenario;
use tests::verify::settled::wait_no_lag;

use super::views::{LIMIT, Mirror, POLL};
use super::{embedded, runtime};

const ORDERS: Mirror = Mirror { link: "orders", destination: "west" };
const VARIABLE: &str = "EAST_PASSWORD";
const REASON: &str = "node node-3 cannot use the link: source: ";

#[test]
fn every_node_reports_a_missing_secret_and_an_unreachable_owner() {
    Scenario::share("health-fleet", |scenario| {
        let runtime = runtime()?;
        let (east, west) = (SecuredKafka::start("east", scenario.directory())?, embedded(&runtime, "west")?);
        create_topic(&east.cluster.bootstrap(), ORDERS.link, 4, &[])?;
        let mut fleet = Fleet::bootstrap(scenario.directory(), 3, false)?;
        for name in ["node-1", "node-2"] {
            fleet.node(name)?.set_variable(VARIABLE, SCRAM_USER.1);
            fleet.stop(name)?;
            fleet.restart(name)?;
            fleet.wait_settled(3)?;
        }
        let login = format!(
            "bootstrap.servers=localhost:{},security.protocol=SASL_PLAINTEXT,sasl.mechanism=SCRAM-SHA-256,\
             sasl.username={},sasl.password=env:{VARIABLE}",
            east.port("LOGIN"),
            SCRAM_USER.0
        );
        let first = fleet.any()?;
        first.cli(&["cluster", "create", "east", "--config", &login])?;
        first.cli(&["cluster", "create", "west", "--bootstrap-server", &west.bootstrap])?;
        first.cli(&["link", "create", ORDERS.link, "--source", "east", "--destination", "west"])?;
        first.cli(&["mirror", "create", ORDERS.link, "--link", ORDERS.link])?;
        let is_placed = || {
            let owned: Vec<u64> =
                ["node-1", "node-2"].iter().flat_map(|n| fleet.member(n)).map(|m| m.owned).collect();
            (owned == [2, 2]).then_some(())
        };
        poll_until(LIMIT, POLL, is_placed)
            .context("the partitions are not shared by the nodes with the secret")?;
        wait_no_lag(first, "west", ORDERS.link, ORDERS.link)?;

        let states = fleet.running().map(states).collect::<Result<Vec<_>>>()?;
        ensure!(states.iter().flatten().all(|state| state == "ACTIVE"), "the nodes show {states:?}");
        for node in fleet.running() {
            ORDERS.wait(node, "DEGRADED", REASON).with_context(|| format!("asked {}", node.name()))?;
            ORDERS.check(node, "DEGRADED", VARIABLE)?;
            let available =
                |name| node.metric_with("lockstep_link_node_available", &format!("node=\"{name}\""));
            ensure!([available("node-2")?, available("node-3")?] == [1.0, 0.0], "{}", node.name());
        }
        let log = fleet.node("node-3")?.log_text()?;
        let warnings = log.lines().filter(|line| line.contains("WARN") && line.contains(VARIABLE)).count();
        ensure!(warnings == 1, "node-3 has logged its missing secret {warnings} times");

        // Without a majority the partitions stay assigned to the node that is gone.
        fleet.kill("node-3")?;
        fleet.kill("node-2")?;
        ORDERS.wait(fleet.any()?, "UNKNOWN", "node node-2 does not respond")
    });
}

/// Returns the topic's status, the link's state, the link's count of topics by status and both metrics' states.
fn states(node: &Node) -> Result<Vec<String>> {
    let (mirror, link) = (ORDERS.json(node)?, ORDERS.link_json(node)?);
    let shown =
        [&mirror["mirror_status"], &link["link_state"], &link["category_counts"][0]["state_category"]];
    let mut states: Vec<String> =
        shown.iter().map(|state| state.as_str().unwrap_or("none").to_owned()).collect();
    for metric in ["lockstep_link_count", "lockstep_mirror_topic_count"] {
        let is_active = node.metric_with(metric, "state=\"ACTIVE\"")? == 1.0;
        states.push(if is_active { "ACTIVE".to_owned() } else { format!("{metric} is not ACTIVE") });
    }
    Ok(states)
}
