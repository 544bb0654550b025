//! Reads stores in Java's JKS format.
//!
//! The format uses SHA-1 both for the digest of the file and for the protection of its keys.

use ring::digest::{Context, Digest, SHA1_FOR_LEGACY_USE_ONLY};
use rustls::pki_types::CertificateDer;

use super::{KeyEntry, Passwords, StoreError, encrypted_key, plain_key};

pub const NAME: &str = "JKS";

const VERSION_01: u32 = 1;
const VERSION_02: u32 = 2;
const PRIVATE_KEY_TAG: u32 = 1;
const TRUSTED_CERT_TAG: u32 = 2;

const MAGIC_BYTES: usize = 4;
const TIMESTAMP_BYTES: usize = 8;
const DIGEST_BYTES: usize = 20;
/// The fixed text that the digest of a file covers between the password and the content.
const DIGEST_SALT: &[u8] = b"Mighty Aphrodite";
/// The encoded object identifier 1.3.6.1.4.1.42.2.17.1.1, which is the only key protection in JKS.
const KEY_PROTECTION: &[u8] = b"\x06\x0a\x2b\x06\x01\x04\x01\x2a\x02\x11\x01\x01";
const NULL: &[u8] = b"\x05\x00";

/// A trusted certificate, or a protected private key with its chain.
struct Entry<'a> {
    key: Option<&'a [u8]>,
    chain: Vec<&'a [u8]>,
}

/// Returns the first certificate of each entry, which is what Java trusts. As in Java, the digest is checked
/// only if there is a password.
pub fn trusted(bytes: &[u8], password: Option<&str>) -> Result<Vec<CertificateDer<'static>>, StoreError> {
    let entries = open(bytes, password)?;
    Ok(entries.iter().filter_map(|entry| entry.chain.first()).map(|der| der.to_vec().into()).collect())
}

pub fn key_entries(bytes: &[u8], passwords: Passwords<'_>) -> Result<Vec<KeyEntry>, StoreError> {
    let mut found = Vec::new();
    for entry in open(bytes, passwords.store)? {
        let Some(protected) = entry.key else { continue };
        let password = passwords.for_key().ok_or(StoreError::StorePassword(NAME))?;
        let sealed = sealed_key(protected).ok_or_else(|| StoreError::damaged(NAME))?;
        let plain = decrypt(sealed, &utf16(password)).ok_or(StoreError::KeyPassword)?;
        found.push(KeyEntry {
            key: plain_key(&plain).ok_or_else(|| StoreError::damaged(NAME))?,
            chain: entry.chain.iter().map(|der| der.to_vec().into()).collect(),
        });
    }
    Ok(found)
}

fn open<'a>(bytes: &'a [u8], password: Option<&str>) -> Result<Vec<Entry<'a>>, StoreError> {
    let mut reader = Reader(bytes);
    let entries = reader.entries().ok_or_else(|| StoreError::damaged(NAME))?;
    let body = &bytes[..bytes.len() - reader.0.len()];
    let digest = reader.take(DIGEST_BYTES).ok_or_else(|| StoreError::damaged(NAME))?;
    if password.is_some_and(|password| sha1(&[&utf16(password), DIGEST_SALT, body]).as_ref() != digest) {
        return Err(StoreError::StorePassword(NAME));
    }
    Ok(entries)
}

/// Returns the content of an `EncryptedPrivateKeyInfo` if it uses the key protection of JKS.
fn sealed_key(protected: &[u8]) -> Option<&[u8]> {
    let (algorithm, sealed) = encrypted_key::split(protected)?;
    let parameters = algorithm.content.strip_prefix(KEY_PROTECTION)?;
    (parameters.is_empty() || parameters == NULL).then_some(sealed)
}

/// Decrypts a key that is stored as a salt, the ciphertext and a checksum. Returns `None` if the checksum differs.
///
/// Each block of the key stream is the hash of the password and the previous block, beginning with the salt.
fn decrypt(sealed: &[u8], password: &[u8]) -> Option<Vec<u8>> {
    let (salt, rest) = sealed.split_first_chunk::<DIGEST_BYTES>()?;
    let (ciphertext, checksum) = rest.split_last_chunk::<DIGEST_BYTES>()?;
    let mut block = sha1(&[password, salt]);
    let mut plain = Vec::with_capacity(ciphertext.len());
    for chunk in ciphertext.chunks(DIGEST_BYTES) {
        plain.extend(chunk.iter().zip(block.as_ref()).map(|(byte, mask)| byte ^ mask));
        block = sha1(&[password, block.as_ref()]);
    }
    (sha1(&[password, &plain]).as_ref() == checksum).then_some(plain)
}

fn sha1(parts: &[&[u8]]) -> Digest {
    let mut context = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
    for part in parts {
        context.update(part);
    }
    context.finish()
}

/// Encodes a password as Java does.
fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

/// The unread rest of a store. Each method returns `None` if the store ends too early.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn entries(&mut self) -> Option<Vec<Entry<'a>>> {
        self.take(MAGIC_BYTES)?;
        let version = self.number().filter(|version| [VERSION_01, VERSION_02].contains(version))?;
        let mut entries = Vec::new();
        for _ in 0..self.number()? {
            let tag = self.number()?;
            let _alias = self.text()?;
            self.take(TIMESTAMP_BYTES)?;
            let (key, certificates) = match tag {
                PRIVATE_KEY_TAG => (Some(self.block()?), self.number()?),
                TRUSTED_CERT_TAG => (None, 1),
                _ => return None,
            };
            let mut chain = Vec::new();
            for _ in 0..certificates {
                if version == VERSION_02 {
                    let _certificate_type = self.text()?;
                }
                chain.push(self.block()?);
            }
            entries.push(Entry { key, chain });
        }
        Some(entries)
    }

    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(taken)
    }

    fn number(&mut self) -> Option<u32> {
        Some(u32::from_be_bytes(self.take(4)?.try_into().ok()?))
    }

    fn text(&mut self) -> Option<&'a [u8]> {
        let length = u16::from_be_bytes(self.take(2)?.try_into().ok()?);
        self.take(usize::from(length))
    }

    fn block(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(self.number()?).ok()?;
        self.take(length)
    }
}
