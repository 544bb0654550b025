//! Finds the DENY ACLs that leave a topic unwritable after its stop, and records them as a risk of the mirror.

use std::collections::BTreeSet;
use std::sync::Arc;

use catalog::risks::{ObservedRisk, RiskChange, RiskKind};
use catalog::{Catalog, Link, MirrorStatus, MirrorTopic};
use data_path::status::problem::{Problem, ProblemKind};
use kafka::api::acls::{Acl, Operation, PatternType, Permission, ResourceType};
use kafka::authorizer::{EVERY_PRINCIPAL, Requester, concerns};
use kafka::{Client, Error, ErrorCode};

use super::mirrors::EVERY_NAME;
use super::read::{acls_from_destination, read, read_both};
use super::scope::{Scope, Scopes};
use super::settings::AclSettings;
use super::{AclSync, record};
use crate::sync::duty::Duty;
use crate::sync::group_offsets::read::Side;
use crate::sync::problems::{self, Request};

/// The DENY ACLs that refuse every producer except super users.
#[derive(Default)]
pub(super) struct BlanketDenies {
    at_destination: BTreeSet<Acl>,
    /// The source's ACLs that will be copied, or that keep a stop from granting write access.
    coming: BTreeSet<Acl>,
}

/// Returns true if the ACL refuses the writes of every principal from every host.
pub(super) fn is_blanket_deny(acl: &Acl) -> bool {
    (acl.resource_type, acl.permission) == (ResourceType::Topic, Permission::Deny)
        && Requester::of(acl) == Requester::STRANGER
        && (concerns(acl, Operation::Write) || concerns(acl, Operation::Describe))
}

pub(super) fn has_risk(mirror: &MirrorTopic) -> bool {
    mirror.risks.contains_key(&RiskKind::WritesDenied)
}

impl BlanketDenies {
    pub fn new<'a>(at_destination: &BTreeSet<Acl>, coming: impl IntoIterator<Item = &'a Acl>) -> Self {
        Self {
            at_destination: at_destination.iter().filter(|acl| is_blanket_deny(acl)).cloned().collect(),
            coming: coming.into_iter().filter(|acl| is_blanket_deny(acl)).cloned().collect(),
        }
    }

    /// Reads the destination's ACLs for a link whose sync is off, so that no further DENY is coming.
    pub async fn read(destination: &Client) -> Result<Self, Error> {
        match read(destination, &Scope::DeniesAnd(BTreeSet::new()), 0).await {
            Ok(response) => Ok(Self::new(&response.described.acls, [])),
            Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => Ok(Self::default()),
            Err(error) => Err(error),
        }
    }

    /// Returns the ACLs that an operator created at the destination. A DENY that a link has recorded came from a source.
    fn guards(&self, catalog: &Catalog) -> BTreeSet<&Acl> {
        let is_guard = |acl: &&Acl| {
            let binding = record::binding(acl);
            !catalog.acls.values().any(|record| record.acls.contains_key(&binding))
        };
        self.at_destination.iter().filter(is_guard).collect()
    }

    /// Returns the change that sets or clears the mirror's risk. `is_guard` accepts the ACLs with which an operator
    /// keeps a mirror read-only on purpose.
    pub fn risk(&self, mirror: &MirrorTopic, is_guard: impl Fn(&Acl) -> bool) -> RiskChange {
        let at_destination = record::applying_to(&self.at_destination, &mirror.name);
        let coming = record::applying_to(&self.coming, &mirror.name);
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

/// Reads the DENY ACLs of both clusters, and returns the risks that the next round would record. With `is_stop`, an
/// operator's own DENY counts as it does at a stop. If the sync is off, the recorded risks stand.
/// Returns `None` if a read fails.
pub async fn forecast(
    (source, destination): (&Client, &Client),
    catalog: &Catalog,
    link: &Link,
    mirrors: &[&MirrorTopic],
    is_stop: bool,
) -> Option<Vec<RiskChange>> {
    let Some(settings) = AclSettings::of(&link.configs) else { return Some(Vec::new()) };
    let scope = Scope::DeniesAnd(BTreeSet::new());
    let scopes = Scopes { source: scope.clone(), destination: scope };
    let snapshot = read_both(source, destination, &scopes, &BTreeSet::new(), 0).await.ok()?;
    let at_destination = &snapshot.lists.destination.acls;
    let at_source =
        &settings.prefix.at_destination(&snapshot.lists.source.acls) - &acls_from_destination(catalog, link);
    let recorded = record::recorded(catalog, &link.id);
    let coming = at_source
        .difference(at_destination)
        .filter(|acl| settings.selects(acl) || recorded.contains_key(*acl));
    let denies = BlanketDenies::new(at_destination, coming);
    let guards = denies.guards(catalog);
    Some(mirrors.iter().map(|mirror| denies.risk(mirror, |acl| !is_stop && guards.contains(acl))).collect())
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

impl AclSync {
    /// Returns the mirrors whose risk this node records. The stop records the risk of a fenced mirror.
    fn own_mirrors(&self) -> Vec<Arc<MirrorTopic>> {
        let applied = self.context.catalog.applied();
        let Some(link) = applied.catalog.links.get(&self.context.link) else { return Vec::new() };
        let running = link
            .mirrors
            .values()
            .filter(|mirror| mirror.status != MirrorStatus::Stopped && !mirror.is_fenced());
        running
            .filter(|mirror| {
                self.context.has_duty(Duty::TopicAcls(mirror.name.clone()), &applied.catalog, link)
            })
            .cloned()
            .collect()
    }

    pub(super) async fn record_denied_writes(&self, denies: &BlanketDenies) -> Result<(), Problem> {
        let guards = denies.guards(&self.context.catalog.applied().catalog);
        let changes =
            self.own_mirrors().iter().map(|mirror| denies.risk(mirror, |acl| guards.contains(acl))).collect();
        self.context.catalog.record_risks(&self.context.link, changes).await.map_err(|error| {
            let detail = format!("cannot record which mirrors a DENY leaves unwritable: {error}");
            Problem::of_link(ProblemKind::Failed, detail)
        })
    }

    /// Updates recorded risks while the sync is off, because a copied DENY stays until an operator deletes it.
    pub(super) async fn recheck_denied_writes(&self) -> Result<(), Problem> {
        if !self.own_mirrors().iter().any(|mirror| has_risk(mirror)) {
            return Ok(());
        }
        let denies = BlanketDenies::read(self.context.clusters.destination()).await;
        let denies =
            denies.map_err(|error| problems::of_request(Side::Destination, Request::Acls, &error))?;
        self.record_denied_writes(&denies).await
    }
}
