//! Describes a rescue that has started.

use std::collections::BTreeSet;

use actors::lifecycle::rescue::{TASK, restored};
use api_model::limits::MESSAGE_NAMES_MAX;
use api_model::{OperationState, RescueRow, RescuedTopicRow, text};
use assessment::snapshot::FleetSnapshot;
use catalog::rescue::{Rescue, RescueState};
use catalog::{Catalog, Link, MirrorKey, MirrorStatus};

use super::link_operation::source_name;

pub fn state(rescue: &Rescue) -> OperationState {
    let has_failed = || rescue.topics.values().any(|topic| matches!(topic.state, RescueState::Failed(_)));
    match rescue.ended_at_ms {
        None => OperationState::Running,
        Some(_) if rescue.dropped_positions > 0 || has_failed() => OperationState::Failed,
        Some(_) => OperationState::Done,
    }
}

pub fn row(catalog: &Catalog, link: &Link, rescue: &Rescue, snapshot: &FleetSnapshot) -> RescueRow {
    let mut row = RescueRow {
        number: Some(rescue.number),
        ..RescueRow::new(state(rescue), source_name(catalog, link))
    };
    let awaited = rescue.awaited_groups();
    let is_copied = |source_topic: &str| {
        restored(catalog, rescue, source_topic).is_some_and(|mirror| mirror.status == MirrorStatus::Active)
    };
    for (name, topic) in &rescue.topics {
        let (state, detail) = match &topic.state {
            RescueState::Done => {
                (OperationState::Done, "the source has the topic, and its mirror runs".to_owned())
            }
            RescueState::Failed(why) => (OperationState::Failed, why.to_string()),
            RescueState::Running
                if is_copied(&topic.source_topic)
                    && let Some(groups) = awaited.get(&**name) =>
            {
                let groups = text::groups(groups.iter(), MESSAGE_NAMES_MAX);
                (OperationState::Running, format!("opens once {groups} can be given the former positions"))
            }
            RescueState::Running => {
                let key =
                    rescue.back.clone().map(|link| MirrorKey { link, topic: topic.source_topic.clone() });
                let wait = key.and_then(|key| snapshot.waiting_for(&key));
                (
                    OperationState::Running,
                    wait.map_or_else(|| "is being copied".to_owned(), |wait| format!("waits for {wait}")),
                )
            }
        };
        row.topics.push(RescuedTopicRow {
            mirror_topic_name: name.to_string(),
            source_topic_name: topic.source_topic.to_string(),
            state,
            detail,
            regained_offsets: None,
            copied_offsets: None,
        });
    }
    if rescue.dropped_positions > 0 {
        row.obstacles.push(format!(
            "{} could not be restored",
            text::counted(rescue.dropped_positions, "group position")
        ));
    }
    if rescue.ended_at_ms.is_some() {
        return row;
    }
    let mut running =
        rescue.running_topics().map(|(_, topic)| restored(catalog, rescue, &topic.source_topic)).peekable();
    row.awaits_preparation = running.peek().is_some()
        && running.all(|mirror| mirror.is_some_and(|mirror| mirror.awaits_preparation()));
    let observed = snapshot.link(link);
    row.obstacles.extend(
        super::task(TASK, link, observed.as_ref()).errors.into_iter().map(|error| error.error_message),
    );
    let groups = BTreeSet::from_iter(rescue.positions.keys().map(|key| &key.group));
    if !groups.is_empty() {
        row.warnings.push(format!(
            "do not start the consumers of {} until the rescue has ended",
            text::groups(groups.iter(), MESSAGE_NAMES_MAX)
        ));
    }
    row
}
