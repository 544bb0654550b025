//! Mirrors of new topics (SPEC section 5, task `AutoCreateMirror`): what the filters mean of the source's
//! topics is mirrored without anybody's asking. What a person has ended, stopped or deleted is never made
//! again: the catalog knows, and refuses.
//!
//! One node does it for a link (`maker`). Two that take each other's place ask the catalog for the same,
//! which takes it once. It only proposes: topics are created as for any other mirror.
//!
//! - [`plan`]: which topics, as a value.

pub mod plan;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::{Action, Catalog, Duty, Link, LinkId, NodeId, Refusal};
use consensus::SubmitError;
use kafka::Client;
use tokio::time::Instant;

use self::plan::{Wanted, wanted};
use super::filters::{EVERY_TOPIC, Filters};
use super::found::Found;
use super::{first_owner, keeper};
use crate::catalog_port::CatalogPort;
use crate::many::all;
use crate::observe::{Observatory, TaskError, TaskView};
use crate::plane::LinkPlane;
use crate::preflight::{self, MirrorRequest, PreflightError};

/// What a user calls it.
pub const TASK: &str = "AutoCreateMirror";

pub const FILTERS: &str = Link::AUTO_CREATE_FILTERS_KEY;

/// Of this task.
pub const KEYS: [&str; 2] = [Link::AUTO_CREATE_KEY, FILTERS];

/// How often it is looked whether a round is due: configs may have changed.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// Some 100 KB of metadata: a source that has more is listed less often.
const LISTED_PARTITIONS_A_SECOND: f64 = 2_000.0;
/// The partition leaders of a new topic may not know yet that they are.
const AGAIN_AFTER_MIN: Duration = Duration::from_millis(500);
/// What a person must mend isn't tried in each round.
const AGAIN_AFTER_MAX: Duration = Duration::from_secs(30);
/// A question to either cluster.
const REQUEST_MAX: Duration = Duration::from_secs(10);
/// All questions about one topic.
const PLAN_MAX: Duration = Duration::from_secs(30);
/// Topics that are looked at together, and in one round; what is left comes in the next.
const AT_ONCE: usize = 100;
const A_ROUND: usize = 400;
/// Errors and remarks that are told by name.
const TOLD_MAX: usize = 200;
/// Kafka's own limit.
const TOPIC_CHARS_MAX: usize = 249;
/// Builds before it leave a link's first mirrors to its keeper.
const LEADER_MAKES_FROM_LEVEL: u32 = 17;

pub struct AutoCreate {
    pub link: LinkId,
    pub node: NodeId,
    pub plane: Arc<LinkPlane>,
    pub catalog: Arc<dyn CatalogPort>,
    pub observatory: Arc<Observatory>,
}

/// What couldn't be mirrored, by topic.
type Held = BTreeMap<String, Failed>;

struct Failed {
    error: TaskError,
    /// Before it is tried again: twice as long each time.
    wait: Duration,
    again_at: Instant,
}

impl Failed {
    fn new(error: TaskError, before: Option<Self>, now: Instant) -> Self {
        let wait = before.map_or(AGAIN_AFTER_MIN, |before| (before.wait * 2).min(AGAIN_AFTER_MAX));
        Self { error, wait, again_at: now + wait }
    }
}

