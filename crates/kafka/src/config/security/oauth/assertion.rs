//! Parses the keys of an assertion, which is a JWT that the client signs to prove its identity (KIP-1139).

use super::{Keys, flag, location};
use crate::config::ConfigError;
use crate::config::secret::SecretValue;

pub(super) const KEY_FILE: &str = "sasl.oauthbearer.assertion.private.key.file";
const KEY_PEM: &str = "sasl.oauthbearer.assertion.private.key.pem";
const PASSPHRASE: &str = "sasl.oauthbearer.assertion.private.key.passphrase";
const ALGORITHM: &str = "sasl.oauthbearer.assertion.algorithm";
const TEMPLATE: &str = "sasl.oauthbearer.assertion.template.file";
const CLAIMS: [(&str, &str); 3] = [
    ("iss", "sasl.oauthbearer.assertion.claim.iss"),
    ("sub", "sasl.oauthbearer.assertion.claim.sub"),
    ("aud", "sasl.oauthbearer.assertion.claim.aud"),
];
const EXPIRY: &str = "sasl.oauthbearer.assertion.claim.exp.seconds";
const NOT_BEFORE: &str = "sasl.oauthbearer.assertion.claim.nbf.seconds";
pub(crate) const INCLUDE_ID: &str = "sasl.oauthbearer.assertion.claim.jti.include";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    Rs256,
    Es256,
}

impl Algorithm {
    pub fn name(self) -> &'static str {
        match self {
            Self::Rs256 => "RS256",
            Self::Es256 => "ES256",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Assertion {
    pub key: SecretValue,
    pub passphrase: Option<SecretValue>,
    pub algorithm: Algorithm,
    /// A JSON file with the objects `header` and `payload`.
    pub template: Option<SecretValue>,
    pub claims: Vec<(&'static str, SecretValue)>,
    pub expiry_seconds: u64,
    /// The number of seconds by which the claim `nbf` lies in the past.
    pub not_before_seconds: u64,
    pub includes_id: bool,
}

impl Assertion {
    /// Returns `None` if no private key is configured.
    pub(super) fn from_keys(keys: &Keys<'_>) -> Result<Option<Self>, ConfigError> {
        let key = match (location(keys, KEY_FILE)?, keys.value(KEY_PEM)?) {
            (None, None) => return Ok(None),
            (Some(key), None) | (None, Some(key)) => key,
            (Some(_), Some(_)) => {
                return Err(ConfigError::new(
                    KEY_FILE,
                    format!("set either this key or {KEY_PEM}, not both"),
                ));
            }
        };
        let algorithm = match keys.keyword(ALGORITHM)?.map(str::to_ascii_uppercase).as_deref() {
            None | Some("RS256") => Algorithm::Rs256,
            Some("ES256") => Algorithm::Es256,
            Some(_) => return Err(ConfigError::new(ALGORITHM, "must be RS256 or ES256")),
        };
        let mut claims = Vec::new();
        for (name, key) in CLAIMS {
            claims.extend(keys.value(key)?.map(|value| (name, value)));
        }
        Ok(Some(Self {
            key,
            passphrase: keys.value(PASSPHRASE)?,
            algorithm,
            template: location(keys, TEMPLATE)?,
            claims,
            expiry_seconds: seconds(keys, EXPIRY, 86_400)?.unwrap_or(300),
            not_before_seconds: seconds(keys, NOT_BEFORE, 3_600)?.unwrap_or(60),
            includes_id: flag(keys, INCLUDE_ID)?,
        }))
    }
}

fn seconds(keys: &Keys<'_>, key: &'static str, max: u64) -> Result<Option<u64>, ConfigError> {
    let parse = |text: &str| {
        let seconds = text.parse::<u64>().ok().filter(|seconds| *seconds <= max);
        seconds.ok_or_else(|| ConfigError::new(key, format!("must be a number of seconds, 0 to {max}")))
    };
    keys.keyword(key)?.map(parse).transpose()
}
