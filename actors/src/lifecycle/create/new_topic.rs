//! Creates the topics of new mirrors, and checks that they are empty.

use std::collections::BTreeMap;

use catalog::{MirrorError, MirrorTopic};
use data_path::clusters::{partition_leaders, temporary_cleanup_policy};
use data_path::config::topic::durability;
use data_path::config::topic::left_out::{INVALID_CONFIG, INVALID_REQUEST};
use kafka::api::offsets::LogEnds;
use kafka::api::topics::{TopicAdminError, topic_configs};
use kafka::{Client, Error, ErrorCode};

use super::replicas::FactorRule;
use super::set::{SetResult, destination_metadata};
use super::state::SetUp;
use super::{SetupError, configs, take_over};
use crate::lifecycle::empty_logs;
use crate::lifecycle::start_offset::CleanupPolicyMode;
use crate::sync::context::LinkContext;
use crate::sync::locks::CreatedTopic;
use crate::sync::set_up_wait::SetUpWait;
use crate::sync::wait::Wait;

const INVALID_TOPIC: ErrorCode = ErrorCode(17);
const INVALID_PARTITIONS: ErrorCode = ErrorCode(37);

/// Applies the link's replication factor to the mirrors that have none of their own.
pub(super) async fn choose_factors(context: &LinkContext, set: &mut [SetUp]) -> SetResult {
    let link = context.applied_link().ok_or(SetupError::Retriable(Wait::Gate))?;
    let names: Vec<&str> = set
        .iter()
        .filter(|set_up| set_up.mirror.replication_factor.is_none())
        .map(|set_up| &*set_up.mirror.name)
        .collect();
    let rule = FactorRule::read(&link, context.clusters.destination(), &names).await?;
    for SetUp { readings, .. } in set.iter_mut() {
        readings.link_factor = rule.factor(&readings.source);
    }
    Ok(vec![Ok(()); set.len()])
}

/// Creates the mirror's topic if it does not exist.
pub(super) async fn create(context: &LinkContext, set_up: &mut SetUp) -> Result<(), SetupError> {
    let mut mirror = match set_up.readings.policy_mode {
        CleanupPolicyMode::FromSource | CleanupPolicyMode::Reverted => MirrorTopic::clone(&set_up.mirror),
        CleanupPolicyMode::TemporaryDelete => {
            temporary_cleanup_policy::with_temporary_configs(&set_up.mirror)
        }
    };
    mirror.replication_factor = mirror.replication_factor.or(set_up.readings.link_factor);
    match configs::create(context.clusters.destination(), &mirror, &configs::included(context), false).await {
        Ok(_) => {
            set_up.readings.is_created = true;
            Ok(())
        }
        Err(TopicAdminError::Refused { code, message }) => on_create_refused(code, &message, &mirror.name),
        Err(TopicAdminError::Failed(error)) => Err(error.into()),
    }
}

/// Reads the leaders of the topics.
pub(super) async fn find(context: &LinkContext, set: &mut [SetUp]) -> SetResult {
    let metadata = destination_metadata(context, set).await?;
    let pick = |set_up: &mut SetUp| {
        let found = partition_leaders::with_leaders(&metadata, &set_up.mirror.name);
        set_up.readings.topic = found.map_err(not_known_yet)?.clone();
        Ok(())
    };
    Ok(set.iter_mut().map(pick).collect())
}

pub(super) async fn check(context: &LinkContext, set_up: &mut SetUp) -> Result<(), SetupError> {
    let SetUp { mirror, readings, .. } = set_up;
    let destination = context.clusters.destination();
    let logs = partition_leaders::log_ends(destination, &mirror.name, &readings.topic.partitions).await;
    let logs = logs.map_err(not_known_yet)?;
    if take_over::is_former_topic(mirror, &readings.topic, &logs) {
        return Err(SetUpWait::DeletedTopic { topic: mirror.name.clone() }.into());
    }
    if ends_only_at_prepared_offsets(mirror, &logs) && is_tiered(destination, &mirror.name).await? {
        let why = "the log start of the tiered topic to rise to its prepared offset";
        return Err(SetUpWait::Log(why.to_owned()).into());
    }
    readings.logs = logs;
    take_over::check_empty(mirror, &readings.logs)?;
    if readings.is_created && durability::replicas(&readings.topic) > 1 {
        let created = CreatedTopic { source: readings.source.clone(), topic: readings.topic.clone() };
        context.locks.created_topics.lock().insert(mirror.name.clone(), created);
    }
    Ok(())
}

