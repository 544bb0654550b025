//! The task `ReadOnlyMirrors`, which runs on the link's manager, also while the link is paused.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use access_rules::grants::Topics;
use access_rules::read_only::{deny, placed};
use access_rules::settings::AclSettings;
use catalog::read_only::{DeniedWriter, DenyState};
use catalog::{Catalog, Link};
use consensus::Applied;
use data_path::config::timeouts::TAKEOVER_WAIT;
use data_path::status::problem::{Problem, ProblemKind};
use settings::link_keys::ACL_SYNC_MS;
use tokio::time::Instant;

use super::{attempt_of, close, lift, list_denies, open_to_iam, record, stay_open, while_link};
use crate::sync::acls::attempt::{Attempt, Failure};
use crate::sync::context::LinkContext;
use crate::sync::runner::{LinkTask, Schedule};

/// The interval while a DENY may refuse the producers of a topic that is no read-only mirror.
const OPENING_INTERVAL: Duration = Duration::from_secs(1);

/// The ACL sync lists the same ACLs, and records a new writer. Until it does, this task skips that many of its rounds.
const WATCHED_ROUNDS: u32 = 12;

#[derive(Default)]
pub(crate) struct ReadOnlyTask {
    /// Each round reads another broker, so that a stale or unreachable one delays only that round.
    round: usize,
    /// The time since which each lifted ACL has been absent.
    absent_since: BTreeMap<DeniedWriter, Instant>,
    /// True if the destination refused the last deletion, so that a quick retry is useless.
    is_refused: bool,
    /// The number of mirrors that the last round has looked at.
    checked: usize,
    has_problem: bool,
}

impl LinkTask for ReadOnlyTask {
    const NAME: &'static str = "ReadOnlyMirrors";
    const IS_LISTED: bool = false;

    fn schedule(&mut self, context: &LinkContext, catalog: &Catalog, link: &Link) -> Schedule {
        let mut topics = link.mirrors.keys().chain(link.kept_copies.keys());
        let has_work = (link.closes_mirrors() && topics.any(|topic| link.may_close(topic)))
            || catalog.denied_writers(link).next().is_some();
        if !has_work || !context.manages(link) {
            self.absent_since.clear();
            return Schedule::Off;
        }
        if !self.is_refused && catalog.denied_writers(link).any(|(writer, _)| !link.needs_deny(writer)) {
            return Schedule::Every(OPENING_INTERVAL);
        }
        // The link must not be PROTECTED before a round has reported an open mirror.
        let may_be_open = context.locks.has_open_mirror.load(Ordering::Relaxed);
        if may_be_open && self.checked != set_up(link).count() {
            return Schedule::Now;
        }
        let is_watched = AclSettings::of(&link.configs).is_some() && !link.is_paused();
        let is_idle = is_watched
            && !(may_be_open || self.has_problem)
            && self.absent_since.is_empty()
            && link.access.differences.writers.listed.is_empty();
        Schedule::Every(ACL_SYNC_MS.duration(&link.configs) * if is_idle { WATCHED_ROUNDS } else { 1 })
    }

    async fn round(&mut self, context: &LinkContext, applied: &Applied, link: &Arc<Link>) -> Vec<Problem> {
        let gate = context.permit(|_, _| true);
        self.round += 1;
        let attempt = attempt_of(context, &gate, self.round);
        let mut problems = Vec::new();
        let opened = Box::pin(self.open(attempt, &applied.catalog, link)).await;
        self.is_refused = matches!(opened, Err(Failure::Refused(_)));
        if let Err(failure @ (Failure::Refused(_) | Failure::Retriable(_))) = opened {
            let detail =
                format!("Lockstep cannot delete the DENY ACLs of former read-only mirrors: {failure}");
            problems.push(Problem::of_link(ProblemKind::Failed, detail));
        }
        let topics: Topics = set_up(link).chain(link.kept_copies.keys()).cloned().collect();
        match Box::pin(close(attempt, &context.locks.authorizers.destination, topics)).await {
            Ok(plan) if !plan.warnings().is_empty() => {
                problems.push(Problem::of_link(ProblemKind::MirrorWritable, plan.warnings().join(". ")));
            }
            Ok(_) | Err(Failure::NotSent) => {}
            Err(failure @ Failure::Refused(_)) => {
                problems.push(Problem::of_link(ProblemKind::MirrorWritable, stay_open(&failure)));
            }
            Err(failure) => problems.push(Problem::of_link(ProblemKind::Failed, stay_open(&failure))),
        }
        if link.closes_mirrors() && set_up(link).any(|topic| link.may_close(topic)) {
            let open = open_to_iam(context.clusters.destination());
            problems.extend(open.map(|why| Problem::of_link(ProblemKind::MirrorWritable, why)));
        }
        (self.checked, self.has_problem) = (set_up(link).count(), !problems.is_empty());
        let is_setting_up = |link: Arc<Link>| link.mirrors.len() != self.checked;
        if !context.applied_link().is_some_and(is_setting_up) {
            context.locks.has_open_mirror.store(false, Ordering::Relaxed);
        }
        problems
    }
}

fn set_up(link: &Link) -> impl Iterator<Item = &Arc<str>> {
    link.mirrors.values().filter(|mirror| mirror.producer.is_some()).map(|mirror| &mirror.name)
}

impl ReadOnlyTask {
    /// Deletes the ACLs that no mirror needs, and forgets them once no earlier request can still create them.
    async fn open(&mut self, attempt: Attempt<'_>, catalog: &Catalog, link: &Link) -> Result<(), Failure> {
        let mut unneeded = placed(catalog, link, |_| true);
        let mut settled = Vec::new();
        let absent_before = std::mem::take(&mut self.absent_since);
        if catalog.denied_writers(link).any(|(_, state)| state == DenyState::Lifted) {
            let listed = attempt.ask(list_denies(attempt)).await?;
            let now = Instant::now();
            for (writer, _) in catalog.denied_writers(link).filter(|(_, state)| *state == DenyState::Lifted) {
                let since = absent_before.get(writer).copied().unwrap_or(now);
                if listed.contains(&deny(writer))
                    && catalog.is_read_only_deny(&link.destination_cluster_id, writer)
                {
                    unneeded.push(writer.clone());
                } else if now - since >= TAKEOVER_WAIT {
                    settled.push(writer.clone());
                } else {
                    self.absent_since.insert(writer.clone(), since);
                }
            }
        }
        unneeded.retain(|writer| !link.needs_deny(writer));
        let gate = while_link(attempt, &unneeded, |link, writer| !link.needs_deny(writer));
        lift(Attempt { gate: &gate, ..attempt }, &unneeded).await?;
        record(attempt, &settled, None).await
    }
}
