//! Gives up a topic's failback or revert, which an operator requests by deleting the mirror that is not set up yet.
//!
//! A failback keeps the stopped mirror on the original link, so an ordinary deletion undoes it. A revert has replaced the
//! stopped mirror, which is the only record of where the logs diverged, so that mirror must return.

use catalog::audit::Change;
use catalog::events::LinkName;
use catalog::{Action, Catalog, Failure, Link, MirrorError, MirrorTopic};
use tokio::time::timeout;

use super::PROBE_TIMEOUT;
use crate::api::Api;

/// Returns the command that puts the stopped mirror back, as after any failed set-up of a revert. The catalog refuses it
/// if the set-up has ended meanwhile.
pub(super) fn revert_command(link: &Link, mirror: &MirrorTopic, at_ms: i64) -> Action {
    let message = "an operator has given up the topic's revert, so its mirror is STOPPED again".to_owned();
    let failure = Failure { error: MirrorError::IllegalState, offset: 0, message, at_ms };
    Action::FailMirror { mirror: link.key(&mirror.name), failure }
}

/// Returns the audit entry for [`revert_command`].
pub(super) fn revert_note(link: &Link, mirror: &MirrorTopic) -> Change {
    let description = format!("cancellation of the revert of topic '{}'", mirror.name);
    Change::OperationRequested { link: LinkName::of(link), description: description.into() }
}

/// Returns true if the destination still shows the topic that the mirror was to take over or delete.
pub(super) async fn has_former_topic(
    api: &Api,
    catalog: &Catalog,
    link: &Link,
    mirror: &MirrorTopic,
) -> bool {
    let Some(former) = &mirror.former_source else { return false };
    let Ok(destination) = api.clients.destination_for_changes(catalog, link) else { return false };
    let names = [&*mirror.name];
    let Ok(Ok(metadata)) = timeout(PROBE_TIMEOUT, destination.metadata(Some(&names))).await else {
        return false;
    };
    let Some(Ok(found)) = metadata.topics.get(&*mirror.name) else { return false };
    !found.topic_id.is_nil() && *found.topic_id.as_bytes() == former.topic.topic_id.0
}

/// Says what becomes of the topic.
pub(super) fn warning(link: &Link, mirror: &MirrorTopic, has_former_topic: bool) -> String {
    let topic = &mirror.name;
    let cluster = &link.destination;
    let effect = match mirror.is_reverting {
        true => format!("this gives up the revert of topic '{topic}', and puts its STOPPED mirror back"),
        false => format!("this gives up the failback of topic '{topic}', and lifts any write block on it"),
    };
    let state = if has_former_topic || mirror.existing_topic().is_some() {
        format!("Lockstep has not deleted the topic on '{cluster}'")
    } else {
        format!("The restore may already have deleted the topic on '{cluster}'")
    };
    format!("{effect}. {state}. Nothing protects the topic until you fail back or revert again")
}
