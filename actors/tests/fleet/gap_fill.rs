//! Tests the topic configs of a mirror that holds fillers, the estimate of a new mirror's gaps, and what a gap costs.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use actors::lifecycle::preflight::{self, MirrorRequest, after_delete};
use broker::{Caller, Fault};
use catalog::{Action, Failure, Fillers, MirrorError, MirrorStatus};
use data_path::config::topic::cleaning::{DIRTY_RATIO, KEYS, SEGMENT_MS};
use data_path::status::problem::Subject;
use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::{
    DescribeConfigsRequest, DescribeConfigsResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, ListOffsetsRequest, ProduceRequest, WriteTxnMarkersRequest,
};
use kafka_protocol::protocol::Request;

use crate::SECOND;
use crate::clusters::{Clusters, TOPIC, mirror};
use crate::world::{TestFleet, node};

const WEEK_MS: &str = "604800000";
const LIMITED: [&str; 2] = ["0", "600000"];

/// Starts a mirror whose partition 1 has failed, so that only the test changes that partition's fillers.
async fn start() -> TestFleet {
    let world = TestFleet::start(2, 2).await;
    world.write_once();
    world.wait_until_exact(30 * SECOND).await;
    let failure = Failure { error: MirrorError::Unknown, offset: 10, message: "m".into(), at_ms: 0 };
    let assignment_epoch = world.assignment(1).epoch;
    world
        .consensus
        .apply(Action::FailPartition { mirror: mirror(), partition: 1, assignment_epoch, failure })
        .expect("accepted");
    tokio::time::sleep(SECOND).await;
    world
}

fn fillers_to(to: Option<i64>) -> Fillers {
    Fillers { to, ..Fillers::begin(None, 0, 1, 0) }
}

fn set(world: &TestFleet, fillers: Option<Fillers>) {
    let revision =
        world.consensus.catalog().mirror(&mirror()).expect("a mirror").partitions[1].fillers_revision;
    let assignment_epoch = world.assignment(1).epoch;
    world
        .consensus
        .apply(Action::SetFillers { mirror: mirror(), partition: 1, assignment_epoch, revision, fillers })
        .expect("accepted");
}

fn configs(world: &TestFleet) -> [String; 2] {
    world.west.with(|state| KEYS.map(|key| state.topic(TOPIC).expect("a topic").configs.get(key).to_owned()))
}

