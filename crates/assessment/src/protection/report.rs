//! Runs the checks of a link once, and filters their findings for each view: the link, one mirror, a requested stop, and
//! the result of a stop.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use api_model::ProblemKind;
use catalog::link_operation::LinkOperation;
use catalog::risks::{Names, RiskKind};
use catalog::stop::StopKind;
use catalog::{Catalog, Link, LinkId, MirrorTopic};

use super::aspects::Evidence;
use super::checks::{self, Outcome, Span};
use super::finding::{Concern, Finding};
use super::{
    Assessment, Cut, Effect, Facts, Loss, RiskSeverity, Scope, applications, completed_stop, cut, hides_loss,
    lands_on_cut, loss, mirror, standbys,
};
use crate::snapshot::FleetSnapshot;

/// The findings of one link. A list of mirrors shares one report, so that it checks the link only once.
///
/// A view runs the checks of a mirror when it needs them, because a snapshot may have only some mirrors.
pub struct Report<'a> {
    pub facts: Facts<'a>,
    checked: Rc<Checked>,
}

struct Checked {
    findings: Vec<(Span, Finding)>,
    /// The indexes of the findings that can concern a running mirror. The number of the others grows with the link.
    of_mirrors: Vec<usize>,
    /// The verdict on a failover of the whole link.
    cut: OnceCell<Option<Cut>>,
    upstream: RefCell<BTreeMap<LinkId, Rc<Checked>>>,
}

impl<'a> Facts<'a> {
    /// Runs the checks of the link. This takes a pass over all its mirrors.
    pub fn report(self) -> Report<'a> {
        let findings = checks::of_link(self);
        let of_mirrors =
            (0..findings.len()).filter(|index| findings[*index].1.concern != Concern::NoMirror).collect();
        let checked = Checked { findings, of_mirrors, cut: OnceCell::new(), upstream: RefCell::default() };
        Report { facts: self, checked: Rc::new(checked) }
    }

    /// Assesses the whole link.
    pub fn of_link(self) -> Assessment {
        let mirrors = Vec::from_iter(self.link.mirrors.values().map(|mirror| &**mirror));
        self.report().of_selection(&mirrors, StopKind::FailOver)
    }

    /// Assesses a stop of these mirrors, for a person who is about to request it.
    pub fn of_stop(self, mirrors: &[&MirrorTopic], kind: StopKind) -> Assessment {
        let mut assessed = self.report().of_selection(mirrors, kind).stopped_by(kind);
        if matches!(assessed.scope, Scope::Forecast(_)) {
            let mut added = checks::of_request(self, mirrors, kind);
            let has_known_state = assessed.has(RiskKind::StatefulApplication);
            added.retain(|finding| !has_known_state || finding.kind != ProblemKind::PossibleApplicationState);
            let is_covered = assessed.is_consistent() && cut::covers_all(self.link);
            added.retain(|finding| !is_covered || !cut::rules_out(finding));
            assessed.findings.extend(added);
        }
        assessed
    }
}

impl<'a> Report<'a> {
    /// Assesses one mirror topic. It has every finding of the link that concerns it.
    pub fn of_mirror(&self, mirror: &MirrorTopic) -> Assessment {
        self.of_stopped(mirror).unwrap_or_else(|| {
            let mut assessed = self.of_running(mirror, mirror.is_landing());
            self.add_upstream_of_mirror(&mut assessed, mirror);
            self.with_cut_of_link(assessed, mirror).with_causes(self.facts.link)
        })
    }

    /// Assesses one mirror of a stop with the verdict `cut`. `lands` is true if that stop lands on the link's cut.
    pub fn of_mirror_in_stop(&self, mirror: &MirrorTopic, lands: bool, cut: Option<Cut>) -> Assessment {
        self.of_stopped(mirror).unwrap_or_else(|| {
            let mut assessed = self.of_running(mirror, lands);
            self.add_upstream_of_mirror(&mut assessed, mirror);
            assessed.schemas = self.facts.schema_row(1);
            let needs_cut = self.facts.link.needs_cut(mirror);
            assessed.with_cut(cut.filter(|_| needs_cut), None).with_causes(self.facts.link)
        })
    }

    /// Returns the message of the first error that keeps the records of a running mirror from arriving.
    pub fn mirror_error(&self, mirror: &MirrorTopic) -> Option<String> {
        let own = checks::of_running(self.facts, mirror).into_iter().map(without_own_topic);
        let of_cut = self.concerning(mirror).filter(|finding| finding.concern == Concern::Cut);
        own.chain(of_cut.cloned()).find(is_error).map(|finding| finding.message())
    }

    /// Returns the message of the first error that lowers the link's health and belongs to none of its mirrors.
    pub fn link_error(&self) -> Option<String> {
        let is_mirroring = self.facts.link.mirrors.values().any(|mirror| completed_stop(mirror).is_none());
        self.on_link(is_mirroring).find(|finding| is_error(finding)).map(Finding::message)
    }

