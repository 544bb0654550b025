//! The CLI's HTTP client. It sends each request to the first node that can serve it.
//!
//! `clusters`, `links`, `link_operations`, `mirrors` and `fleet` have a typed method for each route. No command knows a path.

mod clusters;
mod fleet;
mod link_operations;
mod links;
mod mirrors;
mod paths;
mod received;
mod recovery;
mod replay;
#[cfg(test)]
pub(crate) mod tests;

use std::sync::Once;
use std::time::Duration;

use api_model::{ErrorBody, LostMajority, error};
use serde::Serialize;
use serde_json::Value;
use ureq::http::{HeaderValue, StatusCode, header};
use ureq::{Agent, RequestBuilder};

pub use self::fleet::EventFilter;
pub use self::link_operations::LinkOperation;
pub use self::links::LinkDeletion;
pub use self::mirrors::{ExportSide, MirrorAction, MirrorDeletion, MirrorResults};
pub use self::paths::{ALL, LinkName};
pub use self::received::{Received, parse_text};
use super::connect::{CredentialArgs, Credentials, address, tls_errors};
use super::failure::Failure;
use super::output;

/// The default address of a node's API.
pub const URL_DEFAULT: &str = "http://127.0.0.1:7780";

/// The number of requests that a command may have in flight. A node opens connections to brokers for each of them.
pub(crate) const CONCURRENT_REQUESTS_MAX: usize = 32;

/// A node that does not accept the connection within this time counts as unreachable.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Longer than a node waits for Kafka clusters or for a Raft leader, so that the CLI receives the node's own
/// error.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// A node may compare the logs of a link for nine minutes, after up to six minutes of other checks.
const PLAN_TIMEOUT: Duration = Duration::from_secs(900);
/// A read request moves on to the next node, if there is one, after this time.
const READ_FAILOVER_TIMEOUT: Duration = Duration::from_secs(10);
/// A node's own limits for a check add up to less than this. After it, the next node is asked.
const CHECK_TIME_MAX: Duration = Duration::from_secs(40);
/// The maximum size of a response body. It is far above the size of the largest page.
const RESPONSE_BYTES_MAX: u64 = 256 * 1024 * 1024;

#[derive(Clone)]
pub struct Client {
    agent: Agent,
    authorization: Option<HeaderValue>,
    /// The reason why the key or the certificates could not be read. Every request fails with it.
    unusable: Option<Failure>,
    limit: Duration,
    urls: Vec<String>,
}

/// The options of a request that changes the configs of a cluster or a link.
#[derive(Clone, Copy, Debug, Default)]
pub struct ChangeOptions {
    /// The node validates the request and changes nothing.
    pub dry_run: bool,
    /// The node does not connect to the brokers.
    pub no_validate: bool,
}

enum Method {
    Get,
    Post(Value),
    /// A POST that has the same effect if it arrives twice.
    IdempotentPost(Option<Value>),
    /// An idempotent request whose time grows with the number of topics.
    SlowPost(Value),
    Put(Value),
    Patch(Value),
    Delete,
}

impl Client {
    pub fn new(urls: &[String]) -> Self {
        Self::with_timeout(urls, REQUEST_TIMEOUT)
    }

    /// Creates a client without a key whose requests time out after `limit`.
    pub fn with_timeout(urls: &[String], limit: Duration) -> Self {
        Self::build(urls_or_default(urls), limit, Credentials::default())
    }

    /// Creates a client with the key and the certificates that the flags and the environment name.
    pub(super) fn with_credentials(urls: &[String], args: &CredentialArgs) -> Self {
        // A command may create several clients.
        static WARNED: Once = Once::new();
        let urls = urls_or_default(urls);
        match args.load(&urls, &|name: &str| std::env::var(name).ok()) {
            Ok(credentials) => {
                WARNED.call_once(|| output::warn(&credentials.warnings));
                Self::build(urls, REQUEST_TIMEOUT, credentials)
            }
            Err(failure) => Self { unusable: Some(failure), ..Self::new(&urls) },
        }
    }