impl AutoCreate {
    /// Until the task is aborted.
    pub async fn run(self) {
        let mut every = self.plane.metadata_max_age() / 2;
        let ends = Arc::new(Ends {
            source: self.plane.source().apart(REQUEST_MAX),
            destination: self.plane.destination().apart(REQUEST_MAX),
        });
        let (mut held, mut last) = (Held::new(), None::<(Instant, Filters)>);
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let Some((link, filters)) = self.wanted_now() else {
                (held, last) = (Held::new(), None);
                self.observatory.clear_task(&self.link, TASK);
                continue;
            };
            let pause = held.values().map(|failed| failed.wait).fold(every, Duration::min);
            match &last {
                Some((at, known)) if *known == filters && at.elapsed() < pause => continue,
                Some((_, known)) if *known == filters => {}
                _ => held.clear(),
            }
            last = Some((Instant::now(), filters.clone()));
            let task = self.round(&ends, &link, &filters, &mut held, &mut every).await;
            self.observatory.set_task(&self.link, task);
        }
    }

    /// The link, if it makes mirrors now and by this node.
    fn wanted_now(&self) -> Option<(Arc<Link>, Filters)> {
        let applied = self.catalog.watch().borrow().clone();
        let link = applied.catalog.links.get(&self.link)?;
        let is_ours = maker(&applied.catalog, link, self.catalog.status().leader) == Some(self.node);
        let filters = || link.configs.get(FILTERS).and_then(|json| Filters::of_topics(json).ok());
        let makes = is_ours && link.makes_mirrors() && !link.is_paused();
        makes.then(|| (link.clone(), filters().unwrap_or_default()))
    }

    async fn round(
        &self,
        ends: &Arc<Ends>,
        link: &Arc<Link>,
        filters: &Filters,
        held: &mut Held,
        every: &mut Duration,
    ) -> TaskView {
        let mut task = TaskView { name: TASK, errors: BTreeMap::new(), remarks: BTreeMap::new() };
        if filters.is_empty() {
            task.remarks.insert("".into(), format!("no topic is meant: set {FILTERS} to {EVERY_TOPIC}"));
            return task;
        }
        let source = match ends.source.metadata(None).await {
            Ok(source) => source,
            Err(error) => {
                let message = format!("the source's topics can't be listed: {error}");
                task.errors.insert("".into(), TaskError::internal(message));
                return task;
            }
        };
        let partitions = source.topics.values().flatten().map(|topic| topic.partitions.len()).sum();
        *every = period(self.plane.metadata_max_age(), partitions);
        let applied = self.catalog.watch().borrow().clone();
        let Wanted { topics, remarks } = wanted(&applied.catalog, link, filters, &source);
        task.remarks = remarks;
        held.retain(|topic, _| topics.binary_search(topic).is_ok());
        let now = Instant::now();
        let (due, later) = due(topics, held, now);
        if later > 0 {
            let remark = format!("{later} topics are looked at in the next rounds");
            task.remarks.insert("".into(), remark);
        }
        let made = due.into_iter().map(|topic| {
            let (ends, link, catalog) = (ends.clone(), link.clone(), self.catalog.clone());
            async move {
                let outcome = ends.mirror(&link, &topic, &*catalog).await;
                (topic, outcome)
            }
        });
        for (topic, outcome) in all(AT_ONCE, made.collect()).await {
            let before = held.remove(&topic);
            let Err(error) = outcome else { continue };
            if before.as_ref().is_none_or(|before| before.error != error) && !self.plane.has_outage() {
                tracing::warn!(link = %link.name, topic, "{TASK}: {}", error.message);
            }
            held.insert(topic, Failed::new(error, before, Instant::now()));
        }
        task.errors.extend(held.iter().map(|(topic, failed)| (topic.as_str().into(), failed.error.clone())));
        let Found { errors, remarks } =
            Found { errors: task.errors, remarks: task.remarks }.bounded(TOLD_MAX);
        TaskView { name: TASK, errors, remarks }
    }
}

/// The link's keeper. But one that owns nothing of the link is never replaced when it is lost: the Raft leader is there whenever a
/// mirror can be made at all.
fn maker(catalog: &Catalog, link: &Link, raft_leader: Option<NodeId>) -> Option<NodeId> {
    let makes = |node: &NodeId| {
        catalog
            .nodes
            .get(node)
            .is_some_and(|node| node.duty == Duty::Mirrors && node.level >= LEADER_MAKES_FROM_LEVEL)
    };
    first_owner(link).or(raft_leader.filter(makes)).or_else(|| keeper(catalog, link))
}

/// Between two lists of a source with so many partitions. What is left of `metadata.max.age.ms` is for making the mirrors: a hundred
/// take three seconds.
fn period(max_age: Duration, partitions: usize) -> Duration {
    Duration::from_secs_f64(partitions as f64 / LISTED_PARTITIONS_A_SECOND).clamp(max_age / 5, max_age / 2)
}

/// The topics of a round, and how many others are due: first those that weren't tried yet, then those that have
/// waited longest. Thousands that fail keep none from its turn.
fn due(topics: Vec<String>, held: &Held, now: Instant) -> (Vec<String>, usize) {
    let waits = topics.into_iter().map(|topic| (held.get(&topic).map(|failed| failed.again_at), topic));
    let mut due: Vec<_> = waits.filter(|(at, _)| at.is_none_or(|at| at <= now)).collect();
    due.sort();
    let later = due.len().saturating_sub(A_ROUND);
    (due.into_iter().take(A_ROUND).map(|(_, topic)| topic).collect(), later)
}

/// Whether the link is still to make a mirror of it: much may have changed since the round began.
fn is_still_wanted(catalog: &dyn CatalogPort, link: &LinkId, topic: &str) -> bool {
    let applied = catalog.watch().borrow().clone();
    let link = applied.catalog.links.get(link).filter(|link| link.makes_mirrors());
    let filters = link.and_then(|link| Filters::of_topics(link.configs.get(FILTERS)?).ok());
    filters.is_some_and(|filters| filters.includes(topic))
}

/// Both of a link's clusters, by connections of the task's own.
struct Ends {
    source: Client,
    destination: Client,
}

