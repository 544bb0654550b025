//! Selects the topics of a rescue, and reads what it would do with them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use actors::lifecycle::preflight::PreflightError;
use actors::lifecycle::preflight::rescue::{self as topics, TopicPlan, TopicReading};
use actors::sync::group_offsets::{history, rescued};
use api_model::limits::MESSAGE_NAMES_MAX;
use api_model::{
    DivergentPartition, OperationState, RescueLink, RescueRow, RescuedTopicRow, TopicDeletion, text,
};
use assessment::protection::delay;
use catalog::command::NewLink;
use catalog::link_operation::ReverseLink;
use catalog::rescue::RescueRequest;
use catalog::{Catalog, Link, LinkId, MirrorTopic};
use data_path::clusters::kept_copy::{self, CopyContent};
use data_path::clusters::log_offsets::OffsetKind;
use data_path::config::link_size::LinkSize;
use data_path::config::topic::delay::to_put_back;
use data_path::support::concurrency::together;
use kafka::Client;
use offset_rules::history::Snapshot;
use settings::filters::Filters;
use tokio::time::timeout;

use super::super::closing::Topics;
use super::super::reverse_link;
use super::positions::{self, PlannedPositions};
use crate::actions::needs_check::{NeedsCheck, Work};
use crate::api::Api;
use crate::api::preflight::{CHECK_TIMEOUT, destination_of, within};
use crate::error::{ApiError, ApiResult};
use crate::needs::{Step, Topic};
use crate::views::fills::{self, Preparing};
use crate::views::link_operation::source_name;

/// The limit for all reads of a small link's plan.
const READ_TIMEOUT: Duration = Duration::from_secs(25);

pub(super) struct Selection {
    topics: Filters,
    /// `None` if the request names no group.
    pub groups: Option<Filters>,
    at_ms: Option<i64>,
}

/// Returns true if a mirror that has not stopped may have records that its source has deleted.
pub(crate) fn may_have_more(mirror: &MirrorTopic) -> bool {
    let has_failed = mirror.first_failure().is_some();
    mirror.stop.is_none() && (has_failed || *mirror.delayed != Default::default())
}

fn candidates(link: &Link) -> impl Iterator<Item = &Arc<MirrorTopic>> {
    let all = link.mirrors.values().chain(link.kept_copies.values());
    all.filter(|mirror| link.deletion_deadline_ms(mirror).is_some() && !link.is_rescuing(&mirror.name))
}

impl Selection {
    /// Returns `None` if the request selects nothing.
    pub fn parse(body: &RescueLink, now_ms: i64) -> ApiResult<Option<Self>> {
        let parse = |field: &str, globs: &[String]| {
            Filters::of_globs(globs).map_err(|why| ApiError::invalid(field, why))
        };
        if body.at_ms.is_some_and(|at_ms| at_ms > now_ms) {
            return Err(ApiError::invalid(
                "at_ms",
                "the time lies in the future; a time without a zone is UTC",
            ));
        }
        if body.topics.is_empty() && body.groups.is_empty() {
            return match body.at_ms {
                Some(_) => Err(ApiError::invalid("at_ms", "a time needs a selection of groups or topics")),
                None => Ok(None),
            };
        }
        let groups = (!body.groups.is_empty()).then(|| parse("groups", &body.groups)).transpose()?;
        Ok(Some(Self { topics: parse("topics", &body.topics)?, groups, at_ms: body.at_ms }))
    }

    pub fn topics_of(&self, link: &Link) -> Topics {
        let names = BTreeSet::from_iter(self.topics.literal_names());
        let named = link
            .mirrors
            .values()
            .chain(link.kept_copies.values())
            .filter(|mirror| names.contains(&*mirror.source_topic));
        let matching = candidates(link).filter(|mirror| self.topics.includes(&mirror.source_topic));
        named
            .chain(matching)
            .map(|mirror| mirror.name.clone())
            .filter(|name| !link.is_rescuing(name))
            .collect()
    }
}

fn topic_row(link: &Link, mirror: &MirrorTopic, refusal: Option<String>) -> RescuedTopicRow {
    RescuedTopicRow {
        mirror_topic_name: mirror.name.to_string(),
        source_topic_name: mirror.source_topic.to_string(),
        state: if refusal.is_some() { OperationState::Refused } else { OperationState::Planned },
        detail: refusal
            .or_else(|| delay::describe(link, mirror))
            .unwrap_or_else(|| "the standby has older records".into()),
        regained_offsets: None,
        copied_offsets: None,
    }
}

