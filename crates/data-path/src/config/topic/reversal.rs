//! Decides which configs a former source keeps when it becomes a mirror.
//!
//! The kept values become [overrides](super::overrides) of the new mirror. An override says that each of the two
//! clusters has its own value, so the next reversal leaves both values where they are.

use std::collections::BTreeSet;

use settings::topic::ALWAYS;

use super::retention::{self, LIMITS, MAX_COMPACTION_LAG};
use super::{POLICY, Values, can_trim, is_compacted, is_held, same};

/// The beginnings of the keys for tiered storage in Apache Kafka, Confluent and Redpanda. Another cluster's values can
/// delete a topic's remote segments.
const TIERING_PREFIXES: [&str; 5] =
    ["remote.", "local.retention.", "confluent.tier.", "redpanda.remote.", "retention.local."];

/// The configs of two topics that swap roles. The values include the brokers' defaults.
pub struct Reversal<'a> {
    /// The values of the topic that becomes the mirror.
    pub own: &'a Values,
    /// The values of its new source.
    pub source: &'a Values,
    /// The keys that the new source took from this topic while it was the mirror.
    pub shared: &'a BTreeSet<String>,
    /// The keys that the reverse link syncs.
    pub synced: &'a BTreeSet<String>,
}

impl Reversal<'_> {
    /// Returns the topic's values of the keys for which each cluster has had its own value.
    pub fn chosen(&self) -> Values {
        let mut chosen = self.own.clone();
        chosen.retain(|key, _| can_delete(key) && self.synced.contains(key) && !self.shared.contains(key));
        chosen
    }

    /// Returns the values that the topic has set and that have never reached its new source, which still has its
    /// brokers' default. `unmatched` has the keys that only this topic sets. The keys that decide which records the mirror
    /// takes and keeps have the other rules.
    pub fn never_copied(&self, unmatched: &BTreeSet<String>) -> Values {
        let mut own = self.own.clone();
        own.retain(|key, value| {
            let is_free = !can_delete(key) && !ALWAYS.contains(&key.as_str()) && !is_held(key);
            let differs = self.source.get(key).is_some_and(|other| !same(key, value, other));
            unmatched.contains(key) && self.synced.contains(key) && is_free && differs
        });
        own
    }

    /// Returns the chosen values, and the values without which the topic would delete records that it keeps now.
    pub fn kept(&self) -> Values {
        let mut kept = self.chosen();
        let followed = self.result(&kept);
        if is_compacted(&followed) && !is_compacted(self.own) {
            kept.insert(POLICY.into(), "delete".into());
            // A source that is only compacted ignores its limits. Here they would delete the last record of a key.
            if !can_trim(&followed) {
                for key in retention::lowered(&followed, &self.result(&kept)) {
                    if self.synced.contains(key) {
                        kept.entry(key.into()).or_insert_with(|| "-1".into());
                    }
                }
            }
        } else if is_compacted(&followed) && can_trim(&followed) && !can_trim(self.own) {
            kept.insert(POLICY.into(), "compact".into());
        }
        // A compacted topic follows its source to `delete`, because compaction refuses records without a key. It had
        // no retention limit until now, and gets none.
        let result = self.result(&kept);
        for key in retention::lowered(self.own, &result) {
            let value = match self.own.get(key) {
                Some(value) if !retention::is_unused(key, self.own) => value,
                _ => "-1",
            };
            kept.insert(key.into(), value.into());
        }
        for key in changed_tiering(self.own, &result) {
            kept.insert(key.into(), self.own[key].clone());
        }
        kept
    }

    /// Returns the topic's values once it is a mirror with these overrides.
    pub fn result(&self, overrides: &Values) -> Values {
        let mut followed = self.source.clone();
        followed.retain(|key, _| self.synced.contains(key));
        self.own.clone().into_iter().chain(followed).chain(overrides.clone()).collect()
    }
}

/// Returns the keys through which a topic that changes from `before` to `after` can delete more records.
pub fn deleting_changes<'a>(before: &'a Values, after: &'a Values) -> BTreeSet<&'a str> {
    let cause = |key: &'a str| if retention::is_unused(key, before) { POLICY } else { key };
    let mut keys: BTreeSet<&str> = changed_tiering(before, after).collect();
    for key in retention::lowered(before, after) {
        keys.insert(cause(key));
    }
    if is_compacted(after) && !is_compacted(before) {
        keys.insert(POLICY);
    }
    keys
}

fn changed_tiering<'a>(before: &'a Values, after: &'a Values) -> impl Iterator<Item = &'a str> {
    let has_changed = |key: &&str| after.get(*key).is_some_and(|value| !same(key, value, &before[*key]));
    before.keys().map(String::as_str).filter(|key| is_tiering(key)).filter(has_changed)
}

