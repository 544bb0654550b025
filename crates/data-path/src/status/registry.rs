//! The status of everything that runs on this node. It can be read at any time without a message to an actor.
//!
//! The data plane updates atomics as it works. The REST API, the metrics and tests all read the same values.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use catalog::command::LagSamples;
use catalog::{Catalog, LinkId, MirrorKey, MirrorTopic, NodeId, PartitionKey};
use consensus::Applied;
use kafka::Client;
use parking_lot::Mutex;

use crate::config::topic::left_out::LeftOut;
use crate::status::fitness::Fitness;
use crate::status::flow::{CreditStatus, LeaseStatus, PacerStatus};
use crate::status::group_states::GroupStates;
use crate::status::metrics::TopicCounters;
use crate::status::outages;
use crate::status::outages::Outage;
use crate::status::paths::PathStatus;
use crate::status::problem::{Problem, ProblemKind, Subject};
use crate::status::progress;
use crate::status::readings::Readings;
use crate::status::waits::Awaits;

pub use crate::status::partition::{
    FilledCounts, FillerKind, LateGap, PartitionState, PartitionStats, PartitionView,
};
pub use crate::status::progress::ProgressView;
pub use crate::status::throttle::THROTTLED;
pub use crate::status::transactions::FetchedRange;

// The names of the tasks whose problems the assessment of a link reads.
pub const AUTO_CREATE_TASK: &str = "AutoCreateMirror";
pub const OFFSETS_TASK: &str = "ConsumerOffsetSync";
pub const RESTORED_OFFSETS_TASK: &str = "RestoreGroupOffsets";
pub const ACLS_TASK: &str = "AclSync";
pub const LOG_STARTS_TASK: &str = "LogStartSync";
pub const SCHEMAS_TASK: &str = "SchemaSync";

/// The name of the topic config sync. Its row also shows why partitions cannot be added to a mirror topic.
pub const TOPIC_CONFIGS_TASK: &str = "TopicConfigsSync";
/// The name of the task that retries what stopped topics are still owed.
pub const STOP_FINISHER_TASK: &str = "StopFinisher";
/// The name of the task that has a row while the node may change nothing for a link (ADR 31).
pub const OWNERSHIP_TASK: &str = "LinkOwnership";
/// The part of that sync that sets the configs for removing fillers. It shares the row.
pub const FILLER_CONFIGS_TASK: &str = "FillerConfigs";

/// How long the node must be without a lease before a link's tasks report that their writes are blocked. A
/// Raft leader election takes less time.
const NO_LEASE_ERROR_AFTER: Duration = Duration::from_secs(10);

/// For each link that runs on a node, whether the node can reach both of the link's clusters.
pub type ReachableLinks = BTreeMap<LinkId, bool>;

/// The round trip from a node to the destination of each link, in milliseconds.
pub type DistancesMs = BTreeMap<LinkId, u64>;

/// Link health as this node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkView {
    /// One of `ACTIVE`, `UNAVAILABLE`, `FAILED` and `UNKNOWN`.
    pub state: &'static str,
    pub error: &'static str,
    pub error_message: Option<String>,
    /// True if the source cluster is available.
    pub source_available: bool,
    /// The reason why the destination is unavailable. `error_message` names only the source when both are down.
    pub destination_error: Option<String>,
    /// The time at which the [`StatusRegistry`] first saw the link in this state, in milliseconds since the
    /// Unix epoch.
    pub since_ms: i64,
}

/// The status of one of a link's tasks on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskView {
    pub name: &'static str,
    pub problems: Vec<Problem>,
}

impl TaskView {
    /// Names the problems of the whole link and the worst `listed_max` others. The rest are counted by kind.
    pub fn of(name: &'static str, problems: Vec<Problem>, listed_max: usize) -> Self {
        Self { name, problems: Problem::limit(problems, listed_max) }
    }

    pub fn errors(&self) -> impl Iterator<Item = &Problem> {
        self.problems.iter().filter(|problem| problem.is_error())
    }
}

/// The registry of the status of this node's links, tasks and partitions.
pub struct StatusRegistry {
    clock: runtime::clock::WallClock,
    pub(super) lease: Arc<dyn LeaseStatus>,
    pub(super) inner: Mutex<Inner>,
    outages: Mutex<outages::OutageLog>,
    pub paths: PathStatus,
    pub fitness: Fitness,
    pub readings: Readings,
    pub counters: TopicCounters,
    slow_nodes: Mutex<BTreeMap<NodeId, String>>,
}

