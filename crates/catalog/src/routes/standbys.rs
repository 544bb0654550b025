//! Relates the standbys of one origin to each other, and says with which of them the clients have moved.

use super::{Hop, Place, Routes};
use crate::whereabouts::Side;
use crate::{Link, MirrorTopic};

/// The move of a topic's clients to a cluster from which a mirror gets no records.
#[derive(Clone, Copy, Debug)]
pub struct Departure<'a> {
    /// The registered name of the cluster that has the clients.
    pub cluster: &'a str,
    /// The stopped mirror that they use, unless it was deleted.
    pub stopped: Option<Hop<'a>>,
}

impl<'a> Routes<'a> {
    /// Returns true if a link to a third cluster, or a parallel one, can have copies of the link's topics.
    pub fn has_other_copies(self, link: &Link) -> bool {
        self.with_same_source(link).next().is_some()
            || self.upstream(link).next().is_some()
            || self.is_upstream(link)
    }

    fn with_same_source(self, link: &Link) -> impl Iterator<Item = &'a Link> {
        self.links()
            .filter(move |other| other.source_cluster_id == link.source_cluster_id && other.id != link.id)
    }

    /// Returns the other links that have a mirror or a kept copy of a source topic of the link.
    pub fn other_readers(self, link: &Link, source_topic: &str) -> impl Iterator<Item = &'a Link> {
        self.with_same_source(link)
            .filter(move |other| other.copy_of(source_topic).is_some_and(|copy| copy.stop.is_none()))
    }

    /// Returns the mirrors, including stopped ones, whose source is this topic of a Kafka cluster. It does not find a
    /// mirror that an operator has renamed.
    pub fn mirrors_of(self, cluster_id: &str, topic: &str) -> impl Iterator<Item = Hop<'a>> {
        let leaving = self.links().filter(move |link| *link.source_cluster_id == *cluster_id);
        let hops = leaving
            .filter_map(move |link| Some(Hop { link, mirror: link.mirrors.get(&*link.mirror_name(topic))? }));
        hops.filter(move |hop| *hop.mirror.source_topic == *topic)
    }

    /// Returns the mirrors that give other clusters the same topic under the same name, whether or not they have stopped.
    /// Clients can use only one of these clusters.
    pub fn rivals(self, link: &Link, mirror: &MirrorTopic) -> impl Iterator<Item = Hop<'a>> {
        let others = self.with_same_source(link).filter(move |other| !self.is_active_active(other));
        let hops = others.filter_map(move |link| Some(Hop { link, mirror: link.mirrors.get(&mirror.name)? }));
        hops.filter(move |hop| {
            hop.mirror.source_topic == mirror.source_topic
                && hop.mirror.source_topic_id.may_match(&mirror.source_topic_id.0)
        })
    }

    /// Returns the links with a running [rival](Self::rivals) of one of the link's running mirrors.
    pub fn other_standbys(self, link: &Link) -> Vec<&'a Link> {
        let mut others = Vec::from_iter(self.with_same_source(link));
        others.retain(|other| {
            link.mirrors
                .values()
                .filter(|mirror| !mirror.is_fenced() && other.mirrors.contains_key(&mirror.name))
                .any(|mirror| {
                    self.rivals(link, mirror).any(|hop| hop.link.id == other.id && !hop.mirror.is_fenced())
                })
        });
        others
    }

    /// Returns true if the mirror's source topic and the destination's topic of the same name are both their clusters' own,
    /// and both are mirrored. In an [active/active](Self::is_active_active) layout, each replaces the other in an outage.
    pub fn has_namesake(self, link: &Link, mirror: &MirrorTopic) -> bool {
        let is_own = |cluster_id: &str| self.mirrors_at(cluster_id, &mirror.source_topic).next().is_none();
        self.mirrors_of(&link.destination_cluster_id, &mirror.source_topic).next().is_some()
            && is_own(&link.source_cluster_id)
            && is_own(&link.destination_cluster_id)
    }

    /// Returns the place at which the clients of a mirror's topic wrote before any stop of that mirror.
    pub(crate) fn home(self, link: &'a Link, mirror: &'a MirrorTopic) -> Place<'a> {
        let lineage = self.lineage(link, &mirror.source_topic);
        let first = lineage.to_home().last().copied().unwrap_or(Hop { link, mirror });
        Place { cluster_id: &first.link.source_cluster_id, topic: &first.mirror.source_topic, distance: 0 }
    }

    /// Returns true if the clients of the topic `name` can have moved to the stopped mirror. A failover to another name
    /// serves other readers or a test, and the source topics of an active/active layout stay in use.
    pub(crate) fn can_replace(self, link: &Link, stopped: &MirrorTopic, name: &str) -> bool {
        (*stopped.name == *name || stopped.is_promoted()) && !self.is_active_active(link)
    }

    /// Returns the move with which the clients have left the home of a running mirror, if that mirror does not follow them.
    pub fn departure(self, link: &'a Link, mirror: &'a MirrorTopic) -> Option<Departure<'a>> {
        if let Some(cluster) = &mirror.whereabouts.left_for {
            return Some(Departure { cluster, stopped: None });
        }
        if !self.has_other_copies(link) {
            return None;
        }
        let home = self.home(link, mirror);
        let places = self.places_from(home);
        let mut hops = places.iter().flat_map(|place| self.mirrors_of(place.cluster_id, place.topic));
        hops.find_map(|hop| {
            let (other, copy) = (hop.link, hop.mirror);
            let is_recreated = other.source_cluster_id == link.source_cluster_id
                && copy.source_topic == mirror.source_topic
                && !copy.source_topic_id.may_match(&mirror.source_topic_id.0);
            if is_recreated {
                return None;
            }
            if let Some(cluster) = copy.whereabouts.left_for.as_ref().filter(|_| copy.stop.is_none()) {
                return Some(Departure { cluster, stopped: None });
            }
            // During a failback, the stopped mirror is the home.
            let is_on_route = |place: &Place<'_>| {
                (place.cluster_id, place.topic) == (&*other.destination_cluster_id, &*copy.name)
            };
            let has_left = copy.has_taken_clients()
                && !places.iter().any(is_on_route)
                && [home.topic, &*mirror.name].iter().any(|name| self.can_replace(other, copy, name));
            has_left.then_some(Departure { cluster: &other.destination, stopped: Some(hop) })
        })
    }

    /// Returns the stopped mirror from which a running one gets its records, if the clients have stayed behind it.
    /// Without a sighting, that is assumed of a failover whose source was a running mirror and had no clients.
    pub fn bypassed_stop(self, link: &Link, mirror: &MirrorTopic) -> Option<Hop<'a>> {
        let lineage = self.lineage(link, &mirror.source_topic);
        let (stopped, earlier) = lineage.hops[lineage.to_home().len()..].split_first()?;
        let have_stayed = match stopped.mirror.whereabouts.seen_at {
            Some(side) => side == Side::Source,
            None => !stopped.mirror.is_promoted() && earlier.first().is_some_and(Hop::is_copy),
        };
        // A copy that returns under another name is no way back for the stopped mirror.
        let is_way_back = stopped.link.is_reverse_of(link) && mirror.name == stopped.mirror.source_topic;
        (have_stayed && stopped.mirror.may_have_taken_clients() && !is_way_back).then_some(*stopped)
    }

    /// Returns the mirror of a third cluster's link that has the source topic of a stopped mirror. A failback needs its name.
    pub fn obstacle_to_failback(self, link: &Link, stopped: &MirrorTopic) -> Option<Hop<'a>> {
        self.mirrors_at(&link.source_cluster_id, &stopped.source_topic)
            .find(|hop| !hop.link.is_reverse_of(link))
    }
}
