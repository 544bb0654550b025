//! Sets the held configs to the source's values when a mirror stops, and opens a dead-letter topic to share groups.
//!
//! While a topic is mirrored, these configs are held at the values that an exact copy needs. The catalog
//! stores the source's values in case the source is unavailable at the stop.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use catalog::stop::RECORDED_CONFIGS;
use catalog::unfinished::{Owed, OwedConfig, OwedConfigs};
use catalog::{Link, MirrorTopic};
use data_path::clusters::log_offsets::Unreadable;
use data_path::clusters::temporary_cleanup_policy;
use data_path::clusters::topic_configs::alter::{self, Altered};
use data_path::config::topic::left_out::{Reason, UNSUPPORTED_VERSION};
use data_path::config::topic::{self, Changes, DEAD_LETTERS, HELD, Values, held_keys, held_values};
use data_path::config::topic::{age_limit, size_limit};
use data_path::status::problem::{Problem, ProblemKind};
use data_path::status::readings::{Check, Reading};
use data_path::support::concurrency::together;
use kafka::api::topics::{self, ConfigSource, ConfigValue};
use kafka::net::connection::Gate;
use kafka::{Client, Error, ErrorCode};
use tokio::time::Instant;

use super::loss::source_limit;
use super::size_limits::Sizes;
use super::stopping::is_promotion;
use crate::sync::side::Side;
use crate::sync::stop_set::{ByTopic, FinishSet, StepOutcome, StopSet};
use crate::sync::topic_configs::TOPICS_PER_REQUEST;
use crate::sync::topic_configs::at_stop::{self, CheckedTopic};
use crate::sync::wait::{Wait, is_given_up};

/// A topic counts as deleted after this many attempts, which take about ten seconds. A stale broker may not know it.
const GONE_AFTER_ATTEMPTS: usize = 6;

const NOT_DESCRIBED: &str = "the configs that were held while mirroring were not restored: grant DESCRIBE_CONFIGS and \
                             ALTER_CONFIGS on the topic";

const NO_DEAD_LETTERS: &str = "the source topic takes the dead letters of share groups, and the destination's brokers do \
                               not know errors.deadletterqueue.group.enable, so no dead letter arrives there";

/// The brokers' defaults are read through this many topics of a set, because a topic can be deleted or forbidden.
const TOPICS_FOR_DEFAULTS: usize = 10;

/// The key of the bound on future timestamps, and its default from Kafka 4 on. It had no limit before.
const FUTURE_BOUND: (&str, i64) = ("message.timestamp.after.max.ms", 3_600_000);

type Configs = BTreeMap<String, ConfigValue>;

/// Returns the changes that give a topic with `destination_configs` the values that `source` has for a stop.
fn changes(
    destination_configs: &BTreeMap<String, ConfigValue>,
    source: &BTreeMap<String, String>,
) -> BTreeMap<String, Option<String>> {
    let own = held_values(destination_configs, |source| source == ConfigSource::Topic);
    let change = |key: &'static str| {
        let (wanted, has) = (source.get(key), own.get(key));
        let is_same = wanted.zip(has).map_or(wanted == has, |(wanted, has)| topic::same(key, wanted, has));
        (!is_same).then(|| (key.to_owned(), wanted.cloned()))
    };
    // One key that the destination does not know would make it reject the whole request.
    let is_known = |key: &&str| destination_configs.contains_key(*key);
    let mut changes: Changes = held_keys().filter(is_known).filter_map(change).collect();
    if is_known(&DEAD_LETTERS) && !topic::takes_dead_letters(destination_configs) {
        changes.extend(dead_letters(source));
    }
    changes
}

/// Returns Kafka's defaults of the held configs for which the destination's brokers have another one. A topic whose source
/// sets no value needs these as overrides, or it would refuse or change records that its source accepts.
fn kept_defaults(of_brokers: &Values) -> Values {
    let kept = |(key, held): (&str, &str)| {
        let has = of_brokers.get(key)?;
        let default = match key == FUTURE_BOUND.0 {
            true => (has.trim().parse::<i64>().ok()? < FUTURE_BOUND.1).then(|| FUTURE_BOUND.1.to_string()),
            false => (!topic::same(key, has, held)).then(|| held.to_owned()),
        };
        Some((key.to_owned(), default?))
    };
    HELD.into_iter().chain(topic::HELD_IF_KNOWN).filter_map(kept).collect()
}

