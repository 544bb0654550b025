//! Assesses the problems that the tasks of a link report.

use std::collections::BTreeMap;
use std::sync::Arc;

use api_model::ProblemKind::{self, *};
use api_model::states::LinkState;
use api_model::{Problem, Subject};
use catalog::risks::RiskKind;
use catalog::{Link, MirrorTopic};
use data_path::status::registry::{ACLS_TASK, AUTO_CREATE_TASK, OFFSETS_TASK, SCHEMAS_TASK};
use settings::idle_syncs::IdleSyncs;

use super::finding::{Concern, Finding};
use super::{Facts, completed_stop, mirror};
use crate::snapshot::ObservedLink;

/// Returns the reports of the tasks, unless a pause or an outage keeps all tasks from working.
fn running(facts: Facts<'_>) -> Option<&ObservedLink> {
    let Facts { link, snapshot, .. } = facts;
    let (_, view) = snapshot.link_view(link)?;
    if view.state == LinkState::Active && !link.is_paused() { snapshot.links.get(&link.id) } else { None }
}

/// Returns a warning for each task that is on and selects nothing, by the task's name.
fn without_filters(link: &Link) -> BTreeMap<&'static str, String> {
    let IdleSyncs { acls, topics, groups } = IdleSyncs::of(&link.configs);
    let warnings = [(ACLS_TASK, acls), (AUTO_CREATE_TASK, topics), (OFFSETS_TASK, groups)];
    warnings.into_iter().filter_map(|(task, warning)| Some((task, warning?))).collect()
}

pub(super) fn of_link(facts: Facts<'_>) -> Vec<Finding> {
    let idle = without_filters(facts.link).into_iter().map(|(task, warning)| {
        let finding = Finding::new(SyncWithoutFilters, warning);
        if task == AUTO_CREATE_TASK { finding.about_no_mirror() } else { finding }
    });
    let mut found = Vec::from_iter(idle);
    found.extend(task_errors(facts, |_| true));
    found
}

/// Returns the errors about the wanted subjects, with one finding for each task, kind and cause.
pub fn task_errors(facts: Facts<'_>, is_wanted: impl Fn(&Subject) -> bool) -> Vec<Finding> {
    let Some(observed) = running(facts) else { return Vec::new() };
    let mut by_task: BTreeMap<&str, &[Problem]> =
        observed.problems.iter().map(|(task, problems)| (task.as_str(), problems.as_slice())).collect();
    // The catalog has these errors too, and they have kinds of their own.
    for task in without_filters(facts.link).into_keys() {
        by_task.remove(task);
    }
    if facts.link.schemas.error.is_some() {
        by_task.remove(SCHEMAS_TASK);
    }
    let selection = by_task.remove(AUTO_CREATE_TASK).unwrap_or_default();
    let mut found = of_task(facts, AUTO_CREATE_TASK, selection, &is_wanted);
    for finding in &mut found {
        finding.kind = AutoCreateFailed;
        finding.concern = Concern::NoMirror;
    }
    found.extend(by_task.into_iter().flat_map(|(task, problems)| of_task(facts, task, problems, &is_wanted)));
    found
}

fn of_task(
    facts: Facts<'_>,
    task: &str,
    problems: &[Problem],
    is_wanted: &impl Fn(&Subject) -> bool,
) -> Vec<Finding> {
    let mut alike: BTreeMap<_, Vec<&Problem>> = BTreeMap::new();
    for problem in problems.iter().filter(|problem| problem.is_error() && is_wanted(&problem.subject)) {
        let is_general = problem.subject == Subject::Link;
        alike.entry((problem.kind, cause(facts, problem, problems), !is_general)).or_default().push(problem);
    }
    alike
        .into_iter()
        .map(|((_, cause, _), errors)| Finding { cause, ..with_subjects(task, &errors) })
        .collect()
}

/// A failed request about the topic of a failed mirror follows from that failure. A missing permission does not.
fn cause(
    Facts { link, snapshot, .. }: Facts<'_>,
    problem: &Problem,
    of_task: &[Problem],
) -> Option<ProblemKind> {
    let failure = |mirror: &MirrorTopic| match completed_stop(mirror) {
        Some(_) => None,
        None => Some(mirror::failure(link, mirror, snapshot)?.kind),
    };
    match &problem.subject {
        _ if problem.kind != Failed => None,
        Subject::Topic(topic) => failure(link.mirrors.get(topic)?),
        // These topics have no names, so there must be a failed mirror for each error about a topic.
        Subject::Unlisted { all, topics, .. } if all == topics => {
            let listed = of_task
                .iter()
                .filter(|other| other.kind == Failed && matches!(other.subject, Subject::Topic(_)))
                .count();
            let mut failures = link.mirrors.values().filter_map(|mirror| failure(mirror));
            failures.nth((listed + *topics as usize).checked_sub(1)?)
        }
        _ => None,
    }
}

fn error(task: &str, problem: &Problem) -> Finding {
    let text = match problem.subject {
        Subject::Acl(_) | Subject::Schema(_) => problem.message(),
        _ => problem.detail.clone(),
    };
    Finding {
        task: Some(task.to_owned()),
        ..Finding::new(problem.kind, format!("the task {task} is in error: {text}"))
    }
}

/// Describes the first of some errors, and names the topics and groups of all.
fn with_subjects(task: &str, errors: &[&Problem]) -> Finding {
    let mut finding = error(task, errors[0]);
    let subjects = || errors.iter().map(|problem| &problem.subject);
    finding.topics =
        subjects().filter(|subject| matches!(subject, Subject::Topic(_))).filter_map(Subject::name).collect();
    finding.groups =
        subjects().filter(|subject| matches!(subject, Subject::Group(_))).filter_map(Subject::name).collect();
    for subject in subjects() {
        if let Subject::Unlisted { topics, groups, .. } = subject {
            finding.topics.count += topics;
            finding.groups.count += groups;
        }
    }
    for general in errors[1..].iter().filter(|problem| problem.subject == Subject::Link) {
        finding.detail.push_str(&format!("; {}", general.detail));
    }
    // An error about a group, an ACL or a schema can affect any topic.
    let own_details = errors.iter().rev().map(|problem| match &problem.subject {
        Subject::Topic(topic) => Some((topic.clone(), error(task, problem).detail)),
        _ => None,
    });
    if let Some(details) = own_details.collect() {
        finding.concern = Concern::Topics(Arc::new(details));
    }
    finding
}

/// Returns the selected share groups. The sync reports them before it has recorded them.
pub(super) fn share_groups(Facts { link, snapshot, .. }: Facts<'_>) -> Option<Finding> {
    if let Some(risk) = link.risks.get(&RiskKind::ShareGroupsNotSynced) {
        return Some(Finding::recorded(RiskKind::ShareGroupsNotSynced, risk));
    }
    let mut reported = snapshot.links.get(&link.id)?.problems_of(OFFSETS_TASK);
    let problem = reported.find(|problem| problem.kind == ShareGroupsNotSynced)?;
    Some(Finding::new(problem.kind, &problem.detail))
}

/// Returns the synced groups that another client's commit keeps ahead of the source.
pub(super) fn skipping_groups(Facts { link, snapshot, .. }: Facts<'_>) -> Option<Finding> {
    let groups = &snapshot.links.get(&link.id)?.group_states.as_ref()?.skipping;
    let detail = "commits at the destination are ahead of the source, so these groups would skip records after a \
         failover; if a group has moved already, exclude it from the sync instead of resetting it";
    (!groups.is_empty())
        .then(|| Finding { groups: groups.iter().collect(), ..Finding::new(GroupOffsetObsolete, detail) })
}
