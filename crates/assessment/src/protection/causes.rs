//! Decides which problems follow from another. A problem without a rule here stands alone, and raises its own alert.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api_model::ProblemKind::{self, *};
use api_model::states::LinkState;
use catalog::Link;

use super::applications::FRESH_AT_OUTAGE_MS;
use super::finding::Finding;
use crate::snapshot::FleetSnapshot;

/// What a cause explains.
enum Reach {
    Nothing,
    OwnTopics,
    /// The link's cut, while it waits for a topic of the cause.
    Cut,
    /// The link's ordered offsets, which do not wait for a mirror that has failed.
    Offsets,
    Link,
}

/// The causes, in the order in which they are tried.
const CAUSES: [ProblemKind; 6] = [
    SourceUnavailable,
    ClusterUnusable,
    SourceTopicMissing,
    MirrorFailed,
    SourceTopicRecreated,
    TopicNotMirrored,
];

fn reach(cause: ProblemKind, kind: ProblemKind) -> Reach {
    match (cause, kind) {
        (SourceUnavailable | ClusterUnusable, Behind | CutOld | NotChecked | LossNotChecked) => Reach::Link,
        (SourceTopicMissing | MirrorFailed, Behind | OffsetsNotOrdered | NotChecked | MirrorNotReady) => {
            Reach::OwnTopics
        }
        (SourceTopicMissing | MirrorFailed, NotConsistent) => Reach::Link,
        (SourceTopicMissing, OffsetsOld) => Reach::Offsets,
        (SourceTopicMissing, CutOld) => Reach::Cut,
        (SourceTopicRecreated, TopicNotMirrored | AutoCreateFailed) => Reach::OwnTopics,
        (TopicNotMirrored, AutoCreateFailed) => Reach::OwnTopics,
        _ => Reach::Nothing,
    }
}

/// Returns true if the link has an outage, and something of this age was already old when that began.
pub(super) fn precedes_outage(link: &Link, snapshot: &FleetSnapshot, age_ms: i64) -> bool {
    snapshot.link_view(link).is_some_and(|(_, view)| {
        let age_before_ms = age_ms - (snapshot.taken_at_ms - view.since_ms);
        view.state != LinkState::Active && age_before_ms >= FRESH_AT_OUTAGE_MS
    })
}

/// Gives each finding its cause, if the list has that cause. Task errors and old offsets arrive with theirs.
pub(super) fn assign(link: &Link, findings: &mut [Finding]) {
    let mut causes: BTreeMap<ProblemKind, BTreeSet<Arc<str>>> = BTreeMap::new();
    for finding in findings.iter().filter(|finding| CAUSES.contains(&finding.kind)) {
        causes.entry(finding.kind).or_default().extend(finding.topics.first.iter().cloned());
    }
    let holds_cut = |topic: &Arc<str>| {
        link.mirrors
            .get(topic)
            .is_some_and(|mirror| mirror.cut.sealed.is_some() && mirror.first_failure().is_none())
    };
    let has_not_failed =
        |topic: &Arc<str>| link.mirrors.get(topic).is_some_and(|mirror| mirror.first_failure().is_none());
    for finding in findings.iter_mut().filter(|finding| !finding.is_independent) {
        let explains = |cause: &ProblemKind| {
            let Some(topics) = causes.get(cause) else { return false };
            let own = &finding.topics.first;
            match reach(*cause, finding.kind) {
                Reach::Nothing => finding.cause == Some(*cause),
                // The findings of a single mirror name no topic.
                Reach::OwnTopics if own.is_empty() => topics.is_empty(),
                Reach::OwnTopics => own.iter().all(|topic| topics.contains(topic)),
                Reach::Cut => topics.iter().any(holds_cut),
                Reach::Offsets => topics.iter().any(has_not_failed),
                Reach::Link => true,
            }
        };
        finding.cause = CAUSES.into_iter().find(explains);
    }
    explain_hidden_groups(findings);
}

/// The offset sync fails for a hidden group that it has synced before. That error has the fix, and raises the alert.
fn explain_hidden_groups(findings: &mut [Finding]) {
    let refusals = findings.iter().filter(|finding| finding.kind == NotAuthorized);
    let refused: BTreeSet<Arc<str>> = refusals.flat_map(|finding| finding.groups.first.clone()).collect();
    for finding in findings {
        if finding.kind == GroupsHidden && finding.has_only_groups(|group| refused.contains(group)) {
            finding.cause = Some(NotAuthorized);
        }
    }
}
