//! Plans by what an ACL means in each cluster, so that the sync neither locks users out nor lets them in (ADR 10).
//!
//! - `needs`: lists the resources that Lockstep uses at the destination.
//! - `holds`: finds the ACLs that would do harm at the destination.
//! - `derived`: adds the ACLs that give a mirror its users while their own ACLs are withheld.
//! - `hidden_topics`: finds the grants on topics that Lockstep cannot see.
//! - `reach`: keeps patterns off the topics for which they were not meant.
//! - `shared`: finds the grants of both clusters that follow the source's revocations.
//! - `findings`: compares who may read at the source and at the destination.

pub mod derived;
pub mod findings;
mod hidden_topics;
pub mod holds;
pub mod needs;
mod reach;
mod shared;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use catalog::{Catalog, Link, MirrorTopic};
use kafka::api::acls::{Acl, Operation, Permission, ResourceType};
use kafka::authorizer::{Authorizer, Requester, Resource, Rules, host};

use self::reach::Reach;
use crate::findings::{Hold, Holds};
use crate::own_topics::ReadTopics;
use crate::plan::{self, AclPlan, AclPlanInput};
use crate::readers::ReaderInput;

/// The inputs of a plan, and what is known of both authorizers.
#[derive(Clone, Copy)]
pub struct AccessInput<'a> {
    pub sync: AclPlanInput<'a>,
    pub catalog: &'a Catalog,
    pub link: &'a Link,
    pub facts: &'a AccessFacts,
    /// The source's ACLs under their own names.
    pub source: &'a Authorizer<'a>,
    /// The destination's ACLs, with the DENY ACLs of its mirrors that the sync does not see.
    pub listed: &'a BTreeSet<Acl>,
}

impl<'a> AccessInput<'a> {
    /// Returns the link's plan without the harmful ACLs, and with the derived ones.
    pub fn plan(self) -> AclPlan {
        let adoptable = &shared::adoptable(self);
        AccessInput { sync: AclPlanInput { adoptable, ..self.sync }, ..self }.plan_by_meaning()
    }

    fn plan_by_meaning(self) -> AclPlan {
        let mut wanted = self.sync.at_source.clone();
        if self.facts.only_destination_knows_ranges() {
            // These ACLs have no effect at the source.
            wanted.retain(|acl| !host::is_range(&acl.host));
        }
        wanted.extend(derived::still_needed(self));
        wanted.extend(derived::harmless_parts(self));
        let reach = Reach::of(self, &wanted);
        wanted.extend(reach.copies.iter().cloned());
        let mut held = reach.held.clone();
        held.extend(holds::of_ranges(self, &wanted));
        let mut plan = self.plan_with(&wanted, &held);

        let lockouts = holds::of_lockouts(self, &plan);
        if !lockouts.is_empty() {
            wanted.extend(derived::for_each_mirror(self, &lockouts));
            held.extend(lockouts);
            plan = self.plan_with(&wanted, &held);
        }
        let placeholders = derived::placeholders(self, &self.destination_after(&plan, &[]));
        if !placeholders.is_empty() && self.facts.destination.is_super_user == Some(true) {
            wanted.extend(placeholders.iter().cloned());
            plan = self.plan_with(&wanted, &held);
        }
        derived::count_revocations_once(self, &mut plan);
        let keeps_own_access = holds::keep_own_access(self, &mut plan);
        plan.depends_on_super_user =
            keeps_own_access || !placeholders.is_empty() || held.values().any(Hold::protects_lockstep);
        if self.facts.has_all_acls {
            let Self {
                catalog,
                link,
                source,
                listed,
                sync: AclPlanInput { settings, own_principals, .. },
                ..
            } = self;
            let destination = &self.destination_after(&plan, &[]);
            let readers =
                ReaderInput { catalog, link, settings, own_principals, source, destination, listed };
            let readers =
                readers.plan(&self.running_mirrors().map(|mirror| (&*mirror.name, mirror)).collect());
            plan.readers = readers;
        }
        held.retain(|acl, hold| reach.held.get(acl) != Some(hold));
        plan.findings = findings::of(self, &plan, &held);
        reach.add_findings(&mut plan.findings);
        plan
    }

    fn plan_with(self, wanted: &BTreeSet<Acl>, held: &Holds) -> AclPlan {
        plan::plan(AclPlanInput { at_source: wanted, held, ..self.sync })
    }

    /// Returns the destination as it is once all nodes have carried out the plan, and created the `further` ACLs.
    fn destination_after(self, plan: &'a AclPlan, further: &'a [Acl]) -> Authorizer<'a> {
        let denies = plan.creations(Permission::Deny);
        let blocked = plan.blocked(&denies);
        let created = plan.create.iter().filter(|acl| !blocked.contains_key(*acl));
        Authorizer::new(
            &self.facts.destination,
            self.sync
                .at_destination
                .difference(&plan.delete)
                .chain(created)
                .chain(plan.replaced.values().flatten())
                .chain(further),
        )
    }

    /// Returns the link's mirrors whose ACLs follow the source.
    fn running_mirrors(self) -> impl Iterator<Item = &'a MirrorTopic> {
        let all = self.link.mirrors.values().map(|mirror| &**mirror);
        all.filter(move |mirror| {
            self.sync.mirrors.mirrored.contains(&mirror.name)
                && !self.sync.mirrors.stopped.contains(&mirror.name)
        })
    }

    /// Returns true if somebody created this ACL at the destination for a user other than Lockstep.
    fn is_local(self, acl: &Acl) -> bool {
        !self.sync.at_source.contains(acl) && self.is_at_home(acl)
    }

    /// Works like [`Self::is_local`], and also accepts an ACL that other links have copied from here to the source.
    fn is_at_home(self, acl: &Acl) -> bool {
        (!self.sync.at_source.contains(acl) || self.sync.homes.not_carried.contains(acl))
            && !self.sync.recorded.contains_key(acl)
            && !self.sync.written_by_others.contains(acl)
            && !self.sync.own_principals.contains(&*acl.principal)
    }
}

/// Returns whether every user may read the topic from every address, or `None` if the brokers hide that.
fn is_public(cluster: &Authorizer<'_>, topic: &Resource) -> Option<bool> {
    let mut denied =
        cluster.applying(topic).filter(|acl| acl.permission == Permission::Deny).map(Requester::of);
    let refuses = |reader: Requester<'_>| cluster.allows(reader, Operation::Read, topic) == Some(false);
    Some(cluster.allows(Requester::STRANGER, Operation::Read, topic)? && !denied.any(refuses))
}

fn topic(name: &str) -> Resource {
    Resource::literal(ResourceType::Topic, name)
}

#[derive(Clone, Debug, Default)]
pub struct AccessFacts {
    pub source: Rules,
    pub destination: Rules,
    /// The destination's topics and groups that Lockstep does not mirror. They are listed only if a plan depends on them.
    pub local: BTreeSet<Resource>,
    /// The topics without a mirror whose offsets were read for this plan.
    pub topics: ReadTopics,
    /// True if the ACL lists are not narrowed to the link's filters.
    pub has_all_acls: bool,
}

impl AccessFacts {
    /// A custom authorizer may know ranges at any version of Kafka.
    pub fn only_source_knows_ranges(&self) -> bool {
        let may_know = self.source.custom_class.is_some() && self.destination.custom_class.is_none();
        (self.source.knows_ranges || may_know) && !self.destination.knows_ranges
    }

    pub fn only_destination_knows_ranges(&self) -> bool {
        self.destination.knows_ranges && !self.source.knows_ranges && self.source.custom_class.is_none()
    }
}
