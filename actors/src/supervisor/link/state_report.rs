//! Records in the fleet's event history when a link's clusters become unavailable or available again. Only
//! the node that runs the link-wide tasks reports this.

use catalog::{Action, Link};
use data_path::support::supervision::TaskLabel;
use tokio_util::task::AbortOnDrop;

use super::NodeContext;
use crate::supervisor::link::availability::LinkAvailability;

/// Submits changes of the link's state, one at a time. A change that occurs while a report is in flight is
/// submitted after the next check.
#[derive(Default)]
pub struct LinkStateReporter(Option<AbortOnDrop>);

impl LinkStateReporter {
    pub fn report_if_changed(
        &mut self,
        node_context: &NodeContext,
        link: &Link,
        availability: &LinkAvailability,
    ) {
        if link.is_paused() || self.0.as_ref().is_some_and(|task| !task.is_finished()) {
            return;
        }
        let NodeContext { node, catalog, .. } = node_context.clone();
        let (applied, report) = (catalog.applied(), availability.report());
        if link.manager.node() != Some(node) || applied.catalog.reported_state(link) == report.state {
            return;
        }
        let action = Action::ReportLink { node, link: link.id.clone(), report };
        let submit = async move {
            if let Err(error) = catalog.submit(action).await {
                tracing::debug!(%error, "cannot record the link's state in the event history yet");
            }
        };
        let task = tokio::spawn(TaskLabel::for_link("LinkReport", &link.name).run_round(submit));
        self.0 = Some(AbortOnDrop::new(task.abort_handle()));
    }
}
