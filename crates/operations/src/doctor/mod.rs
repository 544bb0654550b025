//! Checks a link or a cluster for `lockstep doctor`.
//!
//! `requests` has the entry points, and `survey` applies the checks to a link that does not exist yet.
//! `reach` and `gather` ask nodes and brokers, within fixed time limits. The other modules are pure: `facts` holds the
//! responses, `grants` chooses and prints the needs, `checks` derives the findings, and `shell` writes their commands.

// The simulation runs this module, so randomness and time must come from injected dependencies.
#![warn(clippy::disallowed_methods)]

pub mod checks;
pub mod facts;
mod gather;
mod grants;
pub mod reach;
pub mod requests;
mod shell;
pub mod survey;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use access_rules::settings::{AclSettings, own_principals_of};
use actors::lifecycle::preflight::{MirrorRequest, PreflightError};
use actors::sync::acls::preview::preview;
use api_model::DoctorReport;
use catalog::schemas::SchemaPhase;
use catalog::{Catalog, Cluster, Link};
use data_path::clusters::capabilities;
use kafka::Client;
use kafka::api::{groups, topics};
use offset_rules::settings::OffsetSettings;
use tokio::time::{Instant, timeout, timeout_at};

use self::facts::{ClusterFacts, LinkFacts, Scope};
use self::gather::within;
use self::reach::Target;
use crate::actions::{clients, group_offsets, stop_forecast};
use crate::api::Api;
use crate::error::ApiResult;
use crate::needs::Side;
use crate::{registries, views};

/// The limit for all questions to brokers after the connection check. All limits add up to less than the CLI's 60 s.
const QUESTIONS_TIMEOUT: Duration = Duration::from_secs(15);
/// Storing the result of a trial takes a Raft commit. The CLI waits longer for a trial than for a check.
const TRIAL_TIMEOUT: Duration = capabilities::PATIENT_TRIAL_LIMIT.saturating_add(Duration::from_secs(4));
/// Longer than a Raft election, so that an election does not count as a lost majority.
const MAJORITY_TIMEOUT: Duration = Duration::from_secs(4);

/// Checks a link, or only what concerns `topic`, which names a mirror topic or a source topic.
async fn link(api: &Api, catalog: &Catalog, link: &Link, topic: Option<&str>) -> ApiResult<DoctorReport> {
    let scope = Scope::new(catalog, link, topic);
    // The probes of permissions can close a connection, which must not fail the other questions.
    let (source, destination) = api.clients.separate().both(catalog, link).map_err(PreflightError::from)?;
    let (at_source, at_destination, majority) = tokio::join!(
        gather::connect(api, catalog, Target::SourceOf(link.id.clone()), &source),
        gather::connect(api, catalog, Target::Cluster(link.destination.to_string()), &destination),
        timeout(MAJORITY_TIMEOUT, api.consensus.read()),
    );
    let mut facts = LinkFacts {
        source: at_source,
        destination: at_destination,
        has_majority: matches!(majority, Ok(Ok(_))) || api.has_majority_despite_split(),
        split: api.split(catalog, &[link]),
        ..LinkFacts::default()
    };
    facts.source.own_principals = own_principals_of(&link.configs);
    facts.destination.own_principals = own_principals_of(&link.configs);
    let running: Vec<_> = scope.running().collect();
    let is_source_reached = facts.source.is_reached;
    let observe = async {
        let deadline = Instant::now() + QUESTIONS_TIMEOUT;
        match is_source_reached {
            true => Box::pin(stop_forecast::observe(api, catalog, link, &running, None, deadline)).await,
            false => stop_forecast::Observations::default(),
        }
    };
    let (mut observed, ()) =
        tokio::join!(observe, ask_clusters(api, &scope, &source, &destination, &mut facts));
    observed.unreadable_sources.extend(facts.unreadable_sources(&scope));

    let mirrors: Vec<_> = running.iter().map(|mirror| (link, *mirror)).collect();
    let snapshot = match mirrors.is_empty() {
        true => api.fleet.links(catalog, catalog.links.get(&link.id).into_iter()).await,
        false => api.fleet.mirrors(catalog, &mirrors).await,
    };
    let report = assessment::protection::Facts { catalog, link, snapshot: &snapshot }.report();
    facts.mirrors = mirrors.iter().map(|(_, mirror)| views::mirror(&report, mirror).body).collect();
    facts.observed = snapshot.link(link);
    facts.snapshot = snapshot;
    let mut link = observed.add_to(link, &mut facts.snapshot, api.clock.now_ms());
    if let Some(verdict) = &facts.access {
        link.record_access(verdict.differences.clone(), api.clock.now_ms());
    }
    Ok(checks::link(&Scope::new(catalog, &link, topic), &facts))
}

