//! Decides, without I/O, which values a mirror keeps after its source has changed a config that deletes records (ADR 38).
//!
//! A mirror has the most generous values that its source had within the delay. A change that the catalog has not recorded
//! yet counts as a new one in every round, so no value follows before its delay has begun.

use std::collections::{BTreeMap, BTreeSet};

use catalog::delay::{ConfigChange, Delayed};
use catalog::{Link, MirrorTopic};
use kafka::api::topics::ConfigValue;

use super::retention::{LIMITS, MAX_COMPACTION_LAG};
use super::reversal::{Reversal, deleting_changes};
use super::{POLICY, Values, is_compacted, overrides, same};

/// Beyond this number, a change joins the one before it, whose delay then begins again.
const CHANGES_MAX: usize = 8;

pub fn keys() -> impl Iterator<Item = &'static str> {
    LIMITS.into_iter().chain([MAX_COMPACTION_LAG, POLICY])
}

fn select(values: &Values) -> Values {
    keys().filter_map(|key| Some((key.to_owned(), values.get(key)?.clone()))).collect()
}

/// Returns the values that the source had at the last look. Without a record, the mirror has had the same.
pub fn last_known(link: &Link, mirror: &MirrorTopic) -> Values {
    mirror.delayed.source_configs.clone().unwrap_or_else(|| {
        let mut known = select(&mirror.configs);
        known.extend(select(&mirror.facts.config_floors));
        let synced = settings::topic::synced_topic_configs(&link.configs);
        known.retain(|key, _| {
            (key == POLICY || synced.contains(key)) && !overrides::has(&mirror.configs, key)
        });
        known
    })
}

/// Returns `now` with those values of `before` without which a topic would delete more.
fn keeping(before: &Values, now: &Values) -> Values {
    let all = BTreeSet::from_iter(keys().map(str::to_owned));
    let reversal = Reversal { own: before, source: now, shared: &all, synced: &all };
    reversal.result(&reversal.kept())
}

/// The record that follows from a look at the source's configs.
pub struct Observed {
    pub delayed: Delayed,
    /// Describes a change whose delay begins now.
    pub cause: Option<String>,
}

/// `source` may lack keys, which then keep their known values. No delay ends here.
pub fn observe(link: &Link, mirror: &MirrorTopic, source: &Values, now_ms: i64) -> Observed {
    let before = last_known(link, mirror);
    let mut delayed = Delayed::clone(&mirror.delayed);
    let is_new =
        |(key, value): &(String, String)| before.get(key).is_none_or(|known| !same(key, known, value));
    let differing = Values::from_iter(select(source).into_iter().filter(is_new));
    if differing.is_empty() {
        return Observed { delayed, cause: None };
    }
    let now = Values::from_iter(before.clone().into_iter().chain(differing));
    let changed = deleting_changes(&before, &now)
        .into_iter()
        .filter_map(|key| Some((key.to_owned(), now.get(key)?.clone())));
    let mut change = ConfigChange { at_ms: now_ms, changed: changed.collect(), before };
    // A return to the former policy is delayed too, because no link knows which of the two changes was the mistake.
    let is_delayed =
        !change.changed.is_empty() && link.deletion_delay_ms() > 0 && !mirror.is_repartition_topic();
    let cause = is_delayed.then(|| describe(&change));
    if is_delayed {
        if let Some(last) = delayed.config_changes.get(CHANGES_MAX - 1).cloned() {
            change.before = keeping(&last.before, &change.before);
            delayed.config_changes.pop();
        }
        delayed.config_changes.push(change);
    }
    // A limit that was put back delays nothing, and a purge reports what it has deleted. Compaction leaves no such trace.
    delayed
        .config_changes
        .retain(|change| switches_compaction(change) || !deleting_changes(&change.before, &now).is_empty());
    delayed.source_configs = Some(now);
    Observed { delayed, cause }
}

/// Returns true if the change has turned compaction on or off.
pub fn switches_compaction(change: &ConfigChange) -> bool {
    change.changed.contains_key(POLICY) && is_compacted(&change.changed) != is_compacted(&change.before)
}

/// Returns the values from before a mistake: the policy that the first change has ended, and the most generous limits that
/// the source has had with it. `last` are the source's last known values.
pub fn before_changes(changes: &[ConfigChange], last: Values) -> Values {
    let Some(first) = changes.first() else { return last };
    let all = changes.iter().map(|change| &change.before).chain([&last]);
    all.filter(|values| is_compacted(values) == is_compacted(&first.before))
        .fold(first.before.clone(), |former, values| keeping(&former, values))
}

