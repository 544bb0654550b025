//! Fetches an issuer's keys through OpenID Connect Discovery. The HTTP client limits the time and the size of each
//! response, and follows no redirect.

use std::sync::Arc;

use kafka::auth::dial::{Dial, TcpDial};
use kafka::auth::http::{self, HttpRequest, Method};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::token::SigningKey;

/// A token without a key id is tried with every key. Providers publish fewer than twenty.
const KEYS_MAX: usize = 100;

#[derive(Deserialize)]
struct Configuration {
    issuer: String,
    jwks_uri: String,
}

#[derive(Deserialize)]
struct KeySet {
    keys: Vec<Value>,
}

/// Returns the keys that can verify tokens, or the cause of a failure.
pub(super) async fn fetch_keys(issuer: &str) -> Result<Vec<SigningKey>, String> {
    let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
    let configuration: Configuration = get(&url, "an OpenID configuration").await?;
    configuration.check(issuer)?;
    let set: KeySet = get(&configuration.jwks_uri, "a set of keys").await?;
    if set.keys.len() > KEYS_MAX {
        return Err(format!(
            "the provider publishes more than {KEYS_MAX} keys; remove the unused ones there"
        ));
    }
    Ok(set.keys.into_iter().filter_map(SigningKey::from_jwk).collect())
}

impl Configuration {
    fn check(&self, issuer: &str) -> Result<(), String> {
        if self.issuer != issuer {
            return Err(format!(
                "the provider calls itself '{:.200}'; the node's --oidc-issuer must equal that",
                self.issuer
            ));
        }
        if issuer.starts_with("https:") && !self.jwks_uri.starts_with("https:") {
            return Err("the provider's jwks_uri does not use https; correct its public address".to_owned());
        }
        Ok(())
    }
}

async fn get<T: DeserializeOwned>(url: &str, expected: &str) -> Result<T, String> {
    // The allow-list of token endpoints restricts the configs of callers, and not the node's own settings.
    let dial: Arc<dyn Dial> = Arc::new(TcpDial);
    let response =
        http::request(&dial, HttpRequest::new(Method::GET, url)).await.map_err(|error| error.message)?;
    if response.status != 200 {
        return Err(format!("{url:.200} responded with status {}", response.status));
    }
    serde_json::from_slice(&response.body).map_err(|_| format!("{url:.200} did not respond with {expected}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_configuration_must_name_the_issuer_and_keep_its_tls() {
        let check = |issuer: &str, keys: &str| {
            Configuration { issuer: issuer.into(), jwks_uri: keys.into() }.check("https://a.example")
        };
        assert_eq!(check("https://a.example", "https://b.example/keys"), Ok(()));
        assert!(
            check("https://a.example/", "https://a.example/keys")
                .unwrap_err()
                .contains("'https://a.example/'")
        );
        assert!(check("https://a.example", "http://localhost/keys").unwrap_err().contains("https"));
    }
}
