//! Follows a partition's cleaner fillers from before the first is written until no replica holds one (ADR 20).
//!
//! A run that may write fillers records that in the catalog first, and ends once it has no more to write. The next run
//! records where the fillers end, has the leader roll its active segment, and reads the replicas until they are clean.
//!
//! - `decide` holds the decisions, which do no I/O.
//! - `replica` rolls and reads a replica's log.
//! - `watch` is the task that does this beside a run.

mod decide;
mod replica;
mod watch;

use catalog::{Action, Fillers, MirrorKey};

use crate::partition::gaps::OwnedPartition;
use crate::partition::machine::ResumeError;
use crate::partition::resume::point::{ResumePoint, retry};
use crate::support::catalog_port::CatalogPort;

pub(super) use watch::start;

/// A partition's fillers in this node's catalog.
#[derive(Default)]
pub(super) struct RecordedFillers {
    /// The number of changes so far. A change names the revision that it replaces, so a late one is rejected.
    pub revision: u64,
    pub fillers: Option<Fillers>,
}

pub(super) fn recorded(catalog: &dyn CatalogPort, mirror: &MirrorKey, partition: u32) -> RecordedFillers {
    let applied = catalog.applied();
    let found = applied.catalog.mirror(mirror).and_then(|mirror| mirror.partitions.get(partition as usize));
    found
        .map(|found| RecordedFillers { revision: found.fillers_revision, fillers: found.fillers.clone() })
        .unwrap_or_default()
}

/// Records that the next run may write fillers.
pub(super) async fn begin(
    catalog: &dyn CatalogPort,
    owned: &OwnedPartition<'_>,
    resume_point: &ResumePoint,
    now_ms: i64,
) -> Result<(), ResumeError> {
    let RecordedFillers { revision, fillers } = recorded(catalog, owned.mirror, owned.partition);
    let (position, leader) = (resume_point.queue_start.position, resume_point.destination_leader);
    let fillers = Fillers::begin(fillers.as_ref(), position, leader, now_ms);
    record(catalog, owned, revision, Some(fillers)).await.map_err(retry)
}

async fn record(
    catalog: &dyn CatalogPort,
    owned: &OwnedPartition<'_>,
    revision: u64,
    fillers: Option<Fillers>,
) -> Result<(), String> {
    let OwnedPartition { mirror, partition, assignment_epoch } = *owned;
    let action =
        Action::SetFillers { mirror: mirror.clone(), partition, assignment_epoch, revision, fillers };
    catalog.submit_with_retry(action).await.map(drop).map_err(|error| error.to_string())
}
