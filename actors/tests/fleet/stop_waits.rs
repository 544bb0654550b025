//! Tests a failover that needs a fence at a destination which serves no Fetch.

use broker::{Caller, Fault};
use catalog::{Action, MirrorStatus};
use kafka_protocol::messages::FetchRequest;
use tokio::time::sleep;

use crate::SECOND;
use crate::clusters::mirror;
use crate::world::{TestFleet, node};

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn an_unread_topic_gets_one_fence_which_does_not_count_as_mirrored() {
    let world = TestFleet::start(3, 2).await;
    world.write_once();
    world.write_marker(0);
    world.until("the copy", 40 * SECOND, || world.is_caught_up()).await;
    world.west.interceptors().add(|_: &Caller, _: &FetchRequest| Fault::Drop);
    world.consensus.cut_off(node(2));
    world.consensus.apply(Action::FailOverMirror { mirror: mirror() }).expect("accepted");
    sleep(SECOND).await;
    let first_wait = world.consensus.engine(node(1)).status_registry().waiting_for(&mirror());

    let current = || world.consensus.catalog().mirror(&mirror()).expect("a mirror").clone();
    world.until("the stop", 15 * SECOND, || current().status == MirrorStatus::Stopped).await;
    let ends = current().stop.clone().expect("a stop").ends;
    // The partition with a gap also gets a fence for its markers.
    assert_eq!(Vec::from_iter(ends.iter().map(|end| (end.records_end, end.log_end))), [(11, 13), (10, 11)]);
    assert_eq!(first_wait.as_deref(), Some("node 'n2' to acknowledge the stop"));
}
