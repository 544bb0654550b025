//! Sends one HTTP/1.1 request to a token or credentials endpoint. The client of a schema registry uses the same
//! steps on connections that it keeps.
//!
//! A request carries a secret, so it goes only to an endpoint that the node allows, and a redirect is never
//! followed. Each request has its own connection, a deadline and a size limit for the response. Errors contain
//! no part of a body, a header or a query.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
pub use hyper::Method;
use hyper::Request;
use hyper::client::conn::http1;
use hyper::header::{HOST, HeaderValue, RETRY_AFTER, USER_AGENT};
use hyper_util::rt::TokioIo;
use runtime::stream::BoxedStream;

use crate::auth::blocking;
use crate::auth::dial::Dial;
use crate::config::TlsSettings;
use crate::config::oauth::TIMEOUT_DEFAULT;
use crate::config::secret::Secret;
use crate::config::url::Endpoint;
use crate::error::Error;
use crate::net::tls;

/// The longest `Retry-After` that is obeyed, so that one wrong header cannot keep a link down for hours.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(300);

/// The size limit of a response's body, and of its head. A token with hundreds of groups takes about 16 KiB.
pub const RESPONSE_BYTES_MAX: usize = 256 * 1024;

#[derive(Clone)]
pub struct HttpRequest {
    pub method: Method,
    pub url: String,
    pub headers: Vec<(&'static str, Secret)>,
    pub body: Vec<u8>,
    /// The TLS settings whose CAs are trusted in addition to the system's CAs.
    pub trust: Option<TlsSettings>,
    /// If this is false, `http://` is accepted only for a loopback host.
    pub allow_plain_http: bool,
    pub timeout: Duration,
}

impl HttpRequest {
    /// Returns a request without headers and without a body.
    pub fn new(method: Method, url: impl Into<String>) -> Self {
        Self {
            method,
            url: url.into(),
            headers: Vec::new(),
            body: Vec::new(),
            trust: None,
            allow_plain_http: false,
            timeout: TIMEOUT_DEFAULT,
        }
    }

