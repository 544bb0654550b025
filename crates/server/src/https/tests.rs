//! Tests of the deadlines, the connection limit and the TLS reload, with short limits on loopback.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use axum::routing::{get, post};
use runtime::clock::WallClock;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::*;
use crate::config::ApiTls;

const STALL: Duration = Duration::from_secs(1);
const NEVER: Duration = Duration::from_secs(600);
const TEST_LIMIT: Duration = Duration::from_secs(20);
const LARGE_BYTES: usize = 24 * 1024 * 1024;

struct Running {
    address: SocketAddr,
    stop: watch::Sender<bool>,
    task: JoinHandle<()>,
}

async fn slow() -> &'static str {
    sleep(2 * STALL).await;
    "done"
}

fn start(connections: usize, stall: Duration, tls: Option<ServerTls>) -> Running {
    let router = Router::new()
        .route("/", get(|| async { "ok" }))
        .route("/slow", get(slow))
        .route("/brief", get(|| sleep(Duration::from_millis(50))))
        .route("/large", get(|| async { vec![b'x'; LARGE_BYTES] }))
        .route("/echo", post(|body: String| async move { body }));
    let listener = bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = listener.local_addr().unwrap();
    let (stop, stopping) = watch::channel(false);
    let limits = Limits { connections, handshake: stall, stall };
    let task = tokio::spawn(
        Server { name: "api", router, tls, limits, finds_owners: false, stopping }.serve(listener),
    );
    Running { address, stop, task }
}

fn request(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n")
}

impl Running {
    async fn send(&self, text: &str) -> TcpStream {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        stream.write_all(text.as_bytes()).await.unwrap();
        stream
    }
}

/// Returns all that arrives until the server closes or resets the connection.
async fn rest(mut stream: impl AsyncRead + Unpin) -> String {
    let mut bytes = Vec::new();
    let _ = timeout(TEST_LIMIT, stream.read_to_end(&mut bytes)).await.expect("the connection must close");
    String::from_utf8_lossy(&bytes).into_owned()
}

#[test]
fn connections_leave_most_file_descriptors_to_the_data_plane() {
    let limits = [Some(1024), Some(65_536), Some(2), None].map(|limit| connections_max(limit, 4, 1024));
    assert_eq!(limits, [256, 1024, 1, 1024]);
}

#[tokio::test]
async fn stalled_clients_are_closed_while_a_slow_handler_completes() {
    let server = start(16, STALL, None);
    let handled = server.send(&request("/slow")).await;
    let mut stalled = Vec::new();
    for text in ["", "GET / HT", "POST /echo HTTP/1.1\r\ncontent-length: 9\r\n\r\nabc"] {
        stalled.push(server.send(text).await);
    }
    let idle = server.send("GET / HTTP/1.1\r\n\r\n").await;
    for stream in stalled {
        assert_eq!(rest(stream).await, "");
    }
    assert!(rest(idle).await.ends_with("ok"));
    assert!(rest(handled).await.ends_with("done"));
}

#[tokio::test]
async fn sending_byte_by_byte_does_not_extend_a_deadline() {
    let server = start(16, STALL, None);
    for text in ["GET / HTTP/1.1\r\nlong: ", "POST /echo HTTP/1.1\r\ncontent-length: 9999\r\n\r\n"] {
        let mut stream = server.send(text).await;
        let drip = async {
            while stream.write_all(b"x").await.is_ok() {
                sleep(STALL / 10).await;
            }
        };
        timeout(TEST_LIMIT, drip).await.expect(text);
    }
}

#[tokio::test]
async fn a_download_continues_only_while_the_client_reads() {
    let server = start(16, STALL, None);
    let unread = server.send(&request("/large")).await;
    let mut reading = server.send(&request("/large")).await;
    let mut part = vec![0; LARGE_BYTES / 24];
    for _ in 0..24 {
        reading.read_exact(&mut part).await.expect("the download outlasts the stall limit");
        sleep(STALL / 8).await;
    }
    assert!(rest(unread).await.len() < LARGE_BYTES);
}

#[tokio::test]
async fn a_full_listener_evicts_the_oldest_waiting_connection() {
    let server = start(4, NEVER, None);
    let handled = server.send(&request("/slow")).await;
    let mut stalled = Vec::new();
    for _ in 0..12 {
        stalled.push(server.send("GET / HT").await);
    }
    assert!(rest(server.send(&request("/")).await).await.ends_with("ok"));
    assert_eq!(rest(stalled.remove(0)).await, "");
    assert!(rest(handled).await.ends_with("done"));
}

