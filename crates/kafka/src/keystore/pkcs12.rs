//! Reads PKCS12 stores (RFC 7292) with the `p12-keystore` crate.
//!
//! The crate takes one password for a whole store. To decrypt a part with another password, this module wraps
//! that part in a store of its own.

use p12_keystore::error::Error;
use p12_keystore::{CertificateBag, Pkcs12Archive, PrivateKeyBag};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use super::der::{self, Element, FIELD_0, OCTET_STRING, SEQUENCE};
use super::{KeyEntry, Passwords, StoreError, encrypted_key};

pub const NAME: &str = "PKCS12";

const VERSION_3: &[u8] = b"\x02\x01\x03";
// These are encoded object identifiers. `LEGACY_ENCRYPTION` lacks the last arc, which selects the cipher.
const DATA: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x07\x01";
const SHROUDED_KEY_BAG: &[u8] = b"\x06\x0b\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x0a\x01\x02";
const PBES2: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x05\x0d";
const PBMAC1: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x05\x0e";
const LEGACY_ENCRYPTION: &[u8] = b"\x06\x0a\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x01";
const SCRYPT: &[u8] = b"\x06\x09\x2b\x06\x01\x04\x01\xda\x47\x04\x0b";

/// The limit of separately encrypted parts. Each key is one part, and all certificates together are another.
/// The crate limits each part to a million iterations.
const ENCRYPTED_PARTS_MAX: usize = 64;
const CHAIN_LENGTH_MAX: usize = 16;

struct Contents {
    archive: Pkcs12Archive,
    /// True if neither password decrypts some of the private keys.
    has_locked_keys: bool,
}

/// Returns the certificates that Java trusts: those with its trust attribute, and those of private keys. If no
/// certificate has the attribute, as in a file from OpenSSL, all certificates are returned.
pub fn trusted(bytes: &[u8], password: Option<&str>) -> Result<Vec<CertificateDer<'static>>, StoreError> {
    let bags = open(bytes, Passwords { store: password, key: None })?.archive.certs;
    let is_marked = bags.iter().any(|bag| bag.trusted);
    Ok(bags
        .iter()
        .filter(|bag| !is_marked || bag.trusted || bag.local_key_id.is_some())
        .map(to_der)
        .collect())
}

pub fn key_entries(bytes: &[u8], passwords: Passwords<'_>) -> Result<Vec<KeyEntry>, StoreError> {
    let Contents { archive, has_locked_keys } = open(bytes, passwords)?;
    if has_locked_keys {
        return Err(StoreError::KeyPassword);
    }
    let entry = |bag: &PrivateKeyBag| KeyEntry { key: to_key(bag), chain: chain(bag, &archive.certs) };
    Ok(archive.keys.iter().map(entry).collect())
}

/// Decrypts an `EncryptedPrivateKeyInfo` that uses an algorithm of PKCS12.
pub fn decrypt_key(encrypted: &[u8], password: &str) -> Result<PrivateKeyDer<'static>, StoreError> {
    let bag = der::encode(SEQUENCE, &[SHROUDED_KEY_BAG, &der::encode(FIELD_0, &[encrypted])]);
    let store = store_of(&data(&der::encode(SEQUENCE, &[&bag])));
    match Pkcs12Archive::from_pkcs12(&store, password) {
        Ok(archive) => archive.keys.first().map(to_key).ok_or(StoreError::KeyPassword),
        Err(Error::InvalidParameters) => Err(encrypted_key::too_costly()),
        Err(_) => Err(StoreError::KeyPassword),
    }
}

fn open(bytes: &[u8], passwords: Passwords<'_>) -> Result<Contents, StoreError> {
    // The second byte of a store with an indefinite length is 0x80. Such a store is valid, but is not DER.
    if der::sequence(bytes).is_none() && bytes.get(1) != Some(&0x80) {
        return Err(StoreError::damaged(NAME));
    }
    let count = |identifier: &[u8]| bytes.windows(identifier.len()).filter(|at| *at == identifier).count();
    // The crate would give scrypt up to 1 GiB. Neither keytool nor OpenSSL's commands use it in a store.
    if count(SCRYPT) > 0 {
        return Err(unsupported());
    }
    if count(PBMAC1) > 0 {
        return Err(StoreError::content(
            "the PKCS12 store is protected with PBMAC1, which is not supported; convert it with \
             `openssl pkcs12 -in STORE -out store.pem` (OpenSSL 3.4 or later), and use that file in its place",
        ));
    }
    if count(PBES2) + count(LEGACY_ENCRYPTION) > ENCRYPTED_PARTS_MAX {
        return Err(StoreError::Content(format!(
            "the PKCS12 store has more than {ENCRYPTED_PARTS_MAX} encrypted parts; copy the client's entry \
             into a store of its own with `keytool -importkeystore -srcalias ALIAS`"
        )));
    }
    match Pkcs12Archive::from_pkcs12(bytes, passwords.store.unwrap_or_default()) {
        Ok(archive) => Ok(Contents { archive, has_locked_keys: false }),
        Err(Error::MacError(_)) => Err(StoreError::StorePassword(NAME)),
        // The crate decrypts only after it has verified the MAC, so the parts are authentic.
        Err(error) if is_decryption_error(&error) => open_parts(bytes, passwords),
        Err(_) => Err(unsupported()),
    }
}

