//! Finds the risks of applications that write their results or their state to Kafka.

use std::collections::BTreeSet;

use api_model::ProblemKind::{
    ClusterUnusable, OffsetsNotOrdered, OffsetsOld, PossibleApplicationState, PurgesNotFollowed,
    SourceUnavailable, StatefulApplication,
};
use api_model::Subject;
use api_model::states::LinkState;
use catalog::ordering::Membership;
use catalog::stop::StopKind;
use catalog::{Capability, Link, MirrorStatus, MirrorTopic};
use data_path::config::log_starts;
use data_path::status::registry::LOG_STARTS_TASK;

use super::finding::Finding;
use super::transactions::WARNING_FROM_MS;
use super::{BEHIND_FROM_MS, Facts, checks, loss};

/// An outage explains the age of offsets that were younger than this when a node noticed it, which can take a minute.
pub(super) const FRESH_AT_OUTAGE_MS: i64 = 2 * BEHIND_FROM_MS;

/// Returns the risks that a failover of this mirror has for applications.
pub(super) fn of_mirror(mirror: &MirrorTopic) -> impl Iterator<Item = Finding> {
    not_ordered(mirror).into_iter().chain(known_state(mirror))
}

/// A new mirror is outside the order at revision 0, and joins it with revision 1.
fn is_in_first_copy(mirror: &MirrorTopic) -> bool {
    let ordering = mirror.ordering;
    matches!((ordering.membership, ordering.revision), (Membership::Outside, 0) | (Membership::Joining, 1))
        && mirror.stop.is_none()
        && mirror.status != MirrorStatus::Paused
        && mirror.first_failure().is_none()
        && loss::expired(mirror) == 0
}

fn not_ordered(mirror: &MirrorTopic) -> Option<Finding> {
    if is_in_first_copy(mirror) {
        let detail = "the first copy has not finished, so a failover now could make a group skip work";
        let mut finding = Finding::new(OffsetsNotOrdered, detail);
        finding.circumstances.is_first_copy = true;
        return Some(finding);
    }
    let cause = match mirror.ordering.membership {
        Membership::Member if loss::expired(mirror) > 0 && !mirror.is_repartition_topic() => {
            "the source deleted records before they were mirrored"
        }
        Membership::Unordered | Membership::Member => return None,
        Membership::Outside if loss::expired(mirror) > 0 => {
            "offsets do not wait for a mirror that fills an expired range, or is paused, failed or stopped"
        }
        Membership::Outside => {
            "offsets do not wait for a mirror that is paused, failed, stopped or in its first copy"
        }
        Membership::Joining => {
            "the link has not caught up since the mirror started, resumed or skipped deleted records"
        }
    };
    Some(Finding::new(OffsetsNotOrdered, format!("a group can skip work after a failover, because {cause}")))
}

/// The groups of the stopping mirrors can have their results in any other mirror.
pub(super) fn unordered_beside(facts: Facts<'_>, stopping: &[&MirrorTopic], _: StopKind) -> Vec<Finding> {
    let selected = BTreeSet::from_iter(stopping.iter().map(|mirror| &mirror.name));
    let others = facts.link.mirrors.values().filter(|mirror| !selected.contains(&mirror.name));
    others.flat_map(|mirror| checks::of_topic(&mirror.name, Vec::from_iter(not_ordered(mirror)))).collect()
}

/// An application's topics can have any name.
pub(super) fn possible_state(link: &Link, kind: StopKind) -> Option<Finding> {
    (kind == StopKind::FailOver && link.mirrors.len() > 1).then(|| Finding {
        kind: PossibleApplicationState,
        ..stateful("an application that keeps its state in Kafka", link.orders_offsets())
    })
}

/// A finished wave is only a notice, so its effect on the link's ordered offsets needs a risk of its own.
pub(super) fn unordered_wave(mirror: &MirrorTopic) -> Option<Finding> {
    let detail = "a group can skip work after a failover, because the source topic may have records that its wave has not \
         copied; if no application needs them, delete the stopped mirror, which keeps its topic";
    let is_unordered = mirror.is_promoted_in_wave() && mirror.ordering.withdraws_promise();
    is_unordered.then(|| Finding::new(OffsetsNotOrdered, detail))
}