type PipelineStatus = (Arc<dyn CreditStatus>, Arc<dyn PacerStatus>);

#[derive(Default)]
pub(super) struct Inner {
    pub(super) mirrors: BTreeMap<MirrorKey, BTreeMap<u32, Arc<PartitionStats>>>,
    pub(super) links: BTreeMap<LinkId, LinkView>,
    pipelines: BTreeMap<LinkId, PipelineStatus>,
    /// The clients of the source and of the destination.
    pub(super) clients: BTreeMap<LinkId, (Client, Client)>,
    pub(super) waiting: BTreeMap<MirrorKey, (String, Option<Awaits>)>,
    tasks: BTreeMap<LinkId, BTreeMap<&'static str, TaskView>>,
    group_states: BTreeMap<LinkId, GroupStates>,
    /// The reason why the source's new partitions cannot be added to a mirror topic.
    add_partition_errors: BTreeMap<MirrorKey, Problem>,
    left_out: BTreeMap<MirrorKey, Vec<LeftOut>>,
}

impl StatusRegistry {
    pub fn now_ms(&self) -> i64 {
        self.clock.now_ms()
    }

    pub fn new(clock: runtime::clock::WallClock, lease: Arc<dyn LeaseStatus>) -> Self {
        Self {
            clock,
            lease,
            inner: Mutex::default(),
            outages: Mutex::default(),
            paths: PathStatus::default(),
            fitness: Fitness::default(),
            readings: Readings::default(),
            counters: TopicCounters::default(),
            slow_nodes: Mutex::default(),
        }
    }

    /// Returns the status rows of a mirror topic's partitions on this node, in partition order.
    pub fn partitions(&self, mirror: &MirrorKey) -> Vec<PartitionView> {
        let now_ms = self.clock.now_ms();
        let inner = self.inner.lock();
        let source_available = inner.links.get(&mirror.link).is_none_or(|link| link.source_available);
        let rows = inner.mirrors.get(mirror).into_iter().flatten();
        let without_lease = self.lease.expired_for();
        let write_throttle =
            inner.pipelines.get(&mirror.link).and_then(|(_, pacer)| pacer.throttled_within(progress::RECENT));
        let view = |(partition, stats): (&u32, &Arc<PartitionStats>)| {
            let mut view = stats.view(*partition, now_ms);
            view.progress.write_throttle = write_throttle;
            if let Some(without) = without_lease
                && stats.needs_lease()
            {
                view.state = PartitionState::WaitingForLease.name();
                let ended_ms = now_ms - i64::try_from(without.as_millis()).unwrap_or(i64::MAX);
                view.since_ms = view.since_ms.max(ended_ms);
            }
            if source_available { view } else { view.without_source() }
        };
        rows.map(view).collect()
    }

    /// Returns the link's mirror topics for which [`take_late_gaps`](Self::take_late_gaps) would return a
    /// gap.
    pub fn mirrors_with_late_gaps(&self, link: &LinkId) -> Vec<Arc<str>> {
        self.mirrors_with(link, PartitionStats::has_late_gap)
    }

    /// Returns the link's mirror topics to which this node has copied records without a timestamp.
    pub fn mirrors_with_undated_records(&self, link: &LinkId) -> Vec<Arc<str>> {
        self.mirrors_with(link, |stats| stats.has_undated_records.load(std::sync::atomic::Ordering::Relaxed))
    }

    fn mirrors_with(&self, link: &LinkId, has: fn(&PartitionStats) -> bool) -> Vec<Arc<str>> {
        let inner = self.inner.lock();
        let found = inner
            .mirrors
            .iter()
            .filter(|(mirror, all)| mirror.link == *link && all.values().any(|stats| has(stats)));
        found.map(|(mirror, _)| mirror.topic.clone()).collect()
    }

    /// Removes and returns, for each partition on this node, the gap that the mirror reached with the longest
    /// delay since the last call.
    pub fn take_late_gaps(&self, mirror: &MirrorKey) -> Vec<(u32, LateGap)> {
        let inner = self.inner.lock();
        let all = inner.mirrors.get(mirror).into_iter().flatten();
        all.filter_map(|(partition, stats)| Some((*partition, stats.take_late_gap()?))).collect()
    }

