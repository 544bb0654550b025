//! Gives the destination one version under its id, or names the conflict that prevents it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use catalog::schema_scope::SubjectRules;
use catalog::schemas::{ConflictKind, SchemaConflict};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use crate::client::{Error, quote};
use crate::fences::{FenceGuard, Role};
use crate::ranges::Ranges;
use crate::registry::{CONTEXT_START, Registry, alias_in, split_context};
use crate::version::{Reference, Version, has_id, is_in_place};
use crate::{KEPT_IDS_SUBJECT, Result};

const REFERENCE_DEPTH_MAX: usize = 64;

/// `None` means that the destination has what the source has.
pub(crate) type Outcome = Result<Option<SchemaConflict>>;

pub(crate) struct Importer {
    pub source: Registry,
    pub destination: Registry,
    /// False after the release, when differences are only reported.
    pub writes: bool,
    pub rules: Arc<SubjectRules>,
    pub guard: Option<FenceGuard>,
    pub ranges: Mutex<Ranges>,
    /// The reasons why versions stay, by subject, number and id. Finding one reads the whole destination.
    pub unrepairable: Mutex<BTreeMap<(String, i32, i32), String>>,
    /// True if the source has returned a GUID for which the destination has none.
    pub lacks_guids: AtomicBool,
    /// True if the source has returned a JSON Schema without a GUID, as Karapace does.
    pub may_sort_json: AtomicBool,
    /// This lock is held from a check to its write, because subjects share ids and references. After an ignored id it
    /// holds that error, so that no waiting write follows.
    pub halt: tokio::sync::Mutex<Option<Error>>,
}

impl Importer {
    pub fn new(source: Registry, destination: Registry, writes: bool) -> Self {
        Self {
            source,
            destination,
            writes,
            rules: Arc::default(),
            guard: None,
            ranges: Mutex::default(),
            unrepairable: Mutex::default(),
            lacks_guids: false.into(),
            may_sort_json: false.into(),
            halt: None.into(),
        }
    }

    /// Compares a version with one that has its id at the destination.
    pub async fn compare(&self, wanted: &Version, copy: &Version) -> Outcome {
        if !self.has_same_references(wanted, copy).await?
            || !self.destination.has_same_schema(copy, &wanted.with_references_of(copy)).await?
        {
            let detail = format!(
                "its id names another schema at the destination (subject '{}', version {}), so its records may decode \
                 wrongly without an error",
                quote(&copy.subject),
                copy.version
            );
            return Ok(Some(wanted.conflict(ConflictKind::IdTaken, detail)));
        }
        self.lacks_guids.fetch_or(wanted.guid.is_some() && copy.guid.is_none(), Ordering::Relaxed);
        self.may_sort_json.fetch_or(wanted.guid.is_none() && wanted.format() == "JSON", Ordering::Relaxed);
        if wanted.references() != copy.references() {
            let detail = format!(
                "one registry references a version in '{KEPT_IDS_SUBJECT}' instead, so records with its id decode, but \
                 its GUID differs and its producer does not find it"
            );
            return Ok(Some(wanted.conflict(ConflictKind::Altered, detail)));
        }
        let mut alteration = wanted.alteration(copy);
        if let Some(conflict) = &mut alteration
            && wanted.schema != copy.schema
            && self.destination.normalizes(&copy.subject).await?
        {
            conflict.detail.push_str("; the destination's setting normalize=true rewrites imports");
        }
        Ok(alteration)
    }

    /// A reference to a kept id equals a reference to any version with that id.
    async fn has_same_references(&self, wanted: &Version, copy: &Version) -> Result<bool> {
        for (ours, theirs) in wanted.references().iter().zip(copy.references()) {
            if ours == theirs {
                continue;
            }
            if ours.name != theirs.name
                || (ours.subject != KEPT_IDS_SUBJECT && theirs.subject != KEPT_IDS_SUBJECT)
            {
                return Ok(false);
            }
            let at_source = self.source.version_of_any(&ours.subject, ours.version).await?;
            let at_destination = self.destination.version_of_any(&theirs.subject, theirs.version).await?;
            if at_source.zip(at_destination).is_none_or(|(one, other)| one.id != other.id) {
                return Ok(false);
            }
        }
        Ok(wanted.references().len() == copy.references().len())
    }

