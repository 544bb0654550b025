//! The one assessment of what a link protects: the records that a failover would lose, and the risks beside them.
//!
//! The functions are pure. Health, the API's rows, `doctor`, dry runs, stop results and metrics render their result
//! and decide nothing about it.
//!
//! - `aspects` says what the nodes have checked. Nothing is PROTECTED without that.
//! - `loss` counts the missing offsets.
//! - `mirror`, `link`, `tasks`, `access`, `applications` and `schemas` find the risks, and `finding` merges similar ones.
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
mod cut;
mod deleted_topics;
mod finding;
mod link;
mod loss;
mod mirror;
mod row;
mod schemas;
mod standbys;
mod tasks;
mod transactions;
pub mod unfinished;
mod upstream;

use std::collections::BTreeSet;

use api_model::{Aspects, ProblemKind, SchemaSyncRow};
pub use api_model::{Cut, Loss, ProtectionLevel, RiskSeverity};
use catalog::link_operation::LinkOperation;
use catalog::risks::RiskKind;
use catalog::stop::{Stop, StopKind};
use catalog::{Catalog, Link, MirrorStatus, MirrorTopic};
pub use codes::problems::Effect;

use self::aspects::Evidence;
pub use self::cut::{RESTART_ADVICE, lands_on_cut};
pub use self::finding::Finding;
pub use self::loss::{lags_without_foreign_records, last_known_lag, left_out_offsets};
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

/// Assesses what a stop has left in one topic. Returns `None` until the mirror has stopped.
pub fn of_stopped(mirror: &MirrorTopic) -> Option<Assessment> {
    Some(without_verdict(mirror)?.with_cut(cut::of_stopped(mirror, None)))
}

/// Works like [`of_stopped`]. The result is not consistent if another topic of the link lacks something.
pub fn of_stopped_in(catalog: &Catalog, link: &Link, mirror: &MirrorTopic) -> Option<Assessment> {
    let mut assessed = without_verdict(mirror)?;
    assessed.findings.extend(schemas::of_stopped(catalog.schema_provider(link), std::iter::once(mirror)));
    if let Some(steps) = unfinished::of_topic(catalog, link, &mirror.name) {
        let findings = unfinished::findings(&mirror.name, steps);
        assessed.findings.extend(findings.map(|finding| Finding { topics: Default::default(), ..finding }));
    }
    Some(assessed.with_cut(cut::of_stopped(mirror, Some(link))))
}

fn without_verdict(mirror: &MirrorTopic) -> Option<Assessment> {
    let findings = mirror::of_stopped(mirror, completed_stop(mirror)?);
    Some(Assessment::of_topic(loss::of_stopped(mirror), findings, Scope::StoppedMirror))
}

/// Assesses what the stop of a whole link has left. `is_partial` is true if more than these mirrors may be affected.
pub fn of_link_stop(
    facts: Facts<'_>,
    operation: &LinkOperation,
    stopped: &[&MirrorTopic],
    is_partial: bool,
) -> Assessment {
    let mut findings = link::skipped_by(facts, operation);
    if operation.is_wave {
        // The link goes on, so a topic without a mirror is no loss of this stop.
        findings = findings.into_iter().map(Finding::elsewhere).collect();
    }
    let mut loss = if is_partial || hides_loss(&findings) { Loss::NONE.at_least() } else { Loss::NONE };
    findings.extend(link::unsynced_offsets(facts.link));
    for kind in [RiskKind::ActiveAtSource, RiskKind::AccessNotCopied, RiskKind::OutdatedAcls] {
        let recorded = facts.link.risks.get(&kind).map(|risk| Finding::recorded(kind, risk));
        findings.extend(recorded.map(|finding| finding.in_layout(facts.catalog, facts.link)));
    }
    findings.extend(facts.link.kept_copies.values().map(|copy| deleted_topics::notice(copy)));
    for mirror in stopped {
        if mirror.is_routinely_deleted() {
            findings.push(deleted_topics::notice(mirror));
            continue;
        }
        let Some(assessed) = without_verdict(mirror) else { continue };
        loss = loss.plus(assessed.loss);
        findings.extend(
            assessed
                .findings
                .into_iter()
                .map(|finding| Finding { topics: [&mirror.name].into_iter().collect(), ..finding }),
        );
    }
    for (topic, steps) in facts.catalog.unfinished_in_operation(facts.link) {
        findings.extend(unfinished::findings(topic, steps));
    }
    let provider = facts.catalog.schema_provider(facts.link);
    // After a round trip, the link imports again for mirrors that this operation did not stop.
    if operation.back.is_none() || provider.id != facts.link.id || provider.schemas.phase.has_ended() {
        findings.extend(schemas::of_stopped(provider, stopped.iter().copied()));
    }
    let cut = cut::result(facts, &findings);
    let schemas = facts.schema_row(usize::MAX);
    Assessment {
        loss,
        findings,
        schemas,
        cut: None,
        aspects: None,
        offsets_age_ms: None,
        scope: Scope::StoppedLink,
    }
    .with_cut(cut)
}

