//! Says where a topic or an ACL has its home, and through which clusters an ACL has come.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Routes;
use crate::acls::{AclBinding, is_administrator, write_grants};
use crate::homes::{OwnAcl, OwnResources, WayBack};
use crate::stop::StopKind;
use crate::{Link, MirrorStatus, MirrorTopic};

/// A failover of a way back may be a drill, during which the clients stay.
fn have_returned(mirror: &MirrorTopic) -> bool {
    mirror.status == MirrorStatus::Stopped
        && mirror.stop.as_ref().is_some_and(|stop| stop.kind == StopKind::Promote)
}

impl<'a> Routes<'a> {
    /// Returns true while clients that have moved on this link may be working at its destination.
    pub fn has_moved_clients(self, link: &Link) -> bool {
        if link.mirrors.values().any(|mirror| mirror.status == MirrorStatus::Stopped || mirror.is_reverting) {
            return true;
        }
        if !self.has_stopped_mirror(link) {
            // The clients may have returned without the topics that they have created meanwhile.
            let mut ways_back = self.ways_back(link).filter(|_| link.guests.are_unlisted);
            return ways_back.any(|back| back.mirrors.values().any(|mirror| !have_returned(mirror)));
        }
        let mut theirs = self.opposite(link).flat_map(|other| other.mirrors.values());
        link.mirrors.is_empty()
            || theirs.any(|mirror| !have_returned(mirror) && self.has_left(link, &mirror.source_topic))
    }

