//! Brings one subject's versions, soft deletions and config in step with the source.

use catalog::schemas::{ConflictKind, SchemaConflict};

use crate::Result;
use crate::client::{Error, quote};
use crate::import::{Importer, Outcome};
use crate::registry::{Config, WHOLE_CONTEXT};
use crate::version::{Version, is_in_place};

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
    fn add(&mut self, conflict: Option<SchemaConflict>) {
        self.conflict_count += u64::from(conflict.is_some());
        self.conflicts.extend(conflict);
        self.conflicts.sort();
        self.conflicts.truncate(NAMED_MAX);
    }
}

impl Importer {
    pub async fn sync_subject(&self, subject: &str) -> Result<Findings> {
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
            let conflict = match destination.loaded.remove(&number).filter(|copy| copy.id == wanted.id) {
                Some(copy) => self.compare(&wanted, &copy).await?,
                None => self.copy(&wanted).await?,
            };
            let (has_copy, is_live) = (is_in_place(conflict.as_ref()), source.live.contains(&number));
            findings.versions += u64::from(has_copy);
            findings.add(conflict);
            let is_copy_live = destination.live.contains(&number) || !destination.all.contains(&number);
            if self.writes && has_copy && is_live != is_copy_live {
                let conflict = self.sync_deletion(&wanted, is_live).await?;
                findings.refused_deletions += usize::from(conflict.is_some());
                findings.add(conflict);
            }
        }
        if !source.all.is_empty() {
            findings.add(self.sync_config(subject).await?);
        }
        Ok(findings)
    }

    async fn sync_deletion(&self, wanted: &Version, is_live: bool) -> Outcome {
        // A list may be incomplete, so the source must confirm the state of the version itself.
        if self.source.live_id(&wanted.subject, wanted.version).await? != is_live.then_some(wanted.id) {
            return Ok(None);
        }
        let (result, side) = match is_live {
            true => (self.revive(wanted).await, "destination"),
            false => {
                (self.destination.soft_delete(&wanted.subject, wanted.version, wanted.id).await, "source")
            }
        };
        match result {
            Err(error) if error.is_rejection() => {
                Ok(Some(wanted.conflict(
                    ConflictKind::Setting,
                    format!("it is soft-deleted only at the {side}: {error}"),
                )))
            }
            result => result.map(|()| None),
        }
    }

    pub async fn sync_config(&self, subject: &str) -> Outcome {
        if !self.writes {
            return Ok(None);
        }
        let wanted = self.source.config(subject).await?;
        if (wanted.is_none() && subject == WHOLE_CONTEXT)
            || differing_names(&wanted, &self.destination.config(subject).await?).is_empty()
        {
            return Ok(None);
        }
        let detail = match self.destination.set_config(subject, wanted.clone()).await {
            Ok(()) => match differing_names(&wanted, &self.destination.config(subject).await?) {
                names if names.is_empty() => return Ok(None),
                names => format!(
                    "the destination has not taken the source's setting of {}",
                    quote(&names.join(", "))
                ),
            },
            Err(error) if error.is_rejection() => format!("its settings were refused: {error}"),
            Err(error) => return Err(error),
        };
        Ok(Some(SchemaConflict {
            kind: ConflictKind::Setting,
            subject: quote(subject),
            version: None,
            id: None,
            detail,
        }))
    }
}

/// A registry may add defaults to a config, so only the source's names are compared.
fn differing_names(wanted: &Option<Config>, actual: &Option<Config>) -> Vec<String> {
    let differs = |name: &&String| {
        wanted.as_ref().and_then(|config| config.get(*name))
            != actual.as_ref().and_then(|config| config.get(*name))
    };
    wanted.as_ref().or(actual.as_ref()).into_iter().flat_map(Config::keys).filter(differs).cloned().collect()
}
