//! Fences a mirror's producer, so that brokers reject writes from any owner that has not confirmed its stop.
//!
//! The fence is a higher epoch of the mirror's own producer id. The marker of an empty transaction writes
//! that epoch to every partition. Brokers then reject older epochs with INVALID_PRODUCER_EPOCH (47) for as
//! long as they keep the producer state, which is one day after the marker. Any node can repeat every step,
//! because each attempt takes a higher epoch.
//!
//! If gaps were filled with markers, one more marker follows, with a higher epoch than any owner used for
//! filling. Brokers then reject late gap markers too. That marker comes after the fence, so all offsets
//! before the fence correspond to the source.
//!
//! Where a destination cannot be fenced, `wait` lets the leases and requests of former owners run out instead.

mod ends;
mod marker_run;
mod read_back;
mod wait;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::stop::StoppedPartition;
use catalog::writers::FenceDecision;
use catalog::{Capabilities, Capability, Fill, FillIdentity, MirrorKey, MirrorTopic, ProducerIdentity};
use data_path::clusters::log::topic_partition;
use data_path::clusters::partition_leaders::CONCURRENT_REQUESTS_MAX;
use data_path::support::concurrency;
use kafka::api::producers::{self, ProducerState};
use kafka::api::transactions::{self, TransactionalIdentity};
use kafka::net::connection::Gate;
use kafka::{Client, Error, ErrorCode, TopicMetadata};
use tokio::time::Instant;

use super::stopping::Step;
use crate::lifecycle::create;
use read_back::{FailedLeaders, FailedReads};
use wait::wait_out;

/// The time limit for a coordinator to complete a step or for replicas to catch up. After it, the fence is
/// retried.
const STEP_LIMIT: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(50);

/// One partition of the mirror topic and its leader.
struct FenceTarget {
    partition: u32,
    leader: i32,
    leader_epoch: i32,
}

/// The result of a completed fence.
#[derive(Default)]
pub struct FenceResult {
    /// The end offsets of the mirror, indexed by partition.
    pub ends: Vec<StoppedPartition>,
    pub remarks: Vec<String>,
    /// True if the topic was deleted or recreated, so that there is nothing to fence or reconfigure.
    pub is_gone: bool,
    /// The log start offsets, indexed by partition.
    pub starts: Vec<i64>,
    /// The remark about the partitions whose last batches could not be read.
    pub unread: Option<String>,
}

/// Shows the operator a text that completes the phrase "The mirror waits for".
pub type ShowWait = Arc<dyn Fn(&str) + Send + Sync>;

/// The fences that this node has written to a topic. They stand in for the last batches if those cannot be read.
#[derive(Clone, Copy, Default)]
struct WrittenFences {
    of_producer: i64,
    of_fills: i64,
}

impl WrittenFences {
    /// Returns the number of offsets that the fences take in a partition.
    fn offsets(self, fill: Option<&Fill>) -> i64 {
        self.of_producer + self.of_fills * fill.map_or(0, |fill| fill.fences(None, 0).count() as i64)
    }
}

/// The state that is kept between attempts to fence a topic.
#[derive(Default)]
pub struct FenceRetryState {
    /// The time since which the destination has reported the topic as missing or recreated.
    gone_since: Option<Instant>,
    /// The producer epoch of the last markers that were written without a coordinator. A marker whose
    /// response was lost may still arrive. The next attempt uses a higher epoch, so that such a marker cannot
    /// be appended after its own.
    last_marker_epoch: i32,
    /// The capability without which the destination cannot be fenced.
    lacking: Option<Capability>,
    /// The start of the wait that replaces the fence.
    waiting_since: Option<Instant>,
    written: WrittenFences,
    failed_reads: Option<FailedReads>,
    /// Receives the waits within an attempt.
    pub show_wait: Option<ShowWait>,
}

