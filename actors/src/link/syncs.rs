//! The tasks of a link beside its records.

use std::sync::Arc;

use catalog::Link;
use tokio::task::AbortHandle;

use super::Surroundings;
use crate::plane::LinkPlane;
use crate::sync::acls::AclSync;
use crate::sync::configs::ConfigSync;
use crate::sync::deletions::DeletionWatch;
use crate::sync::early_deletions::EarlyDeletionWatch;
use crate::sync::identities::IdentityKeeper;
use crate::sync::log_starts::LogStartSync;
use crate::sync::mirrors::AutoCreate;
use crate::sync::offsets::OffsetSync;

/// Starts what is kept in step.
pub(super) fn start(link: &Link, plane: &Arc<LinkPlane>, surroundings: &Surroundings) -> [AbortHandle; 8] {
    let Surroundings { node, catalog, observatory, dial, .. } = surroundings;
    let configs = ConfigSync {
        link: link.id.clone(),
        node: *node,
        plane: plane.clone(),
        catalog: catalog.clone(),
        observatory: observatory.clone(),
    };
    let offsets = OffsetSync {
        link: link.id.clone(),
        node: *node,
        plane: plane.clone(),
        catalog: catalog.clone(),
        observatory: observatory.clone(),
    };
    let acls = AclSync {
        link: link.id.clone(),
        node: *node,
        plane: plane.clone(),
        catalog: catalog.clone(),
        observatory: observatory.clone(),
        dial: dial.clone(),
    };
    let mirrors = AutoCreate {
        link: link.id.clone(),
        node: *node,
        plane: plane.clone(),
        catalog: catalog.clone(),
        observatory: observatory.clone(),
    };
    let log_starts = LogStartSync {
        link: link.id.clone(),
        node: *node,
        plane: plane.clone(),
        catalog: catalog.clone(),
        observatory: observatory.clone(),
    };
    let deletions = DeletionWatch {
        link: link.id.clone(),
        plane: plane.clone(),
        catalog: catalog.clone(),
        observatory: observatory.clone(),
    };
    let identities =
        IdentityKeeper { link: link.id.clone(), node: *node, plane: plane.clone(), catalog: catalog.clone() };
    let early_deletions = EarlyDeletionWatch {
        link: link.id.clone(),
        node: *node,
        plane: plane.clone(),
        catalog: catalog.clone(),
    };
    [
        tokio::spawn(configs.run()).abort_handle(),
        tokio::spawn(offsets.run()).abort_handle(),
        tokio::spawn(acls.run()).abort_handle(),
        tokio::spawn(mirrors.run()).abort_handle(),
        tokio::spawn(log_starts.run()).abort_handle(),
        tokio::spawn(deletions.run()).abort_handle(),
        tokio::spawn(identities.run()).abort_handle(),
        tokio::spawn(early_deletions.run()).abort_handle(),
    ]
}
