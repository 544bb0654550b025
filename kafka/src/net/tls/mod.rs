//! TLS for broker connections over any byte stream. This module loads the trusted CAs and the client
//! certificate, and runs the handshake.
//!
//! Certificates and keys are read at each dial, so the next connection uses a rotated certificate. If they
//! are unchanged, the rustls configuration of the last dial is reused with its session cache. The system's
//! CAs are read only when that configuration is built.
//!
//! An untrusted chain is never accepted, regardless of `ssl.endpoint.identification.algorithm`. Revocation
//! lists are not checked, which is also the Java client's default.

mod diagnostics;
mod pem;
mod verifier;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustls::RootCertStore;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::CertifiedKey;

use crate::config::secret::{Secret, SecretValue};
use crate::config::{ClientIdentity, ConfigError, TlsSettings};
use crate::error::Error;
use crate::net::connection::BoxedStream;

pub(crate) use diagnostics::{describe_stream_error, detect_other_protocol};
pub(crate) use pem::{ENCRYPTED_KEY_ERROR, StoreFormat, key_store_error, trust_store_error};

/// A handshake needs only two round trips and a few signatures, but a broker that starts under load can be
/// slow.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The TLS settings of one cluster, and the rustls configuration that the last dial built from them.
pub(crate) struct Tls {
    settings: TlsSettings,
    last: Mutex<Option<(Material, Arc<rustls::ClientConfig>)>>,
}

/// The certificates and the key as they were resolved at one dial. If `trust` is `None`, the system's CAs are
/// used.
#[derive(Clone, PartialEq, Eq)]
struct Material {
    trust: Option<Secret>,
    key: Option<Secret>,
    chain: Option<Secret>,
}

impl Tls {
    pub fn new(settings: TlsSettings) -> Self {
        Self { settings, last: Mutex::default() }
    }

    pub fn has_client_certificate(&self) -> bool {
        self.settings.identity.is_some()
    }

    /// Returns true if [`prepare`](Self::prepare) may access the file system.
    pub fn reads_files(&self) -> bool {
        let TlsSettings { trust, identity, .. } = &self.settings;
        let values = trust.iter().chain(identity.iter().flat_map(ClientIdentity::values));
        trust.is_none() || values.into_iter().any(|value| !value.is_literal())
    }

    /// Reads the current certificates and key, and returns the rustls configuration for them. This may block
    /// on the file system.
    ///
    /// # Errors
    /// Returns a [`ConfigError`] that names the key whose value cannot be read or used.
    pub fn prepare(&self) -> Result<Arc<rustls::ClientConfig>, ConfigError> {
        let material = Material::read(&self.settings)?;
        let mut last = self.last.lock();
        if let Some((_, config)) = last.as_ref().filter(|(known, _)| *known == material) {
            return Ok(config.clone());
        }
        let config = Arc::new(client_config(&self.settings, &material)?);
        *last = Some((material, config.clone()));
        Ok(config)
    }
}

/// Runs the client side of the handshake with the broker at `address` (`host:port`).
///
/// # Errors
/// Returns [`Error::Tls`] with a hint about what to check.
pub(crate) async fn handshake(
    config: Arc<rustls::ClientConfig>,
    address: &str,
    stream: BoxedStream,
) -> Result<BoxedStream, Error> {
    let failed = |reason: String| Error::Tls { address: address.to_owned(), reason };
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.strip_prefix('[').and_then(|h| h.strip_suffix(']')).unwrap_or(host);
    let name = ServerName::try_from(host.to_owned())
        .map_err(|_| failed(format!("'{host}' is neither a DNS name nor an IP address")))?;
    let connecting = tokio_rustls::TlsConnector::from(config).connect(name, stream);
    match tokio::time::timeout(HANDSHAKE_TIMEOUT, connecting).await {
        Ok(Ok(stream)) => Ok(Box::new(stream)),
        Ok(Err(error)) => Err(failed(diagnostics::describe_handshake_error(&error))),
        Err(_) => Err(failed(format!(
            "the TLS handshake timed out after {HANDSHAKE_TIMEOUT:?}; the listener may not use TLS (see \
             security.protocol)"
        ))),
    }
}

