//! What to do next about whatever stopped a partition's run. Pure: every broker error code and
//! every obstacle has its answer here, and nowhere else.

use catalog::MirrorError;
use kafka::ErrorCode;
use kafka::cut::{Gap, Obstacle};

use crate::fetcher::FetchStop;
use crate::lane::{LaneEnd, LaneStop};

/// What comes after a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// A step is done: look again at once, the next one follows.
    Proceed,
    /// Look at both logs again: they tell where to go on.
    Retry { message: String },
    /// What comes next isn't guarded: look again when this node holds a lease.
    AwaitLease,
    /// A cluster says that it has no such topic: retry for a limited time, and say so meanwhile.
    Missing { error: MirrorError, message: String },
    /// Time, a setting or a grant can cure it: retry at leisure, and say so meanwhile.
    Park { error: MirrorError, message: String },
    /// A person must decide.
    Fail { error: MirrorError, offset: i64, message: String },
}

/// On how a lane ended. `None`: it was closed on purpose.
pub fn on_lane_end(end: &LaneEnd) -> Option<Verdict> {
    Some(match &end.stop {
        LaneStop::Closed => return None,
        LaneStop::Quieted
        | LaneStop::HeldBack
        | LaneStop::Unproven
        | LaneStop::WantsMeans
        | LaneStop::MayLackKeys { .. }
        | LaneStop::JoinedRefused { .. } => Verdict::Proceed,
        // The next look makes room for it.
        LaneStop::GapInDoubt { .. } | LaneStop::OverLimit { .. } => {
            Verdict::Retry { message: end.to_string() }
        }
        LaneStop::GapRefused { gap, code } => on_gap_refused(*gap, *code, &end.to_string()),
        LaneStop::NoLease | LaneStop::AnotherOwner => Verdict::AwaitLease,
        LaneStop::OutOfOrder { .. } => Verdict::Retry { message: end.to_string() },
        LaneStop::Lost { .. } => Verdict::Retry { message: end.to_string() },
        LaneStop::TooLarge { .. } => Verdict::Park {
            error: MirrorError::RecordTooLarge,
            message: format!(
                "{end}; raise socket.request.max.bytes of the destination's brokers and restart them"
            ),
        },
        // Something else wrote. Nothing more of ours is under way: the look that comes next tells
        // what is whose, and fails the partition.
        LaneStop::Displaced { expected, given } if given > expected => {
            Verdict::Retry { message: format!("{end}: the mirror holds an unexpected write") }
        }
        LaneStop::Displaced { expected, given } => Verdict::Fail {
            error: MirrorError::DestinationLogDiverged,
            offset: *given,
            message: format!(
                "the mirror lost what it had acknowledged: our batch for offset {expected} was given offset {given} \
                 (an unclean leader election at the destination does this)"
            ),
        },
        LaneStop::Retimed { offset } => Verdict::Fail {
            error: MirrorError::DestinationLogDiverged,
            offset: *offset,
            message: format!(
                "{end}, and not the source's: somebody has set message.timestamp.type=LogAppendTime on the mirror topic; \
                 mirror it anew"
            ),
        },
        LaneStop::Refused { offset, code, .. } => on_produce_error(*code, *offset, end.to_string()),
    })
}

/// A right that was refused may be granted; a key that says so is a person's choice.
fn on_gap_refused(gap: Gap, code: Option<ErrorCode>, message: &str) -> Verdict {
    let error = MirrorError::GapFillRefused;
    match code {
        Some(_) => Verdict::Park {
            error,
            message: format!(
                "{message}; grant CLUSTER_ACTION (or ALTER, from Kafka 3.8 on) on the cluster at the destination, or set \
                 gap.fill=record, which keeps them with empty records that consumers see"
            ),
        },
        None => Verdict::Fail {
            error,
            offset: gap.from,
            message: format!(
                "{message} (transactions, compaction or retention), and gap.fill=fail; set gap.fill=auto and resume \
                 the mirror"
            ),
        },
    }
}

