//! Decides whether a failover with `failover.consistency=transactional` is consistent (ADR 26).
//!
//! The catalog knows whether the mirrors land on one cut. This module adds what is known to be missing beside the cut.

use std::collections::BTreeSet;
use std::sync::Arc;

use api_model::states::PartitionState;
use api_model::{Cut, ProblemKind, RiskSeverity};
use catalog::cuts::{PARTIAL_FAILOVER, Verdict};
use catalog::link_operation::{LinkOperation, OperationKind, TopicState};
use catalog::risks::Names;
use catalog::risks::RiskKind::*;
use catalog::stop::{StopKind, StoppedPartition};
use catalog::transactions::Transactions;
use catalog::{Catalog, Link, MirrorTopic};

use super::finding::{Concern, Finding};
use super::{BEHIND_FROM_MS, Facts, completed_stop, is_stop_final, link, mirror};
use crate::wording::rfc3339;

/// The advice in the preview and the result of a failover.
pub const RESTART_ADVICE: &str = "empty the applications' local state directories before they start at the destination, \
     and expect their latest effects outside Kafka to repeat";

/// Returns true if a failover of these topics leaves no mirror of a link with transactions running.
pub fn lands_on_cut<'a>(link: &Link, topics: impl Iterator<Item = &'a str>) -> bool {
    link.uses_cut() && {
        let topics: BTreeSet<_> = topics.collect();
        let mut running = link.mirrors.values().filter(|m| m.producer.is_some() && !is_stop_final(m));
        running.all(|mirror| topics.contains(&*mirror.name))
    }
}

fn row(reason: Option<String>, as_of_ms: Option<i64>, until_ms: i64) -> Cut {
    Cut {
        consistent: reason.is_none(),
        reason,
        age_ms: as_of_ms.map(|as_of_ms| (until_ms - as_of_ms).max(0)),
        as_of: as_of_ms.and_then(rfc3339),
    }
}

fn inconsistent(reason: String) -> Cut {
    row(Some(reason), None, 0)
}

/// Warns of the transactions that a failover of these mirrors may split, although no cut's verdict says so.
pub fn split_warning<'a>(
    catalog: &Catalog,
    link: &Link,
    mirrors: impl IntoIterator<Item = &'a MirrorTopic>,
) -> Option<String> {
    let reason = mirrors.into_iter().find_map(|mirror| {
        let is_unstaged = mirror.transactions == Transactions::Copied && !link.is_transactional();
        let own = is_unstaged.then(|| {
            let (key, value) = (Link::CONSISTENCY_KEY, Link::TRANSACTIONAL);
            format!("topic '{}' has some, and the link lacks {key}={value}", mirror.source_topic)
        });
        own.or_else(|| from_upstream(catalog, link, mirror))
    })?;
    Some(format!("the failover may split transactions, because {reason}"))
}

fn from_upstream(catalog: &Catalog, link: &Link, mirror: &MirrorTopic) -> Option<String> {
    let hops = catalog.routes().to_origin(link, &mirror.source_topic);
    let hop = hops.iter().find(|hop| hop.mirror.transactions != Transactions::Unseen)?;
    Some(format!(
        "link '{}' turns the transactions of topic '{}' into plain records",
        hop.link.name, mirror.source_topic
    ))
}

fn any_from_upstream(Facts { catalog, link, .. }: Facts<'_>) -> Option<String> {
    link.mirrors_with_source().find_map(|mirror| from_upstream(catalog, link, mirror))
}

/// Returns the verdict for mirrors that have no part of a transaction. Only a link that expects some gets one, and none
/// whose source is a copy, because that shows no transactions.
fn without_transactions(Facts { catalog, link, .. }: Facts<'_>) -> Option<Cut> {
    let is_chained =
        |mirror: &Arc<MirrorTopic>| catalog.routes().previous_hop(link, &mirror.source_topic).is_some();
    let has_verdict =
        link.expects_staging() && !link.depends_on_cut() && !link.mirrors.values().any(is_chained);
    has_verdict.then(|| row(None, None, 0))
}

/// Returns true if the cut says everything about the link's offsets.
pub(super) fn covers_all(link: &Link) -> bool {
    link.uses_cut() && link.mirrors_with_source().all(|mirror| link.needs_cut(mirror))
}

/// Returns true if the finding is about the state of an application whose topics all belong to the cut.
pub(super) fn covers_state(link: &Link, finding: &Finding) -> bool {
    let is_staged = |topic: &Arc<str>| link.mirrors.get(topic).is_some_and(|mirror| link.stages(mirror));
    let Names { first, count } = &finding.topics;
    finding.is(StatefulApplication)
        && *count > 0
        && *count == first.iter().filter(|topic| is_staged(topic)).count() as u64
}

