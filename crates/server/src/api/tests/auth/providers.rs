//! Tests tokens that have the headers and the claims which Entra, Okta, Auth0, Cognito and Dex document. The issuer is a
//! mock on loopback, which signs with RS256 as these providers do.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::signature::{RSA_PKCS1_SHA256, RsaKeyPair, RsaPublicKeyComponents};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::{Value, json};

use super::super::Reply;
use super::tokens::Site;

const DUMMY_KEY: &[u8] = include_bytes!("../../../../../kafka/src/auth/google/dummy-key.pem");

struct Provider {
    site: Site,
    key: RsaKeyPair,
    /// The `typ` of the next token.
    token_type: Option<&'static str>,
}

impl Provider {
    async fn start(token_type: Option<&'static str>, audiences: &[&str], roles: &str) -> Self {
        let der = PrivatePkcs8KeyDer::from_pem_slice(DUMMY_KEY).unwrap();
        let key = RsaKeyPair::from_pkcs8(der.secret_pkcs8_der()).unwrap();
        let public = RsaPublicKeyComponents::<Vec<u8>>::from(key.public());
        let [n, e] = [public.n, public.e].map(|number| URL_SAFE_NO_PAD.encode(number));
        // Entra's keys name no algorithm, and have fields of their own.
        let jwk = json!({
            "kty": "RSA", "use": "sig", "kid": "k", "x5t": "k", "n": n, "e": e, "cloud_instance_name": "login.example",
        });
        let mut site = Site::new(Some(json!([jwk]))).await;
        let mut flags = vec!["--oidc-roles", roles];
        flags.extend(audiences.iter().flat_map(|audience| ["--oidc-audience", *audience]));
        site.restart(&flags).await;
        Self { site, key, token_type }
    }

    async fn sign_in(&self, mut claims: Value) -> Reply {
        let mut header = json!({"alg": "RS256", "kid": "k"});
        if let Some(name) = self.token_type {
            header["typ"] = json!(name);
        }
        let now = jsonwebtoken::get_current_timestamp();
        claims["iss"] = json!(self.site.issuer);
        claims["iat"] = json!(now);
        claims["exp"] = json!(now + 3_600);
        let message = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let mut signature = vec![0; self.key.public().modulus_len()];
        self.key.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), message.as_bytes(), &mut signature).unwrap();
        self.site.sign_in(&format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))).await
    }

    async fn accepts(&self, claims: Value, name: &str, role: &str) {
        let links = json!([{"link_name": "east-west", "destination_cluster": "west"}]);
        let expected =
            json!({"name": format!("oidc:{name}"), "role": role, "clusters": null, "links": links});
        assert_eq!(self.sign_in(claims).await.body, expected);
    }

    async fn refuses(&self, claims: Value, status: u16, cause: &str) {
        let reply = self.sign_in(claims).await;
        assert!(reply.status == status && reply.error().2.contains(cause), "{cause}: {reply:?}");
    }
}

#[tokio::test]
async fn entra() {
    let roles =
        "roles:Operator=operator,groups:5581e43f=admin,scp:Links.Read=viewer,email:bob@example.com=admin";
    let entra = Provider::start(Some("JWT"), &["6e74172b", "api://lockstep"], roles).await;
    let id_token = json!({
        "ver": "2.0", "aud": "6e74172b", "sub": "AAAA", "oid": "690222be", "tid": "72f988bf", "name": "Alice",
        "preferred_username": "alice@example.com", "roles": ["Operator"],
    });
    entra.accepts(id_token, "alice@example.com", "operator").await;
    let version_1 = json!({
        "ver": "1.0", "aud": "api://lockstep", "sub": "AAAA", "appid": "75dbe77f", "upn": "alice@example.com",
        "unique_name": "alice@example.com", "scp": "user_impersonation Links.Read",
    });
    entra.accepts(version_1, "alice@example.com", "viewer").await;
    let pipeline =
        json!({"ver": "2.0", "aud": "6e74172b", "sub": "b4d2", "azp": "75dbe77f", "roles": ["Operator"]});
    entra.accepts(pipeline, "b4d2", "operator").await;

    let overage = json!({
        "aud": "6e74172b", "sub": "AAAA", "_claim_names": {"groups": "src1"},
        "_claim_sources": {"src1": {"endpoint": "https://graph.example/users/690222be/getMemberObjects"}},
    });
    entra.refuses(overage, 403, "(a groups overage); use app roles").await;
    entra
        .refuses(json!({"aud": "6e74172b", "sub": "AAAA", "hasgroups": true}), 403, "a groups overage")
        .await;
    let unverified = json!({"aud": "6e74172b", "sub": "BBBB", "email": "bob@example.com"});
    entra.refuses(unverified, 403, "only if 'email_verified' is true").await;
    let stranger =
        json!({"aud": "6e74172b", "sub": "CCCC", "email": "eve@example.com", "groups": ["0e129f4d"]});
    entra.refuses(stranger, 403, "matches no entry").await;
}

