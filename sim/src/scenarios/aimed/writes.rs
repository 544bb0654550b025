//! The cases about batches, markers and fillers. Only the script writes to the source.

use std::time::Duration;

use anyhow::{Context as _, Result};
use broker::{Caller, Fault};
use catalog::NodeId;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{ProduceRequest, ProduceResponse, WriteTxnMarkersRequest};
use kafka_protocol::protocol::Request;
use tokio::time::sleep;

use crate::env::rng::SeededRng;
use crate::faults::error_responses::InjectableRequest;
use crate::model::requests::ApiRequest;
use crate::model::source_topic::{CompactionPlan, RecordAge};
use crate::scenarios::options::SimOptions;
use crate::scenarios::scripted::stage::{Effect, STEP_TIMEOUT, Stage, wait_for, wait_until};
use crate::scenarios::scripted::trap::{HeldRequest, Trap};
use crate::scenarios::scripted::{NODES_MAX, TOPIC};
use crate::workload::producer::Producer;

/// An owner that does not wait for a request in doubt writes again within this time.
const RETRY_TIME: Duration = Duration::from_secs(5);
/// In this time, a response arrives, and a broker expires the producer state of an old batch.
const PAUSE: Duration = Duration::from_millis(300);
/// This limit keeps a held request within the ambiguity wait.
const NEW_OWNER_WITHIN: Duration = Duration::from_secs(10);
/// Every fault ends with the busy period, which therefore leaves room for a slow set-up and the cut.
const NEW_OWNER_BUSY: Duration = Duration::from_secs(45);
/// Each destination broker leads several of these partitions.
const SHARING_PARTITIONS: i32 = 12;
/// The script writes both of its gaps before the log cleaner runs.
const CLEANING_INTERVAL: Duration = Duration::from_secs(60);
/// An owner pipelines requests only after the broker has accepted enough bytes.
const WARM_UP_BATCHES: usize = 20;
/// Two more batches reach the owner in this time.
const MUTE_TIME: Duration = Duration::from_secs(2);

pub fn silence_producers(options: &mut SimOptions) {
    options.stops.quiet_from.insert(TOPIC.to_owned(), Duration::ZERO);
}

pub fn configure_unguarded(options: &mut SimOptions) {
    silence_producers(options);
    options.topics[0].age = RecordAge::Old;
}

/// The broker appends an unguarded batch, but its response is lost.
pub async fn lose_response(stage: &Stage) -> Result<()> {
    let mut source = Source::mirrored(stage).await?;
    source.hold_next_batch().await?.release()?;
    source.write_batch();
    Ok(())
}

/// The broker reads an unguarded batch late and refuses it, while the owner already has the next batch.
pub async fn refuse_unguarded(stage: &Stage) -> Result<()> {
    let mut source = Source::mirrored(stage).await?;
    for _ in 0..WARM_UP_BATCHES {
        source.write_batch();
    }
    source.wait_for_mirror().await?;
    let mut requests = 0;
    stage.destination.interceptors().add(move |_: &Caller, request: &ProduceRequest| {
        // The link's recovery record is written with Produce requests too.
        if request.topic_data.iter().any(|topic| topic.name.starts_with("__")) {
            return Fault::Pass;
        }
        requests += 1;
        match requests {
            // The response reports no throttle time, so the owner keeps sending.
            1 => Fault::Throttle(MUTE_TIME, Box::new(|response: ProduceResponse| response)),
            2 => request.reject(ResponseError::NotEnoughReplicas.code()),
            _ => Fault::Pass,
        }
    });
    source.write_batch();
    source.wait_for_mirror().await?;
    source.write_batch();
    sleep(PAUSE).await;
    source.write_batch();
    Ok(())
}

/// An old batch is in doubt when the next run fetches it together with a fresh one.
pub async fn delay_old_batch(stage: &Stage) -> Result<()> {
    let mut source = Source::mirrored(stage).await?;
    source.producers[0].topic.age = RecordAge::Old;
    let held = source.hold_next_batch().await?;
    source.producers[0].topic.age = RecordAge::Fresh;
    source.write_batch();
    release_before_retries(stage, held).await
}

pub fn configure_new_owner(options: &mut SimOptions) {
    configure_unguarded(options);
    options.nodes = NODES_MAX;
    options.busy = NEW_OWNER_BUSY;
}

pub async fn take_over_in_doubt(stage: &Stage) -> Result<()> {
    change_owner_in_doubt(stage, async |node| {
        stage.cause(Effect::CutOffFromPeers { node, lasts: NEW_OWNER_WITHIN });
        Ok(())
    })
    .await
}

