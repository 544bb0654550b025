//! A scripted SASL broker and a scripted token endpoint behind an in-memory network.

#![allow(clippy::unwrap_used, reason = "a test should panic on an unexpected result")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka::client::{Dial, DialFuture};
use kafka::{Client, ClientConfig, LoginContext};
use parking_lot::{Mutex, MutexGuard};
use runtime::stream::BoxedStream;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;

pub const ENDPOINT: &str = "http://localhost/token";

/// The behaviour of the peers, and what they have seen.
#[derive(Default)]
pub struct Script {
    /// The bytes with which the endpoint responds. By default it issues `token-1`, `token-2` and so on. It hangs
    /// if they are empty.
    pub http_response: Option<Vec<u8>>,
    /// The time that the endpoint takes for each request.
    pub http_latency: Duration,
    pub http_requests: Vec<String>,
    /// The TLS side of the endpoint `https://localhost`.
    pub https: Option<TlsAcceptor>,
    pub cluster_id: &'static str,
    /// The throttle time of each Metadata response.
    pub metadata_throttle_ms: i32,
    /// The number of crashes of the broker's host. A stream from before a crash ends at its next request.
    pub crashes: usize,
    /// The broker refuses a login whose message contains this text.
    pub refuses: Option<&'static str>,
    pub session_ms: u64,
    /// The time that the broker takes for each Produce request.
    pub latency: Duration,
    pub sasl_messages: Vec<String>,
    /// The last byte of each executed Produce request.
    pub executed: Vec<u8>,
    /// The number of connections that the broker closed because a request arrived after the session's end.
    pub expired: usize,
}

#[derive(Clone, Default)]
pub struct Peers {
    script: Arc<Mutex<Script>>,
    pub context: LoginContext,
}

