//! Sets up a new mirror: creates its destination topic and obtains its producer identity.
//!
//! Every step is idempotent. A node that dies during the set-up leaves an empty topic, which the next attempt
//! uses. Submodules set the topic's configs, take over a topic that already has records, and check that an
//! adopted topic matches its source.

pub(crate) mod adoption_check;
pub(crate) mod configs;
pub(crate) mod replicas;
mod take_over;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::{Action, Failure, MirrorError, MirrorKey, MirrorTopic, ProducerIdentity, TopicId};
use kafka::api::offsets::LogEnds;
use kafka::api::producers;
use kafka::api::topics::TopicAdminError;
use kafka::{Client, Error, ErrorCode, TopicMetadata};
use runtime::backoff::ExponentialBackoff;
use settings::topic::LinkFactor;
use tokio::time::Instant;

use self::adoption_check::AdoptionCheck;
use crate::clusters::link_clusters::LinkClusters;
use crate::clusters::log::error::{ReadError, TailError};
use crate::clusters::{partition_leaders, temporary_cleanup_policy, topic_id};
use crate::config::topic::left_out::{INVALID_CONFIG, INVALID_REQUEST};
use crate::lifecycle::start_offset;
use crate::status::registry::StatusRegistry;
use crate::support::catalog_port::CatalogPort;
use crate::sync::locks::SyncLocks;

const RETRY: ExponentialBackoff =
    ExponentialBackoff { first: Duration::from_millis(200), max: Duration::from_secs(10) };
/// The time limit for checking the source topic. An unavailable source must not delay the report of what the
/// mirror waits for.
const SOURCE_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a step waits for brokers that are creating thousands of logs. A new attempt would repeat all steps.
const BROKER_WAIT: Duration = Duration::from_secs(10);
const COORDINATOR_STARTING: [ErrorCode; 2] =
    [ErrorCode::COORDINATOR_NOT_AVAILABLE, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS];
const INVALID_TOPIC: ErrorCode = ErrorCode(17);
const INVALID_PARTITIONS: ErrorCode = ErrorCode(37);

/// The error of one set-up attempt.
#[derive(Debug)]
pub(crate) enum SetupError {
    /// A later attempt may succeed. The text says what the mirror waits for.
    Retriable(String),
    /// The mirror fails, and an operator must fix the cause.
    Fatal(MirrorError, String),
}

impl From<Error> for SetupError {
    /// Treats every Kafka error as retriable, because brokers come back and missing ACLs can be granted.
    fn from(error: Error) -> Self {
        Self::Retriable(with_acl_hint(&error))
    }
}

impl From<ReadError> for SetupError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Retriable(message) => Self::Retriable(message),
            ReadError::Unreadable(message) => Self::Fatal(MirrorError::UnsupportedMessageFormat, message),
        }
    }
}

impl From<TailError> for SetupError {
    fn from(error: TailError) -> Self {
        match error {
            TailError::Retriable(message) => Self::Retriable(message),
            TailError::Mismatch { error, message, .. } => Self::Fatal(error, message),
        }
    }
}

/// Formats a destination error. For an authorization error, it adds the permissions to grant.
pub(crate) fn with_acl_hint(error: &Error) -> String {
    match error.code() {
        Some(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED) => {
            format!("{error}; grant DESCRIBE and WRITE on that transactional id at the destination")
        }
        Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => format!(
            "{error}; grant CREATE, WRITE, DESCRIBE and DESCRIBE_CONFIGS on the mirror topic at the \
             destination"
        ),
        _ => error.to_string(),
    }
}

/// Returns the transactional id from which a mirror gets its producer identity. No transaction uses the id
/// while the topic is mirrored.
///
/// A topic that is taken over with its records may still have producer state for an earlier mirror of the
/// same name, and brokers accept only sequence 0 from a new epoch of that producer id. Each takeover
/// therefore gets its own transactional id. The suffix is unambiguous because a topic name cannot contain
/// `~`.
pub(crate) fn transactional_id(key: &MirrorKey, mirror: &MirrorTopic) -> String {
    let MirrorKey { link, topic } = key;
    match mirror.existing_topic() {
        Some(kept) => format!("lockstep.{link}.{topic}~{}", kept.round),
        None => format!("lockstep.{link}.{topic}"),
    }
}

