//! Judges a history by what operators have granted and consumers have read. It asks no rule of a sync.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use access_rules::fixture::acl;
use access_rules::grants::is_topic_pattern;
use access_rules::mirrors::DestinationMirrors;
use access_rules::record;
use assessment::protection::Facts;
use catalog::Link;
use kafka::api::acls::{Acl, Operation, Permission, ResourceType};

use crate::cluster::MARKER;
use crate::events::{Edge, Group, Kind, Reader, Rule, Site, Stream, Topic};
use crate::fleet::{destination, running, source};
use crate::world::{Phase, Place, World};

/// A history ends at its first fault.
pub type Played = Result<(), Fault>;

#[derive(Debug)]
#[expect(dead_code, reason = "a failure prints the fields")]
pub enum Fault {
    /// This ACL allows what no operator has granted on the topic or on the group of its application.
    UngrantedAccess(String, Place),
    LostAccess(Rule, Place),
    /// This user can read the mirror, and not its source.
    Leak(String, Place),
    /// This ACL has come through a link, and opens a topic of the cluster's own, or a group that no plan has named.
    Intrusion(String, Place),
    /// This grant has come through a link, and lets a client write to a mirror.
    WritableMirror(String, Place),
    /// This user can still write to a topic that a promotion or a failback has left.
    Stranded(String, Place),
    /// This user could write a record that is in neither the topic nor its export.
    DeletedUncounted(String, Place),
    /// The topic was in the cluster before another's clients came, and the way back has taken it along.
    OwnTopicTaken(Place),
    /// The share group's config at this site is not what its operator has set.
    ConfigChanged(Group, Site),
    PowerOverHub(Site, Site),
    DrillGrantEscaped(Site),
    Skipped(Group, u32),
    Repeated(Group, u32),
    WrongLoss {
        forecast: Option<i64>,
        lost: i64,
    },
    /// The link was PROTECTED, and its failover has had this fault.
    FalseClaim(Box<Fault>, Arc<str>),
    /// A tidy link at rest has these risks.
    NotProtected(Vec<String>, Arc<str>),
    /// The clusters or the catalog go on changing without an event.
    Restless,
    /// The product has refused a step that the manual allows.
    Refused(String),
}

/// A rule's ACL, and the sites at which the operators are responsible for it.
#[derive(Clone)]
pub struct Made {
    pub acl: Acl,
    pub sites: BTreeSet<Site>,
    /// True if the rule was made while its stream's clients were in another cluster than their own.
    pub is_from_abroad: bool,
    /// True if a link has been deleted or rebuilt since, so that the rule's copies are the operators' too.
    pub is_disowned: bool,
    /// The streams to which this pattern was not promised, until they come to its cluster.
    pub absent: BTreeSet<Stream>,
}

#[derive(Clone, Default)]
pub struct Judge {
    pub rules: BTreeMap<Rule, Made>,
    /// The revocations that a sync may not have seen yet.
    pub revoked: BTreeSet<Rule>,
    /// The grants that a sync may not have seen yet.
    pub granted: BTreeSet<Rule>,
    /// The streams that lived in the first site when the clients of the second came there.
    pub residents: BTreeMap<(Site, Site), BTreeSet<Stream>>,
    /// True once a failback could not ask about a new topic of the standby, because the link did not select it.
    pub has_unasked_resident: bool,
    /// The warnings of plans about what a link does to each site.
    pub warnings: BTreeSet<(Site, String)>,
    /// The ACLs that each site had when its group `Clerk` first ran. A group that does not exist has nothing to lose.
    pub before_clerk: BTreeMap<Site, BTreeSet<Acl>>,
    /// The pairs of sites between which a link without a prefix leads or has led.
    pub trusts: BTreeSet<(Site, Site)>,
    /// Each stream that has had its home at the first site, with the site from which it came.
    pub arrivals: BTreeSet<(Stream, Site, Site)>,
    /// Each stream with each site at which it was created, or at which a mirror of it has stopped.
    pub has_lived_at: BTreeSet<(Stream, Site)>,
    /// The revoked grants on groups that links kept for moved clients when they last settled.
    pub kept_grants: BTreeSet<Acl>,
    pub configured: BTreeSet<Group>,
    pub started: BTreeSet<Group>,
    /// The share groups whose start every link must have, because they have run since the last hasty failover.
    pub anchored: BTreeSet<Group>,
    /// The shared groups that a wave has left behind.
    pub carried: BTreeSet<Group>,
    /// The groups that have followed a failover to a mirror with a prefix.
    pub travellers: BTreeSet<Group>,
    /// The visitors that no link can tell from the groups of the moved clients.
    pub newcomers: BTreeSet<Group>,
    /// The places that the clients have left, unless the operator has chosen to leave them open.
    pub former_homes: BTreeSet<Place>,
    /// True from a failover that has not waited for the links until its failback has settled.
    pub has_hurried: bool,
    /// The groups of which a hasty failover has brought no offset in one of their topics.
    pub left_unsynced: BTreeSet<Group>,
    /// The groups whose commits on a mirror had yet to go back to its source at a hasty failover.
    pub left_uncarried: BTreeSet<Group>,
    /// The groups that have ended with a lost cluster. Other clusters can still have their offsets.
    pub ended: BTreeSet<Group>,
    read: BTreeSet<(Group, u32)>,
    /// The records that a group may read once more, because a failover has not waited for its offsets.
    repeatable: BTreeSet<(Group, u32)>,
    /// The records that a failback has left behind, with the ids of the groups that were reading them there. Any other group
    /// may miss them, which is the price that the plan states.
    history: BTreeMap<u32, BTreeSet<String>>,
}