impl Peers {
    pub fn script(&self) -> MutexGuard<'_, Script> {
        self.script.lock()
    }

    pub fn client(&self, pairs: &[(&str, &str)]) -> Client {
        Client::new(Self::config(pairs), Arc::new(self.clone()))
    }

    /// Returns a client that accepts only the broker's current cluster id.
    pub fn verifying_client(&self, pairs: &[(&str, &str)]) -> Client {
        let cluster_id = self.script().cluster_id;
        Client::for_cluster(Self::config(pairs), Arc::new(self.clone()), cluster_id.into())
    }

    fn config(pairs: &[(&str, &str)]) -> ClientConfig {
        let base = [("bootstrap.servers", "broker:9092"), ("security.protocol", "SASL_PLAINTEXT")];
        let configs: BTreeMap<String, String> =
            base.iter().chain(pairs).map(|(k, v)| (k.to_string(), v.to_string())).collect();
        ClientConfig::from_configs(&configs).unwrap()
    }

    async fn serve_https(self, stream: DuplexStream) -> std::io::Result<()> {
        let acceptor = self.script().https.clone().unwrap();
        let stream = acceptor.accept(stream).await?;
        self.serve_http(Box::new(stream)).await
    }

    async fn serve_http(self, mut stream: BoxedStream) -> std::io::Result<()> {
        let mut request = String::new();
        while !request.ends_with("\r\n\r\n") {
            request.push(stream.read_u8().await?.into());
        }
        let length = request.lines().find_map(|line| line.strip_prefix("Content-Length: ")).unwrap();
        let mut body = vec![0; length.parse().unwrap()];
        stream.read_exact(&mut body).await?;
        let response = {
            let mut script = self.script();
            script.http_requests.push(request + std::str::from_utf8(&body).unwrap());
            let token =
                format!(r#"{{"access_token":"token-{}","expires_in":60}}"#, script.http_requests.len());
            script.http_response.clone().unwrap_or_else(|| http_response("200 OK", &token))
        };
        if response.is_empty() {
            return stream.read_u8().await.map(drop);
        }
        let latency = self.script().http_latency;
        if !latency.is_zero() {
            tokio::time::sleep(latency).await;
        }
        stream.write_all(&response).await?;
        stream.flush().await
    }

    async fn serve_kafka(self, mut stream: DuplexStream) -> std::io::Result<()> {
        let mut session_end = None;
        let crashes = self.script().crashes;
        loop {
            let length = stream.read_i32().await?;
            let mut request = vec![0; length as usize];
            stream.read_exact(&mut request).await?;
            if self.script().crashes != crashes {
                return Ok(());
            }
            if session_end.is_some_and(|end| Instant::now() > end) {
                self.script().expired += 1;
                return Ok(());
            }
            let body = match request[1] {
                // Produce 8, Metadata 9, and versions 0 and 1 of SaslHandshake and SaslAuthenticate.
                18 => [0i16, 0, 4, 0, 8, 8, 3, 9, 9, 17, 0, 1, 36, 0, 1].map(i16::to_be_bytes).concat(),
                3 => self.metadata(),
                17 => vec![0; 6],
                36 => {
                    let ms = self.script().session_ms;
                    session_end = (ms > 0).then(|| Instant::now() + Duration::from_millis(ms));
                    self.authenticate(&request[10 + usize::from(request[9]) + 4..], ms)
                }
                _ => {
                    let latency = self.script().latency;
                    tokio::time::sleep(latency).await;
                    self.script().executed.extend(request.last());
                    vec![0; 4]
                }
            };
            stream.write_i32(body.len() as i32 + 4).await?;
            stream.write_all(&request[4..8]).await?;
            stream.write_all(&body).await?;
        }
    }

    /// Returns a Metadata response of version 9 without brokers and topics, after the correlation id.
    fn metadata(&self) -> Vec<u8> {
        let script = self.script();
        let mut body = vec![0u8];
        body.extend(script.metadata_throttle_ms.to_be_bytes());
        body.extend([1, script.cluster_id.len() as u8 + 1]);
        body.extend(script.cluster_id.as_bytes());
        // The controller, the topics, the authorized operations and the tagged fields.
        body.extend([0u8, 0, 0, 1, 1, 0, 0, 0, 0, 0]);
        body
    }

    /// Returns the body of the SaslAuthenticate response. A refusal follows RFC 7628.
    fn authenticate(&self, message: &[u8], session_ms: u64) -> Vec<u8> {
        let (mut script, message) = (self.script(), String::from_utf8_lossy(message).into_owned());
        let is_refused = script.refuses.is_some_and(|text| message.contains(text));
        let (code, bytes): (i16, &str) = match (message == "\x01", is_refused) {
            (false, false) => (0, ""),
            (false, true) if message.starts_with("n,,\x01") => (0, r#"{"status":"invalid_token"}"#),
            _ => (58, ""),
        };
        script.sasl_messages.push(message);
        let mut body = code.to_be_bytes().to_vec();
        body.extend([0xff, 0xff]);
        body.extend((bytes.len() as i32).to_be_bytes());
        body.extend(bytes.as_bytes());
        body.extend(session_ms.to_be_bytes());
        body
    }
}

impl Dial for Peers {
    fn dial(&self, address: Arc<str>) -> DialFuture {
        let (near, far) = tokio::io::duplex(64 * 1024);
        match &*address {
            "localhost:80" => drop(tokio::spawn(self.clone().serve_http(Box::new(far)))),
            "localhost:443" => drop(tokio::spawn(self.clone().serve_https(far))),
            "broker:9092" => drop(tokio::spawn(self.clone().serve_kafka(far))),
            other => panic!("unexpected dial to {other}"),
        }
        Box::pin(async move { Ok(Box::new(near) as BoxedStream) })
    }

    fn login_context(&self) -> LoginContext {
        self.context.clone()
    }
}

pub fn http_response(status: &str, body: &str) -> Vec<u8> {
    format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).into_bytes()
}
