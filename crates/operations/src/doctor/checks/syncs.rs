//! Checks a link's filters and background tasks, and whether groups and ACLs are in step.

use std::collections::{BTreeMap, BTreeSet};

use access_rules::findings::{AccessFindings, operations};
use access_rules::meaning::needs;
use access_rules::settings::AclSettings;
use actors::sync::group_offsets::comparison::{OffsetReport, OffsetState, OutOfSyncOffset};
use actors::sync::{acls, problems};
use api_model::Finding;
use api_model::text::counted;
use codes::doctor::{Check, Diagnosis};
use kafka::api::acls::{Operation, ResourceType};
use kafka::authorizer::Resource;
use offset_rules::settings::OffsetSettings;
use settings::filters::Filters;
use settings::link_keys::{ACL_FILTERS, AUTO_CREATE_FILTERS, OFFSET_GROUP_FILTERS};

use super::{named, or_ok};
use crate::doctor::facts::{ClusterFacts, LinkFacts, Scope};
use crate::shell::flag;

const NEEDS_BOTH: &str = "a comparison needs both clusters";
const EVERY_ACL: &str = r#"{"aclFilters":[{"resourceFilter":{"resourceType":"any","patternType":"any"},"accessFilter":{"operation":"any","permissionType":"any"}}]}"#;

pub fn filters(scope: &Scope<'_>, facts: &LinkFacts) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Some(filters) = scope.topic_filters()
        && scope.topic.is_none()
    {
        findings.push(by_name(scope, ResourceType::Topic, &filters, facts));
    }
    // The default filters cannot be wrong, also if the source has no group.
    if let Some(settings) = OffsetSettings::of(&scope.link.configs)
        && !scope.link.is_defaulted(OFFSET_GROUP_FILTERS.name)
    {
        findings.push(by_name(scope, ResourceType::Group, &settings.filters, facts));
    }
    if let Some(settings) = AclSettings::of(&scope.link.configs) {
        let selected = facts
            .source
            .listed_acls()
            .map(|acls| acls.iter().filter(|acl| settings.filters.includes(acl)).count());
        // No flag selects ACLs.
        let every = scope.set_command(ACL_FILTERS.name, EVERY_ACL);
        findings.push(selection(ACL_FILTERS.name, "ACL", every, selected));
    }
    findings
}

fn by_name(scope: &Scope<'_>, kind: ResourceType, filters: &Filters, facts: &LinkFacts) -> Finding {
    let (key, noun, every, names) = match kind {
        ResourceType::Topic => {
            let every = scope.link_command("update", &flag("topics", "*"));
            (AUTO_CREATE_FILTERS.name, "topic", every, facts.source_topics.as_deref())
        }
        _ => {
            let every = scope.link_command("update", &flag("groups", "*"));
            (OFFSET_GROUP_FILTERS.name, "group", every, facts.source_groups.as_deref())
        }
    };
    let selected: BTreeSet<&str> =
        names.into_iter().flatten().map(String::as_str).filter(|name| filters.includes(name)).collect();
    let idle = filters.unmatched(&selected);
    if names.is_none() || (!selected.is_empty() && idle.is_empty()) {
        return selection(key, noun, every, names.map(|_| selected.len()));
    }
    let mut finding = match selected.is_empty() {
        true => selection(key, noun, every, Some(0)),
        false => Diagnosis::FilterMatchesNothing
            .finding(format!("no {noun} that Lockstep can see matches {} of {key}", named("filter", idle)))
            .with_commands([scope.link_command("configuration list", "")]),
    };
    if let Some(warning) = filters.warnings().first() {
        finding.message = format!("{}; {warning}", finding.message);
    }
    // Brokers list only what the client may describe, so the filter may be right.
    let is_hidden = |filter: Resource| facts.source.is_allowed(&filter, Operation::Describe) == Some(false);
    if needs::included(filters, kind, "").any(is_hidden) {
        return Diagnosis::NamesHidden { noun }.finding(finding.message);
    }
    finding
}

/// `every` is the command that includes everything.
fn selection(key: &str, noun: &str, every: String, selected: Option<usize>) -> Finding {
    match selected {
        None => Check::Filters.not_checked(format!("the source's {noun}s were not listed")),
        Some(0) => Diagnosis::NothingSelected { noun }
            .finding(format!("{key} selects no {noun} that Lockstep can see at the source"))
            .with_commands([every]),
        Some(number) => Check::Filters.passed(format!("{key} selects {}", counted(number, noun))),
    }
}

/// Returns the differing offsets in the scope's topics.
pub fn differing<'a>(scope: &Scope<'_>, report: &'a OffsetReport) -> Vec<&'a OutOfSyncOffset> {
    let is_in_scope = |row: &&OutOfSyncOffset| {
        scope.topic.is_none() || scope.mirrors.iter().any(|mirror| *mirror.name == *row.mirror.topic)
    };
    report.out_of_sync.iter().filter(is_in_scope).collect()
}

