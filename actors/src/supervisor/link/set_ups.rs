//! Runs the link's set-up loop while this node has mirrors to set up.

use std::sync::Arc;

use data_path::support::supervision::{TaskHealth, TaskLabel, TaskSpec};

use super::LinkSupervisorState;
use crate::lifecycle::create::set_ups::{self, PendingMirrors, is_set_up_by};

const TASK: &str = "MirrorSetUp";

impl LinkSupervisorState {
    pub(super) fn reconcile_set_ups(&mut self) {
        let mut pending = PendingMirrors::new();
        for mirror in self.worklist.pending() {
            if is_set_up_by(&self.link, mirror, self.node_context.node) && self.stop.is_none() {
                pending.insert(mirror.name.clone(), mirror.clone());
            }
        }
        let pending = Arc::new(pending);
        let before = self.pending_mirrors.send_replace(pending.clone());
        if pending.is_empty() {
            self.tasks.retain(|task| *task != TASK);
        } else if !self.tasks.contains(&TASK) {
            self.start_set_ups();
        }
        for topic in before.keys().filter(|topic| !pending.contains_key(*topic)) {
            self.node_context.status_registry.set_waiting(&self.link.key(topic), None);
        }
    }

    fn start_set_ups(&mut self) {
        let context = self.link_context();
        let pending = self.pending_mirrors.subscribe();
        let label = TaskLabel::for_link(TASK, &self.link.name);
        let spec = TaskSpec::new(label, move || set_ups::run(context.clone(), pending.clone()));
        let context = self.link_context();
        let pending = self.pending_mirrors.subscribe();
        let show_failure = move |health| {
            let TaskHealth::Failed(failure) = health else { return };
            let text = format!("a restart after an internal error: {failure}");
            for topic in pending.borrow().keys() {
                context.registry.set_waiting(&context.key(topic), Some(text.clone()));
            }
        };
        self.tasks.start(TASK, spec.on_health(show_failure));
    }
}
