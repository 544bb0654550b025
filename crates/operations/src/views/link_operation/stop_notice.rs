//! Announces the topics that have stopped while their operation still runs, because their clients may be down meanwhile.

use api_model::ProblemKind::{StepPending, StepRefused};
use api_model::limits::LISTED_MAX;
use api_model::{OperationState, OperationSummary, text};
use assessment::protection::{self, Facts, unfinished};
use catalog::MirrorTopic;
use catalog::link_operation::{LinkOperation, Phase};

pub(super) fn of(
    facts: Facts<'_>,
    operation: &LinkOperation,
    summary: &OperationSummary,
    stopped: &[&MirrorTopic],
) -> Option<String> {
    let Facts { catalog, link, .. } = facts;
    let is_stopping =
        operation.kind.stops_mirrors() && matches!(operation.phase, Phase::Running | Phase::Ended { .. });
    if !is_stopping || summary.state != OperationState::Running {
        return None;
    }
    let owed = |mirror: &MirrorTopic| unfinished::of_topic(catalog, link, &mirror.name);
    let mut open = stopped.to_vec();
    open.retain(|mirror| owed(mirror).is_none_or(|steps| !steps.concerns_producers()));
    if open.is_empty() {
        return None;
    }
    let subject = match (open.len(), operation.topics.len()) {
        (1, 1) => "The topic is".to_owned(),
        (count, total) if count == total => format!("All {total} topics are"),
        (count, total) => {
            let verb = if count == 1 { "is" } else { "are" };
            format!("Of {total} topics, {} {verb}", named(&open))
        }
    };
    let destination = &link.destination;
    let mut risks = protection::of_link_stop(facts, operation, &open, true).to_row(link).risks;
    // The steps that are still owed concern other topics, or only consumers.
    risks.retain(|risk| ![StepPending.code(), StepRefused.code()].contains(&risk.code.as_str()));
    let mut notice = match risks.iter().find(|risk| risk.may_prevent_writes()) {
        Some(risk) => format!(
            "{subject} no longer mirrored to '{destination}', but producers may be refused there: {}.",
            risk.message.trim_end_matches('.')
        ),
        None => format!("{subject} writable on '{destination}' now."),
    };
    let mut without_offsets = open;
    without_offsets.retain(|mirror| owed(mirror).is_some());
    if !without_offsets.is_empty() {
        notice.push_str(&format!(
            " The consumers of {} must still wait for their offsets.",
            named(&without_offsets)
        ));
    }
    if summary.stops_are_final {
        notice.push_str(" The promotion can no longer be cancelled.");
    }
    if operation.back.is_some() && operation.is_running() {
        notice.push_str(
            " Clients need not wait for the reversal, but nothing protects their new records until it ends.",
        );
    }
    Some(notice)
}

fn named(mirrors: &[&MirrorTopic]) -> String {
    text::named("topic", mirrors.iter().map(|mirror| &mirror.name), LISTED_MAX)
}
