//! Finds out what auto-create would do for a new link. It takes the task's steps, and changes nothing.

use std::collections::BTreeMap;

use catalog::{Catalog, Link};
use data_path::clusters::link_clients::LinkClients;
use data_path::config::auto_create::select_topics;
use data_path::status::problem::{Problem, ProblemKind};
use data_path::support::concurrency::{join_unordered, together};
use futures_util::future::BoxFuture;
use kafka::api::fetch::TopicPartition;
use kafka::api::log_dirs;
use kafka::{Client, ErrorCode, Metadata};
use settings::filters::Filters;
use settings::tool_topics;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

pub use super::loop_check::has_held_configs;
use super::loop_check::{COMPARED_AT_ONCE, LoopCheck};
use super::topic_list::{CandidateList, TopicList};
use super::unmirrored::Obstacle;
use super::{empty_topics, on_preflight};
use crate::lifecycle::preflight::{MirrorPlan, MirrorRequest, NewMirrors, PreflightError, SET_MAX};

const TIMED_OUT: &str = "the time limit of the plan has passed";

const SAMPLES_AT_ONCE: usize = 4;

/// A sentence for each source topic.
pub type Reasons = BTreeMap<String, String>;

#[derive(Debug, Default)]
pub struct Preview {
    pub mirrors: Vec<MirrorPlan>,
    /// The mirrors whose first copy would have one replica.
    pub single_replicas: Vec<String>,
    pub skipped: Reasons,
    pub conflicts: Reasons,
    pub refused: Reasons,
    pub not_checked: Reasons,
    /// The bytes of each source partition's largest replica.
    pub sizes: BTreeMap<TopicPartition, i64>,
    /// The reason why a broker has not reported its sizes.
    pub size_error: Option<String>,
}

/// Returns by `deadline`, with the topics that it has not reached in [`Preview::not_checked`].
///
/// # Errors
/// Says why the source's topics could not be listed.
pub fn read<'a>(
    clients: &'a LinkClients,
    catalog: &'a Catalog,
    link: &'a Link,
    filters: &'a Filters,
    deadline: Instant,
) -> BoxFuture<'a, Result<Preview, String>> {
    Box::pin(async move {
        let (source, destination) =
            &clients.both(catalog, link).map_err(|error| PreflightError::from(error).to_string())?;
        let listed = timeout_at(deadline, TopicList::read_once(source, filters)).await;
        let listed = listed.map_err(|_| TIMED_OUT)?.map_err(|error| error.to_string())?;
        let mut preview = Preview::by_names(catalog, link, filters, &listed);
        let planner = NewMirrors { source, destination, catalog, link, deadline: None, shared_factor: None };
        let checks = timeout_at(deadline, Box::pin(preview.check(planner, filters, &listed)));
        let mut sizes = Vec::new();
        for broker in listed.brokers.keys() {
            sizes.push(timeout_at(deadline, read_sizes(source, *broker)));
        }
        let (checked, sizes) = tokio::join!(biased; checks, together(sizes));
        if let Ok(Err(why)) = checked {
            preview.not_checked.values_mut().for_each(|reason| reason.clone_from(&why));
        }
        let mut samples = Vec::new();
        for plan in &mut preview.mirrors {
            samples.push(plan.sample_for_single_replica(link, source, destination));
        }
        _ = timeout_at(deadline, join_unordered(SAMPLES_AT_ONCE, samples)).await;
        let single = preview.mirrors.iter().filter(|plan| plan.wants_single_replica(link));
        preview.single_replicas = single.map(|plan| plan.mirror_topic.clone()).collect();
        for of_broker in sizes {
            preview.add_sizes(of_broker.unwrap_or_else(|_| Err(TIMED_OUT.into())));
        }
        Ok(preview)
    })
}

async fn read_sizes(source: &Client, broker: i32) -> Result<BTreeMap<TopicPartition, i64>, String> {
    let connection = source.control(broker).await.map_err(|error| error.to_string())?;
    log_dirs::sizes(&connection).await.map_err(|error| match error.code() {
        Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
            "Lockstep lacks DESCRIBE on the source cluster".into()
        }
        _ => error.to_string(),
    })
}

