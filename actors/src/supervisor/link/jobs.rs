//! Starts the tasks that act on a whole mirror topic. They run on the node that owns the topic's first
//! partition.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{LinkSupervisorState, NodeContext};
use crate::lifecycle::add_partitions;
use crate::lifecycle::stop::StopJob;
use crate::lifecycle::stop::promotions::{PromotionLoop, is_catching_up};
use crate::status::registry::TaskError;
use crate::supervisor::plan::TopicJob;
use crate::support::supervision::{TaskHealth, TaskLabel, TaskSpec};
use crate::sync::context::LinkContext;

const CATCH_UP_TASK: &str = "MirrorCatchUp";

impl LinkSupervisorState {
    pub(super) fn link_context(&self) -> LinkContext {
        LinkContext::new(&self.link, &self.clusters, &self.locks, &self.node_context)
    }

    /// Runs the loop of the link's promotions for as long as this node has any, or may have to release the link.
    pub(super) fn reconcile_promotions(&mut self) {
        let NodeContext { node, catalog, status_registry, .. } = self.node_context.clone();
        let due = self.link.mirrors.values().filter(|mirror| is_catching_up(mirror, node));
        let due: BTreeSet<Arc<str>> = due.map(|mirror| mirror.name.clone()).collect();
        // A mirror that enters or leaves the loop has no reason to wait yet.
        for topic in due.symmetric_difference(&self.catching_up) {
            status_registry.set_waiting(&self.link.key(topic), None);
        }
        self.catching_up = due;
        if self.catching_up.is_empty() && !crate::lifecycle::stop::hold::is_held(&self.link) {
            return self.cancel_promotions();
        }
        if self.tasks.contains(&CATCH_UP_TASK) {
            return;
        }
        let link = self.link.id.clone();
        let applied = catalog.watch();
        let promotions = PromotionLoop {
            link: link.clone(),
            clusters: self.clusters.clone(),
            locks: self.locks.clone(),
            catalog,
            node_status: status_registry.clone(),
        };
        let show_failure = move |health| {
            let TaskHealth::Failed(failure) = health else { return };
            let Some(link) = applied.borrow().catalog.links.get(&link).cloned() else { return };
            for mirror in link.mirrors.values().filter(|mirror| is_catching_up(mirror, node)) {
                status_registry.set_waiting(&link.key(&mirror.name), Some(restart_after(&failure)));
            }
        };
        let label = TaskLabel::for_link(CATCH_UP_TASK, &self.link.name);
        self.tasks.start(
            CATCH_UP_TASK,
            TaskSpec::new(label, move || promotions.clone().run()).on_health(show_failure),
        );
    }

    pub(super) fn cancel_promotions(&mut self) {
        self.tasks.retain(|task| *task != CATCH_UP_TASK);
    }

    pub(super) fn start_job(&mut self, topic: Arc<str>, job: TopicJob) {
        if self.jobs.contains(&(topic.clone(), job)) {
            return;
        }
        let (clusters, locks, key) = (self.clusters.clone(), self.locks.clone(), self.link.key(&topic));
        let NodeContext { catalog, status_registry, reports, .. } = self.node_context.clone();
        // Clear the wait reason of the previous job.
        status_registry.set_waiting(&key, None);
        let (health_registry, health_key) = (status_registry.clone(), key.clone());
        let context = self.link_context();
        let start = move || {
            let context = context.clone();
            let (clusters, catalog, node_status) =
                (clusters.clone(), catalog.clone(), status_registry.clone());
            let (locks, reports, key) = (locks.clone(), reports.clone(), key.clone());
            async move {
                match job {
                    TopicJob::Land => {
                        Box::pin(
                            StopJob { context, clusters, locks, catalog, node_status, reports, key }.land(),
                        )
                        .await
                    }
                    TopicJob::Fence => {
                        StopJob { context, clusters, locks, catalog, node_status, reports, key }.fence().await
                    }
                }
            }
        };
        let name = match job {
            TopicJob::Land => "MirrorLanding",
            TopicJob::Fence => "MirrorFence",
        };
        // After its restart, the job replaces this message with its own wait reason.
        let spec = TaskSpec::new(TaskLabel::for_topic(name, &self.link.name, &topic), start).on_health(
            move |health| {
                if let TaskHealth::Failed(failure) = health {
                    health_registry.set_waiting(&health_key, Some(restart_after(&failure)));
                }
            },
        );
        self.jobs.start((topic, job), spec);
    }

    /// Starts the task that adds the source's new partitions to a mirror topic, unless that task runs already.
    pub(super) fn start_adding_partitions(&mut self, topic: Arc<str>) {
        if self.add_partition_tasks.contains(&topic) {
            return;
        }
        let (clusters, locks, key) = (self.clusters.clone(), self.locks.clone(), self.link.key(&topic));
        let NodeContext { catalog, status_registry, .. } = self.node_context.clone();
        let (health_registry, health_key) = (status_registry.clone(), key.clone());
        let start = move || {
            let (clusters, catalog, node_status) =
                (clusters.clone(), catalog.clone(), status_registry.clone());
            let (locks, key) = (locks.clone(), key.clone());
            async move {
                // Each run counts the partitions again: the mirror may have been replaced before a restart.
                let mirror = catalog.applied().catalog.mirror(&key).cloned();
                if let Some(partitions) = mirror
                    .and_then(|m| add_partitions::target_partition_count(&m, &clusters.metadata().source))
                {
                    add_partitions::add_partitions(clusters, locks, catalog, node_status, key, partitions)
                        .await;
                }
            }
        };
        let label = TaskLabel::for_topic("PartitionGrowth", &self.link.name, &topic);
        let spec = TaskSpec::new(label, start).on_health(move |health| {
            if let TaskHealth::Failed(failure) = health {
                health_registry.set_add_partition_error(&health_key, TaskError::internal(failure));
            }
        });
        self.add_partition_tasks.start(topic, spec);
    }
}

fn restart_after(failure: &str) -> String {
    format!("a restart after an internal error: {failure}")
}
