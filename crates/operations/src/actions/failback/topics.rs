//! Derives each topic's outcome from the facts of a failback. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;

use actors::lifecycle::auto_create::forecast::NewTopic;
use actors::lifecycle::preflight::PreflightError;
use actors::lifecycle::preflight::failback::FailbackPlan;
use actors::lifecycle::preflight::failback::whole_link::PlannedTopic;
use api_model::limits::MESSAGE_NAMES_MAX;
use api_model::{TopicOutcome, text};
use catalog::failback::FailbackMode;
use catalog::link_operation::OperationKind;
use catalog::routes::Hop;
use catalog::{Catalog, Feature, Link, MirrorTopic};
use data_path::clusters::registry_topic;

use super::facts::{FailbackFacts, FailbackScope, MirrorFacts, NewTopicFacts, deletion};
use super::{history, reverse_syncs};
use crate::actions::needs_check;
use crate::views::link_operation::{OperationPlan, PlannedReverseLink, describe_failback};

/// Adds each topic's failback to the plan, and returns the plans of the topics that can fail back.
pub fn add_to(plan: &mut OperationPlan, mut facts: FailbackFacts<'_>) -> Vec<PlannedTopic> {
    let FailbackScope { kind, link, access, .. } = facts.scope;
    if kind != OperationKind::Revert {
        plan.back_link = Some(PlannedReverseLink {
            name: facts.back.name.to_string(),
            is_new: facts.is_back_new,
            closes_source: access.closes_all(),
        });
        plan.warnings.extend(reverse_syncs::warnings(link, &facts.back));
    }
    needs_check::add_to(plan, &facts.needs);
    plan.warnings.append(&mut facts.schema_warnings);
    plan.warnings.append(&mut facts.way_back_warnings);
    let mirrors = mem::take(&mut facts.mirrors);
    if kind == OperationKind::Failback {
        let clusters = history::Clusters { keeping: &link.destination, emptied: &facts.back.destination };
        history::add_to(plan, &mirrors, clusters);
    }
    let new_topics = facts.new_topics.take();
    let mut topics = TopicPlans {
        facts: &facts,
        plan,
        accepted: Vec::new(),
        config_warnings: BTreeMap::new(),
        skipping: BTreeSet::new(),
    };
    for mirror in mirrors {
        topics.add_mirror(mirror);
    }
    if kind == OperationKind::Failback {
        topics.add_new_topics(new_topics);
    }
    let TopicPlans { accepted, config_warnings, skipping, .. } = topics;
    plan.deletions.sort_by(|a, b| a.mirror_topic_name.cmp(&b.mirror_topic_name));
    plan.warnings.extend(facts.writers_warning);
    if !skipping.is_empty() {
        plan.warnings.push(format!(
            "the offsets of {} on cluster '{}' move to the ends of the emptied partitions. A group that gets no offset \
             from a sync skips the records before those ends",
            text::groups(skipping.iter(), MESSAGE_NAMES_MAX),
            facts.back.destination
        ));
    }
    for (warning, topics) in config_warnings {
        plan.warnings.push(format!("{}: {warning}", text::named("topic", topics.iter(), MESSAGE_NAMES_MAX)));
    }
    plan.warnings.extend(facts.read_only_warnings);
    accepted
}

/// Returns what else changes when `topic` becomes a mirror of the link `back`. The warnings do not name the topic.
pub(super) fn topic_warnings<'a>(
    catalog: &'a Catalog,
    back: &'a Link,
    topic: &'a Arc<str>,
    plan: &'a FailbackPlan,
) -> impl Iterator<Item = String> {
    let of_registry = registry_topic::has_default_name(topic).then(|| {
        format!(
            "it becomes a mirror on '{}', so stop the schema registry that uses it there first",
            back.destination
        )
    });
    let is_restored = plan.command.mode == FailbackMode::Restore;
    let is_emptied = plan.skip.as_ref().is_some_and(|skip| !skip.emptied().is_empty());
    let effect = if is_emptied {
        "its emptied partitions will fail there"
    } else {
        "will see it as deleted and created again"
    };
    let downstream = catalog.routes().next_hops(back, topic).filter(move |_| is_restored || is_emptied);
    let of_chains = downstream.map(move |Hop { link, .. }| {
        format!("link '{}' mirrors it onwards to '{}', and {effect}", link.name, link.destination)
    });
    plan.config_warnings.iter().cloned().chain(of_registry).chain(of_chains)
}

