//! Parses the TLS keys of a client config: the trusted CAs, the client's certificate and the TLS versions.

use super::Keys;
use crate::config::secret::SecretValue;
use crate::config::{ConfigError, material};
use crate::keystore;

/// The keys that make a config look encrypted, and are therefore an error without TLS. Store types, passwords
/// and versions protect nothing on their own, and templates often contain them.
pub(super) const TLS_KEYS: [&str; 5] = [
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.keystore.key",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.location",
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsSettings {
    /// The trusted CA certificates, or a directory of them. If this is `None`, the system's CAs are trusted.
    pub trust: Option<SecretValue>,
    pub trust_password: Option<SecretValue>,
    /// The client certificate and key for brokers that request a certificate.
    pub identity: Option<ClientIdentity>,
    /// If this is false, any host name is accepted. The certificate chain is still verified.
    pub verify_host_name: bool,
    pub versions: TlsVersions,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientIdentity {
    /// The private key, or a key store if `chain` is `None`.
    pub key: SecretValue,
    /// The certificate chain, leaf first.
    pub chain: Option<SecretValue>,
    pub store_password: Option<SecretValue>,
    pub key_password: Option<SecretValue>,
}

/// The allowed versions out of TLS 1.2 and TLS 1.3.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsVersions {
    Both,
    Only12,
    Only13,
}

/// Returns true if host names must be verified. The value `https` enables the check. An empty value (Java
/// client) or `none` (librdkafka) disables it.
pub(super) fn verify_host_name(keys: &Keys<'_>) -> Result<bool, ConfigError> {
    let key = "ssl.endpoint.identification.algorithm";
    match keys.0.get(key).map(|text| text.trim().to_ascii_lowercase()).as_deref() {
        None | Some("https") => Ok(true),
        Some("" | "none") => Ok(false),
        Some(_) => Err(ConfigError::new(key, "must be https, or none (or empty) to accept any host name")),
    }
}

impl TlsSettings {
    pub(super) fn from_keys(keys: &Keys<'_>, verify_host_name: bool) -> Result<Self, ConfigError> {
        check_store_type(keys, "ssl.truststore.type")?;
        check_store_type(keys, "ssl.keystore.type")?;
        let (text, location) = ("ssl.truststore.certificates", "ssl.truststore.location");
        // In librdkafka, the location `probe` selects the system's CAs.
        let trust = if keys.get(location).map(str::trim) == Some("probe") {
            keys.value(text)?
        } else {
            text_or_location(keys, text, location)?
        };
        let trust_password = if trust.is_some() { keys.value("ssl.truststore.password")? } else { None };
        let identity = ClientIdentity::from_keys(keys)?;
        let versions = TlsVersions::from_keys(keys)?;
        let settings = Self { trust, trust_password, identity, verify_host_name, versions };
        material::check_literals(&settings)?;
        Ok(settings)
    }
}

impl ClientIdentity {
    fn from_keys(keys: &Keys<'_>) -> Result<Option<Self>, ConfigError> {
        let (key, chain) = ("ssl.keystore.key", "ssl.keystore.certificate.chain");
        let pair = match (text_or_location(keys, key, "ssl.keystore.location")?, keys.value(chain)?) {
            (None, None) => return Ok(None),
            (Some(file), None) if file.key() != key => (file, None),
            (Some(value), Some(chain)) if value.key() == key => (value, Some(chain)),
            (Some(file), Some(_)) => {
                let message = format!(
                    "the file in {} already contains the chain; remove one of the two keys",
                    file.key()
                );
                return Err(ConfigError::new(chain, message));
            }
            (Some(_), None) => {
                return Err(ConfigError::new(chain, format!("required with {key}: the certificate in PEM")));
            }
            (None, Some(_)) => {
                return Err(ConfigError::new(key, format!("required with {chain}: its private key in PEM")));
            }
        };
        Ok(Some(Self {
            key: pair.0,
            chain: pair.1,
            store_password: keys.value("ssl.keystore.password")?,
            key_password: keys.value("ssl.key.password")?,
        }))
    }
}

impl TlsVersions {
    /// In Java, `ssl.enabled.protocols` lists the allowed versions, and `ssl.protocol` is only an upper limit.
    /// Its default, `TLSv1.3`, therefore still allows TLS 1.2. If the two keys conflict, the list wins.
    fn from_keys(keys: &Keys<'_>) -> Result<Self, ConfigError> {
        let key = "ssl.enabled.protocols";
        let list = keys.keyword(key)?.unwrap_or("TLSv1.2,TLSv1.3");
        let allows = |version: &str| list.split(',').any(|entry| entry.trim().eq_ignore_ascii_case(version));
        let limit = keys.keyword("ssl.protocol")?;
        let is_limited = limit.is_some_and(|version| version.eq_ignore_ascii_case("TLSv1.2"));
        match (allows("TLSv1.2"), allows("TLSv1.3")) {
            (true, true) if !is_limited => Ok(Self::Both),
            (true, _) => Ok(Self::Only12),
            (false, true) => Ok(Self::Only13),
            (false, false) => Err(ConfigError::new(
                key,
                "must contain TLSv1.2 or TLSv1.3; older versions are not supported",
            )),
        }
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

/// Rejects the store types that Lockstep cannot read. Among the others, the content decides the format.
fn check_store_type(keys: &Keys<'_>, key: &'static str) -> Result<(), ConfigError> {
    let message = match keys.keyword(key)?.map(str::to_ascii_uppercase).as_deref() {
        None | Some("PEM" | "PKCS12" | "JKS") => return Ok(()),
        Some(name @ ("JCEKS" | "BKS" | "BCFKS" | "UBER")) => keystore::unsupported_store(name),
        Some("PKCS11") => "PKCS11 tokens are not supported; use a file in PEM, PKCS12 or JKS".to_owned(),
        Some(_) => "must be PEM, PKCS12 or JKS".to_owned(),
    };
    Err(ConfigError::new(key, message))
}
