//! What runs on this node, readable at any moment without asking an actor.
//!
//! The data plane writes atomics as it goes; REST, metrics and tests read the same snapshot.

mod lag;
mod outages;
mod partition;
mod progress;
mod source_ends;
mod throttle;
mod transactions;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use catalog::command::LongLag;
use catalog::{Catalog, LinkId, MirrorKey, MirrorTopic, NodeId, PartitionKey};

use crate::availability::Outage;
use crate::credit::LinkCredit;
use crate::fleet::lease::LeaseKeeper;
use crate::fleet::reach::Reached;
use crate::pace::LinkPace;
use crate::plane::LinkPlane;
use crate::topic_configs::LeftOut;

pub use partition::{Filled, Filler, LateGap, PartitionState, PartitionStats, PartitionView};
pub use progress::ProgressView;
pub use throttle::THROTTLED;
pub use transactions::FetchedRange;

/// What a link's tasks would write waits for so long before they say so: a new Raft leader is there sooner.
const HELD_BACK_AFTER: Duration = Duration::from_secs(10);

/// Link health as this node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkView {
    /// `ACTIVE`, `UNAVAILABLE`, `FAILED`, `UNKNOWN` (SPEC section 4).
    pub state: &'static str,
    pub error: &'static str,
    pub error_message: Option<String>,
    /// The source answers.
    pub source_available: bool,
    /// The reason why the destination is unavailable. `error_message` names only the source when both are down.
    pub destination_error: Option<String>,
    /// Since when it is in that state, milliseconds since 1970: as [`Observatory`] has seen it.
    pub since_ms: i64,
}

/// A link's task as this node does it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskView {
    pub name: &'static str,
    /// What went wrong in its last round, by mirror topic or group; by the empty name what has to do with none.
    pub errors: BTreeMap<Arc<str>, TaskError>,
    /// What is to be known and isn't wrong, likewise.
    pub remarks: BTreeMap<Arc<str>, String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskError {
    /// `AUTHORIZATION_ERROR`, `CONSUMER_GROUP_IN_USE_ERROR`, … (SPEC section 4).
    pub code: &'static str,
    pub message: String,
}

const GROUP_IN_USE: &str = "CONSUMER_GROUP_IN_USE_ERROR";
const MISCONFIGURATION: &str = "MISCONFIGURATION_ERROR";

impl TaskError {
    /// What a grant cures; the message names it.
    pub fn authorization(message: String) -> Self {
        Self { code: "AUTHORIZATION_ERROR", message }
    }

    pub fn misconfiguration(message: String) -> Self {
        Self { code: MISCONFIGURATION, message }
    }

    pub fn group_in_use(message: String) -> Self {
        Self { code: GROUP_IN_USE, message }
    }

    pub fn topic_exists(message: String) -> Self {
        Self { code: "TOPIC_EXISTS_ERROR", message }
    }

    /// Only a person can mend it.
    pub fn is_misconfiguration(&self) -> bool {
        self.code == MISCONFIGURATION
    }

    pub fn is_group_in_use(&self) -> bool {
        self.code == GROUP_IN_USE
    }

    pub fn internal(message: String) -> Self {
        Self { code: "INTERNAL_ERROR", message }
    }
}

/// Registry of observable snapshots.
pub struct Observatory {
    now_ms: crate::clock::WallClock,
    lease: Arc<LeaseKeeper>,
    inner: Mutex<Inner>,
    outages: Mutex<outages::OutageLog>,
}

#[derive(Default)]
struct Inner {
    mirrors: BTreeMap<MirrorKey, BTreeMap<u32, Arc<PartitionStats>>>,
    links: BTreeMap<LinkId, LinkView>,
    planes: BTreeMap<LinkId, (LinkCredit, Arc<LinkPace>)>,
    waiting: BTreeMap<MirrorKey, String>,
    tasks: BTreeMap<LinkId, BTreeMap<&'static str, TaskView>>,
    /// Why a mirror topic doesn't get the partitions that its source has got.
    growths: BTreeMap<MirrorKey, TaskError>,
    left_out: BTreeMap<MirrorKey, Vec<LeftOut>>,
}

