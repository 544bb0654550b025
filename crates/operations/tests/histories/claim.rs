//! Tests what PROTECTED claims. A copy of the world loses the link's source and fails over. Every client must then get in
//! as before and skip nothing, and the loss must be the stated one. Conversely, a tidy link at rest must be PROTECTED.

use std::collections::BTreeSet;
use std::sync::Arc;

use access_rules::after_move::{self, Logins};
use api_model::{ProtectionLevel, RiskSeverity};
use assessment::protection::{Assessment, Facts, Finding};
use assessment::snapshot::FleetSnapshot;
use catalog::link_operation::{OperationKind, OperationRequest};
use catalog::stop::StopKind;
use catalog::whereabouts::{Side, Sighting};
use catalog::{Action, Command, Link, LinkId};
use data_path::status::readings::Check;
use kafka::api::acls::{Acl, Permission, ResourceType};
use operations::views::link_operation::OperationPlan;

use crate::events::{Group, Reader, Rule, Stream};
use crate::fleet::{destination, running};
use crate::judge::{Fault, Made, Played};
use crate::world::{Phase, Place, World};

/// Whether a link that has settled must be PROTECTED if its history is tidy.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Rest {
    Undisturbed,
    AfterMishap,
}

impl World {
    /// Judges the settled links, unless nothing has changed since the last time.
    pub fn judge_claims_at_rest(&mut self) -> Played {
        let (versions, links) = (self.versions(), self.running_links());
        let judged = std::mem::replace(&mut self.claims_judged_at, versions);
        if judged.0 != versions.0 {
            links.iter().try_for_each(|link| self.compare_access(link))?;
        }
        if judged == versions { Ok(()) } else { self.judge_claims(&links, Rest::Undisturbed) }
    }

    /// Records who would be refused after a move. No round reads that record, so it changes no input.
    pub fn compare_access(&mut self, link: &Link) -> Played {
        if running(link).is_empty() {
            return Ok(());
        }
        let catalog = &self.fleet.catalog;
        let verdict = after_move::judge(catalog, link, &self.acl_lists(link), &Logins::default());
        let Some(action) = verdict.command(link) else { return Ok(()) };
        let outcome = self.fleet.catalog.apply(Command { at_ms: self.now_ms, action });
        outcome.map(drop).map_err(|error| Fault::Refused(error.to_string()))
    }

    /// The tasks of the links must have seen the last change, because the product allows them some seconds for that.
    pub fn judge_claims(&mut self, links: &[Arc<Link>], rest: Rest) -> Played {
        let links = Vec::from_iter(links.iter().filter(|link| !running(link).is_empty()));
        if links.is_empty() {
            return Ok(());
        }
        let mut copy = self.clone();
        copy.trace = None;
        copy.go_on_working()?;
        let snapshot = &copy.snapshot_with_readings();
        for id in links.iter().map(|link| &link.id) {
            let link = &copy.link(id);
            let facts = Facts { catalog: &copy.fleet.catalog, link, snapshot };
            let assess = |link: &Link| Facts { catalog: facts.catalog, link, snapshot }.of_link();
            let assessed = assess(link);
            if assessed.level() == ProtectionLevel::Protected {
                self.note(|| format!("  {} is PROTECTED", link.name));
                let played = copy.clone().fail_over_as_claimed(facts);
                played.map_err(|fault| Fault::FalseClaim(Box::new(fault), link.name.clone()))?;
            } else if rest == Rest::Undisturbed
                && copy.is_sound(link)
                && !copy.excuses(link, &assessed, &assess)
            {
                let risks =
                    alarms(&assessed).map(|finding| format!("{:?}: {}", finding.kind, finding.message()));
                return Err(Fault::NotProtected(risks.collect(), link.name.clone()));
            }
        }
        Ok(())
    }

    /// Gives each stream a record that no link has copied yet, so that no loss is right by being zero.
    fn go_on_working(&mut self) -> Played {
        let live = self.homes.iter().filter(|(_, home)| self.is_up(home.0));
        for stream in Vec::from_iter(live.map(|(stream, _)| *stream)) {
            self.produce(stream, 0);
        }
        let Phase::Drill(id) = self.phase.clone() else { return Ok(()) };
        // The manager of a drilled link sees these records arrive at its source.
        self.sight_clients(&id, Side::Source)
    }

    pub fn sight_clients(&mut self, id: &LinkId, side: Side) -> Played {
        let link = self.link(id);
        let sightings = link.mirrors.values().map(|mirror| Sighting {
            topic: mirror.name.clone(),
            producer: mirror.producer,
            side,
        });
        self.apply(Action::RecordSightings { link: id.clone(), sightings: sightings.collect() })
    }

