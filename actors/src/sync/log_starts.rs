//! The task `LogStartSync` (`log.start.offset.sync.enable`), which advances a mirror's log start when
//! retention or DeleteRecords has advanced the source's. With `repartition.purge.sync.enable` alone, it does so
//! only for the repartition topics of Kafka Streams.
//!
//! By default, only `purge_watch` trims the other topics. This task never trims:
//!
//! - what that watch has not examined yet, or delays;
//! - records that a consumer group at the destination has not consumed yet;
//! - a partition whose source deleted records before they were mirrored;
//! - a partition that has failed or is not being mirrored at the moment;
//! - a former source that has kept its log start at a reversal;
//! - a partition whose offsets could not be read.
//!
//! The link's manager runs the task, as it runs the topic config sync. `held_retention` shares its requests.

pub(crate) mod held_retention;
pub(crate) mod purge_watch;
mod purges;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::{Catalog, Link, MirrorStatus, MirrorTopic};
use consensus::Applied;
use data_path::clusters::log::topic_partition;
use data_path::clusters::log_offsets::{self, OffsetKind};
use data_path::config::log_starts::{follows, follows_all, is_enabled};
use data_path::config::topic;
use data_path::status::problem::{Problem, ProblemKind, Subject};
use data_path::status::registry::LOG_STARTS_TASK;
use kafka::api::fetch::TopicPartition;
use kafka::api::{offsets, topics};
use kafka::{Error, Metadata};

use crate::sync::context::LinkContext;
use crate::sync::group_offsets::requests::read;
use crate::sync::problems::{self, Request};
use crate::sync::runner::{LinkTask, Schedule};
use crate::sync::side::Side;
use crate::sync::topic_configs::TOPICS_PER_REQUEST;
use crate::sync::{SyncWriter, is_synced_by};

/// The task name that users see.
pub const TASK: &str = LOG_STARTS_TASK;

/// The interval between rounds. Brokers apply retention every five minutes
/// (`log.retention.check.interval.ms`), but DeleteRecords can come at any time.
const SYNC_INTERVAL: Duration = Duration::from_secs(5);
/// The default of `repartition.purge.interval.ms` in Kafka Streams.
const PURGE_INTERVAL: Duration = Duration::from_secs(30);
/// This many partitions with different names make a request of at most 270 KB.
const TRIMS_PER_REQUEST: usize = 1_000;
/// A trim needs the offsets of all groups. The next round waits a second longer for every this many groups.
const GROUPS_PER_SECOND: usize = 2_500;

#[derive(Default)]
pub struct LogStartSync {
    /// The further pause after a round that has read many groups.
    pause: Duration,
}

impl LinkTask for LogStartSync {
    const NAME: &'static str = TASK;

    fn schedule(&mut self, _: &LinkContext, _: &Catalog, link: &Link) -> Schedule {
        if follows_all(&link.configs) {
            Schedule::After(SYNC_INTERVAL + self.pause)
        } else if is_enabled(&link.configs) {
            Schedule::Every(PURGE_INTERVAL + self.pause)
        } else {
            Schedule::Off
        }
    }

    async fn round(&mut self, context: &LinkContext, _: &Applied, link: &Arc<Link>) -> Vec<Problem> {
        self.pause = Duration::ZERO;
        let mut problems = problems::merge(trim_mirrors(context, link, &mut self.pause).await);
        if !follows_all(&link.configs) {
            // A purge that is not followed costs only disk space, so it must not lower the link's protection.
            for problem in problems.iter_mut().filter(|problem| problem.is_error()) {
                problem.kind = ProblemKind::PurgesNotFollowed;
            }
        }
        problems
    }
}

