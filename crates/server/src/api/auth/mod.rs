//! Decides who may send which request. See `docs/security.md`.
//!
//! A request passes two layers before the read barrier and its handler. The first layer applies the browser
//! guard and identifies the caller. The second layer looks the route up in the table of permissions.
//!
//! - `key_file` is the format of the API keys file, and `key_store` follows changes to that file.
//! - `credentials` parses the `Authorization` header, and `rate_limit` counts wrong credentials.
//! - `oidc` checks the tokens of single sign-on.
//! - `browser` refuses requests that a foreign web page sends through the user's browser.
//! - `local_user` decides whom a node without keys admits.
//! - `permissions` is the table. [`Caller`] has the checks that need a request's body or the catalog.
//! - `middleware` contains the two layers.

mod browser;
mod credentials;
pub mod key_file;
mod key_store;
mod local_user;
pub(super) mod middleware;
mod oidc;
pub(crate) mod permissions;
mod rate_limit;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, StatusCode, header};
use operations::caller::Caller;
use operations::error::ApiError;
use parking_lot::Mutex;
use tokio::time::Instant;

use self::browser::{BrowserGuard, OwnHosts};
use self::credentials::Credentials;
use self::key_store::KeyStore;
pub use self::local_user::Owner;
use self::oidc::Oidc;
use self::rate_limit::FailureLimiter;
use crate::config::Settings;

/// The time for which each request from a rate-limited address is held before its credentials are checked.
///
/// Valid keys wait too, so that the response time does not reveal a correct guess. They are never refused,
/// because many clients can share the address of one proxy, and a failover must remain possible.
const LIMITED_DELAY: Duration = Duration::from_millis(250);

/// The other end of a request's connection. The listener adds it to the request's extensions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    pub address: SocketAddr,
    pub tls: bool,
    /// `None` if the listener has not looked the owner up.
    pub owner: Option<Owner>,
}

/// The refusal of a request before its route is considered.
struct Denial {
    /// The caller's name, if the credentials have proved it.
    name: Option<Arc<str>>,
    subject: Option<Arc<str>>,
    error: ApiError,
}

impl From<ApiError> for Denial {
    fn from(error: ApiError) -> Self {
        Self { name: None, subject: None, error }
    }
}

/// A node's API keys, its issuer of tokens and its rules for browsers. Without keys and an issuer, every admitted
/// caller is an admin. It is cheap to clone.
#[derive(Clone)]
pub struct AccessControl {
    keys: Option<KeyStore>,
    oidc: Option<Arc<Oidc>>,
    /// The node's own user, if only that user and root are admitted.
    only_user: Option<u32>,
    browser: Arc<BrowserGuard>,
    failures: Arc<Mutex<FailureLimiter>>,
}

impl AccessControl {
    /// Returns an access control that admits every caller at every host name. It is for simulated connections, which
    /// have no socket and so no owner.
    pub fn open() -> Self {
        let browser = Arc::new(BrowserGuard::new(OwnHosts::Any, &[]));
        Self { keys: None, oidc: None, only_user: None, browser, failures: Arc::default() }
    }

    /// Returns the access control that the settings describe.
    ///
    /// # Errors
    /// Fails if the API keys file cannot be read or is invalid.
    pub fn from_settings(settings: &Settings) -> anyhow::Result<Self> {
        let keys = settings.api_keys_file.as_deref().map(KeyStore::open).transpose()?;
        let oidc = settings.oidc.clone().map(|oidc| Arc::new(Oidc::new(oidc, &settings.data_dir)));
        if oidc.is_some() && keys.is_none() {
            tracing::warn!(
                "this node has no API keys, so a failover depends on the identity provider; set --api-keys-file"
            );
        }
        let own_hosts = match settings.identifies_callers() {
            true => OwnHosts::Any,
            false if settings.insecure => OwnHosts::Addresses,
            false => OwnHosts::Loopback,
        };
        middleware::register_metrics();
        let browser = Arc::new(BrowserGuard::new(own_hosts, &settings.allowed_hosts));
        let only_user = settings.admits_only_own_user().then(|| rustix::process::geteuid().as_raw());
        Ok(Self { keys, oidc, only_user, browser, failures: Arc::default() })
    }

