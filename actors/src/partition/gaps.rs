//! Acquires the method by which a mirror partition fills gaps. The resume check does this only after the
//! first gap has appeared.

use catalog::{Action, Fill, FillIdentity, MirrorKey};
use kafka::api::fetch::TopicPartition;
use kafka::api::{producers, topics};

use crate::clusters::link_clusters::LinkClusters;
use crate::config::link::GapFill;
use crate::partition::machine::ResumeError;
use crate::partition::resume::context::{MESSAGE_BYTES_MAX_DEFAULT, ResumeContext};
use crate::partition::resume::point::{on_error, retry};
use crate::pipeline::append_queue::GapFillMethod;
use crate::support::catalog_port::CatalogPort;

/// The `cleanup.policy` of a mirror topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanupPolicy {
    /// True if the policy includes `compact`. The topic then rejects fillers without a key.
    pub is_compacted: bool,
    /// True if the policy includes `delete`. Only then can DeleteRecords advance the log start.
    pub deletes: bool,
}

impl CleanupPolicy {
    /// Kafka's default.
    pub const DELETE: Self = Self { is_compacted: false, deletes: true };
}

/// A mirror partition and the assignment epoch under which this node owns it.
pub struct OwnedPartition<'a> {
    pub mirror: &'a MirrorKey,
    pub partition: u32,
    pub assignment_epoch: u64,
}

/// Returns the fill method for the next run. No request is sent until the partition has met a gap.
pub async fn acquire_fill_method(
    clusters: &LinkClusters,
    catalog: &dyn CatalogPort,
    context: &ResumeContext,
    leader: i32,
    owned: OwnedPartition<'_>,
) -> Result<GapFillMethod, ResumeError> {
    match (clusters.gap_fill(), context.identity) {
        (GapFill::Fail, _) => Ok(GapFillMethod::Fail),
        (GapFill::Control, Some(identity)) => Ok(GapFillMethod::Control(identity)),
        _ if !context.needs_fill_method => Ok(GapFillMethod::NotAcquired),
        (GapFill::Control, None) => take_identity(clusters, catalog, context.fill.as_ref(), leader, owned)
            .await
            .map(GapFillMethod::Control),
        (GapFill::Record, _) => {
            let configs = configs(clusters, &context.mirror).await?;
            let batch_bytes_max = configs.get("max.message.bytes").and_then(|value| value.parse().ok());
            Ok(GapFillMethod::Record {
                batch_bytes_max: batch_bytes_max.unwrap_or(MESSAGE_BYTES_MAX_DEFAULT),
                is_compacted: compacts(&configs),
            })
        }
    }
}

/// Takes the next fill identity and records it in the catalog before the first marker is written. The
/// partition's next owner then takes a higher one.
async fn take_identity(
    clusters: &LinkClusters,
    catalog: &dyn CatalogPort,
    known: Option<&Fill>,
    leader: i32,
    OwnedPartition { mirror, partition, assignment_epoch }: OwnedPartition<'_>,
) -> Result<FillIdentity, ResumeError> {
    let identity = match known.and_then(Fill::next) {
        Some(identity) => identity,
        None => {
            let destination_error = |e| on_error(&e, "destination");
            let connection = clusters.destination().control(leader).await.map_err(destination_error)?;
            let producer_id =
                producers::fresh_producer_id(&connection, None).await.map_err(destination_error)?;
            FillIdentity { producer_id, producer_epoch: 0 }
        }
    };
    let action = Action::BeginFill { mirror: mirror.clone(), partition, assignment_epoch, identity };
    catalog.submit_with_retry(action).await.map_err(|error| retry(error.to_string()))?;
    let FillIdentity { producer_id, producer_epoch } = identity;
    tracing::info!(topic = %mirror.topic, partition, producer_id, producer_epoch, "acquired a producer id for filling gaps with markers");
    Ok(identity)
}

/// Reads the mirror topic's cleanup policy from the destination.
pub async fn policy(clusters: &LinkClusters, mirror: &TopicPartition) -> Result<CleanupPolicy, ResumeError> {
    let configs = configs(clusters, mirror).await?;
    let deletes = configs.get("cleanup.policy").is_none_or(|policy| policy.contains("delete"));
    Ok(CleanupPolicy { is_compacted: compacts(&configs), deletes })
}

/// Returns true if the mirror topic may delete records that its source keeps.
pub async fn deletes_more_than_source(
    clusters: &LinkClusters,
    context: &ResumeContext,
    mirror: CleanupPolicy,
) -> Result<bool, ResumeError> {
    if !mirror.deletes {
        return Ok(false);
    }
    let source = topics::topic_configs(clusters.source(), &context.source.topic).await;
    let source = source.map_err(|e| on_error(&e, "source"))?;
    Ok(source.get("cleanup.policy").is_some_and(|policy| !policy.value.contains("delete")))
}

pub(super) type MirrorTopicConfigs = std::collections::BTreeMap<String, String>;

pub(super) async fn configs(
    clusters: &LinkClusters,
    mirror: &TopicPartition,
) -> Result<MirrorTopicConfigs, ResumeError> {
    let found = topics::topic_configs(clusters.destination(), &mirror.topic).await;
    let found = found.map_err(|e| on_error(&e, "destination"))?;
    Ok(found.into_iter().map(|(key, found)| (key, found.value)).collect())
}

fn compacts(configs: &MirrorTopicConfigs) -> bool {
    configs.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"))
}
