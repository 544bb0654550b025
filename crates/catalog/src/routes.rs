//! The map of routes, which says how the links of a fleet connect its clusters (ADR 32).
//!
//! The map stores nothing. Each question is answered from the catalog, in a time that grows with the number of links.

mod homes;
mod standbys;

use std::sync::Arc;

pub use self::standbys::Departure;
use crate::{Catalog, Link, MirrorStatus, MirrorTopic, TopicId};

#[derive(Clone, Copy)]
pub struct Routes<'a> {
    catalog: &'a Catalog,
}

/// One step of a topic's route: a mirror and its link.
#[derive(Clone, Copy, Debug)]
pub struct Hop<'a> {
    pub link: &'a Link,
    pub mirror: &'a MirrorTopic,
}

impl Hop<'_> {
    /// Returns true until the mirror is STOPPED, and its topic belongs to clients.
    pub fn is_copy(&self) -> bool {
        self.mirror.status != MirrorStatus::Stopped
    }
}

/// The mirrors through which a topic's records have come, the nearest first.
#[derive(Clone, Debug, Default)]
pub struct Lineage<'a> {
    pub hops: Vec<Hop<'a>>,
}

impl<'a> Lineage<'a> {
    /// Returns the hops up to the topic's *home*, where its clients write or last wrote. A stop moves the home to the
    /// stopped topic, and the deletion of the original does not move it.
    pub fn to_home(&self) -> &[Hop<'a>] {
        let has_clients = |hop: &Hop<'_>| match hop.mirror.source_deletion {
            Some(_) => hop.mirror.stop.is_some(),
            None => !hop.is_copy(),
        };
        &self.hops[..self.hops.iter().position(has_clients).unwrap_or(self.hops.len())]
    }

    /// Returns the nearest hop that has read the records from this Kafka cluster, and the number of hops after it.
    pub fn leaving(&self, cluster_id: &str) -> Option<(usize, Hop<'a>)> {
        self.hops.iter().copied().enumerate().find(|(_, hop)| *hop.link.source_cluster_id == *cluster_id)
    }
}

/// A topic that has the records of a home topic.
#[derive(Clone, Copy, Debug)]
pub struct Place<'a> {
    pub cluster_id: &'a str,
    pub topic: &'a str,
    /// The number of hops from the home.
    pub distance: usize,
}

/// What a link does for the clients of its two clusters.
#[derive(Clone, Copy, Debug)]
pub enum Role<'a> {
    Active,
    /// The link has handed all its topics to an opposite link, and waits for their return.
    Standby,
    /// Another fleet has taken this opposite link, so this fleet no longer knows what it copies.
    Orphaned(&'a Link),
}

impl Catalog {
    pub fn routes(&self) -> Routes<'_> {
        Routes { catalog: self }
    }
}

