//! The topics whose first copy runs with one replica, because markers then need no replication (ADR 13).
//!
//! An entry is recorded before the topic is changed. It outlasts its mirror, until all replicas are in sync.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::topic_checks::TopicLayout;
use crate::{Link, ProducerIdentity, TopicId};

/// The entries of one link, by mirror topic.
pub type SingleReplicas = BTreeMap<Arc<str>, Arc<SingleReplica>>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SingleReplica {
    /// The identity of the mirror for which the entry was made.
    pub producer: ProducerIdentity,
    pub topic_id: TopicId,
    /// The replicas that the destination has given to each partition.
    pub replicas: Vec<Vec<i32>>,
    /// The topic's `min.insync.replicas` before Lockstep's change.
    pub min_in_sync: u32,
    /// False if the topic has that value from its brokers, so that restoring it means a reset.
    pub is_min_set_on_topic: bool,
    pub phase: ReplicaPhase,
}

/// The phases only advance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ReplicaPhase {
    Removing,
    Copying,
    Adding,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaStep {
    Begin(Arc<SingleReplica>),
    Advance(ProducerIdentity, ReplicaPhase),
    End(ProducerIdentity),
}

impl SingleReplica {
    pub fn factor(&self) -> usize {
        self.replicas.iter().map(Vec::len).min().unwrap_or(1)
    }

    /// Returns the replicas for a partition that is on `broker` alone. A partition that was added or moved meanwhile takes
    /// those of another one on that broker, which the destination has spread over its racks.
    pub fn target(&self, partition: usize, broker: i32) -> Vec<i32> {
        let mut placements = self.replicas.iter().cycle().skip(partition).take(self.replicas.len());
        let found = placements.find(|replicas| replicas.contains(&broker)).or(self.replicas.first());
        let others = found.into_iter().flatten().copied().filter(|other| *other != broker);
        std::iter::once(broker).chain(others).take(self.factor()).collect()
    }

    /// Returns the layout that the topic has when its replicas are back.
    pub fn intended(&self, actual: TopicLayout) -> TopicLayout {
        TopicLayout { replicas: self.factor() as u32, min_in_sync: Some(self.min_in_sync), ..actual }
    }
}

impl Link {
    /// The config key with the time that a single replica must save.
    pub const SINGLE_REPLICA_KEY: &str = "gap.fill.single.replica.ms";

    /// Returns true if the step has changed the link.
    pub(crate) fn advance_single_replica(&mut self, topic: Arc<str>, step: ReplicaStep) -> bool {
        let known = self.single_replicas.get(&topic).map(|known| (known.producer, known.phase));
        match (step, known) {
            (ReplicaStep::Begin(new), None) => {
                let mirror = self.mirrors.get(&topic);
                let runs = mirror.is_some_and(|it| it.producer == Some(new.producer) && it.stop.is_none());
                runs && self.single_replicas.insert(topic, new).is_none()
            }
            (ReplicaStep::Advance(producer, to), Some((owner, phase))) if producer == owner && phase < to => {
                self.single_replicas.entry(topic).and_modify(|known| Arc::make_mut(known).phase = to);
                true
            }
            (ReplicaStep::End(producer), Some((owner, _))) if producer == owner => {
                self.single_replicas.remove(&topic).is_some()
            }
            _ => false,
        }
    }
}
