//! Tests sync rounds and stops against fake clusters that support only ACLs and can inject faults.

use std::collections::BTreeSet;

use ::settings::link_keys;
use catalog::acls::{ACL_CHANGES_MAX, ACLS_MAX, AclChange, AclRecord, AclState};
use catalog::stop::{Stop, StopKind};
use catalog::{Catalog, Link, MirrorKey, MirrorStatus};
use consensus::Applied;
use kafka::net::connection::Gate;
use kafka_protocol::messages::ApiKey;
use runtime::clock::WallClock;
use tokio::sync::watch;

use super::at_stop::{StopAclWriter, final_source_read};
use super::fake_kafka::{FakeDial, FakeKafka, Fault};
use super::fixture::{acl, acls};
use super::read::principals_of_others;
use super::settings::AclSyncMode;
use super::*;
use crate::config::link::LinkSettings;
use crate::fleet::lease::NodeLease;
use crate::status::link_metrics::LinkMetrics;
use crate::support::clock::Uptime;
use crate::support::fixture::{self, FakeCatalog, HERE};
use AclState::{Intended, Withheld, Written};

mod denied_writes;
mod failbacks;
mod rounds;
mod scopes;
mod stops;

const NOW_MS: i64 = 1_800_000_000_000;
const REQUEST_TIMED_OUT: i16 = 7;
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
    let mut link = fixture::link(&[("orders", vec![fixture::owned_by(HERE, false)])]);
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
    let sync = AclSync {
        link: link.id,
        node: HERE,
        clusters,
        locks: SyncLocks::new(),
        catalog: catalog.clone(),
        registry,
        dial,
    };
    World { source, destination, sync, catalog, applied, state: AclSyncState::default(), key }
}

fn open() -> Gate {
    Arc::new(|| true)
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

    async fn round(&mut self) -> RoundReport {
        let configs = self.applied.borrow().catalog.links[&self.sync.link].configs.clone();
        let settings = AclSettings::of(&configs).expect("enabled");
        let mut found = RoundReport::default();
        if let Err(error) = self.sync.round(&settings, &mut self.state, &mut found).await {
            self.state.clear_pending_removals();
            found.add_general_error(error);
        }
        found
    }

    fn recorded(&self) -> Vec<(Acl, AclState)> {
        record::recorded(&self.applied.borrow().catalog, &self.sync.link).into_iter().collect()
    }

    fn change(&self, change: impl FnOnce(&mut Catalog)) {
        let mut applied = Applied::clone(&self.applied.borrow());
        change(&mut applied.catalog);
        self.applied.send_replace(Arc::new(applied));
    }

    fn record(&self, of: &[(&str, AclState)]) {
        let acls = of.iter().map(|(text, state)| (record::binding(&acl(text)), *state)).collect();
        let record = AclRecord { acls, as_of_ms: NOW_MS - 7_000, ..AclRecord::default() };
        self.change(|catalog| drop(catalog.acls.insert(self.sync.link.clone(), Arc::new(record))));
    }

    /// Marks the mirror as fenced and PENDING_STOPPED.
    fn begin_stop(&self, kind: StopKind) {
        self.change(|catalog| {
            let link = Arc::make_mut(catalog.links.get_mut(&self.key.link).expect("a link"));
            let mirror = Arc::make_mut(link.mirrors.get_mut(&self.key.topic).expect("a mirror"));
            mirror.status = MirrorStatus::PendingStopped;
            let (before, fenced_at_ms) = (MirrorStatus::Active, Some(NOW_MS));
            let (ends, remarks) = (Vec::new(), Vec::new());
            mirror.stop = Some(Stop {
                kind,
                requested_at_ms: NOW_MS,
                before,
                fenced_at_ms,
                ends,
                remarks,
                reversal: None,
            });
        });
    }

    async fn stop(&self, at_source: Option<&[&str]>, gate: &Gate) -> Result<Vec<String>, String> {
        let at_source = at_source.map(acls);
        let (clusters, catalog, key) = (&self.sync.clusters, &self.catalog, &self.key);
        StopAclWriter { clusters, locks: &self.sync.locks, catalog, key, gate, at_source: at_source.as_ref() }
            .write(drop)
            .await
    }
}