/// Retries the set-up until the mirror is ready, the mirror fails, or the caller drops the future.
pub async fn run(
    clusters: Arc<LinkClusters>,
    locks: Arc<SyncLocks>,
    catalog: Arc<dyn CatalogPort>,
    node_status: Arc<StatusRegistry>,
    key: MirrorKey,
    mirror: Arc<MirrorTopic>,
) {
    let (mut back_off, mut source_missing_since) = (RETRY.first, None);
    let adoption_check = AdoptionCheck::new(&clusters, &locks, &node_status, &key, &mirror);
    loop {
        let applied = catalog.applied();
        // The mirror was deleted and created again, and this node did not observe the state in between.
        if applied.catalog.mirror(&key).is_some_and(|now| now.adopted != mirror.adopted) {
            break;
        }
        let begins = match crate::clusters::chained_source::wait_reason(
            &applied.catalog,
            &key,
            &mirror,
            clusters.now_ms(),
        ) {
            Some(reason) => Err(reason),
            None => start_offset::record_start_offsets(clusters.source(), &*catalog, &key, &mirror).await,
        };
        let prepared = match begins {
            Ok(policy_mode) => {
                prepare(&clusters, &*catalog, &node_status, (&key, &mirror), &adoption_check, policy_mode)
                    .await
            }
            Err(not_yet) => {
                Err(SetupError::Retriable(format!("the start offsets to be resolved: {not_yet}")))
            }
        };
        let prepared = match prepared {
            Err(SetupError::Retriable(_)) => {
                check_source_topic(&clusters, &mirror, &mut source_missing_since).await.and(prepared)
            }
            prepared => prepared,
        };
        let action = match prepared {
            Ok((destination_topic_id, producer)) => {
                tracing::info!(topic = %key.topic, producer_id = producer.producer_id, "mirror topic is ready");
                match &mirror.adopted {
                    Some(found) => {
                        Action::AdoptionVerified { mirror: key.clone(), round: found.round, producer }
                    }
                    None => Action::MirrorReady { mirror: key.clone(), destination_topic_id, producer },
                }
            }
            Err(SetupError::Fatal(error, message)) => {
                tracing::error!(topic = %key.topic, error = error.name(), "{message}");
                let failure = Failure { error, offset: 0, message, at_ms: clusters.now_ms() };
                Action::FailMirror { mirror: key.clone(), failure }
            }
            Err(SetupError::Retriable(message)) => {
                tracing::info!(topic = %key.topic, "mirror topic is not ready yet: {message}");
                node_status.set_waiting(&key, Some(message));
                tokio::time::sleep(back_off).await;
                back_off = RETRY.after(back_off);
                continue;
            }
        };
        if let Err(refusal) = catalog.submit_with_retry(action).await {
            tracing::info!(topic = %key.topic, %refusal, "the catalog rejected the result of the mirror's set-up");
        }
        break;
    }
    node_status.set_waiting(&key, None);
}

