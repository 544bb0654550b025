//! Finds the differences in access that remain once a plan is carried out.

use std::collections::{BTreeMap, BTreeSet};

use api_model::text::counted;
use catalog::MirrorTopic;
use kafka::api::acls::Operation::Read;
use kafka::api::acls::{Acl, Permission, ResourceType};
use kafka::authorizer::inquiry::OPEN_KEY;
use kafka::authorizer::{Authorizer, Requester, Resource, concerns};
use settings::link_keys::{ACL_ACCEPTED_READERS, ACL_DESTINATION_CLOSED};

use super::{AccessInput, hidden_topics, is_public, needs, topic};
use crate::deny_overlap::MissingDenies;
use crate::findings::{AccessFindings, Hold, Holds, named};
use crate::grants::{applying_to, grants_write, is_literal_for};
use crate::mirrors::has_returning_clients;
use crate::plan::{AclPlan, AclPlanInput};
use crate::power;
use crate::read_only::deny;
use crate::readers::is_administrator;
use crate::settings::AclSyncMode;
use crate::staging;

/// The search for readers ends after this many ACLs, because each may be compared with every mirror.
const EXPOSURES_MAX: usize = 10;

pub fn of(input: AccessInput<'_>, plan: &AclPlan, held: &Holds) -> AccessFindings {
    let mut found = AccessFindings {
        is_open: input.facts.destination.is_open() == Some(true),
        ..AccessFindings::default()
    };
    add_holds(&mut found, input, held);
    found.beyond_prefix = beyond_prefix(input.sync);
    found.notes.extend(plan.readers.note());
    found.not_copied.extend(writers_left_behind(input));
    for (side, rules) in [("source", &input.facts.source), ("destination", &input.facts.destination)] {
        if let Some(class) = &rules.custom_class {
            found.unchecked.push(format!(
                "the {side} has the custom authorizer {class}, so who may use the mirrors is not checked"
            ));
        }
    }
    if !found.unchecked.is_empty() {
        found.exposures.extend(plan.readers.doubt());
        return found;
    }
    if !input.facts.has_all_acls {
        found.unchecked.push(
            "only the ACLs that match acl.filters were read, so who else may use the mirrors is not checked"
                .into(),
        );
        return found;
    }
    found.notes.extend(further_grants(input, plan));
    let denies = Vec::from_iter(plan.readers.denied.iter().map(deny));
    let destination = input.destination_after(plan, &denies);
    add_open_topics(&mut found, input, &destination);
    add_closed_mirrors(&mut found, input, &destination);
    found.exposures.extend(admitted_readers(input, &destination, plan));
    found.unchecked.extend(hidden_topics::describe(input, plan));
    found
}

fn beyond_prefix(sync: AclPlanInput<'_>) -> Vec<String> {
    let unchanged = sync
        .at_source
        .iter()
        .filter(|acl| sync.settings.prefix.leaves_unchanged(acl) && sync.is_selected(acl));
    let (barred, copied): (Vec<&Acl>, Vec<&Acl>) = unchanged.partition(|acl| sync.is_barred(acl));
    power::describe(&barred, copied)
}

/// Names the grants on the cluster, groups and transactional ids that a user of the source has only at the destination.
fn further_grants(input: AccessInput<'_>, plan: &AclPlan) -> Option<String> {
    let sync = input.sync;
    let is_grant = |acl: &&Acl| acl.permission == Permission::Allow;
    let users = BTreeSet::from_iter(sync.at_source.iter().filter(is_grant).map(|acl| &acl.principal));
    let source = Authorizer::new(&input.facts.source, sync.at_source);
    let grants = sync.at_destination.difference(&plan.delete).filter(is_grant).filter(|acl| {
        acl.resource_type != ResourceType::Topic
            && users.contains(&acl.principal)
            && !sync.own_principals.contains(&*acl.principal)
            && !sync.written_by_others.contains(*acl)
            && !sync.settings.is_outside_prefix(acl)
            && source.allows(Requester::of(acl), acl.operation, &Resource::of(acl)) == Some(false)
            && !sync.at_source.contains(*acl)
    });
    let grants = Vec::from_iter(grants);
    grants.first()?;
    Some(format!(
        "users of the source have {} only at the destination; delete those that the source has revoked: {}",
        counted(grants.len(), "grant"),
        named(&grants)
    ))
}

