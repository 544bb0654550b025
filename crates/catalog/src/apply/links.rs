//! Creates, alters and deletes links.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{ApplyResult, fillers, replace};
use crate::Feature;
use crate::command::{CommandError, NewLink, Outcome};
use crate::homes::LinkHomes;
use crate::latest::LatestTopics;
use crate::model::{Catalog, Cluster, Link, LinkId, MirrorStatus};

impl Catalog {
    pub(super) fn create_link(&mut self, new: NewLink) -> ApplyResult {
        let destination = self
            .clusters
            .get(&new.destination)
            .ok_or_else(|| CommandError::not_found("cluster", &new.destination))?;
        destination.check_is_direct("a destination")?;
        let destination_cluster_id = destination.cluster_id.clone();
        let links = self.links.values().filter(|link| link.destination == new.destination).count();
        if links >= destination.links_max() {
            return Err(CommandError::Illegal(format!(
                "cluster '{}' is already the destination of {links} links, and the limit is {}: raise its \
                 {} (lockstep cluster update {} --config {}=N)",
                new.destination,
                destination.links_max(),
                Cluster::LINKS_MAX_KEY,
                new.destination,
                Cluster::LINKS_MAX_KEY
            )));
        }
        if let Some(source) = &new.source
            && !self.clusters.contains_key(source)
        {
            return Err(CommandError::not_found("cluster", source));
        }
        if self.link_on(&new.destination, &new.name).is_some() {
            return Err(CommandError::exists("link", &new.name));
        }
        if self.links.contains_key(&new.id) {
            return Err(CommandError::exists("link id", &new.id.0));
        }
        if new.source_cluster_id == destination_cluster_id {
            return Err(CommandError::Invalid {
                field: "source_cluster_id".into(),
                message: format!(
                    "source and destination are the same Kafka cluster ({destination_cluster_id})"
                ),
            });
        }
        let link = self.draft_link(new, destination_cluster_id);
        self.links.insert(link.id.clone(), Arc::new(link));
        Ok(Outcome::Done)
    }

    /// Returns the link that its creation would store.
    pub fn draft_link(&self, new: NewLink, destination_cluster_id: Arc<str>) -> Link {
        let NewLink { id, name, destination, source, source_cluster_id, configs } = new;
        let homes = LinkHomes { knows_all_mirrors: self.supports(Feature::Homes), ..LinkHomes::default() };
        self.with_defaults(Link {
            id,
            name,
            destination,
            source,
            source_cluster_id,
            destination_cluster_id,
            configs,
            homes,
            ..Link::default()
        })
    }

    /// Gives a new link the defaults that it gets in this fleet.
    pub fn with_defaults(&self, link: Link) -> Link {
        if self.supports(Feature::SafeDefaults) { link.with_defaults() } else { link }
    }

    pub(super) fn create_link_both_ways(&mut self, forward: NewLink, reverse: NewLink) -> ApplyResult {
        let is_reverse = forward.name == reverse.name
            && forward.source.as_ref() == Some(&reverse.destination)
            && reverse.source.as_ref() == Some(&forward.destination);
        if !is_reverse {
            return Err(CommandError::Illegal(format!(
                "link '{}' is not the reverse of the other link: both need the same name, with source and \
                 destination swapped",
                reverse.name
            )));
        }
        // Work on a copy, so that both links are created or neither. The clone copies only pointers.
        let mut changed = self.clone();
        changed.create_link(forward)?;
        changed.create_link(reverse)?;
        *self = changed;
        Ok(Outcome::Done)
    }

    pub(super) fn alter_link_configs(
        &mut self,
        id: LinkId,
        expected: BTreeMap<String, String>,
        configs: BTreeMap<String, String>,
        at_ms: i64,
    ) -> ApplyResult {
        let tracks_fillers = self.supports(Feature::Fillers);
        let link = self.link_mut(&id)?;
        if link.own_configs() != expected {
            return Err(CommandError::Stale(format!("link '{}'", link.name)));
        }
        let Link { configs, defaulted, kept_users, .. } = link.with_own_configs(configs);
        link.prepare_schemas(&configs)?;
        link.kept_users = kept_users;
        link.has_used_filler_records |=
            tracks_fillers && fillers::replaces_record_method(&link.configs, &configs);
        // Only a change of the key restarts auto-create, so applying the same configs again does not.
        let [was_on, is_on] =
            [&link.configs, &configs].map(|configs| crate::model::is_enabled(configs, Link::AUTO_CREATE_KEY));
        link.operations.has_ended_auto_create &= was_on || !is_on || link.running_operation().is_some();
        link.prepare_ordering(&configs);
        link.prepare_first_copies(&configs);
        link.prepare_cuts(&configs, at_ms);
        let outcomes = [replace(&mut link.configs, configs), replace(&mut link.defaulted, defaulted)];
        if !link.keeps_record() {
            (link.stamps.expects_record, link.stamps.outdated) = (false, None);
        }
        if !link.starts_at_latest() {
            link.latest_topics = None;
        }
        if !self.tracks_deleted_mirrors(&id) {
            self.deleted_mirrors.remove(&id);
            self.link_mut(&id)?.deleted_mirror_ids.clear();
        }
        Ok(if outcomes.contains(&Outcome::Done) { Outcome::Done } else { Outcome::Unchanged })
    }

    pub(super) fn record_latest_topics(&mut self, id: &LinkId, topics: LatestTopics) -> ApplyResult {
        let link = self.link_mut(id)?;
        if !link.lacks_latest_topics() || !topics.is_bounded() {
            return Ok(Outcome::Unchanged);
        }
        link.latest_topics = Some(topics);
        Ok(Outcome::Done)
    }

    pub(super) fn delete_link(&mut self, id: &LinkId) -> ApplyResult {
        let link = self.links.get(id).ok_or_else(|| CommandError::not_found("link", &id.0))?;
        let link = link.clone();
        if link.is_taken() {
            self.forget_taken_mirrors(&link)?;
        } else {
            check_has_ended(&link)?;
        }
        // No client has moved with a rescue link.
        if link.rescues.is_none() {
            self.pass_on_homes(&link);
            link.mirrors.keys().for_each(|topic| self.pass_on_departure(&link.key(topic)));
        }
        self.links.remove(id);
        self.acls.remove(id);
        self.unfinished.remove(id);
        self.forget_blocks_without_acl(id);
        self.forget_denies(id);
        self.deleted_mirrors.remove(id);
        Ok(Outcome::Done)
    }
}

fn check_has_ended(link: &Link) -> Result<(), CommandError> {
    link.check_has_no_rescue()?;
    let mut mirroring = link.mirrors.values().filter(|m| m.status != MirrorStatus::Stopped).peekable();
    if let Some(first) = mirroring.peek().map(|m| m.name.clone()) {
        let by = format!(
            "{} mirror topic(s) not STOPPED, first '{first}'; promote, fail over or delete them first",
            mirroring.count()
        );
        return Err(CommandError::InUse { what: "link".into(), name: link.name.to_string(), by });
    }
    link.check_schemas_released()
}
