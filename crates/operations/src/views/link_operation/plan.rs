//! What an operation would do, and what the operator must know before it starts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api_model::limits::{EXAMPLES_MAX, MESSAGE_NAMES_MAX};
use api_model::{
    ClientComparison, FillForecast, LinkOperationRow, OperationState, OperationSummary, Protection,
    RiskSeverity, SharedWithWave, SkippedHistory, TopicDeletion, TopicOutcome, WrittenTopics, text,
};
use assessment::protection::{Facts, Finding, RESTART_ADVICE, is_stop_final, split_warning};
use catalog::link_operation::OperationKind;
use catalog::risks::RiskKind;
use catalog::stop::StopKind;
use catalog::{Catalog, Link, MirrorTopic};
use data_path::config::fill_rates::LONG_FILL;
use offset_rules::kept_commits::follows_outage;
use settings::link_keys::ACL_SYNC_ENABLE;

use super::outcomes::{Outcomes, describe_lost};
use super::{kind_row, overwritten_name, source_name};
use crate::views::{clients, truncate_list};

const PREPARED_DIRECTORIES: &str = "the mirrors that wait for prepared directories are removed; if their script has \
    run, run its clean-up on every broker before anyone creates these topics";

pub struct OperationPlan {
    pub kind: OperationKind,
    /// What the summary calls the operation, unless it is a wave.
    noun: &'static str,
    /// Only the plan of a wave has this.
    pub shared: Option<SharedWithWave>,
    pub back_link: Option<PlannedReverseLink>,
    pub written: WrittenTopics,
    pub topics: Outcomes,
    pub deletions: Vec<TopicDeletion>,
    /// The topics that the operation deletes or empties. One that is too busy to be counted has the reason.
    pub doomed: BTreeMap<Arc<str>, Option<String>>,
    pub blocked_topics: Vec<String>,
    pub fill: Option<FillForecast>,
    pub skipped_history: Option<SkippedHistory>,
    pub warnings: Vec<String>,
    /// The warnings that every such operation has.
    pub notes: Vec<String>,
    pub clients: Option<ClientComparison>,
    protection: Option<Protection>,
}

pub struct PlannedReverseLink {
    pub name: String,
    /// True if the operation creates the link.
    pub is_new: bool,
    /// True if the source's topics stay closed when they become mirrors.
    pub closes_source: bool,
}

impl OperationPlan {
    pub fn new(kind: OperationKind) -> Self {
        let (back_link, topics, deletions, warnings, protection) = Default::default();
        Self {
            kind,
            noun: kind.name(),
            written: WrittenTopics::default(),
            doomed: BTreeMap::new(),
            blocked_topics: Vec::new(),
            shared: None,
            fill: None,
            skipped_history: None,
            clients: None,
            notes: Vec::new(),
            back_link,
            topics,
            deletions,
            warnings,
            protection,
        }
    }

    pub fn of_cancellation() -> Self {
        Self { noun: "cancellation", ..Self::new(OperationKind::Promotion { blocks_writes: false }) }
    }

    /// Adds the stop of every mirror, and its assessment. A topic without a mirror refuses a promotion.
    pub fn add_stops(&mut self, facts: Facts<'_>, kind: StopKind) {
        let mirrors: Vec<_> = facts.link.mirrors.values().map(|mirror| &**mirror).collect();
        self.add_some_stops(facts, &mirrors, kind, |_| true);
    }