async fn start_limited() -> TestFleet {
    let world = start().await;
    set(&world, Some(fillers_to(Some(9))));
    world.until("both limits", SECOND, || configs(&world) == LIMITED).await;
    world
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn the_configs_follow_the_fillers_and_the_next_owner_restores_them() {
    let world = start().await;
    for cluster in [&world.east, &world.west] {
        cluster.with(|state| state.configure_topic(TOPIC, DIRTY_RATIO, "0.2")).expect("a valid config");
    }
    set(&world, Some(fillers_to(None)));
    world.until("the ratio", SECOND, || configs(&world) == ["0", WEEK_MS]).await;
    set(&world, Some(fillers_to(Some(9))));
    world.until("both limits", SECOND, || configs(&world) == LIMITED).await;
    world.east.with(|state| state.configure_topic(TOPIC, SEGMENT_MS, "700000")).expect("a valid config");
    for _ in 0..200 {
        tokio::time::sleep(SECOND / 10).await;
        assert_eq!(configs(&world), LIMITED, "the sync must not lift a limit");
    }
    world.reassign(0, 2);
    set(&world, None);
    world.until("the original values", SECOND, || configs(&world) == ["0.2", "700000"]).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn an_idle_partition_with_fillers_does_not_keep_a_busy_one_rolling() {
    let world = start_limited().await;
    for _ in 0..6 {
        tokio::time::sleep(601 * SECOND).await;
        assert_eq!(configs(&world), LIMITED);
        world.write_once_to(0);
    }
    world.until("the topic's own segment.ms", 80 * SECOND, || configs(&world) == ["0", WEEK_MS]).await;
    set(&world, Some(fillers_to(Some(9)).led_by(2)));
    world.until("the limit for a new leader", SECOND, || configs(&world) == LIMITED).await;
}

/// Lets the destination describe the default dirty ratio, as a broker does that has not learned of the limit yet.
fn hide_the_limit(world: &TestFleet) {
    const DEFAULT_CONFIG: i8 = 5;
    world.west.interceptors().add(|_: &Caller, _: &DescribeConfigsRequest| {
        Fault::ApplyThenAnswer(Box::new(|mut response: DescribeConfigsResponse| {
            let configs = response.results.iter_mut().flat_map(|result| &mut result.configs);
            for config in configs.filter(|config| config.name.as_str() == DIRTY_RATIO) {
                config.value = Some("0.5".into());
                config.config_source = DEFAULT_CONFIG;
            }
            response
        }))
    });
}

async fn fail_over(world: &TestFleet) {
    world.consensus.apply(Action::FailOverMirror { mirror: mirror() }).expect("accepted");
    let status = || world.consensus.catalog().mirror(&mirror()).expect("a mirror").status;
    world.until("the stop", 60 * SECOND, || status() == MirrorStatus::Stopped).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_failover_restores_the_configs() {
    let world = start_limited().await;
    fail_over(&world).await;
    assert_eq!(configs(&world), ["0.5", WEEK_MS]);
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_failover_undoes_a_limit_that_the_broker_does_not_show_yet() {
    let world = start_limited().await;
    hide_the_limit(&world);
    fail_over(&world).await;
    assert_eq!(configs(&world), ["0.5", WEEK_MS]);
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_limit_that_was_always_refused_leaves_no_stop_unfinished() {
    let world = start().await;
    world.west.interceptors().add(|_: &Caller, request: &IncrementalAlterConfigsRequest| {
        let mut configs = request.resources.iter().flat_map(|resource| &resource.configs);
        if !configs.any(|config| config.name.as_str() == DIRTY_RATIO) {
            return Fault::Pass;
        }
        let refusal = AlterConfigsResourceResponse::default()
            .with_resource_type(request.resources[0].resource_type)
            .with_resource_name(TOPIC.into())
            .with_error_code(kafka::ErrorCode::POLICY_VIOLATION.0);
        Fault::Answer(IncrementalAlterConfigsResponse::default().with_responses(vec![refusal]))
    });
    set(&world, Some(fillers_to(None)));
    let is_recorded =
        || !world.consensus.catalog().mirror(&mirror()).expect("a mirror").replaced_configs.is_empty();
    world.until("the record of the limit", SECOND, is_recorded).await;
    fail_over(&world).await;
    let catalog = world.consensus.catalog();
    assert!(catalog.unfinished.is_empty(), "{:?}", catalog.unfinished);
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn the_configs_can_be_restored_after_a_deletion() {
    let world = start_limited().await;
    hide_the_limit(&world);
    let catalog = world.consensus.catalog();
    let link = &catalog.links[&mirror().link];
    world.consensus.apply(Action::DeleteMirror { mirror: mirror() }).expect("accepted");
    after_delete::restore_configs(&world.clients(), &catalog, link, &link.mirrors[TOPIC], None)
        .await
        .expect("restored");
    assert_eq!(configs(&world), ["0.5", WEEK_MS]);
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_refused_config_is_reported_and_retried() {
    let world = start().await;
    let refusing = world.west.interceptors().add(|_: &Caller, _: &IncrementalAlterConfigsRequest| {
        let refusal =
            AlterConfigsResourceResponse::default().with_error_code(kafka::ErrorCode::POLICY_VIOLATION.0);
        Fault::Answer(IncrementalAlterConfigsResponse::default().with_responses(vec![refusal]))
    });
    let is_reported = || {
        let tasks = world.consensus.engine(node(1)).status_registry().tasks(&mirror().link);
        tasks
            .iter()
            .flat_map(|task| task.errors())
            .any(|error| error.subject == Subject::Topic(TOPIC.into()) && error.detail.contains(DIRTY_RATIO))
    };
    set(&world, Some(fillers_to(None)));
    world.until("the error", SECOND, is_reported).await;
    world.west.interceptors().remove(refusing);
    world.until("the retry", 10 * SECOND, || configs(&world)[0] == "0" && !is_reported()).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_dry_run_estimates_transaction_gaps_from_a_sample() {
    let world = TestFleet::start(1, 6).await;
    world.consensus.apply(Action::DeleteMirror { mirror: mirror() }).expect("accepted");
    for _ in 0..2_000 {
        world.write_once();
        (0..world.partitions).for_each(|partition| world.write_marker(partition));
    }
    let catalog = world.consensus.catalog();
    let request = MirrorRequest {
        source_topic: TOPIC.into(),
        mirror_topic: "copy".into(),
        replication_factor: None,
        configs: [("gap.fill".to_owned(), "control".to_owned())].into(),
        adopt: false,
        estimates_gaps: true,
    };
    let plan = preflight::MirrorPlanner::default()
        .plan(&world.clients(), &catalog, &catalog.links[&mirror().link], &request)
        .await;
    let estimate = plan.expect("a plan").gaps.expect("an estimate");
    assert!((11_500..12_500).contains(&estimate.gaps), "{estimate:?}");
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_gap_in_a_backlog_costs_two_requests_and_a_longer_one_three() {
    const GAPS: usize = 300;
    for (markers, requests_for_each_gap) in [(1, 2), (3, 3)] {
        let world = TestFleet::without_engines(1, Clusters::new(1, SECOND / 1_000));
        for _ in 0..GAPS {
            world.write_once();
            (0..markers).for_each(|_| world.write_marker(0));
        }
        let requests = Arc::new(AtomicUsize::new(0));
        count::<ProduceRequest>(&world, &requests);
        count::<WriteTxnMarkersRequest>(&world, &requests);
        count::<ListOffsetsRequest>(&world, &requests);
        world.run_node(1, world.dial()).await;
        world.until("the copy", 120 * SECOND, || world.is_caught_up()).await;
        let requests = requests.load(Ordering::Relaxed);
        assert_eq!(
            requests / GAPS,
            requests_for_each_gap,
            "{requests} requests for gaps of {markers} offsets"
        );
    }
}

fn count<R: Request + 'static>(world: &TestFleet, requests: &Arc<AtomicUsize>) {
    let requests = requests.clone();
    world.west.interceptors().add(move |_: &Caller, _: &R| {
        requests.fetch_add(1, Ordering::Relaxed);
        Fault::Pass
    });
}
