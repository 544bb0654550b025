//! Handles the secrets in configs: checks references, encrypts inline values and hides them in responses.
//!
//! Neither an inline secret nor its ciphertext is ever returned. A reference is returned, because it reveals
//! only where the secret is stored.

use std::collections::BTreeMap;

use http::StatusCode;
use kafka::ConfigError;
use kafka::config::access::SecretAccess;
use kafka::config::secret::{SecretValue, is_stored};
use settings::cluster_keys::{
    BOOTSTRAP_SERVERS, REGISTRY_KEYS, SASL_JAAS_CONFIG, SASL_LOGIN_HANDLER, SASL_MECHANISM,
    SECURITY_PROTOCOL, connection_keys,
};
use settings::secrets::{HIDDEN, has_private_key, is_secret_key, redact};

use super::Api;
use crate::error::{ApiError, ApiResult};
use crate::secrets::plain::needs_encryption;
use crate::secrets::{FleetKeys, KeyError};

const CA_KEY: &str = "https.ca.pem";

type Configs = BTreeMap<String, String>;

impl Api {
    pub fn fleet_keys(&self) -> FleetKeys {
        FleetKeys {
            store: self.secrets.clone(),
            consensus: self.consensus.clone(),
            peers: self.fleet.peers.clone(),
        }
    }

    /// Checks the values that differ from `previous`. Call this before the configs are used to connect.
    pub(crate) async fn check_secrets(&self, configs: &Configs, previous: &Configs) -> ApiResult<()> {
        if configs.get(SASL_JAAS_CONFIG.name) != previous.get(SASL_JAAS_CONFIG.name) {
            // Without the access key in its JAAS line, a cloud login falls back to the node's identity.
            let login = [SASL_MECHANISM.name, SASL_LOGIN_HANDLER.name].into_iter();
            let login = login.filter_map(|name| configs.get(name).map(|value| (name, value.as_str())));
            self.caller.require_inline_values(login)?;
        }
        if changes_kerberos_login(configs, previous) {
            self.caller.require_unlimited("sign in with the Kerberos keytab or tickets of a node")?;
        }
        let mut changed = Vec::new();
        for (name, value) in configs.iter().filter(|(name, value)| previous.get(*name) != Some(*value)) {
            if is_stored(value) {
                return Err(ApiError::invalid(
                    name,
                    "must not be an encrypted value; send the secret itself",
                ));
            }
            let Some(key) = connection_keys().find(|key| key.name == name.as_str()) else { continue };
            if value == HIDDEN
                && (is_secret_key(name) || previous.get(name).is_some_and(|old| redact(name, old) == HIDDEN))
            {
                let message =
                    format!("{HIDDEN} only stands for a secret; send the secret, or omit the key to keep it");
                return Err(ApiError::invalid(name, message));
            }
            if name == CA_KEY && has_private_key(value) {
                return Err(ApiError::invalid(
                    name,
                    "must contain only certificates; remove the private key",
                ));
            }
            // A client file may name a registry that no link uses. Each request to a registry checks these values.
            if !REGISTRY_KEYS.contains(name) {
                changed.push((key.name, value.clone()));
            }
        }
        if changed.is_empty() {
            return Ok(());
        }
        let checked = self.secrets.check(move |access| {
            changed.iter().try_for_each(|(name, value)| check_reference(name, value, access))
        });
        checked.await.map_err(|error| ApiError::invalid(&error.key, error.message))
    }

    /// Replaces each inline secret with its ciphertext. A secret that `previous` already holds keeps its
    /// ciphertext, so that no link restarts. With `validate_only`, no key is created and new secrets stay plain.
    pub(crate) async fn encrypt_secrets(
        &self,
        configs: &mut Configs,
        previous: &Configs,
        validate_only: bool,
    ) -> ApiResult<()> {
        let mut plain = Vec::new();
        for (name, value) in configs.iter_mut() {
            if !needs_encryption(name, value) {
                continue;
            }
            match previous.get(name).filter(|stored| self.secrets.holds(name, stored, value)) {
                Some(stored) => value.clone_from(stored),
                None => plain.push((name, value)),
            }
        }
        if plain.is_empty() || validate_only {
            return Ok(());
        }
        let key = self.fleet_keys().key_for_new_secrets().await?;
        for (name, value) in plain {
            *value = key.encrypt(name, value.as_bytes()).map_err(KeyError::Unavailable)?.to_text();
        }
        Ok(())
    }
}

/// Returns true if a Kerberos login is new, or could be used for other brokers or another service.
fn changes_kerberos_login(configs: &Configs, previous: &Configs) -> bool {
    let is_login_key = |name: &&String| {
        name.starts_with("sasl.") || [SECURITY_PROTOCOL.name, BOOTSTRAP_SERVERS.name].contains(&name.as_str())
    };
    configs.get(SASL_MECHANISM.name).is_some_and(|mechanism| mechanism.eq_ignore_ascii_case("GSSAPI"))
        && configs
            .get(SECURITY_PROTOCOL.name)
            .is_some_and(|protocol| protocol.to_ascii_uppercase().starts_with("SASL_"))
        && configs
            .keys()
            .chain(previous.keys())
            .filter(is_login_key)
            .any(|name| configs.get(name) != previous.get(name))
}

/// Checks the files, variables and endpoints that a value names. Each use checks them again.
fn check_reference(name: &'static str, value: &str, access: &SecretAccess) -> Result<(), ConfigError> {
    let invalid = |message: &str| ConfigError::new(name, message);
    let is_url = ["http://", "https://"].iter().any(|scheme| value.to_ascii_lowercase().starts_with(scheme));
    if is_url && name.ends_with(".url") {
        // A URL without a query is stored and shown as it is.
        if value.split('/').nth(2).is_some_and(|authority| authority.contains('@')) {
            return Err(invalid("must not contain a user name or password; set the client's id and secret"));
        }
        return access.check_endpoint(value).map_err(|message| invalid(&message));
    }
    let is_path = value.starts_with('/') && settings::validate::lookup::takes_path(name);
    let parsed = if is_path { SecretValue::from_file(name, value) } else { SecretValue::new(name, value) };
    parsed?.check(access)
}

impl From<KeyError> for ApiError {
    fn from(error: KeyError) -> Self {
        match error {
            KeyError::Submit(error) => error.into(),
            KeyError::Unavailable(message) => Self::new(StatusCode::SERVICE_UNAVAILABLE, message),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removing_a_key_also_changes_a_kerberos_login() {
        let login = |key: &str| -> Configs {
            let configs = [("security.protocol", "SASL_SSL"), ("sasl.mechanism", "gssapi"), (key, "x")];
            configs.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
        };
        assert!(changes_kerberos_login(&login("client.id"), &Configs::new()));
        assert!(changes_kerberos_login(&login("client.id"), &login("sasl.kerberos.keytab")));
        assert!(!changes_kerberos_login(&login("client.id"), &login("client.rack")));
        assert!(!changes_kerberos_login(&Configs::new(), &login("client.id")));
    }

    #[test]
    fn a_token_endpoint_must_not_contain_a_password() {
        let key = "sasl.oauthbearer.token.endpoint.url";
        let access = SecretAccess::default();
        let error = check_reference(key, "https://id:hunter2@login.invalid/token", &access).unwrap_err();
        assert!(error.key == key && !error.message.contains("hunter2"), "{error:?}");
        assert!(check_reference(key, "https://login.invalid/a@b/token", &access).is_ok());
    }
}