    /// Works like [`Self::add_stops`] for these mirrors, and for the source topics without a mirror that `selects` accepts.
    pub fn add_some_stops(
        &mut self,
        facts: Facts<'_>,
        mirrors: &[&MirrorTopic],
        kind: StopKind,
        selects: impl Fn(&str) -> bool,
    ) {
        for mirror in mirrors {
            let (outcome, message) = match kind {
                _ if is_stop_final(mirror) => (TopicOutcome::Unchanged, "the mirror was stopped before"),
                _ if mirror.producer.is_none() => (
                    TopicOutcome::Lost,
                    describe_lost(mirror.former_source.is_some() || mirror.adopted.is_some()),
                ),
                StopKind::FailOver if mirror.cut.sealed.is_some() => {
                    (TopicOutcome::Stopped, "the mirror would get the rest of the link's cut, and then stop")
                }
                StopKind::FailOver => {
                    (TopicOutcome::Stopped, "the mirror would stop at once, with the records that it has")
                }
                StopKind::Promote => {
                    (TopicOutcome::Stopped, "the mirror would stop once all topics and groups have caught up")
                }
            };
            self.topics.set(&mirror.name, outcome, message);
        }
        if kind == StopKind::FailOver && mirrors.iter().any(|mirror| mirror.awaits_preparation()) {
            self.warnings.push(PREPARED_DIRECTORIES.to_owned());
        }
        if kind == StopKind::FailOver {
            for copy in facts.link.copies_to_fail_over() {
                self.topics.set(
                    &copy.name,
                    TopicOutcome::Stopped,
                    "the source has deleted the topic, and its copy would become an ordinary topic",
                );
            }
        }
        let assessed = facts.of_stop(mirrors, kind);
        for found in assessed
            .findings
            .iter()
            .filter(|found| found.is(RiskKind::TopicNotMirrored) && found.severity() == RiskSeverity::Error)
        {
            let mut found = found.clone();
            found.topics.retain(&selects);
            if found.topics.first.is_empty() && self.shared.is_some() {
                continue;
            }
            self.topics.remove_copies(facts.link, &found.topics);
            match kind {
                StopKind::FailOver => self.topics.set_all(&found.topics, TopicOutcome::Lost, &found.detail),
                StopKind::Promote => self.refuse_unmirrored(facts.link, &found),
            }
        }
        if kind == StopKind::FailOver {
            self.warnings.extend(split_warning(facts.catalog, facts.link, mirrors.iter().copied()));
        }
        self.warnings.extend(assessed.cut.is_some().then(|| RESTART_ADVICE.to_owned()));
        self.protection = Some(assessed.to_row(facts.link));
    }

    fn refuse_unmirrored(&mut self, link: &Link, found: &Finding) {
        const SKIP: &str = "leave it out this once with --skip-topics";
        for topic in &found.topics.first {
            let Some(copy) = link.copy_in_place_of(topic) else { continue };
            let cure = match copy.reason_to_keep() {
                None => format!("run 'lockstep link replace-copies {}'", link.name),
                Some(_) => format!(
                    "save its records and, once no other link mirrors it, run 'lockstep mirror delete {} --link {} --delete-topic'",
                    copy.name, link.name
                ),
            };
            let message =
                format!("the topic was recreated, and the old copy has its name; {cure}, or {SKIP}");
            self.topics.set(topic, TopicOutcome::Failed, message);
        }
        let message = format!("{}; mirror the topic, exclude it, or {SKIP}", found.detail);
        self.topics.set_all(&found.topics, TopicOutcome::Failed, &message);
    }

    /// Leaves topics out, whatever their outcome. Returns them without the names that are not known.
    pub fn skip(&mut self, link: &Link, mut topics: BTreeSet<Arc<str>>) -> BTreeSet<Arc<str>> {
        topics.retain(|topic| {
            // After a stop, only the last operation knows the topics without a mirror.
            let latest = link.operations.latest.as_ref();
            let is_known = self.topics.has(topic)
                || link.mirrors.contains_key(topic)
                || latest.is_some_and(|latest| {
                    latest.unmirrored.first.contains(topic) || latest.skipped.contains(topic)
                });
            match is_known {
                true => self.topics.skip(topic),
                false => self.warnings.push(format!("the plan has no topic '{topic}' to skip")),
            }
            is_known
        });
        self.doomed.retain(|topic, _| !topics.contains(topic));
        topics
    }

    /// Returns the reason why the operation must not start, if a topic gives one.
    pub fn refusal(&self) -> Option<String> {
        let groups = self.topics.groups();
        let refusing = groups
            .iter()
            .filter(|group| matches!(group.outcome, TopicOutcome::Conflict | TopicOutcome::Failed));
        let reasons: Vec<_> = refusing
            .map(|group| {
                format!("{}: {}", text::named("topic", group.topics.iter(), MESSAGE_NAMES_MAX), group.message)
            })
            .collect();
        (!reasons.is_empty()).then(|| {
            format!("the {} is refused, and nothing was changed: {}", self.kind.name(), reasons.join("; "))
        })
    }

