//! Records on which side of a link the clients of its stopped topics are, because the other standbys of the same origin
//! get no records from clients that have moved (ADR 32). The evidence is the growth of both logs.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use catalog::read_only::Denial;
use catalog::risks::RiskKind;
use catalog::whereabouts::{SIGHTINGS_MAX, Side, Sighting};
use catalog::{Action, Catalog, Link, MirrorTopic};
use consensus::Applied;
use data_path::clusters::high_watermarks::{self, TopicEnds};
use data_path::status::problem::Problem;
use tokio::time::Instant;

use crate::sync::context::LinkContext;
use crate::sync::runner::{LinkTask, Schedule};

const INTERVAL: Duration = Duration::from_secs(10);
/// A source that no client has used since a failover counts as left after this time, if the copy gets records.
const UNUSED_FOR: Duration = Duration::from_secs(60);
/// A source whose clients have outlasted the failover needs this time instead, because they may only be pausing.
const QUIET_FOR: Duration = Duration::from_secs(300);

/// Returns the stopped mirrors that other standbys depend on or that have denied readers in a drill, and the running ones
/// whose clients may return.
fn watched<'a>(catalog: &Catalog, link: &'a Link) -> impl Iterator<Item = &'a MirrorTopic> {
    let has_other_copies = catalog.routes().has_other_copies(link);
    let denied = catalog.denied_writers(link).filter(|(denied, _)| denied.denial == Denial::Reads);
    let denying = BTreeSet::from_iter(denied.map(|(denied, _)| denied.topic.clone()));
    link.mirrors.values().map(|mirror| &**mirror).filter(move |mirror| match mirror.stop {
        Some(_) => {
            let has_denied = mirror.whereabouts.seen_at.is_some()
                || (mirror.is_drilled() && denying.contains(&mirror.name));
            mirror.may_have_taken_clients() && (has_other_copies || has_denied)
        }
        None => mirror.whereabouts.left_for.is_some(),
    })
}

/// The log ends of one round, without the topics that could not be read.
#[derive(Default)]
struct Reading {
    source: TopicEnds,
    destination: TopicEnds,
    /// True if the link reports producers or consumers of its stopped topics at the source.
    has_clients_at_source: bool,
}

/// What the rounds on this node have seen.
#[derive(Default)]
struct Evidence {
    last: Reading,
    /// The time since which the source has responded and has had no client.
    quiet_since: Option<Instant>,
    /// The mirrors whose own topics have grown since a source topic last did.
    written_last: BTreeSet<Arc<str>>,
}

fn exceeds(ends: Option<&Vec<i64>>, earlier: impl Iterator<Item = i64>) -> bool {
    ends.is_some_and(|ends| {
        ends.iter().zip(earlier.chain(std::iter::repeat(0))).any(|(end, earlier)| *end > earlier)
    })
}

fn has_grown(before: &TopicEnds, after: &TopicEnds, topic: &str) -> bool {
    before.get(topic).is_some_and(|before| exceeds(after.get(topic), before.iter().copied()))
}

impl Evidence {
    /// Returns the sightings that differ from the catalog's.
    fn update(&mut self, mirrors: &[&MirrorTopic], reading: Reading, now: Instant) -> Vec<Sighting> {
        let before = std::mem::replace(&mut self.last, reading);
        let Reading { source, destination, has_clients_at_source } = &self.last;
        let grows_at_source = |mirror: &MirrorTopic| has_grown(&before.source, source, &mirror.source_topic);
        let is_written = mirrors.iter().any(|mirror| grows_at_source(mirror));
        let is_in_use = is_written || *has_clients_at_source;
        self.quiet_since = (!is_in_use && !source.is_empty()).then(|| self.quiet_since.unwrap_or(now));
        let quiet_for = now - self.quiet_since.unwrap_or(now);
        let earlier = std::mem::take(&mut self.written_last);
        let mut sightings = Vec::new();
        for mirror in mirrors {
            let grows = has_grown(&before.destination, destination, &mirror.name);
            let is_written_last = !is_written && (grows || earlier.contains(&mirror.name));
            self.written_last.extend(is_written_last.then(|| mirror.name.clone()));
            let side = match &mirror.stop {
                None => grows_at_source(mirror).then_some(Side::Source),
                Some(stop) => {
                    let ends = destination.get(&mirror.name);
                    let has_new_records = exceeds(ends, stop.ends.iter().map(|end| end.log_end));
                    let source_ends = stop.ends.iter().map(|end| end.source_end.unwrap_or(i64::MAX));
                    let was_in_use = mirror.whereabouts.seen_at == Some(Side::Source)
                        || exceeds(source.get(&mirror.source_topic), source_ends);
                    match mirror.was_stopped_to_move() {
                        // A forgotten producer at the source does not undo a move.
                        true if has_new_records => Some(Side::Destination),
                        true => (ends.is_some() && grows_at_source(mirror)).then_some(Side::Source),
                        false if is_in_use => Some(Side::Source),
                        false if was_in_use => {
                            (is_written_last && quiet_for >= QUIET_FOR).then_some(Side::Destination)
                        }
                        false => (has_new_records && quiet_for >= UNUSED_FOR).then_some(Side::Destination),
                    }
                }
            };
            let news = side.filter(|side| mirror.whereabouts.seen_at != Some(*side));
            sightings.extend(news.map(|side| Sighting {
                topic: mirror.name.clone(),
                producer: mirror.producer,
                side,
            }));
        }
        sightings
    }
}