/// Lists what could be brought back. It asks no cluster.
pub(super) fn listing(catalog: &Catalog, link: &Link) -> RescueRow {
    let listed = |mirror: &Arc<MirrorTopic>| {
        let mut row = topic_row(link, mirror, topics::obstacle(mirror));
        let known = mirror.delayed.source_configs.as_ref().filter(|_| mirror.source_deletion.is_none());
        let lacking = known.and_then(|now| to_put_back(&mirror.delayed.config_changes, now));
        row.detail.extend(lacking.map(|former| format!("; a rescue needs {former} at the source")));
        row
    };
    let topics = candidates(link).map(listed).collect();
    let running =
        link.running_rescue().map(|_| "a rescue is running; repeat its command to wait for it".to_owned());
    RescueRow {
        topics,
        warnings: Vec::from_iter(running),
        ..RescueRow::new(OperationState::Planned, source_name(catalog, link))
    }
}

/// No actor watches a kept copy, so only a read shows that another client has written to it.
async fn obstacle(destination: &Client, mirror: &MirrorTopic) -> Option<String> {
    let known = topics::obstacle(mirror);
    if known.is_some() || mirror.source_deletion.is_none() {
        return known;
    }
    match kept_copy::read(destination, mirror).await {
        Ok(CopyContent::Empty | CopyContent::Mirrored) => None,
        Ok(CopyContent::Foreign) => Some(
            "its copy has records that did not come from the source; 'lockstep mirror export' saves all of \
             its records"
                .to_owned(),
        ),
        Err(why) => Some(format!("its copy cannot be checked, so repeat the command: {why}")),
    }
}

struct PlannedTopic {
    plan: TopicPlan,
    partitions: Vec<DivergentPartition>,
    regained: i64,
    copied: i64,
    is_behind: bool,
    starts_above_zero: bool,
}

/// The topics are named as at the destination.
#[derive(Default)]
pub(super) struct Plan {
    topics: BTreeMap<Arc<str>, PlannedTopic>,
    refused: BTreeMap<Arc<str>, Arc<str>>,
    positions: PlannedPositions,
    positions_at_ms: Option<i64>,
    active_groups: BTreeSet<String>,
    unknown_names: Vec<String>,
    pub warnings: Vec<String>,
}

pub(super) struct Planner<'a> {
    pub api: &'a Api,
    pub id: &'a LinkId,
    pub selection: &'a Selection,
    pub back: &'a NewLink,
    pub prepares: bool,
}

