//! The state of a history, and the changes that all its parts make to it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Index, IndexMut};
use std::sync::Arc;

use catalog::{Action, Command, LinkId, Outcome};
use kafka::api::acls::Acl;
use kafka::api::groups::GroupOffsets;
use tokio::time::Instant;

use crate::cluster::{Cluster, Log};
use crate::events::{Edge, Event, Group, Requests, Site, Stream};
use crate::fleet::{Fleet, destination, running, source};
use crate::judge::{Fault, Judge, Played};

/// A change passes at most four links, and each needs one round to make it and one to record it.
const ROUNDS_TO_SETTLE: usize = 10;

/// A topic in a cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place(pub Site, pub Arc<str>);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Phase {
    Normal,
    Drill(LinkId),
    /// The link has failed over, and this site is down.
    Outage(LinkId, Site),
    Ended,
}

/// The inputs of a kind of round. A round is a pure function of them, so it is not repeated while they stay the same.
#[derive(Clone, Default)]
pub struct Inputs {
    version: u64,
    /// The version at which each link's last round has changed nothing.
    idle_at: BTreeMap<LinkId, u64>,
}

impl Inputs {
    pub fn change(&mut self) {
        self.version += 1;
    }

    pub fn is_idle(&self, link: &LinkId) -> bool {
        self.idle_at.get(link) == Some(&self.version)
    }

    /// The link is idle from now on, unless its round changes something.
    pub fn begin_round(&mut self, link: &LinkId) {
        self.idle_at.insert(link.clone(), self.version);
    }
}

#[derive(Clone)]
pub struct World {
    pub edges: Vec<Edge>,
    pub sites: Vec<Site>,
    clusters: [Cluster; 4],
    pub fleet: Fleet,
    /// The fleet from which a recovery has taken a link.
    pub former_fleet: Option<Fleet>,
    pub phase: Phase,
    pub selects_late: bool,
    pub excludes_new: bool,
    pub skips_history: bool,
    pub chooses_blocks: bool,
    /// The place at which the producers of each stream write.
    pub homes: BTreeMap<Stream, Place>,
    /// The place at which a group reads a stream, if that is not the stream's home.
    pub seats: BTreeMap<(Group, Stream), Place>,
    /// True from a failed request until the links have settled.
    pub has_doubt: bool,
    /// True if the links have settled since the last change of their topics.
    pub has_settled_topics: bool,
    pub access: Inputs,
    pub data: Inputs,
    /// The versions of both inputs when the claims were last judged.
    pub claims_judged_at: (u64, u64),
    numbers: u32,
    pub now: Instant,
    pub now_ms: i64,
    pub judge: Judge,
    /// A description of every change, which is kept only for the report of a fault.
    pub trace: Option<Vec<String>>,
}

impl Index<Site> for World {
    type Output = Cluster;

    fn index(&self, site: Site) -> &Cluster {
        &self.clusters[site as usize]
    }
}

impl IndexMut<Site> for World {
    fn index_mut(&mut self, site: Site) -> &mut Cluster {
        &mut self.clusters[site as usize]
    }
}

impl World {
    pub fn new(edges: &[Edge]) -> Self {
        Self {
            edges: edges.to_vec(),
            sites: Vec::from_iter(BTreeSet::from_iter(edges.iter().flat_map(|edge| [edge.0, edge.1]))),
            clusters: Default::default(),
            fleet: Fleet::default(),
            former_fleet: None,
            phase: Phase::Normal,
            selects_late: false,
            excludes_new: false,
            skips_history: false,
            chooses_blocks: false,
            homes: BTreeMap::new(),
            seats: BTreeMap::new(),
            has_doubt: false,
            has_settled_topics: false,
            access: Inputs::default(),
            data: Inputs::default(),
            claims_judged_at: (0, 0),
            numbers: 0,
            now: Instant::now(),
            now_ms: 1,
            judge: Judge::default(),
            trace: None,
        }
    }

    /// Lets the clusters live through the events, and then links them.
    pub fn start(&mut self, before: &[Event]) -> Played {
        before.iter().try_for_each(|event| self.play(*event))?;
        self.note(|| "the links are created".to_owned());
        self.start_fleet(&self.sites.clone())?;
        self.create_links()?;
        self.settle()
    }