async fn trim_mirrors(context: &LinkContext, link: &Link, pause: &mut Duration) -> Vec<Problem> {
    let mut found = Vec::new();
    let managed = link.mirrors.values().filter(|mirror| is_synced_by(link, mirror, context.node));
    let own_mirrors: Vec<Arc<MirrorTopic>> =
        managed.filter(|mirror| follows(link, mirror)).cloned().collect();
    if own_mirrors.is_empty() {
        return found;
    }
    let applied = context.catalog.applied();
    let capabilities = applied.catalog.capabilities_of(&link.destination_cluster_id);
    if let Some(remark) = capabilities.explain("the destination", catalog::Capability::DeleteRecords) {
        found.push(Problem::of_link(ProblemKind::Remark, remark));
        return found;
    }
    let (source, destination, mirrors, errors) = match read::verify_topics(
        context.clusters.group_source(),
        context.clusters.group_destination(),
        &own_mirrors,
    )
    .await
    {
        Ok(topics) => topics,
        Err(error) => {
            found.push(error);
            return found;
        }
    };
    found.extend(errors);
    let starts = read_offsets(context, &mirrors, &source, &destination, &mut found).await;
    let behind: Vec<PartitionOffsets> =
        starts.into_iter().filter(|log| log.trim_offset(None).is_some()).collect();
    let behind = if behind.is_empty() { behind } else { keep_trimmable(context, behind, &mut found).await };
    if behind.is_empty() {
        return found;
    }
    // The topic ids are checked again, because the log starts may have come from a topic that was
    // recreated in the meantime.
    let same = match read::verify_topics(
        context.clusters.group_source(),
        context.clusters.group_destination(),
        &own_mirrors,
    )
    .await
    {
        Ok((_, _, same, _)) => same.into_iter().map(|mirror| &mirror.name).collect::<BTreeSet<_>>(),
        Err(error) => {
            found.push(error);
            return found;
        }
    };
    let groups =
        read::groups(Side::Destination, context.clusters.group_destination(), &destination, |_| true).await;
    *pause = Duration::from_secs((groups.listed.len() / GROUPS_PER_SECOND) as u64);
    if !groups.is_complete || !groups.errors.is_empty() {
        found.extend(groups.errors);
        found.push(Problem::of_link(
            ProblemKind::Remark,
            "no log is trimmed until the committed offsets of every group at the destination are known",
        ));
        return found;
    }
    let lowest = lowest_committed_offsets(groups.positions.iter().flat_map(|(group, offsets)| {
        offsets.iter().map(move |(at, position)| (at, position.offset, group.as_str()))
    }));
    let mut by_leader: BTreeMap<i32, Vec<Trim<'_>>> = BTreeMap::new();
    let mut remarks = Vec::new();
    for log in behind.iter().filter(|log| same.contains(&log.mirror.topic)) {
        let held_by = lowest.get(&log.mirror).filter(|(offset, _)| *offset < log.source_start);
        if let Some((offset, group)) = held_by {
            let at = &log.mirror;
            let remark = format!(
                "partition {} keeps its records from offset {offset} on, which is the committed offset \
                     of group '{group}'; the source's log starts at {}",
                at.partition, log.source_start
            );
            remarks.push(Problem::of_topic(ProblemKind::Remark, &at.topic, remark));
        }
        let topic = destination.topics.get(&*log.mirror.topic).and_then(|topic| topic.as_ref().ok());
        // If the partition has no leader, the next round tries again.
        if let Some(to) = log.trim_offset(held_by.map(|(offset, _)| *offset))
            && let Some(leader) = topic.and_then(|topic| topic.partitions.get(&log.mirror.partition)?.leader)
        {
            by_leader.entry(leader).or_default().push(Trim { log, to });
        }
    }
    problems::add_first_remarks(&mut found, remarks);
    for (leader, trims) in &by_leader {
        for trims in trims.chunks(TRIMS_PER_REQUEST) {
            found.extend(trim(context, *leader, trims, follows).await);
        }
    }
    found
}

