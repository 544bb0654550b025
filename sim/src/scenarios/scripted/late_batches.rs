//! The scripts in which a batch reaches the destination after its mirror has stopped. Clients write to the stopped
//! topic meanwhile.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use catalog::MirrorTopic;
use catalog::writers::FenceDecision;
use kafka_protocol::messages::ProduceRequest;
use tokio::time::sleep;

use super::stage::{Effect, STEP_TIMEOUT, Stage, batches, mirror_name, wait_for, wait_until, watch};
use super::trap::{HeldRequest, Trap};
use super::{NODES_MAX, OTHER_TOPIC, TOPIC};
use crate::model::batches::StoredBatch;
use crate::model::expected_failures::Excuse;
use crate::model::source_topic::{RecordAge, SourceTopic};
use crate::scenarios::options::SimOptions;

/// Stands in for the day after which a broker forgets a fence.
const SHORT_EXPIRATION_MS: i64 = 10_000;
/// Longer than the ambiguity wait, so that Lockstep no longer counts a request as in doubt.
const DOUBT_ENDS_AFTER: Duration = Duration::from_secs(30);
/// Long enough for the other nodes to elect a leader, take over and finish the stop.
const CUT_LASTS: Duration = Duration::from_secs(25);

pub fn configure_forgotten_fence(options: &mut SimOptions) {
    options.stops.has_clients = true;
}

/// Holds two requests across a failover. The fence refuses the first. The second arrives when the broker has forgotten
/// the fence, and lands unnoticed.
pub async fn run_forgotten_fence(stage: &Stage) -> Result<()> {
    stage.start_mirror(TOPIC).await?;
    let trap = Trap::all(&stage.destination);
    let (in_time, too_late) = (trap.next().await?, trap.next().await?);
    let stopped = stage.fail_over(TOPIC).await?;
    drop(trap);
    check_fenced(&stopped)?;

    in_time.release()?;
    watch("the fence refuses a late batch", || batches_after_stop(stage, &stopped).is_empty()).await?;

    let producer_id = stopped.producer.context("the mirror has no producer")?.producer_id;
    let set_expiration = |ms| {
        stage.destination.with(|state| std::mem::replace(&mut state.settings.producer_id_expiration_ms, ms))
    };
    let original_ms = set_expiration(SHORT_EXPIRATION_MS);
    wait_until("the broker forget the fence", STEP_TIMEOUT, || {
        stage.read_partition(TOPIC, 0, |found| found.log.producers.get(producer_id).is_none()) == Some(true)
    })
    .await?;
    set_expiration(original_ms);
    check_lands_unnoticed(stage, &stopped, too_late).await
}

pub fn configure_unfenced_stop(options: &mut SimOptions) {
    let old = SourceTopic { name: OTHER_TOPIC.to_owned(), age: RecordAge::Old, ..options.topics[0].clone() };
    options.topics.push(old);
    options.stops.has_clients = true;
}

/// Holds a guarded and an unguarded batch until Lockstep has sent their records again and stopped without a fence. The
/// broker refuses the guarded batch. The unguarded batch lands unnoticed.
pub async fn run_unfenced_stop(stage: &Stage) -> Result<()> {
    let (guarded_topic, unguarded_topic) = (TOPIC, OTHER_TOPIC);
    let hold_batch = async |topic| {
        stage.start_mirror(topic).await?;
        let name = mirror_name(topic);
        let is_only_topic =
            move |request: &ProduceRequest| request.topic_data.iter().all(|t| **t.name == *name);
        Trap::first(&stage.destination, is_only_topic).next().await
    };
    let (guarded, unguarded) = tokio::try_join!(hold_batch(guarded_topic), hold_batch(unguarded_topic))?;
    sleep(DOUBT_ENDS_AFTER).await;
    let (with_guard, without_guard) =
        tokio::try_join!(stage.fail_over(guarded_topic), stage.fail_over(unguarded_topic))?;
    for MirrorTopic { name, writers, .. } in [&*with_guard, &*without_guard] {
        ensure!(writers.fence == FenceDecision::NotNeeded, "{name} was fenced: {:?}", writers.fence);
    }

    guarded.release()?;
    check_lands_unnoticed(stage, &without_guard, unguarded).await?;
    ensure!(batches_after_stop(stage, &with_guard).is_empty(), "the broker accepted the guarded batch again");
    Ok(())
}

