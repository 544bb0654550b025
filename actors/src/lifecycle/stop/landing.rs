//! Lands the topics of a failover on the link's cut (ADR 26). Their partitions append the records. This loop checks them,
//! commits the offsets and reports the result. One topic's defect is that of the whole link.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::cuts::Verdict;
use catalog::{Action, MirrorTopic, NodeId};
use data_path::clusters::link_clusters::LinkClusters;
use data_path::clusters::log::idle_tail::CONCURRENT_COMPARISONS_MAX;
use data_path::clusters::log::reader::CommittedRecordReader;
use data_path::clusters::log::topic_partition;
use data_path::clusters::log_offsets::{self, OffsetKind, Readings, Unreadable};
use data_path::staging::tail;
use data_path::status::waits::Awaits;
use data_path::support::concurrency;
use settings::link_keys::CUT_TIMEOUT_MS;
use tokio::time::{Instant, sleep};

use super::{is_stopped_by, record, stop_gate};
use crate::sync::context::LinkContext;
use crate::sync::group_offsets::stops::cut::commit_sealed;
use crate::sync::side::Side;
use crate::sync::wait::Wait;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The reason why a topic can never match the cut, if there is one.
type Defect = Option<String>;

/// Returns true if `node` must find out whether the mirror matches the cut.
pub(crate) fn is_due(mirror: &MirrorTopic, node: NodeId) -> bool {
    is_stopped_by(mirror, node) && mirror.is_landing() && mirror.cut.verdict.is_none()
}

struct Landing<'a> {
    context: &'a LinkContext,
    waits: BTreeMap<Arc<str>, Wait>,
}

/// Runs until the caller drops the future.
pub(crate) async fn run(context: LinkContext) {
    context.clusters.probe_source();
    let mut landing = Landing { context: &context, waits: BTreeMap::new() };
    loop {
        tokio::select! {
            biased;
            () = Box::pin(landing.repeat_passes()) => {}
            () = time_limit(&context) => {}
        }
        let mut results = Vec::new();
        for mirror in due(&context) {
            let wait = landing.waits.remove(&mirror.name).unwrap_or(Wait::Step("the destination to respond"));
            let defect = format!("topic '{}' still waited for {wait} after {CUT_TIMEOUT_MS}", mirror.name);
            results.extend(landed(&context, &mirror, Some(defect)));
        }
        record::submit(&context, results).await;
        sleep(POLL_INTERVAL).await;
    }
}

fn due(context: &LinkContext) -> Vec<Arc<MirrorTopic>> {
    let link = context.applied_link().unwrap_or_default();
    link.mirrors.values().filter(|mirror| is_due(mirror, context.node)).cloned().collect()
}

/// Returns at the time limit, which an operator can change meanwhile. The limit counts from the request, unless
/// that node's clock is ahead.
async fn time_limit(context: &LinkContext) {
    let requested_at_ms =
        due(context).iter().filter_map(|mirror| Some(mirror.stop.as_ref()?.requested_at_ms)).max();
    let used_ms = requested_at_ms.map_or(0, |at_ms| (context.clusters.now_ms() - at_ms).max(0));
    let used = Duration::from_millis(used_ms as u64);
    let started = Instant::now();
    while started.elapsed() + used
        < CUT_TIMEOUT_MS.duration(&context.applied_link().unwrap_or_default().configs)
    {
        sleep(POLL_INTERVAL).await;
    }
}

fn landed(context: &LinkContext, mirror: &MirrorTopic, defect: Defect) -> Option<Action> {
    let topic = &mirror.name;
    match &defect {
        Some(defect) => tracing::warn!(%topic, "the failover is not consistent, because {defect}"),
        None => tracing::info!(%topic, "the topic has the records and offsets of the cut"),
    }
    Some(Action::MirrorLanded {
        mirror: context.key(topic),
        producer: mirror.producer?,
        problem: defect.map(Into::into),
    })
}