impl FenceRetryState {
    pub fn new(destination: &Capabilities) -> Self {
        Self { lacking: destination.unguarded_because(), ..Self::default() }
    }

    /// Call this before each attempt, so that a trial can release a stop whose fence never appears.
    pub fn follow(&mut self, destination: &Capabilities) {
        self.lacking = self.lacking.or(destination.unguarded_because());
    }

    /// Returns true if a wait replaces the fence.
    pub fn waits(&self) -> bool {
        self.lacking.is_some()
    }
}

/// The time for which a topic must be missing before it counts as deleted. A broker that was offline may not
/// know the topic yet.
pub(super) const GONE_AFTER: Duration = Duration::from_secs(10);

/// The inputs of one attempt to fence a topic.
struct FenceAttempt<'a> {
    destination: &'a Client,
    key: &'a MirrorKey,
    producer: ProducerIdentity,
    targets: Vec<FenceTarget>,
    gate: &'a Gate,
    show_wait: Option<ShowWait>,
}

/// A mirror topic that is fenced or needs no fence, with the attempt that found it.
pub struct EstablishedFence<'a> {
    attempt: FenceAttempt<'a>,
    topic: TopicMetadata,
    remarks: Vec<String>,
}

impl EstablishedFence<'_> {
    /// Waits until the followers have the fence too. Otherwise the fence would be lost with a partition
    /// leader.
    pub async fn wait_until_replicated(&self) -> Result<(), String> {
        let FenceAttempt { key, targets, .. } = &self.attempt;
        let replicated = async |target: &FenceTarget| {
            ends::replicated_log_ends(&self.attempt, &topic_partition(&key.topic, target.partition), target)
                .await
        };
        concurrency::try_join_ordered(CONCURRENT_REQUESTS_MAX, targets.iter().map(replicated).collect())
            .await
            .map(drop)
    }
}

/// Fences the topic unless the catalog has decided that no fence is needed, and returns where each partition ended as a
/// mirror. Fillers that consumers would see are deleted.
pub async fn end_mirror(
    destination: &Client,
    key: &MirrorKey,
    mirror: &MirrorTopic,
    gate: &Gate,
    retry_state: &mut FenceRetryState,
) -> Result<FenceResult, String> {
    // Each further fence would take another offset.
    let fenced = match mirror.writers.fence == FenceDecision::NotNeeded || retry_state.failed_reads.is_some()
    {
        true => find(destination, key, mirror, gate, retry_state).await?,
        false => Box::pin(fence_producer(destination, key, mirror, gate, retry_state)).await?,
    };
    let Some(EstablishedFence { attempt, topic, mut remarks }) = fenced else {
        let remark = "the topic was deleted or recreated at the destination, so nothing was fenced";
        let ends =
            vec![StoppedPartition { records_end: 0, log_end: 0, source_end: None }; mirror.partitions.len()];
        return Ok(FenceResult {
            ends,
            remarks: vec![remark.into()],
            is_gone: true,
            ..FenceResult::default()
        });
    };
    if let Some(failed) = &retry_state.failed_reads {
        remarks.clone_from(&failed.fence_remarks);
    } else if mirror.writers.fence != FenceDecision::NotNeeded {
        attempt.show(Step::Fence.phrase());
    }
    let failed_leaders = FailedLeaders::default();
    let written = retry_state.written;
    // All partitions of a link run this together, and the join would hold an unboxed future twice.
    let ends = attempt
        .targets
        .iter()
        .map(|target| Box::pin(attempt.partition_end(&topic, mirror, target, &failed_leaders, written)));
    let found = concurrency::try_join_ordered(CONCURRENT_REQUESTS_MAX, ends.collect()).await?;
    let unread = retry_state.accept_unread(mirror, &found, &remarks)?;
    let ends = found.iter().map(|partition| partition.end).collect();
    let starts = found.iter().map(|partition| partition.start).collect();
    remarks.extend(found.into_iter().filter_map(|partition| partition.trim_remark));
    Ok(FenceResult { ends, remarks, is_gone: false, starts, unread })
}

