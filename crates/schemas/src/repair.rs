//! Frees the number of a version that the source has given to another schema. The old id resolves after every request.

use crate::client::{Error, optional, quote};
use crate::import::Importer;
use crate::listing::{EVERY_CONTEXT, Listed};
use crate::mode::imports;
use crate::registry::{CONTEXT_START, WHOLE_CONTEXT, split_context};
use crate::version::Version;
use crate::{KEPT_IDS_SUBJECT, Result};

const NOT_DELETED: &str = "the destination has not deleted it";

/// What the destination's list of all versions shows about one of them.
#[derive(Default)]
struct Uses {
    referrer: Option<String>,
    /// True if another subject has its id.
    is_shared: bool,
    /// True if the list has shown the kept id, which proves that it includes soft-deleted versions.
    is_complete: bool,
}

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

    /// Soft-deletes a version of a followed subject. Up to release 8.0, the mode ends with the last live version.
    pub async fn hide(&self, version: &Version) -> Result<()> {
        self.destination.soft_delete(&version.subject, version.version, version.id).await?;
        self.fence(&version.subject).await
    }

    /// An import erases the subject's earlier soft-deleted versions with its id, up to release 8.1 even referenced ones.
    /// This makes them live, except the number `erasable`, and returns them for [`Self::hide_again`].
    pub async fn revive_earlier(&self, target: &Version, erasable: Option<i32>) -> Result<Vec<Version>> {
        let mut revived = Vec::new();
        for (number, (id, is_live)) in self.destination.history(&target.subject).await? {
            if id == target.id && !is_live && number < target.version && Some(number) != erasable {
                let earlier = Version { version: number, ..target.clone() };
                self.fence(&target.subject).await?;
                self.destination.import(&earlier).await?;
                revived.push(earlier);
            }
        }
        Ok(revived)
    }

    /// The next check of the subject reports a version that stays live.
    pub async fn hide_again(&self, revived: Vec<Version>) -> Result<()> {
        for version in revived {
            optional(self.hide(&version).await, Error::is_refusal)?;
        }
        Ok(())
    }

    /// Keeps an id in its own subject, as a soft-deleted version after the last one. A repair moves it on when the source
    /// reaches that number.
    pub async fn append_deleted(&self, version: &Version, erasable: Option<i32>) -> Result<()> {
        let at_source = self.source.versions(&version.subject).await?.all.pop_last();
        let at_destination = self.destination.versions(&version.subject).await?.all.pop_last();
        let number = at_source.max(at_destination).unwrap_or_default().checked_add(1).ok_or_else(|| {
            Error::Invalid(format!("'{}' has no version number left", quote(&version.subject)))
        })?;
        let appended = Version { version: number, ..version.clone() };
        let revived = self.revive_earlier(&appended, erasable).await?;
        self.write(&appended).await?;
        self.hide(&appended).await?;
        self.hide_again(revived).await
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
        self.hide(old).await?;
        // With several contexts, the kept subject does not serve a consumer that names its own subject.
        if self.destination.contexts().await?.is_some_and(|names| names.iter().any(|name| name != ".")) {
            self.append_deleted(old, Some(old.version)).await?;
            // If the deletion fails, each recheck would append one more version.
            self.unrepairable.lock().insert(place.clone(), NOT_DELETED.to_owned());
        }
        // That import may have erased the version already.
        optional(self.destination.erase(old).await, Error::is_absence)?;
        if self.destination.version(&old.subject, old.version).await?.is_some() {
            return Ok(Some(NOT_DELETED.to_owned()));
        }
        self.unrepairable.lock().remove(&place);
        Ok(None)
    }

    async fn obstacle(&self, old: &Version) -> Result<Option<String>> {
        let uses = self.find_uses(old).await?;
        if let Some(referrer) = uses.referrer {
            return Ok(Some(format!("{referrer} references it")));
        }
        if !uses.is_complete {
            return Ok(Some("the destination does not list all versions that may reference it".to_owned()));
        }
        if !self.destination.resolves(old.id, KEPT_IDS_SUBJECT).await? {
            return Ok(Some(format!("its id does not resolve under '{KEPT_IDS_SUBJECT}'")));
        }
        self.read_ranges().await?;
        // A client that registers a known schema under another subject gets the imported id.
        let may_be_reused = self.rules.has_returned && uses.is_shared;
        if self.ranges.lock().is_imported(old.id) && !may_be_reused {
            return Ok(None);
        }
        let path = format!("{}/{}", quote(&self.destination.versions_path(&old.subject)), old.version);
        let is_live = self.destination.live_id(&old.subject, old.version).await?.is_some();
        let first = if is_live { format!("DELETE {path} and then ") } else { String::new() };
        Ok(Some(format!(
            "a client may have registered it there. Its id is kept, so you can send the destination {first}DELETE \
             {path}?permanent=true"
        )))
    }

    /// Reads every version, because the route `referencedby` leaves out soft-deleted ones, whose records still decode.
    async fn find_uses(&self, old: &Version) -> Result<Uses> {
        let destination = &self.destination;
        let scope = if destination.contexts().await?.is_some() { EVERY_CONTEXT } else { "" };
        let mut uses = Uses::default();
        let take = |listed: Listed| {
            if listed.id == old.id
                && let Some(name) = destination.own_name(&listed.subject)
            {
                uses.is_complete |= name == KEPT_IDS_SUBJECT;
                uses.is_shared |= name != KEPT_IDS_SUBJECT && name != old.subject;
            }
            for reference in listed.references.iter().flatten() {
                let (context, subject) = match reference.subject.starts_with(CONTEXT_START) {
                    true => split_context(&reference.subject),
                    false => (split_context(&listed.subject).0, reference.subject.as_str()),
                };
                if context == destination.context
                    && subject == old.subject
                    && [old.version, -1].contains(&reference.version)
                {
                    uses.referrer =
                        Some(format!("version {} of '{}'", listed.version, quote(&listed.subject)));
                }
            }
        };
        let is_listed = destination.list_schemas(&format!("deleted=true{scope}"), take).await?;
        uses.is_complete &= is_listed;
        Ok(uses)
    }
}
