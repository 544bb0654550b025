//! The error policy of a partition. It maps every broker error code and every unmirrorable batch that stops a
//! run to the next action. The functions here do no I/O.

use api_model::text::KEEP_OR_RECREATE;
use catalog::MirrorError;
use kafka::ErrorCode;
use kafka::record::split::{Gap, UnmirrorableBatch};

use crate::pipeline::append_queue::gap::UNSUPPORTED_FOR_MESSAGE_FORMAT;
use crate::pipeline::append_queue::{QueueEnd, QueueStopReason};
use crate::pipeline::fetcher::FetchStopReason;

/// The action to take after a run has ended or has failed to start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ErrorAction {
    /// A step is complete. Start the next resume check immediately.
    Proceed,
    /// Back off, then find the resume point again.
    Retry { message: String },
    /// The next batch is unguarded. Find the resume point again once this node holds a lease.
    AwaitLease,
    /// A cluster reports that the topic or partition does not exist. Report the error and retry for a limited
    /// time.
    Missing { error: MirrorError, message: String },
    /// Time, a config change or an ACL can fix the error. Report it and retry slowly.
    Park { error: MirrorError, message: String },
    /// The partition fails, and an operator must decide what to do.
    Fail { error: MirrorError, offset: i64, message: String },
}

/// Returns the action for the end of an append queue, or `None` if the queue was closed on purpose.
pub fn on_queue_end(end: &QueueEnd) -> Option<ErrorAction> {
    Some(match &end.reason {
        QueueStopReason::Closed => return None,
        QueueStopReason::AmbiguityWaitEnded
        | QueueStopReason::LateMarkersFenced
        | QueueStopReason::NotSent
        | QueueStopReason::MemoryReclaimed
        | QueueStopReason::GuardUnconfirmed
        | QueueStopReason::NeedsFillMethod
        | QueueStopReason::MayLackKeys { .. }
        | QueueStopReason::RebuiltBatchRejected { .. } => ErrorAction::Proceed,
        // For an oversized batch, the next resume check raises the topic's limit.
        QueueStopReason::GapInDoubt { .. } | QueueStopReason::ExceedsTopicLimit { .. } => {
            ErrorAction::Retry { message: end.to_string() }
        }
        QueueStopReason::GapFillRefused { gap, code } => on_gap_refused(*gap, *code, &end.to_string()),
        QueueStopReason::NoLease | QueueStopReason::AnotherOwner => ErrorAction::AwaitLease,
        QueueStopReason::OutOfOrder { .. } | QueueStopReason::PaddedBatchDiffers { .. } => {
            ErrorAction::Retry { message: end.to_string() }
        }
        QueueStopReason::ConnectionLost { .. } => ErrorAction::Retry { message: end.to_string() },
        QueueStopReason::ExceedsRequestLimit { .. } => ErrorAction::Park {
            error: MirrorError::RecordTooLarge,
            message: format!(
                "{end}; raise socket.request.max.bytes of the destination's brokers and restart them"
            ),
        },
        // Something else wrote to the mirror. Nothing is in flight any more, so the next resume check can
        // identify the foreign records and fail the partition.
        QueueStopReason::UnexpectedOffset { expected, actual } if actual > expected => {
            ErrorAction::Retry { message: format!("{end}: the mirror holds an unexpected write") }
        }
        QueueStopReason::UnexpectedOffset { expected, actual: given } => ErrorAction::Fail {
            error: MirrorError::DestinationLogDiverged,
            offset: *given,
            message: format!(
                "the mirror lost acknowledged records: the batch for offset {expected} was appended at \
                 offset {given} (an unclean leader election at the destination causes this)"
            ),
        },
        QueueStopReason::TimestampsReplaced { offset } => ErrorAction::Fail {
            error: MirrorError::DestinationLogDiverged,
            offset: *offset,
            message: format!(
                "{end} instead of the source's timestamps, because message.timestamp.type=LogAppendTime \
                 was set on the mirror topic; {KEEP_OR_RECREATE}"
            ),
        },
        QueueStopReason::Rejected { offset, code, .. } => on_produce_error(*code, *offset, end.to_string()),
    })
}

/// Parks if the destination denied authorization, which can be granted later. Fails if the operator chose
/// `gap.fill=fail`.
fn on_gap_refused(gap: Gap, code: Option<ErrorCode>, message: &str) -> ErrorAction {
    let error = MirrorError::GapFillRefused;
    match code {
        Some(UNSUPPORTED_FOR_MESSAGE_FORMAT) => ErrorAction::Park {
            error,
            message: format!(
                "{message}; delete the config message.format.version of the destination's topic"
            ),
        },
        Some(_) => ErrorAction::Park {
            error,
            message: format!(
                "{message}; grant CLUSTER_ACTION (or ALTER, from Kafka 3.8 on) on the destination cluster, \
                 or set gap.fill=record, which fills gaps with empty records that consumers see, or for a compacted \
                 topic gap.fill=cleaner, whose fillers the destination's log cleaner removes"
            ),
        },
        None => ErrorAction::Fail {
            error,
            offset: gap.from,
            message: format!(
                "{message} (transactions, compaction or retention), and gap.fill=fail; set gap.fill=auto and resume \
                 the mirror"
            ),
        },
    }
}

