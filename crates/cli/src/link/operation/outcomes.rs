//! Formats what an operation does to its topics, so that the text does not grow with their number.

use std::collections::{BTreeMap, BTreeSet};

use api_model::limits::{MESSAGE_NAMES_MAX, REVIEW_NAMES_MAX};
use api_model::text::{counted, list};
use api_model::{LinkOperationRow, OperationState, OutcomeGroup, TopicOutcome};

/// A refusal shows this many different reasons, which fit on one screen.
const REASONS_MAX: usize = 4;

pub fn all(row: &LinkOperationRow, is_verbose: bool) -> Vec<String> {
    row.outcomes.iter().map(|group| line(row, group, is_verbose)).collect()
}

/// Returns the reasons for a refusal, starting with the one that has the most topics.
pub fn refusals(row: &LinkOperationRow) -> Vec<String> {
    let mut groups = Vec::from_iter(&row.outcomes);
    groups.retain(|group| matches!(group.outcome, TopicOutcome::Conflict | TopicOutcome::Failed));
    groups.sort_by_key(|group| std::cmp::Reverse(group.topics.len()));
    let mut lines = Vec::from_iter(groups.iter().take(REASONS_MAX).map(|group| line(row, group, false)));
    let others: usize = groups.iter().skip(REASONS_MAX).map(|group| group.topics.len()).sum();
    if others > 0 {
        lines.push(format!("{} would fail for other reasons.", counted(others, "more topic")));
    }
    lines
}

/// Returns what a finished stop has to say beyond its loss. A remark that several groups share appears once.
pub fn unusual(row: &LinkOperationRow) -> Vec<String> {
    let is_routine = |text: &str| row.routine.iter().any(|routine| routine == text);
    let (stopped, others): (Vec<_>, Vec<_>) =
        row.outcomes.iter().partition(|group| group.outcome == TopicOutcome::Stopped);
    let mut remarks: Vec<(&str, BTreeSet<&String>)> = Vec::new();
    for group in stopped {
        for remark in group.message.split("; ").filter(|remark| !is_routine(remark)) {
            match remarks.iter_mut().find(|(known, _)| *known == remark) {
                Some((_, topics)) => topics.extend(&group.topics),
                None => remarks.push((remark, group.topics.iter().collect())),
            }
        }
    }
    let mut by_topics: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for (remark, topics) in remarks {
        by_topics.entry(topics).or_default().push(remark);
    }
    let merged = by_topics.into_iter().map(|(topics, remarks)| OutcomeGroup {
        outcome: TopicOutcome::Stopped,
        message: remarks.join("; "),
        topics: topics.into_iter().cloned().collect(),
    });
    let others = others.into_iter().filter(|group| !is_routine(&group.message)).cloned();
    merged.chain(others).map(|group| line(row, &group, false)).collect()
}

fn line(row: &LinkOperationRow, group: &OutcomeGroup, is_verbose: bool) -> String {
    use TopicOutcome::{Conflict, Failed, Lost, Mirrored, Restored, Resumed, Reversed};
    let OutcomeGroup { outcome, message, topics } = group;
    let is_plan = matches!(row.operation.state, OperationState::Planned | OperationState::Refused);
    // The operator must know exactly which topics cannot take their clients.
    let are_unusable = *outcome == Lost || (*outcome == Failed && !is_plan);
    let names_max = if is_verbose || (are_unusable && topics.len() as u64 != row.topics_total) {
        topics.len()
    } else if is_plan {
        REVIEW_NAMES_MAX
    } else {
        MESSAGE_NAMES_MAX
    };
    let names = list(topics, names_max);
    let subject = format!("{} ({names})", counted(topics.len(), "topic"));
    match outcome {
        Conflict if is_plan => format!("{subject} would conflict: {message}"),
        Failed if is_plan => format!("{subject} would fail: {message}"),
        _ if is_plan => format!("{subject} would be {}: {message}", outcome.name().to_lowercase()),
        // These messages only repeat the plan.
        Mirrored | Restored | Resumed | Reversed if !is_verbose => format!("{outcome:9} {subject}"),
        _ => format!("{outcome:9} {subject}: {message}"),
    }
}