/// On an error code in a Produce response.
fn on_produce_error(code: ErrorCode, offset: i64, message: String) -> Verdict {
    match code {
        // Leadership, replication, memory of our producer id: the log end tells where to go on.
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
        | ErrorCode::CORRUPT_MESSAGE => Verdict::Retry { message },
        ErrorCode::RECORD_LIST_TOO_LARGE => Verdict::Park {
            error: MirrorError::RecordTooLarge,
            message: format!("{message}; raise segment.bytes of the mirror topic, and of its source"),
        },
        ErrorCode::TOPIC_AUTHORIZATION_FAILED
        | ErrorCode::CLUSTER_AUTHORIZATION_FAILED
        | ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED => Verdict::Park {
            error: MirrorError::AuthorizationError,
            message: format!("{message}; grant WRITE on the mirror topic at the destination"),
        },
        ErrorCode::INVALID_TIMESTAMP => Verdict::Park {
            error: MirrorError::IllegalState,
            message: format!(
                "{message}; widen message.timestamp.before.max.ms and .after.max.ms at the destination"
            ),
        },
        ErrorCode::INVALID_PRODUCER_EPOCH | ErrorCode::PRODUCER_FENCED => Verdict::Fail {
            error: MirrorError::IllegalState,
            offset,
            message: format!("{message}; this mirror was fenced: another owner or a promotion took over"),
        },
        // Records without a key were ruled out after the first refusal (`partition/keyless.rs`).
        ErrorCode::INVALID_RECORD => Verdict::Park {
            error: MirrorError::UnsupportedMessageFormat,
            message: format!(
                "{message}; check what the destination's brokers validate in this topic's records. Lockstep retries \
                 automatically"
            ),
        },
        UNSUPPORTED_FOR_MESSAGE_FORMAT | UNSUPPORTED_COMPRESSION_TYPE => {
            Verdict::Fail { error: MirrorError::UnsupportedMessageFormat, offset, message }
        }
        _ => Verdict::Park { error: MirrorError::Unknown, message },
    }
}

const UNSUPPORTED_FOR_MESSAGE_FORMAT: ErrorCode = ErrorCode(43);
const UNSUPPORTED_COMPRESSION_TYPE: ErrorCode = ErrorCode(76);

