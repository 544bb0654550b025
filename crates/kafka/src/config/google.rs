//! Parses the keys of a login to Google Cloud Managed Service for Apache Kafka.

use super::secret::SecretValue;
use super::{ConfigError, Keys};

pub(crate) const CREDENTIALS: &str = "sasl.google.credentials";
pub(crate) const SOURCE: &str = "sasl.google.credentials.source";
pub(crate) const KEYS: [&str; 2] = [CREDENTIALS, SOURCE];

/// The place where a node finds the Google credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GoogleSettings {
    /// The file that `GOOGLE_APPLICATION_CREDENTIALS` names, or otherwise the file that `gcloud` writes.
    DefaultFile,
    /// The content of a credentials file.
    Json(SecretValue),
    MetadataServer,
}

impl GoogleSettings {
    pub(crate) fn from_keys(keys: &Keys<'_>) -> Result<Self, ConfigError> {
        match (keys.value(CREDENTIALS)?, keys.keyword(SOURCE)?) {
            (None, None) => Ok(Self::DefaultFile),
            (Some(json), None) => Ok(Self::Json(json)),
            (None, Some(source)) if source.eq_ignore_ascii_case("metadata-server") => {
                Ok(Self::MetadataServer)
            }
            (None, Some(_)) => Err(ConfigError::new(SOURCE, "must be metadata-server, or unset")),
            (Some(_), Some(_)) => {
                Err(ConfigError::new(SOURCE, format!("set either this key or {CREDENTIALS}, not both")))
            }
        }
    }
}
