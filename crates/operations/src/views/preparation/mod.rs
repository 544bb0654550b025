//! Describes the topics of a link that wait for prepared directories, and writes their script.

mod script;

use std::collections::BTreeMap;

use api_model::{PreparationRow, PreparationState, PreparationTopic, UnpreparedPartitionRow};
use assessment::snapshot::FleetSnapshot;
use assessment::wording::format_partition_list;
use catalog::link_operation::TopicState;
use catalog::preparation::{PreparationPhase, UnpreparedPartition};
use catalog::risks::RiskKind;
use catalog::{Catalog, Link, MirrorStatus, MirrorTopic};

pub use self::script::script;

/// `has_unseen_topics` is true if auto-create may still add topics that exist now.
pub fn row(
    catalog: &Catalog,
    link: &Link,
    snapshot: &FleetSnapshot,
    has_unseen_topics: bool,
) -> PreparationRow {
    use PreparationState::*;
    let topics = Vec::from_iter(link.mirrors.values().filter_map(|mirror| topic(link, mirror, snapshot)));
    let has = |state: PreparationState| topics.iter().any(|topic| topic.state == state);
    let expects_topics = link.is_preparing && (has_unseen_topics || has_due_failbacks(catalog, link));
    let busy = expects_topics || [Measuring, Creating, Deleting].into_iter().any(has);
    let mut warnings = Vec::new();
    if expects_topics || (link.is_preparing && link.risks.contains_key(&RiskKind::TopicNotMirrored)) {
        warnings.push(format!(
            "some selected topics may have no mirror yet, and a mirror that is added after --continue is filled; \
             see 'lockstep link describe {}'",
            link.name
        ));
    }
    for back in catalog.routes().opposite(link) {
        if back.mirrors.values().any(|mirror| mirror.awaits_preparation()) {
            let name = &back.name;
            let destination = &back.destination;
            warnings.push(format!(
                "topics wait on the reverse link; see 'lockstep link prepare {name} --cluster {destination}'"
            ));
        }
    }
    let Link { name, destination, .. } = link;
    let mut next_steps = Vec::new();
    if busy {
        next_steps.push(format!(
            "To see the result, run: lockstep link prepare {name} --cluster {destination} --wait"
        ));
    } else if has(Unprepared) {
        next_steps.extend([
            format!(
                "To delete the empty UNPREPARED topics and prepare them again, run: lockstep link prepare {name} \
                 --cluster {destination} --again --wait"
            ),
            format!("To fill them instead, run: lockstep link prepare {name} --cluster {destination} --fill"),
        ]);
    } else if has(Waiting) {
        next_steps.extend([
            script_step(link),
            format!(
                "On every broker of '{destination}', as the broker's user, run: sh prepare.sh LOG_DIR..."
            ),
            format!("Then run: lockstep link prepare {name} --cluster {destination} --continue --wait"),
        ]);
    } else if has(Interrupted) {
        next_steps.push("Resume or delete the INTERRUPTED mirrors.".to_owned());
    } else if !topics.is_empty() {
        next_steps.push(format!(
            "If you have not done so, run this on every broker of '{destination}': sh prepare.sh --clean LOG_DIR..."
        ));
    } else if !link.is_preparing {
        next_steps.push(format!(
            "To prepare a topic that is already being filled, run 'lockstep link prepare {name} --begin', delete its \
             mirror with the topic, and create the mirror again."
        ));
    }
    PreparationRow {
        holds_new_topics: link.is_preparing,
        busy,
        topics,
        warnings,
        next_steps,
        ..PreparationRow::default()
    }
}

pub fn script_step(Link { name, destination, .. }: &Link) -> String {
    format!(
        "To write the script for the waiting topics, run: lockstep link prepare {name} --cluster {destination} --script prepare.sh"
    )
}

fn has_due_failbacks(catalog: &Catalog, back: &Link) -> bool {
    let links = catalog.links.values();
    links
        .filter_map(|link| {
            link.running_operation().filter(|running| running.receiving_link(link) == Some(&back.id))
        })
        .any(|operation| operation.topics.values().any(|topic| topic.state == TopicState::FailbackDue))
}

fn topic(link: &Link, mirror: &MirrorTopic, snapshot: &FleetSnapshot) -> Option<PreparationTopic> {
    // A topic that keeps its records has no prefix to fill.
    if mirror.existing_topic().is_some() {
        return None;
    }
    let preparation = mirror.preparation.as_ref()?;
    let is_set_up = mirror.producer.is_some();
    let mut message =
        snapshot.waiting_for(&link.key(&mirror.name)).map(|what| format!("it waits for: {what}"));
    let mut unprepared_partitions = Vec::new();
    let state = match &preparation.phase {
        PreparationPhase::Waiting => PreparationState::Waiting,
        PreparationPhase::Unprepared { partitions, .. } => {
            message = Some(describe_unprepared(partitions));
            for &UnpreparedPartition { partition, broker, offset } in partitions {
                unprepared_partitions.push(UnpreparedPartitionRow { partition, broker, offset });
            }
            PreparationState::Unprepared
        }
        PreparationPhase::Prepared => PreparationState::Prepared,
        // This topic has never waited.
        PreparationPhase::Filling if preparation.start_offsets.is_empty() => return None,
        PreparationPhase::Filling if is_set_up => PreparationState::Filling,
        _ if link.is_paused() || mirror.status != MirrorStatus::PendingMirror => {
            let failure = mirror.first_failure().map(|(_, failure)| failure.message.clone());
            message = Some(failure.unwrap_or_else(|| "mirroring is paused".to_owned()));
            PreparationState::Interrupted
        }
        PreparationPhase::Measuring => PreparationState::Measuring,
        PreparationPhase::Creating | PreparationPhase::Filling => PreparationState::Creating,
        PreparationPhase::Deleting { .. } => PreparationState::Deleting,
    };
    Some(PreparationTopic {
        mirror_topic_name: mirror.name.to_string(),
        state,
        start_offsets: preparation.start_offsets.clone(),
        unprepared_partitions,
        message,
    })
}

fn describe_unprepared(partitions: &[UnpreparedPartition]) -> String {
    let mut by_broker: BTreeMap<i32, Vec<u32>> = BTreeMap::new();
    for found in partitions {
        by_broker.entry(found.broker).or_default().push(found.partition);
    }
    let each = by_broker.iter().filter_map(|(broker, partitions)| {
        Some(format!("broker {broker} was not prepared for {}", format_partition_list(partitions)?))
    });
    Vec::from_iter(each).join("; ")
}
