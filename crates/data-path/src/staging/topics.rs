//! Creates and deletes staging topics.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use catalog::cuts::STAGING_PREFIX;
use catalog::{Link, MirrorTopic};
use kafka::api::topics::{self, TopicAdminError};
use kafka::api::versions::{self, ApiKey};
use kafka::api::{create_topics, offsets};
use kafka::{Client, ErrorCode};
use settings::link_keys::STAGING_MAX_BYTES;

use crate::clusters::partition_leaders::{self, NOT_KNOWN_YET};
use crate::clusters::topic_configs::search;
use crate::config::topic::left_out::{Reasons, is_about_configs};
use crate::staging::chunk::BATCH_BYTES_MAX;
use crate::staging::lasting;
use crate::staging::leaders::{Leaders, refusal};

/// The shortest retention that can replace an unlimited one. The last cut must outlast the decision to fail over.
const RETENTION_MIN_MS: i64 = 86_400_000;

/// A topic counts as missing after this time, because a broker may not know it yet.
const MISSING_AFTER: Duration = Duration::from_secs(10);

/// Returns true if the destination offers DeleteRecords.
pub async fn can_trim(client: &Client) -> Result<bool, String> {
    let connection = client.any_broker().await.map_err(|error| format!("the destination: {error}"))?;
    Ok(versions::check(&versions::offered(&connection), ApiKey::DeleteRecords).is_ok())
}

/// Retention deletes staged records only where no trim can. A broker frees whole segments, so those are small.
fn wanted_configs(can_trim: bool) -> BTreeMap<String, String> {
    let retention_ms = if can_trim { "-1".to_owned() } else { RETENTION_MIN_MS.to_string() };
    let configs = [
        ("cleanup.policy", "delete"),
        ("compression.type", "producer"),
        ("max.message.bytes", "1048588"),
        // The brokers would refuse the time of a node whose clock is wrong.
        ("message.timestamp.type", "LogAppendTime"),
        ("retention.bytes", "-1"),
        ("retention.ms", retention_ms.as_str()),
        ("segment.bytes", "16777216"),
        ("unclean.leader.election.enable", "false"),
    ];
    configs.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
}

/// Returns the start of the names that the link's current term may use.
pub fn prefix(link: &Link) -> String {
    format!("{STAGING_PREFIX}{}-{}-", link.id.0, link.cuts.term)
}

pub fn name(link: &Link, mirror: &MirrorTopic) -> String {
    let producer_id = mirror.producer.map_or(0, |producer| producer.producer_id);
    format!("{}{producer_id}-{}", prefix(link), mirror.partitions.len())
}

/// Creates a topic that is as durable as its mirror, unless it exists. It leaves out the configs that the
/// destination refuses, if the defaults can replace them.
pub async fn create(
    client: &Client,
    link: &Link,
    name: &str,
    mirror: &MirrorTopic,
    validate_only: bool,
) -> Result<(), String> {
    let layout = mirror.facts.destination;
    let min_in_sync = layout
        .and_then(|layout| layout.min_in_sync)
        .map(|count| ("min.insync.replicas".to_owned(), count.to_string()));
    let mut configs = wanted_configs(can_trim(client).await?);
    configs.extend(min_in_sync);
    let partitions = mirror.partitions.len() as i32;
    let replicas = layout.map(|layout| layout.replicas as i16);
    let request = |left_out: BTreeSet<String>, validate_only: bool| {
        let mut configs = configs.clone();
        configs.retain(|key, _| !left_out.contains(key));
        async move { create_topics::create(client, name, partitions, replicas, &configs, validate_only).await }
    };
    let create = async {
        let (code, message) = match request(BTreeSet::new(), validate_only).await {
            Err(TopicAdminError::Refused { code, message }) if is_about_configs(code) => (code, message),
            other => return other,
        };
        let candidates = configs.keys().cloned().collect();
        let (refused, validated) =
            search::least_refused(candidates, code, message, |left_out| request(left_out, true)).await?;
        if let Some(message) =
            unfit_default(&configs, &refused, &validated.configs, STAGING_MAX_BYTES.number(&link.configs))
        {
            return Err(TopicAdminError::Refused { code, message });
        }
        if validate_only {
            return Ok(validated);
        }
        let left_out: BTreeSet<String> = refused.into_keys().collect();
        tracing::warn!(topic = name, ?left_out, "the destination refuses some configs of a staging topic");
        request(left_out, false).await
    };
    match create.await {
        Ok(_) | Err(TopicAdminError::Refused { code: ErrorCode::TOPIC_ALREADY_EXISTS, .. }) => Ok(()),
        Err(TopicAdminError::Refused { code: ErrorCode::TOPIC_AUTHORIZATION_FAILED, .. }) => {
            Err(lasting(&format!(
                "Lockstep needs CREATE, WRITE, READ and DELETE on the topics with the prefix '{STAGING_PREFIX}' at the destination"
            )))
        }
        Err(error) => Err(format!("the destination does not create a staging topic: {error}")),
    }
}