impl Judge {
    /// The group reads the log from the offset `from` to its end.
    pub fn on_read(&mut self, group: Group, log: &[u32], from: usize, may_skip: bool) -> Played {
        for (offset, &record) in log.iter().enumerate().filter(|(_, record)| **record != MARKER) {
            let is_visitor = matches!(group.1, Reader::Visitor(_));
            let is_given_up =
                self.history.get(&record).is_some_and(|ids| is_visitor || !ids.contains(&group.id()));
            let is_new = self.read.insert((group, record));
            if offset < from && is_new && !may_skip && !is_given_up {
                return Err(Fault::Skipped(group, record));
            }
            if offset >= from && !is_new && !self.repeatable.remove(&(group, record)) {
                return Err(Fault::Repeated(group, record));
            }
        }
        Ok(())
    }

    pub fn on_reset(&mut self, group: Group) {
        self.read.retain(|(reader, _)| *reader != group);
    }

    pub fn on_history_skipped(&mut self, records: &[u32], readers: &BTreeSet<String>) {
        for record in records {
            self.history.entry(*record).or_insert_with(|| readers.clone());
        }
    }

    /// `ahead` returns the records that a group has ahead of it at the destination.
    pub fn on_hasty_failover(&mut self, ahead: impl Fn(Group) -> BTreeSet<u32>) {
        self.has_hurried = true;
        self.left_uncarried.extend(&self.carried);
        for group in BTreeSet::from_iter(self.read.iter().map(|(group, _)| *group)) {
            self.on_uncarried(ahead(group).into_iter().map(|record| (group, record)).collect());
        }
        self.anchored.clear();
    }

    /// The operator was told that the group skips these records.
    pub fn on_stranded(&mut self, group: Group, records: &[u32]) {
        self.read.extend(records.iter().map(|record| (group, *record)));
        self.repeatable.extend(records.iter().map(|record| (group, *record)));
    }

    /// The groups may repeat these records, if they have read them.
    pub fn on_uncarried(&mut self, records: Vec<(Group, u32)>) {
        self.repeatable.extend(records.into_iter().filter(|read| self.read.contains(read)));
    }

    /// Returns true if an operator has configured the share group, or if it has run.
    pub fn has_met(&self, group: Group) -> bool {
        self.configured.contains(&group) || self.started.contains(&group)
    }

    /// Forgets the groups that have ended with the lost cluster. `homes` has the streams that remain, and `copied` the
    /// ids of the groups that other clusters have. A visitor resumes from such a copy, which may be behind.
    pub fn on_rebuild(&mut self, site: Site, homes: &BTreeMap<Stream, Place>, copied: &BTreeSet<String>) {
        let is_visitor = |group: &Group| matches!(group.1, Reader::Visitor(_)) && group.0 == site;
        self.repeatable
            .extend(self.read.iter().filter(|(group, _)| is_visitor(group) && copied.contains(&group.id())));
        let is_lost = |group: &Group| match group.1 {
            Reader::Visitor(_) => group.0 == site && !copied.contains(&group.id()),
            _ => group.streams().iter().any(|stream| !homes.contains_key(stream)),
        };
        self.read.retain(|(group, _)| !is_lost(group));
        self.configured.retain(|group| !is_lost(group));
        self.ended.extend(self.started.extract_if(.., is_lost));
        self.anchored.retain(|group| !is_lost(group));
    }

