//! Mirrors lose what their source has deleted (`log.start.offset.sync.enable`, task `LogStartSync`): where retention or
//! DeleteRecords moved a source partition's log start, the mirror's is moved there too.
//!
//! Off by default: a mirror then keeps its records for as long as its own retention says. On, nothing is cut that a
//! consumer group at the destination still has before it, nor what the source lost before it was mirrored, nor in a
//! partition that has failed or isn't mirrored for the moment. Whatever couldn't be read cuts nothing.
//!
//! The owner of a mirror's partition 0 does it, as it syncs the topic's configs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::{Link, LinkId, MirrorStatus, MirrorTopic, NodeId};
use kafka::fetch::TopicPartition;
use kafka::{Client, Error, ErrorCode, Metadata, offsets, topics};

use crate::catalog_port::CatalogPort;
use crate::many::all;
use crate::observe::{Observatory, TaskError, TaskView};
use crate::partition::topic_partition;
use crate::plane::LinkPlane;
use crate::start;
use crate::sync::configs::TOPICS_A_REQUEST;
use crate::sync::found::{Errors, Found, tell};
use crate::sync::offsets::read::{self, REQUESTS_MAX, Side};
use crate::sync::{Writer, is_ours};

/// What a user calls it.
pub const TASK: &str = "LogStartSync";
pub const ENABLE: &str = "log.start.offset.sync.enable";

/// Brokers look for what retention is to take every five minutes (`log.retention.check.interval.ms`); DeleteRecords
/// comes at any time.
const EVERY: Duration = Duration::from_secs(5);

/// So many errors and remarks are kept, and a count of the others.
const TOLD_MAX: usize = 50;

pub struct LogStartSync {
    pub link: LinkId,
    pub node: NodeId,
    pub plane: Arc<LinkPlane>,
    pub catalog: Arc<dyn CatalogPort>,
    pub observatory: Arc<Observatory>,
}

