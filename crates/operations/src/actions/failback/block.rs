//! Blocks the former source's writers before a failback counts the records that only that cluster holds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use actors::lifecycle::preflight::PreflightError;
use actors::sync::acls::write_block;
use api_model::limits::MESSAGE_NAMES_MAX;
use api_model::{FailBackLink, LinkOperationRow, OperationState, TopicOutcome, text};
use catalog::write_blocks::BlockState;
use catalog::{Action, Link, MirrorTopic, TopicId};
use data_path::clusters::log_offsets::{self, OffsetKind, Readings, Unreadable};
use data_path::config::link_size::LinkSize;
use futures_util::future::BoxFuture;
use kafka::{Client, ErrorCode};
use tokio::time::{Instant, sleep, timeout};

use super::whole_link;
use crate::api::{Api, find_link};
use crate::error::{ApiError, ApiResult};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// By default, a transaction times out after 60 s, and its coordinator looks for such transactions every 10 s.
const QUIET_TIMEOUT: Duration = Duration::from_secs(90);
/// Within this time, every broker has applied the block, and a refused producer has aborted its transaction.
const QUIET: Duration = Duration::from_secs(2);

/// Works like [`whole_link::start`], and first places the write block if the request asks for it.
pub fn start<'a>(
    api: &'a Api,
    cluster: &'a str,
    name: &'a str,
    body: FailBackLink,
    validate_only: bool,
) -> BoxFuture<'a, ApiResult<LinkOperationRow>> {
    Box::pin(async move {
        if body.block_only && !body.block_writes {
            return Err(ApiError::invalid("block_only", "needs block_writes; set both or neither"));
        }
        if !body.block_writes {
            return whole_link::start(api, cluster, name, body, validate_only).await;
        }
        let mut plan = whole_link::start(api, cluster, name, body.clone(), true).await?;
        if !validate_only {
            check_plan(&plan, &body)?;
        }
        if plan.operation.state != OperationState::Planned {
            return Ok(plan);
        }
        let applied = api.catalog();
        let link = find_link(&applied.catalog, cluster, name)?;
        let source = api.clients.source(&applied.catalog, link).map_err(PreflightError::from)?;
        let mirrors = Box::pin(choose(&source, link, &mut plan)).await?;
        let topics = mirrors.iter().map(|mirror| mirror.name.clone()).collect();
        api.submit(Action::BlockSources { link: link.id.clone(), topics }, validate_only).await?;
        if validate_only {
            return Ok(plan);
        }
        let rest = async {
            Box::pin(wait_until_quiet(api, &source, link, &mirrors)).await?;
            let block_only = body.block_only;
            let body = FailBackLink { block_writes: !block_only, ..body };
            whole_link::start(api, cluster, name, body, block_only).await
        };
        rest.await.map_err(|mut error: ApiError| {
            error.message +=
                &format!(". The write block on '{}' stays until a failback or a revert", plan.source_cluster);
            error
        })
    })
}

/// A failback that cannot start blocks nobody.
fn check_plan(plan: &LinkOperationRow, body: &FailBackLink) -> ApiResult<()> {
    if plan.operation.state == OperationState::Refused {
        let reason = plan.outcomes.last().map(|group| {
            format!("{}: {}", text::named("topic", group.topics.iter(), MESSAGE_NAMES_MAX), group.message)
        });
        let reason = reason.unwrap_or_default();
        return Err(ApiError::conflict(format!(
            "the failback is refused, and nothing was changed: {reason}"
        )));
    }
    if plan.deletions.is_empty() || body.block_only || body.discard || !body.counted_offsets.is_empty() {
        return Ok(());
    }
    Err(ApiError::conflict(format!(
        "the failback would delete records that only cluster '{}' holds; set block_only to count them for an export, \
         or give them up with discard",
        plan.source_cluster
    )))
}