impl Planner<'_> {
    /// Returns the current catalog with the rescue link, the link, and the rescue link.
    fn links(&self) -> ApiResult<(Catalog, Arc<Link>, Arc<Link>)> {
        let applied = self.api.catalog();
        let link =
            applied.catalog.links.get(self.id).ok_or_else(|| ApiError::conflict("the link was deleted"))?;
        let running = link
            .running_rescue()
            .and_then(|rescue| rescue.back.clone())
            .filter(|back| applied.catalog.links.contains_key(back));
        let back = running.map_or_else(|| ReverseLink::New(self.back.clone()), ReverseLink::Existing);
        let (catalog, back) = reverse_link::with_link(&applied.catalog, &back)?;
        Ok((catalog, link.clone(), back))
    }

    pub async fn read(&self, selected: &Topics) -> ApiResult<Plan> {
        let (catalog, link, back) = self.links()?;
        let (source, destination) = self.api.clients.both(&catalog, &link).map_err(PreflightError::from)?;
        let history = self.read_history(&destination, &link).await?;
        let read =
            Box::pin(self.read_with((&source, &destination), (&link, &back), selected, history.as_ref()));
        let read = timeout(READ_TIMEOUT * LinkSize::of(&link).factor(), read).await;
        let mut plan =
            read.unwrap_or_else(|_| Err("a cluster does not respond".into())).map_err(|message| {
                PreflightError::Unreachable {
                    cluster: format!("source or destination of link '{}'", link.name),
                    message,
                }
            })?;
        let has_topic = |name: &str| {
            link.mirrors.values().chain(link.kept_copies.values()).any(|mirror| *mirror.source_topic == *name)
        };
        plan.unknown_names = self
            .selection
            .topics
            .literal_names()
            .filter(|name| !has_topic(name))
            .map(str::to_owned)
            .collect();
        Ok(plan)
    }

    async fn read_history(&self, destination: &Client, link: &Link) -> ApiResult<Option<Snapshot>> {
        let Some(at_ms) = self.selection.at_ms else { return Ok(None) };
        let why = match history::read(destination, &link.id, at_ms).await {
            Ok(Some(history)) => return Ok(Some(history)),
            Ok(None) if !history::is_kept(link) => {
                "the link stores no positions; it needs recovery.record.enable=true and a deletion.delay.ms above 0".to_owned()
            }
            Ok(None) => "the stored positions do not reach back to that time; choose a later one".to_owned(),
            Err(error) => format!("the stored positions cannot be read: {error}"),
        };
        Err(ApiError::conflict(why))
    }

    async fn read_with(
        &self,
        (source, destination): (&Client, &Client),
        (link, back): (&Link, &Link),
        selected: &Topics,
        history: Option<&Snapshot>,
    ) -> Result<Plan, String> {
        let mut plan = Plan { positions_at_ms: history.map(|history| history.at_ms), ..Plan::default() };
        let mut mirrors = Vec::new();
        let selected_mirrors = Vec::from_iter(selected.iter().filter_map(|name| link.mirror_or_copy(name)));
        let checks = selected_mirrors.iter().map(|mirror| Box::pin(obstacle(destination, mirror)));
        for (mirror, obstacle) in selected_mirrors.iter().copied().zip(together(checks.collect()).await) {
            match obstacle {
                Some(why) => drop(plan.refused.insert(mirror.name.clone(), why.into())),
                None => mirrors.push(&**mirror),
            }
        }
        let others = link.mirrors.values().filter(|mirror| {
            self.selection.groups.is_some() && mirror.stop.is_none() && !selected.contains(&mirror.name)
        });
        let others = Vec::from_iter(others.map(|mirror| &**mirror));
        let names = |name: fn(&MirrorTopic) -> &Arc<str>| {
            BTreeSet::from_iter(mirrors.iter().chain(&others).map(|mirror| name(mirror).clone()))
        };
        let (at_source, at_destination) =
            (names(|mirror| &mirror.source_topic), names(|mirror| &mirror.name));
        // The groups come first, so that none of their positions lies beyond the ends.
        let groups = rescued::read_all((source, destination), [&at_source, &at_destination]).await?;
        let source_logs = topics::read_logs(source, at_source.into_iter(), OffsetKind::LogEnd).await?;
        let logs = topics::read_logs(
            destination,
            mirrors.iter().map(|mirror| mirror.name.clone()),
            OffsetKind::HighWatermark,
        )
        .await?;
        let source_configs =
            topics::read_configs(source, &Vec::from_iter(mirrors.iter().map(|mirror| &*mirror.source_topic)))
                .await?;
        let configs =
            topics::read_configs(destination, &Vec::from_iter(mirrors.iter().map(|mirror| &*mirror.name)))
                .await?;
        let brokers = source.metadata(Some(&[])).await.map_err(|error| error.to_string())?.brokers.len();
        let mut positions = positions::Planner::new(link, &groups, self.selection.groups.as_ref(), history);
        for mirror in mirrors {
            let configs = [configs.get(&*mirror.name), source_configs.get(&*mirror.source_topic)];
            let planned = logs
                .get(&mirror.name)
                .ok_or_else(|| "the standby's topic is missing".to_owned())
                .and_then(|standby| {
                    let reading =
                        TopicReading { mirror, standby, source: source_logs.get(&mirror.source_topic) };
                    if reading.original().is_some()
                        && reading.regained() == 0
                        && mirror.delayed.config_changes.is_empty()
                    {
                        return Err("the source has every offset that the standby has".into());
                    }
                    let plan = reading.plan((link, back), configs, brokers)?;
                    positions.add_rescued(&reading);
                    let copied = standby.ends.iter().sum::<i64>() - standby.starts.iter().sum::<i64>();
                    Ok(PlannedTopic {
                        plan,
                        partitions: reading.partitions(),
                        regained: reading.regained(),
                        copied,
                        is_behind: reading.is_behind(),
                        starts_above_zero: standby.starts.iter().any(|&start| start > 0),
                    })
                });
            match planned {
                Ok(planned) => drop(plan.topics.insert(mirror.name.clone(), planned)),
                Err(why) => drop(plan.refused.insert(mirror.name.clone(), why.into())),
            }
        }
        for mirror in others {
            let logs = source_logs.get(&mirror.source_topic).filter(|logs| logs.id == mirror.source_topic_id);
            logs.into_iter().for_each(|logs| positions.add_untouched(mirror, logs));
        }
        (plan.positions, plan.active_groups) = (positions.finish(), groups.active);
        Ok(plan)
    }

    /// Refuses the topics for which Lockstep lacks a grant, or that the source would not accept after their deletion.
    pub async fn check_needs(&self, plan: &mut Plan, is_dry_run: bool) -> ApiResult<()> {
        if plan.topics.is_empty() {
            return Ok(());
        }
        if !is_dry_run {
            Box::pin(self.api.prepare_destination(&self.links()?.2)).await?;
        }
        let (catalog, link, back) = self.links()?;
        let restored = Vec::from_iter(plan.topics.values().map(|topic| &topic.plan.command.mirror));
        let topics = restored
            .iter()
            .map(|new| Topic { source: new.source_topic.clone(), destination: new.mirror.topic.clone() });
        let mut work = Work::new(&[Step::Restore], topics.collect());
        work.restored_groups =
            Vec::from_iter(BTreeSet::from_iter(plan.positions.offsets.keys().map(|key| key.group.clone())));
        let mut check = NeedsCheck::new(self.api, &catalog, &link);
        check.add(&back, vec![work]).await;
        check.add_policies(&back, &restored).await;
        let standby = self.api.clients.destination(&catalog, &link).map_err(PreflightError::from)?;
        let mut refusals = BTreeMap::new();
        for (name, topic) in &plan.topics {
            let check = Box::pin(topic.plan.check_source(&standby, &catalog, (&link, &back)));
            let checked = within(CHECK_TIMEOUT, destination_of(&link), check).await;
            refusals.extend(checked.err().map(|error| (name.to_string(), error.to_string())));
        }
        refusals.extend(check.verdict.refusals().map(|(topic, why)| (topic.to_owned(), why)));
        for (topic, why) in refusals {
            let topic = topic.as_str();
            plan.topics.remove(topic);
            plan.positions.offsets.retain(|key, _| *key.topic != *topic);
            plan.refused.insert(topic.into(), why.into());
        }
        plan.warnings.extend(check.verdict.warnings());
        if self.prepares {
            plan.warnings.push(format!("a topic with a long fill waits for 'lockstep link prepare {}', and is missing at the source until then", back.name));
        }
        Ok(())
    }
}

