//! The topic configs of Kafka 4 with their defaults, and the log settings derived from them.

use std::collections::BTreeMap;

use crate::log::{Compaction, Retention, Rules, TimestampType};

/// The type that DescribeConfigs names (KIP-569).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Boolean = 1,
    String = 2,
    Int = 3,
    Long = 5,
    Double = 6,
    List = 7,
    Password = 9,
}

#[derive(Debug, Clone, Copy)]
pub struct ConfigDef {
    pub name: &'static str,
    pub default: &'static str,
    pub kind: Kind,
}

impl ConfigDef {
    /// Returns the config source that is reported when a topic does not set this config.
    pub fn default_source(&self) -> i8 {
        match self.name {
            // Since Kafka 4.1, a new cluster sets this config as a default for all brokers (KIP-966).
            "min.insync.replicas" => DYNAMIC_DEFAULT_BROKER_CONFIG,
            _ => DEFAULT_CONFIG,
        }
    }
}

pub const fn config_def(name: &'static str, default: &'static str, kind: Kind) -> ConfigDef {
    ConfigDef { name, default, kind }
}

/// The codes of config sources (`DescribeConfigsResponse.ConfigSource`).
pub const DYNAMIC_TOPIC_CONFIG: i8 = 1;
pub const DYNAMIC_BROKER_CONFIG: i8 = 2;
pub const DYNAMIC_DEFAULT_BROKER_CONFIG: i8 = 3;
pub const STATIC_BROKER_CONFIG: i8 = 4;
pub const DEFAULT_CONFIG: i8 = 5;

const FOREVER: &str = "9223372036854775807";

/// The only broker config that can be changed.
pub const REPLICATION_RATE: ConfigDef = config_def("leader.replication.throttled.rate", FOREVER, Kind::Long);

/// The topic configs, sorted by name.
pub const TOPIC_CONFIGS: &[ConfigDef] = &[
    config_def("cleanup.policy", "delete", Kind::List),
    config_def("compression.gzip.level", "-1", Kind::Int),
    config_def("compression.lz4.level", "9", Kind::Int),
    config_def("compression.type", "producer", Kind::String),
    config_def("compression.zstd.level", "3", Kind::Int),
    config_def("delete.retention.ms", "86400000", Kind::Long),
    config_def("errors.deadletterqueue.group.enable", "false", Kind::Boolean),
    config_def("file.delete.delay.ms", "60000", Kind::Long),
    config_def("flush.messages", FOREVER, Kind::Long),
    config_def("flush.ms", FOREVER, Kind::Long),
    config_def("follower.replication.throttled.replicas", "", Kind::List),
    config_def("index.interval.bytes", "4096", Kind::Int),
    config_def("leader.replication.throttled.replicas", "", Kind::List),
    config_def("local.retention.bytes", "-2", Kind::Long),
    config_def("local.retention.ms", "-2", Kind::Long),
    config_def("max.compaction.lag.ms", FOREVER, Kind::Long),
    config_def("max.decompressed.message.bytes", "2147483639", Kind::Int),
    config_def("max.message.bytes", "1048588", Kind::Int),
    config_def("message.timestamp.after.max.ms", "3600000", Kind::Long),
    config_def("message.timestamp.before.max.ms", FOREVER, Kind::Long),
    config_def("message.timestamp.type", "CreateTime", Kind::String),
    config_def("min.cleanable.dirty.ratio", "0.5", Kind::Double),
    config_def("min.compaction.lag.ms", "0", Kind::Long),
    config_def("min.insync.replicas", "1", Kind::Int),
    config_def("preallocate", "false", Kind::Boolean),
    config_def("remote.copy.lag.bytes", "-1", Kind::Long),
    config_def("remote.copy.lag.ms", "0", Kind::Long),
    config_def("remote.log.copy.disable", "false", Kind::Boolean),
    config_def("remote.log.delete.on.disable", "false", Kind::Boolean),
    config_def("remote.storage.enable", "false", Kind::Boolean),
    config_def("retention.bytes", "-1", Kind::Long),
    config_def("retention.ms", "604800000", Kind::Long),
    config_def("segment.bytes", "1073741824", Kind::Int),
    config_def("segment.index.bytes", "10485760", Kind::Int),
    config_def("segment.jitter.ms", "0", Kind::Long),
    config_def("segment.ms", "604800000", Kind::Long),
    config_def("unclean.leader.election.enable", "false", Kind::Boolean),
];

