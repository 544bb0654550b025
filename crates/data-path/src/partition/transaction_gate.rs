//! Keeps a partition from appending a source transaction before the catalog allows it (ADR 26).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use catalog::transactions::Transactions;
use catalog::{Action, Catalog, MirrorKey, ProducerIdentity};

use crate::partition::error_policy::ErrorAction;
use crate::partition::resume_error::{ResumeError, retry};
use crate::status::registry::PartitionStats;
use crate::support::catalog_port::CatalogPort;

pub struct TransactionGate {
    pub catalog: Arc<dyn CatalogPort>,
    pub mirror: MirrorKey,
}

enum State {
    Open,
    /// The catalog must decide whether the mirror waits.
    Undecided,
    /// The supervisor restarts the partition once the mirror is held.
    AwaitsHold,
}

fn state(catalog: &Catalog, key: &MirrorKey) -> State {
    let Some((link, mirror)) = catalog.links.get(&key.link).zip(catalog.mirror(key)) else {
        return State::Undecided;
    };
    let is_due = mirror.may_be_held() || mirror.cut.staging_topic.is_some();
    match mirror.transactions {
        _ if !link.tracks_transactions() => State::Open,
        Transactions::Copied if mirror.cut.staging_topic.is_none() => State::Open,
        Transactions::Copied => State::AwaitsHold,
        Transactions::Awaited if is_due && link.is_transactional() => State::AwaitsHold,
        Transactions::Awaited | Transactions::Unseen => State::Undecided,
    }
}

impl TransactionGate {
    pub fn is_open(&self) -> bool {
        matches!(state(&self.catalog.applied().catalog, &self.mirror), State::Open)
    }
}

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
