//! The task `SingleReplica`, which copies a backlog with many gaps to one replica, and adds the others afterwards (ADR 13).
//!
//! - `choice` decides whether that saves enough time.
//! - `moves` chooses the partitions that get their replicas next.
//! - `throttle` leaves the brokers to their clients meanwhile.
//!
//! The set-up names the topics that it has created, in this node's memory. A topic whose name is lost with the node keeps
//! its replicas.

mod choice;
pub mod moves;
mod throttle;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::single_replica::{ReplicaPhase, ReplicaStep, SingleReplica};
use catalog::{Action, Catalog, Feature, Link, MirrorTopic};
use consensus::Applied;
use data_path::clusters::high_watermarks::{self, is_same_topic};
use data_path::clusters::log_offsets::{self, OffsetKind};
use data_path::clusters::topic_configs::alter;
use data_path::config::topic::durability::{self, MIN_IN_SYNC};
use data_path::config::topic::left_out::Reason;
use data_path::config::topic::values;
use data_path::status::problem::{Problem, ProblemKind};
use data_path::support::concurrency::{join_unordered, together};
use kafka::api::reassignments::reassign;
use kafka::api::topics::{self, ConfigSource, TopicAdminError};
use kafka::net::connection::Gate;
use kafka::{Error, ErrorCode, TopicMetadata};

pub use self::choice::announce;
use self::moves::{Moves, Pace};
pub use self::throttle::THROTTLED_REPLICAS;
use self::throttle::Throttle;
use super::preflight::MirrorPlan;
use super::start_offset::read_source_logs;
use crate::sync::context::LinkContext;
use crate::sync::locks::CreatedTopic;
use crate::sync::runner::{LinkTask, Schedule};

const COPYING_INTERVAL: Duration = Duration::from_secs(2);
const MOVING_INTERVAL: Duration = Duration::from_millis(250);
const READERS_INTERVAL: Duration = Duration::from_secs(30);
const SAMPLES_AT_ONCE: usize = 4;

#[derive(Default)]
pub(crate) struct SingleReplicaTask {
    /// The last stable offsets of each topic's source in the previous round.
    goals: BTreeMap<Arc<str>, BTreeMap<u32, i64>>,
    throttle: Throttle,
}

impl LinkTask for SingleReplicaTask {
    const NAME: &'static str = "SingleReplica";
    const IS_LISTED: bool = false;

    fn schedule(&mut self, context: &LinkContext, _: &Catalog, link: &Link) -> Schedule {
        let mut phases = link.single_replicas.values().map(|single| single.phase);
        if !context.manages(link) {
            context.locks.created_topics.lock().clear();
            Schedule::Off
        } else if phases.any(|phase| phase != ReplicaPhase::Copying)
            || context.locks.created_topics.lock().keys().any(|topic| !is_being_set_up(link, topic))
        {
            Schedule::After(MOVING_INTERVAL * context.clusters.size().factor())
        } else if link.single_replicas.is_empty() {
            Schedule::Off
        } else {
            Schedule::After(COPYING_INTERVAL * context.clusters.size().factor())
        }
    }

    async fn round(&mut self, context: &LinkContext, applied: &Applied, link: &Arc<Link>) -> Vec<Problem> {
        self.goals.retain(|topic, _| link.single_replicas.contains_key(topic));
        let (_, problems) = tokio::join!(
            Box::pin(choose(context, &applied.catalog, link)),
            Box::pin(self.advance_all(context, link))
        );
        problems.unwrap_or_else(|error| {
            vec![Problem::of_link(ProblemKind::Failed, format!("the destination: {error}"))]
        })
    }
}

fn is_being_set_up(link: &Link, topic: &str) -> bool {
    link.mirrors.get(topic).is_some_and(|mirror| mirror.producer.is_none())
}

