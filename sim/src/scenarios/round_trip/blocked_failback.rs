//! Blocks a busy source for a failback, and then either reverts or fails back.

use anyhow::{Result, ensure};
use broker::{Caller, Fault};
use kafka_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};
use serde_json::json;

use super::applications::{blocked_topics, cluster};
use super::script::{AT_ONCE_MS, AWAY, BACK, DIVERGING, HOME, Script, check_outcome};
use crate::scenarios::scripted::steps::{FORWARD, eventually};

impl Script<'_> {
    pub(super) async fn block_for_failback(&mut self) -> Result<()> {
        let started = self.stage.start_operation(FORWARD, "failover", None).await?;
        self.stage.wait_ended(FORWARD, &started, "DONE").await?;
        self.plan_with_busy_topic().await?;
        ensure!(blocked_topics(self.stage, HOME).is_empty(), "a dry run has blocked writes");
        let block = json!({"block_writes": true, "block_only": true});
        eventually("every topic is blocked", async || {
            let plan = self.stage.start_operation(FORWARD, "failback", Some(block.clone())).await?;
            ensure!(blocked_topics(self.stage, HOME) == self.applications.topics(), "{plan}");
            Ok(())
        })
        .await?;

        let reverts = self.rng.percent(50);
        let started = if reverts {
            self.stage.start_operation(FORWARD, "revert", Some(json!({"discard": true}))).await?
        } else {
            let body = json!({"block_writes": true, "discard": true});
            self.stage.start_operation(FORWARD, "failback", Some(body)).await?
        };
        self.schedule_faults(AT_ONCE_MS);
        self.stage.wait_ended(FORWARD, &started, "DONE").await?;
        if reverts { self.wait_in_step(FORWARD, HOME).await } else { self.wait_in_step(BACK, AWAY).await }
    }

    async fn plan_with_busy_topic(&self) -> Result<()> {
        let source = &cluster(self.stage, HOME).cluster;
        let growth = source.interceptors().add(grow_between_reads);
        eventually("the plan postpones the busy topic", async || {
            let body = json!({"block_writes": true});
            let plan = self.stage.start_operation(FORWARD, "failback?validate_only=true", Some(body)).await?;
            check_outcome(&plan, "PENDING", [DIVERGING.to_owned()].into())
        })
        .await?;
        source.interceptors().remove(growth);
        Ok(())
    }
}

/// Reports a high watermark above the log end, as after a write between the two reads.
fn grow_between_reads(_: &Caller, request: &ListOffsetsRequest) -> Fault<ListOffsetsResponse> {
    const CONSUMER: i32 = -1;
    const LATEST: i64 = -1;
    let mut partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    if request.replica_id.0 != CONSUMER || partitions.any(|partition| partition.timestamp != LATEST) {
        return Fault::Pass;
    }
    Fault::ApplyThenAnswer(Box::new(|mut response: ListOffsetsResponse| {
        for topic in response.topics.iter_mut().filter(|topic| topic.name.as_str() == DIVERGING) {
            topic.partitions.iter_mut().for_each(|partition| partition.offset += 1);
        }
        response
    }))
}
