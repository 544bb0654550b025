//! Pairs the client's private keys with their certificates.

use std::sync::Arc;

use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::sign::CertifiedKey;
use x509_parser::parse_x509_certificate;

use crate::config::ConfigError;
use crate::keystore::der::{self, FIELD_1, OCTET_STRING, SEQUENCE};
use crate::keystore::{KeyEntry, provider};

/// The encoded object identifier 1.2.840.10045.2.1, which marks an elliptic curve key.
const ELLIPTIC_CURVE: &[u8] = b"\x06\x07\x2a\x86\x48\xce\x3d\x02\x01";

/// A private key that matches the first certificate of its chain.
pub struct Identity {
    pub key: PrivateKeyDer<'static>,
    pub certified: Arc<CertifiedKey>,
}

impl Identity {
    /// Checks an entry whose key and chain come from the config keys `key_name` and `chain_name`.
    ///
    /// # Errors
    /// Fails if the key is of an unsupported type or belongs to another certificate.
    pub fn new(entry: KeyEntry, key_name: &str, chain_name: &str) -> Result<Self, ConfigError> {
        let KeyEntry { key, chain } = entry;
        let leaf = chain
            .first()
            .ok_or_else(|| ConfigError::new(chain_name, "contains a private key without a certificate"))?;
        let (_, leaf) = parse_x509_certificate(leaf)
            .map_err(|_| ConfigError::new(chain_name, "the first certificate cannot be parsed"))?;
        let public_key = leaf.tbs_certificate.subject_pki.raw;
        let (key, other_cause) = match with_public_key(&key, public_key) {
            Some(completed) => (completed, " or does not match its certificate"),
            None => (key, ""),
        };
        let signer = provider().key_provider.load_private_key(key.clone_key()).map_err(|_| {
            let message = format!(
                "the private key is not supported{other_cause}; use RSA with 2048 bits or more, ECDSA with \
                 P-256 or P-384, or Ed25519"
            );
            ConfigError::new(key_name, message)
        })?;
        if signer.public_key().is_some_and(|own| own[..] != *public_key) {
            let message = format!(
                "does not match the first certificate in {chain_name}; the chain must start with the client \
                 certificate, followed by its CAs"
            );
            return Err(ConfigError::new(key_name, message));
        }
        Ok(Self { key, certified: Arc::new(CertifiedKey::new(chain, signer)) })
    }
}

/// Adds the certificate's public key to an elliptic curve key that lacks it (RFC 5915). Java omits that field.
/// ring requires it, and verifies it against the private key. Returns `None` for every other key.
fn with_public_key(key: &PrivateKeyDer<'_>, public_key: &[u8]) -> Option<PrivateKeyDer<'static>> {
    let [version, algorithm, private, ..] = der::sequence(key.secret_der())?[..] else { return None };
    if !algorithm.content.starts_with(ELLIPTIC_CURVE) {
        return None;
    }
    let fields = der::content(SEQUENCE, private.content)?;
    if der::elements(fields)?.iter().any(|field| field.tag == FIELD_1) {
        return None;
    }
    let [_algorithm, point] = der::sequence(public_key)?[..] else { return None };
    let private = der::encode(SEQUENCE, &[fields, &der::encode(FIELD_1, &[point.encoded])]);
    let private = der::encode(OCTET_STRING, &[&private]);
    let completed = der::encode(SEQUENCE, &[version.encoded, algorithm.encoded, &private]);
    Some(PrivatePkcs8KeyDer::from(completed).into())
}