pub fn topic_config(name: &str) -> Option<&'static ConfigDef> {
    TOPIC_CONFIGS.binary_search_by(|config| config.name.cmp(name)).ok().map(|at| &TOPIC_CONFIGS[at])
}

/// The configs that were set explicitly on one topic.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TopicConfigs {
    set: BTreeMap<String, String>,
}

impl TopicConfigs {
    /// # Errors
    /// Returns the message of Kafka's `INVALID_CONFIG` error for an unknown name or an invalid value.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let definition = topic_config(name).ok_or_else(|| format!("Unknown topic config name: {name}"))?;
        check(definition, value)?;
        self.set.insert(name.to_owned(), value.to_owned());
        Ok(())
    }

    pub fn unset(&mut self, name: &str) {
        self.set.remove(name);
    }

    /// Checks for conflicts among values that are valid individually (`LogConfig.validateValues`).
    ///
    /// # Errors
    /// Returns a message, as [`TopicConfigs::set`] does.
    pub fn check_together(&self) -> Result<(), String> {
        let (least, most) = (self.number("min.compaction.lag.ms"), self.number("max.compaction.lag.ms"));
        if least > most {
            return Err(format!(
                "conflict topic config setting min.compaction.lag.ms ({least}) > max.compaction.lag.ms \
                 ({most})"
            ));
        }
        if self.get("remote.storage.enable") == "true" {
            return Err(
                "Tiered Storage functionality is disabled in the broker. Topic cannot be configured \
                        with remote log storage."
                    .to_owned(),
            );
        }
        Ok(())
    }

    pub fn explicit(&self, name: &str) -> Option<&str> {
        self.set.get(name).map(String::as_str)
    }

    pub fn get(&self, name: &str) -> &str {
        self.explicit(name)
            .or_else(|| topic_config(name).map(|definition| definition.default))
            .unwrap_or_default()
    }

    pub fn number(&self, name: &str) -> i64 {
        self.get(name).parse().unwrap_or_default()
    }

    /// Returns the number of in-sync replicas that `acks=all` requires, which is at most `replicas`.
    pub fn in_sync_min(&self, replicas: usize) -> usize {
        usize::try_from(self.number("min.insync.replicas")).unwrap_or(usize::MAX).min(replicas)
    }

    pub fn is_compacted(&self) -> bool {
        self.get("cleanup.policy").split(',').any(|policy| policy.trim() == "compact")
    }

    pub fn rules(&self) -> Rules {
        let log_append_time = self.get("message.timestamp.type") == "LogAppendTime";
        Rules {
            message_max_bytes: usize::try_from(self.number("max.message.bytes")).unwrap_or(0),
            segment_bytes: self.number("segment.bytes").max(0).cast_unsigned(),
            segment_ms: self.number("segment.ms"),
            compacted: self.is_compacted(),
            timestamp_type: if log_append_time {
                TimestampType::LogAppendTime
            } else {
                TimestampType::CreateTime
            },
            timestamp_before_max_ms: self.number("message.timestamp.before.max.ms"),
            timestamp_after_max_ms: self.number("message.timestamp.after.max.ms"),
        }
    }

    /// Returns the compaction settings, or `None` if the topic is not compacted.
    pub fn compaction(&self) -> Option<Compaction> {
        self.is_compacted().then(|| Compaction {
            dirty_ratio_min: self.get("min.cleanable.dirty.ratio").trim().parse().unwrap_or_default(),
            lag_min_ms: self.number("min.compaction.lag.ms"),
            delete_retention_ms: self.number("delete.retention.ms"),
        })
    }

    /// Returns the retention limits, or `None` if `cleanup.policy` does not include `delete`.
    pub fn retention(&self) -> Option<Retention> {
        let deletes = self.get("cleanup.policy").split(',').any(|policy| policy.trim() == "delete");
        let at_least_zero = |name: &str| Some(self.number(name)).filter(|value| *value >= 0);
        deletes.then(|| Retention {
            milliseconds: at_least_zero("retention.ms"),
            bytes: at_least_zero("retention.bytes").map(i64::cast_unsigned),
        })
    }
}