/// Records the new topics that should have a single replica. A topic that cannot be examined keeps its replicas.
async fn choose(context: &LinkContext, catalog: &Catalog, link: &Link) {
    let created = Vec::from_iter(
        context.locks.created_topics.lock().extract_if(.., |topic, _| !is_being_set_up(link, topic)),
    );
    if !catalog.supports(Feature::SafeDefaults) || choice::saving_min(link).is_none() {
        return;
    }
    let mut drafts = Vec::new();
    for (name, created) in &created {
        drafts.extend(link.mirrors.get(name).map(|mirror| draft(context, mirror, created)));
    }
    let mut choices = Vec::new();
    for (mirror, created, plan) in together(drafts).await.into_iter().flatten() {
        choices
            .extend(plan.may_want_single_replica(link).then(|| begin(context, link, mirror, created, plan)));
    }
    join_unordered(SAMPLES_AT_ONCE, choices).await;
}

async fn draft<'a>(
    context: &LinkContext,
    mirror: &'a MirrorTopic,
    CreatedTopic { source, topic }: &'a CreatedTopic,
) -> Option<(&'a MirrorTopic, &'a TopicMetadata, MirrorPlan)> {
    let logs =
        read_source_logs(context.clusters.source(), &mirror.source_topic, source, &mirror.configs).await;
    let plan = MirrorPlan {
        source_topic: mirror.source_topic.to_string(),
        layout: Some(durability::layout(topic, &mirror.configs)),
        destination_brokers: context.clusters.metadata().destination.brokers.len(),
        topic_configs: (*mirror.configs).clone(),
        source_logs: logs.ok()?.into_values().collect(),
        ..MirrorPlan::default()
    };
    Some((mirror, topic, plan))
}

async fn begin(
    context: &LinkContext,
    link: &Link,
    mirror: &MirrorTopic,
    topic: &TopicMetadata,
    mut plan: MirrorPlan,
) -> Option<()> {
    let (clusters, destination) = (&context.clusters, context.clusters.destination());
    plan.sample_for_single_replica(link, clusters.group_source(), destination).await;
    if !plan.wants_single_replica(link)
        || !clusters.readers.fresh(clusters.group_destination()).await.readers(&mirror.name).is_empty()
    {
        return None;
    }
    if let Err(error) =
        throttle::validate(destination, topic.partitions.values().find_map(|it| it.leader)?).await
    {
        tracing::warn!(topic = %mirror.name, %error, "the first copy keeps all replicas, because they cannot be throttled later");
        return None;
    }
    let minimum = topics::topic_configs(destination, &mirror.name).await.ok()?.remove(MIN_IN_SYNC)?;
    let single = SingleReplica {
        producer: mirror.producer?,
        topic_id: mirror.destination_topic_id,
        replicas: topic.partitions.values().map(|partition| partition.replicas.clone()).collect(),
        min_in_sync: minimum.value.parse().ok()?,
        is_min_set_on_topic: minimum.source == ConfigSource::Topic,
        phase: ReplicaPhase::Removing,
    };
    submit(context, &mirror.name, ReplicaStep::Begin(Arc::new(single))).await.ok()
}

async fn submit(context: &LinkContext, topic: &Arc<str>, step: ReplicaStep) -> Result<(), String> {
    let action = Action::AdvanceSingleReplica { mirror: context.key(topic), step };
    context.catalog.submit(action).await.map(drop).map_err(|error| format!("the catalog: {error}"))
}

async fn end(
    context: &LinkContext,
    link: &Link,
    topic: &Arc<str>,
    single: &SingleReplica,
) -> Result<(), String> {
    let lifted = Box::pin(throttle::lift(context, link, topic)).await;
    lifted.map_err(|error| format!("the replication throttle cannot be removed: {error}"))?;
    submit(context, topic, ReplicaStep::End(single.producer)).await
}

/// One topic in one round.
struct Turn<'a> {
    context: &'a LinkContext,
    name: &'a Arc<str>,
    single: &'a SingleReplica,
    topic: &'a TopicMetadata,
    /// Open while the entry is as this round has found it.
    gate: Gate,
}

