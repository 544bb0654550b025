//! The text form of an encrypted secret: `lockstep-encrypted:1:KEY:SECRET:DATA`.
//!
//! `KEY` is the id of the fleet key and `SECRET` is the id of the secret, each as 16 hexadecimal digits. `DATA`
//! is the nonce, the ciphertext and the tag in base64. The node that holds the keys does the cryptography.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};

const PREFIX: &str = "lockstep-encrypted:";
const VERSION: &str = "1";

/// Returns true if the text has the prefix of a stored secret.
pub fn is_stored(text: &str) -> bool {
    text.starts_with(PREFIX)
}

/// The id of a fleet key. It is a hash, from which the key cannot be derived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct KeyId(pub u64);

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for KeyId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        parse_id(text).map(Self).ok_or_else(|| "a key id has 16 hexadecimal digits".to_owned())
    }
}

fn parse_id(text: &str) -> Option<u64> {
    let is_valid = text.len() == 16 && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    u64::from_str_radix(text, 16).ok().filter(|_| is_valid)
}

/// An encrypted config value. Two values are equal if they have the same `id`, so encrypting a secret with
/// another key does not change a client's config.
#[derive(Clone)]
pub struct StoredSecret {
    pub key: KeyId,
    /// A random number that is drawn when the secret is set.
    pub id: u64,
    pub data: Arc<[u8]>,
}

impl StoredSecret {
    /// Parses the text form.
    ///
    /// # Errors
    /// Returns an error if the text is not a stored secret of a known version.
    pub fn parse(text: &str) -> Result<Self, String> {
        let parsed = || {
            let fields: Vec<&str> = text.strip_prefix(PREFIX)?.splitn(4, ':').collect();
            let [VERSION, key, id, data] = fields[..] else { return None };
            let data = URL_SAFE_NO_PAD.decode(data).ok()?;
            Some(Self { key: KeyId(parse_id(key)?), id: parse_id(id)?, data: data.into() })
        };
        parsed().ok_or_else(|| "the stored secret is damaged; set the value again".to_owned())
    }

    /// Returns the text form.
    pub fn to_text(&self) -> String {
        format!("{PREFIX}{VERSION}:{}:{:016x}:{}", self.key, self.id, URL_SAFE_NO_PAD.encode(&self.data))
    }
}

impl PartialEq for StoredSecret {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id
    }
}

impl Eq for StoredSecret {}

impl fmt::Debug for StoredSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[encrypted with key {}]", self.key)
    }
}