    /// Returns the lag history of each partition of `node` for which the catalog's copy would mislead the
    /// next owner.
    pub fn long_lags(&self, catalog: &Catalog, node: NodeId) -> Vec<LagSamples> {
        let now_ms = self.clock.now_ms();
        let inner = self.inner.lock();
        let of_mirror = |(mirror, all): (&MirrorKey, &BTreeMap<u32, Arc<PartitionStats>>)| {
            let known = catalog.mirror(mirror)?;
            let lag = |(partition, stats): (&u32, &Arc<PartitionStats>)| {
                let known = known.partitions.get(*partition as usize)?;
                let assignment = known.assignment.as_ref().filter(|a| a.node == node)?;
                let steps = stats.long_lag(known.lag_history.as_deref().unwrap_or_default(), now_ms)?;
                let key = PartitionKey { mirror: mirror.clone(), partition: *partition };
                Some(LagSamples { key, assignment_epoch: assignment.epoch, samples: steps })
            };
            Some(all.iter().filter_map(lag).collect::<Vec<_>>())
        };
        inner.mirrors.iter().filter_map(of_mirror).flatten().collect()
    }

    /// Returns the link's bytes between fetch and acknowledgement on this node, or `None` if the link does
    /// not run here.
    pub fn credit_in_use_bytes(&self, link: &LinkId) -> Option<usize> {
        self.inner.lock().pipelines.get(link).map(|(credit, _)| credit.in_use_bytes())
    }

    /// Returns the link's write limits on this node, or `None` if the link does not run here.
    pub fn pacer(&self, link: &LinkId) -> Option<Arc<dyn PacerStatus>> {
        self.inner.lock().pipelines.get(link).map(|(_, pacer)| pacer.clone())
    }

    pub fn link(&self, link: &LinkId) -> Option<LinkView> {
        self.inner.lock().links.get(link).cloned()
    }

    /// Returns, for each link on this node, whether both of its clusters are reachable.
    pub fn reachable_links(&self) -> ReachableLinks {
        self.inner.lock().links.iter().map(|(id, link)| (id.clone(), link.state == "ACTIVE")).collect()
    }

    /// Returns the wait reason of a mirror topic, for example during its setup or its stop.
    pub fn waiting_for(&self, mirror: &MirrorKey) -> Option<String> {
        self.inner.lock().waiting.get(mirror).map(|(text, _)| text.clone())
    }

    /// Returns the wait reason for an operator. A step whose request was not sent cannot know that the ownership is the cause.
    pub fn shown_wait(&self, mirror: &MirrorKey) -> Option<String> {
        let inner = self.inner.lock();
        let (own, _) = inner.waiting.get(mirror)?;
        let ownership = inner.tasks.get(&mirror.link).and_then(|tasks| tasks.get(OWNERSHIP_TASK));
        Some(match ownership.and_then(|task| task.problems.first()) {
            Some(problem) => format!("this fleet's ownership of the link: {}", problem.detail),
            None => own.clone(),
        })
    }

    /// Returns the bytes appended by each partition that runs on this node or is temporarily stopped here.
    pub fn appended_bytes(&self) -> Vec<(PartitionKey, u64)> {
        let inner = self.inner.lock();
        let all = inner.mirrors.iter().flat_map(|(mirror, all)| all.iter().map(move |(p, s)| (mirror, p, s)));
        let total = |(mirror, partition, stats): (&MirrorKey, &u32, &Arc<PartitionStats>)| {
            let key = PartitionKey { mirror: mirror.clone(), partition: *partition };
            (key, stats.appended_bytes.load(Ordering::Relaxed))
        };
        all.map(total).collect()
    }

    /// Returns the description of each slow node. Only the coordinator knows of any.
    pub fn slow_nodes(&self) -> BTreeMap<NodeId, String> {
        self.slow_nodes.lock().clone()
    }

    pub fn set_slow_nodes(&self, nodes: BTreeMap<NodeId, String>) {
        *self.slow_nodes.lock() = nodes;
    }

    /// Returns the number of mirror partitions that run on this node.
    pub fn running(&self) -> u32 {
        let inner = self.inner.lock();
        let all = inner.mirrors.values().flat_map(BTreeMap::values);
        let has_lease = self.lease.expired_for().is_none();
        let running = all.filter(|stats| stats.is_running() && (has_lease || !stats.needs_lease()));
        u32::try_from(running.count()).unwrap_or(u32::MAX)
    }

