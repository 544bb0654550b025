//! Relates ACLs to the mirror topics of a destination. The module finds the ACLs that allow writes to a
//! running mirror or apply to a stopped one.

use std::collections::BTreeSet;
use std::sync::Arc;

use catalog::acls::AclState;
use catalog::routes::Role;
use catalog::{Catalog, Link, MirrorStatus};
use kafka::api::acls::{Acl, ResourceType};
use kafka::authorizer::Resource;

use crate::grants::{
    first_matching, grants_change, grants_change_by_pattern, grants_write, is_literal_for, matching,
};
use crate::record;
use crate::settings::{AclSettings, WriteOnMirrors};

/// The names of a destination's mirror topics, across all of its links.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DestinationMirrors {
    /// The mirrors that are not STOPPED.
    pub mirrored: BTreeSet<Arc<str>>,
    /// The kept copies that take no writes. Only their literal grants are withheld, so that a copy holds back no
    /// pattern. DENY ACLs refuse the writers of patterns.
    pub closed_copies: BTreeSet<Arc<str>>,
    /// The mirrors that are fenced or STOPPED, including those that were deleted afterwards, and the other topics of the
    /// clients that have moved here. Only a stop writes ACLs for these topics.
    pub stopped: BTreeSet<Arc<str>>,
    /// The part of `stopped` that the source's clients have created here, and that a way back takes to their home.
    pub created_by_clients: BTreeSet<Arc<str>>,
    /// The former source topics that a failback has not taken over yet. They count as stopped.
    pub pending_failbacks: BTreeSet<Arc<str>>,
    /// The mirrors that were source topics before a failback.
    pub former_sources: BTreeSet<Arc<str>>,
    /// The topics that follow a third cluster, because their clients have gone there after a stop of this link.
    pub moved_on: BTreeSet<Arc<str>>,
    /// The number of stopped mirrors whose names did not fit into the catalog.
    pub stopped_unnamed: u64,
    /// The part of `stopped` that has come from this link's source.
    pub stopped_from_source: BTreeSet<Arc<str>>,
    /// True if all mirrors of this link have stopped, so that operators now manage access at the destination.
    pub have_clients_moved: bool,
    /// True if the destination has staging topics, or a link that creates them.
    pub has_staging: bool,
    /// True if a link keeps a recovery record at the destination.
    pub has_records: bool,
    /// True if this link is on standby, and so creates no ACL.
    pub is_standby: bool,
}

impl DestinationMirrors {
    pub fn of(catalog: &Catalog, link: &Link) -> Self {
        let is_standby = matches!(catalog.routes().role(link), Role::Standby);
        let mut all = Self { is_standby, ..Self::default() };
        let links = || catalog.routes().arriving_at(&link.destination_cluster_id);
        all.has_staging = link.expects_staging()
            || links().any(|link| link.expects_staging() || !link.cuts.staging_topics.is_empty());
        all.has_records = link.keeps_record() || links().any(|link| link.keeps_record());
        let records = links().filter_map(|link| catalog.acls.get(&link.id));
        for record in records {
            all.stopped.extend(record.stopped.keys().cloned());
            all.stopped_unnamed += record.stopped_unnamed;
        }
        all.stopped.extend(links().flat_map(|link| link.guests.topics.iter().cloned()));
        let returning = catalog.routes().ways_back(link).flat_map(|back| back.mirrors.values());
        for topic in returning.map(|mirror| &mirror.source_topic) {
            if !catalog.routes().was_mirror(link, topic) {
                all.stopped.insert(topic.clone());
                all.created_by_clients.insert(topic.clone());
            }
        }
        all.stopped_from_source = all.created_by_clients.clone();
        for mirror in
            links().flat_map(|link| link.mirrors.values()).filter(|mirror| !mirror.is_unverified_adoption())
        {
            if mirror.former_source.is_some() {
                all.former_sources.insert(mirror.name.clone());
            }
            // The failback may still fail, so the topic's clients keep their permissions.
            if mirror.is_pending_failback() {
                all.stopped.insert(mirror.name.clone());
                all.pending_failbacks.insert(mirror.name.clone());
                continue;
            }
            if mirror.status != MirrorStatus::Stopped {
                all.mirrored.insert(mirror.name.clone());
            }
            match mirror.status == MirrorStatus::Stopped || mirror.is_fenced() {
                true => drop(all.stopped.insert(mirror.name.clone())),
                // The topic is a mirror again on another link, while the old link still records it as
                // stopped.
                false => drop(all.stopped.remove(&mirror.name)),
            }
        }
        for keeping in links() {
            all.closed_copies
                .extend(keeping.kept_copies.keys().filter(|name| keeping.guards_copy(name)).cloned());
        }
        // The source is being restored from these copies, so they get no write grant.
        for rescuing in links() {
            let topics = rescuing.running_rescue().into_iter().flat_map(|rescue| rescue.running_topics());
            all.mirrored.extend(
                topics.map(|(name, _)| name.clone()).filter(|name| rescuing.kept_copies.contains_key(name)),
            );
        }
        if link.guests.are_unlisted
            || catalog.acls.get(&link.id).is_some_and(|record| !record.stopped.is_empty())
        {
            let from_elsewhere = links().filter(|other| other.source_cluster_id != link.source_cluster_id);
            let reversed = from_elsewhere.flat_map(|other| {
                other.mirrors.values().filter(move |mirror| catalog.routes().leads_home(other, mirror))
            });
            all.moved_on = reversed.map(|mirror| mirror.name.clone()).collect();
        }
        for sibling in links().filter(|other| other.source_cluster_id == link.source_cluster_id) {
            let left = catalog.acls.get(&sibling.id).into_iter().flat_map(|record| record.stopped.keys());
            let stopped = left
                .chain(sibling.mirrors.keys())
                .chain(sibling.guests.topics.iter())
                .filter(|topic| all.stopped.contains(*topic));
            all.stopped_from_source.extend(stopped.cloned());
        }
        let had_mirrors = !link.mirrors.is_empty()
            || catalog.acls.get(&link.id).is_some_and(|record| !record.stopped.is_empty());
        all.have_clients_moved =
            had_mirrors && link.mirrors.values().all(|mirror| mirror.status == MirrorStatus::Stopped);
        all
    }