    /// Imports a version and those that it references, as far as the destination lacks them.
    pub async fn copy(&self, wanted: &Version, role: Role) -> Outcome {
        let mut halt = self.halt.lock().await;
        if let Some(error) = halt.clone() {
            return Err(error);
        }
        let outcome = self.copy_at_depth(wanted, role, 0).await;
        *halt = outcome.as_ref().err().filter(|error| matches!(error, Error::IgnoredId(_))).cloned();
        outcome
    }

    /// Undoes the soft deletion of a copy, by importing it again as it is.
    pub async fn revive(&self, wanted: &Version) -> Result<()> {
        let _halt = self.halt.lock().await;
        self.fence(&wanted.subject).await?;
        match self.destination.version(&wanted.subject, wanted.version).await? {
            Some(copy) if copy.id == wanted.id => {
                let revived = self.revive_earlier(&copy, None).await?;
                self.destination.import(&copy).await?;
                self.hide_again(revived).await
            }
            _ => Ok(()),
        }
    }

    fn copy_at_depth<'a>(&'a self, wanted: &'a Version, role: Role, depth: usize) -> BoxFuture<'a, Outcome> {
        Box::pin(async move {
            match self.try_to_copy(wanted, role, depth).await {
                Err(error) if error.is_refusal() => {
                    Ok(Some(wanted.conflict(ConflictKind::NotImported, error.to_string())))
                }
                outcome => outcome,
            }
        })
    }

    async fn try_to_copy(&self, wanted: &Version, role: Role, depth: usize) -> Outcome {
        let existing = self.destination.version(&wanted.subject, wanted.version).await?;
        if let Some(copy) = existing.as_ref().filter(|existing| existing.id == wanted.id) {
            return self.compare(wanted, copy).await;
        }
        let holder = self.destination.holder(wanted.id).await?;
        if let Some(holder) = &holder
            && let conflict = self.compare(wanted, holder).await?
            && (!is_in_place(conflict.as_ref()) || wanted.subject == KEPT_IDS_SUBJECT)
        {
            return Ok(conflict);
        }
        if !self.writes && (holder.is_none() || role == Role::Followed) {
            let detail = "the destination lacks this version, and the link imports nothing after its stop";
            return Ok(Some(match existing {
                Some(old) if holder.is_some() => version_taken(wanted, &old, "the link has stopped"),
                _ => wanted.conflict(ConflictKind::OnlyAtSource, detail),
            }));
        }
        // An id has one content, so a further version takes the references of the first.
        let mut content = wanted.with_references_of(holder.as_ref().unwrap_or(wanted));
        if holder.is_none() {
            for reference in content.references.iter_mut().flatten() {
                if let Some(problem) = self.copy_reference(reference, depth).await? {
                    let detail = format!(
                        "it references version {} of '{}', which {problem}",
                        reference.version,
                        quote(&reference.subject)
                    );
                    return Ok(Some(wanted.conflict(ConflictKind::NotImported, detail)));
                }
            }
            if existing.is_some() || role != Role::Followed {
                self.keep(&content).await?;
            }
        }
        if role != Role::Followed {
            return self.not_followed(wanted, role).await;
        }
        if let Some(old) = existing
            && let Some(reason) = self.vacate(&old).await?
        {
            if self.is_hidden(wanted).await? {
                self.append_deleted(&content, None).await?;
            }
            return Ok(Some(version_taken(wanted, &old, &reason)));
        }
        let revived = if holder.is_some() { self.revive_earlier(&content, None).await? } else { Vec::new() };
        let copy = self.write(&content).await?;
        self.hide_again(revived).await?;
        if self.destination.may_be_alias(&copy.subject) {
            self.keep(&copy).await?;
        }
        self.compare(wanted, &copy).await
    }

    /// Returns true if consumers that name the version's subject miss its id. An alias hides ids at the source too.
    pub async fn is_hidden(&self, wanted: &Version) -> Result<bool> {
        Ok(!self.destination.resolves(wanted.id, &wanted.subject).await?
            && alias_in(&self.destination.config(&wanted.subject).await?).is_none())
    }

