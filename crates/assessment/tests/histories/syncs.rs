//! Plays the rounds of a link. The rules decide, and this module makes their changes without a fault.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use access_rules::link::{AclLists, plan_link, suspension};
use access_rules::meaning::AccessFacts;
use access_rules::record;
use access_rules::settings::AclSettings;
use catalog::acls::AclState;
use catalog::{Action, Link, LinkId, MirrorTopic};
use kafka::api::acls::{Acl, DescribedAcls};
use kafka::api::groups::{GroupOffset, GroupOffsets};
use offset_rules::back::{BackSyncStep, Position, may_write_source};
use offset_rules::follow::Follower;
use offset_rules::ledger::CommitResult;
use offset_rules::plan::{self, NO_OFFSET, Rules};
use offset_rules::settings::OffsetSettings;

use crate::fleet::Fleet;
use crate::judge::CLOSED;
use crate::world::{Cluster, World, partition};

type Clusters = BTreeMap<Arc<str>, Cluster>;

/// A change passes at most two links, and each needs one round to make it and one to record it.
const ROUNDS_TO_SETTLE: usize = 3;

pub fn running(link: &Link) -> Vec<Arc<MirrorTopic>> {
    link.mirrors.values().filter(|mirror| mirror.producer.is_some() && !mirror.is_fenced()).cloned().collect()
}

pub fn acl_lists(clusters: &Clusters, link: &Link) -> AclLists {
    let list = |cluster: &str| DescribedAcls { acls: clusters[cluster].acls.clone(), unknown: 0 };
    AclLists {
        source: list(&link.source_cluster_id),
        destination: list(&link.destination),
        own_principals: BTreeSet::new(),
        facts: AccessFacts {
            source: CLOSED,
            destination: CLOSED,
            local: BTreeSet::new(),
            has_all_acls: true,
            ..AccessFacts::default()
        },
    }
}

impl Fleet {
    pub fn record_acls(&mut self, id: &LinkId, states: impl IntoIterator<Item = (Acl, Option<AclState>)>) {
        let changes = record::changes(&record::recorded(&self.catalog, id), states);
        if !changes.is_empty() {
            self.apply(Action::RecordAcls { link: id.clone(), as_of_ms: None, changes });
        }
    }

    pub fn create_acls(&mut self, link: &Link, destination: &mut Cluster, acls: BTreeSet<Acl>) {
        self.record_acls(&link.id, acls.iter().map(|acl| (acl.clone(), Some(AclState::Written))));
        destination.acls.extend(acls);
    }

    fn sync_acls(&mut self, clusters: &mut Clusters, link: &Link) {
        if link.is_taken() || suspension(&self.catalog, link).is_some() {
            return;
        }
        let settings = AclSettings::configured(&link.configs);
        let plan = plan_link(&self.catalog, link, &settings, &acl_lists(clusters, link));
        let destination = clusters.get_mut(&link.destination).expect("a known cluster");
        self.record_acls(&link.id, plan.record);
        self.create_acls(link, destination, plan.create);
        destination.acls.retain(|acl| !plan.delete.contains(acl));
    }
}

impl Cluster {
    pub fn commit(&mut self, group: &str, commits: GroupOffsets) {
        let offsets = self.groups.entry(group.to_owned()).or_default();
        offsets.extend(commits);
        offsets.retain(|_, position| position.offset != NO_OFFSET);
        self.groups.retain(|_, offsets| !offsets.is_empty());
    }

    fn position(&self, group: &str, topic: &Arc<str>) -> Option<GroupOffset> {
        self.groups.get(group)?.get(&partition(topic)).cloned()
    }
}

impl World {
    pub fn settle(&mut self) {
        for _ in 0..ROUNDS_TO_SETTLE {
            for link in self.running_links() {
                self.copy(&link);
                self.sync_offsets(&link.id);
            }
        }
        self.settle_acls();
    }

    pub fn settle_acls(&mut self) {
        for _ in 0..ROUNDS_TO_SETTLE {
            for link in self.running_links() {
                self.sync_acls(&link.id);
            }
        }
        self.judge_access();
    }

    pub fn copy(&mut self, link: &Link) {
        for mirror in running(link) {
            let records = self.clusters[&link.source_cluster_id].log(&mirror.source_topic).to_vec();
            self.cluster(&link.destination).logs.insert(mirror.name.clone(), records);
        }
    }

