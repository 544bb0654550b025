//! Recognizes the config values that are secrets, and hides them.

use kafka::config::secret::{is_reference, is_stored};

use crate::cluster_keys::{CLIENT_KEYS, OAUTH_TOKEN_ENDPOINT_URL};
use crate::key::ValueType;

pub const HIDDEN: &str = "[hidden]";

pub fn is_sensitive(key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    key.contains("secret") || key.contains("password") || is_secret_key(&key)
}

/// Returns [`HIDDEN`] if the value is a secret, and the value otherwise.
pub fn redact(key: &str, value: &str) -> String {
    let is_secret =
        is_sensitive(key) || is_stored(value) || has_private_key(value) || is_url_with_query(key, value);
    if is_secret && !is_reference(value) { HIDDEN.to_owned() } else { value.to_owned() }
}

pub fn is_secret_key(name: &str) -> bool {
    CLIENT_KEYS
        .keys
        .iter()
        .any(|key| key.name == name && matches!(key.value_type, ValueType::SecretReference))
}

pub fn has_private_key(value: &str) -> bool {
    value.contains("PRIVATE KEY-----")
}

/// Returns true for a token URL with a query. A parameter of any name can hold a credential.
pub fn is_url_with_query(name: &str, value: &str) -> bool {
    name.eq_ignore_ascii_case(OAUTH_TOKEN_ENDPOINT_URL.name) && value.contains('?')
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
            ("bootstrap.servers", "a:9092", "a:9092"),
        ] {
            assert_eq!(redact(key, value), expected, "{key}");
        }
    }
}
