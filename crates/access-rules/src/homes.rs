//! Finds the source's ACLs that a link must not copy, because of where they have their home (ADR 32).
//!
//! - An ACL never returns to a cluster that it came through.
//! - A link leaves an ACL to a neighbour that brings it from nearer its home.
//! - A copy of a copy does not bring back a grant that the destination may have revoked first.
//! - A way back leaves what its source had before the clients came.
//! - No link takes a DENY to a topic's home from a cluster that had it before the topic came.

use std::collections::BTreeSet;

use catalog::acls::AclState;
use catalog::homes::{OwnAcl, OwnResources};
use catalog::{Catalog, Link};
use kafka::api::acls::Acl;

use crate::grants::{grants_change, has_same_resource, is_literal_for, range_starts};
use crate::mirrors::covers_a_mirror;
use crate::other_links::{own_denies, own_denies_of};
use crate::prefix::ResourcePrefixes;
use crate::record::{self, RecordedAcls, binding, from_binding};
use crate::settings::AclSettings;
use crate::shortcuts::Shortcuts;
use crate::strangers::is_deny_of_host;

/// A name that has got a link's prefix more often than this has passed the link again. The first repetition may be chance.
const PREFIX_REPETITIONS_MAX: usize = 2;

pub const CIRCLING: &str = "is not copied, because its name shows that it has passed this link before: links of another \
     fleet lead back to this link's source. Narrow acl.filters on one link of that ring, and delete the copies";

/// All ACLs are in their destination form.
#[derive(Default)]
pub struct Homes {
    /// The ACLs that the link takes for no part of its source's rules. It copies none, and none holds an ALLOW back.
    pub not_carried: BTreeSet<Acl>,
    /// The part of `not_carried` that has reached the source on a detour through a third cluster. The link withdraws its
    /// earlier copies, because they would keep each other alive after a revocation.
    pub detoured: BTreeSet<Acl>,
    /// The part of `not_carried` that stays at the source, which had it before the clients came.
    pub left_behind: BTreeSet<Acl>,
}

impl Homes {
    /// `at_source` are the source's ACLs in their destination form.
    pub fn of(catalog: &Catalog, link: &Link, settings: &AclSettings, at_source: &BTreeSet<Acl>) -> Self {
        let mut homes = Self::of_records(catalog, link, |other| record::recorded(catalog, &other.id));
        homes.add_denies(link, own_denies(catalog, &link.source_cluster_id).collect());
        homes.add_left_behind(catalog, link, settings, at_source.iter().cloned());
        homes.add_denies_of_hosts(catalog, link, settings, at_source.iter());
        homes
    }

    /// Works like [`Self::of`], but may leave out the ACLs that do not apply to this mirror topic.
    pub fn of_topic(catalog: &Catalog, link: &Link, settings: &AclSettings, topic: &str) -> Self {
        let hosts = catalog.routes().lists_of_hosts(link, topic);
        let of_hosts = Vec::from_iter(hosts.into_iter().flat_map(|list| listed_for(list, topic)));
        let Some(topic) = settings.prefix.topic_at_source(topic) else {
            return Self::of(catalog, link, settings, &BTreeSet::new());
        };
        let mut homes =
            Self::of_records(catalog, link, |other| record::recorded_for(catalog, &other.id, topic));
        homes.add_denies(link, own_denies_of(catalog, &link.source_cluster_id, topic));
        let mut candidates = BTreeSet::new();
        if let Some(before) = catalog.routes().left_behind(link) {
            candidates.extend(listed_for(before, topic));
            for other in catalog.routes().upstream(link) {
                candidates.extend(record::recorded_for(catalog, &other.id, topic).into_keys());
            }
        }
        homes.add_left_behind(
            catalog,
            link,
            settings,
            settings.prefix.at_destination(&candidates).into_iter(),
        );
        homes.add_denies_of_hosts(catalog, link, settings, of_hosts.iter());
        homes
    }

    fn of_records(catalog: &Catalog, link: &Link, recorded: impl Fn(&Link) -> RecordedAcls) -> Self {
        let routes = catalog.routes();
        let prefixes = ResourcePrefixes::of(&link.configs);
        let mut homes = Self::default();
        for arriving in routes.arriving_at(&link.source_cluster_id) {
            let acls = recorded(arriving).into_keys();
            if arriving.is_reverse_of(link) {
                let copies = acls.map(|acl| prefixes.one_at_destination(&acl));
                homes
                    .not_carried
                    .extend(copies.filter(|copy| link.prefix().is_empty() || !covers_a_mirror(link, copy)));
                continue;
            }
            let shortcuts = Shortcuts::of(catalog, link, arriving);
            // A mirror under a new name needs its grants, wherever the topic once was.
            let renames = !link.prefix().is_empty() || !arriving.prefix().is_empty();
            let is_for_new_name = |copy: &Acl| renames && names_a_mirror(link, copy);
            for acl in acls {
                let copy = prefixes.one_at_destination(&acl);
                let earlier = routes.acl_route(arriving, &binding(&acl));
                let has_passed =
                    |cluster: &str| *arriving.source_cluster_id == *cluster || earlier.contains(cluster);
                let returns = has_passed(&link.destination_cluster_id) && !is_for_new_name(&copy);
                let is_second_copy = routes.neighbours(link).any(|other| {
                    has_passed(&other.source_cluster_id)
                        && record::state(catalog, &other.id, &binding(&copy)) == Some(AclState::Written)
                }) && !names_a_mirror(link, &copy);
                if returns || is_second_copy {
                    homes.detoured.insert(copy.clone());
                    homes.not_carried.insert(copy);
                } else if shortcuts
                    .as_ref()
                    .is_some_and(|shortcuts| shortcuts.may_have_revoked(&acl, has_passed))
                {
                    homes.not_carried.insert(copy);
                }
            }
        }
        homes
    }