    pub fn contains(&self, topic: &str) -> bool {
        self.mirrored.contains(topic) || self.stopped.contains(topic)
    }

    /// Returns a closed copy or a mirror that is not STOPPED, and that the ACL allows to change.
    pub fn writable_mirror(&self, acl: &Acl) -> Option<&Arc<str>> {
        let copy = || self.closed_copies.get(&acl.resource_name).filter(|copy| is_literal_for(acl, copy));
        grants_change(acl).then(|| first_matching(&self.mirrored, acl).or_else(copy)).flatten()
    }

    /// Returns a fenced or stopped mirror that the ACL applies to. The sync leaves such an ACL alone, because
    /// the topic now belongs to the destination.
    pub fn stopped_mirror(&self, acl: &Acl) -> Option<&Arc<str>> {
        first_matching(&self.stopped, acl)
    }

    /// Returns a mirror that the ACL applies to, and that is not fenced.
    pub fn running_mirror(&self, acl: &Acl) -> Option<&Arc<str>> {
        matching(&self.mirrored, acl).find(|topic| !self.stopped.contains(*topic))
    }

    /// Works like [`Self::writable_mirror`] if the link withholds such ACLs.
    pub fn exposed_mirror(&self, acl: &Acl, settings: &AclSettings) -> Option<&Arc<str>> {
        self.writable_mirror(acl).filter(|_| settings.write_on_mirrors == WriteOnMirrors::AtStop)
    }

    /// Returns true for a write pattern that covers a topic which clients have used in this cluster. They may also use
    /// the pattern's other topics.
    pub fn has_served_clients(&self, acl: &Acl) -> bool {
        grants_change_by_pattern(acl)
            && (self.stopped_mirror(acl).is_some() || first_matching(&self.former_sources, acl).is_some())
    }

    /// Returns true if the ACL is a literal ACL for a fenced or stopped mirror.
    pub fn is_for_stopped_mirror(&self, acl: &Acl) -> bool {
        is_literal_for(acl, &acl.resource_name) && self.stopped.contains(&acl.resource_name)
    }

    /// Returns true if the ACL allows writes to one running mirror and applies to no other topic.
    pub fn opens_one_mirror(&self, acl: &Acl) -> bool {
        is_literal_for(acl, &acl.resource_name) && self.writable_mirror(acl).is_some()
    }

    /// Returns true if the ACL allows writes to a topic that is about to become a mirror again.
    pub fn opens_pending_failback(&self, acl: &Acl) -> bool {
        grants_change(acl) && first_matching(&self.pending_failbacks, acl).is_some()
    }

