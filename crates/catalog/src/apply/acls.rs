//! Applies changes to a link's ACL record, which includes the mirrors that were deleted after they had
//! stopped.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::ApplyResult;
use crate::Feature;
use crate::acls::{
    ACL_CHANGES_MAX, ACL_NAME_BYTES_MAX, ACLS_MAX, AclChange, AclRecord, AclState, LEVEL_19_MAX, STOPPED_MAX,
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
        let acls_max = self.record_limit(ACLS_MAX);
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
        let mut record = self.acl_record(link);
        for (acl, state) in states {
            match state {
                Some(state) => drop(record.acls.insert(acl, state)),
                None => drop(record.acls.remove(&acl)),
            }
        }
        if self.supports(Feature::AclOwnershipKept) {
            record.make_room(acls_max);
        }
        if record.acls.len() > acls_max {
            return invalid(format!("a link can sync at most {acls_max} ACLs: narrow acl.filters"));
        }
        record.as_of_ms = as_of_ms.unwrap_or(record.as_of_ms);
        if self.acls.get(link).map_or(record.is_empty(), |before| **before == record) {
            return Ok(Outcome::Unchanged);
        }
        self.set_acls(link, record);
        Ok(Outcome::Done)
    }

    /// Records a stopped mirror that is being deleted, so that the ACL sync keeps treating its topic as the
    /// destination's own. The ACLs that the link wrote stay recorded, because the topic may become a mirror again.
    pub(super) fn remember_stopped(&mut self, key: &MirrorKey, kind: StopKind) {
        let mut record = self.acl_record(&key.link);
        let keeps_written = self.supports(Feature::AclOwnershipKept);
        let forgotten = record
            .literal_for(&key.topic)
            .filter(|(_, state)| !keeps_written || **state == AclState::Withheld);
        for acl in Vec::from_iter(forgotten.map(|(acl, _)| acl.clone())) {
            record.acls.remove(&acl);
        }
        if record.stopped.contains_key(&key.topic) || record.stopped.len() < self.record_limit(STOPPED_MAX) {
            record.stopped.insert(key.topic.clone(), kind);
        } else {
            record.stopped_unnamed = record.stopped_unnamed.saturating_add(1);
        }
        self.set_acls(&key.link, record);
        if self.supports(Feature::SafeDefaults)
            && let Some(link) = self.links.get_mut(&key.link).filter(|link| !link.guests.are_unlisted)
        {
            std::sync::Arc::make_mut(link).guests.are_unlisted = true;
        }
    }

    /// Records a topic as stopped again after a failback that never took it over. Its clients may still depend on
    /// the ACLs that the link wrote.
    pub(super) fn remember_abandoned_failback(&mut self, key: &MirrorKey) {
        let has_acls = |record: &Arc<AclRecord>| {
            record.literal_for(&key.topic).any(|(_, state)| *state != AclState::Withheld)
        };
        if self.supports(Feature::AclOwnershipKept) && self.acls.get(&key.link).is_some_and(has_acls) {
            self.remember_stopped(key, StopKind::Promote);
        }
    }

    /// Removes a topic from the stopped mirrors, because it is a mirror again.
    pub(super) fn forget_stopped(&mut self, key: &MirrorKey) {
        if self.acls.get(&key.link).is_some_and(|record| record.stopped.contains_key(&key.topic)) {
            let mut record = self.acl_record(&key.link);
            record.stopped.remove(&key.topic);
            self.set_acls(&key.link, record);
        }
    }

    /// Leaves the ACLs that the link has written to the destination, as if an operator had created them there.
    pub(super) fn disown_acls(&mut self, link: &LinkId) {
        let mut record = self.acl_record(link);
        record.acls.retain(|_, state| *state == AclState::Withheld);
        self.set_acls(link, record);
    }

    /// Every node must refuse the same commands, so the limits rise only once all nodes know them.
    fn record_limit(&self, limit: usize) -> usize {
        if self.supports(Feature::LargeAclRecords) { limit } else { LEVEL_19_MAX }
    }

    /// Returns a copy of the record. The copy shares its maps, so it costs the same at any size.
    fn acl_record(&self, link: &LinkId) -> AclRecord {
        self.acls.get(link).map(|record| AclRecord::clone(record)).unwrap_or_default()
    }

    /// Stores the record, or removes it if it is empty. A build that predates ACL records can read only a
    /// catalog without them.
    fn set_acls(&mut self, link: &LinkId, record: AclRecord) {
        self.follow_acl_record(link, &record);
        match record.is_empty() {
            true => drop(self.acls.remove(link)),
            false => drop(self.acls.insert(link.clone(), Arc::new(record))),
        }
    }
}
