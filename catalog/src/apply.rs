//! `apply`: the only way the catalog changes. Total and deterministic; a refusal changes nothing.

mod acls;
mod adoption;
mod events;
mod fail_back;
mod fleet;
mod itself;
mod life;
mod ownership;
mod writers;

use std::ops::Range;
use std::sync::Arc;

use crate::command::{Action, Command, NewLink, NewMirror, Outcome, Refusal};
use crate::fill::{Fill, FillIdentity};
use crate::model::{
    Catalog, Cluster, KeylessRecords, Link, LinkId, LostOffsets, MirrorKey, MirrorPartition, MirrorStatus,
    MirrorTopic, Parted, Prefix, TopicId,
};

pub use fleet::{JOIN_TOKENS_MAX, REMOVED_MAX};
pub use itself::FORGOTTEN_MAX;

/// Mirror partitions in a topic, at most: what a Kafka topic can reasonably have, and a bound on
/// what one command can make the catalog grow by.
pub const PARTITIONS_MAX: u32 = 100_000;

/// From this level on every member counts a destination's links.
const LIMITED_FROM_LEVEL: u32 = 4;
/// Members below it let a mirror that is behind its fence have further identities to fill gaps with.
const FILLS_END_FROM_LEVEL: u32 = 10;

type Applied = Result<Outcome, Refusal>;

impl Catalog {
    /// Applies one committed command. On `Err` the catalog is as it was.
    pub fn apply(&mut self, command: Command) -> Applied {
        let at_ms = command.at_ms;
        let (through, action) = events::asked(command.action)?;
        let watched = self.watch(through, &action);
        let stops = match &action {
            Action::MirrorStopped { mirror, .. } => Some(mirror.clone()),
            _ => None,
        };
        let outcome = self.change(action, at_ms)?;
        if let Some(watched) = watched {
            self.record(watched, &outcome, at_ms);
        }
        if let Some(mirror) = stops {
            self.go_on_with_reversal(&mirror, at_ms);
        }
        Ok(outcome)
    }