    pub fn into_row(self, catalog: &Catalog, link: &Link) -> LinkOperationRow {
        let source = source_name(catalog, link);
        let is_refused = self.refusal().is_some();
        let name = if self.shared.is_some() { "wave" } else { self.noun };
        let mut total = match is_refused {
            true => {
                format!(
                    "The {name} is refused, and changes nothing. Its plan has {}.",
                    self.topics.planned_total()
                )
            }
            false => format!("The plan of the {name} has {}.", self.topics.planned_total()),
        };
        if let offsets @ 1.. = self.deletions.iter().map(|deletion| deletion.offsets).sum::<i64>() {
            let overwritten = overwritten_name(catalog, link, self.kind);
            total.push_str(&format!(" It would delete {offsets} offsets that only '{overwritten}' holds."));
        }
        // A refused plan has not read every topic.
        let written = (!self.kind.stops_mirrors() && !is_refused).then(|| self.written.clone());
        total.extend(written.iter().map(|written| describe_writes(written, &source, &link.destination)));
        let doubt = match catalog.routes().is_active_active(link) {
            true => self.doubt_of_active_active(link, &source),
            false if is_refused => None,
            false => self.doubt_of_direction(link, &source),
        };
        if let Some(PlannedReverseLink { name: back, is_new: true, .. }) = &self.back_link {
            total.push_str(&format!(
                " It would create the link '{back}' from '{}' to '{source}'.",
                link.destination
            ));
        }
        // A long fill is a warning, which a command without a prompt shows too.
        let mut long_fill = None;
        match &self.fill {
            Some(fill) if fill.seconds > LONG_FILL.as_secs() => long_fill = Some(fill.summary.clone()),
            Some(fill) => total.push_str(&format!(" {}", fill.summary)),
            None => {}
        }
        let mut limits = self.limits(catalog, link, &source);
        limits.extend(self.notes.iter().cloned());
        limits.extend(self.clients.iter().flat_map(clients::routine_warnings));
        let renaming = self.renaming(link, &source);
        let warnings =
            limits.clone().into_iter().chain(doubt).chain(renaming).chain(long_fill).chain(self.warnings);
        LinkOperationRow {
            operation: OperationSummary {
                kind: kind_row(self.kind),
                state: if is_refused { OperationState::Refused } else { OperationState::Planned },
                back_link: self.back_link.map(|back| back.name),
                wave: self.shared.is_some(),
                ..OperationSummary::default()
            },
            source_cluster: source,
            destination_cluster: link.destination.to_string(),
            topics_total: self.topics.counts().values().sum(),
            outcomes: self.topics.groups(),
            fill: self.fill,
            skipped_history: self.skipped_history,
            deletions: self.deletions,
            blocked_topics: self.blocked_topics,
            ends: None,
            written_since_stop: written,
            protection: self.protection,
            clients: self.clients,
            shared: self.shared,
            warnings: truncate_list(warnings, |count| format!("and {count} more warnings")),
            routine: limits,
            total,
            ..LinkOperationRow::default()
        }
    }

    /// Returns a warning if the operation assumes that the clients use one cluster at a time.
    fn doubt_of_active_active(&self, link: &Link, source: &str) -> Option<String> {
        let Link { name, destination, .. } = link;
        match self.kind {
            OperationKind::Failover => Some(format!(
                "clients write in both clusters, so they need no failover: on '{destination}', they can write to its \
                 own topics and read the mirrors, which continue when '{source}' returns"
            )),
            OperationKind::Failback => Some(format!(
                "clients write in both clusters, and the failback would replace the live topics of '{source}'; to \
                 keep them, run 'lockstep link revert {name}' instead"
            )),
            _ if self.back_link.is_some() => Some(format!(
                "clients write in both clusters, and the reversal would turn the live topics of '{source}' into mirrors"
            )),
            _ => None,
        }
    }

