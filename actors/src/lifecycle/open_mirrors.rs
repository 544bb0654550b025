//! The task `OpenMirrors`, which records that a mirror has been open to readers, so that it is never
//! [hidden](catalog::hiding) from them.
//!
//! The status alone does not show that. A new mirror is ACTIVE until one of its partitions has found a prefix.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::hiding::Hiding;
use catalog::{Action, Catalog, Feature, Link, MirrorTopic};
use consensus::Applied;
use data_path::clusters::high_watermarks;
use data_path::clusters::log_offsets::{self, OffsetKind};
use data_path::status::problem::Problem;

use crate::sync::context::LinkContext;
use crate::sync::runner::{LinkTask, Schedule};

/// The partitions of a new mirror have this long to find their prefixes, even if another one has records already.
const START_TIME: Duration = Duration::from_secs(60);
const INTERVAL: Duration = Duration::from_secs(15);
const TOPICS_PER_COMMAND: usize = 500;

pub(crate) struct OpenMirrors;

fn unrecorded(link: &Link) -> impl Iterator<Item = &MirrorTopic> {
    let mirrors = link.mirrors.values().map(|mirror| &**mirror);
    mirrors.filter(|it| it.hiding.is_none() && !it.was_open() && it.may_advance_hiding(&Hiding::Over))
}

impl LinkTask for OpenMirrors {
    const NAME: &'static str = "OpenMirrors";
    const IS_LISTED: bool = false;

    fn schedule(&mut self, context: &LinkContext, catalog: &Catalog, link: &Link) -> Schedule {
        if context.manages(link)
            && catalog.supports(Feature::SafeDefaults)
            && unrecorded(link).next().is_some()
        {
            Schedule::After(INTERVAL * context.clusters.size().factor())
        } else {
            Schedule::Off
        }
    }

    /// The next round repeats what has failed.
    async fn round(&mut self, context: &LinkContext, _: &Applied, link: &Arc<Link>) -> Vec<Problem> {
        let start_time = START_TIME * context.clusters.size().factor();
        let started_by_ms = context.clusters.now_ms() - start_time.as_millis() as i64;
        let mirrors = unrecorded(link).filter(|mirror| mirror.status_since_ms <= started_by_ms);
        let open = Box::pin(find_open(context, mirrors.collect())).await;
        let record = |topics: &[Arc<str>]| Action::AdvanceHiding {
            link: link.id.clone(),
            topics: topics.to_vec(),
            to: Hiding::Over,
        };
        context.catalog.submit_together(open.chunks(TOPICS_PER_COMMAND).map(record).collect()).await;
        Vec::new()
    }
}

/// Returns the mirrors that have records, or that lack no prefix. Any other one has not begun, perhaps for want of a grant.
async fn find_open(context: &LinkContext, mirrors: Vec<&MirrorTopic>) -> Vec<Arc<str>> {
    if mirrors.is_empty() {
        return Vec::new();
    }
    let topics = mirrors.iter().map(|mirror| (mirror.name.clone(), mirror.destination_topic_id)).collect();
    let ends = high_watermarks::of_topics(context.clusters.destination(), topics).await.unwrap_or_default();
    let (mut open, mut empty) = (Vec::new(), Vec::new());
    for mirror in mirrors {
        let Some(ends) = ends.get(&mirror.name) else { continue };
        if ends.iter().enumerate().any(|(partition, end)| *end > mirror.start_offset(partition)) {
            open.push(mirror.name.clone());
        } else {
            empty.push((mirror, ends));
        }
    }
    if empty.is_empty() {
        return open;
    }
    let topics =
        BTreeMap::from_iter(empty.iter().map(|(it, _)| (it.source_topic.clone(), it.source_topic_id)));
    let source = context.clusters.group_source();
    let starts = log_offsets::read(source, &topics, OffsetKind::LogStart).await.unwrap_or_default();
    for (mirror, ends) in empty {
        if let Some(Ok(starts)) = starts.get(&mirror.source_topic)
            && (0..)
                .zip(ends)
                .all(|(partition, end)| starts.offsets.get(&partition).is_some_and(|start| start <= end))
        {
            open.push(mirror.name.clone());
        }
    }
    open
}
