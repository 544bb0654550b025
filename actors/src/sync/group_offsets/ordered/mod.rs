//! `failover.consistency=ordered`: a group's offset moves forward only after the link's mirrors have the records that
//! were written before it (ADR 25). This file reads the clusters and the catalog, and `readings` decides.

mod readings;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use catalog::cuts::SealedTopic;
use catalog::ordering::CHANGES_MAX;
use catalog::{Action, Link, MirrorTopic, TopicId};
use data_path::clusters::high_watermarks::{TopicEnds, is_same_topic};
use data_path::clusters::log_offsets::{self, OffsetKind};
use data_path::status::problem::{Problem, ProblemKind};
use kafka::api::fetch::TopicPartition;
use kafka::api::groups::GroupOffset;
use kafka::{Client, ErrorCode, Metadata};
use offset_rules::plan::{self, Limits, MirrorRange, Positions};
use offset_rules::settings::OffsetSettings;
use tokio::time::Instant;

use self::readings::{Observation, Readings, are_memberships_settled};
use super::OffsetSyncContext;
use super::findings::Findings;
use crate::sync::problems::{self, Request};
use crate::sync::side::Side;

/// Offsets that are held back for longer are reported, and delay a promotion.
const USUAL_WAIT_MAX: Duration = Duration::from_secs(7);

/// A transaction still explains old offsets for this long after it was seen, while the mirrors copy its records.
const CATCH_UP_MAX: Duration = Duration::from_secs(45);

/// An operator's request reads the mirrors at this interval. A healthy mirror lags by less.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The state between rounds. Losing it only delays the offsets.
#[derive(Default)]
pub struct OrderedOffsets {
    readings: Readings,
    /// The reason why the last reading failed.
    error: Option<String>,
    /// The time at which the source had the offsets of the last round that reached both clusters.
    synced_at: Option<Instant>,
    /// The same time for the last round in which no group's commit failed. Users see its age.
    committed_at: Option<Instant>,
    /// The first and the last time at which only open transactions held a reading back.
    transaction_wait: Option<std::ops::Range<Instant>>,
    /// True if the last reading got the source's ends, but none of the destination.
    pub lacks_destination: bool,
    /// The high watermarks of running mirrors. One is read again only if it differs from its source's log end.
    known_ends: BTreeMap<Arc<str>, (Weak<MirrorTopic>, Vec<i64>)>,
}

impl OrderedOffsets {
    /// Takes the offsets that a round has read since `started_at`, and releases those that are safe.
    pub(super) async fn advance(
        &mut self,
        context: &OffsetSyncContext,
        mirrors: &[&Arc<MirrorTopic>],
        (positions, is_complete): (&Positions, bool),
        started_at: Instant,
    ) {
        self.readings.follow_rewinds(positions, is_complete);
        let own = mirrors.iter().map(|mirror| &*mirror.name).collect();
        let link = context.applied.catalog.links.get(&context.link);
        let is_busy = *positions != self.readings.released
            || link.is_some_and(|link| !are_memberships_settled(link, &own));
        match is_busy {
            true => self.error = Box::pin(self.read(context, &own, positions, started_at)).await.err(),
            false => self.confirm(started_at),
        }
    }

    pub fn has_released(&self) -> bool {
        self.readings.released_at.is_some()
    }

    pub fn forget_ends(&mut self) {
        self.known_ends.clear();
    }

    /// Records that no group had committed anything new at this time.
    fn confirm(&mut self, at: Instant) {
        self.error = None;
        self.readings.confirm(at);
    }

    async fn read(
        &mut self,
        context: &OffsetSyncContext,
        own: &BTreeSet<&str>,
        positions: &Positions,
        started_at: Instant,
    ) -> Result<(), String> {
        self.lacks_destination = false;
        let applied = context.catalog.read().await.map_err(|error| format!("the catalog: {error}"))?;
        let link = applied.catalog.links.get(&context.link).ok_or("the link was deleted")?;
        let mirrors: Vec<_> = link
            .mirrors
            .values()
            .filter(|mirror| mirror.is_mirrored() || mirror.ordering.holds_offsets())
            .collect();
        // Only fresh metadata shows a new partition of the source, which may hold results too.
        let source_ends =
            ends(Side::Source, OffsetKind::LogEnd, context.clusters.group_source(), &mirrors).await?;
        self.known_ends.retain(|topic, (mirror, known)| {
            link.mirrors.get(topic).is_some_and(|now| Arc::downgrade(now).ptr_eq(mirror))
                && source_ends.get(topic) == Some(known)
        });
        let moved: Vec<_> =
            mirrors.into_iter().filter(|mirror| !self.known_ends.contains_key(&mirror.name)).collect();
        self.lacks_destination = true;
        let mut mirror_ends =
            ends(Side::Destination, OffsetKind::HighWatermark, context.clusters.group_destination(), &moved)
                .await?;
        mirror_ends.extend(self.known_ends.iter().map(|(topic, (_, known))| (topic.clone(), known.clone())));
        self.lacks_destination = mirror_ends.is_empty() && !moved.is_empty();
        // A mirror that has stopped meanwhile can end in fence markers or in the records of clients.
        let latest = context.catalog.applied();
        mirror_ends.retain(|topic, _| {
            latest
                .catalog
                .mirror(&link.key(topic))
                .is_some_and(|now| now.is_fenced() == link.mirrors[topic].is_fenced())
        });
        for mirror in moved {
            if let Some(ends) = mirror_ends.get(&mirror.name) {
                self.known_ends.insert(mirror.name.clone(), (Arc::downgrade(mirror), ends.clone()));
            }
        }
        let seen =
            Observation { started_at, positions, link, source_ends, mirror_ends, ended_at: Instant::now() };
        let updates = self.readings.advance(&seen, own);
        for updates in updates.chunks(CHANGES_MAX) {
            let action = Action::UpdateMemberships { link: link.id.clone(), updates: updates.to_vec() };
            context.catalog.submit(action).await.map_err(|error| format!("the catalog: {error}"))?;
        }
        self.look_for_transactions(context, &seen).await
    }

