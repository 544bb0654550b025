//! The reasons to wait that only a mirror's set-up has.

use std::fmt;
use std::sync::Arc;

use kafka::api::topics::TopicAdminError;
use kafka::{Error, ErrorCode};

#[derive(Clone, Debug)]
pub enum SetUpWait {
    StartOffsets(String),
    WriteBlock,
    WritePattern(String),
    Readers(String),
    GroupReset(String),
    Source(Arc<Error>),
    Destination(Arc<Error>),
    /// A restore deletes nothing while its new source is unavailable.
    NewSource {
        topic: Arc<str>,
    },
    Deletion(Arc<TopicAdminError>),
    /// The cluster refuses the deletion that a restore needs. The link is that of the new mirror.
    RefusedRestore {
        error: Arc<TopicAdminError>,
        link: Arc<str>,
        cluster: Arc<str>,
    },
    DeletedTopic {
        topic: Arc<str>,
    },
    Creation {
        topic: Arc<str>,
        code: ErrorCode,
        message: String,
    },
    Configs {
        topic: Arc<str>,
        explanation: String,
    },
    ReadBack {
        topic: Arc<str>,
        code: ErrorCode,
    },
    Replica {
        partition: u32,
        broker: i32,
        why: String,
    },
    Comparison {
        done: i64,
        all: i64,
    },
    /// A log cannot be read, or its leader is not confirmed.
    Log(String),
    Catalog(String),
}

impl fmt::Display for SetUpWait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::StartOffsets(why) => write!(f, "the start offsets to be resolved: {why}"),
            Self::WriteBlock => f.write_str("the topic's write block to be removed"),
            Self::WritePattern(why) => {
                write!(f, "an ACL pattern that allows writes to it to be withdrawn: {why}")
            }
            Self::Readers(why) => write!(f, "the destination to admit only the source's readers: {why}"),
            Self::GroupReset(why) => write!(f, "its groups at the destination to be reset: {why}"),
            Self::Source(error) => write!(f, "source: {error}"),
            Self::Destination(error) => f.write_str(&with_acl_hint(error)),
            Self::NewSource { topic } => write!(
                f,
                "the source to have topic '{topic}' with the expected topic id and a leader for every partition"
            ),
            Self::Deletion(error) => {
                write!(f, "the topic cannot be deleted: {error}")?;
                match **error {
                    TopicAdminError::Refused { code, .. } => advise_grant(f, code, "DELETE"),
                    TopicAdminError::Failed(_) => Ok(()),
                }
            }
            Self::RefusedRestore { error, link, cluster } => {
                write!(f, "cluster '{cluster}' to allow the topic's deletion: {error}")?;
                if let TopicAdminError::Refused { code, .. } = **error {
                    advise_grant(f, code, "DELETE")?;
                }
                // The text names no topic, so that many topics can share it.
                write!(
                    f,
                    ". To give the restore up and keep the topic, run \
                     'lockstep mirror delete TOPIC --link {link} --cluster {cluster}'"
                )
            }
            Self::DeletedTopic { topic } => write!(f, "topic '{topic}' to be deleted"),
            Self::Creation { topic, code, message } => {
                write!(f, "the destination refused to create topic '{topic}': {code}: {message}")?;
                advise_grant(f, *code, "CREATE")
            }
            Self::Configs { topic, explanation } => {
                write!(f, "the configs of topic '{topic}'. {explanation}")
            }
            Self::ReadBack { topic, code } => {
                write!(f, "the configs of topic '{topic}' could not be read back: {code}")
            }
            Self::Replica { partition, broker, why } => {
                write!(f, "the replica of partition {partition} on broker {broker}: {why}")
            }
            Self::Comparison { done, all } => {
                write!(f, "its records to be compared with the source's: {done} of {all} offsets")
            }
            Self::Log(why) | Self::Catalog(why) => f.write_str(why),
        }
    }
}

fn advise_grant(f: &mut fmt::Formatter<'_>, code: ErrorCode, operation: &str) -> fmt::Result {
    match code {
        ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
            write!(f, "; grant {operation} on it")
        }
        _ => Ok(()),
    }
}

/// Formats a destination error. For an authorization error, it adds the permissions to grant.
pub(crate) fn with_acl_hint(error: &Error) -> String {
    match error.code() {
        Some(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED) => {
            format!("{error}; grant DESCRIBE and WRITE on that transactional id at the destination")
        }
        Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => format!(
            "{error}; grant CREATE, WRITE, DESCRIBE and DESCRIBE_CONFIGS on the mirror topic at the \
             destination"
        ),
        _ => error.to_string(),
    }
}