impl Landing<'_> {
    async fn repeat_passes(&mut self) {
        loop {
            let mut behind = due(self.context);
            for mirror in &behind {
                if !self.waits.contains_key(&mirror.name) {
                    self.show(mirror, Wait::Step("the destination to respond"));
                }
            }
            behind.retain(|mirror| !mirror.cut.has_records);
            if let Err(wait) = self.check_records(&behind).await {
                behind.iter().for_each(|mirror| self.show(mirror, wait.clone()));
            }
            let mut complete = due(self.context);
            complete.retain(|mirror| mirror.cut.has_records);
            match self.commit_offsets(&complete).await {
                Ok(defect) => {
                    let results =
                        complete.iter().filter_map(|mirror| landed(self.context, mirror, defect.clone()));
                    record::submit(self.context, results.collect()).await;
                }
                Err(wait) => complete.iter().for_each(|mirror| self.show(mirror, wait.clone())),
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn show(&mut self, mirror: &MirrorTopic, wait: Wait) {
        self.context.registry.set_stop_wait(
            &self.context.key(&mirror.name),
            wait.to_string(),
            Awaits::Destination,
        );
        self.waits.insert(mirror.name.clone(), wait);
    }

    /// Records which of these mirrors have the cut's records, and which never will.
    async fn check_records(&mut self, mirrors: &[Arc<MirrorTopic>]) -> Result<(), Wait> {
        if mirrors.is_empty() {
            return Ok(());
        }
        let context = self.context;
        let client = context.clusters.destination();
        let topics =
            mirrors.iter().map(|mirror| (mirror.name.clone(), mirror.destination_topic_id)).collect();
        let read = tokio::try_join!(
            log_offsets::read(client, &topics, OffsetKind::LogStart),
            log_offsets::read(client, &topics, OffsetKind::HighWatermark),
        );
        let (starts, ends) = &read.map_err(|error| Wait::for_cluster(Side::Destination, error))?;
        let mut checks = Vec::new();
        for mirror in mirrors {
            checks.push(async move { (mirror, check_topic(&context.clusters, mirror, starts, ends).await) });
        }
        let mut actions = Vec::new();
        for (mirror, result) in concurrency::join_unordered(CONCURRENT_COMPARISONS_MAX, checks).await {
            let Some(producer) = mirror.producer else { continue };
            match result {
                Ok(None) => {
                    actions.push(Action::MirrorReachedCut { mirror: context.key(&mirror.name), producer })
                }
                Ok(defect) => actions.extend(landed(context, mirror, defect)),
                Err(wait) => self.show(mirror, wait),
            }
        }
        record::submit(context, actions).await;
        Ok(())
    }

    async fn commit_offsets(&self, mirrors: &[Arc<MirrorTopic>]) -> Result<Defect, Wait> {
        if mirrors.is_empty() {
            return Ok(None);
        }
        let context = self.context;
        let link = context.applied_link().unwrap_or_default();
        // With the cut's offsets, a group would skip the work whose results another topic lacks.
        if let Some(behind) = link.held_mirrors().find(|other| !other.cut.has_records) {
            return match &behind.cut.verdict {
                Some(Verdict::Inconsistent(defect)) => Ok(Some(defect.to_string())),
                _ => Err(Wait::OtherTopicBehindCut(behind.name.clone())),
            };
        }
        // The sync starts no commit for a landing mirror, but one of its earlier commits could still replace the cut's.
        drop(context.locks.sync_writes().write().await);
        let has_groups =
            mirrors.iter().flat_map(|mirror| &mirror.cut.sealed).any(|sealed| !sealed.offsets.is_empty());
        if has_groups && context.locks.has_commits_in_doubt(&link) {
            return Err(Wait::Step("the requests of an earlier offset sync to expire"));
        }
        let gate = stop_gate(context, mirrors.to_vec());
        commit_sealed(context, &link, mirrors, gate).await.map_err(Wait::CutOffsets)
    }
}

async fn check_topic(
    clusters: &LinkClusters,
    mirror: &MirrorTopic,
    starts: &Readings,
    ends: &Readings,
) -> Result<Defect, Wait> {
    let client = clusters.destination();
    let name = &mirror.name;
    let unreadable = |error: &dyn std::fmt::Display| Wait::CutRecords(error.to_string());
    if let Some((index, failure)) = mirror.first_failure() {
        return Ok(Some(format!("{name}[{index}] has failed with {}", failure.error.name())));
    }
    if matches!(ends[name], Err(Unreadable::Recreated)) {
        return Ok(Some(format!("topic '{name}' was recreated at the destination")));
    }
    let starts = starts[name].as_ref().map_err(|cause| unreadable(cause))?;
    let ends = ends[name].as_ref().map_err(|cause| unreadable(cause))?;
    let topic = &ends.metadata;
    let sealed = mirror.cut.sealed.clone().unwrap_or_default();
    let mut logs = Vec::new();
    for (partition, cut) in (0u32..).zip(&sealed.partitions) {
        match starts.offsets.get(&partition).zip(ends.offsets.get(&partition)) {
            Some((start, end)) if *end >= cut.end => logs.push(*start..*end),
            log => return Err(Wait::BehindCut { partition, found: log.map(|(_, end)| *end), cut: cut.end }),
        }
    }
    for ((index, cut), log) in (0u32..).zip(&sealed.partitions).zip(logs) {
        // A writer that did not keep to the limit would have appended the first record that is left out.
        let first =
            cut.left_out.first().filter(|first| first.start >= log.start).cloned().unwrap_or_default();
        let mut reader =
            CommittedRecordReader::new("destination", client, topic, topic_partition(name, index), first);
        if log.end > cut.end || reader.next_record().await.map_err(|error| unreadable(&error))?.is_some() {
            return Ok(Some(format!(
                "{name}[{index}] has records from offset {} on that the cut lacks",
                cut.limit()
            )));
        }
        let leader = topic.partitions.get(&(index as i32)).and_then(|partition| partition.leader);
        let leader = client.control(leader.unwrap_or(-1)).await.map_err(|error| unreadable(&error))?;
        let compared = tail::difference(clusters, mirror, index, &leader, topic.topic_id, log.start..cut.end);
        if let Some(offset) = compared.await.map_err(|error| unreadable(&error))? {
            return Ok(Some(format!("{name}[{index}] differs from the cut at offset {offset}")));
        }
    }
    Ok(None)
}