/// Describes the topics that a way back brings to its destination for the first time, and without any of their writers.
fn writers_left_behind(input: AccessInput<'_>) -> Option<String> {
    let sync = input.sync;
    sync.homes.left_behind.iter().find(|acl| grants_write(acl))?;
    let writers = |acls: &BTreeSet<Acl>, topic: &str| {
        let mut grants = applying_to(acls, topic);
        grants.retain(|acl| grants_write(acl) && !sync.own_principals.contains(&*acl.principal));
        grants
    };
    let new = input.running_mirrors().filter(|mirror| !input.catalog.routes().leads_home(input.link, mirror));
    let mut lost = new.filter_map(|mirror| {
        let (before, after) =
            (writers(sync.at_source, &mirror.name), writers(sync.at_destination, &mirror.name));
        let is_refused = |grant: &&Acl| after.iter().all(|other| other.principal != grant.principal);
        let grant = before.iter().find(is_refused).filter(|_| before.is_subset(&sync.homes.left_behind))?;
        Some((topic(&mirror.name), grant.clone()))
    });
    let (first, grant) = lost.next()?;
    let topics = Vec::from_iter([first].into_iter().chain(lost.map(|(topic, _)| topic)));
    Some(format!(
        "the only grants that allow writes to {} stay at the source, which had them before the stop, such as {grant}; \
         if the producers move, grant them these topics at the source, and otherwise run 'lockstep mirror delete {} \
         --link {}'",
        named(&topics),
        topics[0].name,
        input.link.name
    ))
}

fn add_holds(found: &mut AccessFindings, input: AccessInput<'_>, held: &Holds) {
    let mut others = Vec::new();
    for (acl, hold) in held.iter().filter(|(acl, _)| input.sync.is_selected(acl)) {
        match hold {
            Hold::ClosesToLockstep(resource) => drop(found.needed_grants.insert(resource.clone())),
            _ => others.push((acl, hold)),
        }
    }
    if !found.needed_grants.is_empty() {
        let destination = Authorizer::new(&input.facts.destination, input.sync.at_destination);
        let local = found.needed_grants.iter().flat_map(|grant| needs::covered(&input.facts.local, grant));
        found.closed_by_grants = local.filter(|resource| !destination.has_acl(resource)).cloned().collect();
    }
    if let Some((acl, hold)) = others.first() {
        let count = others.len();
        found
            .not_copied
            .push(format!("the sync holds back {count} of the source's ACLs, such as {acl}, because {hold}"));
        if matches!(hold, Hold::ClosesToLocalUsers(_)) && !found.is_open {
            found
                .not_copied
                .push(format!("if the destination has {OPEN_KEY}=false, set {ACL_DESTINATION_CLOSED}=true"));
        }
    }
}

/// Returns true if the source refuses the reader. A renamed mirror has the readers of both its names.
fn is_refused(input: AccessInput<'_>, reader: Requester<'_>, mirror: &MirrorTopic) -> bool {
    let refuses = |name: &str| input.source.allows(reader, Read, &topic(name)) == Some(false);
    let namesake = input.sync.settings.prefix.topic_at_source(&mirror.name);
    let namesake = namesake.filter(|name| input.source.has_acl(&topic(name)));
    refuses(&mirror.source_topic) && namesake.is_none_or(refuses)
}

/// Adds the topics that have no ACL, although their source is not known to be open.
fn add_open_topics(found: &mut AccessFindings, input: AccessInput<'_>, destination: &Authorizer<'_>) {
    if !destination.rules.may_be_open() || input.sync.settings.accepts_everybody() {
        return;
    }
    let mut exposed = BTreeSet::new();
    let mut doubtful = BTreeSet::new();
    for mirror in input.running_mirrors() {
        // A former source topic has kept the readers that it always had.
        let own = mirror.former_source.is_none().then(|| topic(&mirror.name));
        let copies = own.into_iter().chain(input.link.expects_staging().then(staging::topics));
        let open = copies.filter(|copy| !destination.has_acl(copy));
        match is_public(input.source, &topic(&mirror.source_topic)) {
            Some(true) => {}
            Some(false) if found.is_open => exposed.extend(open),
            _ => doubtful.extend(open),
        }
    }
    if !exposed.is_empty() {
        found.exposures.push(format!(
            "every user can read {} at the destination, although the source restricts these records. Give these \
             topics ACLs, beginning with Lockstep's, or accept this with {ACL_ACCEPTED_READERS}=User:*",
            named(&Vec::from_iter(&exposed))
        ));
        if destination.rules.is_super_user != Some(true) {
            found.needed_grants.extend(exposed);
        }
    }
    if !doubtful.is_empty() {
        found.unchecked.push(format!(
            "no ACL covers {} at the destination, and the brokers hide {OPEN_KEY}, so their readers are not checked",
            named(&Vec::from_iter(doubtful))
        ));
    }
}

