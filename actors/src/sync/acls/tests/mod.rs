//! Tests sync rounds and stops against fake clusters that support only ACLs and can inject faults.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use access_rules::fixture::{acl, acls};
use access_rules::record;
use access_rules::settings::{AclSettings, AclSyncMode};
use catalog::acls::AclState::{self, Intended, Withheld, Written};
use catalog::acls::{ACL_CHANGES_MAX, ACLS_MAX, AclChange, AclRecord};
use catalog::stop::{Stop, StopKind};
use catalog::{Catalog, Link, LinkId, MirrorKey, MirrorStatus, MirrorTopic, NodeId};
use consensus::Applied;
use data_path::clusters::link_clusters::LinkClusters;
use data_path::config::link::LinkSettings;
use data_path::lease::NodeLease;
use data_path::status::link_metrics::LinkMetrics;
use data_path::status::problem::{Problem, Subject};
use data_path::status::registry::StatusRegistry;
use data_path::support::catalog_port::CatalogPort;
use data_path::support::clock::Uptime;
use data_path::support::fixture::{self, FakeCatalog, HERE};
use kafka::client::Dial;
use kafka::net::connection::Gate;
use kafka_protocol::messages::ApiKey;
use runtime::clock::WallClock;
use settings::link_keys;
use tokio::sync::watch;

use super::fake_kafka::{FakeDial, FakeKafka, Fault};
use super::read::principals_of_others;
use super::round::AclSyncState;
use super::*;
use crate::sync::locks::SyncLocks;
use crate::sync::problems;
use crate::sync::stop_set::{ByTopic, StepOutcome, StopSet};
use crate::sync::wait::Wait;

mod denied_writes;
mod failbacks;
mod large_deletions;
mod rounds;
mod routes;
mod scopes;
mod sets;
mod stops;
mod write_patterns;

const NOW_MS: i64 = 1_800_000_000_000;
const REQUEST_TIMED_OUT: i16 = 7;
const LIMIT: Duration = Duration::from_secs(3);
const NOT_AUTHORIZED: i16 = 31;
const INVALID_REQUEST: i16 = 42;

const READ: &str = "ALLOW User:a READ TOPIC LITERAL orders *";
const GROUP: &str = "ALLOW User:a READ GROUP LITERAL app *";
const DENY: &str = "DENY User:* READ TOPIC LITERAL orders 10.0.0.1";
const WRITE: &str = "ALLOW User:a WRITE TOPIC LITERAL orders *";
const EVERY: &str = "ALLOW User:b WRITE TOPIC LITERAL * *";
const EVERY_NARROWED: &str = "ALLOW User:b WRITE TOPIC LITERAL orders *";

struct World {
    source: FakeKafka,
    destination: FakeKafka,
    sync: AclSync,
    catalog: Arc<dyn CatalogPort>,
    applied: watch::Sender<Arc<Applied>>,
    state: AclSyncState,
    key: MirrorKey,
}

/// Returns a world with one link that syncs ACLs and has the mirror 'orders'.
fn world(brokers: i32, configs: &[(&str, &str)]) -> World {
    let mut link = fixture::managed(fixture::link(&[("orders", vec![fixture::owned_by(HERE, false)])]));
    (link.source_cluster_id, link.destination_cluster_id) = ("east".into(), "west".into());
    let configs = [
        &[
            (link_keys::ACL_SYNC_ENABLE.name, "true"),
            (link_keys::ACL_FILTERS.name, ::settings::acl_filters::EXAMPLE),
        ],
        configs,
    ]
    .concat();
    link.configs = configs.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect();
    let key = link.key(&"orders".into());
    let mut catalog = Catalog::default();
    catalog.nodes.insert(
        HERE,
        catalog::Node { level: catalog::fleet::LEVEL, ..catalog::Node::of_level_1("n".into(), 1) },
    );
    catalog.links.insert(link.id.clone(), Arc::new(link.clone()));
    let applied = watch::Sender::new(Arc::new(Applied { index: 1, catalog }));
    let (source, destination) = (FakeKafka::new("east", brokers), FakeKafka::new("west", brokers));
    let dial: Arc<dyn Dial> = Arc::new(FakeDial([source.clone(), destination.clone()]));
    let (clock, lease) = (WallClock::new(|| NOW_MS), NodeLease::alone(Uptime::new(|| Duration::ZERO)));
    let clusters = LinkClusters::new(
        LinkMetrics::for_link("l"),
        source.client(&dial),
        destination.client(&dial),
        LinkSettings::from_configs(&link.configs),
        clock.clone(),
        lease.clone(),
    );
    let catalog: Arc<dyn CatalogPort> = Arc::new(FakeCatalog(applied.clone()));
    let registry = Arc::new(StatusRegistry::new(clock, lease));
    let context = LinkContext {
        link_name: link.name,
        link: link.id,
        node: HERE,
        clusters,
        locks: SyncLocks::new(),
        catalog: catalog.clone(),
        registry,
        dial,
    };
    let sync = AclSync { context };
    destination.add_topics(&["orders"]);
    World { source, destination, sync, catalog, applied, state: AclSyncState::default(), key }
}

fn texts(all: &[String]) -> Vec<&str> {
    all.iter().map(String::as_str).collect()
}

fn open() -> Gate {
    Arc::new(|| true)
}

/// The problems of one round.
struct Found {
    errors: BTreeMap<Subject, Problem>,
    remarks: BTreeMap<Subject, Problem>,
}

