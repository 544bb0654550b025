//! Decides which ACLs of a link to create, delete and record (CT-7). The planner does no I/O.

mod finished;
mod one_acl;
mod removal;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::acls::{ACL_NAME_BYTES_MAX, AclState};
use kafka::api::acls::{Acl, Permission};

use crate::deny_overlap::MissingDenies;
use crate::findings::{AccessFindings, Hold, Holds};
use crate::grants::{Topics, applying_to, grants_change_by_pattern, grants_write, narrowed};
use crate::homes::{self, Homes};
use crate::mirrors::DestinationMirrors;
use crate::moved_users::MovedUsers;
use crate::own_topics::{KeptOff, OwnTopics};
use crate::placeholder::is_placeholder;
use crate::readers::ReaderPlan;
use crate::record::RecordedAcls;
use crate::settings::{AclSettings, AclSyncMode};
use crate::{recovery_topics, staging};

/// Up to this many ACLs may be removed in one round, whatever share of the link's ACLs they are.
const UNGUARDED_DELETES_MAX: usize = 9;

/// The inputs of one round, with all ACLs in their destination form. Both ACL lists are complete within their
/// scope, because a failed read produces no plan.
#[derive(Clone, Copy)]
pub struct AclPlanInput<'a> {
    pub at_source: &'a BTreeSet<Acl>,
    pub at_destination: &'a BTreeSet<Acl>,
    pub recorded: &'a RecordedAcls,
    pub settings: &'a AclSettings,
    /// Lockstep's own principals in both clusters, including those of the destination's other links.
    pub own_principals: &'a BTreeSet<String>,
    pub homes: &'a Homes,
    pub own_topics: &'a OwnTopics,
    /// The ACLs that other links wrote at the destination.
    pub written_by_others: &'a BTreeSet<Acl>,
    pub mirrors: &'a DestinationMirrors,
    /// The ACLs that would do harm at the destination.
    pub held: &'a Holds,
    /// The destination's grants that count as the link's once the source has them too.
    pub adoptable: &'a BTreeSet<Acl>,
    pub moved_users: &'a MovedUsers,
    /// The destination's topics that are no mirrors. They are listed only if a plan replaces a pattern.
    pub local_topics: &'a Topics,
    /// See [`catalog::Link::kept_users`].
    pub kept_users: Option<&'a BTreeSet<Arc<str>>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclPlan {
    /// The state changes to record in the catalog. The ACLs in `create` are recorded separately, before and
    /// after they are written.
    pub record: BTreeMap<Acl, Option<AclState>>,
    pub create: BTreeSet<Acl>,
    pub delete: BTreeSet<Acl>,
    /// The ACLs that are deleted or dropped from the record because the source no longer has them.
    pub gone: BTreeSet<Acl>,
    /// The part of `gone` that the source itself had, and that the sync has not derived.
    pub revoked: BTreeSet<Acl>,
    /// The revoked ACLs that both clusters had, and that stay the destination's own.
    pub revoked_twins: BTreeSet<Acl>,
    /// The ACLs in `delete` that moved clients may depend on, each with the literal copies that must exist before.
    pub replaced: BTreeMap<Acl, BTreeSet<Acl>>,
    /// The reason why the source's list may be wrong.
    pub doubt: Option<&'static str>,
    /// True if the source lists a grant on topics for Lockstep.
    pub has_own_grant: bool,
    pub readers: ReaderPlan,
    /// See [`crate::grants::original_parts`].
    pub original_parts: BTreeSet<Acl>,
    /// The written ACLs that are recorded as withheld, because the destination does not list them. If that list is stale,
    /// the ACL stays and no longer counts as Lockstep's.
    pub disowned: BTreeSet<Acl>,
    /// The total number of the link's ACLs, including those in `gone`.
    pub total: usize,
    /// The DENY ACLs that the source has and the destination lacks.
    pub missing_denies: BTreeSet<Acl>,
    /// The wanted DENY ACLs that are in effect at the destination.
    pub present_denies: BTreeSet<Acl>,
    /// The ACLs that are dropped from the record but not deleted, because another link had also recorded
    /// them. They are deleted if no link records them any more.
    pub left_to_others: BTreeSet<Acl>,
    /// The ACLs that are not written or not deleted, each with the reason.
    pub remarks: BTreeMap<Acl, String>,
    /// The problems that require an operator.
    pub errors: BTreeMap<Acl, String>,
    /// The differences in access that remain after the plan.
    pub findings: AccessFindings,
    /// True if the plan would differ between a super user and an ordinary one.
    pub depends_on_super_user: bool,
}

