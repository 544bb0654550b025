//! Runs one step of the set-up for a set of mirrors.
//!
//! A step that one broker answers takes the whole set. A step that depends on partition leaders, on records or on a
//! topic's own refusals starts for all topics at once, so that they share their requests, and leaves slow topics behind.

use std::time::Duration;

use catalog::{Catalog, ProducerIdentity};
use data_path::support::concurrency::{Patience, in_groups};
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt};
use kafka::ErrorCode;
use kafka::api::producers;
use kafka::net::connection::all_open;
use tokio::time::{Instant, sleep, timeout};

use super::set::{SetResult, source_metadata};
use super::state::{Kind, Next, SetUp, Step};
use super::{
    SetupError, adoption_check, configs, empty_starts, new_topic, padding, preparation, take_over,
    transactional_id,
};
use crate::lifecycle::start_offset;
use crate::sync::acls::patterns::withdraw_before_mirroring;
use crate::sync::acls::read_only::{close_before_mirroring, readers};
use crate::sync::context::LinkContext;
use crate::sync::group_offsets::stops::revert::DestinationGroups;
use crate::sync::set_up_wait::SetUpWait;
use crate::sync::wait::Wait;

/// A set leaves stuck topics behind soon. It waits longer while a slow broker works through it, because each part of
/// a set costs its own requests and Raft entries.
const PATIENCE: Patience = Patience { silence: Duration::from_secs(2), total: Duration::from_secs(15) };
/// A record that is written between the check of a topic and its deletion is lost, so the deletion hardly waits.
const PATIENCE_BEFORE_DELETION: Patience =
    Patience { silence: Duration::from_millis(100), total: Duration::from_millis(100) };
/// An unavailable source must not delay the report of what the mirrors wait for.
const SOURCE_CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// The task that lifts a block sees the deletion of its topic within a second.
const UNBLOCKING_WAIT: Duration = Duration::from_secs(3);
const COORDINATOR_STARTING: [ErrorCode; 2] =
    [ErrorCode::COORDINATOR_NOT_AVAILABLE, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS];

type SetStep = for<'a> fn(&'a LinkContext, &'a mut [SetUp]) -> BoxFuture<'a, SetResult>;
type TopicStep = for<'a> fn(&'a LinkContext, &'a mut SetUp) -> BoxFuture<'a, Result<(), SetupError>>;

enum Work {
    Set(SetStep),
    Topic(TopicStep),
}

fn work(step: Step) -> Work {
    use Work::{Set, Topic};
    match step {
        Step::ResolveStarts => Topic(|context, set_up| resolve_starts(context, set_up).boxed()),
        Step::ReadSource => Set(|context, set| configs::read_source(context, set).boxed()),
        Step::RecordStarts => Topic(|context, set_up| record_starts(context, set_up).boxed()),
        Step::WithdrawPatterns => Set(|context, set| withdraw_patterns(context, set).boxed()),
        Step::ResetGroups => Set(|context, set| reset_groups(context, set).boxed()),
        Step::ReadContent => Topic(|context, set_up| take_over::read_content(context, set_up).boxed()),
        Step::FindExisting => Set(|context, set| take_over::find(context, set).boxed()),
        Step::CheckKept | Step::CheckUnchanged => {
            Topic(|context, set_up| take_over::check_kept(context, set_up).boxed())
        }
        Step::CompareRecords => Topic(|context, set_up| adoption_check::run(context, set_up).boxed()),
        Step::CompareTails => Topic(|context, set_up| take_over::compare_tails(context, set_up).boxed()),
        Step::PadSource => Topic(|context, set_up| padding::pad(context, set_up).boxed()),
        Step::CheckFormer => Topic(|context, set_up| take_over::check_former(context, set_up).boxed()),
        Step::Delete => Set(|context, set| take_over::delete(context, set).boxed()),
        Step::ChooseFactors => Set(|context, set| new_topic::choose_factors(context, set).boxed()),
        Step::Create => Topic(|context, set_up| new_topic::create(context, set_up).boxed()),
        Step::FindCreated => Set(|context, set| new_topic::find(context, set).boxed()),
        Step::CheckEmpty => Topic(|context, set_up| new_topic::check(context, set_up).boxed()),
        Step::RecordEmptyStarts => Topic(|context, set_up| empty_starts::record(context, set_up).boxed()),
        Step::Measure => Topic(|context, set_up| preparation::measure(context, set_up).boxed()),
        Step::HoldLong => Set(|context, set| preparation::hold_long(context, set).boxed()),
        Step::CheckReplicas => Topic(|context, set_up| preparation::check_replicas(context, set_up).boxed()),
        Step::FindUnprepared => Set(|context, set| preparation::find_unprepared(context, set).boxed()),
        Step::CheckUnused => Topic(|context, set_up| preparation::check_unused(context, set_up).boxed()),
        Step::ConfirmDeleted => Set(|context, set| preparation::confirm_deleted(context, set).boxed()),
        Step::AwaitUnblocked => Set(|context, set| await_unblocked(context, set).boxed()),
        Step::AlterConfigs => Topic(|context, set_up| configs::change(context, set_up).boxed()),
        Step::ReadBack => Topic(|context, set_up| configs::read_back(context, set_up).boxed()),
        Step::InitProducer => Topic(|context, set_up| init_producer(context, set_up).boxed()),
    }
}