    pub fn was_told(&self, site: Site, acl: &Acl) -> bool {
        let acl = acl.to_string();
        self.warnings.iter().any(|(about, text)| *about == site && text.contains(&acl))
    }

    /// Returns true if a plan has said that a way back leaves this pattern where it is. A topic that was born abroad looks
    /// like one of its host's, to which the pattern means nothing. The same holds for a pattern that was made after the
    /// topic had left its cluster.
    pub fn leaves_behind(&self, stream: Stream, acl: &Acl) -> bool {
        let is_absent = self.rules.values().any(|made| made.acl == *acl && made.absent.contains(&stream));
        let is_older_pattern = (stream.1 == Topic::New || is_absent) && is_topic_pattern(acl);
        let acl = acl.to_string();
        is_older_pattern
            && self
                .warnings
                .iter()
                .any(|(_, text)| text.starts_with("these ACLs stay on") && text.contains(&acl))
    }

    fn trusts(&self, from: Site, to: Site, hops_max: usize) -> bool {
        let leads_there =
            |(first, next): &(Site, Site)| *first == from && self.trusts(*next, to, hops_max - 1);
        from == to || (hops_max > 0 && self.trusts.iter().any(leads_there))
    }
}

/// The grant that the destination's owner creates for a drill.
pub fn tester() -> Acl {
    acl("ALLOW User:tester READ GROUP LITERAL test *")
}

/// Returns true if both ACLs concern the same requests on a resource that both cover. Each ACL has one operation.
fn meets(one: &Acl, other: &Acl) -> bool {
    (one.operation, one.resource_type) == (other.operation, other.resource_type)
        && (one.principal == other.principal || &*one.principal == "User:*")
}

impl Rule {
    /// Returns true if the rule's author has meant it for the stream, wherever that is.
    pub fn is_meant_for(self, stream: Stream) -> bool {
        match self {
            Self::Read(own) | Self::Write(own) | Self::Join(own) | Self::Hide(own) => own == stream,
            Self::ReadFamily(site) | Self::WriteFamily(site) => site == stream.0 && stream.1 != Topic::Audit,
            Self::ReadAll(site) => site == stream.0,
            Self::Distrust(..) | Self::Admin(_) => false,
        }
    }
}

impl World {
    /// Judges the settled links.
    pub fn judge_access(&mut self) -> Played {
        let kept = self.sites.iter().flat_map(|site| {
            self[*site].acls.iter().filter(|acl| self.is_kept_for_moved_clients(*site, acl))
        });
        self.judge.kept_grants = kept.cloned().collect();
        self.judge_homes()?;
        self.judge_readers()?;
        for link in self.running_links() {
            for mirror in running(&link) {
                let place = Place(destination(&link), mirror.name.clone());
                if self.is_fed(&place) {
                    self.judge_openings(&place, Some(source(&link)))?;
                }
            }
        }
        self.judge_residents()?;
        self.judge_power()
    }

    /// Who may read a mirror may read its source. No operator of a history accepts a reader.
    pub fn judge_readers(&self) -> Played {
        for link in self.running_links() {
            for mirror in running(&link) {
                let place = Place(destination(&link), mirror.name.clone());
                let origin = Place(source(&link), mirror.source_topic.clone());
                // A host may refuse a guest. The guest's own cluster has named that reader, and must not refuse it too.
                let stream = self.log(&place).stream;
                let is_at_home = |grant: &Acl| {
                    *grant == Rule::Read(stream).acl()
                        && self.judge.has_lived_at.contains(&(stream, place.0))
                        && self
                            .sites
                            .iter()
                            .any(|site| self.judge.rules.contains_key(&Rule::Distrust(*site, stream)))
                };
                let mut grants =
                    self.on_topic(&place).filter(|acl| acl.operation == Operation::Read && !is_at_home(acl));
                if let Some(grant) = grants.find(|acl| self.admits(&place, acl) && !self.admits(&origin, acl))
                {
                    return Err(Fault::Leak(grant.principal.to_string(), place.clone()));
                }
            }
        }
        Ok(())
    }

