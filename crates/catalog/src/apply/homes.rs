//! Keeps each link's [`LinkHomes`] in step with its readings, its ACL record and the other links.

use std::sync::Arc;

use super::ApplyResult;
use crate::abandoned::GroupInTopic;
use crate::acls::{AclBinding, AclRecord, AclState};
use crate::homes::{LinkHomes, OWN_CHANGES_MAX, OWN_MAX, OwnAcl, OwnChanges, OwnTopic, WayBack};
use crate::own_readers::{OWN_READERS_MAX, OwnReader};
use crate::positions::GROUP_ID_BYTES_MAX;
use crate::{Catalog, CommandError, Feature, Link, LinkId, MirrorKey, Outcome, PersistentMap};

impl Catalog {
    pub(super) fn record_own_resources(&mut self, id: &LinkId, changes: OwnChanges) -> ApplyResult {
        let link = self.link_before_change(id)?;
        let OwnChanges { mut topics, mut acls, has_other_fleet } = changes;
        if topics.len().max(acls.len()) > OWN_CHANGES_MAX {
            let message = format!("the command has more than {OWN_CHANGES_MAX} changes");
            return Err(CommandError::Invalid { field: "changes".into(), message });
        }
        // The reading may include what the moved clients have created.
        if self.routes().has_moved_clients(&link) {
            return self.correct_own_acls(&link, acls);
        }
        topics.retain(|(topic, state)| state.is_none() || !link.mirrors.contains_key(topic));
        acls.retain(|(acl, _)| acl.is_bounded());
        let mut own = link.homes.own.clone().unwrap_or_default();
        change_entries(&mut own.topics, topics);
        change_entries(&mut own.acls, acls);
        own.has_other_fleet = has_other_fleet;
        if link.homes.own.as_ref() == Some(&own) {
            return Ok(Outcome::Unchanged);
        }
        let has_whole_history = self.unmigrated().is_some_and(|old| old.knows_all_mirrors(&link));
        let homes = &mut self.link_mut(id)?.homes;
        homes.knows_all_mirrors |= has_whole_history;
        homes.own = Some(own);
        Ok(Outcome::Done)
    }

    pub(super) fn record_guests(
        &mut self,
        id: &LinkId,
        added: Vec<Arc<str>>,
        removed: &[Arc<str>],
        is_complete: bool,
    ) -> ApplyResult {
        let link = self.link_before_change(id)?;
        if added.len().max(removed.len()) > OWN_CHANGES_MAX {
            let message = format!("the command has more than {OWN_CHANGES_MAX} changes");
            return Err(CommandError::Invalid { field: "changes".into(), message });
        }
        let mut guests = link.guests.clone();
        for topic in removed {
            guests.topics.remove(topic);
        }
        guests.add(added);
        guests.are_unlisted &= !is_complete;
        // The reading may be older than the move.
        if guests == link.guests || self.routes().has_moved_clients(&link) {
            return Ok(Outcome::Unchanged);
        }
        self.link_mut(id)?.guests = guests;
        Ok(Outcome::Done)
    }

    /// Lists the new topics that a failback skips as the destination's own, or the way back would mirror them afterwards.
    /// The way back may use the list of a parallel link, or its own.
    pub(super) fn keep_at_destination(
        &mut self,
        link: &Link,
        skipped: &std::collections::BTreeSet<Arc<str>>,
    ) {
        if !self.supports(Feature::SafeDefaults) {
            return;
        }
        let new = Vec::from_iter(skipped.iter().filter(|topic| !link.mirrors.contains_key(*topic)).cloned());
        let owners = self.routes().ways_back(link).map(|back| match &back.homes.way_back {
            Some(WayBack::Of(original)) => original.clone(),
            _ => back.id.clone(),
        });
        for id in Vec::from_iter(owners.chain([link.id.clone()])) {
            let is_own_list = id == link.id;
            self.list_as_own(&id, &new, is_own_list);
        }
    }

    /// Adds used topics to the list that a way back has inherited, or else to the link's own.
    fn list_as_own(&mut self, id: &LinkId, topics: &[Arc<str>], is_own_list: bool) {
        self.change_homes(id, |homes| {
            let list = match &mut homes.way_back {
                Some(WayBack::OfDeleted(list)) if !is_own_list => list,
                _ => &mut homes.own,
            };
            if let Some(list) = list {
                let changes = topics.iter().map(|topic| (topic.clone(), Some(OwnTopic::Used)));
                change_entries(&mut list.topics, changes.collect());
            }
        });
    }

