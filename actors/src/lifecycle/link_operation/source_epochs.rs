//! The task `SourceEpochs`, which records the leader epochs of the source's partitions. They later show whether the source
//! [was down](super::source_return), also if the disaster has taken this node or the whole fleet.

use std::sync::Arc;
use std::time::Duration;

use catalog::write_blocks::ReturnBlock;
use catalog::{Action, Catalog, Feature, Link, MirrorTopic};
use consensus::Applied;
use data_path::clusters::high_watermarks::is_same_topic;
use data_path::status::problem::Problem;
use kafka::Metadata;

use crate::sync::context::LinkContext;
use crate::sync::runner::{LinkTask, Schedule};

/// The elections of this time share their Raft entries. A round sends no request to Kafka.
const INTERVAL: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_secs(2);
const TOPICS_PER_COMMAND: usize = 500;

#[derive(Default)]
pub(crate) struct EpochRecorder {
    has_failed: bool,
}

/// Returns true for a failed-over mirror whose watch waits for the last epochs.
fn is_due(mirror: &MirrorTopic) -> bool {
    mirror.return_block == Some(ReturnBlock::Due)
}

/// Returns true if a later failover could block the mirror's source topic.
fn may_be_blocked(mirror: &MirrorTopic) -> bool {
    mirror.name == mirror.source_topic && !mirror.is_fenced()
}

impl LinkTask for EpochRecorder {
    const NAME: &'static str = "SourceEpochs";
    const IS_LISTED: bool = false;

    fn schedule(&mut self, context: &LinkContext, catalog: &Catalog, link: &Link) -> Schedule {
        if !context.manages(link) || !catalog.supports(Feature::SafeDefaults) {
            Schedule::Off
        } else if link.mirrors.values().any(|mirror| is_due(mirror)) {
            if self.has_failed { Schedule::After(RETRY_PAUSE) } else { Schedule::Now }
        } else if catalog.source_relay(link).is_none() && link.mirrors.values().any(|it| may_be_blocked(it)) {
            Schedule::After(INTERVAL * context.clusters.size().factor())
        } else {
            Schedule::Off
        }
    }

    async fn round(&mut self, context: &LinkContext, _: &Applied, link: &Arc<Link>) -> Vec<Problem> {
        let known = context.clusters.metadata().source;
        let (mut changes, mut unknown) = (Vec::new(), 0);
        for mirror in link.mirrors.values().filter(|mirror| is_due(mirror) || may_be_blocked(mirror)) {
            let epochs = mirror.source_epochs_with(&seen_epochs(&known, mirror));
            unknown += usize::from(is_due(mirror) && epochs.is_empty());
            if is_due(mirror) || epochs != mirror.source_epochs {
                changes.push((mirror.name.clone(), epochs));
            }
        }
        if unknown > 0 {
            tracing::warn!(link = %link.name, topics = unknown, "the source's leader epochs are not known, so its return does not block these topics");
        }
        let parts = changes.chunks(TOPICS_PER_COMMAND);
        let actions =
            parts.map(|part| Action::RecordSourceEpochs { link: link.id.clone(), epochs: part.to_vec() });
        self.has_failed = context.catalog.submit_together(actions.collect()).await.iter().any(Result::is_err);
        Vec::new()
    }
}

/// Returns no epoch unless all are known.
fn seen_epochs(known: &Metadata, mirror: &MirrorTopic) -> Vec<i32> {
    match known.topics.get(&*mirror.source_topic) {
        Some(Ok(topic)) if is_same_topic(topic, mirror.source_topic_id) => {
            let epochs = topic.partitions.values().map(|partition| partition.leader_epoch);
            epochs.map(|epoch| (epoch >= 0).then_some(epoch)).collect::<Option<_>>().unwrap_or_default()
        }
        _ => Vec::new(),
    }
}
