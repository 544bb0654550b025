//! Asks for the hold on `retention.ms` when a mirror with markers gets records without a timestamp (ADR 3).
//!
//! Only a partition's owner sees those records, so every node runs this task. The config sync then sets the hold.

use std::sync::Arc;
use std::time::Duration;

use catalog::{Action, Catalog, Link};
use consensus::Applied;
use data_path::config::topic::age_limit;
use data_path::status::problem::Problem;

use crate::sync::context::LinkContext;
use crate::sync::runner::{LinkTask, Schedule};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

pub struct UndatedRecordWatch;

impl LinkTask for UndatedRecordWatch {
    const NAME: &'static str = "UndatedRecordWatch";
    const IS_LISTED: bool = false;

    fn schedule(&mut self, _: &LinkContext, _: &Catalog, link: &Link) -> Schedule {
        if link.mirrors.is_empty() { Schedule::Off } else { Schedule::After(CHECK_INTERVAL) }
    }

    async fn round(&mut self, context: &LinkContext, applied: &Applied, link: &Arc<Link>) -> Vec<Problem> {
        let action = |topic: Arc<str>| {
            let mirror = link.mirrors.get(&topic).filter(|mirror| link.is_mirroring(mirror))?;
            let configs = age_limit::missing_entry(&applied.catalog, link, mirror)?;
            let assignment_epoch = mirror.manager_assignment()?.epoch;
            Some(Action::RecordReplacedConfigs { mirror: link.key(&topic), assignment_epoch, configs })
        };
        let undated = context.registry.mirrors_with_undated_records(&context.link);
        let actions: Vec<Action> = undated.into_iter().filter_map(action).collect();
        for action in actions {
            // The next round tries again.
            if context.catalog.submit(action).await.is_err() {
                break;
            }
        }
        Vec::new()
    }
}
