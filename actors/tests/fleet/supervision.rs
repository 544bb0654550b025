//! Tests that each kind of task is restarted after a panic and finishes its work.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::{Action, MirrorStatus, MirrorTopic};
use data_path::status::flow::Budget;
use data_path::status::problem::{Problem, ProblemKind};
use data_path::status::registry::StatusRegistry;
use tokio::time::sleep;

use crate::clusters::{TOPIC, mirror};
use crate::panics::{Counters, InjectionPoint};
use crate::world::{TestFleet, node};
use crate::{FRESH, OLD, SECOND};

const LINK: &str = "east-west";
const ALWAYS: u32 = u32::MAX;

impl TestFleet {
    /// Starts one node whose mirror has caught up with a few records.
    async fn caught_up() -> Self {
        let world = Self::start(1, 1).await;
        world.write_once();
        world.wait_until_exact(10 * SECOND).await;
        world
    }

    fn status_registry(&self) -> Arc<StatusRegistry> {
        self.consensus.engine(node(1)).status_registry().clone()
    }

    fn mirror_topic(&self) -> Arc<MirrorTopic> {
        self.consensus.catalog().mirror(&mirror()).expect("a mirror").clone()
    }

    fn task_error(&self, name: &str) -> Option<Problem> {
        let task = self.status_registry().tasks(&mirror().link).into_iter().find(|task| task.name == name)?;
        task.errors().next().cloned()
    }

    async fn waits_for_restart_of(&self, job: &str) {
        let expected = format!("task {job} panicked 3 times in a row: injected");
        let is_shown =
            || self.status_registry().waiting_for(&mirror()).is_some_and(|text| text.contains(&expected));
        self.until("the mirror says that its job panics", 10 * SECOND, is_shown).await;
    }

    async fn reaches_stopped(&self) {
        self.until("STOPPED", 60 * SECOND, || self.mirror_topic().status == MirrorStatus::Stopped).await;
        assert_eq!(self.status_registry().waiting_for(&mirror()), None);
    }

