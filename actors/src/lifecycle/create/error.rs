//! The ways in which a step of a set-up ends without success.

use std::sync::Arc;

use catalog::{MirrorError, MirrorTopic};
use data_path::clusters::log::error::{ReadError, TailError};
use kafka::{Error, ErrorCode, TopicMetadata};

use crate::sync::set_up_wait::SetUpWait;
use crate::sync::wait::Wait;

#[derive(Clone, Debug)]
pub(super) enum SetupError {
    /// The brokers are still creating a log, so the step is repeated shortly.
    NotYet(Wait),
    /// A later attempt may succeed. It repeats all steps.
    Retriable(Wait),
    /// The mirror fails, and an operator must fix the cause.
    Fatal(MirrorError, String),
}

impl SetupError {
    pub fn at_source(error: Error) -> Self {
        SetUpWait::Source(Arc::new(error)).into()
    }

    pub fn not_yet_on(codes: &[ErrorCode], error: Error) -> Self {
        match error.code().is_some_and(|code| codes.contains(&code)) {
            true => Self::NotYet(Wait::SetUp(SetUpWait::Destination(Arc::new(error)))),
            false => error.into(),
        }
    }
}

pub(super) fn check_source_id(mirror: &MirrorTopic, found: &TopicMetadata) -> Result<(), SetupError> {
    if mirror.source_topic_id.may_match(found.topic_id.as_bytes()) {
        return Ok(());
    }
    let message =
        format!("topic '{}' at the source was recreated: its topic id has changed", mirror.source_topic);
    Err(SetupError::Fatal(MirrorError::SourceTopicIdChanged, message))
}

impl From<SetUpWait> for SetupError {
    fn from(wait: SetUpWait) -> Self {
        Self::Retriable(Wait::SetUp(wait))
    }
}

impl From<Error> for SetupError {
    /// Treats every Kafka error as retriable, because brokers come back and missing ACLs can be granted.
    fn from(error: Error) -> Self {
        SetUpWait::Destination(Arc::new(error)).into()
    }
}

impl From<ReadError> for SetupError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Retriable(message) | ReadError::NotAuthorized(message) => {
                SetUpWait::Log(message).into()
            }
            ReadError::Unreadable(message) => Self::Fatal(MirrorError::UnsupportedMessageFormat, message),
        }
    }
}

impl From<TailError> for SetupError {
    fn from(error: TailError) -> Self {
        match error {
            TailError::Retriable(message) => SetUpWait::Log(message).into(),
            TailError::Mismatch { error, message, .. } => Self::Fatal(error, message),
        }
    }
}
