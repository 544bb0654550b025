//! The one assessment of what a link protects: the records that a failover would lose, and the risks beside them.
//!
//! The functions are pure. Health, the API's rows, `doctor`, dry runs, stop results and metrics render their result
//! and decide nothing about it.
//!
//! - `checks` lists all checks, and `report` filters their findings for each view.
//! - `aspects` says what the nodes have checked. Nothing is PROTECTED without that.
//! - `loss` counts the missing offsets.
//! - `mirror`, `link`, `tasks`, `access`, `applications` and `schemas` find the risks, and `finding` merges similar ones.
//! - `fleet` finds the nodes that could keep a failover from running.
//! - `upstream` adds the links that fill the source topics.
//! - `standbys` compares the link with the other links of its origin.
//! - `unfinished` describes what a stop still owes its topic.
//! - `cut` decides whether a failover is consistent, and `transactions` rates the waits for open transactions.
//! - `causes` decides which problems follow from another. The crate `codes` rates them.
//! - `row` puts the assessment into words.

mod access;
mod applications;
mod aspects;
mod causes;
mod checks;
mod cut;
pub mod delay;
mod deleted_topics;
mod finding;
mod fleet;
mod link;
mod loss;
mod mirror;
mod report;
mod row;
mod schemas;
mod standbys;
mod tasks;
mod transactions;
pub mod unfinished;
mod upstream;

use api_model::{Aspects, ProblemKind, SchemaSyncRow};
pub use api_model::{Cut, Loss, ProtectionLevel, RiskSeverity};
use catalog::risks::RiskKind;
use catalog::stop::{Stop, StopKind};
use catalog::{Catalog, Link, MirrorStatus, MirrorTopic};
pub use codes::problems::Effect;

pub use self::applications::may_hold_connect_offsets;
pub use self::cut::{RESTART_ADVICE, lands_on_cut, split_warning};
pub use self::finding::Finding;
pub use self::loss::{lags_without_foreign_records, last_known_lag, left_out_offsets};
pub use self::report::{Report, of_link_stop, of_stopped, of_stopped_in};
pub use self::schemas::{is_schema_pass_delayed, schema_dependents};
pub use self::tasks::task_errors;
use crate::schema_rows;
use crate::snapshot::FleetSnapshot;

/// A mirror counts as behind from the lag at which its health starts to report waits.
pub const BEHIND_FROM_MS: i64 = 60_000;

/// Everything that an assessment depends on.
#[derive(Clone, Copy)]
pub struct Facts<'a> {
    pub catalog: &'a Catalog,
    /// The catalog's link, or a copy with the risks that a dry run has just observed.
    pub link: &'a Link,
    pub snapshot: &'a FleetSnapshot,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assessment {
    pub loss: Loss,
    pub findings: Vec<Finding>,
    pub cut: Option<Cut>,
    pub schemas: Option<SchemaSyncRow>,
    /// `None` for the result of a stop, which has recorded each missing reading as a risk.
    aspects: Option<Aspects>,
    offsets_age_ms: Option<i64>,
    scope: Scope,
}

/// What the loss of an assessment refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Scope {
    /// Running mirrors, if they stopped in this way now.
    Forecast(StopKind),
    StoppedMirror,
    /// The mirrors that an operation on the whole link has stopped.
    StoppedLink,
    /// Mirrors that have all stopped. The kind is a failover if any of them was.
    AllStopped(StopKind),
    NoMirrors,
    /// The link with this name has taken over all topics.
    Standby(String),
}

fn completed_stop(mirror: &MirrorTopic) -> Option<&Stop> {
    if mirror.status == MirrorStatus::Stopped { mirror.stop.as_ref() } else { None }
}

/// Returns true if the mirror has stopped, or if its stop can no longer be cancelled.
pub fn is_stop_final(mirror: &MirrorTopic) -> bool {
    mirror.is_fenced() || mirror.is_landing()
}

