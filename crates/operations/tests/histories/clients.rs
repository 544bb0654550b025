//! Plays what applications and their administrators do in the clusters.

use std::collections::BTreeSet;
use std::sync::Arc;

use access_rules::fixture::acl;
use catalog::Link;
use kafka::api::acls::{Acl, Operation, Permission};
use kafka::api::groups::{GroupOffset, GroupOffsets};

use crate::cluster::{PARTITIONS, partition};
use crate::events::{Edge, Group, Kind, Reader, Rule, Site, Stream, Topic};
use crate::fleet::{destination, running};
use crate::judge::{Fault, Made, Played};
use crate::world::{Phase, Place, World};

pub const OFFSET_RESET: &str = "share.auto.offset.reset";

impl Rule {
    pub fn stream(self) -> Option<Stream> {
        match self {
            Self::Read(stream) | Self::Write(stream) | Self::Join(stream) | Self::Hide(stream) => {
                Some(stream)
            }
            _ => None,
        }
    }

    /// Returns the site whose operator has made the rule.
    pub fn owner(self) -> Site {
        match self {
            Self::Read(stream) | Self::Write(stream) | Self::Join(stream) | Self::Hide(stream) => stream.0,
            Self::ReadFamily(site) | Self::WriteFamily(site) | Self::ReadAll(site) => site,
            Self::Distrust(site, _) | Self::Admin(site) => site,
        }
    }

    pub fn acl(self) -> Acl {
        let site = self.owner().name();
        acl(&match self {
            Self::Read(stream) => format!("ALLOW User:{site}-app READ TOPIC LITERAL {} *", stream.name()),
            Self::Write(stream) => format!("ALLOW User:{site}-app WRITE TOPIC LITERAL {} *", stream.name()),
            Self::Join(Stream(_, Topic::Audit)) => {
                format!("ALLOW User:{site}-app READ GROUP LITERAL clerk *")
            }
            Self::Join(stream) => {
                format!("ALLOW User:{site}-app READ GROUP LITERAL {}-users *", stream.name())
            }
            Self::ReadFamily(_) => format!("ALLOW User:{site}-analyst READ TOPIC PREFIXED {site}- *"),
            Self::WriteFamily(_) => format!("ALLOW User:{site}-loader WRITE TOPIC PREFIXED {site}- *"),
            Self::ReadAll(_) => format!("ALLOW User:{site}-auditor READ TOPIC LITERAL * *"),
            Self::Hide(stream) => format!("DENY User:{site}-analyst READ TOPIC LITERAL {} *", stream.name()),
            Self::Distrust(_, stream) => {
                format!("DENY User:{}-app READ TOPIC LITERAL {} *", stream.0.name(), stream.name())
            }
            Self::Admin(_) => format!("ALLOW User:{site}-admin ALTER CLUSTER LITERAL kafka-cluster *"),
        })
    }
}

impl World {
    pub fn create(&mut self, stream: Stream) {
        let site = if stream.1 == Topic::New { self.homes[&Stream(stream.0, Topic::A)].0 } else { stream.0 };
        let home = Place(site, stream.name().into());
        self.create_topic(&home, stream);
        self.homes.insert(stream, home);
        self.promise_patterns(stream, site);
        // The plan of the failback lets the operator keep a topic that the standby's own applications create in an outage.
        if let Phase::Outage(_, down) = self.phase
            && let Some(residents) = self.judge.residents.get_mut(&(site, down))
            && residents.contains(&Stream(stream.0, Topic::A))
        {
            residents.insert(stream);
        }
        for partition in PARTITIONS {
            self.produce(stream, partition);
        }
    }

