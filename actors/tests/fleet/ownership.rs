//! Tests the recovery topic, and a fleet from which a link is taken.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use actors::sync::group_offsets::commands::reset::reset;
use broker::{Caller, Committed, Committer, Fault, InterceptorId};
use catalog::link_operation::OperationRequest;
use catalog::ownership::RECORD_PREFIX;
use catalog::{Action, Link, MirrorStatus};
use data_path::clusters::ownership::LinkDials;
use data_path::clusters::recovery_store::{self as store, StoreError};
use data_path::config::timeouts::{OWNERSHIP, RECOVERY_WAIT};
use kafka::net::connection::WriteKind;
use kafka::{Client, ClientConfig, ErrorCode};
use kafka_protocol::messages::{ListOffsetsRequest, MetadataRequest, MetadataResponse};
use tokio::time::{Instant, sleep};

use crate::clusters::{Clusters, TOPIC, mirror};
use crate::fake_consensus::fixed_port;
use crate::world::{TestFleet, node};
use crate::{FRESH, OLD, SECOND};

const OTHER_FLEET: &str = "other-fleet";

fn config(client_id: &str) -> ClientConfig {
    let entries = [("bootstrap.servers", "west:9091"), ("client.id", client_id)];
    ClientConfig::from_configs(&entries.map(|(key, value)| (key.to_owned(), value.to_owned())).into())
        .expect("configs")
}

pub fn other_fleet(clusters: &Clusters) -> Client {
    Client::for_cluster(config(OTHER_FLEET), clusters.dial(), "west".into())
}

pub fn recorded_link() -> Link {
    let configs = [(Link::RECOVERY_RECORD_KEY.to_owned(), "true".to_owned())].into();
    Link { id: mirror().link, destination_cluster_id: "west".into(), configs, ..Link::default() }
}

pub fn now_ms(clusters: &Clusters) -> i64 {
    clusters.clocks().wall.now_ms()
}

async fn enable_record(world: &TestFleet) {
    let Link { id, configs, .. } = recorded_link();
    world
        .consensus
        .apply(Action::AlterLinkConfigs { link: id, expected: [].into(), configs })
        .expect("accepted");
    sleep(10 * SECOND).await;
}

fn is_taken(world: &TestFleet) -> bool {
    world.consensus.catalog().links[&mirror().link].is_taken()
}

fn reads_claims(caller: &Caller, request: &ListOffsetsRequest) -> bool {
    caller.client_id != OTHER_FLEET
        && request.topics.iter().any(|topic| topic.name.starts_with(RECORD_PREFIX))
}

