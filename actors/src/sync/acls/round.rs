//! One round of the ACL sync: reads both clusters, plans the changes and applies them. The caller schedules
//! the rounds.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use access_rules::denied_writes::BlanketDenies;
use access_rules::deny_overlap;
use access_rules::grants::{Topics, is_literal_for};
use access_rules::link::{AclLists, plan_link, suspension};
use access_rules::mirrors::DestinationMirrors;
use access_rules::other_links::written_by_others;
use access_rules::plan::AclPlan;
use access_rules::record::{self, RecordedAcls};
use access_rules::scope::Scopes;
use access_rules::settings::AclSettings;
use catalog::acls::AclState;
use catalog::{Action, CommandError};
use consensus::SubmitError;
use data_path::lease::LeaseGeneration;
use data_path::status::problem::{Problem, ProblemKind};
use kafka::api::acls::{Acl, AclError, Permission};
use kafka::net::connection::Gate;
use kafka::{Connection, Error};
use settings::{acl_filters, link_keys};
use tokio::time::Instant;

use super::access_checks::Planned;
use super::differences::RoundView;
use super::patterns::PatternUpkeep;
use super::read::{AclSnapshot, own_principals, principals_of_others, read_both, read_with_rules};
use super::read_only::{hiding, readers};
use super::writer::{AclWriter, record_changes, rejections};
use super::{ACLS_PER_REQUEST, AclSync, read_back, subject};
use crate::sync::problems::{self, Request};
use crate::sync::side::Side;

/// The delay before a rejected ACL is retried. Each attempt costs two catalog commands.
const REJECTED_RETRY_DELAY: Duration = Duration::from_secs(60);

/// The interval at which the record's timestamp is refreshed. More frequent commands would add no useful
/// information.
const TIMESTAMP_REFRESH_MS: i64 = 60_000;

/// The state that is carried from one round to the next.
#[derive(Default)]
pub struct AclSyncState {
    /// The ACLs that the previous round planned to delete or drop from the record.
    pending_removals: BTreeSet<Acl>,
    rejected: BTreeMap<Acl, (Instant, Problem)>,
    patterns: PatternUpkeep,
    /// True if the previous round compared the clusters, and found nothing to create or remove.
    pub is_settled: bool,
    /// The start of a round that has compared the clusters and sent its changes.
    pub compared_at: Option<Instant>,
    /// What the last round has read, until the comparison of the clients' access takes it.
    pub(super) view: Option<RoundView>,
}

impl AclSyncState {
    pub fn clear_pending_removals(&mut self) {
        self.pending_removals.clear();
    }
}

