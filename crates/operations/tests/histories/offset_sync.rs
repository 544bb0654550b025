//! Plays the offset sync. `offset-rules` decides, and this module reads the clusters and makes the changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use catalog::{Action, Link, LinkId, MirrorTopic};
use kafka::api::fetch::TopicPartition;
use kafka::api::groups::{GroupOffset, GroupOffsets, RETENTION_MS};
use offset_rules::arrivals::{Arrivals, Spares};
use offset_rules::back::{BackSyncStep, Position, may_write_source};
use offset_rules::follow::Follower;
use offset_rules::ledger::{CommitResult, Ledger};
use offset_rules::plan::{self, CommitPlan, Limits, MirrorRange, Rules};
use offset_rules::restored::{self, RestoreStep};
use offset_rules::settings::OffsetSettings;
use offset_rules::share::{self, GroupProgress, Progress, ShareGroup};

use crate::cluster::{Cluster, PARTITIONS, partition};
use crate::events::Requests;
use crate::fleet::{Memory, destination, running, source};
use crate::judge::Played;
use crate::world::World;

const FIVE_WEEKS: Duration = Duration::from_secs(35 * 24 * 3_600);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Occasion {
    Round(Requests),
    /// The round commits the unchanged positions too.
    Renewal,
    /// The mirrors of a promotion are fenced.
    Final,
}

/// One pass over some mirrors of a link.
struct Pass<'a> {
    link: &'a Link,
    settings: OffsetSettings,
    mirrors: &'a [Arc<MirrorTopic>],
    /// The mirror partition of each source partition.
    ranges: BTreeMap<TopicPartition, Vec<MirrorRange>>,
    ledger: Ledger,
    arrivals: Arrivals,
    occasion: Occasion,
}

impl World {
    pub fn sync_offsets(&mut self, id: &LinkId, requests: Requests) -> Played {
        let link = self.link(id);
        // A round that follows no copy must not hide the records that are still to be copied.
        let mirrors = self.copying(&link);
        let (from, to) = (&self[source(&link)].topics, &self[destination(&link)].topics);
        let has_lag =
            mirrors.iter().any(|mirror| from[&mirror.source_topic].size() != to[&mirror.name].size());
        if requests == Requests::Answered && !has_lag {
            self.data.begin_round(id);
        }
        self.has_doubt |= requests != Requests::Answered;
        self.sync_offsets_of(&link, &mirrors, Occasion::Round(requests))
    }

    fn copying(&self, link: &Link) -> Vec<Arc<MirrorTopic>> {
        running(link).into_iter().filter(|mirror| self.can_copy(link, mirror)).collect()
    }

    /// The links run all the time, so they renew their positions before any of them expires.
    pub fn pass_weeks(&mut self) -> Played {
        self.settle()?;
        self.now += FIVE_WEEKS;
        self.now_ms += FIVE_WEEKS.as_millis() as i64;
        for link in self.running_links() {
            self.sync_offsets_of(&link, &self.copying(&link), Occasion::Renewal)?;
        }
        let now_ms = self.now_ms;
        for site in self.sites.clone() {
            self[site].expire(now_ms);
        }
        self.data.change();
        self.settle()
    }

    pub fn sync_offsets_of(
        &mut self,
        link: &Link,
        mirrors: &[Arc<MirrorTopic>],
        occasion: Occasion,
    ) -> Played {
        if mirrors.is_empty() {
            return Ok(());
        }
        let Some(settings) = OffsetSettings::of(&link.configs) else { return Ok(()) };
        self.now += Duration::from_secs(1);
        let mut ranges = BTreeMap::new();
        for (mirror, index) in mirrors.iter().flat_map(|mirror| PARTITIONS.map(|index| (mirror, index))) {
            let at = partition(&mirror.name, index);
            let range =
                MirrorRange { log_end: Some(self[destination(link)].end(&at)), start_offset: 0, mirror: at };
            ranges.insert(partition(&mirror.source_topic, index), vec![range]);
        }
        let Memory { ledger, arrivals } = self.fleet.memories.remove(&link.id).unwrap_or_default();
        let mut pass = Pass { link, settings, mirrors, ranges, ledger, arrivals, occasion };
        pass.ledger.open(mirrors);
        if occasion != Occasion::Final {
            self.sync_back(&mut pass);
        }
        self.follow(&mut pass);
        self.follow_share_groups(&mut pass);
        for mirror in mirrors {
            self.restore_offsets(&mut pass, mirror)?;
            pass.ledger.set_watched(&mirror.name);
        }
        let updates = pass.ledger.unsaved(self.now);
        pass.ledger.saved(&updates);
        self.fleet.memories.insert(link.id.clone(), Memory { ledger: pass.ledger, arrivals: pass.arrivals });
        match updates.is_empty() {
            true => Ok(()),
            false => self.apply(Action::SavePositions { link: link.id.clone(), updates }),
        }
    }