    fn build(urls: Vec<String>, limit: Duration, credentials: Credentials) -> Self {
        let mut config = Agent::config_builder()
            .timeout_connect(Some(CONNECT_TIMEOUT))
            .timeout_global(Some(limit))
            .max_idle_connections(CONCURRENT_REQUESTS_MAX)
            .max_idle_connections_per_host(CONCURRENT_REQUESTS_MAX)
            .http_status_as_error(false)
            // Always connect to the node directly, and ignore proxy settings in the environment.
            .proxy(None)
            .tls_config(credentials.tls_config())
            .user_agent(concat!("lockstep/", env!("CARGO_PKG_VERSION")));
        if credentials.identifies_caller() || urls.iter().any(|url| address::has_credentials(url)) {
            // Credentials go only to the addresses that the user has named.
            config = config.max_redirects(0);
        }
        let agent = config.build().into();
        Self { agent, authorization: credentials.authorization, unusable: None, limit, urls }
    }

    fn get(&self, path: &str) -> Result<Value, Failure> {
        self.call(&Method::Get, path)
    }

    /// Works like [`Self::get`] for a response that a healthy node may need `expected` to produce.
    fn get_slow(&self, path: &str, expected: Duration) -> Result<Value, Failure> {
        self.call_with_failover(&Method::Get, path, expected)
    }

    fn post(&self, path: &str, body: &impl Serialize) -> Result<Value, Failure> {
        self.call(&Method::Post(json(body)?), path)
    }

    fn put(&self, path: &str, body: &impl Serialize) -> Result<Value, Failure> {
        self.call(&Method::Put(json(body)?), path)
    }

    fn patch(&self, path: &str, body: &impl Serialize) -> Result<Value, Failure> {
        self.call(&Method::Patch(json(body)?), path)
    }

    fn delete(&self, path: &str) -> Result<Value, Failure> {
        self.call(&Method::Delete, path)
    }

    /// Returns all rows of a list, from all of its pages.
    fn list(&self, path: &str) -> Result<Value, Failure> {
        self.first(path, usize::MAX)
    }

    /// Returns the first `rows_max` rows of a list.
    fn first(&self, path: &str, rows_max: usize) -> Result<Value, Failure> {
        let mut rows = Vec::new();
        let mut next = Some(path.to_owned());
        while let Some(path) = next.filter(|_| rows.len() < rows_max) {
            let mut page = self.get(&path)?;
            match page["data"].take() {
                Value::Array(data) => rows.extend(data),
                _ => return Err(Failure::new(format!("the node's response to {path} is not a list"))),
            }
            next = page["metadata"]["next"].as_str().map(str::to_owned);
        }
        rows.truncate(rows_max);
        Ok(rows.into())
    }

    fn call(&self, method: &Method, path: &str) -> Result<Value, Failure> {
        self.call_with_failover(method, path, READ_FAILOVER_TIMEOUT)
    }

    fn call_with_failover(&self, method: &Method, path: &str, after: Duration) -> Result<Value, Failure> {
        match self.call_for_text(method, path, after)? {
            text if text.is_empty() => Ok(Value::Null),
            text => received::parse_text(&text),
        }
    }

    fn call_for_text(&self, method: &Method, path: &str, after: Duration) -> Result<String, Failure> {
        if let Some(failure) = &self.unusable {
            return Err(failure.clone());
        }
        let is_read = matches!(method, Method::Get);
        let (mut reasons, mut refused, mut slow) = (Vec::new(), None, None);
        let mut tls_hints = Vec::new();
        let mut is_in_doubt = false;
        for (remaining, url) in (0..self.urls.len()).rev().zip(&self.urls) {
            let limit = if is_read && remaining > 0 { self.limit.min(after) } else { self.limit };
            match self.send(url, method, path, limit)? {
                RequestOutcome::Success(done) => return Ok(done),
                // Another node may have what this node lacks, such as a connection to the Raft leader.
                RequestOutcome::Unavailable(failure) if remaining > 0 => refused = Some(failure),
                RequestOutcome::Unavailable(failure) => return Err(failure.or_in_doubt(is_in_doubt)),
                RequestOutcome::NoResponse { why: reason, is_slow, was_sent } => {
                    is_in_doubt |= was_sent;
                    reasons.push(format!("{}: {reason}", address::shown(url)));
                    slow = slow.or(is_slow.then_some(url));
                }
                RequestOutcome::HandshakeFailed { why, hint } => {
                    reasons.push(format!("{}: {why}", address::shown(url)));
                    tls_hints.push(hint);
                }
            }
        }
        if let Some(failure) = refused {
            return Err(failure.or_in_doubt(is_in_doubt));
        }
        // No other node responded, so retry the slow node with the full timeout.
        if let Some(url) = slow.filter(|_| self.urls.len() > 1) {
            match self.send(url, method, path, self.limit)? {
                RequestOutcome::Success(done) => return Ok(done),
                RequestOutcome::Unavailable(failure) => return Err(failure.or_in_doubt(is_in_doubt)),
                RequestOutcome::NoResponse { why, .. } | RequestOutcome::HandshakeFailed { why, .. } => {
                    reasons.push(format!("{} (second attempt): {why}", address::shown(url)))
                }
            }
        }
        let hint = tls_hints.first().copied().unwrap_or(
            "set the node's address with --url or LOCKSTEP_URL, or start a node with 'lockstep server \
             --data-dir DIR --bootstrap'",
        );
        let mut failure = Failure::new(format!("cannot reach any node: {}", reasons.join("; "))).hint(hint);
        failure.reached_no_node = true;
        failure.is_in_doubt = is_in_doubt;
        // A retry cannot repair a certificate.
        Err(if tls_hints.len() == self.urls.len() { failure } else { failure.transient() })
    }

