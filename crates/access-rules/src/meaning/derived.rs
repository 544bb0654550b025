//! Derives the ACLs that give a mirror the readers of its source, where a topic without an ACL may be open to all.
//!
//! The sync treats a derived ACL like one of the source's. None of them allows what the source refuses.

use std::collections::BTreeSet;

use catalog::acls::AclState;
use kafka::api::acls::{Acl, Operation, ResourceType};
use kafka::authorizer::{Authorizer, Resource, host};

use super::needs::covered;
use super::reach::COPIES_MAX;
use super::{AccessInput, is_public, topic};
use crate::findings::{Hold, Holds};
use crate::grants::{grants_change, is_part_of, is_topic_pattern, literal_copy};
use crate::placeholder::{is_placeholder, placeholder};
use crate::plan::AclPlan;
use crate::strangers::is_foreign_deny;
use crate::{recovery_topics, staging};

/// Returns the derived ACLs of earlier rounds whose reason still holds. They stay even if the topic has other ACLs by
/// now, because another node may be deleting those.
pub fn still_needed(input: AccessInput<'_>) -> BTreeSet<Acl> {
    if !input.facts.destination.may_be_open() {
        return BTreeSet::new();
    }
    let source = Authorizer::new(&input.facts.source, input.sync.at_source);
    let is_needed = |acl: &&Acl| {
        let resource = Resource::of(acl);
        if !is_placeholder(acl) {
            return !grants_change(acl)
                && input.sync.mirrors.stopped_mirror(acl).is_none()
                && source.applying(&resource).any(|wider| is_part_of(acl, wider));
        }
        if resource == staging::topics() {
            return input.sync.mirrors.has_staging;
        }
        // The topic keeps its records when its mirror is deleted, so the placeholder outlasts the mirror.
        is_public(&source, &resource) != Some(true) && !input.sync.settings.accepts_everybody()
    };
    let recorded = input.sync.recorded.keys().filter(|acl| acl.resource_type == ResourceType::Topic);
    let present = recorded.filter(|acl| input.sync.at_destination.contains(*acl));
    present.filter(|acl| !input.sync.at_source.contains(*acl)).filter(is_needed).cloned().collect()
}

/// Returns what the withheld grants allow besides changes. A pattern that would close a local topic is copied for each mirror.
pub fn harmless_parts(input: AccessInput<'_>) -> BTreeSet<Acl> {
    let sync = input.sync;
    let is_effective = |acl: &&Acl| input.facts.source.knows_ranges || !host::is_range(&acl.host);
    let withheld = sync.at_source.iter().filter(|acl| {
        sync.mirrors.exposed_mirror(acl, sync.settings).is_some()
            && sync.is_selected(acl)
            && !sync.own_topics.kept_off.contains_key(*acl)
    });
    let source = Authorizer::new(&input.facts.source, sync.at_source);
    let destination = Authorizer::new(&input.facts.destination, sync.at_destination);
    let is_needed = |part: &Acl| {
        let resource = Resource::of(part);
        // Another link's copy must be this link's too, or it would outlast that link.
        let is_local = |acl: &Acl| {
            sync.recorded.get(acl).is_none_or(|state| *state == AclState::Withheld)
                && !sync.written_by_others.contains(acl)
        };
        let arrives = |acl: &Acl| !grants_change(acl) && sync.is_selected(acl);
        !source.applying(&resource).any(|acl| is_part_of(part, acl) && arrives(acl))
            && !destination.applying(&resource).any(|acl| is_part_of(part, acl) && is_local(acl))
    };
    let parts = withheld.filter(is_effective).flat_map(|acl| {
        let operations: &[Operation] = match acl.operation {
            Operation::All => &[Operation::Read, Operation::DescribeConfigs],
            Operation::AlterConfigs => &[Operation::DescribeConfigs],
            _ => &[Operation::Describe],
        };
        let parts = Vec::from_iter(operations.iter().map(|&operation| Acl { operation, ..acl.clone() }));
        if acl.operation == Operation::All || !destination.may_be_open(&Resource::of(acl)) {
            return parts;
        }
        // Everybody may describe an open topic, and a first ACL would close it.
        let mut copies = literal_copies(input, parts.iter().filter(|part| is_topic_pattern(part)));
        copies.retain(|copy| !destination.may_be_open(&Resource::of(copy)));
        copies
    });
    let closes_local_topic = |part: &Acl| {
        input.facts.destination.may_be_open()
            && !sync.at_destination.contains(part)
            && covered(&input.facts.local, &Resource::of(part)).next().is_some()
    };
    let (too_wide, mut parts): (BTreeSet<Acl>, BTreeSet<Acl>) =
        parts.filter(is_needed).partition(closes_local_topic);
    parts.extend(literal_copies(input, too_wide.iter()));
    parts
}

