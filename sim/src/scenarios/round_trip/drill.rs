//! Stops a link, uses its destination and reverts the stop, while production stays at the source.

use anyhow::{Context as _, Result};
use serde_json::json;

use super::script::{AT_ONCE_MS, DIVERGING, HOME, Script};
use crate::scenarios::scripted::steps::{FORWARD, eventually};

const DRILLS: u32 = 2;

impl Script<'_> {
    pub(super) async fn drill(&mut self) -> Result<()> {
        self.applications.create_topic(HOME, DIVERGING, 2).await?;
        self.applications.create_topic(HOME, "untouched", 1).await?;
        eventually("the link exists", async || self.stage.get(format!("/kafka/v3/{FORWARD}")).await).await?;
        self.applications.work(HOME).await?;
        self.wait_in_step(FORWARD, HOME).await?;
        for drill in 1..=DRILLS {
            // A stop without faults needs no fence, so the first revert keeps a topic.
            if drill > 1 {
                self.schedule_faults(AT_ONCE_MS);
            }
            self.stop_and_revert().await.context("revert")?;
            self.protect(&format!("after-{drill}")).await.context("protect")?;
        }
        Box::pin(self.block_for_failback()).await.context("block for a failback")
    }

    async fn stop_and_revert(&mut self) -> Result<()> {
        let blocks = self.rng.percent(40);
        let verb = if blocks { "promote" } else { "failover" };
        let started =
            self.stage.start_operation(FORWARD, verb, blocks.then(|| json!({"block_writes": true}))).await?;
        self.stage.wait_ended(FORWARD, &started, "DONE").await?;
        self.applications.rehearse(DIVERGING).await?;
        if !blocks {
            self.applications.write(HOME, DIVERGING).await?;
        }
        let started = self.stage.start_operation(FORWARD, "revert", Some(json!({"discard": true}))).await?;
        self.schedule_faults(AT_ONCE_MS);
        self.stage.wait_ended(FORWARD, &started, "DONE").await?;
        self.wait_in_step(FORWARD, HOME).await
    }
}
