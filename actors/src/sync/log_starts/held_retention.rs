//! Applies a held `retention.bytes` or `retention.ms` in place of the brokers, but never beyond the source's log start (ADR 16).
//!
//! As with the brokers' retention, no consumer group holds a trim back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::{Catalog, Link, MirrorTopic};
use consensus::Applied;
use data_path::clusters::log_sizes::{self, TIERED};
use data_path::config::topic::{self, POLICY, Values, age_limit, size_limit};
use data_path::status::problem::Problem;
use kafka::api::fetch::TopicPartition;
use kafka::api::topics;
use tokio::time::Instant;

use super::{PartitionOffsets, TRIMS_PER_REQUEST, Trim, read_offsets, trim};
use crate::sync::context::LinkContext;
use crate::sync::group_offsets::requests::read;
use crate::sync::is_synced_by;
use crate::sync::problems::{self, Request};
use crate::sync::runner::{LinkTask, Schedule};
use crate::sync::side::Side;
use crate::sync::topic_configs::TOPICS_PER_REQUEST;

const INTERVAL: Duration = Duration::from_secs(30);
/// Brokers free the trimmed segments at their next retention check, which by default comes every five minutes.
const FREED_WITHIN: Duration = Duration::from_secs(360);

/// The size of a log, and the offset from which its segments hold that many bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Measure {
    from: i64,
    bytes: i64,
    /// The time at which the log started at `from`.
    since: Instant,
}

impl Measure {
    /// A trim frees no byte until the broker deletes a segment. Until then, the size still counts from the earlier start.
    /// New records can hide that deletion, so it is assumed after [`FREED_WITHIN`].
    fn renewed(earlier: Option<Self>, start: i64, bytes: i64, now: Instant) -> Self {
        let fresh = Self { from: start, bytes, since: now };
        let unfreed =
            earlier.filter(|was| was.from < start && was.bytes <= bytes && now < was.since + FREED_WITHIN);
        unfreed.map_or(fresh, |earlier| Self { bytes, ..earlier })
    }

    /// Returns the offset after which `limit` bytes remain, if all offsets up to `end` are equally large.
    fn first_kept(self, end: i64, limit: i64) -> i64 {
        let offsets = i128::from(end - self.from) * i128::from(limit.min(self.bytes));
        if self.bytes == 0 { self.from } else { end - (offsets / i128::from(self.bytes)) as i64 }
    }
}

#[derive(Default)]
pub struct HeldRetention {
    measures: BTreeMap<TopicPartition, Measure>,
}

impl LinkTask for HeldRetention {
    const NAME: &'static str = "HeldRetention";
    const IS_LISTED: bool = false;

    fn schedule(&mut self, context: &LinkContext, _: &Catalog, link: &Link) -> Schedule {
        if held_mirrors(context, link).next().is_some() { Schedule::Every(INTERVAL) } else { Schedule::Off }
    }

    async fn round(&mut self, context: &LinkContext, _: &Applied, link: &Arc<Link>) -> Vec<Problem> {
        let mut found = Vec::new();
        let result = self.apply(context, link, &mut found).await;
        found.extend(result.err());
        for problem in &mut found {
            problem.detail = format!("the retention cannot be applied, so mirrors grow: {}", problem.detail);
        }
        problems::merge(found)
    }
}

fn is_held(link: &Link, mirror: &MirrorTopic) -> bool {
    size_limit::held(link, mirror).or_else(|| age_limit::held(link, mirror)).is_some()
}

fn held_mirrors<'a>(context: &LinkContext, link: &'a Link) -> impl Iterator<Item = &'a Arc<MirrorTopic>> {
    let node = context.node;
    link.mirrors.values().filter(move |mirror| is_synced_by(link, mirror, node) && is_held(link, mirror))
}

