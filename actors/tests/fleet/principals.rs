//! Tests that a quota paces only the links of its principal, and that a failing login slows no other link.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use broker::{Cluster, TopicConfigs};
use catalog::command::{Move, NewLink, NewMirror};
use catalog::manager::ManagerStep;
use catalog::{Action, LinkId, MirrorKey, TopicId};
use data_path::status::flow::PacerStatus;
use test_client::batch::{self, BatchIdentity, Record};
use tokio::time::sleep;

use crate::SECOND;
use crate::clusters::Clusters;
use crate::fake_consensus::FakeConsensus;
use crate::logins::{LIMITED, Quota, WRONG_PASSWORD, WithLogins};
use crate::world::{TestFleet, node};

const RECORD_BYTES: i64 = 16_000;
/// The backlog outlasts a measurement at the full speed of 1 MB/s.
const BACKLOG_RECORDS: usize = 1_200;
const QUOTA: Quota = Quota { key: "consumer_byte_rate", bytes_per_second: 200_000.0, throttle_ms: 0 };
const WITHIN_QUOTA: Range<i64> = 160_000..200_000;
const FULL_SPEED: Range<i64> = 700_000..1_200_000;

/// A link with one topic of the same name. It has its own login at the source, and runs on one node.
#[derive(Clone, Copy, Debug)]
struct TestLink {
    name: &'static str,
    user: &'static str,
    password: &'static str,
    node: u64,
}

const SLOW: TestLink = TestLink { name: "slow", user: LIMITED, password: "one", node: 1 };
const ALSO_SLOW: TestLink = TestLink { name: "also-slow", user: LIMITED, password: "two", node: 1 };
const FREE: TestLink = TestLink { name: "free", user: "free", password: "three", node: 1 };
const REFUSED: TestLink = TestLink { name: "refused", user: "refused", password: WRONG_PASSWORD, node: 1 };

fn apply(world: &TestFleet, action: Action) {
    world.consensus.apply(action).expect("accepted");
}

fn append(cluster: &Cluster, topic: &str, records: usize) {
    cluster.with(|state| {
        let (now_ms, rules) = (state.now_ms(), TopicConfigs::default().rules());
        let batch = batch::write(&[Record::new(now_ms, vec![7; RECORD_BYTES as usize])], BatchIdentity::NONE);
        let log = &mut state.partition_mut(topic, 0).expect("a partition").log;
        (0..records).for_each(|_| _ = log.append(&batch, &rules, 0, now_ms).expect("appended"));
    });
}

/// Starts the links in their order, and then their first copies together. A destination has one login for all links.
async fn start(quota: Quota, links: &[TestLink]) -> TestFleet {
    let nodes = links.iter().map(|link| link.node).max().expect("a link");
    let consensus = FakeConsensus::new((1..=nodes).map(node));
    let world = TestFleet { consensus, clusters: Clusters::without_topics(1) };
    world.admit_nodes(nodes);
    let configs = login("west", &SLOW);
    apply(&world, Action::CreateCluster { name: "west".into(), cluster_id: "west".into(), configs });
    for id in 1..=nodes {
        world.run_node(id, Arc::new(WithLogins { brokers: world.dial(), quota })).await;
    }
    for link in links {
        world.east.with(|state| state.create_topic(link.name, 1, 1, TopicConfigs::default()));
        append(&world.east, link.name, BACKLOG_RECORDS);
        create_link(&world, link);
        sleep(SECOND).await;
    }
    links.iter().for_each(|link| create_mirror(&world, link));
    world
}

fn login(cluster: &str, link: &TestLink) -> BTreeMap<String, String> {
    let configs = [
        ("bootstrap.servers", &*format!("{cluster}:9091")),
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.username", link.user),
        ("sasl.password", link.password),
    ];
    configs.iter().map(|&(key, value)| (key.into(), value.into())).collect()
}

fn create_link(world: &TestFleet, link: &TestLink) {
    let mut configs = login("east", link);
    configs.insert("replica.fetch.response.max.bytes".into(), "200000".into());
    let id = LinkId(link.name.into());
    let new = NewLink {
        id: id.clone(),
        name: link.name.into(),
        destination: "west".into(),
        source: None,
        source_cluster_id: "east".into(),
        configs,
    };
    apply(world, Action::CreateLink(new));
    let step = ManagerStep::Name { node: node(link.node), lost: [].into() };
    apply(world, Action::AdvanceManager { link: id, epoch: 0, step });
}

