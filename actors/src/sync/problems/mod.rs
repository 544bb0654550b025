//! What the tasks share to find and to combine their [`Problem`]s.
//!
//! A round collects its problems in a list, in the order in which it finds them. [`of_request`] turns the error of a
//! Kafka request into a problem, and [`merge`] leaves one error and one remark for each subject.

mod request;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use data_path::status::problem::{Problem, ProblemKind, Subject};

pub use self::request::{KafkaError, Request, of_request};

/// Returns one error for each subject, that of the link first. They are followed by one remark for each subject and kind.
pub fn merge(problems: Vec<Problem>) -> Vec<Problem> {
    let (errors, remarks): (Vec<_>, Vec<_>) = problems.into_iter().partition(Problem::is_error);
    let mut alike: BTreeMap<_, Vec<Problem>> = BTreeMap::new();
    for remark in remarks {
        alike.entry((remark.subject.clone(), remark.kind)).or_default().push(remark);
    }
    by_subject(errors).into_values().chain(alike.into_values().filter_map(join)).collect()
}

/// Returns the latest error of each topic, group and ACL. The errors of the whole link are joined.
pub fn by_subject(errors: Vec<Problem>) -> BTreeMap<Subject, Problem> {
    let (of_link, others): (Vec<_>, Vec<_>) =
        errors.into_iter().partition(|error| error.subject == Subject::Link);
    join(of_link).into_iter().chain(others).map(|error| (error.subject.clone(), error)).collect()
}

/// Returns the first problem with the distinct details of all, in their order.
fn join(problems: Vec<Problem>) -> Option<Problem> {
    let mut seen = BTreeSet::new();
    let details = problems.iter().map(|problem| problem.detail.as_str());
    let detail = Vec::from_iter(details.filter(|detail| seen.insert(*detail))).join("; ");
    Some(Problem { detail, ..problems.into_iter().next()? })
}

/// Returns the error of the whole link, or else that of the first subject.
pub fn first(errors: Vec<Problem>) -> Option<Problem> {
    by_subject(errors).into_values().next()
}

/// Returns the error of a group from the result of [`by_subject`]. An error of the whole link concerns every group.
pub fn of_group<'a>(errors: &'a BTreeMap<Subject, Problem>, group: &str) -> Option<&'a Problem> {
    errors.get(&Subject::Group(group.into())).or(errors.get(&Subject::Link))
}

pub fn has_link_error(problems: &[Problem]) -> bool {
    problems.iter().any(|problem| problem.is_error() && problem.subject == Subject::Link)
}

/// Returns the latest error of each topic.
pub fn by_topic(problems: &[Problem]) -> BTreeMap<Arc<str>, Problem> {
    let of_topic = |problem: &Problem| match &problem.subject {
        Subject::Topic(topic) if problem.is_error() => Some((topic.clone(), problem.clone())),
        _ => None,
    };
    problems.iter().filter_map(of_topic).collect()
}

/// Adds each remark unless its subject has one already.
pub fn add_first_remarks(problems: &mut Vec<Problem>, remarks: impl IntoIterator<Item = Problem>) {
    let earlier = problems.iter().filter(|problem| problem.kind == ProblemKind::Remark);
    let mut subjects: BTreeSet<Subject> = earlier.map(|remark| remark.subject.clone()).collect();
    problems.extend(remarks.into_iter().filter(|remark| subjects.insert(remark.subject.clone())));
}
