//! Finds the untidy steps of a history that explain why a link at rest is not PROTECTED. Each names its user or group.

use std::collections::BTreeSet;
use std::sync::Arc;

use access_rules::record;
use api_model::ProblemKind::{
    AccessLost, GroupOffsetObsolete, GroupWithoutOffset, LossNotChecked, MirrorReturns, MirrorWritable,
    ShareGroupsNotSynced, UpstreamRisk,
};
use assessment::protection::{Assessment, Finding};
use catalog::Link;
use catalog::access::DifferenceList;
use catalog::acls::AclState;
use kafka::api::acls::{Acl, Operation, Permission, ResourceType};
use offset_rules::plan::original;

use crate::claim::alarms;
use crate::cluster::partition;
use crate::events::{Group, Reader, Rule, Site, Stream, Topic};
use crate::fleet::{destination, running, source};
use crate::world::{Place, World};

type Names = BTreeSet<Arc<str>>;

impl World {
    /// Returns true if something untidy in the history explains each risk that lowers the link's level. `assess` gives the
    /// assessment of another link.
    pub fn excuses(&self, link: &Link, assessed: &Assessment, assess: &dyn Fn(&Link) -> Assessment) -> bool {
        let routes = self.fleet.catalog.routes();
        let hops = link.mirrors.values().flat_map(|mirror| routes.to_origin(link, &mirror.source_topic));
        let upstream = Vec::from_iter(hops.map(|hop| hop.link));
        let has_excuse = |other: &&Link| alarms(&assess(other)).any(|finding| self.explains(other, finding));
        let is_excused = |finding: &Finding| match finding.kind {
            UpstreamRisk => upstream.iter().any(has_excuse),
            _ => self.explains(link, finding),
        };
        alarms(assessed).next().is_some() && alarms(assessed).all(is_excused)
    }

    fn explains(&self, link: &Link, finding: &Finding) -> bool {
        let has_users = |list: &DifferenceList, excused: Names| {
            list.listed.iter().all(|user| excused.contains(&user.principal))
        };
        let has_groups = |excused: Vec<Group>| {
            let is_excused = |id: &str| excused.iter().any(|group| id.ends_with(&group.id()));
            !excused.is_empty() && finding.groups.first.iter().all(|id| is_excused(id))
        };
        let differences = &link.access.differences;
        match finding.kind {
            // The reverse link of a wave leaves new topics to its original.
            LossNotChecked => {
                !self.fleet.catalog.routes().opposite(link).chain([link]).any(Link::auto_creates_mirrors)
            }
            AccessLost => has_users(&differences.refused, self.refused_users(link)),
            MirrorWritable => has_users(&differences.writers, self.own_writers(link)),
            MirrorReturns => link
                .mirrors
                .keys()
                .any(|topic| self.has_second_name(&Place(destination(link), topic.clone()))),
            GroupWithoutOffset => {
                let mirrors = running(link);
                let below =
                    Names::from_iter(mirrors.iter().flat_map(|mirror| self.groups_below(link, mirror)));
                !below.is_empty() && finding.groups.first.iter().all(|id| below.contains(id))
            }
            GroupOffsetObsolete => {
                let mut groups = self.missed_by_failover();
                groups.extend(self.visitors_without_new_record(link));
                groups.extend(self.judge.ended.difference(&self.judge.started));
                groups.extend(self.newcomers_ahead(link).chain(self.groups_that_never_arrived(link)));
                has_groups(groups)
            }
            ShareGroupsNotSynced => has_groups([self.missed_by_failover(), self.rival_inboxes()].concat()),
            _ => false,
        }
    }

    /// Returns the groups of which the former source can have offsets that a failover has missed.
    fn missed_by_failover(&self) -> Vec<Group> {
        self.judge.started.iter().copied().filter(|_| self.judge.has_hurried).collect()
    }

    /// Two sites can use one id for different share groups. The config of a group can also outlast its lost cluster.
    fn rival_inboxes(&self) -> Vec<Group> {
        let inboxes = || self.sites.iter().map(|site| Group(*site, Reader::Inbox));
        let lacks_config =
            |group: Group| self.judge.has_met(group) && !self.judge.configured.contains(&group);
        let are_rivals = inboxes().filter(|group| self.judge.has_met(*group)).count() > 1
            || (inboxes().any(lacks_config) && inboxes().any(|group| self.has_config(group.0, group)));
        inboxes().filter(|_| are_rivals).collect()
    }

