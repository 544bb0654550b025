//! Tests clusters with many groups or partitions, with a mutation quota, and without group or ACL requests.
//! Interceptors add the many objects to the responses, because the in-memory broker visits all its own on each call.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use broker::{ApiKey, Caller, Cluster, Fault, Profile, Quirk, TopicConfigs};
use catalog::{Action, MirrorStatus};
use data_path::clusters::log_offsets::{self, OffsetKind};
use data_path::status::problem::{ProblemKind, Subject};
use kafka::api::topics::TopicAdminError;
use kafka::api::{create_topics, topics};
use kafka::{Client, ClientConfig, Error};
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{self as m, BrokerId, GroupId, TopicName};
use settings::filters::{EVERY_GROUP, EVERY_TOPIC};
use tokio::time::{Instant, sleep};

use crate::SECOND;
use crate::clusters::{Clusters, TOPIC, mirror};
use crate::world::{TestFleet, node};

const SYNC_GROUPS: [(&str, &str); 3] = [
    ("consumer.offset.sync.enable", "true"),
    ("consumer.offset.sync.ms", "1000"),
    ("consumer.offset.group.filters", EVERY_GROUP),
];

fn owned(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

async fn configure(world: &TestFleet, configs: &[(&str, &str)]) {
    world.write_once();
    world.wait_until_exact(30 * SECOND).await;
    let action =
        Action::AlterLinkConfigs { link: mirror().link, expected: BTreeMap::new(), configs: owned(configs) };
    world.consensus.apply(action).expect("accepted");
}

fn client(clusters: &Clusters, list_bytes: &str) -> Client {
    let configs = owned(&[("bootstrap.servers", "west:9091"), ("list.response.max.bytes", list_bytes)]);
    Client::new(ClientConfig::from_configs(&configs).expect("valid"), clusters.dial())
}

fn synced(world: &TestFleet, group: &str) -> Option<i64> {
    world.west.with(|state| Some(state.groups.get(group)?.offsets.get(TOPIC, 0)?.offset))
}

/// Returns the remarks of the stop.
async fn stop(world: &TestFleet, action: Action) -> Vec<Arc<str>> {
    world.consensus.apply(action).expect("accepted");
    let current = || world.consensus.catalog().mirror(&mirror()).expect("a mirror").clone();
    world.until("stopped", 60 * SECOND, || current().status == MirrorStatus::Stopped).await;
    current().stop.as_ref().expect("a stop").remarks.clone()
}

/// Groups named `group-N`, each with an offset in an unrelated topic unless it is one of the readers.
#[derive(Default)]
struct Groups {
    readers: Mutex<BTreeMap<String, i64>>,
    listings: AtomicUsize,
    reads: AtomicUsize,
}

impl Groups {
    fn add_to(cluster: &Cluster, count: usize) -> Arc<Self> {
        let groups = Arc::new(Self::default());
        let (listed, read) = (groups.clone(), groups.clone());
        cluster.interceptors().add(move |caller: &Caller, _: &m::ListGroupsRequest| {
            if caller.broker != 1 {
                return Fault::Pass;
            }
            listed.listings.fetch_add(1, Relaxed);
            let group = |n| ListedGroup::default().with_group_id(GroupId(format!("group-{n}").into()));
            Fault::Answer(m::ListGroupsResponse::default().with_groups((0..count).map(group).collect()))
        });
        cluster.interceptors().add(move |_: &Caller, request: &m::OffsetFetchRequest| {
            let groups = request.groups.iter().map(|group| read.offsets(&group.group_id));
            Fault::Answer(m::OffsetFetchResponse::default().with_groups(groups.collect()))
        });
        groups
    }

    fn offsets(&self, group: &GroupId) -> OffsetFetchResponseGroup {
        self.reads.fetch_add(1, Relaxed);
        let offset = self.readers.lock().expect("no panic").get(group.as_str()).copied();
        let (topic, offset) = offset.map_or(("other", 1), |offset| (TOPIC, offset));
        let partition = OffsetFetchResponsePartitions::default().with_committed_offset(offset);
        let topic = OffsetFetchResponseTopics::default().with_name(TopicName(topic.into()));
        OffsetFetchResponseGroup::default()
            .with_group_id(group.clone())
            .with_topics(vec![topic.with_partitions(vec![partition])])
    }

    fn commit(&self, group: &str, offset: i64) {
        self.readers.lock().expect("no panic").insert(group.to_owned(), offset);
    }
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn fifty_thousand_groups_take_turns_and_a_promotion_reads_them_all() {
    let world = TestFleet::start(1, 1).await;
    let groups = Groups::add_to(&world.east, 50_000);
    groups.commit("group-7", 1);
    configure(&world, &SYNC_GROUPS).await;
    world.until("the first sync", 5 * SECOND, || synced(&world, "group-7") == Some(1)).await;
    groups.reads.store(0, Relaxed);
    groups.listings.store(0, Relaxed);
    groups.commit("group-9999", 4);
    for offset in 2..9 {
        groups.commit("group-7", offset);
        sleep(SECOND).await;
        assert_eq!(synced(&world, "group-7"), Some(offset), "a known reader is synced in every round");
    }
    sleep(14 * SECOND).await;
    assert_eq!(synced(&world, "group-9999"), Some(4), "a new reader is found in its turn");
    let (reads, listings) = (groups.reads.load(Relaxed), groups.listings.load(Relaxed));
    println!("in 21 s: {reads} groups read, {listings} listings");
    assert!(reads < 55_000 && listings <= 2);

    // These groups are spread over the rotation, and commit only once the mirror is fenced.
    let late: Vec<String> = (0..50).map(|n| format!("group-{}", n * 1_000)).collect();
    let (consensus, committing) = (world.consensus.clone(), late.clone());
    world.east.interceptors().add(move |_: &Caller, _: &m::MetadataRequest| {
        if consensus.catalog().mirror(&mirror()).is_some_and(|mirror| mirror.is_fenced()) {
            committing.iter().for_each(|group| groups.commit(group, 9));
        }
        Fault::Pass
    });
    assert_eq!(stop(&world, Action::PromoteMirror { mirror: mirror() }).await, []);
    assert!(late.iter().all(|group| synced(&world, group) == Some(9)));
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn offsets_are_synced_with_the_oldest_and_the_newest_group_requests() {
    for (commit, fetch, find, list) in [(3, 3, 1, 1), (8, 5, 3, 2)] {
        let world = TestFleet::start(1, 1).await;
        let profile = Profile::default()
            .with_versions(ApiKey::OffsetCommit, commit..=commit)
            .with_versions(ApiKey::OffsetFetch, fetch..=fetch)
            .with_versions(ApiKey::FindCoordinator, find..=find);
        world.west.set_profile(profile);
        world.east.set_profile(Profile::default().with_versions(ApiKey::ListGroups, list..=list));
        Groups::add_to(&world.east, 1).commit("group-0", 3);
        configure(&world, &SYNC_GROUPS).await;
        world.until("synced", 5 * SECOND, || synced(&world, "group-0") == Some(3)).await;
    }
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_destination_without_group_and_acl_requests_is_reported_and_a_failover_ends() {
    let world = TestFleet::start(1, 1).await;
    world.west.set_profile(Profile::default().without(&[ApiKey::OffsetCommit, ApiKey::DescribeAcls]));
    world.east.with(|state| state.acls = Some(BTreeSet::new()));
    Groups::add_to(&world.east, 1).commit("group-0", 3);
    let acls = [("acl.sync.enable", "true"), ("acl.filters", settings::acl_filters::EXAMPLE)];
    configure(&world, &[&SYNC_GROUPS[..], &acls].concat()).await;
    sleep(20 * SECOND).await;
    let tasks = world.consensus.engine(node(1)).status_registry().tasks(&mirror().link);
    for request in ["OffsetCommit", "DescribeAcls"] {
        let error = tasks.iter().flat_map(|task| task.errors()).find(|e| e.detail.contains(request));
        println!("{error:?}");
        assert_eq!(error.map(|error| error.kind), Some(ProblemKind::Misconfigured), "{request}");
    }
    stop(&world, Action::FailOverMirror { mirror: mirror() }).await;
}

/// Adds 200,000 partitions to each list of all topics, and returns a counter of those lists.
fn add_partitions(cluster: &Cluster) -> Arc<AtomicUsize> {
    let listings = Arc::new(AtomicUsize::new(0));
    let counter = listings.clone();
    cluster.interceptors().add(move |_: &Caller, request: &m::MetadataRequest| {
        if request.topics.is_some() {
            return Fault::Pass;
        }
        counter.fetch_add(1, Relaxed);
        Fault::ApplyThenAnswer(Box::new(|mut response: m::MetadataResponse| {
            let replicas = vec![BrokerId(1); 3];
            let partition = MetadataResponsePartition::default()
                .with_replica_nodes(replicas.clone())
                .with_isr_nodes(replicas);
            let partitions: Vec<_> = (0..100).map(|n| partition.clone().with_partition_index(n)).collect();
            let topic = MetadataResponseTopic::default().with_partitions(partitions);
            let named = |n| topic.clone().with_name(Some(TopicName(format!("__other-{n}").into())));
            response.topics.extend((0..2_000).map(named));
            response
        }))
    });
    listings
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_new_topic_is_found_among_two_hundred_thousand_partitions() {
    let world = TestFleet::start(1, 1).await;
    let listings = add_partitions(&world.east);
    let configs =
        [("auto.create.mirror.topics.enable", "true"), ("auto.create.mirror.topics.filters", EVERY_TOPIC)];
    configure(&world, &configs).await;
    sleep(5 * SECOND).await;
    world.east.with(|state| state.create_topic("new", 1, 1, TopicConfigs::default()));
    let is_mirrored = || world.consensus.catalog().links[&mirror().link].mirrors.contains_key("new");
    world.until("the topic has a mirror", 30 * SECOND, is_mirrored).await;
    assert_eq!(listings.load(Relaxed), 2);
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_list_beyond_the_limit_is_refused_by_name_and_closes_no_shared_connection() {
    let clusters = Clusters::new(1, Duration::ZERO);
    add_partitions(&clusters.west);
    let client = client(&clusters, "8388608");
    let shared = client.any_broker().await.expect("reachable");
    let error = client.metadata(None).await.map(drop).expect_err("too large").to_string();
    assert!(error.contains("the limit is 8388608; raise list.response.max.bytes"), "{error}");
    assert!(shared.closed().is_none());
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn mutations_keep_to_their_quota_and_delay_no_other_request() {
    let clusters = Clusters::new(1, Duration::ZERO);
    clusters
        .west
        .set_profile(Profile::default().with(Quirk::MutationQuota { partitions_per_s: 1, burst: 10 }));
    // Each dry run has its own client, which has not been told to wait.
    let (client, dry_run, configs) = (client(&clusters, ""), client(&clusters, ""), BTreeMap::new());
    let create =
        |name, validate_only| create_topics::create_topic(&client, name, 130, None, &configs, validate_only);
    let started = Instant::now();
    create("wide", true).await.expect("valid");
    let id = create("wide", false).await.expect("the validation has not used up the quota");
    let validated = create_topics::create_topic(&dry_run, "next", 130, None, &configs, true).await;
    validated.expect("valid, although the quota is used up");
    let mut wait = 0;
    for result in [
        create("next", false).await.map(drop),
        topics::create_partitions(&client, "wide", 131, None).await,
        topics::delete_topic(&client, "wide", id, None).await,
    ] {
        let Err(TopicAdminError::Failed(Error::MutationQuota { seconds })) = result else {
            panic!("{result:?}")
        };
        wait = seconds as u32;
    }
    topics::topic_configs(&client, "wide").await.expect("not muted");
    assert!(started.elapsed() < SECOND, "nothing has waited on the paused clock");
    sleep((wait - 3) * SECOND).await;
    topics::delete_topic(&client, "wide", id, None).await.expect("sent after a short wait");
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn an_old_create_topics_request_names_a_replication_factor() {
    let (clusters, configs) = (Clusters::new(1, Duration::ZERO), BTreeMap::new());
    let profile = Profile::default().with_versions(ApiKey::CreateTopics, 2..=2);
    clusters.west.set_profile(profile.with(Quirk::HidesBrokerConfigs));
    let client = client(&clusters, "");
    let created = create_topics::create(&client, TOPIC, 1, None, &configs, false).await.expect("created");
    assert!(created.topic_id.is_nil() && created.configs.is_empty());
    let topics = client.metadata(Some(&[TOPIC])).await.expect("reachable").topics;
    assert_eq!(topics[TOPIC].as_ref().expect("a topic").partitions[&0].replicas.len(), 2);
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn the_log_start_sync_reports_an_unreadable_group_as_a_group() {
    let world = TestFleet::start(1, 1).await;
    let group = || GroupId("secret".into());
    world.west.interceptors().add(move |_: &Caller, _: &m::ListGroupsRequest| {
        let listed = ListedGroup::default().with_group_id(group());
        Fault::Answer(m::ListGroupsResponse::default().with_groups(vec![listed]))
    });
    world.west.interceptors().add(move |_: &Caller, _: &m::OffsetFetchRequest| {
        let code = kafka::ErrorCode::GROUP_AUTHORIZATION_FAILED.0;
        let refused = OffsetFetchResponseGroup::default().with_group_id(group()).with_error_code(code);
        Fault::Answer(m::OffsetFetchResponse::default().with_groups(vec![refused]))
    });
    configure(&world, &[("log.start.offset.sync.enable", "true")]).await;
    world.east.with(|state| state.partition_mut(TOPIC, 0).expect("a partition").log.raise_start(1));
    sleep(20 * SECOND).await;
    let tasks = world.consensus.engine(node(1)).status_registry().tasks(&mirror().link);
    let errors = tasks.iter().filter(|task| task.name == "LogStartSync").flat_map(|task| task.errors());
    let found = Vec::from_iter(errors.map(|error| (error.kind, error.subject.clone())));
    assert_eq!(found, [(ProblemKind::NotAuthorized, Subject::Group("secret".into()))]);
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_reading_needs_metadata_only_for_the_topics_whose_known_leader_is_gone() {
    let clusters = Clusters::without_topics(2);
    for (name, replicas) in [("stays", vec![1]), ("moves", vec![2, 1])] {
        clusters.west.with(|state| state.create_assigned(name, vec![replicas], TopicConfigs::default()));
    }
    let client = client(&clusters, "16777216");
    let known = client.metadata(None).await.expect("metadata");
    clusters.west.stop_broker(2, broker::Stop::Clean);
    let (sender, asked) = std::sync::mpsc::channel();
    clusters.west.interceptors().add(move |_: &Caller, request: &m::MetadataRequest| {
        for name in request.topics.iter().flatten().flat_map(|topic| &topic.name) {
            sender.send(name.to_string()).expect("a receiver");
        }
        Fault::Pass
    });
    let topics = ["stays", "moves"].map(|name| (name.into(), catalog::TopicId::NONE)).into();
    let readings = log_offsets::read_from_known_leaders(&client, &known, &topics, OffsetKind::LogEnd).await;
    let readings = readings.expect("readings");
    assert_eq!(readings.values().flatten().map(|topic| topic.offsets.len()).sum::<usize>(), 2);
    assert_eq!(Vec::from_iter(asked.try_iter()), ["moves"]);
}
