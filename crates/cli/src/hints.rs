//! Recovery hints for mirror errors. Each hint summarizes an entry of `docs/operations/failed-mirrors.md`.

use api_model::states::MirrorTopicError;

/// The hint for a mirror whose setup failed, regardless of the error.
pub const SETUP_FAILED_HINT: &str = "run 'lockstep mirror resume' to retry (not possible for an adoption), or run 'lockstep mirror delete' \
     to remove the mirror and keep the topic.";

/// Returns the recovery hint for an error that this version knows.
pub fn recovery_hint(error: &MirrorTopicError) -> Option<&'static str> {
    const FAIL_OVER_OR_RECREATE: &str = "to keep the mirrored records as an ordinary topic, run 'lockstep mirror failover'. To mirror the \
         source again from scratch, run 'lockstep mirror delete --delete-topic' and then 'lockstep mirror \
         create'.";
    Some(match error {
        MirrorTopicError::NoError | MirrorTopicError::Unknown(_) => return None,
        MirrorTopicError::SourceTopicMayBeDeleted => {
            "run 'lockstep mirror resume' when the source topic is back. To keep the mirrored records as \
             an ordinary topic, run 'lockstep mirror failover'."
        }
        MirrorTopicError::SourceTopicIdChanged
        | MirrorTopicError::SourcePartitionsDecreased
        | MirrorTopicError::UnexpectedTruncation
        | MirrorTopicError::UnsupportedMessageFormat
        | MirrorTopicError::ForeignWrite
        | MirrorTopicError::DestinationLogDiverged => FAIL_OVER_OR_RECREATE,
        MirrorTopicError::DestinationTopicChanged => {
            "the destination topic was deleted or recreated. Run 'lockstep mirror delete', which keeps any new \
             topic, and then 'lockstep mirror create'. If the new topic has records, give the mirror another name."
        }
        MirrorTopicError::RetentionGap | MirrorTopicError::GapFillRefused => {
            "run 'lockstep link update --config gap.fill=auto', then 'lockstep mirror resume'. A mirror that \
             was created with its own gap.fill must be deleted and created again instead."
        }
        MirrorTopicError::RecordTooLarge
        | MirrorTopicError::AuthorizationError
        | MirrorTopicError::MissingCapability => {
            "fix the error above. Lockstep retries automatically. To retry now, run 'lockstep mirror resume'."
        }
        MirrorTopicError::HeldForReaders => {
            "stop the named consumers until the mirror is ACTIVE, or run 'lockstep link update --config \
             gap.fill.prefix=record' to let them receive the fillers. Lockstep retries automatically."
        }
        MirrorTopicError::IllegalState | MirrorTopicError::Undetermined => {
            "fix the error above, then run 'lockstep mirror resume'."
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_error_has_its_row_in_the_documentation() {
        let page = include_str!("../../../docs/operations/failed-mirrors.md");
        for error in catalog::MirrorError::ALL {
            assert!(page.contains(&format!("| `{}` |", error.name())), "{}", error.name());
            assert!(recovery_hint(&error.name().into()).is_some(), "{}", error.name());
        }
        assert_eq!(recovery_hint(&MirrorTopicError::NoError), None);
    }
}