    pub fn set_link(&self, link: &LinkId, view: Option<LinkView>) {
        let mut inner = self.inner.lock();
        match view {
            Some(view) => {
                let before = inner.links.get(link).filter(|before| before.state == view.state);
                let since_ms = before.map_or_else(|| self.clock.now_ms(), |before| before.since_ms);
                inner.links.insert(link.clone(), LinkView { since_ms, ..view })
            }
            None => {
                self.readings.forget_link(link);
                inner.tasks.remove(link);
                inner.group_states.remove(link);
                inner.links.remove(link)
            }
        };
    }

    /// Logs each outage of the link's source and destination that has begun or ended since the last call.
    pub fn log_outages(&self, link: &catalog::Link, outages: &[Option<Outage>; 2]) {
        self.outages.lock().update(&link.id, &link.name, outages);
    }

    /// Forgets the outages of deleted links.
    pub fn retain_outages(&self, catalog: &Catalog) {
        self.outages.lock().retain(|id| catalog.links.contains_key(id));
    }

    /// Shows the credit and the write limits of a link that starts on this node.
    pub fn set_pipeline(&self, link: &LinkId, credit: Arc<dyn CreditStatus>, pacer: Arc<dyn PacerStatus>) {
        self.inner.lock().pipelines.insert(link.clone(), (credit, pacer));
    }

    pub fn clear_pipeline(&self, link: &LinkId) {
        self.inner.lock().pipelines.remove(link);
        self.inner.lock().clients.remove(link);
    }

    /// Lends the supervisor's clients to the coordinator and the status, until the link's pipeline is cleared.
    pub fn set_clients(&self, link: &LinkId, source: Client, destination: Client) {
        self.inner.lock().clients.insert(link.clone(), (source, destination));
    }

    pub fn distances(&self) -> DistancesMs {
        let clients = self.inner.lock().clients.clone();
        let known =
            clients.into_iter().filter_map(|(link, (_, destination))| Some((link, destination.distance()?)));
        known.map(|(link, distance)| (link, distance.as_millis() as u64)).collect()
    }

    pub fn source_client(&self, link: &LinkId) -> Option<Client> {
        self.inner.lock().clients.get(link).map(|(source, _)| source.clone())
    }

    /// Returns the status of the link's background tasks on this node.
    pub fn tasks(&self, link: &LinkId) -> Vec<TaskView> {
        let inner = self.inner.lock();
        let mut tasks = inner.tasks.get(link).cloned().unwrap_or_default();
        let mut shared = tasks.remove(FILLER_CONFIGS_TASK).map(|task| task.problems).unwrap_or_default();
        shared.retain(Problem::is_error);
        if !shared.is_empty() || tasks.contains_key(TOPIC_CONFIGS_TASK) {
            shared.extend(tasks.remove(TOPIC_CONFIGS_TASK).into_iter().flat_map(|task| task.problems));
            let of_link = inner.add_partition_errors.iter().filter(|(mirror, _)| mirror.link == *link);
            shared.extend(of_link.map(|(_, error)| error.clone()));
            tasks.insert(TOPIC_CONFIGS_TASK, TaskView::of(TOPIC_CONFIGS_TASK, shared, usize::MAX));
        }
        tasks.into_values().collect()
    }

    /// Returns the configs that the mirror topic did not get, or `None` if this node has not checked the topic.
    pub fn left_out(&self, mirror: &MirrorKey) -> Option<Vec<LeftOut>> {
        self.inner.lock().left_out.get(mirror).cloned()
    }

    pub fn set_left_out(&self, mirror: &MirrorKey, configs: Vec<LeftOut>) {
        self.inner.lock().left_out.insert(mirror.clone(), configs);
    }

    pub fn set_add_partition_error(&self, mirror: &MirrorKey, error: Problem) {
        let error = error.about(Subject::Topic(mirror.topic.clone()));
        self.inner.lock().add_partition_errors.insert(mirror.clone(), error);
    }

    /// Clears the errors of the link's mirror topics that no longer need more partitions.
    pub fn retain_add_partition_errors(&self, link: &LinkId, is_wanted: impl Fn(&Arc<str>) -> bool) {
        self.inner
            .lock()
            .add_partition_errors
            .retain(|mirror, _| mirror.link != *link || is_wanted(&mirror.topic));
    }