/// Adds what the brokers know to `facts`. A cluster that this node cannot reach is not asked.
async fn ask_clusters(
    api: &Api,
    scope: &Scope<'_>,
    source: &Client,
    destination: &Client,
    facts: &mut LinkFacts,
) {
    let Scope { catalog, link, .. } = *scope;
    let deadline = Instant::now() + QUESTIONS_TIMEOUT;
    let reaches_both = facts.source.is_reached && facts.destination.is_reached;
    let syncs_groups = OffsetSettings::of(&link.configs).is_some();
    let syncs_acls = AclSettings::of(&link.configs).is_some();
    let inspect = async {
        if syncs_groups && facts.source.is_reached {
            // A slow list must leave time for the permissions.
            facts.source_groups = within(deadline - QUESTIONS_TIMEOUT / 2, groups::all_ids(source))
                .await
                .ok()
                .map(Vec::from_iter);
        }
        let groups = facts.source_groups.as_deref().unwrap_or_default();
        let needs =
            grants::checked(scope, &facts.source.capabilities, &facts.destination.capabilities, groups);
        facts.source.needs = needs.grants(Side::Source);
        facts.destination.needs = needs.grants(Side::Destination);
        grants::add_way_back(scope, &mut facts.source, &mut facts.destination, groups);
        tokio::join!(
            gather::inspect(source, &mut facts.source, syncs_acls, deadline),
            gather::inspect(destination, &mut facts.destination, true, deadline),
        );
    };
    let topics = async {
        if reaches_both && link.auto_creates_mirrors() && scope.topic.is_none() {
            facts.source_topics = within(deadline, topics::all_names(source)).await.ok();
        }
    };
    let dry_run = async {
        if !reaches_both {
            return;
        }
        let Some(topic) = scope.unmirrored() else { return };
        let request = MirrorRequest {
            source_topic: topic.to_owned(),
            mirror_topic: link.mirror_name(topic),
            replication_factor: None,
            configs: Default::default(),
            adopt: false,
            estimates_gaps: false,
        };
        // A sample reads many records, which must not delay the other questions.
        let clients = api.clients.separate();
        facts.dry_run = timeout_at(deadline, api.planner.plan(&clients, catalog, link, &request)).await.ok();
    };
    let offsets = async {
        if reaches_both && syncs_groups && scope.planned.is_none() {
            let report = group_offsets::compare(api, catalog, link);
            facts.offsets = Some(within(deadline, report).await);
        }
    };
    let acls = async {
        if reaches_both && syncs_acls {
            facts.acl_preview = Some(within(deadline, preview(&api.clients, catalog, link)).await);
        }
    };
    let clients = async {
        let running: Vec<_> = scope.running().collect();
        facts.clients = match reaches_both {
            _ if running.is_empty() => None,
            true => {
                let (comparison, access) =
                    clients::compare(api, catalog, link, &running, QUESTIONS_TIMEOUT).await;
                facts.access = access.verdict;
                Some(comparison)
            }
            false => Some(clients::not_compared("this node cannot use both clusters")),
        };
    };
    let schemas = async {
        if link.has_schema_task() {
            // After the sync has started, the destination has subjects.
            let takes_over = link.schemas.takes_over || link.schemas.phase != SchemaPhase::Idle;
            facts.registries = Some(registries::probe(api.clients.dial(), catalog, link, takes_over).await);
        }
    };
    tokio::join!(
        Box::pin(inspect),
        Box::pin(topics),
        dry_run,
        offsets,
        Box::pin(acls),
        clients,
        Box::pin(schemas)
    );
}

/// Checks a cluster. With `runs_trial`, it also tries the cluster and stores the result.
async fn cluster(
    api: &Api,
    catalog: &Catalog,
    cluster: &Cluster,
    runs_trial: bool,
) -> ApiResult<DoctorReport> {
    let client = api.clients.cluster(cluster).map_err(PreflightError::from)?;
    let mut facts = gather::connect(api, catalog, Target::Cluster(cluster.name.to_string()), &client).await;
    let mut trial = None;
    if runs_trial && facts.is_reached {
        let work = Box::pin(try_and_store(api, &client, &cluster.cluster_id, &mut facts));
        trial = Some(within(Instant::now() + TRIAL_TIMEOUT, work).await);
    }
    if runs_trial {
        facts.needs = grants::of_trial(&facts).grants(Side::Destination);
    }
    gather::inspect(&client, &mut facts, false, Instant::now() + QUESTIONS_TIMEOUT).await;
    Ok(checks::cluster(catalog, cluster, &facts, trial, api.split(catalog, &[]).as_ref()))
}

async fn try_and_store(
    api: &Api,
    client: &Client,
    cluster_id: &Arc<str>,
    facts: &mut ClusterFacts,
) -> Result<(), String> {
    let read = capabilities::read(client, &facts.capabilities).await.map_err(|error| error.to_string())?;
    facts.capabilities = capabilities::patient_trial(client, &read, api.clock.now_ms())
        .await
        .map_err(|error| error.message)?;
    capabilities::record(&api.consensus, cluster_id, facts.capabilities.clone()).await
}
