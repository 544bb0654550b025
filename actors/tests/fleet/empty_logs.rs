//! Tests mirrors whose empty logs start above offset 0, and the order in which prefixes are filled.

use actors::lifecycle::preflight::{MirrorPlan, MirrorPlanner, MirrorRequest};
use broker::{Caller, Cluster, Fault, TopicConfigs};
use catalog::command::{NewLink, NewMirror};
use catalog::failback::{Failback, FailbackMode};
use catalog::{Action, LinkId, MirrorError, MirrorKey, MirrorStatus, MirrorTopic, Prefix};
use kafka::record::filler::filler_batch;
use kafka_protocol::messages::ProduceRequest;

use crate::SECOND;
use crate::clusters::{Clusters, TOPIC, append, mirror};
use crate::fake_consensus::FakeConsensus;
use crate::world::{TestFleet, node};

const HIGH: i64 = 1_000_000_000_000;

fn prepare(cluster: &Cluster, starts: &[i64]) {
    for (partition, start) in starts.iter().enumerate() {
        cluster.with(|state| state.prepare_directory(TOPIC, partition, *start));
    }
}

fn create_topic(cluster: &Cluster, policy: &str, starts: &[i64]) {
    prepare(cluster, starts);
    let mut configs = TopicConfigs::default();
    for (key, value) in [("cleanup.policy", policy), ("retention.ms", "-1"), ("max.message.bytes", "5000")] {
        configs.set(key, value).expect("a valid config");
    }
    cluster.with(|state| state.create_topic(TOPIC, starts.len() as i32, 1, configs));
}

/// Appends ten records with keys.
fn write(cluster: &Cluster, partition: u32) {
    let batch = filler_batch(0, 10, true).rewrite_header(-1, -1, -1);
    let now_ms = cluster.with(|state| state.now_ms());
    append(cluster, partition, &[&batch.head[..], &batch.payload].concat().into(), now_ms);
}

fn trim(cluster: &Cluster, offset: i64) {
    cluster.with(|state| state.partition_mut(TOPIC, 0).expect("a partition").log.raise_start(offset));
}

/// Starts a link without a mirror. Each source partition has ten records from its start on.
async fn start(policy: &str, starts: &[i64]) -> TestFleet {
    let clusters = Clusters::new(starts.len() as u32, SECOND / 1_000);
    let world = TestFleet { consensus: FakeConsensus::new([node(1)].into_iter()), clusters };
    create_topic(&world.east, policy, starts);
    (0..world.partitions).for_each(|partition| write(&world.east, partition));
    world.admit_nodes(1);
    for mut command in world.commands().into_iter().take(3) {
        if let Action::CreateLink(link) = &mut command {
            link.configs.insert("gap.fill.markers.max".into(), "100".into());
        }
        world.consensus.apply(command).expect("accepted");
    }
    world.run_node(1, world.dial()).await;
    world
}

async fn create(world: &TestFleet, adopt: bool) -> Result<MirrorPlan, String> {
    let request = MirrorRequest {
        source_topic: TOPIC.into(),
        mirror_topic: TOPIC.into(),
        replication_factor: None,
        configs: Default::default(),
        adopt,
        estimates_gaps: false,
    };
    let catalog = world.consensus.catalog();
    let link = &catalog.links[&mirror().link];
    let plan = MirrorPlanner::default()
        .plan(&world.clients(), &catalog, link, &request)
        .await
        .map_err(|error| error.to_string())?;
    world.consensus.apply(plan.clone().into_action(link)).expect("accepted");
    Ok(plan)
}

fn recorded(world: &TestFleet) -> MirrorTopic {
    MirrorTopic::clone(world.consensus.catalog().mirror(&mirror()).expect("a mirror"))
}

fn log_start(world: &TestFleet, partition: i32) -> i64 {
    world.west.with(|state| state.partition(TOPIC, partition).expect("a partition").log.start())
}

async fn wait_for_copy(world: &TestFleet, seconds: u32) {
    let has_ended = || world.is_caught_up() || recorded(world).first_failure().is_some();
    world.until("the copy", seconds * SECOND, has_ended).await;
    let found = recorded(world);
    assert_eq!(found.first_failure(), None);
    assert!(found.partitions.iter().all(|partition| partition.lost.is_none()));
}