impl Preview {
    /// Decides what needs no request. The other selected topics are not checked yet.
    fn by_names(catalog: &Catalog, link: &Link, filters: &Filters, listed: &Metadata) -> Self {
        let mut preview = Self::default();
        for topic in listed.topics.keys().filter(|topic| filters.excludes(topic)) {
            let owner = tool_topics::owner(topic).map(|tool| format!(", which belongs to {tool}"));
            preview
                .skipped
                .insert(topic.clone(), format!("the filters exclude the topic{}", owner.unwrap_or_default()));
        }
        let selected = select_topics(catalog, link, filters, listed);
        for (topic, remark) in selected.remarks {
            preview.skipped.insert(topic.to_string(), format!("the topic {remark}"));
        }
        for topic in selected.topics {
            let name = link.mirror_name(&topic);
            let mut others = catalog.links.values().filter(|other| other.destination == link.destination);
            match others.find(|other| other.mirrors.contains_key(name.as_str())) {
                Some(other) => preview
                    .conflicts
                    .insert(topic, format!("link '{}' has a mirror of that name", other.name)),
                None => preview.not_checked.insert(topic, TIMED_OUT.into()),
            };
        }
        preview
    }

    async fn check(
        &mut self,
        planner: NewMirrors<'_>,
        filters: &Filters,
        listed: &Metadata,
    ) -> Result<(), String> {
        let NewMirrors { source, destination, catalog, link, .. } = planner;
        let known = catalog.capabilities_of(&link.destination_cluster_id);
        let awaits_trial = known.needs_trial();
        let topics: Vec<String> = self.not_checked.keys().cloned().collect();
        let candidates = CandidateList::default().read(destination, &topics).await;
        let candidates =
            candidates.map_err(|error| format!("the destination's topics cannot be listed: {error}"))?;
        let loops = LoopCheck {
            catalog,
            link,
            filters,
            source: (source, listed),
            destination: (destination, &candidates),
            comparisons: Semaphore::new(COMPARED_AT_ONCE),
        };
        for set in topics.chunks(SET_MAX) {
            let mut checks = Vec::new();
            for topic in set {
                checks.push(Box::pin(loops.check(topic, false)));
            }
            let checked = together(checks).await;
            let mut requests = Vec::new();
            for (topic, outcome) in set.iter().zip(checked) {
                match outcome {
                    Ok(()) => requests.push(MirrorRequest::plain(topic, &link.mirror_name(topic))),
                    Err(obstacle) => self.add_obstacle(topic, obstacle),
                }
            }
            let plans = planner.plan(&requests).await;
            let mut refused = empty_topics::check(planner, &plans).await;
            for (request, plan) in requests.into_iter().zip(plans) {
                let topic = request.source_topic;
                self.not_checked.remove(&topic);
                match plan {
                    Ok(plan) => match refused.remove(&topic) {
                        Some(problem) => self.add_obstacle(&topic, problem.into()),
                        None => self.mirrors.push(plan),
                    },
                    // The task runs the trial before it plans a mirror.
                    Err(PreflightError::MissingCapability(why)) if awaits_trial => {
                        self.not_checked.insert(topic, why);
                    }
                    Err(error) => self.add_obstacle(&topic, on_preflight(&error).into()),
                }
            }
        }
        Ok(())
    }

    fn add_obstacle(&mut self, topic: &str, obstacle: Obstacle) {
        self.not_checked.remove(topic);
        let Problem { kind, detail, .. } = obstacle.to_problem(topic);
        let topic = topic.to_owned();
        match kind {
            ProblemKind::TopicExists => self.conflicts.insert(topic, detail),
            ProblemKind::Failed => self.not_checked.insert(topic, detail),
            ProblemKind::Remark => self.skipped.insert(topic, format!("the topic {detail}")),
            _ => self.refused.insert(topic, detail),
        };
    }

    fn add_sizes(&mut self, of_broker: Result<BTreeMap<TopicPartition, i64>, String>) {
        match of_broker {
            Ok(sizes) => {
                for (partition, bytes) in sizes {
                    let largest = self.sizes.entry(partition).or_default();
                    *largest = bytes.max(*largest);
                }
            }
            Err(why) => self.size_error = Some(why),
        }
    }
}