    fn change(&mut self, action: Action, at_ms: i64) -> Applied {
        match action {
            Action::StartNode { node, name } => self.start_node(node, name),
            Action::CreateCluster { name, cluster_id, configs } => {
                self.create_cluster(Cluster { name, cluster_id, configs })
            }
            Action::UpdateCluster { name, expected, configs } => {
                let cluster =
                    self.clusters.get_mut(&name).ok_or_else(|| Refusal::not_found("cluster", &name))?;
                if cluster.configs != expected {
                    return Err(Refusal::Stale(format!("cluster '{name}'")));
                }
                Ok(replace(&mut Arc::make_mut(cluster).configs, configs))
            }
            Action::DeleteCluster { name } => self.delete_cluster(&name),
            Action::CreateLink(link) => self.create_link(link),
            Action::CreateLinkBothWays { there, back } => self.create_link_both_ways(there, back),
            Action::AlterLinkConfigs { link: id, expected, configs } => {
                let link = self.link_mut(&id)?;
                if link.configs != expected {
                    return Err(Refusal::Stale(format!("link '{}'", link.name)));
                }
                let outcome = replace(&mut link.configs, configs);
                if !self.remembers(&id) {
                    self.forgotten.remove(&id);
                }
                Ok(outcome)
            }
            Action::DeleteLink { link } => self.delete_link(&link),
            Action::CreateMirror(mirror) => self.create_mirror(mirror, at_ms),
            Action::MirrorReady { mirror, .. } if self.mirror(&mirror).is_some_and(|m| m.is_unproven()) => {
                Err(Refusal::Stale(format!("mirror topic '{}'", mirror.topic)))
            }
            Action::MirrorReady { mirror, destination_topic_id, producer } => {
                self.mirror_ready(&mirror, destination_topic_id, producer, at_ms)
            }
            Action::Assign { moves } => self.assign(&moves),
            Action::FailPartition { mirror, partition, assignment_epoch, failure } => {
                self.fail_partition(&mirror, partition, assignment_epoch, failure, at_ms)
            }
            Action::FailMirror { mirror, failure } => self.fail_mirror(&mirror, failure, at_ms),
            Action::PauseMirror { mirror } => self.pause_mirror(&mirror, at_ms),
            Action::ResumeMirror { mirror } => self.resume_mirror(&mirror, at_ms),
            Action::DeleteMirror { mirror } => self.delete_mirror(&mirror),
            Action::AbandonMirror { mirror } => self.abandon_mirror(&mirror),
            Action::AddPartitions { mirror, partitions } => self.add_partitions(&mirror, partitions),
            Action::SetPrefix { mirror, partition, assignment_epoch, log_start } => {
                self.set_prefix(&mirror, partition, assignment_epoch, log_start)
            }
            Action::SettlePrefix { mirror, partition, log_start } => {
                self.settle_prefix(&mirror, partition, log_start)
            }
            Action::BeginFill { mirror, partition, assignment_epoch, identity } => {
                self.begin_fill(&mirror, partition, assignment_epoch, identity)
            }
            Action::MissDeletions { mirror, partition, assignment_epoch, missed } => {
                let partition = self.owned_partition(&mirror, partition, assignment_epoch)?;
                let first = partition.missed.unwrap_or(missed);
                Ok(replace(&mut partition.missed, Some(first)))
            }
            Action::LoseOffsets { mirror, partition, assignment_epoch, offsets } => {
                let partition = self.owned_partition(&mirror, partition, assignment_epoch)?;
                Ok(lose(&mut partition.lost, &offsets, at_ms))
            }
            Action::MendPartition { mirror, partition, assignment_epoch } => {
                let partition = self.owned_partition(&mirror, partition, assignment_epoch)?;
                // It may have failed for that again since, and this be told late.
                let is_mended = partition.failure.as_ref().and_then(Parted::of).is_none();
                Ok(if is_mended { replace(&mut partition.parted, None) } else { Outcome::Unchanged })
            }
            Action::RecordHeld { mirror, assignment_epoch, at_source } => {
                self.owned_partition(&mirror, 0, assignment_epoch)?;
                Ok(replace(&mut self.mirror_mut(&mirror)?.held_at_source, at_source))
            }
            Action::RecordLags { node, lags } => Ok(self.record_lags(node, lags)),
            Action::ReportLink { link, report, .. } => self.report_link(&link, report.state),
            Action::FoundFleet { fleet, authority } => self.found_fleet(fleet, authority),
            Action::RecordStart { node, description } => self.record_start(node, description),
            Action::AdmitNode { node, description, token } => {
                self.admit_node(node, description, token, at_ms)
            }
            Action::SetDuty { node, duty } => self.set_duty(node, duty),
            Action::RemoveNode { node, lost } => self.remove_node(node, lost, at_ms),
            Action::IssueToken { id, token } => self.issue_token(id, token, at_ms),
            Action::AddAuthority { authority } => self.add_authority(authority),
            Action::RemoveAuthority { certificate } => self.remove_authority(&certificate),
            Action::HandOver { moves } => self.hand_over(&moves),
            Action::Release { node, released } => self.release(node, &released),
            Action::PromoteMirror { mirror } => self.promote(&mirror, at_ms),
            Action::CancelPromotion { mirror } => self.cancel_promotion(&mirror, at_ms),
            Action::FailOverMirror { mirror } => self.fail_over(&mirror, at_ms),
            Action::FenceMirror { mirror, producer, asked_at_ms } => {
                self.fence(&mirror, producer, asked_at_ms, at_ms)
            }
            Action::MirrorStopped { mirror, producer, assignment_epoch, ends, remarks } => {
                self.stopped(&mirror, (producer, assignment_epoch), (ends, remarks), at_ms)
            }
            Action::RecordAcls { link, as_of_ms, changes } => self.record_acls(&link, as_of_ms, changes),
            Action::CreateMirrorByItself(mirror) => self.create_mirror_by_itself(mirror, at_ms),
            Action::FailBack(asked) => self.fail_back(asked, at_ms),
            Action::AdoptTopic { mirror, topic_id, ends } => self.adopt(mirror, topic_id, ends, at_ms),
            Action::AdoptionProven { mirror, round, producer } => {
                self.adoption_proven(&mirror, round, producer, at_ms)
            }
            Action::AcknowledgeStops { node, stops } => Ok(self.acknowledge_stops(node, &stops)),
            Action::DecideFence { mirror, producer } => self.decide_fence(&mirror, producer),
            Action::RecordSourceEnds { ends } => Ok(self.record_source_ends(ends)),
            Action::SkipKeylessRecords { mirror, partition, assignment_epoch, count, offsets } => {
                let partition = self.owned_partition(&mirror, partition, assignment_epoch)?;
                Ok(count_keyless(&mut partition.keyless, count, &offsets))
            }
            Action::SavePositions { link, updates } => self.save_positions(&link, updates, at_ms),
            Action::RecordEarlyDeletions { mirror, producer, partitions } => {
                let mirror = self.same_mirror(&mirror, producer)?;
                let mut outcome = Outcome::Unchanged;
                for (index, deleted) in partitions {
                    if let Some(partition) = mirror.partitions.get_mut(index as usize)
                        && replace(&mut partition.deleted_early, deleted) == Outcome::Done
                    {
                        outcome = Outcome::Done;
                    }
                }
                Ok(outcome)
            }
            // Taken off before.
            Action::Asked { .. } => Err(events::asked_twice()),
        }
    }

