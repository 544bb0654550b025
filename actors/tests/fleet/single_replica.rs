//! Tests first copies that run with one replica.

use std::collections::BTreeMap;

use actors::lifecycle::single_replica::THROTTLED_REPLICAS;
use broker::{Caller, Fault};
use catalog::single_replica::ReplicaPhase;
use catalog::{Action, Link, MirrorStatus};
use kafka::ErrorCode;
use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, WriteTxnMarkersRequest,
};
use tokio::time::sleep;

use crate::SECOND;
use crate::clusters::{Clusters, TOPIC, mirror};
use crate::fake_consensus::FakeConsensus;
use crate::world::{TestFleet, node};

const PARTITIONS: u32 = 4;
/// Each partition has this many gaps, for which a second replica is estimated to cost more than a second.
const GAPS: usize = 2_600;

/// The markers are slow, so the copy takes over a minute.
async fn start(saving_ms: &str, prepare: impl Fn(&TestFleet)) -> TestFleet {
    let mut clusters = Clusters::new(PARTITIONS, SECOND / 1_000);
    clusters.link_configs.insert(Link::SINGLE_REPLICA_KEY.into(), saving_ms.into());
    clusters.mirror_configs.insert("min.insync.replicas".into(), "2".into());
    clusters.west.with(|state| state.settings.offers_log_sizes = true);
    let world = TestFleet { consensus: FakeConsensus::new([node(1)].into_iter()), clusters };
    for _ in 0..GAPS {
        world.write_once();
        (0..PARTITIONS).for_each(|partition| world.write_marker(partition));
    }
    world.west.interceptors().add(|_: &Caller, _: &WriteTxnMarkersRequest| Fault::Delay(SECOND / 40));
    prepare(&world);
    world.admit_nodes(1);
    for mut command in world.commands() {
        if let Action::CreateMirror(new) = &mut command {
            new.replication_factor = Some(2);
        }
        world.consensus.apply(command).expect("accepted");
    }
    world.run_node(1, world.dial()).await;
    world
}

fn phase(world: &TestFleet) -> Option<ReplicaPhase> {
    world.consensus.catalog().links[&mirror().link].single_replicas.get(TOPIC).map(|single| single.phase)
}

/// Returns the numbers of replicas and of in-sync replicas of each partition, and the topic's minimum.
fn layout(world: &TestFleet) -> (Vec<[usize; 2]>, String) {
    world.west.with(|state| {
        let topic = state.topic(TOPIC).expect("a topic");
        let counts = topic.partitions.iter().map(|it| [it.replicas.len(), it.in_sync.len()]);
        (counts.collect(), topic.configs.get("min.insync.replicas").to_owned())
    })
}

/// Returns the topic's throttled replicas, and the brokers' rates.
fn throttle(world: &TestFleet) -> (String, BTreeMap<i32, String>) {
    world.west.with(|state| {
        let replicas = state.topic(TOPIC).expect("a topic").configs.get(THROTTLED_REPLICAS);
        (replicas.to_owned(), state.replication_rates.clone())
    })
}

async fn narrowed() -> TestFleet {
    let world = start("1000", |_| {}).await;
    world.until("the single replica", 20 * SECOND, || phase(&world) == Some(ReplicaPhase::Copying)).await;
    assert_eq!(layout(&world), (vec![[1, 1]; 4], "1".into()));
    world
}

