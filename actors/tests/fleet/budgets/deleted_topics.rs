//! Tests a link whose source deletes and recreates topics (ADR 30).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use broker::{Acl, ApiKey, Caller, Cluster, Fault, TopicConfigs};
use catalog::cuts::Verdict;
use catalog::deleted_topics::DeletionStep;
use catalog::link_operation::{OperationRequest, Phase, ReverseLink, TopicFailback};
use catalog::risks::RiskKind;
use catalog::{Action, Link, LinkId, MirrorKey, MirrorStatus};
use kafka_protocol::messages as m;
use tokio::time::sleep;

use super::link::{LinkFleet, READ, RECORDS, Shape, allows_writes, committed, grant, new_link, topic};
use crate::SECOND;

const RETENTION: &str = "deleted.topic.retention.ms";
/// Lockstep has taken every step that it is going to take after this time.
const LONG: Duration = Duration::from_secs(90);

async fn protected(topics: usize) -> LinkFleet {
    LinkFleet::protected(Shape { delay_max: Duration::ZERO, ..Shape::of(topics) }).await
}

fn delete(cluster: &Cluster, number: usize) {
    cluster.with(|state| state.delete_topic(&topic(number))).expect("a topic");
}

fn end(cluster: &Cluster, number: usize) -> Option<i64> {
    cluster.with(|state| Some(state.partition(&topic(number), 0)?.log.end()))
}

fn create(world: &LinkFleet, number: usize, batches: usize) {
    world.east.with(|state| state.create_topic(&topic(number), 2, 1, TopicConfigs::default()));
    (0..batches).for_each(|_| world.append(&world.east, &topic(number)));
}

fn key(world: &LinkFleet, number: usize) -> MirrorKey {
    world.link().key(&topic(number).into())
}

fn set(world: &LinkFleet, key: &str, value: &str) {
    let link = world.link();
    let mut configs = link.configs.clone();
    configs.insert(key.into(), value.into());
    let alter = Action::AlterLinkConfigs { link: link.id.clone(), expected: link.own_configs(), configs };
    world.consensus.apply(alter).expect("accepted");
}

async fn until_kept(world: &LinkFleet, count: usize) {
    world.wait_until("the link keeps the expected copies", || world.link().kept_copies.len() == count).await;
}