impl AclSync {
    pub(super) async fn round(
        &self,
        settings: &AclSettings,
        sync_state: &mut AclSyncState,
        found: &mut Vec<Problem>,
    ) -> Result<(), Problem> {
        sync_state.is_settled = false;
        if settings.filters.is_empty() {
            let message = format!(
                "no ACL filter is configured: set {} to, for example, {}",
                link_keys::ACL_FILTERS,
                acl_filters::EXAMPLE
            );
            return Err(Problem::of_link(ProblemKind::Misconfigured, message));
        }
        if !self.may_write()? {
            sync_state.clear_pending_removals();
            return Ok(());
        }
        if settings.filters.has_name_any() {
            found.push(Problem::of_link(
                ProblemKind::Remark,
                format!("a filter of {} {}", link_keys::ACL_FILTERS, acl_filters::NAME_ANY_WARNING),
            ));
        }
        Box::pin(sync_state.patterns.run(&self.context, found)).await;
        // Read and write under the same lease generation. A node that has stalled may have very stale data.
        let lease_generation = self.context.clusters.lease().current_generation();
        let as_of_ms = self.context.clusters.now_ms();
        let began = Instant::now();
        let own = self.all_own_principals(settings).await?;
        let scopes = self.scopes(settings);
        let mut snapshot =
            Box::pin(read_with_rules(self.both(), &self.context.locks.authorizers, settings, &scopes, &own))
                .await?;
        for (side, described) in
            [("source", &snapshot.lists.source), ("destination", &snapshot.lists.destination)]
        {
            if described.unknown > 0 {
                let what = format!("{} ACLs of types that this version does not support", described.unknown);
                found.push(Problem::of_link(ProblemKind::Remark, format!("the {side} has {what}")));
            }
        }
        let probe_gate = self.context.probe_permit(lease_generation);
        let planned = Box::pin(self.plan_safely(settings, &mut snapshot, &probe_gate)).await?;
        let Some(Planned { mut plan, recorded, stopped, view }) = planned else { return Ok(()) };
        sync_state.view = Some(view);
        sync_state.patterns.original_parts = Some(std::mem::take(&mut plan.original_parts));
        self.report_access(&plan.findings, found).await;
        // A DENY outside the filters is recorded if it holds back a withheld ACL.
        let coming =
            plan.missing_denies.iter().filter(|acl| settings.selects(acl) || recorded.contains_key(*acl));
        let denies = BlanketDenies::new(&snapshot.lists.destination.acls, coming);
        if let Err(error) = self.record_denied_writes(&denies).await {
            found.push(error);
        }
        let removals = plan.removals();
        sync_state.is_settled =
            removals.is_empty() && plan.create.is_empty() && plan.readers.missing.is_empty();
        self.confirm(&mut plan, &snapshot, settings, sync_state, found).await;
        Box::pin(self.judge_revocations(&mut plan, &snapshot.lists, settings, as_of_ms)).await?;
        let too_many = plan.guard_mass_deletion(settings);
        // If a removal was postponed, the record still has older entries, so its timestamp must not advance.
        let is_complete = too_many.is_none() && plan.removals() == removals;
        if let Some(message) = too_many {
            found.push(Problem::of_link(ProblemKind::Misconfigured, message));
        }
        // A handover may have begun during the reads. No gate guards the commands that record the plan.
        if !self.context.applied_link().is_some_and(|link| self.context.manages(&link)) {
            return Ok(());
        }
        // The obstacle of a pattern says more than the plan's remark.
        let remarks =
            plan.remarks.iter().map(|(acl, why)| Problem::new(ProblemKind::Remark, subject(acl), why));
        problems::add_first_remarks(found, remarks);
        found.extend(
            plan.errors.iter().map(|(acl, why)| Problem::new(ProblemKind::Misconfigured, subject(acl), why)),
        );
        let connection = snapshot.connection;
        RoundWrites {
            sync: self,
            settings,
            lease_generation,
            connection,
            recorded,
            stopped,
            last_of_bulk: None,
            state: sync_state,
            found,
        }
        .apply(&plan)
        .await?;
        sync_state.compared_at = Some(began);
        if is_complete {
            self.refresh_timestamp(as_of_ms).await;
        }
        Ok(())
    }

    /// Returns true if this node may write the link's ACLs.
    fn may_write(&self) -> Result<bool, Problem> {
        let applied = self.context.catalog.applied();
        let Some(link) = applied.catalog.links.get(&self.context.link) else { return Ok(false) };
        if !self.context.manages(link) {
            return Ok(false);
        }
        if let Some(why) = suspension(&applied.catalog, link) {
            return Err(Problem::of_link(ProblemKind::Misconfigured, why));
        }
        let unnamed = DestinationMirrors::of(&applied.catalog, link).stopped_unnamed;
        match unnamed {
            0 => Ok(true),
            // The sync must leave the ACLs of these topics alone, and it cannot identify them.
            _ => Err(Problem::of_link(
                ProblemKind::Misconfigured,
                format!(
                    "{unnamed} deleted mirrors that had stopped exceed the number that can be recorded by \
                 name, so no ACL is written or deleted: delete the links to this destination that have no \
                 mirrors left, and create them again"
                ),
            )),
        }
    }

    fn scopes(&self, settings: &AclSettings) -> Scopes {
        Scopes::of(settings, &record::recorded(&self.context.catalog.applied().catalog, &self.context.link))
    }

    async fn all_own_principals(&self, settings: &AclSettings) -> Result<BTreeSet<String>, Problem> {
        let (source, destination) = (self.context.clusters.source(), self.context.clusters.destination());
        let mut own = own_principals(source, destination, settings).await?;
        let applied = self.context.catalog.applied();
        if let Some(link) = applied.catalog.links.get(&self.context.link) {
            own.extend(
                principals_of_others(&self.context.dial, &applied.catalog, link, settings.mode).await?,
            );
        }
        Ok(own)
    }

