//! Sends HTTP requests to the schema registry of a cluster. This module does not interpret or repeat a request.
//!
//! The URLs of a registry lead to the same schemas. One server gets all requests until it fails.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use crate::auth::blocking;
use crate::auth::dial::{Dial, ThroughRelay};
use crate::auth::http::{self, HttpConnection, HttpRequest};
pub use crate::auth::http::{HttpError, HttpResponse, Method};
use crate::auth::oauth::{self, TokenError};
use crate::auth::sasl::LoginScope;
use crate::config::ConfigError;
pub use crate::config::registry::{ISSUER_KEY, KEY_PREFIX, RegistryConfig, URL_KEY};
use crate::config::registry::{RegistryServer, ResolvedRegistry, bearer, name_registry_keys};
use crate::config::url::Endpoint;
use crate::net::connection::WriteKind;
use crate::net::tls::Tls;

/// The time for connecting and for the response. Reading secrets and fetching a token have their own limits.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The time for connecting to a server while another one remains to be tried.
const NEXT_SERVER_AFTER: Duration = Duration::from_secs(3);
const RESPONSE_BYTES_MAX: usize = 8 * 1024 * 1024;
const CONNECTIONS_MAX: usize = 8;
/// An older idle connection is not used, because the server may be about to close it.
const IDLE_MAX: Duration = Duration::from_secs(15);
const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";

/// The connections to one schema registry. Nothing is contacted before the first request.
pub struct RegistryHttp {
    config: Arc<RegistryConfig>,
    dial: Arc<dyn Dial>,
    /// The dialer for the registry itself, which leads through the cluster's relay if it has one.
    route: Arc<dyn Dial>,
    tls: Arc<Tls>,
    permits: Semaphore,
    idle: Mutex<Vec<IdleConnection>>,
    /// The position of the URL that is tried first.
    preferred: AtomicUsize,
}

struct IdleConnection {
    url: String,
    since: Instant,
    connection: HttpConnection,
}

impl RegistryHttp {
    pub fn new(config: RegistryConfig, dial: Arc<dyn Dial>) -> Self {
        let route: Arc<dyn Dial> = match &config.relay {
            Some(relay) => Arc::new(ThroughRelay { dial: dial.clone(), relay: relay.name.clone() }),
            None => dial.clone(),
        };
        Self {
            tls: Arc::new(Tls::new(config.tls.clone())),
            config: Arc::new(config),
            dial,
            route,
            permits: Semaphore::new(CONNECTIONS_MAX),
            idle: Mutex::default(),
            preferred: AtomicUsize::new(0),
        }
    }

    /// Returns the context that the URLs name. The default context is empty.
    ///
    /// # Errors
    /// Fails if the URLs cannot be read, or name different contexts.
    pub async fn context(&self) -> Result<Option<String>, HttpError> {
        let servers = self.resolve().await?.servers;
        let context = servers[0].context();
        if servers.iter().any(|server| server.context() != context) {
            return Err(unusable(ConfigError::new(URL_KEY, "all URLs must name the same context")));
        }
        Ok(context)
    }

    /// Sends a request at most once. The path starts with a slash, and is appended to the path of the URL.
    ///
    /// # Errors
    /// Returns a permanent error for an unusable setting, a write through a relay, a redirect, or a response that is
    /// too long or is not HTTP. A response with any other status is not an error.
    pub async fn send(
        &self,
        method: Method,
        path_and_query: &str,
        json_body: Option<Vec<u8>>,
    ) -> Result<HttpResponse, HttpError> {
        self.check(&method, path_and_query)?;
        let _permit = self.permits.acquire().await;
        let ResolvedRegistry { mut servers, mut headers, token: source } = self.resolve().await?;
        headers.push(("accept", format!("{MEDIA_TYPE}, application/json").as_str().into()));
        if json_body.is_some() {
            headers.push(("content-type", MEDIA_TYPE.into()));
        }
        let body = json_body.unwrap_or_default();
        let request = HttpRequest { headers, body, ..HttpRequest::new(method, path_and_query) };
        let Some(source) = source else { return self.exchange(&servers, request).await };

        let (name, trust) = (servers[0].endpoint.to_string(), self.config.token_trust().clone());
        let scope = LoginScope::for_servers(name, self.config.relay.as_ref(), Some(trust), self.dial.clone());
        let token = oauth::token(&source, &scope).await.map_err(|error| match error {
            TokenError::Config(error) => unusable(error),
            TokenError::Unavailable(error) => {
                HttpError { message: format!("cannot get a token: {error}"), ..error }
            }
        })?;
        for server in &mut servers {
            server.authorization = Some(bearer(&token.value));
        }
        let response = self.exchange(&servers, request).await?;
        oauth::report(&source, &scope, &token, response.status != 401);
        Ok(response)
    }

