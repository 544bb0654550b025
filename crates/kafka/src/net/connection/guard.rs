//! Lets a client's user decide on every request that is not a read (ADR 31).

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use kafka_protocol::messages::ApiKey;

use super::read_only::is_read;
use super::{Api, Connection, Gate};

/// The kinds of requests that a [`WriteGuard`] can distinguish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteKind {
    AclDeletion,
    Other,
}

pub trait WriteGuard: Send + Sync {
    /// Waits at most `limit` for the permission to write, and returns a gate that is open while there is one.
    fn admit(&self, kind: WriteKind, limit: Duration) -> BoxFuture<'_, Gate>;
}

impl Connection {
    pub(crate) fn guard_writes(&self, guard: Arc<dyn WriteGuard>) {
        let _ = self.shared.guard.set(guard);
    }

    /// Returns the admission that a request must wait for, if it needs one.
    pub(super) fn admission(&self, api: &Api, limit: Duration) -> Option<BoxFuture<'_, Gate>> {
        let guard = self.shared.guard.get()?;
        if is_read(api) {
            return None;
        }
        let kind =
            if api.key == ApiKey::DeleteAcls as i16 { WriteKind::AclDeletion } else { WriteKind::Other };
        Some(guard.admit(kind, limit))
    }
}
