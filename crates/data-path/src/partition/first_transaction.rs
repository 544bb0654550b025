//! Reports a partition's first transaction to the catalog, and waits until it may be mirrored (ADR 26).

use std::sync::atomic::Ordering;

use catalog::{Action, MirrorKey, ProducerIdentity};

use crate::partition::error_policy::ErrorAction;
use crate::partition::resume_error::{ResumeError, retry};
use crate::pipeline::transaction_gate::{State, state};
use crate::status::registry::PartitionStats;
use crate::support::catalog_port::CatalogPort;

/// Waits until the gate opens, if the last run has ended at it. The partition then needs a new resume check.
pub async fn pass(
    catalog: &dyn CatalogPort,
    (mirror, producer): (&MirrorKey, ProducerIdentity),
    stats: &PartitionStats,
    now_ms: i64,
) -> Result<(), ResumeError> {
    if !stats.is_at_transaction.swap(false, Ordering::Relaxed) {
        return Ok(());
    }
    let mut watch = catalog.watch();
    loop {
        let found = state(&watch.borrow_and_update().catalog, mirror);
        match found {
            State::Open => return Err(ResumeError::Action(ErrorAction::Proceed)),
            State::Undecided => {
                let action = Action::RecordTransactions { mirror: mirror.clone(), producer };
                catalog.submit_with_retry(action).await.map_err(|error| retry(error.to_string()))?;
            }
            State::AwaitsHold => {
                stats
                    .causes()
                    .record_slowness(&"its first transaction waits for the link's cut".into(), now_ms);
            }
        }
        watch.changed().await.map_err(|_| retry("consensus has stopped"))?;
    }
}