pub fn is_enabled(configs: &BTreeMap<String, String>) -> bool {
    configs.get(ENABLE).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

impl LogStartSync {
    /// Until the task is aborted.
    pub async fn run(self) {
        loop {
            tokio::time::sleep(EVERY).await;
            let link = self.catalog.watch().borrow().catalog.links.get(&self.link).cloned();
            let Some(link) = link.filter(|link| is_enabled(&link.configs)) else {
                self.observatory.clear_task(&self.link, TASK);
                continue;
            };
            let Found { errors, remarks } = self.round(&link).await.bounded(TOLD_MAX);
            for (topic, error) in errors.iter().filter(|_| !self.plane.has_outage()) {
                tracing::warn!(%topic, "{TASK}: {}", error.message);
            }
            self.observatory.set_task(&self.link, TaskView { name: TASK, errors, remarks });
        }
    }

    async fn round(&self, link: &Link) -> Found {
        let mut found = Found::default();
        let ours = link.mirrors.values().filter(|mirror| is_ours(link, mirror, self.node));
        let ours: Vec<Arc<MirrorTopic>> = ours.cloned().collect();
        if ours.is_empty() {
            return found;
        }
        let (source, destination, mirrors, errors) =
            match read::look(self.plane.group_source(), self.plane.group_destination(), &ours).await {
                Ok(looked) => looked,
                Err(error) => {
                    found.tell(error);
                    return found;
                }
            };
        found.add(errors);
        let starts = self.starts(&mirrors, &source, &destination, &mut found.errors).await;
        let behind: Vec<Log> = starts.into_iter().filter(|log| log.cut(None).is_some()).collect();
        let behind = if behind.is_empty() { behind } else { self.deleting(behind, &mut found).await };
        if behind.is_empty() {
            return found;
        }
        // Once more: another topic that has taken a name meanwhile has told its own log starts.
        let same = match read::look(self.plane.group_source(), self.plane.group_destination(), &ours).await {
            Ok((_, _, same, _)) => same.into_iter().map(|mirror| &mirror.name).collect::<BTreeSet<_>>(),
            Err(error) => {
                found.tell(error);
                return found;
            }
        };
        let groups =
            read::groups(Side::Destination, self.plane.group_destination(), &destination, |_| true).await;
        if !groups.is_whole || !groups.errors.is_empty() {
            found.add(groups.errors);
            found.remark(
                "nothing is cut while it isn't known where every group at the destination stands".into(),
            );
            return found;
        }
        let lowest = lowest(groups.positions.iter().flat_map(|(group, offsets)| {
            offsets.iter().map(move |(at, position)| (at, position.offset, group.as_str()))
        }));
        for log in behind.iter().filter(|log| same.contains(&log.mirror.topic)) {
            let held_by = lowest.get(&log.mirror).filter(|(offset, _)| *offset < log.source_start);
            if let Some((offset, group)) = held_by {
                let at = &log.mirror;
                let remark = format!(
                    "partition {} keeps its records from offset {offset} on, where group '{group}' stands; the source's \
                     begin at {}",
                    at.partition, log.source_start
                );
                found.remarks.entry(at.topic.clone()).or_insert(remark);
            }
            if let Some(to) = log.cut(held_by.map(|(offset, _)| *offset))
                && let Err(error) = self.cut(log, to).await
            {
                found.errors.insert(log.mirror.topic.clone(), error);
            }
        }
        found
    }

    /// Of these, the ones whose topic may be cut: its policy has followed the source's since it was made.
    async fn deleting(&self, behind: Vec<Log>, found: &mut Found) -> Vec<Log> {
        const POLICY: &str = "cleanup.policy";
        let names: BTreeSet<&str> = behind.iter().map(|log| &*log.mirror.topic).collect();
        let (names, mut told): (Vec<&str>, _) = (names.into_iter().collect(), BTreeMap::new());
        for some in names.chunks(TOPICS_A_REQUEST) {
            match topics::topics_configs(self.plane.group_destination(), some, &[POLICY]).await {
                Ok(some) => told.extend(some),
                Err(error) => {
                    found.tell(refused(&error));
                    return Vec::new();
                }
            }
        }
        let may_be_cut = |log: &Log| match told.get(&*log.mirror.topic) {
            Some(Ok(configs)) => configs.get(POLICY).is_none_or(|policy| policy.value.contains("delete")),
            _ => start::is_cut(&log.topic.configs),
        };
        behind.into_iter().filter(may_be_cut).collect()
    }

    /// Where the logs of these mirrors' partitions begin and end; one that isn't told of is left out.
    async fn starts(
        &self,
        mirrors: &[&Arc<MirrorTopic>],
        source: &Metadata,
        destination: &Metadata,
        errors: &mut Errors,
    ) -> Vec<Log> {
        let cut = |mirror: &Arc<MirrorTopic>| {
            let mirror = mirror.clone();
            let partitions: Vec<u32> =
                (0..mirror.partitions.len() as u32).filter(|p| is_in_step(&mirror, *p)).collect();
            partitions.into_iter().map(move |partition| {
                (
                    topic_partition(&mirror.source_topic, partition),
                    topic_partition(&mirror.name, partition),
                    mirror.clone(),
                )
            })
        };
        let wanted: Vec<_> = mirrors.iter().flat_map(|mirror| cut(mirror)).collect();
        let at_source: BTreeSet<&TopicPartition> = wanted.iter().map(|(source, ..)| source).collect();
        let at_destination: BTreeSet<&TopicPartition> = wanted.iter().map(|(_, mirror, _)| mirror).collect();
        let (theirs, starts, ends) = tokio::join!(
            asked(self.plane.source(), source, &at_source, What::Start),
            asked(self.plane.destination(), destination, &at_destination, What::Start),
            asked(self.plane.destination(), destination, &at_destination, What::HighWatermark)
        );
        let mut known = |side: Side, (found, wrong): (BTreeMap<TopicPartition, i64>, Vec<Error>)| {
            wrong.iter().for_each(|error| tell(errors, read::told(side, error)));
            found
        };
        let theirs = known(Side::Source, theirs);
        let (starts, ends) = (known(Side::Destination, starts), known(Side::Destination, ends));
        let log = |(source, mirror, topic): (TopicPartition, TopicPartition, Arc<MirrorTopic>)| {
            let (source_start, start, end) =
                (*theirs.get(&source)?, *starts.get(&mirror)?, *ends.get(&mirror)?);
            Some(Log { topic, mirror, source_start, start, end })
        };
        wanted.into_iter().filter_map(log).collect()
    }

    async fn cut(&self, log: &Log, to: i64) -> Result<(), TaskError> {
        let TopicPartition { topic, partition } = &log.mirror;
        let (catalog, link, node) = (self.catalog.clone(), self.link.clone(), self.node);
        let writer = Writer::Sync { catalog, link, node };
        let _turn = writer.turn(&self.plane).await;
        let (name, index) = (topic.clone(), *partition as u32);
        let is_wanted = move |link: &Link| {
            is_enabled(&link.configs)
                && link.mirrors.get(&name).is_some_and(|mirror| is_in_step(mirror, index))
        };
        let gate = writer.gate(&self.plane, [(topic.clone(), log.topic.producer)].into(), is_wanted);
        let done = async {
            let destination = self.plane.destination();
            let metadata = destination.metadata(Some(&[topic])).await?;
            let found = metadata.topics.get(&**topic).and_then(|found| found.as_ref().ok());
            // Without a partition leader the next round tries.
            let leader = found.and_then(|found| found.partitions.get(partition)?.leader);
            let Some(leader) = leader else { return Ok(()) };
            let connection = destination.control(leader).await?;
            offsets::delete_records_while(&connection, topic, *partition, to, Some(gate)).await
        };
        match done.await {
            Ok(()) => {
                tracing::info!(%topic, partition, from = log.start, to, "{TASK}: cut, as the source's log is");
                Ok(())
            }
            // It isn't ours to write any more, or not for the moment.
            Err(Error::NotSent { .. }) => Ok(()),
            Err(error) => Err(refused(&error)),
        }
    }
}

fn refused(error: &Error) -> TaskError {
    match error.code() {
        Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => {
            TaskError::authorization(format!("the destination: {error}; grant DELETE on the mirror topic"))
        }
        Some(ErrorCode::POLICY_VIOLATION) => {
            let message =
                format!("the destination: {error}; a topic whose cleanup.policy lacks delete is never cut");
            TaskError::misconfiguration(message)
        }
        _ => TaskError::internal(format!("the destination: {error}")),
    }
}

/// Whether a partition's log may be cut: it is being mirrored, and its own beginning is as it should be.
fn is_in_step(mirror: &MirrorTopic, partition: u32) -> bool {
    let is_mirrored = matches!(mirror.status, MirrorStatus::Active | MirrorStatus::Failed);
    let found = mirror.partitions.get(partition as usize);
    is_mirrored && found.is_some_and(|p| p.failure.is_none() && p.prefix.is_none_or(|prefix| prefix.settled))
}

/// One mirror partition, and where the source's log starts.
struct Log {
    topic: Arc<MirrorTopic>,
    mirror: TopicPartition,
    source_start: i64,
    start: i64,
    /// Its high watermark.
    end: i64,
}

impl Log {
    /// Where to cut, with a group that stands at `held`.
    fn cut(&self, held: Option<i64>) -> Option<i64> {
        // Retention was quicker than the mirror: what that holds, the source can't give again.
        if self.source_start > self.end {
            return None;
        }
        let to = held.map_or(self.source_start, |held| held.min(self.source_start));
        (to > self.start).then_some(to)
    }
}

/// Of each partition the lowest position, and whose it is.
fn lowest<'a>(
    positions: impl Iterator<Item = (&'a TopicPartition, i64, &'a str)>,
) -> BTreeMap<&'a TopicPartition, (i64, &'a str)> {
    let mut lowest = BTreeMap::new();
    for (at, offset, group) in positions {
        let found = lowest.entry(at).or_insert((offset, group));
        *found = (*found).min((offset, group));
    }
    lowest
}