/// Returns the forecast for a link, or its result once no mirror is left to fail over.
pub(super) fn of_link(facts: Facts<'_>, findings: &[Finding], is_whole_link: bool) -> Option<Cut> {
    let Facts { link, snapshot, .. } = facts;
    if !link.mirrors.is_empty() && link.mirrors.values().all(|mirror| is_stop_final(mirror)) {
        return result(facts, findings);
    }
    if !link.depends_on_cut() {
        return without_transactions(facts);
    }
    if !is_whole_link {
        return Some(inconsistent(PARTIAL_FAILOVER.to_owned()));
    }
    let reason = link::on_other_link(link)
        .or_else(|| facts.catalog.cut_defect(link))
        .or_else(|| unmirrored(findings))
        .or_else(|| unsynced_group(link))
        .or_else(|| any_difference(link))
        .or_else(|| any_from_upstream(facts))
        .or_else(|| parked(facts));
    Some(row(reason, link.has_cut().then_some(link.cuts.as_of_ms), snapshot.taken_at_ms))
}

/// Returns the result of a link's failover. It is consistent only when every mirror has stopped on the same cut.
pub(super) fn result(facts: Facts<'_>, findings: &[Finding]) -> Option<Cut> {
    let link = facts.link;
    let Some(first) = link.mirrors.values().find(|mirror| has_verdict(mirror)) else {
        let is_failed_over = |mirror: &Arc<MirrorTopic>| {
            mirror.stop.as_ref().is_some_and(|stop| stop.kind == StopKind::FailOver)
        };
        return without_transactions(facts).filter(|_| link.mirrors.values().any(is_failed_over));
    };
    let reason = in_cut(link).find_map(|mirror| {
        let state = match &mirror.cut.verdict {
            Some(Verdict::Inconsistent(reason)) => return Some(reason.to_string()),
            _ if completed_stop(mirror).is_none() => "has not stopped yet",
            verdict if *verdict != first.cut.verdict => "has stopped on its own",
            _ => return None,
        };
        Some(format!("mirror topic '{}' {state}", mirror.name))
    });
    let skipped = || unmirrored(&link::skipped_by(facts, failover_of(link)?));
    match reason.or_else(|| unmirrored(findings)).or_else(skipped).or_else(|| any_from_upstream(facts)) {
        Some(reason) => Some(inconsistent(reason)),
        None => of_stopped(first, Some(link)),
    }
}

fn has_verdict(mirror: &MirrorTopic) -> bool {
    mirror.cut.verdict.is_some() || mirror.is_landing()
}

fn in_cut(link: &Link) -> impl Iterator<Item = &Arc<MirrorTopic>> {
    link.mirrors_with_source().filter(|mirror| link.needs_cut(mirror) || has_verdict(mirror))
}

/// Returns a stopped mirror's verdict. With the `link`, what its other topics lack counts too.
pub(super) fn of_stopped(mirror: &MirrorTopic, link: Option<&Link>) -> Option<Cut> {
    Some(match mirror.cut.verdict.as_ref()? {
        Verdict::Inconsistent(reason) => inconsistent(reason.to_string()),
        Verdict::Consistent { as_of_ms } => {
            let reason = difference(mirror, false)
                .or_else(|| lost_topic(link?))
                .or_else(|| link::on_other_link(link?))
                .or_else(|| unsynced_group(link?))
                .or_else(|| any_difference(link?));
            row(reason, Some(*as_of_ms), mirror.stop.as_ref()?.requested_at_ms)
        }
    })
}

fn failover_of(link: &Link) -> Option<&LinkOperation> {
    let latest: &LinkOperation = link.operations.latest.as_ref()?;
    (latest.kind == OperationKind::Failover).then_some(latest)
}

fn without_mirror(topic: Option<&Arc<str>>) -> String {
    let topic = topic.map_or("a topic".to_owned(), |name| format!("topic '{name}'"));
    format!("the link selects {topic}, which has no mirror")
}

fn unmirrored(findings: &[Finding]) -> Option<String> {
    if let Some(hidden) = findings.iter().find(|finding| finding.kind == ProblemKind::TopicsHidden) {
        return Some(hidden.detail.clone());
    }
    let found = findings
        .iter()
        .find(|finding| finding.is(TopicNotMirrored) && finding.kind != ProblemKind::SourceTopicDeleted)?;
    Some(without_mirror(found.topics.first.first()))
}

