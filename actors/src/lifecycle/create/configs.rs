//! Gives a new mirror's topic its configs before the first record, whether the set-up creates the topic or finds it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use catalog::MirrorTopic;
use data_path::clusters::topic_configs::{self, alter, search};
use data_path::clusters::{partition_leaders, temporary_cleanup_policy};
use data_path::config::topic::durability::{self, MIN_IN_SYNC};
use data_path::config::topic::left_out::{self, INVALID_CONFIG, LeftOut, Reasons};
use data_path::config::topic::{self, BOUND_BEFORE_3_6, inherited, size_limit};
use data_path::support::concurrency::together;
use kafka::api::create_topics::{self, CreatedTopic};
use kafka::api::topics::{self, TopicAdminError};
use kafka::{Client, ErrorCode};
use settings::link_keys;
use settings::topic::{ALWAYS, SYNCED};

use super::SetupError;
use super::error::check_source_id;
use super::set::{SetResult, source_metadata};
use super::state::SetUp;
use crate::lifecycle::start_offset;
use crate::sync::context::LinkContext;
use crate::sync::set_up_wait::SetUpWait;

/// The time that partition leaders get to apply a config change that one broker has already shown. They
/// usually need only milliseconds.
const CONFIG_PROPAGATION_WAIT: Duration = Duration::from_secs(1);

/// Creates the topic, or only validates the request, without the synced and held configs that the destination
/// refuses.
///
/// Returns the configs that were left out, and the topic's effective values if the destination reports them.
///
/// # Errors
/// Returns a refusal that remains when configs are left out, or the error of a request that got no response.
pub(crate) async fn create(
    destination: &Client,
    mirror: &MirrorTopic,
    include: &BTreeSet<String>,
    validate_only: bool,
) -> Result<(Reasons, CreatedTopic), TopicAdminError> {
    let inherited = inherited::keys(&mirror.configs);
    if !inherited.is_empty() {
        match request(destination, mirror, inherited, validate_only).await {
            // A policy can demand a key that the former topic did not set.
            Err(TopicAdminError::Refused { code: INVALID_CONFIG | ErrorCode::POLICY_VIOLATION, .. }) => {}
            other => return other.map(|effective| (Reasons::new(), effective)),
        }
    }
    let (code, message) = match request(destination, mirror, BTreeSet::new(), validate_only).await {
        Err(TopicAdminError::Refused {
            code: code @ (INVALID_CONFIG | ErrorCode::POLICY_VIOLATION),
            message,
        }) => (code, message),
        other => return other.map(|effective| (Reasons::new(), effective)),
    };
    let may_be_left_out =
        |key: &&String| SYNCED.contains(&key.as_str()) || include.contains(*key) || topic::is_held(key);
    let candidates = mirror.configs.keys().filter(may_be_left_out).cloned().collect();
    let validate = |left_out| request(destination, mirror, left_out, true);
    let (reasons, mut effective) = search::least_refused(candidates, code, message, validate).await?;
    if !validate_only {
        effective = request(destination, mirror, reasons.keys().cloned().collect(), false).await?;
    }
    Ok((reasons, effective))
}

/// Sends a CreateTopics request. It retries with the single timestamp bound if the brokers are older than
/// Kafka 3.6.
async fn request(
    destination: &Client,
    mirror: &MirrorTopic,
    left_out: BTreeSet<String>,
    validate_only: bool,
) -> Result<CreatedTopic, TopicAdminError> {
    let (name, partitions, factor) =
        (&mirror.name, mirror.partitions.len() as i32, mirror.replication_factor);
    let mut configs = (*mirror.configs).clone();
    configs.retain(|key, _| topic::is_topic_config(key) && !left_out.contains(key));
    let is_new_bound = |key: &str| key.ends_with(".before.max.ms") || key.ends_with(".after.max.ms");
    let mut created =
        create_topics::create(destination, name, partitions, factor, &configs, validate_only).await;
    if matches!(&created, Err(TopicAdminError::Refused { code: INVALID_CONFIG, message }) if message.contains("message.timestamp."))
    {
        configs.retain(|key, _| !is_new_bound(key));
        configs.insert(BOUND_BEFORE_3_6.0.into(), BOUND_BEFORE_3_6.1.into());
        created = create_topics::create(destination, name, partitions, factor, &configs, validate_only).await;
    }
    created
}

/// Returns the keys that the mirror's link syncs in addition to those that are always synced.
pub(super) fn included(context: &LinkContext) -> BTreeSet<String> {
    let link = context.applied_link();
    settings::topic::synced_topic_configs(link.as_ref().map_or(&BTreeMap::new(), |link| &link.configs))
}

/// Reads the current values of the synced keys. The source may have changed them since the mirrors were requested.
pub(super) async fn read_source(context: &LinkContext, set: &mut [SetUp]) -> SetResult {
    let mut reads = Vec::new();
    for set_up in set.iter() {
        reads.push(topic_configs::source::read(context.clusters.source(), &set_up.mirror.source_topic));
    }
    let described = together(reads).await;
    if described.iter().all(Result::is_err) {
        return Ok(described.into_iter().map(|read| read.map(drop).map_err(SetupError::at_source)).collect());
    }
    // The ids are read last. The retention of another topic with the same name could delete the only copy of the records.
    let metadata = source_metadata(context, set).await?;
    let applied = context.catalog.applied();
    let include = included(context);
    let results = set.iter_mut().zip(described).map(|(SetUp { mirror, readings, .. }, configs)| {
        let mut configs = configs.map_err(SetupError::at_source)?;
        let source =
            partition_leaders::listed(&metadata, &mirror.source_topic).map_err(SetupError::at_source)?;
        check_source_id(mirror, source)?;
        if let Some(link) = applied.catalog.links.get(&context.link) {
            temporary_cleanup_policy::show_original_configs(
                &applied.catalog,
                link,
                &mirror.source_topic,
                &mut configs,
            );
            topic::delay::apply(link, mirror, &mut configs);
        }
        topic::drop_unset(&include, &mut configs, &BTreeMap::new());
        configs
            .retain(|key, _| ALWAYS.contains(&key.as_str()) || include.contains(key) || key == MIN_IN_SYNC);
        readings.required_configs = topic::values(&configs);
        readings.source = source.clone();
        Ok(())
    });
    Ok(results.collect())
}

