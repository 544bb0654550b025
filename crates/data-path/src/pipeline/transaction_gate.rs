//! Keeps a fetcher from passing on a source transaction before the catalog allows it (ADR 26).

use std::sync::Arc;

use catalog::transactions::Transactions;
use catalog::{Catalog, MirrorKey};

use crate::support::catalog_port::CatalogPort;

pub struct TransactionGate {
    pub catalog: Arc<dyn CatalogPort>,
    pub mirror: MirrorKey,
}

pub(crate) enum State {
    Open,
    /// The catalog must decide whether the mirror waits.
    Undecided,
    /// The supervisor restarts the partition once the mirror is held.
    AwaitsHold,
}

pub(crate) fn state(catalog: &Catalog, key: &MirrorKey) -> State {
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