fn is_tiering(key: &str) -> bool {
    TIERING_PREFIXES.iter().any(|prefix| key.starts_with(prefix))
}

fn can_delete(key: &str) -> bool {
    key == POLICY || key == MAX_COMPACTION_LAG || LIMITS.contains(&key) || is_tiering(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEFAULTS: &str = "cleanup.policy=delete retention.ms=7 retention.bytes=-1 delete.retention.ms=5 \
        min.compaction.lag.ms=2 max.compaction.lag.ms=9 segment.ms=7 remote.storage.enable=false";

    fn values(pairs: &str) -> Values {
        let pairs = pairs.split_whitespace().filter_map(|pair| pair.split_once('='));
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    /// Returns the kept values, and checks that the topic deletes nothing more with them.
    fn kept(own: &str, source: &str, overridden: &str, not_synced: &str) -> Values {
        let all_but = |left_out| values(DEFAULTS).into_keys().filter(|key| key != left_out).collect();
        let reversal = Reversal {
            own: &values(&format!("{DEFAULTS} {own}")),
            source: &values(&format!("{DEFAULTS} {source}")),
            shared: &all_but(overridden),
            synced: &all_but(not_synced),
        };
        let kept = reversal.kept();
        let result = reversal.result(&kept);
        assert_eq!(deleting_changes(reversal.own, &result), BTreeSet::new(), "{own} follows {source}");
        kept
    }

    #[test]
    fn a_value_that_only_the_former_source_sets_stays_unless_it_decides_about_records() {
        let own = values(&format!("{DEFAULTS} segment.ms=3 retention.ms=3 max.message.bytes=3"));
        let source = values(&format!("{DEFAULTS} max.message.bytes=9"));
        let all = own.keys().cloned().collect();
        let reversal = Reversal { own: &own, source: &source, shared: &all, synced: &all };
        assert_eq!(reversal.never_copied(&all), values("segment.ms=3"));
        assert_eq!(reversal.never_copied(&BTreeSet::new()), Values::new());
    }

    #[test]
    fn a_topic_keeps_only_the_values_that_protect_its_records() {
        let lags = "delete.retention.ms=6 min.compaction.lag.ms=3 max.compaction.lag.ms=10";
        for (own, source, expected) in [
            ("", "retention.ms=-1 segment.ms=1", ""),
            ("", "retention.ms=6 retention.bytes=9", "retention.ms=7 retention.bytes=-1"),
            (lags, "", ""),
            (&format!("cleanup.policy=compact {lags}"), "cleanup.policy=compact retention.ms=1", lags),
            ("", "cleanup.policy=compact,delete", "cleanup.policy=delete"),
            ("", "cleanup.policy=compact", "cleanup.policy=delete retention.ms=-1"),
            ("cleanup.policy=compact", "cleanup.policy=compact,delete", "cleanup.policy=compact"),
            ("cleanup.policy=compact", "", "retention.ms=-1"),
            ("cleanup.policy=compact,delete", "cleanup.policy=compact", ""),
            ("remote.storage.enable=true", "", "remote.storage.enable=true"),
        ] {
            assert_eq!(kept(own, source, "", ""), values(expected), "{own} follows {source}");
        }
    }

    #[test]
    fn a_chosen_value_does_not_spread() {
        for source in ["retention.ms=1", "retention.ms=7", "retention.ms=-1"] {
            assert_eq!(kept("", source, "retention.ms", ""), values("retention.ms=7"));
            assert_eq!(kept("", source, "retention.ms", "retention.ms"), values(""));
        }
    }

    #[test]
    fn a_new_policy_does_not_activate_an_unused_limit() {
        assert_eq!(kept("cleanup.policy=compact", "", "retention.ms", ""), values("retention.ms=-1"));
        assert_eq!(kept("cleanup.policy=compact", "", "", "retention.ms"), values("retention.ms=-1"));
    }

    #[test]
    fn a_deleting_change_is_named_by_its_cause() {
        let plain = values(DEFAULTS);
        let compacted = values(&format!("{DEFAULTS} cleanup.policy=compact"));
        let shorter = values(&format!("{DEFAULTS} retention.ms=1"));
        assert_eq!(deleting_changes(&plain, &compacted), [POLICY].into());
        assert_eq!(deleting_changes(&compacted, &plain), [POLICY].into());
        assert_eq!(deleting_changes(&plain, &shorter), ["retention.ms"].into());
        assert!(deleting_changes(&shorter, &plain).is_empty());
    }
}
