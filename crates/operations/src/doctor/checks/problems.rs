//! Shows the problems of a link's assessment as findings. The table of problems rates them.

use api_model::{Finding, ProblemKind, Subject};
use assessment::protection::{self, Assessment, Facts, task_errors};
use codes::doctor::Check;
use kafka::api::acls::{Operation, ResourceType};
use kafka::authorizer::Resource;

use crate::doctor::facts::{ClusterFacts, LinkFacts, Scope};
use crate::needs::Necessity;

fn shown(scope: &Scope<'_>, check: Check, problem: &protection::Finding) -> Option<Finding> {
    let mut finding = check.problem(problem.row(), problem.message(), problem.fix(scope.link))?;
    finding.caused_by = problem.cause.map(|cause| cause.code().to_owned());
    if problem.task.is_some() && problem.cause.is_none() {
        finding.commands.push(scope.link_command("task list", ""));
    }
    Some(finding)
}

/// Returns true if the check of permissions reports the problem's groups as an error, with the commands that fix it.
fn is_missing_grant(source: &ClusterFacts, problem: &protection::Finding) -> bool {
    let is_reported = |group: &str| {
        let group = Resource::literal(ResourceType::Group, group);
        let need = source.needs.get(&group).and_then(|needs| needs.get(&Operation::Describe));
        need.is_some_and(|need| need.necessity == Necessity::Required)
            && source.is_allowed(&group, Operation::Describe) == Some(false)
    };
    matches!(problem.kind, ProblemKind::NotAuthorized | ProblemKind::GroupsHidden)
        && problem.has_only_groups(is_reported)
}

/// Returns the errors of tasks, without those about the mirrors outside the scope.
pub fn tasks(scope: &Scope<'_>, facts: &LinkFacts) -> Vec<Finding> {
    // During an outage every task fails, and the connection check has the cause.
    if !facts.source.is_reached || !facts.destination.is_reached {
        return Vec::new();
    }
    let is_in_scope = |subject: &Subject| match subject {
        Subject::Topic(topic) if scope.topic.is_some() && scope.link.mirrors.contains_key(topic) => {
            scope.mirrors.iter().any(|mirror| mirror.name == *topic)
        }
        _ => true,
    };
    let mut errors = task_errors(
        Facts { catalog: scope.catalog, link: scope.link, snapshot: &facts.snapshot },
        is_in_scope,
    );
    errors.retain(|error| !is_missing_grant(&facts.source, error));
    errors.iter().filter_map(|error| shown(scope, Check::Tasks, error)).collect()
}

/// Returns a finding for each problem that none of the other checks has reported.
pub fn remaining(
    scope: &Scope<'_>,
    source: &ClusterFacts,
    assessed: &Assessment,
    checks: &[Vec<Finding>],
) -> Vec<Finding> {
    let is_reported = |kind: ProblemKind| {
        checks.iter().flatten().any(|finding| finding.code.as_deref() == Some(kind.code()))
    };
    let mut problems = assessed.merged_findings();
    problems.retain(|problem| problem.task.is_none() && !is_reported(problem.kind));
    problems.retain(|problem| !is_missing_grant(source, problem));
    problems.iter().filter_map(|problem| shown(scope, Check::Protection, problem)).collect()
}
