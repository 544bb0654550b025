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
/// Nothing that is asked may wait longer than a second; a busy machine takes the rest.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// A request as both ends get it.
#[derive(Clone, Debug)]
pub struct Call {
    pub api: ApiKey,
    pub version: i16,
    pub request: RequestKind,
}

/// What a broker does with a request.
#[derive(Clone, Debug, PartialEq)]
pub enum CallOutcome {
    Response(Box<ResponseKind>),
    /// None, as a request with `acks=0` asks for.
    NoResponse,
    /// It ends the connection.
    Closed,
    /// Bytes that aren't a response of this version.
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

    /// Sends `call` and waits for what comes of it.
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

    /// Sends `call`, whose answer waits for other calls; [`Connection::take`] waits for it.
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

    /// What comes of a call that was posted.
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
            // A broker handles the requests of a connection one by one: when the next one is answered,
            // this one never will be.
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

    /// Whether the broker took it.
    fn send(&mut self, api: ApiKey, version: i16, request: &RequestKind) -> Result<bool> {
        let stream = match &mut self.stream {
            Some(stream) => stream,
            none => none.insert(
                BlockingConnection::connect(self.address, CLIENT_ID, RESPONSE_TIMEOUT).context("connect")?,
            ),
        };
        stream.send(api, version, |frame| request.encode(frame, version)).context("send")
    }

    /// The next frame; none when the broker ended the connection.
    fn receive(&mut self) -> Result<Option<Bytes>> {
        let stream = self.stream.as_mut().context("something was sent before")?;
        stream.receive().context("receive")
    }
}

fn decode(api: ApiKey, version: i16, frame: &mut Bytes) -> Result<ResponseKind> {
    ResponseHeader::decode(frame, api.response_header_version(version))?;
    ResponseKind::decode(api, frame, version)
}
