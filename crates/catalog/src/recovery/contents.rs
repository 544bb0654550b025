//! Selects what a record holds. The reader selects again, so a forged record can hold nothing else.

use std::sync::Arc;

use super::{COUNTER_MARGIN, LinkRecord};
use crate::cuts::{LinkCuts, MirrorCut, STAGING_PREFIX, Verdict};
use crate::homes::{LinkHomes, WayBack};
use crate::link_operation::{Operations, Phase};
use crate::revocations::Revocations;
use crate::risks::RiskKind;
use crate::schemas::SchemaSync;
use crate::single_replica::{ReplicaPhase, SingleReplica, SingleReplicas};
use crate::transactions::Transactions;
use crate::unfinished::UnfinishedStops;
use crate::write_blocks::{BlockState, WriteBlock};
use crate::writers::{FenceDecision, FenceReason, Writers};
use crate::{Catalog, Cluster, Link, MirrorStatus, MirrorTopic, PersistentMap};

/// Takes the name and the value of a link's or cluster's config, and returns true if a record may hold it.
pub type ConfigFilter = fn(&str, &str) -> bool;

type Mirrors = PersistentMap<Arc<str>, Arc<MirrorTopic>>;

/// The mirrors of the previous record. The next record converts only those that have changed.
#[derive(Default)]
pub struct RecordedMirrors {
    mirrors: Converted,
    kept_copies: Converted,
}

#[derive(Default)]
struct Converted {
    originals: Mirrors,
    recorded: Mirrors,
}

impl Converted {
    fn update(&mut self, current: &Mirrors) -> Mirrors {
        for change in current.changes_since(&self.originals) {
            match change.after {
                Some(mirror) => self.recorded.insert(change.key.clone(), Arc::new(of_mirror(mirror))),
                None => self.recorded.remove(change.key),
            };
        }
        self.originals = current.clone();
        self.recorded.clone()
    }
}

impl LinkRecord {
    pub fn of(catalog: &Catalog, link: &Link, keeps: ConfigFilter, previous: &mut RecordedMirrors) -> Self {
        let mut recorded = Link {
            mirrors: previous.mirrors.update(&link.mirrors),
            kept_copies: previous.kept_copies.update(&link.kept_copies),
            operations: of_operations(link),
            cuts: of_cuts(link),
            single_replicas: of_single_replicas(link),
            schemas: SchemaSync {
                term: 0,
                wanted_pass: 0,
                finished_pass: 0,
                error: None,
                ..link.schemas.clone()
            },
            manager: Default::default(),
            ownership: Default::default(),
            stamps: Default::default(),
            homes: of_homes(catalog, link),
            // These times order removals. A new fleet begins the waits again.
            abandoned_offsets: Default::default(),
            // The rescue link has no record. The copies stay, and can be rescued again.
            rescue: None,
            // The list can be as large as the record of ACLs, and no failover needs it.
            revocations: Revocations { acls: Default::default(), ..link.revocations },
            ..link.clone()
        };
        // The record holds no operation, so an unfinished revert is recorded as the stop that it would undo.
        for (name, topic) in link.running_operation().into_iter().flat_map(|running| &running.topics) {
            if let Some(stopped) = &topic.promoted
                && link.mirrors.get(name).is_some_and(|mirror| mirror.is_reverting)
            {
                recorded.mirrors.insert(name.clone(), Arc::new(of_mirror(stopped)));
            }
        }
        recorded.configs.retain(|name, value| keeps(name, value));
        recorded.risks.remove(&RiskKind::RecoveryRecordNotWritten);
        let rest = of_catalog(catalog, &recorded, keeps);
        Self { link: recorded, rest }
    }

    /// Returns the record without the lists that grow with the destination's own topics, ACLs and groups. A way back
    /// keeps the list of what it leaves behind.
    pub(super) fn without_lists(&self) -> Self {
        let mut link = self.link.clone();
        link.homes.own = None;
        link.homes.own_readers = Default::default();
        link.homes.acl_routes = Default::default();
        link.share_groups = Default::default();
        for mirror in link.mirrors.values_mut().filter(|mirror| mirror.offsets_at_stop.is_some()) {
            Arc::make_mut(mirror).offsets_at_stop = None;
        }
        Self { link, rest: self.rest.clone() }
    }
}

/// A way back takes a copy of its original's list, because that link may not be recovered.
fn of_homes(catalog: &Catalog, link: &Link) -> LinkHomes {
    let before = catalog.routes().left_behind(link).filter(|_| !link.mirrors.is_empty());
    LinkHomes {
        way_back: link.homes.way_back.as_ref().map(|_| WayBack::OfDeleted(before.cloned())),
        // The new fleet lacks the other links' mirrors, and those of the last seconds.
        knows_all_mirrors: false,
        ..link.homes.clone()
    }
}

/// No operation is recorded. It may have ended since, and the consent to its deletions must not come from a topic.
fn of_operations(link: &Link) -> Operations {
    let has_ended_auto_create = match link.running_operation() {
        Some(running) if running.phase == Phase::Held => running.had_ended_auto_create,
        _ => link.operations.has_ended_auto_create,
    };
    Operations { has_ended_auto_create, ..Operations::default() }
}

/// The copy may have ended since, so a new fleet only adds the replicas.
fn of_single_replicas(link: &Link) -> SingleReplicas {
    let own = link.single_replicas.iter().filter(|(topic, _)| link.mirrors.contains_key(*topic));
    let adding = |single: &SingleReplica| SingleReplica { phase: ReplicaPhase::Adding, ..single.clone() };
    own.map(|(topic, single)| (topic.clone(), Arc::new(adding(single)))).collect()
}

