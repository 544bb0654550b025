//! The task `AutoCreateMirror`, which creates mirrors for the source topics that match the link's filters.
//!
//! A mirror that a user has stopped or deleted is never created again, because the catalog remembers it and
//! rejects the command.
//!
//! One node runs the task for each link (see `task_owner`). During a handover two nodes may submit the same
//! mirror, and the catalog accepts it once. The task only submits the command. The normal set-up creates the
//! topic.
//!
//! `plan` selects the topics without I/O.

pub(crate) mod plan;
mod topic_list;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::{Action, Catalog, CommandError, Link, LinkId, NodeId, NodeState};
use consensus::SubmitError;
use kafka::Client;
use peers::backoff::ExponentialBackoff;
use tokio::time::Instant;

use self::plan::{AutoCreatePlan, select_topics};
use self::topic_list::TopicList;
use crate::clusters::capabilities::prepare_destination;
use crate::clusters::link_clusters::LinkClusters;
use crate::config::link_keys::AUTO_CREATE_FILTERS;
use crate::lifecycle::preflight::{self, MirrorRequest, PreflightError};
use crate::status::registry::{StatusRegistry, TaskError, TaskView};
use crate::status::task_rounds::{RoundResult, count_round};
use crate::support::catalog_port::CatalogPort;
use crate::support::concurrency::join_unordered;
use crate::sync::filters::{EVERY_TOPIC, Filters};
use crate::sync::round_report::RoundReport;
use crate::sync::{first_owner, link_task_owner};

/// The task name that users see.
pub const TASK: &str = "AutoCreateMirror";

/// The interval at which the task checks whether a round is due. The link's configs may have changed.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The target rate for listing partitions, about 100 KB of metadata per second. A source with more partitions
/// is listed less often.
const LISTED_PARTITIONS_PER_SECOND: f64 = 2_000.0;
/// The first delay is short, because the partition leaders of a new topic may not know their role yet. The
/// delay grows, so that an error that an operator must fix is not retried in every round.
const RETRY: ExponentialBackoff =
    ExponentialBackoff { first: Duration::from_millis(500), max: Duration::from_secs(30) };
/// The time limit for one request to either cluster.
const REQUEST_MAX: Duration = Duration::from_secs(10);
/// The time limit for all requests about one topic.
const PLAN_MAX: Duration = Duration::from_secs(30);
/// The number of topics that are checked concurrently, and the number that one round checks. The rest wait
/// for the next round.
const AT_ONCE: usize = 100;
const TOPICS_PER_ROUND: usize = 400;
/// The maximum number of errors and of remarks that are reported. The rest are only counted.
const REPORTED_MAX: usize = 200;
/// Kafka's limit on the length of a topic name.
const TOPIC_CHARS_MAX: usize = 249;
/// Nodes below this level expect the link task owner, not the Raft leader, to create a link's first mirrors.
const LEADER_CREATES_FROM_LEVEL: u32 = 17;

pub struct AutoCreate {
    pub link: LinkId,
    pub node: NodeId,
    pub clusters: Arc<LinkClusters>,
    pub catalog: Arc<dyn CatalogPort>,
    pub node_status: Arc<StatusRegistry>,
}

/// The source topics that could not be mirrored, by name.
type FailedTopics = BTreeMap<String, FailedTopic>;

struct FailedTopic {
    error: TaskError,
    /// The delay before the next attempt. It doubles after each failure.
    wait: Duration,
    retry_at: Instant,
}

impl FailedTopic {
    fn new(error: TaskError, before: Option<Self>, now: Instant) -> Self {
        let wait = before.map_or(RETRY.first, |before| RETRY.after(before.wait));
        Self { error, wait, retry_at: now + wait }
    }
}