/// Gives the topic of a deleted mirror, which has `current`, the source's last known values of the held configs, and undoes
/// a temporary cleanup policy. Returns a sentence for each refusal, and for a retention above the source's.
///
/// # Errors
/// Returns an error if a request got no response or the gate held it back.
pub(crate) async fn release_after_deletion(
    destination: &Client,
    (link, mirror): (&Link, &MirrorTopic),
    current: &Configs,
    gate: &Gate,
) -> Result<Vec<String>, Error> {
    let of_brokers =
        topics::broker_defaults(destination, &[&mirror.name], &Vec::from_iter(held_keys())).await?;
    let mut source = kept_defaults(&of_brokers);
    source.extend(mirror.overridden_source_configs.clone());
    let mut changes = changes(current, &source);
    changes.extend(temporary_cleanup_policy::original_configs(mirror, current));
    let (before, mut remark) = (topic::values(current), None);
    if let Some(limit) = size_limit::held(link, mirror) {
        let metadata = destination.metadata(Some(&[&mirror.name])).await?;
        if let Some(release) =
            Sizes::read(destination, &metadata, &[mirror]).await.release(mirror, limit, &before)
        {
            changes.insert(size_limit::KEY.to_owned(), Some(release.value));
            remark = release.remark;
        }
    }
    let unlimited_age = age_limit::remark(link, mirror, &before);
    let altered = alter::apply(destination, &mirror.name, before, changes, Some(gate)).await?;
    Ok(still_held(&altered).into_iter().chain(remark).chain(unlimited_age).collect())
}

async fn read_kept_defaults(set: &StopSet<'_>) -> Result<Values, Wait> {
    let names: Vec<&str> = set.mirrors.iter().take(TOPICS_FOR_DEFAULTS).map(|mirror| &*mirror.name).collect();
    let keys = Vec::from_iter(held_keys());
    match topics::broker_defaults(set.context.clusters.destination(), &names, &keys).await {
        Ok(of_brokers) => Ok(kept_defaults(&of_brokers)),
        Err(Error::Unsupported { .. }) => Ok(Values::new()),
        Err(error) => Err(Wait::for_cluster(Side::Destination, error)),
    }
}

/// Returns the change that a dead-letter topic needs. A stop never turns that config off.
fn dead_letters(source: &BTreeMap<String, String>) -> Option<(String, Option<String>)> {
    source.get(DEAD_LETTERS).map(|value| (DEAD_LETTERS.to_owned(), Some(value.clone())))
}

/// Gives each topic its configs as an ordinary topic. A promotion also copies the synced configs for the last time.
pub(super) async fn write(set: &StopSet<'_>) -> ByTopic<StepOutcome> {
    let follows_source = set.mirrors.iter().any(|mirror| is_promotion(mirror));
    let began = Instant::now();
    let check = at_stop::check(set, source_limit(set).await, follows_source);
    let (checked, defaults, sizes) =
        tokio::join!(biased; check, Box::pin(read_kept_defaults(set)), Box::pin(read_sizes(set)));
    let sizes = &sizes;
    let defaults = match &defaults {
        Ok(defaults) => defaults,
        Err(wait) => {
            return set.mirrors.iter().map(|mirror| (mirror.name.clone(), Err(wait.clone()))).collect();
        }
    };
    let reading = Some(Reading::new(began, Duration::ZERO));
    let read = checked.values().flatten().filter(|topic| topic.held_at_source.is_some());
    let readings = read.map(|topic| (&topic.mirror.name, reading));
    set.context.registry.readings.set_mirrors(&set.context.link, Check::Configs, readings);
    // The changes start together, so they share their requests.
    let mut releases = Vec::new();
    for (name, checked) in checked {
        releases
            .push(async move { (name, async { release_held(set, checked?, defaults, sizes).await }.await) });
    }
    together(releases).await.into_iter().collect()
}

