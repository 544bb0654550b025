//! Reads the offsets from which a term of consistent cuts starts, and commits those of the last cut in a failover (ADR 26).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::cuts::OPEN_TRANSACTION;
use catalog::{Link, MirrorTopic};
use data_path::clusters::log::topic_partition;
use kafka::api::fetch::TopicPartition;
use kafka::api::groups::{self, GroupOffset, GroupOffsets, OffsetQuery, StableOffsets};
use kafka::net::connection::Gate;
use kafka::{Client, Metadata};
use offset_rules::plan::{self, Limits, Rules};
use offset_rules::settings::OffsetSettings;
use settings::filters::Filters;
use tokio::time::{Instant, sleep};

use crate::sync::SyncWriter;
use crate::sync::context::LinkContext;
use crate::sync::group_errors::GROUP_ID_NOT_FOUND;
use crate::sync::group_offsets::requests::commit::{
    self, GroupCommitError, GroupJob, GroupResult, GroupWork,
};
use crate::sync::group_offsets::requests::read::group_error;
use crate::sync::group_offsets::requests::{GROUPS_PER_REQUEST, coordinators};
use crate::sync::group_offsets::{OffsetSyncContext, with_group};
use crate::sync::problems::{self, Request};
use crate::sync::side::Side;

const PENDING_RETRY: Duration = Duration::from_millis(30);
const PENDING_MAX: Duration = Duration::from_secs(10);

/// Returns the offsets of the selected groups. Each was read at a moment at which no transaction had a commit pending for it.
pub async fn stable_offsets(
    (source, brokers): (&Client, &Metadata),
    filters: &Filters,
    partitions: &[TopicPartition],
) -> Result<BTreeMap<String, GroupOffsets>, String> {
    let mut found = BTreeMap::new();
    if filters.is_empty() {
        return Ok(found);
    }
    let listing = coordinators::list(source, brokers, |group| filters.includes(group)).await;
    listing.check_complete().map_err(|why| format!("the source's groups: {why}"))?;
    for (broker, groups) in &listing.confirmed {
        for groups in groups.chunks(GROUPS_PER_REQUEST) {
            // A request for all offsets would omit a partition whose first commit is pending.
            let wanted = groups.iter().map(|group| (group.clone(), partitions.to_vec())).collect();
            read_until_stable(source, *broker, wanted, &mut found).await?;
        }
    }
    Ok(found)
}

async fn read_until_stable(
    source: &Client,
    broker: i32,
    mut wanted: BTreeMap<String, Vec<TopicPartition>>,
    found: &mut BTreeMap<String, GroupOffsets>,
) -> Result<(), String> {
    let started = Instant::now();
    let describe = |error| problems::of_request(Side::Source, Request::Read, &error).detail;
    loop {
        let queries: Vec<_> = wanted
            .iter()
            .map(|(group, partitions)| OffsetQuery { group, partitions: Some(partitions.iter().collect()) })
            .collect();
        let response =
            groups::stable_offsets(&source.control(broker).await.map_err(describe)?, &queries).await;
        for (group, result) in response.map_err(describe)? {
            let StableOffsets { offsets, pending } = match result {
                Err(GROUP_ID_NOT_FOUND) => StableOffsets::default(),
                result => result.map_err(|code| group_error(Side::Source, &group, code).message())?,
            };
            found.entry(group.clone()).or_default().extend(offsets);
            wanted.insert(group, pending);
        }
        wanted.retain(|_, pending| !pending.is_empty());
        let Some(group) = wanted.keys().next() else { return Ok(()) };
        if started.elapsed() >= PENDING_MAX {
            return Err(format!("{OPEN_TRANSACTION} at the source with offsets of group '{group}'"));
        }
        sleep(PENDING_RETRY).await;
    }
}

/// Commits the mirrors' offsets of the cut. Returns the reason why a group keeps other offsets.
///
/// # Errors
/// Returns a cause that a retry may overcome.
pub async fn commit_sealed(
    context: &LinkContext,
    link: &Link,
    mirrors: &[Arc<MirrorTopic>],
    gate: Gate,
) -> Result<Option<String>, String> {
    let Some(settings) = OffsetSettings::of(&link.configs) else { return Ok(None) };
    if let Some(topic) = &link.transactions.unchecked {
        // That topic may lack the results of the cut's input, so the groups keep their ordered offsets.
        return Ok(Some(format!("mirror topic '{topic}' was behind the cut")));
    }
    let mut targets: BTreeMap<String, GroupOffsets> = BTreeMap::new();
    for mirror in mirrors {
        let Some(sealed) = &mirror.cut.sealed else { continue };
        for (group, offsets) in sealed.offsets.iter().filter(|(group, _)| settings.filters.includes(group)) {
            let of_group = targets.entry(settings.at_destination(group)).or_default();
            for (&index, committed) in offsets {
                let Some(cut) = sealed.partitions.get(index as usize) else { continue };
                let at_source = GroupOffset::new(committed.offset, &committed.metadata);
                let target = plan::target(&at_source, mirror.start_offset(index as usize), cut.end);
                of_group.insert(topic_partition(&mirror.name, index), target);
            }
        }
    }
    let rules = Rules { policy: settings.policy, renews: false };
    let mut jobs = Vec::new();
    for (group, targets) in targets {
        jobs.push(GroupJob { group, work: GroupWork::Follow(targets, rules, Limits::new()) });
    }
    context.locks.commit_ledger().open(mirrors);
    let context =
        OffsetSyncContext { writer: SyncWriter::Stop(gate), ..OffsetSyncContext::of_round(context) };
    let (results, errors) =
        commit::run_all(&context, context.gate(&settings), jobs, &mut BTreeMap::new()).await;
    problems::first(errors).map_or(Ok(()), |error| Err(error.message()))?;
    let mut problem = None;
    for GroupResult { group, plan, outcome, .. } in results {
        match outcome {
            Ok(()) if plan.is_some_and(|plan| plan.kept.is_empty() && plan.behind.is_empty()) => {}
            Ok(()) => {
                problem = Some(format!(
                    "group '{group}' keeps offsets that another client may have committed at the destination"
                ))
            }
            Err(GroupCommitError::InUse) => {
                problem = Some(format!(
                    "group '{group}' has members at the destination, and did not get the cut's offsets"
                ))
            }
            Err(GroupCommitError::NotSent) => return Err("this node holds no lease".into()),
            Err(GroupCommitError::Failed(error)) => return Err(with_group(&group, error.detail)),
        }
    }
    Ok(problem)
}