/// Fails if the source topic was recreated, or if it has been missing for as long as a running mirror would
/// wait for it.
async fn check_source_topic(
    clusters: &LinkClusters,
    mirror: &MirrorTopic,
    source_missing_since: &mut Option<Instant>,
) -> Result<(), SetupError> {
    let name = &mirror.source_topic;
    let found = tokio::time::timeout(
        SOURCE_CHECK_TIMEOUT,
        topic_id::has_changed(clusters.source(), name, mirror.source_topic_id),
    )
    .await;
    if matches!(found, Ok(Ok(true))) {
        return Err(source_recreated(mirror));
    }
    let is_missing =
        matches!(found, Ok(Err(error)) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
    *source_missing_since = is_missing.then(|| source_missing_since.unwrap_or_else(Instant::now));
    if source_missing_since.is_some_and(|since| since.elapsed() >= clusters.topic_missing_max()) {
        let message = format!("there is no topic '{name}' at the source; it may have been deleted");
        return Err(SetupError::Fatal(MirrorError::SourceTopicMayBeDeleted, message));
    }
    Ok(())
}

fn source_recreated(mirror: &MirrorTopic) -> SetupError {
    let message =
        format!("topic '{}' at the source was recreated: its topic id has changed", mirror.source_topic);
    SetupError::Fatal(MirrorError::SourceTopicIdChanged, message)
}

async fn prepare(
    clusters: &LinkClusters,
    catalog: &dyn CatalogPort,
    node_status: &StatusRegistry,
    (key, mirror): (&MirrorKey, &Arc<MirrorTopic>),
    adoption_check: &AdoptionCheck<'_>,
    policy_mode: start_offset::CleanupPolicyMode,
) -> Result<(TopicId, ProducerIdentity), SetupError> {
    let destination = clusters.destination();
    if catalog.applied().catalog.is_write_blocked(key) {
        return Err(SetupError::Retriable("the topic's write block to be removed".into()));
    }
    if let Some(adopted) = &mirror.adopted {
        adoption_check.run(catalog, adopted).await?;
        tracing::trace!(mark = "topic-adopted");
        tracing::info!(topic = %key.topic, "the topic to adopt has the same records as its source");
    }
    let gate = take_over::gate(clusters, catalog, key, mirror);
    let include = configs::included(catalog, key);
    let configure = configs::ConfigureStep { clusters, catalog, node_status, key, mirror };
    // The source is read first, so that no topic is created for a source topic that is gone.
    let synced = configure.synced_values().await?;
    let topic = match (mirror.existing_topic(), &mirror.former_source) {
        (Some(kept), _) => take_over::take_over(clusters, mirror, kept).await?,
        (None, Some(restored)) => {
            take_over::check_source_available(clusters.source(), mirror).await?;
            let current = &catalog.applied().catalog;
            let keeps_registry_topics =
                current.links.get(&key.link).is_some_and(|link| current.keeps_registry_topics(link));
            take_over::remove(destination, mirror, &restored.topic, keeps_registry_topics, &gate).await?;
            create_empty_topic(destination, mirror, &include, policy_mode).await?
        }
        (None, None) => {
            let mirror = with_link_factor(clusters, catalog, key, mirror).await?;
            create_empty_topic(destination, &mirror, &include, policy_mode).await?
        }
    };
    configure.run(synced, policy_mode, &gate).await?;
    let (producer_id, producer_epoch) = match catalog.destination_capabilities(key).unguarded_because() {
        // No stop will fence this producer, so it needs no transactional id.
        Some(_) => (producers::fresh_producer_id(&destination.any_broker().await?, None).await?, 0),
        None => {
            let id = transactional_id(key, mirror);
            let init = || producers::init_producer_id(destination, &id, None);
            partition_leaders::retry_on(&COORDINATOR_STARTING, BROKER_WAIT, init).await?
        }
    };
    Ok((TopicId(*topic.topic_id.as_bytes()), ProducerIdentity { producer_id, producer_epoch }))
}

/// Returns a copy of the mirror that has the link's replication factor, unless the mirror has its own.
async fn with_link_factor(
    clusters: &LinkClusters,
    catalog: &dyn CatalogPort,
    key: &MirrorKey,
    mirror: &MirrorTopic,
) -> Result<MirrorTopic, Error> {
    let of_link = catalog
        .applied()
        .catalog
        .links
        .get(&key.link)
        .and_then(|link| LinkFactor::from_configs(&link.configs));
    let factor = mirror.replication_factor.map(LinkFactor::Fixed).or(of_link);
    let source = (clusters.source(), &*mirror.source_topic);
    let replication_factor =
        replicas::resolve(factor, source, (clusters.destination(), &mirror.name)).await?;
    Ok(MirrorTopic { replication_factor, ..mirror.clone() })
}

/// Creates the mirror's topic if it does not exist, and checks that the topic is empty.
async fn create_empty_topic(
    destination: &Client,
    mirror: &MirrorTopic,
    include: &BTreeSet<String>,
    policy_mode: start_offset::CleanupPolicyMode,
) -> Result<TopicMetadata, SetupError> {
    let created = match policy_mode {
        start_offset::CleanupPolicyMode::FromSource => {
            configs::create(destination, mirror, include, false).await
        }
        start_offset::CleanupPolicyMode::TemporaryDelete => {
            configs::create(
                destination,
                &temporary_cleanup_policy::with_temporary_configs(mirror),
                include,
                false,
            )
            .await
        }
    };
    match created {
        Ok(_) => {}
        Err(TopicAdminError::Refused { code, message }) => on_create_refused(code, &message, &mirror.name)?,
        Err(TopicAdminError::Failed(error)) => return Err(error.into()),
    }
    let (topic, logs) =
        partition_leaders::retry_on(&partition_leaders::NOT_KNOWN_YET, BROKER_WAIT, || async {
            let topic = partition_leaders::topic(destination, &mirror.name).await?;
            let logs = partition_leaders::log_ends(destination, &mirror.name, &topic.partitions).await?;
            Ok((topic, logs))
        })
        .await?;
    if mirror
        .former_source
        .as_ref()
        .is_some_and(|former| take_over::is_former_topic(mirror, &former.topic, &topic, &logs))
    {
        return Err(SetupError::Retriable(format!("topic '{}' to be deleted", mirror.name)));
    }
    check_empty(mirror, &logs)?;
    Ok(topic)
}

/// Classifies a rejected CreateTopics request. Returns `Ok` if the topic already exists.
fn on_create_refused(code: ErrorCode, message: &str, topic: &str) -> Result<(), SetupError> {
    let message = format!("the destination refused to create topic '{topic}': {code}: {message}");
    match code {
        ErrorCode::TOPIC_ALREADY_EXISTS => Ok(()),
        ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
            Err(SetupError::Retriable(format!("{message}; grant CREATE on it")))
        }
        // The request is invalid, and a retry would send the same request.
        INVALID_TOPIC
        | INVALID_PARTITIONS
        | INVALID_CONFIG
        | INVALID_REQUEST
        | ErrorCode::POLICY_VIOLATION => Err(SetupError::Fatal(MirrorError::IllegalState, message)),
        // A missing controller, too few brokers for the replicas and an exceeded quota are all temporary.
        _ => Err(SetupError::Retriable(message)),
    }
}

