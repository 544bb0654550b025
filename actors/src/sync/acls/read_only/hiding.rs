//! The task `HiddenMirrors`, which keeps readers out of the mirrors that [hold fillers](catalog::hiding).

use std::sync::Arc;
use std::time::Duration;

use access_rules::grants::{Topics, matching};
use access_rules::read_only::{deny, needs, placed};
use catalog::hiding::Hiding;
use catalog::read_only::Denial;
use catalog::{Action, Catalog, Link, MirrorTopic};
use consensus::Applied;
use data_path::status::problem::{Problem, ProblemKind};
use kafka::api::acls::Acl;
use settings::link_keys::ACL_SYNC_MS;

use super::{attempt_of, lift, place, while_link};
use crate::sync::acls::attempt::{Attempt, Failure};
use crate::sync::acls::{ACLS_PER_REQUEST, AclWrite, read_back};
use crate::sync::context::LinkContext;
use crate::sync::runner::{LinkTask, Schedule};

const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// A broker authorizes a Fetch when it arrives, so the first filler would complete one that already waits. The clients'
/// defaults for that wait are between 250 ms and 10 s.
const WAITING_FETCH_MAX: Duration = Duration::from_secs(11);

#[derive(Default)]
pub(crate) struct HidingTask {
    /// Each round reads another broker.
    round: usize,
    has_failed: bool,
}

fn mirrors(link: &Link, selects: impl Fn(&MirrorTopic) -> bool) -> Topics {
    link.mirrors.values().filter(|mirror| selects(mirror)).map(|mirror| mirror.name.clone()).collect()
}

fn may_open(mirror: &MirrorTopic) -> bool {
    mirror.hiding.is_some() && mirror.may_advance_hiding(&Hiding::Over)
}

fn may_end(mirror: &MirrorTopic) -> bool {
    mirror.may_advance_hiding(&Hiding::Ending) || may_open(mirror)
}

impl LinkTask for HidingTask {
    const NAME: &'static str = "HiddenMirrors";
    const IS_LISTED: bool = false;

    fn schedule(&mut self, context: &LinkContext, _: &Catalog, link: &Link) -> Schedule {
        let mut hiding = link.mirrors.values().filter(|mirror| mirror.hiding.is_some());
        if !context.manages(link) {
            Schedule::Off
        } else if hiding.clone().any(|mirror| mirror.hiding == Some(Hiding::Wanted) || may_end(mirror)) {
            if self.has_failed { Schedule::After(RETRY_PAUSE) } else { Schedule::Now }
        } else if hiding.any(|mirror| mirror.is_to_be_hidden()) {
            // An operator may grant further readers.
            Schedule::After(ACL_SYNC_MS.duration(&link.configs) * context.clusters.size().factor())
        } else {
            Schedule::Off
        }
    }

    async fn round(&mut self, context: &LinkContext, _: &Applied, link: &Arc<Link>) -> Vec<Problem> {
        let gate = context.permit(|_, _| true);
        self.round += 1;
        let attempt = attempt_of(context, &gate, self.round);
        let results = [
            ("show the mirrors whose fillers are gone", Box::pin(show(context, attempt, link)).await),
            ("hide the mirrors that get fillers", Box::pin(hide(context, attempt)).await),
        ];
        self.has_failed = results.iter().any(|(_, result)| result.is_err());
        let problem = |(what, result)| match result {
            Ok(()) | Err(Failure::NotSent) => None,
            Err(failure) => {
                Some(Problem::of_link(ProblemKind::Failed, format!("Lockstep cannot {what}: {failure}")))
            }
        };
        results.into_iter().filter_map(problem).collect()
    }
}