/// Makes one attempt to fence the mirror's producer. Requests are sent only while `gate` is open. Returns
/// `None` if the topic was deleted or recreated.
///
/// # Errors
/// Returns what the fence waits for.
pub async fn fence_producer<'a>(
    destination: &'a Client,
    key: &'a MirrorKey,
    mirror: &MirrorTopic,
    gate: &'a Gate,
    retry_state: &mut FenceRetryState,
) -> Result<Option<EstablishedFence<'a>>, String> {
    let Some(mut fenced) = find(destination, key, mirror, gate, retry_state).await? else { return Ok(None) };
    if fenced.wait_if_unfenceable(retry_state).await? {
        return Ok(Some(fenced));
    }
    let EstablishedFence { attempt, remarks, .. } = &mut fenced;
    let raised = attempt.bump_epoch(mirror, retry_state, remarks).await?;
    if let Some(epoch) = raised {
        attempt.wait_for_epoch(epoch, retry_state).await?;
    }
    attempt.fence_fills(mirror, raised, &mut retry_state.written, remarks).await?;
    Ok(Some(fenced))
}

/// Finds the topic and its partition leaders without writing anything. Returns `None` when the topic is gone.
async fn find<'a>(
    destination: &'a Client,
    key: &'a MirrorKey,
    mirror: &MirrorTopic,
    gate: &'a Gate,
    retry_state: &mut FenceRetryState,
) -> Result<Option<EstablishedFence<'a>>, String> {
    let Some(producer) = mirror.producer else { return Err("the mirror to be set up".into()) };
    let Some(topic) = look_up(destination, mirror).await? else {
        let since = *retry_state.gone_since.get_or_insert_with(Instant::now);
        if since.elapsed() < GONE_AFTER {
            return Err(format!(
                "topic '{}', which the destination reports as deleted or recreated",
                mirror.name
            ));
        }
        return Ok(None);
    };
    retry_state.gone_since = None;
    let attempt = FenceAttempt {
        destination,
        key,
        producer,
        targets: targets(&topic, mirror)?,
        gate,
        show_wait: retry_state.show_wait.clone(),
    };
    Ok(Some(EstablishedFence { attempt, topic, remarks: Vec::new() }))
}

/// Returns the metadata of the mirror's topic, or `None` if the topic is missing or has another topic id.
async fn look_up(destination: &Client, mirror: &MirrorTopic) -> Result<Option<TopicMetadata>, String> {
    let metadata = destination.metadata(Some(&[&mirror.name])).await.map_err(|e| e.to_string())?;
    match metadata.topics.get(&*mirror.name) {
        Some(Ok(found)) if mirror.destination_topic_id.may_match(found.topic_id.as_bytes()) => {
            Ok(Some(found.clone()))
        }
        Some(Ok(_)) | None | Some(Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)) => Ok(None),
        Some(Err(code)) => Err(format!("topic '{}' at the destination: {code}", mirror.name)),
    }
}

fn targets(topic: &TopicMetadata, mirror: &MirrorTopic) -> Result<Vec<FenceTarget>, String> {
    let target = |partition: u32| {
        let found = topic.partitions.get(&(partition as i32));
        let leader = found.and_then(|p| p.leader.map(|leader| (leader, p.leader_epoch)));
        let (leader, leader_epoch) = leader
            .ok_or_else(|| format!("partition {partition} at the destination has no partition leader"))?;
        Ok(FenceTarget { partition, leader, leader_epoch })
    };
    (0..mirror.partitions.len() as u32).map(target).collect()
}