    /// Returns true if a request is refused unless its [`Peer`] has an owner.
    pub fn needs_owners(&self) -> bool {
        self.only_user.is_some()
    }

    /// Returns the task that fetches the issuer's keys, if the node has an issuer. Tokens work only while it runs.
    pub fn follow_issuer(&self) -> Option<impl Future<Output = ()> + Send + use<>> {
        self.oidc.clone().map(Oidc::follow_keys)
    }

    /// Returns the access control for a listener that has only public routes, and so never checks a key.
    pub(super) fn without_keys(&self) -> Self {
        Self { keys: None, oidc: None, only_user: None, ..self.clone() }
    }

    /// Returns the caller that the request's credentials identify.
    ///
    /// # Errors
    /// Returns 401 for missing or wrong credentials, and 429 for wrong credentials above the rate limit. A token has
    /// the further errors of [`Oidc::identify`]. A node without keys returns 403 for another user of the machine.
    async fn identify(&self, headers: &HeaderMap, peer: Option<&Peer>) -> Result<Caller, Denial> {
        let needed = match (&self.keys, &self.oidc) {
            (None, None) => {
                if let Some(own_user) = self.only_user {
                    local_user::admit(own_user, peer.and_then(|peer| peer.owner.as_ref()))?;
                }
                return Ok(Caller::unrestricted());
            }
            (Some(_), None) => "an API key; send NAME:SECRET with Basic or Bearer authentication",
            (Some(_), Some(_)) => "an API key or a token; send either with Bearer authentication",
            (None, Some(_)) => "a token of the identity provider; send it with Bearer authentication",
        };
        let Some(authorization) = headers.get(header::AUTHORIZATION) else {
            return Err(ApiError::unauthenticated(&format!("this request needs {needed}")).into());
        };
        let address = peer.map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |peer| peer.address.ip());
        let is_limited = self.failures.lock().is_limited(address, Instant::now());
        if is_limited {
            tokio::time::sleep(LIMITED_DELAY).await;
        }
        let credentials = Credentials::parse(authorization.as_bytes());
        if let Some(caller) = self.find_key(credentials.as_ref()).await {
            return Ok(caller);
        }
        let Some(token) = credentials.as_ref().and_then(Credentials::jwt) else {
            return Err(self.refuse_key(address).into());
        };
        let Some(oidc) = &self.oidc else {
            let message = "this node accepts no tokens; use an API key, or set the node's --oidc-issuer";
            return Err(self.refuse_token(address, ApiError::unauthenticated(message)).into());
        };
        oidc.identify(token).await.map_err(|denial| match denial.error.status {
            StatusCode::UNAUTHORIZED => self.refuse_token(address, denial.error).into(),
            _ => denial,
        })
    }

    async fn find_key(&self, given: Option<&Credentials>) -> Option<Caller> {
        let given = given?;
        let keys = self.keys.as_ref()?.current().await;
        let key = keys.find(given.name.as_deref(), &given.secret)?;
        Some(Caller {
            name: Some(key.name.clone()),
            subject: None,
            role: key.role,
            clusters: key.clusters.clone(),
            sources: key.sources.clone(),
        })
    }

    fn refuse_key(&self, address: IpAddr) -> ApiError {
        if let Err(wait) = self.failures.lock().record(address, Instant::now()) {
            return ApiError::too_many_failures(wait);
        }
        tracing::warn!(peer = %address, "refused a request with an invalid API key");
        ApiError::unauthenticated(
            "the API key is not valid; send NAME:SECRET as 'lockstep api-key create' printed it, and check that \
             this node's API keys file has the key",
        )
    }

    /// The message keeps the cause above the rate limit too, because all users of a proxy share its address.
    fn refuse_token(&self, address: IpAddr, error: ApiError) -> ApiError {
        if let Err(wait) = self.failures.lock().record(address, Instant::now()) {
            return ApiError { message: error.message, ..ApiError::too_many_failures(wait) };
        }
        tracing::warn!(peer = %address, cause = error.message, "refused a request with an invalid token");
        error
    }
}
