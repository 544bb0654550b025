//! Tests the promotion of a link up to the point at which it is final.

use std::time::Duration;

use actors::lifecycle::link_operation::TASK;
use broker::{Caller, Fault};
use catalog::link_operation::OperationRequest;
use kafka_protocol::messages::OffsetFetchRequest;
use tokio::time::sleep;

use super::link::{LinkFleet, Shape, allows_writes, topic};
use crate::SECOND;
use crate::world::node;

const CUT_OVER: OperationRequest = OperationRequest::Promote { blocks_writes: true, back: None };

fn fenced(world: &LinkFleet) -> usize {
    world.link().mirrors.values().filter(|mirror| mirror.is_fenced()).count()
}

fn remarks(world: &LinkFleet) -> Vec<String> {
    let engines = (1..=world.shape.nodes).map(|id| world.consensus.engine(node(id)));
    let tasks = engines.flat_map(|engine| engine.status_registry().tasks(&world.link().id));
    let problems = tasks.filter(|task| task.name == TASK).flat_map(|task| task.problems);
    problems.filter(|problem| !problem.is_error()).map(|remark| remark.detail).collect()
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_cut_over_is_final_right_after_the_quiet_time() {
    let world = LinkFleet::protected(Shape { delay_max: Duration::ZERO, ..Shape::of(6) }).await;
    world.request(CUT_OVER);
    sleep(SECOND / 10).await;
    assert!(!allows_writes(&world.east, &topic(0)));
    sleep(99 * SECOND / 10).await;
    assert_eq!(fenced(&world), 0);
    sleep(3 * SECOND / 10).await;
    assert_eq!(fenced(&world), 6, "{:?}", world.first_wait());
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn one_busy_topic_holds_all_and_is_named() {
    let world = LinkFleet::protected(Shape::of(6)).await;
    world.request(CUT_OVER);
    for _ in 0..3 {
        world.append(&world.east, &topic(4));
        sleep(9 * SECOND).await;
    }
    assert_eq!(fenced(&world), 0);
    assert_eq!(remarks(&world), ["10 s without a write to topic 'topic-4' at the source"]);
    world.wait_until_ended().await;
    world.assert_cut_over();
    assert_eq!(remarks(&world), [""; 0]);
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_link_whose_offsets_cannot_be_read_stays_held_and_can_be_cancelled() {
    let world = LinkFleet::protected(Shape::of(6)).await;
    world.east.interceptors().add(|_: &Caller, _: &OffsetFetchRequest| Fault::Drop);
    world.request(CUT_OVER);
    sleep(40 * SECOND).await;
    assert!(world.link().holds_promotion(&topic(0)));
    world.request(OperationRequest::CancelPromotion);
    world
        .wait_until("the block is lifted", || world.topics().all(|topic| allows_writes(&world.east, &topic)))
        .await;
    assert_eq!(remarks(&world), [""; 0]);
}