    /// Returns the removals that these lists call for.
    fn removals(&self, settings: &AclSettings, lists: &AclLists) -> BTreeSet<Acl> {
        let catalog = &self.context.catalog.applied().catalog;
        let plan =
            catalog.links.get(&self.context.link).map(|link| plan_link(catalog, link, settings, lists));
        plan.unwrap_or_default().removals()
    }

    /// Keeps only the removals that a read from a second broker confirms. If either cluster has a single
    /// broker, a removal needs two consecutive rounds instead.
    async fn confirm(
        &self,
        plan: &mut AclPlan,
        snapshot: &AclSnapshot,
        settings: &AclSettings,
        sync_state: &mut AclSyncState,
        found: &mut Vec<Problem>,
    ) {
        let removals = plan.removals();
        let before = std::mem::replace(&mut sync_state.pending_removals, removals.clone());
        if removals.is_empty() {
            return;
        }
        let scopes = if snapshot.lists.facts.has_all_acls { Scopes::ALL } else { self.scopes(settings) };
        let other = match snapshot.has_second_broker {
            false => before,
            true => match read_both(
                self.context.clusters.source(),
                self.context.clusters.destination(),
                &scopes,
                &snapshot.lists.own_principals,
                1,
            )
            .await
            {
                Ok(other) => {
                    self.removals(settings, &AclLists { facts: snapshot.lists.facts.clone(), ..other.lists })
                }
                Err(error) => {
                    found.push(Problem::of_link(
                        ProblemKind::Remark,
                        format!("nothing is deleted, because no second broker confirms it: {}", error.detail),
                    ));
                    BTreeSet::new()
                }
            },
        };
        plan.confirm(&other);
    }

    /// Advances the record's timestamp to `as_of_ms`, at which the record matched the source.
    async fn refresh_timestamp(&self, as_of_ms: i64) {
        let applied = self.context.catalog.applied();
        let Some(link) = applied.catalog.links.get(&self.context.link) else { return };
        let record = applied.catalog.acls.get(&self.context.link).filter(|record| !record.acls.is_empty());
        let is_old = record.is_some_and(|record| as_of_ms - record.as_of_ms >= TIMESTAMP_REFRESH_MS);
        if is_old && self.context.manages(link) {
            let (link, as_of_ms) = (self.context.link.clone(), Some(as_of_ms));
            let action = Action::RecordAcls { link, as_of_ms, changes: Vec::new() };
            if let Err(error) = self.context.catalog.submit(action).await {
                tracing::debug!(%error, "cannot update the timestamp of the ACL record");
            }
        }
    }

    /// Returns a gate that is open while this node manages the link and `is_safe` holds.
    fn gate(
        &self,
        lease_generation: Option<LeaseGeneration>,
        settings: &AclSettings,
        is_safe: impl Fn(&DestinationMirrors) -> bool + Send + Sync + 'static,
    ) -> Gate {
        let settings = settings.clone();
        self.context.permit_under(lease_generation, move |catalog, link| {
            let mirrors = DestinationMirrors::of(catalog, link);
            let is_still_wanted = AclSettings::of(&link.configs).as_ref() == Some(&settings);
            let knows_all_stopped = mirrors.stopped_unnamed == 0;
            is_still_wanted
                && knows_all_stopped
                && !link.is_paused()
                && suspension(catalog, link).is_none()
                && is_safe(&mirrors)
        })
    }
}

/// Applies the plan of one round.
struct RoundWrites<'a> {
    sync: &'a AclSync,
    settings: &'a AclSettings,
    lease_generation: Option<LeaseGeneration>,
    connection: Connection,
    recorded: RecordedAcls,
    /// The topics that had stopped when the plan was made.
    stopped: Topics,
    /// The last ACL of a creation that took several requests.
    last_of_bulk: Option<Acl>,
    state: &'a mut AclSyncState,
    found: &'a mut Vec<Problem>,
}