impl Observatory {
    pub fn new(clock: crate::clock::WallClock, lease: Arc<LeaseKeeper>) -> Self {
        Self { now_ms: clock, lease, inner: Mutex::default(), outages: Mutex::default() }
    }

    /// Rows of the partitions of one mirror topic that run here, by partition.
    pub fn partitions(&self, mirror: &MirrorKey) -> Vec<PartitionView> {
        let now_ms = self.now_ms.now_ms();
        let inner = lock(&self.inner);
        let source_available = inner.links.get(&mirror.link).is_none_or(|link| link.source_available);
        let rows = inner.mirrors.get(mirror).into_iter().flatten();
        let without_lease = self.lease.without_for();
        let write_throttle =
            inner.planes.get(&mirror.link).and_then(|(_, pace)| pace.held_within(progress::RECENT));
        let view = |(partition, stats): (&u32, &Arc<PartitionStats>)| {
            let mut view = stats.view(*partition, now_ms);
            view.progress.write_throttle = write_throttle;
            if let Some(without) = without_lease.filter(|_| stats.needs_lease()) {
                view.state = PartitionState::WaitingForLease.name();
                let ended_ms = now_ms - i64::try_from(without.as_millis()).unwrap_or(i64::MAX);
                view.since_ms = view.since_ms.max(ended_ms);
            }
            if source_available { view } else { view.without_source() }
        };
        rows.map(view).collect()
    }

    /// Mirror topics of the link for which [`take_late_gaps`](Self::take_late_gaps) has something.
    pub(crate) fn late_mirrors(&self, link: &LinkId) -> Vec<Arc<str>> {
        let inner = lock(&self.inner);
        let is_late = |stats: &Arc<PartitionStats>| stats.has_late_gap();
        let ours =
            inner.mirrors.iter().filter(|(mirror, all)| mirror.link == *link && all.values().any(is_late));
        ours.map(|(mirror, _)| mirror.topic.clone()).collect()
    }

    /// Of each partition that runs here the latest gap since this was last asked.
    pub(crate) fn take_late_gaps(&self, mirror: &MirrorKey) -> Vec<(u32, LateGap)> {
        let inner = lock(&self.inner);
        let all = inner.mirrors.get(mirror).into_iter().flatten();
        all.filter_map(|(partition, stats)| Some((*partition, stats.take_late_gap()?))).collect()
    }

    /// Since when partitions of `node` have been behind, where their next owner would believe otherwise.
    pub(crate) fn long_lags(&self, catalog: &Catalog, node: NodeId) -> Vec<LongLag> {
        let now_ms = self.now_ms.now_ms();
        let inner = lock(&self.inner);
        let of_mirror = |(mirror, all): (&MirrorKey, &BTreeMap<u32, Arc<PartitionStats>>)| {
            let known = catalog.mirror(mirror)?;
            let lag = |(partition, stats): (&u32, &Arc<PartitionStats>)| {
                let known = known.partitions.get(*partition as usize)?;
                let assignment = known.assignment.as_ref().filter(|a| a.node == node)?;
                let steps = stats.long_lag(known.behind.as_deref().unwrap_or_default(), now_ms)?;
                let key = PartitionKey { mirror: mirror.clone(), partition: *partition };
                Some(LongLag { key, assignment_epoch: assignment.epoch, steps })
            };
            Some(all.iter().filter_map(lag).collect::<Vec<_>>())
        };
        inner.mirrors.iter().filter_map(of_mirror).flatten().collect()
    }

    /// Bytes of one link between fetch and acknowledgement on this node; `None` when it doesn't run
    /// here.
    pub fn credit_in_use_bytes(&self, link: &LinkId) -> Option<usize> {
        lock(&self.inner).planes.get(link).map(|(credit, _)| credit.in_use_bytes())
    }

    /// What holds the link's writes back on this node; `None` when it doesn't run here.
    pub fn pace(&self, link: &LinkId) -> Option<Arc<LinkPace>> {
        lock(&self.inner).planes.get(link).map(|(_, pace)| pace.clone())
    }

    pub fn link(&self, link: &LinkId) -> Option<LinkView> {
        lock(&self.inner).links.get(link).cloned()
    }

