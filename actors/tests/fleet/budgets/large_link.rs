//! A link that is just large enough to pace its reads and to fence in chunks.

use broker::TopicConfigs;
use catalog::link_operation::{OperationRequest, ReverseLink};
use catalog::{LinkId, MirrorStatus};
use data_path::config::link_size::LinkSize;
use data_path::support::catalog_port::CatalogPort;
use tokio::time::{sleep, timeout};

use super::link::{LinkFleet, RECORDS, Shape, allows_writes, new_link, topic};
use super::offsets::configure;
use crate::SECOND;
use crate::fake_consensus::FakeCatalogPort;
use crate::world::node;

const TOPICS: usize = 101;
const PARTITIONS: usize = 50;

async fn large_link() -> LinkFleet {
    let world = LinkFleet::start(Shape::of(TOPICS)).await;
    for topic in world.topics() {
        world.east.with(|state| state.grow_topic(&topic, PARTITIONS - 1));
    }
    world.protect().await;
    assert!(LinkSize::of(&world.link()).is_large());
    world
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_failover_finishes_a_promotion_whose_source_is_lost_between_two_chunks() {
    let world = large_link().await;
    // The reading of the second chunk ages while the fences of the first are committed.
    world.consensus.commit_latency.get_or_init(|| 3 * SECOND / 2);
    world.request(OperationRequest::Promote { blocks_writes: true, back: None });
    let count_final = || {
        let link = world.link();
        link.mirrors.values().filter_map(|mirror| mirror.stop.as_ref()?.fenced_at_ms).count()
    };
    let mut changes = FakeCatalogPort { group: world.consensus.clone(), node: node(1) }.watch();
    while count_final() == 0 {
        timeout(60 * SECOND, changes.changed()).await.expect("a command in time").expect("a catalog");
    }
    world.east_wire.stall_for(3_600 * SECOND);
    sleep(10 * SECOND).await;
    assert_eq!(count_final(), TOPICS - 1, "the last topic has no fresh reading");

    world.operate(OperationRequest::FailOver).await;
    assert_eq!(world.count(MirrorStatus::Stopped), TOPICS);
    world.assert_cut_over();
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_large_link_is_promoted_and_reversed_with_its_last_records_and_offsets() {
    let world = large_link().await;
    world.topics().for_each(|topic| world.append(&world.east, &topic));
    world.commit_all(&world.east, 2 * RECORDS);
    let back = LinkId("back".into());
    let new = ReverseLink::New(new_link(back.clone(), "west", "east"));
    world.operate(OperationRequest::Promote { blocks_writes: true, back: Some(new) }).await;

    assert_eq!(world.unequal_offset(), None);
    let catalog = world.consensus.catalog();
    for topic in world.topics() {
        assert!(allows_writes(&world.west, &topic), "{topic} is closed");
        assert!(!allows_writes(&world.east, &topic), "the former source of {topic} is open");
        let end = world.west.with(|state| state.partition(&topic, 0).map(|partition| partition.log.end()));
        assert_eq!(end, Some(2 * RECORDS), "{topic}");
        assert_eq!(catalog.links[&back].mirrors[topic.as_str()].status, MirrorStatus::Active, "{topic}");
    }
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_promotion_does_not_rely_on_a_former_leader_in_its_cached_metadata() {
    let world = LinkFleet::start(Shape { brokers: 3, ..Shape::of(1) }).await;
    world.protect().await;
    configure(&world, "metadata.max.age.ms", "40000");
    let large = topic(1);
    let leader = world.east.with(|state| {
        let leader = state.partition(&topic(0), 0).expect("a partition").replicas[0] % 3 + 1;
        let follower = leader % 3 + 1;
        state.create_assigned(
            &large,
            vec![vec![leader, follower]; TOPICS * PARTITIONS],
            TopicConfigs::default(),
        );
        leader
    });
    world.wait_until("the large mirror", || world.count(MirrorStatus::Active) == 2).await;
    sleep(5 * SECOND).await;

    world.east.cut_off_broker(leader, "");
    world.append(&world.east, &large);
    world.operate(OperationRequest::Promote { blocks_writes: false, back: None }).await;
    let end = world.west.with(|state| state.partition(&large, 0).map(|partition| partition.log.end()));
    assert_eq!(end, Some(RECORDS));
}
