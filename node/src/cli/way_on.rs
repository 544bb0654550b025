//! What to do about a mirror that has stopped with an error: the short form of `docs/operations/failed-mirrors.md`.

use catalog::MirrorError;

/// Whatever the error, of a mirror that was never set up.
pub const AFTER_SET_UP: &str = "'mirror delete' forgets the mirror, and leaves the topic; unless that was to be adopted, 'mirror resume' tries again";

/// By the name that the API gives.
pub fn way_on(error: &str) -> Option<&'static str> {
    MirrorError::EVERY.into_iter().find(|known| known.name() == error).map(of)
}

fn of(error: MirrorError) -> &'static str {
    const ANEW: &str = "'mirror failover' keeps what the mirror has, as an ordinary topic; 'mirror delete --delete-topic' and \
                        'mirror create' mirror the source anew";
    match error {
        MirrorError::SourceTopicMayBeDeleted => {
            "'mirror resume' when the source topic is back; 'mirror failover' keeps what the mirror has"
        }
        MirrorError::SourceTopicIdChanged
        | MirrorError::SourcePartitionsDecreased
        | MirrorError::UnexpectedTruncation
        | MirrorError::UnsupportedMessageFormat
        | MirrorError::ForeignWrite
        | MirrorError::DestinationLogDiverged => ANEW,
        MirrorError::DestinationTopicChanged => {
            "its topic was deleted, or made again: delete what stands there, then 'mirror delete' and 'mirror create' mirror the \
             source anew"
        }
        MirrorError::RetentionGap | MirrorError::GapFillRefused => {
            "'link update --config gap.fill=auto', then 'mirror resume'"
        }
        MirrorError::RecordTooLarge | MirrorError::AuthorizationError => {
            "mend what the message names; it is tried again by itself, or at once by 'mirror resume'"
        }
        MirrorError::IllegalState | MirrorError::Unknown => {
            "mend what the message names, then 'mirror resume'"
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_error_has_its_row_in_the_documentation() {
        let page = include_str!("../../../docs/operations/failed-mirrors.md");
        for error in MirrorError::EVERY {
            assert!(page.contains(&format!("| `{}` |", error.name())), "{}", error.name());
            assert_eq!(way_on(error.name()), Some(of(error)));
        }
        assert_eq!(way_on("NO_ERROR"), None);
    }
}
