//! Mirrors at rest: paused, with their link or alone, or failed. Nothing runs there that would hear of the
//! source, and yet people ask how far behind they are. So it is with one that runs and is held back, which may fetch
//! nothing for minutes. It only looks, with a request a broker or a few.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::{Link, MirrorStatus, MirrorTopic, NodeId, TopicId};
use kafka::fetch::TopicPartition;
use kafka::{Client, Metadata, TopicMetadata, offsets};

use crate::observe::PartitionStats;
use crate::plan::PartitionKey;
use crate::plane::LinkPlane;

/// Partitions asked about in one request: answers stay well below what a control response may have.
const CHUNK: usize = 2_000;

/// A partition of the mirror topic, and what is shown of it.
pub struct Resting {
    pub source: (TopicPartition, TopicId),
    pub mirror: (TopicPartition, TopicId),
    pub stats: Arc<PartitionStats>,
    /// When it came to rest, in milliseconds since 1970.
    pub since_ms: i64,
}

impl Resting {
    /// An answer may take its time. What has run since it was asked for knows better, even if it rests again.
    fn found(&self, mirror_end: i64, source_high_watermark: i64, now_ms: i64) {
        if self.stats.stopped_since() == Some(self.since_ms) {
            self.stats.looked(mirror_end, source_high_watermark, now_ms);
        }
    }
}

/// A partition that runs, and has had no room for a fetch for some time.
pub struct HeldBack {
    pub source: (TopicPartition, TopicId),
    pub stats: Arc<PartitionStats>,
}

/// Partitions of this node that aren't mirrored now and may be again.
pub fn at_rest(link: &Link, node: NodeId) -> Vec<PartitionKey> {
    let mirrors = link.mirrors.values().filter(|mirror| may_go_on(mirror));
    let partitions = mirrors.flat_map(|mirror| {
        let all = (0..).zip(&mirror.partitions);
        let rests = move |failed: bool| failed || !link.mirrors_now(mirror);
        let ours = all.filter(move |(_, partition)| {
            partition.assignment.as_ref().is_some_and(|a| a.node == node)
                && rests(partition.failure.is_some())
        });
        ours.map(|(index, _)| (mirror.name.clone(), index))
    });
    partitions.collect()
}

/// It is mirrored, or will be once it or its link is resumed.
pub fn may_go_on(mirror: &MirrorTopic) -> bool {
    mirror.is_mirrored() || (mirror.status == MirrorStatus::Paused && mirror.producer.is_some())
}

/// Where both ends are now. What isn't told stays as it was, and is unknown before long.
pub async fn look(plane: Arc<LinkPlane>, resting: Vec<Resting>, held_back: Vec<HeldBack>) {
    let (known, asked_ms) = (plane.metadata(), plane.now_ms());
    let sources = resting.iter().map(|one| &one.source).chain(held_back.iter().map(|one| &one.source));
    let sources: Vec<_> = sources.collect();
    let (source, mirror) = tokio::join!(
        high_watermarks(plane.source(), &known.source, sources.into_iter()),
        high_watermarks(plane.destination(), &known.destination, resting.iter().map(|one| &one.mirror))
    );
    for one in held_back {
        if let Some(source) = source.get(&one.source.0) {
            one.stats.source_end_heard(*source, asked_ms, plane.now_ms());
        }
    }
    for one in resting {
        if let (Some(mirror), Some(source)) = (mirror.get(&one.mirror.0), source.get(&one.source.0)) {
            one.found(*mirror, *source, plane.now_ms());
        }
    }
}

async fn high_watermarks(
    client: &Client,
    metadata: &Metadata,
    partitions: impl Iterator<Item = &(TopicPartition, TopicId)>,
) -> BTreeMap<TopicPartition, i64> {
    let mut by_leader: BTreeMap<i32, Vec<(TopicPartition, i32)>> = BTreeMap::new();
    for (partition, id) in partitions {
        let Some(Ok(topic)) = metadata.topics.get(&*partition.topic) else { continue };
        if !is_the_same(topic, *id) {
            continue;
        }
        let Some(found) = topic.partitions.get(&partition.partition) else { continue };
        let Some(leader) = found.leader else { continue };
        by_leader.entry(leader).or_default().push((partition.clone(), found.leader_epoch));
    }
    let mut all = BTreeMap::new();
    for (leader, partitions) in by_leader {
        let Ok(connection) = client.control(leader).await else { continue };
        for chunk in partitions.chunks(CHUNK) {
            match offsets::high_watermarks(&connection, chunk).await {
                Ok(found) => all.extend(found),
                Err(error) => {
                    tracing::debug!(%error, "where partitions at rest end can't be read");
                    break;
                }
            }
        }
    }
    all
}

/// How far behind another topic of the name it is says nothing. Old brokers have no ids.
fn is_the_same(topic: &TopicMetadata, id: TopicId) -> bool {
    id.is_none() || topic.topic_id.is_nil() || *topic.topic_id.as_bytes() == id.0
}

