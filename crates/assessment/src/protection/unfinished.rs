//! Puts into words what a stop still owes its topic (ADR 28).

use std::sync::Arc;

use api_model::ProblemKind::{StepPending, StepRefused};
use api_model::limits::SUMMARY_NAMES_MAX;
use api_model::text::capped;
use api_model::{UnfinishedStop, text};
use catalog::unfinished::{Step, Unfinished};
use catalog::{Catalog, Link, MirrorTopic};

use super::Facts;
use super::checks::Outcome;
use super::finding::{Concern, Finding};

/// The number of refusals in a mirror's row. Those of ACLs and configs come first.
const REFUSALS_MAX: usize = 20;

/// Returns what a stopped topic of the link still lacks.
pub fn of_topic<'a>(catalog: &'a Catalog, link: &Link, topic: &Arc<str>) -> Option<&'a Unfinished> {
    catalog.unfinished_stop(&link.key(topic)).filter(|stop| stop.has_stopped).map(|stop| &stop.steps)
}

/// Describes the mirror's own stop, or else the stop of the mirror that it has replaced in a reversal.
pub fn row(catalog: &Catalog, link: &Link, mirror: &MirrorTopic) -> Option<UnfinishedStop> {
    let steps = if mirror.former_source.is_some() && mirror.stop.is_none() {
        let mut opposite = catalog.routes().opposite(link);
        opposite.find_map(|other| of_topic(catalog, other, &mirror.source_topic))?
    } else {
        of_topic(catalog, link, &mirror.name)?
    };
    let rest = |more| format!("the offsets of {more} more groups were refused");
    let refusals = capped(steps.refusals().map(str::to_owned), REFUSALS_MAX, rest);
    Some(UnfinishedStop {
        waiting_for: waiting_for(steps),
        refusals,
        lacks_only_offsets: !steps.concerns_producers(),
    })
}

/// Completes the phrase "The topic waits for", if a step is pending.
pub fn waiting_for(steps: &Unfinished) -> Option<String> {
    let mut parts = Vec::new();
    let mut groups = Vec::new();
    for (step, _) in steps.steps().filter(|(_, refusal)| refusal.is_none()) {
        match step {
            Step::Offsets { group } => groups.push(group),
            Step::Acls | Step::Configs => parts.push(format!("its {}", noun(step))),
        }
    }
    if !groups.is_empty() {
        parts.push(format!("the offsets of {}", text::groups(groups.iter(), SUMMARY_NAMES_MAX)));
    }
    (!parts.is_empty()).then(|| format!("the destination to accept {}", parts.join(" and ")))
}

/// Names the kinds of the refused steps. The text names no topic or group, so that many topics can share it.
pub fn refusal_summary(steps: &Unfinished) -> Option<String> {
    let refused = steps.steps().filter(|(_, refusal)| refusal.is_some());
    let mut nouns: Vec<_> = refused.map(|(step, _)| noun(step)).collect();
    nouns.dedup();
    (!nouns.is_empty())
        .then(|| format!("the mirror has stopped, but the topic lacks {}", nouns.join(" and ")))
}

fn noun(step: Step<'_>) -> &'static str {
    match step {
        Step::Acls => "ACLs",
        Step::Configs => "configs",
        Step::Offsets { .. } => "group offsets",
    }
}

/// These topics have stopped, so they change nothing about a stop of the others.
pub(super) fn of_link(Facts { catalog, link, .. }: Facts<'_>) -> Vec<Finding> {
    let found = catalog.unfinished_stops(&link.id).flat_map(|(topic, stop)| findings(topic, &stop.steps));
    found.map(|finding| finding.about_no_mirror().elsewhere()).collect()
}

pub(super) fn of_result(Facts { catalog, link, .. }: Facts<'_>, outcome: Outcome<'_>) -> Vec<Finding> {
    let mut found = Vec::new();
    if outcome.operation.is_some() {
        // A reversal removes the operation's mirrors from the link.
        for (topic, steps) in catalog.unfinished_in_operation(link) {
            found.extend(findings(topic, steps));
        }
        return found;
    }
    for MirrorTopic { name, .. } in outcome.stopped {
        found.extend(of_topic(catalog, link, name).into_iter().flat_map(|steps| findings(name, steps)));
    }
    found
}

/// Returns an error for each refused step, and a warning for each pending one.
fn findings(topic: &Arc<str>, steps: &Unfinished) -> impl Iterator<Item = Finding> {
    steps.steps().map(move |(step, refusal)| {
        let mut finding = match refusal {
            Some(refusal) => Finding::new(StepRefused, refusal),
            None => {
                Finding::new(StepPending, format!("the destination has not accepted the {} yet", noun(step)))
            }
        };
        finding.concern = Concern::Mirror;
        finding.owed = Some(noun(step));
        finding.topics = [topic].into_iter().collect();
        if let Step::Offsets { group } = step {
            finding.groups = [group].into_iter().collect();
        }
        finding
    })
}
