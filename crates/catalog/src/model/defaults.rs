//! The defaults that begin with [`Feature::SafeDefaults`](crate::Feature::SafeDefaults) (ADR 36).
//!
//! Commands and the API deal with a link's *own* configs, which somebody has set. The catalog adds the defaults of this
//! table to [`Link::configs`], and lists them in [`Link::defaulted`]. A key of the table that is absent there has the
//! value of version 0.5.0, so a stored link *keeps* that value simply by not getting the default.
//!
//! `apply` uses the table, so a change to a released row needs a new [`Feature`](crate::Feature).

use std::collections::{BTreeMap, BTreeSet};

use super::is_enabled;
use crate::Link;
use crate::schema_scope::{BY_TOPIC, RELEASE_KEY};

type Configs = BTreeMap<String, String>;

/// The filter JSON that matches every consumer group.
pub const EVERY_GROUP: &str =
    r#"{"groupFilters":[{"name":"*","patternType":"LITERAL","filterType":"INCLUDE"}]}"#;

/// The item of `topic.config.sync.include` that stands for the further configs which a source topic sets.
pub const OTHER_CONFIGS: &str = "others";
const SYNCED_CONFIGS: &str = "retention.ms,retention.bytes,delete.retention.ms,min.compaction.lag.ms,\
    max.compaction.lag.ms,segment.bytes,segment.ms,others";

struct Row {
    key: &'static str,
    value: &'static str,
    /// Returns true if the value would make this stored link delete records, lock somebody out, or send anything new.
    would_surprise: fn(&Link) -> bool,
}

const fn for_all(key: &'static str, value: &'static str) -> Row {
    Row { key, value, would_surprise: |_| false }
}

const fn for_new_links(key: &'static str) -> Row {
    Row { key, value: "true", would_surprise: |_| true }
}

const TABLE: &[Row] = &[
    for_new_links(Link::READ_ONLY_KEY),
    for_new_links(Link::RECOVERY_RECORD_KEY),
    for_new_links(Link::PURGE_SYNC_KEY),
    for_new_links(Link::DETECT_TOOLS_KEY),
    for_new_links(Link::CHAINED_KEY),
    for_new_links(Link::OFFSET_SYNC_KEY),
    Row { key: Link::LOG_START_KEY, value: crate::delay::DELAYED, would_surprise: |_| true },
    Row {
        key: Link::GROUP_FILTERS_KEY,
        value: EVERY_GROUP,
        would_surprise: |link| is_enabled(&link.configs, Link::OFFSET_SYNC_KEY),
    },
    for_all(Link::OFFSET_POLICY_KEY, "keep-destination"),
    for_all(Link::CONSISTENCY_KEY, Link::TRANSACTIONAL),
    for_all(Link::REPLICAS_KEY, "source"),
    Row { key: Link::TOPIC_CONFIGS_KEY, value: SYNCED_CONFIGS, would_surprise: |_| true },
    // It sends tombstones and hides topics, and a change of the key restarts every partition.
    Row { key: Link::GAP_FILL_KEY, value: crate::fillers::FIRST_COPY, would_surprise: |_| true },
    Row { key: RELEASE_KEY, value: BY_TOPIC, would_surprise: Link::has_schema_task },
];

/// Returns each key of the table with its default.
pub fn all() -> impl Iterator<Item = (&'static str, &'static str)> {
    TABLE.iter().map(|row| (row.key, row.value))
}

pub fn of(key: &str) -> Option<&'static str> {
    all().find_map(|(name, value)| (name == key).then_some(value))
}

/// A stored link gets this value in place of the table's, because staging topics take space and need grants.
const FOR_STORED_LINKS: (&str, &str) = (Link::CONSISTENCY_KEY, Link::ORDERED);

/// Returns true if a link can have this value without anybody having set it.
pub(crate) fn is_default(key: &str, value: &str) -> bool {
    of(key) == Some(value) || (key, value) == FOR_STORED_LINKS
}

/// Adds the defaults that `wanted` selects and `configs` lack, and returns their keys.
fn fill(configs: &mut Configs, wanted: impl Fn(&Row) -> bool) -> BTreeSet<String> {
    let missing = Vec::from_iter(TABLE.iter().filter(|row| wanted(row) && !configs.contains_key(row.key)));
    configs.extend(missing.iter().map(|row| (row.key.to_owned(), row.value.to_owned())));
    missing.iter().map(|row| row.key.to_owned()).collect()
}

impl Link {
    pub const PURGE_SYNC_KEY: &str = "repartition.purge.sync.enable";
    pub const DETECT_TOOLS_KEY: &str = "auto.create.mirror.topics.detect.tools";
    pub const CHAINED_KEY: &str = "auto.create.mirror.topics.chained";
    pub const OFFSET_POLICY_KEY: &str = "consumer.offset.sync.policy";
    pub const BLOCK_WRITES_KEY: &str = "promotion.block.writes";
    pub const REPLICAS_KEY: &str = "mirror.replication.factor";
    pub const TOPIC_CONFIGS_KEY: &str = "topic.config.sync.include";

    pub fn is_defaulted(&self, key: &str) -> bool {
        self.defaulted.as_ref().is_some_and(|keys| keys.contains(key))
    }

    /// Returns true if the link has the value of version 0.5.0 for this key, instead of today's default.
    pub fn keeps_old_value(&self, key: &str) -> bool {
        self.defaulted.is_some() && of(key).is_some() && !self.configs.contains_key(key)
    }

    /// Returns the configs that somebody has set.
    pub fn own_configs(&self) -> Configs {
        let mut own = self.configs.clone();
        own.retain(|key, _| !self.is_defaulted(key));
        own
    }

    /// Returns the link as it is with these own configs. Only setting a key ends a kept value.
    pub fn with_own_configs(&self, mut configs: Configs) -> Self {
        let defaulted =
            self.defaulted.as_ref().map(|_| fill(&mut configs, |row| self.configs.contains_key(row.key)));
        for key in defaulted.iter().flatten().filter(|key| self.is_defaulted(key)) {
            configs.extend(self.configs.get(key).map(|value| (key.clone(), value.clone())));
        }
        let readers = configs.get(Self::ACCEPTED_READERS_KEY);
        let names_readers = defaulted.is_some()
            && readers.is_some()
            && readers != self.configs.get(Self::ACCEPTED_READERS_KEY);
        let kept_users = if names_readers { Some(BTreeSet::new()) } else { self.kept_users.clone() };
        Self { configs, defaulted, kept_users, ..self.clone() }
    }

    /// Gives a new link every default.
    #[must_use]
    pub fn with_defaults(mut self) -> Self {
        self.defaulted = Some(fill(&mut self.configs, |_| true));
        self.skips_only_tools = true;
        self.kept_users = Some(BTreeSet::new());
        self
    }

    /// Gives a link from before the table those defaults that it can have without a surprise.
    pub(crate) fn adopt_defaults(&mut self) {
        if self.defaulted.is_none() {
            self.keep_staging_all();
            let mut configs = self.configs.clone();
            self.defaulted = Some(fill(&mut configs, |row| !(row.would_surprise)(self)));
            let (key, value) = FOR_STORED_LINKS;
            configs.extend(self.is_defaulted(key).then(|| (key.to_owned(), value.to_owned())));
            self.prepare_ordering(&configs);
            self.configs = configs;
        }
    }
}
