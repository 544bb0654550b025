//! Tests that no reader is admitted to a mirror while it may hold fillers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use broker::{Acl, Caller, Cluster, Fault};
use catalog::link_operation::OperationRequest;
use catalog::risks::RiskKind;
use catalog::{Action, MirrorTopic};
use kafka_protocol::messages::{FetchRequest, ProduceRequest};
use parking_lot::Mutex;
use test_client::batch::{self, BatchIdentity, Record};
use tokio::time::{Instant, sleep};

use crate::SECOND;
use crate::budgets::link::{LinkFleet, READ, RECORDS, Shape, grant, new_link, topic};
use crate::clusters::mirror;
use crate::world::node;

const ALL: i8 = 2;
const DENY: i8 = 2;

fn may_read(cluster: &Cluster, principal: &str) -> bool {
    let of_principal = |acl: Acl| Acl { principal: principal.into(), ..acl };
    let acls = cluster.with(|state| state.acls.clone()).unwrap_or_default();
    acls.contains(&of_principal(grant(&topic(0), READ)))
        && !acls.contains(&of_principal(Acl { permission: DENY, ..grant(&topic(0), ALL) }))
}

fn add_reader(cluster: &Cluster, principal: &str) {
    let acl = Acl { principal: principal.into(), ..grant(&topic(0), READ) };
    cluster.with(|state| state.acls.get_or_insert_default().insert(acl));
}

/// Starts a link whose only topic has a prefix that is too long for markers.
async fn start(prepare: impl FnOnce(&LinkFleet)) -> LinkFleet {
    let world = LinkFleet::start(Shape { nodes: 1, delay_max: Duration::ZERO, ..Shape::of(1) }).await;
    world.append(&world.east, &topic(0));
    world.east.with(|state| state.partition_mut(&topic(0), 0).expect("a partition").log.raise_start(RECORDS));
    create_link(&world, prepare);
    world.wait_until("the records are copied", || end(&world, 0) == 2 * RECORDS).await;
    world
}

fn create_link(world: &LinkFleet, prepare: impl FnOnce(&LinkFleet)) {
    let own = Acl { principal: "User:ANONYMOUS".into(), ..grant("*", ALL) };
    world.west.with(|state| state.acls = Some([own].into()));
    prepare(world);
    let mut link = new_link(mirror().link, "east", "west");
    link.configs.insert("gap.fill.markers.max".into(), "1".into());
    link.configs.insert("acl.sync.own.principals".into(), "User:ANONYMOUS".into());
    world.consensus.apply(Action::CreateLink(link)).expect("accepted");
}

fn end(world: &LinkFleet, partition: i32) -> i64 {
    world.west.with(|state| state.partition(&topic(0), partition).map_or(0, |found| found.log.end()))
}

fn set_config(world: &LinkFleet, key: &str, value: &str) {
    let expected = world.link().own_configs();
    let mut configs = expected.clone();
    configs.insert(key.into(), value.into());
    world
        .consensus
        .apply(Action::AlterLinkConfigs { link: mirror().link, expected, configs })
        .expect("accepted");
}

/// Gives an empty source partition two batches, and deletes the first one.
fn give_prefix(world: &LinkFleet, partition: i32) {
    world.east.with(|state| {
        let (rules, now_ms) = (state.topic(&topic(0)).expect("a topic").configs.rules(), state.now_ms());
        let records = Vec::from_iter((0..RECORDS).map(|_| Record::new(now_ms, "value")));
        let log = &mut state.partition_mut(&topic(0), partition).expect("a partition").log;
        for _ in 0..2 {
            log.append(&batch::write(&records, BatchIdentity::NONE), &rules, 0, now_ms).expect("appended");
        }
        log.raise_start(RECORDS);
    });
}

/// Asserts that the topic stays open while the partition waits, and that the partition gets markers once it may.
async fn assert_held_until_markers_fit(world: &LinkFleet, partition: i32) {
    for _ in 0..60 {
        sleep(SECOND).await;
        assert!(may_read(&world.west, "User:app"), "a reader is locked out");
        assert_eq!(end(world, partition), 0);
    }
    assert!(the_mirror(world).risks.contains_key(&RiskKind::HeldForReaders));
    set_config(world, "gap.fill.markers.max", &RECORDS.to_string());
    let is_copied = || {
        assert!(may_read(&world.west, "User:app"), "a reader is locked out");
        end(world, partition) == 2 * RECORDS
    };
    world.wait_until("the partition is copied", is_copied).await;
    let rows =
        world.consensus.engine(node(1)).status_registry().partitions(&world.link().key(&topic(0).into()));
    assert_eq!(rows[partition as usize].filled.control, RECORDS as u64);
    assert!(!the_mirror(world).risks.contains_key(&RiskKind::HeldForReaders));
}

