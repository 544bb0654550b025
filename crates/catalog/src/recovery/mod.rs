//! The record from which a new fleet rebuilds a link (ADR 31).
//!
//! A record is a catalog that has one link. It keeps no field that names a node, changes while the link is idle, or
//! orders a deletion. It keeps every other field, also a new one.
//!
//! - `contents`: selects what a record holds.
//! - `format`: encodes and decodes it.
//! - `check`: refuses the values that no fleet writes.
//! - `released`: limits the records of older releases to what those read.

mod check;
mod contents;
mod format;
mod released;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use self::contents::{ConfigFilter, RecordedMirrors};
pub use self::format::{ENCODED_BYTES_MAX, EncodedRecord, RecordError};
use crate::acls::AclBinding;
use crate::write_blocks::BlockState;
use crate::{Catalog, Cluster, Link};

/// A record trails its fleet. A recovery therefore skips this many values of each counter that must not repeat one.
pub(crate) const COUNTER_MARGIN: u16 = 1_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkRecord {
    pub(crate) link: Link,
    /// The link's entries in the catalog's other collections.
    pub(crate) rest: Catalog,
}

impl LinkRecord {
    pub fn link(&self) -> &Link {
        &self.link
    }

    /// Returns the source's registration, unless the link's own configs name the source.
    pub fn source(&self) -> Option<&Arc<Cluster>> {
        self.rest.clusters.get(self.link.source.as_ref()?)
    }

    pub fn source_configs(&self) -> &BTreeMap<String, String> {
        self.source().map_or(&self.link.configs, |source| &source.configs)
    }

    /// Returns every ACL that a stop of the recovered link may create without its source.
    pub fn acls(&self) -> impl Iterator<Item = &AclBinding> {
        let synced = self.rest.acls.values().flat_map(|record| record.acls.keys());
        let stops = self.rest.unfinished.values().flat_map(|stops| stops.topics.values());
        synced.chain(stops.flat_map(|stop| &stop.steps.acls).flat_map(|owed| &owed.value))
    }

    /// Returns each key and value that the recovered link may set without its source, and the topics that may get it.
    pub fn topic_configs(&self) -> BTreeMap<(&String, &String), BTreeSet<&str>> {
        let mut configs: BTreeMap<_, BTreeSet<&str>> = BTreeMap::new();
        for mirror in self.link.mirrors.values().chain(self.link.kept_copies.values()) {
            let originals = mirror.replaced_configs.iter().map(|(key, replaced)| (key, &replaced.original));
            for config in mirror.configs.iter().chain(&mirror.overridden_source_configs).chain(originals) {
                configs.entry(config).or_default().insert(&mirror.name);
            }
        }
        for (topic, stop) in self.rest.unfinished.values().flat_map(|stops| stops.topics.iter()) {
            for (key, owed) in stop.steps.configs.iter().flat_map(|owed| &owed.value) {
                let Some(value) = &owed.wanted else { continue };
                configs.entry((key, value)).or_default().insert(topic);
            }
        }
        configs
    }

    /// Returns the number of source topics whose writers a promotion has blocked.
    pub fn blocked_topics(&self) -> usize {
        self.rest.count_blocks(&self.link, &[BlockState::Placed])
    }

    /// Returns true if the records differ in more than the times at which the syncs last confirmed them.
    pub fn differs_from(&self, other: &Self) -> bool {
        self.without_sync_times() != other.without_sync_times()
    }

    fn without_sync_times(&self) -> Self {
        let mut record = self.clone();
        record.link.schemas.report_ms = 0;
        for acls in record.rest.acls.values_mut() {
            Arc::make_mut(acls).as_of_ms = 0;
        }
        record
    }
}