struct TopicPlans<'a> {
    facts: &'a FailbackFacts<'a>,
    plan: &'a mut OperationPlan,
    accepted: Vec<PlannedTopic>,
    /// The former source topics to which each warning applies.
    config_warnings: BTreeMap<String, BTreeSet<String>>,
    /// The groups whose offsets a skipped history raises.
    skipping: BTreeSet<String>,
}

impl TopicPlans<'_> {
    fn add_mirror(&mut self, MirrorFacts { mirror, read_at, plan, left_out }: MirrorFacts<'_>) {
        if let Some(topic) = left_out {
            return self.accept(topic);
        }
        let chosen = match plan {
            Ok(chosen) => chosen,
            Err(error) => return self.refuse(&mirror.name, &error),
        };
        self.plan.written.source.extend(chosen.growth.at_source.then(|| mirror.name.to_string()));
        self.plan.written.destination.extend(chosen.growth.at_destination.then(|| mirror.name.to_string()));
        if let Some(why) = self.facts.conflict(mirror, &chosen) {
            return self.plan.topics.set(&mirror.name, TopicOutcome::Conflict, why);
        }
        if self.leaves_deleted(mirror, &chosen) {
            return;
        }
        if chosen.deletes_records() {
            self.plan.doomed.insert(mirror.name.clone(), None);
        }
        let overwritten = self.facts.overwritten(mirror);
        let deletion = deletion(mirror, &chosen);
        if deletion.offsets > 0 {
            self.plan.deletions.push(deletion);
        }
        for (group, offsets) in chosen.offsets.kept.iter().filter(|_| chosen.skip.is_some()) {
            if offsets.values().any(|saved| saved.former_offset < saved.offset) {
                self.skipping.insert(group.to_string());
            }
        }
        let own_name = format!("topic '{overwritten}'");
        let of_offsets = chosen.offsets.warning.as_ref().map(|text| text.replace(&own_name, "the topic"));
        let of_delay = self.delayed_deletion(mirror, &chosen);
        let of_topic = topic_warnings(&self.facts.catalog, &self.facts.back, overwritten, &chosen);
        for warning in of_topic.chain(of_offsets).chain(of_delay) {
            self.config_warnings.entry(warning).or_default().insert(overwritten.to_string());
        }
        self.accept(PlannedTopic::swap(chosen, read_at));
    }

    /// Returns the warning for a mirror that has stopped while it delayed a deletion.
    fn delayed_deletion(&self, mirror: &MirrorTopic, plan: &FailbackPlan) -> Option<String> {
        let FailbackFacts { scope, back, .. } = self.facts;
        let (former, new) = (&back.destination, &scope.link.destination);
        let lacks_records = scope.kind == OperationKind::Failback
            && plan.command.mode != FailbackMode::Restore
            && mirror.delayed.since_ms().is_some();
        lacks_records.then(|| {
            format!(
                "before the stop, '{former}' may have deleted records that '{new}' has kept, and the failback does not bring \
                 them back; if that was a mistake, delete the topic on '{former}' first, and name it with --revive-topics"
            )
        })
    }

    /// Returns true if the former source has deleted the topic, and the request does not name it. The failback leaves an
    /// unused copy out. It asks about any other topic, because nothing would protect that.
    fn leaves_deleted(&mut self, mirror: &MirrorTopic, plan: &FailbackPlan) -> bool {
        let FailbackFacts { scope, back, catalog, .. } = self.facts;
        let is_deleted = scope.kind == OperationKind::Failback
            && plan.command.ends.is_empty()
            && !mirror.has_rebuilt_source
            && catalog.supports(Feature::SafeDefaults);
        if !is_deleted || scope.revived.is_some_and(|named| named.includes(&mirror.name)) {
            return false;
        }
        let (former, new) = (&back.destination, &scope.link.destination);
        if mirror.source_deletion.is_some() && !plan.growth.at_destination {
            let why = format!(
                "the topic was deleted on '{former}', and its unused copy stays on '{new}'; to bring it back, name it with \
                 --revive-topics, or run 'lockstep mirror create TOPIC --link {}' afterwards",
                back.name
            );
            self.accept(PlannedTopic::left_out(mirror.name.clone(), why.into()));
        } else {
            let why = format!(
                "the topic was deleted on '{former}', but clients may use it on '{new}'; to bring it back, name it with \
                 --revive-topics, or leave it out this once with --skip-topics"
            );
            self.plan.topics.set(&mirror.name, TopicOutcome::Conflict, why);
        }
        true
    }

    fn add_new_topics(&mut self, new_topics: Option<NewTopicFacts>) {
        let FailbackFacts { scope, back, .. } = self.facts;
        let Some(NewTopicFacts { found, access_warning, plans }) = new_topics else {
            return self.plan.warnings.push(format!(
                "topics that were created on '{}' are not mirrored back, because the link has a prefix \
                 or no auto-create; add each with 'lockstep mirror create TOPIC --link {}'",
                scope.link.destination, back.name
            ));
        };
        for (topic, found) in found {
            let (outcome, message) = match found {
                NewTopic::Mirror => continue,
                NewTopic::LeftOut(why) => (TopicOutcome::Unchanged, format!("the topic {why}")),
                NewTopic::Unclear(why) => (TopicOutcome::Failed, why),
                NewTopic::Conflict => (
                    TopicOutcome::Conflict,
                    format!(
                        "'{}' has an unrelated topic of the same name; to keep both, leave it out with --skip-topics",
                        back.destination
                    ),
                ),
            };
            self.plan.topics.set(&topic, outcome, message);
        }
        self.plan.warnings.extend(access_warning);
        for (topic, planned) in plans {
            match planned {
                Ok(planned) => self.accept(planned),
                Err(error) => self.refuse(&topic, &error),
            }
        }
    }

    fn accept(&mut self, topic: PlannedTopic) {
        let FailbackFacts { scope, back, .. } = self.facts;
        let (outcome, mut message) = describe_failback(scope.kind, &topic.method, &back.destination);
        if outcome == TopicOutcome::Mirrored {
            message.push_str(&format!(
                "; if a topic belongs to the own applications of '{}', keep it there with --skip-topics",
                scope.link.destination
            ));
        }
        self.plan.topics.set(&topic.name, outcome, message);
        self.accepted.push(topic);
    }

    fn refuse(&mut self, topic: &str, error: &PreflightError) {
        let leave_out =
            || format!("{error}; to go on without the topic, leave it out this once with --skip-topics");
        let (outcome, message) = match error {
            PreflightError::TopicExists { .. } => (TopicOutcome::Conflict, leave_out()),
            PreflightError::TopicNotFound { .. } => (TopicOutcome::Failed, leave_out()),
            PreflightError::Unsettled { .. } | PreflightError::NotQuiet { .. }
                if self.facts.scope.access.postpones_busy_topics()
                    && self.facts.scope.link.mirrors.contains_key(topic) =>
            {
                self.plan.doomed.insert(topic.into(), Some(error.to_string()));
                (
                    TopicOutcome::Pending,
                    format!(
                        "its records are counted behind the write block, so the {} may delete more ({error})",
                        self.facts.scope.kind.name()
                    ),
                )
            }
            _ => (TopicOutcome::Failed, error.to_string()),
        };
        self.plan.topics.set(topic, outcome, message);
    }
}
