//! Gives a copy of a copy the ACLs of its origin (ADR 32).
//!
//! A link that fills this link's source withholds ACLs there, and adds some of its own. Its record in the catalog has
//! both. That record already includes what the links before it withhold, so one step covers a chain of any length.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use catalog::acls::AclState;
use catalog::{Catalog, Feature, Link, MirrorStatus};
use kafka::api::acls::{Acl, PatternType, Permission, ResourceType};
use kafka::authorizer::{host, overlap};

use crate::grants::{Topics, covers_any, grants_write, matching};
use crate::settings::AclSettings;
use crate::{record, recovery_topics, staging};

/// Returns the ACLs that the link's source would have if its clients wrote there. `listed` are those that it has.
pub fn source_acls<'a>(catalog: &Catalog, link: &Link, listed: &'a BTreeSet<Acl>) -> Cow<'a, BTreeSet<Acl>> {
    let mut acls = Cow::Borrowed(listed);
    if !catalog.supports(Feature::Routes) {
        return acls;
    }
    for upstream in catalog.routes().upstream(link).filter(|other| AclSettings::of(&other.configs).is_some())
    {
        let topics = SourceTopics::of(link, upstream);
        if topics.copies.is_empty() {
            continue;
        }
        let recorded = record::recorded(catalog, &upstream.id);
        // This link would take an address range for one that has no effect, because its own source ignores it.
        let ranges =
            Vec::from_iter(recorded.keys().filter(|acl| host::is_range(&acl.host) && !listed.contains(*acl)));
        let depends_on_range = |acl: &Acl| {
            let limits = |range: &&Acl| range.permission == Permission::Deny && overlap(range, acl);
            host::is_range(&acl.host) || (acl.permission == Permission::Allow && ranges.iter().any(limits))
        };
        for (acl, state) in &recorded {
            // A write grant is recorded as written before the source lists it, and after it has been withdrawn.
            let is_withheld = (*state == AclState::Withheld || grants_write(acl)) && !listed.contains(acl);
            if staging::is_guard(acl) || recovery_topics::is_guard(acl) {
                acls.to_mut().remove(acl);
            } else if is_withheld && !depends_on_range(acl) {
                acls.to_mut().extend(topics.limit_to_copies(acl));
            }
        }
    }
    acls
}

/// The source topics of a link, divided by whether one upstream link fills them.
struct SourceTopics {
    copies: Topics,
    others: Topics,
}

impl SourceTopics {
    fn of(link: &Link, upstream: &Link) -> Self {
        let topics = link.mirrors.values().map(|mirror| mirror.source_topic.clone());
        let (copies, others) = topics.partition(|topic| {
            upstream.mirrors.get(topic).is_some_and(|mirror| mirror.status != MirrorStatus::Stopped)
        });
        Self { copies, others }
    }

    /// The origin's owner decides nothing about the other topics, so a pattern that covers one is expanded.
    fn limit_to_copies(&self, acl: &Acl) -> Vec<Acl> {
        if acl.resource_type != ResourceType::Topic
            || (covers_any(acl, &self.copies) && !covers_any(acl, &self.others))
        {
            return vec![acl.clone()];
        }
        let literal = |topic: &Arc<str>| Acl {
            pattern_type: PatternType::Literal,
            resource_name: topic.clone(),
            ..acl.clone()
        };
        matching(&self.copies, acl).map(literal).collect()
    }
}