    /// Adds what the nodes have read. The model has no topic configs, so their check finds nothing.
    fn snapshot_with_readings(&mut self) -> FleetSnapshot {
        for link in self.fleet.catalog.links.values_mut() {
            for mirror in Arc::make_mut(link).mirrors.values_mut() {
                Arc::make_mut(&mut Arc::make_mut(mirror).facts).destination.get_or_insert_default();
            }
        }
        let mut snapshot = self.snapshot();
        for view in snapshot.link_views.values_mut().flat_map(|views| views.values_mut()) {
            view.readings.extend([(Check::GroupProbe, 0), (Check::Acls, 0)]);
        }
        for report in snapshot.mirrors.values_mut().flat_map(|reports| reports.values_mut()) {
            report.readings.extend([(Check::Records, 0), (Check::Offsets, 0), (Check::Configs, 0)]);
        }
        snapshot
    }

    fn fail_over_as_claimed(mut self, facts: Facts<'_>) -> Played {
        let link = facts.link;
        let mut plan = OperationPlan::new(OperationKind::Failover);
        plan.add_stops(facts, StopKind::FailOver);
        let forecast = plan.into_row(facts.catalog, link).protection.and_then(|planned| planned.loss.offsets);
        let places = link.mirrors.keys().map(|topic| Place(destination(link), topic.clone()));
        let mut moved = Vec::from_iter(places.map(|place| (self.log(&place).stream, place)));
        // A stream whose home is lost has no clients, and an empty topic has only a stream's name.
        let is_live = |stream: &Stream| self.homes.get(stream).is_some_and(|home| self.is_up(home.0));
        moved.retain(|(stream, copy)| is_live(stream) && self.log(copy).size() > 0);
        let lost = moved
            .iter()
            .map(|(stream, copy)| self.log(&self.homes[stream]).size() - self.log(copy).size())
            .sum();
        if forecast != Some(lost) {
            return Err(Fault::WrongLoss { forecast, lost });
        }
        let before =
            Vec::from_iter(moved.iter().map(|(stream, _)| self.admitted(*stream, &self.homes[stream])));
        self.run(&link.id, OperationRequest::FailOver)?;
        for ((stream, place), before) in moved.iter().zip(before) {
            if let Some(rule) = before.difference(&self.admitted(*stream, place)).next() {
                return Err(Fault::LostAccess(*rule, place.clone()));
            }
            self.move_home(*stream, place.clone());
        }
        let readers =
            [Reader::Shared, Reader::Job, Reader::Late, Reader::Queue, Reader::Clerk, Reader::Inbox];
        for site in BTreeSet::from_iter(moved.iter().map(|(stream, _)| stream.0)) {
            for group in readers.map(|reader| Group(site, reader)) {
                let has_moved = moved.iter().any(|(stream, _)| group.streams().contains(stream));
                if has_moved && (!group.is_share_group() || self.judge.has_met(group)) {
                    self.consume(group)?;
                }
            }
        }
        Ok(())
    }

    /// Returns the grants of the stream's site whose users the place admits, by whichever ACL.
    fn admitted(&self, stream: Stream, Place(site, topic): &Place) -> BTreeSet<Rule> {
        let admits = |grant: &Acl| {
            let name = if grant.resource_type == ResourceType::Group { &grant.resource_name } else { topic };
            let has = |permission| {
                self[*site].acls.iter().any(|acl| {
                    (acl.permission, acl.operation, acl.resource_type)
                        == (permission, grant.operation, grant.resource_type)
                        && (acl.principal == grant.principal || &*acl.principal == "User:*")
                        && acl.covers(name)
                })
            };
            has(Permission::Allow) && !has(Permission::Deny)
        };
        let is_of_stream = |rule: Rule| match rule {
            Rule::Read(own) | Rule::Write(own) | Rule::Join(own) => own == stream,
            Rule::ReadFamily(site) | Rule::WriteFamily(site) | Rule::ReadAll(site) => site == stream.0,
            _ => false,
        };
        let stays = |made: &Made| self.judge.leaves_behind(stream, &made.acl);
        let rules = self
            .judge
            .rules
            .iter()
            .filter(|(rule, made)| is_of_stream(**rule) && admits(&made.acl) && !stays(made));
        rules.map(|(rule, _)| *rule).collect()
    }
}

pub fn alarms(assessed: &Assessment) -> impl Iterator<Item = &Finding> {
    assessed.findings.iter().filter(|finding| finding.severity() > RiskSeverity::Notice)
}
