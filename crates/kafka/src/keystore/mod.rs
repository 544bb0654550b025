//! Decodes certificates and private keys from PEM, DER, PKCS12 and JKS.
//!
//! The content decides the format. Names and `ssl.*.type` do not, because `keytool` has written PKCS12 into
//! files named `.jks` since Java 9. The functions are pure, but key derivation can take a second.

pub mod der;
mod encrypted_key;
mod java;
mod pem;
mod pkcs12;

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// The reason why a store or a key cannot be used.
#[derive(Debug, PartialEq, Eq)]
pub enum StoreError {
    /// The content is unusable with any password.
    Content(String),
    /// The password of a store in the named format is missing or wrong.
    StorePassword(&'static str),
    /// The password of a private key is missing or wrong.
    KeyPassword,
}

#[derive(Clone, Copy)]
pub struct Passwords<'a> {
    pub store: Option<&'a str>,
    pub key: Option<&'a str>,
}

/// A private key and its certificate chain, leaf first.
pub struct KeyEntry {
    pub key: PrivateKeyDer<'static>,
    pub chain: Vec<CertificateDer<'static>>,
}

/// A single private key before it is decrypted.
pub enum EncodedKey {
    Plain(PrivateKeyDer<'static>),
    /// An `EncryptedPrivateKeyInfo` of PKCS#8.
    Encrypted(Vec<u8>),
}

#[derive(Clone, Copy)]
enum Format {
    Pem,
    Der,
    Pkcs12,
    Jks,
}

impl StoreError {
    fn content(message: impl Into<String>) -> Self {
        Self::Content(message.into())
    }

    fn damaged(format: &str) -> Self {
        Self::Content(format!("the {format} store is truncated or damaged; copy the file again"))
    }
}

impl Passwords<'_> {
    /// Returns the password of a private key. As in Java, it defaults to the store's password.
    pub fn for_key(&self) -> Option<&str> {
        self.key.or(self.store)
    }
}

impl Format {
    fn detect(bytes: &[u8]) -> Result<Self, StoreError> {
        match bytes {
            [0xfe, 0xed, 0xfe, 0xed, ..] => Ok(Self::Jks),
            [0xce, 0xce, 0xce, 0xce, ..] => Err(StoreError::Content(unsupported_store("JCEKS"))),
            _ if starts_like_pkcs12(bytes) => Ok(Self::Pkcs12),
            _ if String::from_utf8_lossy(bytes).contains("-----BEGIN ") => Ok(Self::Pem),
            [der::SEQUENCE, ..] => Ok(Self::Der),
            [0, 0, 0, 1 | 2, ..] => Err(StoreError::Content(unsupported_store("BKS"))),
            _ => Ok(Self::Pem),
        }
    }
}

/// Returns true for the start of an ASN.1 sequence whose first field is the version 3.
fn starts_like_pkcs12(bytes: &[u8]) -> bool {
    let [der::SEQUENCE, length, rest @ ..] = bytes else { return false };
    let length_bytes = usize::from(length.saturating_sub(0x80));
    rest.get(length_bytes..).is_some_and(|content| content.starts_with(&[0x02, 0x01, 0x03]))
}

/// Returns the error message for a type of Java store that Lockstep does not read.
pub fn unsupported_store(name: &str) -> String {
    format!(
        "{name} stores are not supported; convert the store with `keytool -importkeystore -srckeystore STORE \
         -srcstoretype {name} -destkeystore store.p12 -deststoretype PKCS12`"
    )
}

/// Returns the certificates of a trust store or a chain. The list is never empty.
///
/// # Errors
/// Fails if the content has no certificate or cannot be opened with the password.
pub fn certificates(
    bytes: &[u8],
    password: Option<&str>,
) -> Result<Vec<CertificateDer<'static>>, StoreError> {
    let (name, found) = match Format::detect(bytes)? {
        Format::Pem => return pem::certificates(bytes),
        Format::Der => return der_certificates(bytes),
        Format::Pkcs12 => (pkcs12::NAME, pkcs12::trusted(bytes, password)?),
        Format::Jks => (java::NAME, java::trusted(bytes, password)?),
    };
    if found.is_empty() {
        return Err(StoreError::Content(format!(
            "the {name} store contains no certificate; add the brokers' CA with `keytool -importcert`"
        )));
    }
    Ok(found)
}

