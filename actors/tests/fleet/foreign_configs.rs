//! Tests the order in which the sync records a foreign config and sets it back.

use std::sync::{Arc, Mutex};

use broker::{Caller, Fault};
use catalog::risks::RiskKind;
use kafka_protocol::messages::IncrementalAlterConfigsRequest;

use crate::SECOND;
use crate::clusters::{TOPIC, mirror};
use crate::world::TestFleet;

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn the_risk_is_recorded_before_the_reset_and_a_new_owner_knows_the_former_values() {
    let world = TestFleet::start(2, 1).await;
    world.turn_delay_off();
    tokio::time::sleep(20 * SECOND).await;
    let risk_at_each_change = Arc::new(Mutex::new(Vec::new()));
    let (seen, consensus) = (risk_at_each_change.clone(), world.consensus.clone());
    world.west.interceptors().add(move |_: &Caller, _: &IncrementalAlterConfigsRequest| {
        let has_risk = consensus
            .catalog()
            .mirror(&mirror())
            .expect("a mirror")
            .risks
            .contains_key(&RiskKind::ForeignConfig);
        seen.lock().expect("no panic").push(has_risk);
        Fault::Pass
    });
    for (cluster, policy, owner) in
        [(&world.east, "compact", 2), (&world.east, "delete", 1), (&world.west, "compact", 2)]
    {
        world.hand_over(0, owner);
        cluster.with(|state| state.configure_topic(TOPIC, "cleanup.policy", policy)).expect("a valid config");
        tokio::time::sleep(20 * SECOND).await;
    }
    assert_eq!(*risk_at_each_change.lock().expect("no panic"), [false, false, true]);
    let revision = || world.consensus.catalog().mirror(&mirror()).expect("a mirror").facts.revision;
    let before = revision();
    tokio::time::sleep(60 * SECOND).await;
    assert_eq!(revision(), before, "a check that finds no change was recorded");
}