    /// Of each link that runs here: whether both of its clusters answer.
    pub(crate) fn reached(&self) -> Reached {
        lock(&self.inner).links.iter().map(|(id, link)| (id.clone(), link.state == "ACTIVE")).collect()
    }

    /// What a mirror that isn't ready yet waits for.
    pub fn waiting_for(&self, mirror: &MirrorKey) -> Option<String> {
        lock(&self.inner).waiting.get(mirror).cloned()
    }

    /// Of each partition that runs here, or did and comes back.
    pub fn appended_bytes(&self) -> Vec<(PartitionKey, u64)> {
        let inner = lock(&self.inner);
        let all = inner.mirrors.iter().flat_map(|(mirror, all)| all.iter().map(move |(p, s)| (mirror, p, s)));
        let total = |(mirror, partition, stats): (&MirrorKey, &u32, &Arc<PartitionStats>)| {
            let key = PartitionKey { mirror: mirror.clone(), partition: *partition };
            (key, stats.appended_bytes.load(Ordering::Relaxed))
        };
        all.map(total).collect()
    }

    /// Mirror partitions that run here.
    pub fn running(&self) -> u32 {
        let inner = lock(&self.inner);
        let all = inner.mirrors.values().flat_map(BTreeMap::values);
        let has_lease = self.lease.pass().is_some();
        let running = all.filter(|stats| stats.runs() && (has_lease || !stats.needs_lease()));
        u32::try_from(running.count()).unwrap_or(u32::MAX)
    }

    pub(crate) fn set_link(&self, link: &LinkId, view: Option<LinkView>) {
        let mut inner = lock(&self.inner);
        match view {
            Some(view) => {
                let before = inner.links.get(link).filter(|before| before.state == view.state);
                let since_ms = before.map_or_else(|| self.now_ms.now_ms(), |before| before.since_ms);
                inner.links.insert(link.clone(), LinkView { since_ms, ..view })
            }
            None => {
                inner.tasks.remove(link);
                inner.links.remove(link)
            }
        };
    }

    /// Logs each outage of the link's source and destination that has begun or ended since the last call.
    pub(crate) fn log_outages(&self, link: &catalog::Link, outages: &[Option<Outage>; 2]) {
        lock(&self.outages).update(&link.id, &link.name, outages);
    }

    /// Forgets the outages of deleted links.
    pub(crate) fn retain_outages(&self, catalog: &Catalog) {
        lock(&self.outages).retain(|id| catalog.links.contains_key(id));
    }

    pub(crate) fn set_plane(&self, link: &LinkId, plane: Option<&LinkPlane>) {
        let mut inner = lock(&self.inner);
        match plane {
            Some(plane) => inner.planes.insert(link.clone(), (plane.credit().clone(), plane.pace().clone())),
            None => inner.planes.remove(link),
        };
    }

    /// What this node does for the link beside its records.
    pub fn tasks(&self, link: &LinkId) -> Vec<TaskView> {
        let inner = lock(&self.inner);
        let mut tasks: Vec<TaskView> =
            inner.tasks.get(link).into_iter().flat_map(BTreeMap::values).cloned().collect();
        if let Some(configs) = tasks.iter_mut().find(|task| task.name == crate::sync::configs::TASK) {
            let growths = inner.growths.iter().filter(|(mirror, _)| mirror.link == *link);
            configs.errors.extend(growths.map(|(mirror, error)| (mirror.topic.clone(), error.clone())));
        }
        tasks
    }

    /// Returns the configs that the mirror topic did not get, or `None` if this node has not checked the topic.
    pub fn left_out(&self, mirror: &MirrorKey) -> Option<Vec<LeftOut>> {
        lock(&self.inner).left_out.get(mirror).cloned()
    }

    pub(crate) fn set_left_out(&self, mirror: &MirrorKey, configs: Vec<LeftOut>) {
        lock(&self.inner).left_out.insert(mirror.clone(), configs);
    }

    pub(crate) fn set_growth(&self, mirror: &MirrorKey, error: TaskError) {
        lock(&self.inner).growths.insert(mirror.clone(), error);
    }

    /// Of mirror topics that are to grow no more nothing is in the way.
    pub(crate) fn retain_growths(&self, link: &LinkId, is_wanted: impl Fn(&Arc<str>) -> bool) {
        lock(&self.inner).growths.retain(|mirror, _| mirror.link != *link || is_wanted(&mirror.topic));
    }

