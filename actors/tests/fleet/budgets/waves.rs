//! Tests a wave, what it shares with the rest of its link, and the groups that follow it late.

use std::collections::BTreeSet;
use std::sync::Arc;

use actors::lifecycle::preflight::wave::shared;
use actors::sync::group_offsets::commands::{late, reset};
use broker::{Acl, TopicConfigs};
use catalog::link_operation::OperationRequest;
use catalog::risks::RiskKind;
use catalog::{Action, Link, MirrorStatus};
use data_path::config::client::client_configs;
use kafka::Client;
use tokio::time::sleep;

use super::link::{
    LinkFleet, PREFIXED, READ, RECORDS, Shape, TOPIC_PREFIX, allows_writes, committed, grant, topic,
};
use super::offsets::configure;
use crate::SECOND;
use crate::fake_consensus::fixed_port;

const CUT_OVER: OperationRequest = OperationRequest::Promote { blocks_writes: true, back: None };
/// This group reads the first three topics.
const GROUP: &str = "group-0";

fn first_two() -> BTreeSet<Arc<str>> {
    [topic(0).into(), topic(1).into()].into()
}

fn wave(promotion: OperationRequest) -> OperationRequest {
    OperationRequest::Wave { topics: first_two(), request: Box::new(promotion) }
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_wave_stops_beside_busy_topics_and_the_link_goes_on() {
    let world = LinkFleet::protected(Shape::of(6)).await;
    let write_until_ended = async |number| {
        for _ in 0..60 {
            world.append(&world.east, &topic(number));
            sleep(SECOND).await;
            if world.link().running_operation().is_none() {
                return;
            }
        }
        panic!("the wave waits for {:?}", world.first_wait());
    };
    world.request(wave(OperationRequest::PromoteWithin { block_timeout_ms: 15_000, back: None }));
    write_until_ended(1).await;
    assert_eq!(world.count(MirrorStatus::Active), 6, "the timeout cancels the whole wave");
    world.wait_until("the block is lifted", || allows_writes(&world.east, &topic(0))).await;

    world.request(wave(CUT_OVER));
    write_until_ended(2).await;
    for (number, topic) in world.topics().enumerate() {
        assert_eq!(allows_writes(&world.west, &topic), number < 2, "{topic} in west");
        assert_eq!(allows_writes(&world.east, &topic), number >= 2, "{topic} in east");
    }
    world.east.with(|state| state.create_topic("new", 1, 1, TopicConfigs::default()));
    world.wait_until("the new topic is mirrored", || world.count(MirrorStatus::Active) == 5).await;
    world.operate(CUT_OVER).await;
    world.assert_cut_over();
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_spanning_pattern_is_named_and_its_changes_lower_the_protection() {
    let world = LinkFleet::protected(Shape::of(6)).await;
    let pattern = Acl { pattern_type: PREFIXED, principal: "User:audit".into(), ..grant(TOPIC_PREFIX, READ) };
    let set = |cluster: &broker::Cluster, is_granted: bool| {
        cluster.with(|state| {
            let acls = state.acls.get_or_insert_default();
            if is_granted { acls.insert(pattern.clone()) } else { acls.remove(&pattern) }
        })
    };
    set(&world.east, true);
    let is_copied = || world.west.with(|state| state.acls.iter().any(|acls| acls.contains(&pattern)));
    world.wait_until("the pattern is copied", is_copied).await;
    let catalog = world.consensus.catalog();
    let (source, _) = client_configs(&catalog, &world.link()).expect("valid");
    let source = Client::for_cluster(source, world.dial(), world.link().source_cluster_id.clone());
    let found = shared(&source, &catalog, &world.link(), &first_two()).await;
    let found = found.listed;
    assert_eq!(found.groups, [GROUP, "group-2"], "{found:?}");
    assert!(matches!(&found.grants[..], [only] if only.contains("User:audit")), "{found:?}");

    world.operate(wave(CUT_OVER)).await;
    let has_risk = || world.link().risks.contains_key(&RiskKind::AccessNotCopied);
    for is_granted in [false, true] {
        assert!(!has_risk(), "{:?}", world.link().risks);
        set(&world.east, is_granted);
        world.wait_until("the change is a risk", has_risk).await;
        set(&world.west, is_granted);
        world.wait_until("the risk has ended", || !has_risk()).await;
    }
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_late_group_moves_forward_but_not_over_its_own_commit_or_the_mirrored_records() {
    let world = LinkFleet::protected(Shape::of(6)).await;
    world.request(wave(CUT_OVER));
    // Only the stop saves a commit that is this recent.
    sleep(8 * SECOND).await;
    world.commit_all(&world.east, 6);
    world.wait_until_ended().await;
    world.commit(&world.west, GROUP, &topic(1), 7);
    world.append(&world.west, &topic(0));
    for (at_source, is_dry_run, expected) in
        [(8, true, 6), (8, false, 8), (3, false, 8), (RECORDS + 5, false, RECORDS)]
    {
        world.commit_all(&world.east, at_source);
        // The saves of the other mirrors must not drop the records of the wave.
        sleep(20 * SECOND).await;
        let (catalog, link) = (world.consensus.catalog(), world.link());
        let synced = late::sync(&world.clients(), &fixed_port(&catalog), &catalog, &link, GROUP, is_dry_run)
            .await
            .expect("synced");
        let found = [0, 1].map(|number| committed(&world.west, GROUP, &topic(number)));
        assert_eq!(found, [Some(expected), Some(7)], "{synced:?}");
        world
            .consensus
            .apply(Action::SavePositions { link: link.id.clone(), updates: synced.positions })
            .expect("accepted");
    }
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_command_commits_nothing_if_its_topic_changes_after_its_plan() {
    let world = LinkFleet::protected(Shape::of(6)).await;
    let (running, id) = (world.consensus.catalog(), world.link().id.clone());
    world.operate(wave(CUT_OVER)).await;
    let (promoted, clients) = (world.consensus.catalog(), world.clients());

    world.commit(&world.east, GROUP, &topic(0), 8);
    for (applied, holds) in [(&running, false), (&promoted, true)] {
        let port = fixed_port(applied);
        let result = late::sync(&clients, &port, &promoted, &promoted.links[&id], GROUP, false).await;
        assert_eq!(format!("{result:?}").contains("the link changed"), !holds, "{result:?}");
        assert_eq!(committed(&world.west, GROUP, &topic(0)) == Some(8), holds, "{result:?}");
    }

    // The source lacks this group, so a reset removes its offset.
    let stray = "group-stray";
    world.commit(&world.west, stray, &topic(0), 7);
    for (applied, holds) in [(&promoted, false), (&running, true)] {
        let port = fixed_port(applied);
        let result = reset::reset(&clients, &port, &running, &running.links[&id], stray).await;
        assert_eq!(format!("{result:?}").contains("the link changed"), !holds, "{result:?}");
        assert_eq!(committed(&world.west, stray, &topic(0)) == Some(7), !holds, "{result:?}");
    }
}

async fn ordered_link_after_a_wave() -> LinkFleet {
    let world = LinkFleet::protected(Shape::of(6)).await;
    configure(&world, Link::CONSISTENCY_KEY, Link::ORDERED);
    sleep(10 * SECOND).await;
    world.operate(wave(CUT_OVER)).await;
    world
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn an_ordered_link_keeps_its_promise_until_a_source_topic_of_a_wave_grows() {
    let world = ordered_link_after_a_wave().await;
    let sync = async |offset| {
        world.commit(&world.east, GROUP, &topic(2), offset);
        let is_synced = || committed(&world.west, GROUP, &topic(2)) == Some(offset);
        world.wait_until("the offset is synced", is_synced).await;
        world.link().mirrors.values().filter(|mirror| mirror.ordering.withdraws_promise()).count()
    };
    world.east.with(|state| drop(state.delete_topic(&topic(0))));
    assert_eq!(sync(6).await, 0);
    world.append(&world.east, &topic(1));
    assert_eq!(sync(7).await, 1);
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_late_group_of_an_ordered_link_waits_for_its_results() {
    let world = ordered_link_after_a_wave().await;
    world.west_wire.stall_for(15 * SECOND);
    world.append(&world.east, &topic(5));
    world.commit(&world.east, GROUP, &topic(0), 8);
    for is_mirrored in [false, true] {
        let (catalog, link) = (world.consensus.catalog(), world.link());
        let synced = late::sync(&world.clients(), &fixed_port(&catalog), &catalog, &link, GROUP, false)
            .await
            .expect("read");
        assert_eq!(synced.result.problems.is_empty(), is_mirrored, "{synced:?}");
        assert_eq!(committed(&world.west, GROUP, &topic(0)) == Some(8), is_mirrored, "{synced:?}");
        sleep(40 * SECOND).await;
    }
}
