//! Lists the recovery records of a cluster, rebuilds a link from one, and removes a record that is no longer kept.
//!
//! - `records`: reads the records.
//! - `plan`: describes one, without I/O.
//! - `needs`: checks the permissions.
//! - `predecessor`: refuses a new link in the place of a recorded one.
//! - `outdated`: compares one with the destination's topics, without I/O.

mod needs;
mod outdated;
mod plan;
pub(super) mod predecessor;
pub(crate) mod records;

use std::sync::Arc;
use std::time::Duration;

use actors::lifecycle::preflight::PreflightError;
use actors::sync::acls::recovery_topics::RecordAccess;
use api_model::{RecoverLink, RecoveryPlan, RecoveryRecords};
use catalog::events::LinkName;
use catalog::ownership::{LinkOwnership, Outdated};
use catalog::{Action, Catalog, Cluster, Link};
use data_path::clusters::recovery_store::{self, StoreError};
use futures_util::future::{BoxFuture, TryFutureExt};

use self::records::{Found, Records};
use crate::api::preflight::no_response;
use crate::api::{Api, find_cluster};
use crate::error::{ApiError, ApiResult};

/// The deletion of a link has spent most of the CLI's minute by then.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(8);
/// This covers a reading that waits for one silent broker. A failover may be waiting meanwhile.
const CLAIMS_TIMEOUT: Duration = Duration::from_secs(5);
/// The check delays the protection of a new link, which reports a refusal later anyway.
const CREATION_CHECK_TIMEOUT: Duration = Duration::from_secs(5);

pub fn list<'a>(api: &'a Api, cluster: &'a str) -> BoxFuture<'a, ApiResult<RecoveryRecords>> {
    Box::pin(async move {
        let applied = api.catalog();
        let records = Records::at(api, find_cluster(&applied.catalog, cluster)?)?;
        Ok(RecoveryRecords { records: records.list(&applied.catalog).await? })
    })
}

/// Takes the link from its former fleet, and adds it to this one. A request that was interrupted can be repeated.
pub fn recover<'a>(
    api: &'a Api,
    cluster: &'a str,
    body: RecoverLink,
    validate_only: bool,
) -> BoxFuture<'a, ApiResult<RecoveryPlan>> {
    Box::pin(async move {
        let applied = api.catalog();
        let catalog = &applied.catalog;
        let destination = find_cluster(catalog, cluster)?;
        let records = Records::at(api, destination)?;
        let id = records.find(catalog, &body.link).await?;
        let found = records.require(&id).await?;
        let access =
            RecordAccess::read(&records.client, &recovery_store::topic_name(&id), &found.record).await;
        let mut plan = plan::of(catalog, destination, &found, access);
        // A link that has moved on since a backup continues from its record.
        if let Some(link) = catalog.links.get(&id).filter(|link| link.stamps.outdated.is_none()) {
            if link.is_taken() {
                return Err(ApiError::conflict(format!(
                    "another fleet has taken link '{0}' from this one; to take it back, first run \
                     'lockstep link delete {0}'",
                    link.name
                )));
            }
            return Ok(RecoveryPlan { recovered: true, warnings: Vec::new(), ..plan });
        }
        plan.warnings.extend(match records.client.metadata(None).await {
            Ok(topics) => outdated::warnings(catalog, found.record.link(), &topics),
            Err(error) => vec![format!("the record was not compared with the destination's topics: {error}")],
        });
        plan.warnings.extend(needs::check(&records.client, catalog, destination, found.record.link()).await?);
        // A refusal after the takeover would leave the link without a fleet.
        api.submit(command(destination, &found, LinkOwnership::default()), true).await?;
        if validate_only {
            return Ok(plan);
        }
        let missing =
            || ApiError::invalid("consent", "is required; check the plan of a dry run, and pass its consent");
        if body.consent.ok_or_else(missing)? != plan.consent {
            return Err(ApiError::conflict(
                "the record differs from the plan, so nothing was changed; check a new plan",
            ));
        }
        tracing::warn!(link = %found.record.link().name, key = api.caller.name.as_deref(), "taking the link over");
        // The task outlives a client that disconnects, because the former fleet gives the link up in any case.
        let name = found.record.link().name.clone();
        let takeover = take_over(api.clone(), destination.clone(), records, found);
        let task = tokio::spawn(takeover.inspect_err(move |error| {
            tracing::error!(link = %name, error = ?error.message, "the recovery has failed; repeat it");
        }));
        let result = task.await.unwrap_or_else(|_| Err(ApiError::conflict("the recovery was interrupted")));
        let latest = result.map_err(|mut error| {
            error.message.push_str("; the former fleet may have stopped mirroring, so repeat the recovery");
            error
        })?;
        plan.record = latest.row(&api.catalog().catalog);
        plan.recovered = true;
        Ok(plan)
    })
}

