//! A fleet of one node, and the links that operators create in it.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::command::{Move, NewLink, NodeDescription};
use catalog::fleet::LEVEL;
use catalog::{Action, Catalog, Link, LinkId, MirrorKey, MirrorTopic, NodeId, ProducerIdentity};
use offset_rules::ledger::Ledger;
use serde_json::json;
use settings::{acl_filters, link_keys};

use crate::events::{Edge, Group, Kind, Reader, Site, Stream, Topic, Via};
use crate::judge::Played;
use crate::world::World;

pub const NODE: NodeId = NodeId(1);

#[derive(Default)]
pub struct Fleet {
    pub catalog: Catalog,
    pub memories: BTreeMap<LinkId, Memory>,
}

/// What a link loses when its node restarts.
#[derive(Default)]
pub struct Memory {
    pub ledger: Ledger,
}

/// The node of a copy has just been restarted.
impl Clone for Fleet {
    fn clone(&self) -> Self {
        Self { catalog: self.catalog.clone(), memories: BTreeMap::new() }
    }
}

pub fn source(link: &Link) -> Site {
    Site::of(&link.source_cluster_id)
}

pub fn destination(link: &Link) -> Site {
    Site::of(&link.destination_cluster_id)
}

pub fn running(link: &Link) -> Vec<Arc<MirrorTopic>> {
    link.mirrors.values().filter(|mirror| mirror.producer.is_some() && !mirror.is_fenced()).cloned().collect()
}

fn link_id(Edge(from, to, _): Edge, part: usize) -> LinkId {
    LinkId(format!("{}-{}-{part}", from.name(), to.name()).into())
}

/// Returns the id of the reverse link that an operation creates.
pub fn back_id(original: &LinkId) -> LinkId {
    LinkId(format!("{}-back", original.0).into())
}

fn parts(edge: Edge) -> std::ops::Range<usize> {
    0..if edge.2 == Kind::Split { 2 } else { 1 }
}

fn filters(key: &str, included: &str, excluded: &[String]) -> String {
    let entry = |name: &str, kind| json!({"name": name, "patternType": "LITERAL", "filterType": kind});
    let entries = excluded.iter().map(|name| entry(name, "EXCLUDE")).chain([entry(included, "INCLUDE")]);
    json!({key: Vec::from_iter(entries)}).to_string()
}

impl World {
    /// Each cluster's first id is its name.
    pub fn start_fleet(&mut self, sites: &[Site]) -> Played {
        let description =
            NodeDescription { name: "node".into(), address: None, level: LEVEL, version: "0".into() };
        self.apply(Action::RecordStart { node: NODE, description })?;
        for site in sites {
            let name = Arc::<str>::from(site.name());
            self.apply(Action::CreateCluster { cluster_id: name.clone(), name, configs: BTreeMap::new() })?;
        }
        Ok(())
    }

    pub fn create_links(&mut self) -> Played {
        for edge @ Edge(from, to, _) in self.edges.clone() {
            for part in parts(edge) {
                let id = link_id(edge, part);
                self.apply(Action::CreateLink(NewLink {
                    name: id.0.clone(),
                    id,
                    destination: to.name().into(),
                    source: Some(from.name().into()),
                    source_cluster_id: from.name().into(),
                    configs: self.configs(edge, part),
                }))?;
            }
        }
        Ok(())
    }

    /// Gives the operator's links the present filters. The operator touches a link that Lockstep has created only after
    /// the deletion of the link that it followed.
    pub fn update_links(&mut self) -> Played {
        for edge in self.edges.clone() {
            for part in parts(edge) {
                let (links, id) = (&self.fleet.catalog.links, link_id(edge, part));
                let Some(link) = links.get(&id).or_else(|| links.get(&back_id(&id))).cloned() else {
                    continue;
                };
                let (mut configs, mut present) = (link.own_configs(), self.configs(edge, part));
                present.retain(|key, _| link.id == id || key == link_keys::OFFSET_GROUP_FILTERS.name);
                configs.extend(present);
                let expected = link.own_configs();
                self.apply(Action::AlterLinkConfigs { link: link.id.clone(), expected, configs })?;
            }
        }
        Ok(())
    }