#[cfg(test)]
mod tests {
    use catalog::model::MirrorPartition;
    use catalog::stop::{Stop, StopKind};
    use catalog::{Failure, MirrorError};

    use super::*;
    use crate::fixture::{self, owned_by};
    use crate::observe::PartitionState;

    const HERE: NodeId = NodeId(1);

    fn failed() -> MirrorPartition {
        let (error, message) = (MirrorError::ForeignWrite, "another wrote".to_owned());
        let failure = Failure { error, offset: 5, message, at_ms: 1 };
        MirrorPartition { failure: Some(failure), ..owned_by(HERE, false) }
    }

    fn found(link: &Link) -> Vec<(String, u32)> {
        at_rest(link, HERE).into_iter().map(|(topic, index)| (topic.to_string(), index)).collect()
    }

    fn set_status(link: &mut Link, status: MirrorStatus) {
        Arc::make_mut(link.mirrors.get_mut("orders").expect("there")).status = status;
    }

    #[test]
    fn another_topic_of_the_name_is_not_measured_against() {
        let topic = |id: u8| TopicMetadata {
            topic_id: uuid::Uuid::from_bytes([id; 16]),
            is_internal: false,
            partitions: BTreeMap::new(),
        };
        let known = TopicId([7; 16]);
        assert!(is_the_same(&topic(7), known) && !is_the_same(&topic(8), known));
        assert!(is_the_same(&topic(0), known) && is_the_same(&topic(8), TopicId::NONE), "without ids");
    }

    #[test]
    fn a_late_answer_says_nothing_of_what_ran_since() {
        let stats = Arc::new(PartitionStats::default());
        stats.set_state(PartitionState::Stopped, 1_000);
        let orders = || (TopicPartition { topic: "orders".into(), partition: 0 }, TopicId::NONE);
        let resting =
            |since_ms| Resting { source: orders(), mirror: orders(), stats: stats.clone(), since_ms };
        let end = || stats.view(0, 5_000).mirror_end_offset;
        let asked = resting(1_000);
        asked.found(10, 12, 2_000);
        assert_eq!(end(), Some(10));
        stats.set_state(PartitionState::Running, 2_000);
        stats.appended_to(20, 2_500);
        asked.found(10, 12, 2_600);
        assert_eq!(end(), Some(20), "it runs");
        stats.set_state(PartitionState::Stopped, 3_000);
        asked.found(10, 12, 3_100);
        assert_eq!(end(), Some(20), "it rests again");
        resting(3_000).found(21, 22, 3_200);
        assert_eq!(end(), Some(21));
    }

    #[test]
    fn what_is_paused_or_has_failed_here_rests() {
        let ours = || owned_by(HERE, false);
        let mut link = fixture::link(&[("orders", vec![ours(), owned_by(NodeId(2), false), failed()])]);
        assert_eq!(found(&link), [("orders".into(), 2)]);
        set_status(&mut link, MirrorStatus::Paused);
        assert_eq!(found(&link), [("orders".into(), 0), ("orders".into(), 2)]);
        set_status(&mut link, MirrorStatus::Stopped);
        assert_eq!(found(&link), []);
        set_status(&mut link, MirrorStatus::Active);
        link.configs.insert(Link::PAUSED_KEY.into(), "true".into());
        assert_eq!(found(&link), [("orders".into(), 0), ("orders".into(), 2)]);
    }

    #[test]
    fn a_promotion_rests_with_its_link_until_it_is_fenced() {
        let mut link = fixture::link(&[("orders", vec![owned_by(HERE, false)])]);
        link.configs.insert(Link::PAUSED_KEY.into(), "true".into());
        set_status(&mut link, MirrorStatus::PendingStopped);
        for (fenced_at_ms, resting) in [(None, 1), (Some(2), 0)] {
            let stop = Stop {
                kind: StopKind::Promote,
                asked_at_ms: 1,
                before: MirrorStatus::Active,
                fenced_at_ms,
                ends: Vec::new(),
                remarks: Vec::new(),
                reversal: None,
            };
            Arc::make_mut(link.mirrors.get_mut("orders").expect("there")).stop = Some(stop);
            assert_eq!(found(&link).len(), resting);
        }
    }

    /// Found by reading: under a cap its lag was unknown most of the time.
    #[test]
    fn what_is_held_back_knows_its_lag_without_a_fetch() {
        let stats = PartitionStats::default();
        stats.set_state(PartitionState::Running, 0);
        stats.looked(10, 50, 1_000);
        let shown = |now_ms| {
            let view = stats.view(0, now_ms);
            (view.lag, view.source_last_stable_offset)
        };
        assert_eq!(shown(20_000), (None, None));
        stats.source_end_heard(70, 19_000, 20_000);
        assert_eq!(shown(20_000), (Some(60), None), "and no transaction seems to be open");
        stats.source_heard(90, 85, 22_000);
        stats.source_end_heard(80, 21_000, 23_000);
        assert_eq!(shown(23_000), (Some(80), Some(85)), "a fetch since it was asked for knows better");
    }
}
