//! Tracks the stopped mirror topics, which other clients then write to.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::MirrorStatus;
use consensus::Applied;
use parking_lot::{Mutex, MutexGuard};

use crate::env::clusters::DESTINATION;
use crate::model::catalog_events::CatalogEvents;
use crate::model::oracle::Oracle;
use crate::model::source_history::TopicPartition;

/// The topics that are no longer mirrors, and what clients wrote to them. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct StoppedTopics(Arc<Mutex<StoppedTopicsState>>);

#[derive(Debug, Default)]
struct StoppedTopicsState {
    /// The partition count of each stopped topic.
    topics: BTreeMap<String, i32>,
    /// The topics for which clients have been started.
    with_clients: BTreeSet<String>,
    /// The partitions whose producers are idempotent.
    idempotent: BTreeSet<TopicPartition>,
    /// The stopping topics that have already been reported as an event.
    announced: BTreeSet<String>,
    /// The topics whose promotion is still catching up.
    promoting: BTreeSet<String>,
    /// The records that clients have sent, whether acknowledged or not.
    sent: BTreeMap<TopicPartition, BTreeSet<u64>>,
    /// The number of clients that have not finished.
    active_clients: i32,
    acknowledged: Oracle,
}

impl StoppedTopics {
    /// Adds the mirrors that are newly promoted or stopping to `events`.
    pub fn record_catalog(&self, applied: &Applied, events: &mut CatalogEvents) {
        let mut state = self.state();
        let links = applied.catalog.links.values().filter(|link| *link.destination == *DESTINATION.name);
        for mirror in links.flat_map(|link| link.mirrors.values()) {
            let name = mirror.name.to_string();
            let was_promoting = match mirror.stop {
                Some(_) => !state.promoting.insert(name.clone()),
                None => state.promoting.remove(&name),
            };
            if was_promoting && mirror.status == MirrorStatus::Failed {
                tracing::trace!(mark = "mirror-fails-during-promotion", topic = %name);
            }
            if !mirror.is_fenced() {
                if mirror.stop.is_some() && !was_promoting {
                    events.promoted.push(mirror.source_topic.to_string());
                }
                continue;
            }
            if mirror.status == MirrorStatus::Stopped {
                state.topics.insert(name.clone(), mirror.partitions.len() as i32);
            }
            if state.announced.insert(name.clone()) {
                events.to_stop.push((name, mirror.manager_assignment().map(|assignment| assignment.node)));
            }
        }
    }

    /// Returns the topics without clients and their partition counts, and counts one new client per partition.
    pub fn claim_new_topics(&self) -> Vec<(String, i32)> {
        let mut state = self.state();
        let StoppedTopicsState { topics, with_clients: visited, active_clients: at_work, .. } = &mut *state;
        let new = topics.iter().filter(|(topic, _)| visited.insert((*topic).clone()));
        let new: Vec<_> = new.map(|(topic, partitions)| (topic.clone(), *partitions)).collect();
        *at_work += new.iter().map(|(_, partitions)| *partitions).sum::<i32>();
        new
    }

    pub fn is_idempotent(&self, key: &TopicPartition) -> bool {
        self.state().idempotent.contains(key)
    }

    pub fn will_be_idempotent(&self, key: &TopicPartition) {
        self.state().idempotent.insert(key.clone());
    }

    pub fn acknowledged(&self) -> Oracle {
        self.state().acknowledged.clone()
    }

    pub fn record_sent(&self, key: &TopicPartition, records: &[u64]) {
        self.state().sent.entry(key.clone()).or_default().extend(records);
    }

    pub fn was_sent(&self, key: &TopicPartition, record: u64) -> bool {
        self.state().sent.get(key).is_some_and(|sent| sent.contains(&record))
    }

    pub fn client_is_done(&self) {
        self.state().active_clients -= 1;
    }

    /// Returns true if no client is writing or has yet to start.
    pub fn clients_are_done(&self, has_clients: bool) -> bool {
        let state = self.state();
        !has_clients || (state.active_clients == 0 && state.topics.len() == state.with_clients.len())
    }

    fn state(&self) -> MutexGuard<'_, StoppedTopicsState> {
        self.0.lock()
    }
}
