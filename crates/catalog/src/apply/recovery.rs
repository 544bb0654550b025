//! Rebuilds a link from its recovery record.

use std::sync::Arc;

use super::ApplyResult;
use super::events::Cause;
use crate::command::NewLink;
use crate::events::LinkName;
use crate::fill::FILL_EPOCHS_MAX;
use crate::homes::WayBack;
use crate::ownership::LinkOwnership;
use crate::recovery::{COUNTER_MARGIN, LinkRecord};
use crate::unfinished::UnfinishedStop;
use crate::{Action, Catalog, Cluster, CommandError, Feature, Link, LinkId, Outcome};

impl Catalog {
    pub(super) fn recover_link(
        &mut self,
        name: LinkName,
        record: &[u8],
        ownership: LinkOwnership,
        cause: &Cause,
    ) -> ApplyResult {
        let record = LinkRecord::decode(record)
            .map_err(|error| CommandError::Invalid { field: "record".into(), message: error.to_string() })?;
        let known = self.links.get(&record.link.id);
        let is_outdated = known.is_some_and(|known| known.stamps.outdated.is_some());
        if !is_outdated && known.is_some_and(|known| follows_directly(ownership, known.ownership)) {
            // Two requests to this fleet have overlapped. No other fleet had the link in between, so its state stays.
            self.link_mut(&record.link.id)?.ownership = ownership;
            return Ok(Outcome::Done);
        }
        // Work on a copy, so that no failover can find a part of the link. The clone copies only pointers.
        let mut changed = self.clone();
        if is_outdated {
            changed.delete_link(&record.link.id)?;
        }
        let source = record.source().map(|source| changed.register_source(source, cause)).transpose()?;
        let link = Link { name: name.name, destination: name.destination, source, ownership, ..record.link };
        changed.check_destination_of(&link)?;
        let new = NewLink {
            id: link.id.clone(),
            name: link.name.clone(),
            destination: link.destination.clone(),
            source: link.source.clone(),
            source_cluster_id: link.source_cluster_id.clone(),
            configs: link.own_configs(),
        };
        changed.apply_part(Action::CreateLink(new), cause)?;
        changed.add_entries_of(&link, record.rest);
        let link = Arc::new(for_new_fleet(link));
        changed.links.insert(link.id.clone(), link.clone());
        let recovered = changed.routes().opposite(&link).filter(|other| other.ownership.generation > 0);
        let related = Vec::from_iter(recovered.chain([&*link]).map(|related| related.id.clone()));
        if changed.supports(Feature::Migrated) {
            // The record is from a release, or from a fleet that still had a node of one.
            if link.defaulted.is_none() {
                changed.migrate(&related);
            }
            related.iter().try_for_each(|id| changed.rejoin_original(id))?;
        }
        *self = changed;
        Ok(Outcome::Done)
    }

    /// Lets a recovered way back use the list of its original again, which stays current for later trips.
    fn rejoin_original(&mut self, id: &LinkId) -> Result<(), CommandError> {
        let back = self.links.get(id).filter(|back| back.homes.way_back.is_some());
        let original = back.and_then(|back| self.links.get(&back.following.as_ref()?.original));
        if let Some(original) =
            original.filter(|link| link.homes.own.is_some() && link.homes.way_back.is_none())
        {
            let way_back = WayBack::Of(original.id.clone());
            self.link_mut(id)?.homes.way_back = Some(way_back);
        }
        Ok(())
    }

    /// Returns the source's name. An existing registration stays as it is, so a record cannot redirect a login.
    fn register_source(&mut self, source: &Cluster, cause: &Cause) -> Result<Arc<str>, CommandError> {
        if let Some(known) = self.clusters.values().find(|known| known.cluster_id == source.cluster_id) {
            return Ok(known.name.clone());
        }
        let Cluster { name, cluster_id, configs } = source.clone();
        if self.cluster(&name).is_some() {
            return Err(CommandError::Illegal(format!(
                "another cluster has the name '{name}' of the link's source; register the source under a free name \
                 with 'lockstep cluster create NAME --bootstrap-server HOST:PORT --cluster-id={cluster_id} --no-validate'"
            )));
        }
        self.apply_part(Action::CreateCluster { name: name.clone(), cluster_id, configs }, cause)?;
        Ok(name)
    }

