//! The errors that stop a mirror topic or one of its partitions.

use serde::{Deserialize, Serialize};

/// The reason why a mirror or one of its partitions failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum MirrorError {
    SourceTopicMayBeDeleted,
    SourceTopicIdChanged,
    SourcePartitionsDecreased,
    UnexpectedTruncation,
    UnsupportedMessageFormat,
    RecordTooLarge,
    ForeignWrite,
    DestinationTopicChanged,
    DestinationLogDiverged,
    RetentionGap,
    GapFillRefused,
    AuthorizationError,
    IllegalState,
    Unknown,
    /// This error only parks a partition. It is never stored, because released versions cannot decode it.
    MissingCapability,
    /// A group would receive the fillers of a prefix. This error too only parks a partition, and is never stored.
    HeldForReaders,
}

impl MirrorError {
    pub const ALL: [Self; 16] = [
        Self::SourceTopicMayBeDeleted,
        Self::SourceTopicIdChanged,
        Self::SourcePartitionsDecreased,
        Self::UnexpectedTruncation,
        Self::UnsupportedMessageFormat,
        Self::RecordTooLarge,
        Self::ForeignWrite,
        Self::DestinationTopicChanged,
        Self::DestinationLogDiverged,
        Self::RetentionGap,
        Self::GapFillRefused,
        Self::AuthorizationError,
        Self::IllegalState,
        Self::Unknown,
        Self::MissingCapability,
        Self::HeldForReaders,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::SourceTopicMayBeDeleted => "SOURCE_TOPIC_MAY_BE_DELETED",
            Self::SourceTopicIdChanged => "SOURCE_TOPIC_ID_CHANGED",
            Self::SourcePartitionsDecreased => "SOURCE_PARTITIONS_DECREASED",
            Self::UnexpectedTruncation => "UNEXPECTED_TRUNCATION",
            Self::UnsupportedMessageFormat => "UNSUPPORTED_MESSAGE_FORMAT",
            Self::RecordTooLarge => "RECORD_TOO_LARGE",
            Self::ForeignWrite => "FOREIGN_WRITE",
            Self::DestinationTopicChanged => "DESTINATION_TOPIC_CHANGED",
            Self::DestinationLogDiverged => "DESTINATION_LOG_DIVERGED",
            Self::RetentionGap => "RETENTION_GAP",
            Self::GapFillRefused => "GAP_FILL_REFUSED",
            Self::AuthorizationError => "AUTHORIZATION_ERROR",
            Self::IllegalState => "ILLEGAL_STATE",
            Self::Unknown => "UNKNOWN",
            Self::MissingCapability => "MISSING_CAPABILITY",
            Self::HeldForReaders => "HELD_FOR_READERS",
        }
    }
}

/// The error that stopped one mirror partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    pub error: MirrorError,
    /// The first offset that was not mirrored, or the offset of the first foreign write.
    pub offset: i64,
    pub message: String,
    pub at_ms: i64,
}

/// The offset from which a mirror partition differs from its source. Nothing is appended while the logs
/// differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Divergence {
    pub error: MirrorError,
    pub offset: i64,
}

impl Divergence {
    /// Returns the divergence that a failure reports, or `None` for any other kind of failure.
    pub(crate) fn from_failure(failure: &Failure) -> Option<Self> {
        let Failure { error, offset, .. } = *failure;
        matches!(error, MirrorError::UnexpectedTruncation | MirrorError::DestinationLogDiverged)
            .then_some(Self { error, offset })
    }
}
