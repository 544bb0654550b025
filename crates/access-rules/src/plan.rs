//! Decides which ACLs of a link to create, delete and record (CT-7). The planner does no I/O.

mod removal;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::acls::{ACL_NAME_BYTES_MAX, AclState};
use kafka::api::acls::{Acl, Operation, Permission};
use settings::link_keys;

use crate::deny_overlap::MissingDenies;
use crate::findings::{AccessFindings, Hold, Holds};
use crate::grants::{Topics, applying_to, grants_change_by_pattern, grants_write, narrowed};
use crate::homes::{self, Homes};
use crate::mirrors::DestinationMirrors;
use crate::moved_users::MovedUsers;
use crate::own_topics::{EarlierCopy, KeptOff, OwnTopics};
use crate::placeholder::is_placeholder;
use crate::power;
use crate::readers::ReaderPlan;
use crate::record::RecordedAcls;
use crate::settings::{AclSettings, AclSyncMode, WriteOnMirrors};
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
            DesiredState::Wanted if input.mirrors.has_staging && staging::opens_to_everyone(acl) => {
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

const REVOKED_AFTER_MOVE: &str =
    "was revoked at the destination after the link's mirrors stopped: revoke it at the source too";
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

/// These methods plan one ACL, based on its recorded state and on whether the destination has it.
impl AclPlan {
    fn write(&mut self, input: AclPlanInput<'_>, acl: &Acl) {
        match (input.recorded.get(acl), input.at_destination.contains(acl)) {
            (Some(AclState::Written), false)
                if input.mirrors.have_clients_moved && acl.permission == Permission::Allow =>
            {
                self.remarks.insert(acl.clone(), REVOKED_AFTER_MOVE.into());
            }
            (_, false) if input.mirrors.is_standby => {}
            (_, false) => drop(self.create.insert(acl.clone())),
            // The ACL was absent when it was recorded as intended and no broker rejected it, so Lockstep
            // created it.
            (Some(AclState::Intended), true) => self.record(acl, Some(AclState::Written)),
            (None | Some(AclState::Withheld), true) if input.adoptable.contains(acl) => {
                self.record(acl, Some(AclState::Written))
            }
            (Some(AclState::Withheld), true) => self.record(acl, None),
            // Record it for this link too. The other link's source may revoke it while this link's source
            // still has it.
            (None, true) if input.written_by_others.contains(acl) => {
                self.record(acl, Some(AclState::Written))
            }
            (Some(AclState::Written) | None, true) => {}
        }
    }

    /// A copy that an earlier version has made stays recorded, so that it still follows a revocation.
    fn bar(&mut self, input: AclPlanInput<'_>, acl: &Acl) {
        match (input.recorded.get(acl), input.at_destination.contains(acl)) {
            (Some(AclState::Intended | AclState::Written), true) => {
                self.errors.insert(acl.clone(), power::copied_earlier(acl));
            }
            (Some(_), _) => self.record(acl, None),
            (None, false) => drop(self.remarks.insert(acl.clone(), power::NOT_COPIED.into())),
            (None, true) => {}
        }
    }

    fn keep_off_own_topic(&mut self, input: AclPlanInput<'_>, acl: &Acl, why: &KeptOff) {
        match (input.recorded.get(acl), input.at_destination.contains(acl)) {
            (Some(AclState::Written), true) => match why.earlier {
                EarlierCopy::Withdrawn => self.delete(input, acl, &why.describe_copy()),
                EarlierCopy::Reported => drop(self.errors.insert(acl.clone(), why.describe_copy())),
                EarlierCopy::Kept => drop(self.remarks.insert(acl.clone(), why.describe_copy())),
            },
            (Some(AclState::Intended), true) => self.record(acl, Some(AclState::Written)),
            (Some(_), _) => self.record(acl, None),
            (None, false) => drop(self.remarks.insert(acl.clone(), why.not_copied())),
            (None, true) => {}
        }
    }

    fn withhold(&mut self, input: AclPlanInput<'_>, acl: &Acl, why: String) {
        match (input.recorded.get(acl), input.at_destination.contains(acl)) {
            (Some(AclState::Written), true) if input.is_kept_from_upgrade(acl) => {
                let remark = format!("is kept from before the upgrade until you delete it; {why}");
                self.remarks.insert(acl.clone(), remark);
            }
            (Some(AclState::Written), true) => self.delete(input, acl, &why),
            // The ACL was absent when Lockstep sent its request, so it is Lockstep's. The next round deletes it.
            (Some(AclState::Intended), true)
                if input.opens_one_mirror(acl) || input.held.contains_key(acl) =>
            {
                self.record(acl, Some(AclState::Written))
            }
            (state, is_present) => {
                if state == Some(&AclState::Written) {
                    self.disowned.insert(acl.clone());
                }
                if state != Some(&AclState::Withheld) {
                    self.record(acl, Some(AclState::Withheld));
                }
                let why = if is_present {
                    format!(
                        "exists at the destination and is kept, because it is not recorded as written by \
                         Lockstep; {why}"
                    )
                } else {
                    why
                };
                self.remarks.insert(acl.clone(), why);
            }
        }
    }

    fn skip(&mut self, input: AclPlanInput<'_>, acl: &Acl, why: String) {
        let (state, is_present) = (input.recorded.get(acl), input.at_destination.contains(acl));
        let withholds = input.settings.write_on_mirrors == WriteOnMirrors::AtStop;
        // A failover cannot query the source, so record DENY ACLs and the write ACLs that a new mirror may
        // need.
        let is_needed = acl.permission == Permission::Deny || (withholds && grants_change_by_pattern(acl));
        let is_kept = is_needed && !is_present && is_bounded(acl);
        match state {
            Some(AclState::Withheld) if is_kept => {}
            _ if is_kept => self.record(acl, Some(AclState::Withheld)),
            Some(AclState::Withheld) => self.record(acl, None),
            // Another client may create the ACL from now on. An intent that a stop has recorded is left to
            // that stop.
            Some(AclState::Intended) if !is_present && !input.mirrors.is_for_stopping_mirror(acl) => {
                self.record(acl, None)
            }
            // The destination has revoked the ACL. If the ACL appears again, it is not Lockstep's.
            Some(AclState::Written) if !is_present && input.mirrors.is_for_stopped_mirror(acl) => {
                self.record(acl, None)
            }
            _ => {}
        }
        if !is_present && !input.at_destination.contains(&Acl { operation: Operation::All, ..acl.clone() }) {
            self.remarks.insert(acl.clone(), why);
        }
    }

    fn record(&mut self, acl: &Acl, state: Option<AclState>) {
        self.record.insert(acl.clone(), state);
    }
}

/// These methods narrow and query a finished plan.
impl AclPlan {
    /// Returns the ACLs that the plan deletes, disowns or drops from the record.
    pub fn removals(&self) -> BTreeSet<Acl> {
        let dropped = self.record.iter().filter(|(_, state)| state.is_none()).map(|(acl, _)| acl);
        dropped.chain(&self.delete).chain(&self.disowned).cloned().collect()
    }

    /// Keeps only the removals that a second read, `other`, also produced. One broker's view of the ACLs may
    /// be stale.
    pub fn confirm(&mut self, other: &BTreeSet<Acl>) {
        self.record
            .retain(|acl, state| (state.is_some() && !self.disowned.contains(acl)) || other.contains(acl));
        self.disowned.retain(|acl| other.contains(acl));
        self.delete.retain(|acl| other.contains(acl));
        self.gone.retain(|acl| other.contains(acl));
        self.revoked.retain(|acl| other.contains(acl));
        self.replaced.retain(|acl, _| other.contains(acl));
    }

    /// Returns the number of revoked ACLs, and the number of the link's ACLs without the other gone ones.
    fn loss(&self) -> (usize, usize) {
        (self.revoked.len(), (self.total + self.revoked.len()).saturating_sub(self.gone.len()))
    }

    pub fn is_mass_removal(&self, settings: &AclSettings) -> bool {
        let (revoked, total) = self.loss();
        is_mass_removal(revoked, total, settings.mass_percent())
    }

    /// Returns true if only an operator can judge whether the source's list is right.
    pub fn is_guarded(&self, settings: &AclSettings) -> bool {
        self.is_mass_removal(settings) && (settings.delete_max_percent.is_some() || self.doubt.is_some())
    }

    /// Cancels everything that follows from the loss of ACLs at the source, if the plan is guarded. Returns the error.
    pub fn guard_mass_deletion(&mut self, settings: &AclSettings) -> Option<String> {
        if !self.is_guarded(settings) {
            return None;
        }
        let (revoked, total) = self.loss();
        self.record.retain(|acl, state| state.is_some() || !self.gone.contains(acl));
        self.delete.retain(|acl| !self.gone.contains(acl));
        self.replaced.retain(|acl, _| !self.gone.contains(acl));
        self.readers.missing.clear();
        self.gone.clear();
        let why = match self.doubt {
            Some(doubt) => format!("its list {doubt}"),
            None => format!("that is more than {} percent", settings.mass_percent()),
        };
        Some(format!(
            "the source no longer has {revoked} of the link's {total} ACLs, and {why}, so none of them is deleted or \
             dropped from the record. 'lockstep doctor' prints the commands that restore them. If this is intended, \
             set {}=100 until they are deleted",
            link_keys::ACL_DELETE_MAX_PERCENT
        ))
    }

    /// Returns the ALLOW ACLs to create that must wait, each with a missing DENY that blocks it. The DENY
    /// ACLs in `written` count as present.
    pub fn blocked<'a>(&'a self, written: &'a BTreeSet<Acl>) -> BTreeMap<Acl, &'a Acl> {
        let missing: MissingDenies<'_> = self.missing_denies.difference(written).collect();
        missing
            .split_blocked(&self.creations(Permission::Allow), |deny| {
                written.contains(deny) || self.present_denies.contains(deny)
            })
            .1
    }

    /// Returns the ACLs to create that have this permission type.
    pub fn creations(&self, permission: Permission) -> BTreeSet<Acl> {
        self.create.iter().filter(|acl| acl.permission == permission).cloned().collect()
    }

    /// Returns true if the plan drops an ACL from the record because another link also has it.
    pub fn leaves_to_others(&self) -> bool {
        !self.orphans(&BTreeSet::new()).is_empty()
    }

    /// Returns the ACLs that were left to other links but are not in `written_by_others`, because those links
    /// dropped them at the same time.
    pub fn orphans(&self, written_by_others: &BTreeSet<Acl>) -> BTreeSet<Acl> {
        let dropped = self.left_to_others.iter().filter(|acl| self.record.get(*acl) == Some(&None));
        dropped.filter(|acl| !written_by_others.contains(*acl)).cloned().collect()
    }

    /// Returns the deletions in a safe order, with DENY ACLs last.
    pub fn deletions(&self) -> Vec<Acl> {
        let (mut ordered, denies): (Vec<Acl>, Vec<Acl>) =
            self.delete.iter().cloned().partition(|acl| acl.permission == Permission::Allow);
        ordered.extend(denies);
        ordered
    }
}