/// These methods relate links to each other. The link that they take need not be in the catalog yet.
impl<'a> Routes<'a> {
    /// A rescue link is part of no route, because its topics stay the source's own.
    fn links(self) -> impl Iterator<Item = &'a Link> {
        self.catalog.links.values().map(Arc::as_ref).filter(|link| link.rescues.is_none())
    }

    /// Returns the links whose destination is this Kafka cluster.
    pub fn arriving_at(self, cluster_id: &str) -> impl Iterator<Item = &'a Link> {
        self.links().filter(move |link| *link.destination_cluster_id == *cluster_id)
    }

    /// Returns the other links with the same destination.
    pub fn neighbours(self, link: &Link) -> impl Iterator<Item = &'a Link> {
        self.arriving_at(&link.destination_cluster_id).filter(move |other| other.id != link.id)
    }

    /// Returns the other links with the same source and destination.
    pub fn parallel(self, link: &Link) -> impl Iterator<Item = &'a Link> {
        self.neighbours(link).filter(move |other| other.source_cluster_id == link.source_cluster_id)
    }

    /// Returns the links that lead from the link's destination to its source.
    pub fn opposite(self, link: &Link) -> impl Iterator<Item = &'a Link> {
        self.links().filter(move |other| other.is_reverse_of(link))
    }

    /// Returns the links that lead from a third cluster to the link's source.
    pub fn upstream(self, link: &Link) -> impl Iterator<Item = &'a Link> {
        self.arriving_at(&link.source_cluster_id).filter(move |other| !other.is_reverse_of(link))
    }

    /// Returns true if the link is upstream of another.
    pub fn is_upstream(self, link: &Link) -> bool {
        let mut others = self.links();
        others
            .any(|other| other.source_cluster_id == link.destination_cluster_id && !other.is_reverse_of(link))
    }

    /// Returns true if links that pass the test lead from the link's destination back to its source. An opposite link
    /// closes the smallest ring.
    pub fn is_in_ring(self, link: &Link, is_part: impl Fn(&Link) -> bool) -> bool {
        let mut reached: Vec<&str> = vec![&link.destination_cluster_id];
        let mut next = 0;
        while let Some(&cluster_id) = reached.get(next) {
            for other in self.links().filter(|other| *other.source_cluster_id == *cluster_id) {
                if !reached.contains(&&*other.destination_cluster_id) && is_part(other) {
                    reached.push(&other.destination_cluster_id);
                }
            }
            next += 1;
        }
        reached[1..].contains(&&*link.source_cluster_id)
    }

    /// Returns true if the link is in a ring of links with prefixes. Each cluster's clients then write to its own topics
    /// and only read the mirrors, so a source topic stays in use whatever happens to its mirror.
    pub fn is_active_active(self, link: &Link) -> bool {
        let has_prefix = |link: &Link| !link.prefix().is_empty();
        has_prefix(link) && self.is_in_ring(link, has_prefix)
    }

    pub fn role(self, link: &Link) -> Role<'a> {
        if let Some(taken) = self.opposite(link).find(|other| other.is_taken()) {
            return Role::Orphaned(taken);
        }
        if !link.mirrors.is_empty() {
            return Role::Active;
        }
        // The opposite link may have stopped for a drill, or may have been deleted after a recovery.
        let was_reversed = link.operations.latest.as_ref().is_some_and(|latest| latest.back.is_some());
        let mut theirs = self.opposite(link).flat_map(|other| other.mirrors.values());
        if was_reversed || theirs.any(|mirror| self.has_left(link, &mirror.source_topic)) {
            Role::Standby
        } else {
            Role::Active
        }
    }

    /// Returns the opposite link if a failback or a reversal has handed it all topics of this link, and it still mirrors.
    pub fn successor(self, link: &Link) -> Option<&'a Link> {
        let latest = link.operations.latest.as_ref();
        if !link.mirrors.is_empty() || latest.is_some_and(|operation| operation.has_failed()) {
            return None;
        }
        let back = latest.and_then(|operation| operation.back.as_ref());
        // Several links can run in the other direction, so the operation's own reverse link comes first.
        let own = self.opposite(link).filter(|other| back == Some(&other.id));
        own.chain(self.opposite(link)).find(|other| {
            let mut running = other.mirrors.values().filter(|mirror| mirror.status != MirrorStatus::Stopped);
            running.any(|mirror| back == Some(&other.id) || mirror.former_source.is_some())
        })
    }

    /// Returns true if the mirror's source topic was once mirrored from the link's destination.
    pub fn leads_home(self, link: &Link, mirror: &MirrorTopic) -> bool {
        mirror.former_source.is_some()
            || self.opposite(link).any(|other| self.has_left(other, &mirror.source_topic))
    }

    /// Returns true if the link has had a mirror of this name, which stopped and was then deleted or reversed.
    pub(crate) fn has_left(self, link: &Link, topic: &str) -> bool {
        self.catalog.acls.get(&link.id).is_some_and(|record| record.stopped.contains_key(topic))
    }
}