impl Ends {
    /// # Errors
    /// Why it isn't mirrored.
    async fn mirror(&self, link: &Link, topic: &str, catalog: &dyn CatalogPort) -> Result<(), TaskError> {
        let mirror_topic = link.mirror_name(topic);
        if mirror_topic.len() > TOPIC_CHARS_MAX {
            let message =
                format!("'{mirror_topic}' is longer than the {TOPIC_CHARS_MAX} characters of a topic");
            return Err(TaskError::misconfiguration(message));
        }
        let request = MirrorRequest {
            source_topic: topic.to_owned(),
            mirror_topic,
            replication_factor: None,
            configs: BTreeMap::new(),
            adopt: false,
        };
        let applied = catalog.applied();
        let of = (&applied.catalog, link);
        let planned = preflight::plan_between(&self.source, &self.destination, of, &request);
        let plan = match tokio::time::timeout(PLAN_MAX, planned).await {
            Ok(Ok(plan)) => plan,
            // Deleted since.
            Ok(Err(PreflightError::TopicNotFound { .. })) => return Ok(()),
            Ok(Err(error)) => return Err(on_preflight(&error)),
            Err(_) => {
                let message = format!("the clusters didn't answer within {} s", PLAN_MAX.as_secs());
                return Err(TaskError::internal(message));
            }
        };
        if !is_still_wanted(catalog, &link.id, topic) {
            return Ok(());
        }
        let partitions = plan.partitions;
        match catalog.submit(Action::CreateMirrorByItself(plan.into_new(link))).await {
            Ok(_) => {
                tracing::info!(link = %link.name, topic, partitions, "{TASK}: a new topic is mirrored");
                Ok(())
            }
            // Decided on a catalog that has changed: the next round sees it.
            Err(SubmitError::Refused(Refusal::Stale(_))) => Ok(()),
            Err(SubmitError::Refused(refusal @ Refusal::Exists { .. })) => {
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
        PreflightError::Invalid { .. } => TaskError::misconfiguration(message),
        PreflightError::Unauthorized { .. } => TaskError::authorization(message),
        PreflightError::TopicNotFound { .. }
        | PreflightError::TopicStays { .. }
        | PreflightError::NotFenced { .. }
        | PreflightError::NotQuiet { .. }
        | PreflightError::GroupInUse { .. }
        | PreflightError::Unreachable { .. } => TaskError::internal(message),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;

    /// Found by reading: while the first node was down, a new link made no mirrors.
    #[test]
    fn the_first_mirrors_of_a_link_are_made_by_a_node_that_is_there() {
        let mut catalog = Catalog::default();
        catalog.nodes.extend([1, 2, 3].map(|id| (NodeId(id), catalog::Node::of_level_1("n".into(), 1))));
        let (new, raft_leader) = (fixture::link(&[]), Some(NodeId(3)));
        assert_eq!(maker(&catalog, &new, raft_leader), Some(NodeId(1)), "an older build wouldn't");
        catalog.nodes.get_mut(&NodeId(3)).expect("a member").level = catalog::fleet::LEVEL;
        assert_eq!(maker(&catalog, &new, raft_leader), raft_leader);
        let owned = fixture::link(&[("orders", vec![fixture::owned_by(NodeId(2), false)])]);
        assert_eq!(maker(&catalog, &owned, raft_leader), Some(NodeId(2)));
        catalog.nodes.get_mut(&NodeId(3)).expect("a member").duty = Duty::Drains;
        assert_eq!(maker(&catalog, &new, raft_leader), Some(NodeId(1)), "a drained one runs no link");
    }

    #[test]
    fn a_source_is_listed_the_more_often_the_less_that_costs() {
        let periods =
            [0, 3_000, 1_000_000].map(|partitions| period(Duration::from_secs(5), partitions).as_millis());
        assert_eq!(periods, [1_000, 1_500, 2_500]);
    }

    #[test]
    fn topics_that_fail_keep_none_from_its_turn() {
        let now = Instant::now();
        let name = |number: usize| format!("topic-{number:04}");
        let failed =
            |again_at| Failed { error: TaskError::internal("no".into()), wait: AGAIN_AFTER_MAX, again_at };
        let topics: Vec<String> = (0..A_ROUND + 10).map(name).collect();
        let mut held: Held =
            (0..A_ROUND + 5).map(|number| (name(number), failed(now - Duration::from_secs(1)))).collect();
        held.insert(name(7), failed(now - Duration::from_secs(9)));
        held.insert(name(8), failed(now + AGAIN_AFTER_MAX));
        let (first, later) = due(topics, &held, now);
        let untried: Vec<String> = (A_ROUND + 5..A_ROUND + 10).map(name).collect();
        assert_eq!(first[..5], untried, "never tried");
        assert_eq!((&first[5], first.len(), later), (&name(7), A_ROUND, 9), "then who has waited longest");
        assert!(!first.contains(&name(8)), "not yet");
    }

    /// Found on Kafka: topics that were looked at while they came into being were mirrored half a minute late.
    #[test]
    fn what_fails_is_tried_again_soon_and_then_less_and_less() {
        let now = Instant::now();
        let mut last = None;
        let waits_ms = [(); 8].map(|()| {
            let failed = Failed::new(TaskError::internal("no".into()), last.take(), now);
            last.insert(failed).wait.as_millis()
        });
        assert_eq!(waits_ms, [500, 1_000, 2_000, 4_000, 8_000, 16_000, 30_000, 30_000]);
    }
}
