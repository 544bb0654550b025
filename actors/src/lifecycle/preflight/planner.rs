//! Plans mirrors at a user's request. Concurrent plans for one link share their clients, and thereby their requests.

use std::sync::{Arc, Weak};

use catalog::{Catalog, Link, LinkId};
use kafka::client::Dial;
use kafka::{Client, ClientConfig};
use parking_lot::Mutex;

use super::{MirrorPlan, MirrorRequest, PreflightError, plan_mirror_with_clients, readers};
use crate::clusters::readers::SharedSurvey;
use crate::config::client::client_configs;
use crate::config::topic::is_compacted;

pub struct MirrorPlanner {
    dial: Arc<dyn Dial>,
    /// The connections close with the last plan that uses them.
    in_use: Mutex<Vec<Weak<PlanClients>>>,
}

struct PlanClients {
    link: LinkId,
    configs: (ClientConfig, ClientConfig),
    source: Client,
    destination: Client,
    readers: SharedSurvey,
    /// The source clients whose samples have ended. There is at most one for each concurrent plan.
    samplers: Mutex<Vec<Client>>,
}

impl MirrorPlanner {
    pub fn new(dial: Arc<dyn Dial>) -> Self {
        Self { dial, in_use: Mutex::default() }
    }

    /// Plans one mirror topic on a link. It checks the source and the destination and changes neither.
    ///
    /// # Errors
    /// Returns a [`PreflightError`] that says why the mirror cannot be created.
    pub async fn plan(
        &self,
        catalog: &Catalog,
        link: &Link,
        request: &MirrorRequest,
    ) -> Result<MirrorPlan, PreflightError> {
        let clients = self.clients(link, client_configs(catalog, link)?);
        let PlanClients { source, destination, .. } = &*clients;
        let mut planned = plan_mirror_with_clients(source, destination, (catalog, link), request).await;
        if matches!(planned, Err(PreflightError::Unreachable { .. }))
            && destination.are_mutations_throttled().await
        {
            // The validations of other plans have muted the shared connection. A new one can still validate.
            let own = destination.with_own_connections(destination.request_timeout());
            planned = plan_mirror_with_clients(source, &own, (catalog, link), request).await;
        }
        let mut plan = planned?;
        if plan.gaps.is_none() && (request.estimates_gaps || is_compacted(&plan.topic_configs)) {
            // A sample reads many records, which must not delay the requests of other plans.
            let own = (Arc::strong_count(&clients) > 1).then(|| {
                let idle = clients.samplers.lock().pop();
                idle.unwrap_or_else(|| source.with_own_connections(source.request_timeout()))
            });
            plan.sample_gaps(own.as_ref().unwrap_or(source), destination).await;
            clients.samplers.lock().extend(own);
        }
        readers::forecast(destination, &clients.readers, catalog, link, &mut plan).await;
        readers::forecast_first_copy(destination, &clients.readers, catalog, link, &mut plan).await;
        Ok(plan)
    }

    fn clients(&self, link: &Link, configs: (ClientConfig, ClientConfig)) -> Arc<PlanClients> {
        let mut in_use = self.in_use.lock();
        in_use.retain(|clients| clients.strong_count() > 0);
        let known = in_use
            .iter()
            .filter_map(Weak::upgrade)
            .find(|known| known.link == link.id && known.configs == configs);
        known.unwrap_or_else(|| {
            let client = |config: &ClientConfig, id: &Arc<str>| {
                Client::for_cluster(config.clone(), self.dial.clone(), id.clone())
            };
            let clients = Arc::new(PlanClients {
                link: link.id.clone(),
                source: client(&configs.0, &link.source_cluster_id),
                destination: client(&configs.1, &link.destination_cluster_id),
                configs,
                readers: SharedSurvey::default(),
                samplers: Mutex::default(),
            });
            in_use.push(Arc::downgrade(&clients));
            clients
        })
    }
}