/// A cut changes every second, so the record has only what the removal of the staging topics needs.
fn of_cuts(link: &Link) -> LinkCuts {
    let prefix = format!("{STAGING_PREFIX}{}-", link.id);
    let own = link.cuts.staging_topics.iter().filter(|topic| topic.starts_with(&prefix));
    LinkCuts {
        term: rounded_up(link.cuts.term),
        staging_topics: own.cloned().collect(),
        ..LinkCuts::default()
    }
}

/// Returns an upper bound that rarely changes.
fn rounded_up(counter: u64) -> u64 {
    counter.checked_next_multiple_of(COUNTER_MARGIN.into()).unwrap_or(counter)
}

fn of_mirror(original: &MirrorTopic) -> MirrorTopic {
    let mut mirror = MirrorTopic {
        cut_outcomes: Default::default(),
        history: Default::default(),
        is_reverting: false,
        // The source may have returned and become production again since.
        return_block: None,
        manager: Default::default(),
        writers: Writers { fence: FenceDecision::Needed(FenceReason::Recovered), ..Writers::default() },
        ..original.clone()
    };
    if mirror.status == MirrorStatus::Stopped {
        mirror.writers.fence = original.writers.fence.clone();
    }
    // An unfinished set-up could delete or take over an existing topic. An ordinary one reports a conflict instead.
    if mirror.producer.is_none() {
        mirror.former_source = None;
        mirror.adopted = None;
        mirror.history_skip = None;
        mirror.kept_starts = Default::default();
    }
    if let Some(deletion) = &mut mirror.source_deletion {
        deletion.is_replacement_requested = false;
        deletion.is_deleting = false;
    }
    keep_only_a_final_stop(&mut mirror);
    // The wait may have ended since the record was written.
    if mirror.transactions == Transactions::Awaited {
        mirror.transactions = Transactions::Copied;
    }
    // A revision orders the commands of one fleet. Another fleet needs to know only whether there was any.
    if mirror.facts.revision > 1 {
        Arc::make_mut(&mut mirror.facts).revision = 1;
    }
    for partition in &mut mirror.partitions {
        partition.assignment = None;
        partition.lag_history = None;
        partition.fillers_revision = partition.fillers_revision.min(1);
    }
    mirror
}

fn keep_only_a_final_stop(mirror: &mut MirrorTopic) {
    let is_landing = mirror.is_landing();
    if let Some(stop) = &mut mirror.stop {
        stop.reversal = None;
        if is_landing {
            stop.fenced_at_ms = Some(stop.requested_at_ms);
            mirror.cut.verdict = Some(Verdict::Inconsistent("the fleet was lost during the failover".into()));
        }
    }
    if let Some(promotion) = mirror.stop.take_if(|stop| stop.fenced_at_ms.is_none()) {
        mirror.status = promotion.before;
    }
    match mirror.stop {
        // A failback needs the ranges that the failover has left out.
        Some(_) => mirror.cut.staging_topic = None,
        None => mirror.cut = MirrorCut::default(),
    }
}

fn of_catalog(catalog: &Catalog, link: &Link, keeps: ConfigFilter) -> Catalog {
    let id = &link.id;
    let mut rest = Catalog::default();
    // The transactional ids of reversed topics are derived from this number.
    rest.fleet.deleted_epoch_max = rounded_up(catalog.fleet.deleted_epoch_max);
    if let Some(source) = link.source.as_ref().and_then(|name| catalog.clusters.get(name)) {
        let mut source = Cluster::clone(source);
        source.configs.retain(|name, value| keeps(name, value));
        rest.clusters.insert(source.name.clone(), Arc::new(source));
    }
    if let Some(capabilities) = catalog.capabilities.get(&link.destination_cluster_id)
        && capabilities.tried_at_ms.is_some()
    {
        rest.capabilities.insert(link.destination_cluster_id.clone(), capabilities.clone());
    }
    rest.acls.extend(catalog.acls.get(id).map(|acls| (id.clone(), acls.clone())));
    rest.deleted_mirrors.extend(catalog.deleted_mirrors.get(id).map(|topics| (id.clone(), topics.clone())));
    for (key, offsets) in &catalog.restored_offsets {
        if key.link == *id
            && link.mirrors.get(&key.topic).is_some_and(|mirror| mirror.status != MirrorStatus::Stopped)
        {
            rest.restored_offsets.insert(key.clone(), offsets.clone());
        }
    }
    if let Some(stops) = catalog.unfinished.get(id) {
        let mut topics = stops.topics.clone();
        topics.retain(|topic, _| link.mirrors.get(topic).is_some_and(|mirror| mirror.is_fenced()));
        rest.unfinished.insert(id.clone(), Arc::new(UnfinishedStops { topics, ..Default::default() }));
    }
    for (writer, state) in catalog.denied_writers(link) {
        rest.set_deny(link, writer.clone(), Some(state));
    }
    for cluster_id in [&link.source_cluster_id, &link.destination_cluster_id] {
        for (topic, block) in catalog.blocks_at(cluster_id) {
            if let Some(block) = of_block(link, block) {
                let blocks = rest.write_blocks.entry(cluster_id.clone()).or_default();
                Arc::make_mut(blocks).insert(topic.clone(), block);
            }
        }
    }
    rest
}

/// A recovered link can lift its blocks, and places none.
fn of_block(link: &Link, block: &WriteBlock) -> Option<WriteBlock> {
    let state = match block.state {
        BlockState::Intended | BlockState::Placed => BlockState::Placed,
        BlockState::Lifting => BlockState::Lifting,
        BlockState::Requested | BlockState::Lifted => return None,
    };
    let mut mirrors = block.mirrors.clone();
    mirrors.retain(|mirror| mirror.link == link.id);
    let is_own = block.link == link.id || !mirrors.is_empty();
    is_own.then(|| WriteBlock { state, link: link.id.clone(), mirrors })
}