/// The desired state of one ACL at the destination.
enum DesiredState {
    Wanted,
    /// The ACL is withheld until its mirror stops, or for as long as it would do harm.
    Withheld(String),
    /// The source has the ACL, but the sync does not act on it.
    Skipped(String),
    /// The ACL would give power over the destination.
    Barred,
    /// The ACL names a topic of the destination for which it was not meant.
    OnOwnTopic(KeptOff),
    /// The ACL goes round a ring that has links of another fleet.
    Circling,
    /// The source does not have the ACL, or the sync does not select it.
    Absent,
}

pub fn plan(input: AclPlanInput<'_>) -> AclPlan {
    let guarded = (input.mirrors.has_staging || input.mirrors.has_records).then(|| input.with_guards());
    let input = AclPlanInput { at_source: guarded.as_ref().unwrap_or(input.at_source), ..input };
    let AclPlanInput { at_source, at_destination, recorded, .. } = input;
    let (mut plan, missing) = (AclPlan::default(), input.missing_denies());
    let restricting = input.denies_of_withheld(&missing);
    let known = at_source.iter().chain(recorded.keys());
    let by_others = at_destination.iter().filter(|acl| input.is_deletable_in_mirror_mode(acl));
    // A stop in progress is responsible for the literal ACLs of its mirror.
    let all = known.chain(by_others).filter(|acl| !input.mirrors.is_for_stopping_mirror(acl));
    let all = all.filter(|acl| !input.awaits_returning_writers(acl));
    // A standby link only cleans up after itself.
    let all = all.filter(|acl| !input.mirrors.is_standby || recorded.contains_key(*acl));
    for acl in all.collect::<BTreeSet<_>>() {
        match input.desired_state(acl) {
            DesiredState::Absent if restricting.contains(acl) => plan.skip(input, acl, NOT_SELECTED.into()),
            DesiredState::Absent => plan.remove(input, acl),
            DesiredState::Barred => plan.bar(input, acl),
            DesiredState::OnOwnTopic(why) => plan.keep_off_own_topic(input, acl, &why),
            DesiredState::Circling => drop(plan.errors.insert(acl.clone(), homes::CIRCLING.into())),
            DesiredState::Skipped(_) | DesiredState::Withheld(_) if input.is_created_pattern(acl) => {}
            DesiredState::Skipped(why) => plan.skip(input, acl, why),
            DesiredState::Withheld(why) => plan.withhold(input, acl, why),
            DesiredState::Wanted
                if input.mirrors.has_staging
                    && staging::opens_to_everyone(acl)
                    && !at_destination.contains(acl) =>
            {
                plan.errors.insert(acl.clone(), staging::OPEN_TO_EVERYONE.into());
            }
            DesiredState::Wanted => plan.write(input, acl),
        }
    }
    // The end of a write block deletes these grants, and a failover needs their record to create them again.
    plan.record.retain(|acl, state| state.is_some() || !input.mirrors.opens_pending_failback(acl));
    let deletable = at_destination.iter().filter(|acl| input.is_deletable_in_mirror_mode(acl));
    let synced = recorded.keys().filter(|acl| !input.is_left_from_stop(acl));
    plan.total = synced.count() + deletable.filter(|acl| !recorded.contains_key(*acl)).count();
    let present = at_source.intersection(at_destination).filter(|acl| acl.permission == Permission::Deny);
    plan.present_denies = present.filter(|acl| !missing.contains(*acl)).cloned().collect();
    plan.missing_denies = missing;
    plan.revoked = plan.gone.clone();
    plan
}

const NOT_SELECTED: &str = "restricts a withheld ACL at the source, but does not match acl.filters";

