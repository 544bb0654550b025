//! Tests when a failover blocks the source that responds again, and when it must not.

use std::time::Duration;

use broker::Stop;
use catalog::Action;
use catalog::events::LinkName;
use catalog::link_operation::OperationRequest;
use data_path::clusters::recovery_store;
use kafka::{Client, ClientConfig};
use tokio::time::sleep;

use crate::SECOND;
use crate::budgets::link::{LinkFleet, Shape, allows_writes, topic};
use crate::world::node;

const CUT: Duration = Duration::from_secs(100);

async fn start() -> LinkFleet {
    LinkFleet::protected(Shape { nodes: 1, delay_max: Duration::ZERO, ..Shape::of(2) }).await
}

fn restart_source(world: &LinkFleet) {
    world.east.stop_broker(1, Stop::Clean);
    world.east.start_broker(1);
}

/// Waits for the decision, and says for each topic whether the source still accepts writes.
async fn open_after_return(world: &LinkFleet) -> [bool; 2] {
    let is_decided = || world.link().mirrors.values().all(|mirror| mirror.return_block.is_none());
    world.wait_until("the source has returned", is_decided).await;
    sleep(5 * SECOND).await;
    [0, 1].map(|number| allows_writes(&world.east, &topic(number)))
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_source_that_was_down_is_blocked_where_clients_have_moved() {
    for (request, open) in
        [(OperationRequest::FailOverAndBlock, [false, true]), (OperationRequest::FailOver, [true; 2])]
    {
        let world = start().await;
        world.east.stop_broker(1, Stop::Clean);
        world.operate(request).await;
        world.append(&world.west, &topic(0));
        sleep(30 * SECOND).await;
        world.east.start_broker(1);
        assert_eq!(open_after_return(&world).await, open);
    }
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_false_alarm_blocks_nothing_even_after_a_later_write() {
    let world = start().await;
    world.east.stop_broker(1, Stop::Clean);
    world.operate(OperationRequest::FailOverAndBlock).await;
    world.east.start_broker(1);
    assert_eq!(open_after_return(&world).await, [true; 2]);
    world.append(&world.west, &topic(0));
    sleep(30 * SECOND).await;
    assert!(allows_writes(&world.east, &topic(0)));
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_drill_blocks_nothing() {
    for (is_cut, restarts) in [(false, true), (true, false), (true, true)] {
        let world = start().await;
        if is_cut {
            world.east_wire.stall_for(CUT);
        }
        world.operate(OperationRequest::FailOverAndBlock).await;
        world.append(&world.west, &topic(0));
        if restarts {
            world.append(&world.east, &topic(1));
            restart_source(&world);
        }
        assert_eq!(open_after_return(&world).await, [true; 2], "cut: {is_cut}, restart: {restarts}");
    }
}

/// Returns a fleet that has had the time to record the source's leader epochs.
async fn start_and_record() -> LinkFleet {
    let world = start().await;
    sleep(40 * SECOND).await;
    world
}

/// Replaces the link's manager with a node that has never seen the source.
async fn replace_manager(world: &LinkFleet) {
    assert!(world.consensus.engine(node(1)).stop(10 * SECOND).await);
    world.record_start(1);
    world.run_node(1, world.counted_dial()).await;
    sleep(10 * SECOND).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn the_block_outlasts_a_restart_of_the_manager() {
    let world = start_and_record().await;
    world.east.stop_broker(1, Stop::Clean);
    replace_manager(&world).await;
    world.operate(OperationRequest::FailOverAndBlock).await;
    world.append(&world.west, &topic(0));
    world.east.start_broker(1);
    assert_eq!(open_after_return(&world).await, [false, true]);
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn the_block_outlasts_the_loss_of_the_fleet() {
    let mut world = start_and_record().await;
    world.east.stop_broker(1, Stop::Clean);
    let (link, old) = (world.link(), world.consensus.catalog());
    world.consensus.cut_off(node(1));
    let west =
        Client::new(ClientConfig::from_configs(&old.clusters["west"].configs).expect("valid"), world.dial());
    let ownership =
        recovery_store::take_over(&west, &link.id, world.clocks().wall.now_ms()).await.expect("taken");
    let record =
        recovery_store::read(&west, &link.id).await.expect("readable").expect("a record").bytes.to_vec();
    world.replace_fleet().await;
    world
        .consensus
        .apply(Action::RecoverLink { link: LinkName::of(&link), record, ownership })
        .expect("recovered");
    world.operate(OperationRequest::FailOverAndBlock).await;
    world.append(&world.west, &topic(0));
    world.east.start_broker(1);
    assert_eq!(open_after_return(&world).await, [false, true]);
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn recorded_epochs_block_no_source_behind_a_cut_path() {
    // The recorded epochs are outdated if the brokers restart while no node reaches them.
    for (restarts_before_cut, restarts_after_cut) in [(false, false), (true, false), (false, true)] {
        let world = start_and_record().await;
        if restarts_before_cut {
            restart_source(&world);
            sleep(60 * SECOND).await;
        }
        world.east_wire.stall_for(CUT);
        if restarts_after_cut {
            restart_source(&world);
            world.append(&world.east, &topic(1));
        }
        replace_manager(&world).await;
        world.operate(OperationRequest::FailOverAndBlock).await;
        world.append(&world.west, &topic(0));
        if restarts_after_cut {
            world.append(&world.east, &topic(1));
        }
        assert_eq!(open_after_return(&world).await, [true; 2], "{restarts_before_cut} {restarts_after_cut}");
    }
}
