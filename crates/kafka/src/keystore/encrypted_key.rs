//! Decrypts private keys in PKCS#8 (RFC 5958): PBES2, and the PBE-SHA1-3DES that Kafka's documentation uses.

use pkcs8::pkcs5::EncryptionScheme;
use pkcs8::pkcs5::pbes2::Kdf;
use rustls::pki_types::PrivateKeyDer;

use super::der::{self, Element};
use super::{StoreError, pkcs12, plain_key};

/// The command that encrypts a key again with OpenSSL's defaults.
pub const CONVERT: &str = "convert the key with `openssl pkcs8 -topk8 -v2 aes256 -in KEY.pem -out new.pem`";

/// The encoded object identifier 1.2.840.113549.1.12.1.3.
const SHA1_3DES: &[u8] = b"\x06\x0a\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x01\x03";

/// This many rounds of PBKDF2 take about a second. OpenSSL's default is 2,048.
const ITERATIONS_MAX: u32 = 2_000_000;
/// The limit of scrypt's memory, multiplied by its number of passes. OpenSSL's default is 16 MiB.
const SCRYPT_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Returns the algorithm and the ciphertext if `bytes` is an `EncryptedPrivateKeyInfo`.
pub fn split(bytes: &[u8]) -> Option<(Element<'_>, &[u8])> {
    match der::sequence(bytes)?[..] {
        [algorithm, data] if algorithm.tag == der::SEQUENCE && data.tag == der::OCTET_STRING => {
            Some((algorithm, data.content))
        }
        _ => None,
    }
}

pub fn decrypt(bytes: &[u8], password: &str) -> Result<PrivateKeyDer<'static>, StoreError> {
    let (algorithm, ciphertext) = split(bytes)
        .ok_or_else(|| StoreError::content("the encrypted private key is truncated or damaged"))?;
    if algorithm.content.starts_with(SHA1_3DES) {
        return pkcs12::decrypt_key(bytes, password);
    }
    let Ok(EncryptionScheme::Pbes2(parameters)) = EncryptionScheme::try_from(algorithm.encoded) else {
        let message =
            format!("the private key is encrypted with an algorithm that is not supported; {CONVERT}");
        return Err(StoreError::Content(message));
    };
    if !is_affordable(&parameters.kdf) {
        return Err(too_costly());
    }
    // A wrong password sometimes yields valid padding, so the structure of the result is checked too.
    let plain = parameters.decrypt(password, ciphertext).ok();
    plain.as_deref().and_then(plain_key).ok_or(StoreError::KeyPassword)
}

pub fn too_costly() -> StoreError {
    StoreError::Content(format!(
        "the key derivation of the private key needs too much time or memory; {CONVERT}"
    ))
}

fn is_affordable(kdf: &Kdf) -> bool {
    if let Kdf::Scrypt(scrypt) = kdf {
        let factor = 128 * u64::from(scrypt.block_size) * u64::from(scrypt.parallelization);
        // The library panics for a cost of 0.
        return scrypt.cost_parameter > 1
            && (1..=SCRYPT_BYTES_MAX).contains(&scrypt.cost_parameter.saturating_mul(factor));
    }
    matches!(kdf, Kdf::Pbkdf2(pbkdf2) if pbkdf2.iteration_count <= ITERATIONS_MAX)
}
