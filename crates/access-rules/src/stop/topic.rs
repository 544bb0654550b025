//! Selects one topic's part of what a stop has read, and describes the topic's result.

use std::collections::BTreeSet;
use std::sync::Arc;

use api_model::limits::REVIEW_NAMES_MAX;
use api_model::text::capped;
use api_model::{Problem, ProblemKind};
use catalog::acls::{AclBinding, AclState};
use catalog::risks::RiskChange;
use catalog::unfinished::Owed;
use catalog::{Catalog, Link, LinkId, MirrorTopic};
use kafka::api::acls::{Acl, Permission};
use kafka::authorizer::host;
use kafka::authorizer::inquiry::OPEN_KEY;

use super::destination::{KnownAcls, Refusals};
use super::plan::StopPlanInput;
use crate::denied_writes::BlanketDenies;
use crate::deny_overlap::MissingDenies;
use crate::grants::{applying_to, grants_change, grants_change_by_pattern, grants_write, narrowed};
use crate::homes::Homes;
use crate::record::{self, RecordedAcls};
use crate::settings::AclSettings;

pub const IGNORED_RANGE: &str = "the destination ignores its address range";

/// What all topics of a set are planned from.
#[derive(Clone, Copy)]
pub struct SetInput<'a> {
    pub catalog: &'a Catalog,
    pub link: &'a Link,
    pub settings: &'a AclSettings,
    /// Without the source's ACLs, the recorded ones are used.
    pub at_source: Option<&'a BTreeSet<Acl>>,
    pub own_principals: &'a BTreeSet<String>,
}

impl<'a> SetInput<'a> {
    pub fn topic(self, mirror: &'a MirrorTopic) -> TopicAcls<'a> {
        TopicAcls {
            input: self,
            mirror,
            at_source: self.at_source.map(|all| applying_to(all, &mirror.name)),
            recorded: record::recorded_for(self.catalog, &self.link.id, &mirror.name),
            homes: Homes::of_topic(self.catalog, self.link, self.settings, &mirror.name),
        }
    }
}

/// What one topic still lacks after the writes of its stop.
#[derive(Default)]
pub struct TopicOutcome {
    pub problems: Vec<Problem>,
    pub risks: Vec<RiskChange>,
    pub owed: Option<Owed<BTreeSet<AclBinding>>>,
}

/// The ACLs that apply to one topic.
pub struct TopicAcls<'a> {
    input: SetInput<'a>,
    pub mirror: &'a MirrorTopic,
    at_source: Option<BTreeSet<Acl>>,
    pub recorded: RecordedAcls,
    homes: Homes,
}

