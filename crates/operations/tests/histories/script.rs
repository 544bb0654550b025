//! Says when each event is possible, and plays it. The conditions are those that the manual puts on an operator.

use catalog::{Link, MirrorStatus};

use crate::events::{Edge, Event, Group, Kind, Reader, Rule, Site, Stream, Topic, Via};
use crate::fleet::{destination, running, source};
use crate::judge::Played;
use crate::world::{Phase, Place, World};

impl World {
    pub fn play(&mut self, event: Event) -> Played {
        if !self.is_possible(event) {
            return Ok(());
        }
        self.note(|| format!("{event:?}"));
        // Records, offsets and ACLs may lag at a failover, but it would not follow a topic that no round has seen.
        let is_hasty = self.has_settled_topics && matches!(event, Event::Drill(..) | Event::Failover(_));
        if let Some(via) = event.stopped_link() {
            if is_hasty {
                self.run_acl_syncs_without(via.0)?
            } else {
                self.settle_acls()?
            }
            if !self.is_possible(event) {
                return Ok(());
            }
        }
        let link = |via| self.link_via(via).expect("a possible event");
        match event {
            Event::Create(stream) => self.create(stream),
            Event::Prepare(stream, site) => self.prepare(stream, site),
            Event::Reserve(stream, site) => self.reserve(stream, site),
            Event::Produce(stream, partition) => self.produce(stream, partition),
            Event::Consume(group) => self.consume(group)?,
            Event::Reset(group) => self.reset(group)?,
            Event::Configure(group) => self.configure(group),
            Event::Grant(rule) => self.grant(rule)?,
            Event::Revoke(rule) => self.revoke(rule)?,
            Event::SelectLate => {
                self.selects_late = true;
                self.update_links()?;
            }
            Event::ToggleNew => {
                self.excludes_new ^= true;
                self.update_links()?;
            }
            Event::SkipHistory => self.skips_history = true,
            Event::ChooseBlocks => self.chooses_blocks = true,
            Event::Forgotten(stream) => {
                self.settle_acls()?;
                self.write_to_former_homes(stream)?;
            }
            Event::StrayWrite(via) => self.write_to_mirrors(&link(via))?,
            Event::Copy(via) => self.copy(&link(via)),
            Event::SyncAcls(via, requests) => self.sync_access(&link(via).id, requests)?,
            Event::SyncOffsets(via, requests) => self.sync_offsets(&link(via).id, requests)?,
            Event::Settle => self.settle()?,
            Event::Restart => {
                self.fleet.memories.clear();
                self.data.change();
            }
            Event::Trial(via, mishap) => self.try_mishap(via, mishap)?,
            Event::Weeks => self.pass_weeks()?,
            Event::Drill(via, group) => self.drill(&link(via).id, group)?,
            Event::Failover(via) => self.fail_over(&link(via).id)?,
            Event::Recover(via) => self.recover(&link(via).id)?,
            Event::Rebuild => self.rebuild()?,
            Event::Resume => self.resume()?,
            Event::Wave(via, stream, writers) => self.promote(&link(via).id, Some(stream), writers, true)?,
            Event::Switch(via, writers) => self.promote(&link(via).id, None, writers, true)?,
            Event::Migrate(via, writers) => self.promote(&link(via).id, None, writers, false)?,
            Event::Dismantle(via) => self.dismantle(&link(via))?,
            Event::Leave(via) => self.leave(&link(via).id)?,
        }
        self.has_settled_topics &= !event.changes_topics();
        Ok(())
    }

