//! Describes which ACLs a way back carries to its destination, and which it leaves, for the plan that sets it up.

use std::collections::BTreeSet;

use catalog::{Catalog, Link};
use kafka::api::acls::Acl;

use crate::homes::Homes;
use crate::link::AclLists;
use crate::placeholder::is_placeholder;
use crate::settings::AclSettings;
use crate::stop::topic::listed;
use crate::{recovery_topics, staging};

/// The selected ACLs that the source of a way back has and its destination lacks, without those that came from there.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct AclCargo {
    pub carried: BTreeSet<Acl>,
    pub left: BTreeSet<Acl>,
    /// True if the catalog knows what the source had before the clients came.
    pub has_record: bool,
}

impl AclCargo {
    pub fn of(catalog: &Catalog, back: &Link, settings: &AclSettings, lists: &AclLists) -> Self {
        let at_source = settings.prefix.at_destination(&lists.source.acls);
        let homes = Homes::of(catalog, back, settings, &at_source);
        let is_lockstep = |acl: &Acl| {
            lists.own_principals.contains(&*acl.principal)
                || staging::is_guard(acl)
                || recovery_topics::is_guard(acl)
                || is_placeholder(acl)
        };
        let mut missing = &at_source - &lists.destination.acls;
        missing.retain(|acl| settings.selects(acl) && !is_lockstep(acl));
        Self {
            carried: &missing - &homes.not_carried,
            left: &missing & &homes.left_behind,
            has_record: catalog.routes().left_behind(back).is_some(),
        }
    }

    /// Returns the lines of the plan. The way back leads from the cluster `from` to the cluster `to`.
    pub fn describe(&self, from: &str, to: &str) -> Vec<String> {
        let mut lines = Vec::new();
        if !self.carried.is_empty() {
            let acls = listed(&self.carried);
            lines.push(match self.has_record {
                true => format!("'{to}' gets the ACLs that are new on '{from}': {acls}"),
                false => format!(
                    "it is not recorded what '{from}' had before the stop, so '{to}' gets all its selected ACLs: {acls}; to \
                     leave some out, create the reverse link with narrower acl.filters"
                ),
            });
        }
        if !self.left.is_empty() {
            lines.push(format!(
                "these ACLs stay on '{from}', which had them before the stop: {}; to copy one, name its resource in the \
                 reverse link's acl.filters",
                listed(&self.left)
            ));
        }
        lines
    }
}