/// Returns the logs whose topic's current cleanup policy allows a trim. The policy may have changed with
/// the source's since the mirror was created.
async fn keep_trimmable(
    context: &LinkContext,
    behind: Vec<PartitionOffsets>,
    found: &mut Vec<Problem>,
) -> Vec<PartitionOffsets> {
    const POLICY: &str = "cleanup.policy";
    let names: BTreeSet<&str> = behind.iter().map(|log| &*log.mirror.topic).collect();
    let (names, mut described): (Vec<&str>, _) = (names.into_iter().collect(), BTreeMap::new());
    for some in names.chunks(TOPICS_PER_REQUEST) {
        match topics::topics_configs(context.clusters.group_destination(), some, &[POLICY]).await {
            Ok(some) => described.extend(some),
            Err(error) => {
                found.push(problems::of_request(Side::Destination, Request::DeleteRecords, &error));
                return Vec::new();
            }
        }
    }
    // From Kafka 4.2 on, brokers also trim a topic with an empty policy. The refusal of an older one is reported.
    let allows = |configs: &topic::Values| topic::can_trim(configs) || !topic::is_compacted(configs);
    let can_trim = |log: &PartitionOffsets| match described.get(&*log.mirror.topic) {
        Some(Ok(configs)) => allows(&topic::values(configs)),
        _ => allows(&log.topic.configs),
    };
    behind.into_iter().filter(can_trim).collect()
}

/// Reads the source's log start, as far as it may be followed now, and the mirror's log start and high watermark of each
/// partition. A partition that cannot be read is omitted.
async fn read_offsets(
    context: &LinkContext,
    mirrors: &[&Arc<MirrorTopic>],
    source: &Metadata,
    destination: &Metadata,
    errors: &mut Vec<Problem>,
) -> Vec<PartitionOffsets> {
    let partitions_of = |mirror: &Arc<MirrorTopic>| {
        let mirror = mirror.clone();
        let partitions: Vec<u32> =
            (0..mirror.partitions.len() as u32).filter(|p| may_trim(&mirror, *p)).collect();
        partitions.into_iter().map(move |partition| {
            (
                topic_partition(&mirror.source_topic, partition),
                topic_partition(&mirror.name, partition),
                mirror.clone(),
            )
        })
    };
    let wanted: Vec<_> = mirrors.iter().flat_map(|mirror| partitions_of(mirror)).collect();
    let at_source: BTreeSet<&TopicPartition> = wanted.iter().map(|(source, ..)| source).collect();
    let at_destination: BTreeSet<&TopicPartition> = wanted.iter().map(|(_, mirror, _)| mirror).collect();
    let (source_starts, starts, ends) = tokio::join!(
        log_offsets::list(context.clusters.source(), source, &at_source, OffsetKind::LogStart),
        log_offsets::list(context.clusters.destination(), destination, &at_destination, OffsetKind::LogStart),
        log_offsets::list(
            context.clusters.destination(),
            destination,
            &at_destination,
            OffsetKind::HighWatermark
        )
    );
    let mut known = |side: Side, (found, failures): (BTreeMap<TopicPartition, i64>, Vec<Arc<Error>>)| {
        failures.iter().for_each(|error| errors.push(problems::of_request(side, Request::Read, &**error)));
        found
    };
    let known_starts = known(Side::Source, source_starts);
    let (starts, ends) = (known(Side::Destination, starts), known(Side::Destination, ends));
    let link = context.applied_link();
    let log = |(source, mirror, topic): (TopicPartition, TopicPartition, Arc<MirrorTopic>)| {
        let (source_start, start, end) =
            (*known_starts.get(&source)?, *starts.get(&mirror)?, *ends.get(&mirror)?);
        let is_watched = link.as_ref().is_none_or(|link| purge_watch::is_watched(link, &topic));
        let cleared = context.locks.cleared_starts.lock().get(&mirror).copied().unwrap_or(0);
        // A source that has deleted unmirrored records still keeps the partition from every trim.
        let source_start =
            if is_watched && source_start <= end { source_start.min(cleared) } else { source_start };
        Some(PartitionOffsets { topic, mirror, source_start, start, end })
    };
    wanted.into_iter().filter_map(log).collect()
}

struct Trim<'a> {
    log: &'a PartitionOffsets,
    to: i64,
}

