//! Tests the config values that Redpanda describes, lowers or refuses.

use actors::lifecycle::preflight::{self, MirrorRequest};
use broker::{ConfigRule, Profile};

use crate::SECOND;
use crate::clusters::{TOPIC, mirror};
use crate::world::{TestFleet, node};

const TOMBSTONES: &str = "delete.retention.ms";
const CENTURIES: &str = "9223372036854";

fn redpanda() -> Profile {
    Profile::named("redpanda-26").expect("a profile")
}

fn mirror_config(world: &TestFleet, key: &str) -> String {
    world.west.with(|state| state.topic(TOPIC).expect("a topic").configs.get(key).to_owned())
}

fn compact_source(world: &TestFleet) {
    world.turn_delay_off();
    world
        .east
        .with(|state| state.configure_topic(TOPIC, "cleanup.policy", "compact"))
        .expect("a valid config");
}

/// Returns the errors of all tasks after several rounds.
async fn errors(world: &TestFleet) -> Vec<String> {
    tokio::time::sleep(30 * SECOND).await;
    assert!(world.consensus.catalog().mirror(&mirror()).expect("a mirror").is_mirrored(), "the set-up waits");
    let tasks = world.consensus.engine(node(1)).status_registry().tasks(&mirror().link);
    // These clusters have no authorizer.
    let errors = tasks.iter().flat_map(|task| task.errors());
    errors
        .filter(|error| error.kind != api_model::ProblemKind::MirrorWritable)
        .map(|error| error.detail.clone())
        .collect()
}

async fn assert_gets_all_configs(world: &TestFleet) {
    assert_eq!(errors(world).await, [""; 0]);
    let catalog = world.consensus.catalog();
    assert!(catalog.mirror(&mirror()).expect("a mirror").risks.is_empty());
    let request = MirrorRequest {
        source_topic: TOPIC.into(),
        mirror_topic: "copy".into(),
        replication_factor: None,
        configs: Default::default(),
        adopt: false,
        estimates_gaps: false,
    };
    let plan = preflight::MirrorPlanner::default()
        .plan(&world.clients(), &catalog, &catalog.links[&mirror().link], &request)
        .await;
    assert_eq!(plan.expect("a valid plan").left_out, []);
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_destination_may_lower_durations_of_centuries() {
    let (world, _) = crate::trial::prepare([redpanda()]).await;
    assert_gets_all_configs(&world).await;
    assert_eq!(mirror_config(&world, "message.timestamp.after.max.ms"), CENTURIES);
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn limits_that_the_source_has_turned_off_become_centuries() {
    let world = TestFleet::start(1, 1).await;
    let never_rolls = ConfigRule::DescribedDefault { name: "segment.ms", value: "-1" };
    world.east.set_profile(redpanda().with_config_rule(never_rolls));
    compact_source(&world);
    assert_gets_all_configs(&world).await;
    assert_eq!([TOMBSTONES, "segment.ms"].map(|key| mirror_config(&world, key)), [CENTURIES; 2]);
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_refused_config_is_an_error_only_under_a_policy_that_uses_it() {
    let world = TestFleet::start(1, 1).await;
    world.east.with(|state| state.configure_topic(TOPIC, TOMBSTONES, "5")).expect("a valid config");
    world.west.set_profile(Profile::default().with_config_rule(ConfigRule::Refused(&[TOMBSTONES])));
    assert_eq!(errors(&world).await, [""; 0]);
    compact_source(&world);
    assert!(errors(&world).await.concat().contains("delete.retention.ms cannot be set"));
}