/// Recognises the state of an application by the names that Kafka Streams gives its topics, and by the usual names
/// of Kafka Connect's `offset.storage.topic`.
fn known_state(mirror: &MirrorTopic) -> Option<Finding> {
    let name = &*mirror.source_topic;
    if name.ends_with("-changelog") || name.ends_with("-repartition") {
        let is_ordered = mirror.ordering.membership != Membership::Unordered;
        return Some(stateful("a Kafka Streams application that keeps its state here", is_ordered));
    }
    // A Connect source keeps its positions in a topic, which waits for no other.
    may_hold_connect_offsets(mirror)
        .then(|| stateful("a Kafka Connect source that keeps its state here", false))
}

pub fn may_hold_connect_offsets(mirror: &MirrorTopic) -> bool {
    mirror.source_topic.contains("offset")
        && (mirror.source_topic.contains("connect") || mirror.is_compact_only())
}

fn stateful(application: &str, is_ordered: bool) -> Finding {
    let (verb, cause) = match is_ordered {
        true => (
            "repeat",
            "its offsets are older than its state, unless a consistent cut has its transactions; it can also skip work in \
             some cases that are not detected",
        ),
        false => ("skip and repeat", "its topics and offsets stop at different moments"),
    };
    Finding::new(
        StatefulApplication,
        format!("{application} can {verb} work after a failover, because {cause}"),
    )
}

/// Returns the running mirrors of repartition topics from which nothing deletes records.
pub(super) fn growing(Facts { catalog, link, snapshot }: Facts<'_>) -> Option<Finding> {
    let observed = snapshot.links.get(&link.id);
    let problems = observed.into_iter().flat_map(|observed| observed.problems_of(LOG_STARTS_TASK));
    let errors: Vec<_> = problems.filter(|problem| problem.kind == PurgesNotFollowed).collect();
    let has_error = |mirror: &MirrorTopic| {
        errors.iter().any(|error| !matches!(&error.subject, Subject::Topic(topic) if *topic != mirror.name))
    };
    let capabilities = catalog.capabilities_of(&link.destination_cluster_id);
    let lack = capabilities.explain("the destination", Capability::DeleteRecords);
    let purged =
        link.mirrors.values().filter(|mirror| mirror.is_repartition_topic() && mirror.stop.is_none());
    let topics = purged
        .filter(|mirror| lack.is_some() || !log_starts::follows(link, mirror) || has_error(mirror))
        .map(|mirror| &mirror.name);
    let cause = lack.as_ref().or(errors.first().map(|error| &error.detail));
    let mut detail =
        "the mirror grows without limit, because it does not follow the purges of Kafka Streams".to_owned();
    detail.extend(cause.map(|cause| format!(": {cause}")));
    Finding::new(PurgesNotFollowed, detail).about(topics)
}

/// Returns the age of the link's ordered offsets if it is known, and the risk of old ones.
pub(super) fn offsets_age(Facts { link, snapshot, .. }: Facts<'_>) -> (Option<i64>, Option<Finding>) {
    let states = snapshot.links.get(&link.id).and_then(|observed| observed.group_states.as_ref());
    // The offsets of a hidden group can have any age.
    if !link.orders_offsets() || super::link::hidden_groups(link).is_some() {
        return (None, None);
    }
    let Some(states) = states else { return (None, None) };
    if states
        .transaction_wait_ms
        .is_some_and(|wait_ms| wait_ms.max(states.age_ms.unwrap_or(0)) < WARNING_FROM_MS)
    {
        return (if states.is_age_unknown { None } else { states.age_ms }, None);
    }
    let cause = snapshot.link_view(link).and_then(|(_, view)| {
        let age_before_ms = states.age_ms.unwrap_or(0) - (snapshot.taken_at_ms - view.since_ms);
        let outage = if view.source_available { ClusterUnusable } else { SourceUnavailable };
        (view.state != LinkState::Active && age_before_ms < FRESH_AT_OUTAGE_MS).then_some(outage)
    });
    let old = |age| {
        let detail =
            format!("the synced group offsets are {age}, and a failover repeats the work since then");
        Finding { cause, ..Finding::new(OffsetsOld, detail) }
    };
    match states.is_age_unknown {
        true => (None, Some(old("of unknown age"))),
        false => {
            (states.age_ms, (states.age_ms >= Some(BEHIND_FROM_MS)).then(|| old("more than a minute old")))
        }
    }
}
