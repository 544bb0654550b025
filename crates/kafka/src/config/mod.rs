//! Parses Kafka client configs into the settings of a client.
//!
//! An error names the key and the fix, and never includes a value that may be a secret.
//!
//! [`ClientConfig::from_configs`] validates every literal value, including whether a private key matches its
//! certificate. It reads no file and no environment variable, because the node that validates a config may
//! not be the node that connects. References (`file:PATH`, `env:NAME`) and `.location` files are read and
//! validated at each dial.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use runtime::address::Address;

pub mod access;
pub(crate) mod aws;
pub(crate) mod google;
pub(crate) mod jaas;
pub mod limits;
pub(crate) mod material;
pub mod properties;
mod relay;
pub mod secret;
mod security;
pub mod url;

pub use relay::{RELAY_KEY, RELAY_TOKEN_ENDPOINT_KEY, RelayRoute};
pub use security::CloudSettings;
pub use security::{
    ClientIdentity, Credentials, Mechanism, SaslSettings, Security, TlsSettings, TlsVersions,
};
pub(crate) use security::{Keys, Password, Provider, registry};
pub use security::{kerberos, oauth};

/// The default of `request.timeout.ms`, which is the same as in the Java client.
pub const REQUEST_TIMEOUT_DEFAULT_MS: u64 = 30_000;
/// A shorter timeout would fail requests to healthy brokers under load.
pub const REQUEST_TIMEOUT_MIN_MS: u64 = 1_000;
pub const REQUEST_TIMEOUT_MAX_MS: u64 = 600_000;
/// The default of `connections.max.idle.ms`. Azure's load balancers forget a connection after four minutes.
pub const IDLE_MAX_DEFAULT_MS: i64 = 180_000;
/// A shorter idle time counts as this one, and a longer one as a day.
const IDLE_MAX_MIN_MS: u64 = 1_000;
const IDLE_MAX_MAX_MS: u64 = 86_400_000;
/// The limit for `client.rack`, which is sent with every fetch.
const RACK_BYTES_MAX: usize = 255;
/// The client id that is sent to brokers if `client.id` is not set.
pub const CLIENT_ID_DEFAULT: &str = "lockstep";

/// The settings for connecting to one cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientConfig {
    /// At least one address in the form `host:port`.
    pub bootstrap: Vec<Arc<str>>,
    pub client_id: Arc<str>,
    pub request_timeout: Duration,
    /// The longest time for which a connection stays idle. `None` sets no limit.
    pub idle_max: Option<Duration>,
    pub rack: Option<Arc<str>>,
    /// The relay that carries the connections. Nothing is written to a cluster that has one.
    pub relay: Option<RelayRoute>,
    pub security: Security,
    pub limits: limits::ClusterLimits,
}

/// An error for a config key whose value cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {message}")]
pub struct ConfigError {
    pub key: String,
    pub message: String,
    is_unused_key: bool,
}

impl ConfigError {
    pub fn new(key: &str, message: impl Into<String>) -> Self {
        Self { key: key.to_owned(), message: message.into(), is_unused_key: false }
    }

    /// Returns the error for a key that the chosen protocol or mechanism does not use.
    pub(crate) fn unused_key(key: &str, cause_and_fix: &str) -> Self {
        Self { is_unused_key: true, ..Self::new(key, format!("has no effect {cause_and_fix}")) }
    }

    /// Returns true if the key is rejected only because the chosen protocol or mechanism does not use it.
    pub fn is_unused_key(&self) -> bool {
        self.is_unused_key
    }
}

impl ClientConfig {
    /// Parses the client keys in `configs` and ignores all other keys.
    ///
    /// # Errors
    /// Returns [`ConfigError`] if `bootstrap.servers` is missing, or for the first invalid key.
    pub fn from_configs(configs: &BTreeMap<String, String>) -> Result<Self, ConfigError> {
        let get = |key: &str| configs.get(key).map(|v| v.trim()).filter(|v| !v.is_empty());
        for key in ["bootstrap.servers", "client.id", "client.rack", "request.timeout.ms"] {
            if get(key).is_some_and(is_reference) {
                return Err(ConfigError::new(key, NO_REFERENCE));
            }
        }
        let list = get("bootstrap.servers").ok_or_else(|| {
            ConfigError::new("bootstrap.servers", "required: host:port, or several separated by commas")
        })?;
        let bootstrap: Vec<Arc<str>> = list.split(',').map(|entry| entry.trim().into()).collect();
        // A stored list may have an entry that `check_bootstrap` refuses. Only the connections to that entry fail.
        if bootstrap.iter().all(|entry| Address::parse(entry).is_none()) {
            check_bootstrap(list)?;
        }
        let request_timeout_ms = match get("request.timeout.ms") {
            None => REQUEST_TIMEOUT_DEFAULT_MS,
            Some(text) => text
                .parse()
                .ok()
                .filter(|ms| (REQUEST_TIMEOUT_MIN_MS..=REQUEST_TIMEOUT_MAX_MS).contains(ms))
                .ok_or_else(|| {
                    let range = format!("{REQUEST_TIMEOUT_MIN_MS} to {REQUEST_TIMEOUT_MAX_MS}");
                    ConfigError::new(
                        "request.timeout.ms",
                        format!("must be a number of milliseconds, {range}"),
                    )
                })?,
        };
        let rack = get("client.rack");
        if rack.is_some_and(|rack| rack.len() > RACK_BYTES_MAX) {
            return Err(ConfigError::new("client.rack", format!("must have at most {RACK_BYTES_MAX} bytes")));
        }
        Ok(Self {
            bootstrap,
            client_id: get("client.id").unwrap_or(CLIENT_ID_DEFAULT).into(),
            request_timeout: Duration::from_millis(request_timeout_ms),
            idle_max: parse_idle_max(get("connections.max.idle.ms"))?,
            rack: rack.map(Arc::from),
            relay: RelayRoute::from_configs(configs)?,
            security: Security::from_configs(configs)?,
            limits: limits::ClusterLimits::from_configs(configs)?,
        })
    }
}

