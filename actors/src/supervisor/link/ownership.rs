//! Renews a link's ownership before it expires, and records a takeover or a stale state in the catalog (ADR 31).

use std::sync::Arc;
use std::time::Duration;

use catalog::Action;
use catalog::ownership::Outdated;
use data_path::clusters::ownership::{Ownership, RENEW_AFTER};
use data_path::status::problem::{Problem, ProblemKind};
pub(super) use data_path::status::registry::OWNERSHIP_TASK as TASK;
use futures_util::FutureExt as _;
use tokio::time::{Instant, sleep, timeout};

use crate::sync::context::LinkContext;
use crate::sync::runner::Reporter;

/// The manager of an idle link notices a takeover within this time.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// The renewals continue for this long after a change, which may take 15 s to send.
const IN_USE_FOR: Duration = Duration::from_secs(15);

pub(super) async fn run(context: LinkContext, ownership: Arc<Ownership>) {
    let mut reporter = Reporter::new(TASK, 1);
    let mut in_use_until = Instant::now();
    loop {
        ownership.renew().await;
        let readings = ownership.readings();
        if let Some(takeover) = readings.taken {
            // A fleet without a majority cannot record the takeover, so the node shows it meanwhile.
            let message = "another fleet has recovered the link, so this node changes nothing for it";
            reporter.report(&context, vec![Problem::of_link(ProblemKind::Failed, message)]);
            let action = Action::RecordTakeover { link: context.link.clone(), takeover };
            if let Err(error) = context.catalog.submit_with_retry(action).await {
                tracing::warn!(link = %context.link_name, "the takeover was not recorded: {error}");
            }
            return std::future::pending().await;
        }
        let is_reachable = context.clusters.metadata().destination_error.is_none();
        let doubt = readings.doubt.filter(|_| !ownership.is_held());
        match (&readings.error, doubt.zip(context.applied_link())) {
            (_, Some((evidence, link))) => {
                let message =
                    format!("this node changes nothing for the link, because {}", evidence.cause(&link));
                reporter.report(&context, vec![Problem::of_link(ProblemKind::Failed, message)]);
            }
            (Some(error), _) if is_reachable && ownership.keeps_record && !ownership.is_held() => {
                reporter.report(&context, vec![unknown_owner(&context.link_name, error)])
            }
            _ => reporter.clear(&context),
        }
        if let Some(evidence) = doubt {
            record_outdated(&context, ownership.generation, evidence).await;
        }
        if ownership.used.notified().now_or_never().is_some() {
            in_use_until = Instant::now() + IN_USE_FOR;
        }
        if readings.error.is_some() || readings.doubt.is_some() || Instant::now() < in_use_until {
            sleep(RENEW_AFTER / 4).await;
        } else if wait_while_idle(&context, &ownership).await {
            in_use_until = Instant::now() + IN_USE_FOR;
        }
    }
}

/// A manager that has been running all along writes a removed record again, so the other nodes wait for it.
async fn record_outdated(context: &LinkContext, generation: u64, evidence: Outdated) {
    let manages = context.applied_link().is_some_and(|link| context.manages(&link));
    if evidence == Outdated::RemovedRecord && !manages {
        return;
    }
    let action = Action::RecordOutdated { link: context.link.clone(), generation, evidence };
    if let Err(error) = context.catalog.submit(action).await {
        tracing::debug!(link = %context.link_name, %error, "cannot record yet that the link has moved on");
    }
}

/// Returns true when the node makes a change, and false when the manager's next reading is due.
async fn wait_while_idle(context: &LinkContext, ownership: &Ownership) -> bool {
    while timeout(IDLE_INTERVAL, ownership.used.notified()).await.is_err() {
        if context.applied_link().is_some_and(|link| context.manages(&link)) {
            return false;
        }
    }
    true
}

fn unknown_owner(name: &str, error: &str) -> Problem {
    let message = format!(
        "the link changes nothing, because it cannot read whether another fleet has recovered it ({error}); repair its \
         recovery topic, or, if no other fleet has the link, run \
         'lockstep link update {name} --config recovery.record.enable=false'"
    );
    Problem::of_link(ProblemKind::Failed, message)
}