    async fn has_panicked(&self) {
        self.until("the injected panics", 60 * SECOND, || self.consensus.panics.are_used_up()).await;
    }
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_config_sync_that_keeps_panicking_is_in_error_and_syncs_after_a_restart() {
    const TASK: &str = "TopicConfigsSync";
    let counters = Counters::default();
    let _recorder = metrics::set_default_local_recorder(&counters);
    let world = TestFleet::caught_up().await;
    world.turn_delay_off();
    world.consensus.panics.inject(TASK, InjectionPoint::WatchCatalog, ALWAYS);
    world.until("the first panic", 10 * SECOND, || world.task_error(TASK).is_some()).await;
    world.east.with(|state| state.configure_topic(TOPIC, "retention.ms", "777777777")).expect("valid");
    sleep(100 * SECOND).await;
    // The panics come after 0, 1, 3, 7, 15, 31, 61 and 91 seconds.
    assert_eq!(counters.restarts(TASK, LINK), 8);
    let error = world.task_error(TASK).expect("an error");
    assert_eq!(error.kind, ProblemKind::Failed);
    assert!(error.detail.contains("8 times in a row: injected"), "{error:?}");
    world.consensus.panics.clear();
    let is_synced = || {
        world
            .west
            .with(|state| state.topic(TOPIC).expect("a topic").configs.get("retention.ms") == "777777777")
    };
    world
        .until("synced without an error", 40 * SECOND, || is_synced() && world.task_error(TASK).is_none())
        .await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn every_other_sync_is_restarted_and_its_error_goes_away() {
    let world = TestFleet::caught_up().await;
    let tasks = [
        "ConsumerOffsetSync",
        "AclSync",
        "AutoCreateMirror",
        "LogStartSync",
        "DeletionWatch",
        "IdentityKeeper",
    ];
    for task in tasks {
        // Only a task that was restarted can panic a second time.
        world.consensus.panics.inject(task, InjectionPoint::WatchCatalog, 2);
        world.has_panicked().await;
        world.until(task, SECOND, || world.task_error(task).is_some()).await;
    }
    world
        .until("no errors", 130 * SECOND, || tasks.iter().all(|task| world.task_error(task).is_none()))
        .await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_mirror_is_set_up_after_its_job_has_panicked() {
    let world = TestFleet::start(1, 1).await;
    world.consensus.panics.inject("MirrorSetUp", InjectionPoint::WatchCatalog, 3);
    world.waits_for_restart_of("MirrorSetUp").await;
    world.write_once();
    world.wait_until_exact(10 * SECOND).await;
    assert_eq!(world.status_registry().waiting_for(&mirror()), None);
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_failover_reaches_stopped_after_its_job_has_panicked() {
    let world = TestFleet::caught_up().await;
    world.consensus.panics.inject("MirrorFence", InjectionPoint::WatchCatalog, 3);
    world.consensus.apply(Action::FailOverMirror { mirror: mirror() }).expect("accepted");
    world.waits_for_restart_of("MirrorFence").await;
    world.reaches_stopped().await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_promotion_reaches_stopped_after_its_job_has_panicked() {
    let world = TestFleet::caught_up().await;
    world.consensus.panics.inject("MirrorCatchUp", InjectionPoint::WatchCatalog, 3);
    world.consensus.apply(Action::PromoteMirror { mirror: mirror() }).expect("accepted");
    world.waits_for_restart_of("MirrorCatchUp").await;
    world.reaches_stopped().await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_job_that_is_no_longer_wanted_is_not_restarted() {
    let world = TestFleet::caught_up().await;
    world.consensus.panics.inject("MirrorCatchUp", InjectionPoint::WatchCatalog, 4);
    world.consensus.apply(Action::PromoteMirror { mirror: mirror() }).expect("accepted");
    world.waits_for_restart_of("MirrorCatchUp").await;
    world.consensus.apply(Action::CancelPromotion { mirror: mirror() }).expect("accepted");
    sleep(60 * SECOND).await;
    assert!(!world.consensus.panics.are_used_up(), "the job ran a fourth time");
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_command_whose_submission_panics_is_repeated_without_its_job() {
    let counters = Counters::default();
    let _recorder = metrics::set_default_local_recorder(&counters);
    let world = TestFleet::start(1, 1).await;
    world.consensus.panics.inject("MirrorSetUp", InjectionPoint::Submit, 2);
    world.write_once();
    world.wait_until_exact(10 * SECOND).await;
    assert_eq!((counters.restarts("CatalogCommand", ""), counters.restarts("MirrorSetUp", LINK)), (2, 0));
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn partitions_are_added_after_their_task_has_panicked() {
    let world = TestFleet::caught_up().await;
    world.consensus.panics.inject("PartitionGrowth", InjectionPoint::WatchCatalog, 2);
    world.east.with(|state| state.grow_topic(TOPIC, 1));
    world.has_panicked().await;
    let is_shown =
        || world.task_error("TopicConfigsSync").is_some_and(|e| e.detail.contains("PartitionGrowth"));
    world.until("the error is shown", 2 * SECOND, is_shown).await;
    world.until("two partitions", 20 * SECOND, || world.mirror_topic().partitions.len() == 2).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn mirroring_continues_after_the_governor_has_panicked() {
    let world = TestFleet::start(1, 1).await;
    let load = world.produce(FRESH);
    world.wait_until_replicating().await;
    let pacer = world.status_registry().pacer(&mirror().link).expect("a running link");
    let is_unlimited = || pacer.governor_view().expect("a governor").budget == Budget::Unlimited;
    world.until("no limit without clients", 30 * SECOND, is_unlimited).await;
    let pauses = world.watch_pauses();
    world.consensus.panics.inject("Governor", InjectionPoint::WatchCatalog, 1);
    world.has_panicked().await;
    world.until("a limit while nothing watches for clients", SECOND / 2, || !is_unlimited()).await;
    world.until("the restarted governor lifts the limit", 30 * SECOND, is_unlimited).await;
    assert!(pauses.end()[0] < SECOND / 2);
    load.abort();
    world.wait_until_exact(10 * SECOND).await;
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_partition_is_handed_over_after_the_release_has_panicked() {
    let world = TestFleet::start(2, 2).await;
    world.write_once();
    world.wait_until_exact(10 * SECOND).await;
    world.consensus.panics.inject("PartitionRelease", InjectionPoint::Submit, 1);
    world.hand_over(0, 2);
    world.until("handed over", 2 * SECOND, || world.owner(0) == node(2)).await;
    assert!(world.consensus.panics.are_used_up() && !world.assignment(0).unclean);
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_partition_is_parked_and_restarted_when_its_check_panics() {
    let world = TestFleet::start(1, 1).await;
    world.consensus.panics.inject("PartitionCheck", InjectionPoint::WatchCatalog, 2);
    world.write_once();
    world.until("parked", 10 * SECOND, || world.state(1, 0) == Some("PARKED")).await;
    let (_, message) = world.status_registry().partitions(&mirror()).remove(0).error.expect("an error");
    assert!(message.contains("PartitionCheck: injected"), "{message}");
    world.wait_until_exact(120 * SECOND).await;
}

/// The records are too old for the broker to deduplicate, so a second writer would duplicate them.
#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_partition_whose_actor_panics_appends_nothing_until_its_restart() {
    // The actor panics at each of its reads of the clock in turn. It reads the clock last after it has opened its run.
    for skips in 0.. {
        let world = TestFleet::start(1, 1).await;
        world.consensus.panics.inject_after("PartitionMirror", InjectionPoint::WallClock, skips);
        let load = world.produce(OLD);
        let has_panicked = || world.consensus.panics.are_used_up();
        world.until("a panic or a run", 10 * SECOND, || has_panicked() || world.mirror_end(0) > 100).await;
        if !has_panicked() {
            assert!(skips > 0, "the actor never read the clock");
            return;
        }
        sleep(SECOND / 5).await;
        let end = world.mirror_end(0);
        sleep(SECOND / 2).await;
        assert_eq!((world.mirror_end(0), world.state(1, 0)), (end, Some("PARKED")), "after {skips} reads");
        load.abort();
        world.wait_until_exact(120 * SECOND).await;
    }
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_link_is_failed_until_its_supervisor_is_restarted() {
    let world = TestFleet::start(1, 1).await;
    world.consensus.panics.inject("LinkSupervisor", InjectionPoint::WatchCatalog, 3);
    world.write_once();
    let is_failed = || {
        let view = world.status_registry().link(&mirror().link).filter(|view| view.state == "FAILED");
        view.and_then(|view| view.error_message)
            .is_some_and(|text| text.contains("3 times in a row: injected"))
    };
    world.until("FAILED", 10 * SECOND, is_failed).await;
    world.wait_until_exact(120 * SECOND).await;
    assert_eq!(world.status_registry().link(&mirror().link).expect("a view").state, "ACTIVE");
}

#[tokio::test(start_paused = true, crate = "crate::seeded")]
async fn a_panic_of_the_root_actor_stops_all_mirroring_and_fails_the_engine() {
    let world = TestFleet::start(1, 1).await;
    let _load = world.produce(FRESH);
    world.wait_until_replicating().await;
    let engine = world.consensus.engine(node(1));
    assert_eq!(engine.failure(), None);
    // The root actor reads the clock when it reports a link whose cluster has no valid configs.
    world.consensus.panics.inject("Reconciler", InjectionPoint::WallClock, 1);
    let configs = BTreeMap::new();
    let cluster = Action::CreateCluster { name: "north".into(), cluster_id: "north".into(), configs };
    world.consensus.apply(cluster).expect("accepted");
    let link = catalog::command::NewLink {
        id: catalog::LinkId("other".into()),
        name: "north-west".into(),
        destination: "west".into(),
        source: Some("north".into()),
        source_cluster_id: "north".into(),
        configs: BTreeMap::new(),
    };
    world.consensus.apply(Action::CreateLink(link)).expect("accepted");
    world.until("the engine has failed", SECOND, || engine.failure().is_some()).await;
    assert!(engine.failure().is_some_and(|failure| failure.contains("Reconciler panicked: injected")));
    sleep(SECOND).await;
    let end = world.mirror_end(0);
    sleep(10 * SECOND).await;
    assert_eq!(world.mirror_end(0), end);
    // The panic has poisoned the mutex of the status registry. The API still reads the registry while the
    // node exits.
    assert_eq!(world.status_registry().partitions(&mirror()).len(), 1);
}