impl HeldRetention {
    async fn apply(
        &mut self,
        context: &LinkContext,
        link: &Link,
        found: &mut Vec<Problem>,
    ) -> Result<(), Problem> {
        let held: Vec<Arc<MirrorTopic>> = held_mirrors(context, link).cloned().collect();
        let (source, destination) = (context.clusters.group_source(), context.clusters.group_destination());
        // Other tasks report a cluster or a topic that cannot be read, and its mirrors do not grow meanwhile.
        let Ok((at_source, metadata, mirrors, _)) = read::verify_topics(source, destination, &held).await
        else {
            return Ok(());
        };
        let mut behind = read_offsets(context, &mirrors, &at_source, &metadata, &mut Vec::new()).await;
        self.measures.retain(|at, _| link.mirrors.contains_key(&at.topic));
        behind.retain(|log| log.trim_offset(None).is_some());
        if behind.is_empty() {
            return Ok(());
        }
        let configs = read_configs(context, &behind).await?;
        let partitions = Vec::from_iter(behind.iter().map(|log| log.mirror.clone()));
        let sizes = log_sizes::read(destination, &metadata, partitions).await;
        // The log starts may have come from a topic that was recreated in the meantime.
        let Ok((_, _, same, _)) = read::verify_topics(source, destination, &held).await else {
            return Ok(());
        };
        let same: BTreeSet<&Arc<str>> = same.into_iter().map(|mirror| &mirror.name).collect();
        let mut by_leader: BTreeMap<i32, Vec<Trim<'_>>> = BTreeMap::new();
        for log in behind.iter().filter(|log| same.contains(&log.mirror.topic)) {
            let (Some(configs), Some(bytes)) = (configs.get(&*log.mirror.topic), sizes.get(&log.mirror))
            else {
                continue;
            };
            let topic = metadata.topics.get(&*log.mirror.topic).and_then(|topic| topic.as_ref().ok());
            if let Some(to) = self.trim_offset(link, log, configs, *bytes)
                && let Some(leader) =
                    topic.and_then(|topic| topic.partitions.get(&log.mirror.partition)?.leader)
            {
                by_leader.entry(leader).or_default().push(Trim { log, to });
            }
        }
        for (leader, trims) in &by_leader {
            for trims in trims.chunks(TRIMS_PER_REQUEST) {
                found.extend(trim(context, *leader, trims, is_held).await);
            }
        }
        Ok(())
    }

    fn trim_offset(
        &mut self,
        link: &Link,
        log: &PartitionOffsets,
        configs: &Values,
        bytes: Option<i64>,
    ) -> Option<i64> {
        let is_lifted = |key: &str| {
            topic::can_trim(configs) && configs.get(key).is_some_and(|has| has == size_limit::UNLIMITED)
        };
        // A topic that was there before the mirror may have a history that its source never had.
        let is_past_history = log.source_start > log.topic.adopted_end(log.mirror.partition as u32);
        // Only the source knows how old a record without a timestamp is.
        if is_past_history && is_lifted(age_limit::KEY) && age_limit::held(link, &log.topic).is_some() {
            return log.trim_offset(None);
        }
        let limit = size_limit::held(link, &log.topic).filter(|_| is_lifted(size_limit::KEY))?;
        let Some(bytes) = bytes.filter(|_| configs.get(TIERED).is_none_or(|value| value != "true")) else {
            return log.trim_offset(None).filter(|_| is_past_history);
        };
        let measure =
            Measure::renewed(self.measures.get(&log.mirror).copied(), log.start, bytes, Instant::now());
        self.measures.insert(log.mirror.clone(), measure);
        log.trim_offset(Some(measure.first_kept(log.end, limit)))
    }
}

async fn read_configs(
    context: &LinkContext,
    logs: &[PartitionOffsets],
) -> Result<BTreeMap<String, Values>, Problem> {
    let names = Vec::from_iter(BTreeSet::from_iter(logs.iter().map(|log| &*log.mirror.topic)));
    let (keys, mut configs) = ([POLICY, age_limit::KEY, size_limit::KEY, TIERED], BTreeMap::new());
    for names in names.chunks(TOPICS_PER_REQUEST) {
        let described = topics::topics_configs(context.clusters.group_destination(), names, &keys).await;
        let described =
            described.map_err(|error| problems::of_request(Side::Destination, Request::Other, &error))?;
        configs.extend(described.into_iter().filter_map(|(name, of)| Some((name, topic::values(&of.ok()?)))));
    }
    Ok(configs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_that_the_broker_has_not_freed_are_not_trimmed_twice() {
        let now = Instant::now();
        let first = Measure::renewed(None, 0, 4_000, now);
        assert_eq!([1_000, 4_000, 9_000].map(|limit| first.first_kept(400, limit)), [300, 0, 0]);
        let next =
            |bytes, after| Measure::renewed(Some(first), 300, bytes, now + after).first_kept(400, 1_000);
        assert_eq!(
            [next(4_000, INTERVAL), next(2_000, INTERVAL), next(4_000, FREED_WITHIN)],
            [300, 350, 375]
        );
    }
}
