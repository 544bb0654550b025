//! The clusters and their clients. Each topic has one partition, and each record is a number that no other has.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use access_rules::fixture::acl;
use access_rules::record;
use catalog::{Link, LinkId};
use kafka::api::acls::Acl;
use kafka::api::fetch::TopicPartition;
use kafka::api::groups::GroupOffset;
use offset_rules::plan::Positions;
use tokio::time::Instant;

use crate::events::{Event, Grant, Group, Layout, Right, STREAMS, Stream};
use crate::fleet::Fleet;
use crate::judge::{Fault, Judge};

const TOPICS: [&str; 2] = ["a", "b"];
const CLUSTERS: [&str; 3] = ["east", "west", "north"];

#[derive(Default)]
pub struct Cluster {
    pub acls: BTreeSet<Acl>,
    pub logs: BTreeMap<Arc<str>, Vec<u32>>,
    pub groups: Positions,
}

impl Cluster {
    pub fn log(&self, topic: &str) -> &[u32] {
        self.logs.get(topic).map_or(&[], Vec::as_slice)
    }

    /// Commits the end of the log as a consumer does, and returns the position from which it has read.
    pub fn consume(&mut self, group: Group, topic: &Arc<str>) -> usize {
        let end =
            GroupOffset { has_leader_epoch: true, ..GroupOffset::new(self.log(topic).len() as i64, "") };
        let before = self.groups.entry(group.id()).or_default().insert(partition(topic), end);
        before.map_or(0, |position| position.offset as usize)
    }
}

/// A topic in a cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    pub cluster: Arc<str>,
    pub topic: Arc<str>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Phase {
    Normal,
    Drill(LinkId),
    /// The link's source is down.
    FailedOver(LinkId),
}

pub struct World {
    pub layout: Layout,
    pub clusters: BTreeMap<Arc<str>, Cluster>,
    pub fleet: Fleet,
    /// The fleet from which a recovery has taken a link.
    pub former_fleet: Option<Fleet>,
    pub phase: Phase,
    /// The place at which the producers of each stream write.
    pub homes: [Place; 2],
    /// The cluster in which the shared group runs, unless the streams never share one.
    pub shared_at: Arc<str>,
    /// The ACLs that operators have created by hand.
    created: BTreeMap<Grant, Place>,
    /// The revocations that a sync may not have seen yet.
    revoked: BTreeSet<Grant>,
    records: u32,
    pub now: Instant,
    pub judge: Judge,
}

impl Group {
    pub fn id(self) -> String {
        format!("{self:?}")
    }

    pub fn streams(self) -> &'static [Stream] {
        if self == Self::Shared { &STREAMS } else { &STREAMS[..1] }
    }
}

impl Grant {
    pub fn acl(self, topic: &str) -> Acl {
        let access = match self.right {
            Right::Read => format!("READ TOPIC LITERAL {topic}"),
            Right::Write => format!("WRITE TOPIC LITERAL {topic}"),
            Right::Join => format!("READ GROUP LITERAL app-{}", self.stream),
        };
        acl(&format!("ALLOW User:app {access} *"))
    }
}

pub fn administrator_of(cluster: &str) -> Acl {
    acl(&format!("ALLOW User:{cluster}-admin ALTER CLUSTER LITERAL kafka-cluster *"))
}

/// The grant that the destination's owner creates for a drill.
pub fn tester() -> Acl {
    acl("ALLOW User:tester READ GROUP LITERAL test *")
}

pub fn partition(topic: &Arc<str>) -> TopicPartition {
    TopicPartition { topic: topic.clone(), partition: 0 }
}

pub fn stream_of(topic: &str) -> Stream {
    TOPICS.iter().position(|name| topic.ends_with(name)).expect("a known topic")
}

impl World {
    pub fn new(layout: Layout) -> Self {
        let mut fleet = Fleet::new("first", &CLUSTERS);
        let mut origins = ["east", "east"];
        if layout == Layout::Hub {
            origins[1] = "north";
            fleet.add_link("east", "west", "east.", &TOPICS[..1]);
            fleet.add_link("north", "west", "north.", &TOPICS[1..]);
        } else {
            fleet.add_link("east", "west", "", &TOPICS);
        }
        match layout {
            Layout::Chain => fleet.add_link("west", "north", "", &TOPICS),
            Layout::FanOut => fleet.add_link("east", "north", "", &TOPICS),
            Layout::Pair | Layout::Hub => {}
        }
        let mut world = Self {
            layout,
            clusters: CLUSTERS.map(|name| (name.into(), Cluster::default())).into(),
            fleet,
            former_fleet: None,
            phase: Phase::Normal,
            homes: STREAMS
                .map(|stream| Place { cluster: origins[stream].into(), topic: TOPICS[stream].into() }),
            shared_at: "east".into(),
            created: BTreeMap::new(),
            revoked: BTreeSet::new(),
            records: 0,
            now: Instant::now(),
            judge: Judge::default(),
        };
        world.consume(Group::Shared);
        world
    }

    pub fn cluster(&mut self, name: &str) -> &mut Cluster {
        self.clusters.get_mut(name).expect("a known cluster")
    }

