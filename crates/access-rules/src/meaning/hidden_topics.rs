//! Finds the grants on topics that the destination hides from Lockstep. Such a topic may be the destination's own.
//! It may also be one that the clients create after a move, so literal grants are copied.

use std::collections::BTreeSet;

use catalog::acls::AclState;
use kafka::api::acls::{Acl, Operation, Permission, ResourceType};
use kafka::authorizer::{Authorizer, Requester, Resource};

use super::AccessInput;
use crate::findings::named;
use crate::own_topics;
use crate::plan::AclPlan;

fn is_topic_grant(acl: &Acl) -> bool {
    (acl.resource_type, acl.permission) == (ResourceType::Topic, Permission::Allow)
}

/// What Lockstep may describe at the destination.
pub struct Sight<'a> {
    destination: Authorizer<'a>,
    /// Lockstep's names in the grants on topics. Without one, its access does not follow from the ACLs.
    own: BTreeSet<Requester<'a>>,
}

impl<'a> Sight<'a> {
    pub fn of(input: AccessInput<'a>) -> Self {
        let sync = input.sync;
        let is_own = |acl: &&Acl| {
            is_topic_grant(acl)
                && sync.own_principals.contains(&*acl.principal)
                && input.facts.destination.is_super_user != Some(true)
        };
        let own = BTreeSet::from_iter(sync.at_destination.iter().filter(is_own).map(Requester::of));
        let acls = sync.at_destination.iter().filter(|_| !own.is_empty());
        Self { destination: Authorizer::new(&input.facts.destination, acls), own }
    }

    pub fn is_blind_to(&self, acl: &Acl) -> bool {
        let is_refused = |own: &Requester<'_>| {
            self.destination.allows(*own, Operation::Describe, &Resource::of(acl)) == Some(false)
        };
        !self.own.is_empty() && self.own.iter().all(is_refused)
    }
}

pub fn describe(input: AccessInput<'_>, plan: &AclPlan) -> Option<String> {
    let (sync, sight) = (input.sync, Sight::of(input));
    if !own_topics::applies_to(input.catalog, input.link) {
        return None;
    }
    let written = sync.recorded.iter().filter(|(_, state)| **state == AclState::Written).map(|(acl, _)| acl);
    let copied = written
        .chain(&plan.create)
        .filter(|acl| is_topic_grant(acl) && !plan.delete.contains(*acl) && !sync.settings.names(acl));
    let hidden = Vec::from_iter(copied.filter(|acl| sight.is_blind_to(acl)).collect::<BTreeSet<_>>());
    hidden.first()?;
    Some(format!(
        "the sync copies grants on topics that Lockstep may not describe at the destination, so they may open the \
         destination's own topics: {}; grant Lockstep DESCRIBE on all topics there, or narrow acl.filters",
        named(&hidden)
    ))
}