    /// Finds out whether open transactions explain an unusual wait. ListOffsets shows that without a further grant.
    async fn look_for_transactions(
        &mut self,
        context: &OffsetSyncContext,
        seen: &Observation<'_>,
    ) -> Result<(), String> {
        if self.readings.released_at.is_some_and(|at| at.elapsed() <= USUAL_WAIT_MAX) {
            return Ok(());
        }
        let awaited = self.readings.awaited(seen);
        let stable =
            ends(Side::Source, OffsetKind::LastStable, context.clusters.group_source(), &awaited).await?;
        if self.readings.awaits_only_transactions(seen, &stable) {
            self.transaction_wait.get_or_insert(seen.started_at..seen.ended_at).end = seen.ended_at;
        }
        Ok(())
    }

    /// Returns how far each group may move. That is its released offset or the cut's, whichever is lower, and at least
    /// the mirror's log start.
    pub async fn limits(
        &self,
        (client, destination): (&Client, &Metadata),
        (mirrors, settings): (&[&Arc<MirrorTopic>], &OffsetSettings),
        positions: &Positions,
        ranges: &BTreeMap<TopicPartition, Vec<MirrorRange>>,
    ) -> BTreeMap<String, Limits> {
        let cuts: BTreeMap<_, _> =
            mirrors.iter().filter_map(|mirror| Some((&mirror.name, mirror.cut.sealed.as_deref()?))).collect();
        let mut waiting = Vec::new();
        for (group, offsets) in positions {
            for (at, position) in offsets {
                let released = self.readings.released.get(group).and_then(|offsets| offsets.get(at));
                for range in ranges.get(at).into_iter().flatten() {
                    let safe = match cuts.get(&range.mirror.topic) {
                        Some(cut) => within_cut(released, cut, settings.at_source(group), at.partition),
                        None => released.cloned(),
                    };
                    if safe.as_ref().is_none_or(|safe| safe.offset < position.offset) {
                        waiting.push((group, range, safe));
                    }
                }
            }
        }
        let mirrors = waiting.iter().map(|(_, range, _)| &range.mirror).collect();
        // A partition whose log start is unknown gets no commit, and counts as held.
        let (starts, _) = log_offsets::list(client, destination, &mirrors, OffsetKind::LogStart).await;
        let mut limits: BTreeMap<String, Limits> = BTreeMap::new();
        for (group, range, safe) in waiting {
            let safe = safe.unwrap_or_else(|| GroupOffset::new(0, ""));
            // A consumer with an offset below the log start would apply `auto.offset.reset`.
            let start = starts.get(&range.mirror).map(|start| range.start_offset.max(*start));
            let limit = start.zip(range.log_end).map(|(start, end)| plan::target(&safe, start, end));
            limits.entry(group.clone()).or_default().insert(range.mirror.clone(), limit);
        }
        limits
    }

    fn report_age(&mut self, found: &mut Findings) {
        if !problems::has_link_error(&found.problems) {
            self.synced_at = self.readings.released_at;
        }
        if found.is_complete() {
            self.committed_at = self.readings.released_at;
            let wait = self.transaction_wait.as_ref().filter(|wait| wait.end.elapsed() <= CATCH_UP_MAX);
            found.states.transaction_wait_ms =
                wait.map(|wait| self.committed_at.unwrap_or(wait.start).elapsed().as_millis() as i64);
        }
        (found.states.synced_at, found.states.is_age_unknown) =
            (self.committed_at, self.committed_at.is_none());
    }

    pub(super) fn hold_message(&self, context: &OffsetSyncContext) -> String {
        let cause = match (&self.error, &self.readings.waits_for) {
            (Some(error), _) => format!("the mirrors cannot be compared with their sources: {error}"),
            (None, Some(topic)) => {
                format!("mirror topic '{topic}' is not known to have reached its source's log end")
            }
            (None, None) => "the mirrors were not compared with their sources in time".to_owned(),
        };
        let is_transactional =
            context.applied.catalog.links.get(&context.link).is_some_and(|link| link.is_transactional());
        format!(
            "{}={} holds the newest offsets back, because {cause}",
            Link::CONSISTENCY_KEY,
            if is_transactional { Link::TRANSACTIONAL } else { Link::ORDERED }
        )
    }