impl AclPlanInput<'_> {
    pub fn is_selected(&self, acl: &Acl) -> bool {
        let is_guard = (staging::is_guard(acl) || recovery_topics::is_guard(acl) || is_placeholder(acl))
            && (self.at_source.contains(acl) || self.recorded.contains_key(acl));
        (is_guard || self.settings.selects(acl)) && self.is_syncable(acl)
    }

    /// Returns the source's ACLs, and a guard for each ALLOW that the sync may write or has written, or that
    /// an opposite link has taken from this destination.
    fn with_guards(&self) -> BTreeSet<Acl> {
        let selected = self.at_source.iter().filter(|acl| self.is_selected(acl));
        let written = self.recorded.keys().filter(|acl| self.at_destination.contains(*acl));
        let exported = self.homes.not_carried.intersection(self.at_destination);
        // Two opposite links must not keep each other's guards alive.
        let originals =
            self.at_source.iter().filter(|acl| !self.is_guard(acl) || !self.homes.not_carried.contains(*acl));
        selected
            .chain(written)
            .chain(exported)
            .flat_map(|acl| self.guards(acl))
            .chain(originals.cloned())
            .collect()
    }

    /// Returns the DENY ACLs that keep this ACL away from Lockstep's own topics at the destination.
    fn guards(&self, acl: &Acl) -> Vec<Acl> {
        let mut guards = if self.mirrors.has_records { recovery_topics::guards(acl) } else { Vec::new() };
        if self.mirrors.has_staging {
            guards.extend(staging::guard(acl));
        }
        guards
    }

    fn is_guard(&self, acl: &Acl) -> bool {
        (self.mirrors.has_staging && staging::is_guard(acl))
            || (self.mirrors.has_records && recovery_topics::is_guard(acl))
    }

    /// Returns true unless the ACL is for one of Lockstep's principals or must not travel on this link.
    pub fn is_syncable(&self, acl: &Acl) -> bool {
        // Each cluster with staging topics or records needs its own guards.
        let is_own_guard =
            self.is_guard(acl) && (self.at_source.contains(acl) || self.recorded.contains_key(acl));
        !self.own_principals.contains(&*acl.principal)
            && (is_own_guard || !self.homes.not_carried.contains(acl))
    }

    /// Returns true if mode `mirror` deletes this destination ACL when the source does not have it.
    fn is_deletable_in_mirror_mode(&self, acl: &Acl) -> bool {
        self.settings.mode == AclSyncMode::Mirror
            && self.is_selected(acl)
            && !self.is_barred(acl)
            && !self.written_by_others.contains(acl)
    }

    pub fn is_barred(&self, acl: &Acl) -> bool {
        self.settings.gives_power(acl)
    }

    /// Returns true if the ACL must be withheld from the one mirror that it names, whatever the source has.
    fn opens_one_mirror(&self, acl: &Acl) -> bool {
        self.exposed_mirror(acl).is_some() && self.mirrors.opens_one_mirror(acl)
    }

    /// Returns true if Lockstep wrote the ACL for a topic that has stopped, or for the writers of a topic that is a
    /// mirror again. A stop derives such ACLs from patterns, so their absence at the source is no sign of a wrong list.
    fn is_left_from_stop(&self, acl: &Acl) -> bool {
        self.recorded.get(acl) == Some(&AclState::Written)
            && (self.mirrors.is_for_stopped_mirror(acl) || self.opens_one_mirror(acl))
    }

    /// Returns true for a pattern that only a withdrawal may change. Its record stays if an operator deletes it, so
    /// that it does not arrive again.
    fn is_created_pattern(&self, acl: &Acl) -> bool {
        self.settings.withdraws_writes()
            && self.mirrors.has_served_clients(acl)
            && self.recorded.get(acl).is_some_and(|state| *state != AclState::Withheld)
    }

    /// Returns true if the ACL takes the place of one of the source's patterns, on a topic that is no mirror.
    fn replaces_pattern(&self, acl: &Acl) -> bool {
        let topic = &acl.resource_name;
        let is_origin = |pattern: &Acl| {
            narrowed(pattern, topic).as_ref() == Some(acl)
                && (self.recorded.get(pattern) == Some(&AclState::Withheld)
                    || self.is_created_pattern(pattern))
        };
        !self.mirrors.mirrored.contains(topic) && applying_to(self.at_source, topic).iter().any(is_origin)
    }

    /// Returns true for a write grant of this link's stop, on a topic whose clients have moved on to a third cluster. The
    /// link on which they return takes the grant for this cluster's own, and would not create it again.
    fn awaits_returning_writers(&self, acl: &Acl) -> bool {
        let topic = &acl.resource_name;
        let is_origin = |granted: &Acl| narrowed(granted, topic).as_ref() == Some(acl);
        self.mirrors.moved_on.contains(topic)
            && self.recorded.get(acl) == Some(&AclState::Written)
            && self.at_destination.contains(acl)
            && applying_to(self.at_source, topic).iter().any(is_origin)
    }

    fn is_gone(&self, acl: &Acl) -> bool {
        !self.at_source.contains(acl) && !self.is_left_from_stop(acl)
    }

    fn missing_denies(&self) -> BTreeSet<Acl> {
        let denies = self.at_source.iter().filter(|acl| acl.permission == Permission::Deny);
        let denies = denies.filter(|acl| !self.own_topics.kept_off.contains_key(*acl));
        let is_missing = |acl: &Acl| !self.at_destination.contains(acl) || self.held.contains_key(acl);
        denies.filter(|acl| self.is_syncable(acl) && is_missing(acl)).cloned().collect()
    }

    /// Returns the missing DENY ACLs that do not match the filters but restrict a withheld ACL. They are
    /// recorded because a failover cannot query the source.
    fn denies_of_withheld<'a>(&self, missing: &'a BTreeSet<Acl>) -> BTreeSet<&'a Acl> {
        let unselected = missing.iter().filter(|acl| !self.settings.selects(acl));
        let unmeant: MissingDenies<'_> = unselected.collect();
        let withheld = self.at_source.iter().filter(|acl| match self.desired_state(acl) {
            DesiredState::Withheld(_) => true,
            // The pattern may still arrive.
            DesiredState::Skipped(_) => grants_change_by_pattern(acl),
            _ => false,
        });
        withheld.flat_map(|acl| unmeant.limiting(acl)).collect()
    }

    fn desired_state(&self, acl: &Acl) -> DesiredState {
        if !self.at_source.contains(acl) || !self.is_selected(acl) {
            return DesiredState::Absent;
        }
        if self.is_barred(acl) {
            return DesiredState::Barred;
        }
        if let Some(why) = self.own_topics.kept_off.get(acl) {
            return DesiredState::OnOwnTopic(why.clone());
        }
        if homes::is_circling(self.settings, acl) && !self.mirrors.contains(&acl.resource_name) {
            return DesiredState::Circling;
        }
        if !is_bounded(acl) {
            return DesiredState::Skipped(format!("has a name of more than {ACL_NAME_BYTES_MAX} bytes"));
        }
        if let Some(topic) = self.exposed_mirror(acl) {
            return DesiredState::Withheld(format!(
                "allows {} mirror topic '{topic}': it is withheld until the promotion or failover",
                if grants_write(acl) { "writes to" } else { "changes of" }
            ));
        }
        match (self.held.get(acl), self.mirrors.stopped_mirror(acl)) {
            (Some(hold @ Hold::OpensTopic(_)), _) | (Some(hold), None) => {
                DesiredState::Withheld(format!("is held back, because {hold}"))
            }
            (_, Some(topic)) => DesiredState::Skipped(format!(
                "applies to mirror topic '{topic}', which has stopped: create it manually if it is needed \
                 at the destination"
            )),
            (None, None) => DesiredState::Wanted,
        }
    }

    fn exposed_mirror(&self, acl: &Acl) -> Option<&Arc<str>> {
        self.mirrors.exposed_mirror(acl, self.settings)
    }

    /// Returns true for a grant on a mirror that version 0.5.0 has copied, because it withheld only WRITE and ALL.
    fn is_kept_from_upgrade(&self, acl: &Acl) -> bool {
        self.exposed_mirror(acl).is_some()
            && !grants_write(acl)
            && self.kept_users.is_none_or(|users| users.contains(&acl.principal))
    }
}

/// Returns true if so many of the link's ACLs are missing at the source that its list may be wrong.
pub fn is_mass_removal(gone: usize, total: usize, percent_max: usize) -> bool {
    gone > UNGUARDED_DELETES_MAX && gone * 100 > percent_max * total
}

pub fn is_bounded(acl: &Acl) -> bool {
    let names = [&acl.resource_name, &acl.principal, &acl.host];
    names.into_iter().all(|name| name.len() <= ACL_NAME_BYTES_MAX)
}
