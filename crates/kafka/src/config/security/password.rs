//! Validates the user name and the password of a PLAIN or SCRAM login.

use super::Mechanism;
use crate::config::ConfigError;
use crate::config::access::SecretAccess;
use crate::config::jaas::Jaas;
use crate::config::secret::{Secret, SecretValue};

pub(crate) struct Password {
    pub mechanism: Mechanism,
    pub username: Secret,
    pub password: Secret,
    /// True if the user name and the password are the id and the HMAC of a delegation token (KIP-48).
    pub is_delegation_token: bool,
}

impl Password {
    fn new(mechanism: Mechanism, username: Secret, password: Secret, key: &str) -> Result<Self, ConfigError> {
        if username.reveal().is_empty() || password.reveal().is_empty() {
            return Err(ConfigError::new(key, "user name and password must not be empty"));
        }
        // PLAIN uses NUL as a separator, and RFC 5802 also forbids it.
        if username.reveal().contains(&0) || password.reveal().contains(&0) {
            return Err(ConfigError::new(key, "user name and password must not contain a NUL character"));
        }
        Ok(Self { mechanism, username, password, is_delegation_token: false })
    }

    pub fn from_pair(
        mechanism: Mechanism,
        username: &SecretValue,
        password: &SecretValue,
        secrets: &SecretAccess,
    ) -> Result<Self, ConfigError> {
        Self::new(mechanism, username.resolve_text(secrets)?, password.resolve_text(secrets)?, username.key())
    }

    pub fn from_jaas(
        mechanism: Mechanism,
        line: &SecretValue,
        secrets: &SecretAccess,
    ) -> Result<Self, ConfigError> {
        let jaas = Jaas::read(line, secrets)?;
        let error = |message: String| ConfigError::new(line.key(), message);
        let is_scram = mechanism != Mechanism::Plain;
        match jaas.module() {
            // Java's PLAIN client takes the credentials of either module.
            "ScramLoginModule" => {}
            "PlainLoginModule" if !is_scram => {}
            "Krb5LoginModule" => return Err(error("Krb5LoginModule needs sasl.mechanism GSSAPI".into())),
            _ => {
                let module = if is_scram { "ScramLoginModule" } else { "PlainLoginModule" };
                return Err(error(format!("sasl.mechanism {} needs {module}", mechanism.name())));
            }
        }
        let option = |name: &str| {
            jaas.get(name).map(Secret::from).ok_or_else(|| error(format!("{name}=\"…\" is missing")))
        };
        let login = Self::new(mechanism, option("username")?, option("password")?, line.key())?;
        let is_token = jaas.get("tokenauth").is_some_and(|value| value.eq_ignore_ascii_case("true"));
        Ok(Self { is_delegation_token: is_scram && is_token, ..login })
    }
}
