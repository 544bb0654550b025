//! Tests single sign-on through the router. The issuer is a mock on loopback, so these tests run in real time.

use std::sync::Arc;

use axum::body::Body;
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::task::JoinHandle;

use super::super::{MIRRORS, Reply, TestNode};
use super::audit::Log;
use super::{KeyedNode, request};
use crate::api::auth::AccessControl;
use crate::api::router;
use crate::config::tests::settings;
use crate::metrics::{Exporter, Recorder};

const SESSION: &str = "GET /lockstep/v1/session";
const ROLES: &str = "groups:staff=viewer,groups:platform=admin,groups:sre=operator";
const FLAGS: [&str; 4] = ["--oidc-audience", "lockstep", "--oidc-roles", ROLES];

fn pair(key: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[key; 32]).unwrap()
}

fn jwk(key: u8) -> Value {
    json!({"kty": "OKP", "crv": "Ed25519", "kid": key.to_string(), "x": URL_SAFE_NO_PAD.encode(pair(key).public_key())})
}

/// Applies changes to an object. Null removes a field.
fn changed(mut object: Value, changes: &Value) -> Value {
    let fields = object.as_object_mut().unwrap();
    fields.extend(changes.as_object().unwrap().clone());
    fields.retain(|_, value| !value.is_null());
    object
}

pub(super) struct Site {
    node: KeyedNode,
    pub issuer: String,
    data_dir: TempDir,
    following: Option<JoinHandle<()>>,
    /// The issuer's keys, or `None` while it is down.
    published: Arc<Mutex<Option<Value>>>,
}

impl Site {
    async fn start(keys: Option<Value>, has_api_keys: bool) -> Self {
        let mut site = Self::new(keys).await;
        let file = site.node.file.to_str().unwrap().to_owned();
        let mut flags = FLAGS.to_vec();
        if has_api_keys {
            flags.extend(["--api-keys-file", file.as_str()]);
        }
        site.restart(&flags).await;
        site
    }

    /// Starts the issuer. The node accepts its tokens only after [`Self::restart`].
    pub async fn new(keys: Option<Value>) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let issuer = format!("http://{}/", listener.local_addr().unwrap());
        let configuration = json!({"issuer": issuer, "jwks_uri": format!("{issuer}keys")});
        let published = Arc::new(Mutex::new(keys));
        let served = published.clone();
        let keys = move || {
            let set = served.lock().as_ref().map(|keys| Json(json!({"keys": keys})));
            std::future::ready(set.ok_or(StatusCode::BAD_GATEWAY))
        };
        let routes = Router::new()
            .route("/.well-known/openid-configuration", get(|| async move { Json(configuration) }))
            .route("/keys", get(keys));
        tokio::spawn(axum::serve(listener, routes).into_future());