    /// Why no task of this node writes anything, where that is so for longer than a change of the Raft leader takes.
    pub fn held_back(&self) -> Option<TaskError> {
        let is_long = self.lease.without_for()? >= HELD_BACK_AFTER;
        let message = "writes nothing to the destination for now: this node hears no Raft leader ('lockstep node list' \
                       shows who is missing)";
        is_long.then(|| TaskError::internal(message.into()))
    }

    pub(crate) fn set_task(&self, link: &LinkId, task: TaskView) {
        lock(&self.inner).tasks.entry(link.clone()).or_default().insert(task.name, task);
    }

    /// It isn't done any more.
    pub(crate) fn clear_task(&self, link: &LinkId, task: &'static str) {
        if let Some(tasks) = lock(&self.inner).tasks.get_mut(link) {
            tasks.remove(task);
        }
    }

    pub(crate) fn set_waiting(&self, mirror: &MirrorKey, waits_for: Option<String>) {
        let mut inner = lock(&self.inner);
        match waits_for {
            Some(text) => inner.waiting.insert(mirror.clone(), text),
            None => inner.waiting.remove(mirror),
        };
    }

    /// The shared stats of a partition that is starting here.
    pub(crate) fn enter(&self, key: &MirrorKey, mirror: &MirrorTopic, partition: u32) -> Arc<PartitionStats> {
        let mut inner = lock(&self.inner);
        let stats = inner.mirrors.entry(key.clone()).or_default().entry(partition).or_default().clone();
        if let Some(known) = mirror.partitions.get(partition as usize).and_then(|p| p.behind.as_deref()) {
            stats.was_behind(known);
        }
        stats
    }

    /// Forgets the link's partitions that no longer run here and don't come back, and what a mirror
    /// waited for whose first partition, which makes it ready, is among them.
    pub(crate) fn retain(&self, link: &LinkId, stays: impl Fn(&Arc<str>, u32) -> bool) {
        let mut inner = lock(&self.inner);
        inner.waiting.retain(|mirror, _| mirror.link != *link || stays(&mirror.topic, 0));
        inner.growths.retain(|mirror, _| mirror.link != *link || stays(&mirror.topic, 0));
        inner.left_out.retain(|mirror, _| mirror.link != *link || stays(&mirror.topic, 0));
        inner.mirrors.retain(|mirror, partitions| {
            if mirror.link == *link {
                partitions.retain(|partition, _| stays(&mirror.topic, *partition));
            }
            !partitions.is_empty()
        });
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::{Uptime, WallClock};

    #[test]
    fn what_a_forgotten_mirror_waited_for_is_forgotten_with_it() {
        let observatory =
            Observatory::new(WallClock::new(|| 0), LeaseKeeper::new(Uptime::new(|| Duration::ZERO)));
        let key = |topic: &str| MirrorKey { link: LinkId("l".into()), topic: topic.into() };
        for topic in ["gone", "stays"] {
            observatory.set_waiting(&key(topic), Some("the destination".into()));
        }
        observatory.retain(&LinkId("l".into()), |topic, _| &**topic == "stays");
        assert_eq!(observatory.waiting_for(&key("gone")), None);
        assert_eq!(observatory.waiting_for(&key("stays")).as_deref(), Some("the destination"));
        observatory.retain(&LinkId("another".into()), |_, _| false);
        assert!(observatory.waiting_for(&key("stays")).is_some(), "of another link");
    }

    #[test]
    fn who_hears_no_raft_leader_for_long_writes_nothing_and_says_so() {
        let now = Arc::new(Mutex::new(Duration::ZERO));
        let clock = now.clone();
        let lease = LeaseKeeper::new(Uptime::new(move || *lock(&clock)));
        let observatory = Observatory::new(WallClock::new(|| 0), lease.clone());
        assert_eq!(observatory.held_back(), None);
        *lock(&now) = HELD_BACK_AFTER;
        assert!(observatory.held_back().expect("told").message.contains("no Raft leader"));
        lease.applied(0, true);
        assert_eq!(observatory.held_back(), None);
    }
}
