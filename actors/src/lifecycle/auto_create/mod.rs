//! The task `AutoCreateMirror`, which creates mirrors for the source topics that match the link's filters.
//!
//! A mirror that a user has stopped or deleted is never created again, because the catalog remembers it and
//! rejects the command.
//!
//! One node runs the task for each link (see `task_owner`). During a handover two nodes may submit the same
//! mirror, and the catalog accepts it once. The task only submits the command. The normal set-up creates the
//! topic.
//!
//! - `plan` selects the topics without I/O, and `topic_list` lists them.
//! - `loop_check` skips a topic that comes from the destination. `sample` reads its records, and `origin` decides.
//! - `unmirrored` tracks the selected topics that got no mirror, and [`forecast`] finds newer ones on request.

pub mod forecast;
mod loop_check;
mod origin;
pub(crate) mod plan;
mod sample;
mod topic_list;
mod unmirrored;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::{Action, Catalog, CommandError, Feature, Link, LinkId, NodeId, NodeState};
use consensus::SubmitError;
use kafka::{Client, Metadata};
use settings::filters::{EVERY_TOPIC, Filters};
use settings::link_keys::AUTO_CREATE_FILTERS;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use self::loop_check::{COMPARED_AT_ONCE, LoopCheck};
use self::plan::{AutoCreatePlan, select_topics};
use self::topic_list::{CandidateList, TopicList};
use self::unmirrored::{Attempt, Attempts, Obstacle};
use crate::clusters::capabilities::prepare_destination;
use crate::clusters::link_clusters::LinkClusters;
use crate::lifecycle::preflight::{self, MirrorRequest, PreflightError};
use crate::status::registry::{StatusRegistry, TaskError, TaskView};
use crate::status::task_rounds::{RoundResult, count_round};
use crate::support::catalog_port::CatalogPort;
use crate::support::concurrency::join_unordered;
use crate::sync::round_report::RoundReport;
use crate::sync::{first_owner, link_task_owner};

/// The task name that users see.
pub const TASK: &str = "AutoCreateMirror";

/// The interval at which the task checks whether a round is due. The link's configs may have changed.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The target rate for listing partitions, about 100 KB of metadata per second. A source with more partitions
/// is listed less often.
const LISTED_PARTITIONS_PER_SECOND: f64 = 2_000.0;
/// The time for which an empty topic waits for the records that would show it to be a copy, if nothing else suggests that.
const FIRST_RECORDS_WAIT: Duration = Duration::from_secs(5);
/// The time limit for one request to either cluster.
const REQUEST_MAX: Duration = Duration::from_secs(10);
/// The time limit for all requests about one topic.
const PLAN_MAX: Duration = Duration::from_secs(30);
/// The number of topics that are checked concurrently.
const AT_ONCE: usize = 250;
/// The maximum number of errors and of remarks that are reported. The rest are only counted.
const REPORTED_MAX: usize = 200;
/// Kafka's limit on the length of a topic name.
const TOPIC_CHARS_MAX: usize = 249;

pub struct AutoCreate {
    pub link: LinkId,
    pub node: NodeId,
    pub clusters: Arc<LinkClusters>,
    pub catalog: Arc<dyn CatalogPort>,
    pub node_status: Arc<StatusRegistry>,
}

/// The state that the task keeps between rounds.
#[derive(Default)]
struct RoundState {
    attempts: Attempts,
    source_topics: TopicList,
    candidates: CandidateList,
    interval: Duration,
}