    /// Returns the users whom the destination refuses because of what an operator has done.
    fn refused_users(&self, link: &Link) -> Names {
        let to = destination(link);
        let on_mirrors = self[to].acls.iter().filter(|acl| {
            acl.resource_type == ResourceType::Topic && link.mirrors.keys().any(|topic| acl.covers(topic))
        });
        let mut acls = Vec::from_iter(on_mirrors.cloned());
        acls.retain(|acl| {
            (acl.permission, acl.operation) == (Permission::Deny, Operation::Read)
                && (acl.principal.ends_with("-app") || self.awaits_source(to, acl))
        });
        // A site's patterns never return to it, so they do not cover its streams that come back under a prefix.
        let has_returned = |topic: &Arc<str>| {
            self[to].topics.get(topic).is_some_and(|log| log.stream.0 == to && **topic != log.stream.name())
        };
        if link.mirrors.keys().any(has_returned) {
            acls.extend([Rule::ReadFamily(to), Rule::WriteFamily(to), Rule::ReadAll(to)].map(Rule::acl));
        }
        // A host's auditor reads the topics that have lived there, and no link owes that user their other copies.
        let has_hosted = |site: &&Site| {
            let mut copies = link.mirrors.keys().filter_map(|topic| self[to].topics.get(topic));
            copies
                .any(|log| log.stream.0 != **site && self.judge.has_lived_at.contains(&(log.stream, **site)))
        };
        let hosts = self.sites.iter().filter(|site| **site != source(link)).filter(has_hosted);
        acls.extend(hosts.map(|site| Rule::ReadAll(*site).acl()));
        let left =
            self[source(link)].acls.iter().filter(|acl| self.is_kept_for_moved_clients(source(link), acl));
        acls.extend(
            left.cloned().chain(self.groups_of_emigrants(link)).chain(self.acls_of_one_namesake(link)),
        );
        acls.extend(self.withdrawn_write_patterns(link).chain(self.left_in_possible_home(link)));
        acls.into_iter().map(|acl| acl.principal).collect()
    }

    /// Returns the ACLs that a way back leaves at its source, as its plan has said, if operators' links have moved one of its
    /// topics in both directions. No link then knows whether the source is that topic's host or its home.
    fn left_in_possible_home(&self, link: &Link) -> impl Iterator<Item = Acl> {
        let catalog = &self.fleet.catalog;
        let ways_out = catalog.routes().parallel(link).filter(|other| other.homes.way_back.is_none());
        let mut records = ways_out.filter_map(|other| catalog.acls.get(&other.id));
        let has_left =
            records.any(|record| link.mirrors.keys().any(|topic| record.stopped.contains_key(topic)));
        let is_named = move |acl: &&Acl| {
            let mut warnings = self.judge.warnings.iter().map(|(_, text)| text);
            has_left
                && warnings
                    .any(|text| text.starts_with("these ACLs stay on") && text.contains(&acl.to_string()))
        };
        self[source(link)].acls.iter().filter(is_named).cloned()
    }

    pub fn is_left_in_possible_home(&self, Place(site, _): &Place, acl: &Acl) -> bool {
        let mut links = self.fleet.catalog.links.values().filter(|link| destination(link) == *site);
        links.any(|link| self.left_in_possible_home(link).any(|left| left == *acl))
    }

    /// Returns the write patterns that a third cluster's link has withdrawn at the destination, if a topic was born after that.
    /// The stop grants nothing on that topic, and the link says so. The other link's next round brings the pattern back.
    pub fn withdrawn_write_patterns(&self, link: &Link) -> impl Iterator<Item = Acl> {
        let catalog = &self.fleet.catalog;
        let patterns = self.sites.iter().filter_map(|site| {
            let has_new_topic = link.mirrors.contains_key(&*Stream(*site, Topic::New).name());
            (has_new_topic && link.homes.way_back.is_some()).then(|| Rule::WriteFamily(*site).acl())
        });
        patterns.filter(move |acl| {
            let mut others = catalog.routes().neighbours(link).filter(|other| source(other) != source(link));
            others.any(|other| {
                record::state(catalog, &other.id, &record::binding(acl)) == Some(AclState::Withheld)
            })
        })
    }

