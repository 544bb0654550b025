//! Tests a mirror that waits for prepared directories.

use broker::{Caller, Fault};
use catalog::link_operation::OperationRequest;
use catalog::preparation::{PreparationPhase, PreparationRequest};
use catalog::{Action, MirrorStatus, MirrorTopic, ProducerIdentity, TopicId};
use kafka::record::filler::prefix_filler_batch;
use kafka_protocol::messages::{InitProducerIdRequest, ProduceRequest};

use crate::SECOND;
use crate::budgets::revert;
use crate::clusters::{TOPIC, append, mirror};
use crate::world::{TestFleet, node};

const START: i64 = 1_000_000_000_000;

/// Starts a fleet whose link prepares, with a new mirror of two partitions that start at `offset`.
async fn start_at(offset: i64) -> TestFleet {
    let world = TestFleet::start_with_delay(3, 2, SECOND / 1_000).await;
    world.consensus.apply(Action::DeleteMirror { mirror: mirror() }).expect("accepted");
    world.east.with(|state| {
        state.delete_topic(TOPIC);
        (0..2).for_each(|partition| state.prepare_directory(TOPIC, partition, offset));
        state.create_topic(TOPIC, 2, 1, Default::default());
    });
    world.write_once();
    request(&world, PreparationRequest::Begin);
    world.consensus.apply(world.commands().pop().expect("a mirror")).expect("accepted");
    world
}

async fn waiting() -> TestFleet {
    let world = start_at(START).await;
    until_operator(&world).await;
    world
}

/// Continues with only partition 0 prepared.
async fn unprepared() -> TestFleet {
    let world = waiting().await;
    continue_with(&world, 1);
    until_operator(&world).await;
    let Some(PreparationPhase::Unprepared { partitions, .. }) = stored(&world).preparation_phase().cloned()
    else {
        panic!("{:?}", stored(&world))
    };
    assert_eq!(Vec::from_iter(partitions.iter().map(|found| (found.partition, found.offset))), [(1, 0)]);
    world
}

fn stored(world: &TestFleet) -> MirrorTopic {
    MirrorTopic::clone(world.consensus.catalog().mirror(&mirror()).expect("a mirror"))
}

fn request(world: &TestFleet, request: PreparationRequest) {
    world.consensus.apply(Action::RequestPreparation { link: mirror().link, request }).expect("accepted");
}

fn continue_with(world: &TestFleet, prepared: usize) {
    world
        .west
        .with(|state| (0..prepared).for_each(|partition| state.prepare_directory(TOPIC, partition, START)));
    request(world, PreparationRequest::Continue);
}