    /// A new topic gets the patterns of its application, except those of which the operator knows that the cluster lacks them.
    fn promise_patterns(&mut self, stream: Stream, site: Site) {
        let first = Stream(stream.0, Topic::A);
        let visited = self.sites.iter().filter(|site| self.judge.has_lived_at.contains(&(first, **site)));
        let visited = Vec::from_iter(visited.filter(|_| stream.1 == Topic::New).chain([&site]).copied());
        self.judge.has_lived_at.extend(visited.into_iter().map(|site| (stream, site)));
        for (rule, made) in self.judge.rules.clone() {
            if rule.stream().is_none() && self.is_known_to_lack(site, &made, stream) {
                self.judge.rules.entry(rule).and_modify(|made| {
                    made.absent.insert(stream);
                });
            }
        }
    }

    /// The operator has made the pattern after the clients had left, a link has named it as expanded, or it is a write
    /// pattern under which a mirror still runs.
    fn is_known_to_lack(&self, site: Site, made: &Made, stream: Stream) -> bool {
        let arriving = self.fleet.catalog.links.values().filter(|link| destination(link) == site);
        let mut mirrors = arriving.flat_map(|link| running(link));
        !self[site].acls.contains(&made.acl)
            && (made.absent.contains(&Stream(stream.0, Topic::A))
                || self.sites.iter().any(|site| self.judge.was_told(*site, &made.acl))
                || (made.acl.operation == Operation::Write
                    && mirrors.any(|mirror| made.acl.covers(&mirror.name))))
    }

    pub fn prepare(&mut self, stream: Stream, site: Site) {
        self.create_topic(&Place(site, stream.name().into()), stream);
        for rule in Vec::from_iter(self.judge.rules.keys().copied()) {
            if rule.stream() == Some(stream) {
                self.place(rule, site);
            }
        }
    }

    pub fn reserve(&mut self, stream: Stream, site: Site) {
        self.create_topic(&Place(site, stream.name().into()), stream);
        self.create_acl(
            site,
            &acl(&format!("ALLOW User:{}-app READ TOPIC LITERAL {} *", site.name(), stream.name())),
        );
    }

    pub fn produce(&mut self, stream: Stream, partition: usize) {
        let (Place(site, topic), record) = (self.homes[&stream].clone(), self.next_number());
        self[site].topics.get_mut(&topic).expect("a home").records[partition].push(record);
        self.data.change();
    }

    pub fn consume(&mut self, group: Group) -> Played {
        let places = self.places_of(group).unwrap_or_default();
        if places.iter().all(|place| self.homes.values().any(|home| home == place)) {
            self.judge.left_unsynced.remove(&group);
        }
        for place in places {
            if let Reader::Visitor(_) = group.1 {
                let stream = self.log(&place).stream;
                let is_first = self.seats.insert((group, stream), place.clone()).is_none();
                if is_first && self.homes[&stream] == place {
                    self.judge.newcomers.insert(group);
                }
            }
            if group.1 == Reader::Clerk && !self.judge.before_clerk.contains_key(&place.0) {
                self.judge.before_clerk.insert(place.0, self[place.0].acls.clone());
                self.access.change();
            }
            // A share group without the config gets only the records that follow its first start.
            let starts = self[place.0].starts.get(&group.id());
            let has_start = starts.is_some_and(|starts| starts.contains_key(&partition(&place.1, 0)));
            let is_first = self.judge.anchored.insert(group) && !has_start;
            let may_skip = group.is_share_group() && is_first && !self.judge.configured.contains(&group);
            self.judge.started.insert(group);
            self.judge.left_uncarried.remove(&group);
            let (log, from) = (self.log(&place).clone(), self.read_to_end(group, &place));
            for partition in PARTITIONS {
                self.judge.on_read(group, &log.records[partition], from[partition], may_skip)?;
            }
            if self.judge.newcomers.contains(&group) && self.awaits_first_round(group, &place) {
                self.judge
                    .on_uncarried(log.records.iter().flatten().map(|record| (group, *record)).collect());
            }
        }
        Ok(())
    }

