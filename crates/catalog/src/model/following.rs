//! The configs that a reverse link takes from its original (ADR 15).
//!
//! `apply` uses these rules, so a change to them needs a new [`Feature`](crate::Feature).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::is_enabled;
use crate::schema_scope::RELEASE_KEY;
use crate::schemas::{CONTEXT_KEY, SOURCE_CONTEXT_KEY, SYNC_ENABLE_KEY};
use crate::{Catalog, Link, LinkId};

type Configs = BTreeMap<String, String>;

const SYNC_BACK: &str = "consumer.offset.sync.back.enable";
const ACL_FILTERS: &str = "acl.filters";
const ACL_MODE: &str = "acl.sync.mode";
const LOG_STARTS: &str = Link::LOG_START_KEY;
const TOPIC_CONFIGS: &str = Link::TOPIC_CONFIGS_KEY;

pub const OFFSET_KEYS: &[&str] = &[
    Link::OFFSET_SYNC_KEY,
    Link::GROUP_FILTERS_KEY,
    "consumer.offset.sync.ms",
    Link::OFFSET_POLICY_KEY,
    Link::CONSISTENCY_KEY,
];
pub const ACL_KEYS: &[&str] = &[
    Link::ACL_SYNC_KEY,
    ACL_FILTERS,
    "acl.sync.ms",
    ACL_MODE,
    "acl.sync.write.on.mirrors",
    "acl.sync.own.principals",
];
pub const LOG_START_KEYS: &[&str] = &[LOG_STARTS];
pub const SCHEMA_KEYS: &[&str] = &[
    SYNC_ENABLE_KEY,
    "schema.sync.ms",
    RELEASE_KEY,
    "schema.sync.subject.filters",
    CONTEXT_KEY,
    SOURCE_CONTEXT_KEY,
    "schema.sync.requests.per.second",
];
/// A Connect source needs cuts without an offset sync.
pub const CUT_KEYS: &[&str] =
    &[Link::CONSISTENCY_KEY, "failover.cut.timeout.ms", "failover.staging.max.bytes"];
const TOPIC_KEYS: &[&str] = &[Link::AUTO_CREATE_KEY, Link::AUTO_CREATE_FILTERS_KEY, Link::DETECT_TOOLS_KEY];
const COMMON_KEYS: &[&str] = &[
    TOPIC_CONFIGS,
    "topic.config.sync.ms",
    "metadata.max.age.ms",
    Link::PURGE_SYNC_KEY,
    Link::DELETION_DELAY_KEY,
];

/// These keys follow only when a new trip begins. Only the plan of a failback protects the configs and records that
/// never left the former source, and a registry must not become read-only while its cluster is in use.
const TRIP_KEYS: [&str; 6] =
    [TOPIC_CONFIGS, LOG_STARTS, SYNC_ENABLE_KEY, RELEASE_KEY, CONTEXT_KEY, SOURCE_CONTEXT_KEY];

/// Returns every key that a reverse link can take from its original. A key can occur twice.
pub fn keys() -> impl Iterator<Item = &'static str> {
    let lists = [OFFSET_KEYS, ACL_KEYS, LOG_START_KEYS, SCHEMA_KEYS, CUT_KEYS, TOPIC_KEYS, COMMON_KEYS];
    lists.into_iter().flatten().copied().chain([Link::GAP_FILL_KEY, Link::REPLICAS_KEY])
}

/// Returns those of the [`keys`] whose values differ.
pub fn differences(one: &Configs, other: &Configs) -> BTreeSet<String> {
    keys().filter(|key| one.get(*key) != other.get(*key)).map(str::to_owned).collect()
}

pub fn waits_for_trip(key: &str) -> bool {
    TRIP_KEYS.contains(&key)
}

/// The relation of a reverse link to the link for which Lockstep has created it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Following {
    /// The link may have been deleted since.
    pub original: LinkId,
    /// The keys that an operator has set on the reverse link.
    pub own_keys: BTreeSet<String>,
}

impl Following {
    pub fn follows(&self, key: &str) -> bool {
        !self.own_keys.contains(key) && keys().any(|followed| followed == key)
    }
}

impl Link {
    pub fn default_reverse_name(&self) -> String {
        format!("{}-back", self.name)
    }

    /// Returns the own configs that a reverse link takes from this link.
    pub fn reverse_configs(&self) -> Configs {
        let mut reverse = self.reverse_values();
        reverse.retain(|key, _| !self.is_defaulted(key));
        reverse
    }

