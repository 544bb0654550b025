//! Parses the security keys of a client config: the protocol, the client's credentials and the trusted CAs.
//!
//! Keys that contradict each other are an error. If one key silently won, a forgotten `security.protocol`
//! could leave a password unused or send records unencrypted.

use std::collections::BTreeMap;

use super::{ConfigError, NO_REFERENCE, is_reference};
use crate::config::secret::SecretValue;
use crate::net::{sasl, tls};

const SASL_KEYS: [&str; 4] = ["sasl.mechanism", "sasl.jaas.config", "sasl.username", "sasl.password"];
const TLS_KEYS: [&str; 10] = [
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
    "ssl.keystore.key",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.key.password",
];

/// The TLS and SASL settings of a client. With the protocol PLAINTEXT, both are `None`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Security {
    pub tls: Option<TlsSettings>,
    pub sasl: Option<SaslSettings>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsSettings {
    /// The trusted CA certificates in PEM. If this is `None`, the system's CAs are trusted.
    pub trust: Option<SecretValue>,
    /// The client certificate and key for brokers that request a certificate.
    pub identity: Option<ClientIdentity>,
    /// If this is false, any host name is accepted. The certificate chain is still verified.
    pub verify_host_name: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientIdentity {
    pub key: SecretValue,
    /// The certificate chain, leaf first. If this is `None`, the chain is in the same file as the key.
    pub chain: Option<SecretValue>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    Plain,
    ScramSha256,
    ScramSha512,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SaslSettings {
    pub mechanism: Mechanism,
    pub credentials: Credentials,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Credentials {
    Jaas(SecretValue),
    Pair { username: SecretValue, password: SecretValue },
}

impl Mechanism {
    /// Returns the name of the mechanism as Kafka spells it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::ScramSha512 => "SCRAM-SHA-512",
        }
    }

    fn parse(text: &str) -> Result<Self, String> {
        let known = [Self::Plain, Self::ScramSha256, Self::ScramSha512];
        if let Some(mechanism) = known.into_iter().find(|m| m.name().eq_ignore_ascii_case(text)) {
            return Ok(mechanism);
        }
        let instead = "use SCRAM-SHA-512, SCRAM-SHA-256 or PLAIN";
        Err(match text.to_ascii_uppercase().as_str() {
            "OAUTHBEARER" => format!("OAUTHBEARER is not supported in this version; {instead}"),
            "GSSAPI" => format!("GSSAPI (Kerberos) is not supported; {instead}"),
            "AWS_MSK_IAM" => {
                format!("AWS_MSK_IAM is a vendor-specific mechanism and is not supported; {instead}")
            }
            _ => format!("unknown mechanism; {instead}"),
        })
    }
}

impl Security {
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
                "has no effect because security.protocol {protocol} does not use {what}; set \
                 security.protocol to {instead}, or remove this key"
            );
            Some(ConfigError::new(key, message))
        };
        let unused_key_error = if !uses_sasl {
            unused(&SASL_KEYS, "SASL", if uses_tls { "SASL_SSL" } else { "SASL_SSL or SASL_PLAINTEXT" })
        } else {
            None
        };
        let wrong = unused_key_error.or_else(|| {
            let instead = if uses_sasl { "SASL_SSL" } else { "SSL or SASL_SSL" };
            if uses_tls { None } else { unused(&TLS_KEYS, "TLS", instead) }
        });
        if let Some(error) = wrong {
            return Err(error);
        }
        let verify_host_name = verify_host_name(&keys)?;
        Ok(Self {
            tls: uses_tls.then(|| TlsSettings::from_keys(&keys, verify_host_name)).transpose()?,
            sasl: uses_sasl.then(|| SaslSettings::from_keys(&keys)).transpose()?,
        })
    }
}

/// Returns true if host names must be verified. The value `https` enables the check. An empty value (Java
/// client) or `none` (librdkafka) disables it.
fn verify_host_name(keys: &Keys<'_>) -> Result<bool, ConfigError> {
    let key = "ssl.endpoint.identification.algorithm";
    match keys.0.get(key).map(|text| text.trim().to_ascii_lowercase()).as_deref() {
        None | Some("https") => Ok(true),
        Some("" | "none") => Ok(false),
        Some(_) => Err(ConfigError::new(key, "must be https, or none (or empty) to accept any host name")),
    }
}

impl TlsSettings {
    fn from_keys(keys: &Keys<'_>, verify_host_name: bool) -> Result<Self, ConfigError> {
        check_store(keys, "ssl.truststore.type", "ssl.truststore.location", &tls::trust_store_error)?;
        check_store(keys, "ssl.keystore.type", "ssl.keystore.location", &tls::key_store_error)?;
        for key in ["ssl.truststore.password", "ssl.keystore.password"] {
            if keys.get(key).is_some() {
                return Err(ConfigError::new(key, "PEM files have no store password; remove this key"));
            }
        }
        if keys.get("ssl.key.password").is_some() {
            return Err(ConfigError::new("ssl.key.password", tls::ENCRYPTED_KEY_ERROR));
        }
        let trust = text_or_location(keys, "ssl.truststore.certificates", "ssl.truststore.location")?;
        let settings = Self { trust, identity: ClientIdentity::from_keys(keys)?, verify_host_name };
        tls::check_literals(&settings)?;
        Ok(settings)
    }
}

