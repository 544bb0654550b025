//! What is done for a whole mirror topic, by the node that owns its first partition: one task each.

use std::sync::Arc;

use super::{LinkState, Surroundings};
use crate::growth;
use crate::observe::TaskError;
use crate::plan::Job;
use crate::setup;
use crate::stop::Stopping;
use crate::supervision::{Health, Label, TaskSpec};

impl LinkState {
    pub(super) fn start_job(&mut self, topic: Arc<str>, job: Job) {
        let Some(mirror) = self.link.mirrors.get(&topic).cloned() else { return };
        if self.jobs.contains(&(topic.clone(), job)) {
            return;
        }
        let (plane, key) = (self.plane.clone(), self.link.key(&topic));
        let Surroundings { catalog, observatory, reports, .. } = self.surroundings.clone();
        // What the job before it waited for.
        observatory.set_waiting(&key, None);
        let (shown_in, shown_for) = (observatory.clone(), key.clone());
        let start = move || {
            let (plane, catalog, observatory) = (plane.clone(), catalog.clone(), observatory.clone());
            let (reports, key, mirror) = (reports.clone(), key.clone(), mirror.clone());
            async move {
                match job {
                    Job::SetUp => setup::run(plane, catalog, observatory, key, mirror).await,
                    Job::CatchUp => Stopping { plane, catalog, observatory, reports, key }.catch_up().await,
                    Job::Fence => Stopping { plane, catalog, observatory, reports, key }.fence().await,
                }
            }
        };
        let name = match job {
            Job::SetUp => "MirrorSetUp",
            Job::CatchUp => "MirrorCatchUp",
            Job::Fence => "MirrorFence",
        };
        // The restarted job replaces the message with what it waits for itself.
        let spec =
            TaskSpec::new(Label::of_topic(name, &self.link.name, &topic), start).on_health(move |health| {
                if let Health::Failed(failure) = health {
                    shown_in.set_waiting(
                        &shown_for,
                        Some(format!("a restart after an internal error: {failure}")),
                    );
                }
            });
        self.jobs.start((topic, job), spec);
    }

    /// Starts the task that adds the source's new partitions to a mirror topic, unless that task runs already.
    pub(super) fn start_growth(&mut self, topic: Arc<str>) {
        if self.growths.contains(&topic) {
            return;
        }
        let (plane, key) = (self.plane.clone(), self.link.key(&topic));
        let Surroundings { catalog, observatory, .. } = self.surroundings.clone();
        let (shown_in, shown_for) = (observatory.clone(), key.clone());
        let start = move || {
            let (plane, catalog, observatory) = (plane.clone(), catalog.clone(), observatory.clone());
            let key = key.clone();
            async move {
                // Each run counts the partitions again: the mirror may have been replaced before a restart.
                let mirror = catalog.applied().catalog.mirror(&key).cloned();
                if let Some(partitions) = mirror.and_then(|m| growth::of(&m, &plane.metadata().source)) {
                    growth::grow(plane, catalog, observatory, key, partitions).await;
                }
            }
        };
        let label = Label::of_topic("PartitionGrowth", &self.link.name, &topic);
        let spec = TaskSpec::new(label, start).on_health(move |health| {
            if let Health::Failed(failure) = health {
                shown_in.set_growth(&shown_for, TaskError::internal(failure));
            }
        });
        self.growths.start(topic, spec);
    }
}