fn check(definition: &ConfigDef, value: &str) -> Result<(), String> {
    let wrong =
        |why: &str| Err(format!("Invalid value {value} for configuration {}: {why}", definition.name));
    let number = || value.trim().parse::<i64>().ok();
    match definition.kind {
        Kind::Boolean if !matches!(value, "true" | "false") => {
            wrong("Expected value to be either true or false")
        }
        Kind::Int if number().is_none_or(|number| i32::try_from(number).is_err()) => {
            wrong("Not a number of type INT")
        }
        Kind::Long if number().is_none() => wrong("Not a number of type LONG"),
        Kind::Double if value.trim().parse::<f64>().is_err() => wrong("Not a number of type DOUBLE"),
        // An empty policy neither deletes nor compacts.
        _ if definition.name == "cleanup.policy" && value.is_empty() => Ok(()),
        _ => match allowed(definition.name) {
            Some(words) if !value.split(',').all(|word| words.contains(&word.trim())) => {
                wrong(&format!("String must be one of: {}", words.join(", ")))
            }
            _ if number().is_some_and(|number| number < minimum(definition.name)) => {
                wrong(&format!("Value must be at least {}", minimum(definition.name)))
            }
            _ => Ok(()),
        },
    }
}

fn allowed(name: &str) -> Option<&'static [&'static str]> {
    match name {
        "cleanup.policy" => Some(&["compact", "delete"]),
        // The log stores batches as it receives them, so it cannot support a broker-side codec.
        "compression.type" => Some(&["producer"]),
        "message.timestamp.type" => Some(&["CreateTime", "LogAppendTime"]),
        _ => None,
    }
}

fn minimum(name: &str) -> i64 {
    match name {
        "compression.gzip.level" | "compression.zstd.level" => i64::MIN,
        "retention.bytes" | "retention.ms" => -1,
        "local.retention.bytes" | "local.retention.ms" => -2,
        "remote.copy.lag.bytes" | "remote.copy.lag.ms" => -1,
        "min.insync.replicas" | "segment.ms" | "compression.lz4.level" | "max.compaction.lag.ms" => 1,
        "segment.bytes" => 14,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configs_are_listed_by_name_and_their_defaults_are_legal() {
        assert!(TOPIC_CONFIGS.is_sorted_by_key(|config| config.name));
        for config in TOPIC_CONFIGS.iter().filter(|config| !config.default.is_empty()) {
            assert_eq!(check(config, config.default), Ok(()), "{}", config.name);
        }
    }

    #[test]
    fn explicit_values_override_defaults_and_invalid_ones_are_rejected() {
        let mut configs = TopicConfigs::default();
        configs.set("retention.ms", "1000").unwrap();
        assert_eq!(configs.retention().unwrap().milliseconds, Some(1_000));
        for (name, value) in [
            ("retention.msx", "1"),
            ("retention.ms", "x"),
            ("cleanup.policy", "drop"),
            ("segment.bytes", "1"),
        ] {
            assert!(configs.set(name, value).is_err(), "{name}={value}");
        }
        configs.unset("retention.ms");
        assert_eq!(configs.get("retention.ms"), "604800000");
    }
}
