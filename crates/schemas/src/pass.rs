//! A pass finds the subjects that may have changed, checks them, and sums up what is known of all subjects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use catalog::schemas::{NAMED_CONFLICTS_MAX, OMITTED_CONTEXTS, SchemaConflict, SchemaReport};
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::client::{Error, quote};
use crate::import::Importer;
use crate::listing::{Latest, is_answer};
use crate::registry::{Registry, WHOLE_CONTEXT, split_context};
use crate::subject::Findings;
use crate::{KEPT_IDS_SUBJECT, RESERVED_IDS_SUBJECT, Result};

const CONCURRENT_SUBJECTS: usize = 8;
/// No list shows a changed config or an older version's deletion, so each pass rechecks this many unchanged subjects.
const RECHECKS_PER_PASS: usize = 10;
const RECHECK_AFTER_PASSES: u64 = 5;

/// A subject of a context that is not copied is passed as `:.CONTEXT:SUBJECT`.
pub type SubjectFilter = Box<dyn Fn(&str) -> bool + Send + Sync>;

/// The selected subjects of the source, with their latest live versions.
pub struct Survey {
    subjects: BTreeMap<String, Option<Latest>>,
    /// The other contexts that have selected subjects, without their dots.
    pub omitted_contexts: BTreeSet<String>,
}

impl Survey {
    pub fn is_empty(&self) -> bool {
        self.subjects.is_empty()
    }
}

struct Checked {
    latest: Option<Latest>,
    pass: u64,
    findings: Findings,
}

/// Copies one context. It remembers a few numbers for each subject, and no schema.
pub struct Copier {
    importer: Importer,
    filter: Option<SubjectFilter>,
    checked: BTreeMap<String, Checked>,
    passes: u64,
    source_id_max: i32,
}

impl Copier {
    /// A copier that `writes` needs a destination in the mode IMPORT. Otherwise it only compares.
    pub fn new(source: Registry, destination: Registry, filter: Option<SubjectFilter>, writes: bool) -> Self {
        let importer = Importer::new(source, destination, writes);
        Self { importer, filter, checked: BTreeMap::new(), passes: 0, source_id_max: 0 }
    }

    pub fn source(&self) -> &Registry {
        &self.importer.source
    }

    pub fn destination(&self) -> &Registry {
        &self.importer.destination
    }

    pub fn source_id_max(&self) -> i32 {
        self.source_id_max
    }

    /// Makes the next pass check every subject. If that pass fails, the one after it continues.
    pub fn forget(&mut self) {
        self.checked.clear();
    }

    fn selects(&self, subject: &str) -> bool {
        subject != RESERVED_IDS_SUBJECT
            && (subject == KEPT_IDS_SUBJECT || self.filter.as_ref().is_none_or(|filter| filter(subject)))
    }

    /// Lists the source, and learns its highest id, also among the subjects that are not selected.
    pub async fn survey(&mut self) -> Result<Survey> {
        let source = &self.importer.source;
        let names = source.subjects().await?;
        let latest = match source.list_latest(&names).await? {
            Some(latest) => latest,
            None => {
                let polled: Vec<String> = names
                    .iter()
                    .filter(|name| self.checked.is_empty() || self.selects(name))
                    .cloned()
                    .collect();
                let read = |name: String| async move {
                    Ok::<_, Error>(source.latest(&name).await?.map(|latest| (name, latest)))
                };
                let found: Vec<_> = stream::iter(polled)
                    .map(read)
                    .buffer_unordered(CONCURRENT_SUBJECTS)
                    .try_collect()
                    .await?;
                found.into_iter().flatten().collect()
            }
        };
        if let Some(known_id) = latest.values().map(|latest| latest.id).max() {
            self.source_id_max = self.source_id_max.max(source.id_max(known_id).await?);
        }
        let omitted_contexts = self.omitted_contexts().await?;
        let selected = names.iter().filter(|name| self.selects(name));
        Ok(Survey {
            subjects: selected.map(|name| (name.clone(), latest.get(name).copied())).collect(),
            omitted_contexts,
        })
    }

    /// A person who has chosen a named context has left the others out.
    async fn omitted_contexts(&self) -> Result<BTreeSet<String>> {
        let mut omitted = BTreeSet::new();
        if self.source().context.is_empty() {
            for subject in self.source().subjects_of_named_contexts().await? {
                let (context, name) = split_context(&subject);
                if name != RESERVED_IDS_SUBJECT && self.selects(&subject) {
                    omitted.insert(context.to_owned());
                }
            }
        }
        Ok(omitted)
    }

