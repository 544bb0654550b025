//! One problem with all its subjects, and the merging of similar ones into the API's list.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api_model::limits::SUMMARY_NAMES_MAX;
use api_model::text::{and_more, counted, plural};
use api_model::{ProblemKind, Risk, RiskSeverity};
use catalog::risks::{NAMES_MAX, Names, RecordedRisk, RiskKind};
use catalog::{Catalog, Link, MirrorTopic};
use codes::problems::{self, Circumstances, Effect, Row};
use data_path::status::registry::{ACLS_TASK, OFFSETS_TASK};

use crate::wording::rfc3339;

/// The number of different messages for one kind and severity. The remaining topics share one more risk.
const MESSAGES_MAX: usize = 5;

/// The running mirrors whose protection a finding lowers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Concern {
    /// All of them. This is the default, so that a check must say so if it spares a mirror.
    Link,
    /// The mirror that was checked.
    Mirror,
    /// The mirrors of these topics, each with its own detail. Unlike the finding's `topics`, the list has no limit.
    Topics(Arc<BTreeMap<Arc<str>, String>>),
    /// The mirrors that wait for the link's cut.
    Cut,
    /// None, because the finding is about topics that have stopped or have no mirror.
    NoMirror,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub kind: ProblemKind,
    pub concern: Concern,
    pub circumstances: Circumstances,
    /// The kind of the problem from which this one follows.
    pub cause: Option<ProblemKind>,
    /// True if no other problem explains this one, although its kind can have a cause.
    pub is_independent: bool,
    /// The task that reports the problem as an error.
    pub task: Option<String>,
    pub detail: String,
    pub topics: Names,
    pub groups: Names,
    pub observed_at_ms: Option<i64>,
    /// The kind of step that a stop still owes. Findings about different kinds are never merged.
    pub owed: Option<&'static str>,
    /// A sentence that follows the fix of the problem's kind, and ends with a command for this case.
    pub advice: Option<String>,
    /// True if the finding stands for a problem of an upstream link that [harms clients](Self::harms_clients).
    pub has_upstream_harm: bool,
}

impl Finding {
    pub fn new(kind: ProblemKind, detail: impl Into<String>) -> Self {
        Self {
            kind,
            concern: Concern::Link,
            circumstances: Circumstances::default(),
            cause: None,
            is_independent: false,
            task: None,
            detail: detail.into(),
            topics: Names::default(),
            groups: Names::default(),
            observed_at_ms: None,
            owed: None,
            advice: None,
            has_upstream_harm: false,
        }
    }

    pub fn recorded(kind: RiskKind, RecordedRisk { observed, at_ms }: &RecordedRisk) -> Self {
        Self {
            circumstances: Circumstances { is_chosen: observed.is_chosen, ..Circumstances::default() },
            topics: observed.topics.clone(),
            groups: observed.groups.clone(),
            observed_at_ms: Some(*at_ms),
            ..Self::new(problems::kind_of(kind), &*observed.detail)
        }
    }

    pub(super) fn independent(mut self) -> Self {
        self.is_independent = true;
        self
    }

    pub(super) fn about_no_mirror(self) -> Self {
        Self { concern: Concern::NoMirror, ..self }
    }

