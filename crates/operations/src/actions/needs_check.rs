//! Checks the needs of an operation before it blocks, stops or deletes anything.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use access_rules::grants::{Topics, covers_any, grants_change};
use access_rules::mirrors::awaiting_withdrawal;
use access_rules::read_only::placed;
use access_rules::record;
use access_rules::settings::AclSettings;
use actors::lifecycle::preflight::deleted_offsets;
use actors::lifecycle::preflight::restored_topic::{self, PolicyAnswer};
use api_model::limits::MESSAGE_NAMES_MAX;
use api_model::{TopicOutcome, text};
use assessment::protection::is_stop_final;
use catalog::acls::AclState;
use catalog::command::NewMirror;
use catalog::stop::StopKind;
use catalog::write_blocks::BlockState;
use catalog::{Catalog, Link, MirrorTopic, TopicId};
use data_path::clusters::log_offsets::{self, OffsetKind};
use data_path::config::link_size::LinkSize;
use futures_util::future::BoxFuture;
use kafka::Client;
use kafka::api::acls::{Operation, Permission, ResourceType};
use kafka::authorizer::EVERY_PRINCIPAL;
use tokio::time::{Instant, timeout_at};

use super::stop_forecast;
use crate::api::Api;
use crate::needs::probe::{self, Evidence, Questions};
use crate::needs::verdict::{Answers, Verdict};
use crate::needs::{Needs, Side, Step, Subject, Topic};
use crate::views::link_operation::{OperationPlan, source_name};

/// The limit for all checks of a small link. With the other reads of a request, it stays below the CLI's minute.
const CHECK_TIMEOUT: Duration = Duration::from_secs(8);
/// Each validation counts against the controller's mutation quota, so only this many kinds of topics get one.
const POLICY_CHECKS_MAX: usize = 8;

/// Topics that take the same steps.
pub(super) struct Work {
    pub steps: Vec<Step>,
    pub topics: Vec<Topic>,
    pub restored_groups: Vec<String>,
}

impl Work {
    pub fn new(steps: &[Step], topics: Vec<Topic>) -> Self {
        Self { steps: steps.to_vec(), topics, restored_groups: Vec::new() }
    }
}

/// Collects the verdict on one operation, whose steps may belong to its link and to a reverse link.
pub(super) struct NeedsCheck<'a> {
    api: &'a Api,
    catalog: &'a Catalog,
    link: &'a Link,
    deadline: Instant,
    /// True if the request has placed a write block since it first checked its needs.
    pub is_behind_own_block: bool,
    pub verdict: Verdict,
}

impl<'a> NeedsCheck<'a> {
    pub fn new(api: &'a Api, catalog: &'a Catalog, link: &'a Link) -> Self {
        let advice = format!(
            "'lockstep doctor --link {} --cluster {} --print-acls' prints the grants",
            link.name, link.destination
        );
        let deadline = Instant::now() + CHECK_TIMEOUT * LinkSize::of(link).urgent_factor();
        Self { api, catalog, link, deadline, is_behind_own_block: false, verdict: Verdict::new(advice) }
    }

    /// Checks work on the link `on`, which is the operation's link or its reverse link.
    pub fn add<'b>(&'b mut self, on: &'b Link, mut works: Vec<Work>) -> BoxFuture<'b, ()> {
        Box::pin(async move {
            works.retain(|work| !work.topics.is_empty());
            let catalog = self.catalog;
            let (source, destination) = match self.api.clients.both(catalog, on) {
                Ok(clients) => clients,
                Err(error) => return self.verdict.warn(format!("no permission was checked: {error}")),
            };
            let mut needs: Vec<Needs> = works.iter().map(|work| self.needs(on, work, &[])).collect();
            let mut evidence = self.ask(on, &needs, &source, &destination).await;
            // A refused pattern proves nothing, so the groups that read the topics are then probed by name.
            if evidence.iter().any(refuses_group)
                && let Some(groups) = self.readers(&source, &works).await
            {
                needs = works.iter().map(|work| self.needs(on, work, &groups)).collect();
                let later = self.ask(on, &needs, &source, &destination).await;
                for (known, later) in evidence.iter_mut().zip(later) {
                    known.allowed.extend(later.allowed);
                    known.failure = later.failure;
                }
            }
            let [_, at_destination] = &mut evidence;
            self.discount_own_denies(on, at_destination);
            let named_by = if on.id == self.link.id { Side::Destination } else { Side::Source };
            let clusters = [
                (Side::Source, source_name(catalog, on), &on.source_cluster_id),
                (Side::Destination, on.destination.to_string(), &on.destination_cluster_id),
            ];
            for ((side, name, id), evidence) in clusters.iter().zip(&evidence) {
                let answers =
                    Answers { name, side: *side, capabilities: catalog.capabilities_of(id), evidence };
                for (work, needs) in works.iter().zip(&needs) {
                    self.verdict.add(needs, &work.topics, named_by, answers);
                }
            }
        })
    }