    /// Returns the links that can reach both of their clusters. Only a pair goes on after a failover.
    pub fn running_links(&self) -> Vec<Arc<Link>> {
        let is_up = !matches!(self.phase, Phase::FailedOver(_));
        self.fleet.catalog.links.values().filter(|_| is_up).cloned().collect()
    }

    pub fn play(&mut self, event: Event) {
        let links = self.running_links();
        let pick = |number: usize| links.get(number % links.len().max(1));
        match event {
            Event::Produce(stream) => self.produce(stream),
            Event::Consume(group) => self.consume(group),
            Event::Reset(group) => self.reset(group),
            Event::Grant(grant) => self.grant(grant),
            Event::Revoke(number) => self.revoke(number),
            Event::Appoint(stream) => {
                let cluster = self.homes[stream].cluster.clone();
                self.cluster(&cluster).acls.insert(administrator_of(&cluster));
            }
            Event::Copy(number) => pick(number).into_iter().for_each(|link| self.copy(link)),
            Event::SyncAcls(number) => pick(number).into_iter().for_each(|link| self.sync_acls(&link.id)),
            Event::SyncOffsets(number) => {
                pick(number).into_iter().for_each(|link| self.sync_offsets(&link.id))
            }
            Event::Settle => self.settle(),
            Event::Restart => self.fleet.ledgers.clear(),
            Event::Drill(number, group) => pick(number).into_iter().for_each(|link| self.drill(link, group)),
            Event::Revert => self.revert(),
            Event::Wave(stream) => self.wave(stream),
            Event::RoundTrip => self.round_trip(),
            Event::Failover(number) => pick(number).into_iter().for_each(|link| self.fail_over(link)),
            Event::Failback => self.fail_back(),
            Event::Recover => self.recover(),
        }
    }

    /// Ends with a real failover, which shows what the history has left at a destination.
    pub fn finish(mut self) -> Vec<Fault> {
        self.revert();
        self.fail_back();
        self.settle();
        for link in self.running_links() {
            self.fail_over(&link);
        }
        self.consume(Group::Shared);
        self.consume(Group::Job);
        self.judge.faults
    }

    fn produce(&mut self, stream: Stream) {
        self.records += 1;
        let (Place { cluster, topic }, record) = (self.homes[stream].clone(), self.records);
        self.cluster(&cluster).logs.entry(topic).or_default().push(record);
    }

    fn place_of(&self, group: Group, stream: Stream) -> Place {
        let mut place = self.homes[stream].clone();
        if group == Group::Shared && self.layout != Layout::Hub {
            place.cluster = self.shared_at.clone();
        }
        place
    }

    fn consume(&mut self, group: Group) {
        for &stream in group.streams() {
            let Place { cluster, topic } = self.place_of(group, stream);
            let from = self.cluster(&cluster).consume(group, &topic);
            self.judge.on_read(group, self.clusters[&cluster].log(&topic), from);
        }
    }

    /// The operator waits until the rewind has reached every copy.
    fn reset(&mut self, group: Group) {
        let is_at_home = |stream: &Stream| self.place_of(group, *stream) == self.homes[*stream];
        if self.phase != Phase::Normal || !group.streams().iter().all(is_at_home) {
            return;
        }
        for &stream in group.streams() {
            let Place { cluster, topic } = self.homes[stream].clone();
            let offsets = self.cluster(&cluster).groups.entry(group.id()).or_default();
            offsets.insert(partition(&topic), GroupOffset::new(0, ""));
        }
        self.judge.on_reset(group);
        self.settle();
    }

    /// No sync can tell a grant from its own copy, if that copy was deleted and created again between two rounds.
    fn grant(&mut self, grant: Grant) {
        if self.revoked.contains(&grant) {
            if self.phase != Phase::Normal {
                return;
            }
            self.settle_acls();
            self.revoked.clear();
        }
        let home = self.homes[grant.stream].clone();
        self.cluster(&home.cluster).acls.insert(grant.acl(&home.topic));
        self.created.entry(grant).or_insert(home);
        self.judge.granted.insert(grant);
    }

    /// Lockstep deletes only its own copies, so the operator also deletes the original.
    fn revoke(&mut self, number: usize) {
        let Some(&grant) = self.created.keys().cycle().nth(number) else { return };
        let original = self.created.remove(&grant).expect("listed");
        for place in [original, self.homes[grant.stream].clone()] {
            self.cluster(&place.cluster).acls.remove(&grant.acl(&place.topic));
        }
        // Nobody has recovered the former fleet's other link, so its copies are the operator's too.
        if let Some(Fleet { catalog, .. }) = &self.former_fleet {
            let acl = grant.acl(TOPICS[grant.stream]);
            for link in catalog.links.values().filter(|link| !link.is_taken()) {
                if record::written(catalog, &link.id).contains(&acl) {
                    self.clusters.get_mut(&link.destination).expect("a known cluster").acls.remove(&acl);
                }
            }
        }
        self.revoked.insert(grant);
        self.judge.granted.remove(&grant);
    }
}
