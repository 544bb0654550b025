//! Copies the associations of mirrored topics (ADR 27). An association tells serializers which subject a topic uses.
//!
//! An association keeps its subject from being deleted, and needs a live version there. A pass therefore removes
//! outdated copies before it copies the subjects, and creates the missing ones afterwards.

mod calls;
mod decision;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::schemas::{ConflictKind, NAMED_CONFLICTS_MAX, SchemaConflict, SchemaReport};

use self::calls::Lister;
use self::decision::{Association, Decision, Namespaces, Wanted, decide, in_use};
use crate::client::quote;
use crate::config::subject_conflict;
use crate::registry::split_context;
use crate::{Copier, Result};

const WEAKENED: &str = "the copies of strong or frozen associations are weak, because only a subject that is named after \
                        the destination's cluster id can have a strong one";

/// The topics whose associations a link copies.
#[derive(Clone, Debug, Default)]
pub struct MirroredTopics {
    pub source_cluster_id: Arc<str>,
    pub destination_cluster_id: Arc<str>,
    pub topics: Vec<MirroredTopic>,
}

#[derive(Clone, Debug)]
pub struct MirroredTopic {
    pub source_name: Arc<str>,
    pub name: Arc<str>,
    /// False after the topic's stop, when differences are only reported.
    pub is_running: bool,
}

/// The associations of a link. Between passes, it remembers only how each registry lists them.
#[derive(Default)]
pub struct AssociationSync {
    source: Lister,
    destination: Lister,
    missing: Vec<Wanted>,
    conflicts: Vec<SchemaConflict>,
    remarks: BTreeSet<String>,
    /// Whether the source has lost most of its subjects, for each context of the destination that this pass has checked.
    lost_contexts: BTreeMap<String, bool>,
}

/// The associations of each topic.
type ByTopic<'a> = BTreeMap<&'a str, Vec<&'a Association>>;