    fn check_destination_of(&self, link: &Link) -> Result<(), CommandError> {
        let destination = self.clusters.get(&link.destination);
        if destination.is_some_and(|cluster| cluster.cluster_id != link.destination_cluster_id) {
            return Err(CommandError::Illegal(format!(
                "the record of link '{}' was written for Kafka cluster '{}', which is not '{}'",
                link.name, link.destination_cluster_id, link.destination
            )));
        }
        for other in self.links.values().filter(|other| other.destination == link.destination) {
            let mut topics = link.mirrors.keys().chain(link.kept_copies.keys());
            if let Some(topic) = topics.find(|topic| other.mirror_or_copy(topic).is_some()) {
                return Err(CommandError::exists(&format!("mirror topic (link '{}')", other.name), topic));
            }
        }
        Ok(())
    }

    fn add_entries_of(&mut self, link: &Link, rest: Catalog) {
        for (writer, state) in rest.denied_writers(link) {
            if self.deny(&link.destination_cluster_id, writer).is_none() {
                self.set_deny(link, writer.clone(), Some(state));
            }
        }
        for (topic, stop) in rest.unfinished.values().flat_map(|stops| &stops.topics) {
            self.store_unfinished(&link.key(topic), UnfinishedStop::clone(stop));
        }
        for (cluster_id, recorded) in &rest.write_blocks {
            let blocks = Arc::make_mut(self.write_blocks.entry(cluster_id.clone()).or_default());
            for (topic, block) in recorded.iter() {
                match blocks.get_mut(topic) {
                    Some(known) => known.mirrors.extend(block.mirrors.iter().cloned()),
                    None => drop(blocks.insert(topic.clone(), block.clone())),
                }
            }
        }
        for (cluster_id, tried) in rest.capabilities {
            if self.capabilities_of(&cluster_id).tried_at_ms.is_none() {
                self.capabilities.insert(cluster_id, tried);
            }
        }
        self.acls.extend(rest.acls);
        self.deleted_mirrors.extend(rest.deleted_mirrors);
        self.restored_offsets.extend(rest.restored_offsets);
        let unused_epoch = rest.fleet.deleted_epoch_max + u64::from(COUNTER_MARGIN);
        self.fleet.deleted_epoch_max = self.fleet.deleted_epoch_max.max(unused_epoch);
    }

    /// Ends the pause of a recovered link whose source is in use again. The clients could otherwise not return over it.
    pub(super) fn resume_recovered(&mut self, link: &Link, cause: &Cause) -> ApplyResult {
        if link.ownership.generation == 0 || !link.is_paused() {
            return Ok(Outcome::Unchanged);
        }
        let expected = self.link_mut(&link.id)?.own_configs();
        let mut configs = expected.clone();
        configs.remove(Link::PAUSED_KEY);
        self.apply_part(Action::AlterLinkConfigs { link: link.id.clone(), expected, configs }, cause)
    }
}

fn follows_directly(claimed: LinkOwnership, known: LinkOwnership) -> bool {
    known.generation.checked_add(1) == Some(claimed.generation)
        && known.taken.is_none_or(|takeover| takeover.generation == claimed.generation)
}

/// Pauses the link, and moves its counters past the values that the former fleet may have used.
fn for_new_fleet(mut link: Link) -> Link {
    link.configs.insert(Link::PAUSED_KEY.into(), "true".into());
    link.configs.insert(Link::RECOVERY_RECORD_KEY.into(), "true".into());
    link.cuts.term += u64::from(COUNTER_MARGIN);
    link.transactions.unchecked = None;
    if link.uses_cut() {
        link.cuts.obstacle = Some("it was rebuilt from its recovery record".into());
    }
    for mirror in link.mirrors.values_mut().chain(link.kept_copies.values_mut()) {
        for fill in
            Arc::make_mut(mirror).partitions.iter_mut().filter_map(|partition| partition.fill.as_mut())
        {
            fill.next_epoch = fill.next_epoch.saturating_add_unsigned(COUNTER_MARGIN).min(FILL_EPOCHS_MAX);
        }
    }
    link
}
