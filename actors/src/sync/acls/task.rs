//! Schedules the rounds of the ACL sync.

use std::sync::Arc;
use std::time::Duration;

use catalog::{Catalog, Link};
use data_path::status::problem::{Problem, Subject};

use super::access::findings::AccessFindings;
use super::round::AclSyncState;
use super::settings::AclSettings;
use super::stop_checks::StopChecks;
use super::{AclSync, TASK, mirrors};
use crate::sync::context::LinkContext;
use crate::sync::round_report::RoundReport;
use crate::sync::runner::{LinkTask, Schedule};

/// A new mirror at an open destination must not wait a whole interval for its first ACL, nor a revert for its end.
const NEW_MIRROR_INTERVAL: Duration = Duration::from_millis(250);

/// The interval at which a DENY that refuses all writes is read again while the sync is off. An operator who has
/// deleted the ACL waits this long for the risk to disappear.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct AclTask {
    state: AclSyncState,
    stop_checks: StopChecks,
    link_of_last_round: Option<Arc<Link>>,
}

impl LinkTask for AclTask {
    const NAME: &'static str = TASK;
    const LISTED_MAX: usize = 200;

    fn schedule(&mut self, context: &LinkContext, catalog: &Catalog, link: &Link) -> Schedule {
        let settings = if link.is_paused() { None } else { AclSettings::of(&link.configs) };
        let Some(settings) = settings else {
            *self = Self::default();
            return if link.is_paused() { Schedule::Off } else { Schedule::CleanUp(RECHECK_INTERVAL) };
        };
        let may_be_open =
            context.locks.authorizers.destination.last().is_some_and(|rules| rules.may_be_open());
        let is_urgent = may_be_open
            && self.link_of_last_round.as_ref().is_some_and(|before| mirrors::has_new_mirror(link, before));
        Schedule::Every(if is_urgent || catalog.is_finishing_revert(link) {
            NEW_MIRROR_INTERVAL
        } else {
            settings.interval
        })
    }

    async fn round(&mut self, context: &LinkContext) -> Vec<Problem> {
        let sync = AclSync { context: context.clone() };
        let mut found = RoundReport::default();
        self.link_of_last_round = context.applied_link();
        let Some(settings) = self.link_of_last_round.as_ref().and_then(|link| AclSettings::of(&link.configs))
        else {
            sync.report_access(&AccessFindings::default(), &mut found).await;
            if let Err(error) = sync.recheck_denied_writes().await {
                tracing::debug!(error = %error.message, "cannot check whether a DENY still refuses writes");
            }
            return Vec::new();
        };
        if let Err(error) = sync.round(&settings, &mut self.state, &mut found).await {
            // An ACL must be absent in two consecutive reads, so a failed round restarts the confirmation.
            self.state.clear_pending_removals();
            found.add_general_error(error);
        } else {
            Box::pin(self.stop_checks.run(context, &mut found)).await;
        }
        found.into_problems(Subject::Acl)
    }
}
