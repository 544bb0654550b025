//! Holds mirrors, seals cuts, and lands a failover on the last cut (ADR 26).

use std::collections::BTreeMap;
use std::sync::Arc;

use super::ApplyResult;
use super::events::Cause;
use crate::cuts::{CutStep, Hold, MirrorCut, Seal, Verdict};
use crate::model::{Catalog, Link, LinkId, MirrorKey, MirrorTopic, ProducerIdentity};
use crate::ordering::{Membership, MembershipUpdate};
use crate::transactions::Transactions;
use crate::{Action, CommandError, Outcome};

impl Catalog {
    pub(super) fn advance_cuts(&mut self, id: &LinkId, term: u64, step: CutStep) -> ApplyResult {
        let link = self.link_mut(id)?;
        let is_allowed = match &step {
            CutStep::Begin | CutStep::Forget(_) => true,
            CutStep::Seal(seal) | CutStep::SealWithOutcomes { seal, .. } => seal.round > link.cuts.round,
            _ => link.is_transactional(),
        };
        if term != link.cuts.term || link.is_landing() || !is_allowed {
            return Err(CommandError::Stale(format!("the cut of link '{}'", link.name)));
        }
        match step {
            CutStep::Begin => link.end_term(),
            CutStep::Reserve(topics) => link.cuts.staging_topics.extend(topics),
            CutStep::Hold(holds) => {
                holds.into_iter().for_each(|hold| link.hold(hold));
                link.end_term();
            }
            CutStep::Seal(seal) => link.seal(seal),
            CutStep::SealWithOutcomes { seal, outcomes, obstacle } => {
                link.seal(seal);
                link.cuts.obstacle = obstacle;
                for (topic, outcomes) in outcomes {
                    if let Some(mirror) = link.mirrors.get_mut(&topic)
                        && mirror.cut.staging_topic.is_some()
                    {
                        Arc::make_mut(mirror).cut_outcomes = outcomes;
                    }
                }
            }
            CutStep::Release { topics, reason } => {
                for mirror in link.held_mut().filter(|mirror| topics.contains(&mirror.name)) {
                    mirror.release();
                    mirror.end_wait();
                }
                link.cuts.obstacle = Some(reason);
                link.end_term();
            }
            CutStep::Forget(topics) => link.cuts.staging_topics.retain(|topic| !topics.contains(topic)),
            CutStep::Obstacle(reason) => link.cuts.obstacle = Some(reason),
            CutStep::Enlist(topics) => {
                topics.iter().for_each(|topic| _ = link.record_transactions(topic));
                link.end_term();
            }
            CutStep::Admit(reason) => {
                let waiting = link.mirrors.values_mut().filter(|mirror| mirror.awaits_hold());
                waiting.for_each(|mirror| Arc::make_mut(mirror).end_wait());
                link.cuts.obstacle = Some(reason);
            }
            CutStep::Unchecked(topic) => link.transactions.unchecked = topic,
            CutStep::Join(companions) => link.transactions.companions = companions,
        }
        Ok(Outcome::Done)
    }

    pub(super) fn record_transactions(&mut self, key: &MirrorKey, producer: ProducerIdentity) -> ApplyResult {
        self.mirror_with_producer(key, producer)?;
        let link = self.link_mut(&key.link)?;
        if !link.record_transactions(&key.topic) {
            return Ok(Outcome::Unchanged);
        }
        // The term may have relied on this mirror to have no transactions.
        link.end_term();
        Ok(Outcome::Done)
    }

    /// Fails over all mirrors of a transactional link. Those that are part of its cut are not fenced yet.
    pub(super) fn land_on_cut(&mut self, id: &LinkId, cause: &Cause) -> ApplyResult {
        let defect = self.defect_of(id);
        let link = self.link_mut(id)?;
        if !link.uses_cut() || link.is_landing() {
            return Ok(Outcome::Unchanged);
        }
        link.end_term();
        let before = link.clone();
        // The failover of a link deletes the mirrors that are not set up, so this defect may not show later.
        link.cuts.obstacle.clone_from(&defect);
        if link.has_cut() {
            // The cut's offsets do not wait for a mirror outside it.
            let outside = link
                .staged_mirrors()
                .filter(|mirror| link.needs_cut(mirror))
                .filter(|mirror| mirror.cut.sealed.is_none() && mirror.ordering.holds_offsets());
            link.update_memberships(
                outside.map(|mirror| MembershipUpdate::of(mirror, Membership::Outside)).collect(),
            );
        }
        for old in before.mirrors.values().filter(|mirror| mirror.producer.is_some() && !mirror.is_fenced()) {
            let key = before.key(&old.name);
            self.apply_part(Action::FailOverMirror { mirror: key.clone() }, cause)?;
            let mirror = self.mirror_mut(&key)?;
            match mirror.stop.as_mut() {
                Some(stop) if old.cut.sealed.is_some() => {
                    stop.fenced_at_ms = None;
                    mirror.cut = old.cut.clone();
                    mirror.cut_outcomes = old.cut_outcomes.clone();
                }
                _ if before.needs_cut(old) => mirror.cut.verdict = defect.clone().map(Verdict::Inconsistent),
                _ => {}
            }
        }
        Ok(Outcome::Done)
    }

    fn defect_of(&self, id: &LinkId) -> Option<Arc<str>> {
        self.cut_defect(self.links.get(id)?).map(Into::into)
    }

