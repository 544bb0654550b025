//! Finds the destination's own topics, onto which a link copies no grant (ADR 32).
//!
//! A topic is its cluster's own if it has records and never was a mirror. An equal name at the source means nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api_model::limits::EXAMPLES_MAX;
use catalog::acls::AclState;
use catalog::homes::OwnTopic;
use catalog::{Catalog, Link};
use kafka::api::acls::{Acl, Permission, ResourceType};
use kafka::authorizer::Resource;

use crate::findings::named;
use crate::grants::{Topics, applying_to, grants_write, is_literal_for, is_lockstep_topic, matching};
use crate::record::RecordedAcls;

/// The topics that a reading has found at the destination.
pub type ReadTopics = BTreeMap<Arc<str>, OwnTopic>;

/// What happens to a grant that the link has copied onto an own topic before it knew better.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EarlierCopy {
    Withdrawn,
    /// The topic may have been a mirror, so its users may depend on the copy.
    Reported,
    /// The source's clients are known or likely to use the topic.
    Kept,
}

/// The facts about one link from which its destination's own topics follow.
#[derive(Clone, Copy)]
pub struct OwnTopicInput<'a> {
    pub catalog: &'a Catalog,
    pub link: &'a Link,
    /// This goes before the link's list in the catalog.
    pub read: &'a ReadTopics,
    pub at_source: &'a BTreeSet<Acl>,
    pub at_destination: &'a BTreeSet<Acl>,
    pub recorded: &'a RecordedAcls,
    pub own_principals: &'a BTreeSet<String>,
}

#[derive(Clone, Debug, Default)]
pub struct OwnTopics {
    /// The own topics that are known to have records.
    pub used: Topics,
    /// The own topics on which the source has a literal grant.
    pub granted: BTreeMap<Arc<str>, EarlierCopy>,
}

/// Returns false for a link that syncs only ACLs. Its operator wants them on topics that arrive in another way.
pub fn applies_to(catalog: &Catalog, link: &Link) -> bool {
    link.auto_creates_mirrors() || !link.mirrors.is_empty() || catalog.routes().has_stopped_mirror(link)
}

/// Returns the topic of a literal grant, if that topic may be the destination's own.
pub fn candidate<'a>(catalog: &Catalog, link: &Link, acl: &'a Acl) -> Option<&'a Arc<str>> {
    let topic = &acl.resource_name;
    let is_grant = acl.permission == Permission::Allow && is_literal_for(acl, topic);
    (is_grant && !is_lockstep_topic(topic) && !catalog.routes().was_mirror(link, topic)).then_some(topic)
}

impl OwnTopicInput<'_> {
    pub fn find(self) -> OwnTopics {
        let Self { catalog, link, .. } = self;
        if !applies_to(catalog, link) {
            return OwnTopics::default();
        }
        let listed = link.homes.own.iter().flat_map(|own| own.topics.keys()).chain(self.read.keys());
        let used: Topics = listed
            .filter(|topic| {
                self.state(topic) == Some(OwnTopic::Used) && !catalog.routes().was_mirror(link, topic)
            })
            .cloned()
            .collect();
        let named: BTreeSet<&Arc<str>> =
            self.at_source.iter().filter_map(|acl| candidate(catalog, link, acl)).collect();
        let usual = self.usual_fate();
        let mut granted = BTreeMap::new();
        for topic in named {
            if used.contains(topic) {
                granted.insert(
                    topic.clone(),
                    if self.is_written_through_copies(topic) { EarlierCopy::Kept } else { usual },
                );
            } else if self.may_be_hidden(topic) {
                granted.insert(topic.clone(), EarlierCopy::Kept);
            }
        }
        OwnTopics { used, granted }
    }

    fn state(self, topic: &str) -> Option<OwnTopic> {
        let listed = || self.link.homes.own.as_ref()?.topics.get(topic);
        self.read.get(topic).or_else(listed).copied()
    }

    fn usual_fate(self) -> EarlierCopy {
        let routes = self.catalog.routes();
        // Moved clients also use topics that never were mirrors, such as those that they recreate.
        if routes.parallel(self.link).chain([self.link]).any(|link| routes.has_stopped_mirror(link)) {
            return EarlierCopy::Kept;
        }
        match &self.link.homes.own {
            None => EarlierCopy::Kept,
            Some(own) if self.link.homes.knows_all_mirrors && !own.has_other_fleet => EarlierCopy::Withdrawn,
            Some(_) => EarlierCopy::Reported,
        }
    }

    /// Returns true if somebody at the destination has created this ACL.
    fn is_local(self, acl: &Acl) -> bool {
        !self.recorded.contains_key(acl) && !self.own_principals.contains(&*acl.principal)
    }

    /// Returns true if only the link's copies let anybody write to the topic, so that the source's producers have filled it.
    fn is_written_through_copies(self, topic: &str) -> bool {
        let mut writers = applying_to(self.at_destination, topic);
        writers.retain(grants_write);
        let is_copy = |acl: &Acl| self.recorded.get(acl) == Some(&AclState::Written);
        writers.iter().any(is_copy) && !writers.iter().any(|acl| self.is_local(acl))
    }

    /// Returns true if the destination does not list the topic, but has a writer for it that the source lacks. Lockstep often
    /// may describe only the topics that it mirrors.
    fn may_be_hidden(self, topic: &str) -> bool {
        let is_own_writer = |acl: &Acl| {
            grants_write(acl)
                && is_literal_for(acl, topic)
                && self.is_local(acl)
                && !self.at_source.contains(acl)
        };
        self.link.homes.own.is_some()
            && self.state(topic).is_none()
            && applying_to(self.at_destination, topic).iter().any(is_own_writer)
    }
}