/// Returns a stream that yields each set-up once, when it has its result or is cancelled.
pub(super) fn start(context: &LinkContext, next: Next, set: Vec<SetUp>) -> BoxStream<'_, Vec<SetUp>> {
    match next {
        Next::Step(step) => match work(step) {
            Work::Set(work) => stream::once(run_for_set(context, work, set)).boxed(),
            Work::Topic(work) => {
                let patience = if matches!(step, Step::CheckFormer | Step::CheckUnused) {
                    PATIENCE_BEFORE_DELETION
                } else {
                    PATIENCE
                };
                let topics = set.into_iter().map(|set_up| run_for_topic(context, work, set_up));
                in_groups(topics.collect(), patience).boxed()
            }
        },
        Next::Repeat(step) => stream::once(pause(step, set)).boxed(),
        Next::CheckSource => stream::once(check_source(context, set)).boxed(),
        Next::Submit => {
            // Each set-up is cancelled soon after the catalog has applied its command.
            in_groups(set.into_iter().map(|set_up| submit(context, set_up)).collect(), PATIENCE).boxed()
        }
        Next::Retry { .. } => stream::iter([set]).boxed(),
    }
}

async fn run_for_set(context: &LinkContext, work: SetStep, mut set: Vec<SetUp>) -> Vec<SetUp> {
    let results = work(context, &mut set).await;
    let results = results.unwrap_or_else(|error| vec![Err(error); set.len()]);
    for (set_up, result) in set.iter_mut().zip(results) {
        set_up.record(result, Instant::now());
    }
    set
}

async fn run_for_topic(context: &LinkContext, work: TopicStep, mut set_up: SetUp) -> SetUp {
    let cancellation = set_up.cancellation.clone();
    let result = cancellation.run_until_cancelled(work(context, &mut set_up)).await;
    if let Some(result) = result {
        set_up.record(result, Instant::now());
    }
    set_up
}

async fn pause(step: Step, mut set: Vec<SetUp>) -> Vec<SetUp> {
    let pause = set.iter().map(|set_up| set_up.pause_before_repeat(Instant::now())).min();
    sleep(pause.unwrap_or_default()).await;
    for set_up in &mut set {
        set_up.next = Next::Step(step);
    }
    set
}

async fn check_source(context: &LinkContext, mut set: Vec<SetUp>) -> Vec<SetUp> {
    let source =
        timeout(SOURCE_CHECK_TIMEOUT, source_metadata(context, &set)).await.ok().and_then(Result::ok);
    for set_up in &mut set {
        set_up.record_source(source.as_ref(), context.clusters.topic_missing_max(), Instant::now());
    }
    set
}

/// The command names no attempt, so it must not be repeated once the mirror has been deleted or has another manager.
async fn submit(context: &LinkContext, mut set_up: SetUp) -> SetUp {
    // The log starts go first, so that no mirror runs without them.
    let starts = set_up.kept_starts();
    let result = set_up.take_command(context.clusters.now_ms());
    for command in starts.into_iter().chain(result) {
        let submitted = Box::pin(context.catalog.submit_with_retry(command));
        match set_up.cancellation.run_until_cancelled(submitted).await {
            Some(Ok(_)) => {}
            Some(Err(refusal)) => {
                tracing::info!(topic = %set_up.key.topic, %refusal, "the catalog rejected the result of the mirror's set-up");
                break;
            }
            None => break,
        }
    }
    set_up
}

async fn resolve_starts(context: &LinkContext, set_up: &mut SetUp) -> Result<(), SetupError> {
    let LinkContext { clusters, catalog, .. } = context;
    let SetUp { key, mirror, readings, .. } = set_up;
    if let Some(reason) =
        super::upstream::wait_reason(&catalog.applied().catalog, key, mirror, clusters.now_ms())
    {
        return Err(SetUpWait::StartOffsets(reason).into());
    }
    // The block of a restored topic outlasts its deletion.
    if Kind::of(mirror) != Kind::Restore && catalog.applied().catalog.is_write_blocked(key) {
        return Err(SetUpWait::WriteBlock.into());
    }
    let resolved = start_offset::resolve_start_offsets(clusters.source(), &**catalog, key, mirror).await;
    readings.start_offsets = resolved.map_err(SetUpWait::StartOffsets)?;
    Ok(())
}

