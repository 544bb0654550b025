//! The keys that route a cluster's connections through a relay.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::ConfigError;

pub const RELAY_KEY: &str = "connection.relay";
pub const RELAY_TOKEN_ENDPOINT_KEY: &str = "connection.relay.token.endpoint";

/// The limit for names in the catalog.
const NAME_BYTES_MAX: usize = 200;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelayRoute {
    pub name: Arc<str>,
    /// True if the OAuth token endpoint is behind the relay too.
    pub carries_token_requests: bool,
}

impl RelayRoute {
    pub(super) fn from_configs(configs: &BTreeMap<String, String>) -> Result<Option<Self>, ConfigError> {
        let get = |key: &str| configs.get(key).map(|value| value.trim()).filter(|value| !value.is_empty());
        let carries_token_requests =
            get(RELAY_TOKEN_ENDPOINT_KEY).is_some_and(|on| on.eq_ignore_ascii_case("true"));
        let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        match get(RELAY_KEY) {
            None if carries_token_requests => Err(ConfigError::new(
                RELAY_TOKEN_ENDPOINT_KEY,
                format!("requires {RELAY_KEY}; set both or neither"),
            )),
            None => Ok(None),
            Some(name) if name.len() <= NAME_BYTES_MAX && name.bytes().all(is_legal) => {
                Ok(Some(Self { name: name.into(), carries_token_requests }))
            }
            Some(_) => Err(ConfigError::new(
                RELAY_KEY,
                "must be the name of a relay, as 'lockstep relay list' shows it",
            )),
        }
    }
}