    pub fn is_possible(&self, event: Event) -> bool {
        let is_normal = self.phase == Phase::Normal;
        let is_linked = !self.fleet.catalog.clusters.is_empty();
        let is_live = |stream: Stream| self.homes.get(&stream).is_some_and(|home| self.is_up(home.0));
        let runs = |via: Via| self.link_via(via).is_some_and(|link| self.is_running(&link));
        let may_stop = |via: Via, test: &dyn Fn(&Link) -> bool| {
            is_normal && self.link_via(via).is_some_and(|link| self.is_sound(&link) && test(&link))
        };
        match event {
            _ if self.phase == Phase::Ended => false,
            Event::Create(stream) => {
                self.sites.contains(&stream.0)
                    && !self.homes.contains_key(&stream)
                    && if stream.1 == Topic::New {
                        is_live(Stream(stream.0, Topic::A)) && !self.is_taken_unasked(stream.0)
                    } else {
                        !is_linked
                    }
            }
            Event::Prepare(stream, site) | Event::Reserve(stream, site) => {
                let is_plain =
                    self.edges.iter().any(|edge| (edge.0, edge.1, edge.2) == (stream.0, site, Kind::Plain));
                !is_linked && is_plain && is_live(stream) && !self[site].topics.contains_key(&*stream.name())
            }
            Event::Produce(stream, _) => is_live(stream),
            // A new group takes an id that has no configs yet. No link can know of that group before it starts.
            Event::Consume(group @ Group(site, Reader::Inbox)) if !self.judge.has_met(group) => {
                self.places_of(group).is_some() && !self.has_config(site, group)
            }
            Event::Consume(group) => self.places_of(group).is_some(),
            // A rewind does not undo a commit that has come back from a mirror.
            Event::Reset(group) => {
                // A visitor has its home at its seat, unless a link syncs its commits back.
                let is_own_reader = matches!(group.1, Reader::Visitor(_))
                    && !self.judge.newcomers.contains(&group)
                    && !self.judge.has_hurried
                    && !self.fleet.catalog.links.values().any(|link| syncs_back(link));
                let is_at_home =
                    |stream: &Stream| is_own_reader || !self.seats.contains_key(&(group, *stream));
                is_normal
                    && !group.is_share_group()
                    && !self.judge.travellers.contains(&group)
                    && self.places_of(group).is_some()
                    && group.streams().iter().all(is_at_home)
            }
            Event::Configure(group) => !is_linked && group.is_share_group() && self.sites.contains(&group.0),
            Event::Grant(rule) => {
                let is_late_distrust = is_linked && matches!(rule, Rule::Distrust(..));
                !self.judge.rules.contains_key(&rule)
                    && self.may_change(rule)
                    && (is_normal || !self.judge.revoked.contains(&rule))
                    && !is_late_distrust
                    && !self.is_denied(rule)
            }
            Event::Revoke(rule) => self.judge.rules.contains_key(&rule) && self.may_change(rule),
            Event::SelectLate => !self.selects_late,
            Event::StrayWrite(via)
            | Event::Copy(via)
            | Event::SyncAcls(via, _)
            | Event::SyncOffsets(via, _) => runs(via),
            Event::ChooseBlocks => true,
            Event::Forgotten(stream) => is_live(stream) && !self.judge.former_homes.is_empty(),
            Event::Settle | Event::Restart | Event::Weeks | Event::SkipHistory => true,
            // A way back that selects such a topic takes it, like any other new topic.
            Event::ToggleNew => !self.judge.has_unasked_resident,
            Event::Trial(via, mishap) => may_stop(via, &|link| self.may_strike(via, link, mishap)),
            Event::Drill(via, _) => may_stop(via, &|_| true),
            Event::Failover(via) => may_stop(via, &|link| self.can_reverse(link) || syncs_back(link)),
            Event::Recover(via) => may_stop(via, &|link| {
                let is_only = |other: &Link| other.id == link.id || other.mirrors.is_empty();
                matches!(self.edges[..], [Edge(_, _, Kind::Plain)])
                    && self.former_fleet.is_none()
                    && self.can_reverse(link)
                    && self.fleet.catalog.links.values().all(|other| is_only(other))
            }),
            Event::Rebuild => self.replacement().is_some(),
            Event::Resume => !is_normal,
            Event::Wave(via, stream, _) => may_stop(via, &|link| {
                let is_near = |topic| {
                    let home = self.homes.get(&Stream(stream.0, topic));
                    home.is_none_or(|home| home.0 == via.0 || home.0 == via.1)
                };
                link.prefix().is_empty()
                    && link.mirrors.contains_key(&*stream.name())
                    && stream.1 != Topic::Audit
                    && !self.is_stopped_mirror(link, &stream.name())
                    && self.homes.get(&stream).is_some_and(|home| home.0 == via.0)
                    && [Topic::A, Topic::B].into_iter().all(is_near)
            }),
            Event::Switch(via, _) => may_stop(via, &|link| self.can_reverse(link)),
            Event::Migrate(via, _) => {
                may_stop(via, &|link| self.leaves_homes(link) && self.is_operators(link))
            }
            Event::Dismantle(via) => {
                is_normal
                    && self.link_via(via).is_some_and(|link| {
                        link.operations.latest.as_ref().is_some_and(|latest| latest.back.is_none())
                            && link.mirrors.values().all(|mirror| mirror.status == MirrorStatus::Stopped)
                    })
            }
            Event::Leave(via) => may_stop(via, &|_| true),
        }
    }

    /// Operators change a rule in a cluster that is up.
    fn may_change(&self, rule: Rule) -> bool {
        match rule {
            Rule::Distrust(site, stream) if site == stream.0 => false,
            _ => match rule.stream() {
                Some(stream) => self.homes.get(&stream).is_some_and(|home| self.is_up(home.0)),
                None => self.sites.contains(&rule.owner()) && self.is_up(rule.owner()),
            },
        }
    }

