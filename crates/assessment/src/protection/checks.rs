//! The one list of checks. Each finding says which mirrors it [concerns](Concern), and the views only filter and sum up.

use std::sync::Arc;

use catalog::link_operation::LinkOperation;
use catalog::stop::{Stop, StopKind};
use catalog::{MirrorTopic, risks::Names};

use super::finding::{Concern, Finding};
use super::{
    Facts, access, applications, cut, delay, deleted_topics, fleet, link, mirror, schemas, standbys, tasks,
    transactions, unfinished,
};

/// When a finding about the link counts. All of them count while a mirror runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Span {
    /// Nothing updates the finding after the last stop.
    Mirroring,
    /// Nothing updates the finding after the last stop, and the stop's result keeps it.
    MirroringAndResult,
    /// The finding also counts without a running mirror, but it is no part of a stop's result.
    Link,
    Always,
}

impl Span {
    pub fn is_on_link(self, is_mirroring: bool) -> bool {
        is_mirroring || matches!(self, Self::Link | Self::Always)
    }

    pub fn is_in_result(self) -> bool {
        matches!(self, Self::MirroringAndResult | Self::Always)
    }
}

/// The mirrors that have stopped together.
#[derive(Clone, Copy)]
pub(super) struct Outcome<'a> {
    pub stopped: &'a [&'a MirrorTopic],
    /// `None` for the result of one topic.
    pub operation: Option<&'a LinkOperation>,
}