/// Validates the values that can be checked without reading a file or an environment variable.
///
/// # Errors
/// Returns a [`ConfigError`] that names the key.
pub(crate) fn check_literals(settings: &TlsSettings) -> Result<(), ConfigError> {
    let literal = |value: &SecretValue| if value.is_literal() { value.resolve().map(Some) } else { Ok(None) };
    if let Some(value) = &settings.trust
        && let Some(secret) = literal(value)?
    {
        roots(value, &secret)?;
    }
    if let Some(ClientIdentity { key, chain: Some(chain) }) = &settings.identity {
        let pair = (literal(key)?, literal(chain)?);
        let parsed_key = pair.0.as_ref().map(|secret| pem::key(key, secret)).transpose()?;
        let parsed_chain = pair.1.as_ref().map(|secret| pem::certificates(chain, secret)).transpose()?;
        if let (Some(parsed_key), Some(parsed_chain)) = (parsed_key, parsed_chain) {
            certified(key, chain, parsed_key, parsed_chain)?;
        }
    }
    Ok(())
}

impl ClientIdentity {
    fn values(&self) -> impl Iterator<Item = &SecretValue> {
        std::iter::once(&self.key).chain(&self.chain)
    }
}

impl Material {
    fn read(settings: &TlsSettings) -> Result<Self, ConfigError> {
        let read = |value: Option<&SecretValue>| value.map(SecretValue::resolve).transpose();
        let identity = settings.identity.as_ref();
        Ok(Self {
            trust: read(settings.trust.as_ref())?,
            key: read(identity.map(|i| &i.key))?,
            chain: read(identity.and_then(|i| i.chain.as_ref()))?,
        })
    }
}

/// Returns the cryptography provider. It is never installed as the process default, so that no other code
/// depends on the order of initialization.
fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

fn client_config(settings: &TlsSettings, material: &Material) -> Result<rustls::ClientConfig, ConfigError> {
    let roots = Arc::new(match (&settings.trust, &material.trust) {
        (Some(value), Some(secret)) => roots(value, secret)?,
        _ => system_roots()?,
    });
    let provider = provider();
    let builder = rustls::ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .map_err(|e| ConfigError::new("security.protocol", e.to_string()))?;
    let builder = if settings.verify_host_name {
        builder.with_root_certificates(roots)
    } else {
        let algorithms = provider.signature_verification_algorithms;
        let verifier = verifier::AnyHostName::new(roots, algorithms);
        builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier))
    };
    let (Some(identity), Some(key)) = (&settings.identity, &material.key) else {
        return Ok(builder.with_no_client_auth());
    };
    let (chain_value, chain) = match (&identity.chain, &material.chain) {
        (Some(value), Some(secret)) => (value, secret),
        _ => (&identity.key, key),
    };
    let chain = pem::certificates(chain_value, chain)?;
    let key = certified(&identity.key, chain_value, pem::key(&identity.key, key)?, chain)?;
    let resolver = rustls::sign::SingleCertAndKey::from(key);
    Ok(builder.with_client_cert_resolver(Arc::new(resolver)))
}

fn roots(value: &SecretValue, secret: &Secret) -> Result<RootCertStore, ConfigError> {
    let mut store = RootCertStore::empty();
    for (index, certificate) in pem::certificates(value, secret)?.into_iter().enumerate() {
        store.add(certificate).map_err(|e| {
            let message = format!("certificate number {} cannot be parsed: {e}", index + 1);
            ConfigError::new(value.key(), message)
        })?;
    }
    Ok(store)
}

fn system_roots() -> Result<RootCertStore, ConfigError> {
    let mut store = RootCertStore::empty();
    // A few of the system's hundreds of certificates may be unparsable. Skipping them is safe, because it
    // only reduces trust.
    store.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if store.is_empty() {
        let message = "this node's system has no CA certificates; set this key to the brokers' CA certificates, or \
             install the system's CA certificates (Debian: ca-certificates)";
        return Err(ConfigError::new("ssl.truststore.certificates", message));
    }
    Ok(store)
}

fn certified(
    key_value: &SecretValue,
    chain_value: &SecretValue,
    key: PrivateKeyDer<'static>,
    chain: Vec<CertificateDer<'static>>,
) -> Result<CertifiedKey, ConfigError> {
    CertifiedKey::from_der(chain, key, &provider()).map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => {
            let message = format!(
                "does not match the first certificate in {}; the chain must start with the client \
                 certificate, followed by its CAs",
                chain_value.key()
            );
            ConfigError::new(key_value.key(), message)
        }
        rustls::Error::InvalidCertificate(_) => {
            ConfigError::new(chain_value.key(), "the first certificate cannot be parsed")
        }
        _ => {
            let message =
                "the private key is not supported; use RSA with 2048 bits or more, ECDSA or Ed25519";
            ConfigError::new(key_value.key(), message)
        }
    })
}
