//! Fails over a whole link. No fact can refuse a failover, so only its dry run reads any.

use api_model::{LinkOperationRow, LostMajority};
use assessment::protection::Facts;
use assessment::snapshot::FleetSnapshot;
use catalog::link_operation::{OperationKind, OperationRequest};
use catalog::stop::StopKind;
use catalog::write_blocks::Blocking;
use catalog::{Catalog, Feature, Link};
use futures_util::future::BoxFuture;

use super::clients::{self, ClientFacts};
use super::link_operation::{self, Decision, repeat};
use super::promotion_checks::block;
use super::{needs_check, stop_forecast};
use crate::api::{Api, find_link};
use crate::error::ApiResult;
use crate::views::link_operation::{OperationPlan, source_name};

/// Stops every mirror now. `block_writes` replaces the link's `promotion.block.writes`.
pub fn start<'a>(
    api: &'a Api,
    cluster: &'a str,
    name: &'a str,
    block_writes: Option<bool>,
    validate_only: bool,
) -> BoxFuture<'a, ApiResult<LinkOperationRow>> {
    Box::pin(async move {
        let known = find_link(&api.catalog().catalog, cluster, name)?.clone();
        if !validate_only {
            let waited = api.await_leader_for_failover(&known.destination).await;
            // A repeated request shows the last known progress even without a leader.
            if !known.has_operation(OperationKind::Failover, false) {
                waited?;
            }
        }
        let applied = api.catalog();
        let catalog = &applied.catalog;
        let link = find_link(catalog, cluster, name)?;
        if link.has_operation(OperationKind::Failover, false) {
            return repeat(api, link, validate_only).await;
        }
        let facts = if validate_only { Some(read_facts(api, catalog, link).await) } else { None };
        let blocks =
            blocks_on_return(catalog, link, block_writes) && api.caller.require_source(catalog, link).is_ok();
        let mut decision = decide(catalog, facts);
        if blocks {
            decision.plan.notes.push(block_notice(catalog, link));
            decision.request = OperationRequest::FailOverAndBlock;
        }
        link_operation::start(api, link, decision, validate_only).await
    })
}

/// The source topics of a link with a prefix keep their clients, and Lockstep never writes through a relay.
fn blocks_on_return(catalog: &Catalog, link: &Link, block_writes: Option<bool>) -> bool {
    block::choose(catalog, link, block_writes) != Blocking::Never
        && catalog.supports(Feature::SafeDefaults)
        && link.prefix().is_empty()
        && catalog.source_relay(link).is_none()
}

fn block_notice(catalog: &Catalog, link: &Link) -> String {
    format!(
        "if '{}' is down and returns, an ACL denies all writes there to each topic that clients have written to on '{}' by \
         then, provided that Lockstep may create ACLs there. An idle cluster that restarts while Lockstep cannot reach it \
         counts as down. A revert or a failback removes the ACL",
        source_name(catalog, link),
        link.destination
    )
}

struct FailoverFacts {
    /// The link with the risks that were observed just now.
    observed: Link,
    snapshot: FleetSnapshot,
    lost_majority: Option<LostMajority>,
    clients: ClientFacts,
    unmet_needs: Vec<String>,
}

/// Each read has the short time limit of a failover, and a source that is known to be down gets no request.
async fn read_facts(api: &Api, catalog: &Catalog, link: &Link) -> FailoverFacts {
    let mirrors: Vec<_> = link.mirrors.values().map(|mirror| &**mirror).collect();
    let forecast = stop_forecast::gather(api, catalog, link, &mirrors, StopKind::FailOver);
    let needs = needs_check::of_stop(api, catalog, link, &mirrors, StopKind::FailOver);
    let ((mut observed, snapshot), lost_majority, needs) = tokio::join!(forecast, api.lost_majority(), needs);
    let stop = Facts { catalog, link: &observed, snapshot: &snapshot };
    let clients = clients::before_stop(api, stop, &mirrors, StopKind::FailOver).await;
    clients.update(&mut observed, api.clock.now_ms());
    FailoverFacts { observed, snapshot, lost_majority, clients, unmet_needs: needs.warnings() }
}

fn decide(catalog: &Catalog, facts: Option<FailoverFacts>) -> Decision {
    let mut plan = OperationPlan::new(OperationKind::Failover);
    if let Some(FailoverFacts { observed, snapshot, lost_majority, clients, unmet_needs }) = facts {
        plan.warnings.extend(lost_majority.map(|lost| lost.to_string()));
        plan.warnings.extend(unmet_needs);
        plan.add_stops(Facts { catalog, link: &observed, snapshot: &snapshot }, StopKind::FailOver);
        clients.add_to(&mut plan);
    }
    Decision { plan, request: OperationRequest::FailOver }
}

#[cfg(test)]
mod tests {
    use api_model::TopicOutcome::{Lost, Stopped, Unchanged};
    use catalog::MirrorStatus::{self, Active, Failed, Paused, PendingMirror};

    use super::*;
    use crate::actions::fixture::{TestLink, outcome};

    #[test]
    fn no_state_of_a_mirror_or_its_source_refuses_a_failover() {
        for (status, expected) in [
            (Active, Stopped),
            (Paused, Stopped),
            (Failed, Stopped),
            (PendingMirror, Lost),
            (MirrorStatus::Stopped, Unchanged),
        ] {
            for is_source_available in [true, false] {
                let test = TestLink::with(&[("a", status)]);
                let facts = FailoverFacts {
                    observed: Link::clone(test.link()),
                    snapshot: test.snapshot(is_source_available),
                    lost_majority: None,
                    clients: ClientFacts::default(),
                    unmet_needs: Vec::new(),
                };
                let Decision { plan, request } = decide(&test.catalog, Some(facts));
                assert_eq!((plan.refusal(), request), (None, OperationRequest::FailOver), "{status:?}");
                assert_eq!(outcome(&test.row(plan), "a").0, expected, "{status:?}");
            }
        }
    }

    #[test]
    fn a_failover_needs_no_facts() {
        let Decision { plan, request } = decide(&Catalog::default(), None);
        assert_eq!((plan.refusal(), request), (None, OperationRequest::FailOver));
    }
}