    /// Returns true for a former source in which no round has seen the group yet. A commit there looks exactly like one of a
    /// consumer that the move has forgotten, and the sync rewinds it.
    fn awaits_first_round(&self, group: Group, Place(site, topic): &Place) -> bool {
        let catalog = &self.fleet.catalog;
        catalog.links.values().filter(|link| destination(link) == *site).any(|link| {
            link.mirrors.get(topic).is_some_and(|mirror| mirror.former_source.is_some())
                && catalog.saved_position(&link.key(topic), &group.id(), 0).is_none()
        })
    }

    /// Commits the ends of the log as a consumer does, and returns the offsets from which it has read.
    pub fn read_to_end(&mut self, group: Group, Place(site, topic): &Place) -> [usize; 2] {
        let (cluster, id) = (&self[*site], group.id());
        let is_share = group.is_share_group();
        let positions = if is_share { cluster.starts.get(&id) } else { cluster.groups.get(&id) };
        let starts_at_end = is_share && !self.has_config(*site, group);
        let partitions = PARTITIONS.map(|index| partition(topic, index));
        let from = partitions.each_ref().map(|at| match positions.and_then(|positions| positions.get(at)) {
            Some(position) => position.offset as usize,
            None if starts_at_end => cluster.end(at) as usize,
            None => 0,
        });
        let from = PARTITIONS.map(|index| from[index].max(cluster.topics[topic].starts[index]));
        let end = |at| GroupOffset { has_leader_epoch: !is_share, ..GroupOffset::new(cluster.end(at), "") };
        let ends: GroupOffsets = partitions.iter().map(|at| (at.clone(), end(at))).collect();
        match is_share {
            true => self.set_starts(*site, &id, &ends),
            false => self.commit(*site, &id, &ends, None),
        }
        from
    }

    /// The operator waits for the links before the rewind, and until it has reached every copy.
    pub fn reset(&mut self, group: Group) -> Played {
        self.settle()?;
        let places = self.places_of(group).unwrap_or_default();
        for Place(site, topic) in places.clone() {
            let stream = self[site].topics[&topic].stream;
            let is_first = matches!(group.1, Reader::Visitor(_))
                && self.seats.insert((group, stream), Place(site, topic.clone())).is_none();
            if is_first && self.homes[&stream] == Place(site, topic.clone()) {
                self.judge.newcomers.insert(group);
            }
            let first = |index: usize| GroupOffset::new(self[site].topics[&topic].starts[index] as i64, "");
            let starts = PARTITIONS.map(|index| (partition(&topic, index), first(index)));
            self.commit(site, &group.id(), &starts.into(), None);
        }
        self.judge.on_reset(group);
        // The group gives up what its cluster no longer shows.
        for place in &places {
            let log = self.log(place).clone();
            for index in PARTITIONS {
                let start = log.starts[index];
                self.judge.on_read(group, &log.records[index][..start], start, true)?;
            }
        }
        self.settle()
    }

    pub fn configure(&mut self, group: Group) {
        let configs = [(OFFSET_RESET.to_owned(), "earliest".to_owned())].into();
        self[group.0].share_configs.insert(group.id(), configs);
        self.judge.configured.insert(group);
    }

    pub fn has_config(&self, site: Site, group: Group) -> bool {
        self[site].share_configs.get(&group.id()).is_some_and(|configs| configs.contains_key(OFFSET_RESET))
    }

    /// No sync can tell a grant from its own copy, if that copy was deleted and created again between two rounds.
    pub fn grant(&mut self, rule: Rule) -> Played {
        if self.judge.revoked.contains(&rule) {
            self.settle_acls()?;
            if self.is_denied(rule) {
                return Ok(());
            }
        }
        let site = rule.stream().map_or(rule.owner(), |stream| self.homes[&stream].0);
        // Neither can it see a grant on a group whose revoked copy it has kept, because the cluster does not change.
        if self[site].acls.contains(&rule.acl()) && self.is_kept_for_moved_clients(site, &rule.acl()) {
            return Ok(());
        }
        self.place(rule, site);
        self.judge.granted.insert(rule);
        Ok(())
    }