/// Waits for the entry's end, and checks that no broker sends two partitions at once.
async fn until_whole(world: &TestFleet, seconds: u32) {
    let has_ended = || {
        let mut senders = world.west.with(|state| {
            let partitions = state.topic(TOPIC).expect("a topic").partitions.iter();
            Vec::from_iter(partitions.filter(|it| it.in_sync.len() < it.replicas.len()).map(|it| it.leader))
        });
        senders.sort();
        assert!(senders.windows(2).all(|pair| pair[0] != pair[1]), "{senders:?}");
        assert!(senders.is_empty() || throttle(world).0 == "*", "the topic is not throttled");
        assert!(senders.is_empty() || layout(world).1 == "1", "writes are refused");
        phase(world).is_none()
    };
    world.until("all replicas", seconds * SECOND, has_ended).await;
    let (partitions, minimum) = layout(world);
    assert!(partitions.iter().all(|counts| *counts == [2, 2]) && minimum == "2", "{partitions:?}, {minimum}");
    assert_eq!(throttle(world), (String::new(), BTreeMap::new()));
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn the_replicas_return_when_the_backlog_is_copied_and_a_promotion_waits_for_them() {
    let world = narrowed().await;
    world.consensus.apply(Action::PromoteMirror { mirror: mirror() }).expect("accepted");
    world.until("the copy", 600 * SECOND, || phase(&world) != Some(ReplicaPhase::Copying)).await;
    assert!(world.is_caught_up());
    let slow = |_: &Caller, _: &AlterPartitionReassignmentsRequest| Fault::Delay(10 * SECOND);
    world.west.interceptors().add(slow);
    let status = || world.consensus.catalog().mirror(&mirror()).expect("a mirror").status;
    world.until("the promotion", 120 * SECOND, || status() == MirrorStatus::Stopped).await;
    until_whole(&world, 0).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn the_replicas_return_at_once_if_the_copy_ends_early() {
    for cause in ["failover", "key"] {
        let world = narrowed().await;
        world.west.with(|state| state.grow_topic(TOPIC, 2));
        match cause {
            "failover" => {
                _ = world.consensus.apply(Action::FailOverMirror { mirror: mirror() }).expect("accepted")
            }
            _ => {
                let expected = world.consensus.catalog().links[&mirror().link].own_configs();
                let configs = [(Link::SINGLE_REPLICA_KEY.to_owned(), "-1".to_owned())].into();
                let action = Action::AlterLinkConfigs { link: mirror().link, expected, configs };
                world.consensus.apply(action).expect("accepted");
            }
        }
        until_whole(&world, 20).await;
        assert!(!world.is_caught_up(), "{cause}");
    }
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_short_backlog_and_a_refusal_leave_the_replicas_as_they_are() {
    let refuse = |world: &TestFleet| {
        world.west.interceptors().add(|_: &Caller, _: &AlterPartitionReassignmentsRequest| {
            let code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0;
            Fault::Answer(AlterPartitionReassignmentsResponse::default().with_error_code(code))
        });
    };
    let refuse_rates = |world: &TestFleet| {
        const BROKER: i8 = 4;
        world.west.interceptors().add(|_: &Caller, request: &IncrementalAlterConfigsRequest| {
            let code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0;
            let refusal = AlterConfigsResourceResponse::default().with_error_code(code);
            match request.resources[0].resource_type {
                BROKER => {
                    Fault::Answer(IncrementalAlterConfigsResponse::default().with_responses(vec![refusal]))
                }
                _ => Fault::Pass,
            }
        });
    };
    for world in
        [start("1000", refuse).await, start("1000", refuse_rates).await, start("10000", |_| {}).await]
    {
        sleep(10 * SECOND).await;
        assert!(world.mirror_end(0) > 0);
        until_whole(&world, 0).await;
    }
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn replicas_are_throttled_after_a_failover_and_not_at_an_idle_destination() {
    for fails_over in [true, false] {
        let world = narrowed().await;
        if fails_over {
            world.consensus.apply(Action::FailOverMirror { mirror: mirror() }).expect("accepted");
        }
        let senders = || {
            world.west.with(|state| {
                let partitions = state.topic(TOPIC).expect("a topic").partitions.iter();
                Vec::from_iter(partitions.filter(|it| it.replicas.len() > 1).filter_map(|it| it.leader))
            })
        };
        world.until("the first new replica", 600 * SECOND, || !senders().is_empty()).await;
        let rates = throttle(&world).1;
        for sender in senders() {
            assert_eq!(rates.get(&sender).map(String::as_str), fails_over.then_some("10007531"), "{rates:?}");
        }
        until_whole(&world, 20).await;
    }
}
