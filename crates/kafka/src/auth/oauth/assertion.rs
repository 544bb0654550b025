//! Builds and signs an assertion (RFC 7523).

use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::jwt;
use crate::config::ConfigError;
use crate::config::access::SecretAccess;
use crate::config::material::decrypt_private_key;
use crate::config::oauth::Assertion;
use crate::config::secret::{Secret, SecretValue};

#[derive(Default, Deserialize)]
#[serde(default)]
struct Template {
    header: Map<String, Value>,
    payload: Map<String, Value>,
}

/// Reads the key and the template, and returns a signed assertion. As in Java, the template overrides the
/// configured claims, and the times and the id override the template. This may block on the file system.
///
/// # Errors
/// Returns a [`ConfigError`] that names the key.
pub(super) fn sign(
    assertion: &Assertion,
    secrets: &SecretAccess,
    now: SystemTime,
    id: &[u8],
) -> Result<Secret, ConfigError> {
    let template = assertion.template.as_ref().map(|file| read_template(file, secrets)).transpose()?;
    let Template { header, mut payload } = template.unwrap_or_default();
    for (name, value) in &assertion.claims {
        let value = value.resolve_text(secrets)?;
        payload.entry(*name).or_insert_with(|| String::from_utf8_lossy(value.reveal()).trim().into());
    }
    let now = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    payload.insert("iat".into(), now.into());
    payload.insert("exp".into(), (now + assertion.expiry_seconds).into());
    payload.insert("nbf".into(), now.saturating_sub(assertion.not_before_seconds).into());
    if assertion.includes_id {
        payload.insert("jti".into(), URL_SAFE_NO_PAD.encode(id).into());
    }
    let key_error = |message: String| ConfigError::new(assertion.key.key(), message);
    let passphrase = assertion.passphrase.as_ref().map(|value| value.resolve_text(secrets)).transpose()?;
    let key = assertion.key.resolve_bytes(secrets)?;
    let key = decrypt_private_key(key.reveal(), passphrase.as_ref()).map_err(key_error)?;
    jwt::sign(assertion.algorithm, &key, header, &Value::Object(payload)).map_err(key_error)
}

fn read_template(file: &SecretValue, secrets: &SecretAccess) -> Result<Template, ConfigError> {
    serde_json::from_slice(file.resolve_text(secrets)?.reveal()).map_err(|error| {
        let message =
            format!("must be a JSON file with the objects header and payload; see its line {}", error.line());
        ConfigError::new(file.key(), message)
    })
}
