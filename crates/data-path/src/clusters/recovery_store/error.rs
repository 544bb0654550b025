//! The errors of reading and writing a recovery topic.

use catalog::ownership::{RECORD_PREFIX, Takeover};
use kafka::api::topics::TopicAdminError;
use kafka::{Error, ErrorCode};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    #[error("the destination has no recovery record of the link")]
    Missing,
    /// The destination's permissions or rules must change first.
    #[error("{0}")]
    Refused(String),
    /// The login sees that the topic has records, and may not read them. Unlike a refusal, this can hide a claim.
    #[error("{0}")]
    NotReadable(String),
    #[error("another fleet has recovered the link")]
    Taken(Takeover),
    #[error("{0}")]
    Damaged(String),
    /// A later attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
}

impl StoreError {
    fn not_authorized() -> Self {
        Self::Refused(format!(
            "Lockstep needs CREATE, WRITE, READ and DELETE on the topics with the prefix '{RECORD_PREFIX}' at the destination"
        ))
    }
}

impl From<Error> for StoreError {
    fn from(error: Error) -> Self {
        match error.code() {
            Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => Self::not_authorized(),
            Some(ErrorCode::POLICY_VIOLATION | ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::INVALID_RECORD) => {
                Self::Refused(error.to_string())
            }
            _ if matches!(error, Error::Unsupported { .. }) => Self::Refused(error.to_string()),
            _ => Self::Unavailable(error.to_string()),
        }
    }
}

impl From<TopicAdminError> for StoreError {
    fn from(error: TopicAdminError) -> Self {
        match error {
            TopicAdminError::Failed(error) => error.into(),
            TopicAdminError::Refused { code: ErrorCode::TOPIC_AUTHORIZATION_FAILED, .. } => {
                Self::not_authorized()
            }
            TopicAdminError::Refused {
                code:
                    ErrorCode::REQUEST_TIMED_OUT
                    | ErrorCode::NOT_CONTROLLER
                    | ErrorCode::THROTTLING_QUOTA_EXCEEDED,
                ..
            } => Self::Unavailable(error.to_string()),
            TopicAdminError::Refused { .. } => Self::Refused(error.to_string()),
        }
    }
}