    /// The manual tells the operator to repeat at the destination those changes of ACLs that a failover has missed.
    pub fn repeat_missed_rules(&mut self, moved: &[(Stream, Place)]) {
        for (stream, home) in moved {
            for rule in self
                .judge
                .revoked
                .clone()
                .into_iter()
                .filter(|rule| rule.stream().is_none_or(|own| own == *stream))
            {
                let revoked = rule.acl();
                let is_copy = |acl: &&Acl| {
                    (&acl.principal, acl.permission) == (&revoked.principal, revoked.permission)
                        && (acl.operation == revoked.operation
                            || (acl.operation, revoked.operation) == (Operation::Describe, Operation::Write))
                };
                let copies = self.on_topic(home).filter(is_copy).filter(|_| !matches!(rule, Rule::Join(_)));
                for copy in Vec::from_iter(copies.chain([&revoked]).cloned()) {
                    self.delete_acl(home.0, &copy);
                }
            }
            for rule in self.judge.granted.clone().into_iter().filter(|rule| rule.is_meant_for(*stream)) {
                let (acl, is_live) = (rule.acl(), self.judge.rules.contains_key(&rule));
                if is_live && rule.stream().is_some() && !self[home.0].acls.contains(&acl) {
                    self.place(rule, home.0);
                } else if is_live && rule.stream().is_none() && !self[home.0].acls.contains(&acl) {
                    self.judge.rules.entry(rule).and_modify(|made| {
                        made.absent.insert(*stream);
                    });
                }
            }
        }
    }

    fn place(&mut self, rule: Rule, site: Site) {
        let acl = rule.acl();
        self.create_acl(site, &acl);
        let absent = self.abroad(rule).into_iter().map(|(stream, _)| stream).collect();
        let made = Made {
            acl,
            sites: BTreeSet::new(),
            is_from_abroad: site != rule.owner(),
            is_disowned: false,
            absent,
        };
        self.judge.rules.entry(rule).or_insert(made).sites.insert(site);
    }

    /// Returns the streams that a pattern has covered in its own cluster, and whose clients are in another cluster.
    fn abroad(&self, rule: Rule) -> Vec<(Stream, Place)> {
        let mut homes = Vec::from_iter(self.homes.clone());
        homes.retain(|(stream, home)| {
            let has_visited =
                matches!(rule, Rule::ReadAll(site) if self.judge.has_lived_at.contains(&(*stream, site)));
            rule.stream().is_none() && (rule.is_meant_for(*stream) || has_visited) && home.0 != rule.owner()
        });
        homes
    }

    /// The operator revokes a rule where its clients are. Lockstep must then close every mirror, but it deletes no DENY and
    /// no grant on a group that it has not created.
    pub fn revoke(&mut self, rule: Rule) -> Played {
        if self.has_doubt {
            self.settle()?;
        }
        self.revoke_abroad(rule)?;
        let Made { acl, mut sites, is_disowned, .. } =
            self.judge.rules.remove(&rule).expect("a possible event");
        let stream = if let Rule::Distrust(_, stream) = rule { Some(stream) } else { rule.stream() };
        let home = stream.and_then(|stream| self.homes.get(&stream)).map(|home| home.0);
        // A tool may have created the grant in the standby too.
        if matches!(rule, Rule::Read(_)) && self.edges == [Edge(rule.owner(), Site::West, Kind::Plain)] {
            let is_first_copy = |link: &Arc<Link>| {
                let routes = self.fleet.catalog.routes();
                running(link)
                    .iter()
                    .any(|mirror| mirror.name == acl.resource_name && !routes.leads_home(link, mirror))
            };
            if self.running_links().iter().any(is_first_copy) {
                sites.remove(&Site::West);
            }
        }
        // Once a topic has lived in three clusters, the manual's rule for chains applies to its DENY ACLs.
        let hosts = self
            .sites
            .iter()
            .filter(|site| stream.is_some_and(|stream| self.judge.has_lived_at.contains(&(stream, **site))));
        if matches!(rule, Rule::Hide(_)) && hosts.clone().count() > 2 {
            sites.extend(hosts);
        }
        for site in sites.into_iter().chain(home) {
            self.delete_acl(site, &acl);
            // The manual tells operators to revoke the parts too that no round has deleted since a stop.
            if acl.operation == Operation::Write {
                self.delete_acl(site, &Acl { operation: Operation::Describe, ..acl.clone() });
            }
        }
        if is_disowned && rule.stream().is_none() && !matches!(rule, Rule::Distrust(..)) {
            self.delete_literal_copies(&acl);
        }
        self.judge.revoked.insert(rule);
        Ok(())
    }

