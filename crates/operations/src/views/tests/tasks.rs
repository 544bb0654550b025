//! The task list of a link whose tasks have panicked.

use api_model::{Problem, ProblemKind};
use assessment::snapshot::{FleetSnapshot, ObservedLink, StatusResponse};
use catalog::{Catalog, Link, NodeId};

use super::east_west;
use crate::views;

fn panicked() -> Vec<Problem> {
    vec![Problem::of_link(ProblemKind::Failed, "panicked")]
}

#[test]
fn a_task_that_has_panicked_is_in_error_even_if_it_has_no_regular_row() {
    let link = east_west();
    let mut view = ObservedLink { state: "ACTIVE".into(), ..ObservedLink::default() };
    view.set_task("MetadataRefresh", panicked());
    view.set_task("TopicConfigsSync", panicked());
    let mut seen = FleetSnapshot::default();
    seen.add(
        NodeId(1),
        None,
        StatusResponse { links: vec![(link.id.clone(), view)], ..StatusResponse::default() },
    );
    let rows = views::link(&Catalog::default(), &link, &seen, true).body.tasks;
    assert_eq!(rows.len(), views::TASKS.len() + 1);
    let in_error = rows.iter().filter(|row| row.state.name() == "IN_ERROR");
    let in_error: Vec<_> = in_error.map(|row| (&*row.task_name, &*row.errors[0].error_code)).collect();
    assert_eq!(in_error, [("TopicConfigsSync", "INTERNAL_ERROR"), ("MetadataRefresh", "INTERNAL_ERROR")]);
}

#[test]
fn only_the_manager_can_report_that_a_task_has_no_errors() {
    let mut link = Link::default();
    link.manager.assignment = Some(catalog::Assignment { node: NodeId(1), epoch: 1, unclean: false });
    let mut catalog = Catalog::default();
    catalog.links.insert(link.id.clone(), link.clone().into());
    let listed = |node| {
        let mut view = ObservedLink::default();
        view.set_task("AclSync", Vec::new());
        view.set_task("MetadataRefresh", panicked());
        let mut response =
            StatusResponse { links: vec![(link.id.clone(), view)], ..StatusResponse::default() };
        response.drop_idle_tasks(&catalog, node);
        Vec::from_iter(response.links.remove(0).1.tasks.into_keys())
    };
    assert_eq!(listed(NodeId(1)), ["AclSync", "MetadataRefresh"]);
    assert_eq!(listed(NodeId(2)), ["MetadataRefresh"]);
}

fn groups(kind: ProblemKind, count: usize) -> Vec<Problem> {
    (0..count).map(|number| Problem::of_group(kind, &format!("g{number}"), "no")).collect()
}

#[test]
fn many_groups_in_use_are_no_worse_than_a_few() {
    let kept = Problem::limit(groups(ProblemKind::GroupInUse, 1_000), 50);
    assert!(kept.iter().all(|problem| problem.kind == ProblemKind::GroupInUse));
    let rest = kept.iter().find(|problem| problem.subject.name().is_none()).unwrap();
    assert_eq!(rest.detail, "and 950 more errors of the kind CONSUMER_GROUP_IN_USE_ERROR");
}

#[test]
fn the_limit_keeps_the_worst_problems_and_those_of_the_link() {
    let mut problems = groups(ProblemKind::GroupInUse, 60);
    problems.extend(groups(ProblemKind::Remark, 53));
    let denied = Problem::of_group(ProblemKind::NotAuthorized, "z", "grant READ");
    problems.push(denied.clone());
    problems.push(Problem::of_link(ProblemKind::Failed, "no coordinator"));
    problems.push(Problem::of_link(ProblemKind::Remark, "share groups"));
    let kept = Problem::limit(problems, 50);
    let of_link = |is_error| {
        let found =
            kept.iter().filter(|problem| problem.is_error() == is_error && problem.subject.name().is_none());
        Vec::from_iter(found.map(|problem| &*problem.detail))
    };
    assert_eq!(of_link(false), ["share groups", "and 3 more remarks"]);
    assert_eq!(
        of_link(true),
        ["no coordinator", "and 11 more errors of the kind CONSUMER_GROUP_IN_USE_ERROR"]
    );
    assert!(kept.contains(&denied));
}
