//! Plans how a link's source comes to follow each destination topic. The API plans all topics before an operation
//! starts, and the operation plans each topic again just before it changes it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api_model::DivergentPartition;
use catalog::command::NewMirror;
use catalog::fail_back::FailbackMode;
use catalog::link_operation::{ReverseMirror, TopicFailback};
use catalog::{Catalog, Link, MirrorError, MirrorStatus, MirrorTopic};
use kafka::client::Dial;

use crate::lifecycle::auto_create::forecast::{NewTopic, new_topics};
use crate::lifecycle::preflight::fail_back::{
    self, FailbackClients, FailbackOptions, FailbackPlan, FailbackRoute,
};
use crate::lifecycle::preflight::{self, MirrorRequest, PreflightError};

/// The number of topics that are planned concurrently.
pub const PLANS_AT_ONCE: usize = 64;
const PLAN_TIMEOUT: Duration = Duration::from_secs(25);

pub struct FailbackPlanner<'a> {
    clients: FailbackClients,
    catalog: &'a Catalog,
    link: &'a Link,
    back: &'a Link,
}

impl<'a> FailbackPlanner<'a> {
    /// # Errors
    /// Fails if the client configs of the reverse link `back` are invalid.
    pub fn new(
        dial: Arc<dyn Dial>,
        catalog: &'a Catalog,
        link: &'a Link,
        back: &'a Link,
    ) -> Result<Self, PreflightError> {
        Ok(Self { clients: FailbackClients::new(dial, catalog, back)?, catalog, link, back })
    }

    /// Checks that both clusters respond, so that an outage is reported once.
    ///
    /// # Errors
    /// Names the cluster that does not respond.
    pub async fn check_clusters(&self) -> Result<(), PreflightError> {
        for (client, name) in [
            (&self.clients.destination, &self.back.destination),
            (&self.clients.source, &self.link.destination),
        ] {
            let unreachable = |error: kafka::Error| PreflightError::Unreachable {
                cluster: format!("cluster '{name}'"),
                message: error.to_string(),
            };
            self.limited(async { client.metadata(Some(&[])).await.map_err(unreachable) }).await?;
        }
        Ok(())
    }

    /// Plans a reversal if the source topic can keep its records, and otherwise a restore. A mirror that is still
    /// running gets a reversal.
    ///
    /// # Errors
    /// Returns the reason why the topic cannot fail back.
    pub async fn choose(&self, mirror: &MirrorTopic) -> Result<FailbackPlan, PreflightError> {
        let route = FailbackRoute { link: self.link, stopped: mirror, back: self.back };
        let earlier = self.back.mirrors.get(&mirror.source_topic).and_then(|earlier| earlier.first_failure());
        let was_refused =
            earlier.is_some_and(|(_, failure)| failure.error == MirrorError::DestinationLogDiverged);
        let reverses = mirror.status != MirrorStatus::Stopped
            || (!was_refused && self.limited(fail_back::can_reverse(&self.clients, route)).await?);
        self.swap(mirror, if reverses { FailbackMode::Reverse } else { FailbackMode::Restore }).await
    }

    /// Returns the destination topics that the link's filters select and that are not its mirrors.
    ///
    /// # Errors
    /// Fails if the topics cannot be listed.
    pub async fn new_topics(&self) -> Result<BTreeMap<String, NewTopic>, PreflightError> {
        let found =
            new_topics((&self.clients.source, &self.clients.destination), self.catalog, self.link, self.back);
        self.limited(async { found.await.map_err(|error| self.unreachable(error.to_string())) }).await
    }

    /// Plans the mirror of a topic that only the destination has.
    ///
    /// # Errors
    /// Returns the reason why the topic cannot be mirrored.
    pub async fn new_mirror(&self, topic: &str) -> Result<NewMirror, PreflightError> {
        let request = MirrorRequest {
            source_topic: topic.to_owned(),
            mirror_topic: topic.to_owned(),
            replication_factor: None,
            configs: BTreeMap::new(),
            adopt: false,
            estimates_gaps: false,
        };
        let FailbackClients { source, destination, .. } = &self.clients;
        let plan =
            preflight::plan_mirror_with_clients(source, destination, (self.catalog, self.back), &request);
        Ok(self.limited(plan).await?.into_new_mirror(self.back))
    }