/// Trims logs of one partition leader with one request, if all their mirrors still satisfy `follows`.
async fn trim(
    context: &LinkContext,
    leader: i32,
    trims: &[Trim<'_>],
    follows: fn(&Link, &MirrorTopic) -> bool,
) -> Vec<Problem> {
    let writer = SyncWriter::Sync(context.clone());
    let _write_guard = writer.write_guard(&context.locks).await;
    let log_starts: Vec<_> = trims.iter().map(|trim| (trim.log.mirror.clone(), trim.to)).collect();
    let wanted = log_starts.clone();
    let is_wanted = move |link: &Link| {
        wanted.iter().all(|(at, _)| {
            let mirror = link.mirrors.get(&at.topic);
            mirror.is_some_and(|mirror| follows(link, mirror) && may_trim(mirror, at.partition as u32))
        })
    };
    let producers = trims.iter().map(|trim| (trim.log.topic.name.clone(), trim.log.topic.producer)).collect();
    let gate = writer.gate(producers, is_wanted);
    let done = async {
        let connection = context.clusters.destination().control(leader).await?;
        offsets::delete_records_of(&connection, &log_starts, Some(gate)).await
    };
    let results = done.await.unwrap_or_else(|error| vec![Err(error); trims.len()]);
    let mut errors = Vec::new();
    for (Trim { log, to }, result) in trims.iter().zip(results) {
        let TopicPartition { topic, partition } = &log.mirror;
        match result {
            // Kafka Streams purges every partition twice a minute.
            Ok(()) if log.topic.is_repartition_topic() => {
                tracing::debug!(%topic, partition, from = log.start, to, "{TASK}: followed a purge");
            }
            Ok(())
                if [topic::size_limit::KEY, topic::age_limit::KEY]
                    .iter()
                    .any(|key| log.topic.replaced_configs.contains_key(*key)) =>
            {
                tracing::debug!(%topic, partition, from = log.start, to, "trimmed a log whose retention is held");
            }
            Ok(()) => {
                tracing::info!(%topic, partition, from = log.start, to, "{TASK}: trimmed the log to follow the source's log start");
            }
            // The gate is closed: this node may not write to one of the topics at the moment.
            Err(Error::NotSent { .. }) => {}
            Err(error) => {
                let problem = problems::of_request(Side::Destination, Request::DeleteRecords, &error);
                errors.push(problem.about(Subject::Topic(topic.clone())));
            }
        }
    }
    errors
}

/// Returns true if the partition may be trimmed: it is being mirrored, it has not failed, and its
/// prefix is settled.
fn may_trim(mirror: &MirrorTopic, partition: u32) -> bool {
    let is_mirrored = matches!(mirror.status, MirrorStatus::Active | MirrorStatus::Failed);
    let found = mirror.partitions.get(partition as usize);
    is_mirrored && found.is_some_and(|p| p.failure.is_none() && p.prefix.is_none_or(|prefix| prefix.settled))
}

/// The offsets of one mirror partition, and the log start of its source.
#[derive(Clone)]
struct PartitionOffsets {
    topic: Arc<MirrorTopic>,
    mirror: TopicPartition,
    source_start: i64,
    start: i64,
    /// The mirror's high watermark.
    end: i64,
}

impl PartitionOffsets {
    /// Returns the offset to trim to, if any. The result is never above `lowest_committed`, the lowest
    /// committed offset of any group.
    fn trim_offset(&self, lowest_committed: Option<i64>) -> Option<i64> {
        // The source deleted records before they were mirrored. The mirror keeps its records, because the
        // source cannot provide them again.
        if self.source_start > self.end {
            return None;
        }
        let to = lowest_committed.map_or(self.source_start, |held| held.min(self.source_start));
        // A failover would commit the offsets of the sealed cut.
        let sealed = self.topic.cut.sealed.iter().flat_map(|sealed| sealed.offsets.values());
        let sealed = sealed.filter_map(|offsets| offsets.get(&(self.mirror.partition as u32)));
        let to = match sealed.map(|committed| committed.offset).min() {
            Some(sealed) => to.min(sealed),
            // The commit that allowed the purge is not in the cut yet.
            None if self.topic.cut.staging_topic.is_some() && self.topic.is_repartition_topic() => {
                return None;
            }
            None => to,
        };
        (to > self.start).then_some(to)
    }
}

/// Returns the lowest committed offset of each partition, and the group that committed it.
fn lowest_committed_offsets<'a>(
    committed: impl Iterator<Item = (&'a TopicPartition, i64, &'a str)>,
) -> BTreeMap<&'a TopicPartition, (i64, &'a str)> {
    let mut lowest = BTreeMap::new();
    for (at, offset, group) in committed {
        let found = lowest.entry(at).or_insert((offset, group));
        *found = (*found).min((offset, group));
    }
    lowest
}