impl TopicAcls<'_> {
    pub fn plan(&self) -> StopPlanInput<'_> {
        static NONE: BTreeSet<Acl> = BTreeSet::new();
        StopPlanInput {
            topic: &self.mirror.name,
            at_source: self.at_source.as_ref(),
            recorded: &self.recorded,
            settings: self.input.settings,
            own_principals: self.input.own_principals,
            from_destination: &self.homes.not_carried,
            is_former_source: self.input.catalog.routes().leads_home(self.input.link, self.mirror),
            unexpanded: &NONE,
        }
    }

    /// Returns the destination's ACLs for the topic.
    pub fn in_effect(&self, destination: &KnownAcls) -> BTreeSet<Acl> {
        let mut acls = applying_to(&destination.acls, &self.mirror.name);
        if !destination.is_listed {
            // Without a list, the record is all that is known. The sync deletes write access to a mirror.
            let written = self
                .recorded
                .iter()
                .filter(|(acl, state)| **state == AclState::Written && !grants_change(acl));
            acls.extend(written.map(|(acl, _)| acl.clone()));
        }
        if destination.ignores_ranges {
            // Such a DENY counts as missing, and holds its grants back.
            acls.retain(|acl| {
                !host::is_range(&acl.host) || self.recorded.get(acl) != Some(&AclState::Withheld)
            });
        }
        acls
    }

    /// Returns the ALLOW ACLs that can be created now.
    pub fn allows(&self, destination: &KnownAcls, unexpanded: &BTreeSet<Acl>) -> BTreeSet<Acl> {
        let (mut allows, _) =
            StopPlanInput { unexpanded, ..self.plan() }.allows(&self.in_effect(destination));
        allows.retain(|acl| !destination.ignores(acl));
        allows
    }

    /// Describes what the topic still lacks after the writes.
    pub fn outcome(&self, destination: &KnownAcls, unexpanded: &BTreeSet<Acl>) -> TopicOutcome {
        let plan = StopPlanInput { unexpanded, ..self.plan() };
        let present = self.in_effect(destination);
        let wanted = plan.wanted(&present);
        let is_refused_deny =
            |acl: &&Acl| acl.permission == Permission::Deny && destination.refusals.contains_key(*acl);
        let mut missing: BTreeSet<Acl> = wanted.iter().filter(is_refused_deny).cloned().collect();
        // An ALLOW that waits only for a refused DENY is owed together with it.
        let (allows, held) = plan.allows(&(&present | &missing));
        missing.extend(allows.into_iter().filter(|acl| !destination.ignores(acl)));

        let ignored = wanted.iter().filter(|acl| destination.ignores(acl));
        let mut remarks =
            Vec::from_iter(ignored.map(|acl| format!("{acl} was not written: {IGNORED_RANGE}")));
        remarks.extend(
            held.iter().map(|(acl, why)| format!("{acl} was not written: {why}; create both manually")),
        );
        for acl in plan.revoked(&present) {
            remarks
                .push(format!("{acl} remains at the destination, although the source has just revoked it"));
        }
        for acl in plan.withdrawn() {
            remarks.push(format!("{acl} was not written: the source no longer has it"));
        }
        let mut outcome = TopicOutcome::default();
        if destination.is_listed {
            for acl in
                plan.not_copied_back(&present).iter().filter(|acl| !self.homes.left_behind.contains(*acl))
            {
                remarks.push(format!(
                    "{acl} was not copied back, because this cluster has revoked the ACL that it came from; create it \
                     manually if clients need it"
                ));
            }
            let blocking =
                held.keys().chain(&missing).any(grants_write).then(|| plan.missing_denies(&present));
            // A DENY that kept the mirror read-only has no such purpose after the stop.
            outcome
                .risks
                .push(BlanketDenies::new(&present, blocking.iter().flatten()).risk(self.mirror, |_| false));
        }
        let remarks = capped(remarks, REVIEW_NAMES_MAX, |more| format!("and {more} more ACLs"));
        outcome.problems = remarks.into_iter().map(|text| remark(self.mirror, text)).collect();
        outcome.owed = owed(&missing, &destination.refusals);
        outcome
    }
}

/// Returns the record of the missing ACLs, with the first reason for a refusal. Returns `None` if none was refused.
pub fn owed(missing: &BTreeSet<Acl>, refusals: &Refusals) -> Option<Owed<BTreeSet<AclBinding>>> {
    let why = missing.iter().find_map(|acl| refusals.get(acl))?;
    let refusal = format!("ACLs were not written ({why}): {}", listed(missing));
    Some(Owed::refused(missing.iter().map(record::binding).collect(), refusal))
}

pub fn stays_open() -> String {
    format!(
        "the topic stays open to every user, because its first ACL would lock Lockstep out ({OPEN_KEY}); grant Lockstep \
         its access"
    )
}

pub fn remark(mirror: &MirrorTopic, text: String) -> Problem {
    Problem::of_topic(ProblemKind::StopRemark, &mirror.name, text)
}

/// Formats up to [`REVIEW_NAMES_MAX`] ACLs and a count of the rest.
pub fn listed(acls: &BTreeSet<Acl>) -> String {
    capped(acls.iter().map(ToString::to_string), REVIEW_NAMES_MAX, |more| format!("{more} more")).join(", ")
}

impl SetInput<'_> {
    /// Returns the source's known DENY ACLs that limit a write pattern among `acls`, on any topic.
    pub fn denies_limiting(&self, acls: &BTreeSet<Acl>) -> BTreeSet<Acl> {
        let patterns = Vec::from_iter(acls.iter().filter(|acl| grants_change_by_pattern(acl)));
        if patterns.is_empty() {
            return BTreeSet::new();
        }
        let mut denies = match self.at_source {
            Some(all) => all - &Homes::of(self.catalog, self.link, self.settings, all).not_carried,
            None => record::denies(self.catalog, &self.link.id),
        };
        denies.retain(|acl| {
            acl.permission == Permission::Deny && !self.own_principals.contains(&*acl.principal)
        });
        let denies: MissingDenies<'_> = denies.iter().collect();
        patterns.into_iter().flat_map(|pattern| denies.limiting(pattern)).cloned().collect()
    }
}

/// Returns the write grants on a topic that a link has recorded, and is not known to have written.
pub fn withheld_grants(catalog: &Catalog, link: &LinkId, topic: &Arc<str>) -> BTreeSet<Acl> {
    let recorded = record::recorded_for(catalog, link, topic);
    let withheld = recorded.iter().filter(|(_, state)| **state != AclState::Written);
    withheld.filter_map(|(acl, _)| narrowed(acl, topic)).collect()
}
