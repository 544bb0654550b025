//! Tests the bytes of OAUTHBEARER logins and token requests, and the errors for bad token endpoints.

#![allow(clippy::unwrap_used, reason = "a test should panic on an unexpected result")]

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kafka::auth::oauth::jwt;
use kafka::config::access::{Restrictions, SecretAccess};
use kafka::{Error, LoginContext};
use ring::signature::{RSA_PKCS1_2048_8192_SHA256, RsaKeyPair, UnparsedPublicKey};
use serde_json::{Value, json};
use tests::kafka::secured::Authority;
use tokio::time::Instant;

use crate::sasl_peers::{ENDPOINT, Peers, http_response};
use crate::security::acceptor;

const RSA_KEY: &str = include_str!("../../src/auth/google/dummy-key.pem");
const URL_KEY: &str = "sasl.oauthbearer.token.endpoint.url";

/// Logs in with a new client. Later pairs override earlier ones.
async fn login(peers: &Peers, pairs: &[(&str, &str)]) -> Result<(), Error> {
    let base = [
        ("sasl.mechanism", "OAUTHBEARER"),
        (URL_KEY, ENDPOINT),
        ("sasl.oauthbearer.client.id", "id"),
        ("sasl.oauthbearer.client.secret", "MaRkEr+"),
    ];
    let result = peers.client(&[&base[..], pairs].concat()).any_broker().await.map(drop);
    assert!(!format!("{result:?}").contains("MaRkEr"), "{result:?}");
    result
}

fn last_form(peers: &Peers) -> BTreeMap<String, String> {
    let request = peers.script().http_requests.last().unwrap().clone();
    form_urlencoded::parse(request.split_once("\r\n\r\n").unwrap().1.as_bytes()).into_owned().collect()
}

#[tokio::test(start_paused = true)]
async fn clients_of_one_cluster_share_a_token_and_send_their_extensions() {
    let peers = Peers::default();
    let keys = [("sasl.oauthbearer.scope", "a b"), ("sasl.oauthbearer.extensions", "pool=p,cluster=c")];
    for _ in 0..2 {
        login(&peers, &keys).await.unwrap();
    }
    let script = peers.script();
    assert_eq!(script.sasl_messages, ["n,,\x01auth=Bearer token-1\x01cluster=c\x01pool=p\x01\x01"; 2]);
    let [request] = &script.http_requests[..] else { panic!("{:?}", script.http_requests) };
    assert!(request.starts_with("POST /token HTTP/1.1\r\n"), "{request}");
    assert!(request.contains("\r\nAuthorization: Basic aWQ6TWFSa0VyKw==\r\n"), "{request}");
    assert!(request.ends_with("\r\n\r\ngrant_type=client_credentials&scope=a+b"), "{request}");
}

#[tokio::test(start_paused = true)]
async fn the_header_is_url_encoded_on_request() {
    let peers = Peers::default();
    login(&peers, &[("sasl.oauthbearer.header.urlencode", "TRUE")]).await.unwrap();
    assert!(peers.script().http_requests[0].contains("Basic aWQ6TWFSa0VyJTJC\r\n"));
}

