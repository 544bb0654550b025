//! The bodies of `/lockstep/v1/secret-keys`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::states::SecretKeyState;

/// A key that encrypts stored secrets. The key itself is never returned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SecretKeyRow {
    pub key_id: String,
    /// `CURRENT` for the key that encrypts new secrets, `RETIRING` for an older key that still encrypts a secret,
    /// and `UNUSED` for any other key that a node still holds.
    pub state: SecretKeyState,
    /// The time at which the key became current, in milliseconds since 1970. Only the current key has it.
    #[schema(required = true)]
    pub current_since_ms: Option<i64>,
    /// The config keys that this key encrypts, each with its cluster or link.
    pub secrets: Vec<String>,
    /// The nodes that hold the key.
    pub held_by: Vec<String>,
    /// The nodes that hold the key without the protection of `--secret-key-file`.
    pub unwrapped_on: Vec<String>,
    /// The nodes that need the key and do not have it yet.
    pub missing_on: Vec<String>,
    /// The nodes that did not respond.
    pub not_known_of: Vec<String>,
    /// The reasons why a rotation is not complete yet. Only the response to a rotation has any.
    pub warnings: Vec<String>,
}