impl FenceAttempt<'_> {
    fn show(&self, wait: &str) {
        if let Some(show) = &self.show_wait {
            show(wait);
        }
    }

    /// Bumps the producer epoch and returns the epoch that the partitions must now report. Returns `None` if
    /// no marker could be written, so that only lease expiry keeps former owners out.
    async fn bump_epoch(
        &self,
        mirror: &MirrorTopic,
        retry_state: &mut FenceRetryState,
        remarks: &mut Vec<String>,
    ) -> Result<Option<i32>, String> {
        let Self { destination, key, producer, targets, gate, .. } = self;
        let id = create::transactional_id(key, mirror);
        let (producer_id, producer_epoch) =
            producers::init_producer_id(destination, &id, Some((*gate).clone()))
                .await
                .map_err(|e| create::with_acl_hint(&e))?;
        if producer_id != producer.producer_id || producer_epoch <= producer.producer_epoch {
            tracing::info!(topic = %key.topic, "the mirror's transactional id has expired at the destination; fencing with markers");
            return self.fence_with_markers(retry_state, remarks).await;
        }
        let transactional = TransactionalIdentity { id, producer_id, producer_epoch };
        let partitions: Vec<i32> = targets.iter().map(|t| t.partition as i32).collect();
        let gate = || Some((*gate).clone());
        let topic = &key.topic;
        retry_while_concurrent(self, || {
            transactions::add_partitions(destination, &transactional, topic, &partitions, gate())
        })
        .await?;
        // The coordinator now ends the transaction with a marker, even if this attempt fails.
        retry_state.written.of_producer += 1;
        retry_while_concurrent(self, || transactions::commit(destination, &transactional, gate())).await?;
        // The first EndTxn response arrives before the markers are written. The repeated request succeeds
        // only after they are.
        retry_while_concurrent(self, || transactions::commit(destination, &transactional, gate())).await?;
        Ok(Some(i32::from(producer_epoch)))
    }

    /// Fences with markers of the next epoch, written directly to the partition leaders. This is needed when
    /// the transactional id has expired and the coordinator no longer knows the producer id.
    ///
    /// If the cluster does not permit marker writes, the method waits until owners that did not confirm their
    /// stop can no longer write.
    async fn fence_with_markers(
        &self,
        retry_state: &mut FenceRetryState,
        remarks: &mut Vec<String>,
    ) -> Result<Option<i32>, String> {
        let Self { producer, targets, .. } = self;
        let mut newest = retry_state.last_marker_epoch.max(i32::from(producer.producer_epoch));
        let states = concurrency::try_join_ordered(
            CONCURRENT_REQUESTS_MAX,
            targets.iter().map(|target| self.producer_state(target)).collect(),
        )
        .await;
        for state in states.map_err(|e| e.to_string())?.into_iter().flatten() {
            newest = newest.max(state.producer_epoch);
        }
        let epoch = i16::try_from(newest + 1).map_err(|_| "a producer epoch above 32,767".to_owned())?;
        retry_state.last_marker_epoch = i32::from(epoch);
        for (leader, partitions) in by_leader(targets) {
            if !self.write_marker(leader, (producer.producer_id, epoch), &partitions).await? {
                let why = "the mirror's transactional id has expired at the destination";
                wait_out(self, why, remarks).await;
                return Ok(None);
            }
        }
        retry_state.written.of_producer += 1;
        Ok(Some(i32::from(epoch)))
    }

    async fn fence_fills(
        &self,
        mirror: &MirrorTopic,
        raised: Option<i32>,
        written: &mut WrittenFences,
        remarks: &mut Vec<String>,
    ) -> Result<(), String> {
        let mut marked = Vec::new();
        for (target, partition) in self.targets.iter().zip(&mirror.partitions) {
            let Some(fill) = &partition.fill else { continue };
            for FillIdentity { producer_id, producer_epoch } in
                fill.fences(raised, self.producer.producer_epoch)
            {
                marked.push(async move {
                    self.write_marker(
                        target.leader,
                        (producer_id, producer_epoch),
                        &[target.partition as i32],
                    )
                    .await
                });
            }
        }
        if concurrency::try_join_ordered(CONCURRENT_REQUESTS_MAX, marked).await?.contains(&false) {
            wait_out(self, "gaps of the mirror were filled with markers", remarks).await;
        } else {
            written.of_fills += 1;
        }
        Ok(())
    }

    /// Writes one marker to each of the partitions. Returns false if the cluster does not permit marker
    /// writes.
    async fn write_marker(
        &self,
        leader: i32,
        identity: (i64, i16),
        partitions: &[i32],
    ) -> Result<bool, String> {
        let Self { destination, key, gate, .. } = self;
        let connection = destination.control(leader).await.map_err(|e| e.to_string())?;
        let gate = Some((*gate).clone());
        let _permit = destination.request_permit(leader).await;
        match transactions::write_markers(&connection, identity, &key.topic, partitions, 1, gate).await {
            Ok(()) => Ok(true),
            Err(error) if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => Ok(false),
            Err(Error::Unsupported { .. }) => Ok(false),
            Err(error) => Err(error.to_string()),
        }
    }

    async fn producer_state(&self, target: &FenceTarget) -> Result<Option<ProducerState>, Error> {
        let connection = self.destination.control(target.leader).await?;
        let _permit = self.destination.request_permit(target.leader).await;
        let states =
            producers::describe_producers(&connection, &self.key.topic, target.partition as i32).await?;
        Ok(states.into_iter().find(|state| state.producer_id == self.producer.producer_id))
    }

    /// Waits until every partition leader reports the epoch and no open transaction for the producer.
    async fn wait_for_epoch(&self, epoch: i32, retry_state: &mut FenceRetryState) -> Result<(), String> {
        let started = Instant::now();
        let wait_for_partition = |target| async move {
            loop {
                let found = self.producer_state(target).await.map_err(|e| e.to_string())?;
                if found.is_some_and(|s| s.producer_epoch >= epoch && !s.is_in_transaction) {
                    return Ok(true);
                }
                if started.elapsed() >= STEP_LIMIT && found.is_none() {
                    return Ok(false);
                }
                let wait = format!("partition {} to show the fence", target.partition);
                if started.elapsed() >= STEP_LIMIT {
                    return Err(wait);
                }
                self.show(&wait);
                tokio::time::sleep(POLL).await;
            }
        };
        let waits = self.targets.iter().map(wait_for_partition).collect();
        let shown = concurrency::try_join_ordered(CONCURRENT_REQUESTS_MAX, waits).await?;
        // An untried destination that hides the producer in every partition would otherwise block the stop for good.
        if !shown.contains(&true) {
            retry_state.lacking = Some(Capability::ProducerState);
        }
        match shown.iter().position(|is_shown| !is_shown) {
            Some(partition) => Err(format!("partition {partition} to show the fence")),
            None => Ok(()),
        }
    }
}

/// Repeats a request while the coordinator returns CONCURRENT_TRANSACTIONS, for at most `STEP_LIMIT`.
async fn retry_while_concurrent<F: Future<Output = Result<(), Error>>>(
    attempt: &FenceAttempt<'_>,
    send: impl Fn() -> F,
) -> Result<(), String> {
    let started = Instant::now();
    loop {
        match send().await {
            Ok(()) => return Ok(()),
            Err(error)
                if error.code() == Some(ErrorCode::CONCURRENT_TRANSACTIONS)
                    && started.elapsed() < STEP_LIMIT =>
            {
                attempt.show("the destination's transaction coordinator to write the fence");
                tokio::time::sleep(POLL).await;
            }
            Err(error) => return Err(create::with_acl_hint(&error)),
        }
    }
}

fn by_leader(targets: &[FenceTarget]) -> BTreeMap<i32, Vec<i32>> {
    let mut leaders: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
    for target in targets {
        leaders.entry(target.leader).or_default().push(target.partition as i32);
    }
    leaders
}
