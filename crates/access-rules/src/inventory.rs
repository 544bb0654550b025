//! Turns a reading of the destination into changes of the link's list of its own topics and ACLs (ADR 32).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::homes::{OWN_CHANGES_MAX, OWN_MAX, OwnAcl, OwnChanges, OwnTopic, WayBack};
use catalog::ownership::recorded_link;
use catalog::stop::StopKind;
use catalog::{Action, Catalog, Link, PersistentMap};
use kafka::api::acls::{Acl, Permission};
use settings::link_keys::AUTO_CREATE_ENABLE;

use crate::grants::{Topics, covers_any, grants_change, is_lockstep_topic, is_topic_pattern, matching};
use crate::mirrors::{covers_a_mirror, is_mirrored};
use crate::other_links::own_denies;
use crate::own_topics::ReadTopics;
use crate::prefix::ResourcePrefixes;
use crate::record::{self, binding, from_binding};
use crate::settings::AclSettings;
use crate::shortcuts::is_grant_without_topic;

/// What the link's clusters have. The catalog that judges it must be at least as new, because a link records a mirror or an
/// ACL before it creates one.
#[derive(Default)]
pub struct Reading {
    /// The destination's topics, without those of the brokers themselves.
    pub topics: ReadTopics,
    /// The destination's ACLs. They are empty if the link syncs none.
    pub acls: BTreeSet<Acl>,
    /// The source's ACLs, if it has responded.
    pub source_acls: Option<BTreeSet<Acl>>,
}

/// Returns true if the link needs a list, and may change it now.
pub fn is_kept(catalog: &Catalog, link: &Link) -> bool {
    let copies_new_things =
        AUTO_CREATE_ENABLE.is_enabled(&link.configs) || AclSettings::of(&link.configs).is_some();
    copies_new_things && !link.is_taken() && !catalog.routes().has_moved_clients(link)
}

/// Returns true if a topic of the destination belongs in the link's list. The link has no business outside its prefix.
pub fn is_listed(catalog: &Catalog, link: &Link, topic: &str) -> bool {
    topic.starts_with(link.prefix()) && !is_lockstep_topic(topic) && !catalog.routes().was_mirror(link, topic)
}

/// Returns true if the link's list already says that the topic has records, so that no offsets need to be read.
pub fn is_known_as_used(link: &Link, topic: &str) -> bool {
    link.homes.own.as_ref().is_some_and(|own| own.topics.get(topic) == Some(&OwnTopic::Used))
}

impl Reading {
    /// Returns the commands that bring the link's list up to date. An unchanged list needs none.
    pub fn commands(&self, catalog: &Catalog, link: &Link) -> Vec<Action> {
        let stored = link.homes.own.clone().unwrap_or_default();
        let mut topics = self.topics.clone();
        topics.retain(|topic, _| is_listed(catalog, link, topic));
        let guests = new_guests(catalog, link, &topics);
        let topics = differences(&stored.topics, topics);

        let closing: BTreeSet<Acl> = own_denies(catalog, &link.destination_cluster_id).collect();
        let at_source =
            self.source_acls.as_ref().map(|acls| ResourcePrefixes::of(&link.configs).at_destination(acls));
        let writers = Vec::from_iter(catalog.routes().arriving_at(&link.destination_cluster_id));
        let mut acls = BTreeMap::new();
        for acl in self.acls.difference(&closing) {
            let key = binding(acl);
            if !key.is_bounded()
                || writers.iter().any(|other| record::state(catalog, &other.id, &key).is_some())
            {
                continue;
            }
            let state = match &at_source {
                Some(at_source) if at_source.contains(acl) => OwnAcl::InBoth,
                Some(_) => OwnAcl::OnlyHere,
                None => stored.acls.get(&key).copied().unwrap_or(OwnAcl::OnlyHere),
            };
            acls.insert(key, state);
        }
        // The source's copy of a grant outlives its revocation, so the list remembers that the destination had the grant.
        let upstream = Vec::from_iter(catalog.routes().upstream(link));
        for (key, state) in stored.acls.iter().filter(|(_, state)| **state == OwnAcl::InBoth) {
            let is_copy = upstream.iter().any(|other| record::state(catalog, &other.id, key).is_some());
            let is_revoked = |acl: Acl| is_grant_without_topic(&acl) && !self.acls.contains(&acl);
            if is_copy && from_binding(key).is_some_and(is_revoked) {
                acls.insert(key.clone(), *state);
            }
        }
        let acls = differences(&stored.acls, acls);

        let has_other_fleet = self.has_other_fleet(catalog);
        let is_new = link.homes.own.is_none() || has_other_fleet != stored.has_other_fleet;
        let count = topics.len().max(acls.len()).div_ceil(OWN_CHANGES_MAX).max(usize::from(is_new));
        let (mut topics, mut acls) = (topics.chunks(OWN_CHANGES_MAX), acls.chunks(OWN_CHANGES_MAX));
        let command = |_| {
            let topics = topics.next().unwrap_or_default().to_vec();
            let acls = acls.next().unwrap_or_default().to_vec();
            Action::RecordOwnResources {
                link: link.id.clone(),
                changes: OwnChanges { topics, acls, has_other_fleet },
            }
        };
        let guests = self.guest_commands(catalog, link, &guests).into_iter();
        guests.chain((0..count).map(command)).chain(self.correction(catalog, link)).collect()
    }

