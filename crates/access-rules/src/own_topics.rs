//! Finds the destination's own topics, onto which a link copies no literal ACL (ADR 32).
//!
//! A topic is its cluster's own if it has records and never was a mirror. An equal name at the source means nothing. The
//! same holds for a mirror whose records have come from other clusters than the ACL.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::acls::AclState;
use catalog::homes::OwnTopic;
use catalog::{Catalog, Link};
use kafka::api::acls::{Acl, Permission};
use kafka::authorizer::overlap;
use settings::link_keys::AUTO_CREATE_ENABLE;

use crate::grants::{Topics, applying_to, grants_write, is_literal_for, is_lockstep_topic};
use crate::record::RecordedAcls;
use crate::settings::AclSettings;
use crate::strangers::{other_route, route_past_stopped_copy};

/// The topics that a reading has found at the destination.
pub type ReadTopics = BTreeMap<Arc<str>, OwnTopic>;

/// What happens to an ACL that the link has copied onto an own topic before it knew better.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EarlierCopy {
    Withdrawn,
    /// The topic may have been a mirror, so its users may depend on the copy.
    Reported,
    /// The source's clients are known or likely to use the topic.
    Kept,
}

/// The reason why a literal ACL stays off its topic, and the fate of an earlier copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptOff {
    pub earlier: EarlierCopy,
    /// The name of the link that mirrors the topic from elsewhere. Without it, the topic is the destination's own.
    mirrored_by: Option<Arc<str>>,
}

/// The facts about one link from which its destination's own topics follow.
#[derive(Clone, Copy)]
pub struct OwnTopicInput<'a> {
    pub catalog: &'a Catalog,
    pub link: &'a Link,
    pub settings: &'a AclSettings,
    /// This goes before the link's list in the catalog.
    pub read: &'a ReadTopics,
    pub at_source: &'a BTreeSet<Acl>,
    pub at_destination: &'a BTreeSet<Acl>,
    pub recorded: &'a RecordedAcls,
    pub own_principals: &'a BTreeSet<String>,
}

#[derive(Clone, Debug, Default)]
pub struct OwnTopics {
    /// The own topics that no pattern may open. They include the empty ones, which may get records at any time.
    pub all: Topics,
    /// True if the catalog cannot know that none of them has been a mirror.
    pub may_include_mirrors: bool,
    /// The source's literal ACLs that the link must not copy.
    pub kept_off: BTreeMap<Acl, KeptOff>,
}

/// Returns false for a link that syncs only ACLs. Its operator wants them on topics that arrive in another way.
pub fn applies_to(catalog: &Catalog, link: &Link) -> bool {
    // A rebuild of the destination deletes the record of stopped mirrors. Only the auto-create key and the latest
    // operation then show that the link has moved topics.
    let has_moved_topics = link.operations.latest.as_ref().is_some_and(|latest| !latest.topics.is_empty());
    AUTO_CREATE_ENABLE.is_enabled(&link.configs)
        || has_moved_topics
        || !link.mirrors.is_empty()
        || catalog.routes().has_stopped_mirror(link)
}