#[derive(Clone, Copy)]
pub(super) enum What {
    Start,
    HighWatermark,
}

/// Asks each partition leader once.
pub(super) async fn asked(
    client: &Client,
    metadata: &Metadata,
    wanted: &BTreeSet<&TopicPartition>,
    what: What,
) -> (BTreeMap<TopicPartition, i64>, Vec<Error>) {
    let mut by_leader: BTreeMap<i32, Vec<(TopicPartition, i32)>> = BTreeMap::new();
    for at in wanted {
        let topic = metadata.topics.get(&*at.topic).and_then(|topic| topic.as_ref().ok());
        let partition = topic.and_then(|topic| topic.partitions.get(&at.partition));
        if let Some((leader, leader_epoch)) = partition.and_then(|p| Some((p.leader?, p.leader_epoch))) {
            by_leader.entry(leader).or_default().push(((*at).clone(), leader_epoch));
        }
    }
    let ask = |(leader, of): (i32, Vec<(TopicPartition, i32)>)| {
        let client = client.clone();
        async move {
            let connection = client.control(leader).await?;
            match what {
                What::Start => offsets::start_offsets(&connection, &of).await,
                What::HighWatermark => offsets::high_watermarks(&connection, &of).await,
            }
        }
    };
    let (mut found, mut errors) = (BTreeMap::new(), Vec::new());
    for answer in all(REQUESTS_MAX, by_leader.into_iter().map(ask).collect()).await {
        match answer {
            Ok(some) => found.extend(some),
            Err(error) => errors.push(error),
        }
    }
    (found, errors)
}

