//! Keeps a copy of a copy from bringing a revoked grant back (ADR 32).
//!
//! Suppose that a grant travels from A through B to C. A *shortcut* is a direct link between A and C, in either direction.
//! C can then lose the grant before B does, and the link from B must not create it again. An ACL on a topic
//! falls under this rule only if the link does not mirror that topic, and a direct link to C is in charge of the ACL.

use catalog::homes::OwnAcl;
use catalog::{Catalog, Link};
use kafka::api::acls::{Acl, Permission, ResourceType};

use crate::mirrors::covers_a_mirror;
use crate::record::{self, binding};
use crate::settings::AclSettings;

/// The possible shortcuts for the grants that one upstream link brings to a link's source.
pub struct Shortcuts<'a> {
    catalog: &'a Catalog,
    link: &'a Link,
    /// The settings of the link and of its upstream link.
    detour: [AclSettings; 2],
    shortcuts: Vec<Shortcut<'a>>,
}

struct Shortcut<'a> {
    link: &'a Link,
    /// The cluster at its other end.
    cluster_id: &'a str,
    settings: AclSettings,
    /// True if it leads to the destination, while the upstream link deletes nothing because it has failed over.
    is_more_recent: bool,
}

impl<'a> Shortcuts<'a> {
    /// Returns `None` if there is none.
    pub fn of(catalog: &'a Catalog, link: &'a Link, upstream: &Link) -> Option<Self> {
        let is_stale = upstream.mirrors.values().any(|mirror| mirror.is_fenced() && !mirror.is_promoted());
        let shortcut = |other: &'a Link| {
            let (cluster_id, is_more_recent) = if other.id == link.id {
                return None;
            } else if other.destination_cluster_id == link.destination_cluster_id {
                (&other.source_cluster_id, is_stale)
            } else if other.source_cluster_id == link.destination_cluster_id {
                (&other.destination_cluster_id, false)
            } else {
                return None;
            };
            Some(Shortcut {
                link: other,
                cluster_id,
                settings: AclSettings::of(&other.configs)?,
                is_more_recent,
            })
        };
        let shortcuts = Vec::from_iter(catalog.links.values().filter_map(|other| shortcut(other)));
        if shortcuts.is_empty() {
            return None;
        }
        let detour = [AclSettings::of(&link.configs)?, AclSettings::of(&upstream.configs)?];
        Some(Self { catalog, link, detour, shortcuts })
    }

    /// Returns true if the destination may lack the ACL only because it was revoked, so that the link must not create it.
    /// The ACL has come through the clusters that `has_passed` accepts.
    pub fn may_have_revoked(&self, acl: &Acl, has_passed: impl Fn(&str) -> bool) -> bool {
        let carries_unchanged =
            |settings: &AclSettings| settings.prefix.one_at_destination(acl) == *acl && settings.selects(acl);
        let is_on_other_topics = acl.resource_type == ResourceType::Topic && !covers_a_mirror(self.link, acl);
        if !(is_grant_without_topic(acl) || is_on_other_topics) || !self.detour.iter().all(carries_unchanged)
        {
            return false;
        }
        let key = binding(acl);
        let own = self.link.homes.own.as_ref();
        let was_at_destination = own.is_some_and(|own| own.acls.get(&key) == Some(&OwnAcl::InBoth));
        let is_newer = |shortcut: &Shortcut<'_>| {
            let is_in_charge = match acl.resource_type {
                ResourceType::Topic => {
                    self.has_topic_of(shortcut, acl)
                        || (acl.permission == Permission::Deny && shortcut.is_more_recent)
                }
                _ => was_at_destination || shortcut.is_more_recent,
            };
            is_in_charge && has_passed(shortcut.cluster_id) && carries_unchanged(&shortcut.settings)
        };
        record::state(self.catalog, &self.link.id, &key).is_none() && self.shortcuts.iter().any(is_newer)
    }

    /// Returns true if the ACL covers a topic which the shortcut mirrors to the destination.
    fn has_topic_of(&self, shortcut: &Shortcut<'_>, acl: &Acl) -> bool {
        shortcut.link.destination_cluster_id == self.link.destination_cluster_id
            && covers_a_mirror(shortcut.link, acl)
    }
}

pub fn is_grant_without_topic(acl: &Acl) -> bool {
    acl.permission == Permission::Allow && acl.resource_type != ResourceType::Topic
}
