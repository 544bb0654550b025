//! The task's jobs: importing, releasing subjects or the whole destination, and comparing afterwards.

use std::sync::Arc;
use std::time::Duration;

use ::schemas::{Copier, Error, FenceGuard, Registry, Survey, mode};
use catalog::schema_scope::{MAIN_CONTEXT, Side, topic_of};
use catalog::schemas::{
    REPORT_REFRESH_MS, SYNC_ENABLE_KEY, SchemaPhase, SchemaReport, SchemaStep, SchemaSync,
};
use catalog::{Action, Link};
use data_path::status::task_rounds::{RoundResult, count_round};
use futures_util::FutureExt;
use runtime::backoff::ExponentialBackoff;
use settings::link_keys::SCHEMA_SYNC_MS;
use tokio::time::{Instant, sleep};

use super::contexts::Copiers;
use super::{POLL_INTERVAL, SchemaTask, TASK};

const RETRY: ExponentialBackoff =
    ExponentialBackoff { first: Duration::from_millis(250), max: Duration::from_secs(5) };
/// After the release, the source is read this many times less often.
const COMPARE_SLOWDOWN: u32 = 5;

impl SchemaTask {
    /// Repeats `attempt` until it succeeds, because a file that holds a registry's address may appear later.
    pub(super) async fn open<T, F: Future<Output = Result<T, String>>>(&self, attempt: impl Fn() -> F) -> T {
        let mut failures = 0;
        loop {
            let why = match attempt().await {
                Ok(opened) => return opened,
                Err(why) => why,
            };
            let link = self.link();
            if matches!(link.schemas.phase, SchemaPhase::Released { .. }) {
                tracing::debug!(link = %link.name, "{TASK}: the registries were not compared: {why}");
            } else {
                count_round(&self.catalog.applied().catalog, &self.link, TASK, RoundResult::Completed);
                self.record_failure(&link.schemas, Error::Invalid(why)).await;
            }
            sleep(RETRY.delay(failures)).await;
            failures += 1;
        }
    }

    /// Returns a check that the fleet has stopped no topic since it had this state of the link.
    fn fence_guard(&self, known: Arc<Link>) -> FenceGuard {
        let port = self.catalog.clone();
        Arc::new(move || {
            let port = port.clone();
            let known = known.clone();
            let check = async move {
                let current = port.read().await.map_err(catalog_error)?;
                let is_unchanged = current.catalog.links.get(&known.id).is_some_and(|link| {
                    !link.schemas.phase.has_ended()
                        && link.schema_scope.last_stop == known.schema_scope.last_stop
                });
                match is_unchanged {
                    true => Ok(()),
                    false => Err(catalog_error("a topic has stopped during the pass")),
                }
            };
            check.boxed()
        })
    }

