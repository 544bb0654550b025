//! What is in the way of a change, before anything is changed.

use kafka::ConfigError;

/// Why a plan can't be made. Each names the thing and the way out.
#[derive(Debug, thiserror::Error)]
pub enum PreflightError {
    /// The field of the request that is wrong.
    #[error("{field}: {message}")]
    Invalid { field: String, message: String },
    #[error("topic '{topic}' doesn't exist on {cluster}")]
    TopicNotFound { topic: String, cluster: String },
    #[error("topic '{topic}' exists on {cluster}: {message}")]
    TopicExists { topic: String, cluster: String, message: String },
    #[error("topic '{topic}' stays on {cluster}: {message}")]
    TopicStays { topic: String, cluster: String, message: String },
    #[error("topic '{topic}' on {cluster} isn't fenced: {message}")]
    NotFenced { topic: String, cluster: String, message: String },
    #[error("topic '{topic}' on {cluster} isn't quiet: {message}")]
    NotQuiet { topic: String, cluster: String, message: String },
    #[error("group '{group}' has members on {cluster}: stop them first")]
    GroupInUse { group: String, cluster: String },
    #[error("{cluster} can't be used: {message}")]
    Unreachable { cluster: String, message: String },
    #[error("{cluster} doesn't permit it: {message}")]
    Unauthorized { cluster: String, message: String },
}

impl From<ConfigError> for PreflightError {
    fn from(error: ConfigError) -> Self {
        Self::Invalid { field: error.key, message: error.message }
    }
}