#[tokio::test]
async fn okta() {
    let mut okta =
        Provider::start(None, &["0oa1", "api://default"], "groups:sre=admin,scp:links.run=operator").await;
    let id_token = json!({
        "ver": 1, "jti": "ID.a", "aud": "0oa1", "sub": "00u1", "amr": ["pwd"], "idp": "00o1",
        "preferred_username": "alice@example.com", "groups": ["Everyone", "sre"],
    });
    okta.accepts(id_token, "alice@example.com", "admin").await;
    let access_token = |audience: &str| json!({"ver": 1, "jti": "AT.a", "aud": audience, "sub": "0oa2", "cid": "0oa2", "scp": ["links.run", "other"]});
    okta.accepts(access_token("api://default"), "0oa2", "operator").await;
    okta.refuses(access_token("api://billing"), 401, "another audience").await;
    // The access tokens of the org authorization server are meant only for Okta.
    okta.token_type = Some("application/okta-internal-at+jwt");
    okta.refuses(access_token("api://default"), 401, "another type").await;
}

#[tokio::test]
async fn auth0() {
    const API: &str = "https://lockstep.example/api";
    let roles =
        "https://lockstep.example/roles:sre=admin,permissions:run:links=operator,scope:read:links=viewer";
    let mut auth0 = Provider::start(Some("JWT"), &["client", API], roles).await;
    let id_token = json!({
        "aud": "client", "sub": "auth0|1", "nickname": "alice", "email": "alice@example.com", "email_verified": true,
        "https://lockstep.example/roles": ["sre"],
    });
    auth0.accepts(id_token, "alice@example.com", "admin").await;
    let access_token = json!({
        "aud": [API, "https://tenant.example/userinfo"], "sub": "auth0|1", "azp": "cli",
        "scope": "openid profile read:links",
    });
    auth0.accepts(access_token, "auth0|1", "viewer").await;
    auth0.token_type = Some("at+jwt");
    let pipeline =
        json!({"aud": API, "sub": "ci@clients", "client_id": "ci", "jti": "a", "permissions": ["run:links"]});
    auth0.accepts(pipeline, "ci@clients", "operator").await;
}

#[tokio::test]
async fn cognito() {
    let roles = "cognito:groups:sre=admin,scope:lockstep/run=operator";
    let cognito = Provider::start(None, &["console", "ci"], roles).await;
    let id_token = json!({
        "token_use": "id", "aud": "console", "sub": "aaaa", "cognito:username": "alice", "cognito:groups": ["sre"],
    });
    cognito.accepts(id_token, "alice", "admin").await;
    let access_token = json!({
        "token_use": "access", "client_id": "console", "sub": "aaaa", "username": "alice", "cognito:groups": ["sre"],
        "scope": "openid profile", "version": 2,
    });
    cognito.accepts(access_token, "alice", "admin").await;
    let pipeline = |client: &str| json!({"token_use": "access", "client_id": client, "sub": client, "scope": "lockstep/read lockstep/run"});
    cognito.accepts(pipeline("ci"), "ci", "operator").await;
    cognito.refuses(pipeline("wiki"), 401, "another client").await;
    let mut for_another_api = pipeline("ci");
    for_another_api["aud"] = json!("https://billing.example");
    cognito.refuses(for_another_api, 401, "another audience").await;
}

#[tokio::test]
async fn dex() {
    let dex = Provider::start(None, &["lockstep"], "groups:example:sre=operator").await;
    let mut token = json!({
        "aud": "lockstep", "sub": "CgcyMzQyNzQ5EgZnaXRodWI", "at_hash": "bi96", "name": "Alice",
        "email": "alice@example.com", "email_verified": true,
    });
    dex.refuses(token.clone(), 403, "has none of the claims").await;
    token["groups"] = json!(["example:sre"]);
    dex.accepts(token.clone(), "alice@example.com", "operator").await;
    token["aud"] = json!(["lockstep", "cli"]);
    token["azp"] = json!("cli");
    dex.accepts(token, "alice@example.com", "operator").await;
}