    fn link_mut(&mut self, id: &LinkId) -> Result<&mut Link, Refusal> {
        self.links.get_mut(id).map(Arc::make_mut).ok_or_else(|| Refusal::not_found("link", &id.0))
    }

    fn mirror_mut(&mut self, key: &MirrorKey) -> Result<&mut MirrorTopic, Refusal> {
        let mirror = self.link_mut(&key.link)?.mirrors.get_mut(&key.topic);
        mirror.map(Arc::make_mut).ok_or_else(|| Refusal::not_found("mirror topic", &key.topic))
    }

    fn create_cluster(&mut self, cluster: Cluster) -> Applied {
        if self.clusters.contains_key(&cluster.name) {
            return Err(Refusal::exists("cluster", &cluster.name));
        }
        if let Some(other) = self.clusters.values().find(|c| c.cluster_id == cluster.cluster_id) {
            let what = format!(
                "cluster with Kafka cluster id {} (registered as '{}')",
                cluster.cluster_id, other.name
            );
            return Err(Refusal::exists(&what, &cluster.name));
        }
        self.clusters.insert(cluster.name.clone(), Arc::new(cluster));
        Ok(Outcome::Done)
    }

    fn delete_cluster(&mut self, name: &Arc<str>) -> Applied {
        let uses = |l: &&Arc<Link>| l.destination == *name || l.source.as_ref() == Some(name);
        if let Some(link) = self.links.values().find(uses) {
            let by = format!("link '{}' on '{}'; delete the link first", link.name, link.destination);
            return Err(Refusal::InUse { what: "cluster".into(), name: name.to_string(), by });
        }
        self.clusters.remove(name).ok_or_else(|| Refusal::not_found("cluster", name))?;
        Ok(Outcome::Done)
    }