/// Parses `connections.max.idle.ms`. librdkafka turns the limit off with 0, and the Java client with -1.
fn parse_idle_max(text: Option<&str>) -> Result<Option<Duration>, ConfigError> {
    let ms: i64 = text.map_or(Ok(IDLE_MAX_DEFAULT_MS), str::parse).map_err(|_| {
        ConfigError::new("connections.max.idle.ms", "must be a number of milliseconds, or -1 for no limit")
    })?;
    Ok((ms > 0).then(|| Duration::from_millis(ms.unsigned_abs().clamp(IDLE_MAX_MIN_MS, IDLE_MAX_MAX_MS))))
}

/// The error for a reference in a key that must be literal. Lockstep detects changes of these keys by
/// comparing configs, and a reference would hide a change.
const NO_REFERENCE: &str =
    "must be a literal value; file: and env: are only for credentials and certificates";

fn is_reference(text: &str) -> bool {
    text.starts_with("file:") || text.starts_with("env:")
}

/// Validates a new value of `bootstrap.servers`.
///
/// # Errors
/// The error gives the position of the address, because a misplaced secret may end up in the list.
pub fn check_bootstrap(list: &str) -> Result<(), ConfigError> {
    let message = match list.split(',').position(|entry| Address::parse(entry.trim()).is_none()) {
        _ if is_reference(list) => NO_REFERENCE.to_owned(),
        Some(index) => format!("address {} is not host:port", index + 1),
        None => return Ok(()),
    };
    Err(ConfigError::new("bootstrap.servers", message))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(pairs: &[(&str, &str)]) -> Result<ClientConfig, String> {
        let configs = pairs.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect();
        ClientConfig::from_configs(&configs).map_err(|e| e.to_string())
    }

    #[test]
    fn a_bootstrap_list_and_a_timeout_are_read() {
        let config =
            read(&[("bootstrap.servers", "a:9092, [::1]:9093"), ("request.timeout.ms", "5000")]).expect("ok");
        assert_eq!(config.bootstrap, ["a:9092".into(), "[::1]:9093".into()]);
        assert_eq!(config.request_timeout, Duration::from_secs(5));
    }

    #[test]
    fn a_list_that_0_5_0_has_stored_is_read_although_a_new_one_is_refused() {
        for list in ["a:9092,<broker>:9092", "a:9092,user@b:9092", "a:9092,b/c:9092"] {
            assert_eq!(&*read(&[("bootstrap.servers", list)]).expect(list).bootstrap[0], "a:9092");
            assert_eq!(check_bootstrap(list).expect_err(list).message, "address 2 is not host:port");
        }
    }

    #[test]
    fn the_idle_time_takes_the_values_of_other_clients() {
        let seconds = |text| parse_idle_max(text).map(|time| time.map(|time| time.as_secs()));
        assert_eq!([None, Some("5000"), Some("1")].map(seconds), [Ok(Some(180)), Ok(Some(5)), Ok(Some(1))]);
        assert_eq!([Some("0"), Some("-1")].map(seconds), [Ok(None), Ok(None)]);
        assert!(seconds(Some("5s")).is_err());
    }

    #[test]
    fn errors_name_the_key_and_the_fix() {
        for (pairs, message) in [
            (vec![], "bootstrap.servers: required: host:port, or several separated by commas"),
            (vec![("bootstrap.servers", "a")], "bootstrap.servers: address 1 is not host:port"),
            (vec![("bootstrap.servers", "a:0")], "bootstrap.servers: address 1 is not host:port"),
            (vec![("bootstrap.servers", "::1:9092")], "bootstrap.servers: address 1 is not host:port"),
            (
                vec![("bootstrap.servers", "a:1"), ("request.timeout.ms", "5s")],
                "request.timeout.ms: must be a number of milliseconds, 1000 to 600000",
            ),
            (
                vec![("bootstrap.servers", "env:BROKERS")],
                "bootstrap.servers: must be a literal value; file: and env: are only for credentials and \
                 certificates",
            ),
        ] {
            assert_eq!(read(&pairs).expect_err("wrong"), message);
        }
    }
}
