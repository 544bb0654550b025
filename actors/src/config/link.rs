//! Parses the link configs that the data plane uses, and applies their defaults.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::config::defaults;

/// The wait time and size limits of fetch requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchSettings {
    pub wait_max_ms: i32,
    pub min_bytes: i32,
    pub response_bytes_max: usize,
    /// The configured limit per partition. By default, the response size is divided evenly.
    pub partition_bytes_max: Option<usize>,
}

impl FetchSettings {
    /// Returns the fetch limit for one of `partitions` partitions. The default is an even share of the
    /// response, so that a few partitions can fill it as well as many. That share is never below Kafka's own
    /// default of 1 MiB.
    pub fn partition_bytes_max(&self, response_bytes_max: usize, partitions: usize) -> usize {
        let even = (response_bytes_max / partitions.max(1)).max(MIB);
        self.partition_bytes_max.unwrap_or(even).min(response_bytes_max)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkSettings {
    pub fetch: FetchSettings,
    pub metadata_max_age: Duration,
    /// The interval between two availability checks of source and destination.
    pub availability_check: Duration,
    /// The interval between two rounds of the topic config sync.
    pub topic_config_sync: Duration,
    /// How long a topic may be missing from either cluster before its partitions fail.
    pub topic_missing_max: Duration,
    pub gap_fill: GapFill,
    /// True if small batches are coalesced.
    pub coalesces: bool,
    /// The number of consecutive failed checks after which a cluster counts as unavailable.
    pub availability_failures_max: u32,
}

const MIB: usize = 1024 * 1024;

impl LinkSettings {
    /// Reads the known keys. The values were validated when they were set. A value that is invalid
    /// nevertheless falls back to its default.
    pub fn from_configs(configs: &BTreeMap<String, String>) -> Self {
        fn get<T: std::str::FromStr + PartialOrd + Copy>(
            configs: &BTreeMap<String, String>,
            key: &str,
            default: T,
            min: T,
            max: T,
        ) -> T {
            let value = configs.get(key).and_then(|v| v.trim().parse().ok());
            value.filter(|v| (min..=max).contains(v)).unwrap_or(default)
        }
        let fetch = FetchSettings {
            wait_max_ms: get(configs, "replica.fetch.wait.max.ms", defaults::FETCH_WAIT_MAX_MS, 0, 30_000),
            min_bytes: get(configs, "replica.fetch.min.bytes", defaults::FETCH_MIN_BYTES, 0, i32::MAX),
            response_bytes_max: get(
                configs,
                "replica.fetch.response.max.bytes",
                defaults::FETCH_RESPONSE_BYTES_MAX,
                64 * 1024,
                64 * MIB,
            ),
            partition_bytes_max: configs
                .contains_key("replica.fetch.max.bytes")
                .then(|| get(configs, "replica.fetch.max.bytes", MIB, 1024, 64 * MIB)),
        };
        let availability_check_ms =
            get(configs, "availability.check.ms", defaults::AVAILABILITY_CHECK_MS, 100, 3_600_000);
        let topic_config_sync_ms =
            get(configs, TOPIC_CONFIG_SYNC_MS, defaults::TOPIC_CONFIG_SYNC_MS, 1_000, 86_400_000);
        let topic_missing_max_ms =
            get(configs, "cluster.link.retry.timeout.ms", defaults::TOPIC_MISSING_MAX_MS, 1_000, 86_400_000);
        let metadata_max_age_ms =
            get(configs, "metadata.max.age.ms", defaults::METADATA_MAX_AGE_MS, 100, 3_600_000);
        Self {
            fetch,
            metadata_max_age: Duration::from_millis(metadata_max_age_ms),
            availability_check: Duration::from_millis(availability_check_ms),
            topic_missing_max: Duration::from_millis(topic_missing_max_ms),
            topic_config_sync: Duration::from_millis(topic_config_sync_ms),
            gap_fill: GapFill::from_configs(configs),
            coalesces: configs.get(COALESCE).is_none_or(|value| !value.trim().eq_ignore_ascii_case("off")),
            availability_failures_max: get(
                configs,
                "availability.check.consecutive.failure.threshold",
                defaults::AVAILABILITY_FAILURES_MAX,
                1,
                1_000,
            ),
        }
    }
}

/// The link config that controls whether small batches are coalesced.
pub const COALESCE: &str = "batch.coalesce";
/// The valid values of `batch.coalesce`. The first is the default.
pub const COALESCE_VALUES: [&str; 2] = ["auto", "off"];

/// The method that fills offsets without a record (`gap.fill`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GapFill {
    Control,
    Record,
    Fail,
}

impl GapFill {
    pub const KEY: &str = "gap.fill";
    /// The valid values. The first is the default and behaves like `control`: a partition stops at a gap that
    /// control batches cannot fill, and an operator chooses what to do.
    pub const VALUES: [&str; 4] = ["auto", "control", "record", "fail"];

    pub fn from_configs(configs: &BTreeMap<String, String>) -> Self {
        match configs.get(Self::KEY).map(|value| value.trim().to_ascii_lowercase()).as_deref() {
            Some("record") => Self::Record,
            Some("fail") => Self::Fail,
            _ => Self::Control,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Control => "control",
            Self::Record => "record",
            Self::Fail => "fail",
        }
    }
}

/// The link config for the interval between two rounds of the topic config sync, in milliseconds.
pub const TOPIC_CONFIG_SYNC_MS: &str = "topic.config.sync.ms";
pub const TOPIC_CONFIG_SYNC_INCLUDE: &str = "topic.config.sync.include";

/// Returns the topic configs that are synced from the source in addition to those that are always synced.
/// This is the link's configured list, or the default list.
pub fn synced_topic_configs(configs: &BTreeMap<String, String>) -> BTreeSet<String> {
    match configs.get(TOPIC_CONFIG_SYNC_INCLUDE) {
        Some(list) => {
            list.split(',').map(|key| key.trim().to_owned()).filter(|key| !key.is_empty()).collect()
        }
        None => crate::lifecycle::create::SYNCED.iter().map(|key| (*key).to_owned()).collect(),
    }
}