    /// Returns a warning if the source's topics would follow topics of other names, which its producers may not know.
    fn renaming(&self, link: &Link, source: &str) -> Option<String> {
        let is_planned = |mirror: &&Arc<MirrorTopic>| self.topics.has(&mirror.name);
        let has_prefix = self.back_link.is_some() && !link.prefix().is_empty();
        let example = link.mirrors.values().filter(|_| has_prefix).find(is_planned)?;
        Some(format!(
            "the link has a prefix, so producers must write to the prefixed topics on '{}': for example, '{}' on \
             '{source}' becomes a mirror of '{}'",
            link.destination, example.source_topic, example.name
        ))
    }

    /// Returns a warning if production may be in the cluster that the operation overwrites. A drill writes to both.
    fn doubt_of_direction(&self, link: &Link, source: &str) -> Option<String> {
        let Link { name, destination, .. } = link;
        // A topic that is too busy to be counted has no entry in `written`.
        let is_busy = self.doomed.values().any(Option::is_some);
        match (self.kind, self.written.source.is_empty(), self.written.destination.is_empty()) {
            (OperationKind::Failback, ..) if is_busy => Some(format!(
                "producers still write to '{source}'; if this was a drill or production has stayed there, run 'lockstep \
                 link revert {name}' instead"
            )),
            (OperationKind::Failback, false, false) => Some(format!(
                "'{source}' has new records too; if this was a drill or production has stayed there, run 'lockstep link \
                 revert {name}' instead"
            )),
            (OperationKind::Failback, false, true) => Some(format!(
                "only '{source}' has new records; if production has stayed there, run 'lockstep link revert {name}' instead"
            )),
            (OperationKind::Revert, true, false) => Some(format!(
                "only '{destination}' has new records; if production has moved there, run 'lockstep link failback {name}' \
                 instead"
            )),
            _ => None,
        }
    }

    /// Returns the limits of the operation that can cost records or permissions.
    fn limits(&self, catalog: &Catalog, link: &Link, source: &str) -> Vec<String> {
        let mut limits = Vec::new();
        if self.kind == OperationKind::Failover
            && link.running_operation().is_some_and(|running| running.kind == OperationKind::Revert)
        {
            limits.push(format!(
                "the running revert may have left groups without offsets on '{}', so check those before you start \
                 the consumers",
                link.destination
            ));
        }
        if self.kind == OperationKind::Revert {
            let groups = match follows_outage(catalog, link) {
                true => format!("synced groups keep their offsets in the records of '{source}'"),
                false => format!("synced groups get the offsets of '{source}' again"),
            };
            limits.push(format!(
                "stop the topics' clients on '{}' first: {groups}, and a later write fails the mirror",
                link.destination
            ));
        }
        if let Some(back) = &self.back_link {
            let clients = if self.shared.is_some() { "the wave's clients" } else { "all clients" };
            limits.push(if back.closes_source { format!(
                "stop {clients} of '{source}': the topics there become read-only mirrors, but no ACL stops a super \
                 user, or a consumer's commits"
            ) } else { format!(
                "stop {clients} of '{source}' first: the topics there become mirrors and lose any \
                 write block, and a later write fails the mirror"
            ) });
            if ACL_SYNC_ENABLE.is_enabled(&link.configs) {
                limits.push(format!(
                    "an ACL that was first granted on '{source}' stays there if it is revoked on '{}'; \
                     revoke it on both clusters. The plan of the return names such ACLs",
                    link.destination
                ));
            }
        }
        limits
    }
}

fn describe_writes(written: &WrittenTopics, source: &str, destination: &str) -> String {
    let topics = |names: &[String]| match names {
        [] => "no topic".to_owned(),
        _ if names.len() > EXAMPLES_MAX => format!("{} topics", names.len()),
        _ => text::named("topic", names.iter(), EXAMPLES_MAX),
    };
    format!(
        " Since mirroring ended, '{source}' was written to in {}, and '{destination}' in {}.",
        topics(&written.source),
        topics(&written.destination)
    )
}