#[tokio::test]
async fn clients_that_never_pause_cannot_keep_all_connections() {
    let server = start(2, NEVER, None);
    let requests = "GET /brief HTTP/1.1\r\n\r\n".repeat(1_000);
    let _busy = [server.send(&requests).await, server.send(&requests).await];
    assert!(rest(server.send(&request("/")).await).await.ends_with("ok"));
}

#[tokio::test]
async fn stopping_completes_requests_and_closes_idle_connections() {
    let server = start(16, NEVER, None);
    let handled = server.send(&request("/slow")).await;
    let mut idle = server.send("GET / HTTP/1.1\r\n\r\n").await;
    idle.read_exact(&mut [0]).await.unwrap();
    server.stop.send_replace(true);
    assert!(rest(handled).await.ends_with("done"));
    timeout(TEST_LIMIT, server.task).await.unwrap().unwrap();
}

/// Writes a self-signed certificate and its key to a new folder, and points the link `current` to the folder,
/// as Kubernetes does. Returns a store that trusts the certificate.
fn publish(directory: &Path, version: &str, last_year: i32) -> RootCertStore {
    let mut params = rcgen::CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    params.not_after = rcgen::date_time_ymd(last_year, 1, 1);
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate = params.self_signed(&key).unwrap();
    fs::create_dir(directory.join(version)).unwrap();
    fs::write(directory.join(version).join("cert"), certificate.pem()).unwrap();
    fs::write(directory.join(version).join("key"), key.serialize_pem()).unwrap();
    std::os::unix::fs::symlink(version, directory.join("next")).unwrap();
    fs::rename(directory.join("next"), directory.join("current")).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(certificate.der().clone()).unwrap();
    roots
}

fn load(directory: &Path) -> ServerTls {
    let cert = directory.join("current/cert");
    let key = directory.join("current/key");
    ServerTls::load(&ApiTls { cert, key, client_ca: None }, WallClock::system()).unwrap()
}

async fn is_trusted(server: &Running, roots: &RootCertStore) -> bool {
    let config = ClientConfig::builder_with_provider(kafka::crypto_provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots.clone())
        .with_no_client_auth();
    let name = ServerName::try_from("localhost").unwrap();
    let stream = server.send("").await;
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    connector.connect(name, stream).await.is_ok()
}

#[tokio::test]
async fn only_a_usable_version_replaces_the_certificate() {
    let folder = tempfile::tempdir().unwrap();
    let directory = folder.path();
    let first = publish(directory, "1", 4000);
    let tls = load(directory);
    let server = start(16, NEVER, Some(tls.clone()));
    let refusal = || format!("{:#}", tls.reload().unwrap_err());

    publish(directory, "expired", 2001);
    assert!(refusal().ends_with("the certificate has expired"), "{}", refusal());
    publish(directory, "broken", 4000);
    fs::copy(directory.join("1/key"), directory.join("broken/key")).unwrap();
    assert!(refusal().contains("the key does not belong"), "{}", refusal());
    fs::write(directory.join("broken/cert"), "-----BEGIN CERTIFICATE-----\nMIIB").unwrap();
    assert!(refusal().contains("truncated"), "{}", refusal());
    fs::remove_file(directory.join("broken/cert")).unwrap();
    assert!(refusal().starts_with("--tls-cert "), "{}", refusal());
    assert!(is_trusted(&server, &first).await);

    let second = publish(directory, "2", 4000);
    tls.reload().unwrap();
    assert!(is_trusted(&server, &second).await);
    assert!(!is_trusted(&server, &first).await);
}

#[tokio::test]
async fn a_tls_port_explains_plain_http_and_closes_a_stalled_handshake() {
    let directory = tempfile::tempdir().unwrap();
    publish(directory.path(), "1", 4000);
    let server = start(16, STALL, Some(load(directory.path())));
    let response = rest(server.send(&request("/")).await).await;
    assert!(response.starts_with("HTTP/1.1 400") && response.contains("use https://"), "{response}");
    assert_eq!(rest(server.send("\x16\x03\x01").await).await, "");
}
