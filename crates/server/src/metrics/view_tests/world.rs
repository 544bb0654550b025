//! A sound link on one node, and each view of it.

use std::sync::Arc;

use api_model::limits::LISTED_MAX;
use api_model::{DoctorReport, LinkRow, MirrorRow, Problem, Protection};
use assessment::protection::Facts;
use assessment::snapshot::{FleetSnapshot, ObservedLink, ObservedMirror, StatusResponse, link_owners};
use catalog::link_operation::{LinkOperation, OperationKind, OperationTopic, Phase, TopicState};
use catalog::model::MirrorPartition;
use catalog::stop::{Stop, StopKind, StoppedPartition};
use catalog::topic_checks::TopicFacts;
use catalog::writers::{FenceDecision, Writers};
use catalog::{Assignment, Catalog, Link, MirrorStatus, MirrorTopic, NodeId, ProducerIdentity};
use data_path::status::readings::Check;
use operations::doctor::checks;
use operations::doctor::facts::{LinkFacts, Scope};
use operations::views::{self, link_operation};

use crate::metrics::gauges::{self, NodeFacts};

const NODE: NodeId = NodeId(1);
pub const OFFSET_SYNC: &str = actors::sync::group_offsets::TASK;
pub const AUTO_CREATE: &str = actors::lifecycle::auto_create::TASK;

pub struct World {
    pub catalog: Catalog,
    pub link: Link,
    pub observed: ObservedLink,
    /// What the node reports about each mirror.
    pub report: ObservedMirror,
    pub defect: Option<&'static str>,
}

impl World {
    pub fn new(mirrors: usize) -> Self {
        let mut link = Link {
            name: "dr".into(),
            destination: "west".into(),
            source_cluster_id: "east".into(),
            destination_cluster_id: "west".into(),
            ..Link::default()
        };
        for number in 0..mirrors {
            let name: Arc<str> = format!("t{number}").into();
            let assignment = Some(Assignment { node: NODE, epoch: 1, unclean: false });
            let mirror = MirrorTopic {
                name: name.clone(),
                source_topic: name.clone(),
                status: MirrorStatus::Active,
                producer: Some(ProducerIdentity { producer_id: 1, producer_epoch: 0 }),
                partitions: vec![MirrorPartition { assignment, ..Default::default() }].into(),
                facts: Arc::new(TopicFacts { destination: Some(Default::default()), ..Default::default() }),
                writers: Writers { fence: FenceDecision::NotNeeded, ..Default::default() },
                ..Default::default()
            };
            link.mirrors.insert(name, Arc::new(mirror));
        }
        let mut observed =
            ObservedLink { state: "ACTIVE".into(), source_available: true, ..Default::default() };
        observed.readings = [Check::TopicList, Check::TopicProbe, Check::GroupProbe, Check::Acls]
            .map(|check| (check, 0))
            .into();
        observed.set_task(OFFSET_SYNC, Vec::new());
        observed.set_task(AUTO_CREATE, Vec::new());
        let report =
            ObservedMirror { healthy: vec![0], healthy_lags: vec![(0, Some(0))], ..Default::default() };
        Self { catalog: Catalog::default(), link, observed, report, defect: None }
    }

    pub fn set(&mut self, key: &str, value: &str) {
        self.link.configs.insert(key.into(), value.into());
    }

    pub fn each_mirror(&mut self, change: impl Fn(&mut MirrorTopic)) {
        self.link.mirrors.values_mut().for_each(|mirror| change(Arc::make_mut(mirror)));
    }

    /// Adds one problem to a task for the name of each mirror.
    pub fn add_problems(&mut self, task: &str, problem: impl Fn(&Arc<str>) -> Problem) {
        let mut all: Vec<_> = self.observed.problems_of(task).cloned().collect();
        all.extend(self.link.mirrors.keys().map(problem));
        self.observed.set_task(task, Problem::limit(all, LISTED_MAX));
    }

