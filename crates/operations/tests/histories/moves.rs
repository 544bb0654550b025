//! Plays what operators do with links, and moves the clients as those operators would.

use std::collections::BTreeSet;

use api_model::PromoteLink;
use catalog::events::LinkName;
use catalog::link_operation::OperationRequest;
use catalog::ownership::{LinkOwnership, Takeover};
use catalog::recovery::{LinkRecord, RecordedMirrors};
use catalog::risks::RiskKind;
use catalog::whereabouts::Side;
use catalog::{Action, Command, Link, LinkId};
use operations::actions::rebuilt_cluster;

use crate::cluster::{Cluster, PARTITIONS, partition};
use crate::events::{Group, Reader, Site, Stream, Topic, Writers};
use crate::fleet::{Fleet, destination, source};
use crate::judge::{Played, tester};
use crate::world::{Phase, Place, World};

impl World {
    /// Returns each of the link's mirrors with its stream.
    fn copies(&self, link: &Link) -> Vec<(Stream, Place)> {
        let places = link.mirrors.keys().map(|topic| Place(destination(link), topic.clone()));
        places.map(|place| (self.log(&place).stream, place)).collect()
    }

    /// The test makes only the records, the commits and the grant that no link would carry onwards.
    pub fn drill(&mut self, id: &LinkId, group: Group) -> Played {
        let link = self.link(id);
        // A group that a wave has left behind works on these mirrors, and the stop does not wait for its commits.
        let mut uncarried = Vec::new();
        for ((group, _), Place(site, topic)) in self.seats.iter().filter(|_| !self.data.is_idle(id)) {
            if self.judge.carried.contains(group)
                && *site == destination(&link)
                && link.mirrors.contains_key(topic)
            {
                let log = &self[*site].topics[topic];
                uncarried.extend(log.records.iter().flatten().map(|record| (*group, *record)));
            }
        }
        self.judge.on_uncarried(uncarried);
        let before = self.clone();
        self.run(id, OperationRequest::FailOver)?;
        self.judge_drill(&before, &link)?;
        self.phase = Phase::Drill(id.clone());
        let site = destination(&link);
        // A link that was promoted for good goes on syncing ACLs.
        let has_migrated =
            |other: &Link| other.operations.latest.as_ref().is_some_and(|latest| latest.back.is_none());
        // A link that selects a topic again during the drill has work, and copies its source's grants.
        let has_unselected = self.excludes_new
            && self.homes.iter().any(|(stream, home)| stream.1 == Topic::New && home.0 == site);
        let leaves = |other: &Link| {
            source(other) == site
                && (!other.mirrors.is_empty()
                    || has_unselected
                    || has_migrated(other)
                    || self.is_operators(other)
                        && (other.operations.number == 0 || destination(other) != source(&link)))
        };
        if !self.running_links().iter().any(|other| leaves(other)) {
            self.create_acl(site, &tester());
            self.write_test_record(&link, group);
        } else if link.prefix().is_empty() || self.sites.len() > 2 {
            return Ok(());
        }
        // The test runs no group that has work of its own at the destination.
        let is_guest = matches!(group.1, Reader::Job | Reader::Shared)
            && self.places_of(group).is_some_and(|places| places.iter().all(|place| place.0 != site));
        for (stream, place) in self.copies(&link) {
            if is_guest && group.streams().contains(&stream) {
                self.read_to_end(group, &place);
            }
        }
        Ok(())
    }

    /// The revert must then copy the topic again, so the test writes to no topic that other groups read at the destination.
    fn write_test_record(&mut self, link: &Link, group: Group) {
        let is_read = |place: &Place| self.seats.values().any(|seat| seat == place);
        let mut copies = self.copies(link).into_iter();
        let written = copies.find(|(stream, place)| *stream == Stream(group.0, Topic::B) && !is_read(place));
        if let Some((_, Place(site, topic))) = written.filter(|_| group.1 == Reader::Job) {
            let record = self.next_number();
            self[site].topics.get_mut(&topic).expect("a mirror").records[0].push(record);
            self.data.change();
        }
    }