#[tokio::test(start_paused = true)]
async fn a_refusal_is_acknowledged_and_the_token_is_dropped() {
    let peers = Peers::default();
    peers.script().refuses = Some("token-1");
    let error = login(&peers, &[]).await.unwrap_err().to_string();
    assert!(error.contains(r#"the broker refused the token: {"status":"invalid_token"}"#), "{error}");
    login(&peers, &[]).await.unwrap();
    assert_eq!(peers.script().sasl_messages[1..], ["\x01", "n,,\x01auth=Bearer token-2\x01\x01"]);
}

#[tokio::test(start_paused = true)]
async fn an_assertion_has_its_claims_and_a_valid_signature() {
    let directory = tempfile::tempdir().unwrap();
    let template = directory.path().join("template.json");
    std::fs::write(&template, r#"{"header":{"kid":"k1"},"payload":{"aud":"template","exp":1}}"#).unwrap();
    let key = kafka::decrypt_private_key(RSA_KEY.as_bytes(), None).unwrap();
    let pair = RsaKeyPair::from_pkcs8(key.secret_der()).unwrap();
    let bearer = "urn:ietf:params:oauth:grant-type:jwt-bearer";
    for (grant, field) in [("client_credentials", "client_assertion"), (bearer, "assertion")] {
        let peers = Peers::default();
        let keys = [
            ("sasl.oauthbearer.grant.type", grant),
            ("sasl.oauthbearer.assertion.private.key.pem", RSA_KEY),
            ("sasl.oauthbearer.assertion.template.file", template.to_str().unwrap()),
            ("sasl.oauthbearer.assertion.claim.iss", "issuer"),
            ("sasl.oauthbearer.assertion.claim.aud", "key"),
            ("sasl.oauthbearer.assertion.claim.jti.include", "true"),
        ];
        login(&peers, &keys).await.unwrap();
        assert!(!peers.script().http_requests[0].contains("Authorization"), "the secret is not sent");
        let form = last_form(&peers);
        assert_eq!(form["grant_type"], grant);
        let (message, signature) = form[field].rsplit_once('.').unwrap();
        UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, pair.public().as_ref())
            .verify(message.as_bytes(), &URL_SAFE_NO_PAD.decode(signature).unwrap())
            .unwrap();
        let header = URL_SAFE_NO_PAD.decode(message.split_once('.').unwrap().0).unwrap();
        let header: Value = serde_json::from_slice(&header).unwrap();
        assert_eq!(header, json!({"alg": "RS256", "kid": "k1", "typ": "JWT"}));
        let claims = jwt::claims(&form[field]).unwrap();
        let issued = claims["iat"].as_u64().unwrap();
        let expected = json!({
            "iss": "issuer", "aud": "template", "iat": issued, "exp": issued + 300, "nbf": issued - 60,
            "jti": claims["jti"],
        });
        assert_eq!(Value::Object(claims), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_token_file_is_read_at_each_dial() {
    let (peers, directory) = (Peers::default(), tempfile::tempdir().unwrap());
    let path = directory.path().join("token");
    let url = format!("file://{}", path.display());
    for token in ["first", "second"] {
        std::fs::write(&path, format!("{token}\n")).unwrap();
        login(&peers, &[(URL_KEY, url.as_str())]).await.unwrap();
        assert_eq!(
            peers.script().sasl_messages.pop().unwrap(),
            format!("n,,\x01auth=Bearer {token}\x01\x01")
        );
    }
    std::fs::write(&path, jwt::unsigned(&json!({"exp": 1}))).unwrap();
    let error = login(&peers, &[(URL_KEY, url.as_str())]).await.unwrap_err().to_string();
    assert!(error.contains(&format!("{} holds a token that expired", path.display())), "{error}");
    assert!(peers.script().sasl_messages.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_bad_endpoint_gives_a_clear_error_in_time() {
    for (response, message, requests) in [
        (Vec::new(), "did not respond within 5s", 1),
        (http_response("307 Moved\r\nLocation: http://localhost/other", ""), "responded with a redirect", 1),
        (b"MaRkEr\r\n\r\n".to_vec(), "did not respond with valid HTTP", 1),
        (http_response("200 OK", "<p>MaRkEr</p>"), "responded with a body that is not JSON", 1),
        (http_response("200 OK", &"x".repeat(1 << 20)), "sent a response of more than 262144 bytes", 1),
        (
            http_response("401 No", r#"{"error":"invalid_client","error_description":"MaRkEr"}"#),
            "responded with status 401 (invalid_client)",
            1,
        ),
        (http_response("503 Busy", ""), "responded with status 503", 4),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{".to_vec(), "closed the connection", 4),
    ] {
        let (peers, started) = (Peers::default(), Instant::now());
        peers.script().http_response = Some(response);
        for _ in 0..3 {
            let error = login(&peers, &[]).await.unwrap_err().to_string();
            assert!(error.contains(&format!("cannot get a token: {ENDPOINT} {message}")), "{error}");
        }
        assert!(started.elapsed() < Duration::from_secs(6), "{message}");
        assert_eq!(peers.script().http_requests.len(), requests, "{message}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_restrictions_of_the_node_cover_endpoints_and_files() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "MaRkEr").unwrap();
    let (path, url) = (file.path().to_str().unwrap(), format!("file:{}", file.path().display()));
    let none = || Some(vec!["none".to_owned()]);
    for (restrictions, keys) in [
        (Restrictions { token_endpoints_allow: none(), ..Restrictions::default() }, (URL_KEY, ENDPOINT)),
        (Restrictions { secrets_allow: none(), ..Restrictions::default() }, (URL_KEY, url.as_str())),
        (
            Restrictions { secrets_allow: none(), ..Restrictions::default() },
            ("sasl.oauthbearer.assertion.file", path),
        ),
    ] {
        let mut peers = Peers::default();
        login(&peers, &[keys]).await.unwrap();
        peers = Peers::default();
        peers.context = LoginContext::new(SecretAccess::restricted(restrictions).unwrap());
        login(&peers, &[keys]).await.unwrap_err();
        let script = peers.script();
        assert!(script.http_requests.is_empty() && script.sasl_messages.is_empty(), "{keys:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_principal_of_a_token_is_unknown() {
    let peers = Peers::default();
    let bearer = peers.client(&[("sasl.mechanism", "OAUTHBEARER"), (URL_KEY, "file:/run/token")]);
    assert_eq!(bearer.principal().await.unwrap(), None);
    let line = "ScramLoginModule required username=id password=hmac tokenauth=true;";
    let delegated = peers.client(&[("sasl.mechanism", "SCRAM-SHA-256"), ("sasl.jaas.config", line)]);
    assert_eq!(delegated.principal().await.unwrap(), None);
    // The scripted broker does not complete SCRAM.
    delegated.any_broker().await.map(drop).unwrap_err();
    assert!(peers.script().sasl_messages[0].ends_with(",tokenauth=true"));
}

#[tokio::test]
async fn an_https_endpoint_gets_the_secret_only_with_a_trusted_certificate_for_its_name() {
    let (trusted, other) = (Authority::new("CA").unwrap(), Authority::new("other CA").unwrap());
    let ca = trusted.pem();
    for (authority, name, is_accepted) in
        [(&trusted, "localhost", true), (&trusted, "login.example", false), (&other, "localhost", false)]
    {
        let peers = Peers::default();
        peers.script().https = Some(acceptor(&authority.issue("endpoint", &[name]).unwrap(), None));
        let result = login(&peers, &[(URL_KEY, "https://localhost/token"), ("https.ca.pem", &*ca)]).await;
        let script = peers.script();
        if is_accepted {
            result.unwrap();
            assert_eq!(script.sasl_messages, ["n,,\x01auth=Bearer token-1\x01\x01"]);
        } else {
            let error = result.unwrap_err().to_string();
            assert!(error.contains("https://localhost/token failed the TLS handshake"), "{error}");
            assert!(script.http_requests.is_empty() && script.sasl_messages.is_empty(), "{name}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_endpoint_gets_the_time_that_the_keys_allow() {
    let peers = Peers::default();
    peers.script().http_latency = Duration::from_secs(25);
    let (read, connect) = ("sasl.login.read.timeout.ms", "sasl.login.connect.timeout.ms");
    login(&peers, &[(read, "30000")]).await.unwrap();
    peers.script().http_latency = Duration::from_secs(1000);
    for (keys, limit) in
        [(&[(read, "9000"), (connect, "3000")][..], 12), (&[(read, "1")], 5), (&[(read, "0")], 120)]
    {
        let error = login(&peers, keys).await.unwrap_err().to_string();
        assert!(error.contains(&format!("did not respond within {limit}s")), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_endpoint_that_asks_for_a_wait_gets_no_request_until_then() {
    let peers = Peers::default();
    peers.script().http_response = Some(http_response("429 Busy\r\nRetry-After: 60", ""));
    for _ in 0..6 {
        let error = login(&peers, &[]).await.unwrap_err().to_string();
        assert!(error.contains("status 429; Lockstep waits 60 s"), "{error}");
        tokio::time::sleep(Duration::from_secs(11)).await;
    }
    assert_eq!(peers.script().http_requests.len(), 1);
    peers.script().http_response = None;
    login(&peers, &[]).await.unwrap();
}
