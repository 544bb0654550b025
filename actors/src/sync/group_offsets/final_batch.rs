//! One final sync for the mirrors that stop together.
//!
//! The shared attempt settles the mirrors about which it has nothing to report. Each other mirror then runs its own
//! final sync, so its errors, retries and remarks concern no other topic.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use catalog::MirrorTopic;
use catalog::risks::RiskChange;
use kafka::net::connection::{Gate, all_open};
use runtime::batch::Batched;
use tokio::time::{Instant, timeout};

use super::cache::GroupCache;
use super::read::Side;
use super::round::round;
use super::settings::OffsetSettings;
use super::{FINAL_SYNC_TIMEOUT, OffsetSyncContext, final_sync_alone, kept, legacy_marks};
use crate::sync::SyncWriter;

struct FinalSync {
    context: OffsetSyncContext,
    mirror: Arc<MirrorTopic>,
    settings: OffsetSettings,
    gate: Gate,
    since: Instant,
}

/// The result for one mirror.
#[derive(Clone, Default)]
struct SyncResult {
    /// `None` if the mirror needs its own final sync.
    remarks: Option<Vec<String>>,
    risks: Vec<RiskChange>,
}

impl Batched for FinalSync {
    type Response = Vec<SyncResult>;
    const WEIGHT_MAX: usize = 500;
    const WAIT_MAX: Duration = Duration::from_secs(2);

    fn conflicts_with(&self, other: &Self) -> bool {
        self.mirror.name == other.mirror.name || self.settings != other.settings
    }
}

/// Returns the remarks and risks of the mirror's final sync.
pub(super) async fn join(
    context: OffsetSyncContext,
    mirror: &Arc<MirrorTopic>,
    settings: &OffsetSettings,
    gate: &Gate,
) -> (Vec<String>, Vec<RiskChange>) {
    let since = Instant::now();
    let request = FinalSync {
        context: context.clone(),
        mirror: mirror.clone(),
        settings: settings.clone(),
        gate: gate.clone(),
        since,
    };
    let reply = context.locks.batcher.join(request, run).await;
    let SyncResult { remarks, risks } =
        reply.and_then(|(results, position)| results.get(position).cloned()).unwrap_or_default();
    match remarks {
        Some(remarks) => (remarks, risks),
        None => Box::pin(final_sync_alone(context, mirror, settings, since, risks)).await,
    }
}

async fn run(batch: Vec<FinalSync>) -> Vec<SyncResult> {
    let newest = batch.iter().max_by_key(|request| request.context.applied.index);
    let since = batch.iter().map(|request| request.since).max();
    let Some((FinalSync { context, mirror, settings, .. }, since)) = newest.zip(since) else {
        return Vec::new();
    };
    if batch.len() == 1 {
        let (remarks, risks) = final_sync_alone(context.clone(), mirror, settings, since, Vec::new()).await;
        return vec![SyncResult { remarks: Some(remarks), risks }];
    }
    let writer = SyncWriter::Stop(all_open(batch.iter().map(|request| request.gate.clone())));
    let mirrors: Vec<_> = batch.iter().map(|request| request.mirror.clone()).collect();
    attempt(&OffsetSyncContext { writer, ..context.clone() }, &mirrors, settings, since).await
}

async fn attempt(
    context: &OffsetSyncContext,
    mirrors: &[Arc<MirrorTopic>],
    settings: &OffsetSettings,
    since: Instant,
) -> Vec<SyncResult> {
    let OffsetSyncContext { clusters, locks, .. } = context;
    let (source, topics) =
        ((Side::Source, clusters.group_source()), || context.topics(|mirror| &mirror.source_topic));
    let scan =
        locks.source_groups.scan(source, |group| settings.filters.includes(group), topics, since).await;
    let mut cache = GroupCache { scan, ..GroupCache::default() };
    let Ok(outcome) = timeout(FINAL_SYNC_TIMEOUT, round(context, mirrors, settings, &mut cache, false)).await
    else {
        return Vec::new();
    };
    let (destination, topics) =
        ((Side::Destination, clusters.group_destination()), || context.topics(|mirror| &mirror.name));
    let mut scan = locks.destination_groups.scan(destination, |_| true, topics, since).await;
    let swept = timeout(FINAL_SYNC_TIMEOUT, legacy_marks::sweep(context, mirrors, &mut scan)).await;

    // The names are those of groups and of mirror topics. The empty name concerns every mirror.
    let found = outcome.found;
    let with_remarks = cache.groups.iter().filter(|(_, known)| kept::after_promotion(&known.kept).is_some());
    let reported: BTreeSet<&str> = found
        .report
        .errors
        .keys()
        .map(|name| &**name)
        .chain(with_remarks.map(|(group, _)| group.as_str()))
        .collect();
    let is_complete = !reported.contains("") && swept.is_ok_and(|swept| swept.remaining.is_empty());
    let result = |mirror: &Arc<MirrorTopic>| {
        let is_settled = is_complete
            && !reported.contains(&*mirror.name)
            && found.source_groups.as_ref().is_some_and(|groups| {
                groups
                    .get(&mirror.source_topic)
                    .into_iter()
                    .flatten()
                    .all(|group| !reported.contains(group.as_str()))
            });
        let is_own =
            |change: &&RiskChange| change.mirror.as_ref().is_some_and(|(topic, _)| *topic == mirror.name);
        SyncResult {
            remarks: is_settled.then(Vec::new),
            risks: found.risks.iter().filter(is_own).cloned().collect(),
        }
    };
    mirrors.iter().map(result).collect()
}
