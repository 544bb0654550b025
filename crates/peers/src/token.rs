//! Join tokens. A token consists of a secret that a member also knows, and the id of that secret.
//!
//! No part of the secret appears in errors or in `Debug` output.

use std::fmt;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

/// The id of the shared join secret, which the operator gives to all nodes.
pub const SHARED: &str = "shared";

/// The length of a token id. It only has to distinguish the at most 100 open tokens.
const ID_BYTES: usize = 8;

/// The length of a secret, which is as strong as the curve of the node certificates.
const SECRET_BYTES: usize = 32;

/// The minimum length of a shared secret. An attacker who poses as a member can test guesses against the
/// joiner's proof, so the secret must not be a simple word.
const SHARED_SECRET_BYTES_MIN: usize = 16;

/// The maximum length of a token id that a joiner sends.
pub(crate) const ID_BYTES_MAX: usize = 64;

#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    pub id: Arc<str>,
    pub secret: Arc<[u8]>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error(
        "a join token is written ID.SECRET, as 'lockstep node token' prints it, but this token has no dot"
    )]
    NoDot,
    #[error("the part of the join token before the dot must be 11 characters of URL-safe base64")]
    Id,
    #[error(
        "the part of the join token after the dot must be 43 characters of URL-safe base64, but it has {0} \
         characters: check that the whole token was copied"
    )]
    SecretLength(usize),
    #[error("the part of the join token after the dot is not URL-safe base64 (A-Z, a-z, 0-9, - and _)")]
    Secret,
    #[error("the shared join secret has {0} bytes; at least {SHARED_SECRET_BYTES_MIN} are needed")]
    SharedTooShort(usize),
}

impl Token {
    /// Creates a one-time token from random bytes. The first bit is cleared, because a token that starts with
    /// `-` would be parsed as a command-line option.
    pub fn from_random_bytes(mut id: [u8; ID_BYTES], secret: [u8; SECRET_BYTES]) -> Self {
        id[0] &= 0x7f;
        Self { id: URL_SAFE_NO_PAD.encode(id).into(), secret: secret.as_slice().into() }
    }

    /// Creates the token for the shared join secret from the contents of its file. Leading and trailing
    /// whitespace is ignored.
    ///
    /// # Errors
    /// Returns [`TokenError::SharedTooShort`] if the secret is too short.
    pub fn shared(file: &[u8]) -> Result<Self, TokenError> {
        let secret = file.trim_ascii();
        if secret.len() < SHARED_SECRET_BYTES_MIN {
            return Err(TokenError::SharedTooShort(secret.len()));
        }
        Ok(Self { id: SHARED.into(), secret: secret.into() })
    }

    /// Parses `ID.SECRET`.
    ///
    /// # Errors
    /// Returns an error that describes the problem without quoting the text.
    pub fn parse(text: &str) -> Result<Self, TokenError> {
        let (id, secret) = text.trim().split_once('.').ok_or(TokenError::NoDot)?;
        let id_bytes = URL_SAFE_NO_PAD.decode(id).map_err(|_| TokenError::Id)?;
        if id_bytes.len() != ID_BYTES {
            return Err(TokenError::Id);
        }
        let characters = secret.chars().count();
        if characters != URL_SAFE_NO_PAD.encode([0; SECRET_BYTES]).len() {
            return Err(TokenError::SecretLength(characters));
        }
        let secret = URL_SAFE_NO_PAD.decode(secret).map_err(|_| TokenError::Secret)?;
        Ok(Self { id: id.into(), secret: secret.into() })
    }

    /// Returns `ID.SECRET`, including the secret in clear text.
    pub fn reveal(&self) -> String {
        format!("{}.{}", self.id, URL_SAFE_NO_PAD.encode(&self.secret))
    }

    pub fn is_shared(&self) -> bool {
        &*self.id == SHARED
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token").field("id", &self.id).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_revealed_token_round_trips(id: [u8; ID_BYTES], secret: [u8; SECRET_BYTES]) {
            let token = Token::from_random_bytes(id, secret);
            prop_assert!(!token.reveal().starts_with('-'));
            prop_assert_eq!(Token::parse(&format!(" {}\n", token.reveal())), Ok(token));
        }

        #[test]
        fn parsing_never_panics_or_leaks_the_secret(text in "\\PC{0,80}") {
            if let Err(error) = Token::parse(&text) {
                let secret = text.split_once('.').map_or("", |(_, secret)| secret.trim());
                prop_assert!(secret.len() < 8 || !error.to_string().contains(secret));
            }
        }
    }

    #[test]
    fn each_invalid_token_has_a_specific_error() {
        assert!(
            Token::from_random_bytes([0xfa; 8], [2; 32]).reveal().starts_with('e'),
            "a token must not start with -"
        );
        let good = Token::from_random_bytes([1; 8], [2; 32]).reveal();
        let parse_error = |text: &str| Token::parse(text).expect_err("not a token");
        assert_eq!(parse_error("abc"), TokenError::NoDot);
        assert_eq!(parse_error(&good[1..]), TokenError::Id);
        assert_eq!(parse_error(&good[..good.len() - 1]), TokenError::SecretLength(42));
        assert_eq!(parse_error(&format!("{}+", &good[..good.len() - 1])), TokenError::Secret);
        assert_eq!(Token::shared(b" short \n"), Err(TokenError::SharedTooShort(5)));
        let shared = Token::shared(b"correct horse battery\n").expect("long enough");
        assert_eq!((&*shared.secret, shared.is_shared()), (&b"correct horse battery"[..], true));
        assert!(!format!("{shared:?}").contains("horse"));
    }
}
