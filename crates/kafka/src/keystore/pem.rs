//! Parses certificates and private keys from PEM text. Line breaks may be replaced by spaces or by the two
//! characters `\n`, as happens in properties files, environment variables and web forms.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::{CertificateDer, PrivatePkcs1KeyDer, PrivatePkcs8KeyDer, PrivateSec1KeyDer};

use super::der::{self, Element, FIELD_0, SEQUENCE};
use super::encrypted_key::CONVERT;
use super::{EncodedKey, StoreError};
use crate::text::decode_pem;

/// The encoded object identifiers `serverAuth` and `anyExtendedKeyUsage`.
const SERVER_USES: [&[u8]; 2] = [b"\x06\x08\x2b\x06\x01\x05\x05\x07\x03\x01", b"\x06\x04\x55\x1d\x25\x00"];

/// Returns all certificates in their original order, except those whose trust settings exclude TLS servers.
pub fn certificates(bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, StoreError> {
    let mut found = Vec::new();
    let mut has_excluded = false;
    for (label, der) in sections(bytes)? {
        match &*label {
            "CERTIFICATE" | "X509 CERTIFICATE" => found.push(CertificateDer::from(der)),
            "TRUSTED CERTIFICATE" => match trusted_certificate(&der) {
                Some((certificate, true)) => found.push(certificate.to_vec().into()),
                Some((_, false)) => has_excluded = true,
                None => return Err(StoreError::content("contains a TRUSTED CERTIFICATE that is damaged")),
            },
            _ => {}
        }
    }
    if found.is_empty() && has_excluded {
        return Err(StoreError::content(
            "contains only certificates whose trust settings exclude TLS servers; to use one anyway, remove \
             its settings with `openssl x509 -in FILE -out new.pem`",
        ));
    }
    if found.is_empty() {
        return Err(StoreError::content("contains no PEM certificate (-----BEGIN CERTIFICATE-----)"));
    }
    Ok(found)
}

/// Splits OpenSSL's `TRUSTED CERTIFICATE`, in which lists of trusted and of rejected uses may follow the certificate.
/// Returns the certificate, and true if the lists allow TLS servers. System bundles also hold distrusted CAs in
/// this form.
fn trusted_certificate(bytes: &[u8]) -> Option<(&[u8], bool)> {
    let (certificate, settings) = match der::elements(bytes)?[..] {
        [certificate] => (certificate, Vec::new()),
        [certificate, settings] => (certificate, der::sequence(settings.encoded)?),
        _ => return None,
    };
    let names_servers = |list: Element<'_>| {
        der::elements(list.content).map(|uses| uses.iter().any(|one| SERVER_USES.contains(&one.encoded)))
    };
    let mut is_allowed = true;
    for setting in settings {
        match setting.tag {
            SEQUENCE => is_allowed &= names_servers(setting)?,
            FIELD_0 => is_allowed &= !names_servers(setting)?,
            _ => {}
        }
    }
    Some((certificate.encoded, is_allowed))
}

/// Returns the single private key.
pub fn key(bytes: &[u8]) -> Result<EncodedKey, StoreError> {
    let mut found = Vec::new();
    for (label, der) in sections(bytes)? {
        found.push(match &*label {
            "PRIVATE KEY" => EncodedKey::Plain(PrivatePkcs8KeyDer::from(der).into()),
            "RSA PRIVATE KEY" => EncodedKey::Plain(PrivatePkcs1KeyDer::from(der).into()),
            "EC PRIVATE KEY" => EncodedKey::Plain(PrivateSec1KeyDer::from(der).into()),
            "ENCRYPTED PRIVATE KEY" => EncodedKey::Encrypted(der),
            _ => continue,
        });
    }
    match (found.pop(), found.is_empty()) {
        (Some(key), true) => Ok(key),
        (Some(_), false) => Err(StoreError::content("contains several private keys; keep only one")),
        (None, _) => Err(StoreError::content("contains no PEM private key (-----BEGIN PRIVATE KEY-----)")),
    }
}

/// Returns the label and the decoded content of each PEM section. Text outside the sections is ignored.
fn sections(bytes: &[u8]) -> Result<Vec<(String, Vec<u8>)>, StoreError> {
    let malformed = || StoreError::content("contains PEM that is truncated or is not valid base64");
    let text = decode_pem(bytes).map_err(|error| StoreError::content(error.to_string()))?;
    let mut rest = &*text;
    let mut found = Vec::new();
    while let Some((_, section)) = rest.split_once("-----BEGIN ") {
        let (label, section) = section.split_once("-----").ok_or_else(malformed)?;
        let (body, after) = section.split_once("-----END ").ok_or_else(malformed)?;
        rest = after.strip_prefix(label).and_then(|r| r.strip_prefix("-----")).ok_or_else(malformed)?;
        if body.contains(",ENCRYPTED") {
            return Err(StoreError::Content(format!(
                "OpenSSL's traditional key encryption (Proc-Type: 4,ENCRYPTED) is not supported; {CONVERT}"
            )));
        }
        let mut base64 = body.replace("\\n", "").replace("\\r", "");
        base64.retain(|c| !c.is_whitespace());
        found.push((label.to_owned(), STANDARD.decode(base64).map_err(|_| malformed())?));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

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
            let found = certificates(all.as_bytes()).unwrap();
            prop_assert_eq!(found.iter().map(|der| der.as_ref().to_vec()).collect::<Vec<_>>(), ders.clone());
            let found = key(all.as_bytes()).unwrap().decrypt(None).unwrap();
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
            let texts = [parts.concat().into_bytes(), bytes];
            for text in texts {
                let _ = certificates(&text);
                let _ = key(&text);
            }
        }
    }
}