impl AutoCreate {
    /// Runs until the task is aborted.
    pub async fn run(self) {
        let mut state =
            RoundState { interval: self.clusters.metadata_max_age() / 2, ..RoundState::default() };
        let clients = AutoCreateClients {
            source: self.clusters.source().with_own_connections(REQUEST_MAX),
            destination: self.clusters.destination().with_own_connections(REQUEST_MAX),
        };
        let mut last = None::<(Instant, Filters)>;
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let link = self.owned_link();
            let filters = link.as_deref().and_then(filters_of);
            if link.is_some() && filters.as_ref().is_none_or(Filters::is_empty) {
                self.record_risk(&Attempts::new(), &[]).await;
            }
            let Some((link, filters)) = link.filter(|link| !link.is_paused()).zip(filters) else {
                (state.attempts, last) = (Attempts::new(), None);
                self.node_status.clear_task(&self.link, TASK);
                count_round(&self.catalog.applied().catalog, &self.link, TASK, RoundResult::Skipped);
                continue;
            };
            let pause =
                state.attempts.values().map(|attempt| attempt.wait).fold(state.interval, Duration::min);
            match &last {
                Some((at, known)) if *known == filters && at.elapsed() < pause => continue,
                Some((_, known)) if *known == filters => {}
                _ => state.attempts.clear(),
            }
            last = Some((Instant::now(), filters.clone()));
            let report = self.round(&clients, &link, &filters, &mut state).await;
            let RoundReport { errors, remarks } = report.bounded(REPORTED_MAX);
            self.node_status.set_task(&self.link, TaskView { name: TASK, errors, remarks });
            count_round(&self.catalog.applied().catalog, &self.link, TASK, RoundResult::Completed);
        }
    }

    /// Returns the link if this node runs its task.
    fn owned_link(&self) -> Option<Arc<Link>> {
        let applied = self.catalog.applied();
        let link = applied.catalog.links.get(&self.link)?;
        (task_owner(&applied.catalog, link, self.catalog.status().leader) == Some(self.node))
            .then(|| link.clone())
    }

    async fn record_risk(&self, attempts: &Attempts, later: &[String]) {
        // The task reports the same topics, and the next round records them again.
        if let Err(error) =
            self.catalog.record_risks(&self.link, vec![unmirrored::risk(attempts, later)]).await
        {
            tracing::debug!(%error, "{TASK}: the topics without a mirror are not recorded yet");
        }
    }

    async fn round(
        &self,
        clients: &AutoCreateClients,
        link: &Link,
        filters: &Filters,
        state: &mut RoundState,
    ) -> RoundReport {
        let mut report = RoundReport::default();
        if filters.is_empty() {
            report.add_general_remark(format!(
                "no topic is selected: set {AUTO_CREATE_FILTERS} to {EVERY_TOPIC}"
            ));
            return report;
        }
        let source = match state.source_topics.read(&clients.source, filters).await {
            Ok(source) => source,
            Err(error) => {
                let message = format!("the source's topics cannot be listed: {error}");
                let kind =
                    if error.is_beyond_limits() { TaskError::misconfiguration } else { TaskError::internal };
                report.add_general_error(kind(message));
                return report;
            }
        };
        state.interval = period(self.clusters.metadata_max_age(), state.source_topics.partitions);
        let AutoCreatePlan { topics, remarks } =
            select_topics(&self.catalog.applied().catalog, link, filters, &source);
        report.remarks = remarks;
        let id_of = |topic: &str| Some(source.topics.get(topic)?.as_ref().ok()?.topic_id);
        state
            .attempts
            .retain(|topic, attempt| topics.binary_search(topic).is_ok() && attempt.topic_id == id_of(topic));
        let (due, later) = unmirrored::due(topics, &state.attempts, Instant::now());
        if later.iter().any(|topic| !state.attempts.contains_key(topic)) {
            state.interval = CHECK_INTERVAL;
        }
        if !later.is_empty() {
            report.add_general_remark(format!(
                "{} more topics will be checked in the next rounds",
                later.len()
            ));
        }
        let outcomes = match self.try_topics(clients, (link, filters), &source, &due, state).await {
            Ok(outcomes) => outcomes,
            Err(error) => due.iter().map(|topic| (topic, Err(error.clone().into()))).collect(),
        };
        for (topic, outcome) in outcomes {
            let before = state.attempts.remove(topic);
            let Err(mut obstacle) = outcome else { continue };
            match (before.as_ref().map(|before| &before.obstacle), &obstacle) {
                // A failed check does not turn a known copy into a topic at risk.
                (Some(known @ (Obstacle::Loop(_) | Obstacle::RegistryStorage)), Obstacle::Error(_))
                    if self.clusters.has_outage() =>
                {
                    obstacle = known.clone()
                }
                (known, Obstacle::Error(error))
                    if known != Some(&obstacle) && !self.clusters.has_outage() =>
                {
                    tracing::warn!(link = %link.name, topic, "{TASK}: {}", error.message);
                }
                _ => {}
            }
            state
                .attempts
                .insert(topic.clone(), Attempt::new(obstacle, id_of(topic), before, Instant::now()));
        }
        self.record_risk(&state.attempts, &later).await;
        for (topic, attempt) in &state.attempts {
            match attempt.obstacle.clone() {
                Obstacle::Error(error) => drop(report.errors.insert(topic.as_str().into(), error)),
                Obstacle::RegistryStorage => {
                    report.remarks.insert(topic.as_str().into(), unmirrored::REGISTRY_STORAGE.into());
                }
                Obstacle::Loop(remark) | Obstacle::AwaitsRecords(remark) => {
                    report.remarks.insert(topic.as_str().into(), remark);
                }
            }
        }
        report
    }

    /// Tries to mirror each topic, and returns the outcomes.
    ///
    /// # Errors
    /// Fails if the destination is not ready for any mirror.
    async fn try_topics<'a>(
        &self,
        clients: &AutoCreateClients,
        (link, filters): (&Link, &Filters),
        source: &Metadata,
        topics: &'a [String],
        state: &mut RoundState,
    ) -> Result<Vec<(&'a String, Result<(), Obstacle>)>, TaskError> {
        if topics.is_empty() {
            return Ok(Vec::new());
        }
        let prepared =
            prepare_destination(&clients.destination, &*self.catalog, link, self.clusters.now_ms()).await;
        prepared.map_err(|error| on_preflight(&error))?;
        let candidates = state.candidates.read(&clients.destination, topics).await;
        let candidates = candidates.map_err(|error| {
            TaskError::internal(format!("the destination's topics cannot be listed: {error}"))
        })?;
        let applied = self.catalog.applied();
        let loops = &LoopCheck {
            catalog: &applied.catalog,
            link,
            filters,
            source: (&clients.source, source),
            destination: (&clients.destination, &candidates),
            comparisons: Semaphore::new(COMPARED_AT_ONCE),
        };
        let mut attempts = Vec::new();
        for topic in topics {
            let is_new =
                state.attempts.get(topic).is_none_or(|known| known.first_at.elapsed() < FIRST_RECORDS_WAIT);
            attempts.push(async move {
                let outcome = match tokio::time::timeout(PLAN_MAX, Box::pin(loops.check(topic, is_new))).await
                {
                    Ok(Ok(())) => {
                        clients.create_mirror(link, topic, &*self.catalog).await.map_err(Obstacle::from)
                    }
                    Ok(obstacle) => obstacle,
                    Err(_) => Err(no_response().into()),
                };
                (topic, outcome)
            });
        }
        Ok(join_unordered(AT_ONCE, attempts).await)
    }
}