    /// Returns true if the link has mirrors, and each of them follows its stream's home.
    pub fn is_sound(&self, link: &Link) -> bool {
        let is_fed = |topic: &std::sync::Arc<str>| self.is_fed(&Place(destination(link), topic.clone()));
        !link.mirrors.is_empty()
            && running(link).len() == link.mirrors.len()
            && link.mirrors.keys().all(is_fed)
    }

    /// Returns true if the clients of all topics use the link's source, and could keep the topics' names.
    fn leaves_homes(&self, link: &Link) -> bool {
        link.prefix().is_empty()
            && link.mirrors.values().all(|mirror| {
                let place = Place(source(link), mirror.source_topic.clone());
                self.homes.get(&self.log(&place).stream) == Some(&place)
            })
    }

    /// A source topic that is still listed as the stopped mirror of a migration cannot become a mirror.
    fn can_reverse(&self, link: &Link) -> bool {
        self.leaves_homes(link) && !link.mirrors.keys().any(|topic| self.is_stopped_mirror(link, topic))
    }

    fn is_stopped_mirror(&self, link: &Link, source_topic: &str) -> bool {
        self.fleet.catalog.routes().mirrors_at(&link.source_cluster_id, source_topic).next().is_some()
    }

    /// Returns true if the way back of other applications would take a new topic of this owner, and no plan could ask before.
    /// The clusters then look exactly as if those applications had created it. In an outage, the failback's plan asks.
    fn is_taken_unasked(&self, owner: Site) -> bool {
        let Place(site, _) = self.homes[&Stream(owner, Topic::A)];
        let asking = match &self.phase {
            Phase::Outage(id, down)
                if self.link(id).prefix().is_empty() && destination(&self.link(id)) == site =>
            {
                let residents = self.judge.residents.get(&(site, *down));
                let mut ways_back =
                    self.fleet.catalog.links.values().filter(|link| link.homes.way_back.is_some());
                let is_running = ways_back.any(|back| {
                    (source(back), destination(back)) == (site, *down) && !back.mirrors.is_empty()
                });
                residents
                    .is_some_and(|streams| !is_running && streams.contains(&Stream(owner, Topic::A)))
                    .then_some(*down)
            }
            _ => None,
        };
        let is_guest = |stream: Stream| ![owner, site].contains(&stream.0) && Some(stream.0) != asking;
        // Clients that have moved on to a further cluster still have their way back through this one.
        let carries_guests = |link: &Link| {
            let mut originals =
                link.mirrors.values().filter_map(|mirror| self[site].topics.get(&mirror.source_topic));
            source(link) == site && !self.is_operators(link) && originals.any(|log| is_guest(log.stream))
        };
        self.homes.iter().any(|(stream, home)| home.0 == site && is_guest(*stream))
            || self.fleet.catalog.links.values().any(|link| carries_guests(link))
    }

    /// Returns true if the cluster already has a DENY that would leave the grant without effect.
    pub fn is_denied(&self, rule: Rule) -> bool {
        let Rule::Read(stream) = rule else { return false };
        let mut denies = self
            .judge
            .rules
            .iter()
            .filter(|(other, _)| matches!(other, Rule::Distrust(_, denied) if *denied == stream));
        denies.any(|(_, deny)| self[stream.0].acls.contains(&deny.acl))
    }

    /// Returns the places at which the group reads, if it can run now.
    pub fn places_of(&self, group: Group) -> Option<Vec<Place>> {
        if group.1 == Reader::Late && !self.selects_late {
            return None;
        }
        let place = |stream: Stream| match (self.seats.get(&(group, stream)), group.1) {
            // A group that has followed a failover reads a stopped mirror.
            (Some(seat), Reader::Job) => Some(seat.clone()),
            // Only a wave makes the reverse link carry a shared group's commits.
            (Some(_), Reader::Shared) if !self.judge.carried.contains(&group) => None,
            (Some(seat), _) => self.is_fed(seat).then(|| seat.clone()),
            (None, Reader::Visitor(host)) => {
                let copies =
                    self[group.0].topics.iter().filter(|(_, log)| log.stream == stream && host != group.0);
                copies.map(|(name, _)| Place(group.0, name.clone())).find(|place| self.is_fed(place))
            }
            (None, _) => self.homes.get(&stream).filter(|home| self.is_up(home.0)).cloned(),
        };
        // The manual keeps the readers of a restored topic stopped until they have their offsets back.
        let has_offsets = |Place(site, topic): &Place| {
            let mut pending = self.fleet.catalog.restored_offsets.iter();
            !pending.any(|(key, groups)| {
                key.topic == *topic
                    && destination(&self.link(&key.link)) == *site
                    && groups.contains_key(&group.id())
            })
        };
        group.streams().into_iter().map(|stream| place(stream).filter(has_offsets)).collect()
    }
}

fn syncs_back(link: &Link) -> bool {
    settings::link_keys::OFFSET_SYNC_BACK_ENABLE.is_enabled(&link.configs)
}