/// A check, by what it looks at.
enum Check {
    /// The link. It runs once for each report, so it may take a pass over all mirrors.
    Link(Span, fn(Facts<'_>) -> Vec<Finding>),
    /// One running mirror. It must not take a pass over the link, because a list runs it for each row.
    Running(fn(Facts<'_>, &MirrorTopic) -> Vec<Finding>),
    /// The clients of some running mirrors. The same limit applies.
    Clients(fn(Facts<'_>, &[&MirrorTopic]) -> Vec<Finding>),
    /// What a stopped mirror means for its link.
    Stopped(fn(Facts<'_>, &MirrorTopic, &Stop) -> Vec<Finding>),
    /// What a stopped mirror means for a failover of those that still run.
    LeftBehind(fn(&MirrorTopic) -> Option<Finding>),
    /// What a requested stop of some mirrors would add.
    Request(fn(Facts<'_>, &[&MirrorTopic], StopKind) -> Vec<Finding>),
    /// What a stop has left.
    Result(fn(Facts<'_>, Outcome<'_>) -> Vec<Finding>),
}

fn all(found: impl IntoIterator<Item = Finding>) -> Vec<Finding> {
    Vec::from_iter(found)
}

/// The first error in this order becomes the reason of a link's or a mirror's health.
const CHECKS: &[Check] = &[
    Check::Link(Span::Link, link::recorded),
    Check::Link(Span::Always, link::recorded_about_clients),
    Check::Link(Span::Link, link::unmirrored),
    Check::Link(Span::Link, |facts| all(link::withheld_by_parallel_link(facts))),
    Check::Link(Span::Link, |facts| deleted_topics::of_link(facts.link)),
    Check::Link(Span::Link, unfinished::of_link),
    Check::Link(Span::Mirroring, |facts| all(link::hidden_groups(facts.link))),
    Check::Link(Span::MirroringAndResult, |facts| all(link::unsynced_offsets(facts.link))),
    Check::Link(Span::Mirroring, |facts| all(tasks::share_groups(facts))),
    Check::Link(Span::Mirroring, |facts| all(tasks::skipping_groups(facts))),
    Check::Link(Span::Mirroring, |facts| all(cut::old(facts))),
    Check::Link(Span::Link, |facts| all(applications::growing(facts))),
    Check::Link(Span::Link, schemas::of_link),
    Check::Link(Span::Link, tasks::of_link),
    Check::Link(Span::Mirroring, |facts| all(link::sync_off(facts.link))),
    Check::Link(Span::Mirroring, |facts| all(applications::offsets_age(facts).1)),
    Check::Link(Span::Mirroring, |facts| all(link::not_checked(facts))),
    Check::Link(Span::Mirroring, fleet::unfit_nodes),
    Check::Link(Span::Mirroring, |facts| all(fleet::without_record(facts.link))),
    Check::Running(mirror::of_running),
    Check::Running(|facts, mirror| all(mirror::single_replica(facts.link, mirror))),
    Check::Running(|facts, mirror| all(delay::of_running(facts.link, mirror))),
    Check::Running(|facts, mirror| all(transactions::of_mirror(facts, mirror))),
    Check::Running(|facts, mirror| all(standbys::moved_clients(facts, mirror))),
    Check::Running(|facts, mirror| all(standbys::stayed_clients(facts, mirror))),
    Check::Running(|facts, mirror| all(standbys::returning(facts, mirror))),
    Check::Running(|facts, mirror| all(mirror::behind(facts, mirror))),
    Check::Clients(|facts, mirrors| access::of_running(facts.link, mirrors)),
    Check::Stopped(|facts, _, stop| vec![link::stopped(facts, stop)]),
    Check::LeftBehind(applications::unordered_wave),
    Check::Request(schemas::of_stop),
    Check::Request(standbys::ahead),
    Check::Request(applications::unordered_beside),
    Check::Request(|facts, _, kind| all(applications::possible_state(facts.link, kind))),
    Check::Result(link::skipped_in),
    Check::Result(deleted_topics::of_result),
    Check::Result(mirror::of_result),
    Check::Result(schemas::of_result),
    Check::Result(unfinished::of_result),
];

fn run(wanted: impl Fn(&Check) -> Option<Vec<Finding>>) -> Vec<Finding> {
    CHECKS.iter().filter_map(wanted).flatten().collect()
}

/// Gives the findings of one mirror their subject.
pub(super) fn of_topic(topic: &Arc<str>, mut found: Vec<Finding>) -> Vec<Finding> {
    for finding in &mut found {
        finding.topics = Names { first: vec![topic.clone()], count: 1 };
        finding.concern = Concern::Mirror;
    }
    found
}

pub(super) fn of_link(facts: Facts<'_>) -> Vec<(Span, Finding)> {
    let mut found = Vec::new();
    for check in CHECKS {
        if let Check::Link(span, check) = check {
            found.extend(check(facts).into_iter().map(|finding| (*span, finding)));
        }
    }
    found
}

pub(super) fn of_running(facts: Facts<'_>, mirror: &MirrorTopic) -> Vec<Finding> {
    let found =
        run(|check| if let Check::Running(check) = check { Some(check(facts, mirror)) } else { None });
    of_topic(&mirror.name, found)
}

pub(super) fn of_clients(facts: Facts<'_>, running: &[&MirrorTopic]) -> Vec<Finding> {
    run(|check| if let Check::Clients(check) = check { Some(check(facts, running)) } else { None })
}

/// `precedes_failover` is true if the view is the failover of other mirrors, which still run.
pub(super) fn of_stopped(
    facts: Facts<'_>,
    mirror: &MirrorTopic,
    stop: &Stop,
    precedes_failover: bool,
) -> Vec<Finding> {
    let found = run(|check| match check {
        Check::Stopped(check) => Some(check(facts, mirror, stop)),
        Check::LeftBehind(check) if precedes_failover => Some(all(check(mirror))),
        _ => None,
    });
    of_topic(&mirror.name, found)
}

pub(super) fn of_request(facts: Facts<'_>, mirrors: &[&MirrorTopic], kind: StopKind) -> Vec<Finding> {
    run(|check| if let Check::Request(check) = check { Some(check(facts, mirrors, kind)) } else { None })
}

pub(super) fn of_result(facts: Facts<'_>, outcome: Outcome<'_>) -> Vec<Finding> {
    run(|check| if let Check::Result(check) = check { Some(check(facts, outcome)) } else { None })
}