    /// Plans what the operator has accepted. It fails only with an error that may pass.
    pub(super) async fn reverse_mirror(
        &self,
        topic: &str,
        accepted: &TopicFailback,
    ) -> Result<ReverseMirror, PreflightError> {
        let mode =
            if *accepted == TopicFailback::Reverse { FailbackMode::Reverse } else { FailbackMode::Restore };
        let planned = match self.link.mirrors.get(topic) {
            Some(mirror) => self.swap(mirror, mode).await.map(|plan| match is_within(&method(&plan), accepted) {
                true => ReverseMirror::Swap(Box::new(plan.command), plan.offsets.kept),
                false => ReverseMirror::Impossible(
                    "the records that only the source holds have changed since they were counted, so nothing was deleted; \
                     stop the producers at the source and repeat the failback".into(),
                ),
            }),
            None => self.new_mirror(topic).await.map(ReverseMirror::New),
        };
        match planned {
            Err(error @ PreflightError::Unreachable { .. }) => Err(error),
            planned => {
                Ok(planned.unwrap_or_else(|error| ReverseMirror::Impossible(error.to_string().into())))
            }
        }
    }

    async fn swap(&self, mirror: &MirrorTopic, mode: FailbackMode) -> Result<FailbackPlan, PreflightError> {
        let route = FailbackRoute { link: self.link, stopped: mirror, back: self.back };
        self.limited(fail_back::plan(
            &self.clients,
            route,
            FailbackOptions { mode, compare_logs: true, allows_writers: true },
        ))
        .await
    }

    async fn limited<T>(
        &self,
        work: impl Future<Output = Result<T, PreflightError>>,
    ) -> Result<T, PreflightError> {
        let result = tokio::time::timeout(PLAN_TIMEOUT, Box::pin(work)).await;
        result.unwrap_or_else(|_| {
            Err(self.unreachable(format!("no response within {} s", PLAN_TIMEOUT.as_secs())))
        })
    }

    fn unreachable(&self, message: String) -> PreflightError {
        PreflightError::Unreachable {
            cluster: format!("source or destination of link '{}'", self.link.name),
            message,
        }
    }
}

/// Returns what the catalog records of a plan.
pub fn method(plan: &FailbackPlan) -> TopicFailback {
    match plan.command.mode {
        FailbackMode::Reverse => TopicFailback::Reverse,
        FailbackMode::Restore => TopicFailback::Restore {
            ends: plan.command.ends.clone(),
            lost: plan.partitions().iter().map(DivergentPartition::offsets).sum(),
        },
    }
}

/// Returns true if `planned` deletes no more than the operator has accepted.
fn is_within(planned: &TopicFailback, accepted: &TopicFailback) -> bool {
    match (planned, accepted) {
        (TopicFailback::Restore { ends, lost }, TopicFailback::Restore { ends: counted, lost: allowed }) => {
            ends == counted && lost <= allowed
        }
        _ => planned == accepted,
    }
}

pub(super) fn saved_offsets(mirror: &ReverseMirror) -> usize {
    match mirror {
        ReverseMirror::Swap(_, offsets) => offsets.values().map(BTreeMap::len).sum(),
        ReverseMirror::New(_) | ReverseMirror::Impossible(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_deletes_only_what_was_counted() {
        let restore = |end, lost| TopicFailback::Restore { ends: vec![end], lost };
        assert!(is_within(&restore(10, 2), &restore(10, 3)));
        assert!(!is_within(&restore(11, 3), &restore(10, 3)), "a producer has written");
        assert!(!is_within(&restore(10, 4), &restore(10, 3)), "the destination has deleted history");
        assert!(!is_within(&restore(10, 0), &TopicFailback::Mirror));
    }
}