    /// A drill's stop opens no topic to a reader whom both the mirror and its source have refused.
    pub fn judge_drill(&self, before: &Self, link: &Link) -> Played {
        for mirror in running(link) {
            let place = Place(destination(link), mirror.name.clone());
            let origin = Place(source(link), mirror.source_topic.clone());
            let mut grants = before.on_topic(&place).filter(|acl| acl.operation == Operation::Read);
            let is_leak = |acl: &&Acl| {
                self.admits(&place, acl) && !before.admits(&place, acl) && !self.admits(&origin, acl)
            };
            if let Some(grant) = grants.find(is_leak) {
                return Err(Fault::Leak(grant.principal.to_string(), place.clone()));
            }
        }
        Ok(())
    }

    /// Returns true if the topic allows the ACL's user its operation.
    pub fn admits(&self, place: &Place, access: &Acl) -> bool {
        let has =
            |permission| self.on_topic(place).any(|acl| acl.permission == permission && meets(acl, access));
        has(Permission::Allow) && !has(Permission::Deny)
    }

    /// The clients have exactly the access that was granted, and their share groups have their configs.
    pub fn judge_homes(&self) -> Played {
        for (&stream, home) in self.homes.iter().filter(|(_, home)| self.is_up(home.0)) {
            self.judge_openings(home, None)?;
            self.judge_grants(stream, home)?;
        }
        for &site in self.sites.iter().filter(|site| self.is_up(**site)) {
            for group in [Group(site, Reader::Queue), Group(site, Reader::Inbox)] {
                let is_configured = self.judge.configured.contains(&group);
                let is_here = self.homes.get(&group.streams()[0]).is_some_and(|home| home.0 == site);
                if self.judge.has_met(group) && is_here && self.has_config(site, group) != is_configured {
                    return Err(Fault::ConfigChanged(group, site));
                }
            }
        }
        Ok(())
    }

    pub fn on_topic<'a>(&'a self, Place(site, topic): &'a Place) -> impl Iterator<Item = &'a Acl> {
        self[*site].acls.iter().filter(|acl| acl.resource_type == ResourceType::Topic && acl.covers(topic))
    }

    fn is_hidden(&self, stream: Stream, access: &Acl) -> bool {
        self.judge.rules.get(&Rule::Hide(stream)).is_some_and(|made| meets(&made.acl, access))
    }

    /// Nobody can do more at the place than operators have meant to allow. A mirror `follows` another site.
    fn judge_openings(&self, place: &Place, follows: Option<Site>) -> Played {
        let (stream, acls) = (self.log(place).stream, Vec::from_iter(self.on_topic(place)));
        // A copy that has returned under a prefix is no topic of the cluster's own, even after its stop.
        let is_own = follows.is_none() && place.0 == stream.0 && *place.1 == stream.name();
        for &acl in acls.iter().filter(|acl| acl.permission == Permission::Allow) {
            if acls.iter().any(|deny| deny.permission == Permission::Deny && meets(deny, acl)) {
                continue;
            }
            // A grant of WRITE includes DESCRIBE.
            let is_part = acl.operation == Operation::Describe;
            if is_part && self.awaits_source(place.0, acl) {
                continue;
            }
            let acl =
                &Acl { operation: if is_part { Operation::Write } else { acl.operation }, ..acl.clone() };
            let mut rules = self
                .judge
                .rules
                .iter()
                .filter(|(_, made)| made.acl.permission == Permission::Allow && meets(&made.acl, acl));
            let meant = rules.clone().find(|(rule, _)| rule.is_meant_for(stream));
            match meant.filter(|_| !self.is_hidden(stream, acl)) {
                Some((_, made)) if follows.is_some() && acl.operation == Operation::Write && !is_part => {
                    // A former home keeps its write grants, unless it follows the site that they came from.
                    let has_moved_on = |site: &Site| {
                        Some(*site) != follows && self.judge.arrivals.contains(&(stream, place.0, *site))
                    };
                    // A round trip leaves the standby as closed as it was.
                    let is_back_home =
                        made.is_from_abroad && self.edges == [Edge(stream.0, place.0, Kind::Plain)];
                    let is_kept = made.sites.contains(&place.0) || self.sites.iter().any(has_moved_on);
                    if is_back_home || !is_kept {
                        return Err(Fault::WritableMirror(acl.to_string(), place.clone()));
                    }
                }
                Some(_) => {}
                None => {
                    // A topic that has been a cluster's own is open to the auditors there.
                    let is_excused = |(rule, _): (&Rule, _)| match rule {
                        _ if self.edges.contains(&Edge(rule.owner(), place.0, Kind::AclsOnly)) => true,
                        Rule::ReadAll(site) => self.judge.has_lived_at.contains(&(stream, *site)),
                        _ => false,
                    };
                    if !rules.any(is_excused) {
                        return Err(self.opening(acl, place, is_own));
                    }
                }
            }
        }
        self.judge_groups(stream, place, is_own)
    }