async fn read_sizes(set: &StopSet<'_>) -> Sizes {
    let held = set.mirrors.iter().filter(|mirror| mirror.replaced_configs.contains_key(size_limit::KEY));
    let held: Vec<&MirrorTopic> = held.map(|mirror| &**mirror).collect();
    let clusters = &set.context.clusters;
    Sizes::read(clusters.destination(), &clusters.metadata().destination, &held).await
}

/// Sets the held configs to the source's values, and undoes a temporary cleanup policy, the hold on the size limit and the
/// configs for removing fillers.
async fn release_held(
    set: &StopSet<'_>,
    checked: CheckedTopic,
    kept_defaults: &Values,
    sizes: &Sizes,
) -> Result<StepOutcome, Wait> {
    let CheckedTopic { mirror, held_at_source, destination, unauthorized, mut remarks } = checked;
    if held_at_source.is_none() {
        let have = match mirror.overridden_source_configs.is_empty() {
            true if kept_defaults.is_empty() => "have the destination's defaults",
            true => "have Kafka's defaults",
            false => "have the source's last known values",
        };
        remarks.push(format!("{RECORDED_CONFIGS}: the configs that were held while mirroring {have}"));
    }
    let mut source = kept_defaults.clone();
    source.extend(held_at_source.unwrap_or_else(|| mirror.overridden_source_configs.clone()));
    let source = &source;
    let link = set.context.applied_link();
    if let Some((link, current)) = link.as_ref().zip(destination.as_ref().ok()) {
        remarks.extend(age_limit::remark(link, &mirror, &topic::values(current)));
    }
    let limit = link.and_then(|link| size_limit::held(&link, &mirror));
    let release = limit.and_then(|limit| {
        let current =
            destination.as_ref().map_or_else(|_| topic::values(&as_created(&mirror)), topic::values);
        sizes.release(&mirror, limit, &current)
    });
    remarks.extend(release.as_ref().and_then(|release| release.remark.clone()));
    let all_changes = |current: &Configs| {
        let mut changes = changes(current, source);
        changes.extend(release.clone().map(|release| (size_limit::KEY.to_owned(), Some(release.value))));
        changes.extend(temporary_cleanup_policy::original_configs(&mirror, current));
        changes.extend(topic::cleaning::restore(&mirror.replaced_configs, current));
        changes.extend(unauthorized.clone());
        changes
    };
    let mut outcome = StepOutcome::default();
    match destination {
        Ok(current) => {
            if source.contains_key(DEAD_LETTERS) && !current.contains_key(DEAD_LETTERS) {
                remarks.push(NO_DEAD_LETTERS.into());
            }
            let client = set.context.clusters.destination();
            let needed = all_changes(&current);
            let mut changes = topic::cleaning::restore_unseen(&mirror.replaced_configs, &current);
            // A broker may not show a hold that has just begun.
            let shown = current.get(size_limit::KEY).and_then(|has| size_limit::bytes(&has.value));
            let unseen = limit.filter(|limit| shown == Some(*limit));
            changes.extend(unseen.map(|limit| (size_limit::KEY.to_owned(), Some(limit.to_string()))));
            changes.extend(needed.clone());
            let mut altered = apply(client, &mirror.name, &current, changes, set.gate, set.attempt).await?;
            // The other keys were only a precaution. A policy that refuses them has also refused the temporary value.
            altered.reasons.retain(|key, _| needed.contains_key(key));
            // No repeated command could succeed at a destination that cannot change configs.
            let is_unsupported =
                |reason: &Reason| matches!(reason, Reason::Refused { code: UNSUPPORTED_VERSION, .. });
            if altered.reasons.values().any(is_unsupported) {
                remarks.extend(still_held(&altered));
            } else {
                outcome.unfinished.configs = refused(&altered, &current);
            }
        }
        Err(Unreadable::Refused(ErrorCode::TOPIC_AUTHORIZATION_FAILED)) => {
            let assumed = as_created(&mirror);
            let mut changes = all_changes(&assumed);
            changes.extend(dead_letters(source));
            outcome.unfinished.configs = Some(Owed::refused(owed(changes, &assumed), NOT_DESCRIBED));
        }
        Err(Unreadable::Recreated | Unreadable::Refused(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION))
            if set.attempt >= GONE_AFTER_ATTEMPTS =>
        {
            remarks.push("the topic was deleted or recreated at the destination during its stop".into());
        }
        Err(cause) => return Err(Wait::Topic { side: Side::Destination, name: mirror.name.clone(), cause }),
    }
    for remark in remarks {
        outcome.problems.push(Problem::of_topic(ProblemKind::StopRemark, &mirror.name, remark));
    }
    Ok(outcome)
}