fn the_mirror(world: &LinkFleet) -> Arc<MirrorTopic> {
    world.link().mirrors[&*topic(0)].clone()
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_mirror_is_hidden_from_before_its_first_filler_until_it_is_active() {
    let open_writes = Arc::new(AtomicUsize::new(0));
    let world = start(|world| {
        add_reader(&world.west, "User:local");
        let (west, open_writes) = (world.west.clone(), open_writes.clone());
        let admitted_at = Arc::new(Mutex::new(Instant::now()));
        let (watched, last) = (west.clone(), admitted_at.clone());
        tokio::spawn(async move {
            while may_read(&watched, "User:local") {
                *last.lock() = Instant::now();
                sleep(SECOND / 100).await;
            }
        });
        world.west.interceptors().add(move |_: &Caller, request: &ProduceRequest| {
            let is_of_mirror = request.topic_data.iter().any(|data| !data.name.starts_with("__"));
            let has_topic = west
                .with(|state| state.partition(&topic(0), 0).is_some_and(|found| found.log.end() < RECORDS));
            // A Fetch that the broker has admitted can wait this long for records.
            if is_of_mirror && has_topic && admitted_at.lock().elapsed() < 10 * SECOND {
                open_writes.fetch_add(1, Ordering::Relaxed);
            }
            Fault::Pass
        });
    })
    .await;
    assert_eq!(open_writes.load(Ordering::Relaxed), 0);
    add_reader(&world.east, "User:later");
    let readers = ["User:local", "User:app", "User:later"];
    let is_active = || {
        let admitted = readers.map(|principal| may_read(&world.west, principal));
        let mirror = the_mirror(&world);
        assert!(admitted == [false; 3] || !mirror.may_show_fillers(), "{admitted:?}");
        mirror.display_status() == "ACTIVE"
    };
    world.wait_until("the mirror is active", is_active).await;
    assert_eq!(readers.map(|principal| may_read(&world.west, principal)), [true; 3]);
    assert!(!the_mirror(&world).risks.contains_key(&RiskKind::FillersReadable));
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_failover_opens_a_hidden_mirror() {
    let world = start(|_| ()).await;
    sleep(10 * SECOND).await;
    assert!(!may_read(&world.west, "User:app"));
    world.operate(OperationRequest::FailOver).await;
    assert!(may_read(&world.west, "User:app"));
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_mirror_that_cannot_be_hidden_is_filled_with_a_risk() {
    let world = start(|world| add_reader(&world.west, "User:*")).await;
    let risk = the_mirror(&world).risks[&RiskKind::FillersReadable].observed.detail.to_string();
    assert!(risk.contains("cannot keep consumers") && risk.contains("User:*"), "{risk}");
    world.wait_until("the mirror is active", || the_mirror(&world).display_status() == "ACTIVE").await;
    assert!(!the_mirror(&world).risks.contains_key(&RiskKind::FillersReadable));
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn the_prefix_of_an_added_partition_locks_no_reader_out() {
    for was_hidden in [true, false] {
        let world = if was_hidden {
            let world = start(|_| ()).await;
            world
                .wait_until("the mirror is active", || the_mirror(&world).display_status() == "ACTIVE")
                .await;
            world
        } else {
            let world = LinkFleet::start(Shape { nodes: 1, delay_max: Duration::ZERO, ..Shape::of(1) }).await;
            create_link(&world, |_| ());
            sleep(90 * SECOND).await;
            world
        };
        world.east.with(|state| state.grow_topic(&topic(0), 1));
        give_prefix(&world, 1);
        assert_held_until_markers_fit(&world, 1).await;
    }
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn the_later_prefix_of_an_empty_topic_locks_no_reader_out() {
    let world = LinkFleet::start(Shape { nodes: 1, delay_max: Duration::ZERO, ..Shape::of(1) }).await;
    world.east.with(|state| {
        state.delete_topic(&topic(0));
        state.create_topic(&topic(0), 1, 1, Default::default());
    });
    create_link(&world, |_| ());
    sleep(90 * SECOND).await;
    give_prefix(&world, 0);
    assert_held_until_markers_fit(&world, 0).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_mirror_that_could_not_begin_is_still_hidden_later() {
    let world = LinkFleet::start(Shape { nodes: 1, delay_max: Duration::ZERO, ..Shape::of(1) }).await;
    world.append(&world.east, &topic(0));
    world.east.with(|state| state.partition_mut(&topic(0), 0).expect("a partition").log.raise_start(RECORDS));
    let outage = world.east.interceptors().add(|_: &Caller, _: &FetchRequest| Fault::Drop);
    create_link(&world, |_| ());
    sleep(200 * SECOND).await;
    assert_eq!(the_mirror(&world).display_status(), "ACTIVE");
    world.east.interceptors().remove(outage);
    world.wait_until("the records are copied", || end(&world, 0) == 2 * RECORDS).await;
    assert!(!may_read(&world.west, "User:app"));
}
