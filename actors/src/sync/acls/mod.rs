//! The ACL sync (task `AclSync`) copies the source's ACLs that match the link's filters to the destination.
//! ACLs that would allow writes to a mirror topic are withheld until the mirror stops.
//!
//! The owner of a mirror's partition 0 syncs the literal ACLs for that mirror, because it is also the node
//! that stops the mirror. One node per link syncs all other ACLs. The sync follows these rules:
//!
//! - A node writes only while it holds a lease, and never for a mirror that has stopped.
//! - Each ACL is recorded in the catalog before it is written, so that in mode `owned` any node can tell
//!   which ACLs Lockstep created.
//! - A failed or unconfirmed read never causes a deletion.
//! - A DENY is always written before an ALLOW that it restricts.
//!
//! The modules are:
//!
//! - `plan`: decides what to create, delete and record, without I/O.
//! - [`access`]: adapts the plan to what each ACL means at the destination.
//! - `deny_overlap`: finds the ALLOW ACLs that must wait for a DENY.
//! - `denied_writes`: records the mirrors that a DENY leaves unwritable after their stop.
//! - `mirrors`: relates ACLs to mirror topics and to the nodes that sync them.
//! - `prefix`: translates resource names between the clusters.
//! - `staging`: keeps readers out of the staging topics.
//! - `round`: runs one sync round.
//! - `scope`: decides which ACLs to request from the brokers.
//! - `read`: reads the ACLs of both clusters, and finds Lockstep's own principals.
//! - `record`: reads and updates the ACL record in the catalog.
//! - `at_stop`, `stop_plan`, `stop_read`: write the withheld ACLs when a mirror stops.
//! - [`prerequisites`]: checks whether the sync could run on a new link.
//! - [`preview`]: describes what the sync would do.

pub mod access;
pub(crate) mod at_stop;
pub mod denied_writes;
pub(crate) mod deny_overlap;
#[cfg(test)]
mod fake_kafka;
#[cfg(test)]
pub(crate) mod fixture;
pub(crate) mod mirrors;
pub(crate) mod plan;
mod prefix;
pub mod prerequisites;
pub mod preview;
mod read;
mod record;
mod round;
mod scope;
pub mod settings;
pub mod staging;
mod stop_plan;
mod stop_read;
#[cfg(test)]
mod tests;
pub mod write_block;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::{LinkId, NodeId};
use kafka::api::acls::{Acl, AclError, AclResults};
use kafka::client::Dial;
use tokio::time::Instant;

use self::access::findings::AccessFindings;
use self::mirrors::DestinationMirrors;
use self::round::AclSyncState;
use self::settings::AclSettings;
use super::round_report::RoundReport;
use crate::clusters::link_clusters::LinkClusters;
use crate::status::registry::{StatusRegistry, TaskView};
use crate::status::task_rounds::{RoundResult, count_round};
use crate::support::catalog_port::CatalogPort;
use crate::support::metric_table::ACL_CHANGES;
use crate::sync::locks::SyncLocks;

/// The task name that users see.
pub const TASK: &str = "AclSync";

/// The interval at which the task rereads the link's configs and checks whether a round is due.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The interval at which a DENY that refuses all writes is read again while the sync is off. An operator who has
/// deleted the ACL waits this long for the risk to disappear.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The maximum number of ACLs in one request. The controller writes one record per ACL, and writes all
/// records of a request at once.
const ACLS_PER_REQUEST: usize = 200;

/// The maximum number of errors and remarks that a round reports. The rest are only counted.
const REPORTED_MAX: usize = 200;

pub struct AclSync {
    pub link: LinkId,
    pub node: NodeId,
    pub clusters: Arc<LinkClusters>,
    pub locks: Arc<SyncLocks>,
    pub catalog: Arc<dyn CatalogPort>,
    pub registry: Arc<StatusRegistry>,
    pub dial: Arc<dyn Dial>,
}

impl AclSync {
    /// Runs sync rounds until the task is aborted.
    pub async fn run(self) {
        let mut state = AclSyncState::default();
        let mut last: Option<Instant> = None;
        let mut link_of_last_round: Option<Arc<catalog::Link>> = None;
        let mut logged = BTreeMap::new();
        let mut rechecked_at = Instant::now();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let link = self.catalog.watch().borrow().catalog.links.get(&self.link).cloned();
            let link = link.filter(|link| !link.is_paused());
            let Some(settings) = link.as_ref().and_then(|link| AclSettings::of(&link.configs)) else {
                (state, last) = (AclSyncState::default(), None);
                self.registry.clear_task(&self.link, TASK);
                count_round(&self.catalog.applied().catalog, &self.link, TASK, RoundResult::Skipped);
                if link.is_some() && rechecked_at.elapsed() >= RECHECK_INTERVAL {
                    self.report_access(&AccessFindings::default(), &mut RoundReport::default()).await;
                    if let Err(error) = self.recheck_denied_writes().await {
                        tracing::debug!(error = %error.message, "cannot check whether a DENY still refuses writes");
                    }
                    rechecked_at = Instant::now();
                }
                continue;
            };
            // A new mirror at an open destination must not wait a whole interval for its first ACL.
            let may_be_open =
                self.locks.authorizers.destination.last().is_some_and(|rules| rules.may_be_open());
            let is_urgent = may_be_open
                && link
                    .as_deref()
                    .zip(link_of_last_round.as_deref())
                    .is_some_and(|(now, before)| mirrors::has_new_mirror(now, before));
            if !is_urgent && last.is_some_and(|at| at.elapsed() < settings.interval) {
                continue;
            }
            link_of_last_round = link;
            last = Some(Instant::now());
            let mut found = RoundReport::default();
            if let Err(error) = self.round(&settings, &mut state, &mut found).await {
                // An ACL must be absent in two consecutive reads, so a failed round restarts the
                // confirmation.
                state.clear_pending_removals();
                found.add_general_error(error);
            }
            let RoundReport { errors, remarks } = found.bounded(REPORTED_MAX);
            let loggable = errors.iter().filter(|_| !self.clusters.has_outage());
            for (acl, error) in loggable.filter(|(acl, error)| logged.get(*acl) != Some(*error)) {
                tracing::warn!(%acl, "{TASK}: {}", error.message);
            }
            logged = errors.clone();
            self.registry.set_task(&self.link, TaskView { name: TASK, errors, remarks });
            count_round(&self.catalog.applied().catalog, &self.link, TASK, RoundResult::Completed);
        }
    }
}

#[derive(Clone, Copy)]
enum AclWrite {
    Create,
    Delete,
}

/// Logs and counts the successful changes, and returns the rejected ACLs.
fn log_outcomes(outcomes: &AclResults, write: AclWrite) -> Vec<(Acl, AclError)> {
    let verb = match write {
        AclWrite::Create => "created",
        AclWrite::Delete => "deleted",
    };
    let mut rejected = Vec::new();
    for (acl, outcome) in outcomes {
        match outcome {
            Ok(()) => {
                tracing::trace!(mark = "acl-changed", verb);
                tracing::info!("{TASK}: {verb} {acl}");
                ACL_CHANGES.series([]).increment(1);
            }
            Err(error) => rejected.push((acl.clone(), error.clone())),
        }
    }
    rejected
}