#[cfg(test)]
mod tests {
    use catalog::cuts::{SealedOffset, SealedTopic};
    use catalog::{Failure, MirrorError, Prefix, TopicId};

    use super::*;

    fn mirror(status: MirrorStatus) -> MirrorTopic {
        MirrorTopic {
            name: "orders".into(),
            source_topic: "orders".into(),
            source_topic_id: TopicId::NONE,
            destination_topic_id: TopicId::NONE,
            status,
            partitions: vec![Default::default(); 3].into(),
            ..MirrorTopic::default()
        }
    }

    fn log(source_start: i64, start: i64, end: i64) -> PartitionOffsets {
        let mirror = Arc::new(mirror(MirrorStatus::Active));
        PartitionOffsets { mirror: topic_partition(&mirror.name, 0), topic: mirror, source_start, start, end }
    }

    #[test]
    fn a_mirror_is_trimmed_to_the_source_log_start_and_never_past_a_group() {
        assert_eq!(log(500, 100, 900).trim_offset(None), Some(500));
        assert_eq!(log(500, 100, 900).trim_offset(Some(300)), Some(300));
        assert_eq!(log(500, 100, 900).trim_offset(Some(700)), Some(500));
        assert_eq!(log(500, 100, 900).trim_offset(Some(100)), None, "the group has read nothing yet");
        assert_eq!(log(900, 100, 900).trim_offset(None), Some(900), "the source has deleted all records");
        assert_eq!(log(100, 500, 900).trim_offset(None), None, "the mirror's own retention has deleted more");
    }

    #[test]
    fn a_held_repartition_topic_keeps_what_its_cut_has_not_consumed() {
        let trim = |committed: Option<i64>| {
            let committed = committed.map(|offset| (0, SealedOffset { offset, metadata: "".into() }));
            let offsets = [("app".into(), committed.into_iter().collect())].into();
            let mut log = log(500, 100, 900);
            let topic = Arc::make_mut(&mut log.topic);
            (topic.source_topic, topic.cut.staging_topic) =
                ("app-repartition".into(), Some("staging".into()));
            topic.cut.sealed = Some(Arc::new(SealedTopic { offsets, ..SealedTopic::default() }));
            log.trim_offset(None)
        };
        assert_eq!([None, Some(300), Some(700)].map(trim), [None, Some(300), Some(500)]);
    }

    #[test]
    fn nothing_is_trimmed_if_the_source_deleted_unmirrored_records() {
        assert_eq!(log(901, 100, 900).trim_offset(None), None);
    }

    #[test]
    fn only_partitions_that_are_being_mirrored_are_trimmed() {
        use MirrorStatus::{Active, Failed, Paused, PendingMirror, PendingStopped, Stopped};
        let trimmable = [Active, Failed, Paused, PendingMirror, PendingStopped, Stopped]
            .map(|status| may_trim(&mirror(status), 0));
        assert_eq!(trimmable, [true, true, false, false, false, false]);
        let mut failed = mirror(Failed);
        let (error, message) = (MirrorError::ForeignWrite, String::new());
        failed.partitions[0].failure = Some(Failure { error, offset: 1, message, at_ms: 0 });
        failed.partitions[1].prefix = Some(Prefix { log_start: 5, settled: false });
        assert_eq!([0, 1, 2, 3].map(|partition| may_trim(&failed, partition)), [false, false, true, false]);
    }

    #[test]
    fn the_lowest_committed_offset_counts() {
        let at = topic_partition(&"orders".into(), 0);
        let committed = [(&at, 7, "b"), (&at, 5, "a"), (&at, 9, "c")];
        assert_eq!(lowest_committed_offsets(committed.into_iter()), BTreeMap::from([(&at, (5, "a"))]));
    }
}
