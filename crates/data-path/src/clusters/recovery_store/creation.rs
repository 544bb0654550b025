//! Finds the replicas and the configs with which a destination accepts a recovery topic.

use std::collections::{BTreeMap, BTreeSet};

use catalog::ownership::RECORD_PREFIX;
use kafka::api::create_topics;
use kafka::api::topics::TopicAdminError;
use kafka::api::versions::{self, ApiKey};
use kafka::{Client, ErrorCode};

use super::error::StoreError;
use super::layout::RECORD_BYTES_MAX;
use crate::clusters::topic_configs::search;
use crate::config::topic::left_out::{Reasons, is_about_configs};

pub(super) const PARTITIONS: i32 = 2;
/// The brokers' default may be one replica, and the whole link waits while its claims have no leader.
const REPLICAS: i16 = 3;
const INVALID_REPLICATION_FACTOR: ErrorCode = ErrorCode(38);
/// The smallest `retention.bytes`. It holds the largest record, and an unfinished write of its successor.
const RETENTION_BYTES_MIN: i64 = 2 * RECORD_BYTES_MAX as i64;
/// The smallest `retention.ms`. A service may allow no unlimited retention, and ten years are long enough.
const RETENTION_MS_MIN: i64 = 10 * 365 * 86_400_000;

type Configs = BTreeMap<String, String>;

/// A request for a recovery topic that the destination has validated.
pub(super) struct TopicPlan {
    /// `None` selects the brokers' default.
    pub replicas: Option<i16>,
    pub configs: Configs,
    /// The configs that are left out.
    pub refused: Reasons,
    /// The values that the topic would have. The map is empty if the destination does not show them.
    effective: Configs,
}

/// Returns true if the destination offers DeleteRecords.
pub(super) async fn can_trim(client: &Client) -> Result<bool, StoreError> {
    let offered = versions::offered(&client.any_broker().await?);
    Ok(versions::check(&offered, ApiKey::DeleteRecords).is_ok())
}

/// Nothing may expire by age. Without trims, a size limit deletes the former records. That limit applies to each
/// partition, so the claims never reach it. A broker frees whole segments, so those are small.
fn wanted_configs(can_trim: bool) -> Configs {
    let retention_bytes = if can_trim { -1 } else { RETENTION_BYTES_MIN }.to_string();
    let configs = [
        ("cleanup.policy", "delete"),
        ("retention.bytes", retention_bytes.as_str()),
        ("retention.ms", "-1"),
        ("segment.bytes", "67108864"),
        ("unclean.leader.election.enable", "false"),
    ];
    configs.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
}

/// Creates nothing. Returns `None` if the topic exists.
pub(super) async fn plan(client: &Client, name: &str) -> Result<Option<TopicPlan>, StoreError> {
    let wanted = wanted_configs(can_trim(client).await?);
    let plan = match choose_replicas(client, name, &wanted).await {
        Err(TopicAdminError::Refused { code: ErrorCode::TOPIC_ALREADY_EXISTS, .. }) => return Ok(None),
        planned => planned?,
    };
    let Some((key, value)) = wanted.iter().find(|(key, _)| !plan.keeps_records(key)) else {
        return Ok(Some(plan));
    };
    let reason = plan.refused.get(key).map(|reason| format!(" ({reason})")).unwrap_or_default();
    let effective = plan.effective.get(key).map_or("an unknown value", String::as_str);
    Err(StoreError::Refused(format!(
        "the destination does not accept {key}={value}{reason}, and with {effective} it could lose the record; allow \
         that config for the topics with the prefix '{RECORD_PREFIX}'"
    )))
}

/// The controller also places replicas on brokers that are restarting, so only its refusal lowers the number.
async fn choose_replicas(
    client: &Client,
    name: &str,
    wanted: &Configs,
) -> Result<TopicPlan, TopicAdminError> {
    let mut replicas = REPLICAS;
    loop {
        let result = choose_configs(client, name, Some(replicas), wanted).await;
        let Err(TopicAdminError::Refused { code, .. }) = result else { return result };
        if code == INVALID_REPLICATION_FACTOR && replicas > 1 {
            replicas -= 1;
        } else if code == INVALID_REPLICATION_FACTOR || is_about_configs(code) {
            // A policy may insist on the brokers' default.
            return choose_configs(client, name, None, wanted).await.or(result);
        } else {
            return result;
        }
    }
}

async fn choose_configs(
    client: &Client,
    name: &str,
    replicas: Option<i16>,
    wanted: &Configs,
) -> Result<TopicPlan, TopicAdminError> {
    let validate = |left_out: BTreeSet<String>| {
        let mut configs = wanted.clone();
        configs.retain(|key, _| !left_out.contains(key));
        async move { create_topics::create(client, name, PARTITIONS, replicas, &configs, true).await }
    };
    let (refused, validated) = match validate(BTreeSet::new()).await {
        Err(TopicAdminError::Refused { code, message }) if is_about_configs(code) => {
            search::least_refused(wanted.keys().cloned().collect(), code, message, validate).await?
        }
        validated => (Reasons::new(), validated?),
    };
    let mut configs = wanted.clone();
    configs.retain(|key, _| !refused.contains_key(key));
    Ok(TopicPlan { replicas, configs, refused, effective: validated.configs })
}

impl TopicPlan {
    /// Returns false if the topic's value for this key could delete or reject the record or a claim.
    fn keeps_records(&self, key: &str) -> bool {
        let Some(value) = self.effective.get(key) else {
            // Of Kafka's own defaults, only this one deletes records.
            return key != "retention.ms" || !self.refused.contains_key(key);
        };
        let number = value.parse::<i64>();
        match key {
            "cleanup.policy" => !value.contains("compact"),
            "retention.bytes" => number.is_ok_and(|bytes| !(0..RETENTION_BYTES_MIN).contains(&bytes)),
            "retention.ms" => number.is_ok_and(|ms| !(0..RETENTION_MS_MIN).contains(&ms)),
            _ => true,
        }
    }
}