impl Plan {
    pub fn planned(&self) -> Topics {
        self.topics.keys().cloned().collect()
    }

    /// Returns the topics whose name is taken at the source.
    pub fn replaced(&self) -> Topics {
        self.topics
            .iter()
            .filter(|(_, topic)| !topic.partitions.is_empty())
            .map(|(name, _)| name.clone())
            .collect()
    }

    pub fn behind(&self) -> Option<&Arc<str>> {
        self.topics.iter().find_map(|(name, topic)| topic.is_behind.then_some(name))
    }

    /// Adds what only the first plan of the request has checked.
    pub fn after(mut self, first: Self) -> Self {
        self.positions.offsets.retain(|key, _| !first.refused.contains_key(&key.topic));
        self.refused.extend(first.refused);
        Self { warnings: first.warnings, ..self }
    }

    pub fn row(&self, catalog: &Catalog, link: &Link, prepares: bool) -> RescueRow {
        let mut row = RescueRow::new(OperationState::Planned, source_name(catalog, link));
        let mut other_links = BTreeSet::new();
        for (name, topic) in &self.topics {
            let Some(mirror) = link.mirror_or_copy(name) else { continue };
            row.topics.push(RescuedTopicRow {
                regained_offsets: Some(topic.regained),
                copied_offsets: Some(topic.copied),
                ..topic_row(link, mirror, None)
            });
            let offsets = topic.partitions.iter().map(DivergentPartition::offsets).sum();
            row.deletions.extend((offsets > 0).then(|| TopicDeletion {
                mirror_topic_name: name.to_string(),
                source_topic_name: mirror.source_topic.to_string(),
                offsets,
                partitions: topic.partitions.clone(),
            }));
            other_links
                .extend(catalog.routes().other_readers(link, &mirror.source_topic).map(|other| &other.name));
        }
        let refused = self.refused.iter().filter_map(|(name, why)| {
            Some(topic_row(link, link.mirror_or_copy(name)?, Some(why.to_string())))
        });
        row.topics.extend(refused);
        let works = self.topics.iter().map(|(name, topic)| (&**name, topic.plan.fill)).collect();
        row.fill = fills::forecast(works, if prepares { Preparing::Chosen } else { Preparing::Offered });
        (row.groups, row.positions_at_ms) = (self.positions.rows(), self.positions_at_ms);
        row.warnings = [&self.warnings[..], &self.positions.warnings[..]].concat();
        row.warnings.extend(self.policy_warnings(link));
        let filled = self.topics.iter().filter(|(_, topic)| topic.starts_above_zero);
        let filled =
            Vec::from_iter(filled.filter_map(|(name, _)| Some(&link.mirror_or_copy(name)?.source_topic)));
        if !filled.is_empty() {
            row.warnings.push(format!(
                "the log of {} starts above offset 0, so the source takes no writes for about a minute longer, until \
                 its brokers have stored the new log start",
                text::named("topic", filled.iter(), MESSAGE_NAMES_MAX)
            ));
        }
        if !other_links.is_empty() {
            let links = text::named("link", other_links.iter(), MESSAGE_NAMES_MAX);
            row.warnings.push(format!(
                "a rescued topic gets a new id, so {links} will see a recreated topic, and need a new copy"
            ));
        }
        row.obstacles = self.obstacles(&row);
        if !row.obstacles.is_empty() {
            row.state = OperationState::Refused;
        }
        row
    }

