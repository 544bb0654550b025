//! Runs in which the Raft leader is killed just after it has acknowledged a command, and returns before an election.
//! The store saves the commit index only with its next write, so the leader resumes with an index below the command.
//! CT-6 checks a linearizable read that begins as the leader starts.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::model::requests::ApiRequest;
use crate::scenarios::options::SimOptions;
use crate::scenarios::scripted::stage::{Effect, STEP_TIMEOUT, Stage, wait_for};
use crate::scenarios::scripted::steps::eventually;
use crate::scenarios::scripted::{NODES_MAX, ScriptedScene};

/// The reserved seeds. Those of the round trips lie below them.
const SEEDS: Range<u64> = 12_000_000_000..13_000_000_000;
const RESTARTS: u64 = 5;
/// The fleet finishes its own commands in this time. Their writes would save the commit index.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// Returns the options of a reserved seed, or `None` for any other seed.
pub fn options_of(seed: u64) -> Option<SimOptions> {
    SEEDS.contains(&seed).then(|| ScriptedScene::LeaderRestart.apply(SimOptions::without_scene(seed)))
}

pub fn configure(options: &mut SimOptions) {
    options.nodes = NODES_MAX;
    options.topics.clear();
}

pub async fn run(stage: &Stage) -> Result<()> {
    let link = wait_for("the link", STEP_TIMEOUT, || stage.link()).await?;
    for restart in 0..RESTARTS {
        sleep(SETTLE_TIME).await;
        let value = (2_000 + restart).to_string();
        let request = ApiRequest::alter_link(&link, "consumer.offset.sync.ms", value, true);
        eventually("the command is acknowledged", async || {
            let (status, body) = stage.send(request.clone()).await?;
            ensure!(status < 300, "the API returned {status}: {body}");
            Ok(())
        })
        .await?;
        let (read, was_read) = oneshot::channel();
        stage.cause(Effect::RestartLeader { read });
        timeout(STEP_TIMEOUT, was_read).await?.context("the restarted leader cannot read the catalog")?;
    }
    Ok(())
}
