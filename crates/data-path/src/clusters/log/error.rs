//! The errors of reading and comparing logs. Each caller decides what it does next.

use catalog::MirrorError;

/// The reason why the committed records of a log cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// A later read may succeed.
    #[error("{0}")]
    Retriable(String),
    /// The login may not read the topic.
    #[error("{0}")]
    NotAuthorized(String),
    /// The log has a batch in a format that Lockstep cannot decode.
    #[error("{0}")]
    Unreadable(String),
}

/// The reason why the end of a mirror was not confirmed to match its source.
#[derive(Debug)]
pub enum TailError {
    /// The logs cannot be compared now. A later check may succeed.
    Retriable(String),
    /// The mirror does not match its source from `offset` on.
    Mismatch { error: MirrorError, offset: i64, message: String },
}