    /// A former fleet is just as fast as the present one.
    pub fn sync_acls(&mut self, id: &LinkId) {
        if let Some(former) = &mut self.former_fleet {
            for link in Vec::from_iter(former.catalog.links.values().cloned()) {
                former.sync_acls(&mut self.clusters, &link);
            }
        }
        self.fleet.sync_acls(&mut self.clusters, &self.fleet.link(id));
    }

    pub fn sync_offsets(&mut self, id: &LinkId) {
        let link = self.fleet.link(id);
        self.sync_offsets_of(&link, &running(&link), false);
    }

    pub fn sync_offsets_of(&mut self, link: &Link, mirrors: &[Arc<MirrorTopic>], is_final: bool) {
        self.now += Duration::from_secs(1);
        let settings = &OffsetSettings::of(&link.configs).expect("enabled");
        self.fleet.ledgers.entry(link.id.clone()).or_default().open(mirrors);
        let groups =
            [&link.source_cluster_id, &link.destination].map(|name| self.clusters[name].groups.keys());
        for group in BTreeSet::from_iter(groups.into_iter().flatten().cloned()) {
            for mirror in mirrors {
                if !is_final {
                    self.sync_back(link, settings, mirror, &group);
                }
                self.follow(link, settings, mirror, &group, is_final);
            }
        }
        let ledger = self.fleet.ledgers.get_mut(&link.id).expect("opened");
        for mirror in mirrors {
            ledger.set_watched(&mirror.name);
        }
        let updates = ledger.unsaved(self.now);
        ledger.saved(&updates);
        if !updates.is_empty() {
            self.fleet.apply(Action::SavePositions { link: link.id.clone(), updates });
        }
    }

    fn sync_back(&mut self, link: &Link, settings: &OffsetSettings, mirror: &MirrorTopic, group: &str) {
        let Fleet { catalog, ledgers, .. } = &mut self.fleet;
        let destination = &self.clusters[&link.destination];
        let Some(found) = destination.position(group, &mirror.name) else { return };
        let (ledger, at) = (ledgers.get_mut(&link.id).expect("opened"), partition(&mirror.name));
        let record = catalog.saved_position(&link.key(&mirror.name), group, 0);
        let author = ledger.observe(group, &at, &found, record, self.now);
        if !settings.sends_back(catalog, link, group) || !may_write_source(catalog, link, mirror) {
            return;
        }
        let position = Position {
            last_synced_back: ledger.last_synced_back(group, &at),
            mirror: at,
            original: partition(&mirror.source_topic),
            found,
            author,
            awaits_wave: settings.awaits_wave(catalog, link, group),
        };
        let at_source = self.clusters[&link.source_cluster_id].position(group, &mirror.source_topic);
        let step = position.step(at_source.as_ref(), (0, destination.log(&mirror.name).len() as i64));
        if matches!(step, BackSyncStep::Commit | BackSyncStep::Confirm) {
            ledger.set_synced_back(group, &position.mirror, &position.found, self.now);
        }
        if step == BackSyncStep::Commit {
            let commit = (position.original, GroupOffset::new(position.found.offset, ""));
            self.cluster(&link.source_cluster_id).commit(group, [commit].into());
        }
    }

    fn follow(
        &mut self,
        link: &Link,
        settings: &OffsetSettings,
        mirror: &MirrorTopic,
        group: &str,
        is_final: bool,
    ) {
        let Some(at_source) = self.clusters[&link.source_cluster_id].position(group, &mirror.source_topic)
        else {
            return;
        };
        let destination = &self.clusters[&link.destination];
        let at = partition(&mirror.name);
        let target = plan::target(&at_source, 0, destination.log(&mirror.name).len() as i64);
        let current = destination.position(group, &mirror.name).map(|found| (at.clone(), found));
        let rules = Rules { policy: settings.policy, renews: false };
        let Fleet { catalog, ledgers, .. } = &mut self.fleet;
        let ledger = ledgers.get_mut(&link.id).expect("opened");
        let follower = Follower { catalog, link, is_final, now: self.now };
        let plan =
            follower.plan(ledger, group, &[(at, target)].into(), rules, &current.into_iter().collect());
        for (at, position) in plan.commits.iter().filter(|(at, _)| !plan.unclaimed.contains(at)) {
            ledger.on_send(group, at, position, self.now);
            ledger.on_response(group, at, position, CommitResult::Committed, self.now);
        }
        self.cluster(&link.destination).commit(group, plan.commits);
    }
}