    /// Adds the DENY ACLs with which Lockstep closes topics of the source.
    fn add_denies(&mut self, link: &Link, denies: BTreeSet<Acl>) {
        self.not_carried.extend(ResourcePrefixes::of(&link.configs).at_destination(&denies));
    }

    fn add_left_behind(
        &mut self,
        catalog: &Catalog,
        link: &Link,
        settings: &AclSettings,
        candidates: impl Iterator<Item = Acl>,
    ) {
        let routes = catalog.routes();
        let Some(before) = routes.left_behind(link) else { return };
        let brings = |other: &Link, topic: &str| {
            other.mirrors.contains_key(topic)
                || catalog.acls.get(&other.id).is_some_and(|record| record.stopped.contains_key(topic))
        };
        // Each of several parallel links can carry the ACLs for the topics of the others.
        let comes_with = |other: &Link, topic: &str| {
            brings(other, topic) || routes.parallel(other).any(|parallel| brings(parallel, topic))
        };
        // The clients may have moved on to a third cluster, from which another way back brings what they have made.
        let is_on_their_way = |other: &Link| {
            other.homes.way_back.is_some() && link.mirrors.keys().any(|topic| brings(other, topic))
        };
        let others = Vec::from_iter(routes.upstream(link).filter(|other| !is_on_their_way(other)));
        // An operator's link can be that way back too. The list of its opposite link says what the third cluster had before.
        let lists_of_third_clusters = Vec::from_iter(others.iter().map(|other| {
            let mut outward = routes.opposite(other).filter(|out| routes.has_stopped_mirror(out));
            let has_led =
                |out: &&Link| link.mirrors.keys().any(|topic| brings(out, topic) && comes_with(other, topic));
            outward.find(has_led).and_then(|out| out.homes.own.as_ref())
        }));
        let was_there = |acl: &Acl| {
            let (key, topic) = (binding(acl), &acl.resource_name);
            let is_for_own_mirror = is_literal_for(acl, topic) && link.mirrors.contains_key(topic);
            before.acls.get(&key) == Some(&OwnAcl::OnlyHere)
                || others.iter().zip(&lists_of_third_clusters).any(|(other, list)| {
                    record::state(catalog, &other.id, &key).is_some()
                        && list.is_none_or(|list| list.acls.contains_key(&key))
                        && !(is_for_own_mirror && comes_with(other, topic))
                })
        };
        // A write grant that another link takes to the same destination is not meant for the source alone.
        let is_on_other_link = |acl: &Acl| {
            grants_change(acl)
                && routes
                    .parallel(link)
                    .any(|other| record::state(catalog, &other.id, &binding(acl)).is_some())
        };
        for acl in candidates.filter(|acl| !self.not_carried.contains(acl) && !settings.names(acl)) {
            let Some(original) = settings.prefix.at_source(&acl) else { continue };
            let topic = &original.resource_name;
            // The ACLs of a topic go where the topic goes, also if an operator has mirrored it by hand.
            let stays = match is_literal_for(&original, topic) && routes.stays_behind(link, topic) {
                true => !link.mirrors.contains_key(&acl.resource_name),
                false => was_there(&original) && !is_on_other_link(&acl),
            };
            if stays && record::state(catalog, &link.id, &binding(&acl)).is_none() {
                self.left_behind.insert(acl);
            }
        }
        self.not_carried.extend(self.left_behind.iter().cloned());
    }

    /// An operator's link is no way back, and can still lead to a topic's home while its clients are away.
    fn add_denies_of_hosts<'a>(
        &mut self,
        catalog: &Catalog,
        link: &Link,
        settings: &AclSettings,
        candidates: impl Iterator<Item = &'a Acl>,
    ) {
        for acl in candidates {
            let stays = is_literal_for(acl, &acl.resource_name)
                && is_deny_of_host(catalog, link, acl, &acl.resource_name)
                && !settings.names(acl)
                && record::state(catalog, &link.id, &binding(acl))
                    .is_none_or(|state| state == AclState::Withheld);
            if stays && self.not_carried.insert(acl.clone()) {
                self.left_behind.insert(acl.clone());
            }
        }
    }
}

/// Returns the ACLs of a list that apply to one topic.
pub(crate) fn listed_for(list: &OwnResources, topic: &str) -> Vec<Acl> {
    let mut found = Vec::new();
    for first in range_starts(topic) {
        let rest = list.acls.range(binding(&first)..).filter_map(|(acl, _)| from_binding(acl));
        found.extend(rest.take_while(|acl| has_same_resource(acl, &first)));
    }
    found
}

fn names_a_mirror(link: &Link, acl: &Acl) -> bool {
    is_literal_for(acl, &acl.resource_name) && link.mirrors.contains_key(&acl.resource_name)
}

/// Returns true if the name of a destination ACL shows that it circles among links that this fleet does not know.
pub fn is_circling(settings: &AclSettings, acl: &Acl) -> bool {
    settings.prefix.repetitions(acl) > PREFIX_REPETITIONS_MAX
}
