//! Reports mirror partitions that have deleted records early: the source still has the records, and the mirror topic's
//! retention does not explain the deletion (`docs/adr/0016-log-starts.md`).
//!
//! The link's manager compares the log starts. The catalog keeps the missing range, so the report
//! survives restarts, an outage of the source and a failover. This task writes to neither cluster.

pub(super) mod decision;
pub(super) mod evidence;
mod inherited;
mod outage;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use catalog::{Action, Catalog, EarlyDeletion, Link, MirrorTopic};
use consensus::Applied;
use data_path::clusters::link_clusters::LinkMetadata;
use data_path::clusters::log::topic_partition;
use data_path::clusters::log_offsets::{self, OffsetKind};
use data_path::status::problem::Problem;
use kafka::api::fetch::TopicPartition;
use kafka::api::topics;
use kafka::{Client, Error};

use self::decision::Retention;
use self::evidence::EvidenceReader;
use self::outage::LastStarts;
use crate::sync::context::LinkContext;
use crate::sync::group_offsets::requests::read;
use crate::sync::is_checked_by;
use crate::sync::runner::{LinkTask, Schedule};
use crate::sync::topic_configs::TOPICS_PER_REQUEST;

const CHECK_INTERVAL: Duration = Duration::from_secs(15);

/// One round reads records of at most this many partitions. The other partitions wait for a later round.
const EXAMINED_MAX: usize = 500;

/// A partition whose log starts above the source's, or for which a range is reported.
#[derive(Clone)]
struct Suspect {
    topic: Arc<MirrorTopic>,
    source: TopicPartition,
    mirror: TopicPartition,
    missing: Option<Range<i64>>,
    reported: Option<Range<i64>>,
}

#[derive(Default)]
struct Suspects {
    compared: Vec<Suspect>,
    /// The partitions that have deleted records since their source last responded.
    uncompared: Vec<Suspect>,
    /// The partitions that had deleted records before they became mirrors. `missing` has those that the source keeps.
    inherited: Vec<Suspect>,
}

/// The last decision about a partition. It stays valid until the mirror's log start or retention changes.
#[derive(Clone, Copy)]
struct Decided {
    mirror_start: i64,
    retention: Retention,
    is_early: bool,
}

type Decisions = BTreeMap<TopicPartition, Decided>;

#[derive(Default)]
pub struct EarlyDeletionWatch {
    decisions: Decisions,
    inherited: Decisions,
    last_starts: LastStarts,
}

impl LinkTask for EarlyDeletionWatch {
    const NAME: &'static str = "EarlyDeletionWatch";
    const IS_LISTED: bool = false;

    fn schedule(&mut self, _: &LinkContext, _: &Catalog, link: &Link) -> Schedule {
        if link.mirrors.is_empty() { Schedule::Off } else { Schedule::After(CHECK_INTERVAL) }
    }

    async fn round(&mut self, context: &LinkContext, _: &Applied, link: &Arc<Link>) -> Vec<Problem> {
        let metadata = context.clusters.metadata();
        let Suspects { compared: suspects, uncompared, inherited } =
            suspects(context, link, &metadata, &mut self.last_starts).await;
        Box::pin(self.last_starts.examine(context, link, &metadata, &uncompared)).await;
        let current: BTreeSet<&TopicPartition> = suspects.iter().map(|suspect| &suspect.mirror).collect();
        self.decisions.retain(|mirror, _| current.contains(mirror));
        examine_suspects(context, link, &metadata, &suspects, &mut self.decisions).await;
        Box::pin(inherited::examine_all(context, link, &metadata, &inherited, &mut self.inherited)).await;
        Vec::new()
    }
}

