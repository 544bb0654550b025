//! Moves an ordered link in waves with the CLI, while groups span them.

use anyhow::{Context, Result, ensure};
use broker::TopicConfigs;
use serde_json::Value;
use tests::kafka::client::write_keyed;
use tests::kafka::groups::{Member, commit_offsets, committed_offsets};
use tests::lockstep::link_fixture::LINK;
use tests::lockstep::node::Node;
use tests::support::scenario::Scenario;
use tests::wait_until;

use super::embedded::{Clusters, LIMIT};
use super::whole_link::run;

const SHOP: &str = "shop-events";
const MAIL: &str = "mail-events";
const GROUP: &str = "billing";
const SYNC_LATE: &str = "link sync-offsets east-west --late billing";

#[test]
fn teams_move_in_waves_and_their_groups_follow() {
    Scenario::share("waves", |scenario| {
        let node = Node::bootstrap("node-1", scenario.directory())?;
        let clusters = Clusters::link(&node)?;
        for topic in [SHOP, MAIL, "stock"] {
            clusters.create_topic(topic, 1, &[])?;
            commit_offsets(&clusters.east.bootstrap, GROUP, topic, &[(0, 4)])?;
        }
        let update = "link update east-west --topics * --groups * --config failover.consistency=ordered \
             --config metadata.max.age.ms=1000 --config consumer.offset.sync.ms=1000";
        run(&node, 0, update)?;
        wait_until("the group is synced", LIMIT, || check_offset(&clusters, MAIL, 4))?;
        wait_protected(&node, LINK, &[])?;
        meet_a_conflict(&node, &clusters).context("a conflict")?;
        leave_groups_behind(&node, &clusters).context("the first wave")?;
        move_a_group_too_early(&node, &clusters).context("the second wave")?;

        let text = run(&node, 0, "link promote east-west --topics shop-* --reverse --yes --wait=2m")?.stderr;
        ensure!(text.contains("link promote east-west --cluster west --reverse"), "{text}");
        wait_protected(&node, "east-west-back", &[])?;
        let described = node.cli(&["link", "describe", LINK])?;
        ensure!(!described.contains("mirror create") && !described.contains("filterType"), "{described}");
        wait_protected(&node, LINK, &["STOPPED"])
    });
}

/// A topic without a mirror refuses only the wave that selects it.
fn meet_a_conflict(node: &Node, clusters: &Clusters) -> Result<()> {
    for cluster in [&clusters.west, &clusters.east] {
        cluster.cluster.with(|state| state.create_topic("shop-old", 1, 1, TopicConfigs::default()));
        write_keyed(&cluster.bootstrap, "shop-old", 0, 1)?;
    }
    let text = run(node, 1, "link promote east-west --topics shop-* --yes")?.stderr;
    ensure!(text.contains("shop-old"), "{text}");
    let text = run(node, 0, "link promote east-west --topics mail-* --dry-run")?.stderr;
    ensure!(text.contains("shares group 'billing'"), "{text}");
    clusters.east.cluster.with(|state| drop(state.delete_topic("shop-old")));
    Ok(())
}

fn leave_groups_behind(node: &Node, clusters: &Clusters) -> Result<()> {
    let audit = Member::join(&clusters.east.bootstrap, "audit", "^.*-events", &[])?;
    audit.start_committing();
    wait_protected(node, LINK, &[])?;
    run(node, 0, "link promote east-west --topics shop-* --yes --wait=2m")?;
    wait_protected(node, LINK, &["STOPPED", "ACTIVE_AT_SOURCE"])?;
    run(node, 1, "link sync-offsets east-west --late audit")?;
    audit.leave()?;

    commit_offsets(&clusters.east.bootstrap, GROUP, SHOP, &[(0, 9)])?;
    run(node, 0, &format!("{SYNC_LATE} --dry-run"))?;
    check_offset(clusters, SHOP, 4)?;
    run(node, 0, SYNC_LATE)?;
    check_offset(clusters, SHOP, 9)
}

/// The group has a member at the destination, so the wave cannot give it its offset.
fn move_a_group_too_early(node: &Node, clusters: &Clusters) -> Result<()> {
    let wave = "link promote east-west --topics mail-* --yes --wait=2m";
    let member = Member::join(&clusters.west.bootstrap, GROUP, SHOP, &[])?;
    commit_offsets(&clusters.east.bootstrap, GROUP, MAIL, &[(0, 7)])?;
    run(node, 1, wave)?;
    commit_offsets(&clusters.east.bootstrap, GROUP, MAIL, &[(0, 8)])?;
    run(node, 1, SYNC_LATE)?;
    member.leave()?;
    run(node, 0, SYNC_LATE)?;
    wait_protected(node, LINK, &["STOPPED"])?;
    run(node, 0, wave)?;
    check_offset(clusters, MAIL, 8)
}

fn check_offset(clusters: &Clusters, topic: &str, expected: i64) -> Result<()> {
    let found = committed_offsets(&clusters.west.bootstrap, GROUP, topic, 1)?;
    ensure!(found.get(&0) == Some(&expected), "the group is at {found:?} in {topic}, not at {expected}");
    Ok(())
}

/// Waits until the link is PROTECTED, and lists these codes.
fn wait_protected(node: &Node, link: &str, notices: &[&str]) -> Result<()> {
    let destination = if link == LINK { "west" } else { "east" };
    wait_until(&format!("'{link}' is PROTECTED with {notices:?}"), LIMIT, || {
        let row = node.get_json(&format!("/kafka/v3/clusters/{destination}/links/{link}"))?;
        let protection = &row["protection"];
        let risks: &[Value] = protection["risks"].as_array().context("the link has no list of risks")?;
        let has_notices = notices.iter().all(|code| risks.iter().any(|risk| risk["code"] == *code));
        ensure!(protection["level"] == "PROTECTED" && has_notices, "{protection:#}");
        Ok(())
    })
}
