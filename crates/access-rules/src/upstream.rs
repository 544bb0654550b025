//! Gives a copy of a copy the ACLs of its origin (ADR 32).
//!
//! A link that fills this link's source withholds ACLs there, and adds some of its own. Its record in the catalog has
//! both. That record already includes what the links before it withhold, so one step covers a chain of any length.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use catalog::acls::AclState;
use catalog::{Catalog, Link, MirrorStatus};
use kafka::api::acls::{Acl, Permission, ResourceType};
use kafka::authorizer::{host, overlap};

use crate::grants::{Topics, covers_any, grants_change, literal_copy, matching};
use crate::settings::AclSettings;
use crate::{record, recovery_topics, staging};

pub struct OriginAcls<'a> {
    /// The ACLs that the link's source would have if its clients wrote there.
    pub acls: Cow<'a, BTreeSet<Acl>>,
    /// A message for each of the origin's patterns that only the existing mirrors get.
    pub expanded: Vec<String>,
}

/// `listed` are the ACLs that the link's source has.
pub fn origin_acls<'a>(catalog: &Catalog, link: &Link, listed: &'a BTreeSet<Acl>) -> OriginAcls<'a> {
    let mut origin = OriginAcls { acls: Cow::Borrowed(listed), expanded: Vec::new() };
    // A link with a prefix can also take a topic to its origin under a new name.
    let opposite = catalog.routes().opposite(link).filter(|_| !link.prefix().is_empty());
    let arriving = catalog.routes().upstream(link).chain(opposite);
    for upstream in arriving.filter(|other| AclSettings::of(&other.configs).is_some()) {
        for pattern in awaiting_return(catalog, link, upstream) {
            origin.acls.to_mut().insert(pattern);
        }
        let topics = SourceTopics::of(catalog, link, upstream);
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
            let is_withheld = (*state == AclState::Withheld || grants_change(acl)) && !listed.contains(acl);
            if staging::is_guard(acl) || recovery_topics::is_guard(acl) {
                origin.acls.to_mut().remove(acl);
            } else if is_withheld && !depends_on_range(acl) {
                origin.add(acl, &topics, listed);
            }
        }
    }
    origin
}

/// Returns the write patterns that `upstream` has withdrawn at the link's source, because its clients have moved on to a third
/// cluster. The link on which they return does not record them. A pattern that would open anybody else's topic is left out.
fn awaiting_return(catalog: &Catalog, link: &Link, upstream: &Link) -> Vec<Acl> {
    let routes = catalog.routes();
    let mut patterns = record::write_patterns(catalog, &upstream.id);
    patterns.retain(|acl, state| *state == AclState::Withheld && !host::is_range(&acl.host));
    if patterns.is_empty() {
        return Vec::new();
    }
    let brought = catalog.acls.get(&upstream.id).map(|record| &record.stopped);
    let (mut moved_on, mut others) = (Topics::new(), Topics::new());
    for mirror in routes.parallel(link).chain([link]).flat_map(|link| link.mirrors.values()) {
        let topic = &mirror.source_topic;
        let from_third = routes.previous_hop(link, topic).filter(|hop| {
            hop.link.source_cluster_id != upstream.source_cluster_id && hop.link.homes.way_back.is_some()
        });
        // A topic that the clients have created in the third cluster belongs to neither set.
        if from_third.is_some() && brought.is_some_and(|stopped| stopped.contains_key(topic)) {
            moved_on.insert(topic.clone());
        } else if from_third.is_none_or(|hop| routes.leads_home(hop.link, hop.mirror)) {
            others.insert(topic.clone());
        }
    }
    patterns.into_keys().filter(|acl| covers_any(acl, &moved_on) && !covers_any(acl, &others)).collect()
}

impl OriginAcls<'_> {
    /// The origin's owner decides nothing about the other topics, so a pattern that would open one is expanded.
    fn add(&mut self, acl: &Acl, topics: &SourceTopics, listed: &BTreeSet<Acl>) {
        let literal = |topic: &Arc<str>| literal_copy(acl, topic);
        if acl.resource_type == ResourceType::Topic && !covers_any(acl, &topics.copies) {
            return;
        }
        let opened = matching(&topics.others, acl).find(|topic| !listed.contains(&literal(topic)));
        let Some(opened) = opened else {
            self.acls.to_mut().insert(acl.clone());
            return;
        };
        self.acls.to_mut().extend(matching(&topics.copies, acl).map(literal));
        self.expanded.push(format!(
            "the origin's {acl} will not apply to new topics, because it would open topic '{opened}', which has another origin"
        ));
    }
}

/// The source topics of a link, divided by whether one upstream link fills them.
struct SourceTopics {
    copies: Topics,
    others: Topics,
}

impl SourceTopics {
    fn of(catalog: &Catalog, link: &Link, upstream: &Link) -> Self {
        let mut topics: Topics = link.mirrors.values().map(|mirror| mirror.source_topic.clone()).collect();
        let is_copy = |topic: &Arc<str>| {
            upstream.mirrors.get(topic).is_some_and(|mirror| mirror.status != MirrorStatus::Stopped)
        };
        // The origin has deleted such a topic, which its patterns covered.
        topics.retain(|topic| is_copy(topic) || !upstream.kept_copies.contains_key(topic));
        let (copies, mut others): (Topics, Topics) = topics.into_iter().partition(is_copy);
        // A pattern would open the mirrors of the parallel links too.
        let beside = catalog.routes().parallel(link).flat_map(|other| other.mirrors.values());
        others.extend(beside.map(|mirror| mirror.source_topic.clone()).filter(|topic| !is_copy(topic)));
        Self { copies, others }
    }
}