/// Returns a literal copy for each mirror of the ACLs that are held back for the sake of a local topic.
pub fn for_each_mirror(input: AccessInput<'_>, held: &Holds) -> Vec<Acl> {
    let held = held
        .iter()
        .filter(|(_, hold)| matches!(hold, Hold::ClosesToLocalUsers(_) | Hold::DeniesLocalUser(_)));
    literal_copies(input, held.map(|(acl, _)| acl).filter(|acl| acl.resource_type == ResourceType::Topic))
}

/// Leaves the derived ACLs out of the revoked ones. The source never had them, and they are no sign of a mass deletion.
pub fn count_revocations_once(input: AccessInput<'_>, plan: &mut AclPlan) {
    if plan.gone.is_empty() {
        return;
    }
    let origins = Authorizer::new(&input.facts.source, plan.gone.iter().chain(input.sync.at_source));
    plan.revoked.retain(|acl| {
        let is_derived = origins.applying(&Resource::of(acl)).any(|wider| {
            let may_have_parts =
                grants_change(wider) || input.sync.recorded.get(wider) == Some(&AclState::Withheld);
            wider != acl && is_part_of(acl, wider) && (may_have_parts || input.sync.at_source.contains(wider))
        });
        // The round after a deletion drops the ACL from the record.
        let is_new = input.sync.at_destination.contains(acl)
            || input.sync.recorded.get(acl) == Some(&AclState::Withheld);
        is_new
            && !(is_derived
                || is_placeholder(acl)
                || staging::is_guard(acl)
                || recovery_topics::is_guard(acl))
    });
}

fn literal_copies<'a>(input: AccessInput<'_>, patterns: impl Iterator<Item = &'a Acl>) -> Vec<Acl> {
    let copies = patterns.flat_map(|acl| {
        let mirrors = input.running_mirrors().filter(move |mirror| {
            acl.covers(&mirror.name) && !is_foreign_deny(input.catalog, input.link, acl, &mirror.name)
        });
        mirrors.map(|mirror| literal_copy(acl, &mirror.name))
    });
    copies.take(COPIES_MAX).collect()
}

/// Returns a placeholder for each topic that would have no ACL, although the source restricts the readers of its
/// records. Only a super user can create them without locking itself out.
pub fn placeholders(input: AccessInput<'_>, destination: &Authorizer<'_>) -> Vec<Acl> {
    let settings = input.sync.settings;
    if !destination.rules.may_be_open() || !input.facts.has_all_acls || settings.accepts_everybody() {
        return Vec::new();
    }
    let mut open = Vec::from_iter(input.link.expects_staging().then(staging::topics));
    for mirror in input.running_mirrors() {
        let origin = topic(&mirror.source_topic);
        let is_closed = is_public(input.source, &origin) == Some(false);
        // A topic whose grants the sync does not copy would stay closed to its own applications.
        let is_copied =
            |acl: &Acl| settings.filters.includes(acl) || input.sync.own_principals.contains(&*acl.principal);
        let gets_its_grants = *mirror.name == input.link.mirror_name(&mirror.source_topic)
            && mirror.former_source.is_none()
            && input.source.applying(&origin).all(is_copied);
        if is_closed && gets_its_grants {
            open.push(topic(&mirror.name));
        }
    }
    open.iter().filter(|resource| !destination.has_acl(resource)).map(placeholder).collect()
}
