//! Judges a history by what operators have granted and consumers have read. It asks no rule of a sync.

use std::collections::BTreeSet;
use std::sync::Arc;

use assessment::protection::Facts;
use assessment::snapshot::{FleetSnapshot, ObservedLink, ObservedMirror, StatusResponse, link_owners};
use catalog::Link;
use kafka::api::acls::Acl;
use kafka::authorizer::{Authorizer, Requester, Resource, Rules};

use crate::events::{Grant, Group, Layout, RIGHTS, STREAMS};
use crate::fleet::NODE;
use crate::syncs::running;
use crate::world::{Phase, Place, World, administrator_of, stream_of, tester};

/// Each cluster refuses what no ACL allows.
pub const CLOSED: Rules = Rules {
    configured_open: Some(false),
    admits_without_acl: Some(false),
    is_super_user: Some(false),
    knows_ranges: false,
    custom_class: None,
};

#[derive(Debug)]
#[expect(dead_code, reason = "a failure prints the fields")]
pub enum Fault {
    UngrantedAccess(Grant, Place),
    LostAccess(Grant, Place),
    PowerOverHub(&'static str),
    DrillGrantEscaped(Arc<str>),
    Skipped(Group, u32),
    Repeated(Group, u32),
    WrongLoss { forecast: Option<i64>, lost: i64 },
}

#[derive(Default)]
pub struct Judge {
    pub granted: BTreeSet<Grant>,
    read: BTreeSet<(Group, u32)>,
    /// The records that a group may read once more, because a failover has followed its reading.
    repeatable: BTreeSet<(Group, u32)>,
    pub faults: Vec<Fault>,
}

impl Judge {
    /// The group reads the log from the offset `from` to its end.
    pub fn on_read(&mut self, group: Group, log: &[u32], from: usize) {
        for (offset, &record) in log.iter().enumerate() {
            let is_new = self.read.insert((group, record));
            if offset < from && is_new {
                self.faults.push(Fault::Skipped(group, record));
            }
            if offset >= from && !is_new && !self.repeatable.remove(&(group, record)) {
                self.faults.push(Fault::Repeated(group, record));
            }
        }
    }

    pub fn on_reset(&mut self, group: Group) {
        self.read.retain(|(reader, _)| *reader != group);
    }

    pub fn on_failover(&mut self) {
        self.repeatable.clone_from(&self.read);
    }
}

fn grants() -> impl Iterator<Item = Grant> {
    STREAMS.into_iter().flat_map(|stream| RIGHTS.map(|right| Grant { stream, right }))
}

impl World {
    /// Returns true if the cluster allows what the ACL describes.
    fn allows(&self, cluster: &str, access: &Acl) -> bool {
        let rules = CLOSED;
        let authorizer = Authorizer::new(&rules, &self.clusters[cluster].acls);
        authorizer.allows(Requester::of(access), access.operation, &Resource::of(access)) == Some(true)
    }

    /// The clients have exactly the access that was granted.
    pub fn judge_clients(&mut self) {
        for grant in grants() {
            let home = self.homes[grant.stream].clone();
            match (self.judge.granted.contains(&grant), self.allows(&home.cluster, &grant.acl(&home.topic))) {
                (true, false) => self.judge.faults.push(Fault::LostAccess(grant, home)),
                (false, true) => self.judge.faults.push(Fault::UngrantedAccess(grant, home)),
                _ => {}
            }
        }
    }

    /// No running mirror allows more than was granted, and no other grant has left its cluster.
    pub fn judge_access(&mut self) {
        self.judge_clients();
        let drilled = match &self.phase {
            Phase::Drill(id) => Some(self.fleet.link(id).destination.clone()),
            _ => None,
        };
        for cluster in self.clusters.keys().filter(|cluster| Some(*cluster) != drilled.as_ref()) {
            if self.allows(cluster, &tester()) {
                self.judge.faults.push(Fault::DrillGrantEscaped(cluster.clone()));
            }
        }
        for site in ["east", "north"] {
            if self.layout == Layout::Hub && self.allows("west", &administrator_of(site)) {
                self.judge.faults.push(Fault::PowerOverHub(site));
            }
        }
        // An ACL may be on its way out until the syncs have settled, which they have not at the end of a drill.
        for link in self.running_links().into_iter().filter(|_| drilled.is_none()) {
            for mirror in running(&link) {
                for grant in grants().filter(|grant| grant.stream == stream_of(&mirror.name)) {
                    if !self.judge.granted.contains(&grant)
                        && self.allows(&link.destination, &grant.acl(&mirror.name))
                    {
                        let place = Place { cluster: link.destination.clone(), topic: mirror.name.clone() };
                        self.judge.faults.push(Fault::UngrantedAccess(grant, place));
                    }
                }
            }
        }
    }

    /// The loss that the assessment forecasts is what the producers have written and the destination lacks.
    pub fn judge_forecast(&mut self, link: &Link) {
        let lost = |topic: &Arc<str>| {
            let home = &self.homes[stream_of(topic)];
            self.clusters[&home.cluster].log(&home.topic).len()
                - self.clusters[&link.destination].log(topic).len()
        };
        let lost = link.mirrors.keys().map(lost).sum::<usize>() as i64;
        let facts = Facts { catalog: &self.fleet.catalog, link, snapshot: &self.snapshot() };
        let forecast = facts.of_link().loss.offsets;
        if forecast != Some(lost) {
            self.judge.faults.push(Fault::WrongLoss { forecast, lost });
        }
    }

    /// Each mirror reports how far it is behind its own source.
    fn snapshot(&self) -> FleetSnapshot {
        let mut snapshot = FleetSnapshot::default();
        let mut status = StatusResponse::default();
        for link in self.running_links() {
            snapshot.link_owners.insert(link.id.clone(), link_owners(&link));
            let observed =
                ObservedLink { state: "ACTIVE".into(), source_available: true, ..Default::default() };
            status.links.push((link.id.clone(), observed));
            for mirror in running(&link) {
                let end = self.clusters[&link.source_cluster_id].log(&mirror.source_topic).len();
                let lag = (end - self.clusters[&link.destination].log(&mirror.name).len()) as i64;
                let report = ObservedMirror {
                    healthy: vec![0],
                    healthy_lags: vec![(lag, Some(0))],
                    ..Default::default()
                };
                status.mirrors.push((link.key(&mirror.name), report));
            }
        }
        snapshot.add(NODE, None, status);
        snapshot
    }
}