/// Returns the action for an error code in a Produce response.
fn on_produce_error(code: ErrorCode, offset: i64, message: String) -> ErrorAction {
    match code {
        // These errors concern leadership, replication or producer state. The log end shows where to resume.
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
        | ErrorCode::LEADER_NOT_AVAILABLE
        | ErrorCode::NOT_LEADER_OR_FOLLOWER
        | ErrorCode::REQUEST_TIMED_OUT
        | ErrorCode::NOT_ENOUGH_REPLICAS
        | ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND
        | ErrorCode::KAFKA_STORAGE_ERROR
        | ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER
        | ErrorCode::DUPLICATE_SEQUENCE_NUMBER
        | ErrorCode::UNKNOWN_PRODUCER_ID
        | ErrorCode::FENCED_LEADER_EPOCH
        | ErrorCode::CORRUPT_MESSAGE => ErrorAction::Retry { message },
        ErrorCode::RECORD_LIST_TOO_LARGE => ErrorAction::Park {
            error: MirrorError::RecordTooLarge,
            message: format!("{message}; raise segment.bytes of the mirror topic, and of its source"),
        },
        ErrorCode::TOPIC_AUTHORIZATION_FAILED
        | ErrorCode::CLUSTER_AUTHORIZATION_FAILED
        | ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED => ErrorAction::Park {
            error: MirrorError::AuthorizationError,
            message: format!("{message}; grant WRITE on the mirror topic at the destination"),
        },
        ErrorCode::INVALID_TIMESTAMP => ErrorAction::Park {
            error: MirrorError::IllegalState,
            message: format!(
                "{message}; widen message.timestamp.before.max.ms and .after.max.ms at the destination"
            ),
        },
        ErrorCode::INVALID_PRODUCER_EPOCH | ErrorCode::PRODUCER_FENCED => ErrorAction::Fail {
            error: MirrorError::IllegalState,
            offset,
            message: format!("{message}; this mirror was fenced: another owner or a promotion took over"),
        },
        // The scan after the first rejection has ruled out records without a key.
        ErrorCode::INVALID_RECORD => ErrorAction::Park {
            error: MirrorError::UnsupportedMessageFormat,
            message: format!(
                "{message}; check what the destination's brokers validate in this topic's records. Lockstep retries \
                 automatically"
            ),
        },
        UNSUPPORTED_FOR_MESSAGE_FORMAT | UNSUPPORTED_COMPRESSION_TYPE => {
            ErrorAction::Fail { error: MirrorError::UnsupportedMessageFormat, offset, message }
        }
        _ => ErrorAction::Park { error: MirrorError::Unknown, message },
    }
}

const UNSUPPORTED_COMPRESSION_TYPE: ErrorCode = ErrorCode(76);