/// A topic's write block would refuse Lockstep too.
async fn await_unblocked(context: &LinkContext, set: &[SetUp]) -> SetResult {
    let is_blocked = |catalog: &Catalog, set_up: &SetUp| catalog.is_write_blocked(&set_up.key);
    let mut watch = context.catalog.watch();
    let lifted = watch.wait_for(|applied| !set.iter().any(|set_up| is_blocked(&applied.catalog, set_up)));
    // Each topic's result reports a timeout.
    let _ = timeout(UNBLOCKING_WAIT, lifted).await;
    let applied = context.catalog.applied();
    let result = |set_up| match is_blocked(&applied.catalog, set_up) {
        true => Err(SetUpWait::WriteBlock.into()),
        false => Ok(()),
    };
    Ok(set.iter().map(result).collect())
}

async fn record_starts(context: &LinkContext, set_up: &mut SetUp) -> Result<(), SetupError> {
    let offsets = std::mem::take(&mut set_up.readings.start_offsets);
    let recorded =
        start_offset::record_start_offsets(&*context.catalog, &set_up.key, &set_up.mirror, offsets).await;
    set_up.readings.policy_mode = recorded.map_err(SetUpWait::StartOffsets)?;
    Ok(())
}

/// Withdraws the ACL patterns of earlier stops that would let clients write to the new mirrors, and closes them to
/// other writers and readers.
async fn withdraw_patterns(context: &LinkContext, set: &[SetUp]) -> SetResult {
    let topics = set.iter().map(|set_up| set_up.mirror.name.clone()).collect();
    let gate = all_open(set.iter().map(|set_up| set_up.gate.clone()));
    let destination = context.clusters.destination();
    let withdrawn =
        withdraw_before_mirroring(&*context.catalog, destination, &context.link, &topics, &gate).await;
    withdrawn.map_err(SetUpWait::WritePattern)?;
    let waiting =
        Box::pin(readers::before_mirroring(context, &topics, &gate)).await.map_err(SetUpWait::Readers)?;
    close_before_mirroring(context, topics, &gate).await;
    let result = |set_up: &SetUp| match waiting.get(&set_up.mirror.name) {
        Some(why) => Err(SetUpWait::Readers(why.clone()).into()),
        None => Ok(()),
    };
    Ok(set.iter().map(result).collect())
}

/// Undoes the commits that the selected groups have made in reverted topics.
async fn reset_groups(context: &LinkContext, set: &[SetUp]) -> SetResult {
    let link = context.applied_link().ok_or(SetupError::Retriable(Wait::Gate))?;
    let topics = set.iter().map(|set_up| set_up.mirror.name.clone()).collect();
    let gate = all_open(set.iter().map(|set_up| set_up.gate.clone()));
    let (source, destination) = (context.clusters.group_source(), context.clusters.group_destination());
    let applied = context.catalog.applied();
    let groups = DestinationGroups::read(source, destination, (&applied.catalog, &link), &topics).await;
    let groups = groups.map_err(SetUpWait::GroupReset)?;
    let risks = groups.plan.risks(&link);
    let recorded = context.catalog.record_risks(&context.link, risks).await;
    recorded.map_err(|error| SetUpWait::GroupReset(error.to_string()))?;
    groups.sync_back(source, &gate).await.map_err(SetUpWait::GroupReset)?;
    let remaining = groups.commit(destination, &gate).await.map_err(SetUpWait::GroupReset)?;
    let result = |set_up: &SetUp| match remaining.get(&set_up.mirror.name) {
        Some(why) => Err(SetUpWait::GroupReset(why.clone()).into()),
        None => Ok(()),
    };
    Ok(set.iter().map(result).collect())
}

async fn init_producer(context: &LinkContext, set_up: &mut SetUp) -> Result<(), SetupError> {
    let destination = context.clusters.destination();
    let (producer_id, producer_epoch) =
        match context.catalog.destination_capabilities(&set_up.key).unguarded_because() {
            // No stop will fence this producer, so it needs no transactional id.
            Some(_) => (producers::fresh_producer_id(&destination.any_broker().await?, None).await?, 0),
            None => {
                let id = transactional_id(&set_up.key, &set_up.mirror);
                let identity = producers::init_producer_id(destination, &id, None).await;
                identity.map_err(|error| SetupError::not_yet_on(&COORDINATOR_STARTING, error))?
            }
        };
    if producer_epoch > 0 {
        Box::pin(empty_starts::check_producer(context, set_up, producer_id)).await?;
    }
    set_up.readings.producer = Some(ProducerIdentity { producer_id, producer_epoch });
    Ok(())
}