/// On how fetching stopped.
pub fn on_fetch_stop(stop: &FetchStop) -> Verdict {
    match stop {
        FetchStop::Filled => Verdict::Proceed,
        FetchStop::Borrows => Verdict::Park {
            error: MirrorError::AuthorizationError,
            message: format!(
                "{stop}, and its source deletes nothing: no record comes before the topic config sync has given it its own \
                 back; grant ALTER_CONFIGS on the mirror topic at the destination, or see 'lockstep link task list'"
            ),
        },
        FetchStop::Refused(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => Verdict::Park {
            error: MirrorError::AuthorizationError,
            message: format!("{stop}; grant READ on the source topic at the source"),
        },
        // Out of range, recreated, moved: the next look at both logs tells which, with numbers.
        FetchStop::Refused(_) | FetchStop::Lost { .. } => Verdict::Retry { message: stop.to_string() },
        FetchStop::Obstacle(obstacle) => on_obstacle(obstacle),
    }
}

/// On what the source log holds that can't be mirrored as it is. Nothing is ever guessed.
fn on_obstacle(obstacle: &Obstacle) -> Verdict {
    let unsupported = |offset: i64, what: String| Verdict::Fail {
        error: MirrorError::UnsupportedMessageFormat,
        offset,
        message: format!("{what}; this version of lockstep can't mirror that exactly"),
    };
    match obstacle {
        Obstacle::Corrupt { offset, reason } => Verdict::Retry {
            message: format!("the source sent a corrupt batch at offset {offset}: {reason}"),
        },
        Obstacle::OldFormat { offset, magic } => unsupported(
            *offset,
            format!("the batch at offset {offset} has message format {magic}, before 0.11"),
        ),
        Obstacle::Unreadable { offset, reason } => unsupported(
            *offset,
            format!(
                "the records of the batch at offset {offset}, which must be re-encoded, can't be read: {reason}"
            ),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A code that isn't in a table has the table's last answer, and so has one that comes to be.
    #[test]
    fn every_produce_error_code_has_a_verdict() {
        let retried = [2, 3, 5, 6, 7, 19, 20, 45, 46, 56, 59, 74];
        let failed = [43, 47, 76, 90];
        let authorization = [29, 31, 53];
        for code in ErrorCode::every() {
            let stop = LaneStop::Refused { offset: 42, code, message: String::new() };
            let end = LaneEnd { stop, in_doubt: false, others_until: None, unread_until: None };
            match on_lane_end(&end).expect("a refusal has a verdict") {
                Verdict::Proceed | Verdict::AwaitLease | Verdict::Missing { .. } => {
                    panic!("{code} is an error")
                }
                Verdict::Retry { .. } => assert!(retried.contains(&code.0), "{code} is retried"),
                Verdict::Fail { offset, .. } => {
                    assert_eq!(offset, 42);
                    assert!(failed.contains(&code.0), "{code} fails");
                }
                Verdict::Park { error, message } => {
                    let wanted = match code.0 {
                        18 => MirrorError::RecordTooLarge,
                        32 => MirrorError::IllegalState,
                        87 => MirrorError::UnsupportedMessageFormat,
                        code if authorization.contains(&code) => MirrorError::AuthorizationError,
                        code if retried.contains(&code) || failed.contains(&code) => panic!("{code} parks"),
                        _ => MirrorError::Unknown,
                    };
                    assert_eq!(error, wanted, "{code}");
                    assert!(message.contains(&code.to_string()), "{code} isn't named: {message}");
                }
            }
        }
    }

    /// The source is asked again, by a look at both logs; only a missing grant is a person's.
    #[test]
    fn every_fetch_error_code_has_a_verdict() {
        for code in ErrorCode::every() {
            match on_fetch_stop(&FetchStop::Refused(code)) {
                Verdict::Park { error: MirrorError::AuthorizationError, message } => {
                    assert_eq!(code, ErrorCode::TOPIC_AUTHORIZATION_FAILED);
                    assert!(message.contains("grant READ"), "{message}");
                }
                Verdict::Retry { message } => {
                    assert_ne!(code, ErrorCode::TOPIC_AUTHORIZATION_FAILED);
                    assert!(message.contains(&code.to_string()), "{code} isn't named: {message}");
                }
                other => panic!("{code}: {other:?}"),
            }
        }
    }

    #[test]
    fn a_foreign_write_is_told_from_a_lost_log_end() {
        let on = |expected, given| {
            let stop = LaneStop::Displaced { expected, given };
            on_lane_end(&LaneEnd { stop, in_doubt: true, others_until: None, unread_until: None })
                .expect("verdict")
        };
        let Verdict::Retry { message } = on(100, 103) else { panic!("looked at") };
        assert!(message.contains("offset 100 was given place 103"), "{message}");
        let Verdict::Fail { error: MirrorError::DestinationLogDiverged, offset: 90, .. } = on(100, 90) else {
            panic!("diverged")
        };
    }

    #[test]
    fn what_is_not_plain_data_fails_with_its_offset_and_corruption_is_read_again() {
        let fails = |obstacle| match on_fetch_stop(&FetchStop::Obstacle(obstacle)) {
            Verdict::Fail { error, offset, .. } => (error, offset),
            other => panic!("{other:?}"),
        };
        let unreadable = Obstacle::Unreadable { offset: 7, reason: "zstd".into() };
        assert_eq!(fails(unreadable), (MirrorError::UnsupportedMessageFormat, 7));
        let old = Obstacle::OldFormat { offset: 7, magic: 1 };
        assert_eq!(fails(old), (MirrorError::UnsupportedMessageFormat, 7));
        let corrupt = FetchStop::Obstacle(Obstacle::Corrupt { offset: 1, reason: "CRC".into() });
        assert!(matches!(on_fetch_stop(&corrupt), Verdict::Retry { .. }));
    }
}