pub fn configure_owner_cut_off(options: &mut SimOptions) {
    options.nodes = NODES_MAX;
    options.topics[0].partitions = NODES_MAX as i32;
    options.busy += CUT_LASTS;
    options.stops.has_clients = true;
}

/// Cuts an owner off before it can acknowledge a failover, and holds all batches until the mirror has stopped. This
/// exceeds no limit, so nothing is excused: without a fence, the batches violate CT-3.
pub async fn run_owner_cut_off(stage: &Stage) -> Result<()> {
    stage.start_mirror(TOPIC).await?;
    let trap = Trap::<ProduceRequest>::all(&stage.destination);
    let first = trap.next().await?;
    let (partition, _) = sent_batch(&first.request)?;
    stage.request_failover(TOPIC);
    let node = wait_for("the failover begin", STEP_TIMEOUT, || {
        let mirror = stage.mirror(TOPIC).filter(|mirror| mirror.is_fenced())?;
        Some(mirror.partitions.get(partition as usize)?.assignment.as_ref()?.node)
    })
    .await?;
    stage.cause(Effect::CutOffFromPeers { node, lasts: CUT_LASTS });
    let stopped = stage.wait_for_stop(TOPIC, CUT_LASTS).await?;
    ensure!(!stopped.writers.acknowledged.contains(&node), "the owner acknowledged the stop despite the cut");

    std::iter::once(first).chain(trap.into_rest()).try_for_each(HeldRequest::release)?;
    // The invariants run first, so that a batch that has landed is reported as a violation of CT-3.
    sleep(Duration::from_secs(1)).await;
    watch("the fence refuses the late batches", || batches_after_stop(stage, &stopped).is_empty()).await?;
    check_fenced(&stopped)
}

fn check_fenced(stopped: &MirrorTopic) -> Result<()> {
    let has_markers =
        stopped.stop.iter().flat_map(|stop| &stop.ends).all(|end| end.log_end > end.records_end);
    ensure!(has_markers, "the stop wrote no fence: {:?}", stopped.writers.fence);
    Ok(())
}

/// Releases a request with one batch, and checks that this batch, once, is all that follows the stop.
async fn check_lands_unnoticed(
    stage: &Stage,
    stopped: &MirrorTopic,
    held: HeldRequest<ProduceRequest>,
) -> Result<()> {
    let (partition, batch) = sent_batch(&held.request)?;
    let key = (stopped.name.to_string(), partition);
    stage.excuse(Excuse::BatchAfterStop { key, payload: batch.payload.clone() });
    held.release()?;
    let has_landed =
        || matches!(&batches_after_stop(stage, stopped)[..], [only] if only.payload == batch.payload);
    wait_until("the late batch land after the stop", STEP_TIMEOUT, has_landed).await?;
    watch("no other batch follows the stop", has_landed).await?;
    stage.check_undetected(stopped)
}

/// Returns the first batch of a request, with its partition.
fn sent_batch(request: &ProduceRequest) -> Result<(i32, StoredBatch)> {
    let mut rows = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    let batch = rows.find_map(|row| Some((row.index, StoredBatch::read(row.records.as_ref()?)?.0)));
    batch.context("the held request has no batch")
}

/// Returns the mirror's own batches beyond the ends that its stop recorded.
fn batches_after_stop(stage: &Stage, stopped: &MirrorTopic) -> Vec<StoredBatch> {
    let producer_id = stopped.producer.map(|producer| producer.producer_id);
    let mut found = Vec::new();
    for (index, end) in (0..).zip(stopped.stop.iter().flat_map(|stop| &stop.ends)) {
        let stored = stage.read_partition(&stopped.source_topic, index, batches).unwrap_or_default();
        let is_late =
            |batch: &StoredBatch| batch.base_offset >= end.log_end && Some(batch.producer_id) == producer_id;
        found.extend(stored.into_iter().filter(is_late));
    }
    found
}