    /// Checks the subjects that are due.
    ///
    /// # Errors
    /// Fails if any subject could not be checked. The other subjects are copied as long as both registries answer.
    pub async fn pass(&mut self, survey: &Survey) -> Result<SchemaReport> {
        self.passes += 1;
        self.checked.retain(|name, checked| survey.subjects.get(name) == Some(&checked.latest));
        let (mut due, mut failures) = (self.due(survey), Failures::default());
        let mut refused_before = usize::MAX;
        while !due.is_empty() {
            self.check(due.clone(), survey, &mut failures).await?;
            // Each round deletes one more level of references.
            let refused_in = |name: &String| {
                self.checked.get(name).map_or(0, |checked| checked.findings.refused_deletions)
            };
            let refused = due.iter().map(refused_in).sum();
            due.retain(|name| refused < refused_before && refused_in(name) > 0);
            refused_before = refused;
        }
        // With a filter, the context's own settings also govern subjects that the link does not copy.
        let context_conflict = match self.filter {
            None => self.importer.sync_config(WHOLE_CONTEXT).await?,
            Some(_) => None,
        };
        match failures.first {
            None => Ok(self.report(survey, context_conflict)),
            Some((_, error)) => Err(Error::Invalid(format!(
                "{} of {} subjects could not be checked; {error}",
                failures.count,
                survey.subjects.len()
            ))),
        }
    }

    /// Returns the new and changed subjects, and then those whose last check is the oldest.
    fn due(&self, survey: &Survey) -> Vec<String> {
        let mut old: Vec<_> = self
            .checked
            .iter()
            .filter(|(_, checked)| checked.pass + RECHECK_AFTER_PASSES <= self.passes)
            .collect();
        old.sort_by_key(|(_, checked)| checked.pass);
        let changed = survey.subjects.keys().filter(|name| !self.checked.contains_key(*name));
        changed.chain(old.into_iter().take(RECHECKS_PER_PASS).map(|(name, _)| name)).cloned().collect()
    }

    async fn check(&mut self, subjects: Vec<String>, survey: &Survey, failures: &mut Failures) -> Result<()> {
        let importer = &self.importer;
        let check = |name: String| async move { (importer.sync_subject(&name).await, name) };
        let mut results = stream::iter(subjects).map(check).buffer_unordered(CONCURRENT_SUBJECTS);
        while let Some((result, name)) = results.next().await {
            match result {
                Ok(findings) => {
                    self.source_id_max = self.source_id_max.max(findings.id_max);
                    let checked = Checked { latest: survey.subjects[&name], pass: self.passes, findings };
                    self.checked.insert(name, checked);
                }
                Err(error) if is_answer(&error) => {
                    self.checked.remove(&name);
                    failures.add(name, error);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn report(&self, survey: &Survey, context_conflict: Option<SchemaConflict>) -> SchemaReport {
        let findings = || self.checked.values().map(|checked| &checked.findings);
        let mut conflicts: Vec<_> =
            findings().flat_map(|found| &found.conflicts).chain(&context_conflict).collect();
        conflicts.sort();
        let mut remarks = Vec::new();
        if !survey.omitted_contexts.is_empty() {
            let names: Vec<_> = survey.omitted_contexts.iter().map(|name| format!(".{name}")).collect();
            remarks.push(format!("{OMITTED_CONTEXTS}{}", quote(&names.join(", "))));
        }
        if self.importer.lacks_guids.load(Ordering::Relaxed) {
            remarks.push("the destination returns no GUIDs, so records that name their schema in a header do not decode there".into());
        }
        SchemaReport {
            subjects: self.checked.len() as u64,
            versions: findings().map(|found| found.versions).sum(),
            conflict_count: findings().map(|found| found.conflict_count).sum::<u64>()
                + u64::from(context_conflict.is_some()),
            conflicts: conflicts.into_iter().take(NAMED_CONFLICTS_MAX).cloned().collect(),
            remarks,
        }
    }
}

#[derive(Default)]
struct Failures {
    count: usize,
    /// The first failure by name, so that the message is the same in every pass.
    first: Option<(String, Error)>,
}

impl Failures {
    fn add(&mut self, subject: String, error: Error) {
        self.count += 1;
        if self.first.as_ref().is_none_or(|(first, _)| subject < *first) {
            self.first = Some((subject, error));
        }
    }
}