async fn take_over(
    api: Api,
    destination: Arc<Cluster>,
    records: Records,
    planned: Found,
) -> ApiResult<Found> {
    let id = &planned.record.link().id;
    let ownership = recovery_store::take_over(&records.client, id, api.clock.now_ms())
        .await
        .map_err(|error| records.error(error))?;
    // The former fleet could write until the takeover.
    let latest = records.require(id).await?;
    if plan::consent(&latest.record) != plan::consent(&planned.record) {
        return Err(ApiError::conflict("the record has changed just before the takeover"));
    }
    api.submit(command(&destination, &latest, ownership), false).await?;
    Ok(latest)
}

fn command(destination: &Cluster, found: &Found, ownership: LinkOwnership) -> Action {
    Action::RecoverLink {
        link: LinkName { name: found.record.link().name.clone(), destination: destination.name.clone() },
        record: found.stored.bytes.to_vec(),
        ownership,
    }
}

/// Refuses to give up the record of a link that another fleet has taken, because this fleet would then never notice that.
/// Unreadable claims refuse nothing: giving up the record is the operator's way past them.
pub(super) fn check_not_taken<'a>(
    api: &'a Api,
    catalog: &'a Catalog,
    link: &'a Link,
) -> BoxFuture<'a, ApiResult<()>> {
    Box::pin(async move {
        let records = Records::at(api, find_cluster(catalog, &link.destination)?)?;
        let seen_end = &mut None;
        let reading =
            recovery_store::standing(&records.client, &link.id, recovery_store::RECHECK_WAIT, seen_end);
        let Ok(Ok(standing)) = tokio::time::timeout(CLAIMS_TIMEOUT, reading).await else { return Ok(()) };
        let generation = link.ownership.generation;
        let mut found = link.clone();
        found.ownership.taken = standing.takeover.filter(|claim| claim.generation > generation);
        if let Some(newer @ Outdated::NewerRecord { .. }) =
            standing.last_change.ok().and_then(|change| change.evidence(generation))
            && link.stamps.is_contradicted_by(newer)
        {
            // The record may only be newer than this request's catalog. The update is refused if it is not.
            api.submit(Action::RecordOutdated { link: link.id.clone(), generation, evidence: newer }, false)
                .await?;
        }
        found.stamps.outdated = None;
        found.check_owned().map_err(ApiError::conflict)
    })
}

/// Removes the record that `link` has kept until now. Returns a warning if the record may remain.
pub(super) fn remove<'a>(
    api: &'a Api,
    catalog: &'a Catalog,
    link: &'a Link,
) -> BoxFuture<'a, Option<String>> {
    Box::pin(async move {
        if !link.keeps_record() {
            return None;
        }
        let removal = async {
            let client = api
                .clients
                .destination_for_changes(catalog, link)
                .map_err(|error| PreflightError::from(error).to_string())?;
            recovery_store::remove(&client, link, api.clock.now_ms()).await.map_err(|error| error.to_string())
        };
        let result = tokio::time::timeout(REMOVAL_TIMEOUT, removal).await;
        let why = result.unwrap_or_else(|_| Err("no response".into())).err()?;
        let topic = recovery_store::topic_name(&link.id);
        let advice = match link.ownership.generation {
            0 => format!(
                "unless another fleet has recovered the link, delete topic '{topic}' with kafka-topics"
            ),
            _ => format!("keep topic '{topic}', because its claim shuts the link's former fleet out"),
        };
        Some(format!("an outdated recovery record may remain on '{}' ({why}); {advice}", link.destination))
    })
}

/// Returns a warning if the link is to keep a record, and its destination does not accept the record's topic.
pub(super) fn creation_warning<'a>(
    api: &'a Api,
    catalog: &'a Catalog,
    link: &'a Link,
) -> BoxFuture<'a, Option<String>> {
    Box::pin(async move {
        if !link.keeps_record() {
            return None;
        }
        let check = async {
            let records =
                find_cluster(catalog, &link.destination).and_then(|cluster| Records::at(api, cluster));
            let records = records.map_err(|error| StoreError::Unavailable(error.message))?;
            recovery_store::check_creation(&records.client, &link.id).await
        };
        let result = tokio::time::timeout(CREATION_CHECK_TIMEOUT, check).await;
        let result =
            result.unwrap_or_else(|_| Err(StoreError::Unavailable(no_response(CREATION_CHECK_TIMEOUT))));
        Some(match result.err()? {
            StoreError::Refused(why) => format!(
                "the link keeps no recovery record, and cannot be recovered after the loss of all nodes: {}. It reports \
                 a risk until you remove that cause or set {} to false",
                why.trim_end_matches('.'),
                Link::RECOVERY_RECORD_KEY
            ),
            error => format!(
                "Lockstep could not check whether '{}' accepts a recovery record: {error}",
                link.destination
            ),
        })
    })
}