/// Returns the action for a stopped fetch.
pub fn on_fetch_stop(stop: &FetchStopReason) -> ErrorAction {
    match stop {
        FetchStopReason::Filled
        | FetchStopReason::AtTransaction
        | FetchStopReason::Rerouted
        | FetchStopReason::MayLackTombstones => ErrorAction::Proceed,
        FetchStopReason::PolicyNotRestored => ErrorAction::Park {
            error: MirrorError::AuthorizationError,
            message: format!(
                "{stop}, but the source topic is compact-only; no records are mirrored until the topic \
                 config sync restores the policy; grant ALTER_CONFIGS on the mirror topic at the \
                 destination, or see 'lockstep link task list'"
            ),
        },
        FetchStopReason::Rejected(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => ErrorAction::Park {
            error: MirrorError::AuthorizationError,
            message: format!("{stop}; grant READ on the source topic at the source"),
        },
        // The offset may be out of range, the topic recreated or the leader moved. The next resume check
        // finds the cause and the offsets.
        FetchStopReason::Rejected(_) | FetchStopReason::ConnectionLost { .. } => {
            ErrorAction::Retry { message: stop.to_string() }
        }
        FetchStopReason::SourceReplaced { offset } => ErrorAction::Fail {
            error: MirrorError::UnexpectedTruncation,
            offset: *offset,
            message: format!(
                "{stop}, so the source topic was recreated or truncated; earlier offsets may differ too, and \
                 later ones may be from the new log ('lockstep verify' finds the first difference)"
            ),
        },
        FetchStopReason::Unmirrorable(unmirrorable) => on_unmirrorable_batch(unmirrorable),
    }
}

/// Returns the action for source data that cannot be mirrored. Lockstep never guesses what such data
/// contains.
fn on_unmirrorable_batch(unmirrorable: &UnmirrorableBatch) -> ErrorAction {
    let unsupported = |offset: i64, detail: String| ErrorAction::Fail {
        error: MirrorError::UnsupportedMessageFormat,
        offset,
        message: format!("{detail}; this version of Lockstep cannot mirror this batch exactly"),
    };
    match unmirrorable {
        UnmirrorableBatch::PrefixFillers { offset } => ErrorAction::Retry {
            message: format!(
                "the source topic is itself a mirror and has prefix fillers at offset {offset}, so mirroring waits until \
                 they are trimmed; if that mirror no longer runs, delete them with kafka-delete-records"
            ),
        },
        UnmirrorableBatch::Corrupt { offset, reason } => ErrorAction::Retry {
            message: format!("the source sent a corrupt batch at offset {offset}: {reason}"),
        },
        UnmirrorableBatch::Unreadable { offset, reason } => unsupported(
            *offset,
            format!(
                "the batch at offset {offset} must be re-encoded, but its records cannot be read: {reason}"
            ),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Codes that the policy does not list, including future ones, get the default action.
    #[test]
    fn every_produce_error_code_has_an_action() {
        let retried = [2, 3, 5, 6, 7, 19, 20, 45, 46, 56, 59, 74];
        let failed = [43, 47, 76, 90];
        let authorization = [29, 31, 53];
        for code in ErrorCode::every() {
            let stop = QueueStopReason::Rejected { offset: 42, code, message: String::new() };
            let end = QueueEnd { reason: stop, in_doubt: false, other_owner_until: None, unread_until: None };
            match on_queue_end(&end).expect("every rejection has an action") {
                ErrorAction::Proceed | ErrorAction::AwaitLease | ErrorAction::Missing { .. } => {
                    panic!("{code} is an error")
                }
                ErrorAction::Retry { .. } => assert!(retried.contains(&code.0), "{code} is retried"),
                ErrorAction::Fail { offset, .. } => {
                    assert_eq!(offset, 42);
                    assert!(failed.contains(&code.0), "{code} fails");
                }
                ErrorAction::Park { error, message } => {
                    let wanted = match code.0 {
                        18 => MirrorError::RecordTooLarge,
                        32 => MirrorError::IllegalState,
                        87 => MirrorError::UnsupportedMessageFormat,
                        code if authorization.contains(&code) => MirrorError::AuthorizationError,
                        code if retried.contains(&code) || failed.contains(&code) => panic!("{code} parks"),
                        _ => MirrorError::Unknown,
                    };
                    assert_eq!(error, wanted, "{code}");
                    assert!(message.contains(&code.to_string()), "{code} is not named: {message}");
                }
            }
        }
    }

    #[test]
    fn a_marker_that_an_old_message_format_refuses_names_the_config() {
        let gap = Gap::removed(1, 2, 0);
        let action = on_gap_refused(gap, Some(UNSUPPORTED_FOR_MESSAGE_FORMAT), "refused");
        assert!(
            matches!(action, ErrorAction::Park { message, .. } if message.contains("message.format.version"))
        );
    }

    /// Every fetch error leads to a new resume check. Only an authorization error needs an operator.
    #[test]
    fn every_fetch_error_code_has_an_action() {
        for code in ErrorCode::every() {
            match on_fetch_stop(&FetchStopReason::Rejected(code)) {
                ErrorAction::Park { error: MirrorError::AuthorizationError, message } => {
                    assert_eq!(code, ErrorCode::TOPIC_AUTHORIZATION_FAILED);
                    assert!(message.contains("grant READ"), "{message}");
                }
                ErrorAction::Retry { message } => {
                    assert_ne!(code, ErrorCode::TOPIC_AUTHORIZATION_FAILED);
                    assert!(message.contains(&code.to_string()), "{code} is not named: {message}");
                }
                other => panic!("{code}: {other:?}"),
            }
        }
    }

    #[test]
    fn a_foreign_write_is_distinguished_from_a_truncated_mirror() {
        let on = |expected, actual| {
            let stop = QueueStopReason::UnexpectedOffset { expected, actual };
            on_queue_end(&QueueEnd {
                reason: stop,
                in_doubt: true,
                other_owner_until: None,
                unread_until: None,
            })
            .expect("an action")
        };
        let ErrorAction::Retry { message } = on(100, 103) else { panic!("expected a retry") };
        assert!(message.contains("the batch for offset 100 was appended at offset 103"), "{message}");
        let ErrorAction::Fail { error: MirrorError::DestinationLogDiverged, offset: 90, .. } = on(100, 90)
        else {
            panic!("diverged")
        };
    }

    #[test]
    fn an_unmirrorable_batch_fails_with_its_offset_and_a_corrupt_one_is_retried() {
        let fails = |unmirrorable| match on_fetch_stop(&FetchStopReason::Unmirrorable(unmirrorable)) {
            ErrorAction::Fail { error, offset, .. } => (error, offset),
            other => panic!("{other:?}"),
        };
        let unreadable = UnmirrorableBatch::Unreadable { offset: 7, reason: "zstd".into() };
        assert_eq!(fails(unreadable), (MirrorError::UnsupportedMessageFormat, 7));
        let corrupt =
            FetchStopReason::Unmirrorable(UnmirrorableBatch::Corrupt { offset: 1, reason: "CRC".into() });
        assert!(matches!(on_fetch_stop(&corrupt), ErrorAction::Retry { .. }));
    }
}
