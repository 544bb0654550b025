//! Decides when the mirrors of a promoted link may stop. Until then, the whole promotion can be cancelled.
//!
//! Each mirror still checks its own log ends before it stops. This check only keeps the topics together.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api_model::text;
use catalog::write_blocks::BlockState;
use catalog::{Catalog, Link, MirrorTopic};
use tokio::time::Instant;

use super::unread::KnownBacklogs;
use crate::clusters::high_watermarks::{self, TopicEnds};
use crate::clusters::link_clusters::LinkClusters;
use crate::lifecycle::stop::catch_up::QUIET;
use crate::sync::group_offsets::at_stop::backlogs;
use crate::sync::group_offsets::settings::OffsetSettings;

const NAMED_MAX: usize = 8;

#[derive(Default)]
pub(super) struct Readiness {
    /// The high watermarks of each mirror's source, and the time at which they were first read.
    sources: BTreeMap<Arc<str>, (Vec<i64>, Instant)>,
    known_backlogs: KnownBacklogs,
}

/// What a mirror waits for, the most serious first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Obstacle {
    Unreadable,
    Fillers,
    Behind,
    NotQuiet,
}

impl Readiness {
    /// Reads both clusters once. The error says what the promotion waits for.
    pub async fn check(
        &mut self,
        clusters: &LinkClusters,
        catalog: &Catalog,
        link: &Link,
    ) -> Result<(), String> {
        if link.is_paused() {
            return Err("the link to be resumed".into());
        }
        if catalog.count_blocks(link, &[BlockState::Requested, BlockState::Intended]) > 0 {
            self.sources.clear();
            return Err("the writes at the source to be blocked".into());
        }
        let mirrors = link.mirrors.values().map(|mirror| &**mirror);
        let mirrors: Vec<_> = mirrors
            .filter(|mirror| {
                link.holds_promotion(&mirror.name) && !mirror.is_fenced() && !mirror.is_landing()
            })
            .collect();
        if mirrors.is_empty() {
            return Ok(());
        }
        let topics =
            mirrors.iter().map(|mirror| (mirror.name.clone(), mirror.destination_topic_id)).collect();
        let at_destination = high_watermarks::of_topics(clusters.destination(), topics).await;
        let at_destination =
            at_destination.map_err(|error| format!("the destination to respond: {error}"))?;
        let topics =
            mirrors.iter().map(|mirror| (mirror.source_topic.clone(), mirror.source_topic_id)).collect();
        let at_source = high_watermarks::of_topics(clusters.source(), topics).await;
        let at_source = at_source.map_err(|error| format!("the source to respond: {error}"))?;
        self.update(&mirrors, &at_source, &at_destination, Instant::now())?;
        let Some(settings) = OffsetSettings::of(&link.configs) else { return Ok(()) };
        let groups = backlogs(clusters.group_source(), &settings, &at_source).await;
        let groups = groups.map_err(|why| format!("the groups at the source to be readable: {why}"))?;
        let groups = self.known_backlogs.unfinished_groups(clusters.group_source(), groups).await;
        let groups = groups
            .map_err(|error| format!("the records after the groups' offsets to be readable: {error}"))?;
        if groups.is_empty() {
            return Ok(());
        }
        Err(format!(
            "{} at the source to commit the last record or to stop",
            text::groups(groups.iter(), NAMED_MAX)
        ))
    }

    fn update(
        &mut self,
        mirrors: &[&MirrorTopic],
        at_source: &TopicEnds,
        at_destination: &TopicEnds,
        now: Instant,
    ) -> Result<(), String> {
        let mut waiting: BTreeMap<Obstacle, BTreeSet<&str>> = BTreeMap::new();
        for mirror in mirrors {
            let ends = at_source.get(&mirror.source_topic).zip(at_destination.get(&mirror.name));
            if let Some(obstacle) = self.obstacle(mirror, ends, now) {
                waiting.entry(obstacle).or_default().insert(&mirror.name);
            }
        }
        let Some((obstacle, topics)) = waiting.pop_first() else { return Ok(()) };
        let topics = text::named("topic", topics.iter(), NAMED_MAX);
        Err(match obstacle {
            Obstacle::Unreadable => format!("{topics} to be readable at both clusters"),
            Obstacle::Fillers => format!("the fillers of {topics} to be removed"),
            Obstacle::Behind => format!("{topics} to catch up"),
            Obstacle::NotQuiet => format!("{} s without a write to {topics} at the source", QUIET.as_secs()),
        })
    }

    fn obstacle(
        &mut self,
        mirror: &MirrorTopic,
        ends: Option<(&Vec<i64>, &Vec<i64>)>,
        now: Instant,
    ) -> Option<Obstacle> {
        let Some((source, destination)) = ends else { return Some(Obstacle::Unreadable) };
        let known = self.sources.entry(mirror.name.clone()).or_insert_with(|| (source.clone(), now));
        if known.0 != *source {
            *known = (source.clone(), now);
        }
        if mirror.waits_for_filler_removal() {
            Some(Obstacle::Fillers)
        } else if !destination.starts_with(source) {
            Some(Obstacle::Behind)
        } else {
            (now < known.1 + QUIET).then_some(Obstacle::NotQuiet)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_busy_topic_holds_all_until_it_has_caught_up_and_is_quiet() {
        let [a, b] = ["a", "b"].map(|name| MirrorTopic {
            name: name.into(),
            source_topic: name.into(),
            ..Default::default()
        });
        let ends = |b: &[i64]| TopicEnds::from([("a".into(), vec![5]), ("b".into(), b.to_vec())]);
        let (mut readiness, start) = (Readiness::default(), Instant::now());
        let mut update = |source, destination, quiet_times| {
            readiness.update(&[&a, &b], &ends(source), &ends(destination), start + QUIET * quiet_times)
        };
        assert_eq!(update(&[2], &[1], 0).unwrap_err(), "topic 'b' to catch up");
        assert_eq!(update(&[2, 0], &[2], 1).unwrap_err(), "topic 'b' to catch up");
        assert_eq!(
            update(&[3, 0], &[3, 0], 2).unwrap_err(),
            "10 s without a write to topic 'b' at the source"
        );
        assert_eq!(update(&[3, 0], &[3, 0], 3), Ok(()));
    }
}