fn der_certificates(bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, StoreError> {
    let found = der::elements(bytes)
        .filter(|found| {
            found.iter().all(|element| x509_parser::parse_x509_certificate(element.encoded).is_ok())
        })
        .ok_or_else(|| {
            StoreError::content("is truncated, or is not a certificate or store in PEM, DER, PKCS12 or JKS")
        })?;
    Ok(found.iter().map(|element| CertificateDer::from(element.encoded.to_vec())).collect())
}

/// Returns the private keys of a key store with their chains. The list is never empty.
///
/// # Errors
/// Fails if the content has no private key or cannot be opened with the passwords.
pub fn key_entries(bytes: &[u8], passwords: Passwords<'_>) -> Result<Vec<KeyEntry>, StoreError> {
    let (name, found) = match Format::detect(bytes)? {
        Format::Pem => {
            let chain = pem::certificates(bytes)?;
            return Ok(vec![KeyEntry { key: pem::key(bytes)?.decrypt(passwords.for_key())?, chain }]);
        }
        Format::Der => {
            return Err(StoreError::content(
                "is truncated, or is not a key store in PEM, PKCS12 or JKS; for DER files, set \
                 ssl.keystore.key and ssl.keystore.certificate.chain to file: references",
            ));
        }
        Format::Pkcs12 => (pkcs12::NAME, pkcs12::key_entries(bytes, passwords)?),
        Format::Jks => (java::NAME, java::key_entries(bytes, passwords)?),
    };
    if found.is_empty() {
        return Err(StoreError::Content(format!(
            "the {name} store contains no private key; use the store with the client's key, or remove this \
             key if the brokers require no client certificate"
        )));
    }
    Ok(found)
}

impl EncodedKey {
    /// Finds the single private key in PEM or DER, without decrypting it.
    ///
    /// # Errors
    /// Fails if the content has no key or several keys.
    pub fn parse(bytes: &[u8]) -> Result<Self, StoreError> {
        match Format::detect(bytes)? {
            Format::Pem => pem::key(bytes),
            Format::Der if encrypted_key::split(bytes).is_some() => Ok(Self::Encrypted(bytes.to_vec())),
            Format::Der => plain_key(bytes)
                .map(Self::Plain)
                .ok_or_else(|| StoreError::content("is truncated, or is not a private key in PEM or DER")),
            Format::Pkcs12 | Format::Jks => {
                Err(StoreError::content("is a key store, but this key needs one private key in PEM or DER"))
            }
        }
    }

    /// Returns the key in plain form. An unencrypted key ignores the password.
    ///
    /// # Errors
    /// Fails if the password is missing or wrong, or the encryption is not supported.
    pub fn decrypt(self, password: Option<&str>) -> Result<PrivateKeyDer<'static>, StoreError> {
        match self {
            Self::Plain(key) => Ok(key),
            Self::Encrypted(bytes) => {
                encrypted_key::decrypt(&bytes, password.ok_or(StoreError::KeyPassword)?)
            }
        }
    }
}

/// Returns the key if `bytes` has the structure of PKCS#8, PKCS#1 or SEC 1.
fn plain_key(bytes: &[u8]) -> Option<PrivateKeyDer<'static>> {
    der::sequence(bytes)?;
    PrivateKeyDer::try_from(bytes).ok().map(|key| key.clone_key())
}

/// Returns the cryptography provider. It is never installed as the process default, so that no other code
/// depends on the order of initialization.
#[expect(deprecated, reason = "the other provider would be a second cryptography library")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
