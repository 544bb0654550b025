//! The task `WriteBlock`, which creates and deletes the link's write blocks at both clusters.

use std::sync::Arc;
use std::time::Duration;

use access_rules::write_block::{has_due_step, has_unsettled};
use catalog::{Catalog, Link};
use consensus::Applied;
use data_path::status::problem::{Problem, ProblemKind};

use super::{BLOCK_TASK, WAIT_INTERVAL};
use crate::sync::acls::write_block::BlockWriter;
use crate::sync::context::LinkContext;
use crate::sync::runner::{LinkTask, Schedule};

#[derive(Default)]
pub(crate) struct WriteBlockTask {
    /// The writers for the source and for the destination.
    writers: [BlockWriter; 2],
    /// The pause for which the last round has asked.
    pause: Duration,
    /// True if the last round only watched for a late request.
    is_idle: bool,
}

impl LinkTask for WriteBlockTask {
    const NAME: &'static str = BLOCK_TASK;
    const IS_LISTED: bool = false;

    fn schedule(&mut self, context: &LinkContext, catalog: &Catalog, link: &Link) -> Schedule {
        if !has_unsettled(catalog, link) {
            self.pause = Duration::ZERO;
            return Schedule::Off;
        }
        if !context.manages(link) {
            *self = Self::default();
            return Schedule::Off;
        }
        let has_new_step = self.is_idle && has_due_step(catalog, link);
        Schedule::After(if has_new_step { Duration::ZERO } else { self.pause })
    }

    /// A promotion waits for its block, and producers wait for its removal.
    fn collection_time(_: &LinkContext) -> Duration {
        Duration::ZERO
    }

    async fn round(&mut self, context: &LinkContext, applied: &Applied, link: &Arc<Link>) -> Vec<Problem> {
        self.is_idle = !has_due_step(&applied.catalog, link);
        self.pause = WAIT_INTERVAL;
        let gate = context.permit(|_, _| true);
        let sides = [
            ("source", (&link.source_cluster_id, context.clusters.source())),
            ("destination", (&link.destination_cluster_id, context.clusters.destination())),
        ];
        let mut problems = Vec::new();
        for (writer, (side, cluster)) in self.writers.iter_mut().zip(sides) {
            match writer.round(&*context.catalog, &link.id, cluster, &gate).await {
                Ok(wanted) => self.pause = self.pause.min(wanted),
                Err(why) => {
                    let message = format!("the write block at the {side} cannot be changed: {why}");
                    problems.push(Problem::of_link(ProblemKind::Failed, message));
                }
            }
        }
        problems
    }
}