    fn configs(&self, Edge(from, to, kind): Edge, part: usize) -> BTreeMap<String, String> {
        let on = || "true".to_owned();
        let mut configs = vec![
            (link_keys::ACL_SYNC_ENABLE.name, on()),
            (link_keys::ACL_FILTERS.name, acl_filters::EXAMPLE.to_owned()),
        ];
        if kind != Kind::AclsOnly {
            let sites = self.sites.iter();
            let late =
                sites.clone().filter(|_| !self.selects_late).map(|site| Group(*site, Reader::Late).id());
            let new = sites.filter(|_| self.excludes_new).map(|site| Stream(*site, Topic::New).name());
            let (mut included, mut excluded) = ("*".to_owned(), Vec::from_iter(new));
            excluded.extend((kind != Kind::Prefixed).then(|| Stream(from, Topic::Audit).name()));
            match (kind, part) {
                (Kind::Split, 0) => included = Stream(from, Topic::A).name(),
                (Kind::Split, _) => excluded.push(Stream(from, Topic::A).name()),
                _ => {}
            }
            configs.extend([
                (link_keys::AUTO_CREATE_ENABLE.name, on()),
                (link_keys::AUTO_CREATE_FILTERS.name, filters("topicFilters", &included, &excluded)),
                (link_keys::OFFSET_GROUP_FILTERS.name, filters("groupFilters", "*", &Vec::from_iter(late))),
            ]);
        } else {
            configs.push((link_keys::OFFSET_SYNC_ENABLE.name, "false".to_owned()));
        }
        if kind == Kind::Prefixed {
            configs.push((Link::PREFIX_KEY, format!("{}.", from.name())));
            if self.edges.contains(&Edge(to, from, Kind::Prefixed)) {
                configs.push((link_keys::OFFSET_SYNC_BACK_ENABLE.name, on()));
            }
        }
        configs.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
    }

    pub fn is_operators(&self, link: &Link) -> bool {
        self.edges.iter().any(|edge| parts(*edge).any(|part| link_id(*edge, part) == link.id))
    }

    pub fn link(&self, id: &LinkId) -> Arc<Link> {
        self.fleet.catalog.links[id].clone()
    }

    pub fn link_via(&self, Via(from, to, index): Via) -> Option<Arc<Link>> {
        let links = self.fleet.catalog.links.values();
        links.filter(|link| (source(link), destination(link)) == (from, to)).nth(index).cloned()
    }

    pub fn vias(&self) -> Vec<Via> {
        let mut vias: Vec<Via> = Vec::new();
        for link in self.fleet.catalog.links.values() {
            let (from, to) = (source(link), destination(link));
            vias.push(Via(from, to, vias.iter().filter(|via| (via.0, via.1) == (from, to)).count()));
        }
        vias
    }

    /// Returns the links that can reach both of their clusters.
    pub fn running_links(&self) -> Vec<Arc<Link>> {
        self.fleet.catalog.links.values().filter(|link| self.is_running(link)).cloned().collect()
    }

    pub fn is_running(&self, link: &Link) -> bool {
        self.is_up(source(link)) && self.is_up(destination(link))
    }

    pub fn assign(&mut self, key: &MirrorKey) -> Played {
        if self.fleet.catalog.links[&key.link].mirrors[&key.topic].manager_assignment().is_some() {
            return Ok(());
        }
        let to_node = |partition| Move { mirror: key.clone(), partition, node: NODE, expected_epoch: None };
        self.apply(Action::Assign { moves: vec![to_node(0), to_node(1)] })
    }

    /// Completes the set-up of a mirror whose topic exists.
    pub fn set_up(&mut self, key: &MirrorKey) -> Played {
        self.assign(key)?;
        let link = self.link(&key.link);
        self.withdraw_patterns(&link, &[key.topic.clone()].into())?;
        self.close_mirrors(&link, &[key.topic.clone()].into())?;
        let destination_topic_id = self[destination(&link)].topics[&key.topic].id();
        let producer = ProducerIdentity { producer_id: self.next_number().into(), producer_epoch: 0 };
        self.apply(Action::MirrorReady { mirror: key.clone(), destination_topic_id, producer })
    }
}
