//! The background tasks of a link that keep everything except records in sync with the source. The link
//! supervisor starts them, and a stop runs their final rounds.
//!
//! - `topic_configs`, `group_offsets` and [`acls`] copy topic configs, committed offsets and ACLs.
//! - [`log_starts`] trims the records that the source has deleted.
//! - `missed_tombstones` detects keys whose deletion a mirror may have missed.
//! - `undated_records` keeps markers from dating records without a timestamp.
//! - `early_deletions` reports records that a mirror deleted while its source keeps them.
//! - [`recovery`] writes the record from which a new fleet can rebuild the link.
//! - [`visibility`] proves that the source's lists of topics and groups are complete.
//! - [`problems`] turns failed requests into problems, and merges those of a round.
//! - [`runner`] runs the rounds of these tasks, which work only on the link's manager.
//! - `permit` builds the gate of every write.
//! - `locks` holds what the syncs share with stops and partitions, and [`context`] what every task starts from.
//! - `known_rules`, `acl_listing` and `ready_mirrors` are the caches in `locks`.
//! - [`stop_set`] and [`wait`] are the interface between a stop and the syncs.
//! - `side` names a cluster, and `group_errors` the error codes of groups.
//!
//! These modules have no import cycle, and the syncs of ACLs and configs import nothing from the offset sync. The tests
//! in `tests/tests/layers/` enforce both rules.

mod acl_listing;
pub mod acls;
pub mod context;
pub(crate) mod early_deletions;
mod group_errors;
pub mod group_offsets;
mod known_rules;
pub(crate) mod locks;
pub mod log_starts;
pub(crate) mod missed_tombstones;
pub(crate) mod permit;
pub mod problems;
mod ready_mirrors;
pub mod recovery;
pub mod runner;
pub mod set_up_wait;
pub(crate) mod side;
pub mod stop_set;
pub mod topic_configs;
pub(crate) mod undated_records;
pub mod visibility;
pub mod wait;

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::{Link, MirrorTopic, NodeId, ProducerIdentity};
use kafka::net::connection::Gate;
use tokio::sync::RwLockReadGuard;

use crate::sync::context::LinkContext;
use crate::sync::locks::SyncLocks;

/// The component that writes to the destination. It determines for how long writes are allowed.
#[derive(Clone)]
pub enum SyncWriter {
    /// A sync task. It may write while this node manages the mirrors and they are being mirrored.
    Sync(LinkContext),
    /// A stop, which locks out the sync tasks. It may write while its gate is open.
    Stop(Gate),
}

/// The mirrors that a write concerns, each with the producer identity that the writer expects.
pub type ExpectedProducers = BTreeMap<Arc<str>, Option<ProducerIdentity>>;

impl SyncWriter {
    /// Returns a gate that is open while the writer may write for all of `mirrors` and the link satisfies
    /// `wanted`.
    pub fn gate(
        &self,
        mirrors: ExpectedProducers,
        wanted: impl Fn(&Link) -> bool + Send + Sync + 'static,
    ) -> Gate {
        let context = match self {
            Self::Stop(gate) => return gate.clone(),
            Self::Sync(context) => context,
        };
        let node = context.node;
        context.permit(move |_, link| {
            let is_unchanged = |(topic, producer): (&Arc<str>, &Option<ProducerIdentity>)| {
                let mirror = link.mirrors.get(topic);
                mirror.is_some_and(|mirror| {
                    mirror.is_managed_by(node) && mirror.producer == *producer && is_synced(link, mirror)
                })
            };
            wanted(link) && mirrors.iter().all(is_unchanged)
        })
    }

    /// Returns the guard that a sync must hold while it writes. A stop waits for these guards, so it never
    /// reports completion while a write is in flight.
    pub async fn write_guard<'a>(&self, locks: &'a SyncLocks) -> Option<RwLockReadGuard<'a, ()>> {
        match self {
            Self::Sync(_) => Some(locks.sync_writes().read().await),
            Self::Stop(_) => None,
        }
    }
}

/// Returns true if the topic is being mirrored and `node` runs its syncs. The same node would run its stop.
pub(crate) fn is_synced_by(link: &Link, mirror: &MirrorTopic, node: NodeId) -> bool {
    manages_link(link, node) && is_synced(link, mirror) && mirror.is_managed_by(node)
}

/// Spares the other nodes a look at each mirror, which costs a large link a cache miss.
fn manages_link(link: &Link, node: NodeId) -> bool {
    link.manager.node() == Some(node)
}

fn is_synced(link: &Link, mirror: &MirrorTopic) -> bool {
    link.is_mirroring(mirror) && !mirror.is_landing()
}

/// Returns true if `node` runs the checks of the topic. They go on during a pause.
pub(crate) fn is_checked_by(link: &Link, mirror: &MirrorTopic, node: NodeId) -> bool {
    let is_paused = || mirror.status == catalog::MirrorStatus::Paused && mirror.producer.is_some();
    manages_link(link, node) && (mirror.is_mirrored() || is_paused()) && mirror.is_managed_by(node)
}