    /// Has the destination of `on` validate the topics that restores would create after their deletions.
    pub async fn add_policies(&mut self, on: &Link, restored: &[&NewMirror]) {
        // The check of the grants reports invalid client configs.
        let Ok(destination) = self.api.clients.destination(self.catalog, on) else { return };
        let mut alike: BTreeMap<_, Vec<&NewMirror>> = BTreeMap::new();
        for &mirror in restored {
            alike.entry((&mirror.configs, mirror.replication_factor)).or_default().push(mirror);
        }
        let doubt = format!("it is not known whether '{}' accepts every restored topic", on.destination);
        if alike.len() > POLICY_CHECKS_MAX {
            self.verdict.warn(format!("{doubt}: only {POLICY_CHECKS_MAX} sets of configs were validated"));
        }
        let is_revert = on.id == self.link.id;
        for mirrors in alike.into_values().take(POLICY_CHECKS_MAX) {
            let validation = restored_topic::validate(&destination, on, mirrors[0]);
            match timeout_at(self.deadline, validation).await {
                Ok(PolicyAnswer::Accepted) => {}
                Ok(PolicyAnswer::Refused(why)) => {
                    let names = mirrors
                        .iter()
                        .map(|new| if is_revert { &new.mirror.topic } else { &new.source_topic });
                    self.verdict.refuse(names, &why);
                }
                Ok(PolicyAnswer::Unknown(why)) => self.verdict.warn(format!("{doubt}: {why}")),
                Err(_) => return self.verdict.warn(format!("{doubt}: it did not respond in time")),
            }
        }
    }

    /// Warns if a cluster does not show where the topics end, for which a promotion would wait.
    pub async fn add_log_ends(&mut self, mirrors: &[&MirrorTopic]) {
        let Ok((source, destination)) = self.api.clients.both(self.catalog, self.link) else { return };
        let mut at_source = BTreeMap::new();
        let mut at_destination = BTreeMap::new();
        for mirror in mirrors.iter().filter(|mirror| mirror.producer.is_some() && !is_stop_final(mirror)) {
            at_source.insert(mirror.source_topic.clone(), mirror.source_topic_id);
            at_destination.insert(mirror.name.clone(), mirror.destination_topic_id);
        }
        self.read_log_ends(&source, source_name(self.catalog, self.link), at_source).await;
        self.read_log_ends(&destination, self.link.destination.to_string(), at_destination).await;
    }

    async fn read_log_ends(&mut self, client: &Client, cluster: String, topics: BTreeMap<Arc<str>, TopicId>) {
        if topics.is_empty() {
            return;
        }
        let limit = self.deadline - Instant::now();
        let read = Box::pin(log_offsets::read_within(client, &topics, OffsetKind::LogEnd, limit));
        let found = read.await;
        let mut unread = Vec::from_iter(topics.keys());
        unread.retain(|name| log_offsets::why_incomplete(&found, name).is_some());
        if let Some(why) = unread.first().and_then(|name| log_offsets::why_incomplete(&found, name)) {
            self.verdict.warn(format!(
                "the log ends of {} in '{cluster}' cannot be read, and the promotion would wait for them: {why}",
                text::named("topic", unread.iter(), MESSAGE_NAMES_MAX)
            ));
        }
    }

    /// A write block, or a DENY that a stop has copied, refuses Lockstep too until the topic is a mirror again. Such a
    /// refusal proves no lack.
    fn discount_own_denies(&mut self, on: &Link, evidence: &mut Evidence) {
        let mut hidden = Vec::new();
        for (resource, operations) in &mut evidence.allowed {
            let is_refused =
                resource.kind == ResourceType::Topic && operations.get(&Operation::Write) == Some(&false);
            if is_refused && is_closed_by_lockstep(self.catalog, on, &resource.name) {
                operations.remove(&Operation::Write);
                // The request that has placed the block before a deletion has checked the grant.
                let mut blocks = self.catalog.write_blocks.get(&on.destination_cluster_id).into_iter();
                let is_checked = blocks
                    .any(|blocks| blocks.get(&*resource.name).is_some_and(|block| block.precedes_deletion()));
                hidden.extend((!is_checked).then_some(&resource.name));
            }
        }
        if !hidden.is_empty() && !self.is_behind_own_block {
            self.verdict.warn(format!(
                "Lockstep's WRITE on {} in '{}' was not checked, because writes are blocked there",
                text::named("topic", hidden.iter(), MESSAGE_NAMES_MAX),
                on.destination
            ));
        }
    }