/// Returns true if some logs do not look empty, and each of those ends where its directory was prepared.
fn ends_only_at_prepared_offsets(mirror: &MirrorTopic, logs: &BTreeMap<i32, LogEnds>) -> bool {
    let prepared = |index: i32| mirror.preparation.as_ref()?.start_offsets.get(index as usize).copied();
    let mut used = logs.iter().filter(|(_, log)| !empty_logs::is_empty(log)).peekable();
    used.peek().is_some() && used.all(|(index, log)| prepared(*index) == Some(log.end_offset))
}

/// A tiered log starts at 0 whatever its first segment is, until a periodic task of its broker raises the start.
async fn is_tiered(destination: &Client, topic: &str) -> Result<bool, Error> {
    let configs = topic_configs(destination, topic).await?;
    Ok(configs.get("remote.storage.enable").is_some_and(|config| config.value.eq_ignore_ascii_case("true")))
}

fn not_known_yet(error: Error) -> SetupError {
    SetupError::not_yet_on(&partition_leaders::NOT_KNOWN_YET, error)
}

/// Classifies a rejected CreateTopics request. Returns `Ok` if the topic already exists.
fn on_create_refused(code: ErrorCode, message: &str, topic: &str) -> Result<(), SetupError> {
    let wait = SetUpWait::Creation { topic: topic.into(), code, message: message.to_owned() };
    match code {
        ErrorCode::TOPIC_ALREADY_EXISTS => Ok(()),
        // The request is invalid, and a retry would send the same request.
        INVALID_TOPIC
        | INVALID_PARTITIONS
        | INVALID_CONFIG
        | INVALID_REQUEST
        | ErrorCode::POLICY_VIOLATION => Err(SetupError::Fatal(MirrorError::IllegalState, wait.to_string())),
        // A missing controller or grant, too few brokers for the replicas and an exceeded quota are all temporary.
        _ => Err(wait.into()),
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;
    use std::sync::Arc;

    use catalog::preparation::Preparation;

    use super::*;

    #[test]
    fn only_a_log_that_ends_at_its_prepared_offset_can_still_become_empty() {
        let preparation =
            Some(Arc::new(Preparation { start_offsets: vec![100, 200], ..Preparation::default() }));
        let mirror = MirrorTopic { preparation, ..MirrorTopic::default() };
        for (ranges, expected) in [
            ([0..100, 0..200], true),
            ([0..100, 0..0], true),
            ([100..100, 200..200], false),
            ([0..100, 0..201], false),
        ] {
            let log = |range: &Range<i64>| LogEnds {
                start_offset: range.start,
                end_offset: range.end,
                high_watermark: range.end,
            };
            let logs = (0..).zip(ranges.iter().map(log)).collect();
            assert_eq!(ends_only_at_prepared_offsets(&mirror, &logs), expected, "{ranges:?}");
            assert!(!ends_only_at_prepared_offsets(&MirrorTopic::default(), &logs));
        }
    }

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
                Err(SetupError::Retriable(wait) | SetupError::NotYet(wait)) => {
                    let message = wait.to_string();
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
            let SetupError::Retriable(wait) = Error::Broker { what: "InitProducerId".into(), code }.into()
            else {
                panic!("{code} must not be fatal")
            };
            let message = wait.to_string();
            assert!(message.contains(&code.to_string()), "the message does not name {code}: {message}");
            assert_eq!(message.contains("; grant "), [29, 53].contains(&code.0), "{message}");
        }
    }
}