/// Returns the topic of a literal ACL, if that topic may be the destination's own.
pub fn candidate<'a>(catalog: &Catalog, link: &Link, acl: &'a Acl) -> Option<&'a Arc<str>> {
    let topic = &acl.resource_name;
    (is_literal_for(acl, topic) && !is_lockstep_topic(topic) && !catalog.routes().was_mirror(link, topic))
        .then_some(topic)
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
        let usual = self.usual_fate();
        let literal = self.at_source.iter().filter(|acl| is_literal_for(acl, &acl.resource_name));
        let literal = Vec::from_iter(literal.filter(|acl| !link.mirrors.contains_key(&acl.resource_name)));
        let mut kept_off = BTreeMap::new();
        for acls in literal.chunk_by(|one, other| one.resource_name == other.resource_name) {
            let own = self.fate_on_own_topic(acls[0], &used, usual);
            for &acl in acls {
                let found = own.map(|earlier| KeptOff { earlier, mirrored_by: None });
                let found = found.or_else(|| self.on_other_mirror(acl)).filter(|_| !self.settings.names(acl));
                let found = match acl.permission {
                    Permission::Allow => found,
                    Permission::Deny => found.and_then(|found| self.for_deny(acl, found)),
                };
                kept_off.extend(found.map(|found| (acl.clone(), found)));
            }
        }
        // What the destination has got since a stop may belong to the moved clients.
        let read = self.read.keys().filter(|_| !self.has_moved_clients() && !link.guests.are_unlisted);
        let all = link.homes.own.iter().flat_map(|own| own.topics.keys()).chain(read);
        let all =
            all.filter(|topic| !is_lockstep_topic(topic) && !catalog.routes().has_foreign_users(link, topic));
        // The moved clients have created what a way back takes to their home.
        let backs = Vec::from_iter(catalog.routes().ways_back(link));
        let all = all.filter(|topic| backs.iter().all(|back| !back.mirrors.contains_key(*topic)));
        let may_include_mirrors =
            link.homes.own.as_ref().is_some_and(|own| own.has_other_fleet || !link.homes.knows_all_mirrors);
        OwnTopics { all: all.cloned().collect(), may_include_mirrors, kept_off }
    }

    /// Returns `None` unless the topic of this literal ACL is the destination's own.
    fn fate_on_own_topic(self, acl: &Acl, used: &Topics, usual: EarlierCopy) -> Option<EarlierCopy> {
        let topic = candidate(self.catalog, self.link, acl)?;
        match used.contains(topic) {
            true if self.is_written_through_copies(topic) => Some(EarlierCopy::Kept),
            true => Some(usual),
            false => self.may_be_hidden(topic).then_some(EarlierCopy::Kept),
        }
    }

    fn on_other_mirror(self, acl: &Acl) -> Option<KeptOff> {
        let other = other_route(self.catalog, self.link, acl, &acl.resource_name)
            .or_else(|| route_past_stopped_copy(self.catalog, self.link, &acl.resource_name))?;
        // A mirror whose own link brings no ACLs may depend on the copy.
        let has_acls = AclSettings::of(&other.configs).is_some();
        let earlier = if has_acls { EarlierCopy::Withdrawn } else { EarlierCopy::Kept };
        Some(KeptOff { earlier, mirrored_by: Some(other.name.clone()) })
    }

    /// Returns `None` if the topic needs the DENY after all. It then limits a grant that the link copies, such as a pattern,
    /// and refuses none of the topic's own users.
    fn for_deny(self, deny: &Acl, found: KeptOff) -> Option<KeptOff> {
        let limited = |acls: &BTreeSet<Acl>| {
            let mut grants = applying_to(acls, &deny.resource_name);
            grants.retain(|grant| grant.permission == Permission::Allow && overlap(grant, deny));
            grants
        };
        if limited(self.at_destination).iter().any(|grant| self.is_local(grant)) {
            return Some(found);
        }
        let is_copied = |grant: &Acl| {
            let is_pattern = !is_literal_for(grant, &grant.resource_name);
            let is_kept = found.earlier != EarlierCopy::Withdrawn && self.recorded.contains_key(grant);
            is_kept || self.settings.names(grant) || (is_pattern && self.settings.selects(grant))
        };
        // A copy that refuses nobody is no error.
        let earlier = if found.earlier == EarlierCopy::Reported { EarlierCopy::Kept } else { found.earlier };
        (!limited(self.at_source).iter().any(is_copied)).then_some(KeptOff { earlier, ..found })
    }

    fn state(self, topic: &str) -> Option<OwnTopic> {
        let listed = || self.link.homes.own.as_ref()?.topics.get(topic);
        self.read.get(topic).or_else(listed).copied()
    }

    fn has_moved_clients(self) -> bool {
        let routes = self.catalog.routes();
        routes.parallel(self.link).chain([self.link]).any(|link| routes.has_stopped_mirror(link))
    }

    fn usual_fate(self) -> EarlierCopy {
        // Moved clients also use topics that never were mirrors, such as those that they recreate.
        if self.has_moved_clients() {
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

impl KeptOff {
    /// Returns the remark on an ACL that the destination lacks.
    pub fn not_copied(&self) -> String {
        let why = match &self.mirrored_by {
            None => "the destination has its own topic of that name".to_owned(),
            Some(link) => format!("link '{link}' mirrors a topic of that name from another cluster"),
        };
        format!("is not copied, because {why}: to copy it, name the topic in acl.filters")
    }

    /// Returns the reason for the fate of an earlier copy.
    pub fn describe_copy(&self) -> String {
        match (&self.mirrored_by, self.earlier) {
            (None, EarlierCopy::Withdrawn) => {
                "it applies to a topic that is the destination's own".to_owned()
            }
            (None, EarlierCopy::Kept) => KEPT.to_owned(),
            (None, EarlierCopy::Reported) => REPORTED.to_owned(),
            (Some(link), EarlierCopy::Withdrawn) => {
                format!("it applies to a topic that link '{link}' mirrors from another cluster")
            }
            (Some(link), _) => format!(
                "is kept on a topic that link '{link}' mirrors from another cluster, because that link syncs no ACLs"
            ),
        }
    }
}

const KEPT: &str =
    "is kept on a topic that is no mirror, because the source's clients may be using that topic";
const REPORTED: &str = "applies to a topic that has records and is no mirror. Lockstep keeps this copy, because it cannot \
     know that the topic never was a mirror. If the topic is the destination's own, delete the ACL there. Otherwise name \
     the topic in acl.filters";