    pub(super) async fn import(&self, copier: Copier) {
        let mut copiers = Copiers::new(copier);
        let (mut failures, mut number) = (0, 0);
        loop {
            let (link, began) = (self.link(), Instant::now());
            let mut sync = link.schemas.clone();
            if std::mem::replace(&mut number, sync.wanted_pass) != sync.wanted_pass {
                copiers.all().for_each(Copier::forget);
            }
            copiers.all().for_each(|copier| copier.set_guard(self.fence_guard(link.clone())));
            let result = self.import_once(&mut copiers, &mut sync).await;
            if self.link().schema_scope.last_stop != link.schema_scope.last_stop {
                // The release comes next, and an error of this pass must not count as its failure.
                return;
            }
            count_round(&self.catalog.applied().catalog, &self.link, TASK, RoundResult::Completed);
            let mut due = Instant::now() + copiers.rest();
            match result {
                Ok(()) => {
                    failures = 0;
                    due = due.max(began + SCHEMA_SYNC_MS.duration(&link.configs));
                }
                Err(error) => {
                    self.record_failure(&sync, error).await;
                    sleep(RETRY.delay(failures)).await;
                    failures += 1;
                }
            }
            // A promotion asks for a pass, and does not wait for the interval or the rest.
            while Instant::now() < due && self.link().schemas.wanted_pass == number {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Runs one pass. `sync` follows the changes of phase that the pass makes.
    async fn import_once(&self, copiers: &mut Copiers, sync: &mut SchemaSync) -> Result<(), Error> {
        let began_ms = self.clusters.now_ms();
        let survey = self.survey(copiers).await?;
        self.record_id_max(&copiers.main, sync).await?;
        self.check_other_links(&survey)?;
        let report = self.pass(copiers, &survey, sync).await?;
        self.record_id_max(&copiers.main, sync).await?;
        self.record_report(sync, began_ms, report).await
    }

    fn check_other_links(&self, survey: &Survey) -> Result<(), Error> {
        let (applied, link) = (self.catalog.applied(), self.link());
        if let Some(other) = applied.catalog.competing_schema_sync(&link) {
            return Err(Error::Invalid(format!(
                "link '{}' already imports into this context of the destination's schema registry; turn {SYNC_ENABLE_KEY} \
                 off on this link, or give it another schema.sync.context",
                other.name
            )));
        }
        let is_undecided =
            link.schemas.phase == SchemaPhase::Idle && !link.schemas.takes_over && survey.is_empty();
        match applied
            .catalog
            .links
            .values()
            .find(|other| is_undecided && other.syncs_schemas() && other.copies_schemas_back_from(&link))
        {
            Some(other) => Err(Error::Invalid(format!(
                "the source has no schemas, and link '{}' syncs in the other direction; the first schema decides which link imports",
                other.name
            ))),
            None => Ok(()),
        }
    }

    pub(super) async fn release(&self, destination: &Registry, reserved_id: i32) {
        for failures in 0.. {
            let sync = self.link().schemas.clone();
            let attempt = async {
                // A former leader must not make a registry writable that another link has taken over since.
                let current = self.catalog.read().await.map_err(catalog_error)?;
                let link = self.link_in(&current.catalog);
                if link.schemas.phase != (SchemaPhase::Releasing { reserved_id }) {
                    return Ok(());
                }
                let is_reserved = mode::release(destination, reserved_id).await?;
                for (name, ids) in &link.schema_scope.contexts {
                    if let Some(id) = ids.reserved_id
                        && name != MAIN_CONTEXT
                    {
                        mode::release(&destination.in_context(name), id).await?;
                    }
                }
                release_subjects(destination, &link, &|_| true).await?;
                tracing::info!(link = %self.link().name, reserved_id, is_reserved, "{TASK}: the destination's schema registry has left the mode IMPORT");
                self.submit(&sync, SchemaStep::Released { is_reserved }).await
            };
            let Err(error) = attempt.await else { return };
            self.record_failure(&sync, error).await;
            sleep(RETRY.delay(failures)).await;
        }
    }

    /// Releases the subjects of the topics that have stopped. It does not need the source.
    pub(super) async fn release_stopped(&self, destination: &Registry) {
        for failures in 0.. {
            let attempt = async {
                let current = self.catalog.read().await.map_err(catalog_error)?;
                let link = self.link_in(&current.catalog);
                if !link.is_releasing_subjects() {
                    return Ok(());
                }
                let scope = &link.schema_scope;
                let rules = current.catalog.subject_rules(&link);
                let is_due = |subject: &str| {
                    let stop = topic_of(subject).and_then(|topic| scope.stopped_topics.get(topic));
                    stop > Some(&scope.last_released_stop)
                        && rules.side_of(subject) == Some(Side::Destination)
                };
                release_subjects(destination, &link, &is_due).await?;
                self.submit(&link.schemas, SchemaStep::SubjectsReleased { last_stop: scope.last_stop }).await
            };
            let Err(error) = attempt.await else { return };
            self.record_failure(&self.link().schemas, error).await;
            sleep(RETRY.delay(failures)).await;
        }
    }

    /// A lost source is normal after a stop, so a failure only lets the report age.
    pub(super) async fn compare(&self, copier: Copier) {
        let mut copiers = Copiers::new(copier);
        let mut has_reported = false;
        loop {
            let (link, began_ms) = (self.link(), self.clusters.now_ms());
            // The first report is recorded even if it is unchanged, because it shows that the stop lost no schema.
            let report_ms = if has_reported { link.schemas.report_ms } else { 0 };
            let mut sync = SchemaSync { report_ms, ..link.schemas.clone() };
            let attempt = async {
                let survey = self.survey(&mut copiers).await?;
                let report = self.pass(&mut copiers, &survey, &mut sync).await?;
                self.record_report(&sync, began_ms, report).await
            };
            match attempt.await {
                Ok(()) => has_reported = true,
                Err(error) => {
                    tracing::debug!(link = %link.name, "{TASK}: the registries were not compared: {error}")
                }
            }
            let interval = SCHEMA_SYNC_MS.duration(&link.configs) * COMPARE_SLOWDOWN;
            sleep(interval.max(copiers.rest())).await;
        }
    }

    pub(super) async fn submit(&self, sync: &SchemaSync, step: SchemaStep) -> Result<(), Error> {
        let action = Action::AdvanceSchemas { link: self.link.clone(), term: sync.term, step };
        self.catalog.submit(action).await.map(drop).map_err(catalog_error)
    }

    pub(super) async fn enter(
        &self,
        sync: &mut SchemaSync,
        step: SchemaStep,
        phase: SchemaPhase,
    ) -> Result<(), Error> {
        self.submit(sync, step).await?;
        (sync.phase, sync.term, sync.report) = (phase, sync.term + 1, None);
        Ok(())
    }

    async fn record_id_max(&self, copier: &Copier, sync: &mut SchemaSync) -> Result<(), Error> {
        if copier.source_id_max() > sync.source_id_max {
            self.submit(sync, SchemaStep::SawId(copier.source_id_max())).await?;
            sync.source_id_max = copier.source_id_max();
        }
        Ok(())
    }

    /// `sync` is the state at the start of the pass.
    async fn record_report(
        &self,
        sync: &SchemaSync,
        began_ms: i64,
        mut report: SchemaReport,
    ) -> Result<(), Error> {
        let link = self.link();
        if !link.prefix().is_empty() {
            report.remarks.push("subjects keep their names, without the link's prefix".into());
        }
        let is_known = sync.report.as_ref() == Some(&report)
            && sync.error.is_none()
            && sync.finished_pass == sync.wanted_pass;
        if is_known && (began_ms - sync.report_ms).abs() < REPORT_REFRESH_MS {
            return Ok(());
        }
        for conflict in &report.conflicts {
            if !sync.report.as_ref().is_some_and(|known| known.conflicts.contains(conflict)) {
                tracing::warn!(link = %link.name, subject = conflict.subject, version = conflict.version, id = conflict.id, "{TASK}: {}", conflict.detail);
            }
        }
        self.submit(sync, SchemaStep::Passed { number: sync.wanted_pass, began_ms, report }).await
    }

    /// If the catalog is unavailable, the next attempt finds the same cause.
    async fn record_failure(&self, sync: &SchemaSync, error: Error) {
        let (link, text) = (self.link(), error.to_string());
        let is_new = link.schemas.error.as_deref() != Some(&text);
        let step = match error {
            Error::IgnoredId(_) => SchemaStep::Refused,
            Error::Unsuitable(_) if sync.phase == SchemaPhase::Fencing => SchemaStep::Unclaim,
            _ if is_new => SchemaStep::Failed,
            _ => return,
        };
        if self.submit(sync, step(text.as_str().into())).await.is_ok() && is_new {
            tracing::warn!(link = %link.name, "{TASK}: {text}");
        }
    }
}

/// Only a context with reserved ids has fenced subjects.
async fn release_subjects(
    destination: &Registry,
    link: &Link,
    selects: &(dyn Fn(&str) -> bool + Sync),
) -> Result<(), Error> {
    for (name, ids) in &link.schema_scope.contexts {
        match name.as_str() {
            _ if ids.reserved_id.is_none() => {}
            MAIN_CONTEXT => destination.release_subjects(selects).await?,
            name => destination.in_context(name).release_subjects(selects).await?,
        }
    }
    Ok(())
}

fn catalog_error(error: impl std::fmt::Display) -> Error {
    Error::Unavailable(format!("the catalog: {error}"))
}
