//! A blocking connection with timeouts that can send any request of the protocol crate. If the broker closes
//! the connection, that counts as the outcome of the request, and the next request reconnects.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, RequestKind, ResponseHeader, ResponseKind};
use kafka_protocol::protocol::Decodable;
use test_client::BlockingConnection;

const CLIENT_ID: &str = "lockstep-differential";
/// No request makes the broker wait longer than a second. The rest is a margin for a busy machine.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// A request that is sent to both clusters.
#[derive(Clone, Debug)]
pub struct Call {
    pub api: ApiKey,
    pub version: i16,
    pub request: RequestKind,
}

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq)]
pub enum CallOutcome {
    Response(Box<ResponseKind>),
    /// The broker did not respond, as expected with `acks=0`.
    NoResponse,
    /// The broker closed the connection.
    Closed,
    /// The response cannot be decoded in the request's version.
    Unreadable(String),
}

#[derive(Debug)]
pub struct Connection {
    address: SocketAddr,
    stream: Option<BlockingConnection>,
}

impl Connection {
    pub fn new(address: SocketAddr) -> Connection {
        Connection { address, stream: None }
    }

    /// Sends `call` and waits for its outcome.
    pub fn call(&mut self, call: &Call) -> Result<CallOutcome> {
        let result = self.exchange(call);
        if result.is_err() {
            self.stream = None;
        }
        result.with_context(|| format!("{:?} version {} to {}", call.api, call.version, self.address))
    }

    fn exchange(&mut self, call: &Call) -> Result<CallOutcome> {
        let sent = self.send(call.api, call.version, &call.request)?;
        self.outcome(call, sent)
    }

    /// Sends a call whose response depends on other calls. [`Connection::take`] waits for the response.
    pub fn post(&mut self, call: &Call) -> Result<()> {
        let sent = self.send(call.api, call.version, &call.request)?;
        ensure!(
            sent,
            "{:?} version {}: the connection to {} has ended",
            call.api,
            call.version,
            self.address
        );
        Ok(())
    }

    /// Waits for the outcome of a posted call.
    pub fn take(&mut self, call: &Call) -> Result<CallOutcome> {
        let taken = self.outcome(call, true);
        if taken.is_err() {
            self.stream = None;
        }
        taken.with_context(|| format!("{:?} version {}, posted to {}", call.api, call.version, self.address))
    }

    fn outcome(&mut self, call: &Call, mut sent: bool) -> Result<CallOutcome> {
        let silent = matches!(&call.request, RequestKind::Produce(produce) if produce.acks == 0);
        if silent && sent {
            // A broker handles the requests of a connection in order. A response to the probe therefore proves that the
            // earlier request gets no response.
            let probe = RequestKind::ApiVersions(ApiVersionsRequest::default());
            sent = self.send(ApiKey::ApiVersions, 0, &probe)?;
        }
        let frame = if sent { self.receive()? } else { None };
        let Some(mut frame) = frame else {
            self.stream = None;
            return Ok(CallOutcome::Closed);
        };
        if silent {
            return Ok(CallOutcome::NoResponse);
        }
        let whole = frame.clone();
        Ok(match decode(call.api, call.version, &mut frame) {
            Ok(response) if frame.is_empty() => CallOutcome::Response(Box::new(response)),
            Ok(_) => CallOutcome::Unreadable(format!("{} bytes behind its end of {whole:?}", frame.len())),
            Err(error) => CallOutcome::Unreadable(format!("{error:#}: {whole:?}")),
        })
    }

    /// Sends a request. Returns false if the broker has closed the connection.
    fn send(&mut self, api: ApiKey, version: i16, request: &RequestKind) -> Result<bool> {
        let stream = match &mut self.stream {
            Some(stream) => stream,
            none => none.insert(
                BlockingConnection::connect(self.address, CLIENT_ID, RESPONSE_TIMEOUT).context("connect")?,
            ),
        };
        stream.send(api, version, |frame| request.encode(frame, version)).context("send")
    }

    /// Returns the next frame, or `None` if the broker has closed the connection.
    fn receive(&mut self) -> Result<Option<Bytes>> {
        let stream = self.stream.as_mut().context("something was sent before")?;
        stream.receive().context("receive")
    }
}

fn decode(api: ApiKey, version: i16, frame: &mut Bytes) -> Result<ResponseKind> {
    ResponseHeader::decode(frame, api.response_header_version(version))?;
    ResponseKind::decode(api, frame, version)
}