    /// The rescue ends the delay, and no link knows which of two policies was the mistake.
    fn policy_warnings(&self, link: &Link) -> Vec<String> {
        let mut by_policy = BTreeMap::<_, Vec<_>>::new();
        for (name, topic) in &self.topics {
            if let Some((policy, mirror)) = topic.plan.chosen_policy.as_ref().zip(link.mirror_or_copy(name)) {
                by_policy.entry(policy).or_default().push(&mirror.source_topic);
            }
        }
        let warning = |(policy, topics): (&String, Vec<&Arc<str>>)| {
            let keyless =
                if policy.contains("compact") { " without the records that have no key," } else { "" };
            format!(
                "the cleanup policy of {} has changed within the delay; a rescued topic returns with \
                 cleanup.policy={policy},{keyless} and its mirror then has that policy too",
                text::named("topic", topics.iter(), MESSAGE_NAMES_MAX)
            )
        };
        by_policy.into_iter().map(warning).collect()
    }

    fn obstacles(&self, row: &RescueRow) -> Vec<String> {
        let mut obstacles = Vec::new();
        if !self.unknown_names.is_empty() {
            let names = text::named("topic", self.unknown_names.iter(), MESSAGE_NAMES_MAX);
            obstacles.push(format!("the link has no copy of {names}; use the names at the source"));
        }
        let active = Vec::from_iter(
            row.groups
                .iter()
                .map(|group| &group.consumer_group_id)
                .filter(|group| self.active_groups.contains(*group)),
        );
        if !active.is_empty() {
            let groups = text::groups(active.iter(), MESSAGE_NAMES_MAX);
            obstacles.push(format!("stop the consumers of {groups} on '{}', because a group with members cannot get its positions", row.source_cluster));
        }
        if obstacles.is_empty() && self.topics.is_empty() && self.positions.offsets.is_empty() {
            obstacles.push(match self.refused.first_key_value() {
                Some((name, why)) => format!("topic '{name}' cannot be rescued: {why}"),
                None => "the selection matches nothing that the source lacks; to give a group an earlier position, add --at".into(),
            });
        }
        obstacles
    }

    pub fn into_request(self, back: NewLink, prepares: bool) -> RescueRequest {
        let topics = self.topics.into_values().map(|topic| topic.plan.command).collect();
        RescueRequest { back, prepares, topics, refused: self.refused, positions: self.positions.offsets }
    }
}