/// Sets the configs that the topic lacks.
pub(super) async fn change(context: &LinkContext, set_up: &mut SetUp) -> Result<(), SetupError> {
    let SetUp { mirror, readings, gate, .. } = set_up;
    let destination = context.clusters.destination();
    let before = topic::values(&topics::topic_configs(destination, &mirror.name).await?);
    if readings.policy_mode == start_offset::CleanupPolicyMode::TemporaryDelete {
        let temporary = temporary_cleanup_policy::configs_of(mirror)
            .map(|(key, value)| (key.to_owned(), value.to_owned()));
        readings.required_configs.extend(temporary);
    }
    // The source's minimum applies only as far as the topic's replicas allow.
    let at_source = durability::layout(&readings.source, &readings.required_configs);
    let actual = durability::layout(&readings.topic, &before);
    match durability::raised_minimum(&included(context), mirror, at_source, actual) {
        Some(raised) => readings.required_configs.insert(MIN_IN_SYNC.to_owned(), raised.to_string()),
        None => readings.required_configs.remove(MIN_IN_SYNC),
    };
    let mut wanted = (*mirror.configs).clone();
    wanted.extend(readings.required_configs.clone());
    let mut changes = topic::difference(&wanted, &before);
    if keeps_higher_size_limit(context, mirror, &wanted, &before) {
        changes.remove(size_limit::KEY);
    }
    changes.extend(topic::widen_bounds(&before));
    if readings.policy_mode == start_offset::CleanupPolicyMode::Reverted {
        let retention = temporary_cleanup_policy::original_retention(mirror);
        changes.extend(retention.into_iter().filter(|(key, _)| !wanted.contains_key(key)));
    }
    readings.altered = alter::apply(destination, &mirror.name, before, changes, Some(&*gate)).await?;
    Ok(())
}

/// An adopted topic can already be larger than the source's limit, which the config sync then holds.
fn keeps_higher_size_limit(
    context: &LinkContext,
    mirror: &MirrorTopic,
    wanted: &topic::Values,
    actual: &topic::Values,
) -> bool {
    let applied = context.catalog.applied();
    let link = applied.catalog.links.get(&context.link).filter(|_| mirror.adopted.is_some());
    let held = link.and_then(|link| size_limit::to_hold(&applied.catalog, link, mirror, wanted));
    held.zip(actual.get(size_limit::KEY))
        .is_some_and(|(limit, has)| size_limit::bytes(has).is_none_or(|has| has > limit))
}

/// Reads the changed configs back.
///
/// # Errors
/// Returns [`SetupError::Retriable`] while the topic would delete records that its source keeps, or would not be an
/// exact copy. A change to the destination's policy, an ACL or the link fixes that without a new mirror.
pub(super) async fn read_back(context: &LinkContext, set_up: &mut SetUp) -> Result<(), SetupError> {
    let SetUp { key, readings, .. } = set_up;
    let name = &*key.topic;
    let has_changed = !readings.altered.accepted().is_empty();
    let altered = BTreeMap::from([(name.to_owned(), std::mem::take(&mut readings.altered))]);
    let actual = alter::read_back(context.clusters.destination(), &altered).await?.remove(name);
    let actual = actual.unwrap_or(Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
    let actual = actual.map_err(|code| SetUpWait::ReadBack { topic: key.topic.clone(), code })?;
    let mut left_out = altered[name].left_out(&actual);
    for config in &left_out {
        tracing::warn!(topic = name, config = %config, "the mirror topic did not get a config");
    }
    // A key that the link does not sync is the user's choice, and does not block the mirror.
    left_out
        .retain(|config| readings.required_configs.contains_key(&config.key) || topic::is_held(&config.key));
    let blocked = blocked(&left_out, readings.policy_mode);
    context.registry.set_left_out(key, left_out);
    if let Some(explanation) = blocked {
        return Err(SetUpWait::Configs { topic: key.topic.clone(), explanation }.into());
    }
    if has_changed {
        tokio::time::sleep(CONFIG_PROPAGATION_WAIT).await;
    }
    Ok(())
}

/// Returns the explanation if a config that was left out blocks the mirror's first record.
fn blocked(left_out: &[LeftOut], policy_mode: start_offset::CleanupPolicyMode) -> Option<String> {
    let blocking: Vec<&LeftOut> = left_out.iter().filter(|config| config.blocks_first_record()).collect();
    let is_temporary =
        |config: &&LeftOut| temporary_cleanup_policy::CONFIGS.iter().any(|(key, _)| *key == config.key);
    if policy_mode == start_offset::CleanupPolicyMode::TemporaryDelete
        && let Some(LeftOut { key, reason, .. }) = blocking.iter().copied().find(is_temporary)
    {
        return Some(format!(
            "The topic needs cleanup.policy=compact,delete and unlimited retention while \
             its first offsets are filled, and {key} cannot be set ({reason}). Allow that at the destination, or raise \
             the link's {} to fill the offsets with markers.",
            link_keys::GAP_FILL_MARKERS_MAX
        ));
    }
    (!blocking.is_empty()).then(|| left_out::explain(blocking))
}
