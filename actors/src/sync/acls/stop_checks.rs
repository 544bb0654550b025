//! Reports in the task list what a stop could not grant. A round writes no withheld ACL, so it meets no such obstacle.

use std::time::Duration;

use access_rules::grants::grants_change;
use access_rules::record::{self, RecordedAcls};
use api_model::limits::SUMMARY_NAMES_MAX;
use api_model::text::capped;
use catalog::acls::AclState;
use catalog::{Catalog, Link};
use data_path::status::problem::{Problem, ProblemKind};
use kafka::Client;
use kafka::api::acls::Operation;
use kafka::api::authorized;
use tokio::time::Instant;

use super::patterns;
use crate::sync::context::LinkContext;

/// The check of patterns lists the destination's topics and ACLs.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct StopChecks {
    checked_at: Option<Instant>,
    /// A change of these patterns causes an early check.
    patterns: RecordedAcls,
    remarks: Vec<String>,
    lacks_alter: bool,
}

impl StopChecks {
    pub async fn run(&mut self, context: &LinkContext, found: &mut Vec<Problem>) {
        let applied = context.catalog.applied();
        let catalog = &applied.catalog;
        let Some(link) = catalog.links.get(&context.link) else { return };
        if !context.manages(link) || !has_grants_for_stop(catalog, link) {
            *self = Self::default();
            return;
        }
        let recorded = record::write_patterns(catalog, &link.id);
        let is_due =
            recorded != self.patterns || self.checked_at.is_none_or(|at| at.elapsed() >= CHECK_INTERVAL);
        if (is_due || self.lacks_alter)
            && let Some(is_allowed) = may_alter(context.clusters.destination()).await
        {
            self.lacks_alter = !is_allowed;
        }
        if is_due {
            self.remarks =
                patterns::failover_remarks(context, catalog, link).await.unwrap_or_else(|failure| {
                    vec![format!("it is not known which write patterns a failover would grant: {failure}")]
                });
            self.patterns = recorded;
            self.checked_at = Some(Instant::now());
        }
        self.report(found);
    }

    fn report(&self, found: &mut Vec<Problem>) {
        if self.lacks_alter {
            let message = "the destination would refuse the write grants of a promotion or failover, so producers \
                           could not move; grant ALTER on the cluster";
            found.push(Problem::of_link(ProblemKind::NotAuthorized, message));
        }
        let rest = |more| format!("{more} more patterns would stay expanded");
        for remark in capped(self.remarks.iter().cloned(), SUMMARY_NAMES_MAX, rest) {
            found.push(Problem::of_link(ProblemKind::Remark, remark));
        }
    }
}

fn has_grants_for_stop(catalog: &Catalog, link: &Link) -> bool {
    let recorded = catalog.acls.get(&link.id).into_iter().flat_map(|record| &record.acls);
    let withheld = recorded.filter(|(_, state)| **state == AclState::Withheld);
    link.mirrors.values().any(|mirror| !mirror.is_fenced())
        && withheld.filter_map(|(acl, _)| record::from_binding(acl)).any(|acl| grants_change(&acl))
}

/// Returns `None` unless the broker reports the operations. The round has used DESCRIBE, so a real report contains it.
async fn may_alter(destination: &Client) -> Option<bool> {
    let connection = destination.any_broker().await.ok()?;
    let allowed = authorized::on_cluster(&connection).await?;
    allowed.allows(Operation::Describe).then(|| allowed.allows(Operation::Alter))
}