async fn until_operator(world: &TestFleet) {
    world.until("the mirror waits", 60 * SECOND, || stored(world).awaits_preparation()).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_short_prefix_does_not_wait() {
    let world = start_at(1_000).await;
    world.west.interceptors().add(|_: &Caller, _: &InitProducerIdRequest| Fault::Delay(2 * SECOND));
    let is_measured = || stored(&world).preparation_phase() != Some(&PreparationPhase::Measuring);
    world.until("the decision", 60 * SECOND, is_measured).await;
    assert_eq!(stored(&world).producer, None, "the script does not wait for the rest of the set-up");
    world.until("the copy", 60 * SECOND, || world.is_caught_up()).await;
    assert_eq!(stored(&world).preparation, None);
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_topic_waits_through_a_change_of_manager_and_later_topics_do_not_wait() {
    let world = waiting().await;
    world.consensus.set_leader(Some(node(2)));
    world.consensus.cut_off(node(1));
    tokio::time::sleep(60 * SECOND).await;
    assert!(stored(&world).managing_node().is_some_and(|manager| manager != node(1)));
    assert_eq!(world.mirror_end(0), -1, "the topic does not exist");
    continue_with(&world, 2);
    world.wait_until_exact(60 * SECOND).await;
    assert_eq!(stored(&world).preparation_phase(), Some(&PreparationPhase::Prepared));
    assert_eq!(stored(&world).display_status(), "ACTIVE");
    assert!(!world.consensus.catalog().links[&mirror().link].is_preparing);
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn an_unprepared_topic_can_be_prepared_again() {
    let world = unprepared().await;
    request(&world, PreparationRequest::Again);
    // Neither a fill nor a former manager may start a topic that is being deleted.
    request(&world, PreparationRequest::Fill);
    let producer = ProducerIdentity { producer_id: 1, producer_epoch: 0 };
    let late = Action::MirrorReady { mirror: mirror(), destination_topic_id: TopicId::NONE, producer };
    assert!(world.consensus.apply(late).is_err());
    until_operator(&world).await;
    assert_eq!(world.mirror_end(0), -1);
    continue_with(&world, 2);
    world.wait_until_exact(60 * SECOND).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn an_unprepared_topic_is_filled_only_on_request() {
    let world = unprepared().await;
    world.west.interceptors().add(|_: &Caller, _: &ProduceRequest| Fault::Delay(SECOND));
    request(&world, PreparationRequest::Continue);
    tokio::time::sleep(60 * SECOND).await;
    assert_eq!([world.mirror_end(0), world.mirror_end(1)], [START, 0]);
    let before = stored(&world);
    request(&world, PreparationRequest::Fill);
    let assignment_epoch = before.manager_assignment().expect("a manager").epoch;
    let next = before.preparation.expect("a preparation").next(PreparationPhase::Waiting);
    assert!(
        world
            .consensus
            .apply(Action::ReportPreparation { mirror: mirror(), assignment_epoch, next })
            .is_err()
    );
    world.until("the fill", 60 * SECOND, || world.mirror_end(0) > START && world.mirror_end(1) > 0).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn preparing_again_deletes_no_record() {
    let world = unprepared().await;
    let batch = prefix_filler_batch(0, 1, 0, false).rewrite_header(-1, -1, -1);
    append(&world.west, 1, &[&batch.head[..], &batch.payload].concat().into(), 0);
    request(&world, PreparationRequest::Again);
    world.until("the refusal", 60 * SECOND, || stored(&world).status == MirrorStatus::Failed).await;
    assert_eq!(world.mirror_end(1), 1);
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_waiting_topic_refuses_a_promotion_and_is_lost_in_a_failover() {
    let world = waiting().await;
    let start = |request| world.consensus.apply(Action::RequestOperation { link: mirror().link, request });
    let refusal = start(OperationRequest::Promote { blocks_writes: false, back: None }).expect_err("refused");
    assert!(refusal.to_string().contains("link prepare"), "{refusal}");
    start(OperationRequest::FailOver).expect("accepted");
    tokio::time::sleep(30 * SECOND).await;
    let link = world.consensus.catalog().links[&mirror().link].clone();
    assert!(link.mirrors.is_empty() && !link.is_preparing && link.running_operation().is_none());
    assert_eq!(world.mirror_end(0), -1);
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_revert_keeps_a_prepared_topic_or_waits_for_new_directories() {
    let world = waiting().await;
    continue_with(&world, 2);
    world.wait_until_exact(60 * SECOND).await;
    revert::fail_over(&world).await;
    revert::start(&world, &revert::plan(&world).await, true);
    revert::until_done(&world).await;
    world.write_once();
    world.wait_until_exact(60 * SECOND).await;

    revert::fail_over(&world).await;
    let batch = prefix_filler_batch(0, 1, 0, false).rewrite_header(-1, -1, -1);
    append(&world.west, 1, &[&batch.head[..], &batch.payload].concat().into(), 0);
    let plans = revert::plan(&world).await;
    assert_eq!(Vec::from_iter(plans[0].partitions().iter().map(|lost| lost.offsets())), [0, 1]);
    revert::start(&world, &plans, true);
    until_operator(&world).await;
    assert_eq!(world.mirror_end(0), -1, "the topic is deleted");
    continue_with(&world, 2);
    revert::until_done(&world).await;
    world.wait_until_exact(60 * SECOND).await;
}