    async fn not_followed(&self, wanted: &Version, role: Role) -> Outcome {
        if wanted.subject == KEPT_IDS_SUBJECT {
            return Ok(None);
        }
        if role != Role::Local && self.destination.offers(wanted).await? {
            let detail =
                "the subject has moved to the destination, where this schema has another version or id";
            return Ok(Some(wanted.conflict(ConflictKind::Setting, detail)));
        }
        if role != Role::Local {
            let detail = "the subject has moved to the destination without this version; register the schema there, or \
                          delete the version at the source if no producer needs it";
            return Ok(Some(wanted.conflict(ConflictKind::VersionTaken, detail)));
        }
        let detail = format!(
            "the destination's subject has its own versions or is read-only, so only the id was copied. To let it follow \
             the source, send the destination PUT {}?force=true with {{\"mode\":\"IMPORT\"}}",
            quote(&self.destination.setting_path("mode", &wanted.subject))
        );
        Ok(Some(wanted.conflict(ConflictKind::VersionTaken, detail)))
    }

    /// Writes a version whose number the caller has found free, and reads it back.
    pub async fn write(&self, target: &Version) -> Result<Version> {
        let failure = |what: &str| {
            Error::Invalid(format!(
                "the destination's schema registry {what} version {} of '{}'",
                target.version,
                quote(&target.subject)
            ))
        };
        if self.rules.is_by_topic {
            self.make_room_for(target.id).await?;
            self.fence(&target.subject).await?;
        }
        // A client can take the number before the fence, and so can the import of a reference.
        let may_be_taken = self.rules.is_by_topic || !target.references().is_empty();
        if may_be_taken && self.destination.version(&target.subject, target.version).await?.is_some() {
            return Err(failure("has just got another"));
        }
        self.destination.import(target).await?;
        let copy = self.destination.version(&target.subject, target.version).await?;
        copy.filter(|copy| copy.id == target.id).ok_or_else(|| failure("has accepted but does not return"))
    }

    /// Makes a reference resolve as it does at the source, or returns the reason why it cannot.
    async fn copy_reference(&self, reference: &mut Reference, depth: usize) -> Result<Option<&'static str>> {
        if depth == REFERENCE_DEPTH_MAX {
            return Ok(Some("is nested too deeply"));
        }
        if reference.subject.starts_with(CONTEXT_START) {
            let is_copied = self.is_copied_in_other_context(reference).await?;
            return Ok((!is_copied).then_some("is in another context and not at the destination"));
        }
        let Some(referenced) = self.source.version_of_any(&reference.subject, reference.version).await?
        else {
            return Ok(Some("does not exist at the source"));
        };
        // The config shows whether the subject is an alias.
        self.destination.config(&reference.subject).await?;
        let role = self.settle_role(&reference.subject).await?;
        let conflict = self.copy_at_depth(&referenced, role, depth + 1).await?;
        if is_in_place(conflict.as_ref()) && reference.subject != KEPT_IDS_SUBJECT {
            return Ok(None);
        }
        match self.destination.holder(referenced.id).await? {
            Some(holder) if has_id(conflict.as_ref()) => self.keep(&holder).await?,
            _ => return Ok(Some("has a conflict at the destination")),
        }
        reference.subject = KEPT_IDS_SUBJECT.into();
        reference.version = referenced.id;
        Ok(None)
    }

    async fn is_copied_in_other_context(&self, reference: &Reference) -> Result<bool> {
        let (context, subject) = split_context(&reference.subject);
        let destination = self.destination.in_context(context);
        let wanted = self.source.in_context(context).version_of_any(subject, reference.version).await?;
        match wanted.zip(destination.version_of_any(subject, reference.version).await?) {
            Some((wanted, copy)) if wanted.id == copy.id => destination.has_same_schema(&copy, &wanted).await,
            _ => Ok(false),
        }
    }
}

fn version_taken(wanted: &Version, old: &Version, reason: &str) -> SchemaConflict {
    let detail = format!(
        "producers do not find this version. It has id {} at the destination and stays, because {reason}",
        old.id
    );
    wanted.conflict(ConflictKind::VersionTaken, detail)
}
