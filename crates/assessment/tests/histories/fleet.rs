//! A fleet of one node, which is its catalog and the ledgers of its links.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::command::{Move, NewLink, NewMirror, NodeDescription};
use catalog::fleet::LEVEL;
use catalog::link_operation::{OperationRequest, OperationStep, ReverseLink};
use catalog::{Action, Catalog, Command, Link, LinkId, MirrorKey, NodeId, ProducerIdentity, TopicId};
use offset_rules::ledger::Ledger;
use settings::{acl_filters, link_keys};

pub const NODE: NodeId = NodeId(1);
pub const NOW_MS: i64 = 1;
pub const TOPIC_ID: TopicId = TopicId([1; 16]);
const EVERY_GROUP: &str = r#"{"groupFilters":[{"name":"*","patternType":"LITERAL","filterType":"INCLUDE"}]}"#;

pub struct Fleet {
    name: &'static str,
    pub catalog: Catalog,
    pub ledgers: BTreeMap<LinkId, Ledger>,
    producers: i64,
}

impl Fleet {
    /// Each cluster's id is its name.
    pub fn new(name: &'static str, clusters: &[&str]) -> Self {
        let mut fleet = Self { name, catalog: Catalog::default(), ledgers: BTreeMap::new(), producers: 0 };
        let description =
            NodeDescription { name: name.into(), address: None, level: LEVEL, version: "0".into() };
        fleet.apply(Action::RecordStart { node: NODE, description });
        for &name in clusters {
            fleet.apply(Action::CreateCluster {
                name: name.into(),
                cluster_id: name.into(),
                configs: BTreeMap::new(),
            });
        }
        fleet
    }

    #[track_caller]
    pub fn apply(&mut self, action: Action) {
        if let Err(error) = self.catalog.apply(Command { at_ms: NOW_MS, action: action.clone() }) {
            panic!("{error}: {action:?}");
        }
    }

    pub fn link(&self, id: &LinkId) -> Arc<Link> {
        self.catalog.links[id].clone()
    }

    pub fn new_link(&self, source: &str, destination: &str, prefix: &str) -> NewLink {
        let configs = [
            (link_keys::ACL_SYNC_ENABLE.name, "true"),
            (link_keys::ACL_FILTERS.name, acl_filters::EXAMPLE),
            (link_keys::OFFSET_SYNC_ENABLE.name, "true"),
            (link_keys::OFFSET_GROUP_FILTERS.name, EVERY_GROUP),
            (Link::PREFIX_KEY, prefix),
        ];
        let configs = configs.into_iter().filter(|(_, value)| !value.is_empty());
        NewLink {
            id: LinkId(format!("{}-{source}-{destination}", self.name).into()),
            name: format!("{source}-{destination}").into(),
            destination: destination.into(),
            source: Some(source.into()),
            source_cluster_id: source.into(),
            configs: configs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
        }
    }

    pub fn add_link(&mut self, source: &str, destination: &str, prefix: &str, topics: &[&str]) {
        let link = self.new_link(source, destination, prefix);
        let id = link.id.clone();
        self.apply(Action::CreateLink(link));
        for topic in topics {
            let key = MirrorKey { link: id.clone(), topic: format!("{prefix}{topic}").into() };
            self.apply(Action::CreateMirror(new_mirror(key.clone(), topic)));
            self.set_up(&key);
        }
    }

    pub fn reverse_of(&self, link: &Link) -> ReverseLink {
        match self.catalog.routes().opposite(link).next() {
            Some(back) => ReverseLink::Existing(back.id.clone()),
            None => ReverseLink::New(self.new_link(&link.destination, &link.source_cluster_id, "")),
        }
    }

    pub fn assign(&mut self, key: &MirrorKey) {
        if self.catalog.links[&key.link].mirrors[&key.topic].manager_assignment().is_none() {
            let moves = vec![Move { mirror: key.clone(), partition: 0, node: NODE, expected_epoch: None }];
            self.apply(Action::Assign { moves });
        }
    }

    pub fn set_up(&mut self, key: &MirrorKey) {
        self.assign(key);
        self.producers += 1;
        let producer = ProducerIdentity { producer_id: self.producers, producer_epoch: 0 };
        self.apply(Action::MirrorReady { mirror: key.clone(), destination_topic_id: TOPIC_ID, producer });
    }

    pub fn request(&mut self, id: &LinkId, request: OperationRequest) {
        self.apply(Action::RequestOperation { link: id.clone(), request });
    }

    pub fn advance(&mut self, id: &LinkId, step: OperationStep) {
        let number = self.catalog.links[id].operations.number;
        self.apply(Action::AdvanceOperation { link: id.clone(), number, step });
    }
}

pub fn new_mirror(mirror: MirrorKey, source_topic: &str) -> NewMirror {
    NewMirror {
        mirror,
        source_topic: source_topic.into(),
        source_topic_id: TOPIC_ID,
        partitions: 1,
        replication_factor: None,
        configs: BTreeMap::new(),
    }
}