/// Writes the pending configs of stopped topics. A value that has changed since the stop stays.
pub(super) async fn finish(set: &mut FinishSet<'_>) -> Result<(), Wait> {
    let client = set.context.clusters.destination();
    let (gate, attempt) = (set.gate, set.attempt);
    let mut pending = Vec::new();
    let mut keys = BTreeSet::new();
    for (name, steps) in &set.topics {
        let Some(owed) = steps.configs.as_ref().filter(|owed| owed.is_pending()) else { continue };
        keys.extend(owed.value.keys().cloned());
        pending.push((name.clone(), owed.value.clone()));
    }
    // The retention decides whether a part of the changes is safe alone.
    keys.extend(temporary_cleanup_policy::CONFIGS.map(|(key, _)| key.to_owned()));
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
    let mut result = Ok(());
    for chunk in pending.chunks(TOPICS_PER_REQUEST) {
        let names: Vec<&str> = chunk.iter().map(|(name, _)| &**name).collect();
        let described = topics::topics_configs(client, &names, &keys).await;
        let described = &described.map_err(|error| Wait::for_cluster(Side::Destination, error))?;
        let mut writes = Vec::new();
        for (name, owed) in chunk {
            writes.push(async move {
                let cause = match described.get(&**name) {
                    Some(Ok(current)) => {
                        let altered =
                            apply(client, name, current, untouched(owed, current), gate, attempt).await?;
                        return Ok(refused(&altered, current));
                    }
                    Some(Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED)) => {
                        return Ok(Some(Owed::refused(owed.clone(), NOT_DESCRIBED)));
                    }
                    Some(Err(code)) => Unreadable::Refused(*code),
                    None => Unreadable::Unlisted,
                };
                Err(Wait::Topic { side: Side::Destination, name: name.clone(), cause })
            });
        }
        for ((name, _), written) in chunk.iter().zip(together(writes).await) {
            match written {
                Ok(left) => set.topics.entry(name.clone()).or_default().configs = left,
                Err(wait) => result = Err(wait),
            }
        }
    }
    result
}

async fn apply(
    client: &Client,
    topic: &str,
    current: &Configs,
    changes: Changes,
    gate: &Gate,
    attempt: usize,
) -> Result<Altered, Wait> {
    let altered = alter::apply(client, topic, topic::values(current), changes, Some(gate)).await;
    let altered = altered.map_err(|error| Wait::for_cluster(Side::Destination, error))?;
    let has_ended =
        |reason: &Reason| matches!(reason, Reason::Refused { code, .. } if is_given_up(*code, attempt));
    match altered.reasons.values().find(|reason| reason.is_retriable() && !has_ended(reason)) {
        Some(reason) => Err(Wait::Configs(reason.to_string())),
        None => Ok(altered),
    }
}

/// Returns the configs that stand in for those of a topic that cannot be described.
fn as_created(mirror: &MirrorTopic) -> Configs {
    let own = |value: &String| ConfigValue { value: value.clone(), source: ConfigSource::Topic };
    let mut configs: Configs = mirror.configs.iter().map(|(key, value)| (key.clone(), own(value))).collect();
    if mirror.replaced_configs.contains_key(size_limit::KEY) {
        configs.insert(size_limit::KEY.to_owned(), own(&size_limit::UNLIMITED.to_owned()));
    }
    configs
}

