//! Recognizes the config values that are secrets, and hides them.

use kafka::config::secret::{is_reference, is_stored};

use crate::cluster_keys::{OAUTH_TOKEN_ENDPOINT_URL, REGISTRY_ISSUER_URL, REGISTRY_URL, connection_keys};
use crate::key::ValueType;
use crate::validate::lookup::without_registry_prefix;

pub const HIDDEN: &str = "[hidden]";

pub fn is_sensitive(key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    key.contains("secret") || key.contains("password") || is_secret_key(&key)
}

/// Returns [`HIDDEN`] if the value is a secret, and the value otherwise.
pub fn redact(key: &str, value: &str) -> String {
    let is_secret =
        is_sensitive(key) || is_stored(value) || has_private_key(value) || is_secret_url(key, value);
    if is_secret && !is_reference(value) { HIDDEN.to_owned() } else { value.to_owned() }
}

pub fn is_secret_key(name: &str) -> bool {
    let name = without_registry_prefix(name);
    connection_keys().any(|key| key.name == name && matches!(key.value_type, ValueType::SecretReference))
}

pub fn has_private_key(value: &str) -> bool {
    value.contains("PRIVATE KEY-----")
}

/// Returns true for a URL with a query or a password. A parameter of any name can hold a credential.
pub fn is_secret_url(name: &str, value: &str) -> bool {
    let is = |key: &str| without_registry_prefix(name).eq_ignore_ascii_case(key);
    (is(OAUTH_TOKEN_ENDPOINT_URL.name) && value.contains('?'))
        || ((is(REGISTRY_URL.name) || is(REGISTRY_ISSUER_URL.name)) && value.contains(['?', '@']))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_hidden_and_references_are_not() {
        for (key, value, expected) in [
            ("sasl.password", "hunter2", HIDDEN),
            ("SASL.PASSWORD", "hunter2", HIDDEN),
            ("sasl.jaas.config", "… password=\"x\";", HIDDEN),
            ("sasl.jaas.config", "… username=\"u\" password=\"${env:P}\";", HIDDEN),
            ("sasl.password", "${env:A}hunter2${env:B}", HIDDEN),
            ("ssl.key.password", "x", HIDDEN),
            ("ssl.keystore.key", "-----BEGIN PRIVATE KEY-----", HIDDEN),
            ("ssl.keystore.certificate.chain", "-----BEGIN EC PRIVATE KEY-----", HIDDEN),
            ("ssl.keystore.certificate.chain", "lockstep-encrypted:1:…", HIDDEN),
            ("sasl.oauthbearer.client.secret", "x", HIDDEN),
            ("sasl.password", "env:WEST_PASSWORD", "env:WEST_PASSWORD"),
            ("sasl.password", "${file:/run/login:password}", "${file:/run/login:password}"),
            ("ssl.keystore.key", "file:/run/secrets/key.pem", "file:/run/secrets/key.pem"),
            ("basic.auth.user.info", "u:p", HIDDEN),
            ("schema.registry.bearer.auth.token", "t", HIDDEN),
            ("bearer.auth.issuer.endpoint.url", "https://a/token?key=k", HIDDEN),
            ("schema.registry.url", "https://a,https://u:p@b", HIDDEN),
            ("schema.registry.url", "https://a", "https://a"),
            ("bootstrap.servers", "a:9092", "a:9092"),
        ] {
            assert_eq!(redact(key, value), expected, "{key}");
        }
    }
}