/// Compares log starts. A partition whose mirror's leader does not respond is left for the next round.
async fn suspects(
    context: &LinkContext,
    link: &Link,
    metadata: &LinkMetadata,
    last_starts: &mut LastStarts,
) -> Suspects {
    let topics: Vec<_> =
        link.mirrors.values().filter(|mirror| is_checked_by(link, mirror, context.node)).collect();
    let mut partitions = Vec::new();
    for topic in topics {
        let healthy = (0..).zip(&topic.partitions).filter(|(_, partition)| partition.failure.is_none());
        partitions.extend(healthy.map(|(index, partition)| Suspect {
            topic: topic.clone(),
            source: topic_partition(&topic.source_topic, index),
            mirror: topic_partition(&topic.name, index),
            missing: None,
            reported: partition.deleted_early.map(|deleted| deleted.from..deleted.to),
        }));
    }
    // The mirrors are read first. A source that deletes between the two reads then never appears to be behind.
    let mirrors = partitions.iter().map(|suspect| &suspect.mirror).collect();
    let (mirror_starts, _) = log_offsets::list(
        context.clusters.destination(),
        &metadata.destination,
        &mirrors,
        OffsetKind::LogStart,
    )
    .await;
    record_missing_starts(context, link, &partitions, &mirror_starts).await;
    let earlier = last_starts.renew(&partitions, &mirror_starts);
    let mut watched = Vec::new();
    for suspect in partitions {
        let Some(&log_start) = mirror_starts.get(&suspect.mirror) else { continue };
        let index = suspect.mirror.partition as u32;
        let first_wanted =
            suspect.topic.first_held(index).unwrap_or_else(|| suspect.topic.adopted_end(index));
        if suspect.reported.is_some() || log_start > suspect.topic.start_offset(index as usize) {
            watched.push((suspect, first_wanted));
        }
    }
    let sources = watched.iter().map(|(suspect, _)| &suspect.source).collect();
    let (source_starts, _) =
        log_offsets::list(context.clusters.source(), &metadata.source, &sources, OffsetKind::LogStart).await;
    let Suspects { mut compared, mut uncompared, mut inherited } = Suspects::default();
    for (suspect, first_wanted) in watched {
        let Some(&log_start) = mirror_starts.get(&suspect.mirror) else { continue };
        let Some(&source_start) = source_starts.get(&suspect.source) else {
            uncompared.extend(last_starts.hold_back(&earlier, link, suspect, first_wanted..log_start));
            continue;
        };
        let chosen_start = suspect.topic.start_offset(suspect.mirror.partition as usize);
        if first_wanted > chosen_start && !suspect.topic.is_repartition_topic() {
            let missing = decision::missing(source_start, first_wanted.min(log_start), chosen_start);
            inherited.push(Suspect { missing, ..suspect.clone() });
        }
        let missing = decision::missing(source_start, log_start, first_wanted);
        compared.extend(
            (missing.is_some() || suspect.reported.is_some()).then_some(Suspect { missing, ..suspect }),
        );
    }
    Suspects { compared, uncompared, inherited }
}

/// Gives the catalog the present log starts of the topics that have none from their set-up. An earlier release has set them
/// up, or they come from a recovery record.
async fn record_missing_starts(
    context: &LinkContext,
    link: &Link,
    partitions: &[Suspect],
    log_starts: &BTreeMap<TopicPartition, i64>,
) {
    let mut actions = Vec::new();
    for of_topic in partitions.chunk_by(|one, other| one.mirror.topic == other.mirror.topic) {
        let topic = &of_topic[0].topic;
        let Some(existing) = topic.existing_topic() else { continue };
        let missing =
            of_topic.iter().filter(|suspect| topic.first_held(suspect.mirror.partition as u32).is_none());
        let starts: Vec<_> = missing
            .filter_map(|Suspect { mirror, .. }| Some((mirror.partition as u32, *log_starts.get(mirror)?)))
            .collect();
        if !starts.is_empty() {
            actions.push(Action::RecordKeptStarts {
                mirror: link.key(&topic.name),
                round: existing.round,
                starts,
            });
        }
    }
    if !actions.is_empty()
        && let Some(error) = context.catalog.submit_together(actions).await.into_iter().find_map(Result::err)
    {
        tracing::info!(link = %link.name, %error, "cannot record the log starts of kept topics yet");
    }
}

