//! When a link's clusters stop answering, and when they answer again, goes to the fleet's history: one node says it, the
//! one that does what one node does for a whole link.

use catalog::{Action, Link};
use tokio::task::AbortHandle;

use super::Surroundings;
use crate::availability::Availability;
use crate::supervision::Label;
use crate::sync::keeper;

/// One report is under way at a time; what a check finds meanwhile the next one tells.
#[derive(Default)]
pub struct Reporter(Option<AbortHandle>);

impl Reporter {
    pub fn tell(&mut self, surroundings: &Surroundings, link: &Link, availability: &Availability) {
        if link.is_paused() || self.0.as_ref().is_some_and(|task| !task.is_finished()) {
            return;
        }
        let Surroundings { node, catalog, .. } = surroundings.clone();
        let (applied, report) = (catalog.applied(), availability.report());
        if keeper(&applied.catalog, link) != Some(node) || applied.catalog.reported(link) == report.state {
            return;
        }
        let action = Action::ReportLink { node, link: link.id.clone(), report };
        let submit = async move {
            if let Err(error) = catalog.submit(action).await {
                tracing::debug!(%error, "the history doesn't tell of the link yet");
            }
        };
        self.0 =
            Some(tokio::spawn(Label::of_link("LinkReport", &link.name).run_round(submit)).abort_handle());
    }
}

impl Drop for Reporter {
    fn drop(&mut self) {
        self.0.iter().for_each(AbortHandle::abort);
    }
}