    /// Returns true if the ACL is a literal ACL for a mirror that is fenced but not STOPPED yet.
    pub fn is_for_stopping_mirror(&self, acl: &Acl) -> bool {
        self.is_for_stopped_mirror(acl) && self.mirrored.contains(&acl.resource_name)
    }
}

/// Returns true if any link to the destination has a mirror of this name that is not STOPPED.
pub fn is_mirrored(catalog: &Catalog, link: &Link, topic: &str) -> bool {
    catalog.routes().mirrors_at(&link.destination_cluster_id, topic).any(|hop| hop.is_copy())
}

/// Returns true if the ACL applies to one of the link's own mirrors.
pub(crate) fn covers_a_mirror(link: &Link, acl: &Acl) -> bool {
    let first: Arc<str> = Resource::of(acl).prefix().unwrap_or(&acl.resource_name).into();
    acl.resource_type == ResourceType::Topic
        && link.mirrors.range(first..).next().is_some_and(|(name, _)| acl.covers(name))
}

/// Returns true if a running mirror of the link was a source before.
pub fn has_returning_clients(catalog: &Catalog, link: &Link) -> bool {
    link.mirrors.values().any(|mirror| !mirror.is_fenced() && catalog.routes().leads_home(link, mirror))
}

/// Returns those of `topics` with a write grant that the link's sync has yet to delete, or to find deleted.
pub fn awaiting_withdrawal(
    catalog: &Catalog,
    link: &Link,
    topics: &BTreeSet<Arc<str>>,
) -> BTreeSet<Arc<str>> {
    let mut open = BTreeSet::new();
    if AclSettings::of(&link.configs).is_some_and(|settings| settings.withdraws_writes()) {
        for (acl, state) in record::recorded(catalog, &link.id) {
            if state != AclState::Withheld && grants_write(&acl) {
                open.extend(matching(topics, &acl).cloned());
            }
        }
    }
    open
}

/// Returns true if the link has a mirror whose name it did not have before, or that a revert has set up.
pub fn has_new_mirror(now: &Link, before: &Link) -> bool {
    now.mirrors.changes_since(&before.mirrors).any(|change| change.before.is_none_or(|old| old.is_reverting))
}

#[cfg(test)]
mod tests {
    use catalog::stop::StopKind;
    use data_path::support::fixture;

    use super::*;
    use crate::fixture::acl;
    use crate::grants::narrowed;

    fn mirrors(mirrored: &[&str], stopped: &[&str]) -> DestinationMirrors {
        let set = |names: &[&str]| names.iter().map(|name| Arc::from(*name)).collect();
        DestinationMirrors { mirrored: set(mirrored), stopped: set(stopped), ..DestinationMirrors::default() }
    }

    #[test]
    fn a_topic_keeps_its_writers_until_its_adoption_is_verified() {
        let mut link = fixture::link(&[("adopted", vec![]), ("unproven", vec![])]);
        for mirror in link.mirrors.values_mut().map(Arc::make_mut) {
            let found = catalog::adoption::ExistingTopicState {
                topic_id: mirror.destination_topic_id,
                ends: vec![],
                round: 0,
            };
            mirror.adopted = Some(Arc::new(found));
            mirror.producer.take_if(|_| &*mirror.name == "unproven");
        }
        let catalog =
            Catalog { links: [(link.id.clone(), Arc::new(link.clone()))].into(), ..Catalog::default() };
        assert_eq!(DestinationMirrors::of(&catalog, &link), mirrors(&["adopted"], &[]));
    }

    fn allow(what: &str) -> Acl {
        acl(&format!("ALLOW User:a {what} *"))
    }

    #[test]
    fn literal_prefixed_and_wildcard_acls_can_allow_writes_to_a_mirror() {
        let mirrors = mirrors(&["orders", "team-a"], &[]);
        for (text, expected) in [
            ("WRITE TOPIC LITERAL orders", Some("orders")),
            ("ALL TOPIC LITERAL orders", Some("orders")),
            ("DELETE TOPIC LITERAL orders", Some("orders")),
            ("ALTER_CONFIGS TOPIC LITERAL orders", Some("orders")),
            ("WRITE TOPIC LITERAL *", Some("orders")),
            ("WRITE TOPIC PREFIXED team-", Some("team-a")),
            ("WRITE TOPIC PREFIXED team-a", Some("team-a")),
            ("WRITE TOPIC LITERAL team-", None),
            ("WRITE TOPIC PREFIXED team-ab", None),
            ("WRITE TOPIC PREFIXED *", None),
            ("READ TOPIC LITERAL orders", None),
            ("CREATE TOPIC LITERAL orders", None),
            ("WRITE GROUP LITERAL orders", None),
            ("ALL TRANSACTIONAL_ID LITERAL *", None),
            ("WRITE TOPIC LITERAL other", None),
        ] {
            assert_eq!(mirrors.writable_mirror(&allow(text)).map(|topic| &**topic), expected, "{text}");
        }
        assert_eq!(mirrors.writable_mirror(&acl("DENY User:a WRITE TOPIC LITERAL orders *")), None);
    }