/// Names the former values without which the source, which has `now`, would delete the rescued records again.
///
/// Each of two policies deletes something that the other keeps. If the source has returned to one of them, only the values
/// that it has had with that policy count.
pub fn to_put_back(changes: &[ConfigChange], now: &Values) -> Option<String> {
    let has_policy = |change: &&ConfigChange| is_compacted(&change.before) == is_compacted(now);
    let has_returned = changes.iter().any(|change| switches_compaction(change) && has_policy(&change));
    let relevant =
        Vec::from_iter(changes.iter().filter(|change| !has_returned || has_policy(change)).cloned());
    let former = before_changes(&relevant, now.clone());
    let lacking = deleting_changes(&former, now).into_iter();
    let lacking = Vec::from_iter(lacking.filter_map(|key| Some(format!("{key}={}", former.get(key)?))));
    (!lacking.is_empty()).then(|| lacking.join(" and "))
}

/// Drops the changes whose delay is over.
pub fn expire(link: &Link, delayed: &mut Delayed, now_ms: i64) {
    delayed.config_changes.retain(|change| now_ms - change.at_ms < link.deletion_delay_ms());
}

/// Returns the most generous values of the configs that delete records, whether or not the link syncs them.
pub fn most_generous(link: &Link, mirror: &MirrorTopic, source: &Values) -> Values {
    keeping_all(&observe(link, mirror, source, 0).delayed.config_changes, select(source))
}

fn keeping_all(changes: &[ConfigChange], source: Values) -> Values {
    changes.iter().rev().fold(source, |now, change| keeping(&change.before, &now))
}

/// Returns the values that the mirror keeps in place of those in `source`.
pub fn kept(link: &Link, mirror: &MirrorTopic, source: &Values) -> Values {
    let mut kept = most_generous(link, mirror, source);
    kept.retain(|key, value| source.get(key).is_some_and(|now| !same(key, now, value)));
    kept
}

/// Replaces the source's values with those that the mirror keeps, for the delay or as overrides.
pub fn apply(link: &Link, mirror: &MirrorTopic, source: &mut BTreeMap<String, ConfigValue>) {
    let values = keys().filter_map(|key| Some((key.to_owned(), source.get(key)?.value.clone())));
    for (key, value) in kept(link, mirror, &values.collect()) {
        source.entry(key).and_modify(|config| config.value = value);
    }
    overrides::apply(&mirror.configs, source);
}

/// Returns text such as `retention.ms has changed from 604800000 to 60000`.
pub fn describe(change: &ConfigChange) -> String {
    let one = |(key, value): (&String, &String)| match change.before.get(key) {
        Some(before) => format!("{key} has changed from {before} to {value}"),
        None => format!("{key} has changed to {value}"),
    };
    Vec::from_iter(change.changed.iter().map(one)).join(", and ")
}