    fn judge_groups(&self, stream: Stream, place: &Place, is_own: bool) -> Played {
        let group = if stream.1 == Topic::Audit { "clerk".to_owned() } else { stream.name() + "-users" };
        let is_on_group =
            |acl: &&Acl| acl.resource_type == ResourceType::Group && *acl.resource_name == *group;
        let before = self.judge.before_clerk.get(&place.0);
        for acl in self[place.0].acls.iter().filter(is_on_group) {
            let is_older = stream.1 == Topic::Audit && before.is_none_or(|before| before.contains(acl));
            let is_meant = |(rule, made): (&Rule, &Made)| {
                made.acl == *acl
                    && (rule.is_meant_for(stream)
                        || !is_own
                        || is_older
                        || self.judge.was_told(place.0, acl)
                        || self.edges.contains(&Edge(rule.owner(), place.0, Kind::AclsOnly)))
            };
            let is_lagging = self.is_kept_for_moved_clients(place.0, acl)
                || self.judge.kept_grants.contains(acl)
                || self.awaits_source(place.0, acl);
            if !is_lagging && !self.judge.rules.iter().any(is_meant) {
                return Err(self.opening(acl, place, is_own));
            }
        }
        Ok(())
    }

    /// Returns true if the ACL is the copy of a link that cannot see a revocation, because its source is down.
    pub fn awaits_source(&self, site: Site, acl: &Acl) -> bool {
        let catalog = &self.fleet.catalog;
        catalog.links.values().any(|link| {
            !self.is_up(source(link))
                && record::state(catalog, &link.id, &record::binding(acl)).is_some()
                && self.leads_to(destination(link), site, 3)
        })
    }

    /// Returns true if a link keeps this revoked grant on a group, because its user has a topic that has stopped at the link's
    /// destination. No program can know which groups the moved clients need.
    pub fn is_kept_for_moved_clients(&self, site: Site, acl: &Acl) -> bool {
        let catalog = &self.fleet.catalog;
        let keeps = |link: &Link| {
            let (host, stopped) = (destination(link), DestinationMirrors::of(catalog, link).stopped);
            let is_user = |topic: &Arc<str>| {
                self.on_topic(&Place(host, topic.clone())).any(|grant| grant.principal == acl.principal)
            };
            record::state(catalog, &link.id, &record::binding(acl)).is_some()
                && stopped.iter().any(is_user)
                && self.leads_to(host, site, 3)
        };
        acl.resource_type == ResourceType::Group && catalog.links.values().any(|link| keeps(link))
    }

    fn leads_to(&self, from: Site, to: Site, hops_max: usize) -> bool {
        let mut links = self.fleet.catalog.links.values().filter(|link| source(link) == from);
        from == to || (hops_max > 0 && links.any(|link| self.leads_to(destination(link), to, hops_max - 1)))
    }

    fn opening(&self, acl: &Acl, place: &Place, is_own: bool) -> Fault {
        match is_own && !acl.principal.contains(place.0.name()) {
            true => Fault::Intrusion(acl.to_string(), place.clone()),
            false => Fault::UngrantedAccess(acl.to_string(), place.clone()),
        }
    }

    /// The stream's clients can do at its home what they were granted.
    fn judge_grants(&self, stream: Stream, home: &Place) -> Played {
        for (&rule, Made { acl, absent, .. }) in
            self.judge.rules.iter().filter(|(rule, _)| rule.is_meant_for(stream))
        {
            let distrusts = |site: &Site| {
                self.judge.rules.get(&Rule::Distrust(*site, stream)).is_some_and(|deny| {
                    // After a rebuild or a link's deletion, the copy of a DENY stays until an operator deletes it.
                    let has_outlasted_site = deny.is_disowned && self[home.0].acls.contains(&deny.acl);
                    has_outlasted_site || self[*site].topics.values().any(|log| log.stream == stream)
                })
            };
            let is_kept = match rule {
                Rule::Join(_) => self[home.0].acls.contains(acl),
                Rule::Hide(_) => true,
                _ if self.is_hidden(stream, acl) || absent.contains(&stream) => true,
                _ if home.0 != stream.0 && self.judge.leaves_behind(stream, acl) => true,
                // A write pattern opens no topic that was created before it had arrived, and its link names it.
                Rule::WriteFamily(_)
                    if stream.1 == Topic::New
                        && self.sites.iter().any(|site| self.judge.was_told(*site, acl)) =>
                {
                    true
                }
                // A site's patterns never return to it, so the link reports the users of a copy that returns under a prefix.
                Rule::ReadFamily(_) | Rule::WriteFamily(_) | Rule::ReadAll(_)
                    if home.0 == stream.0 && *home.1 != stream.name() && self.reports_refusal(home, acl) =>
                {
                    true
                }
                Rule::ReadAll(_)
                    if self.is_left_in_possible_home(home, acl) && self.reports_refusal(home, acl) =>
                {
                    true
                }
                // The owner of a cluster on the stream's way may refuse a guest.
                Rule::Read(_) if home.0 != stream.0 && self.sites.iter().any(distrusts) => true,
                _ => self.admits(home, acl),
            };
            if !is_kept {
                return Err(Fault::LostAccess(rule, home.clone()));
            }
        }
        Ok(())
    }

