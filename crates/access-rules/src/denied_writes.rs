//! Finds the DENY ACLs that leave a topic unwritable after its stop.

use std::collections::BTreeSet;

use catalog::risks::{ObservedRisk, RiskChange, RiskKind};
use catalog::{Catalog, MirrorTopic};
use kafka::api::acls::{Acl, Operation, PatternType, Permission, ResourceType};
use kafka::authorizer::{EVERY_PRINCIPAL, Requester, concerns};

use crate::grants::{EVERY_NAME, applying_to};
use crate::record;

/// The DENY ACLs that refuse every producer except super users.
#[derive(Default)]
pub struct BlanketDenies {
    at_destination: BTreeSet<Acl>,
    /// The source's ACLs that will be copied, or that keep a stop from granting write access.
    coming: BTreeSet<Acl>,
}

/// Returns true if the ACL refuses the writes of every principal from every host.
pub fn is_blanket_deny(acl: &Acl) -> bool {
    (acl.resource_type, acl.permission) == (ResourceType::Topic, Permission::Deny)
        && Requester::of(acl) == Requester::STRANGER
        && (concerns(acl, Operation::Write) || concerns(acl, Operation::Describe))
}

pub fn has_risk(mirror: &MirrorTopic) -> bool {
    mirror.risks.contains_key(&RiskKind::WritesDenied)
}

impl BlanketDenies {
    pub fn new<'a>(at_destination: &BTreeSet<Acl>, coming: impl IntoIterator<Item = &'a Acl>) -> Self {
        Self {
            at_destination: at_destination.iter().filter(|acl| is_blanket_deny(acl)).cloned().collect(),
            coming: coming.into_iter().filter(|acl| is_blanket_deny(acl)).cloned().collect(),
        }
    }

    /// Returns the ACLs that an operator created at the destination. A DENY that a link has recorded came from a source.
    pub fn guards(&self, catalog: &Catalog) -> BTreeSet<&Acl> {
        let is_guard = |acl: &&Acl| {
            let binding = record::binding(acl);
            !catalog.acls.values().any(|record| record.acls.contains_key(&binding))
        };
        self.at_destination.iter().filter(is_guard).collect()
    }

    /// Returns the change that sets or clears the mirror's risk. `is_guard` accepts the ACLs with which an operator
    /// keeps a mirror read-only on purpose.
    pub fn risk(&self, mirror: &MirrorTopic, is_guard: impl Fn(&Acl) -> bool) -> RiskChange {
        let at_destination = applying_to(&self.at_destination, &mirror.name);
        let coming = applying_to(&self.coming, &mirror.name);
        let present = at_destination.iter().map(|acl| (acl, "destination", is_guard(acl)));
        let all = present.chain(coming.iter().map(|acl| (acl, "source", false)));
        let worst = all.min_by_key(|(.., is_guard)| *is_guard);
        let observed = worst.map(|(acl, side, is_chosen)| ObservedRisk {
            is_chosen,
            ..ObservedRisk::new(describe(acl, side))
        });
        RiskChange::of_mirror(mirror, RiskKind::WritesDenied, observed)
    }
}

fn describe(acl: &Acl, side: &str) -> String {
    let resource = match (acl.pattern_type, &*acl.resource_name) {
        (PatternType::Literal, EVERY_NAME) => "all topics".to_owned(),
        (PatternType::Literal, _) => "the topic".to_owned(),
        (PatternType::Prefixed, prefix) => format!("the prefix '{prefix}'"),
    };
    format!(
        "the {side} has the ACL DENY {EVERY_PRINCIPAL} {} on {resource}, so producers are refused after a promotion \
         or failover",
        acl.operation.name()
    )
}