impl AutoCreate {
    /// Runs until the task is aborted.
    pub async fn run(self) {
        let (mut interval, mut list) = (self.clusters.metadata_max_age() / 2, TopicList::default());
        let clients = Arc::new(AutoCreateClients {
            source: self.clusters.source().with_own_connections(REQUEST_MAX),
            destination: self.clusters.destination().with_own_connections(REQUEST_MAX),
        });
        let (mut failures, mut last) = (FailedTopics::new(), None::<(Instant, Filters)>);
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let Some((link, filters)) = self.active_link() else {
                (failures, last) = (FailedTopics::new(), None);
                self.node_status.clear_task(&self.link, TASK);
                count_round(&self.catalog.applied().catalog, &self.link, TASK, RoundResult::Skipped);
                continue;
            };
            let pause = failures.values().map(|failed| failed.wait).fold(interval, Duration::min);
            match &last {
                Some((at, known)) if *known == filters && at.elapsed() < pause => continue,
                Some((_, known)) if *known == filters => {}
                _ => failures.clear(),
            }
            last = Some((Instant::now(), filters.clone()));
            let task = self.round(&clients, &link, &filters, &mut failures, &mut list, &mut interval).await;
            self.node_status.set_task(&self.link, task);
            count_round(&self.catalog.applied().catalog, &self.link, TASK, RoundResult::Completed);
        }
    }

    /// Returns the link and its filters if auto-create is enabled, the link is not paused, and this node runs
    /// the task.
    fn active_link(&self) -> Option<(Arc<Link>, Filters)> {
        let applied = self.catalog.watch().borrow().clone();
        let link = applied.catalog.links.get(&self.link)?;
        let is_owner = task_owner(&applied.catalog, link, self.catalog.status().leader) == Some(self.node);
        let filters =
            || link.configs.get(AUTO_CREATE_FILTERS.name).and_then(|json| Filters::parse_topics(json).ok());
        let can_create = is_owner && link.auto_creates_mirrors() && !link.is_paused();
        can_create.then(|| (link.clone(), filters().unwrap_or_default()))
    }

    async fn round(
        &self,
        clients: &Arc<AutoCreateClients>,
        link: &Arc<Link>,
        filters: &Filters,
        failures: &mut FailedTopics,
        list: &mut TopicList,
        interval: &mut Duration,
    ) -> TaskView {
        let mut task = TaskView { name: TASK, errors: BTreeMap::new(), remarks: BTreeMap::new() };
        if filters.is_empty() {
            task.remarks.insert(
                "".into(),
                format!("no topic is selected: set {AUTO_CREATE_FILTERS} to {EVERY_TOPIC}"),
            );
            return task;
        }
        let source = match list.read(&clients.source, filters).await {
            Ok(source) => source,
            Err(error) => {
                let message = format!("the source's topics cannot be listed: {error}");
                let kind =
                    if error.is_beyond_limits() { TaskError::misconfiguration } else { TaskError::internal };
                task.errors.insert("".into(), kind(message));
                return task;
            }
        };
        *interval = period(self.clusters.metadata_max_age(), list.partitions);
        let applied = self.catalog.watch().borrow().clone();
        let AutoCreatePlan { topics, remarks } = select_topics(&applied.catalog, link, filters, &source);
        task.remarks = remarks;
        failures.retain(|topic, _| topics.binary_search(topic).is_ok());
        let now = Instant::now();
        let (due, later) = due(topics, failures, now);
        if later > 0 {
            let remark = format!("{later} more topics will be checked in the next rounds");
            task.remarks.insert("".into(), remark);
        }
        let prepared = match due.is_empty() {
            true => Ok(()),
            false => {
                prepare_destination(&clients.destination, &*self.catalog, link, self.clusters.now_ms()).await
            }
        };
        let unprepared = &prepared.err().as_ref().map(on_preflight);
        let attempts = due.into_iter().map(|topic| {
            let (ends, link, catalog) = (clients.clone(), link.clone(), self.catalog.clone());
            async move {
                let outcome = match unprepared {
                    Some(error) => Err(error.clone()),
                    None => ends.create_mirror(&link, &topic, &*catalog).await,
                };
                (topic, outcome)
            }
        });
        for (topic, outcome) in join_unordered(AT_ONCE, attempts.collect()).await {
            let before = failures.remove(&topic);
            let Err(error) = outcome else { continue };
            if before.as_ref().is_none_or(|before| before.error != error) && !self.clusters.has_outage() {
                tracing::warn!(link = %link.name, topic, "{TASK}: {}", error.message);
            }
            failures.insert(topic, FailedTopic::new(error, before, Instant::now()));
        }
        task.errors
            .extend(failures.iter().map(|(topic, failed)| (topic.as_str().into(), failed.error.clone())));
        let RoundReport { errors, remarks } =
            RoundReport { errors: task.errors, remarks: task.remarks }.bounded(REPORTED_MAX);
        TaskView { name: TASK, errors, remarks }
    }
}