/// Returns the mirrors whose source topics get a block, and says so in the plan.
async fn choose(
    source: &Client,
    link: &Link,
    plan: &mut LinkOperationRow,
) -> ApiResult<Vec<Arc<MirrorTopic>>> {
    let cluster = &plan.source_cluster;
    let mut mirrors = Vec::new();
    for group in plan.outcomes.iter().filter(|group| group.outcome != TopicOutcome::Unchanged) {
        mirrors.extend(group.topics.iter().filter_map(|topic| link.mirrors.get(topic.as_str())).cloned());
    }
    let topics: BTreeSet<_> = mirrors.iter().map(|mirror| mirror.source_topic.clone()).collect();
    let limit = REQUEST_TIMEOUT * LinkSize::of(link).factor();
    let checked = timeout(limit, write_block::check(source, &topics)).await;
    let without_acl = checked.unwrap_or_else(|_| Err("it does not respond".into())).map_err(|why| {
        ApiError::conflict(format!(
            "writes cannot be blocked on '{cluster}': {why}. Fix that, or stop the producers and fail back without \
             --block-writes"
        ))
    })?;
    // A block would lock Lockstep out of these topics. The plan already says that they stay open.
    mirrors.retain(|mirror| !without_acl.contains(&mirror.source_topic));
    let notice = format!(
        "sends to '{cluster}' fail once the block is in place. The failback then waits up to {} s for open \
         transactions, and counts the records again",
        QUIET_TIMEOUT.as_secs()
    );
    plan.warnings.push(notice);
    Ok(mirrors)
}

/// Waits for the block, and then until no log grows or has an open transaction. A later abort marker would fail the
/// topic's mirror, even if the topic was restored in between.
async fn wait_until_quiet(
    api: &Api,
    source: &Client,
    link: &Link,
    mirrors: &[Arc<MirrorTopic>],
) -> ApiResult<()> {
    let deadline = Instant::now() + QUIET_TIMEOUT;
    let pending = [BlockState::Requested, BlockState::Intended];
    let mut watch = api.consensus.watch();
    let placed = watch.wait_for(|applied| applied.catalog.count_blocks(link, &pending) == 0);
    if timeout(QUIET_TIMEOUT, placed).await.is_err() {
        return Err(ApiError::conflict(format!(
            "the write block is not in place yet; 'lockstep link task list {}' shows the cause",
            link.name
        )));
    }
    // The id of zeros also matches a topic that was recreated.
    let topics: BTreeMap<_, _> =
        mirrors.iter().map(|mirror| (mirror.source_topic.clone(), TopicId([0; 16]))).collect();
    loop {
        let stable = log_offsets::read_within(source, &topics, OffsetKind::LastStable, REQUEST_TIMEOUT).await;
        sleep(QUIET).await;
        let ends = log_offsets::read_within(source, &topics, OffsetKind::LogEnd, REQUEST_TIMEOUT).await;
        let why = match stable.and_then(|stable| Ok(busy_topics(&stable, &ends?))) {
            Ok(busy) if busy.is_empty() => return Ok(()),
            Ok(busy) => format!(
                "the former source has an open transaction, a super user's writes or an unreadable partition in {}",
                text::named("topic", busy.iter(), MESSAGE_NAMES_MAX)
            ),
            Err(error) => format!("the former source cannot be read: {error}"),
        };
        if Instant::now() >= deadline {
            return Err(ApiError::conflict(format!("{why}; repeat the failback once that has ended")));
        }
    }
}

fn busy_topics(stable: &Readings, ends: &Readings) -> Vec<Arc<str>> {
    let is_quiet = |topic: &Arc<str>| match (&stable[topic], &ends[topic]) {
        (Ok(stable), Ok(ends)) => {
            stable.offsets == ends.offsets && ends.offsets.len() == ends.metadata.partitions.len()
        }
        (_, ends) => matches!(ends, Err(Unreadable::Refused(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION))),
    };
    ends.keys().filter(|topic| !is_quiet(topic)).cloned().collect()
}
