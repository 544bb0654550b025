//! Accepts the bearer tokens of one OpenID Connect issuer. Lockstep has no login flow, and never sends a token anywhere.
//!
//! - `token` checks a token against a set of keys, and `signatures` gives the JWT library its cryptography.
//! - `claims` derives the caller's name and role.
//! - `discovery` fetches the issuer's keys, and `key_cache` decides when.

mod claims;
mod discovery;
mod key_cache;
mod signatures;
mod token;

use std::sync::Arc;

use operations::caller::Caller;
use operations::error::ApiError;

use self::key_cache::KeyCache;
use self::token::TokenError;
use super::Denial;
use crate::config::OidcSettings;

pub(super) struct Oidc {
    settings: OidcSettings,
    cache: KeyCache,
}

impl Oidc {
    /// Contacts no provider, so that a node can start while the provider is down.
    pub fn new(settings: OidcSettings) -> Self {
        signatures::install();
        Self { settings, cache: KeyCache::new() }
    }

    /// Keeps the issuer's keys up to date, and never returns.
    pub async fn follow_keys(self: Arc<Self>) {
        self.cache.follow(|| discovery::fetch_keys(&self.settings.issuer)).await;
    }

    /// Returns the holder of a token. A token whose key is cached never waits for the provider.
    ///
    /// # Errors
    /// Returns 401 for an invalid token, 403 for one without a role, and 503 if its key cannot be fetched.
    pub async fn identify(&self, token: &str) -> Result<Caller, Denial> {
        let mut verified = token::verify(token, &self.cache.keys(), &self.settings);
        if verified == Err(TokenError::UnknownKey) {
            let keys = self.cache.fresh_keys().await.ok_or_else(keys_unavailable)?;
            verified = token::verify(token, &keys, &self.settings);
        }
        let claims = verified.map_err(invalid)?;
        let name = claims::name(&claims).ok_or_else(|| invalid(TokenError::Claim("sub".to_owned())))?;
        let Some(role) = claims::role(&claims, &self.settings.roles) else {
            let error = ApiError::forbidden(format!(
                "user '{name}' has no role, because the token matches no entry of the node's --oidc-roles; ask an \
                 administrator for access"
            ));
            return Err(Denial { name: Some(name), error });
        };
        Ok(Caller { name: Some(name), role, clusters: None, sources: None })
    }
}

fn invalid(error: TokenError) -> ApiError {
    ApiError::unauthenticated(&format!("the token {error}"))
}

/// The cause is only in the log, because this caller is not authenticated.
fn keys_unavailable() -> ApiError {
    ApiError::busy(
        "this node cannot fetch the token's signing key from the identity provider now; use an API key, or see the \
         node's log",
    )
}
