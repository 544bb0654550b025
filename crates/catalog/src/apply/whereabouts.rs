//! Keeps the evidence of where the clients of a topic are.

use super::{ApplyResult, replace};
use crate::Feature;
use crate::command::Outcome;
use crate::model::{Catalog, Link, LinkId, MirrorKey, MirrorTopic};
use crate::whereabouts::{Side, Sighting, Whereabouts};

impl Catalog {
    pub(super) fn record_sightings(&mut self, id: &LinkId, sightings: Vec<Sighting>) -> ApplyResult {
        let source = self.link_mut(id)?.source_cluster_id.clone();
        let mut has_changed = false;
        for Sighting { topic, producer, side } in sightings {
            let key = MirrorKey { link: id.clone(), topic };
            let Some(mirror) = self.mirror(&key).filter(|mirror| mirror.producer == producer).cloned() else {
                continue;
            };
            if mirror.may_have_taken_clients() {
                has_changed |=
                    replace(&mut self.mirror_mut(&key)?.whereabouts.seen_at, Some(side)) == Outcome::Done;
            } else if side == Side::Source {
                has_changed |=
                    self.update_mirrors_of(&source, &mirror.source_topic, |_, known| known.left_for = None);
            }
        }
        Ok(if has_changed { Outcome::Done } else { Outcome::Unchanged })
    }

    /// Marks a mirror that has just stopped at the end of a chain, if the owners had reported the origin's outage.
    pub(super) fn note_silent_origin(&mut self, key: &MirrorKey) {
        let Some((link, mirror)) = self.followed(key) else { return };
        if self.has_silent_origin(link, mirror)
            && let Ok(mirror) = self.mirror_mut(key)
        {
            mirror.whereabouts.had_silent_origin = true;
        }
    }

    /// Leaves the clients' cluster with the other mirrors of the origin, before the stopped mirror is deleted. Nothing stays
    /// of a failover beside a source that responded, so the operator can declare that topic a copy by deleting its mirror.
    pub(super) fn pass_on_departure(&mut self, key: &MirrorKey) {
        let Some((link, mirror)) = self.followed(key) else { return };
        let routes = self.routes();
        if !mirror.was_stopped_to_move() || !mirror.has_taken_clients() || link.is_taken() {
            return;
        }
        let home = routes.home(link, mirror);
        if *home.cluster_id == *link.destination_cluster_id || !routes.can_replace(link, mirror, home.topic) {
            return;
        }
        let (cluster_id, topic, left_for) =
            (home.cluster_id.to_owned(), home.topic.to_owned(), link.destination.clone());
        self.update_mirrors_of(&cluster_id, &topic, |mirror, known| {
            if mirror.stop.is_none() {
                known.left_for = Some(left_for.clone());
            }
        });
    }

    /// Forgets the moves that a new mirror ends: those that have left its topic, and one that has led there.
    pub(super) fn forget_departures_ended_by(&mut self, key: &MirrorKey) {
        let Some((link, mirror)) = self.followed(key) else { return };
        let Link { source_cluster_id, destination_cluster_id, destination, .. } = link;
        let (source, source_topic) = (source_cluster_id.clone(), mirror.source_topic.clone());
        let (here, name) = (destination_cluster_id.clone(), destination.clone());
        let is_namesake = mirror.name == mirror.source_topic;
        self.update_mirrors_of(&here, &key.topic, |mirror, known| {
            *known = Whereabouts { is_outdated: mirror.is_fenced(), left_for: None, ..known.clone() };
        });
        self.update_mirrors_of(&source, &source_topic, |_, known| {
            known.left_for.take_if(|cluster| is_namesake && *cluster == name);
        });
    }

    /// Returns the mirror and its link, unless the fleet has a node that keeps no whereabouts.
    fn followed(&self, key: &MirrorKey) -> Option<(&Link, &MirrorTopic)> {
        let link = self.links.get(&key.link).filter(|_| self.supports(Feature::Homes))?;
        Some((link, link.mirrors.get(&key.topic)?))
    }

    /// Changes each mirror whose source is this topic, and returns true if that had an effect.
    fn update_mirrors_of(
        &mut self,
        cluster_id: &str,
        topic: &str,
        update: impl Fn(&MirrorTopic, &mut Whereabouts),
    ) -> bool {
        let mut changes = Vec::new();
        for hop in self.routes().mirrors_of(cluster_id, topic) {
            let mut known = hop.mirror.whereabouts.clone();
            update(hop.mirror, &mut known);
            if known != hop.mirror.whereabouts {
                changes.push((hop.link.key(&hop.mirror.name), known));
            }
        }
        let has_changed = !changes.is_empty();
        for (key, known) in changes {
            if let Ok(mirror) = self.mirror_mut(&key) {
                mirror.whereabouts = known;
            }
        }
        has_changed
    }
}