/// Checks that the topic has as many partitions as the mirror and that every log ends at offset 0.
fn check_empty(mirror: &MirrorTopic, logs: &BTreeMap<i32, LogEnds>) -> Result<(), SetupError> {
    let wanted = mirror.partitions.len();
    if logs.len() != wanted {
        let message = format!(
            "topic '{}' exists at the destination with {} partitions, but the source has {wanted}",
            mirror.name,
            logs.len()
        );
        return Err(SetupError::Fatal(MirrorError::DestinationTopicChanged, message));
    }
    if let Some((index, log)) = logs.iter().find(|(_, log)| log.end_offset != 0) {
        let message = format!(
            "topic '{}' exists at the destination and is not empty: partition {index} ends at offset {}",
            mirror.name, log.end_offset
        );
        return Err(SetupError::Fatal(MirrorError::DestinationLogDiverged, message));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_create_topics_error_code_is_retriable_or_fatal() {
        for code in ErrorCode::every() {
            match on_create_refused(code, "why", "orders") {
                Ok(()) => assert_eq!(code.0, 36),
                Err(SetupError::Fatal(error, message)) => {
                    assert!([17, 37, 40, 42, 44].contains(&code.0), "{code} must not be fatal");
                    assert_eq!(error, MirrorError::IllegalState);
                    assert!(message.contains("'orders'") && message.ends_with("why"), "{message}");
                }
                Err(SetupError::Retriable(message)) => {
                    assert!(![17, 36, 37, 40, 42, 44].contains(&code.0), "{code} must not be retriable");
                    assert!(
                        message.contains(&code.to_string()),
                        "the message does not name {code}: {message}"
                    );
                    assert_eq!(message.contains("grant CREATE"), [29, 31].contains(&code.0), "{message}");
                }
            }
        }
    }

    /// Covers InitProducerId, FindCoordinator, Metadata, ListOffsets and DescribeConfigs.
    #[test]
    fn other_setup_errors_are_retriable_and_name_the_missing_acl() {
        for code in ErrorCode::every() {
            let SetupError::Retriable(message) = Error::Broker { what: "InitProducerId".into(), code }.into()
            else {
                panic!("{code} must not be fatal")
            };
            assert!(message.contains(&code.to_string()), "the message does not name {code}: {message}");
            assert_eq!(message.contains("; grant "), [29, 53].contains(&code.0), "{message}");
        }
    }
}
