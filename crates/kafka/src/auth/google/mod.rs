//! Signs in to Google Cloud Managed Service for Apache Kafka. The OAUTHBEARER token has the form of a JWT
//! whose third part is a Google access token.
//!
//! Access tokens are cached for the whole node. The requests trust only the system's CAs, because the
//! cluster's trust store is chosen by the author of the config.

mod account;

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Map, Value, json};

use crate::auth::dial::Dial;
use crate::auth::http::{self, HttpError, HttpRequest, HttpResponse, Method};
use crate::auth::oauth::jwt::{self, Algorithm};
use crate::auth::oauth::{Cache, FetchFuture, Renewal, Token};
use crate::config::material::decrypt_private_key;
use crate::config::secret::Secret;
pub(crate) use account::GoogleLogin;

const SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";
const HEADER: &str = r#"{"typ":"JWT","alg":"GOOG_OAUTH2_TOKEN"}"#;
const TOKEN_ENDPOINT: &str = "Google's token endpoint";
const METADATA_SERVER: &str = "Google's metadata server";
/// The longest lifetime that Google accepts for an assertion.
const ASSERTION_SECONDS: u64 = 3600;

/// The access tokens of a node.
pub(crate) type GrantCache = Cache<GoogleLogin, Grant>;

/// An access token and the e-mail address of its account. A GKE pod has a principal identifier instead.
#[derive(Clone)]
pub(crate) struct Grant {
    access: Token,
    email: String,
}

impl GoogleLogin {
    /// Returns the OAUTHBEARER token.
    ///
    /// # Errors
    /// Returns an error if no access token can be obtained.
    pub async fn token(&self, dial: &Arc<dyn Dial>) -> Result<Token, HttpError> {
        let inputs = (dial.clone(), self.clone());
        let fetch = move || -> FetchFuture<Grant> { Box::pin(grant(inputs.0.clone(), inputs.1.clone())) };
        let Grant { access, email } =
            dial.login_context().google.get(self, Renewal::new(Arc::new(fetch))).await?;
        let (expiry, now) = (seconds(access.expires_at), seconds(dial.now()));
        let claims = json!({"exp": expiry, "iat": now, "scope": "kafka", "sub": email}).to_string();
        let parts = [HEADER.as_bytes(), claims.as_bytes(), access.value.reveal()];
        let value = parts.map(|part| URL_SAFE_NO_PAD.encode(part)).join(".");
        Ok(Token { value: value.as_str().into(), expires_at: access.expires_at })
    }

    /// Records a broker's verdict, so that an access token that it refuses is replaced.
    pub fn report(&self, dial: &Arc<dyn Dial>, is_accepted: bool) {
        dial.login_context().google.report(self, |_| true, is_accepted);
    }
}

/// Fetches an access token and returns it with its remaining lifetime.
async fn grant(dial: Arc<dyn Dial>, login: GoogleLogin) -> Result<(Grant, Duration), HttpError> {
    let (access, email) = match &login {
        GoogleLogin::ServiceAccount { email, key_id, private_key, token_url } => {
            let assertion = assertion(email, key_id.as_deref(), private_key, token_url, dial.now())
                .map_err(|reason| HttpError::permanent(format!("cannot use the private_key: {reason}")))?;
            let grant_type = "urn:ietf:params:oauth:grant-type:jwt-bearer";
            let assertion = assertion.reveal_text();
            let form = [("grant_type", grant_type), ("assertion", assertion.as_str())];
            let response = http::request(&dial, HttpRequest::form(token_url.as_str(), &form)).await?;
            (Token::from_response(TOKEN_ENDPOINT, &response, dial.now())?, email.clone())
        }
        GoogleLogin::User { client_id, client_secret, refresh_token, token_url } => {
            let (client_secret, refresh_token) = (client_secret.reveal_text(), refresh_token.reveal_text());
            let form = [
                ("grant_type", "refresh_token"),
                ("client_id", client_id.as_str()),
                ("client_secret", client_secret.as_str()),
                ("refresh_token", refresh_token.as_str()),
            ];
            let response = http::request(&dial, HttpRequest::form(token_url.as_str(), &form)).await?;
            let access = Token::from_response(TOKEN_ENDPOINT, &response, dial.now())?;
            let email = user_email(&response.body).ok_or_else(|| {
                HttpError::permanent(format!(
                    "{TOKEN_ENDPOINT} did not name the user's e-mail address; run 'gcloud auth \
                     application-default login' with its default scopes"
                ))
            })?;
            (access, email)
        }
        GoogleLogin::MetadataServer { host } => {
            let response = http::request(&dial, metadata_request(host, "token")).await?;
            let access = Token::from_response(METADATA_SERVER, &response, dial.now())?;
            let response = http::request(&dial, metadata_request(host, "email")).await?;
            (access, account_name(&response)?)
        }
    };
    let lifetime = access.lifetime(dial.now());
    Ok((Grant { access, email }, lifetime))
}

/// Reads the name of the machine's or the pod's identity from the metadata server's response.
fn account_name(response: &HttpResponse) -> Result<String, HttpError> {
    let name = String::from_utf8_lossy(&response.body).trim().to_owned();
    match response.status {
        200 if name.contains('@') || name.starts_with("principal://") => Ok(name),
        200 if name.ends_with(".svc.id.goog") => Err(HttpError::permanent(format!(
            "{METADATA_SERVER} named the workload identity pool instead of the pod; give the pod's Kubernetes \
             service account the annotation iam.gke.io/return-principal-id-as-email: \"true\""
        ))),
        status => {
            let message = format!("{METADATA_SERVER} did not name a service account (status {status})");
            Err(response.error(message, status == 429 || status >= 500))
        }
    }
}

fn metadata_request(host: &str, item: &str) -> HttpRequest {
    let url = format!("http://{host}/computeMetadata/v1/instance/service-accounts/default/{item}");
    let headers = vec![("metadata-flavor", Secret::from("Google"))];
    HttpRequest { headers, allow_plain_http: true, ..HttpRequest::new(Method::GET, url) }
}

/// Returns the signed JWT that a service account exchanges for an access token (RFC 7523).
fn assertion(
    email: &str,
    key_id: Option<&str>,
    private_key: &Secret,
    token_url: &str,
    now: SystemTime,
) -> Result<Secret, String> {
    let key = decrypt_private_key(private_key.reveal(), None)?;
    let header: Map<String, Value> =
        key_id.map(|id| ("kid".to_owned(), Value::from(id))).into_iter().collect();
    let now = seconds(now);
    let claims =
        json!({"iss": email, "scope": SCOPE, "aud": token_url, "iat": now, "exp": now + ASSERTION_SECONDS});
    jwt::sign(Algorithm::Rs256, &key, header, &claims)
}

/// Returns the e-mail address in the ID token of a token response.
fn user_email(body: &[u8]) -> Option<String> {
    let json: Value = serde_json::from_slice(body).ok()?;
    jwt::claims(json["id_token"].as_str()?)?.get("email")?.as_str().map(str::to_owned)
}

fn seconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

#[cfg(test)]
mod tests;
