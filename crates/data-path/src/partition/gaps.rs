//! Acquires the method by which a mirror partition fills gaps. The resume check does this only after the
//! first gap has appeared.

use std::time::Duration;

use catalog::fill::FILL_EPOCHS_MAX;
use catalog::writers::{FenceDecision, FenceReason};
use catalog::{Action, Capability, Catalog, Fill, FillIdentity, Link, MirrorError, MirrorKey, MirrorTopic};
use kafka::api::producers;
use kafka::api::versions::{self, ApiKey};
use kafka::{Error, ErrorCode};
use tokio::time::{Instant, sleep};

use crate::config::link::GapFill;
use crate::config::topic::size_limit;
use crate::partition::arguments::OwnedPartition;
use crate::partition::context::{MESSAGE_BYTES_MAX_DEFAULT, ResumeContext};
use crate::partition::error_policy::ErrorAction;
use crate::partition::prefix::Feed;
use crate::partition::resume_error::{ResumeError, on_error, retry};
use crate::partition::resume_point::ResumePoint;
use crate::partition::{cleaning, first_copy, mirror_configs};
use crate::pipeline::Pipeline;
use crate::pipeline::append_queue::{EarlyFill, GapFillMethod};
use crate::support::catalog_port::CatalogPort;

/// The longest wait for the config sync to hold the size limit. After it, copying matters more than the oldest records.
const SIZE_HOLD_WAIT: Duration = Duration::from_secs(15);
/// The sync records a hold first, and the brokers then need a moment to apply it.
const SIZE_HOLD_POLL: Duration = Duration::from_millis(250);
/// A partition with this many offsets to copy fills whole gaps.
const BACKLOG_OFFSETS_MIN: i64 = 1_000;
/// The same after its first backlog. Each one costs two entries in the catalog and a resume check.
const LATER_BACKLOG_OFFSETS_MIN: i64 = 100_000;

/// Returns the fill method for the next run. Except in a first copy, no request is sent until the partition has met a
/// gap.
pub async fn acquire_fill_method(
    pipeline: &Pipeline,
    catalog: &dyn CatalogPort,
    context: &ResumeContext,
    resume_point: &ResumePoint,
    owned: OwnedPartition<'_>,
) -> Result<GapFillMethod, ResumeError> {
    let mirror = owned.mirror;
    let method = choose_fill_method(pipeline, catalog, context, resume_point, owned).await?;
    if !matches!(method, GapFillMethod::NotAcquired | GapFillMethod::Fail) {
        wait_for_size_hold(catalog, mirror).await;
    }
    Ok(method)
}

/// Waits until the brokers no longer apply a size limit that markers or fillers could exceed.
async fn wait_for_size_hold(catalog: &dyn CatalogPort, key: &MirrorKey) {
    let is_awaited = || {
        let applied = catalog.applied();
        let found = applied.catalog.links.get(&key.link).zip(applied.catalog.mirror(key));
        found.is_some_and(|(link, mirror)| size_limit::is_awaited(&applied.catalog, link, mirror))
    };
    let until = Instant::now() + SIZE_HOLD_WAIT;
    let mut was_awaited = is_awaited();
    while was_awaited && Instant::now() < until {
        was_awaited = is_awaited();
        sleep(SIZE_HOLD_POLL).await;
    }
}

async fn choose_fill_method(
    pipeline: &Pipeline,
    catalog: &dyn CatalogPort,
    context: &ResumeContext,
    resume_point: &ResumePoint,
    owned: OwnedPartition<'_>,
) -> Result<GapFillMethod, ResumeError> {
    let is_first_copy = context.gap_fill == GapFill::FirstCopy
        && Box::pin(first_copy::uses_fillers(pipeline, catalog, context, resume_point, &owned)).await?;
    match if is_first_copy { GapFill::Cleaner } else { context.gap_fill } {
        GapFill::Fail => return Ok(GapFillMethod::Fail),
        _ if !context.needs_fill_method && !is_first_copy => return Ok(GapFillMethod::NotAcquired),
        GapFill::Control | GapFill::FirstCopy => {}
        GapFill::Record | GapFill::Cleaner => {
            let configs = mirror_configs::configs(pipeline.clusters(), &context.mirror).await?;
            let batch_bytes_max = configs.get("max.message.bytes").and_then(|value| value.parse().ok());
            let batch_bytes_max = batch_bytes_max.unwrap_or(MESSAGE_BYTES_MAX_DEFAULT);
            let is_compacted = mirror_configs::compacts(&configs);
            if context.gap_fill == GapFill::Record {
                return Ok(GapFillMethod::Record { batch_bytes_max, is_compacted });
            }
            // No cleaner would remove fillers from a topic that is not compacted, so such a topic gets markers.
            if is_compacted {
                require(context, resume_point, Capability::CleanerFill)?;
                if !context.has_lease {
                    return Err(ResumeError::NoLease);
                }
                cleaning::begin(catalog, &owned, resume_point, pipeline.clusters().now_ms()).await?;
                return Ok(GapFillMethod::Cleaner { batch_bytes_max });
            }
        }
    }
    require(context, resume_point, context.capabilities.marker_obstacle().unwrap_or(Capability::Markers))?;
    Ok(GapFillMethod::Control(match context.identity {
        Some(identity) => identity,
        None => take_identity(pipeline, catalog, context, resume_point, owned).await?,
    }))
}

