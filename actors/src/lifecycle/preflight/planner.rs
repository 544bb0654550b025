//! Plans mirrors at a user's request. Concurrent plans for one link use the clients of the first, and thereby share
//! their requests.

use std::sync::{Arc, Weak};
use std::time::Duration;

use catalog::{Catalog, Link, LinkId};
use data_path::clusters::link_clients::LinkClients;
use data_path::clusters::readers::SharedSurvey;
use data_path::config::client::client_configs;
use data_path::config::topic::is_compacted;
use data_path::support::concurrency::{join_unordered, together};
use futures_util::future::BoxFuture;
use kafka::{Client, ClientConfig, ConfigError};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::new_mirrors::SAMPLES_AT_ONCE;
use super::{MirrorPlan, MirrorRequest, NewMirrors, PreflightError, deleted_offsets, readers};
use crate::lifecycle::create::replicas::DescribedFactor;
use crate::lifecycle::single_replica;

/// This many validations fit into the one request that a new connection can send while the mutation quota is used up.
const THROTTLED_SET_MAX: usize = 100;
/// No further estimate of gaps starts after this time. A plan without one assumes that markers are slow.
const ESTIMATES_TIME_MAX: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct MirrorPlanner {
    /// An entry ends with the last plan that uses it.
    in_use: Mutex<Vec<Weak<PlanClients>>>,
}

struct PlanClients {
    link: LinkId,
    configs: (ClientConfig, ClientConfig),
    source: Client,
    destination: Client,
    readers: SharedSurvey,
    factor: DescribedFactor,
    /// The source clients whose samples have ended. There is at most one for each concurrent plan.
    samplers: Mutex<Vec<Client>>,
}

impl MirrorPlanner {
    /// Plans one mirror topic on a link. It checks the source and the destination and changes neither.
    ///
    /// # Errors
    /// Returns a [`PreflightError`] that says why the mirror cannot be created.
    pub async fn plan(
        &self,
        clients: &LinkClients,
        catalog: &Catalog,
        link: &Link,
        request: &MirrorRequest,
    ) -> Result<MirrorPlan, PreflightError> {
        self.plan_all(clients, catalog, link, std::slice::from_ref(request), None).await?.remove(0)
    }

    /// Plans a set of mirrors, and returns the results in the order of `requests`.
    ///
    /// # Errors
    /// Fails if the link's client configs are invalid.
    pub fn plan_all<'a>(
        &'a self,
        clients: &'a LinkClients,
        catalog: &'a Catalog,
        link: &'a Link,
        requests: &'a [MirrorRequest],
        deadline: Option<Instant>,
    ) -> BoxFuture<'a, Result<Vec<Result<MirrorPlan, PreflightError>>, PreflightError>> {
        Box::pin(async move {
            let clients = self.share(clients, catalog, link)?;
            let PlanClients { source, destination, readers: survey, .. } = &*clients;
            let planner = NewMirrors {
                source,
                destination,
                catalog,
                link,
                deadline,
                shared_factor: Some(&clients.factor),
            };
            let mut plans = planner.plan(requests).await;
            repeat_throttled(planner, requests, &mut plans).await;
            let is_alone = requests.len() == 1 && Arc::strong_count(&clients) == 1;
            let until = Instant::now() + ESTIMATES_TIME_MAX;
            let mut estimates = Vec::new();
            for (request, plan) in requests.iter().zip(&mut plans) {
                if let Ok(plan) = plan
                    && plan.gaps.is_none()
                    && (request.estimates_gaps
                        || is_compacted(&plan.topic_configs)
                        || plan.may_want_single_replica(link))
                {
                    estimates.push(clients.estimate_gaps(plan, is_alone, until));
                }
            }
            join_unordered(SAMPLES_AT_ONCE, estimates).await;
            let mut forecasts = Vec::new();
            for plan in plans.iter_mut().flatten() {
                plan.warnings
                    .extend(plan.wants_single_replica(link).then(|| single_replica::announce("the topic")));
                forecasts.push(async move {
                    readers::forecast(destination, survey, catalog, link, plan).await;
                    readers::forecast_first_copy(destination, survey, catalog, link, plan).await;
                });
            }
            together(forecasts).await;
            Box::pin(deleted_offsets::warn_of_stale(destination, &mut plans)).await;
            Ok(plans)
        })
    }

    /// Returns the clients of a running plan for this link, or else offers `own` to the plans that follow.
    fn share(
        &self,
        own: &LinkClients,
        catalog: &Catalog,
        link: &Link,
    ) -> Result<Arc<PlanClients>, ConfigError> {
        let configs = client_configs(catalog, link)?;
        let mut in_use = self.in_use.lock();
        in_use.retain(|clients| clients.strong_count() > 0);
        let known = in_use
            .iter()
            .filter_map(Weak::upgrade)
            .find(|known| known.link == link.id && known.configs == configs);
        if let Some(known) = known {
            return Ok(known);
        }
        let (source, destination) = own.both(catalog, link)?;
        let clients = Arc::new(PlanClients {
            link: link.id.clone(),
            configs,
            source,
            destination,
            readers: SharedSurvey::default(),
            factor: DescribedFactor::new(),
            samplers: Mutex::default(),
        });
        in_use.push(Arc::downgrade(&clients));
        Ok(clients)
    }
}

impl PlanClients {
    async fn estimate_gaps(&self, plan: &mut MirrorPlan, is_alone: bool, until: Instant) {
        if Instant::now() >= until {
            return;
        }
        // A sample reads many records, which must not delay the requests of other plans.
        let own = (!is_alone).then(|| {
            let idle = self.samplers.lock().pop();
            idle.unwrap_or_else(|| self.source.with_own_connections(self.source.request_timeout()))
        });
        Box::pin(plan.sample_gaps(own.as_ref().unwrap_or(&self.source), &self.destination)).await;
        self.samplers.lock().extend(own);
    }
}

/// Plans again on new connections if earlier validations have muted the shared one.
async fn repeat_throttled(
    planner: NewMirrors<'_>,
    requests: &[MirrorRequest],
    plans: &mut [Result<MirrorPlan, PreflightError>],
) {
    let failed: Vec<usize> = (0..plans.len())
        .filter(|index| matches!(plans[*index], Err(PreflightError::Unreachable { .. })))
        .collect();
    if failed.is_empty() || !planner.destination.are_mutations_throttled().await {
        return;
    }
    for indexes in failed.chunks(THROTTLED_SET_MAX) {
        let own = planner.destination.with_own_connections(planner.destination.request_timeout());
        let set: Vec<MirrorRequest> = indexes.iter().map(|index| requests[*index].clone()).collect();
        let repeated = NewMirrors { destination: &own, ..planner }.plan(&set).await;
        for (index, plan) in indexes.iter().zip(repeated) {
            plans[*index] = plan;
        }
    }
}
