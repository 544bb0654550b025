//! Shows the problems of a link's assessment as findings. The table of problems rates them.

use api_model::{Finding, ProblemKind, Subject};
use assessment::protection::{self, Assessment, Facts, task_errors};
use codes::doctor::Check;

use crate::doctor::facts::{LinkFacts, Scope};

fn shown(scope: &Scope<'_>, check: Check, problem: &protection::Finding) -> Option<Finding> {
    let mut finding = check.problem(problem.row(), problem.message(), problem.fix(scope.link))?;
    finding.caused_by = problem.cause.map(|cause| cause.code().to_owned());
    if problem.task.is_some() && problem.cause.is_none() {
        finding.commands.push(scope.link_command("task list", ""));
    }
    Some(finding)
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
    let errors = task_errors(
        Facts { catalog: scope.catalog, link: scope.link, snapshot: &facts.snapshot },
        is_in_scope,
    );
    errors.iter().filter_map(|error| shown(scope, Check::Tasks, error)).collect()
}

/// Returns a finding for each problem that none of the other checks has reported.
pub fn remaining(scope: &Scope<'_>, assessed: &Assessment, checks: &[Vec<Finding>]) -> Vec<Finding> {
    let is_reported = |kind: ProblemKind| {
        checks.iter().flatten().any(|finding| finding.code.as_deref() == Some(kind.code()))
    };
    let mut problems = assessed.merged_findings();
    problems.retain(|problem| problem.task.is_none() && !is_reported(problem.kind));
    problems.iter().filter_map(|problem| shown(scope, Check::Protection, problem)).collect()
}