/// Names a selected topic that a failover has left without a copy.
fn lost_topic(link: &Link) -> Option<String> {
    let topic = match failover_of(link) {
        Some(operation) => operation.unmirrored.first.first().or_else(|| {
            let mut topics = operation.topics.values();
            Some(&topics.find(|topic| matches!(topic.state, TopicState::Lost { .. }))?.source_topic)
        }),
        None => {
            let mut topics = link.risks.get(&TopicNotMirrored)?.observed.topics.first.iter();
            topics.find(|topic| !link.mirrors.contains_key(link.mirror_name(topic).as_str()))
        }
    };
    topic.is_some().then(|| without_mirror(topic))
}

/// Names selected groups that read another link's topics and get no offsets there. The cut can hold the results of
/// their transactions, and its task sees none that ended before the first cut.
fn unsynced_group(link: &Link) -> Option<String> {
    let finding = link::unsynced_offsets(link).filter(|finding| finding.severity() > RiskSeverity::Notice)?;
    let group = finding.groups.first.first()?;
    Some(format!("group '{group}' also reads outside the cut ({})", finding.message()))
}

/// Names a partition that cannot append, so that a failover would not get it to the cut.
fn parked(Facts { link, snapshot, .. }: Facts<'_>) -> Option<String> {
    link.held_mirrors().find_map(|mirror| {
        let reports = snapshot.mirrors.get(&link.key(&mirror.name)).into_iter().flatten();
        let row = reports
            .flat_map(|(_, report)| &report.partitions)
            .find(|row| row.state == PartitionState::Parked)?;
        Some(format!("{}[{}] is parked, and may not reach the cut", mirror.name, row.partition))
    })
}

fn any_difference(link: &Link) -> Option<String> {
    in_cut(link).find_map(|mirror| difference(mirror, link.is_mirroring(mirror)))
}

/// Describes how a mirror is known to differ from its source below the cut.
fn difference(mirror: &MirrorTopic, is_running: bool) -> Option<String> {
    let has = |kind| mirror.risks.contains_key(&kind);
    let has_diverged = (has(LogsDiverged) && !is_running)
        || mirror.partitions.iter().any(|partition| partition.divergence.is_some())
        || mirror.stop.iter().flat_map(|stop| &stop.ends).any(StoppedPartition::is_ahead);
    let state = if has_diverged {
        "has diverged from its source"
    } else if has(MissingPartitions) {
        "lacks partitions of its source"
    } else if mirror::missing_records(mirror).iter().any(|finding| !finding.is(RepartitionPurged)) {
        "lacks records of its source"
    } else if has(ForeignConfig) {
        "had a config that can remove records"
    } else {
        return None;
    };
    Some(format!("mirror topic '{}' {state}", mirror.name))
}

/// Returns true if the mirror gets no records beyond the link's cut.
pub(super) fn holds(mirror: &MirrorTopic) -> bool {
    mirror.cut.sealed.is_some() && !is_stop_final(mirror)
}

/// Returns the risk of a cut that does not advance, if a mirror waits for that cut.
pub(super) fn old(facts: Facts<'_>) -> Option<Finding> {
    let is_awaited = facts.link.mirrors.values().any(|mirror| holds(mirror));
    Some(Finding { concern: Concern::Cut, ..delay(facts).filter(|_| is_awaited)? })
}

/// Rates the age of the link's cut, which means something only for a mirror that the cut [`holds`].
pub(super) fn delay(Facts { link, snapshot, .. }: Facts<'_>) -> Option<Finding> {
    if let Some(wait) = link.cuts.transaction_wait()
        && !link.is_paused()
    {
        return super::transactions::rate("the link's cut", snapshot.taken_at_ms - link.cuts.as_of_ms, wait);
    }
    let state = match &link.cuts.obstacle {
        Some(obstacle) => format!("does not advance: {obstacle}"),
        None if snapshot.taken_at_ms - link.cuts.as_of_ms > BEHIND_FROM_MS => {
            "is more than a minute old".to_owned()
        }
        None => return None,
    };
    let detail = format!("the mirrors get no records beyond the link's cut, which {state}");
    let is_independent =
        super::causes::precedes_outage(link, snapshot, snapshot.taken_at_ms - link.cuts.as_of_ms);
    Some(Finding { is_independent, ..Finding::new(ProblemKind::CutOld, detail) })
}

/// Returns true for the risks that a consistent cut rules out.
pub(super) fn rules_out(finding: &Finding) -> bool {
    matches!(finding.row().risk, Some(StatefulApplication | OffsetsNotOrdered | OffsetsOld))
}