#[track_caller]
fn assert_succeeded(world: &LinkFleet) {
    let operation = world.link().operations.latest.clone().expect("an operation");
    assert!(matches!(operation.phase, Phase::Ended { .. }) && !operation.has_failed(), "{operation:?}");
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_deleted_topic_holds_back_no_offsets_and_no_promotion() {
    let world = protected(4).await;
    delete(&world.east, 0);
    world.commit(&world.east, "group-0", &topic(1), RECORDS);
    sleep(20 * SECOND).await;
    assert_eq!(committed(&world.west, "group-0", &topic(1)), Some(RECORDS));
    world.operate(OperationRequest::Promote { blocks_writes: true, back: None }).await;
    assert_succeeded(&world);
    assert_eq!(end(&world.west, 0), Some(RECORDS));
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_reversal_ends_whenever_either_side_deletes_a_topic() {
    let world = protected(6).await;
    let back = new_link(LinkId("back".into()), "west", "east");
    let back_id = back.id.clone();
    world.request(OperationRequest::Promote { blocks_writes: true, back: Some(ReverseLink::New(back)) });
    delete(&world.east, 0);
    world.west_wire.set_delay_max(SECOND / 2);
    let is_final = || world.link().mirrors.values().all(|mirror| mirror.is_fenced());
    world.wait_until("the stops are final", is_final).await;
    delete(&world.east, 1);
    delete(&world.west, 2);
    world.wait_until_ended().await;
    assert_succeeded(&world);
    sleep(LONG).await;
    assert_eq!([0, 1, 2].map(|number| end(&world.east, number)), [None, Some(RECORDS), Some(RECORDS)]);
    assert_eq!(world.consensus.catalog().links[&back_id].mirrors.len(), 4);
    world.append(&world.west, &topic(0));
    world.wait_until("a copy that is in use is protected", || end(&world.east, 0) == Some(2 * RECORDS)).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_failover_lands_on_its_cut_and_stops_the_copy_for_good() {
    let world = protected(4).await;
    world.east.with(|state| state.keep_coordinator_logs());
    crate::cuts::stage_all(&world.consensus);
    world.wait_until("the link has a cut", || world.link().has_consistent_cut()).await;
    delete(&world.east, 0);
    world.append(&world.east, &topic(1));
    sleep(30 * SECOND).await;
    assert_eq!(end(&world.west, 1), Some(2 * RECORDS));
    world.operate(OperationRequest::FailOver).await;
    assert_eq!(world.count(MirrorStatus::Stopped), 4);
    assert!(matches!(world.link().mirrors[&*topic(1)].cut.verdict, Some(Verdict::Consistent { .. })));
    assert!(allows_writes(&world.west, &topic(0)));
    set(&world, RETENTION, "0");
    sleep(LONG).await;
    assert!(end(&world.west, 0) >= Some(RECORDS));
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_successor_replaces_only_a_copy_that_is_empty_or_given_up() {
    let world = protected(4).await;
    create(&world, 4, 0);
    world.wait_until("the empty topic has a mirror", || world.count(MirrorStatus::Active) == 5).await;
    for number in [0, 1, 2, 4] {
        delete(&world.east, number);
        create(&world, number, 3);
    }
    until_kept(&world, 4).await;
    delete(&world.west, 2);
    sleep(LONG).await;
    let batches = || [0, 1, 2, 4].map(|number| end(&world.west, number).unwrap_or(0) / RECORDS);
    assert_eq!(batches(), [1, 1, 3, 3]);
    let link = world.link();
    assert_eq!(link.risks[&RiskKind::TopicNotMirrored].observed.topics.count, 2);
    world.append(&world.west, &topic(1));
    world.commit(&world.east, "group-0", &topic(0), 2);
    for copy in link.kept_copies.values() {
        world
            .consensus
            .apply(link.deletion_command(copy, DeletionStep::RequestReplacement))
            .expect("accepted");
    }
    sleep(LONG).await;
    assert_eq!(batches(), [3, 2, 3, 3]);
    assert_eq!(["group-0", "group-1"].map(|group| committed(&world.west, group, &topic(0))), [Some(2), None]);
    assert!(!allows_writes(&world.west, &topic(0)));
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn copies_expire_in_bulk_unless_most_topics_were_deleted() {
    let world = protected(60).await;
    set(&world, Link::DELETION_DELAY_KEY, "0");
    set(&world, RETENTION, "100000");
    delete(&world.east, 0);
    sleep(LONG).await;
    assert_eq!(end(&world.west, 0), Some(RECORDS));
    until_kept(&world, 0).await;
    assert_eq!(end(&world.west, 0), None);
    // No single round sees more than a third of the topics go.
    for wave in [1..20, 20..41] {
        wave.for_each(|number| delete(&world.east, number));
        sleep(60 * SECOND).await;
    }
    sleep(LONG).await;
    assert!((1..60).all(|number| end(&world.west, number) == Some(RECORDS)));
    set(&world, "deleted.topic.delete.max.percent", "100");
    let cost = world.measure(until_kept(&world, 0)).await;
    assert_eq!(cost.requests_of(ApiKey::DeleteTopics), 1, "{cost}");
    assert!(cost.entries <= 10, "{cost}");
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_refused_deletion_leaves_the_copy_to_a_failover_and_is_repeated() {
    let world = protected(2).await;
    let is_granted = Arc::new(AtomicBool::new(false));
    let has_grant = is_granted.clone();
    world.west.interceptors().add(move |_: &Caller, _: &m::DeleteTopicsRequest| {
        if has_grant.load(Ordering::Relaxed) {
            return Fault::Pass;
        }
        let refused = m::delete_topics_response::DeletableTopicResult::default()
            .with_error_code(kafka::ErrorCode::TOPIC_AUTHORIZATION_FAILED.0);
        Fault::Answer(m::DeleteTopicsResponse::default().with_responses(vec![refused]))
    });
    set(&world, Link::DELETION_DELAY_KEY, "0");
    set(&world, RETENTION, "0");
    delete(&world.east, 0);
    let cost = world.measure(sleep(50 * SECOND)).await;
    assert_eq!(cost.requests_of(ApiKey::DeleteTopics), 1, "{cost}");
    assert_eq!(world.link().copies_to_fail_over().count(), 1);
    is_granted.store(true, Ordering::Relaxed);
    until_kept(&world, 0).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_mirror_that_was_retired_by_mistake_continues() {
    let world = protected(2).await;
    set(&world, RETENTION, "0");
    let link = world.link();
    let mirror = &link.mirrors[&*topic(0)];
    let retire = DeletionStep::Retire { is_routine: true, has_successor: true };
    world.consensus.apply(link.deletion_command(mirror, retire)).expect("accepted");
    world.append(&world.east, &topic(0));
    world.wait_until("the mirror continues", || end(&world.west, 0) == Some(2 * RECORDS)).await;
    assert_eq!(world.link().mirrors[&*topic(0)].destination_topic_id, mirror.destination_topic_id);
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_deleted_mirror_is_remembered_only_while_its_topics_exist() {
    let world = protected(4).await;
    world.consensus.apply(Action::FailOverMirror { mirror: key(&world, 0) }).expect("accepted");
    world.wait_until("the mirror has stopped", || world.count(MirrorStatus::Stopped) == 1).await;
    world.consensus.apply(Action::DeleteMirror { mirror: key(&world, 0) }).expect("accepted");
    let prefixed = Acl { pattern_type: 4, ..grant("topic-", READ) };
    world.east.with(|state| state.acls.as_mut().expect("ACLs").insert(prefixed.clone()));
    let has = |acl: &Acl| world.west.with(|state| state.acls.as_ref().expect("ACLs").contains(acl));
    sleep(LONG).await;
    assert_eq!([&prefixed, &grant(&topic(1), READ)].map(has), [false, true]);
    delete(&world.west, 0);
    sleep(LONG).await;
    assert!(has(&prefixed));
    assert!(!world.link().risks.contains_key(&RiskKind::AccessNotCopied));
    assert_eq!(end(&world.west, 0), None);
    delete(&world.east, 0);
    create(&world, 0, 3);
    world.wait_until("the successor is mirrored", || end(&world.west, 0) == Some(3 * RECORDS)).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_former_source_is_replaced_only_if_all_its_records_were_mirrored() {
    let world = protected(4).await;
    world.operate(OperationRequest::FailOver).await;
    world.append(&world.east, &topic(1));
    (0..3).for_each(|number| delete(&world.west, number));
    let mut new = new_link(LinkId("back".into()), "west", "east");
    new.configs.insert(RETENTION.into(), "0".into());
    let back_id = new.id.clone();
    let back = || world.consensus.catalog().links[&back_id].clone();
    let topics = world.topics().map(|name| (name.into(), TopicFailback::Reverse)).collect();
    world.operate(OperationRequest::Failback { back: ReverseLink::New(new), topics }).await;
    assert_succeeded(&world);
    let outcomes = format!("{:?}", world.link().operations.latest);
    assert_eq!(outcomes.matches("10 offsets that were never mirrored").count(), 1, "{outcomes}");
    for number in [0, 1] {
        world.west.with(|state| state.create_topic(&topic(number), 1, 1, TopicConfigs::default()));
        (0..3).for_each(|_| world.append(&world.west, &topic(number)));
    }
    let superseded = || back().kept_copies.values().filter(|copy| copy.has_successor()).count();
    world.wait_until("both successors are known", || superseded() == 2).await;
    let replace = |number: usize| {
        let link = back();
        let copy = &link.kept_copies[&*topic(number)];
        world.consensus.apply(link.deletion_command(copy, DeletionStep::RequestReplacement))
    };
    assert!(replace(1).is_err());
    sleep(LONG).await;
    let batches = || [0, 1, 2].map(|number| end(&world.east, number).unwrap_or(0) / RECORDS);
    assert_eq!(batches(), [1, 2, 1]);
    replace(0).expect("accepted");
    sleep(LONG).await;
    assert_eq!(batches(), [3, 2, 1]);
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_topic_that_a_failback_leaves_out_holds_back_no_acl() {
    let world = protected(2).await;
    let new = new_link(LinkId("back".into()), "west", "east");
    let back_id = new.id.clone();
    world
        .operate(OperationRequest::Promote { blocks_writes: false, back: Some(ReverseLink::New(new)) })
        .await;
    let request_on_back = |request: OperationRequest| {
        world.consensus.apply(Action::RequestOperation { link: back_id.clone(), request }).expect("accepted");
    };
    request_on_back(OperationRequest::FailOver);
    sleep(LONG).await;
    delete(&world.east, 0);
    let topics = world.topics().map(|name| (name.into(), TopicFailback::Reverse)).collect();
    request_on_back(OperationRequest::Failback {
        back: ReverseLink::Existing(world.link().id.clone()),
        topics,
    });
    world.wait_until("the other topic is mirrored again", || world.count(MirrorStatus::Active) == 1).await;
    let prefixed = Acl { pattern_type: 4, ..grant("topic-", READ) };
    world.east.with(|state| state.acls.as_mut().expect("ACLs").insert(prefixed.clone()));
    let has_arrived = || world.west.with(|state| state.acls.as_ref().expect("ACLs").contains(&prefixed));
    world.wait_until("the pattern has arrived", has_arrived).await;
}