        let node = KeyedNode::new(TestNode::with_mirror().await);
        Self { node, issuer, data_dir: tempfile::tempdir().unwrap(), following: None, published }
    }

    /// Replaces the node's access control. Only the data directory stays.
    pub async fn restart(&mut self, flags: &[&str]) {
        if let Some(earlier) = self.following.take() {
            earlier.abort();
            let _ = earlier.await;
        }
        let own =
            ["--data-dir", self.data_dir.path().to_str().unwrap(), "--oidc-issuer", self.issuer.as_str()];
        let access =
            AccessControl::from_settings(&settings(&[&own[..], flags].concat(), &[], None).unwrap()).unwrap();
        self.following = Some(tokio::spawn(access.follow_issuer().unwrap()));
        self.node.node.router = router(self.node.node.api.clone(), access, Exporter::gauges_only());
    }

    /// Returns an operator's token, with changes to its header and its claims.
    fn token(&self, key: u8, header: &Value, claims: &Value) -> String {
        let usual = json!({
            "iss": self.issuer, "aud": ["other", "lockstep"], "exp": jsonwebtoken::get_current_timestamp() + 600,
            "sub": "1", "preferred_username": "alice", "groups": ["sre"],
        });
        let parts =
            [changed(json!({"alg": "EdDSA", "kid": key.to_string()}), header), changed(usual, claims)];
        let message = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        format!("{message}.{}", URL_SAFE_NO_PAD.encode(pair(key).sign(message.as_bytes())))
    }

    async fn session(&self, key: u8, header: &Value, claims: &Value) -> Reply {
        self.sign_in(&self.token(key, header, claims)).await
    }

    pub async fn sign_in(&self, token: &str) -> Reply {
        self.node.send(request(SESSION).header("authorization", format!("Bearer {token}"))).await
    }

    async fn status(&self, key: u8) -> u16 {
        self.session(key, &json!({}), &json!({})).await.status
    }

    async fn pause(&self, claims: &Value, headers: &[(&str, &str)]) -> Reply {
        let mut request = request(&format!("POST {MIRRORS}:pause"))
            .header("authorization", format!("Bearer {}", self.token(1, &json!({}), claims)))
            .header("content-type", "application/json");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        self.node.node.send(request.body(Body::from(r#"{"mirror_topic_names": ["orders"]}"#))).await
    }

    async fn events_of(&self, name: &str) -> Value {
        let route = format!("GET /lockstep/v1/events?key={name}");
        self.node.call("admin", &route, Value::Null).await.body["data"].take()
    }
}

#[tokio::test]
async fn a_token_has_its_highest_role_and_events_name_the_person() {
    let site = Site::start(Some(json!([jwk(1)])), true).await;
    let session = site.session(1, &json!({}), &json!({"groups": ["sre", "platform", "staff"]})).await;
    let links = json!([{"link_name": "east-west", "destination_cluster": "west"}]);
    assert_eq!(
        session.body,
        json!({"name": "oidc:alice", "role": "admin", "clusters": null, "links": links})
    );

    let guest = site.pause(&json!({"preferred_username": "guest", "groups": null}), &[]).await;
    assert!(guest.status == 403 && guest.error().2.starts_with("user 'oidc:guest' has no role"), "{guest:?}");
    assert_eq!(site.pause(&json!({}), &[]).await.status, 200);
    assert_eq!(site.events_of("oidc:alice").await[0]["topic"], "orders");
    assert_eq!(site.events_of("oidc:guest").await[0]["attempts"], 1);

    let viewer = site.pause(&json!({"groups": ["staff"]}), &[]).await;
    assert!(viewer.error().2.starts_with("user 'oidc:alice' has the role viewer"), "{viewer:?}");
}

#[tokio::test]
async fn each_fault_of_a_token_is_refused_with_its_cause() {
    let for_rsa = changed(jwk(2), &json!({"alg": "RS256"}));
    let for_encryption = changed(jwk(3), &json!({"use": "enc"}));
    let site = Site::start(Some(json!([{"kty": 7}, jwk(5), jwk(1), for_rsa, for_encryption])), true).await;
    let now = jsonwebtoken::get_current_timestamp();
    let within_skew = json!({"exp": now - 10, "nbf": now + 30, "iat": now + 30});
    assert_eq!(site.session(1, &json!({"kid": null}), &within_skew).await.status, 200);
    for (key, header, claims, cause) in [
        (1, json!({}), json!({"iss": site.issuer.trim_end_matches('/')}), "another issuer"),
        (1, json!({}), json!({"iss": null}), "another issuer"),
        (1, json!({}), json!({"aud": "other"}), "another audience"),
        (1, json!({}), json!({"aud": null}), "claim 'aud'"),
        (1, json!({}), json!({"exp": now - 70}), "has expired"),
        (1, json!({}), json!({"exp": null}), "claim 'exp'"),
        (1, json!({}), json!({"nbf": now + 300}), "not valid yet"),
        (1, json!({}), json!({"iat": now + 300}), "not valid yet"),
        (1, json!({}), json!({"sub": null, "preferred_username": null}), "claim 'sub'"),
        (1, json!({"alg": "none"}), json!({}), "not a signed JWT"),
        (1, json!({"crit": ["new"]}), json!({}), "supported header"),
        (1, json!({"alg": "HS256"}), json!({}), "algorithm"),
        (1, json!({"alg": "ES256"}), json!({}), "algorithm"),
        (2, json!({}), json!({}), "algorithm"),
        (3, json!({}), json!({}), "does not publish"),
        (4, json!({"kid": "1", "jwk": jwk(4)}), json!({}), "invalid signature"),
    ] {
        let reply = site.session(key, &header, &claims).await;
        assert!(reply.status == 401 && reply.error().2.contains(cause), "{header} {claims}: {reply:?}");
    }
}

#[tokio::test]
async fn a_token_for_another_purpose_is_refused() {
    let site = Site::start(Some(json!([jwk(1)])), true).await;
    assert_eq!(site.session(1, &json!({"typ": "application/AT+JWT"}), &json!({})).await.status, 200);
    for (header, claims, cause) in [
        (json!({}), json!({"aud": []}), "another audience"),
        (json!({}), json!({"aud": 7}), "claim 'aud'"),
        (json!({}), json!({"aud": null, "client_id": "lockstep"}), "claim 'aud'"),
        (json!({"typ": "logout+jwt"}), json!({}), "another type"),
        (
            json!({}),
            json!({"events": {"http://schemas.openid.net/event/backchannel-logout": {}}}),
            "another type",
        ),
    ] {
        let reply = site.session(1, &header, &claims).await;
        assert!(reply.status == 401 && reply.error().2.contains(cause), "{header} {claims}: {reply:?}");
    }
}

#[tokio::test]
async fn the_audit_log_distinguishes_two_users_of_one_name() {
    let site = Site::start(Some(json!([jwk(1)])), true).await;
    let log = Log::capture();
    for (subject, group, status) in
        [("1", "guests", 403), ("2", "guests", 403), ("3", "staff", 403), ("4", "sre", 200)]
    {
        assert_eq!(site.pause(&json!({"sub": subject, "groups": [group]}), &[]).await.status, status);
    }
    let lines = log.audit_lines();
    assert!(lines.iter().all(|line| line["key"] == "oidc:alice"), "{lines:?}");
    assert_eq!(
        lines.iter().map(|line| line["sub"].as_str().unwrap()).collect::<Vec<_>>(),
        ["1", "2", "3", "4"]
    );
}

#[tokio::test]
async fn a_restart_during_an_outage_locks_nobody_out_and_a_metric_shows_the_outage() {
    let recorder = Recorder::default();
    let _recorder = metrics::set_default_local_recorder(&recorder);
    let shows =
        |value: u8| recorder.render().contains(&format!("\nlockstep_oidc_provider_available {value}\n"));
    let mut site = Site::start(Some(json!([jwk(1)])), false).await;
    assert_eq!((site.status(1).await, shows(1)), (200, true));

    *site.published.lock() = None;
    site.restart(&FLAGS).await;
    assert_eq!((site.status(1).await, site.status(2).await, shows(0)), (200, 503, true));

    *site.published.lock() = Some(json!([jwk(2)]));
    assert_eq!((site.status(2).await, shows(1)), (200, true));
    *site.published.lock() = None;
    site.restart(&FLAGS).await;
    assert_eq!((site.status(2).await, site.status(1).await), (200, 503), "the withdrawn key is not stored");
}

#[tokio::test]
async fn a_new_key_works_at_its_first_use_and_replaces_the_old_one() {
    let site = Site::start(Some(json!([jwk(1)])), true).await;
    assert_eq!(site.status(1).await, 200);
    *site.published.lock() = Some(json!([jwk(2)]));
    assert_eq!((site.status(2).await, site.status(1).await), (200, 401));
}

#[tokio::test]
async fn api_keys_and_cached_keys_work_while_the_provider_is_down() {
    let site = Site::start(None, true).await;
    assert_eq!((site.status(1).await, site.node.status("admin", SESSION).await), (503, 200));
    *site.published.lock() = Some(json!([jwk(1)]));
    assert_eq!(site.status(1).await, 200);
    *site.published.lock() = None;
    assert_eq!((site.status(2).await, site.status(1).await), (503, 200));
}

#[tokio::test]
async fn a_node_without_api_keys_requires_a_token_and_limits_only_invalid_ones() {
    let site = Site::start(Some(json!([jwk(1)])), false).await;
    assert_eq!(site.node.send(request(SESSION)).await.status, 401);
    assert_eq!(site.node.status("admin", SESSION).await, 401);
    let mut statuses = Vec::new();
    for _ in 0..25 {
        let reply = site.session(1, &json!({}), &json!({"exp": 1})).await;
        assert!(reply.error().2.contains("has expired"), "{reply:?}");
        statuses.push(reply.status);
    }
    assert!(statuses.contains(&429), "{statuses:?}");
    assert_eq!(site.status(1).await, 200);
}

#[tokio::test]
async fn a_token_that_a_proxy_adds_gives_a_foreign_page_no_authority() {
    let site = Site::start(Some(json!([jwk(1)])), true).await;
    for (origin, relation, status) in [
        ("https://wiki.example", "same-site", 403),
        ("null", "cross-site", 403),
        ("http://lockstep.example", "cross-site", 403),
        ("https://lockstep.example", "same-origin", 200),
    ] {
        let headers = [("host", "lockstep.example"), ("origin", origin), ("sec-fetch-site", relation)];
        assert_eq!(site.pause(&json!({}), &headers).await.status, status, "{origin}");
    }
}
