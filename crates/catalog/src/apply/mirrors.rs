//! Creates mirror topics and adds partitions to them. `lifecycle` changes their status.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{ApplyResult, PARTITIONS_MAX};
use crate::Feature;
use crate::command::{CommandError, NewMirror, Outcome};
use crate::model::{Catalog, Link, MirrorKey, MirrorPartition, MirrorStatus, MirrorTopic, TopicId};
use crate::transactions::Transactions;

impl Catalog {
    /// `replaces` is true if the caller removes the link's mirror of that name first.
    pub(super) fn check_new_mirror(&self, new: &NewMirror, replaces: bool) -> Result<(), CommandError> {
        let topic = &new.mirror.topic;
        if !(1..=PARTITIONS_MAX).contains(&new.partitions) {
            let message =
                format!("a mirror topic must have 1 to {PARTITIONS_MAX} partitions, not {}", new.partitions);
            return Err(CommandError::Invalid { field: "partitions".into(), message });
        }
        for copy in self.copies_used_by(new).iter().filter_map(|key| self.kept_copy(key)) {
            super::deleted_topics::check_is_not_deleting(copy)?;
        }
        let destination = self.links.get(&new.mirror.link).map(|l| l.destination.clone());
        let same_destination = |l: &&Arc<Link>| Some(&l.destination) == destination.as_ref();
        if let Some(other) = self
            .links
            .values()
            .filter(same_destination)
            .find(|l| l.mirrors.contains_key(topic) && !(replaces && l.id == new.mirror.link))
        {
            return Err(CommandError::exists(&format!("mirror topic (link '{}')", other.name), topic));
        }
        Ok(())
    }

    /// Keeps an original from becoming the mirror of its own mirror, which would duplicate its records. Only a failback
    /// may turn a route around.
    pub(super) fn check_closes_no_loop(&self, new: &NewMirror) -> Result<(), CommandError> {
        match self.find_mirror_cycle(new).filter(|_| self.supports(Feature::SafeDefaults)) {
            None => Ok(()),
            Some(link) => Err(CommandError::Illegal(format!(
                "topic '{}' cannot become a mirror, because link '{}' mirrors it to the requested source topic; run \
                 'mirror reverse-and-start' on that link to swap the two",
                new.mirror.topic, link.name
            ))),
        }
    }

    pub(super) fn create_mirror(&mut self, new: NewMirror, at_ms: i64) -> ApplyResult {
        self.check_new_mirror(&new, false)?;
        for key in self.copies_used_by(&new) {
            self.link_mut(&key.link)?.kept_copies.remove(&key.topic);
        }
        let topic = new.mirror.topic.clone();
        let is_ordered = self.links.get(&new.mirror.link).is_some_and(|link| link.orders_offsets());
        let may_wait = self.links.get(&new.mirror.link).is_some_and(|link| link.is_preparing);
        // The applications of a stopped mirror go on with their transactions there.
        let has_transactions = self.links.get(&new.mirror.link).is_some_and(|link| {
            let mut earlier = self.routes().mirrors_at(&link.source_cluster_id, &new.source_topic);
            earlier.any(|hop| hop.mirror.is_fenced() && hop.mirror.transactions != Transactions::Unseen)
        });
        let mirror = MirrorTopic {
            name: topic.clone(),
            source_topic: new.source_topic,
            source_topic_id: new.source_topic_id,
            destination_topic_id: TopicId::NONE,
            replication_factor: new.replication_factor,
            configs: new.configs.into(),
            status: MirrorStatus::PendingMirror,
            status_since_ms: at_ms,
            producer: None,
            stop: None,
            partitions: vec![MirrorPartition::default(); new.partitions as usize].into(),
            history: Default::default(),
            former_source: None,
            is_reverting: false,
            offsets_at_stop: None,
            acls_as_of_ms: None,
            kept_starts: Default::default(),
            history_skip: None,
            whereabouts: Default::default(),
            adopted: None,
            overridden_source_configs: Default::default(),
            replaced_configs: Default::default(),
            risks: Default::default(),
            facts: Default::default(),
            ordering: crate::ordering::MirrorOrdering::new(is_ordered),
            preparation: may_wait.then(Arc::default),
            cut: Default::default(),
            manager: self.manager_of_new_mirror(&new.mirror.link),
            writers: self.new_writers(),
            cut_outcomes: Default::default(),
            source_deletion: None,
            late_block: None,
            has_rebuilt_source: false,
            return_block: None,
            hiding: None,
            source_epochs: Arc::default(),
            delayed: Arc::default(),
            transactions: Transactions::Unseen,
        };
        let link = self.link_mut(&new.mirror.link)?;
        link.mirrors.insert(topic.clone(), Arc::new(mirror));
        if has_transactions {
            link.record_transactions(&topic);
        }
        self.forget_stopped(&new.mirror);
        self.forget_own_topic(&new.mirror);
        self.forget_unfinished_of_topic(&new.mirror);
        self.unblock_destination(&new.mirror);
        Ok(Outcome::Done)
    }

    pub(super) fn add_partitions(
        &mut self,
        key: &MirrorKey,
        partitions: u32,
        starts: &BTreeMap<i32, i64>,
    ) -> ApplyResult {
        let mirror = self.mirror_mut(key)?;
        if mirror.is_fenced() || mirror.is_landing() {
            return Err(CommandError::Stale(format!("mirror topic '{}'", mirror.name)));
        }
        let current = mirror.partitions.len();
        if partitions > PARTITIONS_MAX {
            let message =
                format!("a mirror topic can have at most {PARTITIONS_MAX} partitions, not {partitions}");
            return Err(CommandError::Invalid { field: "partitions".into(), message });
        }
        match (partitions as usize).cmp(&current) {
            std::cmp::Ordering::Less => Err(CommandError::Stale(format!("mirror topic '{}'", mirror.name))),
            std::cmp::Ordering::Equal => Ok(Outcome::Unchanged),
            std::cmp::Ordering::Greater => {
                for index in current as i32..partitions as i32 {
                    let prefix =
                        starts.get(&index).map(|start| crate::Prefix { log_start: *start, settled: true });
                    mirror.partitions.push(MirrorPartition { prefix, ..MirrorPartition::default() });
                }
                mirror.release();
                Ok(Outcome::Done)
            }
        }
    }
}
