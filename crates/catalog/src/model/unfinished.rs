//! The ACLs, configs and group offsets that a stop still owes its topic (ADR 28).
//!
//! The link's manager retries a pending step, and the operation waits for it. A refused step waits until an operator
//! repeats the command. The record outlives a reversal, which removes the stopped mirror.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::acls::AclBinding;
use crate::positions::Fingerprint;
use crate::{Catalog, LinkId, MirrorKey, PersistentMap, TopicId};

/// The limit for one topic, which keeps its command small enough for any node to forward.
pub const TOPIC_BYTES_MAX: usize = 1024 * 1024;
/// The limit for one link, which is an eighth of the largest snapshot.
pub const LINK_BYTES_MAX: usize = 32 * TOPIC_BYTES_MAX;

/// One step that the destination has not accepted yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owed<T> {
    pub value: T,
    /// A sentence that says what was refused and how to fix it. It is `None` while the step is pending.
    pub refusal: Option<Arc<str>>,
}

impl<T> Owed<T> {
    pub fn pending(value: T) -> Self {
        Self { value, refusal: None }
    }

    pub fn refused(value: T, refusal: impl Into<Arc<str>>) -> Self {
        Self { value, refusal: Some(refusal.into()) }
    }

    pub fn is_pending(&self) -> bool {
        self.refusal.is_none()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwedConfig {
    /// `None` resets the key to the destination's default.
    pub wanted: Option<String>,
    /// The topic's own value at the stop. Any other value is an operator's choice, and stays.
    pub replaces: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwedOffset {
    pub offset: i64,
    pub metadata: String,
    /// The destination's last known commit. Any other commit is a client's, and stays.
    pub replaces: Option<Fingerprint>,
    /// An offset from before a restore is owed even if the link does not sync the group.
    pub is_restored: bool,
}

pub type OwedConfigs = BTreeMap<String, OwedConfig>;
/// The offsets of one group, by partition.
pub type OwedOffsets = BTreeMap<i32, OwedOffset>;

/// The steps that one topic still needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unfinished {
    pub acls: Option<Owed<BTreeSet<AclBinding>>>,
    pub configs: Option<Owed<OwedConfigs>>,
    /// The key is the group's name at the destination.
    pub groups: BTreeMap<String, Owed<OwedOffsets>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step<'a> {
    Acls,
    Configs,
    Offsets { group: &'a str },
}

impl Unfinished {
    /// Returns each step, with its refusal if it has one.
    pub fn steps(&self) -> impl Iterator<Item = (Step<'_>, Option<&str>)> {
        let acls = self.acls.iter().map(|owed| (Step::Acls, owed.refusal.as_deref()));
        let configs = self.configs.iter().map(|owed| (Step::Configs, owed.refusal.as_deref()));
        let groups =
            self.groups.iter().map(|(group, owed)| (Step::Offsets { group }, owed.refusal.as_deref()));
        acls.chain(configs).chain(groups)
    }

    pub fn is_empty(&self) -> bool {
        self.steps().next().is_none()
    }

    /// Returns true if a step is missing that producers may need.
    pub fn concerns_producers(&self) -> bool {
        self.acls.is_some() || self.configs.is_some()
    }

    pub fn has_pending(&self) -> bool {
        self.steps().any(|(_, refusal)| refusal.is_none())
    }

    pub fn refusals(&self) -> impl Iterator<Item = &str> {
        self.steps().filter_map(|(_, refusal)| refusal)
    }

    /// Adds the steps of `other`, which replace the same steps here.
    pub fn extend(&mut self, other: Self) {
        self.acls = other.acls.or(self.acls.take());
        self.configs = other.configs.or(self.configs.take());
        self.groups.extend(other.groups);
    }

    pub fn bytes(&self) -> usize {
        crate::codec::encode(self).len()
    }

    /// Gives every step this refusal. `None` makes them all pending.
    pub fn set_refusals(&mut self, refusal: Option<Arc<str>>) {
        self.acls.iter_mut().for_each(|owed| owed.refusal = refusal.clone());
        self.configs.iter_mut().for_each(|owed| owed.refusal = refusal.clone());
        self.groups.values_mut().for_each(|owed| owed.refusal = refusal.clone());
    }
}

/// The record of one topic. The catalog never stores one without steps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnfinishedStop {
    /// A recreated topic is owed nothing.
    pub topic_id: TopicId,
    /// Until the mirror is STOPPED, the record only saves a promotion's reading of the source.
    pub has_stopped: bool,
    /// Each change gets a new revision, so that the catalog refuses the result of an outdated attempt.
    pub revision: u64,
    pub steps: Unfinished,
}

/// The records of one link, by the topic's name at the destination.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnfinishedStops {
    pub(crate) topics: PersistentMap<Arc<str>, Arc<UnfinishedStop>>,
    pub(crate) bytes: usize,
    pub(crate) last_revision: u64,
}

impl Catalog {
    pub fn unfinished_stop(&self, key: &MirrorKey) -> Option<&Arc<UnfinishedStop>> {
        self.unfinished.get(&key.link)?.topics.get(&key.topic)
    }

    /// Returns the records of the link's topics that have stopped.
    pub fn unfinished_stops<'a>(
        &'a self,
        link: &LinkId,
    ) -> impl Iterator<Item = (&'a Arc<str>, &'a Arc<UnfinishedStop>)> + use<'a> {
        let topics = self.unfinished.get(link).into_iter().flat_map(|stops| &stops.topics);
        topics.filter(|(_, stop)| stop.has_stopped)
    }
}