    fn create_link(&mut self, new: NewLink) -> Applied {
        let destination = self
            .clusters
            .get(&new.destination)
            .ok_or_else(|| Refusal::not_found("cluster", &new.destination))?;
        let destination_cluster_id = destination.cluster_id.clone();
        let links = self.links.values().filter(|link| link.destination == new.destination).count();
        // Members of older builds take any number.
        if links >= destination.links_max() && self.level() >= LIMITED_FROM_LEVEL {
            return Err(Refusal::Illegal(format!(
                "cluster '{}' is the destination of {links} links already, and {} are allowed: raise its {} \
                 (lockstep cluster update {} --config {}=N)",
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
            return Err(Refusal::not_found("cluster", source));
        }
        if self.link_on(&new.destination, &new.name).is_some() {
            return Err(Refusal::exists("link", &new.name));
        }
        if self.links.contains_key(&new.id) {
            return Err(Refusal::exists("link id", &new.id.0));
        }
        if new.source_cluster_id == destination_cluster_id {
            return Err(Refusal::Invalid {
                field: "source_cluster_id".into(),
                message: format!(
                    "source and destination are the same Kafka cluster ({destination_cluster_id})"
                ),
            });
        }
        let link = Link {
            id: new.id.clone(),
            name: new.name,
            destination: new.destination,
            source: new.source,
            source_cluster_id: new.source_cluster_id,
            destination_cluster_id,
            configs: new.configs,
            mirrors: Default::default(),
        };
        self.links.insert(new.id, Arc::new(link));
        Ok(Outcome::Done)
    }

    fn create_link_both_ways(&mut self, there: NewLink, back: NewLink) -> Applied {
        let leads_back = there.name == back.name
            && there.source.as_ref() == Some(&back.destination)
            && back.source.as_ref() == Some(&there.destination);
        if !leads_back {
            return Err(Refusal::Illegal(format!("link '{}' doesn't lead back", back.name)));
        }
        // Both or none. A copy is one of pointers.
        let mut changed = self.clone();
        changed.create_link(there)?;
        changed.create_link(back)?;
        *self = changed;
        Ok(Outcome::Done)
    }

    fn delete_link(&mut self, id: &LinkId) -> Applied {
        let link = self.links.get(id).ok_or_else(|| Refusal::not_found("link", &id.0))?;
        let mut mirroring = link.mirrors.values().filter(|m| m.status != MirrorStatus::Stopped).peekable();
        if let Some(first) = mirroring.peek().map(|m| m.name.clone()) {
            let by = format!(
                "{} mirror topic(s) not STOPPED, first '{first}'; promote, fail over or delete them first",
                mirroring.count()
            );
            return Err(Refusal::InUse { what: "link".into(), name: link.name.to_string(), by });
        }
        self.links.remove(id);
        self.acls.remove(id);
        self.forgotten.remove(id);
        Ok(Outcome::Done)
    }

    fn create_mirror(&mut self, new: NewMirror, at_ms: i64) -> Applied {
        let topic = new.mirror.topic.clone();
        if !(1..=PARTITIONS_MAX).contains(&new.partitions) {
            let message = format!("{} partitions; a mirror topic has 1 to {PARTITIONS_MAX}", new.partitions);
            return Err(Refusal::Invalid { field: "partitions".into(), message });
        }
        let destination = self.links.get(&new.mirror.link).map(|l| l.destination.clone());
        let same_destination = |l: &&Arc<Link>| Some(&l.destination) == destination.as_ref();
        if let Some(other) =
            self.links.values().filter(same_destination).find(|l| l.mirrors.contains_key(&topic))
        {
            return Err(Refusal::exists(&format!("mirror topic (link '{}')", other.name), &topic));
        }
        let mirror = MirrorTopic {
            name: topic.clone(),
            source_topic: new.source_topic,
            source_topic_id: new.source_topic_id,
            destination_topic_id: TopicId::NONE,
            replication_factor: new.replication_factor,
            configs: new.configs,
            status: MirrorStatus::PendingMirror,
            status_since_ms: at_ms,
            producer: None,
            stop: None,
            partitions: vec![MirrorPartition::default(); new.partitions as usize],
            history: Default::default(),
            former: None,
            adopted: None,
            held_at_source: Default::default(),
            writers: self.new_writers(),
        };
        self.link_mut(&new.mirror.link)?.mirrors.insert(topic, Arc::new(mirror));
        self.forget_stopped(&new.mirror);
        Ok(Outcome::Done)
    }

    fn set_prefix(&mut self, key: &MirrorKey, index: u32, epoch: u64, log_start: i64) -> Applied {
        let partition = self.owned_partition(key, index, epoch)?;
        // It only rises: what lies below was promised to be cut.
        if partition.prefix.is_some_and(|p| log_start < p.log_start) {
            return Err(stale_partition(key, index));
        }
        if partition.prefix.is_some_and(|p| p.log_start == log_start) {
            return Ok(Outcome::Unchanged);
        }
        partition.prefix = Some(Prefix { log_start, settled: false });
        Ok(Outcome::Done)
    }

    fn settle_prefix(&mut self, key: &MirrorKey, index: u32, log_start: i64) -> Applied {
        let mirror = self.mirror_mut(key)?;
        let prefix = mirror.partitions.get_mut(index as usize).and_then(|p| p.prefix.as_mut());
        match prefix.filter(|p| p.log_start == log_start) {
            Some(prefix) => Ok(replace(&mut prefix.settled, true)),
            None => Err(stale_partition(key, index)),
        }
    }

    fn begin_fill(
        &mut self,
        key: &MirrorKey,
        index: u32,
        assignment_epoch: u64,
        identity: FillIdentity,
    ) -> Applied {
        // The stop that goes on fences those that it knew of.
        let is_fenced = self.mirror(key).is_some_and(|mirror| mirror.is_fenced());
        if is_fenced && self.level() >= FILLS_END_FROM_LEVEL {
            return Err(stale_partition(key, index));
        }
        let partition = self.owned_partition(key, index, assignment_epoch)?;
        let taken = Fill::taken(partition.fill.as_ref(), identity);
        partition.fill = Some(taken.ok_or_else(|| stale_partition(key, index))?);
        Ok(Outcome::Done)
    }

    /// While that assignment is its.
    fn owned_partition(
        &mut self,
        key: &MirrorKey,
        index: u32,
        assignment_epoch: u64,
    ) -> Result<&mut MirrorPartition, Refusal> {
        let partition = self.mirror_mut(key)?.partitions.get_mut(index as usize);
        let is_its =
            |p: &&mut MirrorPartition| p.assignment.as_ref().is_some_and(|a| a.epoch == assignment_epoch);
        partition.filter(is_its).ok_or_else(|| stale_partition(key, index))
    }

    fn add_partitions(&mut self, key: &MirrorKey, partitions: u32) -> Applied {
        let mirror = self.mirror_mut(key)?;
        if mirror.is_fenced() {
            return Err(Refusal::Stale(format!("mirror topic '{}'", mirror.name)));
        }
        let now = mirror.partitions.len();
        if partitions > PARTITIONS_MAX {
            let message = format!("{partitions} partitions; a mirror topic has at most {PARTITIONS_MAX}");
            return Err(Refusal::Invalid { field: "partitions".into(), message });
        }
        match (partitions as usize).cmp(&now) {
            std::cmp::Ordering::Less => Err(Refusal::Stale(format!("mirror topic '{}'", mirror.name))),
            std::cmp::Ordering::Equal => Ok(Outcome::Unchanged),
            std::cmp::Ordering::Greater => {
                mirror.partitions.resize_with(partitions as usize, MirrorPartition::default);
                Ok(Outcome::Done)
            }
        }
    }
}

fn stale_partition(key: &MirrorKey, index: u32) -> Refusal {
    Refusal::Stale(format!("mirror topic '{}' partition {index}", key.topic))
}

/// What was told before isn't counted again.
fn lose(lost: &mut Option<LostOffsets>, offsets: &Range<i64>, at_ms: i64) -> Outcome {
    let from = lost.map_or(offsets.start, |known| offsets.start.max(known.last + 1));
    let Ok(more @ 1..) = u64::try_from(offsets.end.saturating_sub(from)) else { return Outcome::Unchanged };
    let count = lost.map_or(0, |known| known.count).saturating_add(more);
    *lost = Some(LostOffsets { count, last: offsets.end - 1, at_ms });
    Outcome::Done
}

fn count_keyless(keyless: &mut Option<KeylessRecords>, count: u64, offsets: &Range<i64>) -> Outcome {
    if offsets.is_empty() || keyless.is_some_and(|known| offsets.start <= known.last) {
        return Outcome::Unchanged;
    }
    let count = keyless.map_or(0, |known| known.count).saturating_add(count);
    *keyless = Some(KeylessRecords { count, last: offsets.end - 1 });
    Outcome::Done
}

fn replace<T: PartialEq>(slot: &mut T, value: T) -> Outcome {
    if *slot == value {
        return Outcome::Unchanged;
    }
    *slot = value;
    Outcome::Done
}
