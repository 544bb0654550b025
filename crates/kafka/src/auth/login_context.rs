//! The state that all logins of one node share.

use std::sync::Arc;

use crate::auth::aws::KeyCache;
use crate::auth::google::GrantCache;
use crate::auth::kerberos::TicketCache;
use crate::auth::oauth::{Cache, Token};
use crate::config::access::SecretAccess;
use crate::config::oauth::TokenRequest;

/// The node's access to secrets, and its cached tokens. All clones share the cache.
#[derive(Clone, Default)]
pub struct LoginContext {
    pub secrets: SecretAccess,
    /// The tokens by the bootstrap addresses of their cluster and the request that fetches them.
    pub(crate) tokens: Cache<(Arc<str>, TokenRequest), Token>,
    pub(crate) aws: KeyCache,
    pub(crate) google: GrantCache,
    pub(crate) kerberos: TicketCache,
}

impl LoginContext {
    pub fn new(secrets: SecretAccess) -> Self {
        Self { secrets, ..Self::default() }
    }
}