    pub fn note(&mut self, text: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.push(text());
        }
    }

    pub fn next_number(&mut self) -> u32 {
        self.numbers += 1;
        self.numbers
    }

    pub fn is_up(&self, site: Site) -> bool {
        !matches!(self.phase, Phase::Outage(_, down) if down == site)
    }

    pub fn log(&self, Place(site, topic): &Place) -> &Log {
        &self[*site].topics[topic]
    }

    /// Returns true if the place is its stream's home, or if running mirrors lead there from that home.
    pub fn is_fed(&self, place: &Place) -> bool {
        let Some(log) = self[place.0].topics.get(&place.1).filter(|_| self.is_up(place.0)) else {
            return false;
        };
        if self.homes.get(&log.stream) == Some(place) {
            return true;
        }
        self.fleet.catalog.links.values().any(|link| {
            link.destination.as_ref() == place.0.name()
                && link.mirrors.get(&place.1).is_some_and(|mirror| {
                    self.can_copy(link, mirror)
                        && self.is_fed(&Place(source(link), mirror.source_topic.clone()))
                })
        })
    }

    pub fn apply(&mut self, action: Action) -> Played {
        let (of_access, of_data) = match action {
            Action::SavePositions { .. }
            | Action::OffsetsRestored { .. }
            | Action::RecordOwnReaders { .. } => (false, true),
            Action::RecordAcls { .. }
            | Action::RecordOwnResources { .. }
            | Action::RecordGuests { .. }
            | Action::RecordDenies { .. }
            | Action::RecordDenials { .. }
            | Action::RecordRevocations { .. } => (true, false),
            _ => (true, true),
        };
        let outcome = self.fleet.catalog.apply(Command { at_ms: self.now_ms, action });
        if outcome.map_err(|error| Fault::Refused(error.to_string()))? != Outcome::Unchanged {
            self.access.version += u64::from(of_access);
            self.data.version += u64::from(of_data);
        }
        Ok(())
    }

    pub fn create_topic(&mut self, Place(site, topic): &Place, stream: Stream) {
        self.note(|| format!("  {site:?} gets the topic {topic}"));
        let log = Log::new(stream, self.next_number());
        self[*site].topics.insert(topic.clone(), log);
        self.access.change();
        self.data.change();
    }

    pub fn create_acl(&mut self, site: Site, acl: &Acl) {
        if self[site].acls.insert(acl.clone()) {
            self.note(|| format!("  {site:?} gets {acl}"));
            self.access.change();
        }
    }

    pub fn delete_acl(&mut self, site: Site, acl: &Acl) {
        if self[site].acls.remove(acl) {
            self.note(|| format!("  {site:?} loses {acl}"));
            self.access.change();
        }
    }

    pub fn commit(&mut self, site: Site, group: &str, commits: &GroupOffsets, retention_ms: Option<i64>) {
        let expiry_ms = retention_ms.map(|retention_ms| self.now_ms + retention_ms);
        if self[site].commit(group, commits, expiry_ms) {
            self.note(|| format!("  {site:?} has {group} at {}", describe(commits)));
            self.data.change();
        }
    }

    pub fn set_starts(&mut self, site: Site, group: &str, starts: &GroupOffsets) {
        let known = self[site].starts.get(group);
        if starts.iter().any(|(at, start)| known.and_then(|known| known.get(at)) != Some(start)) {
            self.note(|| format!("  {site:?} starts {group} at {}", describe(starts)));
            self[site].starts.entry(group.to_owned()).or_default().extend(starts.clone());
            self.data.change();
        }
    }

    pub fn versions(&self) -> (u64, u64) {
        (self.access.version, self.data.version)
    }

    pub fn is_data_settled(&self) -> bool {
        self.running_links().iter().all(|link| self.data.is_idle(&link.id))
    }

    pub fn settle(&mut self) -> Played {
        self.settle_acls()?;
        self.until_unchanged(|world, link| {
            if !world.data.is_idle(link) {
                world.copy(&world.link(link));
                world.sync_offsets(link, Requests::Answered)?;
            }
            Ok(())
        })?;
        self.has_doubt = false;
        if self.phase == Phase::Normal {
            self.judge.has_hurried = false;
        }
        self.judge_claims_at_rest()
    }

    /// Auto-create runs too, because the ACLs depend on the mirrors.
    pub fn run_acl_syncs(&mut self) -> Played {
        self.until_unchanged(|world, link| world.sync_access(link, Requests::Answered))?;
        // The task that keeps mirrors read-only needs no source.
        let links = self
            .fleet
            .catalog
            .links
            .values()
            .filter(|link| self.is_up(destination(link)) && !self.is_running(link));
        for link in Vec::from_iter(links.cloned()) {
            self.close_mirrors(&link, &running(&link).iter().map(|mirror| mirror.name.clone()).collect())?;
        }
        Ok(())
    }

    /// Only the links from this site fall behind.
    pub fn run_acl_syncs_without(&mut self, site: Site) -> Played {
        self.until_unchanged(|world, id| match source(&world.link(id)) == site {
            true => Ok(()),
            false => world.sync_access(id, Requests::Answered),
        })
    }

    pub fn settle_acls(&mut self) -> Played {
        self.run_acl_syncs()?;
        if self.phase == Phase::Normal {
            self.judge.revoked.clear();
            self.judge.granted.clear();
            self.has_settled_topics = true;
        }
        self.judge_access()
    }

    /// Without further events, the clusters and the catalog must stop changing.
    fn until_unchanged(&mut self, round: impl Fn(&mut Self, &LinkId) -> Played) -> Played {
        for _ in 0..ROUNDS_TO_SETTLE {
            let before = (self.access.version, self.data.version);
            for link in self.running_links() {
                round(self, &link.id)?;
            }
            if before == (self.access.version, self.data.version) {
                return Ok(());
            }
        }
        Err(Fault::Restless)
    }
}

fn describe(offsets: &GroupOffsets) -> String {
    let each = offsets.iter().map(|(at, found)| format!("{}[{}]={}", at.topic, at.partition, found.offset));
    Vec::from_iter(each).join(" ")
}
