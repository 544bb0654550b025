//! Collects the settings that a link's data plane starts with.

use std::collections::BTreeMap;
use std::time::Duration;

use catalog::MirrorTopic;
use catalog::fillers::FIRST_COPY;
use settings::link_keys;

/// The wait time and size limits of fetch requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchSettings {
    pub wait_max_ms: i32,
    /// True if the wait and the bytes to wait for have their defaults, so that a longer wait delays no record.
    pub may_wait_longer: bool,
    pub min_bytes: i32,
    pub response_bytes_max: usize,
    /// True if that size is the default, so that the responses of a distant source may exceed it.
    pub may_grow: bool,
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
    /// Reads the settings. The declared ranges fit the integer types of the fields.
    pub fn from_configs(configs: &BTreeMap<String, String>) -> Self {
        Self {
            fetch: FetchSettings {
                wait_max_ms: link_keys::FETCH_WAIT_MAX_MS.number(configs) as i32,
                may_wait_longer: [link_keys::FETCH_WAIT_MAX_MS, link_keys::FETCH_MIN_BYTES]
                    .iter()
                    .all(|key| key.number(configs) == key.number(&BTreeMap::new())),
                min_bytes: link_keys::FETCH_MIN_BYTES.number(configs) as i32,
                response_bytes_max: link_keys::FETCH_RESPONSE_MAX_BYTES.number(configs) as usize,
                may_grow: link_keys::FETCH_RESPONSE_MAX_BYTES.number(configs)
                    == link_keys::FETCH_RESPONSE_MAX_BYTES.number(&BTreeMap::new()),
                partition_bytes_max: link_keys::FETCH_MAX_BYTES
                    .configured_number(configs)
                    .map(|bytes| bytes as usize),
            },
            metadata_max_age: link_keys::METADATA_MAX_AGE_MS.duration(configs),
            availability_check: link_keys::AVAILABILITY_CHECK_MS.duration(configs),
            topic_missing_max: link_keys::RETRY_TIMEOUT_MS.duration(configs),
            topic_config_sync: link_keys::TOPIC_CONFIG_SYNC_MS.duration(configs),
            gap_fill: GapFill::from_configs(configs),
            coalesces: link_keys::BATCH_COALESCE.keyword(configs) != "off",
            availability_failures_max: link_keys::AVAILABILITY_FAILURE_THRESHOLD.number(configs) as u32,
        }
    }
}

/// The method that fills offsets without a record (`gap.fill`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GapFill {
    Control,
    Record,
    /// Tombstones that the destination's log cleaner removes. It means `Control` on a topic that is not compacted.
    Cleaner,
    /// `Cleaner` for the backlog of a new mirror if markers would be slow, and `Control` otherwise.
    FirstCopy,
    Fail,
}

impl GapFill {
    /// Reads `gap.fill`. The default `auto` behaves like `control`: a partition stops at a gap that control
    /// batches cannot fill, and an operator chooses what to do.
    pub fn from_configs(configs: &BTreeMap<String, String>) -> Self {
        match link_keys::GAP_FILL.keyword(configs) {
            "record" => Self::Record,
            "cleaner" => Self::Cleaner,
            FIRST_COPY => Self::FirstCopy,
            "fail" => Self::Fail,
            _ => Self::Control,
        }
    }

    /// Returns the mirror's own method if it has one, and otherwise `self`, which is the link's method.
    pub fn for_mirror(self, mirror: &MirrorTopic) -> Self {
        self.overridden_by(&mirror.configs)
    }

    /// Like [`Self::for_mirror`], for a mirror with these `configs`.
    pub fn overridden_by(self, configs: &BTreeMap<String, String>) -> Self {
        link_keys::GAP_FILL.configured(configs).map_or(self, |_| Self::from_configs(configs))
    }

    pub fn uses_markers(self, is_compacted: bool) -> bool {
        match self {
            Self::Control | Self::FirstCopy => true,
            Self::Cleaner => !is_compacted,
            Self::Record | Self::Fail => false,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Control => "control",
            Self::Record => "record",
            Self::Cleaner => "cleaner",
            Self::FirstCopy => FIRST_COPY,
            Self::Fail => "fail",
        }
    }
}
