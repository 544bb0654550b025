//! Shows and advances the topics of a link that wait for prepared directories (ADR 29).

use std::time::Duration;

use actors::lifecycle::auto_create::forecast::unseen_topics;
use actors::lifecycle::preflight::PreflightError;
use api_model::limits::DETAILED_MAX;
use api_model::{PreparationAction, PreparationRow};
use assessment::snapshot::FleetSnapshot;
use catalog::preparation::PreparationRequest;
use catalog::risks::RiskKind;
use catalog::{Action, Catalog, Link};
use futures_util::future::{BoxFuture, try_join_all};
use kafka::api::versions::{self, ApiKey};
use tokio::time::{Instant, timeout};

use crate::api::{Api, find_link};
use crate::error::{ApiError, ApiResult};
use crate::views::preparation as view;

/// The command line asks another node if a read takes much longer.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);

pub fn describe<'a>(
    api: &'a Api,
    cluster: &'a str,
    name: &'a str,
    include_script: bool,
) -> BoxFuture<'a, ApiResult<PreparationRow>> {
    Box::pin(async move {
        let applied = api.catalog();
        let catalog = &applied.catalog;
        let link: &Link = find_link(catalog, cluster, name)?;
        let mut pending = Vec::new();
        for mirror in link.mirrors.values() {
            if mirror.preparation.is_some() && mirror.producer.is_none() && !mirror.awaits_preparation() {
                pending.push((link, &**mirror));
            }
        }
        pending.truncate(DETAILED_MAX);
        let snapshot = match pending.is_empty() {
            true => FleetSnapshot::default(),
            false => api.fleet.mirrors(catalog, &pending).await,
        };
        let has_unseen = link.is_preparing && has_unseen_topics(api, catalog, link).await?;
        let mut row = view::row(catalog, link, &snapshot, has_unseen);
        if include_script {
            let script = view::script(link, sets_strays_aside(api, catalog, link).await?);
            row.script = Some(script.map_err(|error| ApiError::conflict(error.message))?);
        }
        Ok(row)
    })
}

/// Returns true if every broker of the destination runs Kafka 3.8 or later with KRaft (ADR 29).
async fn sets_strays_aside(api: &Api, catalog: &Catalog, link: &Link) -> ApiResult<bool> {
    let destination = api.clients.destination(catalog, link).map_err(PreflightError::from)?;
    let read = async {
        let brokers = destination.metadata(Some(&[])).await?.brokers;
        try_join_all(brokers.into_keys().map(|broker| destination.control(broker))).await
    };
    let cause = match timeout(LIST_TIMEOUT, read).await {
        Ok(Ok(connections)) => {
            let key = ApiKey::DescribeTopicPartitions as i16;
            return Ok(connections.iter().all(|connection| versions::offered(connection).contains_key(&key)));
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("a broker did not respond within {} s", LIST_TIMEOUT.as_secs()),
    };
    let cluster = format!("cluster '{}'", link.destination);
    let message = format!("the script depends on the versions of its brokers: {cause}");
    Err(PreflightError::Unreachable { cluster, message }.into())
}

/// A script that is written just after the link's creation would otherwise lack topics.
async fn has_unseen_topics(api: &Api, catalog: &Catalog, link: &Link) -> ApiResult<bool> {
    if !link.auto_creates_mirrors() {
        return Ok(false);
    }
    let (source, destination) = api.clients.both(catalog, link).map_err(PreflightError::from)?;
    let unseen = unseen_topics((&source, &destination), (catalog, link), Instant::now() + LIST_TIMEOUT).await;
    // The recorded risk names only its first topics, so the others are found again each time.
    let recorded = |kind| link.risks.get(&kind).map_or(0, |risk| risk.observed.topics.count);
    Ok(unseen.is_some_and(|found| {
        found.kind == RiskKind::NotChecked
            || found.observed.is_some_and(|risk| risk.topics.count > recorded(found.kind))
    }))
}

/// Applies one decision to all topics that it concerns.
pub async fn advance(
    api: &Api,
    cluster: &str,
    name: &str,
    action: PreparationAction,
    validate_only: bool,
) -> ApiResult<PreparationRow> {
    let request = match action {
        PreparationAction::Begin => PreparationRequest::Begin,
        PreparationAction::Continue => PreparationRequest::Continue,
        PreparationAction::Again => PreparationRequest::Again,
        PreparationAction::Fill => PreparationRequest::Fill,
    };
    let link = find_link(&api.catalog().catalog, cluster, name)?.clone();
    api.submit(Action::RequestPreparation { link: link.id.clone(), request }, validate_only).await?;
    let mut row = describe(api, cluster, name, false).await?;
    for mirror in link.mirrors.values() {
        if mirror.preparation.as_ref().is_some_and(|before| before.after(request).is_some()) {
            row.changed_topics.push(mirror.name.to_string());
        }
    }
    Ok(row)
}