fn own_value(configs: &Configs, key: &str) -> Option<String> {
    configs.get(key).filter(|found| found.source == ConfigSource::Topic).map(|found| found.value.clone())
}

fn owed(changes: Changes, current: &Configs) -> OwedConfigs {
    let each = changes.into_iter();
    each.map(|(key, wanted)| (key.clone(), OwedConfig { wanted, replaces: own_value(current, &key) }))
        .collect()
}

/// Returns the owed changes of the keys that still have their value from the stop.
fn untouched(owed: &OwedConfigs, current: &Configs) -> Changes {
    let unchanged = owed.iter().filter(|(key, config)| own_value(current, key) == config.replaces);
    // A stop that could not describe the topic owes this key even if the brokers do not know it.
    let known = unchanged.filter(|(key, _)| *key != DEAD_LETTERS || current.contains_key(*key));
    known.map(|(key, config)| (key.clone(), config.wanted.clone())).collect()
}

fn refused(altered: &Altered, current: &Configs) -> Option<Owed<OwedConfigs>> {
    let refusals = still_held(altered);
    let mut left = altered.changes.clone();
    left.retain(|key, _| altered.reasons.contains_key(key));
    (!refusals.is_empty()).then(|| Owed::refused(owed(left, current), refusals.join(" ")))
}

/// Returns a remark for each refusal that leaves the topic with other values than its source has.
fn still_held(altered: &Altered) -> Vec<String> {
    let is_right_anyway = |key: &str| {
        // The source has Kafka's default for a key that is reset. That default is the held value, except for the bound on
        // future timestamps, which Kafka 4 has lowered.
        let default = HELD.iter().find(|(held, _)| *held == key && key != FUTURE_BOUND.0);
        let wanted = altered.changes[key].as_deref().or(default.map(|(_, value)| *value));
        wanted.zip(altered.before.get(key)).is_some_and(|(wanted, has)| topic::same(key, wanted, has))
    };
    let mut keys_by_reason: Vec<(&Reason, Vec<&str>)> = Vec::new();
    for (key, reason) in altered.reasons.iter().filter(|(key, _)| !is_right_anyway(key)) {
        match keys_by_reason.iter_mut().find(|(known, _)| *known == reason) {
            Some((_, keys)) => keys.push(key),
            None => keys_by_reason.push((reason, vec![key])),
        }
    }
    let remark = |(reason, keys): (&Reason, Vec<&str>)| {
        format!(
            "{} stay at the values held while mirroring: {reason}. Allow the change, or set other values on the topic.",
            keys.join(", ")
        )
    };
    keys_by_reason.into_iter().map(remark).collect()
}

#[cfg(test)]
mod tests {
    use data_path::config::topic::values_at_stop;

    use super::ConfigSource::{Brokers, Default, Topic};
    use super::*;

    fn configs(of: &[(&str, &str, ConfigSource)]) -> BTreeMap<String, ConfigValue> {
        let value = |value: &str, source| ConfigValue { value: value.to_owned(), source };
        of.iter().map(|(key, text, source)| ((*key).to_owned(), value(text, *source))).collect()
    }

    #[test]
    fn only_held_configs_are_set_to_the_source_values() {
        let destination_configs = configs(&[
            ("compression.type", "producer", Topic),
            ("message.timestamp.type", "CreateTime", Topic),
            ("unclean.leader.election.enable", "false", Topic),
            ("retention.ms", "1000", Topic),
            ("max.message.bytes", "1048588", Default),
        ]);
        let source = values_at_stop(&configs(&[
            ("compression.type", "zstd", Topic),
            ("message.timestamp.type", "CreateTime", Default),
            ("unclean.leader.election.enable", "false", Topic),
            ("retention.ms", "5", Topic),
        ]));
        let changed = changes(&destination_configs, &source);
        let expected = [("compression.type", Some("zstd")), ("message.timestamp.type", None)];
        let expected: BTreeMap<_, _> =
            expected.map(|(key, value)| (key.to_owned(), value.map(str::to_owned))).into();
        assert_eq!(changed, expected);
    }