/// Parks the partition at its gap if the destination lacks the capability.
fn require(
    context: &ResumeContext,
    resume_point: &ResumePoint,
    capability: Capability,
) -> Result<(), ResumeError> {
    let cause = context.capabilities.explain("the destination", capability);
    cause.map_or(Ok(()), |cause| Err(refused(resume_point, &cause)))
}

fn refused(resume_point: &ResumePoint, cause: &str) -> ResumeError {
    let message = format!(
        "the source has no record at offset {}, and {cause}; set gap.fill=record, which fills gaps with empty records \
         that consumers see",
        resume_point.queue_start.position
    );
    ResumeError::Action(ErrorAction::Park { error: MirrorError::GapFillRefused, message })
}

/// Returns the end of the backlog whose whole gaps the run may fill. That leaves no room for a fence, so the owner first
/// uses up the next epoch, which keeps every successor from trying one ([`can_fence`]).
pub async fn backlog_end(
    catalog: &dyn CatalogPort,
    context: &ResumeContext,
    resume_point: &ResumePoint,
    OwnedPartition { mirror, partition, assignment_epoch }: OwnedPartition<'_>,
) -> Result<Option<i64>, ResumeError> {
    let GapFillMethod::Control(own) = resume_point.queue_start.fill_method else { return Ok(None) };
    if context.identity.is_some() {
        return Ok(context.backlog_end.filter(|_| context.is_in_backlog));
    }
    let offsets_min =
        if context.backlog_end.is_some() { LATER_BACKLOG_OFFSETS_MIN } else { BACKLOG_OFFSETS_MIN };
    let (end, identity) =
        (resume_point.source_high_watermark, FillIdentity { producer_epoch: own.producer_epoch + 1, ..own });
    let is_backlog =
        resume_point.feed == Feed::Source && end - resume_point.queue_start.position >= offsets_min;
    if !is_backlog || identity.producer_epoch >= FILL_EPOCHS_MAX {
        return Ok(None);
    }
    let action = Action::BeginFill { mirror: mirror.clone(), partition, assignment_epoch, identity };
    catalog.submit_with_retry(action).await.map_err(|error| retry(error.to_string()))?;
    Ok(Some(end))
}

/// Returns the ways in which the run may write markers while earlier requests can still arrive.
pub fn early_fill(
    catalog: &Catalog,
    mirror: &MirrorKey,
    context: &ResumeContext,
    resume_point: &ResumePoint,
) -> EarlyFill {
    let link = catalog.links.get(&mirror.link);
    let may_have_sent_fillers = link.is_none_or(|link| may_have_late_fillers(link, context));
    match (resume_point.queue_start.fill_method, &context.fill) {
        _ if may_have_sent_fillers => EarlyFill::Never,
        _ if catalog.mirror(mirror).is_none_or(|mirror| may_have_had_older_owner(mirror)) => {
            EarlyFill::WithoutFence
        }
        (GapFillMethod::Control(own), Some(fill)) if can_fence(fill, own, resume_point.marker_epoch) => {
            EarlyFill::WithFence
        }
        _ => EarlyFill::WithoutFence,
    }
}

/// A late batch of filler records could belong to any gap. A range of cleaner fillers is closed only after their
/// requests have expired.
fn may_have_late_fillers(link: &Link, context: &ResumeContext) -> bool {
    context.gap_fill == GapFill::Record || context.has_open_filler_range || link.has_used_filler_records
}

/// An older version sends a whole gap in one request, which leaves no room for a fence. That request can still arrive
/// after the last node has been upgraded.
fn may_have_had_older_owner(mirror: &MirrorTopic) -> bool {
    mirror.writers.fence == FenceDecision::Needed(FenceReason::WritersUnknown)
}

/// Returns true if the broker accepts only one earlier epoch, and thus at most one late request. A gap has no room
/// for a second fence, and no epoch fences the markers of an earlier producer id.
fn can_fence(fill: &Fill, own: FillIdentity, broker_epoch: Option<i32>) -> bool {
    fill.earlier.is_empty()
        && fill.producer_id == own.producer_id
        && broker_epoch.unwrap_or(0) + 1 == i32::from(own.producer_epoch)
}