impl SingleReplicaTask {
    async fn advance_all(&mut self, context: &LinkContext, link: &Link) -> Result<Vec<Problem>, Error> {
        let names = Vec::from_iter(link.single_replicas.keys().map(|name| &**name));
        if names.is_empty() {
            return Ok(Vec::new());
        }
        self.throttle.watch_clients(context, link);
        let metadata = context.clusters.destination().metadata(Some(&names)).await?;
        let (mut pace, mut problems) = (Pace::of(&metadata), Vec::new());
        for (name, single) in &link.single_replicas {
            let result = match metadata.topics.get(&**name) {
                Some(Ok(topic)) if is_same_topic(topic, single.topic_id) => {
                    let (key, seen) = (name.clone(), single.clone());
                    let gate = context.permit(move |_, link| link.single_replicas.get(&key) == Some(&seen));
                    self.advance(link, &Turn { context, name, single, topic, gate }, &mut pace).await
                }
                // A broker that lags can lack the topic, so only the end of its mirror confirms a deletion.
                Some(Ok(_) | Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION))
                    if running(link, name, single).is_none() =>
                {
                    end(context, link, name, single).await
                }
                _ => Err("the destination does not describe the topic".into()),
            };
            problems.extend(result.err().map(|why| Problem::of_topic(ProblemKind::Failed, name, why)));
        }
        Ok(problems)
    }

    async fn advance(&mut self, link: &Link, turn: &Turn<'_>, pace: &mut Pace) -> Result<(), String> {
        let Turn { context, name, single, topic, .. } = *turn;
        let mirror = running(link, name, single).filter(|_| choice::saving_min(link).is_some());
        let next = match (single.phase, mirror) {
            (ReplicaPhase::Adding, _) if moves::is_complete(single, topic) => return turn.finish(link).await,
            (ReplicaPhase::Adding, _) => {
                return self.add_replicas(link, turn, pace).await;
            }
            (_, None) => ReplicaPhase::Adding,
            (ReplicaPhase::Removing, Some(_)) => match turn.remove_followers().await {
                Ok(()) => ReplicaPhase::Copying,
                Err(
                    error @ (TopicAdminError::Refused { .. }
                    | TopicAdminError::Failed(Error::Unsupported { .. })),
                ) => {
                    tracing::warn!(topic = %name, %error, "the first copy keeps all replicas, and is slower");
                    ReplicaPhase::Adding
                }
                Err(error) => return Err(error.to_string()),
            },
            (ReplicaPhase::Copying, Some(mirror)) => {
                let survey = context
                    .clusters
                    .readers
                    .recent(context.clusters.group_destination(), READERS_INTERVAL)
                    .await;
                // The crash of the only replica can take back records that a consumer has read.
                if survey.readers(name).is_empty() && !self.has_caught_up(context, mirror).await {
                    return Ok(());
                }
                ReplicaPhase::Adding
            }
        };
        tracing::info!(topic = %name, phase = ?next, "the single replica of a first copy has reached its next phase");
        submit(context, name, ReplicaStep::Advance(single.producer, next)).await
    }

    /// A leader that refuses the throttle sends its partitions all the same, because they need their replicas.
    async fn add_replicas(&mut self, link: &Link, turn: &Turn<'_>, pace: &mut Pace) -> Result<(), String> {
        let unthrottled = |error: &Error| format!("its new replicas cannot be throttled: {error}");
        Box::pin(self.throttle.keep(turn.context, link)).await.map_err(|error| unthrottled(&error))?;
        let failures = &self.throttle.failures;
        pace.busy.extend(
            failures.iter().filter(|(_, error)| !throttle::is_refusal(error)).map(|(broker, _)| broker),
        );
        let added = turn.reassign(&pace.next(turn.single, turn.topic)).await;
        added.map_err(|error| format!("its replicas cannot be added: {error}"))?;
        failures.values().next().map(unthrottled).map_or(Ok(()), Err)
    }

    /// Returns true if the mirror has what its source had in the previous round. Its partitions report an outage.
    async fn has_caught_up(&mut self, context: &LinkContext, mirror: &MirrorTopic) -> bool {
        let source = [(mirror.source_topic.clone(), mirror.source_topic_id)].into();
        let stable =
            log_offsets::read(context.clusters.group_source(), &source, OffsetKind::LastStable).await;
        let Ok(Some((_, Ok(stable)))) = stable.map(|mut topics| topics.pop_first()) else { return false };
        let Some(goal) = self.goals.insert(mirror.name.clone(), stable.offsets) else { return false };
        let topics = [(mirror.name.clone(), mirror.destination_topic_id)].into();
        let ends =
            high_watermarks::of_topics(context.clusters.destination(), topics).await.unwrap_or_default();
        let has_goal = |(index, end): (u32, &i64)| {
            // A failed partition may never catch up.
            let has_failed = mirror.partitions.get(index as usize).is_some_and(|it| it.failure.is_some());
            has_failed || goal.get(&index).is_some_and(|goal| end >= goal)
        };
        ends.get(&mirror.name).is_some_and(|ends| (0..).zip(ends).all(has_goal))
    }
}