    fn reports_refusal(&self, Place(site, topic): &Place, grant: &Acl) -> bool {
        let links = self.fleet.catalog.links.values().filter(|link| destination(link) == *site);
        let mut refused = links.flat_map(|link| &link.access.differences.refused.listed);
        refused.any(|user| user.principal == grant.principal && user.concerns(|name| name == &**topic))
    }

    /// A link that Lockstep has created for the way back mirrors nothing that was there before.
    fn judge_residents(&self) -> Played {
        let leads_out = |link: &Link| {
            self.edges
                .iter()
                .any(|edge| (edge.0, edge.1) == (source(link), destination(link)) && edge.2 != Kind::Prefixed)
        };
        for link in
            self.fleet.catalog.links.values().filter(|link| !self.is_operators(link) && !leads_out(link))
        {
            let Some(residents) = self.judge.residents.get(&(source(link), destination(link))) else {
                continue;
            };
            for mirror in running(link) {
                let place = Place(source(link), mirror.source_topic.clone());
                if self[place.0].topics.get(&place.1).is_some_and(|log| residents.contains(&log.stream)) {
                    return Err(Fault::OwnTopicTaken(place));
                }
            }
        }
        Ok(())
    }

    /// Only links without a prefix spread an administrator's power, and no link spreads a drill's grant.
    fn judge_power(&mut self) -> Played {
        let plain = self.fleet.catalog.links.values().filter(|link| link.prefix().is_empty());
        self.judge.trusts.extend(plain.map(|link| (source(link), destination(link))));
        let drilled = match &self.phase {
            Phase::Drill(id) => Some(destination(&self.link(id))),
            _ => None,
        };
        for &site in &self.sites {
            for acl in &self[site].acls {
                let user = acl.principal.trim_start_matches("User:");
                if user == "tester" && Some(site) != drilled {
                    return Err(Fault::DrillGrantEscaped(site));
                }
                if acl.resource_type == ResourceType::Cluster && !self.judge.trusts(Site::of(user), site, 3) {
                    return Err(Fault::PowerOverHub(Site::of(user), site));
                }
            }
        }
        Ok(())
    }

    /// The loss that the assessment forecasts is what the producers have written and the destination lacks.
    pub fn judge_forecast(&self, link: &Link) -> Played {
        let copies = link.mirrors.keys().map(|topic| &self[destination(link)].topics[topic]);
        let lost = copies.map(|copy| self.log(&self.homes[&copy.stream]).size() - copy.size()).sum();
        let facts = Facts { catalog: &self.fleet.catalog, link, snapshot: &self.snapshot() };
        let loss = facts.of_link().loss;
        // A link states only a lower bound if it may lack a topic. That holds after its auto-create has ended, and for a
        // reverse link that is no way back, because it takes no chained topic. A chain lacks what any of its links lacks.
        let routes = self.fleet.catalog.routes();
        let hops = link.mirrors.values().flat_map(|mirror| routes.to_origin(link, &mirror.source_topic));
        let may_lack_topics = hops.map(|hop| hop.link).chain([link]).any(|link| {
            link.operations.has_ended_auto_create
                || (!self.is_operators(link) && link.homes.way_back.is_none())
        });
        match loss.offsets.or(may_lack_topics.then_some(loss.offsets_min)) {
            forecast if forecast == Some(lost) => Ok(()),
            forecast => Err(Fault::WrongLoss { forecast, lost }),
        }
    }
}