    fn sync_back(&mut self, Pass { link, settings, mirrors, ledger, occasion, .. }: &mut Pass<'_>) {
        let (catalog, from, to) = (&self.fleet.catalog, &self[source(link)], &self[destination(link)]);
        let mut commits = Vec::new();
        for (group, offsets) in to.groups.iter().filter(|(group, _)| settings.at_source(group).is_some()) {
            let sends_back = settings.sends_back(catalog, link, group);
            for (at, found) in offsets {
                let Some(mirror) = mirrors.iter().find(|mirror| mirror.name == at.topic) else { continue };
                let record = catalog.saved_position(&link.key(&at.topic), group, at.partition);
                let author = ledger.observe(group, at, found, record, self.now);
                if !sends_back || !may_write_source(catalog, link, mirror) {
                    continue;
                }
                let position = Position {
                    last_synced_back: ledger.last_synced_back(group, at),
                    mirror: at.clone(),
                    original: partition(&mirror.source_topic, at.partition as usize),
                    found: found.clone(),
                    author,
                    awaits_wave: settings.awaits_wave(catalog, link, group),
                };
                let step = position.step(from.position(group, &position.original), (0, to.end(at)));
                if step == BackSyncStep::Confirm || (step == BackSyncStep::Commit && occasion.is_answered()) {
                    ledger.set_synced_back(group, at, found, self.now);
                }
                if step == BackSyncStep::Commit && occasion.takes_effect() {
                    commits.push((
                        group.clone(),
                        [(position.original, GroupOffset::new(found.offset, ""))].into(),
                    ));
                }
            }
        }
        for (group, commit) in commits {
            self.commit(source(link), &group, &commit, Some(RETENTION_MS));
        }
    }

    fn follower<'a>(&'a self, pass: &Pass<'a>) -> Follower<'a> {
        let is_final = pass.occasion == Occasion::Final;
        Follower { catalog: &self.fleet.catalog, link: pass.link, is_final, now: self.now }
    }

    fn follow(&mut self, pass: &mut Pass<'_>) {
        let (link, none) = (pass.link, GroupOffsets::new());
        let rules = Rules { policy: pass.settings.policy, renews: pass.occasion == Occasion::Renewal };
        let mut plans = Vec::new();
        for (group, at_source) in &self[source(link)].groups {
            let targets = plan::targets(at_source, &pass.ranges);
            if !targets.is_empty() && pass.settings.filters.includes(group) {
                let current = self[destination(link)].groups.get(group).unwrap_or(&none);
                let plan = self.follower(pass).plan(&mut pass.ledger, group, &targets, rules, current);
                plans.extend((!plan.commits.is_empty()).then(|| (group.clone(), plan)));
            }
        }
        for (group, plan) in plans {
            if self.send(pass, &group, &plan) {
                self.commit(destination(link), &group, &plan.commits, Some(RETENTION_MS));
            }
        }
    }

    /// Enters the commits into the ledger, and returns true if they take effect.
    fn send(&self, pass: &mut Pass<'_>, group: &str, plan: &CommitPlan) -> bool {
        for (at, position) in plan.commits.iter().filter(|(at, _)| !plan.unclaimed.contains(at)) {
            pass.ledger.on_send(group, at, position, self.now);
            if pass.occasion.is_answered() {
                pass.ledger.on_response(group, at, position, CommitResult::Committed, self.now);
            }
        }
        pass.occasion.takes_effect()
    }

