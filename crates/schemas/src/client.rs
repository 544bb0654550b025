//! Sends requests to one registry at a bounded rate, and turns the responses into values or errors.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::{Instant, sleep_until};

use crate::Result;

const ATTEMPTS_MAX: u32 = 4;
/// The pause after a status of 429 or 502 to 504 without `Retry-After`.
const OVERLOAD_PAUSE: Duration = Duration::from_secs(1);
/// A longer `Retry-After` is obeyed too, but it first ends the pass, so that the operator sees it.
const QUIET_PAUSE_MAX: Duration = Duration::from_secs(10);
/// Requests may make up for this much delay, because timers are coarser than the shortest interval.
const TIMER_SLACK: Duration = Duration::from_millis(5);
const QUOTE_CHARACTERS_MAX: usize = 255;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    Get,
    Post,
    Put,
    Delete,
}

impl Method {
    pub fn name(self) -> &'static str {
        match self {
            Self::Get => "GET",
            Self::Post => "POST",
            Self::Put => "PUT",
            Self::Delete => "DELETE",
        }
    }
}

pub struct Response {
    pub status: u16,
    pub body: Bytes,
    pub retry_after: Duration,
}

/// Sends one request with a deadline and a limit on the response's size.
pub trait Transport: Send + Sync {
    fn send<'a>(
        &'a self,
        method: Method,
        path: &'a str,
        body: Option<Vec<u8>>,
    ) -> BoxFuture<'a, Result<Response>>;
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The registry does not answer now, so further requests are pointless.
    #[error("{0}")]
    Unavailable(String),
    /// The response is malformed or too large, or the request could not be made.
    #[error("{0}")]
    Invalid(String),
    /// The registry has answered with an error. `code` is its `error_code`, or 0.
    #[error("{message}")]
    Status { status: u16, code: i64, message: String },
    /// The destination cannot take imports, and it is unchanged.
    #[error("{0}")]
    Unsuitable(String),
    /// The destination has stored a schema under an id of its own choice.
    #[error("{0}")]
    IgnoredId(String),
}

impl Error {
    /// Returns true if the registry itself says that the thing does not exist. The 404 of a proxy has no such code.
    pub(crate) fn is_absence(&self) -> bool {
        matches!(self, Self::Status { status: 404, code: 40401..=40409, .. })
    }

    /// Returns true if the registry itself rejects the request's content. Any other error of an import fails the pass.
    pub(crate) fn is_refusal(&self) -> bool {
        self.is_absence()
            || matches!(
                self,
                Self::Status { status: 409 | 413 | 422, .. } | Self::Status { status: 400, code: 1.., .. }
            )
    }

    pub(crate) fn is_forbidden(&self) -> bool {
        matches!(self, Self::Status { status: 401 | 403, .. })
    }

    /// Returns true if the registry lacks the route, or has understood the request and rejects it.
    pub(crate) fn is_rejection(&self) -> bool {
        matches!(self, Self::Status { status: 400 | 404 | 405 | 409 | 413 | 422 | 501, .. })
    }
}

pub(crate) struct Client {
    transport: Arc<dyn Transport>,
    pub role: &'static str,
    interval: Duration,
    next_request: Mutex<Instant>,
    /// Requests wait for their turn in the order of their arrival.
    turn: tokio::sync::Mutex<()>,
}

impl Client {
    pub fn new(transport: Arc<dyn Transport>, role: &'static str, requests_per_second: u32) -> Self {
        let interval = Duration::from_secs(1) / requests_per_second.max(1);
        Self { transport, role, interval, next_request: Mutex::new(Instant::now()), turn: Default::default() }
    }

    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        self.call(Method::Get, path, None).await
    }

    /// Returns `None` if the registry says that the thing does not exist.
    pub async fn find<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>> {
        optional(self.get(path).await, Error::is_absence)
    }

    pub async fn call<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<T> {
        let response = self.send(method, path, body).await?;
        serde_json::from_slice(&response).map_err(|error| {
            let cause = format!(
                "the response is not a schema registry's JSON ({}); check schema.registry.url",
                quote(&error.to_string())
            );
            Error::Invalid(self.describe(method, path, &cause))
        })
    }

    /// Returns the body of a successful response. A write is repeated only if the registry has not processed it.
    pub async fn send(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Bytes> {
        let (describe, mut attempts) = (|cause: &str| self.describe(method, path, cause), 0);
        loop {
            attempts += 1;
            self.wait_for_turn().await;
            let response =
                match self.transport.send(method, path, body.map(|body| body.to_string().into())).await {
                    Ok(response) if (200..300).contains(&response.status) => return Ok(response.body),
                    Ok(response) => response,
                    // The registry may have closed an idle connection, or the cluster may have another URL.
                    Err(Error::Unavailable(_)) if method == Method::Get && attempts == 1 => continue,
                    Err(Error::Unavailable(cause)) => return Err(Error::Unavailable(describe(&cause))),
                    Err(error) => return Err(Error::Invalid(describe(&error.to_string()))),
                };
            let (status, (code, cause)) = (response.status, explain(&response));
            if !matches!(status, 429 | 502..=504) && response.retry_after.is_zero() {
                return Err(Error::Status { status, code, message: describe(&cause) });
            }
            let pause = response.retry_after.max(OVERLOAD_PAUSE);
            self.pause_until(Instant::now() + pause);
            if attempts == ATTEMPTS_MAX || pause > QUIET_PAUSE_MAX || (status != 429 && method != Method::Get)
            {
                let cause = format!("{cause}; the next request waits {} s", pause.as_secs());
                return Err(Error::Unavailable(describe(&cause)));
            }
        }
    }

    fn describe(&self, method: Method, path: &str, cause: &str) -> String {
        let route = quote(path.split('?').next().unwrap_or(path));
        format!("the {}'s schema registry: {} {route}: {cause}", self.role, method.name())
    }

    async fn wait_for_turn(&self) {
        let _turn = self.turn.lock().await;
        loop {
            let (due, now) = (*self.next_request.lock(), Instant::now());
            if due <= now {
                return self.pause_until(now + self.interval - (now - due).min(TIMER_SLACK));
            }
            sleep_until(due).await;
        }
    }

    fn pause_until(&self, time: Instant) {
        let mut next = self.next_request.lock();
        *next = time.max(*next);
    }
}

/// Returns the error code and the description of a response. Only a JSON body is quoted.
fn explain(response: &Response) -> (i64, String) {
    let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    let message = body["message"].as_str().or(body.as_str()).map(|text| format!(" ({})", quote(text)));
    let advice = match response.status {
        401 => "; check the cluster's basic.auth.* or bearer.auth.* keys",
        403 => "; grant this to the user of the cluster's registry credentials",
        429 => "; lower schema.sync.requests.per.second",
        _ => "",
    };
    let cause = format!("status {}{}{advice}", response.status, message.unwrap_or_default());
    (body["error_code"].as_i64().unwrap_or_default(), cause)
}

/// Shortens a registry's text, which ends up in the catalog and in logs, and replaces its control characters.
pub(crate) fn quote(text: &str) -> String {
    let text = phrases::shorten(text, phrases::Length::Chars(QUOTE_CHARACTERS_MAX), "");
    text.replace(char::is_control, "\u{fffd}")
}

/// Turns the expected errors into `None`.
pub(crate) fn optional<T>(result: Result<T>, is_expected: fn(&Error) -> bool) -> Result<Option<T>> {
    match result {
        Err(error) if is_expected(&error) => Ok(None),
        other => other.map(Some),
    }
}
