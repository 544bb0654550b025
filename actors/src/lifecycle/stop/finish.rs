//! The task that retries the ACLs, configs and offsets that stopped topics are still owed ([`catalog::unfinished`]).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::unfinished::{Unfinished, UnfinishedStop};
use catalog::{Action, Catalog, Link};
use consensus::Applied;
use data_path::clusters::log_offsets::Unreadable;
use data_path::status::problem::{Problem, ProblemKind};
use data_path::status::registry::STOP_FINISHER_TASK;
use kafka::ErrorCode;
use kafka::net::connection::Gate;
use tokio::time::Instant;

use super::fence::GONE_AFTER;
use super::{configs, record, request_limit};
use crate::sync::context::LinkContext;
use crate::sync::runner::{LinkTask, Schedule};
use crate::sync::side::Side;
use crate::sync::stop_set::FinishSet;
use crate::sync::wait::Wait;
use crate::sync::{acls, group_offsets};

const INTERVAL: Duration = Duration::from_secs(1);

type Pending = BTreeMap<Arc<str>, Arc<UnfinishedStop>>;

#[derive(Default)]
pub(crate) struct StopFinisher {
    /// The number of rounds since the last progress.
    attempt: usize,
    /// The time since which the destination has reported each topic as missing or recreated.
    gone_since: BTreeMap<Arc<str>, Instant>,
}

impl LinkTask for StopFinisher {
    const NAME: &'static str = STOP_FINISHER_TASK;
    const IS_LISTED: bool = false;

    fn schedule(&mut self, context: &LinkContext, catalog: &Catalog, link: &Link) -> Schedule {
        let has_pending = catalog.unfinished_stops(&link.id).any(|(_, stop)| stop.steps.has_pending());
        if has_pending && context.manages(link) {
            return Schedule::Every(INTERVAL);
        }
        *self = Self::default();
        Schedule::Off
    }

    async fn round(&mut self, context: &LinkContext, applied: &Applied, _: &Arc<Link>) -> Vec<Problem> {
        let stops =
            applied.catalog.unfinished_stops(&context.link).filter(|(_, stop)| stop.steps.has_pending());
        let pending: Pending = stops.map(|(topic, stop)| (topic.clone(), stop.clone())).collect();
        let gate = gate(context, pending.clone());
        let attempt = self.attempt;
        let mut set = FinishSet {
            context,
            topics: BTreeMap::new(),
            gate: &gate,
            limit: request_limit(attempt),
            attempt,
        };
        let mut results = vec![
            self.find_topics(&pending, &mut set).await,
            Box::pin(configs::finish(&mut set)).await,
            Box::pin(acls::at_stop::finish(&mut set)).await,
        ];
        let mut repaired = BTreeMap::new();
        // A lost coordinator must keep no topic closed, so the offsets give way to the other steps and to a new command.
        if set.topics.iter().all(|(topic, steps)| *steps == pending[topic].steps) {
            tokio::select! {
                biased;
                result = Box::pin(group_offsets::stops::finish(&mut set, &mut repaired)) => results.push(result),
                true = records_change(context, &applied.catalog) => {}
            }
        }
        let mut actions = Vec::new();
        for (topic, before) in &pending {
            let Some(steps) = set.topics.remove(topic).filter(|steps| *steps != before.steps) else {
                continue;
            };
            actions.push(Action::AdvanceUnfinished {
                mirror: context.key(topic),
                revision: before.revision,
                steps,
                repaired_groups: repaired.remove(topic).unwrap_or_default(),
            });
        }
        self.attempt = if actions.is_empty() { attempt + 1 } else { 0 };
        record::submit(context, actions).await;
        let problem =
            |wait: Wait| Problem::of_link(ProblemKind::Failed, format!("a stopped topic waits for {wait}"));
        results.into_iter().filter_map(Result::err).map(problem).collect()
    }
}

impl StopFinisher {
    /// Adds the topics that still have their id to the set. A topic that is gone enters it without steps.
    async fn find_topics(&mut self, pending: &Pending, set: &mut FinishSet<'_>) -> Result<(), Wait> {
        let names: Vec<&str> = pending.keys().map(|name| &**name).collect();
        let metadata = set.context.clusters.destination().metadata(Some(&names)).await;
        let metadata = metadata.map_err(|error| Wait::for_cluster(Side::Destination, error))?;
        let mut gone_before = std::mem::take(&mut self.gone_since);
        let mut result = Ok(());
        for (name, stop) in pending {
            match metadata.topics.get(&**name) {
                Some(Ok(found)) if stop.topic_id.may_match(found.topic_id.as_bytes()) => {
                    set.topics.insert(name.clone(), stop.steps.clone());
                }
                Some(Ok(_) | Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)) | None => {
                    let since = gone_before.remove(name).unwrap_or_else(Instant::now);
                    self.gone_since.insert(name.clone(), since);
                    if since.elapsed() >= GONE_AFTER {
                        tracing::info!(topic = %name, "the stopped topic was deleted, so its stop owes it nothing");
                        set.topics.insert(name.clone(), Unfinished::default());
                    }
                }
                Some(Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED)) => {
                    let mut steps = stop.steps.clone();
                    steps.set_refusals(Some(
                        "the destination hides the topic from Lockstep: grant DESCRIBE on it".into(),
                    ));
                    set.topics.insert(name.clone(), steps);
                }
                Some(Err(code)) => {
                    let cause = Unreadable::Refused(*code);
                    result = Err(Wait::Topic { side: Side::Destination, name: name.clone(), cause });
                }
            }
        }
        result
    }
}

/// The gate closes when a record changes, for example because its topic has become a mirror again.
fn gate(context: &LinkContext, pending: Pending) -> Gate {
    context.permit(move |catalog, link| {
        let revision = |topic: &Arc<str>| catalog.unfinished_stop(&link.key(topic)).map(|stop| stop.revision);
        pending.iter().all(|(topic, stop)| revision(topic) == Some(stop.revision))
    })
}

/// Waits until the link's records differ from those in `before`. Returns false if consensus stops.
async fn records_change(context: &LinkContext, before: &Catalog) -> bool {
    let link = &context.link;
    let has_changed = |now: &Arc<Applied>| now.catalog.unfinished.get(link) != before.unfinished.get(link);
    context.catalog.watch().wait_for(has_changed).await.is_ok()
}