/// Adds the mirrors that no application may use, because their sources need no ACL.
fn add_closed_mirrors(found: &mut AccessFindings, input: AccessInput<'_>, destination: &Authorizer<'_>) {
    if input.facts.source.is_open() != Some(true) {
        return;
    }
    let is_for_application = |acl: &Acl| {
        acl.permission == Permission::Allow && !input.sync.own_principals.contains(&*acl.principal)
    };
    let open_at_source =
        input.running_mirrors().filter(|mirror| !input.source.has_acl(&topic(&mirror.source_topic)));
    let mut closed: Vec<Resource> = open_at_source.map(|mirror| topic(&mirror.name)).collect();
    closed.retain(|mirror| {
        !destination.may_be_open(mirror) && !destination.applying(mirror).any(is_for_application)
    });
    if !closed.is_empty() {
        found.not_copied.push(format!(
            "the destination refuses every application on {}, which the source opens to all users with {OPEN_KEY}; \
             grant the applications and Lockstep their access with ACLs at the source",
            named(&closed)
        ));
    }
}

/// Describes the destination's grants that admit a reader whom the source refuses.
fn admitted_readers(input: AccessInput<'_>, destination: &Authorizer<'_>, plan: &AclPlan) -> Vec<String> {
    let missing: MissingDenies<'_> = plan.missing_denies.difference(&plan.create).collect();
    let mirrors: BTreeMap<&str, &MirrorTopic> =
        input.running_mirrors().map(|mirror| (&*mirror.name, mirror)).collect();
    let describe = |grant: &Acl| {
        let pattern = Resource::of(grant);
        // A copy of the source's grant admits only those readers too many for whom a DENY is missing.
        let denied =
            missing.limiting(grant).filter_map(|deny| Requester::of(grant).intersection(Requester::of(deny)));
        let mut readers = denied.chain((!input.sync.at_source.contains(grant)).then(|| Requester::of(grant)));
        let in_mirror = readers.find_map(|reader| {
            let from_first =
                mirrors.range(pattern.prefix().unwrap_or(&pattern.name)..).map(|(_, mirror)| *mirror);
            let covered = from_first.take_while(|mirror| grant.covers(&mirror.name));
            let judged = covered.filter(|mirror| mirror.former_source.is_none() || !input.is_local(grant));
            let mut refused =
                judged.filter(|mirror| is_refused(input, reader, mirror)).map(|mirror| topic(&mirror.name));
            Some((reader, refused.find(|name| destination.allows(reader, Read, name) == Some(true))?))
        });
        let (reader, resource) = in_mirror.or_else(|| {
            let reader = Requester::of(grant);
            let reads_staging = input.link.expects_staging()
                && pattern.covers(&staging::topics())
                && destination.allows(reader, Read, &staging::topics()) == Some(true);
            let is_exposed =
                reads_staging && mirrors.values().any(|mirror| is_refused(input, reader, mirror));
            is_exposed.then(|| (reader, staging::topics()))
        })?;
        let cure = match input.is_local(grant) && has_returning_clients(input.catalog, input.link) {
            true => format!(
                "Lockstep did not create this ACL, so a revocation at the source does not delete it. If it is \
                 revoked, run the kafka-acls command that 'lockstep doctor --link {}' prints. Otherwise narrow it",
                input.link.name
            ),
            false => "Narrow the ACL".to_owned(),
        };
        (!input.sync.settings.accepts_reader(reader.principal)).then(|| format!(
            "{} can read {resource} at the destination through the ACL {grant}, although the source refuses that. \
             {cure} or add a DENY, or accept the reader in {ACL_ACCEPTED_READERS}",
            reader.principal
        ))
    };
    let grants = input.sync.at_destination.difference(&plan.delete).filter(|acl| {
        acl.resource_type == ResourceType::Topic && acl.permission == Permission::Allow && concerns(acl, Read)
    });
    grants
        .filter(|grant| !is_intended(input, destination, grant))
        .filter_map(describe)
        .take(EXPOSURES_MAX)
        .collect()
}

/// Returns true if the operator has chosen the readers that this grant admits.
fn is_intended(input: AccessInput<'_>, destination: &Authorizer<'_>, grant: &Acl) -> bool {
    let sync = input.sync;
    let names_the_mirror = input.is_local(grant) && is_literal_for(grant, &grant.resource_name);
    let is_kept = sync.settings.mode == AclSyncMode::Additive
        && sync.recorded.contains_key(grant)
        && !sync.at_source.contains(grant);
    let is_administrator = is_administrator(destination, Requester::of(grant));
    names_the_mirror || is_kept || is_administrator || sync.own_principals.contains(&*grant.principal)
}
