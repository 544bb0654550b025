//! The cases in which a node's bandwidth changes under a steady load.

use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use catalog::NodeId;
use test_client::batch::Record;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::writes::silence_producers;
use crate::env::rng::SeededRng;
use crate::scenarios::options::SimOptions;
use crate::scenarios::scripted::stage::{Effect, Stage, wait_until};
use crate::scenarios::scripted::steps::{LIMIT, items};
use crate::scenarios::scripted::{NODES_MAX, TOPIC};

/// Each node has three partitions of 32 kB/s, which is just enough to be judged.
const PARTITIONS: i32 = 9;
const BATCH_BYTES: usize = 16_000;
const BATCH_INTERVAL: Duration = Duration::from_millis(500);
/// These bytes per second do not carry one partition.
const SLOW: RangeInclusive<u64> = 10_000..=20_000;
/// These range from less than one partition to more than a node's share.
const CHANGING: RangeInclusive<u64> = 10_000..=130_000;
const CHANGE_INTERVAL_S: RangeInclusive<u64> = 5..=50;
const WARM_UP: Duration = Duration::from_secs(15);
const BUSY: Duration = Duration::from_secs(280);
/// This covers a probe, and handovers that wait for slow requests.
const RELIEF_LIMIT: Duration = Duration::from_secs(60);

pub fn configure(options: &mut SimOptions) {
    silence_producers(options);
    options.nodes = NODES_MAX;
    options.topics[0].partitions = PARTITIONS;
    options.busy = BUSY;
    // This is the default, so that slowness alone fails no request.
    options.request_timeout_ms = 30_000;
}

/// The link's manager becomes slow, is still slow when the fleet tries it again, and then recovers.
pub async fn slow_one_node(stage: &Stage) -> Result<()> {
    let mut rng = SeededRng::new(stage.producers.options.seed, "bandwidth");
    let load = start_load(stage).await?;
    let node = manager(stage)?;
    let owned = || stage.applied().map_or(0, |applied| applied.catalog.owned_by(node));
    stage.cause(Effect::Bandwidth(node, Some(rng.between(SLOW) as u32)));
    wait_until("the slow node relieved", RELIEF_LIMIT, || owned() == 0).await?;
    let nodes = stage.get("/lockstep/v1/nodes".to_owned()).await?;
    let slow: Vec<_> = items(&nodes["data"]).filter(|row| row["slow_message"].is_string()).collect();
    ensure!(
        slow.len() == 1 && slow[0]["node_id"] == node.to_string().as_str(),
        "the API does not name {node} alone: {nodes}"
    );
    wait_until("the slow node tried again", LIMIT, || owned() > 0).await?;
    ensure!(owned() == 1, "the slow node received {} partitions at once", owned());
    ensure!(manager(stage)? != node, "the slow node manages the link");
    wait_until("the slow node relieved again", RELIEF_LIMIT, || owned() == 0).await?;
    stage.cause(Effect::Bandwidth(node, None));
    wait_until("the recovered node at work", LIMIT, || owned() > 1).await?;
    load.abort();
    Ok(())
}

/// One node's bandwidth changes at random times.
pub async fn change_at_random(stage: &Stage) -> Result<()> {
    let mut rng = SeededRng::new(stage.producers.options.seed, "bandwidth");
    let load = start_load(stage).await?;
    let node = stage.owner(TOPIC).context("the partition has no owner")?;
    while stage.producers.time.elapsed() < BUSY {
        stage.cause(Effect::Bandwidth(node, Some(rng.between(CHANGING) as u32)));
        sleep(Duration::from_secs(rng.between(CHANGE_INTERVAL_S))).await;
    }
    stage.cause(Effect::Bandwidth(node, None));
    load.abort();
    Ok(())
}

fn manager(stage: &Stage) -> Result<NodeId> {
    stage.link().and_then(|link| link.manager.named()).context("the link has no manager")
}

async fn start_load(stage: &Stage) -> Result<JoinHandle<()>> {
    let load = tokio::task::spawn_local(write_steadily(stage.clone()));
    stage.start_mirror(TOPIC).await?;
    sleep(WARM_UP).await;
    Ok(load)
}

async fn write_steadily(stage: Stage) {
    let topic = &stage.producers.options.topics[0];
    let mut producers: Vec<_> = (0..PARTITIONS).map(|index| stage.producers.producer(topic, index)).collect();
    loop {
        for producer in &mut producers {
            producer.written += 1;
            let value = format!("{:?} {} {}", producer.key(), producer.written, ".".repeat(BATCH_BYTES));
            let record = Record::new(producer.time.wall_ms(), value);
            producer.preload(&stage.consumers.source, &[record]);
        }
        sleep(BATCH_INTERVAL).await;
    }
}
