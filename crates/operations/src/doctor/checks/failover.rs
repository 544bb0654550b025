//! Predicts whether a failover would work now, and reports the link's assessment.

use std::collections::BTreeSet;

use access_rules::settings::AclSettings;
use actors::sync::group_offsets::comparison::OffsetState;
use api_model::text::counted;
use api_model::{FailoverForecast, Finding, Protection, Readiness};
use assessment::protection::Assessment;
use catalog::MirrorTopic;
use codes::doctor::Diagnosis;
use offset_rules::settings::OffsetSettings;

use super::{clients, mirrors, named, syncs};
use crate::doctor::facts::{LinkFacts, Scope};
use crate::needs::Necessity;

const NO_MAJORITY: &str = "no majority of the fleet's voters responds, so the fleet accepts no command";

pub fn majority(facts: &LinkFacts) -> Vec<Finding> {
    let finding =
        || Diagnosis::NoMajority.finding(NO_MAJORITY).with_commands(["lockstep node list".to_owned()]);
    Vec::from_iter((!facts.has_majority).then(finding))
}

pub fn forecast(
    scope: &Scope<'_>,
    facts: &LinkFacts,
    assessed: &Assessment,
    protection: &Protection,
) -> Option<FailoverForecast> {
    if facts.mirrors.is_empty() {
        return None;
    }
    let (readiness, obstacles) = match (blockers(scope, facts), doubts(scope, facts, assessed)) {
        (blockers, _) if !blockers.is_empty() => (Readiness::Blocked, blockers),
        (_, doubts) if !doubts.is_empty() => (Readiness::Uncertain, doubts),
        _ => (Readiness::Ready, Vec::new()),
    };
    let Protection { loss, risks, .. } = protection;
    Some(FailoverForecast {
        readiness,
        obstacles,
        mirror_topics: facts.mirrors.len(),
        lost_offsets: loss.offsets,
        lost_offsets_min: loss.offsets_min,
        partitions_with_unknown_loss: loss.partitions_unknown as usize,
        remarks: risks
            .iter()
            .map(|risk| risk.message.clone())
            .chain(remarks(scope, facts, protection))
            .chain(clients::remarks(facts))
            .collect(),
    })
}

/// Returns the mirrors that a failover must stop. It gives up a topic that waits for a preparation, which is a risk.
fn stopping<'a>(scope: &Scope<'a>) -> impl Iterator<Item = &'a MirrorTopic> {
    scope.running().filter(|mirror| !mirror.awaits_preparation())
}

fn blockers(scope: &Scope<'_>, facts: &LinkFacts) -> Vec<String> {
    let destination = &facts.destination;
    let mut found = Vec::from_iter((!facts.has_majority).then(|| NO_MAJORITY.to_owned()));
    if destination.reach.values().flatten().all(|reach| reach.brokers.is_empty()) {
        found.push(format!("no checked node can use {}", destination.label()));
    }
    let pending: Vec<_> =
        stopping(scope).filter(|mirror| mirror.producer.is_none()).map(|mirror| &mirror.name).collect();
    if !pending.is_empty() {
        found.push(format!(
            "the setup of {} is not complete; other mirrors do not wait for that",
            named("mirror", pending)
        ));
    }
    let unavailable = mirrors::unavailable(destination, stopping(scope).map(|mirror| &*mirror.name));
    if !unavailable.is_empty() {
        found.push(format!("the destination cannot take writes to {}", named("topic", unavailable)));
    }
    found
}