fn hide_claims(clusters: &Clusters) -> InterceptorId {
    clusters.west.interceptors().add(
        |caller: &Caller, request: &ListOffsetsRequest| {
            if reads_claims(caller, request) { Fault::Drop } else { Fault::Pass }
        },
    )
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_record_replaces_the_former_one_until_its_writer_is_fenced() {
    let clusters = Clusters::without_topics(3);
    let client = &other_fleet(&clusters);
    let old = &recorded_link();
    let topic = store::topic_name(&old.id);
    let now = now_ms(&clusters);
    let read =
        async || store::read(client, &old.id).await.expect("readable").map(|record| record.bytes.to_vec());
    assert_eq!(store::take_over(client, &old.id, now).await, Err(StoreError::Missing));
    for bytes in [vec![7; 1_200_000], b"old".to_vec()] {
        store::write(client, old, &bytes, now, None, None).await.expect("written");
        assert!(read().await == Some(bytes));
    }
    assert_eq!(
        clusters.west.with(|state| state.partition(&topic, 0).map(|found| found.log.start())),
        Some(3)
    );
    assert_eq!(store::list(client).await, Ok(vec![old.id.clone()]));

    let began = Instant::now();
    let (first, second) =
        tokio::join!(store::take_over(client, &old.id, now), store::take_over(client, &old.id, now));
    assert!(began.elapsed() >= RECOVERY_WAIT);
    assert!(first.is_ok() != second.is_ok(), "exactly one recovery wins: {first:?} {second:?}");
    let new = &Link { ownership: first.or(second).expect("a winner"), ..old.clone() };
    let is_fenced = async || {
        matches!(store::write(client, old, b"late", now, None, None).await, Err(StoreError::Taken(_)))
    };
    assert!(is_fenced().await);
    store::remove(client, old, now).await.expect("nothing to do");
    assert_eq!(read().await, Some(b"old".to_vec()));

    clusters.west.with(|state| state.delete_topic(&topic));
    store::write(client, new, b"new", now, None, None).await.expect("written");
    store::remove(client, new, now).await.expect("removed");
    assert_eq!(read().await, None);
    assert!(is_fenced().await, "the claim outlives the topic's deletion and the link");
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_fleet_that_cannot_read_the_claims_changes_nothing_and_later_gives_the_link_up() {
    let world = TestFleet::start(2, 2).await;
    enable_record(&world).await;
    let load = world.produce(FRESH);
    world.wait_until_replicating().await;
    let hidden = hide_claims(&world);
    sleep(OWNERSHIP + SECOND).await;
    let destination = || {
        world.west.with(|state| {
            let topic = state.topic(TOPIC).expect("the mirror");
            let ends: Vec<i64> = topic.partitions.iter().map(|partition| partition.log.end()).collect();
            (ends, topic.configs.number("max.message.bytes"))
        })
    };
    let before = destination();
    load.abort();
    world.east.with(|state| state.configure_topic(TOPIC, "max.message.bytes", "2000000")).expect("valid");
    world.east.with(|state| state.grow_topic(TOPIC, 1));
    store::take_over(&other_fleet(&world), &mirror().link, now_ms(&world)).await.expect("taken");
    let registry = world.consensus.engine(node(1)).status_registry().clone();
    let tasks = format!("{:?}", registry.tasks(&mirror().link));
    assert!(tasks.contains("cannot read whether another fleet"), "{tasks}");

    world.west.interceptors().remove(hidden);
    world.until("the fleet notices", 5 * SECOND, || is_taken(&world)).await;
    sleep(30 * SECOND).await;
    let shown = registry.link(&mirror().link).and_then(|view| view.error_message).unwrap_or_default();
    assert!(shown.contains("lockstep link delete east-west"), "{shown}");
    let refusal = world.consensus.apply(Action::FailOverMirror { mirror: mirror() }).expect_err("refused");
    assert!(refusal.to_string().contains("another fleet"), "{refusal}");
    world.consensus.apply(Action::DeleteLink { link: mirror().link }).expect("deleted");
    assert_eq!(world.consensus.catalog().check_invariants(), Ok(()));
    sleep(5 * SECOND).await;
    assert_eq!(destination(), before);
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn renewals_cause_no_pause_and_neither_an_outage_nor_a_deletion_is_a_takeover() {
    for age_ms in [FRESH, OLD] {
        let world = TestFleet::start_with_delay(1, 1, Duration::from_millis(20)).await;
        enable_record(&world).await;
        let load = world.produce(age_ms);
        world.wait_until_replicating().await;
        let pauses = world.watch_pauses();
        sleep(OWNERSHIP + 2 * SECOND).await;
        let pauses = pauses.end();
        assert!(pauses[0] < Duration::from_millis(120), "a reading takes three round trips: {pauses:?}");
        hide_claims(&world);
        sleep(2 * OWNERSHIP).await;
        load.abort();
        let (source_end, mirror_end) = world.ends(0);
        assert_ne!(source_end, mirror_end);
        world.west.with(|state| state.delete_topic(&store::topic_name(&mirror().link))).expect("the topic");
        world.wait_until_exact(30 * SECOND).await;
        assert!(!is_taken(&world));
    }
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn an_idle_fleet_reads_the_claims_once_a_minute() {
    let world = TestFleet::start(3, 3).await;
    enable_record(&world).await;
    sleep(60 * SECOND).await;
    let requests = Arc::new(AtomicUsize::new(0));
    let counted = requests.clone();
    world.west.interceptors().add(move |caller: &Caller, request: &ListOffsetsRequest| {
        // The throttle polls the high watermarks of all topics, and only a reading asks for the log start.
        const EARLIEST: i64 = -2;
        let is_reading = reads_claims(caller, request)
            && request.topics[0].partitions[0].timestamp == EARLIEST
            && request.topics[0].partitions[0].partition_index == 1;
        counted.fetch_add(usize::from(is_reading), Ordering::Relaxed);
        Fault::Pass
    });
    sleep(120 * SECOND).await;
    assert_eq!(requests.load(Ordering::Relaxed), 2);
    store::take_over(&other_fleet(&world), &mirror().link, now_ms(&world)).await.expect("taken");
    world.until("the fleet notices", 31 * SECOND, || is_taken(&world)).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_link_whose_record_is_refused_mirrors_and_fails_over() {
    let world = TestFleet::start(2, 2).await;
    world.west.interceptors().add(|_: &Caller, _: &MetadataRequest| {
        Fault::ApplyThenAnswer(Box::new(|mut response: MetadataResponse| {
            for topic in &mut response.topics {
                if topic.name.as_ref().is_some_and(|name| name.starts_with(RECORD_PREFIX)) {
                    topic.error_code = ErrorCode::TOPIC_AUTHORIZATION_FAILED.0;
                }
            }
            response
        }))
    });
    enable_record(&world).await;
    world.write_once();
    world.wait_until_exact(10 * SECOND).await;
    // Without this node's acknowledgement, the failover has to write a fence.
    world.consensus.cut_off(node(2));
    world.consensus.apply(Action::FailOverMirror { mirror: mirror() }).expect("accepted");
    let status = || world.consensus.catalog().mirror(&mirror()).map(|mirror| mirror.status);
    world.until("the failover", 40 * SECOND, || status() == Some(MirrorStatus::Stopped)).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_block_at_the_source_can_be_lifted_without_the_claims_but_not_after_a_takeover() {
    let clusters = Clusters::without_topics(1);
    let link = recorded_link();
    let client = other_fleet(&clusters);
    store::write(&client, &link, b"record", now_ms(&clusters), None, None).await.expect("written");
    let dials = LinkDials::new(
        &link,
        &config("lockstep"),
        clusters.dial(),
        clusters.clocks().uptime,
        Default::default(),
    );
    let at_source = dials.source.write_guard().expect("a guard");
    let at_destination = dials.destination.write_guard().expect("a guard");
    let hidden = hide_claims(&clusters);
    assert!((at_source.admit(WriteKind::AclDeletion, SECOND).await)());
    assert!(!(at_source.admit(WriteKind::Other, SECOND).await)());
    assert!(!(at_destination.admit(WriteKind::AclDeletion, SECOND).await)());
    clusters.west.interceptors().remove(hidden);
    store::take_over(&client, &link.id, now_ms(&clusters)).await.expect("taken");
    assert!(!(at_source.admit(WriteKind::AclDeletion, 5 * SECOND).await)());
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn an_operator_commits_no_offset_through_a_fleet_that_has_not_noticed_the_takeover() {
    let world = TestFleet::start(1, 1).await;
    enable_record(&world).await;
    let committed_ms = now_ms(&world);
    for cluster in [&world.east, &world.west] {
        let position =
            Committed { offset: 0, leader_epoch: -1, metadata: "".into(), committed_ms, expires_ms: None };
        let nobody = Committer { generation: -1, member_id: "", instance_id: None };
        cluster.with(|state| {
            let group = state.groups.committing("app", nobody, committed_ms).expect("no members");
            group.commit((TOPIC.to_owned(), 0), position);
        });
    }
    let mut catalog = world.consensus.catalog();
    let mut link = Link::clone(&catalog.links[&mirror().link]);
    let every_group = r#"{"groupFilters":[{"name":"*","patternType":"LITERAL","filterType":"INCLUDE"}]}"#;
    link.configs.insert("consumer.offset.sync.enable".into(), "true".into());
    link.configs.insert("consumer.offset.group.filters".into(), every_group.into());
    catalog.links.insert(link.id.clone(), Arc::new(link.clone()));
    let port = fixed_port(&catalog);
    reset(&world.clients(), &port, &catalog, &link, "app").await.expect("the owner commits");
    store::take_over(&other_fleet(&world), &link.id, now_ms(&world)).await.expect("taken");
    let error = reset(&world.clients(), &port, &catalog, &link, "app").await.expect_err("the link is taken");
    assert!(error.to_string().contains("was not sent"), "{error}");
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_failover_that_waits_for_leaderless_claims_names_a_way_out_that_works() {
    let world = TestFleet::start(2, 2).await;
    enable_record(&world).await;
    let topic = store::topic_name(&mirror().link);
    world.west.with(|state| state.partition_mut(&topic, 1).expect("the claims").leader = None);
    sleep(2 * OWNERSHIP).await;
    // Without this node's acknowledgement, the failover has to write a fence.
    world.consensus.cut_off(node(2));
    let failover = Action::RequestOperation { link: mirror().link, request: OperationRequest::FailOver };
    world.consensus.apply(failover).expect("accepted");
    sleep(10 * SECOND).await;
    let registry = world.consensus.engine(node(1)).status_registry().clone();
    let wait = registry.shown_wait(&mirror()).unwrap_or_default();
    assert!(wait.contains("no partition leader") && wait.contains("recovery.record.enable=false"), "{wait}");

    let Link { id, configs, .. } = recorded_link();
    world
        .consensus
        .apply(Action::AlterLinkConfigs {
            link: id,
            expected: configs,
            configs: [(Link::RECOVERY_RECORD_KEY.into(), "false".into())].into(),
        })
        .expect("accepted");
    let status = || world.consensus.catalog().mirror(&mirror()).map(|mirror| mirror.status);
    world.until("the failover", 40 * SECOND, || status() == Some(MirrorStatus::Stopped)).await;
    let tasks = format!("{:?}", registry.tasks(&mirror().link));
    assert!(!tasks.contains("another fleet"), "{tasks}");
}