    /// Returns the error to show if the tasks of this node cannot write because the node has had no lease for
    /// longer than a Raft leader election takes.
    pub fn no_lease_error(&self) -> Option<Problem> {
        let is_long = self.lease.expired_for()? >= NO_LEASE_ERROR_AFTER;
        let message = "writes to the destination are suspended because no Raft leader is reachable from this node. \
             Run 'lockstep node list' to see which nodes are missing";
        is_long.then(|| Problem::of_link(ProblemKind::Failed, message))
    }

    pub fn set_task(&self, link: &LinkId, task: TaskView) {
        self.inner.lock().tasks.entry(link.clone()).or_default().insert(task.name, task);
    }

    /// Returns what the last round of the link's offset sync found on this node.
    pub fn group_states(&self, link: &LinkId) -> GroupStates {
        self.inner.lock().group_states.get(link).cloned().unwrap_or_default().with_current_age()
    }

    pub fn set_group_states(&self, link: &LinkId, states: GroupStates) {
        self.inner.lock().group_states.insert(link.clone(), states.bounded());
    }

    /// Removes the status of a task that no longer runs on this node.
    pub fn clear_task(&self, link: &LinkId, task: &'static str) {
        if let Some(tasks) = self.inner.lock().tasks.get_mut(link) {
            tasks.remove(task);
        }
    }

    pub fn set_waiting(&self, mirror: &MirrorKey, waits_for: Option<String>) {
        let mut inner = self.inner.lock();
        match waits_for {
            Some(text) => inner.waiting.insert(mirror.clone(), (text, None)),
            None => inner.waiting.remove(mirror),
        };
    }

    /// Returns the shared statistics of a partition that starts on this node, and creates them if necessary.
    pub fn register_partition(
        &self,
        key: &MirrorKey,
        mirror: &MirrorTopic,
        partition: u32,
    ) -> Arc<PartitionStats> {
        let mut inner = self.inner.lock();
        let stats = inner.mirrors.entry(key.clone()).or_default().entry(partition).or_default().clone();
        if let Some(known) = mirror.partitions.get(partition as usize).and_then(|p| p.lag_history.as_deref())
        {
            stats.restore_lag_history(known);
        }
        stats
    }

    /// Removes what only a topic's manager reports, such as its wait reason, unless `keep` returns true.
    pub fn retain_topics(&self, link: &LinkId, keep: impl Fn(&Arc<str>) -> bool) {
        self.readings.retain_topics(link, &keep);
        let mut inner = self.inner.lock();
        inner.waiting.retain(|mirror, _| mirror.link != *link || keep(&mirror.topic));
        inner.add_partition_errors.retain(|mirror, _| mirror.link != *link || keep(&mirror.topic));
        inner.left_out.retain(|mirror, _| mirror.link != *link || keep(&mirror.topic));
    }

    /// Removes what is left of deleted links and mirrors. A task can report after its subject's status was cleared, and
    /// nothing else clears the status of a link without a supervisor.
    ///
    /// `applied` must return the current catalog. It is called under the lock, so no entry is newer than that catalog.
    pub fn forget_deleted(&self, applied: impl Fn() -> Arc<Applied>) {
        self.counters.forget_deleted(&applied().catalog);
        self.readings.forget_deleted(&applied);
        let mut inner = self.inner.lock();
        let current = applied();
        let has_link = |link: &LinkId| current.catalog.links.contains_key(link);
        let has_mirror = |mirror: &MirrorKey| current.catalog.mirror(mirror).is_some();
        // A partition that is still stopping shares its statistics with its actor.
        inner.mirrors.retain(|mirror, all| {
            has_mirror(mirror) || all.values().any(|stats| Arc::strong_count(stats) > 1)
        });
        inner.waiting.retain(|mirror, _| has_mirror(mirror));
        inner.add_partition_errors.retain(|mirror, _| has_mirror(mirror));
        inner.left_out.retain(|mirror, _| has_mirror(mirror));
        inner.links.retain(|link, _| has_link(link));
        inner.tasks.retain(|link, _| has_link(link));
        inner.group_states.retain(|link, _| has_link(link));
    }

    /// Removes the mirror's partitions for which `keep` returns false.
    pub fn retain_partitions(&self, mirror: &MirrorKey, keep: impl Fn(u32) -> bool) {
        let mut inner = self.inner.lock();
        let Some(partitions) = inner.mirrors.get_mut(mirror) else { return };
        partitions.retain(|partition, _| keep(*partition));
        if partitions.is_empty() {
            inner.mirrors.remove(mirror);
        }
    }