async fn wait_for_failure(world: &TestFleet) -> catalog::Failure {
    world.until("the failure", 30 * SECOND, || recorded(world).first_failure().is_some()).await;
    recorded(world).partitions.iter().find_map(|partition| partition.failure.clone()).expect("a failure")
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_log_that_is_prepared_at_the_first_record_is_active_at_once() {
    for policy in ["delete", "compact", "compact,delete"] {
        let world = start(policy, &[HIGH, 0, 50]).await;
        prepare(&world.west, &[HIGH, 0, 50]);
        create(&world, false).await.expect("a plan");
        wait_for_copy(&world, 10).await;
        world.assert_exact();
        assert_eq!(recorded(&world).display_status(), "ACTIVE", "{policy}");
    }
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_trim_is_durable_within_seconds_if_the_brokers_delete_topics() {
    for deletes_topics in [true, false] {
        let world = start("delete", &[50, 60]).await;
        world.west.with(|state| {
            (state.settings.has_log_directory, state.settings.delete_topic_enable) = (true, deletes_topics);
            state.stop_saving_log_starts();
        });
        // The link reads the brokers' configs every minute.
        tokio::time::sleep(65 * SECOND).await;
        create(&world, false).await.expect("a plan");
        world.until("the trim", 10 * SECOND, || world.is_caught_up() && log_start(&world, 1) == 60).await;
        tokio::time::sleep(3 * SECOND).await;
        assert_eq!(recorded(&world).display_status() == "ACTIVE", deletes_topics);
        let has_scratch = world.west.with(|state| state.topics().any(|(name, _)| name.contains("trial")));
        assert!(!has_scratch);
        for broker in world.west.with(|state| state.live()) {
            world.west.stop_broker(broker, broker::Stop::Crash);
            world.west.start_broker(broker);
        }
        assert_eq!(log_start(&world, 1) == 60, deletes_topics);
    }
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn only_the_rest_is_filled_as_a_prefix() {
    for (policy, adopt, rest, expected_start) in [
        ("delete", false, 500, HIGH),
        ("delete", true, 500, HIGH),
        ("compact,delete", true, 500, HIGH),
        ("compact", true, 500, HIGH),
        ("compact", false, 50, HIGH - 50),
    ] {
        let world = start(policy, &[HIGH, HIGH]).await;
        create_topic(&world.west, "delete", &[HIGH - rest, HIGH]);
        let plan = create(&world, adopt).await.expect("a plan");
        assert_eq!(Vec::from_iter(plan.offsets_to_fill()), [rest, 0]);
        wait_for_copy(&world, 120).await;
        assert_eq!(log_start(&world, 0), expected_start, "{policy}");
    }
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_log_may_start_inside_a_batch_or_after_a_marker() {
    let world = start("delete", &[HIGH, HIGH]).await;
    world.write_marker(0);
    write(&world.east, 0);
    trim(&world.east, HIGH + 10);
    world.east.with(|state| state.partition_mut(TOPIC, 1).expect("a partition").log.raise_start(HIGH + 4));
    create_topic(&world.west, "delete", &[HIGH + 11, HIGH + 4]);
    create(&world, false).await.expect("a plan");
    wait_for_copy(&world, 10).await;
    // A new run compares the part of the batch with its source.
    world.reassign(1, 1);
    tokio::time::sleep(SECOND).await;
    write(&world.east, 1);
    wait_for_copy(&world, 40).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_log_that_starts_too_late_is_refused() {
    for (late, reason) in [(1, "after the first record"), (11, "after its source's log end")] {
        let world = start("delete", &[HIGH]).await;
        prepare(&world.west, &[HIGH + late]);
        create(&world, false).await.expect("no plan can see a directory");
        let failure = wait_for_failure(&world).await;
        assert_eq!(failure.error, MirrorError::DestinationLogDiverged);
        assert!(failure.message.contains(reason), "{failure:?}");
        world.consensus.apply(Action::DeleteMirror { mirror: mirror() }).expect("accepted");
        for adopt in [false, true] {
            assert!(create(&world, adopt).await.expect_err("a refusal").contains(reason));
        }
    }
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn an_adoption_fills_a_prefix_in_its_empty_partitions() {
    let world = start("delete", &[HIGH, HIGH]).await;
    create_topic(&world.west, "delete", &[HIGH - 500, HIGH]);
    write(&world.west, 1);
    assert!(create(&world, false).await.expect_err("a refusal").contains("is not empty (partition 1"));
    let plan = create(&world, true).await.expect("a plan");
    // An adopted topic may have readers, and the prefix is too long for markers.
    assert!(plan.warnings.iter().any(|warning| warning.contains("the mirror will be held")), "{plan:?}");
    let expected = world.consensus.catalog().links[&mirror().link].own_configs();
    let mut configs = expected.clone();
    configs.insert("gap.fill.prefix".into(), "record".into());
    world
        .consensus
        .apply(Action::AlterLinkConfigs { link: mirror().link, expected, configs })
        .expect("accepted");
    wait_for_copy(&world, 30).await;
    assert_eq!(log_start(&world, 0), HIGH);
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn the_emptied_topic_of_an_earlier_mirror_needs_an_adoption() {
    let world = start("delete", &[0]).await;
    world.write_once();
    create(&world, false).await.expect("a plan");
    wait_for_copy(&world, 10).await;
    world.consensus.apply(Action::DeleteMirror { mirror: mirror() }).expect("accepted");
    tokio::time::sleep(SECOND).await;
    trim(&world.east, 20);
    trim(&world.west, 20);
    world.write_once();
    create(&world, false).await.expect("a plan");
    assert!(wait_for_failure(&world).await.message.contains("--adopt"));
    world.consensus.apply(Action::DeleteMirror { mirror: mirror() }).expect("accepted");
    create(&world, true).await.expect("a plan");
    wait_for_copy(&world, 40).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn an_added_partition_is_used_unless_it_starts_too_late() {
    for (prepared, expected) in
        [(HIGH - 500, Some(Prefix { log_start: HIGH, settled: false })), (HIGH + 1, None)]
    {
        let world = start("delete", &[0]).await;
        create(&world, false).await.expect("a plan");
        wait_for_copy(&world, 10).await;
        prepare(&world.east, &[0, HIGH]);
        prepare(&world.west, &[0, prepared]);
        world.east.with(|state| state.grow_topic(TOPIC, 1));
        write(&world.east, 1);
        tokio::time::sleep(40 * SECOND).await;
        assert_eq!(recorded(&world).partitions.get(1).and_then(|partition| partition.prefix), expected);
        assert_eq!(world.mirror_end(1), if expected.is_some() { HIGH + 10 } else { prepared });
    }
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn an_auto_created_mirror_in_an_empty_topic_joins_the_cut() {
    let world = start("delete", &[HIGH]).await;
    world.east.with(|state| state.keep_coordinator_logs());
    create_topic(&world.west, "delete", &[HIGH]);
    let expected = world.consensus.catalog().links[&mirror().link].own_configs();
    let configs = [
        ("auto.create.mirror.topics.enable", "true"),
        (
            "auto.create.mirror.topics.filters",
            r#"{"topicFilters":[{"name":"orders","patternType":"LITERAL","filterType":"INCLUDE"}]}"#,
        ),
        ("consumer.offset.sync.enable", "true"),
        (
            "consumer.offset.group.filters",
            r#"{"groupFilters":[{"name":"*","patternType":"LITERAL","filterType":"INCLUDE"}]}"#,
        ),
        ("failover.consistency", "transactional"),
    ];
    let configs = configs.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    world
        .consensus
        .apply(Action::AlterLinkConfigs { link: mirror().link, expected, configs })
        .expect("accepted");
    world.wait_until_exact(30 * SECOND).await;
    crate::cuts::stage_all(&world.consensus);
    world.until("a cut", 60 * SECOND, || recorded(&world).cut.sealed.is_some()).await;
    world.write_once();
    world.wait_until_exact(30 * SECOND).await;
}

/// The new source has moved on, and the former source is emptied or restored into a prepared directory.
#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_failback_fills_only_the_rest_as_a_prefix() {
    for mode in [FailbackMode::Reverse, FailbackMode::Restore] {
        let world = start("delete", &[HIGH]).await;
        prepare(&world.west, &[HIGH]);
        let plan = create(&world, false).await.expect("a plan");
        wait_for_copy(&world, 10).await;
        world.consensus.apply(Action::FailOverMirror { mirror: mirror() }).expect("accepted");
        world.until("the stop", 60 * SECOND, || recorded(&world).status == MirrorStatus::Stopped).await;
        (0..5).for_each(|_| write(&world.west, 0));
        let first = world.mirror_end(0) - 10;
        trim(&world.west, first);
        trim(&world.east, HIGH + 10);
        prepare(&world.east, &[HIGH + 20]);
        let back = MirrorKey { link: LinkId("back".into()), ..mirror() };
        let Action::CreateLink(forward) = world.commands().remove(2) else { panic!("no link") };
        let link = NewLink {
            id: back.link.clone(),
            name: "west-east".into(),
            destination: "east".into(),
            source: Some("west".into()),
            source_cluster_id: "west".into(),
            ..forward
        };
        world.consensus.apply(Action::CreateLink(link)).expect("accepted");
        let stopped = recorded(&world);
        let new = plan.into_new_mirror(&world.consensus.catalog().links[&back.link]);
        let failback = Failback {
            stopped: mirror(),
            producer: stopped.producer,
            mode,
            topic_id: stopped.source_topic_id,
            ends: vec![HIGH + 10],
            mirror: NewMirror { source_topic_id: stopped.destination_topic_id, ..new },
            is_paused: false,
        };
        world.consensus.apply(Action::Failback(failback)).expect("accepted");
        tokio::time::sleep(30 * SECOND).await;
        let log = world
            .east
            .with(|state| state.partition(TOPIC, 0).map(|found| found.log.start()..found.log.end()));
        assert_eq!(log, Some(first..first + 10), "{mode:?}");
        assert_eq!(world.consensus.catalog().mirror(&back).expect("a mirror").partitions[0].lost, None);
    }
}

/// Partitions 0 and 2 share one broker, and partition 1 has the other.
#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn each_broker_fills_its_shortest_prefix_first() {
    const SHORT: i64 = 3_000_000;
    let world = start("delete", &[HIGH, HIGH, SHORT]).await;
    world
        .east
        .with(|state| state.configure_topic(TOPIC, "max.message.bytes", "1000000"))
        .expect("a valid config");
    world.west.interceptors().add(|_: &Caller, _: &ProduceRequest| Fault::Delay(SECOND));
    create(&world, false).await.expect("a plan");
    world.until("six batches", 30 * SECOND, || world.mirror_end(2) >= 600_000).await;
    assert!(world.mirror_end(0) <= 300_000, "the long prefix waits: {}", world.mirror_end(0));
    assert!(world.mirror_end(1) >= 500_000, "the other broker fills: {}", world.mirror_end(1));
}