#[cfg(test)]
mod tests {
    use catalog::{Failure, MirrorError, Prefix, TopicId};

    use super::*;

    fn mirror(status: MirrorStatus) -> MirrorTopic {
        MirrorTopic {
            name: "orders".into(),
            source_topic: "orders".into(),
            source_topic_id: TopicId::NONE,
            destination_topic_id: TopicId::NONE,
            replication_factor: None,
            configs: BTreeMap::new(),
            status,
            status_since_ms: 0,
            producer: None,
            stop: None,
            partitions: vec![Default::default(); 3],
            history: Default::default(),
            former: None,
            adopted: None,
            held_at_source: BTreeMap::new(),
            writers: Default::default(),
        }
    }

    fn log(source_start: i64, start: i64, end: i64) -> Log {
        let mirror = Arc::new(mirror(MirrorStatus::Active));
        Log { mirror: topic_partition(&mirror.name, 0), topic: mirror, source_start, start, end }
    }

    #[test]
    fn a_mirror_is_cut_where_its_source_starts_and_never_past_a_group() {
        assert_eq!(log(500, 100, 900).cut(None), Some(500));
        assert_eq!(log(500, 100, 900).cut(Some(300)), Some(300));
        assert_eq!(log(500, 100, 900).cut(Some(700)), Some(500));
        assert_eq!(log(500, 100, 900).cut(Some(100)), None, "the group has read nothing yet");
        assert_eq!(log(900, 100, 900).cut(None), Some(900), "all of it is gone there");
        assert_eq!(log(100, 500, 900).cut(None), None, "its own retention was quicker");
    }

    #[test]
    fn what_the_source_lost_before_it_was_mirrored_cuts_nothing() {
        assert_eq!(log(901, 100, 900).cut(None), None);
    }

    #[test]
    fn only_what_is_being_mirrored_is_cut() {
        use MirrorStatus::{Active, Failed, Paused, PendingMirror, PendingStopped, Stopped};
        let cut = [Active, Failed, Paused, PendingMirror, PendingStopped, Stopped]
            .map(|status| is_in_step(&mirror(status), 0));
        assert_eq!(cut, [true, true, false, false, false, false]);
        let mut failed = mirror(Failed);
        let (error, message) = (MirrorError::ForeignWrite, String::new());
        failed.partitions[0].failure = Some(Failure { error, offset: 1, message, at_ms: 0 });
        failed.partitions[1].prefix = Some(Prefix { log_start: 5, settled: false });
        assert_eq!([0, 1, 2, 3].map(|partition| is_in_step(&failed, partition)), [false, false, true, false]);
    }

    #[test]
    fn the_group_that_is_furthest_back_counts() {
        let at = topic_partition(&"orders".into(), 0);
        let positions = [(&at, 7, "b"), (&at, 5, "a"), (&at, 9, "c")];
        assert_eq!(lowest(positions.into_iter()), BTreeMap::from([(&at, (5, "a"))]));
    }

    #[test]
    fn every_error_code_of_a_cut_is_told_with_its_cure() {
        for code in ErrorCode::every() {
            let told = refused(&Error::Broker { what: "DeleteRecords".into(), code });
            assert!(told.message.contains(&code.to_string()), "{}", told.message);
            assert_eq!(told.message.contains("grant DELETE"), code.0 == 29);
            assert_eq!(told.code == "MISCONFIGURATION_ERROR", code.0 == 44);
        }
    }
}