#[derive(Default)]
pub(crate) struct ClientWatch {
    /// `None` until the first round on this node.
    evidence: Option<Evidence>,
}

impl LinkTask for ClientWatch {
    const NAME: &'static str = "ClientWatch";
    const IS_LISTED: bool = false;

    fn schedule(&mut self, context: &LinkContext, catalog: &Catalog, link: &Link) -> Schedule {
        let may_run = context.manages(link) && !link.is_paused();
        if may_run && watched(catalog, link).next().is_some() {
            return if self.evidence.is_some() { Schedule::After(INTERVAL) } else { Schedule::Now };
        }
        self.evidence = None;
        Schedule::Off
    }

    async fn round(&mut self, context: &LinkContext, applied: &Applied, link: &Arc<Link>) -> Vec<Problem> {
        let mirrors = Vec::from_iter(watched(&applied.catalog, link));
        let reading = Box::pin(read(context, link, &mirrors)).await;
        let sightings = self.evidence.get_or_insert_default().update(&mirrors, reading, Instant::now());
        for part in sightings.chunks(SIGHTINGS_MAX) {
            let action = Action::RecordSightings { link: link.id.clone(), sightings: part.to_vec() };
            if let Err(error) = context.catalog.submit(action).await {
                tracing::debug!(link = %link.name, %error, "the whereabouts of the clients are not recorded yet");
            }
        }
        Vec::new()
    }
}

/// The link's state reports a cluster that does not respond, so a failed read only leaves the last sighting in place.
async fn read(context: &LinkContext, link: &Link, mirrors: &[&MirrorTopic]) -> Reading {
    let sources =
        mirrors.iter().map(|mirror| (mirror.source_topic.clone(), mirror.source_topic_id)).collect();
    let copies = mirrors.iter().map(|mirror| (mirror.name.clone(), mirror.destination_topic_id)).collect();
    let (source, destination) = tokio::join!(
        biased;
        high_watermarks::of_topics(context.clusters.group_source(), sources),
        high_watermarks::of_topics(context.clusters.group_destination(), copies),
    );
    Reading {
        source: source.unwrap_or_default(),
        destination: destination.unwrap_or_default(),
        has_clients_at_source: link.risks.contains_key(&RiskKind::ActiveAtSource),
    }
}

#[cfg(test)]
mod tests {
    use catalog::MirrorStatus;
    use catalog::stop::{Stop, StopKind, StoppedPartition};

    use super::*;

    /// The log ends of the source and of the copy, whether the source has consumers, and the seconds for which that lasts.
    type Period = (Option<i64>, i64, bool, u64);

    /// Returns whether the clients count as moved after each period. The mirror has stopped at offset 10.
    fn moved(kind: StopKind, source_end: Option<i64>, periods: &[Period]) -> Vec<bool> {
        let stop = Stop {
            kind,
            requested_at_ms: 1,
            before: MirrorStatus::Active,
            fenced_at_ms: Some(1),
            ends: vec![StoppedPartition { records_end: 10, log_end: 10, source_end }],
            remarks: Vec::new(),
            reversal: None,
            is_wave: false,
        };
        let mut mirror =
            MirrorTopic { status: MirrorStatus::Stopped, stop: Some(stop), ..Default::default() };
        let (mut evidence, mut now) = (Evidence::default(), Instant::now());
        let ends = |end: Option<i64>| TopicEnds::from_iter(end.map(|end| (Arc::default(), vec![end])));
        let live = |&(source, copy, has_clients_at_source, seconds): &Period| {
            for _ in 0..seconds / INTERVAL.as_secs() {
                now += INTERVAL;
                let reading =
                    Reading { source: ends(source), destination: ends(Some(copy)), has_clients_at_source };
                for sighting in evidence.update(&[&mirror], reading, now) {
                    mirror.whereabouts.seen_at = Some(sighting.side);
                }
            }
            mirror.has_taken_clients()
        };
        periods.iter().map(live).collect()
    }

    #[test]
    fn a_promotion_or_an_outage_is_a_move_unless_only_the_source_is_written() {
        let periods = [
            (Some(12), 10, false, 60),
            (Some(13), 10, false, 10),
            (Some(13), 11, false, 10),
            (Some(14), 11, true, 60),
        ];
        for (kind, source_end) in [(StopKind::Promote, Some(10)), (StopKind::FailOver, None)] {
            assert_eq!(moved(kind, source_end, &periods), [true, false, true, true]);
        }
    }

    #[test]
    fn a_staging_copy_is_no_move_while_it_is_unused_or_its_source_is_used_or_down() {
        let periods = [
            (Some(10), 10, false, 600),
            (Some(10), 20, true, 600),
            (Some(11), 20, false, 600),
            (Some(12), 20, false, 10),
            (Some(12), 30, false, 200),
            (None, 40, false, 600),
        ];
        assert_eq!(moved(StopKind::FailOver, Some(10), &periods), [false; 6]);
    }

    #[test]
    fn clients_that_leave_a_running_source_are_noticed_once_it_is_idle() {
        let stopped_first = [(Some(10), 20, false, 60), (Some(10), 20, false, 10), (Some(11), 20, false, 10)];
        assert_eq!(moved(StopKind::FailOver, Some(10), &stopped_first), [false, true, false]);
        let stopped_later = [(Some(11), 10, true, 60), (Some(11), 20, false, 300), (Some(11), 20, false, 10)];
        assert_eq!(moved(StopKind::FailOver, Some(10), &stopped_later), [false, false, true]);
    }
}
