//! Tests the registry client against servers that exist only in memory.

use futures_util::future::BoxFuture;
use runtime::stream::BoxedStream;
use rustls::pki_types::PrivateKeyDer;
use rustls::server::WebPkiClientVerifier;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::LoginContext;
use crate::auth::dial::{DialFuture, GuardedDial};
use crate::auth::machine::fakes::FakeEndpoints;
use crate::config::access::{Decrypt, Restrictions, SecretAccess};
use crate::config::secret::{KeyId, Secret, StoredSecret};
use crate::net::connection::{Gate, WriteGuard};

/// Parses a URL and other entries, which are separated by `|`.
fn config(entries: &str) -> Result<RegistryConfig, String> {
    let text = format!("{URL_KEY}={entries}");
    let pairs = text.split('|').filter_map(|entry| entry.split_once('='));
    let configs = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    RegistryConfig::from_configs(&configs).map(Option::unwrap).map_err(|error| error.to_string())
}

async fn get(registry: &RegistryHttp, path: &str) -> Result<u16, HttpError> {
    registry.send(Method::GET, path, None).await.map(|response| response.status)
}

/// Servers that keep their connections open. The first word of a host name selects a fault.
#[derive(Default)]
struct Servers {
    dialed: Mutex<Vec<String>>,
    context: LoginContext,
    tls: Option<TlsAcceptor>,
}

impl Servers {
    fn client(self, entries: &str) -> (Arc<Self>, Arc<RegistryHttp>) {
        let servers = Arc::new(self);
        let registry = RegistryHttp::new(config(entries).unwrap(), servers.clone());
        (servers, Arc::new(registry))
    }
}

impl Dial for Servers {
    fn dial(&self, address: Arc<str>) -> DialFuture {
        self.dialed.lock().push(address.to_string());
        let tls = self.tls.clone();
        Box::pin(async move {
            if address.starts_with("unreachable") {
                std::future::pending::<()>().await;
            }
            let (client, server) = tokio::io::duplex(64 * 1024);
            tokio::spawn(serve(Box::new(server), tls, address.starts_with("mute")));
            Ok(Box::new(client) as BoxedStream)
        })
    }

    fn dial_through(&self, relay: Arc<str>, address: Arc<str>) -> DialFuture {
        self.dial(format!("{address} through {relay}").into())
    }

    fn login_context(&self) -> LoginContext {
        self.context.clone()
    }
}

async fn serve(mut stream: BoxedStream, tls: Option<TlsAcceptor>, is_mute: bool) -> std::io::Result<()> {
    if let Some(tls) = tls {
        stream = Box::new(tls.accept(stream).await?);
    }
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut head).await? > 0 {
        if head.ends_with("\r\n\r\n") && !is_mute {
            let length = if std::mem::take(&mut head).contains("/huge") { RESPONSE_BYTES_MAX + 1 } else { 2 };
            let response =
                format!("HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n\r\n{}", " ".repeat(length));
            stream.write_all(response.as_bytes()).await?;
            stream.flush().await?;
        }
    }
    Ok(())
}

