//! Tests that nodes with `--bootstrap-peers` create one fleet and never a second one, and how nodes treat settings
//! that contradict their fleet.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use tests::lockstep::node::{Node, find_binary};
use tests::support::scenario::Scenario;
use tests::wait_until;

const LIMIT: Duration = Duration::from_secs(120);
const SECRET: &str = "the shared secret of this test";

/// Prepares three nodes. The first `founders` of them bootstrap, and the others join.
pub(super) fn prepare(directory: &Path, founders: usize) -> Result<[Node; 3]> {
    let node = |name| Node::prepare(find_binary()?, name, directory);
    let mut nodes = [node("node-0")?, node("node-1")?, node("node-2")?];
    let addresses = nodes.each_ref().map(|node| node.peer_address().to_string());
    for (index, node) in nodes.iter_mut().enumerate() {
        let secret = node.data().with_file_name("secret");
        fs::write(&secret, SECRET)?;
        let mut others = addresses.to_vec();
        others.remove(index);
        let mode =
            if index < founders { "--bootstrap".into() } else { format!("--join={}", others.join(",")) };
        node.set_flags(vec![
            mode,
            format!("--node-name=node-{index}"),
            format!("--join-token-file={}", secret.display()),
        ]);
        node.set_variable("LOCKSTEP_BOOTSTRAP_PEERS", &addresses.join(","));
    }
    Ok(nodes)
}

fn is_member(node: &Node) -> Result<bool> {
    Ok(node.get("/readyz?member=true")?.status == 200)
}

pub(super) fn wait_for_one_fleet(nodes: &[Node; 3]) -> Result<()> {
    wait_until("every node sees three voters", LIMIT, || {
        nodes.iter().try_for_each(|node| {
            let list = node.cli(&["node", "list"])?;
            let is_complete = list.matches("LIVE").count() == 3 && !list.contains("LEARNER");
            ensure!(is_member(node)? && is_complete, "{}:\n{list}", node.name());
            Ok(())
        })
    })
}

/// Starts a node, and checks that it logs `reason` and decides to wait.
pub(super) fn start_waiting(node: &mut Node, reason: &str) -> Result<()> {
    let earlier = node.log_text().map_or(0, |log| log.len());
    node.restart()?;
    wait_until("the node has decided", LIMIT, || {
        let log = node.log_text()?.split_off(earlier);
        ensure!(
            is_member(node)? || log.contains(reason) && log.contains("waiting instead of creating"),
            "{log}"
        );
        Ok(())
    })?;
    ensure!(!is_member(node)?, "{} is ready in a fleet of its own", node.name());
    Ok(())
}

pub(super) fn lose_volume(node: &mut Node) -> Result<()> {
    node.kill9()?;
    Ok(fs::remove_dir_all(node.data())?)
}

/// Starts the first node beside its running fleet, which admits it when its predecessor has been removed.
pub(super) fn replace_first(nodes: &mut [Node; 3]) -> Result<()> {
    start_waiting(&mut nodes[0], "lockstep node remove node-0 --lost")?;
    let remove = ["node", "remove", "node-0", "--lost", "--yes"];
    wait_until("the lost node is removed", LIMIT, || nodes[1].cli(&remove))?;
    wait_for_one_fleet(nodes)
}

#[test]
fn the_first_node_rejoins_after_losing_its_volume_even_while_its_peers_are_down() {
    Scenario::share("lost-volume", |scenario| {
        let mut nodes = prepare(scenario.directory(), 1)?;
        nodes.iter_mut().try_for_each(Node::restart)?;
        wait_for_one_fleet(&nodes)?;
        lose_volume(&mut nodes[0])?;
        replace_first(&mut nodes)?;

        lose_volume(&mut nodes[0])?;
        nodes[1..].iter_mut().try_for_each(Node::kill9)?;
        start_waiting(&mut nodes[0], "cannot reach a node")?;
        nodes[0].sigterm()?;
        nodes[1..].iter_mut().try_for_each(Node::restart)?;
        replace_first(&mut nodes)?;
        nodes[0].kill9()?;
        nodes[0].restart()?;
        wait_for_one_fleet(&nodes)
    });
}