    /// Returns the report of a link that fills this link's source.
    pub(super) fn upstream(&self, link: &'a Link) -> Self {
        let facts = Facts { link, ..self.facts };
        let mut known = self.checked.upstream.borrow_mut();
        let checked = known.entry(link.id.clone()).or_insert_with(|| facts.report().checked);
        Self { facts, checked: checked.clone() }
    }

    fn on_link(&self, is_mirroring: bool) -> impl Iterator<Item = &Finding> {
        let shown = self.checked.findings.iter().filter(move |(span, _)| span.is_on_link(is_mirroring));
        shown.map(|(_, finding)| finding)
    }

    fn concerning(&self, mirror: &MirrorTopic) -> impl Iterator<Item = &Finding> {
        let candidates = self.checked.of_mirrors.iter().map(|index| &self.checked.findings[*index].1);
        candidates.filter(move |finding| finding.concerns(mirror))
    }

    fn of_stopped(&self, mirror: &MirrorTopic) -> Option<Assessment> {
        let assessed = of_stopped_in(self.facts.catalog, self.facts.link, mirror)?;
        Some(Assessment { schemas: self.facts.schema_row(1), ..assessed })
    }

    /// Compares one running mirror with its own source. The findings do not name the mirror's topic.
    pub(super) fn of_running(&self, mirror: &MirrorTopic, lands: bool) -> Assessment {
        if self.facts.link.is_taken() {
            return Assessment::of_taken_link(self.facts.link);
        }
        // A notice about the whole link changes no level, and every row would repeat it.
        let inherited = self
            .concerning(mirror)
            .filter(|finding| finding.concern != Concern::Link || finding.severity() > RiskSeverity::Notice);
        let findings = inherited.map(|finding| finding.as_seen_by(mirror)).collect();
        let mut assessed = self.forecast(findings, &[mirror], lands, false);
        assessed.findings = assessed.findings.into_iter().map(without_own_topic).collect();
        if hides_loss(&assessed.findings) {
            assessed.loss = assessed.loss.at_least();
        }
        assessed
    }

    /// Applies the verdict on the link's cut to a mirror. Only the link shows the cut, because no mirror lands on it alone.
    pub(super) fn with_cut_of_link(&self, assessed: Assessment, mirror: &MirrorTopic) -> Assessment {
        let link = self.facts.link;
        if !link.needs_cut(mirror) {
            return assessed;
        }
        let cut = self.checked.cut.get_or_init(|| {
            let findings = Vec::from_iter(self.on_link(true).cloned());
            cut::of_link(self.facts, &findings, true).filter(|_| !link.is_taken())
        });
        Assessment { cut: None, ..assessed.with_cut(cut.clone(), None) }
    }

    fn of_selection(&self, mirrors: &[&MirrorTopic], kind: StopKind) -> Assessment {
        let mut assessed = self.of_mirrors(mirrors, kind);
        self.add_upstream(&mut assessed, mirrors);
        assessed
    }

    /// Compares mirrors with their own sources.
    pub(super) fn of_mirrors(&self, mirrors: &[&MirrorTopic], kind: StopKind) -> Assessment {
        let facts @ Facts { catalog, link, .. } = self.facts;
        if link.is_taken() {
            return Assessment::of_taken_link(self.facts.link);
        }
        let is_failover = kind == StopKind::FailOver;
        let lands = is_failover && lands_on_cut(link, mirrors.iter().map(|mirror| &*mirror.name));
        let running =
            Vec::from_iter(mirrors.iter().copied().filter(|mirror| completed_stop(mirror).is_none()));
        let is_mirroring = !running.is_empty();
        let is_whole_link =
            running.len() == link.mirrors.values().filter(|mirror| completed_stop(mirror).is_none()).count();
        // The problems of other topics are named, but they are no loss of the selected mirrors.
        let mut findings = Vec::from_iter(self.on_link(is_mirroring).cloned().map(|finding| {
            let is_own = is_whole_link || finding.concerns_any(&running);
            if is_own { finding } else { finding.elsewhere() }
        }));
        let stops =
            Vec::from_iter(mirrors.iter().filter_map(|mirror| Some((mirror, completed_stop(mirror)?))));
        for (mirror, stop) in &stops {
            findings.extend(checks::of_stopped(facts, mirror, stop, is_mirroring && is_failover));
        }
        let mut assessed = self.forecast(findings, &running, lands, is_whole_link);
        if !is_mirroring {
            // A loss of 0 would read as an all-clear.
            assessed.loss = Loss { ms: None, ..assessed.loss.at_least() };
            assessed.offsets_age_ms = None;
            let kinds = stops.iter().map(|(_, stop)| stop.kind);
            let successor = || catalog.routes().successor(link).map(|other| other.name.to_string());
            assessed.scope = match kinds.max_by_key(|kind| *kind == StopKind::FailOver) {
                Some(kind) => Scope::AllStopped(kind),
                None => successor().map_or(Scope::NoMirrors, Scope::Standby),
            };
        }
        assessed.schemas = facts.schema_row(usize::MAX);
        let concerns_cut = is_whole_link || mirrors.iter().any(|mirror| link.needs_cut(mirror));
        let has_verdict = is_failover && concerns_cut && !matches!(assessed.scope, Scope::Standby(_));
        let cut = if has_verdict { cut::of_link(facts, &assessed.findings, lands) } else { None };
        assessed.with_cut(cut, Some(link)).with_causes(link)
    }