    pub(super) fn mirror_landed(
        &mut self,
        key: &MirrorKey,
        producer: ProducerIdentity,
        problem: Option<Arc<str>>,
        at_ms: i64,
    ) -> ApplyResult {
        let as_of_ms = self.link_mut(&key.link)?.cuts.as_of_ms;
        let mirror = self.mirror_with_producer(key, producer)?;
        if !mirror.is_landing() || mirror.cut.verdict.is_some() {
            return Ok(Outcome::Unchanged);
        }
        mirror.cut.verdict = Some(problem.map_or(Verdict::Consistent { as_of_ms }, Verdict::Inconsistent));
        let link = self.link_mut(&key.link)?;
        // The results mostly arrive in the order of the names, so a search that starts here ends at the next mirror.
        let has_all_results = link
            .mirrors
            .range(key.topic.clone()..)
            .chain(link.mirrors.range(..key.topic.clone()))
            .all(|(_, mirror)| mirror.cut.staging_topic.is_none() || mirror.cut.verdict.is_some());
        if has_all_results {
            let reported = link.held_mirrors().find_map(|mirror| match &mirror.cut.verdict {
                Some(Verdict::Inconsistent(reason)) => Some(reason.clone()),
                _ => None,
            });
            let defect = reported.or(link.cuts.obstacle.clone()).or_else(|| self.defect_of(&key.link));
            self.link_mut(&key.link)?
                .end_landing(&defect.map_or(Verdict::Consistent { as_of_ms }, Verdict::Inconsistent), at_ms);
        }
        Ok(Outcome::Done)
    }
}

impl Link {
    fn held_mut(&mut self) -> impl Iterator<Item = &mut MirrorTopic> {
        self.mirrors.values_mut().filter(|mirror| mirror.cut.staging_topic.is_some()).map(Arc::make_mut)
    }

    fn end_term(&mut self) {
        self.cuts.term += 1;
        self.cuts.round = 0;
    }

    fn hold(&mut self, Hold { topic, producer, partitions, staging_topic }: Hold) {
        if let Some(mirror) = self.mirrors.get_mut(&topic)
            && mirror.may_be_held()
            && (mirror.producer, mirror.partitions.len()) == (producer, partitions as usize)
        {
            Arc::make_mut(mirror).cut.staging_topic = Some(staging_topic);
        }
    }

    fn seal(&mut self, Seal { round, as_of_ms, uncovered, changed }: Seal) {
        for (topic, sealed) in changed {
            if let Some(mirror) =
                self.mirrors.get_mut(&topic).filter(|mirror| mirror.cut.staging_topic.is_some())
            {
                let mirror = Arc::make_mut(mirror);
                mirror.cut.sealed = Some(sealed);
                mirror.end_wait();
            }
        }
        let cuts = &mut self.cuts;
        cuts.round = round;
        cuts.as_of_ms = as_of_ms;
        cuts.uncovered = uncovered;
        cuts.has_outdated_scope = false;
        cuts.obstacle = None;
    }

    fn end_landing(&mut self, verdict: &Verdict, at_ms: i64) {
        for mirror in self.held_mut() {
            mirror.cut.staging_topic = None;
            mirror.cut_outcomes.clear();
            mirror.cut.verdict = Some(verdict.clone());
            mirror.stop.iter_mut().for_each(|stop| stop.fenced_at_ms = Some(at_ms));
        }
        self.forget_defects();
    }

    fn forget_defects(&mut self) {
        (self.cuts.obstacle, self.cuts.uncovered, self.transactions.unchecked) = Default::default();
    }

    /// Withdraws the verdict of all mirrors that landed with this one, if its fence has found another end.
    pub(super) fn check_landed_ends(&mut self, topic: &str) {
        let Some(mirror) = self.mirrors.get(topic).cloned() else { return };
        let (Some(Verdict::Consistent { .. }), Some(stop)) = (&mirror.cut.verdict, &mirror.stop) else {
            return;
        };
        let Some(reason) = stop.ends.iter().enumerate().find_map(|(index, ends)| {
            let found = ends.records_end;
            let end = mirror.sealed_partition(index)?.end;
            (found != end).then(|| format!("{topic}[{index}] ends at offset {found}, and the cut at {end}"))
        }) else {
            return;
        };
        for other in self.mirrors.values_mut().filter(|other| other.cut.verdict == mirror.cut.verdict) {
            Arc::make_mut(other).cut.verdict = Some(Verdict::Inconsistent(reason.as_str().into()));
        }
    }

    pub(super) fn before_removal(&mut self, topic: &str) {
        if !self.tracks_transactions() || self.mirrors.get(topic).is_some_and(|mirror| self.stages(mirror)) {
            self.change_scope();
        }
    }

    /// Only a new term can tell whether transactions involve a topic or a group that the link has dropped.
    fn change_scope(&mut self) {
        if self.uses_cut() {
            self.cuts.has_outdated_scope = true;
            self.end_term();
        }
    }

    /// Gives up the cut if these new configs no longer ask for one, and notes a change of the groups.
    pub(super) fn prepare_cuts(&mut self, configs: &BTreeMap<String, String>, at_ms: i64) {
        if !self.is_transactional() {
            return;
        }
        if !Self::is_transactional_by(configs) {
            if self.is_landing() {
                let reason = format!("{} was changed during the failover", Self::CONSISTENCY_KEY);
                self.end_landing(&Verdict::Inconsistent(reason.into()), at_ms);
            }
            self.held_mut().for_each(MirrorTopic::release);
            self.forget_defects();
            self.end_term();
        } else if [Self::OFFSET_SYNC_KEY, Self::GROUP_FILTERS_KEY]
            .iter()
            .any(|key| self.configs.get(*key) != configs.get(*key))
        {
            self.change_scope();
        }
    }
}

impl MirrorTopic {
    fn end_wait(&mut self) {
        if self.transactions == Transactions::Awaited {
            self.transactions = Transactions::Copied;
        }
    }

    /// Takes the mirror out of its link's cut.
    pub(super) fn release(&mut self) {
        self.cut = MirrorCut::default();
        self.cut_outcomes.clear();
    }
}
