//! The group offset sync (task `ConsumerOffsetSync`) copies the committed offsets of the groups that match
//! the link's filters to the destination. It never commits an offset beyond the mirror's end. In this module,
//! a position is a committed offset together with its metadata.
//!
//! The node that manages a mirror syncs it, because it is also the node that stops it. It commits only while it holds
//! a lease, and only for mirrors that are running. A promotion syncs once more before its fence, and once after it.
//!
//! The sync never joins a group. Brokers reject its commits for a group that has members, so such a group is
//! skipped and reported.
//!
//! The crate `offset_rules` decides what to commit. The modules here read and write:
//!
//! - [`history`] and [`rescued`]: store the source's positions, and give them back in a rescue.
//! - [`commands`]: compares and changes offsets on an operator's request.
//! - [`stops`]: the steps of a stop, and of its revert.
//! - [`rounds`]: the periodic work.
//! - `share_groups`: syncs the start offsets of share groups.
//! - `ordered`: holds offsets back until the link's mirrors have passed them.
//! - `findings`: the remarks and risks of a round or a stop.
//! - `late_starts`: reads which records lie before the mirrors' starts.
//! - `stray`: finds other clients' commits that the source lacks.
//! - `obsolete`: finds synced positions that the source no longer has.
//! - [`comparison`]: the differences between both clusters.
//! - `requests`: reads groups, and commits their offsets.

pub mod commands;
pub mod comparison;
mod findings;
pub mod history;
mod late_starts;
mod obsolete;
pub(crate) mod ordered;
pub(crate) mod requests;
pub mod rescued;
pub mod rounds;
pub(crate) mod share_groups;
pub mod stops;
mod stray;

use std::sync::Arc;

use catalog::positions::SavedPosition;
use catalog::risks::RiskChange;
use catalog::{Link, LinkId, MirrorKey};
use consensus::Applied;
use data_path::clusters::link_clusters::LinkClusters;
use data_path::status::registry::OFFSETS_TASK;
use data_path::support::catalog_port::CatalogPort;
use kafka::api::fetch::TopicPartition;
use kafka::api::groups::GroupOffset;
use offset_rules::own_readers::Copies;
use offset_rules::plan::{Author, Positions};
use offset_rules::settings::OffsetSettings;
use tokio::time::Instant;

use self::requests::commit::MakeGate;
use super::context::LinkContext;
use super::locks::SyncLocks;
use super::{ExpectedProducers, SyncWriter};

/// The task name that users see.
pub const TASK: &str = OFFSETS_TASK;

/// The dependencies of one round.
#[derive(Clone)]
struct OffsetSyncContext {
    clusters: Arc<LinkClusters>,
    locks: Arc<SyncLocks>,
    writer: SyncWriter,
    catalog: Arc<dyn CatalogPort>,
    link: LinkId,
    /// The catalog before any position was read.
    applied: Arc<Applied>,
}

impl OffsetSyncContext {
    fn of_round(link: &LinkContext) -> Self {
        Self {
            clusters: link.clusters.clone(),
            locks: link.locks.clone(),
            writer: SyncWriter::Sync(link.clone()),
            catalog: link.catalog.clone(),
            link: link.link.clone(),
            applied: link.catalog.applied(),
        }
    }

    fn record(&self, group: &str, at: &TopicPartition) -> Option<SavedPosition> {
        let key = MirrorKey { link: self.link.clone(), topic: at.topic.clone() };
        self.applied.catalog.saved_position(&key, group, at.partition)
    }

    /// Removes the source's positions that are only copies of those of the destination's own readers.
    fn take_copies(&self, at_source: &mut Positions) -> Copies {
        let link = self.applied.catalog.links.get(&self.link);
        link.map(|link| Copies::take(link, at_source)).unwrap_or_default()
    }

    /// Returns the author of a position that was just read at the destination.
    fn author(&self, group: &str, at: &TopicPartition, found: &GroupOffset) -> Author {
        self.locks.commit_ledger().observe(group, at, found, self.record(group, at), Instant::now())
    }

    fn producers<'a>(&self, partitions: impl Iterator<Item = &'a TopicPartition>) -> ExpectedProducers {
        let link = self.applied.catalog.links.get(&self.link);
        let producer = |topic: &str| link?.mirrors.get(topic)?.producer;
        partitions.map(|at| (at.topic.clone(), producer(&at.topic))).collect()
    }

    /// Returns a factory for gates that also close when the settings change. A group that was just excluded
    /// belongs to its consumers at the destination.
    fn gate(&self, settings: &OffsetSettings) -> MakeGate {
        let writer = self.writer.clone();
        let settings = settings.clone();
        Arc::new(move |mirrors| {
            let settings = settings.clone();
            let is_wanted = move |link: &Link| OffsetSettings::of(&link.configs).as_ref() == Some(&settings);
            writer.gate(mirrors, is_wanted)
        })
    }
}

/// Records the risks of a round. A later round finds them again if that fails.
async fn record_risks(context: &LinkContext, mut risks: Vec<RiskChange>) {
    let Some(link) = context.applied_link() else { return };
    // The stop of a mirror that was fenced during the round has newer observations.
    let is_fenced = |topic: &str| link.mirrors.get(topic).is_some_and(|mirror| mirror.is_fenced());
    risks.retain(|change| change.mirror.as_ref().is_none_or(|(topic, _)| !is_fenced(topic)));
    if let Err(error) = context.catalog.record_risks(&context.link, risks).await {
        tracing::info!(%error, "{TASK}: cannot record the risks of groups in the catalog yet");
    }
}

fn with_group(group: &str, text: String) -> String {
    format!("'{group}': {text}")
}