pub async fn hand_over_in_doubt(stage: &Stage) -> Result<()> {
    change_owner_in_doubt(stage, async |node| stage.send(ApiRequest::drain(node)).await.map(drop)).await
}

/// An unguarded batch of the former owner arrives after the new owner has read the log end.
async fn change_owner_in_doubt(
    stage: &Stage,
    displace: impl AsyncFnOnce(NodeId) -> Result<()>,
) -> Result<()> {
    let held = Source::mirrored(stage).await?.hold_next_batch().await?;
    let former = stage.owner(TOPIC).context("the partition has no owner")?;
    displace(former).await?;
    wait_until("a new owner", NEW_OWNER_WITHIN, || stage.owner(TOPIC) != Some(former)).await?;
    release_before_retries(stage, held).await
}

pub fn configure_shared_markers(options: &mut SimOptions) {
    silence_producers(options);
    options.topics[0].partitions = SHARING_PARTITIONS;
}

/// The markers for the gaps of several partitions arrive just before the markers that fence them.
pub async fn delay_shared_markers(stage: &Stage) -> Result<()> {
    let mut source = Source::mirrored(stage).await?;
    // The partitions acquire their fill identities at the first gap, and so reach the second together.
    source.write_gap();
    source.wait_for_mirror().await?;
    let trap =
        Trap::first(&stage.destination, |request: &WriteTxnMarkersRequest| request.writes_to().len() > 1);
    source.write_gap();
    release_before_retries(stage, trap.next().await?).await
}

pub fn configure_fillers(options: &mut SimOptions) {
    silence_producers(options);
    options.topics[0].compacted =
        Some(CompactionPlan { keys: u64::MAX, deletes: false, overwritten_batches: 0 });
    options.link_configs.insert("gap.fill".to_owned(), "cleaner".to_owned());
    options.cleaning_every = Some(CLEANING_INTERVAL);
}

/// A partition meets another gap while its closed range of fillers waits for the log cleaner.
pub async fn fill_twice(stage: &Stage) -> Result<()> {
    let mut source = Source::mirrored(stage).await?;
    source.write_gap();
    let range_end = || stage.mirror(TOPIC)?.partitions.first()?.fillers.as_ref()?.to;
    wait_for("a closed range of fillers", STEP_TIMEOUT, range_end).await?;
    source.write_gap();
    source.wait_for_mirror().await
}

/// Holds the requests that follow `held` too, and then lets the broker execute them all in order.
pub async fn release_before_retries<Q>(stage: &Stage, held: HeldRequest<Q>) -> Result<()>
where
    Q: Request + Clone + Send + 'static,
{
    let retries = Trap::<Q>::all(&stage.destination);
    sleep(RETRY_TIME).await;
    held.release()?;
    sleep(PAUSE).await;
    retries.into_rest().into_iter().try_for_each(HeldRequest::release)
}

/// Writes to every partition of the source topic in the same instant.
pub struct Source<'a> {
    stage: &'a Stage,
    producers: Vec<Producer>,
    rng: SeededRng,
}

impl<'a> Source<'a> {
    /// Returns once a first batch is mirrored.
    pub async fn mirrored(stage: &'a Stage) -> Result<Self> {
        let options = &stage.producers.options;
        let topic = &options.topics[0];
        let producers = (0..topic.partitions).map(|index| stage.producers.producer(topic, index)).collect();
        let mut source = Self { stage, producers, rng: SeededRng::new(options.seed, "aimed gaps") };
        source.write_batch();
        stage.start_mirror(TOPIC).await?;
        source.wait_for_mirror().await?;
        Ok(source)
    }

    pub fn write_batch(&mut self) {
        for producer in &mut self.producers {
            let records = producer.records();
            producer.preload(&self.stage.consumers.source, &records);
        }
    }

    /// Writes an aborted transaction, and a batch after it.
    pub fn write_gap(&mut self) {
        for producer in &mut self.producers {
            producer.preload_transaction(&self.stage.consumers.source, &mut self.rng, false);
        }
        self.write_batch();
    }

    async fn hold_next_batch(&mut self) -> Result<HeldRequest<ProduceRequest>> {
        let trap = Trap::all(&self.stage.destination);
        self.write_batch();
        trap.next().await
    }

    pub async fn wait_for_mirror(&self) -> Result<()> {
        let has_caught_up = |index| {
            let end = self.stage.source.with(|state| Some(state.partition(TOPIC, index)?.log.end()));
            self.stage.read_partition(TOPIC, index, |found| found.log.end()) == end
        };
        wait_until("the mirror catch up", STEP_TIMEOUT, || {
            (0..self.producers.len() as i32).all(has_caught_up)
        })
        .await?;
        sleep(PAUSE).await;
        Ok(())
    }
}