    /// Adds the loss, the own findings and the evidence of running mirrors to the `findings` of their link.
    fn forecast(
        &self,
        mut findings: Vec<Finding>,
        running: &[&MirrorTopic],
        lands: bool,
        is_whole_link: bool,
    ) -> Assessment {
        let facts = self.facts;
        let may_lack_topics = hides_loss(&findings);
        let is_cut_old = findings.iter().any(|finding| finding.kind == ProblemKind::CutOld);
        let mut loss = Loss::NONE;
        for mirror in running {
            let own = checks::of_running(facts, mirror);
            let lag = loss::of_running(facts.link, mirror, facts.snapshot, lands);
            loss = loss.plus(match hides_loss(&own) {
                // A held mirror does not compare itself with the source.
                _ if is_cut_old && cut::holds(mirror) => Loss { ms: None, ..lag.at_least() },
                true => lag.at_least(),
                false => lag,
            });
            findings.extend(own);
        }
        let known = findings.len();
        findings.extend(checks::of_clients(facts, running));
        standbys::adapt_fixes(facts, running, &mut findings);
        let mut aspects =
            Evidence { facts, mirrors: running, findings: &mut findings }.aspects(&loss, is_whole_link);
        let (offsets_age_ms, _) = applications::offsets_age(facts);
        // Ordered offsets wait for the mirrors, so they can be older than the last round.
        if let Some(read_ms) = aspects.offsets.age_ms.as_mut() {
            *read_ms = offsets_age_ms.unwrap_or(0).max(*read_ms);
        }
        if may_lack_topics || hides_loss(&findings[known..]) {
            loss.offsets = None;
        }
        let scope = Scope::Forecast(StopKind::FailOver);
        Assessment { loss, findings, cut: None, schemas: None, aspects: Some(aspects), offsets_age_ms, scope }
    }
}

fn is_error(finding: &Finding) -> bool {
    finding.severity() == RiskSeverity::Error
}

fn without_own_topic(mut finding: Finding) -> Finding {
    if finding.concern == Concern::Mirror {
        finding.topics = Names::default();
    }
    finding
}

/// Assesses what a stop has left in one topic, without its link. Returns `None` until the mirror has stopped.
pub fn of_stopped(mirror: &MirrorTopic) -> Option<Assessment> {
    let findings = mirror::of_stopped(mirror, completed_stop(mirror)?);
    let assessed = Assessment::of_topic(loss::of_stopped(mirror), findings, Scope::StoppedMirror);
    Some(assessed.with_cut(cut::of_stopped(mirror, None), None))
}

/// Works like [`of_stopped`]. The result is not consistent if another topic of the link lacks something.
pub fn of_stopped_in(catalog: &Catalog, link: &Link, mirror: &MirrorTopic) -> Option<Assessment> {
    completed_stop(mirror)?;
    // The catalog has all that a stop has left.
    let facts = Facts { catalog, link, snapshot: &FleetSnapshot::default() };
    let found = checks::of_result(facts, Outcome { stopped: &[mirror], operation: None });
    let findings = found.into_iter().map(without_own_topic).collect();
    let assessed = Assessment::of_topic(loss::of_stopped(mirror), findings, Scope::StoppedMirror);
    Some(assessed.with_cut(cut::of_stopped(mirror, Some(link)), None))
}

/// Assesses what the stop of a whole link has left. `is_partial` is true if more than these mirrors may be affected.
pub fn of_link_stop(
    facts: Facts<'_>,
    operation: &LinkOperation,
    stopped: &[&MirrorTopic],
    is_partial: bool,
) -> Assessment {
    let of_link = checks::of_link(facts).into_iter().filter(|(span, _)| span.is_in_result());
    let mut findings = Vec::from_iter(of_link.map(|(_, finding)| finding));
    findings.extend(checks::of_result(facts, Outcome { stopped, operation: Some(operation) }));
    let hiding = Vec::from_iter(findings.iter().filter(|finding| finding.effect() == Effect::HidesLoss));
    let is_partial = is_partial || hiding.iter().any(|finding| finding.concern != Concern::Mirror);
    let inexact = BTreeSet::from_iter(hiding.iter().flat_map(|finding| &finding.topics.first));
    let mut loss = if is_partial { Loss::NONE.at_least() } else { Loss::NONE };
    for mirror in
        stopped.iter().filter(|mirror| !mirror.is_routinely_deleted() && completed_stop(mirror).is_some())
    {
        let lost = loss::of_stopped(mirror);
        loss = loss.plus(if inexact.contains(&mirror.name) { lost.at_least() } else { lost });
    }
    let cut = cut::result(facts, &findings);
    let schemas = facts.schema_row(usize::MAX);
    let scope = Scope::StoppedLink;
    Assessment { loss, findings, schemas, cut: None, aspects: None, offsets_age_ms: None, scope }
        .with_cut(cut, Some(facts.link))
}