    /// `None` removes an entry.
    pub(super) fn record_own_readers(
        &mut self,
        id: &LinkId,
        changes: Vec<(GroupInTopic, Option<OwnReader>)>,
    ) -> ApplyResult {
        if changes.len() > OWN_CHANGES_MAX {
            let message = format!("the command has more than {OWN_CHANGES_MAX} changes");
            return Err(CommandError::Invalid { field: "changes".into(), message });
        }
        let link = self.link_before_change(id)?;
        let mut readers = link.homes.own_readers.clone();
        readers.retain(|key, _| self.routes().was_mirror(&link, &key.topic));
        for (key, reader) in changes {
            let has_room = readers.len() < OWN_READERS_MAX || readers.contains_key(&key);
            match reader {
                None => drop(readers.remove(&key)),
                Some(reader) if has_room && key.group.len() <= GROUP_ID_BYTES_MAX => {
                    readers.insert(key, reader);
                }
                Some(_) => {}
            }
        }
        if readers == link.homes.own_readers {
            return Ok(Outcome::Unchanged);
        }
        self.link_mut(id)?.homes.own_readers = readers;
        Ok(Outcome::Done)
    }

    /// A recovered link may have made its list without the source, so its way back corrects the ACLs that count as the
    /// destination's alone. No entry is added.
    fn correct_own_acls(&mut self, link: &Link, mut acls: Vec<(AclBinding, Option<OwnAcl>)>) -> ApplyResult {
        let Some(mut own) = link.homes.own.clone().filter(|_| link.ownership.generation > 0) else {
            return Ok(Outcome::Unchanged);
        };
        let only_here = Some(OwnAcl::OnlyHere);
        acls.retain(|(acl, state)| own.acls.get(acl).copied() == only_here && *state != only_here);
        if acls.is_empty() {
            return Ok(Outcome::Unchanged);
        }
        change_entries(&mut own.acls, acls);
        self.link_mut(&link.id)?.homes.own = Some(own);
        Ok(Outcome::Done)
    }

    /// Notes that `back` takes the topics of `original` home. A plan calls this on its copy of the catalog.
    pub fn mark_way_back(&mut self, original: &LinkId, back: &LinkId) {
        let Some((original, back)) = self.links.get(original).zip(self.links.get(back)) else { return };
        if self.supports(Feature::Homes) && self.routes().can_be_way_back(original, back) {
            let (way_back, id) = (WayBack::Of(original.id.clone()), back.id.clone());
            self.change_homes(&id, |homes| homes.way_back = Some(way_back));
        }
    }

    /// Ends the auto-create of a way back whose last wave has gone home, because its source's later topics are that
    /// cluster's own. If every topic was reversed, the link `out` creates the mirrors again.
    pub(super) fn end_way_back(&mut self, link: &Link, out: Option<&LinkId>) -> Result<(), CommandError> {
        if link.homes.way_back.is_none() || !link.mirrors.values().all(|mirror| mirror.is_fenced()) {
            return Ok(());
        }
        self.link_mut(&link.id)?.operations.has_ended_auto_create = true;
        if let Some(out) = out.filter(|_| link.mirrors.is_empty()).and_then(|out| self.links.get_mut(out)) {
            Arc::make_mut(out).operations.has_ended_auto_create = false;
        }
        Ok(())
    }

    /// Keeps a former source closed if its clients have gone home with a write grant that they got there. A way back
    /// records only such grants.
    pub(super) fn close_after_return(&mut self, stopped: &MirrorKey, mirror: &MirrorKey) {
        let is_way_back = self.links.get(&stopped.link).is_some_and(|link| link.homes.way_back.is_some());
        let has_writer = self.acls.get(&stopped.link).is_some_and(|record| record.has_writer(&stopped.topic));
        if is_way_back && has_writer && self.supports(Feature::Homes) {
            self.change_homes(&mirror.link, |homes| {
                homes.closed_mirrors.insert(mirror.topic.clone());
            });
        }
    }

    /// Ends what [`Self::close_after_return`] has begun, because the mirror has left the link.
    pub(super) fn forget_closed_mirror(&mut self, key: &MirrorKey) {
        if self.links.get(&key.link).is_some_and(|link| link.homes.closed_mirrors.contains(&key.topic)) {
            self.change_homes(&key.link, |homes| {
                homes.closed_mirrors.remove(&key.topic);
            });
        }
    }

    pub(super) fn forget_own_topic(&mut self, key: &MirrorKey) {
        let own = self.links.get(&key.link).and_then(|link| link.homes.own.as_ref());
        if own.is_some_and(|own| own.topics.contains_key(&key.topic)) {
            self.change_homes(&key.link, |homes| {
                if let Some(own) = &mut homes.own {
                    own.topics.remove(&key.topic);
                }
            });
        }
    }

    /// Keeps the destination's links from taking the topic of a deleted mirror for the destination's own.
    pub(super) fn remember_former_mirror(&mut self, key: &MirrorKey) {
        self.forget_closed_mirror(key);
        let Some(link) = self.links.get(&key.link).filter(|_| self.supports(Feature::Homes)) else { return };
        let has_written = |other: &&Link| {
            let mut acls =
                self.acls.get(&other.id).into_iter().flat_map(|record| record.literal_for(&key.topic));
            acls.any(|(_, state)| *state != AclState::Withheld)
        };
        let writers = self.routes().arriving_at(&link.destination_cluster_id).filter(has_written);
        for id in Vec::from_iter(writers.map(|other| other.id.clone())) {
            self.change_homes(&id, |homes| {
                homes.former_mirrors.insert(key.topic.clone());
            });
        }
    }

