//! A link from `east` to `west`, for the tests of the decisions about its operations.

use std::sync::Arc;

use api_model::{LinkOperationRow, TopicOutcome};
use assessment::snapshot::{FleetSnapshot, StatusResponse};
use catalog::command::NewLink;
use catalog::stop::{Stop, StopKind, StoppedPartition};
use catalog::{Action, Catalog, Command, Link, LinkId, MirrorStatus, MirrorTopic};
use data_path::support::fixture::{HERE, mirror, owned_by};
use serde_json::json;

use crate::views::link_operation::OperationPlan;

/// The offset at which each stopped mirror ends.
pub const STOP_END: i64 = 7;

pub struct TestLink {
    pub catalog: Catalog,
}

pub fn link_id() -> LinkId {
    LinkId("dr".into())
}

pub fn reverse_link() -> NewLink {
    new_link(LinkId("back".into()), "west", "east")
}

fn new_link(id: LinkId, source: &str, destination: &str) -> NewLink {
    NewLink {
        name: id.0.clone(),
        id,
        destination: destination.into(),
        source: Some(source.into()),
        source_cluster_id: source.into(),
        configs: [].into(),
    }
}

impl TestLink {
    /// Returns a link with these mirrors, which have one partition each. The stopped mirrors were failed over.
    pub fn with(mirrors: &[(&str, MirrorStatus)]) -> Self {
        let mut test = Self { catalog: Catalog::default() };
        for name in ["east", "west"] {
            test.apply(Action::CreateCluster {
                name: name.into(),
                cluster_id: name.into(),
                configs: [].into(),
            });
        }
        test.apply(Action::CreateLink(new_link(link_id(), "east", "west")));
        let link = Arc::make_mut(test.catalog.links.get_mut(&link_id()).unwrap());
        for &(name, status) in mirrors {
            link.mirrors.insert(name.into(), Arc::new(mirror_with(name, status)));
        }
        test
    }

    pub fn apply(&mut self, action: Action) {
        self.catalog.apply(Command { at_ms: 1, action }).unwrap();
    }

    pub fn link(&self) -> &Arc<Link> {
        &self.catalog.links[&link_id()]
    }

    /// Returns the status of a fleet whose mirrors have no lag.
    pub fn snapshot(&self, is_source_available: bool) -> FleetSnapshot {
        let link = self.link();
        let view = json!({"state": "ACTIVE", "error": "NO_ERROR", "source_available": is_source_available, "tasks": {}});
        let report = json!({"healthy": [0], "healthy_lags": [[0, 0]]});
        let mirrors: Vec<_> = link.mirrors.keys().map(|name| json!([link.key(name), report])).collect();
        let response = json!({"links": [[link.id, view]], "mirrors": mirrors});
        let mut snapshot = FleetSnapshot::default();
        snapshot.add(HERE, None, serde_json::from_value::<StatusResponse>(response).unwrap());
        snapshot
    }

    pub fn row(&self, plan: OperationPlan) -> LinkOperationRow {
        plan.into_row(&self.catalog, self.link())
    }
}

fn mirror_with(name: &str, status: MirrorStatus) -> MirrorTopic {
    let active = mirror(name, vec![owned_by(HERE, false)]);
    let stop = (status == MirrorStatus::Stopped).then(|| Stop {
        kind: StopKind::FailOver,
        requested_at_ms: 1,
        before: MirrorStatus::Active,
        fenced_at_ms: Some(1),
        ends: vec![StoppedPartition { records_end: STOP_END, log_end: STOP_END, source_end: Some(STOP_END) }],
        remarks: Vec::new(),
        reversal: None,
        is_wave: false,
    });
    let producer = active.producer.filter(|_| status != MirrorStatus::PendingMirror);
    MirrorTopic { status, stop, producer, ..active }
}

/// Returns a topic's outcome and its message.
pub fn outcome(row: &LinkOperationRow, topic: &str) -> (TopicOutcome, String) {
    let group = row.outcomes.iter().find(|group| group.topics.iter().any(|name| name == topic));
    let group = group.unwrap_or_else(|| panic!("the plan lacks '{topic}': {row:?}"));
    (group.outcome.clone(), group.message.clone())
}
