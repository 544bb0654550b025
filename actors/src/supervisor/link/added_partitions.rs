//! Starts the tasks that add a source's new partitions to its mirror topic.

use std::sync::Arc;

use data_path::status::problem::{Problem, ProblemKind};
use data_path::support::supervision::{TaskHealth, TaskLabel, TaskSpec};

use super::LinkSupervisorState;
use crate::lifecycle::add_partitions;

impl LinkSupervisorState {
    /// Starts the task that adds the source's new partitions to a mirror topic, unless that task runs already.
    pub(super) fn start_adding_partitions(&mut self, topic: Arc<str>) {
        if self.add_partition_tasks.contains(&topic) {
            return;
        }
        let context = self.link_context();
        let key = self.link.key(&topic);
        let (health_registry, health_key) = (context.registry.clone(), key.clone());
        let start = move || {
            let context = context.clone();
            let key = key.clone();
            async move {
                // Each run counts the partitions again: the mirror may have been replaced before a restart.
                let mirror = context.catalog.applied().catalog.mirror(&key).cloned();
                if let Some(partitions) = mirror.and_then(|m| {
                    add_partitions::target_partition_count(&m, &context.clusters.metadata().source)
                }) {
                    add_partitions::add_partitions(&context, key, partitions).await;
                }
            }
        };
        let label = TaskLabel::for_topic("PartitionGrowth", &self.link.name, &topic);
        let spec = TaskSpec::new(label, start).on_health(move |health| {
            if let TaskHealth::Failed(failure) = health {
                health_registry
                    .set_add_partition_error(&health_key, Problem::of_link(ProblemKind::Failed, failure));
            }
        });
        self.add_partition_tasks.start(topic, spec);
    }
}