    fn follow_share_groups(&mut self, pass: &mut Pass<'_>) {
        let link = pass.link;
        let (from, to) = (source(link), destination(link));
        let ids = self[from].starts.keys().chain(self[from].share_configs.keys());
        for id in BTreeSet::from_iter(ids.filter(|id| pass.settings.filters.includes(id)).cloned()) {
            let at_source = progress(&self[from], &id, |at| pass.ranges.contains_key(at));
            if !at_source.is_empty() {
                let is_mirrored =
                    |at: &TopicPartition| pass.mirrors.iter().any(|mirror| mirror.name == at.topic);
                let at_destination = &progress(&self[to], &id, is_mirrored);
                let configs = self[from].share_configs.get(&id).cloned().unwrap_or_default();
                let group =
                    ShareGroup { id: &id, at_source: &at_source, at_destination, configs: Some(&configs) };
                let (follower, policy) = (self.follower(pass), pass.settings.policy);
                let plan = group.plan(follower, &mut pass.ledger, policy, &pass.ranges, &Limits::new());
                if self.send(pass, &id, &plan.starts) {
                    self.set_starts(to, &id, &plan.starts.commits);
                }
                self.copy_configs(pass, &id, Spares::of_started(&self.fleet.catalog, link));
            } else if [from, to].iter().all(|site| !self[*site].starts.contains_key(&id)) {
                self.copy_configs(pass, &id, Spares::Everything);
            }
        }
    }

    fn copy_configs(&mut self, pass: &mut Pass<'_>, id: &str, spares: Spares) {
        let (link, to) = (pass.link, destination(pass.link));
        let [wanted, current] =
            [source(link), to].map(|site| self[site].share_configs.get(id).cloned().unwrap_or_default());
        pass.arrivals.observe(id, &wanted, &current);
        let can_return = wanted != current && share::can_return(&self.fleet.catalog, link);
        let mut changes = share::config_changes(&wanted, &current, can_return).unwrap_or_default();
        pass.arrivals.withhold(id, &current, spares, &mut changes);
        for (&key, value) in &changes {
            self.note(|| format!("  {to:?} sets {key} of {id} to {value:?}"));
            let configs = self[to].share_configs.entry(id.to_owned()).or_default();
            match value {
                Some(value) => configs.insert(key.to_owned(), value.clone()),
                None => configs.remove(key),
            };
            self.data.change();
        }
        if !changes.is_empty() {
            pass.arrivals.on_written(id, &current, changes);
        }
    }

    /// Commits the offsets that a restore has saved, unless the source has them.
    fn restore_offsets(&mut self, pass: &mut Pass<'_>, mirror: &MirrorTopic) -> Played {
        let (link, key) = (pass.link, pass.link.key(&mirror.name));
        let Some(saved) = self.fleet.catalog.restored_offsets.get(&key).cloned() else { return Ok(()) };
        let mut offsets = Vec::new();
        for (group, (&index, saved)) in
            saved.iter().flat_map(|(group, of)| of.iter().map(move |one| (group, one)))
        {
            let [at, original] =
                [&mirror.name, &mirror.source_topic].map(|topic| partition(topic, index as usize));
            let is_synced = pass.settings.at_source(group).is_some()
                && self[source(link)].position(group, &original).is_some();
            let to = &self[destination(link)];
            match restored::next_step(saved, to.position(group, &at).map(|found| found.offset), is_synced) {
                RestoreStep::Done => offsets.push((group.clone(), index)),
                RestoreStep::Commit if to.end(&at) >= saved.offset => {
                    let position = GroupOffset::new(saved.offset, &saved.metadata);
                    pass.ledger.set_restored(group, &at, &position, self.now);
                    self.commit(destination(link), group, &[(at, position)].into(), Some(RETENTION_MS));
                }
                RestoreStep::Commit | RestoreStep::Wait => {}
            }
        }
        self.apply(Action::OffsetsRestored {
            mirror: key,
            producer: mirror.producer.expect("set up"),
            offsets,
        })
    }
}

impl Occasion {
    fn is_answered(self) -> bool {
        !matches!(self, Self::Round(Requests::Lost | Requests::Unanswered))
    }

    fn takes_effect(self) -> bool {
        self != Self::Round(Requests::Lost)
    }
}

/// The brokers store a share group's start as soon as it has finished a record.
fn progress(cluster: &Cluster, group: &str, is_wanted: impl Fn(&TopicPartition) -> bool) -> GroupProgress {
    let starts = cluster.starts.get(group).into_iter().flatten().filter(|(at, _)| is_wanted(at));
    let of = |(at, start): (&TopicPartition, &GroupOffset)| {
        let end = cluster.end(at);
        (at.clone(), Some(Progress::new(start.offset, Some(end - start.offset), end)))
    };
    starts.map(of).collect()
}
