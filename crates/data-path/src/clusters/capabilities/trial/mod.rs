//! Tries on a scratch topic whether a cluster behaves as a destination must.
//!
//! `steps` has one experiment for each capability, and `outcome` classifies their errors.

mod acl;
mod outcome;
mod steps;

use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use catalog::capabilities::Support;
use catalog::{Capabilities, Capability};
use futures_util::future::BoxFuture;
use kafka::api::topics::TopicAdminError;
use kafka::{Client, ErrorCode};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::scratch_topic::{self, ScratchLog, TRIAL_TOPIC_PREFIX};
use outcome::{StepError, when_ready};
use steps::Steps;

/// The time limit up to the last step. A cluster that has never had a transaction needs seconds for its coordinator.
const STEPS_LIMIT: Duration = Duration::from_secs(15);
const DELETION_LIMIT: Duration = Duration::from_secs(5);
/// AutoMQ refuses a first sequence other than 0 for two minutes after it has opened a partition.
const NEW_PARTITION_TIME: Duration = Duration::from_secs(122);
/// The longest time that [`patient_trial`] takes.
pub const PATIENT_TRIAL_LIMIT: Duration = STEPS_LIMIT
    .saturating_mul(2)
    .saturating_add(NEW_PARTITION_TIME)
    .saturating_add(DELETION_LIMIT)
    .saturating_add(acl::TIME_MAX);
const MAY_BE_TEMPORARY: &str = "some brokers refuse that only while a partition is new, so run \
    'lockstep doctor --cluster NAME --trial', which tries again after two minutes";

/// The capabilities that a trial covers, in the order of its steps.
pub(super) const TRIED: [Capability; 9] = [
    Capability::ExactAppend,
    Capability::IdempotentWrites,
    Capability::AnyFirstSequence,
    Capability::ProducerState,
    Capability::Transactions,
    Capability::Markers,
    Capability::DeleteRecords,
    Capability::CleanerFill,
    Capability::LogEndOffsets,
];

/// The reason why a trial has no result.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct TrialError {
    pub message: String,
    /// True if the scratch topic could not be deleted.
    pub has_left_topic: bool,
}

impl From<String> for TrialError {
    fn from(message: String) -> Self {
        Self { message, has_left_topic: false }
    }
}

/// Tries the behaviour behind the requests that `read` offers, and returns `read` with the results. It takes at most
/// 20 s, so that it fits into the request which needs it.
///
/// # Errors
/// Returns the reason if a fault or a missing permission prevents a result.
pub fn trial<'a>(
    client: &'a Client,
    read: &'a Capabilities,
    now_ms: i64,
) -> BoxFuture<'a, Result<Capabilities, TrialError>> {
    start(client, read, now_ms, false)
}

/// Works like [`trial`], but repeats a refused first sequence when the partition is no longer new, and also tries an ACL.
///
/// # Errors
/// Returns the errors of [`trial`].
pub fn patient_trial<'a>(
    client: &'a Client,
    read: &'a Capabilities,
    now_ms: i64,
) -> BoxFuture<'a, Result<Capabilities, TrialError>> {
    start(client, read, now_ms, true)
}

fn start<'a>(
    client: &'a Client,
    read: &'a Capabilities,
    now_ms: i64,
    is_patient: bool,
) -> BoxFuture<'a, Result<Capabilities, TrialError>> {
    Box::pin(async move {
        let mut found = Capabilities { abandoned_trial: None, ..read.clone() };
        for support in found.support.values_mut().filter(|support| !matches!(support, Support::NotOffered(_)))
        {
            *support = Support::Offered;
        }
        if let Some(lacking) = found.first_lacking(&Capability::REQUIRED_OF_DESTINATION) {
            return Err(found.explain("the cluster", lacking).unwrap_or_default().into());
        }
        found.tried_at_ms = Some(now_ms.max(read.tried_at_ms.map_or(0, |last_ms| last_ms + 1)));
        // The task deletes its topic even if the caller gives up.
        let task = tokio::spawn(run(client.with_own_connections(STEPS_LIMIT), found, now_ms, is_patient));
        task.await.map_err(|error| format!("the trial ended with an internal error: {error}"))?
    })
}

