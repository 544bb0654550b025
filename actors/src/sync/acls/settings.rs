//! The config keys of the ACL sync. Each round reads them again, so a change does not restart any mirror.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kafka::api::acls::Acl;

use super::filters::AclFilters;
use super::prefix::ResourcePrefixes;

pub const ENABLE: &str = catalog::Link::ACL_SYNC_KEY;
pub const MS: &str = "acl.sync.ms";
pub const FILTERS: &str = "acl.filters";
pub const MODE: &str = "acl.sync.mode";
pub const WRITE_ON_MIRRORS: &str = "acl.sync.write.on.mirrors";
pub const DELETE_MAX_PERCENT: &str = "acl.sync.delete.max.percent";
pub const OWN_PRINCIPALS: &str = "acl.sync.own.principals";

pub const MODES: [&str; 3] = ["owned", "mirror", "additive"];
pub const WRITES_ON_MIRRORS: [&str; 2] = ["at-stop", "copy"];

/// The maximum number of principals in `acl.sync.own.principals`.
const OWN_PRINCIPALS_MAX: usize = 20;

/// Losing more than half of the ACLs at once suggests that the source's list is wrong.
pub const DELETE_MAX_PERCENT_DEFAULT: &str = "50";

/// The keys that can change without restarting the link.
pub const KEYS: [&str; 7] = [ENABLE, MS, FILTERS, MODE, DELETE_MAX_PERCENT, WRITE_ON_MIRRORS, OWN_PRINCIPALS];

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
    pub delete_max_percent: usize,
    pub write_on_mirrors: WriteOnMirrors,
    /// Lockstep's configured principals, for brokers that have their own principal mapping rules.
    pub own_principals: BTreeSet<String>,
}

impl AclSettings {
    /// Returns the settings, or `None` if the sync is disabled. The values were validated when they were set.
    pub fn of(configs: &BTreeMap<String, String>) -> Option<Self> {
        let get = |key| configs.get(key).map(|value| value.trim());
        let is = |key, wanted: &str| get(key).is_some_and(|value| value.eq_ignore_ascii_case(wanted));
        if !is(ENABLE, "true") {
            return None;
        }
        let mode = match () {
            () if is(MODE, "mirror") => AclSyncMode::Mirror,
            () if is(MODE, "additive") => AclSyncMode::Additive,
            () => AclSyncMode::Owned,
        };
        Some(Self {
            interval: Duration::from_millis(
                get(MS).and_then(|value| value.parse().ok()).unwrap_or(crate::config::defaults::ACL_SYNC_MS),
            ),
            filters: get(FILTERS).and_then(|json| AclFilters::parse(json).ok()).unwrap_or_default(),
            prefix: ResourcePrefixes::of(configs),
            mode,
            delete_max_percent: [get(DELETE_MAX_PERCENT), Some(DELETE_MAX_PERCENT_DEFAULT)]
                .into_iter()
                .flatten()
                .find_map(|value| value.parse().ok())
                .unwrap_or_default(),
            write_on_mirrors: match is(WRITE_ON_MIRRORS, "copy") {
                true => WriteOnMirrors::Copy,
                false => WriteOnMirrors::AtStop,
            },
            own_principals: own_principals_of(configs),
        })
    }

    /// Returns true if the ACL applies to destination resources outside the link's prefix. An earlier version
    /// wrote such ACLs.
    pub fn is_outside_prefix(&self, acl: &Acl) -> bool {
        self.prefix.at_source(acl).is_none()
    }

    /// Returns true if the source's form of a destination ACL matches the filters.
    pub fn selects(&self, acl: &Acl) -> bool {
        self.prefix.at_source(acl).is_some_and(|acl| self.filters.includes(&acl))
    }
}

/// Returns the link's configured principals, even if the sync is disabled.
pub fn own_principals_of(configs: &BTreeMap<String, String>) -> BTreeSet<String> {
    configs.get(OWN_PRINCIPALS).and_then(|list| principals(list).ok()).unwrap_or_default()
}

/// Parses a list of principals. The separator is `;`, because certificate names contain commas.
///
/// # Errors
/// Returns a message for the user if the list is empty, too long or has an invalid principal.
pub fn principals(list: &str) -> Result<BTreeSet<String>, String> {
    let given: BTreeSet<String> =
        list.split(';').map(|name| name.trim().to_owned()).filter(|name| !name.is_empty()).collect();
    let is_principal = |name: &String| name.split_once(':').is_some_and(|(kind, _)| !kind.is_empty());
    match given.iter().find(|name| !is_principal(name)) {
        Some(name) => {
            Err(format!("'{name}' is not a principal; use User:NAME, and separate several with ';'"))
        }
        None if given.is_empty() => {
            Err("the list is empty; use User:NAME, and separate several with ';'".to_owned())
        }
        None if given.len() > OWN_PRINCIPALS_MAX => {
            Err(format!("{} principals were given, and the limit is {OWN_PRINCIPALS_MAX}", given.len()))
        }
        None => Ok(given),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sync_is_off_by_default_and_every_mode_is_parsed() {
        let configs =
            |of: &[(&str, &str)]| of.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        assert_eq!(AclSettings::of(&configs(&[(MODE, "mirror")])), None);
        let of = |key, value| AclSettings::of(&configs(&[(ENABLE, "TRUE"), (key, value)])).expect("enabled");
        let modes = MODES.map(|mode| of(MODE, mode).mode);
        assert_eq!(modes, [AclSyncMode::Owned, AclSyncMode::Mirror, AclSyncMode::Additive]);
        let writes = WRITES_ON_MIRRORS.map(|value| of(WRITE_ON_MIRRORS, value).write_on_mirrors);
        assert_eq!(writes, [WriteOnMirrors::AtStop, WriteOnMirrors::Copy]);
        assert_eq!(of(MODE, "owned").interval, Duration::from_secs(5));
    }

    #[test]
    fn principals_may_have_commas_and_must_have_a_type() {
        let given = principals("User:CN=lockstep,O=Us; User:mirror").expect("two");
        assert_eq!(given.into_iter().collect::<Vec<_>>(), ["User:CN=lockstep,O=Us", "User:mirror"]);
        for wrong in ["", "mirror", ":mirror", "User:a;b"] {
            principals(wrong).expect_err(wrong);
        }
    }
}