impl RoundWrites<'_> {
    async fn apply(&mut self, plan: &AclPlan) -> Result<(), Problem> {
        let states = plan.record.iter().map(|(acl, state)| (acl.clone(), *state));
        let (dropped, kept): (Vec<_>, Vec<_>) = states.partition(|(_, state)| state.is_none());
        self.record(dropped).await?;
        let plan = &AclPlan { delete: &plan.delete | &self.orphans(plan).await?, ..plan.clone() };
        let created = match self.record(kept).await {
            Ok(()) => self.create(plan).await,
            Err(error) => Err(error),
        };
        // Delete even if the creations failed, because deletions make room in a full record. Keep a DENY
        // while its replacement may be missing.
        let is_complete = matches!(created, Ok(true));
        let deletions = plan.deletions().into_iter();
        let deletions = deletions.filter(|acl| is_complete || acl.permission == Permission::Allow);
        let mut deletions = Vec::from_iter(deletions);
        let copies = self.create_all(plan.replaced.values().flatten().cloned().collect(), true).await;
        let is_replaced =
            |needed: &BTreeSet<Acl>| copies.as_ref().is_ok_and(|copies| needed.is_subset(copies));
        deletions.retain(|acl| plan.replaced.get(acl).is_none_or(is_replaced));
        let deleted = self.delete(&deletions).await;
        if let Some(last) = &self.last_of_bulk {
            Box::pin(read_back::after_bulk(&self.connection, last)).await;
        }
        created.and(copies).and(deleted)
    }

    /// Returns the ACLs that this link left to other links and that those links dropped at the same time.
    async fn orphans(&self, plan: &AclPlan) -> Result<BTreeSet<Acl>, Problem> {
        if !plan.leaves_to_others() {
            return Ok(BTreeSet::new());
        }
        let unknown = |error| {
            Problem::of_link(
                ProblemKind::Failed,
                format!("cannot check whether other links still use an ACL: {error}"),
            )
        };
        let applied = self.sync.context.catalog.read().await.map_err(unknown)?;
        let link = applied.catalog.links.get(&self.sync.context.link);
        Ok(link.map(|link| plan.orphans(&written_by_others(&applied.catalog, link))).unwrap_or_default())
    }

    /// Creates the plan's ACLs, DENY ACLs first. Returns true if all were created.
    async fn create(&mut self, plan: &AclPlan) -> Result<bool, Problem> {
        self.state
            .rejected
            .retain(|acl, (at, _)| plan.create.contains(acl) && at.elapsed() < REJECTED_RETRY_DELAY);
        self.found.extend(self.state.rejected.values().map(|(_, error)| error.clone()));
        let denied = self.create_all(plan.creations(Permission::Deny), false).await?;
        let gate = self.sync.gate(self.lease_generation, self.settings, |_| true);
        Box::pin(readers::apply_in_round(&self.sync.context, &gate, &plan.readers)).await?;
        let blocked = plan.blocked(&denied);
        let waiting = blocked.iter().map(|(acl, deny)| {
            Problem::new(ProblemKind::Remark, subject(acl), deny_overlap::blocked_remark(deny))
        });
        self.found.extend(waiting);
        let mut allows = plan.creations(Permission::Allow);
        allows.retain(|acl| !blocked.contains_key(acl));
        let allowed = self.create_all(allows, false).await?;
        Ok(denied.len() + allowed.len() == plan.create.len())
    }

    /// Creates the ACLs that were not rejected recently, and returns those that were written. Only those that
    /// `replace` a pattern may apply to a stopped topic.
    async fn create_all(&mut self, mut acls: BTreeSet<Acl>, replace: bool) -> Result<BTreeSet<Acl>, Problem> {
        acls.retain(|acl| !self.state.rejected.contains_key(acl));
        let (acls, mut written) = (acls.into_iter().collect::<Vec<_>>(), BTreeSet::new());
        for chunk in acls.chunks(ACLS_PER_REQUEST) {
            written.extend(self.create_chunk(chunk, replace).await?);
        }
        if written.len() > ACLS_PER_REQUEST {
            self.last_of_bulk = written.last().cloned();
        }
        Ok(written)
    }

    async fn create_chunk(&mut self, acls: &[Acl], replace: bool) -> Result<Vec<Acl>, Problem> {
        let before: Vec<_> = acls.iter().map(|acl| (acl.clone(), self.recorded.get(acl).copied())).collect();
        self.record(acls.iter().map(|acl| (acl.clone(), Some(AclState::Intended))).collect()).await?;
        if let Err(failure) = hiding::before_granting(&self.sync.context, acls).await {
            self.record(before).await?;
            let detail =
                format!("Lockstep cannot hide the mirrors that hold fillers from new readers: {failure}");
            return Err(Problem::of_link(ProblemKind::Failed, detail));
        }
        let (created, settings) = (acls.to_vec(), self.settings.clone());
        let gate = self.sync.gate(self.lease_generation, self.settings, move |mirrors| {
            created.iter().all(|acl| {
                mirrors.exposed_mirror(acl, &settings).is_none()
                    && (replace || mirrors.stopped_mirror(acl).is_none())
            })
        });
        let outcomes = match self.writer(&gate).create(&self.connection, acls).await {
            Ok(outcomes) => outcomes,
            // The gate is closed, so restore the previous recorded states.
            Err(Error::NotSent { .. }) => {
                self.record(before).await?;
                return Ok(Vec::new());
            }
            Err(error) => return Err(problems::of_request(Side::Destination, Request::Acls, &error)),
        };
        let state = |(acl, outcome): (&Acl, &Result<_, _>)| match outcome {
            Ok(()) => (acl.clone(), Some(AclState::Written)),
            Err(_) => (acl.clone(), record::state_after_rejection(acl)),
        };
        self.record(outcomes.iter().map(state).collect()).await?;
        for (acl, refused) in rejections(&outcomes) {
            let error = refusal(acl, refused)?;
            self.found.push(error.clone());
            self.state.rejected.insert(acl.clone(), (Instant::now(), error));
        }
        let written = outcomes.into_iter().filter(|(_, outcome)| outcome.is_ok());
        Ok(written.map(|(acl, _)| acl).collect())
    }

    async fn delete(&mut self, acls: &[Acl]) -> Result<(), Problem> {
        // The clients of a topic that has stopped since the plan may need any ACL but those of other mirrors.
        let (deleted, stopped) = (acls.to_vec(), self.stopped.clone());
        let gate = self.sync.gate(self.lease_generation, self.settings, move |mirrors| {
            let is_for_mirror =
                |acl: &Acl| is_literal_for(acl, &acl.resource_name) && mirrors.running_mirror(acl).is_some();
            mirrors.stopped.is_subset(&stopped) || deleted.iter().all(is_for_mirror)
        });
        let outcomes = match self.writer(&gate).delete(&self.connection, acls).await {
            Ok(outcomes) => outcomes,
            Err(Error::NotSent { .. }) => return Ok(()),
            Err(error) => return Err(problems::of_request(Side::Destination, Request::Acls, &error)),
        };
        for (acl, refused) in rejections(&outcomes) {
            self.found.push(refusal(acl, refused)?);
        }
        Ok(())
    }

    fn writer<'a>(&'a self, gate: &'a Gate) -> AclWriter<'a> {
        let context = &self.sync.context;
        let sync_writes = Some(context.locks.sync_writes());
        // The connection's own timeout applies.
        AclWriter {
            cluster: context.clusters.destination(),
            broker: 0,
            gate,
            limit: Duration::MAX,
            sync_writes,
        }
    }

    async fn record(&mut self, states: Vec<(Acl, Option<AclState>)>) -> Result<(), Problem> {
        let changes = record::changes(&self.recorded, states.iter().cloned());
        let recorded = record_changes(&*self.sync.context.catalog, &self.sync.context.link, changes).await;
        recorded.map_err(|error| match error {
            SubmitError::Refused(CommandError::Stale(_)) => Problem::of_link(
                ProblemKind::Failed,
                "a stop has recorded the same ACLs concurrently; the next round will retry",
            ),
            error => Problem::of_link(
                ProblemKind::Failed,
                format!("cannot record the ACL changes in the catalog, so some were not applied: {error}"),
            ),
        })?;
        for (acl, state) in states {
            match state {
                Some(state) => drop(self.recorded.insert(acl, state)),
                None => drop(self.recorded.remove(&acl)),
            }
        }
        Ok(())
    }
}

/// Returns the problem of an ACL that the destination has refused.
///
/// # Errors
/// Returns a problem of the whole link if Lockstep may write no ACL at all.
fn refusal(acl: &Acl, error: &AclError) -> Result<Problem, Problem> {
    let problem = problems::of_request(Side::Destination, Request::WriteAcl, error);
    if problem.kind == ProblemKind::NotAuthorized { Err(problem) } else { Ok(problem.about(subject(acl))) }
}