/// Returns the link's topic filters, or `None` if auto-create is disabled.
pub(crate) fn filters_of(link: &Link) -> Option<Filters> {
    let parse =
        || link.configs.get(AUTO_CREATE_FILTERS.name).and_then(|json| Filters::parse_topics(json).ok());
    link.auto_creates_mirrors().then(|| parse().unwrap_or_default())
}

fn no_response() -> TaskError {
    TaskError::internal(format!("the clusters did not respond within {} s", PLAN_MAX.as_secs()))
}

/// Returns the node that runs auto-create for the link, which is its manager. Until the link has one, it is the owner
/// of its first assigned partition or else the Raft leader.
///
/// The link task owner is only the fallback, because nothing replaces a lost node that owns no partition of
/// the link. A Raft leader exists whenever a mirror can be created at all.
pub(super) fn task_owner(catalog: &Catalog, link: &Link, raft_leader: Option<NodeId>) -> Option<NodeId> {
    let can_create = |node: &NodeId| {
        catalog.nodes.get(node).is_some_and(|node| {
            node.state == NodeState::Active && node.level >= Feature::LeaderAutoCreates.level()
        })
    };
    link.manager.node_or(|| {
        first_owner(link).or(raft_leader.filter(can_create)).or_else(|| link_task_owner(catalog, link))
    })
}

/// Returns the interval between two listings of a source with this many partitions. The rest of
/// `metadata.max.age.ms` is left for creating the mirrors.
fn period(max_age: Duration, partitions: usize) -> Duration {
    Duration::from_secs_f64(partitions as f64 / LISTED_PARTITIONS_PER_SECOND).clamp(max_age / 5, max_age / 2)
}

/// Returns true if the link should still mirror the topic. Its configs may have changed since the round
/// started.
fn is_still_wanted(catalog: &dyn CatalogPort, link: &LinkId, topic: &str) -> bool {
    let applied = catalog.watch().borrow().clone();
    let filters = applied.catalog.links.get(link).and_then(|link| filters_of(link));
    filters.is_some_and(|filters| filters.includes(topic))
}

/// Clients for both clusters of a link, with connections that only this task uses.
struct AutoCreateClients {
    source: Client,
    destination: Client,
}

