//! Narrows and queries a finished plan.

use std::collections::{BTreeMap, BTreeSet};

use kafka::api::acls::{Acl, Permission};
use settings::link_keys;

use super::{AclPlan, is_mass_removal};
use crate::deny_overlap::MissingDenies;
use crate::settings::AclSettings;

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
