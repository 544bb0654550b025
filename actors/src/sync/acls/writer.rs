//! Changes the destination's ACLs, and the catalog's record of them.

use access_rules::record::changes;
use catalog::acls::{ACL_CHANGES_MAX, AclChange};
use catalog::{Action, LinkId};
use consensus::SubmitError;
use data_path::support::catalog_port::CatalogPort;

/// Submits the changes. Removals go first, so that they make room in a full record. After an error, some
/// changes may have been applied.
pub async fn record_changes(
    catalog: &dyn CatalogPort,
    link: &LinkId,
    mut changes: Vec<AclChange>,
) -> Result<(), SubmitError> {
    changes.sort_by_key(|change| change.state.is_some());
    for chunk in changes.chunks(ACL_CHANGES_MAX) {
        let (link, changes) = (link.clone(), chunk.to_vec());
        catalog.submit(Action::RecordAcls { link, as_of_ms: None, changes }).await?;
    }
    Ok(())
}
