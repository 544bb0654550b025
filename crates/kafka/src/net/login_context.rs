//! The state that all logins of one node share.

use std::sync::Arc;

use crate::config::access::SecretAccess;
use crate::config::oauth::TokenRequest;
use crate::net::aws::KeyCache;
use crate::net::google::GrantCache;
use crate::net::oauth::{Cache, Token};

/// The node's access to secrets, and its cached tokens. All clones share the cache.
#[derive(Clone, Default)]
pub struct LoginContext {
    pub secrets: SecretAccess,
    /// The tokens by the bootstrap addresses of their cluster and the request that fetches them.
    pub(crate) tokens: Cache<(Arc<str>, TokenRequest), Token>,
    pub(crate) aws: KeyCache,
    pub(crate) google: GrantCache,
}

impl LoginContext {
    pub fn new(secrets: SecretAccess) -> Self {
        Self { secrets, ..Self::default() }
    }
}
