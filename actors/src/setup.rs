//! Makes a new mirror ready: its topic at the destination, and its producer identity.
//!
//! Every step can be repeated: a node that died in the middle leaves an empty topic, which the
//! next try takes over. `former`: a topic that is there with records. `proof`: whether those of an adopted one are its source's.

pub(crate) mod configs;
mod former;
pub(crate) mod proof;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::{Action, Failure, MirrorError, MirrorKey, MirrorTopic, ProducerIdentity, TopicId};
use kafka::offsets::LogEnds;
use kafka::topics::CreateError;
use kafka::{Client, Error, ErrorCode, TopicMetadata, producers};
use tokio::time::Instant;

use self::proof::Proof;
use crate::catalog_port::CatalogPort;
use crate::observe::Observatory;
use crate::plane::LinkPlane;
use crate::start::{self, borrowed};
use crate::{leaders, namesake};

const RETRY_FIRST: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(10);
/// Or it is away, which is no reason to tell later what a mirror waits for.
const SOURCE_TELLS_WITHIN: Duration = Duration::from_secs(2);

const INVALID_TOPIC: ErrorCode = ErrorCode(17);
const INVALID_PARTITIONS: ErrorCode = ErrorCode(37);
pub(crate) const INVALID_CONFIG: ErrorCode = ErrorCode(40);
pub(crate) const INVALID_REQUEST: ErrorCode = ErrorCode(42);

/// Configs that follow the source (SPEC section 5).
pub const SYNCED: [&str; 9] = [
    "cleanup.policy",
    "max.message.bytes",
    "retention.ms",
    "retention.bytes",
    "delete.retention.ms",
    "min.compaction.lag.ms",
    "max.compaction.lag.ms",
    "segment.bytes",
    "segment.ms",
];

const WIDEST: &str = "9223372036854775807";

/// Configs that exact bytes need while mirroring, on brokers since 3.6.
pub const HELD: [(&str, &str); 5] = [
    ("compression.type", "producer"),
    ("message.timestamp.type", "CreateTime"),
    ("message.timestamp.before.max.ms", WIDEST),
    ("message.timestamp.after.max.ms", WIDEST),
    ("unclean.leader.election.enable", "false"),
];

/// What brokers before 3.6 have in place of the two bounds.
pub(crate) const BOUND_BEFORE_3_6: (&str, &str) = ("message.timestamp.difference.max.ms", WIDEST);

/// What went wrong in one try.
#[derive(Debug)]
pub(crate) enum Trouble {
    /// Time may cure it.
    Passing(String),
    /// Only a person can.
    Lasting(MirrorError, String),
}

impl From<Error> for Trouble {
    /// Brokers that don't answer come back, and grants are given.
    fn from(error: Error) -> Self {
        Self::Passing(with_grant(&error))
    }
}

/// An error of the destination, with the grant that cures it.
pub(crate) fn with_grant(error: &Error) -> String {
    match error.code() {
        Some(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED) => {
            format!("{error}; grant DESCRIBE and WRITE on that transactional id at the destination")
        }
        Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => format!(
            "{error}; grant CREATE, WRITE, DESCRIBE and DESCRIBE_CONFIGS on the mirror topic at the destination"
        ),
        _ => error.to_string(),
    }
}

/// Where a mirror's producer identity comes from. No transaction is used under it while mirroring.
///
/// A topic that is taken over with what it holds may remember the producer id that an earlier mirror of that name had,
/// and takes no higher sequence than 0 from a new epoch of it: so each time it is another. No topic's name has a `~`.
pub(crate) fn transactional_id(key: &MirrorKey, mirror: &MirrorTopic) -> String {
    let MirrorKey { link, topic } = key;
    match mirror.kept() {
        Some(kept) => format!("lockstep.{link}.{topic}~{}", kept.round),
        None => format!("lockstep.{link}.{topic}"),
    }
}

/// Every config that is held, on brokers of any version.
pub(crate) fn held_keys() -> impl Iterator<Item = &'static str> {
    HELD.iter().map(|(key, _)| *key).chain([BOUND_BEFORE_3_6.0])
}

