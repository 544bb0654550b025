//! Plans the end of one ACL. A revocation reaches every running mirror, and locks out no client that has moved.

use std::collections::BTreeSet;

use catalog::acls::AclState;
use kafka::api::acls::{Acl, Permission};

use super::{AclPlan, AclPlanInput};
use crate::grants::{
    applying_to, grants_change, is_literal_for, is_lockstep_topic, is_part_of, is_topic_pattern,
    literal_copy, matching,
};
use crate::settings::AclSyncMode;

const GONE: &str = "the source does not have it";

impl AclPlanInput<'_> {
    /// Returns the reason why the clients that have moved may need the ACL.
    fn need_of(&self, acl: &Acl) -> Option<String> {
        if let Some(topic) = self.mirrors.stopped_mirror(acl) {
            return Some(format!("it applies to mirror topic '{topic}', which has stopped"));
        }
        let is_for_mirror =
            is_literal_for(acl, &acl.resource_name) && self.mirrors.contains(&acl.resource_name);
        (self.moved_users.are_concerned(acl) && !is_for_mirror && !is_lockstep_topic(&acl.resource_name))
            .then(|| {
                "its user may have moved with a stopped topic: revoke it at the destination too".to_owned()
            })
    }

    /// Returns the literal ACLs that give the moved clients all that they get from this one. Returns `None` if it must stay.
    fn replacement(&self, acl: &Acl) -> Option<BTreeSet<Acl>> {
        // The withdrawal of such a pattern knows which of its topics are blocked.
        if self.mirrors.has_served_clients(acl) {
            return None;
        }
        let local = matching(self.local_topics, acl).filter(|topic| !self.own_topics.all.contains(*topic));
        let mut copies = BTreeSet::from_iter(
            matching(&self.mirrors.stopped, acl).chain(local).map(|topic| literal_copy(acl, topic)),
        );
        // A stop has created the grant of which the mirror had only a part.
        let is_part = |copy: &Acl| {
            let wholes = applying_to(self.at_destination, &copy.resource_name);
            !grants_change(copy) && wholes.iter().any(|whole| grants_change(whole) && is_part_of(copy, whole))
        };
        copies.retain(|copy| !is_part(copy));
        let is_needless = copies.is_empty() && self.mirrors.stopped_mirror(acl).is_some();
        let does_harm = is_topic_pattern(acl)
            && (self.mirrors.running_mirror(acl).is_some() || self.held.contains_key(acl));
        (is_needless || does_harm).then(|| &copies - self.at_destination)
    }
}

impl AclPlan {
    pub(super) fn remove(&mut self, input: AclPlanInput<'_>, acl: &Acl) {
        let state = input.recorded.get(acl);
        match (state, input.at_destination.contains(acl)) {
            // A withdrawal may still wait for the broker to list this copy.
            (Some(AclState::Written), false)
                if !input.mirrors.contains(&acl.resource_name) && input.replaces_pattern(acl) => {}
            (Some(AclState::Withheld | AclState::Intended), true)
                if input.adoptable.contains(acl) && input.is_selected(acl) =>
            {
                self.delete(input, acl, GONE);
            }
            (Some(AclState::Withheld), _) | (Some(_), false) => {
                self.record(acl, None);
                if input.is_gone(acl) {
                    self.gone.insert(acl.clone());
                }
            }
            (Some(AclState::Written), true) if input.settings.is_outside_prefix(acl) => {
                self.delete(input, acl, "it applies to no topic of the link");
            }
            // A stop derived the ACL from a pattern, and the filters may select only that pattern.
            (Some(AclState::Written), true)
                if input.opens_one_mirror(acl)
                    && input.is_syncable(acl)
                    && !input.at_source.contains(acl) =>
            {
                self.delete(input, acl, "its topic is a mirror");
            }
            (Some(_), true) if input.replaces_pattern(acl) => {}
            (Some(AclState::Written), true)
                if input.homes.detoured.contains(acl) && input.settings.selects(acl) =>
            {
                self.delete(input, acl, "it has come on a detour through other links");
            }
            // An ACL that no longer matches the filters is left unchanged.
            (_, true) if !input.is_selected(acl) => {}
            // The grant was absent before Lockstep's request, and no client depends on a running mirror.
            (Some(AclState::Intended), true)
                if acl.permission == Permission::Allow
                    && input.mirrors.mirrored.contains(&acl.resource_name)
                    && is_literal_for(acl, &acl.resource_name) =>
            {
                self.delete(input, acl, GONE);
            }
            (Some(AclState::Intended), true) if input.settings.mode != AclSyncMode::Mirror => {
                let why = "is not known to have been written by Lockstep, whose request had no confirmed result: \
                     delete it manually";
                self.remarks.insert(acl.clone(), format!("{GONE}, but it is kept: it {why}"));
            }
            (_, true) => self.delete(input, acl, GONE),
            (None, false) => {}
        }
    }

    pub(super) fn delete(&mut self, input: AclPlanInput<'_>, acl: &Acl, why: &str) {
        if input.settings.mode == AclSyncMode::Additive {
            self.remarks.insert(acl.clone(), format!("{why}, but it is kept: acl.sync.mode is additive"));
            return;
        }
        let is_shared = input.written_by_others.contains(acl) && input.exposed_mirror(acl).is_none();
        match (input.need_of(acl), is_shared) {
            (None, true) => {
                self.record(acl, None);
                self.left_to_others.insert(acl.clone());
            }
            (None, false) => drop(self.delete.insert(acl.clone())),
            (Some(need), _) => match input.replacement(acl) {
                None => return self.keep(input, acl, format!("{why}, but it is kept: {need}")),
                Some(_) if is_shared => self.record(acl, None),
                Some(copies) => {
                    self.replaced.insert(acl.clone(), copies);
                    self.delete.insert(acl.clone());
                }
            },
        }
        if input.is_gone(acl) {
            self.gone.insert(acl.clone());
        }
    }

    fn keep(&mut self, input: AclPlanInput<'_>, acl: &Acl, message: String) {
        match input.exposed_mirror(acl) {
            Some(topic) => {
                let error =
                    format!("it allows writes to mirror topic '{topic}': delete it manually; {message}");
                self.errors.insert(acl.clone(), error);
            }
            None => drop(self.remarks.insert(acl.clone(), message)),
        }
    }
}