    fn before_failover(&mut self, id: &LinkId) -> Played {
        let link = self.link(id);
        self.accept_named_skips(&link);
        if !self.is_data_settled() {
            let (cluster, copies) = (self[destination(&link)].clone(), self.copies(&link));
            let lacks_offset =
                |group: &Group, topic| cluster.position(&group.id(), &partition(topic, 0)).is_none();
            let is_unsynced = |group: &&Group| {
                copies.iter().any(|(stream, Place(_, topic))| {
                    group.streams().contains(stream) && lacks_offset(group, topic)
                })
            };
            let unsynced = Vec::from_iter(self.judge.started.iter().filter(is_unsynced).copied());
            self.judge.left_unsynced.extend(unsynced);
            // No round has seen these visitors before the moved clients' groups arrive beside them.
            let seated = self.seats.iter().filter(|(_, seat)| seat.0 == destination(&link));
            let unseen = seated.map(|((group, _), _)| *group).filter(|group| {
                matches!(group.1, Reader::Visitor(_))
                    && link.topics_of_own_reader(&group.id()).next().is_none()
            });
            self.judge.newcomers.extend(unseen);
            // A carried group also reads the topics of earlier waves, and its commits go back to their home.
            let (carried, mut homes) = (self.judge.carried.clone(), self.homes.clone());
            homes.retain(|_, home| home.0 == destination(&link));
            self.judge.on_hasty_failover(|group| {
                let mut ahead = BTreeSet::new();
                let earlier = homes.values().filter(|_| carried.contains(&group));
                let places = copies.iter().map(|(_, place)| place).chain(earlier);
                for (Place(_, topic), index) in
                    places.flat_map(|place| PARTITIONS.map(|index| (place, index)))
                {
                    let at = partition(topic, index);
                    let synced = cluster.positions_at(&at).find(|(id, _)| **id == group.id());
                    ahead.extend(
                        cluster.topics[topic].records[index]
                            .iter()
                            .skip(synced.map_or(0, |(_, offset)| offset)),
                    );
                }
                ahead
            });
        }
        self.judge_forecast(&link)
    }

    pub fn fail_over(&mut self, id: &LinkId) -> Played {
        self.before_failover(id)?;
        self.begin_outage(id)
    }

    fn begin_outage(&mut self, id: &LinkId) -> Played {
        let link = self.link(id);
        self.phase = Phase::Outage(id.clone(), source(&link));
        self.run(id, OperationRequest::FailOver)?;
        if link.prefix().is_empty() {
            let moved = self.copies(&link);
            self.repeat_missed_rules(&moved);
            self.end_carrying(&moved);
            return self.move_clients(&link, moved);
        }
        for (stream, place) in self.copies(&link) {
            let group = Group(stream.0, Reader::Job);
            if stream.1 == Topic::A
                && self.homes[&stream] == Place(source(&link), link.mirrors[&place.1].source_topic.clone())
            {
                self.seats.insert((group, stream), place);
                self.judge.travellers.insert(group);
            }
        }
        Ok(())
    }

    /// A whole link takes its groups along, so one that has to stay behind cannot work on its mirrors.
    fn end_carrying(&mut self, moved: &[(Stream, Place)]) {
        let shared = |stream: &Stream| Group(stream.0, Reader::Shared);
        for (stream, _) in moved.iter().filter(|(stream, _)| shared(stream).streams().contains(stream)) {
            self.judge.carried.remove(&shared(stream));
        }
    }