/// Describes a refused config whose default could delete or reject staged records.
fn unfit_default(
    configs: &BTreeMap<String, String>,
    refused: &Reasons,
    defaults: &BTreeMap<String, String>,
    staged_bytes_max: i64,
) -> Option<String> {
    configs.iter().find_map(|(key, wanted)| {
        let reason = refused.get(key)?;
        let default = defaults.get(key).map(String::as_str);
        let number = default.and_then(|value| value.parse::<i64>().ok());
        let is_fit = match key.as_str() {
            "cleanup.policy" => false,
            "max.message.bytes" => number >= Some(BATCH_BYTES_MAX as i64),
            "retention.bytes" => number >= Some(staged_bytes_max),
            "retention.ms" => number >= Some(RETENTION_MIN_MS),
            _ => true,
        };
        if is_fit || default == Some(wanted.as_str()) {
            return None;
        }
        let default = default.unwrap_or("unknown without DESCRIBE_CONFIGS");
        Some(format!(
            "{key}={wanted} is refused ({reason}), and the default is {default}; allow that value for the topics \
             with the prefix '{STAGING_PREFIX}'"
        ))
    })
}

/// Checks that a new topic can be read, and trimmed if the destination offers that.
pub async fn check_usable(client: &Client, name: &str) -> Result<(), String> {
    let can_trim = can_trim(client).await?;
    let trim_nothing = || async {
        let topic = partition_leaders::topic(client, name).await?;
        let trim =
            |connection, index, _| async move { offsets::delete_records(&connection, name, index, 0).await };
        let first = if can_trim { topic.partitions.first() } else { None };
        partition_leaders::query_each(client, name, first, trim).await
    };
    partition_leaders::retry_on(&NOT_KNOWN_YET, MISSING_AFTER, trim_nothing).await.map_err(|error| {
        match error.code() {
            Some(code) => refusal("destination", name, code, "DELETE"),
            None => format!("the destination: {error}"),
        }
    })?;
    Leaders::find("destination", client, &[name]).await?.check_readable().await
}

pub async fn is_missing(client: &Client, name: &str) -> bool {
    const UNKNOWN: ErrorCode = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
    let found =
        partition_leaders::retry_on(&[UNKNOWN], MISSING_AFTER, || partition_leaders::topic(client, name))
            .await;
    found.is_err_and(|error| error.code() == Some(UNKNOWN))
}

/// Deletes a staging topic if it exists.
///
/// # Errors
/// Returns a message that names the topic.
pub async fn delete_staging_topic(client: &Client, name: &str) -> Result<(), String> {
    let delete = async {
        match client.metadata(Some(&[name])).await?.topics.remove(name) {
            Some(Ok(topic)) => topics::delete_topic(client, name, topic.topic_id, None).await,
            Some(Err(code)) => Err(TopicAdminError::Refused { code, message: "it has no metadata".into() }),
            None => Ok(()),
        }
    };
    match delete.await {
        Ok(())
        | Err(TopicAdminError::Refused {
            code: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION | ErrorCode::UNKNOWN_TOPIC_ID,
            ..
        }) => Ok(()),
        Err(error) => Err(format!("the staging topic '{name}' cannot be deleted: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::topic::left_out::Reason;

    #[test]
    fn a_default_replaces_a_refused_config_only_if_it_keeps_the_staged_records() {
        for (key, default, is_fit) in [
            ("segment.bytes", None, true),
            ("retention.ms", Some("604800000"), true),
            ("retention.ms", Some("60000"), false),
            ("retention.ms", None, false),
            ("retention.bytes", Some("-1"), true),
            ("retention.bytes", Some("999"), false),
            ("max.message.bytes", Some("1000000"), true),
            ("max.message.bytes", Some("500000"), false),
            ("cleanup.policy", Some("delete"), true),
            ("cleanup.policy", Some("compact"), false),
        ] {
            let refused = [(key.to_owned(), Reason::NotSetAtCreation)].into();
            let defaults = BTreeMap::from_iter(default.map(|value| (key.to_owned(), value.to_owned())));
            assert_eq!(
                unfit_default(&wanted_configs(true), &refused, &defaults, 1_000).is_none(),
                is_fit,
                "{key}={default:?}"
            );
        }
    }
}