    fn needs(&self, on: &Link, work: &Work, groups: &[String]) -> Needs {
        let source = self.catalog.capabilities_of(&on.source_cluster_id);
        let destination = self.catalog.capabilities_of(&on.destination_cluster_id);
        let had_write_block = |topic: &Topic| {
            self.catalog.block_state(&on.destination_cluster_id, &topic.destination).is_some()
        };
        let subject = Subject {
            topics: work.topics.clone(),
            groups: groups.to_vec(),
            restored_groups: work.restored_groups.clone(),
            had_write_block: work.topics.iter().any(had_write_block),
            changes_acls: changes_acls(self.catalog, on, work),
            ..Subject::new(on, source, destination)
        };
        Needs::of(&work.steps, &subject)
    }

    async fn ask(&self, on: &Link, needs: &[Needs], source: &Client, destination: &Client) -> [Evidence; 2] {
        let mut all = Needs::default();
        for needs in needs {
            all.extend(needs.clone());
        }
        let of_source = self.catalog.capabilities_of(&on.source_cluster_id);
        let of_destination = self.catalog.capabilities_of(&on.destination_cluster_id);
        let answers = tokio::join!(
            biased;
            probe::ask(source, of_source, Questions::of(&all, Side::Source), self.deadline),
            probe::ask(destination, of_destination, Questions::of(&all, Side::Destination), self.deadline),
        );
        answers.into()
    }

    /// Returns the source's groups with offsets in the topics whose steps cannot finish without them.
    async fn readers(&self, source: &Client, works: &[Work]) -> Option<Vec<String>> {
        let mut topics = BTreeSet::new();
        for work in works {
            if work.steps.contains(&Step::Promotion) || work.steps.contains(&Step::Revert) {
                topics.extend(work.topics.iter().map(|topic| topic.source.clone()));
            }
        }
        topics.first()?;
        // Without the groups, the refused pattern remains a warning.
        timeout_at(self.deadline, deleted_offsets::readers(source, &topics)).await.ok()?.ok()
    }
}

pub(super) fn add_to(plan: &mut OperationPlan, verdict: &Verdict) {
    for (topic, why) in verdict.refusals() {
        plan.topics.set(topic, TopicOutcome::Failed, why);
    }
    plan.warnings.extend(verdict.warnings());
}

/// Returns the topics of the mirrors whose stop is not final.
pub(super) fn running(mirrors: &[&MirrorTopic]) -> Vec<Topic> {
    mirrors.iter().filter(|mirror| !is_stop_final(mirror)).map(|mirror| Topic::of(mirror)).collect()
}

/// Checks a stop of these mirrors. A failover has no need at the source, which therefore gets no request.
pub(super) async fn of_stop(
    api: &Api,
    catalog: &Catalog,
    link: &Link,
    mirrors: &[&MirrorTopic],
    kind: StopKind,
) -> Verdict {
    let mut check = NeedsCheck::new(api, catalog, link);
    let step = match kind {
        StopKind::Promote => Step::Promotion,
        StopKind::FailOver => {
            check.deadline = Instant::now() + stop_forecast::time_limit(kind);
            Step::Failover
        }
    };
    check.add(link, vec![Work::new(&[step], running(mirrors))]).await;
    check.verdict
}

/// Checks the needs of a block of these mirrors' source topics.
pub(super) async fn of_block(api: &Api, catalog: &Catalog, link: &Link, mirrors: &[&MirrorTopic]) -> Verdict {
    let mut check = NeedsCheck::new(api, catalog, link);
    check.add(link, vec![Work::new(&[Step::WriteBlock], running(mirrors))]).await;
    check.verdict
}

fn is_closed_by_lockstep(catalog: &Catalog, link: &Link, topic: &str) -> bool {
    let block = catalog.block_state(&link.destination_cluster_id, topic);
    if block.is_some_and(|state| state != BlockState::Lifted) {
        return true;
    }
    let mut copied = record::recorded_for(catalog, &link.id, topic);
    copied.retain(|acl, state| *state != AclState::Withheld && acl.covers(topic));
    copied.keys().any(|acl| acl.permission == Permission::Deny && &*acl.principal == EVERY_PRINCIPAL)
}

fn refuses_group(evidence: &Evidence) -> bool {
    let mut groups = evidence.allowed.iter().filter(|(resource, _)| resource.kind == ResourceType::Group);
    groups.any(|(_, operations)| operations.values().any(|is_allowed| !is_allowed))
}

/// Returns true if a stop has ACLs to create or to delete on the topics, or if a revert has write grants to withdraw.
fn changes_acls(catalog: &Catalog, link: &Link, work: &Work) -> bool {
    let topics: Topics = work.topics.iter().map(|topic| topic.destination.clone()).collect();
    if work.steps.contains(&Step::Revert) {
        return !awaiting_withdrawal(catalog, link, &topics).is_empty();
    }
    let withholds_grant = AclSettings::of(&link.configs).is_some()
        && record::recorded(catalog, &link.id).iter().any(|(acl, state)| {
            *state == AclState::Withheld && grants_change(acl) && covers_any(acl, &topics)
        });
    withholds_grant || !placed(catalog, link, |topic| topics.contains(topic)).is_empty()
}