    /// Works like [`Self::reverse_configs`], and includes the defaults.
    pub fn reverse_values(&self) -> Configs {
        let configs = &self.configs;
        let selects = |switch, filters| is_enabled(configs, switch) && configs.contains_key(filters);
        let lists: [(bool, &[&str]); 9] = [
            // Where the sync is on by default, the way back must also learn that it is off.
            (
                self.defaulted.is_some() || selects(Self::OFFSET_SYNC_KEY, Self::GROUP_FILTERS_KEY),
                OFFSET_KEYS,
            ),
            (selects(Self::ACL_SYNC_KEY, ACL_FILTERS), ACL_KEYS),
            (self.defaulted.is_some() || is_enabled(configs, LOG_STARTS), LOG_START_KEYS),
            (self.syncs_schemas(), SCHEMA_KEYS),
            (self.is_transactional(), CUT_KEYS),
            // The filters of a link with a prefix do not match the names at its destination.
            (self.prefix().is_empty(), TOPIC_KEYS),
            (true, COMMON_KEYS),
            // A restore copies a whole topic again. The other methods were chosen for the other cluster.
            (Self::fills_gaps_by(configs, crate::fillers::FIRST_COPY), &[Self::GAP_FILL_KEY]),
            // A number of replicas was chosen for the other cluster too.
            (
                configs.get(Link::REPLICAS_KEY).is_some_and(|value| value.trim().parse::<i16>().is_err()),
                &[Link::REPLICAS_KEY],
            ),
        ];
        let mut reverse = Configs::new();
        for key in lists.into_iter().filter(|(applies, _)| *applies).flat_map(|(_, keys)| keys) {
            let from = match *key {
                CONTEXT_KEY => SOURCE_CONTEXT_KEY,
                SOURCE_CONTEXT_KEY => CONTEXT_KEY,
                key => key,
            };
            reverse.extend(configs.get(from).map(|value| ((*key).to_owned(), value.clone())));
        }
        // On the way back, this mode would delete the former source's own ACLs.
        remove_value(&mut reverse, ACL_MODE, "mirror");
        reverse
    }

    /// Returns this reverse link's own configs once it has followed `original`.
    pub(crate) fn followed_configs(
        &self,
        original: &Link,
        following: &Following,
        begins_trip: bool,
    ) -> Configs {
        let mut wanted = original.reverse_configs();
        // This policy would overwrite the commits that the reverse link syncs back.
        if is_enabled(&self.configs, SYNC_BACK) {
            remove_value(&mut wanted, Link::OFFSET_POLICY_KEY, "source");
        }
        let mut configs = self.own_configs();
        for key in keys().filter(|key| following.follows(key) && (begins_trip || !waits_for_trip(key))) {
            match wanted.get(key) {
                Some(value) => configs.insert(key.to_owned(), value.clone()),
                None => configs.remove(key),
            };
        }
        configs
    }

    /// Returns true if the link has the default name of a reverse link of `original`, and can serve as one.
    pub(crate) fn is_named_after(&self, original: &Link) -> bool {
        self.is_reverse_of(original)
            && self.prefix().is_empty()
            && *self.name == original.default_reverse_name()
            && original.following.as_ref().is_none_or(|following| following.original != self.id)
    }

    /// Returns true if the link has none of the [`keys`], as when an exported file has created it again.
    pub(crate) fn is_bare(&self) -> bool {
        keys().all(|key| !self.configs.contains_key(key) || self.is_defaulted(key))
    }
}

fn remove_value(configs: &mut Configs, key: &str, value: &str) {
    if configs.get(key).is_some_and(|found| found.trim().eq_ignore_ascii_case(value)) {
        configs.remove(key);
    }
}

impl Catalog {
    /// Returns the original that a reverse link follows, and their relation.
    /// A link that is created again under the name of a deleted original takes its place.
    pub fn original_of(&self, link: &Link) -> Option<(&Link, Following)> {
        let Some(stored) = &link.following else { return self.unmigrated()?.original_of(link) };
        let original = self.links.get(&stored.original).map(|original| &**original);
        let original =
            original.or_else(|| self.routes().opposite(link).find(|other| link.is_named_after(other)))?;
        Some((original, Following { original: original.id.clone(), own_keys: stored.own_keys.clone() }))
    }

    /// Returns the reverse links that follow this link, and that this fleet may still change.
    pub fn followers(&self, original: &Link) -> Vec<(&Link, Following)> {
        let owned = self.routes().opposite(original).filter(|link| !link.is_taken());
        let relations = owned.filter_map(|link| Some((link, self.original_of(link)?.1)));
        relations.filter(|(_, following)| following.original == original.id).collect()
    }
}