#[tokio::test]
async fn each_source_of_credentials_reaches_the_header() {
    let inherit = "http://a.test/v6|basic.auth.credentials.source=SASL_INHERIT|security.protocol=SASL_SSL|sasl.mechanism=PLAIN";
    for (entries, header) in [
        ("http://u:p%40@a.test/v6/".to_owned(), "Basic dTpwQA=="),
        ("http://x:y@a.test/v6|basic.auth.user.info=u:p@".to_owned(), "Basic dTpwQA=="),
        (format!("{inherit}|sasl.username=u|sasl.password=p@"), "Basic dTpwQA=="),
        (
            format!("{inherit}|sasl.jaas.config=PlainLoginModule required username=u password=p@;"),
            "Basic dTpwQA==",
        ),
        ("http://a.test/v6|bearer.auth.token=t".to_owned(), "Bearer t"),
    ] {
        let (endpoints, dial) = FakeEndpoints::start(&[(200, "{}")]);
        let registry = RegistryHttp::new(config(&entries).unwrap(), dial);
        registry.send(Method::PUT, "/mode?force=true", Some(b"{}".to_vec())).await.unwrap();
        let request = endpoints.requests.lock().remove(0);
        assert!(request.starts_with("PUT /v6/mode?force=true HTTP/1.1\r\nHost: a.test\r\n"), "{request}");
        assert!(request.contains(&format!("Authorization: {header}\r\n")), "{request}");
        assert!(
            request.contains(&format!("Content-Type: {MEDIA_TYPE}")) && request.ends_with("{}"),
            "{request}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_token_is_kept_until_the_registry_refuses_it() {
    for login in [
        "OAUTHBEARER|bearer.auth.issuer.endpoint.url=http://localhost/t|bearer.auth.client.id=u|\
         bearer.auth.client.secret=p@|bearer.auth.identity.pool.id=pool",
        "SASL_OAUTHBEARER_INHERIT|security.protocol=SASL_SSL|sasl.mechanism=OAUTHBEARER|\
         sasl.oauthbearer.token.endpoint.url=http://localhost/t|sasl.oauthbearer.client.id=u|\
         sasl.oauthbearer.client.secret=p@|sasl.oauthbearer.extensions=identityPoolId=pool",
    ] {
        let (one, two) = (r#"{"access_token":"one"}"#, r#"{"access_token":"two"}"#);
        let (endpoints, dial) =
            FakeEndpoints::start(&[(200, one), (200, ""), (401, ""), (200, two), (200, "")]);
        let entries =
            format!("http://a.test|bearer.auth.logical.cluster=lsrc|bearer.auth.credentials.source={login}");
        let registry = RegistryHttp::new(config(&entries).unwrap(), dial);
        for status in [200, 401, 200] {
            assert_eq!(get(&registry, "/subjects").await, Ok(status));
        }
        let requests = endpoints.requests.lock().clone();
        for (index, text) in [
            (0, "Basic dTpwQA=="),
            (1, "Pool-Id: pool"),
            (1, "Target-Sr-Cluster: lsrc"),
            (2, "Bearer one"),
            (4, "Bearer two"),
        ] {
            assert!(requests[index].contains(text), "{text}: {requests:?}");
        }
    }
}

#[test]
fn an_error_names_the_registrys_key_and_no_secret() {
    for (entries, start) in [
        ("http://a.test,MaRkEr", "schema.registry.url: URL 2 must have the form"),
        ("http://u:1/MaRkEr@a.test", "schema.registry.url: URL 1 must have the form"),
        ("http://a.test?key=MaRkEr", "schema.registry.url: URL 1 must have the form"),
        (",", "schema.registry.url: must have 1 to"),
        ("http://a.test|basic.auth.user.info=MaRkEr", "basic.auth.user.info: must be USER:PASSWORD"),
        (
            "http://a.test|basic.auth.user.info=u:MaRkEr|bearer.auth.token=t",
            "bearer.auth.credentials.source: set either",
        ),
        ("http://a.test|bearer.auth.credentials.source=CUSTOM", "bearer.auth.credentials.source: must be"),
        ("http://a.test|bearer.auth.issuer.endpoint.url=https://b.test", "bearer.auth.client.id: required"),
        (
            "https://a.test|schema.registry.ssl.keystore.location=k",
            "schema.registry.ssl.keystore.location: must be",
        ),
    ] {
        let error = config(entries).unwrap_err();
        assert!(error.starts_with(start) && !error.contains("MaRkEr"), "{error}");
    }
    assert!(!format!("{:?}", config("http://u:MaRkEr@a.test").unwrap()).contains("MaRkEr"));
}

#[tokio::test(start_paused = true)]
async fn concurrent_requests_share_a_few_connections() {
    let (servers, registry) = Servers::default().client("http://a.test");
    let mut calls = tokio::task::JoinSet::new();
    for registry in std::iter::repeat_n(registry, 50) {
        calls.spawn(async move { get(&registry, "/subjects").await });
    }
    assert_eq!(calls.join_all().await, vec![Ok(200); 50]);
    assert_eq!(servers.dialed.lock().len(), CONNECTIONS_MAX);
}

#[tokio::test(start_paused = true)]
async fn a_failed_server_is_left_and_a_sent_request_is_not_repeated() {
    let (servers, registry) =
        Servers::default().client("http://unreachable.test, http://u:p@mute.test,http://a.test");
    let timed_out = HttpError::transient("http://mute.test/subjects did not respond within 10s");
    for expected in [Err(timed_out), Ok(200), Ok(200)] {
        assert_eq!(get(&registry, "/subjects").await, expected);
    }
    assert_eq!(*servers.dialed.lock(), ["unreachable.test:80", "mute.test:80", "a.test:80"]);
    let too_long = HttpError::permanent("http://a.test/huge sent a response of more than 8388608 bytes");
    assert_eq!(get(&registry, "/huge").await, Err(too_long));
}

#[tokio::test]
async fn a_relay_carries_only_reads() {
    let (servers, registry) = Servers::default().client("http://a.test|connection.relay=dc");
    for method in [Method::POST, Method::PUT, Method::DELETE] {
        assert!(registry.send(method, "/mode", None).await.is_err());
    }
    assert!(servers.dialed.lock().is_empty());
    assert_eq!(get(&registry, "/subjects").await, Ok(200));
    assert_eq!(*servers.dialed.lock(), ["a.test:80 through dc"]);
}

#[tokio::test]
async fn the_allow_list_applies_to_every_url() {
    let token_endpoints_allow = Some(vec!["http://a.test/v6".to_owned()]);
    let access = SecretAccess::restricted(Restrictions { token_endpoints_allow, ..Restrictions::default() });
    let context = LoginContext::new(access.unwrap());
    for (urls, path, is_sent) in [
        ("http://u:p@a.test/v6", "/subjects/a%2Fb/versions", true),
        ("http://a.test/v6", "/config/%2E%2E", false),
        ("http://a.test/v7", "/subjects", false),
        ("http://a.test/v6,http://b.test/v6", "/subjects", false),
    ] {
        let (servers, registry) = Servers { context: context.clone(), ..Servers::default() }.client(urls);
        assert_eq!(get(&registry, path).await.is_ok(), is_sent, "{urls}");
        assert_eq!(servers.dialed.lock().len(), usize::from(is_sent), "{urls}");
    }
}

/// Decrypts a value that holds the name of its key and then the secret.
#[derive(Debug)]
struct NamedSecrets;

impl Decrypt for NamedSecrets {
    fn decrypt(&self, name: &str, stored: &StoredSecret) -> Result<Secret, String> {
        Ok(stored
            .data
            .strip_prefix(name.as_bytes())
            .ok_or("the secret belongs to another key")?
            .to_vec()
            .into())
    }
}

#[tokio::test]
async fn mutual_tls_works_with_a_stored_url_and_a_stored_key() {
    let stored = |name: &str, text: &str| {
        StoredSecret { key: KeyId(1), id: 1, data: format!("{name}{text}").as_bytes().into() }.to_text()
    };
    let own = rcgen::generate_simple_self_signed(["a.test".to_owned()]).unwrap();
    let mut roots = rustls::RootCertStore::empty();
    roots.add(own.cert.der().clone()).unwrap();
    let server = rustls::ServerConfig::builder_with_provider(crate::keystore::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(
            WebPkiClientVerifier::builder_with_provider(Arc::new(roots), crate::keystore::provider())
                .build()
                .unwrap(),
        )
        .with_single_cert(
            vec![own.cert.der().clone()],
            PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into()),
        );
    let tls = Some(TlsAcceptor::from(Arc::new(server.unwrap())));
    let context = LoginContext::new(SecretAccess::default().with_keys(Arc::new(NamedSecrets)));
    let (pem, key) = (own.cert.pem(), "schema.registry.ssl.keystore.key");
    let trust = format!("schema.registry.ssl.truststore.certificates={pem}");
    let identity = format!(
        "schema.registry.ssl.keystore.certificate.chain={pem}|{key}={}",
        stored(key, &own.signing_key.serialize_pem())
    );
    for (entries, works) in [
        (format!("{}|{trust}|{identity}", stored(URL_KEY, "https://u:p@a.test")), true),
        (format!("https://b.test|{trust}|{identity}"), false),
        (format!("https://a.test|{trust}"), false),
        (format!("https://a.test|{identity}"), false),
    ] {
        let servers = Servers { context: context.clone(), tls: tls.clone(), ..Servers::default() };
        let result = get(&servers.client(&entries).1, "/subjects").await;
        assert_eq!(result.is_ok(), works, "{result:?}");
    }
}

#[tokio::test]
async fn the_end_of_the_urls_names_the_context() {
    for (urls, wanted) in [
        ("https://a", Ok(None)),
        ("https://contexts/team", Ok(None)),
        ("https://a/contexts/.Team/,https://b/api/contexts/Team", Ok(Some("Team"))),
        ("https://user:secret@a/contexts/%3A.team%3A", Ok(Some("team"))),
        ("https://a/contexts/:.:", Ok(Some(""))),
        ("https://a/contexts/.team,https://b", Err(())),
    ] {
        let (_, registry) = Servers::default().client(urls);
        assert_eq!(registry.context().await.as_ref().map(Option::as_deref).map_err(drop), wanted, "{urls}");
    }
}

struct RefusingGuard;

impl WriteGuard for RefusingGuard {
    fn admit(&self, _: WriteKind, _: Duration) -> BoxFuture<'_, Gate> {
        Box::pin(async { Arc::new(|| false) as Gate })
    }
}

#[tokio::test(start_paused = true)]
async fn a_guard_holds_back_every_request_but_a_read() {
    let dial = GuardedDial { dial: Arc::new(Servers::default()), guard: Arc::new(RefusingGuard) };
    let registry = RegistryHttp::new(config("http://registry:8081").unwrap(), Arc::new(dial));
    assert_eq!(get(&registry, "/subjects").await.unwrap(), 200);
    for method in [Method::POST, Method::PUT, Method::DELETE] {
        let error = registry.send(method, "/mode", None).await.map(|response| response.status).unwrap_err();
        assert!(error.is_transient && error.message.contains("another fleet"), "{error}");
    }
}
