//! The cases in which a mirror lacks records or has fillers when its stop is requested.

use std::time::Duration;

use anyhow::{Context as _, Result};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::ApiKey;
use tokio::time::sleep;

use super::writes::{Source, silence_producers};
use crate::env::clusters::Side;
use crate::faults::interceptor::RequestFault;
use crate::faults::plan::FaultKind;
use crate::model::requests::ApiRequest;
use crate::scenarios::options::SimOptions;
use crate::scenarios::scripted::TOPIC;
use crate::scenarios::scripted::stage::{Effect, Stage, mirror_name};
use crate::scenarios::scripted::steps::LIMIT;

/// The refusals outlast a promotion's quiet time.
const REFUSAL_TIME: Duration = Duration::from_secs(18);
/// In this time, a fault begins, or an owner fetches a batch.
const PAUSE: Duration = Duration::from_millis(500);
/// These gaps arrive in one fetch, so a padded batch has the fillers of several keys.
const GAPS: usize = 5;

pub fn configure_lag(options: &mut SimOptions) {
    silence_producers(options);
    options.topics[0].partitions = 2;
}

/// A failover loses records in every partition, and can read the source to count them.
pub async fn fail_over_with_lag(stage: &Stage) -> Result<()> {
    let mut source = Source::mirrored(stage).await?;
    fall_behind(stage, &mut source).await;
    stage.fail_over(TOPIC).await.map(drop)
}

/// The source is quiet long before the mirror has its last records.
pub async fn promote_with_lag(stage: &Stage) -> Result<()> {
    let mut source = Source::mirrored(stage).await?;
    request_promotion(stage).await?;
    fall_behind(stage, &mut source).await;
    stage.wait_for_stop(TOPIC, LIMIT).await.map(drop)
}

/// The source is quiet long before the log cleaner removes the fillers.
pub async fn promote_with_fillers(stage: &Stage) -> Result<()> {
    let mut source = Source::mirrored(stage).await?;
    request_promotion(stage).await?;
    for _ in 0..GAPS {
        source.write_gap();
    }
    stage.wait_for_stop(TOPIC, LIMIT).await.map(drop)
}

async fn request_promotion(stage: &Stage) -> Result<()> {
    let link = stage.link().context("the link is gone")?;
    stage.call(ApiRequest::promote(&link, &[&mirror_name(TOPIC)])).await.map(drop)
}

async fn fall_behind(stage: &Stage, source: &mut Source<'_>) {
    stage.cause(Effect::Fault(FaultKind::Requests {
        side: Side::Destination,
        api: ApiKey::Produce,
        request_fault: RequestFault::Reject(ResponseError::NotEnoughReplicas.code()),
        percent: 100,
        lasts: REFUSAL_TIME,
    }));
    sleep(PAUSE).await;
    source.write_batch();
    sleep(PAUSE).await;
}
