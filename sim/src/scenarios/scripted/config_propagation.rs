//! The script in which an empty topic with `LogAppendTime` becomes a mirror, and the leader of one partition applies
//! the new config too late. That partition fails at its first batch, whose records differ from the source's only in
//! their timestamps. The other partition goes on.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use broker::TopicConfigs;
use catalog::MirrorError;

use super::TOPIC;
use super::stage::{STEP_TIMEOUT, Stage, batches, mirror_name, wait_for, wait_until, watch};
use crate::model::expected_failures::Excuse;
use crate::scenarios::options::SimOptions;

const KEY: &str = "message.timestamp.type";
const PARTITIONS: i32 = 2;
const SLOW_PARTITION: i32 = 0;
/// The Produce response reveals the fault, so the failure needs only a few round trips.
const DETECTED_WITHIN: Duration = Duration::from_secs(3);

pub fn configure(options: &mut SimOptions) {
    options.topics[0].partitions = PARTITIONS;
    // Each mirrored batch can then be compared with one source batch.
    options.link_configs.insert("batch.coalesce".to_owned(), "off".to_owned());
}

pub async fn run(stage: &Stage) -> Result<()> {
    let name = mirror_name(TOPIC);
    let mut configs = TopicConfigs::default();
    configs.set(KEY, "LogAppendTime").map_err(|why| anyhow!(why))?;
    let set_stale_rules = |rules| {
        let partition = stage.destination.with(|state| {
            state.partition_mut(&name, SLOW_PARTITION).map(|partition| partition.stale_rules = rules)
        });
        partition.context("the mirror topic does not exist")
    };
    stage.destination.with(|state| state.create_topic(&name, PARTITIONS, 1, configs.clone()));
    set_stale_rules(Some(configs.rules()))?;
    stage.excuse(Excuse::ReplacedTimestamps((name.clone(), SLOW_PARTITION)));
    stage.request_mirror(TOPIC);

    let mirrored = || stage.read_partition(TOPIC, SLOW_PARTITION, batches).unwrap_or_default();
    wait_until("the config change", STEP_TIMEOUT, || {
        stage.destination.with(|state| state.topic(&name).is_some_and(|t| t.configs.get(KEY) == "CreateTime"))
    })
    .await?;
    ensure!(mirrored().is_empty(), "Lockstep wrote a batch before it changed the config");
    let first = wait_for("the first batch", STEP_TIMEOUT, || mirrored().into_iter().next()).await?;
    ensure!(first.has_append_time(), "the leader kept the timestamps of the first batch");
    set_stale_rules(None)?;

    let failure = wait_for("the partition fail", DETECTED_WITHIN, || {
        stage.mirror(TOPIC)?.partitions.get(SLOW_PARTITION as usize)?.failure.clone()
    })
    .await?;
    ensure!(
        (failure.error, failure.offset) == (MirrorError::DestinationLogDiverged, first.base_offset)
            && failure.message.contains("LogAppendTime"),
        "the failure does not name the cause: {failure:?}"
    );
    let at_failure = mirrored();
    watch("the failed partition gets no more batches", || mirrored().len() == at_failure.len()).await?;
    let source =
        stage.source.with(|state| state.partition(TOPIC, SLOW_PARTITION).map(batches)).unwrap_or_default();
    for batch in &at_failure {
        let offset = batch.base_offset;
        let is_copy = source.iter().any(|of| of.base_offset == offset && of.payload == batch.payload);
        ensure!(
            is_copy,
            "the batch at offset {offset} differs from the source's in more than its timestamps"
        );
    }
    Ok(())
}