impl ClientIdentity {
    fn from_keys(keys: &Keys<'_>) -> Result<Option<Self>, ConfigError> {
        let (key, chain) = ("ssl.keystore.key", "ssl.keystore.certificate.chain");
        let key_value = text_or_location(keys, key, "ssl.keystore.location")?;
        let chain_value = keys.value(chain)?;
        match (key_value, chain_value) {
            (None, None) => Ok(None),
            (Some(file), None) if file.key() != key => Ok(Some(Self { key: file, chain: None })),
            (Some(value), Some(chain)) if value.key() == key => {
                Ok(Some(Self { key: value, chain: Some(chain) }))
            }
            (Some(file), Some(_)) => {
                let message = format!(
                    "the file in {} already contains the chain; remove one of the two keys",
                    file.key()
                );
                Err(ConfigError::new(chain, message))
            }
            (Some(_), None) => {
                Err(ConfigError::new(chain, format!("required with {key}: the certificate in PEM")))
            }
            (None, Some(_)) => {
                Err(ConfigError::new(key, format!("required with {chain}: its private key in PEM")))
            }
        }
    }
}

impl SaslSettings {
    fn from_keys(keys: &Keys<'_>) -> Result<Self, ConfigError> {
        let required = |key: &str, what: &str| ConfigError::new(key, format!("required: {what}"));
        let mechanism = keys.keyword("sasl.mechanism")?.ok_or_else(|| {
            required(
                "sasl.mechanism",
                "SCRAM-SHA-512, SCRAM-SHA-256 or PLAIN, whichever the listener supports",
            )
        })?;
        let mechanism = Mechanism::parse(mechanism).map_err(|m| ConfigError::new("sasl.mechanism", m))?;
        let pair = (keys.value("sasl.username")?, keys.value("sasl.password")?);
        let credentials = match (keys.value("sasl.jaas.config")?, pair) {
            (Some(jaas), (None, None)) => Credentials::Jaas(jaas),
            (None, (Some(username), Some(password))) => Credentials::Pair { username, password },
            (Some(_), _) => {
                let message = "set either this key or sasl.username and sasl.password, not both";
                return Err(ConfigError::new("sasl.jaas.config", message));
            }
            (None, (Some(_), None)) => {
                return Err(required("sasl.password", "the password of sasl.username"));
            }
            (None, (None, Some(_))) => return Err(required("sasl.username", "the user of sasl.password")),
            (None, (None, None)) => {
                return Err(required(
                    "sasl.username",
                    "set it together with sasl.password, or set sasl.jaas.config",
                ));
            }
        };
        let settings = Self { mechanism, credentials };
        sasl::check_literals(&settings)?;
        Ok(settings)
    }
}

/// Returns the PEM text or reference under the key `text`, or the file under the key `location`. At most one
/// of the two keys may be set.
fn text_or_location(
    keys: &Keys<'_>,
    text: &'static str,
    location: &'static str,
) -> Result<Option<SecretValue>, ConfigError> {
    match (keys.value(text)?, keys.get(location)) {
        (Some(_), Some(_)) => {
            Err(ConfigError::new(location, format!("set either this key or {text}, not both")))
        }
        (Some(value), None) => Ok(Some(value)),
        // A location is always a file, so the `file:` prefix is optional.
        (None, Some(path)) => {
            let path = path.trim();
            SecretValue::from_file(location, path.strip_prefix("file:").unwrap_or(path)).map(Some)
        }
        (None, None) => Ok(None),
    }
}

/// Rejects Java's store formats, which it recognizes by the type key or the file extension. The error
/// includes the command that converts the store to PEM.
fn check_store(
    keys: &Keys<'_>,
    type_key: &'static str,
    location: &'static str,
    convert: &dyn Fn(tls::StoreFormat, &str) -> String,
) -> Result<(), ConfigError> {
    let path = keys.get(location).map(str::trim);
    let by_name = || {
        let name = path?.to_ascii_lowercase();
        match name.rsplit_once('.')?.1 {
            "jks" => Some((location, tls::StoreFormat::Jks)),
            "p12" | "pfx" | "pkcs12" => Some((location, tls::StoreFormat::Pkcs12)),
            _ => None,
        }
    };
    let found = match keys.keyword(type_key)?.map(str::to_ascii_uppercase).as_deref() {
        None => by_name(),
        Some("PEM") => None,
        Some("JKS") => Some((type_key, tls::StoreFormat::Jks)),
        Some("PKCS12") => Some((type_key, tls::StoreFormat::Pkcs12)),
        Some(_) => return Err(ConfigError::new(type_key, "must be PEM")),
    };
    match found {
        None => Ok(()),
        Some((key, store)) => Err(ConfigError::new(key, convert(store, path.unwrap_or("STORE")))),
    }
}

struct Keys<'a>(&'a BTreeMap<String, String>);

impl Keys<'_> {
    /// Returns the value unless it is blank. The value is not trimmed, because spaces can be part of a
    /// password.
    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str).filter(|text| !text.trim().is_empty())
    }

    /// Returns the trimmed value of a key that has a fixed set of values. A reference is an error.
    fn keyword(&self, key: &'static str) -> Result<Option<&str>, ConfigError> {
        match self.get(key).map(str::trim) {
            Some(text) if is_reference(text) => Err(ConfigError::new(key, NO_REFERENCE)),
            text => Ok(text),
        }
    }

    fn value(&self, key: &'static str) -> Result<Option<SecretValue>, ConfigError> {
        let value = self.get(key).map(|text| {
            let trimmed = text.trim();
            SecretValue::new(key, if is_reference(trimmed) { trimmed } else { text })
        });
        value.transpose()
    }
}

#[cfg(test)]
mod tests;