/// Returns what may delay a failover, depending on which node runs it and on whether it needs a fence, and why clients
/// may not work afterwards.
fn doubts(scope: &Scope<'_>, facts: &LinkFacts, assessed: &Assessment) -> Vec<String> {
    let destination = &facts.destination;
    let mut found = Vec::from_iter(facts.snapshot.failed_paths_message(scope.catalog));
    let cut_off = destination
        .reach
        .iter()
        .filter(|(_, reach)| reach.as_ref().is_ok_and(|reach| !reach.problems.is_empty()));
    let cut_off: Vec<_> = cut_off.map(|(node, _)| node).collect();
    if !cut_off.is_empty() {
        found.push(format!("{} cannot use every broker of the destination", named("node", cut_off)));
    }
    if destination
        .reach
        .values()
        .flatten()
        .flat_map(|reach| &reach.fetch_errors)
        .any(|errors| !errors.is_empty())
    {
        found.push(
            "a Fetch fails at the destination, so the failover may not compare the last records".to_owned(),
        );
    }
    let owners: BTreeSet<_> =
        facts.mirrors.iter().flat_map(|row| &row.mirror_lags).filter_map(|lag| lag.node.as_ref()).collect();
    let unchecked: Vec<_> =
        owners.into_iter().filter(|node| matches!(destination.reach.get(*node), Some(Err(_)))).collect();
    if !unchecked.is_empty() {
        found.push(format!("partitions are on {}, which could not be checked", named("node", unchecked)));
    }
    let required = destination.needs.iter().flat_map(|(resource, needs)| {
        let required = needs.iter().filter(|(_, need)| need.necessity == Necessity::Required);
        required.map(move |(operation, _)| destination.is_allowed(resource, *operation))
    });
    let results: BTreeSet<Option<bool>> = required.collect();
    if results.contains(&Some(false)) {
        found.push("permissions are missing at the destination".to_owned());
    } else if results.contains(&None) && !destination.has_no_authorizer() {
        found.push("not all permissions at the destination could be checked".to_owned());
    } else if let Some(mirror) = stopping(scope).find(|mirror| destination.topic(&mirror.name).is_none()) {
        found.push(format!("the destination did not describe topic '{}'", mirror.name));
    }
    found.extend(clients::doubts(facts));
    let harms = assessed.findings.iter().filter(|finding| finding.harms_clients());
    let codes = Vec::from_iter(BTreeSet::from_iter(harms.map(|finding| finding.kind.code())));
    if !codes.is_empty() {
        found.push(format!("some clients could skip records or be refused, because of {}", codes.join(", ")));
    }
    found.extend(unsynced_groups(scope, facts));
    found
}

/// Names the groups that would skip records by the doctor's own comparison, which the sync may not have followed yet.
fn unsynced_groups(scope: &Scope<'_>, facts: &LinkFacts) -> Option<String> {
    // A failover commits the offsets of a cut itself.
    let report = facts.offsets.as_ref()?.as_ref().ok()?;
    let mut rows = syncs::differing(scope, report);
    rows.retain(|row| {
        scope.link.mirrors.get(&row.mirror.topic).is_none_or(|mirror| mirror.cut.sealed.is_none())
    });
    rows.retain(|row| match row.state {
        OffsetState::Pending => row.wanted.is_some() && row.found.is_none(),
        OffsetState::Ahead => row.found > row.wanted,
        _ => false,
    });
    let groups = BTreeSet::from_iter(rows.into_iter().map(|row| &row.group));
    (!groups.is_empty()).then(|| {
        format!("the destination lacks an offset of {}, or is ahead of the source", named("group", groups))
    })
}

/// Returns what only the doctor's own requests to the brokers show.
fn remarks(scope: &Scope<'_>, facts: &LinkFacts, protection: &Protection) -> Vec<String> {
    let mut found = Vec::new();
    let cut = protection.cut.as_ref().filter(|cut| cut.consistent);
    found.extend(cut.map(|cut| format!("the failover would be {}", cut.verdict())));
    match &facts.offsets {
        _ if cut.is_some() && scope.link.mirrors.values().all(|mirror| scope.link.stages(mirror)) => {}
        _ if OffsetSettings::of(&scope.link.configs).is_none() => {}
        Some(Ok(report)) if report.errors.is_empty() && report.groups == 0 => {
            found.push("no synced group has offsets in these topics".to_owned());
        }
        Some(Ok(report)) if report.errors.is_empty() && report.more == 0 => {
            let groups: BTreeSet<_> =
                syncs::differing(scope, report).into_iter().map(|row| &row.group).collect();
            if !groups.is_empty() {
                found.push(format!(
                    "{} would continue from other offsets than at the source",
                    counted(groups.len(), "group")
                ));
            }
        }
        _ => found.push(
            "groups would continue from their last synced offsets; how old those are is unknown".to_owned(),
        ),
    }
    if AclSettings::of(&scope.link.configs).is_none() && !facts.destination.has_no_authorizer() {
        found.push("ACLs are not synced, so clients need their own at the destination".to_owned());
    }
    if AclSettings::of(&scope.link.configs).is_some() && !facts.source.is_reached {
        found
            .push("the clients' access and logins are known only from the link's last comparison".to_owned());
    }
    if facts.destination.capabilities.unguarded_because().is_some() {
        found.push("the destination cannot fence, so the failover may wait for former owners".to_owned());
    }
    found
}