    /// Each pattern has its own user.
    fn delete_literal_copies(&mut self, pattern: &Acl) {
        for site in self.sites.clone() {
            let is_copy =
                |acl: &&Acl| acl.principal == pattern.principal && acl.permission == Permission::Allow;
            for copy in Vec::from_iter(self[site].acls.iter().filter(is_copy).cloned()) {
                self.delete_acl(site, &copy);
            }
        }
    }

    /// A pattern's revocation in its own cluster must lock out no clients that have left, so their cluster comes second.
    fn revoke_abroad(&mut self, rule: Rule) -> Played {
        let (pattern, abroad) = (rule.acl(), self.abroad(rule));
        if abroad.is_empty() {
            return Ok(());
        }
        self.run_acl_syncs()?;
        // A topic that was born abroad and that every link excludes is one of its host's own, so the revocation reaches it.
        let is_hosts = |(stream, home): &(Stream, Place)| {
            let mut others = self.sites.iter().filter(|site| **site != home.0);
            self.excludes_new
                && stream.1 == Topic::New
                && others.all(|site| self[*site].topics.values().all(|log| log.stream != *stream))
        };
        let admitted =
            Vec::from_iter(abroad.iter().filter(|it| !is_hosts(it) && self.admits(&it.1, &pattern)).cloned());
        self.delete_acl(rule.owner(), &pattern);
        self.run_acl_syncs()?;
        self.judge_readers()?;
        if let Some((_, home)) = admitted.into_iter().find(|(_, home)| !self.admits(home, &pattern)) {
            return Err(Fault::LostAccess(rule, home));
        }
        for (_, home) in abroad {
            let grants = self.on_topic(&home).filter(|acl| acl.principal == pattern.principal);
            for grant in Vec::from_iter(grants.filter(|acl| acl.permission == Permission::Allow).cloned()) {
                self.delete_acl(home.0, &grant);
            }
        }
        Ok(())
    }

    /// Moves the stream's clients. A shared group follows the last of its streams.
    pub fn move_home(&mut self, stream: Stream, to: Place) {
        let shared = Group(stream.0, Reader::Shared);
        let from = self.homes.insert(stream, to.clone()).expect("a stream with clients");
        self.judge.former_homes.remove(&to);
        let acls = self[to.0].acls.clone();
        for made in self
            .judge
            .rules
            .values_mut()
            .filter(|made| to.0 == stream.0 && acls.contains(&made.acl) && made.acl.covers(&to.1))
        {
            made.absent.remove(&stream);
        }
        if shared.streams().contains(&stream) {
            self.seats.entry((shared, stream)).or_insert(from);
            let is_there = |stream: &Stream| self.homes.get(stream).is_none_or(|home| home.0 == to.0);
            if shared.streams().iter().all(is_there) {
                self.seats.retain(|(group, _), _| *group != shared);
                self.judge.carried.remove(&shared);
            }
        }
    }
}