    /// Returns a POST request that sends a form and asks for JSON.
    pub fn form(url: impl Into<String>, fields: &[(&str, &str)]) -> Self {
        let body = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        let headers = vec![
            ("content-type", Secret::from("application/x-www-form-urlencoded")),
            ("accept", Secret::from("application/json")),
        ];
        Self { headers, body: body.into_bytes(), ..Self::new(Method::POST, url) }
    }
}

/// A response with any status except a redirect.
pub struct HttpResponse {
    pub status: u16,
    pub body: Bytes,
    /// The wait that the header `Retry-After` asks for, or zero.
    pub retry_after: Duration,
}

impl HttpResponse {
    /// Returns the error for this response, with the wait that the endpoint asks for.
    pub fn error(&self, mut message: String, is_transient: bool) -> HttpError {
        if !self.retry_after.is_zero() {
            message += &format!(
                "; Lockstep waits {} s because of its Retry-After header",
                self.retry_after.as_secs()
            );
        }
        HttpError { message, is_transient, retry_after: self.retry_after }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct HttpError {
    /// The description of the failure, which names the endpoint.
    pub message: String,
    /// True if the same request may succeed a moment later.
    pub is_transient: bool,
    /// The time for which the request must not be repeated.
    pub retry_after: Duration,
}

impl HttpError {
    pub fn permanent(message: impl Into<String>) -> Self {
        Self { message: message.into(), is_transient: false, retry_after: Duration::ZERO }
    }

    pub fn transient(message: impl Into<String>) -> Self {
        Self { message: message.into(), is_transient: true, retry_after: Duration::ZERO }
    }

    /// Makes the endpoint the subject of the message.
    pub(crate) fn at(self, endpoint: &Endpoint) -> Self {
        Self { message: format!("{endpoint} {}", self.message), ..self }
    }
}

/// Sends a request once and returns the response.
///
/// # Errors
/// Returns an error if the node does not allow the endpoint, or if the endpoint is unreachable, misses the
/// deadline, redirects, or sends a response that is invalid or too long.
pub async fn request(dial: &Arc<dyn Dial>, request: HttpRequest) -> Result<HttpResponse, HttpError> {
    let endpoint = Endpoint::parse(&request.url, request.allow_plain_http)
        .map_err(|reason| HttpError::permanent(format!("the endpoint {reason}")))?;
    let allowed = dial.login_context().secrets.check_endpoint(&request.url);
    allowed.map_err(|reason| HttpError::permanent(format!("{endpoint} was not contacted: {reason}")))?;
    let timeout = request.timeout;
    let send = async {
        let message = build(&endpoint, &request)?;
        let config = if endpoint.is_tls {
            let (trust, secrets) = (request.trust.clone(), dial.login_context().secrets);
            let config = blocking::read(move || tls::https_config(trust.as_ref(), &secrets)).await;
            Some(config.map_err(|error| HttpError::permanent(format!("cannot be verified: {error}")))?)
        } else {
            None
        };
        let mut connection = HttpConnection::open(dial, &endpoint, config).await?;
        connection.exchange(message, RESPONSE_BYTES_MAX, dial.now()).await
    };
    let result = tokio::time::timeout(timeout, send).await;
    result
        .unwrap_or_else(|_| Err(HttpError::transient(format!("did not respond within {timeout:?}"))))
        .map_err(|error| error.at(&endpoint))
}

pub(crate) fn build(endpoint: &Endpoint, request: &HttpRequest) -> Result<Request<Full<Bytes>>, HttpError> {
    let mut builder = Request::builder()
        .method(request.method.clone())
        .uri(endpoint.path_and_query.as_str())
        .header(HOST, endpoint.authority.as_str())
        .header(USER_AGENT, "lockstep");
    for (name, value) in &request.headers {
        let value = HeaderValue::from_bytes(value.reveal()).map_err(|_| {
            HttpError::permanent(format!(
                "was not contacted, because the header {name} has a control character"
            ))
        })?;
        builder = builder.header(*name, value);
    }
    builder.body(Full::new(Bytes::copy_from_slice(&request.body))).map_err(|error| {
        HttpError::permanent(format!("was not contacted, because the request is invalid: {error}"))
    })
}

async fn connect(
    dial: &Arc<dyn Dial>,
    endpoint: &Endpoint,
    config: Option<Arc<rustls::ClientConfig>>,
) -> Result<BoxedStream, HttpError> {
    let stream = dial.dial(endpoint.address.clone()).await;
    let stream = stream.map_err(|error| HttpError::transient(format!("is unreachable: {error}")))?;
    let Some(config) = config else { return Ok(stream) };
    tls::handshake(config, &endpoint.address, stream).await.map_err(|error| match error {
        Error::Tls { reason, .. } => {
            // The advice after the cause is about a broker's settings.
            let cause = reason.split(';').next().unwrap_or_default().replace("broker", "endpoint");
            HttpError::permanent(format!(
                "failed the TLS handshake: {cause}; check the URL and the trusted CAs"
            ))
        }
        other => HttpError::transient(format!("failed the TLS handshake: {other}")),
    })
}

/// A connection for one request at a time. It has no task, so dropping it closes the stream at once.
pub(crate) struct HttpConnection {
    sender: http1::SendRequest<Full<Bytes>>,
    /// The future that moves the bytes, until the connection ends.
    driver: Option<Driver>,
}

type Driver = Pin<Box<http1::Connection<TokioIo<BoxedStream>, Full<Bytes>>>>;

impl HttpConnection {
    pub async fn open(
        dial: &Arc<dyn Dial>,
        endpoint: &Endpoint,
        tls: Option<Arc<rustls::ClientConfig>>,
    ) -> Result<Self, HttpError> {
        let stream = connect(dial, endpoint, tls).await?;
        let mut builder = http1::Builder::new();
        builder.max_buf_size(RESPONSE_BYTES_MAX).title_case_headers(true);
        let (sender, driver) = builder.handshake(TokioIo::new(stream)).await.map_err(protocol_error)?;
        Ok(Self { sender, driver: Some(Box::pin(driver)) })
    }

    /// Returns the connection if it is still open and can take another request.
    pub async fn reuse(mut self) -> Option<Self> {
        let driver = self.driver.as_mut()?;
        let is_open = poll_fn(|context| Poll::Ready(driver.as_mut().poll(context).is_pending())).await;
        (is_open && self.sender.is_ready()).then_some(self)
    }

    pub async fn exchange(
        &mut self,
        message: Request<Full<Bytes>>,
        bytes_max: usize,
        now: SystemTime,
    ) -> Result<HttpResponse, HttpError> {
        let sent = self.sender.send_request(message);
        let mut receive =
            pin!(async move { read(sent.await.map_err(protocol_error)?, bytes_max, now).await });
        // The errors of the driver also reach `receive`.
        if let Some(driver) = &mut self.driver {
            tokio::select! {
                biased;
                response = &mut receive => return response,
                _ = driver => {}
            }
        }
        self.driver = None;
        receive.await
    }
}

async fn read(
    response: hyper::Response<hyper::body::Incoming>,
    bytes_max: usize,
    now: SystemTime,
) -> Result<HttpResponse, HttpError> {
    let status = response.status().as_u16();
    if response.status().is_redirection() {
        return Err(HttpError::permanent(format!(
            "responded with a redirect (status {status}), which Lockstep does not follow; configure the final URL"
        )));
    }
    let retry_after = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
    let retry_after = retry_after.and_then(|text| parse_retry_after(text, now)).unwrap_or_default();
    match Limited::new(response.into_body(), bytes_max).collect().await {
        Ok(body) => Ok(HttpResponse { status, body: body.to_bytes(), retry_after }),
        Err(error) if error.is::<LengthLimitError>() => {
            Err(HttpError::permanent(format!("sent a response of more than {bytes_max} bytes")))
        }
        Err(_) => Err(HttpError::transient("closed the connection before the end of its response")),
    }
}

/// Parses a number of seconds or a date (RFC 9110, section 10.2.3).
fn parse_retry_after(text: &str, now: SystemTime) -> Option<Duration> {
    let wait = match text.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => httpdate::parse_http_date(text).ok()?.duration_since(now).ok()?,
    };
    Some(wait.min(RETRY_AFTER_MAX))
}

fn protocol_error(error: hyper::Error) -> HttpError {
    if error.is_parse() {
        HttpError::permanent(format!("did not respond with valid HTTP: {error}"))
    } else {
        HttpError::transient(format!("closed the connection without a response: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date_and_has_a_limit() {
        let now = humantime::parse_rfc3339("2023-11-14T22:13:20Z").unwrap();
        for (text, seconds) in [
            ("60", Some(60)),
            ("18446744073709551615", Some(300)),
            ("Tue, 14 Nov 2023 22:14:00 GMT", Some(40)),
            ("Tue, 14 Nov 2023 22:00:00 GMT", None),
            ("-1", None),
        ] {
            assert_eq!(parse_retry_after(text, now), seconds.map(Duration::from_secs), "{text}");
        }
    }
}