/// Tries until the mirror is ready, can't become so, or the caller drops the future.
pub async fn run(
    plane: Arc<LinkPlane>,
    catalog: Arc<dyn CatalogPort>,
    observatory: Arc<Observatory>,
    key: MirrorKey,
    mirror: Arc<MirrorTopic>,
) {
    let (mut back_off, mut missing_since) = (RETRY_FIRST, None);
    let proof = Proof::new(&plane, &observatory, &key, &mirror);
    loop {
        let applied = catalog.applied();
        // Deleted and asked for anew, with no moment between the two seen here.
        if applied.catalog.mirror(&key).is_some_and(|now| now.adopted != mirror.adopted) {
            break;
        }
        let begins = match start::upstream::not_begun(&applied.catalog, &key, &mirror, plane.now_ms()) {
            Some(not_yet) => Err(not_yet),
            None => start::settle(plane.source(), &*catalog, &key, &mirror).await,
        };
        let prepared = match begins {
            Ok(way) => prepare(&plane, &*catalog, &observatory, (&key, &mirror), &proof, way).await,
            Err(not_yet) => Err(Trouble::Passing(format!("where it begins isn't known yet: {not_yet}"))),
        };
        let prepared = match prepared {
            Err(Trouble::Passing(_)) => has_source(&plane, &mirror, &mut missing_since).await.and(prepared),
            prepared => prepared,
        };
        let action = match prepared {
            Ok((destination_topic_id, producer)) => {
                tracing::info!(topic = %key.topic, producer_id = producer.producer_id, "mirror topic is ready");
                match &mirror.adopted {
                    Some(found) => {
                        Action::AdoptionProven { mirror: key.clone(), round: found.round, producer }
                    }
                    None => Action::MirrorReady { mirror: key.clone(), destination_topic_id, producer },
                }
            }
            Err(Trouble::Lasting(error, message)) => {
                tracing::error!(topic = %key.topic, error = error.name(), "{message}");
                let failure = Failure { error, offset: 0, message, at_ms: plane.now_ms() };
                Action::FailMirror { mirror: key.clone(), failure }
            }
            Err(Trouble::Passing(message)) => {
                tracing::info!(topic = %key.topic, "mirror topic isn't ready yet: {message}");
                observatory.set_waiting(&key, Some(message));
                tokio::time::sleep(back_off).await;
                back_off = (back_off * 2).min(RETRY_MAX);
                continue;
            }
        };
        if let Err(refusal) = catalog.submit_until_taken(action).await {
            tracing::info!(topic = %key.topic, %refusal, "the catalog didn't take the mirror's setup");
        }
        break;
    }
    observatory.set_waiting(&key, None);
}

/// A source topic that its cluster doesn't know is waited for as long as a running mirror's would be; one that was made
/// anew isn't.
async fn has_source(
    plane: &LinkPlane,
    mirror: &MirrorTopic,
    missing_since: &mut Option<Instant>,
) -> Result<(), Trouble> {
    let name = &mirror.source_topic;
    let found = tokio::time::timeout(
        SOURCE_TELLS_WITHIN,
        namesake::took_over(plane.source(), name, mirror.source_topic_id),
    )
    .await;
    if matches!(found, Ok(Ok(true))) {
        return Err(another_source(mirror));
    }
    let is_missing =
        matches!(found, Ok(Err(error)) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
    *missing_since = is_missing.then(|| missing_since.unwrap_or_else(Instant::now));
    if missing_since.is_some_and(|since| since.elapsed() >= plane.topic_missing_max()) {
        let message = format!("there is no topic '{name}' at the source; it may have been deleted");
        return Err(Trouble::Lasting(MirrorError::SourceTopicMayBeDeleted, message));
    }
    Ok(())
}

fn another_source(mirror: &MirrorTopic) -> Trouble {
    let message = format!("topic '{}' at the source is another one by now", mirror.source_topic);
    Trouble::Lasting(MirrorError::SourceTopicIdChanged, message)
}

async fn prepare(
    plane: &LinkPlane,
    catalog: &dyn CatalogPort,
    observatory: &Observatory,
    (key, mirror): (&MirrorKey, &Arc<MirrorTopic>),
    proof: &Proof<'_>,
    way: start::Way,
) -> Result<(TopicId, ProducerIdentity), Trouble> {
    let destination = plane.destination();
    if let Some(adopted) = &mirror.adopted {
        proof.go_on(catalog, adopted).await?;
        tracing::info!(topic = %key.topic, "the topic to be adopted holds what its source does");
    }
    let gate = former::gate(plane, catalog, key, mirror);
    let include = configs::included(catalog, key);
    let configure = configs::Configure { plane, catalog, observatory, key, mirror };
    // The source is read first, so that no topic is created for a source topic that is gone.
    let synced = configure.synced_values().await?;
    let topic = match (mirror.kept(), &mirror.former) {
        (Some(kept), _) => former::take_over(plane, mirror, kept).await?,
        (None, Some(restored)) => {
            former::is_there(plane.source(), mirror).await?;
            former::remove(destination, mirror, &restored.topic, &gate).await?;
            make(destination, mirror, &include, way).await?
        }
        (None, None) => make(destination, mirror, &include, way).await?,
    };
    configure.run(synced, way, &gate).await?;
    let (producer_id, producer_epoch) =
        producers::init_producer_id(destination, &transactional_id(key, mirror), None).await?;
    Ok((TopicId(*topic.topic_id.as_bytes()), ProducerIdentity { producer_id, producer_epoch }))
}

/// The mirror's topic, empty.
async fn make(
    destination: &Client,
    mirror: &MirrorTopic,
    include: &BTreeSet<String>,
    way: start::Way,
) -> Result<TopicMetadata, Trouble> {
    let created = match way {
        start::Way::AsItIs => configs::create(destination, mirror, include, false).await,
        start::Way::Borrowing => configs::create(destination, &borrowed::lend(mirror), include, false).await,
    };
    match created {
        Ok(_) => {}
        Err(CreateError::Refused { code, message }) => on_create_refused(code, &message, &mirror.name)?,
        Err(CreateError::Failed(error)) => return Err(error.into()),
    }
    let (topic, logs) = leaders::once_known(|| async {
        let topic = leaders::topic(destination, &mirror.name).await?;
        let logs = leaders::log_ends(destination, &mirror.name, &topic.partitions).await?;
        Ok((topic, logs))
    })
    .await?;
    if mirror.former.as_ref().is_some_and(|former| topic.topic_id.as_bytes() == &former.topic.topic_id.0) {
        return Err(Trouble::Passing(format!("topic '{}' to be deleted", mirror.name)));
    }
    check_empty(mirror, &logs)?;
    Ok(topic)
}

/// What a refused creation means; `Ok` when the topic is there.
fn on_create_refused(code: ErrorCode, message: &str, topic: &str) -> Result<(), Trouble> {
    let message = format!("the destination refused to create topic '{topic}': {code}: {message}");
    match code {
        ErrorCode::TOPIC_ALREADY_EXISTS => Ok(()),
        ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
            Err(Trouble::Passing(format!("{message}; grant CREATE on it")))
        }
        // What was asked for is wrong, and would be asked for again.
        INVALID_TOPIC
        | INVALID_PARTITIONS
        | INVALID_CONFIG
        | INVALID_REQUEST
        | ErrorCode::POLICY_VIOLATION => Err(Trouble::Lasting(MirrorError::IllegalState, message)),
        // No controller, too few brokers for the copies, a quota: brokers say so for a while.
        _ => Err(Trouble::Passing(message)),
    }
}

