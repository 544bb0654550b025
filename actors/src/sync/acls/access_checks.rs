//! The steps of a round that concern access: it plans with all facts, and reports the differences that remain.

use access_rules::after_move::{Comparison, outdated_acls};
use access_rules::findings::AccessFindings;
use access_rules::grants::Topics;
use access_rules::link::AclLists;
use access_rules::mirrors::DestinationMirrors;
use access_rules::plan::AclPlan;
use access_rules::record::{self, RecordedAcls};
use access_rules::revocations;
use access_rules::scope::Scope;
use access_rules::settings::AclSettings;
use catalog::risks::{ObservedRisk, RiskChange, RiskKind};
use data_path::status::problem::{Problem, ProblemKind};
use kafka::Error;
use kafka::api::acls;
use kafka::net::connection::Gate;

use super::AclSync;
use super::authorizers::{Clusters, probe_acl};
use super::differences::RoundView;
use super::read::{AclSnapshot, plan_with_local, read};
use crate::sync::problems::{self, Request};
use crate::sync::side::Side;

/// The plan of a round, and what it is based on.
pub(super) struct Planned {
    pub plan: AclPlan,
    pub recorded: RecordedAcls,
    pub stopped: Topics,
    /// The clients' view of the plan's result.
    pub view: RoundView,
}

impl AclSync {
    pub(super) fn both(&self) -> Clusters<'_> {
        Clusters { source: self.context.clusters.source(), destination: self.context.clusters.destination() }
    }

    /// Returns `None` if the link was deleted.
    pub(super) async fn plan_safely(
        &self,
        settings: &AclSettings,
        snapshot: &mut AclSnapshot,
        gate: &Gate,
    ) -> Result<Option<Planned>, Problem> {
        let applied = self.context.catalog.applied();
        let catalog = &applied.catalog;
        let Some(link) = catalog.links.get(&self.context.link) else { return Ok(None) };
        let AclSnapshot { lists, connection, probes, .. } = snapshot;
        let failed = |error: Error| problems::of_request(Side::Destination, Request::Acls, &error);
        let probe = probe_acl(link, self.context.node);
        let mut plan = plan_with_local(self.both(), catalog, link, settings, lists).await?;
        if plan.depends_on_super_user && lists.facts.destination.is_super_user.is_none() {
            let rules = self.context.locks.authorizers.destination.probe(connection, &probe, gate).await;
            lists.facts.destination.is_super_user = rules.map_err(failed)?.is_super_user;
            plan = plan_with_local(self.both(), catalog, link, settings, lists).await?;
        } else if probes.contains(&probe) {
            acls::delete(connection, &[probe], gate.clone()).await.map_err(failed)?;
        }
        plan.findings.outdated = outdated_acls(catalog, link, settings, lists);
        // A newer catalog could have a mirror whose grants the plan has left out.
        let view = RoundView {
            comparison: Comparison::of_link(catalog, link, settings, (lists, &plan)).ok(),
            facts: lists.facts.clone(),
            own_principals: lists.own_principals.clone(),
        };
        let stopped = DestinationMirrors::of(catalog, link).stopped;
        Ok(Some(Planned { plan, recorded: record::recorded(catalog, &link.id), stopped, view }))
    }

    /// Records the revoked ACLs before anything forgets them. If they are many, the source's whole list decides their fate.
    pub(super) async fn judge_revocations(
        &self,
        plan: &mut AclPlan,
        lists: &AclLists,
        settings: &AclSettings,
        now_ms: i64,
    ) -> Result<(), Problem> {
        let applied = self.context.catalog.applied();
        let link = applied.catalog.links.get(&self.context.link);
        let Some(link) = link.filter(|link| self.context.manages(link)) else { return Ok(()) };
        if !lists.facts.has_all_acls && plan.is_mass_removal(settings) {
            match read(self.context.clusters.source(), &Scope::All, 0).await {
                Ok(whole) => {
                    plan.doubt = revocations::doubt(link, &whole.described.acls, &lists.own_principals)
                }
                Err(Error::ListTooLarge { .. }) => {}
                Err(error) => return Err(problems::of_request(Side::Source, Request::Acls, &error)),
            }
        }
        for command in revocations::commands(&applied.catalog, link, plan, now_ms) {
            self.context.catalog.submit(command).await.map_err(|error| {
                Problem::of_link(ProblemKind::Failed, format!("cannot record the revoked ACLs: {error}"))
            })?;
        }
        Ok(())
    }

    /// Reports the findings, if this node runs the link-wide tasks. Every node finds the same ones.
    pub(super) async fn report_access(&self, findings: &AccessFindings, found: &mut Vec<Problem>) {
        if !self.context.applied_link().is_some_and(|link| self.context.manages(&link)) {
            return;
        }
        found.extend(findings.errors());
        let mut not_copied = findings.not_copied.clone();
        if !findings.is_open {
            not_copied.extend(findings.grants_message());
        }
        found.extend(
            findings
                .unchecked
                .iter()
                .chain(&findings.notes)
                .map(|what| Problem::of_link(ProblemKind::Remark, what)),
        );
        let risk = (!not_copied.is_empty()).then(|| ObservedRisk::new(not_copied.join("; ")));
        let outdated = findings.outdated.as_ref().map(ObservedRisk::new);
        let changes = vec![
            RiskChange::of_link(RiskKind::AccessNotCopied, risk),
            RiskChange::of_link(RiskKind::OutdatedAcls, outdated),
        ];
        if let Err(error) = self.context.catalog.record_risks(&self.context.link, changes).await {
            found.push(Problem::of_link(
                ProblemKind::Failed,
                format!("cannot record which ACLs are held back: {error}"),
            ));
        }
    }
}
