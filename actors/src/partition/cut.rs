//! Where a mirror was cut: watched until no broker can lose the cut any more, and until a topic that is only compacted has
//! its own policy back. Cuts again what shows again, and writes no record.

use std::sync::Arc;
use std::time::Duration;

use catalog::{Action, MirrorKey, Prefix};
use kafka::fetch::TopicPartition;
use kafka::offsets;
use tokio::time::Instant;

use crate::catalog_port::CatalogPort;
use crate::fetcher::{FetchOwner, FetchStop};
use crate::partition::actor::PartitionArguments;
use crate::partition::footing::{Feed, Footing};
use crate::partition::gaps;
use crate::partition::prefix::cut;
use crate::partition::question::Question;
use crate::plane::LinkPlane;
use crate::start::borrowed;

/// How often a fresh cut is looked at until it is settled.
const CUT_CHECK_EVERY: Duration = Duration::from_secs(1);

/// Brokers checkpoint log starts every minute (`log.flush.start.offset.checkpoint.interval.ms`);
/// a cut that has stood for longer can't be lost by a kill.
pub const CUT_SETTLES_AFTER: Duration = Duration::from_secs(70);

/// Keeps the mirror cut at its intended log start while a run goes on, until the cut has stood long
/// enough; then `settle` is submitted. An error is tried again: the run's end ends this too.
async fn keep(
    plane: Arc<LinkPlane>,
    mirror: TopicPartition,
    (leader, leader_epoch): (i32, i32),
    prefix: Prefix,
    catalog: Arc<dyn CatalogPort>,
    settle: Action,
) {
    let TopicPartition { topic, partition } = &mirror;
    let mut standing_since = None;
    loop {
        tokio::time::sleep(CUT_CHECK_EVERY).await;
        let Ok(connection) = plane.destination().control(leader).await else { continue };
        let Ok(ends) = offsets::log_ends(&connection, topic, *partition, leader_epoch).await else {
            continue;
        };
        if let Some(log_start) = cut(Feed::Source, ends, Some(prefix)) {
            standing_since = None;
            tracing::info!(%topic, partition, log_start, "cutting off the filler below the mirror's log start");
            if let Err(error) = offsets::delete_records(&connection, topic, *partition, log_start).await {
                tracing::warn!(%topic, partition, %error, "the cut will be tried again");
            }
            continue;
        }
        if ends.start_offset >= prefix.log_start {
            let since = *standing_since.get_or_insert_with(Instant::now);
            if since.elapsed() >= CUT_SETTLES_AFTER + plane.limits().checkpoint_excess {
                let _ = catalog.submit_until_taken(settle).await;
                return;
            }
        }
    }
}

/// Between two looks whether a mirror topic has its own policy back.
const POLICY_CHECK_EVERY: Duration = Duration::from_secs(1);

/// Both logs are looked at again by then: the source's topic may be another by now.
const POLICY_WAIT_MAX: Duration = Duration::from_secs(30);

/// Until the mirror topic deletes nothing that its source keeps, when records may come, or it is time for another look. What
/// keeps it from that, if only a person might change it.
async fn own_policy(
    plane: &LinkPlane,
    question: &Question,
    catalog: &dyn CatalogPort,
    key: &MirrorKey,
) -> FetchStop {
    let begun = Instant::now();
    let mut due_since = None;
    while begun.elapsed() < POLICY_WAIT_MAX {
        // Another partition's cut may still be lost.
        let is_due =
            catalog.applied().catalog.mirror(key).is_some_and(|mirror| !borrowed::needs_delete(mirror));
        if is_due {
            let may_lose = async {
                let policy = gaps::policy(plane, &question.mirror).await?;
                gaps::may_lose(plane, question, policy).await
            };
            if !matches!(may_lose.await, Ok(true)) {
                return FetchStop::Filled;
            }
            due_since.get_or_insert_with(Instant::now);
            plane.wants_configs().notify_one();
        }
        tokio::time::sleep(POLICY_CHECK_EVERY).await;
    }
    // It mostly takes a round or two of the topic config sync.
    match due_since.is_some_and(|since| since.elapsed() >= POLICY_WAIT_MAX / 2) {
        true => FetchStop::Borrows,
        false => FetchStop::Filled,
    }
}

/// While the cut of a filled prefix can still be lost.
pub fn keep_cut(
    arguments: &PartitionArguments,
    footing: &Footing,
) -> Option<impl Future<Output = ()> + Send + use<>> {
    let prefix = footing.prefix.filter(|p| !p.settled)?;
    let PartitionArguments { plane, question, mirror, partition, catalog, .. } = arguments;
    let (mirror, partition, log_start) = (mirror.clone(), *partition, prefix.log_start);
    let settle = Action::SettlePrefix { mirror, partition, log_start };
    let leader = (footing.destination_leader, footing.destination_leader_epoch);
    let (plane, catalog) = (plane.clone(), catalog.clone());
    Some(keep(plane, question.mirror.clone(), leader, prefix, catalog, settle))
}

/// Ends the run when records may come.
pub fn keep_empty(
    arguments: &PartitionArguments,
    footing: &Footing,
    mut owner: FetchOwner,
) -> impl Future<Output = ()> + Send + use<> {
    // What the source has deleted meanwhile is filled first: the next look sees to it.
    let is_filled = footing.prefix.is_none_or(|prefix| footing.lane.position >= prefix.log_start);
    let cut = keep_cut(arguments, footing).filter(|_| is_filled);
    let PartitionArguments { plane, question, mirror, catalog, .. } = arguments;
    let (plane, question) = (plane.clone(), question.clone());
    let (mirror, catalog) = (mirror.clone(), catalog.clone());
    async move {
        if let Some(cut) = cut {
            cut.await;
        }
        owner.tell(&own_policy(&plane, &question, &*catalog, &mirror).await);
    }
}