/// Returns the entry's mirror while records are still copied to it.
fn running<'a>(link: &'a Link, topic: &str, single: &SingleReplica) -> Option<&'a MirrorTopic> {
    let mirror = link.mirrors.get(topic).map(|mirror| &**mirror);
    mirror.filter(|mirror| mirror.producer == Some(single.producer) && !mirror.is_fenced())
}

impl Turn<'_> {
    /// With a higher minimum, a partition would refuse writes while its second replica catches up.
    async fn remove_followers(&self) -> Result<(), TopicAdminError> {
        self.set_config(MIN_IN_SYNC, Some("1".into()), "1").await?;
        self.set_config(THROTTLED_REPLICAS, Some("*".into()), "*").await?;
        let leaders = self.topic.partitions.iter().filter_map(|(index, it)| Some((*index, vec![it.leader?])));
        self.reassign(&leaders.collect()).await
    }

    async fn finish(&self, link: &Link) -> Result<(), String> {
        let Self { single, topic, .. } = *self;
        // A broker that lags may still show the replicas from before their removal. This request then adds them.
        let whole = topic.partitions.iter().filter(|(_, it)| it.replicas.len() == single.factor());
        match self.reassign(&whole.map(|(index, it)| (*index, it.replicas.clone())).collect()).await {
            Ok(())
            | Err(TopicAdminError::Refused { .. } | TopicAdminError::Failed(Error::Unsupported { .. })) => {}
            Err(error) => return Err(error.to_string()),
        }
        let lifted = self.set_config(THROTTLED_REPLICAS, None, "").await;
        lifted.map_err(|error| format!("{THROTTLED_REPLICAS} cannot be removed: {error}"))?;
        let minimum = single.min_in_sync.to_string();
        let restored =
            self.set_config(MIN_IN_SYNC, single.is_min_set_on_topic.then(|| minimum.clone()), &minimum).await;
        restored.map_err(|error| {
            format!("{MIN_IN_SYNC} cannot be set back to {}: {error}", single.min_in_sync)
        })?;
        end(self.context, link, self.name, single).await
    }

    async fn reassign(&self, moves: &Moves) -> Result<(), TopicAdminError> {
        if moves.is_empty() {
            return Ok(());
        }
        reassign(self.context.clusters.destination(), self.name, moves, Some(self.gate.clone())).await
    }

    /// `None` resets the config. A refusal counts only if the topic has another value than `wanted`.
    async fn set_config(
        &self,
        key: &str,
        value: Option<String>,
        wanted: &str,
    ) -> Result<(), TopicAdminError> {
        let destination = self.context.clusters.destination();
        let before = values(&topics::topic_configs(destination, self.name).await?);
        let is_met = before.get(key).map_or("", String::as_str) == wanted;
        let changes = [(key.to_owned(), value)].into();
        let altered = alter::apply(destination, self.name, before, changes, Some(&self.gate)).await?;
        match altered.reasons.into_values().next() {
            Some(Reason::Refused { code, message }) if !is_met => {
                Err(TopicAdminError::Refused { code, message })
            }
            _ => Ok(()),
        }
    }
}