/// Takes the next fill identity and records it in the catalog before the first marker is written. The
/// partition's next owner then takes a higher one.
async fn take_identity(
    pipeline: &Pipeline,
    catalog: &dyn CatalogPort,
    context: &ResumeContext,
    resume_point: &ResumePoint,
    OwnedPartition { mirror, partition, assignment_epoch }: OwnedPartition<'_>,
) -> Result<FillIdentity, ResumeError> {
    let connection = pipeline.clusters().destination().control(resume_point.destination_leader).await;
    let connection = connection.map_err(|error| on_error(&error, "destination"))?;
    // The stored capabilities may be missing or out of date.
    versions::check(&versions::offered(&connection), ApiKey::WriteTxnMarkers)
        .map_err(|cause| refused(resume_point, &cause))?;
    let fresh_producer_id = async || {
        let (clusters, owner) = (pipeline.clusters(), context.producer.producer_id);
        let name = format!("lockstep.markers.{owner}.{partition}.{assignment_epoch}.{}", clusters.now_ms());
        let found = producers::unused_producer_id(clusters.destination(), &connection, &name).await;
        found.map_err(|error| without_producer_id(&error))
    };
    let first_epoch = |producer_id| FillIdentity { producer_id, producer_epoch: 0 };
    let identity = match context.fill.as_ref().map(Fill::next) {
        Some(Some(identity)) => identity,
        Some(None) => first_epoch(fresh_producer_id().await?),
        None => {
            first_epoch(*pipeline.marker_producer(context.producer).get_or_try_init(fresh_producer_id).await?)
        }
    };
    let action = Action::BeginFill { mirror: mirror.clone(), partition, assignment_epoch, identity };
    catalog.submit_with_retry(action).await.map_err(|error| retry(error.to_string()))?;
    let FillIdentity { producer_id, producer_epoch } = identity;
    tracing::info!(topic = %mirror.topic, partition, producer_id, producer_epoch, "acquired a producer id for filling gaps with markers");
    Ok(identity)
}

fn without_producer_id(error: &Error) -> ResumeError {
    match error.code() {
        Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED | ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED) => {
            let message = format!(
                "destination: {error}; markers need a producer id, so grant IDEMPOTENT_WRITE on the cluster there, or \
                 WRITE and DESCRIBE on the transactional ids with the prefix 'lockstep.'"
            );
            ResumeError::Action(ErrorAction::Park { error: MirrorError::AuthorizationError, message })
        }
        _ => on_error(error, "destination"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::context::tests::test_context;

    #[test]
    fn cleaner_fillers_can_arrive_late_only_while_their_range_is_open() {
        let closed =
            || ResumeContext { gap_fill: GapFill::FirstCopy, has_used_cleaner: true, ..test_context() };
        let link = Link::default();
        assert!(!may_have_late_fillers(&link, &closed()));
        assert!(may_have_late_fillers(&link, &ResumeContext { has_open_filler_range: true, ..closed() }));
        assert!(may_have_late_fillers(&link, &ResumeContext { gap_fill: GapFill::Record, ..closed() }));
        assert!(may_have_late_fillers(&Link { has_used_filler_records: true, ..link }, &closed()));
    }

    #[test]
    fn only_a_mirror_from_before_the_upgrade_may_have_had_an_older_owner() {
        assert!(may_have_had_older_owner(&MirrorTopic::default()));
        let writers = catalog::writers::Writers::tracked();
        assert!(!may_have_had_older_owner(&MirrorTopic { writers, ..MirrorTopic::default() }));
    }

    #[test]
    fn late_markers_are_fenced_only_if_no_earlier_fence_may_still_arrive() {
        let fill = Fill { producer_id: 70, next_epoch: 5, earlier: vec![] };
        let own = |producer_epoch| FillIdentity { producer_id: 70, producer_epoch };
        assert!(can_fence(&fill, own(5), Some(4)) && can_fence(&fill, own(1), None));
        assert!(!can_fence(&fill, own(5), Some(3)) && !can_fence(&fill, own(2), None));
        assert!(!can_fence(&Fill { earlier: vec![60], ..fill }, own(1), None));
    }

    #[test]
    fn a_refused_producer_id_names_the_grants_that_give_one() {
        for code in
            [ErrorCode::CLUSTER_AUTHORIZATION_FAILED, ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED]
        {
            let refused = without_producer_id(&Error::Broker { what: "InitProducerId".into(), code });
            let ResumeError::Action(ErrorAction::Park { message, .. }) = refused else {
                panic!("{refused:?}")
            };
            assert!(message.contains("IDEMPOTENT_WRITE") && !message.contains("READ"), "{message}");
        }
    }
}