    /// Adds the age of the offsets and the reason for a wait to a round's findings. Returns what delays a promotion.
    pub(super) fn report(
        &mut self,
        context: &OffsetSyncContext,
        mirrors: &[Arc<MirrorTopic>],
        found: &mut Findings,
    ) -> Option<String> {
        self.report_age(found);
        if found.held.is_empty() || self.synced_at.is_some_and(|at| at.elapsed() <= USUAL_WAIT_MAX) {
            return None;
        }
        let message = self.hold_message(context);
        found.problems.push(Problem::of_link(ProblemKind::Remark, &message));
        mirrors
            .iter()
            .any(|mirror| mirror.stop.is_some() && found.held.contains_key(&mirror.name))
            .then_some(message)
    }
}

/// Waits briefly until the running mirrors have passed the source's present log ends. Returns one that has not.
pub(super) async fn lagging_mirror(
    source: &Client,
    destination: &Client,
    link: &Link,
) -> Result<Option<Arc<str>>, String> {
    let started_at = Instant::now();
    let mut awaited: Vec<_> = link
        .mirrors
        .values()
        .filter(|mirror| mirror.ordering.holds_offsets() && !mirror.is_fenced())
        .collect();
    let positions = Positions::new();
    let mut seen = Observation {
        started_at,
        positions: &positions,
        link,
        source_ends: ends(Side::Source, OffsetKind::LogEnd, source, &awaited).await?,
        mirror_ends: TopicEnds::new(),
        ended_at: started_at,
    };
    loop {
        seen.mirror_ends = ends(Side::Destination, OffsetKind::HighWatermark, destination, &awaited).await?;
        awaited.retain(|mirror| !seen.has_passed(mirror, &seen.source_ends));
        if awaited.is_empty() || started_at.elapsed() >= USUAL_WAIT_MAX {
            return Ok(awaited.first().map(|mirror| mirror.name.clone()));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Lowers a released offset to the cut's. Returns `None` unless both exist.
fn within_cut(
    released: Option<&GroupOffset>,
    cut: &SealedTopic,
    source_group: Option<&str>,
    partition: i32,
) -> Option<GroupOffset> {
    let (released, sealed) = (released?, cut.offsets.get(source_group?)?.get(&(partition as u32))?);
    Some(match sealed.offset < released.offset {
        true => GroupOffset::new(sealed.offset, &sealed.metadata),
        false => released.clone(),
    })
}

/// Returns offsets of the sources or of the mirrors, by mirror topic. A log end includes the records that were
/// acknowledged with `acks=1`.
pub(crate) async fn ends(
    side: Side,
    kind: OffsetKind,
    client: &Client,
    mirrors: &[&Arc<MirrorTopic>],
) -> Result<TopicEnds, String> {
    if mirrors.is_empty() {
        return Ok(TopicEnds::new());
    }
    type Topic = fn(&MirrorTopic) -> (&Arc<str>, TopicId);
    let topic_of: Topic = match side {
        Side::Source => |mirror| (&mirror.source_topic, mirror.source_topic_id),
        Side::Destination => |mirror| (&mirror.name, mirror.destination_topic_id),
    };
    let names: Vec<&str> = mirrors.iter().map(|mirror| &**topic_of(mirror).0).collect();
    let metadata = client
        .metadata(Some(&names))
        .await
        .map_err(|error| problems::of_request(side, Request::Read, &error).detail)?;
    let mut partitions: BTreeMap<&Arc<str>, Vec<TopicPartition>> = BTreeMap::new();
    for mirror in mirrors {
        let (topic, id) = topic_of(mirror);
        if let Some(Ok(found)) = metadata.topics.get(&**topic)
            && is_same_topic(found, id)
        {
            let count = found.partitions.len().max(mirror.partitions.len()) as i32;
            let all = (0..count).map(|partition| TopicPartition { topic: topic.clone(), partition });
            partitions.insert(&mirror.name, all.collect());
        } else if mirror.is_promoted_in_wave()
            && matches!(metadata.topics.get(&**topic), Some(Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)))
        {
            // A team deletes its old topic after its wave, and that leaves no result to wait for.
            partitions.insert(&mirror.name, Vec::new());
        }
    }
    let wanted = partitions.values().flatten().collect();
    // A topic that cannot be read is left out, which holds the offsets back.
    let (listed, _) = log_offsets::list(client, &metadata, &wanted, kind).await;
    let complete = partitions.iter().filter_map(|(name, all)| {
        Some((Arc::clone(name), all.iter().map(|at| listed.get(at).copied()).collect::<Option<_>>()?))
    });
    Ok(complete.collect())
}