/// Returns the node that runs auto-create for the link: the owner of its first assigned partition or, if none
/// is assigned, the Raft leader.
///
/// The link task owner is only the fallback, because nothing replaces a lost node that owns no partition of
/// the link. A Raft leader exists whenever a mirror can be created at all.
fn task_owner(catalog: &Catalog, link: &Link, raft_leader: Option<NodeId>) -> Option<NodeId> {
    let can_create = |node: &NodeId| {
        catalog
            .nodes
            .get(node)
            .is_some_and(|node| node.state == NodeState::Active && node.level >= LEADER_CREATES_FROM_LEVEL)
    };
    first_owner(link).or(raft_leader.filter(can_create)).or_else(|| link_task_owner(catalog, link))
}

/// Returns the interval between two listings of a source with this many partitions. The rest of
/// `metadata.max.age.ms` is left for creating the mirrors, which takes about three seconds per hundred.
fn period(max_age: Duration, partitions: usize) -> Duration {
    Duration::from_secs_f64(partitions as f64 / LISTED_PARTITIONS_PER_SECOND).clamp(max_age / 5, max_age / 2)
}

/// Returns the topics for this round, and the number of other topics that are due.
///
/// Topics that were never tried come first, followed by those that have waited longest. Thousands of failing
/// topics therefore cannot starve another topic.
fn due(topics: Vec<String>, failures: &FailedTopics, now: Instant) -> (Vec<String>, usize) {
    let waits = topics.into_iter().map(|topic| (failures.get(&topic).map(|failed| failed.retry_at), topic));
    let mut due: Vec<_> = waits.filter(|(at, _)| at.is_none_or(|at| at <= now)).collect();
    due.sort();
    let later = due.len().saturating_sub(TOPICS_PER_ROUND);
    (due.into_iter().take(TOPICS_PER_ROUND).map(|(_, topic)| topic).collect(), later)
}

/// Returns true if the link should still mirror the topic. Its configs may have changed since the round
/// started.
fn is_still_wanted(catalog: &dyn CatalogPort, link: &LinkId, topic: &str) -> bool {
    let applied = catalog.watch().borrow().clone();
    let link = applied.catalog.links.get(link).filter(|link| link.auto_creates_mirrors());
    let filters =
        link.and_then(|link| Filters::parse_topics(link.configs.get(AUTO_CREATE_FILTERS.name)?).ok());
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
            Err(_) => {
                let message = format!("the clusters did not respond within {} s", PLAN_MAX.as_secs());
                return Err(TaskError::internal(message));
            }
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

    #[test]
    fn failing_topics_do_not_starve_other_topics() {
        let now = Instant::now();
        let name = |number: usize| format!("topic-{number:04}");
        let failed =
            |retry_at| FailedTopic { error: TaskError::internal("no".into()), wait: RETRY.max, retry_at };
        let topics: Vec<String> = (0..TOPICS_PER_ROUND + 10).map(name).collect();
        let mut failures: FailedTopics = (0..TOPICS_PER_ROUND + 5)
            .map(|number| (name(number), failed(now - Duration::from_secs(1))))
            .collect();
        failures.insert(name(7), failed(now - Duration::from_secs(9)));
        failures.insert(name(8), failed(now + RETRY.max));
        let (first, later) = due(topics, &failures, now);
        let untried: Vec<String> = (TOPICS_PER_ROUND + 5..TOPICS_PER_ROUND + 10).map(name).collect();
        assert_eq!(first[..5], untried, "never tried");
        assert_eq!(
            (&first[5], first.len(), later),
            (&name(7), TOPICS_PER_ROUND, 9),
            "then the topic that has waited longest"
        );
        assert!(!first.contains(&name(8)), "not yet");
    }

    /// A topic that is checked while Kafka is still creating it must not wait half a minute for its retry.
    #[test]
    fn a_failed_topic_is_retried_with_exponential_backoff() {
        let now = Instant::now();
        let mut last = None;
        let waits_ms = [(); 8].map(|()| {
            let failed = FailedTopic::new(TaskError::internal("no".into()), last.take(), now);
            last.insert(failed).wait.as_millis()
        });
        assert_eq!(waits_ms, [500, 1_000, 2_000, 4_000, 8_000, 16_000, 30_000, 30_000]);
    }
}