impl OwnTopics {
    /// Returns the fate of an earlier copy, if the ACL is a literal grant on an own topic.
    pub fn opened_by(&self, acl: &Acl) -> Option<EarlierCopy> {
        let is_grant = acl.permission == Permission::Allow && is_literal_for(acl, &acl.resource_name);
        self.granted.get(&acl.resource_name).copied().filter(|_| is_grant)
    }

    /// Describes the prefixed and wildcard grants among `copied` that cover an own topic.
    pub fn describe_patterns<'a>(&self, copied: impl Iterator<Item = &'a Acl>) -> Vec<String> {
        let patterns = copied
            .filter(|acl| acl.permission == Permission::Allow && !is_literal_for(acl, &acl.resource_name));
        let mut covering = patterns.filter(|acl| matching(&self.used, acl).next().is_some());
        let describe = |acl: &Acl| {
            let topics = Vec::from_iter(matching(&self.used, acl).map(|topic| format!("'{topic}'")));
            format!(
                "the source's {acl} also opens topics that are the destination's own: {}; to keep them closed, add a DENY \
                 there, or narrow acl.filters",
                named(&topics)
            )
        };
        let mut lines = Vec::from_iter(covering.by_ref().take(PATTERNS_NAMED_MAX).map(describe));
        let more = covering.count();
        if more > 0 {
            lines.push(format!(
                "{more} more of the source's patterns also open topics that are the destination's own"
            ));
        }
        lines
    }
}

/// Describes the grants among `copied` that cover one of the destination's own groups. They are copied all the same, because
/// the source's consumers need their group after a failover.
pub fn describe_groups(copied: &BTreeSet<Acl>, own_groups: &BTreeSet<String>) -> Vec<String> {
    let describe = |acl: &Acl| {
        let from_first =
            own_groups.range(Resource::of(acl).prefix().unwrap_or(&acl.resource_name).to_owned()..);
        let covered = Vec::from_iter(
            from_first.take_while(|group| acl.covers(group)).map(|group| format!("'{group}'")),
        );
        covered.first()?;
        Some(format!(
            "the source's {acl} also opens groups that the destination already has: {}; if they belong to other \
             applications, rename them, or give the link's groups a prefix",
            named(&covered)
        ))
    };
    let mut all = copied.iter().filter(|acl| is_group_grant(acl)).filter_map(describe);
    let mut lines = Vec::from_iter(all.by_ref().take(PATTERNS_NAMED_MAX));
    let more = all.count();
    if more > 0 {
        lines.push(format!(
            "{more} more of the source's grants also open groups that the destination already has"
        ));
    }
    lines
}

pub fn is_group_grant(acl: &Acl) -> bool {
    (acl.resource_type, acl.permission) == (ResourceType::Group, Permission::Allow)
}

/// Each of these patterns has a line in a plan.
const PATTERNS_NAMED_MAX: usize = 3 * EXAMPLES_MAX;

pub const NOT_COPIED: &str = "is not copied, because the destination has its own topic of that name: to copy it, name the \
     topic in acl.filters";
pub const KEPT: &str =
    "is kept on a topic that is no mirror, because the source's clients may be using that topic";
pub const REPORTED: &str = "opens a topic that has records and is no mirror. Lockstep keeps this copy, because it cannot \
     know that the topic never was a mirror. If the topic is the destination's own, delete the ACL there. Otherwise name \
     the topic in acl.filters";