/// Says what a stop leaves of the deletions that were waiting. The mistake may be the reason for the stop.
pub fn remark_at_stop(mirror: &MirrorTopic) -> Option<String> {
    let delayed = &mirror.delayed;
    let mut kept = Vec::from_iter(delayed.config_changes.iter().map(describe));
    kept.extend(
        delayed.waiting_purges().next().map(|_| format!("{} offsets were deleted", delayed.purged_offsets())),
    );
    let mut remark = format!("at the source, {}; this topic keeps its records", kept.join(", and "));
    if let Some(source) = delayed.source_configs.clone().filter(|_| !delayed.config_changes.is_empty()) {
        let former = before_changes(&delayed.config_changes, source.clone());
        // No policy but `delete` without limits keeps everything that two policies keep.
        let own = keeping_all(&delayed.config_changes, source);
        let differs = |key: &&str| own.get(*key).zip(former.get(*key)).is_some_and(|(a, b)| !same(key, a, b));
        let list = |values: &Values| {
            Vec::from_iter(keys().filter(differs).map(|key| format!("{key}={}", values[key]))).join(" and ")
        };
        remark += &match list(&own) {
            now if now.is_empty() => " and its former configs".to_owned(),
            now => format!(
                ". For that it has {now} in place of {}, and can grow until you set the intended values",
                list(&former)
            ),
        };
    }
    (!kept.is_empty()).then(|| {
        remark + ". If the deletion was intended, repeat it here with kafka-configs.sh or kafka-delete-records.sh"
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    const DAY: i64 = 86_400_000;

    fn values(policy: &str, retention_ms: i64) -> Values {
        [(POLICY, policy.to_owned()), ("retention.ms", retention_ms.to_string())]
            .map(|(key, value)| (key.to_owned(), value))
            .into()
    }

    struct Case {
        link: Link,
        mirror: MirrorTopic,
    }

    impl Case {
        fn new(configs: Values) -> Self {
            Self {
                link: Link::default().with_defaults(),
                mirror: MirrorTopic { configs: configs.into(), ..MirrorTopic::default() },
            }
        }

        /// Returns the mirror's values after a round at that time.
        fn round(&mut self, source: &Values, now_ms: i64) -> Values {
            let mut delayed = observe(&self.link, &self.mirror, source, now_ms).delayed;
            expire(&self.link, &mut delayed, now_ms);
            self.mirror.delayed = Arc::new(delayed);
            most_generous(&self.link, &self.mirror, source)
        }
    }

    #[test]
    fn each_shorter_retention_has_its_own_deadline_and_a_longer_one_applies_at_once() {
        let mut case = Case::new(values("delete", 700));
        assert_eq!(case.round(&values("delete", 300), 0), values("delete", 700));
        assert_eq!(case.round(&values("delete", 1), DAY / 2), values("delete", 700));
        assert_eq!(case.round(&values("delete", 1), DAY), values("delete", 300));
        assert_eq!(case.round(&values("delete", 900), DAY + 1), values("delete", 900));
        assert_eq!(case.mirror.delayed.since_ms(), None);
    }

    #[test]
    fn a_change_that_is_not_recorded_does_not_follow() {
        let case = Case::new(values("delete", 700));
        assert_eq!(kept(&case.link, &case.mirror, &values("delete", 1))["retention.ms"], "700");
    }

    #[test]
    fn another_cleanup_policy_deletes_nothing_within_the_delay() {
        assert_eq!(Case::new(values("compact", 700)).round(&values("delete", 700), 0), values("delete", -1));
        let mut case = Case::new(values("delete", 700));
        assert_eq!(case.round(&values("compact", 700), 0), values("delete", -1));
        // The return may be the mistake, so it has its own deadline.
        assert_eq!(case.round(&values("delete", 700), 5), values("delete", -1));
        assert_eq!(case.round(&values("delete", 700), DAY), values("delete", -1));
        assert_eq!(case.round(&values("delete", 700), DAY + 5), values("delete", 700));
    }

    #[test]
    fn a_rescue_needs_a_former_policy_with_its_most_generous_limits() {
        let mut case = Case::new(values("delete", 700));
        for (policy, retention_ms, lacking) in [
            ("delete", 1, "retention.ms=700"),
            ("compact", 1, "cleanup.policy=delete"),
            ("delete", 1, "retention.ms=700"),
            ("delete", 700, ""),
            ("compact", 700, ""),
            ("compact,delete", 700, "cleanup.policy=compact"),
        ] {
            let now = values(policy, retention_ms);
            case.round(&now, 0);
            let changes = &case.mirror.delayed.config_changes;
            assert_eq!(to_put_back(changes, &now).unwrap_or_default(), lacking, "{now:?}");
            assert_eq!(before_changes(changes, now), values("delete", 700));
        }
    }

    #[test]
    fn a_stop_names_the_values_that_the_topic_never_had() {
        let mut case = Case::new(values("compact", 700));
        case.round(&values("delete", 700), 0);
        let remark = remark_at_stop(&case.mirror).expect("a remark");
        let values_named = "retention.ms=-1 and cleanup.policy=delete in place of retention.ms=700 and cleanup.policy=compact";
        assert!(remark.contains(values_named), "{remark}");
        assert_eq!(case.round(&values("delete", 700), DAY), values("delete", 700));
        assert_eq!(remark_at_stop(&case.mirror), None);
    }

    #[test]
    fn many_changes_stay_bounded_and_none_follows_early() {
        let mut case = Case::new(values("delete", 700));
        for step in 1..100 {
            assert_eq!(case.round(&values("delete", 700 - step), step), values("delete", 700));
        }
        assert_eq!(case.mirror.delayed.config_changes.len(), CHANGES_MAX);
        assert_eq!(case.round(&values("delete", 601), DAY + 50), values("delete", 693));
    }

    #[test]
    fn an_override_is_no_former_value_of_the_source() {
        let mut configs = values("delete", 9_000);
        overrides::add(&mut configs, "retention.ms");
        let mut case = Case::new(configs);
        case.round(&values("delete", 700), 0);
        assert_eq!(case.mirror.delayed.since_ms(), None);
    }
}
