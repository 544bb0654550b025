//! Reports the producers and groups that still use the source topics of stopped mirrors. Clients do not leave a
//! cluster that responds, and nothing copies what they do there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api_model::limits::MESSAGE_NAMES_MAX;
use catalog::risks::{ObservedRisk, RiskChange, RiskKind};
use catalog::{Catalog, Link, MirrorStatus, MirrorTopic};
use consensus::Applied;
use data_path::clusters::high_watermarks::{self, TopicEnds};
use data_path::clusters::partition_leaders;
use data_path::status::problem::{Problem, ProblemKind};
use kafka::Client;
use kafka::api::producers::{self, ProducerState};
use tokio::time::Instant;

use crate::sync::context::LinkContext;
use crate::sync::group_offsets::stops::consumers_among;
use crate::sync::runner::{LinkTask, Schedule};

/// The task is listed only while it cannot read the source.
const TASK: &str = "SourceActivity";
const INTERVAL: Duration = Duration::from_secs(10);
/// A topic counts as written to for this long after its log has grown.
const ACTIVE_FOR: Duration = Duration::from_secs(60);

/// The last high watermarks of the source topics, and the partition and time of each topic's last growth.
#[derive(Default)]
struct Growth {
    ends: TopicEnds,
    grown: BTreeMap<Arc<str>, (i32, Instant)>,
}

impl Growth {
    fn update(&mut self, stopped: &[&MirrorTopic], ends: TopicEnds, now: Instant) {
        self.grown.retain(|topic, (_, at)| now < *at + ACTIVE_FOR && ends.contains_key(topic));
        for topic in stopped.iter().map(|mirror| &mirror.source_topic) {
            let Some((before, after)) = self.ends.get(topic).zip(ends.get(topic)) else { continue };
            let before = before.iter().chain(std::iter::repeat(&0));
            if let Some(partition) = before.zip(after).position(|(before, after)| after > before) {
                self.grown.insert(topic.clone(), (partition as i32, now));
            }
        }
        self.ends = ends;
    }
}

fn stopped(link: &Link) -> impl Iterator<Item = &MirrorTopic> {
    link.mirrors.values().map(|mirror| &**mirror).filter(|mirror| mirror.status == MirrorStatus::Stopped)
}

/// Returns true if only waves have consumers at the source, and each of those groups also reads a topic that has not moved.
fn await_later_waves(link: &Link, consumers: &BTreeMap<Arc<str>, BTreeSet<String>>) -> bool {
    let running = link.mirrors.values().filter(|mirror| mirror.status != MirrorStatus::Stopped);
    let staying: BTreeSet<&String> =
        running.filter_map(|mirror| consumers.get(&mirror.source_topic)).flatten().collect();
    stopped(link).all(|mirror| {
        let mut groups = consumers.get(&mirror.source_topic).into_iter().flatten();
        groups.all(|group| mirror.is_promoted_in_wave() && staying.contains(group))
    })
}

#[derive(Default)]
pub(crate) struct SourceWatch {
    /// `None` until the first round on this node.
    growth: Option<Growth>,
}

impl LinkTask for SourceWatch {
    const NAME: &'static str = TASK;
    const IS_LISTED: bool = false;

    fn schedule(&mut self, context: &LinkContext, _: &Catalog, link: &Link) -> Schedule {
        let has_work = link.risks.contains_key(&RiskKind::ActiveAtSource) || stopped(link).next().is_some();
        if has_work && context.manages(link) {
            return if self.growth.is_some() { Schedule::After(INTERVAL) } else { Schedule::Now };
        }
        self.growth = None;
        Schedule::Off
    }

    async fn round(&mut self, context: &LinkContext, _: &Applied, link: &Arc<Link>) -> Vec<Problem> {
        let (risk, failure) = Box::pin(observe(context, link, self.growth.get_or_insert_default())).await;
        let change = RiskChange::of_link(RiskKind::ActiveAtSource, risk);
        if let Err(error) = context.catalog.record_risks(&link.id, vec![change]).await {
            tracing::debug!(%error, "{TASK}: the active clients are not recorded yet");
        }
        let remark = failure.map(|why| format!("clients that remain at the source may go unreported: {why}"));
        Vec::from_iter(remark.map(|remark| Problem::of_link(ProblemKind::Remark, remark)))
    }
}

