//! Parses certificates and private keys from PEM text. Line breaks may be replaced by spaces or by the two
//! characters `\n`, as happens in properties files, environment variables and web forms.
//!
//! Java's store formats are not supported. The error messages include the command that converts them.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::{
    CertificateDer, PrivateKeyDer, PrivatePkcs1KeyDer, PrivatePkcs8KeyDer, PrivateSec1KeyDer,
};

use crate::config::ConfigError;
use crate::config::secret::{Secret, SecretValue};

pub const ENCRYPTED_KEY_ERROR: &str = "encrypted private keys are not supported; decrypt the key with `openssl pkey -in KEY.pem -out \
     plain.pem`, make that file readable only by this node, and remove ssl.key.password";

/// The formats of Java key stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreFormat {
    Jks,
    Pkcs12,
}

/// Returns the error message for a Java trust store at `path`.
pub fn trust_store_error(store: StoreFormat, path: &str) -> String {
    match store {
        StoreFormat::Jks => {
            format!(
                "JKS is not supported; convert it to PEM with `keytool -list -rfc -keystore {path} > ca.pem`"
            )
        }
        StoreFormat::Pkcs12 => {
            format!(
                "PKCS12 is not supported; convert it to PEM with `openssl pkcs12 -in {path} -nokeys -out \
                 ca.pem`"
            )
        }
    }
}

/// Returns the error message for a Java key store at `path`.
pub fn key_store_error(store: StoreFormat, path: &str) -> String {
    match store {
        StoreFormat::Jks => format!(
            "JKS is not supported; convert it to PEM with `keytool -importkeystore -srckeystore {path} \
             -destkeystore client.p12 -deststoretype PKCS12`, then `openssl pkcs12 -in client.p12 -nodes \
             -out client.pem`"
        ),
        StoreFormat::Pkcs12 => {
            format!(
                "PKCS12 is not supported; convert it to PEM with `openssl pkcs12 -in {path} -nodes -out \
                 client.pem`"
            )
        }
    }
}

/// Returns all certificates of a value in their original order.
///
/// # Errors
/// Returns [`ConfigError`] if the value is not valid PEM or contains no certificate.
pub fn certificates(
    value: &SecretValue,
    secret: &Secret,
) -> Result<Vec<CertificateDer<'static>>, ConfigError> {
    let mut found = Vec::new();
    for (label, der) in sections(value, secret)? {
        match &*label {
            "CERTIFICATE" | "X509 CERTIFICATE" => found.push(CertificateDer::from(der)),
            _ => {}
        }
    }
    if found.is_empty() {
        let message = "contains no PEM certificate (-----BEGIN CERTIFICATE-----)";
        return Err(ConfigError::new(value.key(), message));
    }
    Ok(found)
}

/// Returns the single private key of a value.
///
/// # Errors
/// Returns [`ConfigError`] if the value has no key, several keys or an encrypted key.
pub fn key(value: &SecretValue, secret: &Secret) -> Result<PrivateKeyDer<'static>, ConfigError> {
    let invalid = |message: &str| ConfigError::new(value.key(), message);
    let mut found = Vec::new();
    for (label, der) in sections(value, secret)? {
        match &*label {
            "PRIVATE KEY" => found.push(PrivatePkcs8KeyDer::from(der).into()),
            "RSA PRIVATE KEY" => found.push(PrivatePkcs1KeyDer::from(der).into()),
            "EC PRIVATE KEY" => found.push(PrivateSec1KeyDer::from(der).into()),
            "ENCRYPTED PRIVATE KEY" => return Err(invalid(ENCRYPTED_KEY_ERROR)),
            _ => {}
        }
    }
    match (found.pop(), found.is_empty()) {
        (Some(key), true) => Ok(key),
        (Some(_), false) => Err(invalid("contains several private keys; keep only one")),
        (None, _) => Err(invalid("contains no PEM private key (-----BEGIN PRIVATE KEY-----)")),
    }
}

/// Returns the label and the decoded content of each PEM section. Text outside the sections is ignored.
fn sections(value: &SecretValue, secret: &Secret) -> Result<Vec<(String, Vec<u8>)>, ConfigError> {
    if let Some(message) = other_format(value, secret.reveal()) {
        return Err(ConfigError::new(value.key(), message));
    }
    let malformed = || ConfigError::new(value.key(), "contains PEM that is truncated or is not valid base64");
    let text = String::from_utf8_lossy(secret.reveal());
    let mut rest = &*text;
    let mut found = Vec::new();
    while let Some((_, section)) = rest.split_once("-----BEGIN ") {
        let (label, section) = section.split_once("-----").ok_or_else(malformed)?;
        let (body, after) = section.split_once("-----END ").ok_or_else(malformed)?;
        rest = after.strip_prefix(label).and_then(|r| r.strip_prefix("-----")).ok_or_else(malformed)?;
        if body.contains("ENCRYPTED") {
            return Err(ConfigError::new(value.key(), ENCRYPTED_KEY_ERROR));
        }
        let mut base64 = body.replace("\\n", "").replace("\\r", "");
        base64.retain(|c| !c.is_whitespace());
        found.push((label.to_owned(), STANDARD.decode(base64).map_err(|_| malformed())?));
    }
    Ok(found)
}

