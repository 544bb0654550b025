//! Parses the security keys of a client config: the protocol, the client's credentials and the trusted CAs.
//!
//! Keys that contradict each other are an error. If one key silently won, a forgotten `security.protocol`
//! could leave a password unused or send records unencrypted.

use std::collections::BTreeMap;

use super::{ConfigError, NO_REFERENCE, is_reference};
use crate::config::secret::SecretValue;

mod cloud;
pub mod kerberos;
pub mod oauth;
mod password;
pub(crate) mod registry;
mod sasl;
mod tls;

pub use cloud::CloudSettings;
pub(crate) use cloud::Provider;
pub(crate) use password::Password;
pub use sasl::{Credentials, Mechanism, SaslSettings};
pub use tls::{ClientIdentity, TlsSettings, TlsVersions};

/// The TLS and SASL settings of a client. With the protocol PLAINTEXT, both are `None`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Security {
    pub tls: Option<TlsSettings>,
    pub sasl: Option<SaslSettings>,
}

impl Security {
    /// Returns true for a login with an identity of AWS IAM. Amazon MSK applies no ACL to such identities.
    pub fn uses_aws_iam(&self) -> bool {
        matches!(
            self.sasl.as_ref().map(|sasl| &sasl.credentials),
            Some(Credentials::Cloud(CloudSettings { provider: cloud::Provider::Aws(_), .. }))
        )
    }

    pub(super) fn from_configs(configs: &BTreeMap<String, String>) -> Result<Self, ConfigError> {
        let keys = Keys(configs);
        let protocol = keys.keyword("security.protocol")?.unwrap_or("PLAINTEXT").to_ascii_uppercase();
        let (uses_tls, uses_sasl) = match &*protocol {
            "PLAINTEXT" => (false, false),
            "SSL" => (true, false),
            "SASL_PLAINTEXT" => (false, true),
            "SASL_SSL" => (true, true),
            _ => {
                let message = "must be one of PLAINTEXT, SSL, SASL_PLAINTEXT, SASL_SSL";
                return Err(ConfigError::new("security.protocol", message));
            }
        };
        let unused = |given: &[&'static str], what: &str, instead: &str| {
            let key = given.iter().find(|key| keys.get(key).is_some())?;
            let message = format!(
                "because security.protocol {protocol} does not use {what}; set \
                 security.protocol to {instead}, or remove this key"
            );
            Some(ConfigError::unused_key(key, &message))
        };
        let unused_key_error = if !uses_sasl {
            let keys = [&sasl::SASL_KEYS[..], &super::aws::KEYS[..], &super::google::KEYS[..]].concat();
            unused(keys.as_slice(), "SASL", if uses_tls { "SASL_SSL" } else { "SASL_SSL or SASL_PLAINTEXT" })
        } else {
            None
        };
        let wrong = unused_key_error.or_else(|| {
            let instead = if uses_sasl { "SASL_SSL" } else { "SSL or SASL_SSL" };
            if uses_tls { None } else { unused(&tls::TLS_KEYS, "TLS", instead) }
        });
        if let Some(error) = wrong {
            return Err(error);
        }
        let verify_host_name = tls::verify_host_name(&keys)?;
        let security = Self {
            tls: uses_tls.then(|| TlsSettings::from_keys(&keys, verify_host_name)).transpose()?,
            sasl: uses_sasl.then(|| SaslSettings::from_keys(&keys)).transpose()?,
        };
        let credentials = security.sasl.as_ref().map(|sasl| &sasl.credentials);
        oauth::reject_unused_keys(&keys, matches!(credentials, Some(Credentials::OAuth(_))))?;
        Ok(security)
    }
}

/// The entries of a client config.
pub(crate) struct Keys<'a>(pub &'a BTreeMap<String, String>);

impl Keys<'_> {
    /// Returns the value unless it is blank. The value is not trimmed, because spaces can be part of a
    /// password.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str).filter(|text| !text.trim().is_empty())
    }

    /// Returns the trimmed value of a key that has a fixed set of values. A reference is an error.
    pub fn keyword(&self, key: &'static str) -> Result<Option<&str>, ConfigError> {
        match self.get(key).map(str::trim) {
            Some(text) if is_reference(text) => Err(ConfigError::new(key, NO_REFERENCE)),
            text => Ok(text),
        }
    }

    pub fn value(&self, key: &'static str) -> Result<Option<SecretValue>, ConfigError> {
        let value = self.get(key).map(|text| {
            let trimmed = text.trim();
            SecretValue::new(key, if is_reference(trimmed) { trimmed } else { text })
        });
        value.transpose()
    }
}

#[cfg(test)]
mod tests;