async fn run(
    client: Client,
    mut found: Capabilities,
    now_ms: i64,
    is_patient: bool,
) -> Result<Capabilities, TrialError> {
    let deadline = Instant::now() + STEPS_LIMIT;
    let created = timeout_at(deadline, scratch_topic::create(&client, now_ms)).await.map_err(|_| {
        format!("the scratch topic '{TRIAL_TOPIC_PREFIX}{now_ms}' was not created in time; delete it if it appears")
    })?;
    let name = created.map_err(|error| format!("no scratch topic could be created: {}", explain(&error)))?;
    found.support.insert(Capability::CreateTopics, Support::Confirmed);
    let tried = run_steps(&client, &name, &mut found, now_ms, deadline, is_patient).await;
    let deleted = timeout(DELETION_LIMIT, scratch_topic::delete(&client, &name)).await;
    let is_refused =
        matches!(&deleted, Ok(Err(TopicAdminError::Refused { code, .. })) if !code.is_retriable());
    let not_deleted = match deleted {
        Ok(deleted) => deleted.err().map(|error| explain(&error)),
        Err(_) => Some("the cluster did not respond in time".to_owned()),
    };
    let remains = not_deleted.map(|why| format!("the scratch topic '{name}' remains: {why}"));
    if let Some(remains) = &remains {
        tracing::warn!("{remains}");
    }
    tried.map_err(|why| TrialError {
        message: [why].into_iter().chain(remains.clone()).collect::<Vec<_>>().join("; "),
        has_left_topic: remains.is_some(),
    })?;
    // A slow or failed deletion says nothing about the capability.
    if remains.is_none() || is_refused {
        found
            .support
            .insert(Capability::DeleteTopics, remains.map_or(Support::Confirmed, Support::FailedTrial));
    }
    Ok(found)
}

fn explain(error: &TopicAdminError) -> String {
    match error {
        TopicAdminError::Refused { code: ErrorCode::TOPIC_AUTHORIZATION_FAILED, .. } => {
            outcome::with_topic_grant(error)
        }
        _ => error.to_string(),
    }
}

async fn run_steps(
    client: &Client,
    name: &str,
    found: &mut Capabilities,
    now_ms: i64,
    deadline: Instant,
    is_patient: bool,
) -> Result<(), String> {
    let log = open(client, name, deadline).await?;
    let no_longer_new = Instant::now() + NEW_PARTITION_TIME;
    let transactional_id = (!found.lacks(Capability::Transactions))
        .then(|| format!("lockstep.trial.{}", name.trim_start_matches(TRIAL_TOPIC_PREFIX)));
    let is_apache_kafka = found.looks_like_apache_kafka;
    let mut steps =
        Steps { client, log, transactional_id, now_ms, is_apache_kafka, producers: AtomicUsize::new(0) };
    let mut to_repeat = None;
    for capability in TRIED {
        if found.lacks(capability) || found.first_lacking(&Capability::REQUIRED_OF_DESTINATION).is_some() {
            continue;
        }
        let support = run_step(&steps, capability, deadline).await?.unwrap_or_else(|evidence| {
            to_repeat = Some(capability);
            Support::FailedTrial(format!("{evidence}; {MAY_BE_TEMPORARY}"))
        });
        found.support.insert(capability, support);
    }
    if let Some(capability) = to_repeat.filter(|_| is_patient) {
        tracing::info!(
            step = capability.name(),
            "the trial waits for two minutes, and repeats a refused step"
        );
        sleep_until(no_longer_new).await;
        let deadline = Instant::now() + STEPS_LIMIT;
        steps.log = open(client, name, deadline).await?;
        let support = run_step(&steps, capability, deadline).await?.unwrap_or_else(Support::FailedTrial);
        found.support.insert(capability, support);
    }
    if is_patient && !found.lacks(Capability::Acls) {
        found.support.insert(Capability::Acls, Box::pin(acl::run(client, &steps.log, now_ms)).await);
    }
    Ok(())
}

async fn open(client: &Client, name: &str, deadline: Instant) -> Result<ScratchLog, String> {
    let log = timeout_at(deadline, when_ready(|| ScratchLog::open(client, name))).await;
    let log = log.map_err(|_| "the scratch topic got no partition leader in time".to_owned())?;
    log.map_err(|error| format!("the scratch topic cannot be read: {error}"))
}

/// The inner error is the evidence of a refusal that may end when the partition is older.
async fn run_step(
    steps: &Steps<'_>,
    capability: Capability,
    deadline: Instant,
) -> Result<Result<Support, String>, String> {
    let step = capability.name();
    match timeout_at(deadline, Box::pin(steps.run(capability))).await {
        Ok(Ok(support)) => Ok(Ok(support)),
        Ok(Err(StepError::Lacks(evidence))) => Ok(Ok(Support::FailedTrial(evidence))),
        Ok(Err(StepError::LacksWhileNew(evidence))) => Ok(Err(evidence)),
        Ok(Err(StepError::Inconclusive(why))) => Err(format!("the trial of {step} has no result: {why}")),
        Err(_) => Err(format!("the trial reached its limit of {STEPS_LIMIT:?} at {step}; try again")),
    }
}
