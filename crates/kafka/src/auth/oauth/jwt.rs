//! Signs JSON Web Tokens (RFC 7519) and reads their claims. Only brokers and token endpoints verify signatures.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, RSA_PKCS1_SHA256, RsaKeyPair};
use rustls::pki_types::PrivateKeyDer;
use serde_json::{Map, Value};

pub use crate::config::oauth::Algorithm;
use crate::config::secret::Secret;
use crate::keystore::der;

/// The start of a PKCS#8 structure for a P-256 key, after the outer length: the version and the algorithm.
const P256_PKCS8_HEAD: [u8; 24] = [
    0x02, 0x01, 0x00, 0x30, 0x13, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06, 0x08, 0x2a,
    0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07,
];

/// Returns a signed JWT. The header gets the fields `alg` and, if it is missing, `typ`.
///
/// # Errors
/// Returns a description of the problem if the key does not fit the algorithm.
pub fn sign(
    algorithm: Algorithm,
    key: &PrivateKeyDer<'_>,
    mut header: Map<String, Value>,
    claims: &Value,
) -> Result<Secret, String> {
    header.insert("alg".into(), algorithm.name().into());
    header.entry("typ").or_insert_with(|| "JWT".into());
    let message = format!("{}.{}", encode(&Value::Object(header)), encode(claims));
    let signature = match algorithm {
        Algorithm::Rs256 => sign_rsa(key, message.as_bytes())
            .ok_or("RS256 needs an RSA key of 2048 to 4096 bits; for a P-256 key, set the algorithm to ES256"),
        Algorithm::Es256 => sign_ecdsa(key, message.as_bytes()).ok_or(
            "ES256 needs a P-256 key that includes its public key; for an RSA key, set the algorithm to RS256",
        ),
    }?;
    Ok(format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature)).as_str().into())
}

fn sign_rsa(key: &PrivateKeyDer<'_>, message: &[u8]) -> Option<Vec<u8>> {
    let pair = match key {
        PrivateKeyDer::Pkcs1(_) => RsaKeyPair::from_der(key.secret_der()),
        _ => RsaKeyPair::from_pkcs8(key.secret_der()),
    };
    let pair = pair.ok()?;
    let mut signature = vec![0; pair.public().modulus_len()];
    pair.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), message, &mut signature).ok()?;
    Some(signature)
}

fn sign_ecdsa(key: &PrivateKeyDer<'_>, message: &[u8]) -> Option<Vec<u8>> {
    let pkcs8 = match key {
        // ring reads only PKCS#8, and `openssl ecparam -genkey` writes SEC1.
        PrivateKeyDer::Sec1(_) => der::encode(
            der::SEQUENCE,
            &[&P256_PKCS8_HEAD, &der::encode(der::OCTET_STRING, &[key.secret_der()])],
        ),
        _ => key.secret_der().to_vec(),
    };
    let random = SystemRandom::new();
    let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &pkcs8, &random).ok()?;
    Some(pair.sign(&random, message).ok()?.as_ref().to_vec())
}

/// Returns a JWT with the algorithm `none`.
pub fn unsigned(claims: &Value) -> String {
    format!("{}.{}.", encode(&serde_json::json!({"alg": "none"})), encode(claims))
}

/// Returns the unverified claims of a JWT, or `None` if the token is not a JWT.
pub fn claims(token: &str) -> Option<Map<String, Value>> {
    let parts: Vec<&str> = token.splitn(4, '.').collect();
    let [_, claims, _] = parts[..] else { return None };
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(claims.trim_end_matches('=')).ok()?).ok()
}

fn encode(json: &Value) -> String {
    URL_SAFE_NO_PAD.encode(json.to_string())
}

#[cfg(test)]
mod tests {
    use ring::signature::{ECDSA_P256_SHA256_FIXED, KeyPair, UnparsedPublicKey};
    use serde_json::json;

    use super::*;

    #[test]
    fn a_p256_key_signs_in_both_encodings_and_only_with_es256() {
        let (algorithm, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
        let pkcs8 = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap().as_ref().to_vec();
        let pair = EcdsaKeyPair::from_pkcs8(algorithm, &pkcs8, &random).unwrap();
        let sec1 = pkcs8[3 + P256_PKCS8_HEAD.len() + 2..].to_vec();
        for key in [PrivateKeyDer::Pkcs8(pkcs8.into()), PrivateKeyDer::Sec1(sec1.into())] {
            let token = sign(Algorithm::Es256, &key, Map::new(), &json!({"sub": "s"})).unwrap();
            let token = std::str::from_utf8(token.reveal()).unwrap();
            assert_eq!(claims(token).unwrap()["sub"], "s");
            let (message, signature) = token.rsplit_once('.').unwrap();
            UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, pair.public_key().as_ref())
                .verify(message.as_bytes(), &URL_SAFE_NO_PAD.decode(signature).unwrap())
                .unwrap();
            let error = sign(Algorithm::Rs256, &key, Map::new(), &json!({})).unwrap_err();
            assert!(error.starts_with("RS256 needs an RSA key"), "{error}");
        }
    }
}