/// Returns the risk, and the reason why it may be incomplete.
async fn observe(
    context: &LinkContext,
    link: &Link,
    growth: &mut Growth,
) -> (Option<ObservedRisk>, Option<String>) {
    let stopped: Vec<_> = stopped(link).collect();
    if stopped.is_empty() || link.is_paused() {
        return (None, None);
    }
    let source = context.clusters.group_source();
    let topics = stopped.iter().map(|mirror| (mirror.source_topic.clone(), mirror.source_topic_id)).collect();
    match high_watermarks::of_topics(source, topics).await {
        Ok(ends) => growth.update(&stopped, ends, Instant::now()),
        Err(error) => return (None, Some(error.to_string())),
    }
    let consumers = consumers_among(source, |_| true).await;
    let problem = consumers.as_ref().err().cloned();
    let mut consumers = consumers.unwrap_or_default();
    let is_planned = growth.grown.is_empty() && await_later_waves(link, &consumers);
    consumers.retain(|topic, _| growth.ends.contains_key(topic));
    let mut sentences = Vec::new();
    if !growth.grown.is_empty() {
        // The risk's message starts with all its topics.
        let place = match consumers.keys().all(|topic| growth.grown.contains_key(topic)) {
            true => String::new(),
            false => {
                format!(" to {}", api_model::text::named("topic", growth.grown.keys(), MESSAGE_NAMES_MAX))
            }
        };
        let ids = producer_ids(context, growth).await;
        let ids = if ids.is_empty() {
            String::new()
        } else {
            format!(" (among them the producer ids {})", ids.join(", "))
        };
        sentences.push(format!(
            "producers{ids} still write{place} at the source, and those records are not mirrored"
        ));
    }
    if !consumers.is_empty() {
        let sentence = if is_planned {
            "groups stay at the source for a later wave, and get no new records of these topics until they move"
        } else {
            "groups still have members at the source, and their commits are not synced"
        };
        sentences.push(sentence.to_owned());
    }
    let risk = (!sentences.is_empty()).then(|| ObservedRisk {
        topics: growth.grown.keys().chain(consumers.keys()).collect(),
        groups: consumers.values().flatten().collect(),
        is_chosen: is_planned,
        ..ObservedRisk::new(sentences.join("; "))
    });
    (risk, problem)
}

/// Returns the latest producer of a grown partition of each of the first topics. Brokers know only idempotent producers.
async fn producer_ids(context: &LinkContext, growth: &Growth) -> Vec<String> {
    let (source, mut ids) = (context.clusters.group_source(), BTreeSet::new());
    let since_ms = context.clusters.now_ms() - (ACTIVE_FOR + INTERVAL).as_millis() as i64;
    for (topic, (partition, _)) in growth.grown.iter().take(MESSAGE_NAMES_MAX) {
        let latest = latest_producer(source, topic, *partition);
        ids.extend(
            latest
                .await
                .filter(|producer| producer.last_timestamp_ms >= since_ms)
                .map(|producer| producer.producer_id),
        );
    }
    ids.iter().map(ToString::to_string).collect()
}

pub(crate) async fn latest_producer(client: &Client, topic: &str, partition: i32) -> Option<ProducerState> {
    let leader = partition_leaders::topic(client, topic).await.ok()?.partitions.get(&partition)?.leader?;
    let found =
        producers::describe_producers(&client.control(leader).await.ok()?, topic, partition).await.ok()?;
    found.into_iter().max_by_key(|producer| producer.last_timestamp_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_is_active_from_its_growth_until_it_has_been_quiet_for_a_minute() {
        let mirror = MirrorTopic { source_topic: "t".into(), ..Default::default() };
        let (mut growth, start) = (Growth::default(), Instant::now());
        let mut grown = |ends: &[i64], seconds| {
            growth.update(
                &[&mirror],
                [("t".into(), ends.to_vec())].into(),
                start + Duration::from_secs(seconds),
            );
            growth.grown.get("t").map(|(partition, _)| *partition)
        };
        assert_eq!(grown(&[7], 0), None);
        assert_eq!(grown(&[7, 1], 10), Some(1));
        assert_eq!(grown(&[7, 1], 69), Some(1));
        assert_eq!(grown(&[7, 1], 70), None);
    }
}