impl World {
    /// Runs enough rounds to delete an ACL and to forget it. No round may report an error.
    async fn settle(&mut self) {
        for _ in 0..4 {
            assert_eq!(self.round().await.errors, BTreeMap::new());
        }
    }

    fn change_link(&self, change: impl FnOnce(&mut Link)) {
        self.change(|catalog| change(Arc::make_mut(catalog.links.get_mut(&self.key.link).expect("a link"))));
    }

    async fn round(&mut self) -> Found {
        let configs = self.applied.borrow().catalog.links[&self.sync.context.link].configs.clone();
        let settings = AclSettings::of(&configs).expect("enabled");
        let mut found = Vec::new();
        if let Err(error) = self.sync.round(&settings, &mut self.state, &mut found).await {
            self.state.clear_pending_removals();
            found.push(error);
        }
        let (errors, remarks) = problems::merge(found)
            .into_iter()
            .map(|problem| (problem.subject.clone(), problem))
            .partition(|(_, problem)| problem.is_error());
        Found { errors, remarks }
    }

    fn recorded(&self) -> Vec<(Acl, AclState)> {
        record::recorded(&self.applied.borrow().catalog, &self.sync.context.link).into_iter().collect()
    }

    fn change(&self, change: impl FnOnce(&mut Catalog)) {
        let mut applied = Applied::clone(&self.applied.borrow());
        change(&mut applied.catalog);
        self.applied.send_replace(Arc::new(applied));
    }

    fn record(&self, of: &[(&str, AclState)]) {
        let acls = of.iter().map(|(text, state)| (record::binding(&acl(text)), *state)).collect();
        let record = AclRecord { acls, as_of_ms: NOW_MS - 7_000, ..AclRecord::default() };
        self.change(|catalog| drop(catalog.acls.insert(self.sync.context.link.clone(), Arc::new(record))));
    }

    fn add_mirrors(&self, topics: &[&str]) {
        let owned: Vec<_> =
            topics.iter().map(|topic| (*topic, vec![fixture::owned_by(HERE, false)])).collect();
        self.change_link(|link| link.mirrors.extend(fixture::managed(fixture::link(&owned)).mirrors));
        self.destination.add_topics(topics);
    }

    fn change_mirrors(&self, topics: &[&str], change: impl Fn(&mut MirrorTopic)) {
        self.change_link(|link| {
            for topic in topics {
                change(Arc::make_mut(link.mirrors.get_mut(*topic).expect("a mirror")));
            }
        });
    }

    fn begin_stop(&self, kind: StopKind) {
        self.fence(&["orders"], kind);
    }

    /// Marks the mirrors as fenced and PENDING_STOPPED.
    fn fence(&self, topics: &[&str], kind: StopKind) {
        self.change_mirrors(topics, |mirror| {
            mirror.status = MirrorStatus::PendingStopped;
            mirror.stop = Some(Stop {
                kind,
                requested_at_ms: NOW_MS,
                before: MirrorStatus::Active,
                fenced_at_ms: Some(NOW_MS),
                ends: Vec::new(),
                remarks: Vec::new(),
                reversal: None,
                is_wave: false,
            });
        });
    }

    fn mark_stopped(&self, topics: &[&str]) {
        self.change_mirrors(topics, |mirror| mirror.status = MirrorStatus::Stopped);
    }

    fn lose_source(&self) {
        for broker in [1, 2] {
            self.source.inject(broker, ApiKey::Metadata, Fault::Close, usize::MAX);
        }
    }

    fn mirrors(&self, topics: &[&str]) -> Vec<Arc<MirrorTopic>> {
        let link = self.sync.context.applied_link().expect("a link");
        topics.iter().map(|topic| link.mirrors[*topic].clone()).collect()
    }

    async fn read_before_fence(&self, topics: &[&str], attempt: usize) -> ByTopic<()> {
        let mirrors = &self.mirrors(topics);
        let set = StopSet { context: &self.sync.context, mirrors, gate: &open(), limit: LIMIT, attempt };
        at_stop::read_before_fence(&set).await
    }

    async fn write(&self, topics: &[&str], gate: &Gate, attempt: usize) -> ByTopic<StepOutcome> {
        let mirrors = &self.mirrors(topics);
        let set = StopSet { context: &self.sync.context, mirrors, gate, limit: LIMIT, attempt };
        at_stop::write(&set, &Default::default()).await
    }

    /// Repeats the step for 'orders' while the gate is open, and returns its refusal and its remarks.
    async fn stop(&self, at_source: Option<&[&str]>, gate: &Gate) -> Result<Vec<String>, String> {
        if let Some(at_source) = at_source {
            self.source.set(at_source);
        }
        for attempt in 0..1_000 {
            match self.write(&["orders"], gate, attempt).await["orders"].clone() {
                Ok(StepOutcome { problems, risks, unfinished }) => {
                    self.catalog.record_risks(&self.key.link, risks).await.expect("recorded");
                    let remarks = problems.into_iter().map(|problem| problem.detail);
                    return Ok(unfinished.refusals().map(str::to_owned).chain(remarks).collect());
                }
                Err(wait @ Wait::Gate) => return Err(wait.to_string()),
                Err(_) => tokio::time::sleep(LIMIT).await,
            }
        }
        panic!("the step does not end");
    }
}

impl World {
    /// Returns the destination's ACLs without the DESCRIBE that stands in for each withheld WRITE.
    fn without_parts(&self) -> BTreeSet<Acl> {
        let mut acls = self.destination.acls();
        acls.retain(|acl| acl.operation != kafka::api::acls::Operation::Describe);
        acls
    }
}