/// Opens each part of a store separately. Private keys are in the parts of the type `data`.
fn open_parts(bytes: &[u8], passwords: Passwords<'_>) -> Result<Contents, StoreError> {
    let mut contents = Contents { archive: Pkcs12Archive::default(), has_locked_keys: false };
    for part in parts(bytes).ok_or_else(unsupported)? {
        let store = store_of(part.encoded);
        let holds_keys = part.content.starts_with(DATA);
        let mut opened = Pkcs12Archive::from_pkcs12(&store, passwords.store.unwrap_or_default());
        if let Some(password) = passwords.key.filter(|_| holds_keys && opened.is_err()) {
            opened = Pkcs12Archive::from_pkcs12(&store, password);
        }
        match opened {
            Ok(archive) => {
                contents.archive.keys.extend(archive.keys);
                contents.archive.certs.extend(archive.certs);
            }
            Err(error) if !is_decryption_error(&error) => return Err(unsupported()),
            Err(_) if holds_keys => contents.has_locked_keys = true,
            Err(_) => return Err(StoreError::StorePassword(NAME)),
        }
    }
    Ok(contents)
}

fn is_decryption_error(error: &Error) -> bool {
    matches!(error, Error::Pkcs5Error(_) | Error::UnpadError | Error::InvalidPrivateKey)
}

fn unsupported() -> StoreError {
    StoreError::content(
        "the PKCS12 store is damaged, or uses an algorithm or an iteration count that is not supported; \
         convert it with `keytool -importkeystore -srckeystore STORE -destkeystore new.p12`",
    )
}

/// Returns the `ContentInfo` elements of a store's `AuthenticatedSafe`.
fn parts(bytes: &[u8]) -> Option<Vec<Element<'_>>> {
    let content_info = *der::sequence(bytes)?.get(1)?;
    let field = der::content(FIELD_0, content_info.content.strip_prefix(DATA)?)?;
    der::sequence(der::content(OCTET_STRING, field)?)
}

/// Returns a store without a MAC that has one part.
fn store_of(part: &[u8]) -> Vec<u8> {
    der::encode(SEQUENCE, &[VERSION_3, &data(&der::encode(SEQUENCE, &[part]))])
}

/// Returns a `ContentInfo` of the type `data`.
fn data(content: &[u8]) -> Vec<u8> {
    der::encode(SEQUENCE, &[DATA, &der::encode(FIELD_0, &[&der::encode(OCTET_STRING, &[content])])])
}

/// Returns the certificate of a key, followed by its issuers. Without key ids, the first certificate belongs to
/// the key.
fn chain(key: &PrivateKeyBag, bags: &[CertificateBag]) -> Vec<CertificateDer<'static>> {
    let id = key.local_key_id.as_ref().map(|id| id.0.as_slice());
    let mut next = bags.iter().find(|bag| bag.local_key_id.as_deref() == id).or(bags.first());
    let mut found: Vec<&CertificateBag> = Vec::new();
    while let Some(last) = next.filter(|_| found.len() < CHAIN_LENGTH_MAX) {
        found.push(last);
        let issuer = last.cert.issuer();
        let is_complete = found.iter().any(|bag| bag.cert.subject() == issuer);
        next = bags.iter().find(|bag| !is_complete && bag.cert.subject() == issuer);
    }
    found.into_iter().map(to_der).collect()
}

fn to_der(bag: &CertificateBag) -> CertificateDer<'static> {
    bag.cert.as_der().to_vec().into()
}

fn to_key(bag: &PrivateKeyBag) -> PrivateKeyDer<'static> {
    PrivatePkcs8KeyDer::from(bag.key.as_der().to_vec()).into()
}