    /// Returns the links that take this link's topics back to their home.
    pub fn ways_back(self, link: &Link) -> impl Iterator<Item = &'a Link> {
        self.opposite(link).filter(|back| back.homes.way_back.is_some())
    }

    /// Returns true if a mirror of the link has stopped, and its topic has not become a mirror of this link again.
    pub fn has_stopped_mirror(self, link: &Link) -> bool {
        let record = self.catalog.acls.get(&link.id);
        record.is_some_and(|record| !record.stopped.is_empty() || record.stopped_unnamed > 0)
            || link.mirrors.values().any(|mirror| mirror.is_fenced())
    }

    /// Returns true if a topic of the link's destination is a mirror, or is known to have been one.
    pub fn was_mirror(self, link: &Link, topic: &str) -> bool {
        link.homes.former_mirrors.contains(topic)
            || self.arriving_at(&link.destination_cluster_id).any(|other| {
                other.mirrors.contains_key(topic)
                    || other.kept_copies.contains_key(topic)
                    || self.has_left(other, topic)
            })
    }

    /// Returns true if a topic of the link's destination was a mirror, or is a [guest](crate::guests).
    pub fn has_foreign_users(self, link: &Link, topic: &str) -> bool {
        self.was_mirror(link, topic)
            || self.arriving_at(&link.destination_cluster_id).any(|other| other.guests.topics.contains(topic))
    }

    /// Returns true if `back` is not marked yet, and takes the topics of `original` towards their home.
    pub(crate) fn can_be_way_back(self, original: &Link, back: &Link) -> bool {
        let leaves_home = original.homes.way_back.is_none();
        let is_free = !matches!(back.homes.way_back, Some(WayBack::Of(_)));
        // A link that mirrors or has moved topics of its own has a job besides the way back.
        let is_unused =
            back.mirrors.is_empty() && back.operations.number == 0 && !self.has_stopped_mirror(back);
        let is_guessed = self.catalog.unmigrated().is_some_and(|old| old.has_default_name(original, back));
        // The list of a deleted or lost original describes an earlier trip, which has ended.
        let has_old_list = back.homes.way_back.is_some() && back.mirrors.is_empty();
        leaves_home && is_free && (is_unused || is_guessed || has_old_list)
    }

    /// Returns what the source of a way back had before the clients came, if that was recorded.
    pub fn left_behind(self, back: &'a Link) -> Option<&'a OwnResources> {
        match back.homes.way_back.as_ref()? {
            WayBack::Of(original) => self.catalog.links.get(original)?.homes.own.as_ref(),
            WayBack::OfDeleted(list) => list.as_ref(),
        }
    }

    /// Returns true if the link is a way back, and its source topic did not come with the clients and was not made by them.
    pub fn stays_behind(self, back: &'a Link, topic: &str) -> bool {
        let Some(before) = self.left_behind(back) else { return false };
        let is_of_third_cluster =
            self.upstream(back).any(|other| other.mirrors.contains_key(topic) || self.has_left(other, topic));
        let has_come =
            self.opposite(back).any(|other| other.mirrors.contains_key(topic) || self.has_left(other, topic));
        !has_come
            && (before.topics.contains_key(topic)
                || is_of_third_cluster
                || self.is_of_resident(back, before, topic))
    }

    /// Returns true if the narrowest write grant on a new topic is one that only the source had before the clients came.
    /// The source's own application has then made the topic, and could write to it in neither cluster after a return.
    fn is_of_resident(self, back: &Link, before: &OwnResources, topic: &str) -> bool {
        if before.acls.is_empty() || back.mirrors.contains_key(topic) {
            return false;
        }
        let (mut resident, mut guest) = (0, 0);
        for (rank, acl, place) in write_grants(&before.acls, topic) {
            match place {
                OwnAcl::InBoth => guest = guest.max(rank),
                // Lockstep itself is such an administrator, and may write to every mirror.
                OwnAcl::OnlyHere if is_administrator(&before.acls, &acl.principal) => {}
                OwnAcl::OnlyHere => resident = resident.max(rank),
            }
        }
        let records = self.opposite(back).filter_map(|out| self.catalog.acls.get(&out.id));
        let mut brought = records.flat_map(|record| write_grants(&record.acls, topic));
        resident > guest && brought.all(|(rank, ..)| rank < resident)
    }

    /// Returns the Kafka clusters and topics from which records have reached a topic of this cluster, now or on an earlier
    /// trip.
    pub fn feeders(self, cluster_id: &'a str, topic: &'a str) -> Vec<(&'a str, &'a str)> {
        let mut places = vec![(cluster_id, topic)];
        let mut next = 0;
        while let Some(&(cluster_id, topic)) = places.get(next) {
            for link in self.arriving_at(cluster_id) {
                let original = match link.mirror_or_copy(topic) {
                    Some(mirror) => Some(&*mirror.source_topic),
                    None => topic.strip_prefix(link.prefix()).filter(|_| self.has_left(link, topic)),
                };
                let place = original.map(|original| (&*link.source_cluster_id, original));
                places.extend(place.filter(|place| !places.contains(place)));
            }
            next += 1;
        }
        places.split_off(1)
    }

    /// Returns the lists of the clusters that have or had a copy of a topic, if the topic is a mirror in its own home at
    /// the link's destination. Such a list has what its cluster had before the topic's clients came.
    pub fn lists_of_hosts(self, link: &Link, topic: &str) -> Vec<&'a OwnResources> {
        // A link can take its source's topics out, and those of an opposite link home.
        let is_way_out = |out: &Link| {
            self.opposite(out)
                .any(|back| matches!(&back.homes.way_back, Some(WayBack::Of(id)) if *id == out.id))
                && !self
                    .opposite(out)
                    .any(|other| other.homes.way_back.is_none() && self.has_left(other, topic))
        };
        let mut hops = self.mirrors_at(&link.destination_cluster_id, topic);
        if !hops.any(|hop| self.leads_home(hop.link, hop.mirror) && !is_way_out(hop.link)) {
            return Vec::new();
        }
        let has_brought = |other: &&Link| {
            other.homes.way_back.is_none()
                && other.destination_cluster_id != link.destination_cluster_id
                && (other.mirrors.contains_key(topic) || self.has_left(other, topic))
        };
        self.links().filter(has_brought).filter_map(|other| other.homes.own.as_ref()).collect()
    }

    /// Returns the Kafka cluster ids through which an ACL has come to the link's source. The ACL has its destination form.
    pub fn acl_route(self, link: &Link, acl: &AclBinding) -> Arc<BTreeSet<Arc<str>>> {
        if let Some(stored) = link.homes.acl_routes.get(acl) {
            return stored.clone();
        }
        // A record of an earlier release has no routes, so the walk follows the records themselves.
        let mut clusters = BTreeSet::new();
        let mut open = vec![(link, acl.clone())];
        let mut seen = BTreeSet::from([&link.id]);
        while let Some((later, acl)) = open.pop() {
            let Some(acl) = acl.at_source_of(later) else { continue };
            for earlier in self.arriving_at(&later.source_cluster_id) {
                let record = self.catalog.acls.get(&earlier.id);
                if !record.is_some_and(|record| record.acls.contains_key(&acl)) || !seen.insert(&earlier.id) {
                    continue;
                }
                clusters.insert(earlier.source_cluster_id.clone());
                match earlier.homes.acl_routes.get(&acl) {
                    Some(stored) => clusters.extend(stored.iter().cloned()),
                    None => open.push((earlier, acl.clone())),
                }
            }
        }
        Arc::new(clusters)
    }
}
