//! Applies changes to a link's ACL record, which includes the mirrors that were deleted after they had
//! stopped.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::ApplyResult;
use crate::Feature;
use crate::acls::{
    ACL_CHANGES_MAX, ACL_NAME_BYTES_MAX, ACLS_MAX, AclChange, AclRecord, AclState, STOPPED_MAX,
};
use crate::command::{CommandError, Outcome};
use crate::model::{Catalog, LinkId, MirrorKey};
use crate::stop::StopKind;

impl Catalog {
    pub(super) fn record_acls(
        &mut self,
        link: &LinkId,
        as_of_ms: Option<i64>,
        changes: Vec<AclChange>,
    ) -> ApplyResult {
        let syncing = self.links.get(link).ok_or_else(|| CommandError::not_found("link", &link.0))?;
        let name = &syncing.name;
        let invalid = |message| Err(CommandError::Invalid { field: "acls".into(), message });
        if changes.len() > ACL_CHANGES_MAX {
            return invalid(format!(
                "the command has {} changes, and the limit is {ACL_CHANGES_MAX}",
                changes.len()
            ));
        }
        if changes.iter().any(|change| !change.acl.is_bounded()) {
            return invalid(format!(
                "a resource name, principal or host is longer than {ACL_NAME_BYTES_MAX} bytes"
            ));
        }
        let before = self.acls.get(link);
        let stored = |acl: &_| before.and_then(|record| record.acls.get(acl).copied());
        let mut states = BTreeMap::new();
        for AclChange { acl, expected, state } in changes {
            let found = states.get(&acl).copied().unwrap_or_else(|| stored(&acl));
            // The proposer's copy of the catalog did not show the block yet.
            let copies_block = found.is_none() && state.is_some() && self.is_write_block(syncing, &acl);
            // The ACL may already have the new state if this command is a retry after a lost response.
            if copies_block || (found != expected && found != state) {
                return Err(CommandError::Stale(format!("the ACL record of link '{name}'")));
            }
            states.insert(acl, state);
        }
        states.retain(|acl, state| stored(acl) != *state);
        // Only a record that may overflow is copied, because every stopping mirror changes a few of its ACLs.
        let is_certain =
            !states.is_empty() && before.map_or(0, |record| record.acls.len()) + states.len() <= ACLS_MAX;
        let record = if is_certain { self.acls.remove(link) } else { before.cloned() };
        let mut record = record.map(Arc::unwrap_or_clone).unwrap_or_default();
        for (acl, state) in states {
            match state {
                Some(state) => drop(record.acls.insert(acl, state)),
                None => drop(record.acls.remove(&acl)),
            }
        }
        if self.supports(Feature::AclOwnershipKept) {
            record.make_room();
        }
        if record.acls.len() > ACLS_MAX {
            return invalid(format!("a link can sync at most {ACLS_MAX} ACLs: narrow acl.filters"));
        }
        record.as_of_ms = as_of_ms.unwrap_or(record.as_of_ms);
        if !is_certain && self.acls.get(link).map_or(record.is_empty(), |before| **before == record) {
            return Ok(Outcome::Unchanged);
        }
        self.set_acls(link, record);
        Ok(Outcome::Done)
    }

    /// Records a stopped mirror that is being deleted, so that the ACL sync keeps treating its topic as the
    /// destination's own. The ACLs that the link wrote stay recorded, because the topic may become a mirror again.
    pub(super) fn remember_stopped(&mut self, key: &MirrorKey, kind: StopKind) {
        if !self.supports(Feature::StoppedMirrorAcls) {
            return;
        }
        let mut record = self.acls.get(&key.link).map(|record| AclRecord::clone(record)).unwrap_or_default();
        let keeps_written = self.supports(Feature::AclOwnershipKept);
        record.acls.retain(|acl, state| {
            !acl.is_literal_for(&key.topic) || (keeps_written && *state != AclState::Withheld)
        });
        if record.stopped.contains_key(&key.topic) || record.stopped.len() < STOPPED_MAX {
            record.stopped.insert(key.topic.clone(), kind);
        } else {
            record.stopped_unnamed = record.stopped_unnamed.saturating_add(1);
        }
        self.set_acls(&key.link, record);
    }

    /// Records a topic as stopped again after a failback that never took it over. Its clients may still depend on
    /// the ACLs that the link wrote.
    pub(super) fn remember_abandoned_failback(&mut self, key: &MirrorKey) {
        let has_acls = |record: &Arc<AclRecord>| record.written().any(|acl| acl.is_literal_for(&key.topic));
        if self.supports(Feature::AclOwnershipKept) && self.acls.get(&key.link).is_some_and(has_acls) {
            self.remember_stopped(key, StopKind::Promote);
        }
    }

    /// Removes a topic from the stopped mirrors, because it is a mirror again.
    pub(super) fn forget_stopped(&mut self, key: &MirrorKey) {
        let Some(record) = self.acls.get(&key.link).filter(|record| record.stopped.contains_key(&key.topic))
        else {
            return;
        };
        let mut record = AclRecord::clone(record);
        record.stopped.remove(&key.topic);
        self.set_acls(&key.link, record);
    }

    /// Stores the record, or removes it if it is empty. A build that predates ACL records can read only a
    /// catalog without them.
    fn set_acls(&mut self, link: &LinkId, record: AclRecord) {
        match record.is_empty() {
            true => drop(self.acls.remove(link)),
            false => drop(self.acls.insert(link.clone(), Arc::new(record))),
        }
    }
}