/// A topic that was there before must be empty from its first offset on, and of the same shape.
fn check_empty(mirror: &MirrorTopic, logs: &BTreeMap<i32, LogEnds>) -> Result<(), Trouble> {
    let wanted = mirror.partitions.len();
    if logs.len() != wanted {
        let message = format!(
            "topic '{}' exists at the destination with {} partitions, the source has {wanted}",
            mirror.name,
            logs.len()
        );
        return Err(Trouble::Lasting(MirrorError::DestinationTopicChanged, message));
    }
    if let Some((index, log)) = logs.iter().find(|(_, log)| log.end_offset != 0) {
        let message = format!(
            "topic '{}' exists at the destination and isn't empty: partition {index} ends at offset {}",
            mirror.name, log.end_offset
        );
        return Err(Trouble::Lasting(MirrorError::DestinationLogDiverged, message));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_error_code_of_a_creation_is_waited_out_or_told_for_good() {
        for code in ErrorCode::every() {
            match on_create_refused(code, "why", "orders") {
                Ok(()) => assert_eq!(code.0, 36),
                Err(Trouble::Lasting(error, message)) => {
                    assert!([17, 37, 40, 42, 44].contains(&code.0), "{code} is for good");
                    assert_eq!(error, MirrorError::IllegalState);
                    assert!(message.contains("'orders'") && message.ends_with("why"), "{message}");
                }
                Err(Trouble::Passing(message)) => {
                    assert!(![17, 36, 37, 40, 42, 44].contains(&code.0), "{code} passes");
                    assert!(message.contains(&code.to_string()), "{code} isn't named: {message}");
                    assert_eq!(message.contains("grant CREATE"), [29, 31].contains(&code.0), "{message}");
                }
            }
        }
    }

    /// InitProducerId, FindCoordinator, Metadata, ListOffsets and DescribeConfigs.
    #[test]
    fn every_other_error_code_of_a_setup_is_waited_out_with_the_grant_that_is_missing() {
        for code in ErrorCode::every() {
            let Trouble::Passing(message) = Error::Broker { what: "InitProducerId".into(), code }.into()
            else {
                panic!("{code} is for good")
            };
            assert!(message.contains(&code.to_string()), "{code} isn't named: {message}");
            assert_eq!(message.contains("; grant "), [29, 53].contains(&code.0), "{message}");
        }
    }
}
