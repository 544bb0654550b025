//! A link that is just large enough to pace its reads and to fence in chunks.

use catalog::link_operation::{OperationRequest, ReverseLink};
use catalog::{LinkId, MirrorStatus};
use data_path::config::link_size::LinkSize;

use super::link::{LinkFleet, RECORDS, Shape, allows_writes, new_link};

const TOPICS: usize = 101;
const PARTITIONS: usize = 50;

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_large_link_is_promoted_and_reversed_with_its_last_records_and_offsets() {
    let world = LinkFleet::start(Shape::of(TOPICS)).await;
    for topic in world.topics() {
        world.east.with(|state| state.grow_topic(&topic, PARTITIONS - 1));
    }
    world.protect().await;
    assert!(LinkSize::of(&world.link()).is_large());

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