async fn hide(context: &LinkContext, attempt: Attempt<'_>) -> Result<(), Failure> {
    let link = context.applied_link().ok_or(Failure::NotSent)?;
    let mut wanted = mirrors(&link, |mirror| mirror.hiding == Some(Hiding::Wanted));
    let topics = mirrors(&link, MirrorTopic::is_to_be_hidden);
    let placed = place(attempt, &context.locks.authorizers.destination, Denial::Everything, topics).await;
    let (plan, created) = match placed {
        Err(Failure::Refused(why)) if !wanted.is_empty() => {
            return advance(attempt, &wanted, Hiding::Impossible(why.into())).await;
        }
        other => other?,
    };
    for (why, open) in &plan.open {
        advance(attempt, &(open & &wanted), Hiding::Impossible((*why).into())).await?;
        wanted = &wanted - open;
    }
    // An earlier round may have created the ACLs, and failed before the brokers showed them.
    let last =
        created.or_else(|| plan.denied.iter().rfind(|denied| wanted.contains(&denied.topic)).map(deny));
    if let Some(last) = last.filter(|_| !wanted.is_empty()) {
        read_back::wait(context, attempt, &last, AclWrite::Create, &Topics::new()).await?;
        tokio::time::sleep(WAITING_FETCH_MAX).await;
    }
    advance(attempt, &wanted, Hiding::Hidden).await
}

/// Opens the mirrors whose fillers are gone. They become ACTIVE only once the brokers admit their readers.
async fn show(context: &LinkContext, attempt: Attempt<'_>, link: &Link) -> Result<(), Failure> {
    let ended = mirrors(link, |mirror| mirror.may_advance_hiding(&Hiding::Ending));
    advance(attempt, &ended, Hiding::Ending).await?;
    let applied = context.catalog.applied();
    let link = applied.catalog.links.get(attempt.link).ok_or(Failure::NotSent)?;
    let ending = mirrors(link, may_open);
    let mut denies = placed(&applied.catalog, link, |topic| ending.contains(topic));
    denies.retain(|denied| denied.denial == Denial::Everything);
    let gate = while_link(attempt, &denies, |link, denied| !link.needs_deny(denied));
    lift(Attempt { gate: &gate, ..attempt }, &denies).await?;
    // The task of the read-only mirrors may have deleted some.
    let lifted = applied.catalog.denied_writers(link).map(|(denied, _)| denied).filter(|denied| {
        denied.denial == Denial::Everything
            && ending.contains(&denied.topic)
            && applied.catalog.is_read_only_deny(&link.destination_cluster_id, denied)
    });
    if let Some(last) = lifted.last().map(deny) {
        read_back::wait(context, attempt, &last, AclWrite::Delete, &Topics::new()).await?;
    }
    advance(attempt, &ending, Hiding::Over).await
}

async fn advance(attempt: Attempt<'_>, topics: &Topics, to: Hiding) -> Result<(), Failure> {
    for topics in Vec::from_iter(topics.iter().cloned()).chunks(ACLS_PER_REQUEST) {
        let action =
            Action::AdvanceHiding { link: attempt.link.clone(), topics: topics.to_vec(), to: to.clone() };
        attempt.catalog.submit(action).await?;
    }
    Ok(())
}

/// Hides the mirrors from the principals of grants that the ACL sync has recorded and is about to create. Brokers apply
/// ACLs in order, so none admits such a reader in between.
pub(in crate::sync::acls) async fn before_granting(
    context: &LinkContext,
    acls: &[Acl],
) -> Result<(), Failure> {
    let hidden =
        context.applied_link().map(|link| mirrors(&link, MirrorTopic::is_to_be_hidden)).unwrap_or_default();
    let grants = acls.iter().filter(|acl| needs(Denial::Everything, acl));
    let topics = grants.flat_map(|acl| matching(&hidden, acl)).cloned().collect();
    let gate = context.permit(|_, _| true);
    let known = &context.locks.authorizers.destination;
    match Box::pin(place(attempt_of(context, &gate, 0), known, Denial::Everything, topics)).await {
        // The destination will refuse the grants too.
        Ok(_) | Err(Failure::Refused(_)) => Ok(()),
        Err(failure) => Err(failure),
    }
}
