//! The cost of the ACL sync, and of the write patterns of a whole link.

use std::collections::BTreeSet;

use broker::{Acl, ApiKey, TopicConfigs};
use catalog::MirrorStatus;
use catalog::link_operation::OperationRequest;
use tokio::time::sleep;

use super::link::{LinkFleet, Shape, TOPIC_PREFIX, WRITE, allows_writes, grant, topic};
use crate::SECOND;

fn write_pattern(principal: &str) -> Acl {
    const PREFIXED: i8 = 4;
    Acl { pattern_type: PREFIXED, principal: principal.into(), ..grant(TOPIC_PREFIX, WRITE) }
}

#[tokio::test(start_paused = true)]
async fn a_new_link_deletes_no_acl_and_only_its_manager_reads_them() {
    let world = LinkFleet::start(Shape::of(60)).await;
    let protect = async {
        world.protect().await;
        sleep(20 * SECOND).await;
    };
    assert_eq!(world.measure(protect).await.requests_of(ApiKey::DeleteAcls), 0);
    assert!(!world.topics().any(|topic| allows_writes(&world.west, &topic)));
    let reads = world.measure(sleep(60 * SECOND)).await.requests_of(ApiKey::DescribeAcls);
    println!("{reads} reads in an idle minute");
    // Twelve rounds read both clusters, and the questions about the authorizers' rules add a few reads.
    assert!((22..=36).contains(&reads), "{reads}");
}

#[tokio::test(start_paused = true)]
async fn the_stop_of_a_whole_link_expands_no_pattern() {
    for request in
        [OperationRequest::FailOver, OperationRequest::Promote { blocks_writes: false, back: None }]
    {
        let world = LinkFleet::protected(Shape::of(60)).await;
        let patterns = (0..400).map(|number| write_pattern(&format!("User:{number}")));
        world.east.with(|state| state.acls.get_or_insert_default().extend(patterns));
        sleep(10 * SECOND).await;
        let cost = world.measure(world.operate(request)).await;
        println!("{cost}");
        let at_source = world.east.with(|state| state.acls.clone()).unwrap_or_default();
        let at_destination = world.west.with(|state| state.acls.clone()).unwrap_or_default();
        assert_eq!(at_source.symmetric_difference(&at_destination).count(), 0);
        assert!(cost.requests_of(ApiKey::CreateAcls) <= 6, "{cost}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_mirror_is_never_open_and_the_stopped_topics_are_never_closed() {
    let world = LinkFleet::protected(Shape::of(4)).await;
    world.east.with(|state| state.acls = Some(BTreeSet::from([write_pattern("User:app")])));
    sleep(20 * SECOND).await;
    let link = world.link();
    for name in link.mirrors.keys() {
        world.consensus.apply(catalog::Action::FailOverMirror { mirror: link.key(name) }).expect("accepted");
    }
    let new_topic = topic(4);
    world.wait_until("the pattern has arrived", || allows_writes(&world.west, &new_topic)).await;
    world.west_wire.stall_from(ApiKey::DeleteAcls);
    world.east.with(|state| state.create_topic(&new_topic, 1, 1, TopicConfigs::default()));
    world.append(&world.east, &new_topic);
    let is_active = || {
        let exists = world.west.with(|state| state.topic(&new_topic).is_some());
        assert!(!(exists && allows_writes(&world.west, &new_topic)), "the new mirror is open");
        assert!(world.topics().all(|topic| allows_writes(&world.west, &topic)));
        world.count(MirrorStatus::Active) == 1
    };
    world.wait_until("the new mirror is active", is_active).await;
    assert!(world.west_wire.has_stalled());
}