    #[test]
    fn every_acl_that_applies_to_a_stopped_mirror_is_detected() {
        let mirrors = mirrors(&["team-b"], &["team-a"]);
        for text in ["READ TOPIC LITERAL team-a", "WRITE TOPIC PREFIXED team-", "DESCRIBE TOPIC LITERAL *"] {
            assert_eq!(mirrors.stopped_mirror(&allow(text)).map(|topic| &**topic), Some("team-a"), "{text}");
        }
        for text in ["READ TOPIC LITERAL team-b", "READ GROUP LITERAL team-a", "READ GROUP LITERAL *"] {
            assert_eq!(mirrors.stopped_mirror(&allow(text)), None, "{text}");
        }
    }

    #[test]
    fn write_acls_are_narrowed_to_one_topic() {
        for (text, expected) in [
            ("WRITE TOPIC LITERAL team-a", true),
            ("WRITE TOPIC PREFIXED team-", true),
            ("WRITE TOPIC LITERAL *", true),
            ("WRITE TOPIC PREFIXED team-a", true),
            ("WRITE TOPIC LITERAL team-b", false),
            ("WRITE TOPIC PREFIXED *", false),
            ("READ TOPIC LITERAL team-a", false),
            ("WRITE GROUP LITERAL team-a", false),
        ] {
            let found = narrowed(&allow(text), &"team-a".into());
            assert_eq!(found, expected.then(|| allow("WRITE TOPIC LITERAL team-a")), "{text}");
        }
    }

    /// Returns a link with the `mirrored` topics, and a catalog in which another link to the same destination
    /// records the `stopped` topics.
    fn with_stopped_records(stopped: &[(&str, StopKind)], mirrored: &[&str]) -> (Catalog, Link) {
        let mut catalog = Catalog::default();
        let of: Vec<_> = mirrored.iter().map(|name| (*name, Vec::new())).collect();
        let link = fixture::link(&of);
        let other = Link { id: catalog::LinkId("other".into()), ..fixture::link(&[]) };
        let stopped = stopped.iter().map(|(name, kind)| ((*name).into(), *kind)).collect();
        let record = catalog::acls::AclRecord { stopped, stopped_unnamed: 3, ..Default::default() };
        catalog.acls.insert(other.id.clone(), record.into());
        for link in [&link, &other] {
            catalog.links.insert(link.id.clone(), link.clone().into());
        }
        (catalog, link)
    }

    #[test]
    fn a_deleted_mirror_still_counts_as_stopped() {
        let (catalog, link) = with_stopped_records(&[("gone", StopKind::Promote)], &["here"]);
        let mirrors = DestinationMirrors::of(&catalog, &link);
        assert!(mirrors.stopped_mirror(&allow("READ TOPIC LITERAL gone")).is_some());
        assert_eq!(mirrors.stopped_unnamed, 3);
        let (catalog, link) = with_stopped_records(&[("here", StopKind::Promote)], &["here"]);
        assert!(DestinationMirrors::of(&catalog, &link).stopped.is_empty(), "it is a mirror again");
    }

    #[test]
    fn only_the_stops_of_links_from_the_same_source_have_moved_its_clients() {
        let (catalog, mut link) = with_stopped_records(&[("gone", StopKind::FailOver)], &[]);
        assert_eq!(DestinationMirrors::of(&catalog, &link).stopped_from_source.len(), 1);
        link.source_cluster_id = "elsewhere".into();
        assert!(DestinationMirrors::of(&catalog, &link).stopped_from_source.is_empty());
    }

    #[test]
    fn a_deleted_mirror_does_not_hide_a_new_one() {
        let link = |names: &[&str]| Link {
            mirrors: names
                .iter()
                .map(|name| (Arc::<str>::from(*name), Arc::<catalog::MirrorTopic>::default()))
                .collect(),
            ..Link::default()
        };
        let before = link(&["orders", "refunds"]);
        assert!(has_new_mirror(&link(&["orders", "payments"]), &before));
        assert!(!has_new_mirror(&link(&["orders"]), &before));
    }
}
