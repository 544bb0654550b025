//! Gives the destination one version under its id, or names the conflict that prevents it.

use std::sync::atomic::{AtomicBool, Ordering};

use catalog::schemas::{ConflictKind, SchemaConflict};
use futures_util::future::BoxFuture;
use tokio::sync::Mutex;

use crate::client::{Error, quote};
use crate::registry::{CONTEXT_START, Registry};
use crate::version::{Version, is_in_place};
use crate::{KEPT_IDS_SUBJECT, Result};

const REFERENCE_DEPTH_MAX: usize = 64;

/// `None` means that the destination has what the source has.
pub(crate) type Outcome = Result<Option<SchemaConflict>>;

pub(crate) struct Importer {
    pub source: Registry,
    pub destination: Registry,
    /// False after the release, when differences are only reported.
    pub writes: bool,
    /// True if the source has returned a GUID for which the destination has none.
    pub lacks_guids: AtomicBool,
    /// This lock is held from a check to its write, because subjects share ids and references. After an ignored id it
    /// holds that error, so that no waiting write follows.
    halt: Mutex<Option<Error>>,
}

impl Importer {
    pub fn new(source: Registry, destination: Registry, writes: bool) -> Self {
        Self { source, destination, writes, lacks_guids: false.into(), halt: Mutex::new(None) }
    }

    /// Compares a version with one that has its id at the destination.
    pub async fn compare(&self, wanted: &Version, copy: &Version) -> Outcome {
        if !self.destination.has_same_schema(copy, wanted).await? {
            let detail = format!(
                "its id names another schema at the destination (subject '{}', version {}), so its records may decode \
                 wrongly without an error",
                quote(&copy.subject),
                copy.version
            );
            return Ok(Some(wanted.conflict(ConflictKind::IdTaken, detail)));
        }
        self.lacks_guids.fetch_or(wanted.guid.is_some() && copy.guid.is_none(), Ordering::Relaxed);
        Ok(wanted.alteration(copy))
    }

    /// Imports a version and those that it references, as far as the destination lacks them.
    pub async fn copy(&self, wanted: &Version) -> Outcome {
        let mut halt = self.halt.lock().await;
        if let Some(error) = halt.clone() {
            return Err(error);
        }
        let outcome = self.copy_at_depth(wanted, 0).await;
        *halt = outcome.as_ref().err().filter(|error| matches!(error, Error::IgnoredId(_))).cloned();
        outcome
    }

    /// Undoes the soft deletion of a copy, by importing it again as it is.
    pub async fn revive(&self, wanted: &Version) -> Result<()> {
        let _halt = self.halt.lock().await;
        match self.destination.version(&wanted.subject, wanted.version).await? {
            Some(copy) if copy.id == wanted.id => self.destination.import(&copy).await,
            _ => Ok(()),
        }
    }

    fn copy_at_depth<'a>(&'a self, wanted: &'a Version, depth: usize) -> BoxFuture<'a, Outcome> {
        Box::pin(async move {
            let existing = self.destination.version(&wanted.subject, wanted.version).await?;
            if let Some(copy) = existing.as_ref().filter(|existing| existing.id == wanted.id) {
                return self.compare(wanted, copy).await;
            }
            let holder = self.destination.holder(wanted.id).await?;
            if let Some(holder) = &holder
                && let conflict = self.compare(wanted, holder).await?
                && !is_in_place(conflict.as_ref())
            {
                return Ok(conflict);
            }
            let Some(existing) = existing else { return self.write(wanted, wanted, depth).await };
            if holder.is_none() {
                let kept = Version { subject: KEPT_IDS_SUBJECT.into(), version: wanted.id, ..wanted.clone() };
                let conflict = self.write(wanted, &kept, depth).await?;
                if !is_in_place(conflict.as_ref()) {
                    return Ok(conflict);
                }
            }
            if self.writes {
                self.destination.soft_delete(KEPT_IDS_SUBJECT, wanted.id, wanted.id).await?;
            }
            let detail = format!(
                "this version has id {} at the destination and stays as it is; the records of both ids decode",
                existing.id
            );
            Ok(Some(wanted.conflict(ConflictKind::VersionTaken, detail)))
        })
    }

    /// Writes `wanted` under the subject and number of `target`, and reads it back.
    async fn write(&self, wanted: &Version, target: &Version, depth: usize) -> Outcome {
        let not_imported = |detail: String| Ok(Some(wanted.conflict(ConflictKind::NotImported, detail)));
        if !self.writes {
            let detail = "the destination lacks this version, and the link imports nothing after its stop";
            return Ok(Some(wanted.conflict(ConflictKind::OnlyAtSource, detail)));
        }
        if let Some(detail) = self.copy_references(wanted, depth).await? {
            return not_imported(detail);
        }
        let was_just_checked = wanted.references().is_empty() && target.subject != KEPT_IDS_SUBJECT;
        if !was_just_checked && self.destination.version(&target.subject, target.version).await?.is_some() {
            return not_imported(format!(
                "version {} of '{}' is taken at the destination",
                target.version,
                quote(&target.subject)
            ));
        }
        match self.destination.import(target).await {
            Err(error) if error.is_refusal() => return not_imported(error.to_string()),
            result => result?,
        }
        match self.destination.version(&target.subject, target.version).await? {
            Some(copy) if copy.id == wanted.id => self.compare(wanted, &copy).await,
            _ => Err(Error::Invalid(format!(
                "the destination's schema registry accepted version {} of '{}', but does not return it",
                target.version,
                quote(&target.subject)
            ))),
        }
    }

    /// Returns the reason why a reference would not resolve as it does at the source.
    async fn copy_references(&self, wanted: &Version, depth: usize) -> Result<Option<String>> {
        for reference in wanted.references() {
            let problem = if depth == REFERENCE_DEPTH_MAX {
                "is nested too deeply"
            } else if reference.subject.starts_with(CONTEXT_START) {
                "is in another context"
            } else if let Some(referenced) =
                self.source.version(&reference.subject, reference.version).await?
            {
                if is_in_place(self.copy_at_depth(&referenced, depth + 1).await?.as_ref()) {
                    continue;
                }
                "has a conflict at the destination"
            } else {
                "does not exist at the source"
            };
            return Ok(Some(format!(
                "it references version {} of '{}', which {problem}",
                reference.version,
                quote(&reference.subject)
            )));
        }
        Ok(None)
    }
}
