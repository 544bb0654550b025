//! Applies a profile's rules when a client creates a topic, or changes or describes its configs.

use kafka_protocol::error::ResponseError as Code;

use super::Profile;
use crate::api::ApiError;
use crate::configs::TopicConfigs;

/// Kafka 4 has replaced this config with [`TIMESTAMP_BOUNDS`]. It exists only where a profile lists it as settable.
const OLD_TIMESTAMP_BOUND: &str = "message.timestamp.difference.max.ms";
const TIMESTAMP_BOUNDS: [&str; 2] = ["message.timestamp.before.max.ms", "message.timestamp.after.max.ms"];

/// A service's rule for topic configs. In a list of names, a trailing `*` matches any rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConfigRule {
    /// Setting one of these fails with `INVALID_CONFIG`.
    Refused(&'static [&'static str]),
    /// Setting one of these fails with `POLICY_VIOLATION`, as under an operator's topic policy. The message names no
    /// config, because a policy chooses its own words.
    AgainstPolicy(&'static [&'static str]),
    /// Setting one of these succeeds without effect.
    Ignored(&'static [&'static str]),
    /// Setting any other config fails with `INVALID_CONFIG`.
    OnlySettable(&'static [&'static str]),
    /// Setting any other config succeeds without effect, and no other config is described.
    OnlyKnown(&'static [&'static str]),
    /// A value outside the bounds fails with `POLICY_VIOLATION`.
    Bounds { name: &'static str, min: i64, max: i64 },
    /// A value outside the bounds is replaced with the nearest bound.
    Clamped { name: &'static str, min: i64, max: i64 },
    /// Changing this config of an existing topic fails with `INVALID_CONFIG`.
    FixedAfterCreation(&'static str),
    /// Turning compaction on or off for an existing topic fails with `INVALID_CONFIG`.
    FixedCompaction,
    /// A topic that does not set this config is described with this value. Its log still follows Kafka's default.
    DescribedDefault { name: &'static str, value: &'static str },
}

impl Profile {
    /// Returns true unless a rule hides this topic config.
    pub fn describes_config(&self, key: &str) -> bool {
        let hides = |rule: &ConfigRule| matches!(rule, ConfigRule::OnlyKnown(names) if !lists(names, key));
        !self.config_rules.iter().any(hides)
    }

    /// Returns the value that clients see for a topic's config.
    pub(crate) fn described_value<'a>(&self, configs: &'a TopicConfigs, key: &str) -> &'a str {
        let default = self.config_rules.iter().rev().find_map(|rule| match *rule {
            ConfigRule::DescribedDefault { name, value } if name == key => Some(value),
            _ => None,
        });
        configs.explicit(key).or(default).unwrap_or_else(|| configs.get(key))
    }

    /// Returns true if a topic that is created with this config has exactly this value.
    pub fn stores_config(&self, key: &str, value: &str) -> bool {
        let mut configs = TopicConfigs::default();
        self.set_config(&mut configs, key, value).is_ok() && configs.explicit(key) == Some(value)
    }

    /// Sets a config as far as the rules allow.
    pub(crate) fn set_config(
        &self,
        configs: &mut TopicConfigs,
        key: &str,
        value: &str,
    ) -> Result<(), ApiError> {
        let (mut keys, mut value) = (vec![key], value.to_owned());
        for rule in &self.config_rules {
            match (*rule, value.trim().parse::<i64>()) {
                (ConfigRule::Refused(names), _) if lists(names, key) => return Err(read_only(key)),
                (ConfigRule::AgainstPolicy(names), _) if lists(names, key) => {
                    return Err(ApiError::new(
                        Code::PolicyViolation,
                        "The topic policy forbids this request.",
                    ));
                }
                (ConfigRule::OnlySettable(names), _) if !lists(names, key) => return Err(read_only(key)),
                (ConfigRule::OnlySettable(_), _) if key == OLD_TIMESTAMP_BOUND => {
                    keys = TIMESTAMP_BOUNDS.to_vec()
                }
                (ConfigRule::Ignored(names), _) if lists(names, key) => return Ok(()),
                (ConfigRule::OnlyKnown(names), _) if !lists(names, key) => return Ok(()),
                (ConfigRule::Bounds { name, min, max }, Ok(number))
                    if name == key && !(min..=max).contains(&number) =>
                {
                    let message = format!("Config property '{key}' must be between {min} and {max}.");
                    return Err(ApiError::new(Code::PolicyViolation, message));
                }
                (ConfigRule::Clamped { name, min, max }, Ok(number)) if name == key => {
                    value = number.max(min).min(max).to_string();
                }
                _ => {}
            }
        }
        let set = keys.iter().try_for_each(|key| configs.set(key, &value));
        set.map_err(|why| ApiError::new(Code::InvalidConfig, why))
    }

    /// Checks a change to the configs of an existing topic.
    pub(crate) fn check_config_change(
        &self,
        before: &TopicConfigs,
        after: &TopicConfigs,
    ) -> Result<(), ApiError> {
        self.config_rules.iter().try_for_each(|rule| match *rule {
            ConfigRule::FixedAfterCreation(key) if before.get(key) != after.get(key) => Err(read_only(key)),
            ConfigRule::FixedCompaction if before.is_compacted() != after.is_compacted() => {
                Err(read_only("cleanup.policy"))
            }
            _ => Ok(()),
        })
    }
}

fn lists(names: &[&str], key: &str) -> bool {
    names.iter().any(|name| name.strip_suffix('*').map_or(*name == key, |prefix| key.starts_with(prefix)))
}

fn read_only(key: &str) -> ApiError {
    ApiError::new(Code::InvalidConfig, format!("The topic config {key} cannot be modified."))
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "segment.ms";

    #[test]
    fn each_rule_refuses_drops_or_changes_a_value() {
        for (rule, expected) in [
            (ConfigRule::Refused(&["segment.*"]), Err(Code::InvalidConfig)),
            (ConfigRule::Refused(&["segment"]), Ok(Some("5"))),
            (ConfigRule::AgainstPolicy(&[KEY]), Err(Code::PolicyViolation)),
            (ConfigRule::Ignored(&[KEY]), Ok(None)),
            (ConfigRule::OnlySettable(&[]), Err(Code::InvalidConfig)),
            (ConfigRule::OnlyKnown(&[]), Ok(None)),
            (ConfigRule::Bounds { name: KEY, min: 6, max: 9 }, Err(Code::PolicyViolation)),
            (ConfigRule::Bounds { name: KEY, min: 5, max: 5 }, Ok(Some("5"))),
            (ConfigRule::Clamped { name: KEY, min: 6, max: 9 }, Ok(Some("6"))),
        ] {
            let mut configs = TopicConfigs::default();
            let set = Profile::default().with_config_rule(rule).set_config(&mut configs, KEY, "5");
            assert_eq!(set.map(|()| configs.explicit(KEY)).map_err(|error| error.code), expected, "{rule:?}");
        }
    }

    #[test]
    fn a_fixed_policy_is_stricter_than_fixed_compaction() {
        let policy = |value| {
            let mut configs = TopicConfigs::default();
            configs.set("cleanup.policy", value).unwrap();
            configs
        };
        let allows = |rule, to| {
            Profile::default()
                .with_config_rule(rule)
                .check_config_change(&policy("compact"), &policy(to))
                .is_ok()
        };
        assert!(allows(ConfigRule::FixedCompaction, "compact,delete"));
        assert!(!allows(ConfigRule::FixedCompaction, "delete"));
        assert!(!allows(ConfigRule::FixedAfterCreation("cleanup.policy"), "compact,delete"));
    }
}
