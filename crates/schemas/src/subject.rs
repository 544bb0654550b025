//! Brings one subject's versions, soft deletions and config in step with the source.

use catalog::schemas::{ConflictKind, SchemaConflict};

use crate::Result;
use crate::client::{Error, quote};
use crate::config::subject_conflict;
use crate::fences::Role;
use crate::import::{Importer, Outcome};
use crate::mode::imports;
use crate::registry::alias_in;
use crate::version::{Version, has_id, is_in_place};

/// A subject names this many conflicts, and counts the others.
const NAMED_MAX: usize = 5;

#[derive(Default)]
pub(crate) struct Findings {
    pub versions: u64,
    pub id_max: i32,
    pub conflict_count: u64,
    pub conflicts: Vec<SchemaConflict>,
    /// The destination refuses to delete a version before the versions that reference it.
    pub refused_deletions: usize,
}

impl Findings {
    fn add_deletion(&mut self, conflict: Option<SchemaConflict>) {
        self.refused_deletions += usize::from(conflict.is_some());
        self.add(conflict);
    }

    fn add(&mut self, conflict: Option<SchemaConflict>) {
        self.conflict_count += u64::from(conflict.is_some());
        self.conflicts.extend(conflict);
        self.conflicts.sort();
        self.conflicts.truncate(NAMED_MAX);
    }
}

impl Importer {
    pub async fn sync_subject(&self, subject: &str) -> Result<Findings> {
        // The configs come first, because they show whether the subject is an alias.
        let (config, copied_config) =
            tokio::try_join!(biased; self.source.config(subject), self.destination.config(subject))?;
        let role = self.settle_role(subject).await?;
        if role == Role::CopiedBack {
            return Ok(Findings::default());
        }
        let follows = self.writes && role == Role::Followed;
        let (mut source, mut destination) =
            tokio::try_join!(biased; self.source.versions(subject), self.destination.versions(subject))?;
        let mut findings = Findings::default();
        for &number in &source.all {
            let wanted = match source.loaded.remove(&number) {
                Some(wanted) => wanted,
                None => self.source.version(subject, number).await?.ok_or_else(|| {
                    Error::Invalid(format!(
                        "the source's schema registry lists version {number} of '{}', but does not return it",
                        quote(subject)
                    ))
                })?,
            };
            findings.id_max = findings.id_max.max(wanted.id);
            let mut conflict = match destination.loaded.remove(&number).filter(|copy| copy.id == wanted.id) {
                Some(copy) => self.compare(&wanted, &copy).await?,
                None => self.copy(&wanted, role).await?,
            };
            let has_copy = is_in_place(conflict.as_ref());
            if !has_copy && has_id(conflict.as_ref()) && self.is_hidden(&wanted).await? {
                let detail = "its id was copied, but not into this subject, so a consumer that names the subject gets no \
                              schema or that of another context; import the id under a free version of the subject, or \
                              delete the source's version permanently if no record uses it";
                conflict = Some(wanted.conflict(ConflictKind::NotImported, detail));
            }
            let is_live = source.live.contains(&number);
            findings.versions += u64::from(has_copy);
            // No producer misses a soft-deleted version, unless another one is live in its place.
            let is_missed = is_live || (role == Role::Followed && destination.live.contains(&number));
            if has_copy || is_missed || !has_id(conflict.as_ref()) {
                findings.add(conflict);
            }
            if follows && has_copy {
                // An import or a repair since the list has left the version live.
                let is_copy_live = destination.live.contains(&number)
                    || !destination.all.contains(&number)
                    || self.destination.live_id(subject, number).await?.is_some();
                if is_live != is_copy_live {
                    findings.add_deletion(self.sync_deletion(&wanted, is_live).await?);
                }
            }
        }
        if follows {
            for &number in destination.live.difference(&source.all) {
                findings.add_deletion(self.withdraw(subject, number).await?);
            }
            if config.is_some() || copied_config.is_some() {
                findings.add(self.sync_config(subject, config).await?);
            }
        } else if !self.writes && alias_in(&config).is_some() && alias_in(&copied_config).is_none() {
            let detail = "the destination lacks this alias, and the link copies nothing after its stop";
            findings.add(Some(subject_conflict(ConflictKind::OnlyAtSource, subject, detail.into())));
        }
        if !follows
            && role != Role::Local
            && let Some(&latest) = destination.live.last()
            && source.live.last().is_some_and(|wanted| *wanted < latest)
        {
            findings.add(self.check_latest(subject, latest).await?);
        }
        Ok(findings)
    }

    /// Names the latest version of a released subject if it is the copy of one that the source has withdrawn.
    async fn check_latest(&self, subject: &str, number: i32) -> Outcome {
        let Some(copy) = self.destination.version(subject, number).await? else { return Ok(None) };
        let is_withdrawn = match self.source.version(subject, number).await? {
            Some(wanted) => wanted.id == copy.id && self.source.live_id(subject, number).await?.is_none(),
            None => {
                self.read_ranges().await?;
                let is_local = self.ranges.lock().is_local(copy.id);
                // A client at the destination gets a source's id for a schema of another subject.
                !is_local && self.source.holder(copy.id).await?.is_none()
            }
        };
        let detail = "the source has withdrawn this version, but it is the latest at the destination; soft-delete it there";
        Ok(is_withdrawn.then(|| copy.conflict(ConflictKind::VersionTaken, detail)))
    }

    async fn sync_deletion(&self, wanted: &Version, is_live: bool) -> Outcome {
        // A list may be incomplete, so the source must confirm the state of the version itself.
        if self.source.live_id(&wanted.subject, wanted.version).await? != is_live.then_some(wanted.id) {
            return Ok(None);
        }
        match is_live {
            true => deletion_outcome(wanted, "destination", self.revive(wanted).await),
            false => self.soft_delete(wanted).await,
        }
    }

    /// Soft-deletes a version whose absence the source confirms. Its id still resolves.
    async fn withdraw(&self, subject: &str, number: i32) -> Outcome {
        // A client may have created the subject since it was found to be absent.
        let is_local = self.rules.is_by_topic && !imports(&self.destination, subject).await?;
        if is_local || self.source.version_of_any(subject, number).await?.is_some() {
            return Ok(None);
        }
        match self.destination.version(subject, number).await? {
            Some(copy) => self.soft_delete(&copy).await,
            None => Ok(None),
        }
    }

    async fn soft_delete(&self, version: &Version) -> Outcome {
        let _halt = self.halt.lock().await;
        deletion_outcome(version, "source", self.hide(version).await)
    }
}

fn deletion_outcome(version: &Version, side: &str, result: Result<()>) -> Outcome {
    match result {
        Err(error) if error.is_rejection() => Ok(Some(
            version
                .conflict(ConflictKind::VersionTaken, format!("it is deleted only at the {side}: {error}")),
        )),
        result => result.map(|()| None),
    }
}