    /// Returns the users whom the destination lets write to a mirror that never was a source.
    fn own_writers(&self, link: &Link) -> Names {
        let mirrors = link.mirrors.values().filter(|mirror| mirror.former_source.is_none());
        let places = Vec::from_iter(mirrors.map(|mirror| Place(destination(link), mirror.name.clone())));
        let acls = places.iter().flat_map(|place| self.on_topic(place));
        let grants =
            acls.filter(|acl| (acl.permission, acl.operation) == (Permission::Allow, Operation::Write));
        grants.map(|acl| acl.principal.clone()).collect()
    }

    /// Returns true if the cluster also has the topic's stream under another name.
    fn has_second_name(&self, place: &Place) -> bool {
        let stream = self.log(place).stream;
        self[place.0].topics.iter().any(|(name, log)| log.stream == stream && *name != place.1)
    }

    /// Returns the visitors that the source topic lacks and that have read only what a former source had at its reversal. The clusters
    /// then look exactly as if a group had left with the clients and ended, so the link asks the operator to decide.
    pub fn visitors_without_new_record(&self, link: &Link) -> impl Iterator<Item = Group> {
        let seats = self.seats.iter().filter(move |((group, _), Place(site, topic))| {
            let former = link.mirrors.get(topic).and_then(|mirror| mirror.former_source.as_ref());
            let is_old = |index: usize, end: &i64| {
                let position = self[*site].position(&group.id(), &partition(topic, index));
                position.is_some_and(|position| position.offset <= *end)
            };
            matches!(group.1, Reader::Visitor(_))
                && *site == destination(link)
                && original(link, &partition(topic, 0))
                    .is_some_and(|at| self[source(link)].position(&group.id(), &at).is_none())
                && former.is_some_and(|former| {
                    former.topic.ends.iter().enumerate().all(|(index, end)| is_old(index, end))
                })
        });
        seats.map(|((group, _), _)| *group)
    }

    /// Returns each visitor that has read on beyond the source's copy of its offsets, if no link could know it for the
    /// destination's own. The clusters then look exactly as if a test had run under the id of a group that has gone home.
    /// The same holds for a carried group that has not run since a failover has missed its last commits.
    fn newcomers_ahead(&self, link: &Link) -> impl Iterator<Item = Group> {
        self.judge.newcomers.union(&self.judge.left_uncarried).copied().filter(move |group| {
            let positions = self[destination(link)].groups.get(&group.id());
            positions.into_iter().flatten().any(|(at, found)| {
                let copy = original(link, at).and_then(|at| self[source(link)].position(&group.id(), &at));
                copy.is_some_and(|copy| copy.offset < found.offset)
            })
        })
    }

    /// Returns each group that has not run since a failover has missed all its offsets in a topic. The clusters then look
    /// exactly as if it had moved and was deleted.
    fn groups_that_never_arrived(&self, link: &Link) -> impl Iterator<Item = Group> {
        self.judge.left_unsynced.iter().copied().filter(move |group| {
            let mut at_destination = self[destination(link)].groups.get(&group.id()).into_iter().flatten();
            at_destination.any(|(at, _)| {
                original(link, at).is_some_and(|at| self[source(link)].position(&group.id(), &at).is_none())
            })
        })
    }

    /// Returns each grant on a group that was made at the source for a stream that has migrated there for good. That grant
    /// stays, and the link cannot know whether the application needs it for the mirrors too.
    fn groups_of_emigrants(&self, link: &Link) -> impl Iterator<Item = Acl> {
        let rules = self.judge.rules.iter().filter(move |(rule, made)| {
            let Rule::Join(stream) = rule else { return false };
            let home = self.homes.get(stream).filter(|home| home.0 == source(link));
            made.is_from_abroad
                && home.is_some_and(|home| link.copy_of(&home.1).is_none())
                && !self[destination(link)].acls.contains(&made.acl)
        });
        rules.map(|(_, made)| made.acl.clone())
    }

    /// Returns the ACLs that only one site of an active/active layout has on a topic name that both use.
    fn acls_of_one_namesake(&self, link: &Link) -> Vec<Acl> {
        let routes = self.fleet.catalog.routes();
        let on_topic = |site: Site, topic: &Arc<str>| {
            BTreeSet::from_iter(self.on_topic(&Place(site, topic.clone())).cloned())
        };
        let mirrors = link
            .mirrors
            .values()
            .filter(|mirror| routes.is_active_active(link) && routes.has_namesake(link, mirror));
        let topics = mirrors.map(|mirror| &mirror.source_topic);
        topics
            .flat_map(|topic| &on_topic(source(link), topic) ^ &on_topic(destination(link), topic))
            .collect()
    }
}
