//! Finds the syncs of a link that are on and have no filters.

use std::collections::BTreeMap;

use crate::acl_filters::AclFilters;
use crate::filters::Filters;
use crate::key::Key;
use crate::link_keys::{
    ACL_FILTERS, ACL_SYNC_ENABLE, AUTO_CREATE_ENABLE, AUTO_CREATE_FILTERS, OFFSET_GROUP_FILTERS,
    OFFSET_SYNC_ENABLE,
};

/// A warning for each sync that is on and selects nothing.
pub struct IdleSyncs {
    pub acls: Option<String>,
    pub topics: Option<String>,
    pub groups: Option<String>,
}

impl IdleSyncs {
    pub fn of(configs: &BTreeMap<String, String>) -> Self {
        let warning = |switch: &Key, filters: &Key, is_empty: fn(&str) -> bool| {
            (switch.is_enabled(configs) && filters.configured(configs).is_none_or(is_empty))
                .then(|| format!("{switch}: is true, but nothing is copied until {filters} is set"))
        };
        Self {
            acls: warning(&ACL_SYNC_ENABLE, &ACL_FILTERS, |json| {
                AclFilters::parse(json).unwrap_or_default().is_empty()
            }),
            topics: warning(&AUTO_CREATE_ENABLE, &AUTO_CREATE_FILTERS, |json| {
                Filters::parse_topics(json).unwrap_or_default().is_empty()
            }),
            groups: warning(&OFFSET_SYNC_ENABLE, &OFFSET_GROUP_FILTERS, |json| {
                Filters::parse_groups(json).unwrap_or_default().is_empty()
            }),
        }
    }
}