    fn authorized<B>(&self, request: RequestBuilder<B>) -> RequestBuilder<B> {
        match &self.authorization {
            Some(value) => request.header(header::AUTHORIZATION, value.clone()),
            None => request,
        }
    }

    /// Sends one request to one node.
    ///
    /// # Errors
    /// Fails if the request must not go to another node: either that node would fail too, or the request may
    /// have been applied.
    fn send(
        &self,
        url: &str,
        method: &Method,
        path: &str,
        limit: Duration,
    ) -> Result<RequestOutcome, Failure> {
        let shown = address::shown(url);
        if !url.starts_with("http://") && !address::is_https(url) {
            return Err(Failure::usage(format!("--url {shown}: must start with http:// or https://")));
        }
        let target = format!("{url}{path}");
        let response = match method {
            Method::Get => {
                self.authorized(self.agent.get(&target)).config().timeout_global(Some(limit)).build().call()
            }
            Method::IdempotentPost(None) => self.authorized(self.agent.post(&target)).send_empty(),
            Method::Post(body) | Method::IdempotentPost(Some(body)) => {
                self.authorized(self.agent.post(&target)).send_json(body)
            }
            Method::SlowPost(body) => self
                .authorized(self.agent.post(&target))
                .config()
                .timeout_global(Some(PLAN_TIMEOUT))
                .build()
                .send_json(body),
            Method::Put(body) => self.authorized(self.agent.put(&target)).send_json(body),
            Method::Patch(body) => self.authorized(self.agent.patch(&target)).send_json(body),
            Method::Delete => self.authorized(self.agent.delete(&target)).call(),
        };
        let reply = response.and_then(|reply| {
            let (parts, mut body) = reply.into_parts();
            Ok((parts.status, body.with_config().limit(RESPONSE_BYTES_MAX).read_to_string()?))
        });
        let error = match reply {
            Ok((status, text)) => {
                let has_key = self.authorization.is_some() || address::has_credentials(url);
                return parse_response(status, text, has_key);
            }
            Err(error) => error,
        };
        if let Some((why, hint)) = tls_errors::explain(&error) {
            return Ok(RequestOutcome::HandshakeFailed { why, hint });
        }
        let why = match &error {
            // The text of this error may contain the URL with its credentials.
            ureq::Error::BadUri(_) => "the URL is not valid".to_owned(),
            other => other.to_string(),
        };
        // Trying another node is safe, because the request was not sent or can be repeated.
        if is_unreachable(&error)
            || matches!(method, Method::Get | Method::IdempotentPost(_) | Method::SlowPost(_))
        {
            let was_sent = !is_unreachable(&error);
            let is_slow = matches!(error, ureq::Error::Timeout(_)) && was_sent;
            return Ok(RequestOutcome::NoResponse { why, is_slow, was_sent });
        }
        Err(Failure::new(format!("{shown}{path}: {why}"))
            .or_in_doubt(true)
            .hint("the request may have been applied. Check the current state before you retry"))
    }
}

/// The outcome of sending a request to one node.
enum RequestOutcome {
    Success(String),
    /// The node did not apply the request, because something that the node depends on is unavailable.
    Unavailable(Failure),
    NoResponse {
        why: String,
        /// True if the node accepted the connection and the request then timed out.
        is_slow: bool,
        /// True if the node may have received the request.
        was_sent: bool,
    },
    /// The TLS handshake failed, so the node has not seen the request.
    HandshakeFailed {
        why: String,
        hint: &'static str,
    },
}