    /// Gives the remaining links what they must know of a link that is being deleted.
    pub(super) fn pass_on_homes(&mut self, deleted: &Link) {
        let record = self.acls.get(&deleted.id).cloned().unwrap_or_default();
        for topic in deleted.mirrors.keys().chain(deleted.kept_copies.keys()).chain(record.stopped.keys()) {
            self.remember_former_mirror(&deleted.key(topic));
        }
        if self.supports(Feature::SafeDefaults) && !deleted.is_taken() {
            // A parallel link may have recorded the same patterns, and would be the only one to follow their revocation.
            let moved =
                || deleted.mirrors.keys().chain(record.stopped.keys()).chain(deleted.guests.topics.iter());
            for id in Vec::from_iter(self.routes().parallel(deleted).map(|other| other.id.clone())) {
                if let Some(other) = self.links.get_mut(&id) {
                    Arc::make_mut(other).guests.add(moved().cloned());
                }
            }
            self.keep_from_ways_back(deleted, &Vec::from_iter(moved().cloned()));
        }
        let has_stopped = self.routes().has_stopped_mirror(deleted);
        let way_back = Some(WayBack::Of(deleted.id.clone()));
        for other in Vec::from_iter(self.links.values().cloned()) {
            if other.homes.way_back == way_back {
                let list = deleted.homes.own.clone();
                self.change_homes(&other.id, |homes| homes.way_back = Some(WayBack::OfDeleted(list)));
            }
            // The moved clients may also use topics that never were mirrors.
            if has_stopped && other.destination_cluster_id == deleted.destination_cluster_id {
                self.change_homes(&other.id, |homes| homes.knows_all_mirrors = false);
            }
        }
    }

    /// Lists the topics of a deleted link as the destination's own, where another cluster's clients have moved in. No reading
    /// changes those lists meanwhile, and a way back would take the topics for new ones of its clients.
    fn keep_from_ways_back(&mut self, deleted: &Link, topics: &[Arc<str>]) {
        let routes = self.routes();
        let mut changes = Vec::new();
        for other in self.links.values().filter(|other| other.id != deleted.id) {
            let is_way_back = matches!(other.homes.way_back, Some(WayBack::OfDeleted(_)));
            let (host, home) = match is_way_back {
                true => (&other.source_cluster_id, &other.destination_cluster_id),
                false => (&other.destination_cluster_id, &other.source_cluster_id),
            };
            if *host != deleted.destination_cluster_id
                || *home == deleted.source_cluster_id
                || !(is_way_back || routes.has_moved_clients(other))
            {
                continue;
            }
            let has_carried = |topic: &Arc<str>| {
                let mut links = routes.opposite(other).chain([&**other]);
                links.any(|link| link.mirrors.contains_key(topic) || routes.has_left(link, topic))
            };
            let staying = topics.iter().filter(|topic| !has_carried(topic));
            changes.push((other.id.clone(), Vec::from_iter(staying.cloned())));
        }
        for (id, staying) in changes {
            self.list_as_own(&id, &staying, false);
        }
    }

    /// Stores the routes of the ACLs that `record` adds to the link's, and forgets what belongs to those that it removes.
    pub(super) fn follow_acl_record(&mut self, id: &LinkId, record: &AclRecord) {
        let Some(link) = self.links.get(id).filter(|_| self.supports(Feature::Homes)) else { return };
        let before = self.acls.get(id).cloned().unwrap_or_default();
        let mut homes = link.homes.clone();
        for change in record.acls.changes_since(&before.acls) {
            let acl = change.key;
            if change.before.is_none() {
                let route = self.routes().acl_route(link, acl);
                if !route.is_empty() {
                    homes.acl_routes.insert(acl.clone(), route);
                }
            } else if change.after.is_none() {
                homes.acl_routes.remove(acl);
                if record.literal_for(&acl.resource_name).next().is_none() {
                    homes.former_mirrors.remove(&acl.resource_name);
                }
            }
        }
        if homes != link.homes {
            self.change_homes(id, |stored| *stored = homes);
        }
    }

    fn change_homes(&mut self, id: &LinkId, change: impl FnOnce(&mut LinkHomes)) {
        if let Some(link) = self.links.get_mut(id) {
            change(&mut Arc::make_mut(link).homes);
        }
    }
}

/// A full list takes no new entry. The plan of a way back then names that entry among those that it carries.
fn change_entries<K: Ord + Clone, V: Clone>(list: &mut PersistentMap<K, V>, changes: Vec<(K, Option<V>)>) {
    for (key, value) in changes {
        match value {
            None => drop(list.remove(&key)),
            Some(value) if list.len() < OWN_MAX || list.contains_key(&key) => drop(list.insert(key, value)),
            Some(_) => {}
        }
    }
}