fn create_mirror(world: &TestFleet, link: &TestLink) {
    let mirror = MirrorKey { link: LinkId(link.name.into()), topic: link.name.into() };
    let id = world.east.with(|state| *state.topic(link.name).expect("a topic").id.as_bytes());
    let new = NewMirror {
        mirror: mirror.clone(),
        source_topic: link.name.into(),
        source_topic_id: TopicId(id),
        partitions: 1,
        replication_factor: Some(1),
        configs: BTreeMap::new(),
    };
    apply(world, Action::CreateMirror(new));
    let moves = vec![Move { mirror, partition: 0, node: node(link.node), expected_epoch: None }];
    apply(world, Action::Assign { moves });
}

/// Returns the bytes a second that each link copies after it has had time to adapt.
async fn rates<const N: usize>(world: &TestFleet, links: [TestLink; N]) -> [i64; N] {
    let copied = |link: TestLink| {
        world.west.with(|state| state.partition(link.name, 0).map_or(0, |partition| partition.log.end()))
    };
    //DEBUG
    for _ in 0..5 {
        sleep(SECOND).await;
        eprintln!("{:?} {:?}", links.map(copied), links.map(|l| pacer(world, l).throttled_within(SECOND)));
    }
    let before = links.map(copied);
    for _ in 0..8 {
        sleep(SECOND).await;
        eprintln!("{:?} {:?}", links.map(copied), links.map(|l| pacer(world, l).throttled_within(SECOND)));
    }
    std::array::from_fn(|index| (copied(links[index]) - before[index]) * RECORD_BYTES / 8)
}

fn pacer(world: &TestFleet, link: TestLink) -> Arc<dyn PacerStatus> {
    let engine = world.consensus.engine(node(link.node));
    engine.status_registry().pacer(&LinkId(link.name.into())).expect("a running link")
}

async fn assert_only_one_link_is_paced(links: [TestLink; 2]) {
    let world = start(QUOTA, &links).await;
    let [slow, free] = rates(&world, [SLOW, FREE]).await;
    assert!(WITHIN_QUOTA.contains(&slow) && FULL_SPEED.contains(&free), "{slow} and {free} bytes a second");
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_quota_paces_its_users_link_that_started_first() {
    assert_only_one_link_is_paced([SLOW, FREE]).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_quota_does_not_pace_another_users_link_that_started_first() {
    assert_only_one_link_is_paced([FREE, SLOW]).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn the_partitions_of_another_user_on_another_node_take_no_share_of_a_quota() {
    assert_only_one_link_is_paced([SLOW, TestLink { node: 2, ..FREE }]).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn the_links_of_one_user_share_its_quota_at_either_end_and_on_any_nodes() {
    for (key, node) in [(QUOTA.key, 1), (QUOTA.key, 2), ("producer_byte_rate", 1), ("producer_byte_rate", 2)]
    {
        let links = [SLOW, TestLink { node, ..ALSO_SLOW }];
        let world = start(Quota { key, ..QUOTA }, &links).await;
        let [one, other] = rates(&world, links).await;
        assert!(
            WITHIN_QUOTA.contains(&(one + other)),
            "{key}, node {node}: {one} and {other} bytes a second"
        );
    }
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn the_throttle_times_of_one_user_do_not_slow_another() {
    const OWN_TOPIC: &str = "payments";
    let world = start(Quota { bytes_per_second: 1e9, throttle_ms: 100, ..QUOTA }, &[FREE, SLOW]).await;
    // The mirrors yield a throttled quota only while the cluster has clients.
    let east = world.east.clone();
    east.with(|state| state.create_topic(OWN_TOPIC, 1, 1, TopicConfigs::default()));
    tokio::spawn(async move {
        loop {
            append(&east, OWN_TOPIC, 1);
            sleep(SECOND / 2).await;
        }
    });
    let [slow, free] = rates(&world, [SLOW, FREE]).await;
    assert!((1..200_000).contains(&slow) && FULL_SPEED.contains(&free), "{slow} and {free} bytes a second");
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_failing_login_makes_no_other_link_yield() {
    for links in [[REFUSED, FREE], [FREE, REFUSED]] {
        let world = start(QUOTA, &links).await;
        let [free, refused] = rates(&world, [FREE, REFUSED]).await;
        assert_eq!((pacer(&world, FREE).throttled_within(SECOND), refused), (None, 0), "{links:?}");
        assert!(FULL_SPEED.contains(&free), "{links:?}: {free} bytes a second");
    }
}