    /// A guest leaves the list when it is deleted, or becomes a mirror.
    fn guest_commands(&self, catalog: &Catalog, link: &Link, new: &Topics) -> Vec<Action> {
        let is_over =
            |topic: &&Arc<str>| !self.topics.contains_key(*topic) || is_mirrored(catalog, link, topic);
        let removed = Vec::from_iter(link.guests.topics.iter().filter(is_over).cloned());
        let added = Vec::from_iter(new.iter().cloned());
        let count =
            added.len().max(removed.len()).div_ceil(OWN_CHANGES_MAX).max(link.guests.are_unlisted.into());
        let (mut added, mut removed) = (added.chunks(OWN_CHANGES_MAX), removed.chunks(OWN_CHANGES_MAX));
        let command = |number| Action::RecordGuests {
            link: link.id.clone(),
            added: added.next().unwrap_or_default().to_vec(),
            removed: removed.next().unwrap_or_default().to_vec(),
            is_complete: number == count,
        };
        (1..=count).map(command).collect()
    }

    /// Corrects the list that a way back leaves behind, if a recovered link may have made it without its source. An ACL
    /// leaves that list if the former source has it too, or if it was deleted, so that it would be new when it returns.
    fn correction(&self, catalog: &Catalog, back: &Link) -> Option<Action> {
        let Some(WayBack::Of(original)) = &back.homes.way_back else { return None };
        let original = catalog.links.get(original).filter(|link| link.ownership.generation > 0)?;
        let own = original.homes.own.as_ref().filter(|_| catalog.routes().has_moved_clients(original))?;
        let (settings, at_source) = (AclSettings::of(&back.configs)?, self.source_acls.as_ref()?);
        let writers = Vec::from_iter(catalog.routes().arriving_at(&back.destination_cluster_id));
        let closing = BTreeSet::from_iter(own_denies(catalog, &back.destination_cluster_id));
        let corrected =
            own.acls.iter().filter(|(_, state)| **state == OwnAcl::OnlyHere).filter_map(|(key, _)| {
                // A reading of very many ACLs has only the selected ones.
                let acl = from_binding(key).filter(|acl| settings.selects(acl))?;
                if !at_source.contains(&acl) {
                    // The way back knows the standby's new topics by the grants of its own writers.
                    let is_of_resident = grants_change(&acl) && !covers_a_mirror(back, &acl);
                    return (!is_of_resident).then(|| (key.clone(), None));
                }
                let is_in_both = self.acls.contains(&acl)
                    && !closing.contains(&acl)
                    && writers.iter().all(|other| record::state(catalog, &other.id, key).is_none());
                is_in_both.then(|| (key.clone(), Some(OwnAcl::InBoth)))
            });
        let acls = Vec::from_iter(corrected.take(OWN_CHANGES_MAX));
        (!acls.is_empty()).then(|| Action::RecordOwnResources {
            link: original.id.clone(),
            changes: OwnChanges { topics: Vec::new(), acls, has_other_fleet: own.has_other_fleet },
        })
    }

    fn has_other_fleet(&self, catalog: &Catalog) -> bool {
        let mut recorded_links = self.topics.keys().filter_map(|topic| recorded_link(topic));
        recorded_links.any(|id| !catalog.links.contains_key(&id))
    }
}

/// Returns those of the topics that have appeared under a copied pattern while the link's clients were at the destination.
fn new_guests(catalog: &Catalog, link: &Link, topics: &ReadTopics) -> Topics {
    let Some(before) = &link.homes.own else { return Topics::new() };
    let new = Topics::from_iter(topics.keys().filter(|topic| !before.topics.contains_key(*topic)).cloned());
    if new.is_empty() {
        return new;
    }
    let mut grants = record::written(catalog, &link.id);
    if !link.guests.are_unlisted {
        let moved = topics_with_clients(catalog, link);
        grants.retain(|acl| covers_any(acl, &moved));
    }
    // The clients' return has replaced their write patterns with literal grants.
    grants.retain(|acl| (acl.permission == Permission::Allow && is_topic_pattern(acl)) || grants_change(acl));
    grants.iter().flat_map(|grant| matching(&new, grant)).cloned().collect()
}

/// Returns the topics whose clients have moved to the destination on this link or a parallel one, also if their mirrors are
/// deleted.
fn topics_with_clients(catalog: &Catalog, link: &Link) -> Topics {
    let mut topics = Topics::new();
    for link in catalog.routes().parallel(link).chain([link]) {
        let left = catalog.acls.get(&link.id).into_iter().flat_map(|record| record.stopped.iter());
        topics.extend(left.filter(|(_, kind)| **kind == StopKind::Promote).map(|(topic, _)| topic.clone()));
        let stopped = link.mirrors.values().filter(|mirror| mirror.has_taken_clients());
        topics.extend(stopped.map(|mirror| mirror.name.clone()));
    }
    topics.retain(|topic| !is_mirrored(catalog, link, topic));
    topics
}

/// Returns the changes that lead from `stored` to as much of `wanted` as a list can hold. The removals come first.
fn differences<K: Ord + Clone, V: Copy + Eq>(
    stored: &PersistentMap<K, V>,
    wanted: BTreeMap<K, V>,
) -> Vec<(K, Option<V>)> {
    let wanted: BTreeMap<K, V> = wanted.into_iter().take(OWN_MAX).collect();
    let removed = stored.keys().filter(|key| !wanted.contains_key(key)).map(|key| (key.clone(), None));
    let changed = wanted.iter().filter(|(key, value)| stored.get(*key) != Some(*value));
    removed.chain(changed.map(|(key, value)| (key.clone(), Some(*value)))).collect()
}