    fn check(&self, method: &Method, path_and_query: &str) -> Result<(), HttpError> {
        if let Some(relay) = self.config.relay.as_ref().filter(|_| *method != Method::GET) {
            return Err(HttpError::permanent(format!(
                "the {method} request was not sent, because Lockstep only reads through relay '{}'",
                relay.name
            )));
        }
        let path =
            path_and_query.split('?').next().unwrap_or_default().to_ascii_lowercase().replace("%2e", ".");
        if path.split('/').any(|segment| matches!(segment, "." | "..")) {
            return Err(HttpError::permanent(
                "a subject named '.' or '..' cannot be part of a URL; exclude it with a subject filter",
            ));
        }
        Ok(())
    }

    async fn resolve(&self) -> Result<ResolvedRegistry, HttpError> {
        let (config, secrets) = (self.config.clone(), self.dial.login_context().secrets);
        let read = move || config.resolve(&secrets);
        let resolved = if self.config.reads_files() { blocking::read(read).await } else { read() };
        resolved.map_err(unusable)
    }

    /// Sends the request, whose URL is only a path and a query, to the first server that accepts a connection.
    async fn exchange(
        &self,
        servers: &[RegistryServer],
        mut request: HttpRequest,
    ) -> Result<HttpResponse, HttpError> {
        let deadline = Instant::now() + TIMEOUT;
        let (index, mut connection) = self.connect_to_any(servers, deadline).await?;
        if request.method != Method::GET
            && let Some(guard) = self.dial.write_guard()
        {
            let is_open = guard.admit(WriteKind::Other, deadline.duration_since(Instant::now()) / 2).await;
            if !is_open() {
                return Err(HttpError::transient(
                    "the request was not sent, because another fleet may own the link",
                ));
            }
        }
        let RegistryServer { endpoint: base, authorization } = &servers[index];
        let path_and_query = format!("{}{}", base.path_and_query.trim_end_matches('/'), request.url);
        let endpoint = Endpoint { path_and_query, ..base.clone() };
        request.headers.extend(authorization.clone().map(|value| ("authorization", value)));
        let message = http::build(&endpoint, &request).map_err(|error| error.at(base))?;
        let result =
            timeout_at(deadline, connection.exchange(message, RESPONSE_BYTES_MAX, self.dial.now())).await;
        let result = result
            .unwrap_or_else(|_| Err(HttpError::transient(format!("did not respond within {TIMEOUT:?}"))));
        if result.as_ref().is_ok_and(|response| response.status < 500) {
            self.idle.lock().push(IdleConnection {
                url: base.to_string(),
                since: Instant::now(),
                connection,
            });
        } else {
            self.preferred.store(index + 1, Ordering::Relaxed);
        }
        result.map_err(|error| error.at(&endpoint))
    }

    async fn connect_to_any(
        &self,
        servers: &[RegistryServer],
        deadline: Instant,
    ) -> Result<(usize, HttpConnection), HttpError> {
        let (mut index, mut untried) = (self.preferred.load(Ordering::Relaxed), servers.len());
        loop {
            (index, untried) = (index % servers.len(), untried - 1);
            let endpoint = &servers[index].endpoint;
            let until =
                if untried == 0 { deadline } else { deadline.min(Instant::now() + NEXT_SERVER_AFTER) };
            let error = match timeout_at(until, self.connect(endpoint)).await {
                Ok(Ok(connection)) => return Ok((index, connection)),
                Ok(Err(error)) => error,
                Err(_) => HttpError::transient("is unreachable: the connection timed out").at(endpoint),
            };
            index += 1;
            self.preferred.store(index, Ordering::Relaxed);
            if untried == 0 || Instant::now() >= deadline {
                return Err(error);
            }
        }
    }

    async fn connect(&self, endpoint: &Endpoint) -> Result<HttpConnection, HttpError> {
        while let Some(kept) = self.take_idle(endpoint) {
            if let Some(connection) = kept.reuse().await {
                return Ok(connection);
            }
        }
        let config = if endpoint.is_tls {
            let (tls, secrets) = (self.tls.clone(), self.dial.login_context().secrets);
            Some(blocking::read(move || tls.prepare(&secrets)).await.map_err(unusable)?)
        } else {
            None
        };
        HttpConnection::open(&self.route, endpoint, config).await.map_err(|error| error.at(endpoint))
    }

    fn take_idle(&self, endpoint: &Endpoint) -> Option<HttpConnection> {
        let (url, mut idle) = (endpoint.to_string(), self.idle.lock());
        idle.retain(|kept| kept.url == url && kept.since.elapsed() < IDLE_MAX);
        idle.pop().map(|kept| kept.connection)
    }
}

fn unusable(error: ConfigError) -> HttpError {
    HttpError::permanent(name_registry_keys(error).to_string())
}