/// Returns an error message if the first bytes identify a Java store or raw DER.
fn other_format(value: &SecretValue, bytes: &[u8]) -> Option<String> {
    let path = value.path().map_or("STORE".to_owned(), |path| path.display().to_string());
    let convert = if value.key().contains("keystore") { key_store_error } else { trust_store_error };
    match bytes {
        // The magic numbers of JKS and of its successor JCEKS.
        [0xfe, 0xed, 0xfe, 0xed, ..] | [0xce, 0xce, 0xce, 0xce, ..] => Some(convert(StoreFormat::Jks, &path)),
        // PKCS12 is an ASN.1 sequence, here of up to 64 KiB, that starts with version 3.
        [0x30, 0x82, _, _, 0x02, 0x01, 0x03, ..] => Some(convert(StoreFormat::Pkcs12, &path)),
        [0x30, 0x82, ..] => Some(format!(
            "DER is not supported; convert it to PEM with `openssl x509 -inform der -in {path} -out \
             cert.pem` (for a key, use `openssl pkey -inform der`)"
        )),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn formats_that_are_not_pem_are_known_by_their_first_bytes() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("store").display().to_string();
        for (bytes, key, message) in [
            (
                &[0xfe, 0xed, 0xfe, 0xed, 0][..],
                "ssl.truststore.location",
                trust_store_error(StoreFormat::Jks, &path),
            ),
            (
                &[0x30, 0x82, 9, 9, 2, 1, 3],
                "ssl.truststore.location",
                trust_store_error(StoreFormat::Pkcs12, &path),
            ),
            (
                &[0x30, 0x82, 9, 9, 2, 1, 3],
                "ssl.keystore.location",
                key_store_error(StoreFormat::Pkcs12, &path),
            ),
            (
                &[0x30, 0x82, 9, 9, 0x30],
                "ssl.truststore.location",
                format!(
                    "DER is not supported; convert it to PEM with `openssl x509 -inform der -in {path} \
                     -out cert.pem` (for a key, use `openssl pkey -inform der`)"
                ),
            ),
            (
                b"text",
                "ssl.truststore.location",
                "contains no PEM certificate (-----BEGIN CERTIFICATE-----)".into(),
            ),
            (
                b"-----BEGIN CERTIFICATE-----\nAAAA",
                "ssl.truststore.location",
                "contains PEM that is truncated or is not valid base64".into(),
            ),
        ] {
            std::fs::write(&path, bytes).unwrap();
            let value = SecretValue::from_file(key, &path).unwrap();
            let error = certificates(&value, &value.resolve().unwrap()).unwrap_err();
            assert_eq!(error.to_string(), format!("{key}: {message}"));
        }
    }

    #[test]
    fn a_key_with_legacy_encryption_is_detected() {
        let text =
            "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\n\nAAAA\n-----END RSA PRIVATE KEY-----";
        let value = SecretValue::new("ssl.keystore.key", text).unwrap();
        assert_eq!(key(&value, &value.resolve().unwrap()).unwrap_err().message, ENCRYPTED_KEY_ERROR);
    }

    /// Encodes a PEM section with the given line ending, as found in files, properties and web forms.
    fn pem(label: &str, der: &[u8], line_end: &str) -> String {
        let text = STANDARD.encode(der);
        let lines: Vec<&str> =
            text.as_bytes().chunks(64).map(|line| std::str::from_utf8(line).unwrap()).collect();
        format!(
            "-----BEGIN {label}-----{line_end}{}{line_end}-----END {label}-----{line_end}",
            lines.join(line_end)
        )
    }

    proptest! {
        #[test]
        fn pem_round_trips_with_any_line_ending(
            ders in prop::collection::vec(prop::collection::vec(any::<u8>(), 1..300), 1..4),
            line_end in prop_oneof![Just("\n"), Just("\r\n"), Just(" "), Just("\\n"), Just("\\r\\n")],
            words in "[a-z =]{0,20}",
        ) {
            let certificates_text: String =
                ders.iter().map(|der| words.clone() + &pem("CERTIFICATE", der, line_end)).collect();
            let all = certificates_text + &pem("PRIVATE KEY", &ders[0], line_end);
            let value = SecretValue::new("ssl.keystore.key", &all).unwrap();
            let secret = value.resolve().unwrap();
            let found = certificates(&value, &secret).unwrap();
            prop_assert_eq!(found.iter().map(|der| der.as_ref().to_vec()).collect::<Vec<_>>(), ders.clone());
            let found = key(&value, &secret).unwrap();
            prop_assert_eq!(found.secret_der(), &ders[0][..]);
        }

        #[test]
        fn random_text_never_panics(
            parts in prop::collection::vec(
                prop_oneof![
                    Just("-----BEGIN ".to_owned()),
                    Just("-----END ".to_owned()),
                    Just("CERTIFICATE-----".to_owned()),
                    Just("PRIVATE KEY-----".to_owned()),
                    Just("ENCRYPTED".to_owned()),
                    Just("AAAA".to_owned()),
                    "\\PC{0,10}",
                ],
                0..10,
            ),
            bytes in prop::collection::vec(any::<u8>(), 0..100),
        ) {
            let value = SecretValue::new("ssl.keystore.key", "-").unwrap();
            let texts = [parts.concat().into_bytes(), bytes];
            for text in texts {
                let secret = Secret::from(&*String::from_utf8_lossy(&text));
                let _ = certificates(&value, &secret);
                let _ = key(&value, &secret);
            }
        }
    }
}