async fn examine_suspects(
    context: &LinkContext,
    link: &Link,
    metadata: &LinkMetadata,
    suspects: &[Suspect],
    decisions: &mut Decisions,
) {
    let (source, destination) = (context.clusters.source(), context.clusters.destination());
    let at_source = retentions(source, suspects.iter().map(|suspect| &*suspect.source.topic).collect()).await;
    let at_mirror = retentions(destination, suspects.iter().map(|s| &*s.mirror.topic).collect()).await;
    let mut readers = (
        EvidenceReader::new(source, &metadata.source),
        EvidenceReader::new(destination, &metadata.destination),
    );
    let mut examined = 0;
    for of_topic in suspects.chunk_by(|one, other| one.mirror.topic == other.mirror.topic) {
        let Suspect { topic, source, mirror, .. } = &of_topic[0];
        let (Some(&source_retention), Some(&retention)) =
            (at_source.get(&*source.topic), at_mirror.get(&*mirror.topic))
        else {
            continue;
        };
        let (mut decided, mut changes) = (Vec::new(), Vec::new());
        for suspect in of_topic {
            let mut is_early = false;
            if let Some(missing) = &suspect.missing {
                let known = decisions.get(&suspect.mirror);
                match known.filter(|known| (known.mirror_start, known.retention) == (missing.end, retention))
                {
                    Some(known) => is_early = known.is_early,
                    None if examined < EXAMINED_MAX => {
                        examined += 1;
                        match examine(context, &mut readers, suspect, missing, (source_retention, retention))
                            .await
                        {
                            Ok(found) => is_early = found,
                            Err(error) => {
                                let (topic, partition) = (&suspect.mirror.topic, suspect.mirror.partition);
                                tracing::info!(link = %link.name, %topic, partition, %error, "cannot examine a mirror whose log starts above its source's");
                                continue;
                            }
                        }
                        decided.push((suspect, Decided { mirror_start: missing.end, retention, is_early }));
                    }
                    None => continue,
                }
            }
            let offsets = decision::report(suspect.reported.clone(), suspect.missing.clone(), is_early);
            if offsets != suspect.reported {
                changes.push((suspect.mirror.partition as u32, offsets));
            }
        }
        if !changes.is_empty() && !has_same_topics(context, topic).await {
            continue;
        }
        for (suspect, decided) in decided {
            let before = decisions.insert(suspect.mirror.clone(), decided);
            if decided.is_early && suspect.reported.is_none() && before.is_none_or(|before| !before.is_early)
            {
                warn(link, suspect);
            }
        }
        record(context, link, topic, changes).await;
    }
}

async fn examine(
    context: &LinkContext,
    (source, destination): &mut (EvidenceReader<'_>, EvidenceReader<'_>),
    suspect: &Suspect,
    missing: &Range<i64>,
    (at_source, retention): (Retention, Retention),
) -> Result<bool, Error> {
    let now_ms = context.clusters.now_ms();
    let mut evidence = source.ages((&suspect.topic, &suspect.source), missing, retention, now_ms).await?;
    if retention.bytes.is_some() && !at_source.is_tiered {
        evidence.source_bytes = source.log_bytes(&suspect.source).await?;
    }
    if retention.bytes.is_some() && !retention.is_tiered {
        evidence.mirror_bytes = destination.log_bytes(&suspect.mirror).await?;
    }
    Ok(decision::is_early(retention, &evidence))
}

/// Returns true if both topics still have their ids. Log starts are read by name, so they could come from
/// a recreated topic.
async fn has_same_topics(context: &LinkContext, topic: &Arc<MirrorTopic>) -> bool {
    let found = read::verify_topics(
        context.clusters.source(),
        context.clusters.destination(),
        std::slice::from_ref(topic),
    )
    .await;
    found.is_ok_and(|(_, _, same, _)| !same.is_empty())
}

/// Submits the changed ranges once. The next round resubmits any that the catalog did not record.
async fn record(
    context: &LinkContext,
    link: &Link,
    topic: &MirrorTopic,
    changes: Vec<(u32, Option<Range<i64>>)>,
) {
    let Some(producer) = topic.producer.filter(|_| !changes.is_empty()) else { return };
    let deletion = |offsets: Range<i64>| EarlyDeletion { from: offsets.start, to: offsets.end };
    let partitions = changes.into_iter().map(|(index, offsets)| (index, offsets.map(deletion))).collect();
    let action = Action::RecordEarlyDeletions { mirror: link.key(&topic.name), producer, partitions };
    if let Err(error) = context.catalog.submit(action).await {
        tracing::info!(link = %link.name, topic = %topic.name, %error, "cannot record an early deletion yet");
    }
}

fn warn(link: &Link, suspect: &Suspect) {
    let Some(missing) = &suspect.missing else { return };
    tracing::warn!(
        link = %link.name,
        topic = %suspect.mirror.topic,
        partition = suspect.mirror.partition,
        first_offset = missing.start,
        last_offset = missing.end - 1,
        "the mirror has deleted records that its source still has, and its retention does not explain that"
    );
}

/// Returns the retention of each topic whose configs can be read. The topic config sync reports the other topics.
async fn retentions(client: &Client, names: BTreeSet<&str>) -> BTreeMap<String, Retention> {
    let (names, mut found) = (Vec::from_iter(names), BTreeMap::new());
    for chunk in names.chunks(TOPICS_PER_REQUEST) {
        let Ok(described) = topics::topics_configs(client, chunk, &decision::KEYS).await else { break };
        found.extend(
            described.into_iter().filter_map(|(name, of)| Some((name, Retention::from_configs(&of.ok()?)))),
        );
    }
    found
}
