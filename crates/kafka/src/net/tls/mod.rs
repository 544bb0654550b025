//! TLS for broker connections over any byte stream. This module loads the trusted CAs and the client
//! certificate, and runs the handshake.
//!
//! Certificates and keys are read at each dial, so the next connection uses a rotated certificate. If they
//! are unchanged, the result of the last dial is reused, so key derivation runs once and TLS sessions can be
//! resumed. The system's CAs are read only when a rustls configuration is built.
//!
//! An untrusted chain is never accepted, regardless of `ssl.endpoint.identification.algorithm`. Revocation
//! lists are not checked, which is also the Java client's default.

pub(crate) mod chooser;
mod diagnostics;
mod verifier;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use runtime::address::host_of;
use runtime::stream::BoxedStream;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::version::{TLS12, TLS13};
use rustls::{ConfigBuilder, RootCertStore, WantsVerifier};

use self::chooser::CertificateChooser;
use crate::config::access::SecretAccess;
use crate::config::material::{Material, TrustMaterial};
use crate::config::{ConfigError, TlsSettings, TlsVersions};
use crate::error::Error;
use crate::keystore::provider;

pub(crate) use diagnostics::{describe_stream_error, detect_other_protocol};

/// A handshake needs only two round trips and a few signatures, but a broker that starts under load can be
/// slow.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

type Prepared = Result<Arc<rustls::ClientConfig>, ConfigError>;

/// The TLS settings of one cluster, and the result that the last dial built from them.
pub(crate) struct Tls {
    settings: TlsSettings,
    last: Mutex<Option<(Material, Prepared)>>,
}

impl Tls {
    pub fn new(settings: TlsSettings) -> Self {
        Self { settings, last: Mutex::default() }
    }

    pub fn has_client_certificate(&self) -> bool {
        self.settings.identity.is_some()
    }

    /// Returns true if [`prepare`](Self::prepare) may access the file system or derive a key from a password.
    pub fn reads_files(&self) -> bool {
        let TlsSettings { trust, trust_password, identity, .. } = &self.settings;
        let identity_blocks = identity.as_ref().is_some_and(|identity| {
            identity.store_password.is_some()
                || identity.key_password.is_some()
                || std::iter::once(&identity.key).chain(&identity.chain).any(|value| !value.is_literal())
        });
        identity_blocks || trust_password.is_some() || trust.as_ref().is_none_or(|value| !value.is_literal())
    }

    /// Reads the current certificates and key, and returns the rustls configuration for them. This may block.
    ///
    /// # Errors
    /// Returns a [`ConfigError`] that names the key whose value cannot be read or used.
    pub fn prepare(&self, access: &SecretAccess) -> Prepared {
        let material = Material::read(&self.settings, access)?;
        let mut last = self.last.lock();
        if let Some((_, prepared)) = last.as_ref().filter(|(known, _)| *known == material) {
            return prepared.clone();
        }
        // A wrong password is remembered too. A lack of system CAs is not, because they can be installed.
        let prepared = match material.decode() {
            Ok(decoded) => {
                let chooser = Arc::new(CertificateChooser::new(&decoded.identities));
                Ok(client_config(&self.settings, decoded.trust.as_deref(), chooser)?)
            }
            Err(error) => Err(error),
        };
        *last = Some((material, prepared.clone()));
        prepared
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
    let host = host_of(address);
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

/// Returns the configuration for an HTTPS endpoint. It trusts the system's CAs and the cluster's trust store,
/// always verifies the host name, and presents no client certificate. This may block.
///
/// # Errors
/// Returns a [`ConfigError`] if the trust store is unusable, or if there is no CA at all.
pub(crate) fn https_config(trust: Option<&TlsSettings>, access: &SecretAccess) -> Prepared {
    let mut certificates = system_certificates();
    if let Some(settings) = trust
        && let Some(material) = TrustMaterial::read(settings, access)?
    {
        certificates.extend(material.decode()?);
    }
    let builder = builder(TlsVersions::Both)?.with_root_certificates(roots(certificates)?);
    Ok(Arc::new(builder.with_no_client_auth()))
}

fn builder(versions: TlsVersions) -> Result<ConfigBuilder<rustls::ClientConfig, WantsVerifier>, ConfigError> {
    let enabled = match versions {
        TlsVersions::Both => vec![&TLS13, &TLS12],
        TlsVersions::Only12 => vec![&TLS12],
        TlsVersions::Only13 => vec![&TLS13],
    };
    rustls::ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&enabled)
        .map_err(|e| ConfigError::new("ssl.enabled.protocols", e.to_string()))
}

pub(crate) fn client_config(
    settings: &TlsSettings,
    trust: Option<&[CertificateDer<'static>]>,
    chooser: Arc<CertificateChooser>,
) -> Prepared {
    let roots = roots(trust.map_or_else(system_certificates, <[_]>::to_vec))?;
    let builder = builder(settings.versions)?;
    let builder = if settings.verify_host_name {
        builder.with_root_certificates(roots)
    } else {
        let verifier = verifier::AnyHostName::new(roots, provider().signature_verification_algorithms);
        builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier))
    };
    Ok(Arc::new(builder.with_client_cert_resolver(chooser)))
}

fn system_certificates() -> Vec<CertificateDer<'static>> {
    rustls_native_certs::load_native_certs().certs
}

fn roots(certificates: Vec<CertificateDer<'static>>) -> Result<Arc<RootCertStore>, ConfigError> {
    let mut roots = RootCertStore::empty();
    // A few of the system's hundreds of certificates may be unparsable. Skipping them is safe, because it
    // only reduces trust. The certificates of a trust store were checked when it was decoded.
    roots.add_parsable_certificates(certificates);
    if roots.is_empty() {
        let message = "this node's system has no CA certificates; set this key to the brokers' CA certificates, or \
             install the system's CA certificates (Debian: ca-certificates)";
        return Err(ConfigError::new("ssl.truststore.certificates", message));
    }
    Ok(Arc::new(roots))
}

#[cfg(test)]
mod tests;