#[test]
fn nodes_with_the_same_settings_create_one_fleet_when_all_have_confirmed() {
    Scenario::share("one-founder", |scenario| {
        let mut nodes = prepare(scenario.directory(), 3)?;
        start_waiting(&mut nodes[0], "cannot reach a node")?;
        // A majority of empty nodes is not enough, because the third node may hold the only copy of the catalog.
        start_waiting(&mut nodes[1], "has no fleet yet")?;
        let secret = nodes[2].data().with_file_name("secret");
        fs::write(&secret, "the secret of another fleet")?;
        start_waiting(&mut nodes[2], "did not accept this join secret")?;
        ensure!(!is_member(&nodes[0])? && !is_member(&nodes[1])?);
        nodes[2].kill9()?;
        fs::write(&secret, SECRET)?;
        nodes[2].restart()?;
        wait_for_one_fleet(&nodes)
    });
}

fn wait_for_log(node: &Node, text: &str) -> Result<()> {
    wait_until(&format!("{} logs {text:?}", node.name()), LIMIT, || {
        ensure!(node.log_text()?.contains(text));
        Ok(())
    })
}

fn with_fleet(name: &str, body: impl FnOnce(&mut [Node; 3]) -> Result<()>) {
    Scenario::share(name, |scenario| {
        let mut nodes = prepare(scenario.directory(), 1)?;
        nodes.iter_mut().try_for_each(Node::restart)?;
        wait_for_one_fleet(&nodes)?;
        body(&mut nodes)
    });
}

#[test]
fn a_member_that_once_joined_ignores_bootstrap() {
    with_fleet("member-bootstraps", |nodes| {
        nodes[2].sigterm()?;
        nodes[2].set_flags(vec!["--bootstrap".into()]);
        nodes[2].set_variable("LOCKSTEP_BOOTSTRAP_PEERS", "");
        nodes[2].restart()?;
        wait_for_one_fleet(nodes)
    });
}

#[test]
fn a_joining_node_waits_until_its_name_is_free() {
    with_fleet("taken-name", |nodes| {
        lose_volume(&mut nodes[2])?;
        nodes[2].restart()?;
        wait_for_log(&nodes[2], "lockstep node remove node-2 --lost")?;
        let remove = ["node", "remove", "node-2", "--lost", "--yes"];
        wait_until("the lost node is removed", LIMIT, || nodes[0].cli(&remove))?;
        nodes[2].check_running()?;
        wait_for_one_fleet(nodes)
    });
}

#[test]
fn the_address_of_a_running_member_is_refused_at_a_restart_and_at_a_join() {
    with_fleet("taken-address", |nodes| {
        let taken = format!("--advertise={}", nodes[1].peer_address());
        let refusal = "is the address of the running node 'node-1'";
        let parent = tempfile::tempdir()?;
        let mut new = Node::prepare(find_binary()?, "node-3", parent.path())?;
        new.set_flags(vec![
            format!("--join={}", nodes[0].peer_address()),
            format!("--join-token-file={}", nodes[0].data().with_file_name("secret").display()),
        ]);
        nodes[2].sigterm()?;
        for node in [&mut new, &mut nodes[2]] {
            // The API may respond before the node exits, so the result of the start says nothing.
            let _ = node.start(&[&taken]);
            wait_for_log(node, refusal)?;
            wait_until("the node has exited", LIMIT, || {
                ensure!(node.check_running().is_err());
                Ok(())
            })?;
        }
        ensure!(!nodes[0].cli(&["node", "list"])?.contains("LEARNER"), "the new node was admitted");
        Ok(())
    });
}

#[test]
fn a_node_warns_if_its_peers_belong_to_another_fleet() {
    with_fleet("other-fleet", |nodes| {
        let warning = format!("the peer {} belongs to another fleet", nodes[0].peer_address());
        let parent = tempfile::tempdir()?;
        let mut alone = Node::prepare(find_binary()?, "alone", parent.path())?;
        alone.start(&["--bootstrap"])?;
        wait_for_log(&alone, "data plane started")?;
        alone.sigterm()?;
        alone.start(&[&format!("--join={}", nodes[0].peer_address()), "--join-token=unused"])?;
        wait_for_log(&alone, &warning)?;
        ensure!(!nodes[1].log_text()?.contains(&warning));
        Ok(())
    });
}
