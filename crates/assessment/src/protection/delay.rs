//! Describes the deletions that a link delays (ADR 38).

use api_model::ProblemKind::DeletionDelayed;
use api_model::limits::MESSAGE_NAMES_MAX;
use api_model::text;
use catalog::{Link, MirrorTopic};
use data_path::config::auto_create::is_superseded;
use data_path::config::log_starts::{follows_purges, replaces_copies};
use data_path::config::topic::delay;

use super::finding::Finding;
use crate::wording::rfc3339;

/// Deadlines are shown to the minute, so that the topics of one mistake share a risk.
fn minute(ms: i64) -> String {
    let time = rfc3339(ms).unwrap_or_default();
    format!("{}Z", time.get(.."2027-01-04T09:10".len()).unwrap_or(&time))
}

/// Says what the source has deleted, and for how long the destination keeps it.
pub fn describe(link: &Link, mirror: &MirrorTopic) -> Option<String> {
    let deadline = minute(link.deletion_deadline_ms(mirror)?);
    if mirror.source_deletion.is_some() {
        let what = if mirror.has_successor() { "deleted and created again" } else { "deleted" };
        return Some(format!("the source topic was {what}; {}", fate_of_copy(link, mirror)));
    }
    let delayed = &mirror.delayed;
    let mut causes = Vec::from_iter(delayed.config_changes.iter().map(delay::describe));
    if delayed.purged_offsets() > 0 {
        causes.push(format!("{} are deleted", text::counted(delayed.purged_offsets(), "offset")));
    }
    let mut detail = format!("at the source, {}", causes.join(", and "));
    if !delayed.unread.is_empty() {
        detail.push_str(&format!(
            ", of which {} may have skipped some",
            text::groups(delayed.unread.keys(), MESSAGE_NAMES_MAX)
        ));
    }
    Some(match !delayed.config_changes.is_empty() || follows_purges(link, mirror) {
        true => format!("{detail}; the mirror follows from {deadline} on"),
        false => format!(
            "{detail}; the mirror keeps them for its own retention, and this notice ends at {deadline}"
        ),
    })
}

/// Says what ends a kept copy by default.
pub(super) fn fate_of_copy(link: &Link, copy: &MirrorTopic) -> String {
    let is_replaced = copy.delayed.recreated_at_ms.is_some()
        && replaces_copies(link)
        && copy.reason_to_keep().is_none()
        && is_superseded(link, copy);
    match link.deletion_deadline_ms(copy).filter(|_| is_replaced) {
        _ if link.is_rescuing(&copy.name) => "a rescue is bringing the old topic back".to_owned(),
        _ if copy.delayed.is_unread_copy => {
            "the old copy stays, because a group has unread records in it".to_owned()
        }
        Some(deadline_ms) => {
            format!("the old copy gives way at {} if every group has read it", minute(deadline_ms))
        }
        None => "the copy stays".to_owned(),
    }
}

pub(super) fn of_running(link: &Link, mirror: &MirrorTopic) -> Option<Finding> {
    describe(link, mirror)
        .filter(|_| mirror.source_deletion.is_none())
        .map(|detail| Finding::new(DeletionDelayed, detail))
}