fn difference(scope: &Scope<'_>, state: OffsetState, groups: &BTreeSet<&String>) -> Finding {
    let resets = groups.iter().map(|group| scope.link_command("sync-offsets", &flag("reset", group)));
    let compare = [scope.link_command("sync-offsets", "")];
    let groups = named("group", groups);
    match state {
        OffsetState::Ahead | OffsetState::Behind => {
            let place = if state == OffsetState::Ahead { "ahead" } else { "kept behind" };
            let message =
                format!("the destination is {place} for {groups}, so the sync leaves these offsets alone");
            Diagnosis::OffsetsLeftAlone.finding(message).with_commands(resets)
        }
        OffsetState::Obsolete => Diagnosis::OffsetsObsolete
            .finding(format!("the destination has offsets of {groups} that the source does not have"))
            .with_commands(resets),
        OffsetState::NotSyncedBack => Diagnosis::OffsetsNotSyncedBack
            .finding(format!(
                "the offsets of {groups} on the opposite link's mirrors do not reach the originals"
            ))
            .with_commands(compare),
        OffsetState::Pending | OffsetState::PendingBack => {
            let side = if state == OffsetState::Pending { "destination" } else { "source" };
            Diagnosis::OffsetsPending
                .finding(format!("the {side} does not have the latest offsets of {groups}"))
                .with_commands(compare)
        }
    }
}

pub fn groups(scope: &Scope<'_>, facts: &LinkFacts) -> Vec<Finding> {
    let report = match &facts.offsets {
        _ if OffsetSettings::of(&scope.link.configs).is_none() => return Vec::new(),
        None => return vec![Check::Groups.not_checked(NEEDS_BOTH)],
        Some(Err(why)) => return vec![Check::Groups.not_checked(why)],
        Some(Ok(report)) => report,
    };
    let mut by_state: BTreeMap<OffsetState, BTreeSet<&String>> = BTreeMap::new();
    for row in differing(scope, report) {
        by_state.entry(row.state).or_default().insert(&row.group);
    }
    let mut findings: Vec<_> =
        by_state.iter().map(|(state, groups)| difference(scope, *state, groups)).collect();
    findings.extend(
        report
            .errors
            .first()
            .map(|error| Check::Groups.not_checked(format!("not all offsets were compared: {error}"))),
    );
    if report.more > 0 {
        findings.push(Check::Groups.not_checked(format!("{} more offsets of the link differ", report.more)));
    }
    if report.groups == 0 {
        return findings;
    }
    or_ok(findings, Check::Groups, format!("the offsets of {} are in step", counted(report.groups, "group")))
}

pub fn acls(scope: &Scope<'_>, facts: &LinkFacts) -> Vec<Finding> {
    let preview = match &facts.acl_preview {
        _ if AclSettings::of(&scope.link.configs).is_none() => return Vec::new(),
        None => return vec![Check::Acls.not_checked(NEEDS_BOTH)],
        Some(Err(why)) => return vec![Check::Acls.not_checked(why)],
        Some(Ok(preview)) => preview,
    };
    let pending = preview.first_change.as_ref().map(|line| {
        Diagnosis::AclsPending
            .finding(format!("the destination's ACLs are not in step; for example, {line}"))
            .with_commands([scope.link_command("task list", "")])
    });
    let access = &preview.findings;
    let mut findings = Vec::from_iter(pending);
    findings.extend(needed_grants(&facts.destination, access));
    findings.extend(access.unchecked.iter().map(|what| Check::Acls.not_checked(what)));
    findings.extend(access.notes.iter().map(|note| Check::Acls.passed(note)));
    if !is_reported_by_task(facts, access) {
        findings.extend(access.exposures.iter().map(|text| Diagnosis::ReaderAdmitted.finding(text)));
    }
    // The task's errors and the link's risks name the other differences, and they rule out an OK.
    if !access.exposures.is_empty() || !access.not_copied.is_empty() {
        return findings;
    }
    or_ok(findings, Check::Acls, "the ACL sync has nothing to create or delete")
}

/// Returns true if the task list has the same error as the doctor's own plan. With narrow filters, the task sees no reader.
fn is_reported_by_task(facts: &LinkFacts, access: &AccessFindings) -> bool {
    let own = problems::first(access.errors());
    let mut reported = facts.observed.iter().flat_map(|link| link.problems_of(acls::TASK));
    reported.any(|problem| Some(problem) == own.as_ref())
}

pub fn needed_grants(destination: &ClusterFacts, access: &AccessFindings) -> Option<Finding> {
    let message = access.grants_message()?;
    let closes_cluster = access.needed_grants.contains(&Resource::cluster());
    let mut commands = Vec::from_iter(closes_cluster.then(|| destination.grant_administrator()));
    let resources = Vec::from_iter(&access.needed_grants);
    for alike in resources.chunk_by(|one, other| one.kind == other.kind && one.pattern == other.pattern) {
        commands.extend(destination.grant(alike, operations(alike[0].kind)));
    }
    let patterns = &wider_patterns(destination, access);
    Some(Diagnosis::GrantsNeeded { patterns }.finding(message).with_commands(commands))
}

/// Returns the patterns of the link's filters that cover a needed grant, and also the names that will be selected later.
fn wider_patterns(destination: &ClusterFacts, access: &AccessFindings) -> Vec<String> {
    let patterns = destination
        .needs
        .keys()
        .filter(|pattern| pattern.prefix().is_some() && !access.needed_grants.contains(*pattern));
    let wider = patterns.filter(|pattern| access.needed_grants.iter().any(|grant| pattern.covers(grant)));
    wider.map(ToString::to_string).collect()
}