/// These methods follow one topic.
impl<'a> Routes<'a> {
    /// Returns the mirrors, including stopped ones, that fill this topic of a Kafka cluster.
    pub fn mirrors_at(self, cluster_id: &str, topic: &str) -> impl Iterator<Item = Hop<'a>> {
        self.arriving_at(cluster_id)
            .filter_map(move |link| Some(Hop { link, mirror: link.mirrors.get(topic)? }))
    }

    /// Returns the mirror that fills a source topic of the link, unless that topic belongs to clients.
    pub fn previous_hop(self, link: &Link, source_topic: &str) -> Option<Hop<'a>> {
        self.mirrors_at(&link.source_cluster_id, source_topic).find(Hop::is_copy)
    }

    /// Returns the mirror whose held and temporary configs a source topic of the link has.
    pub fn holder_of_configs(self, link: &Link, source_topic: &str) -> Option<&'a MirrorTopic> {
        match &link.rescues {
            Some(rescued) => Some(self.catalog.links.get(rescued)?.kept_copies.get(source_topic)?),
            None => Some(self.previous_hop(link, source_topic)?.mirror),
        }
    }

    /// Returns the hops through which records reach a source topic of the link, the nearest first. The source of the last
    /// hop is the topic's origin, where its clients write. Without a hop, the link's own source is the origin.
    pub fn to_origin(self, link: &Link, source_topic: &str) -> Vec<Hop<'a>> {
        let mut hops: Vec<Hop<'a>> = Vec::new();
        let mut next = self.previous_hop(link, source_topic);
        // Empty topics can be mirrors of each other, so the walk ends at a mirror that it has seen.
        while let Some(hop) =
            next.filter(|hop| !hops.iter().any(|seen| std::ptr::eq(seen.mirror, hop.mirror)))
        {
            next = self.previous_hop(hop.link, &hop.mirror.source_topic);
            hops.push(hop);
        }
        hops
    }

    /// Works like [`Self::to_origin`], and also passes through stopped mirrors and the kept copies of deleted topics.
    pub fn lineage(self, link: &Link, source_topic: &str) -> Lineage<'a> {
        let mut hops: Vec<Hop<'a>> = Vec::new();
        let mut next = self.filler(&link.source_cluster_id, source_topic, TopicId::NONE);
        while let Some(hop) =
            next.filter(|hop| !hops.iter().any(|seen| std::ptr::eq(seen.mirror, hop.mirror)))
        {
            let MirrorTopic { source_topic, source_topic_id, .. } = hop.mirror;
            next = self.filler(&hop.link.source_cluster_id, source_topic, *source_topic_id);
            hops.push(hop);
        }
        Lineage { hops }
    }

    /// Returns the mirror that fills or has filled a topic. Clients may have replaced the topic of an ended mirror.
    fn filler(self, cluster_id: &str, topic: &str, id: TopicId) -> Option<Hop<'a>> {
        self.mirrors_at(cluster_id, topic).find(Hop::is_copy).or_else(|| {
            self.arriving_at(cluster_id).find_map(|link| {
                let mirror = link.mirror_or_copy(topic)?;
                mirror.destination_topic_id.may_match(&id.0).then_some(Hop { link, mirror })
            })
        })
    }

    /// Returns the home of the topic that has come through these hops, and all its copies. Without a hop, it returns
    /// nothing. It does not find a mirror that an operator has renamed.
    pub fn places(self, to_home: &[Hop<'a>]) -> Vec<Place<'a>> {
        let Some(Hop { link, mirror }) = to_home.last().copied() else { return Vec::new() };
        self.places_from(Place {
            cluster_id: &link.source_cluster_id,
            topic: &mirror.source_topic,
            distance: 0,
        })
    }

    fn places_from(self, home: Place<'a>) -> Vec<Place<'a>> {
        let mut places = vec![home];
        let mut next = 0;
        while let Some(&from) = places.get(next) {
            for link in self.links().filter(|link| *link.source_cluster_id == *from.cluster_id) {
                let Some(copy) = link.copy_of(from.topic).filter(|copy| copy.stop.is_none()) else {
                    continue;
                };
                let cluster_id = &*link.destination_cluster_id;
                if !places.iter().any(|seen| (seen.cluster_id, seen.topic) == (cluster_id, &*copy.name)) {
                    places.push(Place { cluster_id, topic: &copy.name, distance: from.distance + 1 });
                }
            }
            next += 1;
        }
        places
    }

    /// Returns the running mirrors in third clusters whose source is this topic of the link's destination.
    pub fn next_hops(self, link: &Link, topic: &str) -> impl Iterator<Item = Hop<'a>> {
        let downstream = self.links().filter(move |other| {
            other.source_cluster_id == link.destination_cluster_id && !other.is_reverse_of(link)
        });
        let hops = downstream
            .filter_map(move |link| Some(Hop { link, mirror: link.mirrors.get(&*link.mirror_name(topic))? }));
        hops.filter(move |hop| hop.is_copy() && *hop.mirror.source_topic == *topic)
    }

    /// Returns a mirror that has not stopped and whose source is the topic of `mirror`, in any cluster and under any name.
    pub fn fed_by(self, link: &Link, mirror: &MirrorTopic) -> Option<Hop<'a>> {
        let mut onward = self.links().filter(|other| other.source_cluster_id == link.destination_cluster_id);
        onward.find_map(|link| {
            let next = link.mirrors.values().find(|next| {
                next.source_topic == mirror.name
                    && !next.is_fenced()
                    && next.source_deletion.is_none()
                    && next.source_topic_id.may_match(&mirror.destination_topic_id.0)
            })?;
            Some(Hop { link, mirror: next })
        })
    }

    /// Returns true if a source topic of the link is a running mirror of the reverse link.
    pub fn is_mirrored_back(self, link: &Link, source_topic: &str) -> bool {
        self.reversal(link, source_topic).is_some_and(|hop| !hop.mirror.is_fenced())
    }

    /// Returns the mirror that a failback or a reversal has made of a source topic of the link. It may have stopped since.
    pub fn reversal(self, link: &Link, source_topic: &str) -> Option<Hop<'a>> {
        self.mirrors_at(&link.source_cluster_id, source_topic).find(|hop| hop.link.is_reverse_of(link))
    }
}
