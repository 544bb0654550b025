//! The cost of the ACL sync, and of the write patterns of a whole link.

use std::collections::BTreeSet;
use std::time::Duration;

use broker::{Acl, ApiKey, Caller, Fault, TopicConfigs};
use catalog::MirrorStatus;
use catalog::link_operation::OperationRequest;
use data_path::status::registry::TaskView;
use kafka_protocol::messages::{
    DescribeAclsRequest, DescribeAclsResponse, MetadataRequest, MetadataResponse,
};
use tokio::time::sleep;

use super::link::{LinkFleet, Shape, TOPIC_PREFIX, WRITE, allows_writes, grant, topic};
use crate::SECOND;

const DESCRIBE: i8 = 8;

pub fn write_pattern(principal: &str) -> Acl {
    const PREFIXED: i8 = 4;
    Acl { pattern_type: PREFIXED, principal: principal.into(), ..grant(TOPIC_PREFIX, WRITE) }
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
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
    // The probes of the lists of topics and groups each read the source's DENY entries six times.
    let reads = reads - 12;
    // Twelve rounds read both clusters, and the questions about the authorizers' rules add a few reads.
    assert!((22..=36).contains(&reads), "{reads}");
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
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
        // The DESCRIBE that stood in for each withheld pattern stays, and allows nothing that the pattern does not.
        let stand_ins = at_source.iter().filter(|acl| **acl == write_pattern(&acl.principal));
        let stand_ins = BTreeSet::from_iter(stand_ins.map(|acl| Acl { operation: DESCRIBE, ..acl.clone() }));
        assert_eq!(&at_source ^ &at_destination, stand_ins);
        assert!(cost.requests_of(ApiKey::CreateAcls) <= 6, "{cost}");
    }
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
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

fn acl_task(world: &LinkFleet) -> TaskView {
    let link = world.link();
    let manager = world.consensus.engine(link.manager.node().expect("a manager"));
    let tasks = manager.status_registry().tasks(&link.id);
    tasks.into_iter().find(|task| task.name == "AclSync").expect("the task")
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn the_sync_has_an_error_while_the_destination_would_refuse_the_grants_of_a_stop() {
    const ONLY_DESCRIBE: i32 = 1 << 8;
    const ALTER: i32 = 1 << 7;
    let world = LinkFleet::protected(Shape { nodes: 1, ..Shape::of(2) }).await;
    let allow = |operations: i32| {
        world.west.interceptors().add(move |_: &Caller, request: &MetadataRequest| {
            let report =
                move |response: MetadataResponse| response.with_cluster_authorized_operations(operations);
            if request.include_cluster_authorized_operations {
                Fault::ApplyThenAnswer(Box::new(report))
            } else {
                Fault::Pass
            }
        })
    };
    let has_error =
        || acl_task(&world).errors().any(|error| error.detail.contains("grant ALTER on the cluster"));
    assert!(!has_error());
    let revocation = allow(ONLY_DESCRIBE);
    sleep(70 * SECOND).await;
    assert!(has_error());
    world.west.interceptors().remove(revocation);
    allow(ONLY_DESCRIBE | ALTER);
    sleep(10 * SECOND).await;
    assert!(!has_error());
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn the_task_list_explains_a_pattern_that_a_failover_would_leave_expanded() {
    let world = LinkFleet::protected(Shape { nodes: 1, ..Shape::of(2) }).await;
    world.west.with(|state| state.create_topic("topic-local", 1, 1, TopicConfigs::default()));
    world.east.with(|state| state.acls.get_or_insert_default().insert(write_pattern("User:app")));
    let is_explained = || {
        acl_task(&world)
            .problems
            .iter()
            .any(|remark| !remark.is_error() && remark.detail.contains("topic 'topic-local'"))
    };
    sleep(15 * SECOND).await;
    assert!(is_explained());
    world.west.with(|state| {
        state.delete_topic("topic-local");
    });
    sleep(70 * SECOND).await;
    assert!(!is_explained());
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_failover_ends_unfinished_if_no_broker_lists_its_grants() {
    let world = LinkFleet::protected(Shape { delay_max: Duration::ZERO, ..Shape::of(2) }).await;
    world.west.interceptors().add(|_: &Caller, _: &DescribeAclsRequest| {
        Fault::ApplyThenAnswer(Box::new(|mut response: DescribeAclsResponse| {
            for resource in &mut response.resources {
                resource.acls.retain(|acl| acl.operation != WRITE);
            }
            response
        }))
    });
    world.request(OperationRequest::FailOver);
    world.wait_until("the grants exist", || allows_writes(&world.west, &topic(0))).await;
    sleep(55 * SECOND).await;
    assert_eq!(world.count(MirrorStatus::Stopped), 0);
    sleep(10 * SECOND).await;
    assert_eq!(world.count(MirrorStatus::Stopped), 2);
    let catalog = world.consensus.catalog();
    let refusals = catalog.unfinished_stops(&world.link().id).flat_map(|(_, stop)| stop.steps.refusals());
    assert_eq!(refusals.filter(|why| why.contains("did not show them")).count(), 2);
}