impl Facts<'_> {
    /// Assesses the whole link.
    pub fn of_link(self) -> Assessment {
        self.of_selection(
            &self.link.mirrors.values().map(|mirror| &**mirror).collect::<Vec<_>>(),
            StopKind::FailOver,
        )
    }

    /// Assesses one mirror topic.
    pub fn of_mirror(self, mirror: &MirrorTopic) -> Assessment {
        self.of_stopped(mirror).unwrap_or_else(|| {
            let mut assessed = self.with_link_risks(mirror, mirror.is_landing());
            // The link's assessment says whether its cut protects applications.
            assessed.findings.retain(|finding| mirror.cut.sealed.is_none() || !cut::rules_out(finding));
            assessed.with_causes(self.link)
        })
    }

    /// Assesses one mirror of a stop with the verdict `cut`. `lands` is true if that stop lands on the link's cut.
    pub fn of_mirror_in_stop(self, mirror: &MirrorTopic, lands: bool, cut: Option<Cut>) -> Assessment {
        self.of_stopped(mirror).unwrap_or_else(|| Assessment {
            schemas: self.schema_row(1),
            ..self.with_link_risks(mirror, lands).with_cut(cut).with_causes(self.link)
        })
    }

    fn of_stopped(self, mirror: &MirrorTopic) -> Option<Assessment> {
        let assessed = of_stopped_in(self.catalog, self.link, mirror)?;
        Some(Assessment { schemas: self.schema_row(1), ..assessed })
    }

    fn schema_row(self, listed_max: usize) -> Option<SchemaSyncRow> {
        schema_rows::row(self.link, self.snapshot.taken_at_ms, listed_max)
    }

    fn with_link_risks(self, mirror: &MirrorTopic, lands: bool) -> Assessment {
        let mut assessed = self.of_one_hop(mirror, lands);
        self.add_upstream(&mut assessed, &[mirror]);
        assessed
    }

    /// Compares a mirror with its own source.
    fn of_one_hop(self, mirror: &MirrorTopic, lands: bool) -> Assessment {
        if self.link.is_taken() {
            return Assessment::of_taken_link();
        }
        let mut assessed = self.of_running(mirror, lands);
        assessed.findings.extend(cut::old(self, mirror));
        assessed.findings.extend(tasks::of_mirror(self, mirror));
        assessed.findings.extend(tasks::share_groups(self));
        assessed.findings.extend(schemas::of_running(self));
        assessed.findings.extend(link::not_checked(self));
        assessed.findings.extend(link::hidden_groups(self.link));
        assessed.findings.extend(access::of_running(self.link, &[mirror]));
        standbys::adapt_fixes(self, &[mirror], &mut assessed.findings);
        let evidence = Evidence { facts: self, mirrors: &[mirror], findings: &mut assessed.findings };
        assessed.aspects = Some(evidence.aspects(&assessed.loss, false));
        assessed
    }

    /// Assesses a stop of these mirrors, for a person who is about to request it.
    pub fn of_stop(self, mirrors: &[&MirrorTopic], kind: StopKind) -> Assessment {
        let mut assessed = self.of_selection(mirrors, kind).stopped_by(kind);
        if matches!(assessed.scope, Scope::Forecast(_)) {
            assessed.findings.extend(schemas::of_stop(self, mirrors, kind));
        }
        if assessed.scope == Scope::Forecast(StopKind::FailOver) {
            assessed.findings.extend(standbys::ahead(self, mirrors));
        }
        if assessed.is_consistent() {
            return assessed;
        }
        if matches!(assessed.scope, Scope::Forecast(_)) {
            // The groups of these mirrors can have their results in any other.
            let selected: BTreeSet<_> = mirrors.iter().map(|mirror| &mirror.name).collect();
            let others = self.link.mirrors.values().filter(|mirror| !selected.contains(&mirror.name));
            assessed.findings.extend(others.filter_map(|mirror| {
                Some(Finding {
                    topics: [&mirror.name].into_iter().collect(),
                    ..applications::not_ordered(mirror)?
                })
            }));
        }
        // An application's topics can have any name.
        if assessed.scope == Scope::Forecast(StopKind::FailOver)
            && self.link.mirrors.len() > 1
            && !assessed.has(RiskKind::StatefulApplication)
        {
            let any = applications::stateful(
                "an application that keeps its state in Kafka",
                self.link.orders_offsets(),
            );
            assessed.findings.push(Finding { kind: ProblemKind::PossibleApplicationState, ..any });
        }
        assessed
    }

    /// Returns the message of the first risk that lowers the health of a mirror that has not stopped.
    pub fn mirror_error(self, mirror: &MirrorTopic) -> Option<String> {
        let mut findings = mirror::of_running(self.link, mirror, self.snapshot);
        findings.extend(cut::old(self, mirror));
        findings.extend(transactions::of_mirror(self, mirror));
        findings.extend(standbys::moved_clients(self, mirror));
        first_error(&findings)
    }

    /// Returns the message of the first risk that lowers the link's health and belongs to none of its mirrors.
    pub fn link_error(self) -> Option<String> {
        first_error(&link::risks(self))
    }

    fn of_running(self, mirror: &MirrorTopic, lands: bool) -> Assessment {
        let mut loss = loss::of_running(self.link, mirror, self.snapshot, lands);
        if cut::old(self, mirror).is_some_and(|old| old.kind == ProblemKind::CutOld) {
            // A held mirror does not compare itself with the source.
            loss = Loss { ms: None, ..loss.at_least() };
        }
        let mut findings = mirror::of_running(self.link, mirror, self.snapshot);
        findings.extend(transactions::of_mirror(self, mirror));
        findings.extend(standbys::moved_clients(self, mirror));
        findings.extend(standbys::stayed_clients(self, mirror));
        findings.extend(standbys::returning(self, mirror));
        if loss.ms >= Some(BEHIND_FROM_MS)
            && self.link.is_mirroring(mirror)
            && !transactions::explain_lag(self, mirror)
        {
            let is_independent = causes::precedes_outage(self.link, self.snapshot, loss.ms.unwrap_or(0));
            let behind = Finding::new(ProblemKind::Behind, "the mirror is more than a minute behind");
            findings.push(Finding { is_independent, ..behind });
        }
        Assessment::of_topic(loss, findings, Scope::Forecast(StopKind::FailOver))
    }

    fn of_selection(self, mirrors: &[&MirrorTopic], kind: StopKind) -> Assessment {
        let mut assessed = self.of_one_link(mirrors, kind);
        self.add_upstream(&mut assessed, mirrors);
        assessed
    }

    /// Compares mirrors with their own sources.
    fn of_one_link(self, mirrors: &[&MirrorTopic], kind: StopKind) -> Assessment {
        if self.link.is_taken() {
            return Assessment::of_taken_link();
        }
        let is_failover = kind == StopKind::FailOver;
        let lands = is_failover && lands_on_cut(self.link, mirrors.iter().map(|mirror| &*mirror.name));
        let is_running = |mirror: &MirrorTopic| completed_stop(mirror).is_none();
        let running = mirrors.iter().filter(|mirror| is_running(mirror)).count();
        let is_whole_link = running == self.link.mirrors.values().filter(|mirror| is_running(mirror)).count();
        let mut findings = link::risks(self);
        if !is_whole_link {
            // Topics without a mirror are named, but they are no loss of the selected mirrors.
            findings = findings.into_iter().map(Finding::elsewhere).collect();
        }
        let may_lack_topics = hides_loss(&findings);
        let mut loss = Loss::NONE;
        for mirror in mirrors {
            let own = match completed_stop(mirror) {
                Some(stop) => {
                    let mut own = vec![link::stopped(self.link, stop).in_layout(self.catalog, self.link)];
                    if running > 0 && is_failover {
                        own.extend(applications::unordered_wave(mirror));
                    }
                    own
                }
                None => {
                    let assessed = self.of_running(mirror, lands);
                    loss = loss.plus(assessed.loss);
                    assessed.findings
                }
            };
            let named = |finding| Finding { topics: [&mirror.name].into_iter().collect(), ..finding };
            findings.extend(own.into_iter().map(named));
        }
        let stops = mirrors.iter().filter_map(|mirror| Some(completed_stop(mirror)?.kind));
        let scope = match stops.max_by_key(|kind| *kind == StopKind::FailOver) {
            _ if running > 0 => Scope::Forecast(StopKind::FailOver),
            Some(kind) => Scope::AllStopped(kind),
            None => self
                .catalog
                .routes()
                .successor(self.link)
                .map_or(Scope::NoMirrors, |other| Scope::Standby(other.name.to_string())),
        };
        let (age_ms, old_offsets) = applications::offsets_age(self);
        if running > 0 {
            findings.extend(old_offsets);
            findings.extend(link::not_checked(self));
        }
        let known = findings.len();
        let running_mirrors = Vec::from_iter(mirrors.iter().copied().filter(|mirror| is_running(mirror)));
        findings.extend(access::of_running(self.link, &running_mirrors));
        standbys::adapt_fixes(self, &running_mirrors, &mut findings);
        let evidence = Evidence { facts: self, mirrors: &running_mirrors, findings: &mut findings };
        let mut aspects = evidence.aspects(&loss, is_whole_link);
        // Ordered offsets wait for the mirrors, so they can be older than the last round.
        if let Some(read_ms) = aspects.offsets.age_ms.as_mut() {
            *read_ms = age_ms.unwrap_or(0).max(*read_ms);
        }
        if may_lack_topics || hides_loss(&findings[known..]) {
            loss.offsets = None;
        }
        if running == 0 {
            // A loss of 0 would read as an all-clear.
            loss = Loss { ms: None, ..loss.at_least() };
            findings.retain(|finding| finding.kind != ProblemKind::SyncOff);
        }
        let has_verdict = is_failover && !matches!(scope, Scope::Standby(_));
        let cut = if has_verdict { cut::of_link(self, &findings, lands) } else { None };
        let schemas = self.schema_row(usize::MAX);
        let offsets_age_ms = if running > 0 { age_ms } else { None };
        Assessment { loss, findings, schemas, cut: None, aspects: Some(aspects), offsets_age_ms, scope }
            .with_cut(cut)
            .with_causes(self.link)
    }
}

fn hides_loss(findings: &[Finding]) -> bool {
    findings.iter().any(|finding| finding.effect() == Effect::HidesLoss)
}

fn first_error(findings: &[Finding]) -> Option<String> {
    findings.iter().find(|finding| finding.severity() == RiskSeverity::Error).map(Finding::message)
}

impl Assessment {
    /// Everything else that this fleet knows of the link is out of date, and its advice would be wrong.
    fn of_taken_link() -> Self {
        let finding = Finding::new(ProblemKind::LinkTaken, "another fleet has recovered the link");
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

    fn with_cut(mut self, cut: Option<Cut>) -> Self {
        self.cut = cut;
        if self.is_consistent() {
            self.findings.retain(|finding| !cut::rules_out(finding));
            self.offsets_age_ms = None;
        } else {
            self.findings
                .extend(self.describe_cut().map(|detail| Finding::new(ProblemKind::NotConsistent, detail)));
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