    fn move_clients(&mut self, link: &Link, moved: Vec<(Stream, Place)>) -> Played {
        let (from, to) = (source(link), destination(link));
        let undecided = Vec::from_iter(self.visitors_without_new_record(link));
        self.judge.newcomers.extend(undecided);
        let living =
            Vec::from_iter(self.homes.iter().filter(|(_, home)| home.0 == to).map(|(stream, _)| *stream));
        if living.iter().all(|stream| stream.0 != from) {
            self.judge
                .residents
                .insert((to, from), living.into_iter().filter(|stream| stream.0 == to).collect());
        }
        for (stream, place) in moved {
            // A visitor has worked beside the clients, and the link on which they move on has never seen it without them.
            let visitor = Group(from, Reader::Visitor(stream.0));
            if self.seats.get(&(visitor, stream)) == self.homes.get(&stream)
                && !self.judge.arrivals.contains(&(stream, from, to))
            {
                self.judge.newcomers.insert(visitor);
            }
            self.judge.arrivals.insert((stream, to, from));
            self.move_home(stream, place);
        }
        if self.withdrawn_write_patterns(link).next().is_some() {
            for other in Vec::from_iter(self.fleet.catalog.routes().neighbours(link).cloned()) {
                self.create_patterns(&other)?;
            }
        }
        self.judge_homes()
    }

    pub fn recover(&mut self, id: &LinkId) -> Played {
        self.before_failover(id)?;
        self.former_fleet = Some(std::mem::take::<Fleet>(&mut self.fleet));
        self.start_fleet(&[])?;
        self.take_over(id)?;
        self.begin_outage(id)
    }

    /// Rebuilds a link of the former fleet from its record.
    fn take_over(&mut self, id: &LinkId) -> Played {
        let former = &mut self.former_fleet.as_mut().expect("a former fleet").catalog;
        let link = former.links[id].clone();
        let record = LinkRecord::of(former, &link, |_, _| true, &mut RecordedMirrors::default());
        let cluster = former.clusters[&link.destination].clone();
        let takeover = Takeover { generation: link.ownership.generation + 1, at_ms: self.now_ms };
        let ownership = LinkOwnership { generation: takeover.generation, taken: None };
        let action = Action::RecordTakeover { link: id.clone(), takeover };
        former.apply(Command { at_ms: self.now_ms, action }).expect("the first takeover");
        if !self.fleet.catalog.clusters.contains_key(&cluster.name) {
            let (name, cluster_id) = (cluster.name.clone(), cluster.cluster_id.clone());
            self.apply(Action::CreateCluster { name, cluster_id, configs: Default::default() })?;
        }
        let record = record.encode().expect("a small record");
        self.apply(Action::RecoverLink { link: LinkName::of(&link), record, ownership })
    }

    /// A failback asks for the former fleet's opposite link, whose record is in the cluster that has returned.
    fn recover_opposite_links(&mut self) -> Played {
        let former = self.former_fleet.iter().flat_map(|former| former.catalog.links.values());
        for id in Vec::from_iter(former.filter(|link| !link.is_taken()).map(|link| link.id.clone())) {
            self.take_over(&id)?;
            let expected = self.link(&id).own_configs();
            let mut configs = expected.clone();
            configs.remove(Link::PAUSED_KEY);
            self.apply(Action::AlterLinkConfigs { link: id, expected, configs })?;
            // The operator's changes since the loss have not reached this link.
            self.update_links()?;
        }
        Ok(())
    }

    /// Returns the command that accepts a new cluster in the place of the one that is down, if the catalog allows that.
    pub fn replacement(&self) -> Option<(Site, Action)> {
        let Phase::Outage(id, site) = &self.phase else { return None };
        let catalog = &self.fleet.catalog;
        let cluster = catalog.cluster(site.name()).filter(|cluster| *cluster.cluster_id == *site.name())?;
        let action =
            rebuilt_cluster::replacement(catalog, cluster, &format!("{}-rebuilt", site.name())).ok()?;
        let is_accepted =
            catalog.clone().apply(Command { at_ms: self.now_ms, action: action.clone() }).is_ok();
        (is_accepted && self.former_fleet.is_none() && self.link(id).prefix().is_empty())
            .then_some((*site, action))
    }

