//! Checks the mirrors that can begin after their source, such as those whose failback has skipped history, before their clients move to them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actors::lifecycle::preflight::PreflightError;
use actors::sync::group_offsets::stops::groups_below_start;
use api_model::limits::MESSAGE_NAMES_MAX;
use api_model::{PartitionHistory, SkippedHistory, TopicHistory, TopicOutcome, text};
use assessment::protection::is_stop_final;
use catalog::{Catalog, Link, MirrorTopic};
use data_path::clusters::log_offsets::{self, OffsetKind};
use data_path::config::link_size::LinkSize;
use offset_rules::late_start::{BelowStart, may_start_late};
use tokio::time::Instant;

use crate::api::Api;
use crate::error::ApiResult;
use crate::views::link_operation::OperationPlan;

/// The limit for the reads of a small link.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// What the source still has below the starts of the emptied partitions.
pub struct HistoryFacts {
    /// The source's log starts, by mirror topic and partition.
    pub source_starts: BTreeMap<Arc<str>, BTreeMap<u32, i64>>,
    /// The groups that need those records, or why they are not known.
    pub readers: Result<BelowStart, String>,
}

fn late_mirrors(link: &Link) -> Vec<&MirrorTopic> {
    let mirrors = link.mirrors.values().map(|mirror| &**mirror);
    let is_late =
        |mirror: &MirrorTopic| mirror.emptied_partitions().next().is_some() || may_start_late(mirror);
    mirrors.filter(|mirror| !is_stop_final(mirror) && is_late(mirror)).collect()
}

/// Returns `None`, without a request, if no running mirror of `promoted` can begin after its source.
pub(in crate::actions) async fn read(
    api: &Api,
    catalog: &Catalog,
    promoted: &Link,
) -> ApiResult<Option<HistoryFacts>> {
    let mirrors = late_mirrors(promoted);
    if mirrors.is_empty() {
        return Ok(None);
    }
    let (source, destination) = api.clients.both(catalog, promoted).map_err(PreflightError::from)?;
    let link = catalog.links.get(&promoted.id).map_or(promoted, |whole| &**whole);
    let limit = READ_TIMEOUT * LinkSize::of(link).factor();
    let topics: BTreeMap<_, _> =
        mirrors.iter().map(|mirror| (mirror.source_topic.clone(), mirror.source_topic_id)).collect();
    let (starts, readers) = tokio::join!(
        biased;
        Box::pin(log_offsets::read_within(&source, &topics, OffsetKind::LogStart, limit)),
        Box::pin(groups_below_start((&source, &destination), link, &mirrors, Instant::now() + limit)),
    );
    let starts = starts.unwrap_or_default();
    let mut source_starts = BTreeMap::new();
    for mirror in mirrors {
        if let Some(Ok(found)) = starts.get(&mirror.source_topic) {
            source_starts.insert(mirror.name.clone(), found.offsets.clone());
        }
    }
    Ok(Some(HistoryFacts { source_starts, readers }))
}

impl HistoryFacts {
    /// Refuses each topic in which a group would skip records, and names the history that stays in the cluster `source`.
    pub(super) fn add_to(&self, plan: &mut OperationPlan, promoted: &Link, source: &str) {
        let mut topics = Vec::new();
        for mirror in late_mirrors(promoted) {
            let history = self.history_of(mirror);
            let refusal = match (&self.readers, &history) {
                (Ok(readers), Some(_)) => refusal(readers, (promoted, mirror), source),
                (Err(why), _) => Some(format!(
                    "it is not known whether groups need records from before the mirror's start: {why}"
                )),
                (_, None) => Some(format!("the log starts on '{source}' cannot be read; repeat the command")),
            };
            if let Some(why) = refusal {
                plan.topics.set(&mirror.name, TopicOutcome::Failed, why);
            }
            topics.extend(history.filter(|history| history.offsets > 0));
        }
        if let Some(left) = describe(&topics, source) {
            plan.warnings.push(format!("{left}, because a failback or a repair has skipped their history"));
            plan.skipped_history = Some(SkippedHistory { topics, ..SkippedHistory::default() });
        }
    }

    fn history_of(&self, mirror: &MirrorTopic) -> Option<TopicHistory> {
        let mut history = TopicHistory { topic: mirror.source_topic.to_string(), ..TopicHistory::default() };
        for (partition, emptied) in mirror.emptied_partitions() {
            let start_offset = emptied.end.min(*self.source_starts.get(&mirror.name)?.get(&partition)?);
            history.offsets += (emptied.records_end - start_offset).max(0);
            history.partitions.push(PartitionHistory { partition, start_offset, end_offset: emptied.end });
        }
        Some(history)
    }
}

/// Names the offsets that stay in `cluster`, if there are any.
pub(in crate::actions) fn describe(topics: &[TopicHistory], cluster: &str) -> Option<String> {
    let offsets: i64 = topics.iter().map(|topic| topic.offsets).sum();
    let names = topics.iter().filter(|topic| topic.offsets > 0).map(|topic| &topic.topic);
    let names = text::named("topic", names, MESSAGE_NAMES_MAX);
    (offsets > 0).then(|| format!("only '{cluster}' keeps {offsets} older offsets of {names}"))
}

fn refusal(readers: &BelowStart, (link, mirror): (&Link, &MirrorTopic), source: &str) -> Option<String> {
    let of_topic = BelowStart([(mirror.name.clone(), readers.0.get(&mirror.name)?.clone())].into());
    let cause = match mirror.emptied_partitions().next() {
        Some((index, _)) if mirror.repaired_end(index).is_some() => "the repair has skipped",
        Some(_) => "the failback has skipped",
        None => "the mirror starts after",
    };
    Some(format!(
        "{cause} records that groups still need: {}. Let them read on in '{source}', or exclude them \
         with 'lockstep link update {} --cluster {} --exclude-groups GROUP,…'. That list replaces the link's exclusions, \
         so repeat the present ones. Set it back after the promotion, because the link syncs no offset of an excluded group",
        of_topic.describe()?,
        link.name,
        link.destination
    ))
}
