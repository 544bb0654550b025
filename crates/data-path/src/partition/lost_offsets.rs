//! Reports the offsets that the source deleted before they were mirrored.

use std::ops::Range;
use std::sync::Arc;

use catalog::{Action, CommandError, MirrorKey, Outcome};

use crate::partition::arguments::PartitionArguments;
use crate::status::metrics::MirrorMetrics;
use crate::support::catalog_port::CatalogPort;

pub struct LossReporter {
    mirror: MirrorKey,
    partition: u32,
    assignment_epoch: u64,
    metrics: Arc<MirrorMetrics>,
    catalog: Arc<dyn CatalogPort>,
}

impl LossReporter {
    pub fn of(arguments: &PartitionArguments) -> Self {
        let PartitionArguments { partition, assignment_epoch, .. } = *arguments;
        let mirror = arguments.mirror.clone();
        let catalog = arguments.catalog.clone();
        Self { mirror, partition, assignment_epoch, metrics: arguments.metrics.clone(), catalog }
    }

    /// Logs and counts the offsets, and waits until the catalog has them. It refuses them once the partition has another owner.
    pub async fn report(&self, offsets: Range<i64>) -> Result<Outcome, CommandError> {
        let Self { partition, assignment_epoch, .. } = *self;
        let topic = &self.mirror.topic;
        let from = offsets.start;
        let last = offsets.end - 1;
        if self
            .catalog
            .applied()
            .catalog
            .mirror(&self.mirror)
            .is_some_and(|mirror| mirror.is_repartition_topic())
        {
            tracing::info!(%topic, partition, "Kafka Streams purged the consumed offsets {from} to {last} before they were mirrored");
        } else {
            tracing::error!(
                %topic,
                partition,
                "retention at the source deleted offsets {from} to {last} before they were mirrored; they are lost \
                 and will be filled as a gap"
            );
            self.metrics.lost_to_retention.increment((offsets.end - from) as u64);
        }
        let mirror = self.mirror.clone();
        self.catalog
            .submit_with_retry(Action::RecordLostOffsets { mirror, partition, assignment_epoch, offsets })
            .await
    }
}
