//! Frees the number of a version that the source has given to another schema. The old id resolves after every request.

use crate::client::{Error, quote};
use crate::import::Importer;
use crate::listing::{EVERY_CONTEXT, Listed};
use crate::mode::imports;
use crate::registry::{CONTEXT_START, WHOLE_CONTEXT, split_context};
use crate::version::Version;
use crate::{KEPT_IDS_SUBJECT, Result};

impl Importer {
    /// Stores a schema under the subject of the kept ids, and reads it back.
    pub async fn keep(&self, version: &Version) -> Result<()> {
        let kept = match self.destination.version(KEPT_IDS_SUBJECT, version.id).await? {
            Some(kept) => kept,
            None => self.write(&version.as_kept()).await?,
        };
        if kept.id != version.id || !self.destination.has_same_schema(&kept, version).await? {
            return Err(Error::Invalid(format!(
                "version {} of '{KEPT_IDS_SUBJECT}' holds another schema at the destination",
                version.id
            )));
        }
        self.destination.soft_delete(KEPT_IDS_SUBJECT, version.id, version.id).await
    }

    /// Deletes `old` permanently, or returns the reason why it stays.
    pub async fn vacate(&self, old: &Version) -> Result<Option<String>> {
        match self.try_to_vacate(old).await {
            Err(error) if error.is_rejection() || matches!(error, Error::Status { status: 403, .. }) => {
                Ok(Some(format!("its repair was refused: {error}")))
            }
            result => result,
        }
    }

    async fn try_to_vacate(&self, old: &Version) -> Result<Option<String>> {
        let place = (old.subject.clone(), old.version, old.id);
        if let Some(reason) = self.unrepairable.lock().get(&place) {
            return Ok(Some(reason.clone()));
        }
        self.keep(old).await?;
        if let Some(reason) = self.obstacle(old).await? {
            self.unrepairable.lock().insert(place, reason.clone());
            return Ok(Some(reason));
        }
        // A released subject refuses the import that must follow, but not the deletion.
        let fence = if self.rules.is_by_topic { old.subject.as_str() } else { WHOLE_CONTEXT };
        let current = self.destination.version(&old.subject, old.version).await?;
        if !imports(&self.destination, fence).await? || current.is_none_or(|current| current.id != old.id) {
            return Err(Error::Invalid(format!(
                "'{}' has changed at the destination during its repair",
                quote(&old.subject)
            )));
        }
        self.destination.erase(old).await?;
        let remains = self.destination.version(&old.subject, old.version).await?.is_some();
        Ok(remains.then(|| "the destination has not deleted it".to_owned()))
    }

    async fn obstacle(&self, old: &Version) -> Result<Option<String>> {
        if let Some(reason) = self.find_referrer(old).await? {
            return Ok(Some(reason));
        }
        let places = self.destination.places(old.id).await?;
        if !places.iter().any(|(subject, _)| subject == KEPT_IDS_SUBJECT) {
            return Ok(Some(format!("its id does not resolve under '{KEPT_IDS_SUBJECT}'")));
        }
        self.read_ranges().await?;
        // A client that registers a known schema under another subject gets the imported id.
        let may_be_reused = self.rules.has_returned && places.len() > 2;
        if self.ranges.lock().is_imported(old.id) && !may_be_reused {
            return Ok(None);
        }
        Ok(Some(format!(
            "a client may have registered it there. Its id is kept, so you can send the destination DELETE {}/{}, and \
             then the same with ?permanent=true",
            quote(&self.destination.versions_path(&old.subject)),
            old.version
        )))
    }

    /// Reads every version, because the route `referencedby` leaves out soft-deleted ones, whose records still decode.
    async fn find_referrer(&self, old: &Version) -> Result<Option<String>> {
        let destination = &self.destination;
        let scope = if destination.contexts().await?.is_some() { EVERY_CONTEXT } else { "" };
        let mut reason = None;
        let mut shows_deleted = false;
        let take = |listed: Listed| {
            shows_deleted |=
                listed.id == old.id && destination.own_name(&listed.subject) == Some(KEPT_IDS_SUBJECT);
            for reference in listed.references.iter().flatten() {
                let (context, subject) = match reference.subject.starts_with(CONTEXT_START) {
                    true => split_context(&reference.subject),
                    false => (split_context(&listed.subject).0, reference.subject.as_str()),
                };
                if context == destination.context
                    && subject == old.subject
                    && [old.version, -1].contains(&reference.version)
                {
                    reason = Some(format!(
                        "version {} of '{}' references it",
                        listed.version,
                        quote(&listed.subject)
                    ));
                }
            }
        };
        let is_listed = destination.list_schemas(&format!("deleted=true{scope}"), take).await?;
        if !is_listed || !shows_deleted {
            return Ok(Some("the destination does not list all versions that may reference it".to_owned()));
        }
        Ok(reason)
    }
}