impl AutoCreateClients {
    /// Plans a mirror of `topic` and submits it to the catalog.
    ///
    /// # Errors
    /// Returns the reason why the topic cannot be mirrored.
    async fn create_mirror(
        &self,
        link: &Link,
        topic: &str,
        catalog: &dyn CatalogPort,
    ) -> Result<(), TaskError> {
        let mirror_topic = link.mirror_name(topic);
        if mirror_topic.len() > TOPIC_CHARS_MAX {
            let message = format!(
                "'{mirror_topic}' is longer than the {TOPIC_CHARS_MAX} characters that a topic name may have"
            );
            return Err(TaskError::misconfiguration(message));
        }
        let request = MirrorRequest {
            source_topic: topic.to_owned(),
            mirror_topic,
            replication_factor: None,
            configs: BTreeMap::new(),
            adopt: false,
            estimates_gaps: false,
        };
        let applied = catalog.applied();
        let of = (&applied.catalog, link);
        let planned = preflight::plan_mirror_with_clients(&self.source, &self.destination, of, &request);
        let plan = match tokio::time::timeout(PLAN_MAX, planned).await {
            Ok(Ok(plan)) => plan,
            // The topic was deleted after it was listed.
            Ok(Err(PreflightError::TopicNotFound { .. })) => return Ok(()),
            Ok(Err(error)) => return Err(on_preflight(&error)),
            Err(_) => return Err(no_response()),
        };
        if !is_still_wanted(catalog, &link.id, topic) {
            return Ok(());
        }
        let partitions = plan.partitions;
        for warning in &plan.warnings {
            tracing::warn!(link = %link.name, topic, "{TASK}: {warning}");
        }
        match catalog.submit(Action::AutoCreateMirror(plan.into_new_mirror(link))).await {
            Ok(_) => {
                tracing::trace!(mark = "mirror-auto-created");
                tracing::info!(link = %link.name, topic, partitions, "{TASK}: created a mirror for a new topic");
                Ok(())
            }
            // The catalog changed after the plan was made. The next round uses the new state.
            Err(SubmitError::Refused(CommandError::Stale(_))) => Ok(()),
            Err(SubmitError::Refused(refusal @ CommandError::Exists { .. })) => {
                Err(TaskError::topic_exists(refusal.to_string()))
            }
            Err(error) => Err(TaskError::internal(error.to_string())),
        }
    }
}

fn on_preflight(error: &PreflightError) -> TaskError {
    let message = error.to_string();
    match error {
        PreflightError::TopicExists { .. } => TaskError::topic_exists(message),
        PreflightError::Invalid { .. } | PreflightError::MissingCapability(_) => {
            TaskError::misconfiguration(message)
        }
        PreflightError::Unauthorized { .. } => TaskError::authorization(message),
        PreflightError::TopicNotFound { .. }
        | PreflightError::TopicNotDeleted { .. }
        | PreflightError::NotFenced { .. }
        | PreflightError::NotQuiet { .. }
        | PreflightError::GroupInUse { .. }
        | PreflightError::Unreachable { .. } => TaskError::internal(message),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::support::fixture;

    /// A new link must create mirrors even while the fleet's first node is down.
    #[test]
    fn the_raft_leader_creates_the_first_mirrors_of_a_link() {
        let mut catalog = Catalog::default();
        catalog.nodes.extend([1, 2, 3].map(|id| (NodeId(id), catalog::Node::of_level_1("n".into(), 1))));
        let (new, raft_leader) = (fixture::link(&[]), Some(NodeId(3)));
        assert_eq!(
            task_owner(&catalog, &new, raft_leader),
            Some(NodeId(1)),
            "a Raft leader with an older build does not run the task"
        );
        catalog.nodes.get_mut(&NodeId(3)).expect("a member").level = catalog::fleet::LEVEL;
        assert_eq!(task_owner(&catalog, &new, raft_leader), raft_leader);
        let owned = fixture::link(&[("orders", vec![fixture::owned_by(NodeId(2), false)])]);
        assert_eq!(task_owner(&catalog, &owned, raft_leader), Some(NodeId(2)));
        catalog.nodes.get_mut(&NodeId(3)).expect("a member").state = NodeState::Draining;
        assert_eq!(task_owner(&catalog, &new, raft_leader), Some(NodeId(1)), "a draining node runs no link");
    }

    #[test]
    fn a_source_with_fewer_partitions_is_listed_more_often() {
        let periods =
            [0, 3_000, 1_000_000].map(|partitions| period(Duration::from_secs(5), partitions).as_millis());
        assert_eq!(periods, [1_000, 1_500, 2_500]);
    }
}
