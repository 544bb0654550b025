//! Plans one ACL that the source has, by its recorded state and by whether the destination has it.

use catalog::acls::AclState;
use kafka::api::acls::{Acl, Operation, Permission};

use super::{AclPlan, AclPlanInput, is_bounded};
use crate::grants::grants_change_by_pattern;
use crate::own_topics::{EarlierCopy, KeptOff};
use crate::power;
use crate::settings::WriteOnMirrors;

const REVOKED_AFTER_MOVE: &str =
    "was revoked at the destination after the link's mirrors stopped: revoke it at the source too";

impl AclPlan {
    pub(super) fn write(&mut self, input: AclPlanInput<'_>, acl: &Acl) {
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
    pub(super) fn bar(&mut self, input: AclPlanInput<'_>, acl: &Acl) {
        match (input.recorded.get(acl), input.at_destination.contains(acl)) {
            (Some(AclState::Intended | AclState::Written), true) => {
                self.errors.insert(acl.clone(), power::copied_earlier(acl));
            }
            (Some(_), _) => self.record(acl, None),
            (None, false) => drop(self.remarks.insert(acl.clone(), power::NOT_COPIED.into())),
            (None, true) => {}
        }
    }

    pub(super) fn keep_off_own_topic(&mut self, input: AclPlanInput<'_>, acl: &Acl, why: &KeptOff) {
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

    pub(super) fn withhold(&mut self, input: AclPlanInput<'_>, acl: &Acl, why: String) {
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

    pub(super) fn skip(&mut self, input: AclPlanInput<'_>, acl: &Acl, why: String) {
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

    pub(super) fn record(&mut self, acl: &Acl, state: Option<AclState>) {
        self.record.insert(acl.clone(), state);
    }
}