    /// Whatever only the lost cluster had is gone for good.
    pub fn rebuild(&mut self) -> Played {
        let (site, action) = self.replacement().expect("a possible event");
        self[site] = Cluster::default();
        self.apply(action)?;
        self.homes.retain(|_, home| home.0 != site);
        let copied = self.sites.iter().flat_map(|site| self[*site].groups.keys().cloned()).collect();
        self.judge.on_rebuild(site, &self.homes, &copied);
        let remaining =
            BTreeSet::from_iter(self.sites.iter().flat_map(|site| self[*site].acls.iter().cloned()));
        self.judge.rules.retain(|rule, made| {
            remaining.contains(&made.acl)
                || rule.stream().is_none_or(|stream| self.homes.contains_key(&stream))
        });
        self.seats.retain(|_, seat| seat.0 != site);
        self.judge.former_homes.retain(|place| place.0 != site);
        if let Phase::Outage(id, _) = &self.phase {
            self.disown_acls(destination(&self.link(id)));
        }
        Ok(())
    }

    /// The product has warned the operators that the copies of ACLs are theirs from now on.
    fn disown_acls(&mut self, site: Site) {
        // No round will follow the latest revocations.
        for rule in self.judge.revoked.clone() {
            self.delete_acl(site, &rule.acl());
        }
        // The manual says to revoke the moved users' grants on groups in both clusters.
        for kept in self.judge.kept_grants.clone() {
            if self.judge.rules.values().all(|made| made.acl != kept) {
                self.delete_acl(site, &kept);
            }
        }
        for made in self.judge.rules.values_mut() {
            made.sites.extend(&self.sites);
            made.is_disowned = true;
        }
    }

    pub fn resume(&mut self) -> Played {
        if let Phase::Drill(_) = self.phase {
            let mut copy = self.clone();
            copy.run_acl_syncs()?;
            copy.judge_access()?;
        }
        let (Phase::Drill(id) | Phase::Outage(id, _)) = self.phase.clone() else { return Ok(()) };
        let link = self.link(&id);
        let have_moved = matches!(self.phase, Phase::Outage(..)) && link.prefix().is_empty();
        self.phase = Phase::Normal;
        self.delete_acl(destination(&link), &tester());
        self.recover_opposite_links()?;
        let residents = self.judge.residents.get(&(destination(&link), source(&link)));
        self.judge.has_unasked_resident |= have_moved
            && self.excludes_new
            && residents.is_some_and(|streams| streams.iter().any(|stream| stream.1 == Topic::New));
        let is_rebuilt = self[source(&link)].topics.is_empty();
        let decided = if have_moved { self.plan_failback(&link) } else { self.plan_revert(&link) };
        let doomed = Vec::from_iter(decided.iter().flat_map(|decided| decided.plan.doomed.keys().cloned()));
        let request = self.accept(&link, decided)?;
        if !doomed.is_empty() {
            let side = if have_moved { Side::Source } else { Side::Destination };
            self.apply(Action::SetDeletionBlocks {
                link: id.clone(),
                side,
                topics: doomed,
                is_blocked: true,
            })?;
            self.advance_blocks(&id)?;
        }
        if have_moved {
            let sources =
                link.mirrors.values().map(|mirror| Place(source(&link), mirror.source_topic.clone()));
            self.judge.former_homes.extend(sources);
        }
        self.run(&id, request)?;
        // The groups that have followed the failover return once their commits can have reached the source. A rebuilt
        // cluster is no standby before the link has filled it.
        if is_rebuilt || self.seats.keys().any(|(group, _)| group.1 == Reader::Job) {
            self.settle()?;
            self.seats.retain(|(group, _), _| group.1 != Reader::Job);
        }
        Ok(())
    }