impl Facts<'_> {
    fn schema_row(self, listed_max: usize) -> Option<SchemaSyncRow> {
        schema_rows::row(self.link, self.snapshot.taken_at_ms, listed_max)
    }
}

fn hides_loss(findings: &[Finding]) -> bool {
    findings.iter().any(|finding| finding.effect() == Effect::HidesLoss)
}

impl Assessment {
    /// Everything else that this fleet knows of the link is out of date, and its advice would be wrong.
    fn of_taken_link(link: &Link) -> Self {
        let finding = Finding::new(ProblemKind::LinkTaken, link.why_taken());
        let aspects = Some(aspects::all_unknown(&finding.detail));
        let loss = Loss { ms: None, ..Loss::NONE };
        Self { aspects, ..Self::of_topic(loss, vec![finding], Scope::Forecast(StopKind::FailOver)) }
    }

    fn of_topic(loss: Loss, findings: Vec<Finding>, scope: Scope) -> Self {
        Self {
            loss: if hides_loss(&findings) { loss.at_least() } else { loss },
            findings,
            cut: None,
            schemas: None,
            aspects: None,
            offsets_age_ms: None,
            scope,
        }
    }

    fn with_causes(mut self, link: &Link) -> Self {
        causes::assign(link, &mut self.findings);
        self
    }

    /// Without a `link`, all assessed mirrors belong to the cut.
    fn with_cut(mut self, cut: Option<Cut>, link: Option<&Link>) -> Self {
        self.cut = cut;
        if !self.is_consistent() {
            self.findings
                .extend(self.describe_cut().map(|detail| Finding::new(ProblemKind::NotConsistent, detail)));
        } else if let Some(link) = link.filter(|link| !cut::covers_all(link)) {
            self.findings.retain(|finding| !cut::covers_state(link, finding));
        } else {
            self.findings.retain(|finding| !cut::rules_out(finding));
            self.offsets_age_ms = None;
        }
        self
    }

    pub fn is_consistent(&self) -> bool {
        self.cut.as_ref().is_some_and(|cut| cut.consistent)
    }

    pub fn describe_cut(&self) -> Option<String> {
        let start = match self.scope {
            Scope::Forecast(_) | Scope::NoMirrors => "the failover would be",
            _ => "the failover is",
        };
        Some(format!("{start} {}", self.cut.as_ref()?.verdict()))
    }

    /// Adapts a forecast to the kind of stop. A promotion waits for a quiet source and catches up with it.
    pub fn stopped_by(mut self, kind: StopKind) -> Self {
        if kind == StopKind::Promote && matches!(self.scope, Scope::Forecast(_)) {
            self.scope = Scope::Forecast(kind);
            self.findings.retain(|finding| !cut::rules_out(finding) && finding.kind != ProblemKind::Behind);
        }
        self
    }

    pub fn has(&self, kind: RiskKind) -> bool {
        self.findings.iter().any(|finding| finding.is(kind))
    }

    /// Returns true if nothing is missing, and clients can continue as they did at the source.
    pub fn is_complete(&self) -> bool {
        self.loss.offsets == Some(0) && self.findings.iter().all(|finding| finding.effect() == Effect::None)
    }

    pub fn level(&self) -> ProtectionLevel {
        let is_unchecked = self.has(RiskKind::NotChecked) || self.has(RiskKind::GroupsHidden);
        match self.findings.iter().map(|finding| finding.severity()).max() {
            _ if !matches!(self.scope, Scope::Forecast(_)) => ProtectionLevel::Unprotected,
            Some(RiskSeverity::Error) => ProtectionLevel::AtRisk,
            _ if self.loss.offsets.is_none() || is_unchecked => ProtectionLevel::Unknown,
            Some(RiskSeverity::Warning) => ProtectionLevel::Partial,
            _ if self.aspects.as_ref().is_none_or(aspects::are_known) => ProtectionLevel::Protected,
            _ => ProtectionLevel::Unknown,
        }
    }
}
