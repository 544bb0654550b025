//! A relay's token, and the proofs that are derived from it.
//!
//! Two keys are derived from the token's secret. The relay signs with one of them, and the fleet stores only its
//! public half. A node answers with an HMAC under the other. Both proofs cover the TLS session, so neither can be
//! replayed or forwarded.

use std::fmt;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use catalog::relays::RelayKeys;
use peers::tls::anonymous::ChannelBinding;
use ring::hmac;
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};

pub const SECRET_BYTES: usize = 32;

/// Makes a token recognizable to people and to secret scanners.
const PREFIX: &str = "lockstep-relay:";

const RELAY_LABEL: &[u8] = b"lockstep relay 1: relay";
const NODE_LABEL: &[u8] = b"lockstep relay 1: node";

/// The name of a relay and its secret. The secret appears neither in errors nor in `Debug` output.
#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    pub name: Arc<str>,
    secret: [u8; SECRET_BYTES],
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error(
        "a relay token is one line of the form {PREFIX}NAME:SECRET, as 'lockstep relay create' prints it"
    )]
    Form,
    #[error(
        "the token's secret is not 43 characters of URL-safe base64; check that the whole token was copied"
    )]
    Secret,
}

impl Token {
    pub fn new(name: Arc<str>, secret: [u8; SECRET_BYTES]) -> Self {
        Self { name, secret }
    }

    /// # Errors
    /// Returns an error that describes the problem without quoting the text.
    pub fn parse(text: &str) -> Result<Self, TokenError> {
        let parts = text.trim().strip_prefix(PREFIX).and_then(|rest| rest.split_once(':'));
        let is_name = |name: &str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_graphic());
        let (name, secret) = parts.filter(|(name, _)| is_name(name)).ok_or(TokenError::Form)?;
        let secret = URL_SAFE_NO_PAD.decode(secret).ok().and_then(|bytes| bytes.try_into().ok());
        Ok(Self::new(name.into(), secret.ok_or(TokenError::Secret)?))
    }

    /// Returns the token's text, which includes the secret.
    pub fn reveal(&self) -> String {
        format!("{PREFIX}{}:{}", self.name, URL_SAFE_NO_PAD.encode(self.secret))
    }

    /// Returns the keys that the fleet stores.
    pub fn keys(&self) -> RelayKeys {
        RelayKeys {
            relay_public_key: self.signing_key().public_key().as_ref().into(),
            node_key: self.derive(NODE_LABEL).as_ref().into(),
        }
    }

    pub(crate) fn relay_proof(&self, binding: &ChannelBinding) -> String {
        URL_SAFE_NO_PAD.encode(self.signing_key().sign(&[RELAY_LABEL, binding].concat()))
    }

    pub(crate) fn accepts_node_proof(&self, binding: &ChannelBinding, proof: &str) -> bool {
        let key = hmac::Key::new(hmac::HMAC_SHA256, self.derive(NODE_LABEL).as_ref());
        URL_SAFE_NO_PAD.decode(proof).is_ok_and(|proof| hmac::verify(&key, binding, &proof).is_ok())
    }

    fn derive(&self, label: &[u8]) -> hmac::Tag {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.secret), label)
    }

    fn signing_key(&self) -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(self.derive(RELAY_LABEL).as_ref())
            .expect("any 32 bytes are a seed")
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token").field("name", &self.name).finish_non_exhaustive()
    }
}

pub(crate) fn is_relay_proof(keys: &RelayKeys, binding: &ChannelBinding, proof: &str) -> bool {
    let key = UnparsedPublicKey::new(&ED25519, &keys.relay_public_key);
    URL_SAFE_NO_PAD
        .decode(proof)
        .is_ok_and(|proof| key.verify(&[RELAY_LABEL, binding].concat(), &proof).is_ok())
}

pub(crate) fn node_proof(keys: &RelayKeys, binding: &ChannelBinding) -> String {
    URL_SAFE_NO_PAD.encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &keys.node_key), binding))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_round_trips_and_a_damaged_one_is_explained() {
        let token = Token::new("dc.1".into(), [7; SECRET_BYTES]);
        let text = token.reveal();
        assert_eq!(Token::parse(&format!(" {text}\r\n")), Ok(token.clone()));
        assert_eq!(Token::parse(&text[1..]), Err(TokenError::Form));
        assert_eq!(Token::parse(&text[..text.len() - 3]), Err(TokenError::Secret));
        assert_eq!(format!("{token:?}"), r#"Token { name: "dc.1", .. }"#);
    }

    #[test]
    fn a_proof_is_valid_only_for_its_secret_side_and_session() {
        let [token, other] = [1, 2].map(|byte| Token::new("dc".into(), [byte; SECRET_BYTES]));
        let (keys, session) = (token.keys(), [1; 32]);
        let (relay, node) = (token.relay_proof(&session), node_proof(&keys, &session));
        assert!(is_relay_proof(&keys, &session, &relay) && token.accepts_node_proof(&session, &node));
        assert!(
            !is_relay_proof(&other.keys(), &session, &relay) && !other.accepts_node_proof(&session, &node)
        );
        assert!(!is_relay_proof(&keys, &[2; 32], &relay) && !token.accepts_node_proof(&[2; 32], &node));
        assert!(!is_relay_proof(&keys, &session, &node) && !token.accepts_node_proof(&session, &relay));
    }
}