    /// Removes the link's partitions for which `keep` returns false.
    pub fn retain(&self, link: &LinkId, keep: impl Fn(&Arc<str>, u32) -> bool) {
        self.inner.lock().mirrors.retain(|mirror, partitions| {
            if mirror.link == *link {
                partitions.retain(|partition, _| keep(&mirror.topic, *partition));
            }
            !partitions.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lease::NodeLease;
    use crate::status::readings::{Check, Reading};
    use crate::support::clock::Uptime;
    use crate::support::fixture;
    use runtime::clock::WallClock;

    #[test]
    fn removing_a_mirror_removes_its_wait_reason() {
        let registry =
            StatusRegistry::new(WallClock::new(|| 0), NodeLease::new(Uptime::new(|| Duration::ZERO)));
        let key = |topic: &str| MirrorKey { link: LinkId("l".into()), topic: topic.into() };
        for topic in ["gone", "stays"] {
            registry.set_waiting(&key(topic), Some("the destination".into()));
        }
        registry.retain_topics(&LinkId("l".into()), |topic| &**topic == "stays");
        assert_eq!(registry.waiting_for(&key("gone")), None);
        assert_eq!(registry.waiting_for(&key("stays")).as_deref(), Some("the destination"));
        registry.retain_topics(&LinkId("another".into()), |_| false);
        assert!(registry.waiting_for(&key("stays")).is_some(), "the mirror belongs to another link");
    }

    #[test]
    fn a_long_time_without_a_lease_is_reported_as_an_error() {
        let now = Arc::new(Mutex::new(Duration::ZERO));
        let clock = now.clone();
        let lease = NodeLease::new(Uptime::new(move || *clock.lock()));
        let registry = StatusRegistry::new(WallClock::new(|| 0), lease.clone());
        assert_eq!(registry.no_lease_error(), None);
        *now.lock() = NO_LEASE_ERROR_AFTER;
        assert!(registry.no_lease_error().expect("an error").detail.contains("no Raft leader"));
        lease.on_applied(0, true);
        assert_eq!(registry.no_lease_error(), None);
    }

    #[test]
    fn late_reports_of_deleted_links_and_mirrors_are_removed() {
        let registry =
            StatusRegistry::new(WallClock::new(|| 0), NodeLease::new(Uptime::new(|| Duration::ZERO)));
        let link = fixture::link(&[("stays", Vec::new())]);
        let of_deleted_link = MirrorKey { link: LinkId("deleted".into()), topic: "stays".into() };
        let keys = [link.key(&"stays".into()), link.key(&"deleted".into()), of_deleted_link];
        for key in &keys {
            registry.register_partition(key, &MirrorTopic::default(), 0);
            registry.set_waiting(key, Some("the destination".into()));
            registry.set_left_out(key, Vec::new());
            registry.set_add_partition_error(key, Problem::of_link(ProblemKind::Failed, "refused"));
            registry.set_task(&key.link, TaskView::of(ACLS_TASK, Vec::new(), 1));
            registry.set_group_states(&key.link, GroupStates::default());
            let reading = Reading::new(tokio::time::Instant::now(), Duration::ZERO);
            registry.readings.set_mirrors(&key.link, Check::Configs, [(&key.topic, Some(reading))]);
        }
        let _stopping =
            registry.register_partition(&link.key(&"stopping".into()), &MirrorTopic::default(), 0);
        let mut catalog = Catalog::default();
        catalog.links.insert(link.id.clone(), Arc::new(link.clone()));
        let applied = Arc::new(Applied { index: 1, catalog });
        registry.forget_deleted(|| applied.clone());

        let has_reading =
            |key: &MirrorKey| registry.readings.covering(&key.link, &key.topic, Check::Configs).is_some();
        assert_eq!(keys.each_ref().map(has_reading), [true, false, false]);
        let inner = registry.inner.lock();
        assert!(inner.mirrors.keys().map(|key| &*key.topic).eq(["stays", "stopping"]));
        assert!(inner.waiting.keys().eq([&keys[0]]) && inner.left_out.keys().eq([&keys[0]]));
        assert!(inner.add_partition_errors.keys().eq([&keys[0]]));
        assert!(inner.tasks.keys().eq([&link.id]) && inner.group_states.keys().eq([&link.id]));
    }
}