impl AssociationSync {
    /// Compares the registries of the link's main context, and removes outdated copies.
    pub async fn begin(&mut self, copier: &Copier, mirrored: &MirroredTopics) -> Result<()> {
        self.missing.clear();
        self.conflicts.clear();
        self.remarks.clear();
        self.lost_contexts.clear();
        if mirrored.topics.is_empty() {
            return Ok(());
        }
        let names = mirrored.topics.iter().map(|topic| &*topic.source_name).collect();
        let at_source = match self.source.list(copier.source(), &names).await {
            Ok(Some(found)) => found,
            Ok(None) => return Ok(()),
            Err(error) if error.is_forbidden() => {
                self.remarks.insert(format!("the associations of topics were not compared: {error}"));
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        let names = mirrored.topics.iter().map(|topic| &*topic.name).collect();
        let (at_destination, obstacle) = match self.destination.list(copier.destination(), &names).await {
            Ok(Some(found)) => (found, None),
            Ok(None) => (
                Vec::new(),
                Some("that registry has no associations, which need Confluent's release 8.2".into()),
            ),
            Err(error) if error.is_forbidden() => (Vec::new(), Some(error.to_string())),
            Err(error) => return Err(error),
        };
        let (at_source, at_destination) = (by_topic(&at_source), by_topic(&at_destination));
        for topic in &mirrored.topics {
            let mut decisions = self.compare(copier, mirrored, topic, (&at_source, &at_destination));
            let obstacle = match topic.is_running && copier.writes() {
                true => obstacle.as_deref(),
                false => Some("the topic has stopped; create the association there"),
            };
            if obstacle.is_none() && decisions.iter().any(Decision::writes) {
                // A list misses an entry if another one is deleted between two pages.
                let originals = copier.source().associations_of(&topic.source_name).await?;
                let copies = copier.destination().associations_of(&topic.name).await?;
                decisions =
                    self.compare(copier, mirrored, topic, (&by_topic(&originals), &by_topic(&copies)));
            }
            for decision in decisions {
                self.follow(copier, decision, obstacle).await?;
            }
        }
        Ok(())
    }

    /// Returns one decision for each type of association.
    fn compare(
        &mut self,
        copier: &Copier,
        mirrored: &MirroredTopics,
        topic: &MirroredTopic,
        (at_source, at_destination): (&ByTopic<'_>, &ByTopic<'_>),
    ) -> Vec<Decision> {
        let namespaces =
            Namespaces { source: &mirrored.source_cluster_id, destination: &mirrored.destination_cluster_id };
        let originals = at_source.get(&*topic.source_name).map_or(&[][..], Vec::as_slice);
        let copies = at_destination.get(&*topic.name).map_or(&[][..], Vec::as_slice);
        let kinds: BTreeSet<&str> =
            originals.iter().chain(copies).map(|found| &*found.association_type).collect();
        let mut decisions = Vec::new();
        for kind in kinds {
            let original = in_use(&of_type(originals, kind), namespaces).filter(|original| {
                // An association in another namespace may belong to another cluster, whose subjects the link leaves out.
                original.resource_namespace == namespaces.source
                    || copier.source().own_name(&original.subject).is_some_and(|name| copier.selects(name))
            });
            let wanted = original.map(|original| {
                Wanted::of(original, topic, subject_at_destination(copier, &original.subject), namespaces)
            });
            if wanted.as_ref().is_some_and(|wanted| wanted.is_weakened) {
                self.remarks.insert(WEAKENED.to_owned());
            }
            decisions.push(decide(wanted, &of_type(copies, kind), topic, namespaces));
        }
        decisions
    }

    /// `obstacle` says why nothing can be written for the topic.
    async fn follow(&mut self, copier: &Copier, decision: Decision, obstacle: Option<&str>) -> Result<()> {
        if let Some(own) = &decision.obstacle {
            self.conflicts.push(in_the_way(own, "Lockstep does not change it"));
        }
        if let Some(obstacle) = obstacle {
            self.conflicts.extend(decision.missing.map(|copy| not_copied(&copy, obstacle)));
            return Ok(());
        }
        for outdated in &decision.outdated {
            if decision.missing.is_none() && self.is_lost(copier, split_context(&outdated.subject).0).await? {
                continue;
            }
            copier.importer.confirm_rules().await?;
            if let Some(why) = refusal(copier.destination().dissociate(outdated).await)? {
                self.conflicts.push(in_the_way(outdated, &why));
                return Ok(());
            }
        }
        self.missing.extend(decision.missing);
        Ok(())
    }

    /// A source that has lost its storage has no associations either. Their copies then stay, like those of its subjects.
    async fn is_lost(&mut self, main: &Copier, context: &str) -> Result<bool> {
        if let Some(is_lost) = self.lost_contexts.get(context) {
            return Ok(*is_lost);
        }
        let is_lost = if context == main.destination().context {
            main.has_lost_subjects().await?
        } else {
            let mut further = main.for_context(context);
            further.set_rules(main.importer.rules.clone());
            further.has_lost_subjects().await?
        };
        self.lost_contexts.insert(context.to_owned(), is_lost);
        Ok(is_lost)
    }

    /// Creates the missing copies, and adds what remains different to the report of the pass.
    pub async fn finish(&mut self, copier: &Copier, report: &mut SchemaReport) -> Result<()> {
        for copy in std::mem::take(&mut self.missing) {
            copier.importer.confirm_rules().await?;
            let refused = refusal(copier.destination().associate(&copy).await)?;
            self.conflicts.extend(refused.map(|why| not_copied(&copy, &why)));
        }
        report.conflict_count += self.conflicts.len() as u64;
        report.conflicts.append(&mut self.conflicts);
        report.conflicts.sort();
        report.conflicts.truncate(NAMED_CONFLICTS_MAX);
        report.remarks.extend(std::mem::take(&mut self.remarks));
        Ok(())
    }
}

fn by_topic(all: &[Association]) -> ByTopic<'_> {
    let mut found = ByTopic::new();
    for association in all {
        found.entry(&association.resource_name).or_default().push(association);
    }
    found
}

fn of_type<'a>(all: &[&'a Association], kind: &str) -> Vec<&'a Association> {
    all.iter().copied().filter(|found| found.association_type == kind).collect()
}

/// A subject of the main context moves to the destination's context. Any other context keeps its name.
fn subject_at_destination(copier: &Copier, subject: &str) -> String {
    let (context, name) = split_context(subject);
    let context = if context == copier.source().context { &copier.destination().context } else { context };
    if context.is_empty() { name.to_owned() } else { format!(":.{context}:{name}") }
}

/// Returns the registry's reason if it has refused a write. Such a write does not fail the pass.
fn refusal(result: Result<()>) -> Result<Option<String>> {
    match result {
        Ok(()) => Ok(None),
        Err(error) if error.is_rejection() || error.is_forbidden() => Ok(Some(error.to_string())),
        Err(error) => Err(error),
    }
}

/// Like an alias, an association decides which versions a producer finds.
fn conflict(subject: &str, detail: String) -> SchemaConflict {
    subject_conflict(ConflictKind::VersionTaken, subject, detail)
}

fn not_copied(copy: &Wanted, why: &str) -> SchemaConflict {
    let detail = format!(
        "the destination lacks its {} association with topic '{}', so producers there use another subject: {why}",
        quote(&copy.kind),
        copy.topic
    );
    conflict(&copy.subject, detail)
}

fn in_the_way(found: &Association, why: &str) -> SchemaConflict {
    let detail = format!(
        "only the destination has its {} association with topic '{}' in namespace '{}', so producers there use another \
         subject than at the source, and {why}; to remove it, send the destination DELETE {}",
        quote(&found.association_type),
        quote(&found.resource_name),
        quote(&found.resource_namespace),
        quote(&found.path())
    );
    conflict(&found.subject, detail)
}