    pub fn promote(&mut self, id: &LinkId, wave: Option<Stream>, writers: Writers, reverse: bool) -> Played {
        self.settle()?;
        let link = self.link(id);
        let mut moved = self.copies(&link);
        moved.retain(|(stream, place)| wave.is_none_or(|only| only == *stream && *place.1 == only.name()));
        let topics = wave.map(|stream| vec![stream.name()]);
        let body = PromoteLink {
            topics,
            block_writes: (writers != Writers::Unasked).then_some(writers == Writers::Blocked),
            reverse,
            ..Default::default()
        };
        let accepted = self.accept(&link, self.plan_promotion(&link, &body));
        // A refusal is right if a group is below the start of a mirror.
        let mut mirrors = moved.iter().map(|(_, place)| &link.mirrors[&place.1]);
        if accepted.is_err()
            && mirrors.any(|mirror| {
                self.strands_group(&link, mirror) || self.has_group_below_earlier_skip(&link, mirror)
            })
        {
            return Ok(());
        }
        let request = accepted?;
        if wave.is_none() {
            self.end_carrying(&moved);
        }
        if let OperationRequest::Awaiting { request: wave, .. } = &request
            && let OperationRequest::Carrying { groups, .. } = &**wave
        {
            let shared = self.sites.iter().map(|site| Group(*site, Reader::Shared));
            self.judge.carried.extend(shared.filter(|group| groups.contains(&*group.id())));
        }
        self.run(id, request)?;
        let streams = Vec::from_iter(moved.iter().map(|(stream, _)| *stream));
        if writers != Writers::Trusted {
            self.judge.former_homes.extend(streams.iter().map(|stream| self.homes[stream].clone()));
        }
        self.move_clients(&link, moved)?;
        streams.into_iter().try_for_each(|stream| self.write_to_former_homes(stream))
    }

    pub fn dismantle(&mut self, link: &Link) -> Played {
        if let Some(topic) = link.mirrors.keys().next() {
            return self.apply(Action::DeleteMirror { mirror: link.key(topic) });
        }
        self.disown_acls(destination(link));
        self.fleet.memories.remove(&link.id);
        self.apply(Action::DeleteLink { link: link.id.clone() })
    }

    /// A real failover shows what the history has left at a destination.
    pub fn leave(&mut self, id: &LinkId) -> Played {
        self.before_failover(id)?;
        self.compare_access(&self.link(id))?;
        let link = self.link(id);
        // A link shows the risks of its upstream links too.
        let routes = self.fleet.catalog.routes();
        let hops = link.mirrors.values().flat_map(|mirror| routes.to_origin(&link, &mirror.source_topic));
        let risks = hops
            .map(|hop| hop.link)
            .chain([&*link])
            .filter_map(|link| link.risks.get(&RiskKind::ShareGroupsNotSynced));
        let named = Vec::from_iter(risks.flat_map(|risk| risk.observed.groups.first.iter().cloned()));
        self.run(id, OperationRequest::FailOver)?;
        // The source still responds, so the stop counts as a drill until the manager has seen the clients move.
        self.sight_clients(id, Side::Destination)?;
        self.lift_unneeded(&self.link(id))?;
        let moved = self.copies(&link);
        let owners = BTreeSet::from_iter(moved.iter().map(|(stream, _)| stream.0));
        self.move_clients(&link, moved)?;
        for site in owners {
            for reader in
                [Reader::Shared, Reader::Job, Reader::Late, Reader::Queue, Reader::Clerk, Reader::Inbox]
            {
                let group = Group(site, reader);
                // The operator moves no group that the link names because the destination has its id.
                let is_named = reader == Reader::Inbox && named.iter().any(|named| **named == group.id());
                if !is_named && (!group.is_share_group() || self.judge.has_met(group)) {
                    self.consume(group)?;
                }
            }
        }
        self.phase = Phase::Ended;
        Ok(())
    }
}
