//! Converts a cluster's certificates and key from any supported format to PEM, for another Kafka client.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::auth::dial::Dial;
use crate::config::TlsSettings;
use crate::config::material::{Decoded, Identity, Material};
use crate::config::secret::Secret;
use crate::error::Error;
use crate::net::tls::chooser::CertificateChooser;
use crate::net::tls::{client_config, handshake};

const LINE_CHARS: usize = 64;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The TLS material of a cluster in PEM.
#[derive(Debug)]
pub struct TlsPem {
    /// The trusted CAs. If this is `None`, the system's CAs are trusted.
    pub trust: Option<String>,
    /// The client's certificate chain and its unencrypted private key.
    pub identity: Option<(String, Secret)>,
}

/// Returns the material that a connection with these settings uses.
///
/// If the key store has several keys, a handshake with a bootstrap server determines which key the cluster
/// accepts. Reading and decoding block the calling thread, so a node must not call this function.
///
/// # Errors
/// Returns [`Error::Config`] for an unusable value, or the error of the last handshake.
pub async fn tls_as_pem(
    settings: &TlsSettings,
    bootstrap: &[Arc<str>],
    dial: &dyn Dial,
) -> Result<TlsPem, Error> {
    let decoded = Material::read(settings, &dial.login_context().secrets)?.decode()?;
    let index =
        if decoded.identities.len() > 1 { choose(settings, &decoded, bootstrap, dial).await? } else { 0 };
    Ok(TlsPem {
        trust: decoded.trust.as_deref().map(certificates),
        identity: decoded.identities.get(index).map(chain_and_key),
    })
}

async fn choose(
    settings: &TlsSettings,
    decoded: &Decoded,
    bootstrap: &[Arc<str>],
    dial: &dyn Dial,
) -> Result<usize, Error> {
    let chooser = Arc::new(CertificateChooser::new(&decoded.identities));
    let config = client_config(settings, decoded.trust.as_deref(), chooser.clone())?;
    let mut result = Ok(0);
    for address in bootstrap {
        let failed = |reason: String| Error::Connect { address: address.to_string(), reason };
        result = match tokio::time::timeout(CONNECT_TIMEOUT, dial.dial(address.clone())).await {
            Ok(Ok(stream)) => handshake(config.clone(), address, stream).await.map(|_| chooser.last_choice()),
            Ok(Err(error)) => Err(failed(error.to_string())),
            Err(_) => Err(failed(format!("timed out after {CONNECT_TIMEOUT:?}"))),
        };
        if result.is_ok() {
            break;
        }
    }
    result
}

fn chain_and_key(identity: &Identity) -> (String, Secret) {
    let label = match identity.key {
        PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
        PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
        _ => "PRIVATE KEY",
    };
    let key = section(label, identity.key.secret_der());
    (certificates(&identity.certified.cert), Secret::from(key.as_str()))
}

fn certificates(list: &[CertificateDer<'static>]) -> String {
    list.iter().map(|certificate| section("CERTIFICATE", certificate)).collect()
}

fn section(label: &str, der: &[u8]) -> String {
    let lines: Vec<String> = der.chunks(LINE_CHARS / 4 * 3).map(|line| STANDARD.encode(line)).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}