    /// Stops each mirror at the source's log end.
    pub fn fail_over(&mut self, remarks: &[&str]) {
        self.each_mirror(|mirror| {
            mirror.status = MirrorStatus::Stopped;
            mirror.acls_as_of_ms = Some(1);
            mirror.stop = Some(Stop {
                kind: StopKind::FailOver,
                requested_at_ms: 1,
                before: MirrorStatus::Active,
                fenced_at_ms: Some(1),
                ends: vec![StoppedPartition { records_end: 10, log_end: 10, source_end: Some(10) }],
                remarks: remarks.iter().map(|remark| (*remark).into()).collect(),
                reversal: None,
                is_wave: false,
            });
        });
        let done = |name: &Arc<str>| OperationTopic {
            source_topic: name.clone(),
            failback: None,
            state: TopicState::Done,
            promoted: None,
        };
        let operation = LinkOperation {
            block_timeout: None,
            skipped: Default::default(),
            is_wave: false,
            kind: OperationKind::Failover,
            phase: Phase::Ended { at_ms: 2 },
            started_at_ms: 1,
            back: None,
            topics: self.link.mirrors.keys().map(|name| (name.clone(), done(name))).collect(),
            unmirrored: Default::default(),
            may_miss_topics: false,
            had_ended_auto_create: false,
        };
        self.link.operations.latest = Some(operation.into());
    }

    fn snapshot(&self) -> FleetSnapshot {
        let sent = serde_json::to_vec(&self.observed).unwrap();
        let mut snapshot = FleetSnapshot::default();
        let unfit_nodes = Vec::from_iter(self.defect.map(|why| (NODE, why.to_owned())));
        let mut status = StatusResponse { unfit_nodes, ..StatusResponse::default() };
        let readings = [Check::Records, Check::Offsets, Check::Configs].map(|check| (check, 0)).into();
        let report = ObservedMirror { readings, ..self.report.clone() };
        for link in self.catalog.routes().arriving_at(&self.link.source_cluster_id).chain([&self.link]) {
            status.links.push((link.id.clone(), serde_json::from_slice(&sent).unwrap()));
            status.mirrors.extend(link.mirrors.keys().map(|name| (link.key(name), report.clone())));
            snapshot.link_owners.insert(link.id.clone(), link_owners(link));
        }
        snapshot.add(NODE, None, status);
        snapshot
    }

    pub fn row(&self) -> LinkRow {
        views::link(&self.catalog, &self.link, &self.snapshot(), true).body
    }

    pub fn mirror_rows(&self) -> Vec<MirrorRow> {
        let snapshot = self.snapshot();
        let report = Facts { catalog: &self.catalog, link: &self.link, snapshot: &snapshot }.report();
        self.link.mirrors.values().map(|mirror| views::mirror(&report, mirror).body).collect()
    }

    pub fn dry_run(&self) -> Protection {
        let mut plan = link_operation::OperationPlan::new(OperationKind::Failover);
        plan.add_stops(
            Facts { catalog: &self.catalog, link: &self.link, snapshot: &self.snapshot() },
            StopKind::FailOver,
        );
        plan.into_row(&self.catalog, &self.link).protection.unwrap()
    }

    pub fn result(&self) -> Protection {
        let facts = Facts { catalog: &self.catalog, link: &self.link, snapshot: &self.snapshot() };
        link_operation::progress(facts, self.link.operations.latest.as_ref().unwrap()).protection.unwrap()
    }

    pub fn doctor(&self, topic: Option<&str>) -> DoctorReport {
        let scope = Scope::new(&self.catalog, &self.link, topic);
        let snapshot = self.snapshot();
        let report = Facts { catalog: &self.catalog, link: &self.link, snapshot: &snapshot }.report();
        let mirrors = scope.running().map(|mirror| views::mirror(&report, mirror).body).collect();
        let mut facts = LinkFacts {
            has_majority: true,
            mirrors,
            observed: snapshot.link(&self.link),
            snapshot,
            ..Default::default()
        };
        facts.source.is_reached = true;
        facts.destination.is_reached = true;
        checks::link(&scope, &facts)
    }

    /// Returns the link's samples, without the labels that name the link.
    pub fn metrics(&self) -> Vec<String> {
        const LINK: &str = r#"link="dr",cluster="west""#;
        let mut catalog = self.catalog.clone();
        catalog.links.insert(self.link.id.clone(), Arc::new(self.link.clone()));
        let raft = consensus::Status {
            node_id: NODE,
            node_name: "n".into(),
            is_leader: true,
            leader: Some(NODE),
            term: 1,
            last_applied: 1,
            millis_since_quorum_ack: Some(0),
            voters: vec![NODE],
            settled_voters: vec![NODE],
            stopped: None,
            removed: false,
        };
        let node = NodeFacts {
            raft,
            reaches_majority: true,
            hub: Default::default(),
            partition_metrics: false,
            fleet_metrics: true,
        };
        let mut scrape = String::new();
        gauges::render(&mut scrape, &catalog, &self.snapshot(), None, &node);
        scrape.lines().filter(|line| line.contains(LINK)).map(|line| line.replace(LINK, "")).collect()
    }
}
