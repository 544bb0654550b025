//! The settings of the ACL sync. Each round reads them again, so a change does not restart any mirror.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kafka::api::acls::{Acl, Operation, Permission, ResourceType};
use kafka::authorizer::EVERY_PRINCIPAL;
use settings::acl_filters::AclFilters;
use settings::link_keys;
use settings::principals::principals;

use crate::prefix::ResourcePrefixes;

/// Determines which destination ACLs are deleted when the source does not have them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AclSyncMode {
    /// Deletes only the ACLs that Lockstep wrote.
    Owned,
    /// Deletes every ACL that matches the filters.
    Mirror,
    /// Deletes nothing.
    Additive,
}

/// Determines when an ACL that allows writes to a mirror topic is copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteOnMirrors {
    /// The ACL is withheld until the mirror stops.
    AtStop,
    Copy,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AclSettings {
    pub interval: Duration,
    /// The filters, which match the resource names at the source.
    pub filters: AclFilters,
    pub prefix: ResourcePrefixes,
    pub mode: AclSyncMode,
    /// The largest percentage of the link's ACLs that may be deleted at once.
    pub delete_max_percent: Option<usize>,
    pub write_on_mirrors: WriteOnMirrors,
    /// Lockstep's configured principals, for brokers that have their own principal mapping rules.
    pub own_principals: BTreeSet<String>,
    /// The principals that may read the mirrors even if the source refuses them.
    pub accepted_readers: BTreeSet<String>,
    /// True if the operator has declared that the destination refuses everybody on a resource without ACLs.
    pub is_destination_closed: bool,
}

impl AclSettings {
    /// Returns the settings, or `None` if the sync is disabled. The values were validated when they were set.
    pub fn of(configs: &BTreeMap<String, String>) -> Option<Self> {
        link_keys::ACL_SYNC_ENABLE.is_enabled(configs).then(|| Self::configured(configs))
    }

    /// Returns the settings, even if the sync is disabled.
    pub fn configured(configs: &BTreeMap<String, String>) -> Self {
        Self {
            interval: link_keys::ACL_SYNC_MS.duration(configs),
            filters: link_keys::ACL_FILTERS
                .configured(configs)
                .and_then(|json| AclFilters::parse(json).ok())
                .unwrap_or_default(),
            prefix: ResourcePrefixes::of(configs),
            mode: match link_keys::ACL_SYNC_MODE.keyword(configs) {
                "mirror" => AclSyncMode::Mirror,
                "additive" => AclSyncMode::Additive,
                _ => AclSyncMode::Owned,
            },
            delete_max_percent: link_keys::ACL_DELETE_MAX_PERCENT
                .configured_number(configs)
                .map(|percent| percent as usize),
            write_on_mirrors: match link_keys::ACL_WRITE_ON_MIRRORS.keyword(configs) {
                "copy" => WriteOnMirrors::Copy,
                _ => WriteOnMirrors::AtStop,
            },
            is_destination_closed: link_keys::ACL_DESTINATION_CLOSED.is_enabled(configs),
            own_principals: own_principals_of(configs),
            accepted_readers: link_keys::ACL_ACCEPTED_READERS
                .configured(configs)
                .and_then(|list| principals(list).ok())
                .unwrap_or_default(),
        }
    }

    /// Returns true if the link deletes the write access that it has granted when a topic becomes a mirror.
    pub fn withdraws_writes(&self) -> bool {
        self.write_on_mirrors == WriteOnMirrors::AtStop && self.mode != AclSyncMode::Additive
    }

    /// Returns the percentage above which a loss of ACLs counts as a mass deletion.
    pub fn mass_percent(&self) -> usize {
        self.delete_max_percent.unwrap_or(50)
    }

    pub fn accepts_everybody(&self) -> bool {
        self.accepted_readers.contains(EVERY_PRINCIPAL)
    }

    pub fn accepts_reader(&self, principal: &str) -> bool {
        self.accepts_everybody() || self.accepted_readers.contains(principal)
    }

    /// Returns true if the ACL applies to destination resources outside the link's prefix. An earlier version
    /// wrote such ACLs.
    pub fn is_outside_prefix(&self, acl: &Acl) -> bool {
        self.prefix.at_source(acl).is_none()
    }

    /// Returns true for an administrative grant on the cluster, if the link has a prefix and no filter asks for such grants.
    /// Producers need IDEMPOTENT_WRITE on old brokers, and it gives no other power.
    pub fn gives_power(&self, acl: &Acl) -> bool {
        (acl.resource_type, acl.permission) == (ResourceType::Cluster, Permission::Allow)
            && acl.operation != Operation::IdempotentWrite
            && self.prefix.leaves_unchanged(acl)
            && !self.filters.includes_by_type(acl)
    }

    /// Returns true if a filter asks for the ACL by its resource name.
    pub fn names(&self, acl: &Acl) -> bool {
        self.prefix.at_source(acl).is_some_and(|acl| self.filters.includes_by_name(&acl))
    }

    /// Returns true if the source's form of a destination ACL matches the filters.
    pub fn selects(&self, acl: &Acl) -> bool {
        self.prefix.at_source(acl).is_some_and(|acl| self.filters.includes(&acl))
    }
}

/// Returns the link's configured principals, even if the sync is disabled.
pub fn own_principals_of(configs: &BTreeMap<String, String>) -> BTreeSet<String> {
    link_keys::ACL_OWN_PRINCIPALS
        .configured(configs)
        .and_then(|list| principals(list).ok())
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sync_is_off_by_default_and_every_mode_is_parsed() {
        let configs =
            |of: &[(&str, &str)]| of.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        assert_eq!(AclSettings::of(&configs(&[(link_keys::ACL_SYNC_MODE.name, "mirror")])), None);
        let of = |key, value| {
            AclSettings::of(&configs(&[(link_keys::ACL_SYNC_ENABLE.name, "TRUE"), (key, value)]))
                .expect("enabled")
        };
        let modes: Vec<_> = link_keys::ACL_SYNC_MODE
            .keywords()
            .iter()
            .map(|mode| of(link_keys::ACL_SYNC_MODE.name, *mode).mode)
            .collect();
        assert_eq!(modes, [AclSyncMode::Owned, AclSyncMode::Mirror, AclSyncMode::Additive]);
        let key = link_keys::ACL_WRITE_ON_MIRRORS;
        let writes: Vec<_> =
            key.keywords().iter().map(|value| of(key.name, *value).write_on_mirrors).collect();
        assert_eq!(writes, [WriteOnMirrors::AtStop, WriteOnMirrors::Copy]);
        assert_eq!(of(link_keys::ACL_SYNC_MODE.name, "owned").interval, Duration::from_secs(5));
    }
}