    /// Names the mirrors that have the problem. Returns `None` if there is none.
    pub(super) fn about<'a>(self, topics: impl Iterator<Item = &'a Arc<str>>) -> Option<Self> {
        let details = BTreeMap::from_iter(topics.map(|topic| (topic.clone(), self.detail.clone())));
        let topics: Names = details.keys().collect();
        (topics.count > 0).then(|| Self { topics, concern: Concern::Topics(Arc::new(details)), ..self })
    }

    /// Returns true if the problem lowers the protection of this running mirror.
    pub(super) fn concerns(&self, mirror: &MirrorTopic) -> bool {
        match &self.concern {
            Concern::Link => true,
            Concern::Mirror => self.topics.first.contains(&mirror.name),
            Concern::Topics(details) => details.contains_key(&mirror.name),
            Concern::Cut => super::cut::holds(mirror),
            Concern::NoMirror => false,
        }
    }

    pub(super) fn concerns_any(&self, mirrors: &[&MirrorTopic]) -> bool {
        self.concern != Concern::NoMirror && mirrors.iter().any(|mirror| self.concerns(mirror))
    }

    /// Narrows a finding about several topics to one of them.
    pub(super) fn as_seen_by(&self, mirror: &MirrorTopic) -> Self {
        let Concern::Topics(details) = &self.concern else { return self.clone() };
        Self {
            concern: Concern::Mirror,
            topics: [&mirror.name].into_iter().collect(),
            detail: details.get(&mirror.name).unwrap_or(&self.detail).clone(),
            ..self.clone()
        }
    }

    pub(super) fn elsewhere(mut self) -> Self {
        self.circumstances.is_elsewhere = true;
        self
    }

    /// Gives the finding the fix for the link's layout.
    pub(super) fn in_layout(mut self, catalog: &Catalog, link: &Link) -> Self {
        self.circumstances.is_active_active = catalog.routes().is_active_active(link);
        self
    }

    pub fn row(&self) -> Row {
        problems::row(self.kind).under(self.circumstances)
    }

    pub fn severity(&self) -> RiskSeverity {
        self.row().severity
    }

    pub fn effect(&self) -> Effect {
        self.row().effect
    }

    /// Returns true if the API lists the problem under this kind of risk.
    pub fn is(&self, risk: RiskKind) -> bool {
        self.row().risk == Some(risk)
    }

    /// Returns true if clients could skip records or be refused after a failover. A failed request is no such problem, because
    /// every outage begins with one.
    pub fn harms_clients(&self) -> bool {
        let stops_sync = matches!(self.kind, ProblemKind::NotAuthorized | ProblemKind::Misconfigured)
            && matches!(self.task.as_deref(), Some(OFFSETS_TASK | ACLS_TASK));
        stops_sync || self.has_upstream_harm || self.row().harms_clients()
    }

    /// Returns true unless the problem is routine or follows from another.
    pub fn is_exception(&self) -> bool {
        !self.row().is_routine && self.cause.is_none()
    }

    /// Returns true if the problem concerns nothing but groups, and each is named and passes the test.
    pub fn has_only_groups(&self, test: impl Fn(&str) -> bool) -> bool {
        let Names { first, count } = &self.groups;
        let are_all_named = *count > 0 && *count == first.len() as u64;
        are_all_named && self.topics.count == 0 && first.iter().all(|group| test(group))
    }

    pub fn fix(&self, link: &Link) -> String {
        let only_topic = self.topics.first.first().filter(|_| self.topics.count == 1);
        let fix = match self.cause {
            Some(cause) => problems::fix_of_symptom(cause),
            None => problems::fix(self.kind, self.circumstances, link, only_topic.map(|topic| &**topic)),
        };
        match &self.advice {
            Some(advice) => format!("{fix} {advice}"),
            None => fix,
        }
    }

    /// Returns the detail, preceded by the first topics and groups.
    pub fn message(&self) -> String {
        // This detail names its groups, because it also serves as the cause of an aspect.
        if self.kind == ProblemKind::GroupsHidden {
            return self.detail.clone();
        }
        let names: Vec<String> =
            named("topic", &self.topics).into_iter().chain(named("group", &self.groups)).collect();
        if names.is_empty() { self.detail.clone() } else { format!("{}: {}", names.join(", "), self.detail) }
    }

    /// Returns `None` for a remark that is no risk.
    pub fn to_risk(&self, link: &Link) -> Option<Risk> {
        let strings = |names: &Names| names.first.iter().map(ToString::to_string).collect();
        let row = self.row();
        Some(Risk {
            kind: row.risk_name()?.to_owned(),
            code: self.kind.code().to_owned(),
            caused_by: self.cause.map(|cause| cause.code().to_owned()),
            routine: row.is_routine,
            task: self.task.clone(),
            severity: row.severity,
            message: self.message(),
            fix: self.fix(link),
            topics: strings(&self.topics),
            topic_count: self.topics.count,
            groups: strings(&self.groups),
            group_count: self.groups.count,
            observed_at: self.observed_at_ms.and_then(rfc3339),
        })
    }
}

fn named(noun: &str, Names { first, count }: &Names) -> Option<String> {
    let listed: Vec<String> = first.iter().take(SUMMARY_NAMES_MAX).map(|name| format!("'{name}'")).collect();
    let more = and_more((*count as usize).saturating_sub(listed.len()));
    (*count > 0).then(|| match listed.is_empty() {
        true => counted(count, noun),
        false => format!("{} {}{more}", plural(count, noun), listed.join(", ")),
    })
}

/// Merges the findings that differ only in their topics and groups. The most severe come first.
pub fn merge(findings: Vec<Finding>) -> Vec<Finding> {
    let mut by_kind: BTreeMap<_, BTreeMap<String, Vec<Finding>>> = BTreeMap::new();
    for finding in findings {
        let row = finding.row();
        // Only its topics distinguish an expanded pattern from an ACL that is held back.
        let is_pattern = finding.kind == ProblemKind::AccessNotCopied && finding.topics.count > 0;
        let order = (Reverse(row.severity), finding.cause, row.risk, finding.kind, is_pattern);
        let by_detail = by_kind.entry((order, finding.task.clone(), finding.owed)).or_default();
        by_detail.entry(finding.detail.clone()).or_default().push(finding);
    }
    let mut merged = Vec::new();
    for by_detail in by_kind.into_values() {
        let mut similar = by_detail.into_values();
        merged.extend(similar.by_ref().take(MESSAGES_MAX).filter_map(|same| join(&same)));
        let rest = join(&similar.flatten().collect::<Vec<_>>());
        merged.extend(rest.map(|rest| Finding { detail: format!("for example, {}", rest.detail), ..rest }));
    }
    merged
}

fn join(findings: &[Finding]) -> Option<Finding> {
    let union = |names: fn(&Finding) -> &Names| {
        let all: BTreeSet<&Arc<str>> = findings.iter().flat_map(|finding| &names(finding).first).collect();
        let count = findings.iter().map(|finding| names(finding).count).fold(all.len() as u64, u64::max);
        Names { first: all.into_iter().take(NAMES_MAX).cloned().collect(), count }
    };
    Some(Finding {
        topics: union(|finding| &finding.topics),
        groups: union(|finding| &finding.groups),
        observed_at_ms: findings.iter().filter_map(|finding| finding.observed_at_ms).min(),
        ..findings.first()?.clone()
    })
}