fn json(body: &impl Serialize) -> Result<Value, Failure> {
    serde_json::to_value(body).map_err(|e| Failure::new(format!("cannot serialize JSON: {e}")))
}

fn urls_or_default(urls: &[String]) -> Vec<String> {
    let urls = address::normalized(urls);
    // `LOCKSTEP_URL` may be set but empty.
    if urls.is_empty() { vec![URL_DEFAULT.to_owned()] } else { urls }
}

fn is_unreachable(error: &ureq::Error) -> bool {
    use std::io::ErrorKind;
    match error {
        ureq::Error::HostNotFound
        | ureq::Error::ConnectionFailed
        | ureq::Error::Timeout(ureq::Timeout::Connect | ureq::Timeout::Resolve) => true,
        ureq::Error::Io(error) => matches!(
            error.kind(),
            ErrorKind::ConnectionRefused | ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable
        ),
        _ => false,
    }
}

fn parse_response(status: StatusCode, text: String, has_key: bool) -> Result<RequestOutcome, Failure> {
    if status.is_success() {
        return Ok(RequestOutcome::Success(text));
    }
    if status.is_redirection() {
        return Err(Failure::new(format!("the address responded with a redirect ({status})"))
            .hint("credentials never follow a redirect. Set --url to the final address, with https://"));
    }
    let Ok(error) = serde_json::from_str::<ErrorBody>(&text) else {
        let failure = Failure::new(format!(
            "unexpected HTTP response {status}; check that the URL points to a Lockstep node"
        ));
        // A load balancer returns these statuses while the node behind it is down.
        return Err(if matches!(status.as_u16(), 502..=504) {
            failure.transient().or_in_doubt(true)
        } else {
            failure
        });
    };
    let mut failure = Failure::new(error.message).or_in_doubt(error.error_code == error::IN_DOUBT);
    failure.error_code = Some(error.error_code);
    let failure = match hint(error.error_code).or(access_hint(status, has_key)) {
        // A lost majority has the code of a short outage, but a retry does not help.
        Some(_) if !failure.is_in_doubt && failure.message.ends_with(LostMajority::COMMAND) => failure,
        Some(_) if error.error_code == 503 && names_other_cluster(&failure.message) => {
            failure.hint(OTHER_CLUSTER_HINT)
        }
        Some(hint) => failure.hint(hint),
        None => failure,
    };
    match status.as_u16() == 503 && error.error_code != error::IN_DOUBT {
        true => Ok(RequestOutcome::Unavailable(failure.transient())),
        false => Err(failure),
    }
}

const OTHER_CLUSTER_HINT: &str = "another Kafka cluster responds at this address, so a retry does not help. Run \
    'lockstep cluster describe NAME' for the cause and its cure, which docs/come-back.md explains";

/// Nodes report another cluster id with the code of a short outage, so only the message shows the difference.
fn names_other_cluster(message: &str) -> bool {
    message.contains("expected cluster id ") && message.contains(", but the brokers report ")
}

fn access_hint(status: StatusCode, has_key: bool) -> Option<&'static str> {
    Some(match status.as_u16() {
        401 if has_key => "check the key in --api-key or LOCKSTEP_API_KEY. The flag overrides the variable",
        401 => "give a key with --api-key file:PATH or LOCKSTEP_API_KEY",
        403 if has_key => {
            "run 'lockstep api-key list --file FILE' on the node to see each key's role. A token gets its role from \
             the node's --oidc-roles"
        }
        429 => "correct the key in --api-key or LOCKSTEP_API_KEY before you retry",
        _ => return None,
    })
}

fn hint(code: u32) -> Option<&'static str> {
    Some(match code {
        error::PLAIN_HTTP => "start the address in --url or LOCKSTEP_URL with https://",
        error::NO_LINK => "run 'lockstep link list' to see the existing links",
        // The missing topic is a source topic or a mirror topic. The error message says which.
        error::NO_TOPIC => "check the topic name. Run 'lockstep mirror list' to see the mirror topics",
        error::STILL_STOPPING => "run the command again to continue from where it stopped",
        error::EXISTS => {
            "choose another name, or use the 'describe' subcommand to inspect the existing resource"
        }
        error::IN_DOUBT => {
            "before you retry, use the 'describe' subcommand to check whether the change was applied. Run \
             'lockstep status' to check the fleet"
        }
        503 => {
            "this error is usually temporary, so retry in a moment. Run 'lockstep status' to check the fleet"
        }
        _ => return None,
    })
}