    /// Otherwise a promoted topic would silently switch from the source brokers' `LogAppendTime` to producer
    /// timestamps.
    #[test]
    fn a_broker_level_source_value_is_set_on_the_topic() {
        let destination_configs = configs(&[("message.timestamp.type", "CreateTime", Topic)]);
        let source = values_at_stop(&configs(&[("message.timestamp.type", "LogAppendTime", Brokers)]));
        let expected = [("message.timestamp.type".to_owned(), Some("LogAppendTime".to_owned()))];
        assert_eq!(changes(&destination_configs, &source), expected.into());
    }

    #[test]
    fn a_dead_letter_topic_gets_its_key_if_the_destination_knows_it() {
        let on = configs(&[(DEAD_LETTERS, "true", Topic)]);
        let off = configs(&[(DEAD_LETTERS, "false", Default)]);
        let expected = Changes::from([(DEAD_LETTERS.to_owned(), Some("true".to_owned()))]);
        assert_eq!(changes(&off, &values_at_stop(&on)), expected);
        for (destination, source) in [(&on, &on), (&on, &off), (&Configs::new(), &on)] {
            assert_eq!(changes(destination, &values_at_stop(source)), Changes::new());
        }
        let owed = owed(expected.clone(), &Configs::new());
        assert_eq!((untouched(&owed, &off), untouched(&owed, &Configs::new())), (expected, Changes::new()));
    }

    #[test]
    fn a_default_of_the_destinations_brokers_does_not_replace_that_of_the_source() {
        let kept =
            |key: &str, value: &str| kept_defaults(&[(key.to_owned(), value.to_owned())].into()).remove(key);
        assert_eq!(kept("message.timestamp.before.max.ms", "86400000"), Some(i64::MAX.to_string()));
        assert_eq!(kept("message.timestamp.type", "LogAppendTime").as_deref(), Some("CreateTime"));
        assert_eq!(kept(FUTURE_BOUND.0, "1000").as_deref(), Some("3600000"));
        assert_eq!((kept("compression.type", "producer"), kept(FUTURE_BOUND.0, "7200000")), (None, None));
    }

    /// One unknown key must not keep the other configs at their held values.
    #[test]
    fn a_config_that_the_destination_does_not_know_is_left_out() {
        let destination_configs = configs(&[("compression.type", "producer", Topic)]);
        let source = values_at_stop(&configs(&[
            ("compression.type", "zstd", Topic),
            ("message.timestamp.difference.max.ms", "5", Topic),
        ]));
        let changed = changes(&destination_configs, &source);
        assert_eq!(changed, BTreeMap::from([("compression.type".to_owned(), Some("zstd".to_owned()))]));
    }

    #[test]
    fn a_refused_config_gets_a_remark_only_if_its_value_is_wrong() {
        let keys = ["compression.type", "message.timestamp.type", "unclean.leader.election.enable"];
        let refusal = Reason::Refused { code: ErrorCode::POLICY_VIOLATION, message: "no".into() };
        let changes = [Some("zstd".to_owned()), None, Some("false".to_owned())];
        let altered = Altered {
            before: HELD.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
            changes: keys.map(str::to_owned).into_iter().zip(changes).collect(),
            reasons: keys.map(|key| (key.to_owned(), refusal.clone())).into(),
        };
        let remarks = still_held(&altered);
        assert!(matches!(&remarks[..], [only] if only.starts_with("compression.type stay")), "{remarks:?}");
    }

    #[test]
    fn a_config_that_the_source_does_not_set_is_reset_to_the_default() {
        let destination_configs =
            configs(&[("compression.type", "producer", Topic), ("retention.ms", "1000", Topic)]);
        let changed = changes(&destination_configs, &BTreeMap::new());
        assert_eq!(changed, BTreeMap::from([("compression.type".to_owned(), None)]));
    }
}
