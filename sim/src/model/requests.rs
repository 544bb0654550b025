//! Builds the operator's HTTP requests. They follow the API documentation and do not use Lockstep's own
//! types.

use std::collections::BTreeMap;
use std::fmt;

use catalog::failback::FailbackMode;
use catalog::{Link, NodeId};
use offset_rules::late_start::may_start_late;
use serde_json::{Value, json};

use crate::env::clusters::{BROKER_PORT, ClusterSpec};
use crate::model::intent::{Intent, LinkName, MirrorName};

#[derive(Clone, Debug, PartialEq)]
pub struct ApiRequest {
    pub method: &'static str,
    pub target: String,
    pub body: Option<Value>,
    /// The commands as the checker sees them, one for each separate result in the response.
    pub intents: Vec<Intent>,
    /// Broker responses, or the node's findings about a mirror, may also cause a rejection.
    pub may_fail_for_other_reasons: bool,
}

impl fmt::Display for ApiRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.method, self.target)?;
        self.body.iter().try_for_each(|body| write!(f, " {body}"))
    }
}

/// The API path of the fleet's members.
const NODES: &str = "/lockstep/v1/nodes";
const CLUSTERS: &str = "/lockstep/v1/clusters";
pub const RELAYS: &str = "/lockstep/v1/relays";
/// Every mirror in one page.
pub const MIRRORS: &str = "/kafka/v3/clusters/-/links/-/mirrors?page_size=1000";

impl ApiRequest {
    fn new(method: &'static str, target: String) -> Self {
        Self { method, target, body: None, intents: Vec::new(), may_fail_for_other_reasons: false }
    }

    /// Emits the coverage marks for a request that the API has accepted.
    pub fn mark_accepted(&self) {
        match &self.intents[..] {
            [Intent::PauseMirror(_)] => tracing::trace!(mark = "mirror-paused"),
            [Intent::ResumeMirror(_)] => tracing::trace!(mark = "mirror-resumed"),
            [Intent::CancelPromotion(_), ..] => tracing::trace!(mark = "promotion-cancelled"),
            [Intent::PromoteMirror(_), _, ..] => tracing::trace!(mark = "several-mirrors-promoted"),
            [Intent::FailOverMirror(_), _, ..] => tracing::trace!(mark = "several-mirrors-failed-over"),
            [Intent::Failback { way, is_paused, .. }] => {
                tracing::trace!(mark = "failback", mode = ?way, is_paused)
            }
            [Intent::AlterLink { key, value, .. }] if key == "cluster.link.paused" && value == "true" => {
                tracing::trace!(mark = "link-paused")
            }
            [] if self.target.ends_with(":drain") => tracing::trace!(mark = "node-drained"),
            [] if self.method == "DELETE" && self.target.starts_with(NODES) => {
                tracing::trace!(mark = "node-removed")
            }
            _ => {}
        }
    }

    pub fn get(target: impl Into<String>) -> Self {
        Self::new("GET", target.into())
    }

    /// Builds a request whose effect the model catalog does not follow.
    pub fn post(target: impl Into<String>, body: Value) -> Self {
        Self { body: Some(body), ..Self::new("POST", target.into()) }
    }

    pub fn create_relay(name: &str) -> Self {
        Self::post(RELAYS, json!({"name": name}))
    }

    pub fn delete_relay(name: &str) -> Self {
        Self::new("DELETE", format!("{RELAYS}/{name}"))
    }

    pub fn create_cluster(
        cluster: &ClusterSpec,
        client_configs: &BTreeMap<String, String>,
        asks_brokers: bool,
    ) -> Self {
        let bootstrap: Vec<String> =
            cluster.hosts.iter().map(|host| format!("{host}:{BROKER_PORT}")).collect();
        let mut configs = client_configs.clone();
        configs.insert("bootstrap.servers".to_owned(), bootstrap.join(","));
        let mut body = json!({"name": cluster.name, "configs": entries(&configs)});
        if !asks_brokers {
            body["cluster_id"] = cluster.id.into();
        }
        let (name, cluster_id) = (cluster.name.to_owned(), cluster.id.to_owned());
        Self {
            body: Some(body),
            intents: vec![Intent::CreateCluster { name, cluster_id, configs }],
            may_fail_for_other_reasons: asks_brokers,
            ..Self::new("POST", format!("{CLUSTERS}?validate_cluster={asks_brokers}"))
        }
    }

    pub fn delete_cluster(cluster: &ClusterSpec) -> Self {
        Self {
            intents: vec![Intent::DeleteCluster { name: cluster.name.to_owned() }],
            ..Self::new("DELETE", format!("{CLUSTERS}/{}", cluster.name))
        }
    }

    pub fn create_link(
        from: &ClusterSpec,
        to: &ClusterSpec,
        configs: &BTreeMap<String, String>,
        asks_brokers: bool,
    ) -> Self {
        let (source, destination) = (from.name.to_owned(), to.name.to_owned());
        let link = LinkName { name: format!("{source}-{destination}"), destination };
        let mut all = configs.clone();
        all.insert("source.cluster".to_owned(), source.clone());
        let target = format!(
            "/kafka/v3/clusters/{}/links?link_name={}&validate_link={asks_brokers}",
            link.destination, link.name
        );
        Self {
            body: Some(json!({"source_cluster_id": from.id, "configs": entries(&all)})),
            intents: vec![Intent::CreateLink { link, source, configs: configs.clone() }],
            may_fail_for_other_reasons: asks_brokers,
            ..Self::new("POST", target)
        }
    }

    /// Builds a request that sets one key, through the single-key route if `alone` and the batch route otherwise.
    pub fn alter_link(link: &Link, key: &str, value: String, alone: bool) -> Self {
        let (path, intent) = (format!("{}/configs", path(link)), LinkName::from_link(link));
        let (target, body) = match alone {
            true => (format!("{path}/{key}"), json!({"value": value})),
            false => (format!("{path}:alter"), json!({"data": [{"name": key, "value": value}]})),
        };
        Self {
            body: Some(body),
            intents: vec![Intent::AlterLink { link: intent, key: key.to_owned(), value }],
            ..Self::new("PUT", target)
        }
    }

    pub fn delete_link(link: &Link) -> Self {
        Self {
            intents: vec![Intent::DeleteLink(LinkName::from_link(link))],
            ..Self::new("DELETE", path(link))
        }
    }

    pub fn create_mirror(link: &Link, mirror: &str, source_topic: &str, replicas: Option<i16>) -> Self {
        let mut body = json!({"source_topic_name": source_topic, "mirror_topic_name": mirror});
        if let Some(replicas) = replicas {
            body["replication_factor"] = replicas.into();
        }
        let (mirror, source_topic) = (mirror_name(link, mirror), source_topic.to_owned());
        Self {
            body: Some(body),
            intents: vec![Intent::CreateMirror { mirror, source_topic }],
            may_fail_for_other_reasons: true,
            ..Self::new("POST", format!("{}/mirrors", path(link)))
        }
    }

    pub fn adopt(link: &Link, mirror: &str, source_topic: &str) -> Self {
        let body = json!({"source_topic_name": source_topic, "mirror_topic_name": mirror, "adopt": true});
        Self { body: Some(body), ..Self::create_mirror(link, mirror, source_topic, None) }
    }

    pub fn pause(link: &Link, mirror: &str) -> Self {
        Self::mirror_action(link, &[mirror], "pause", Intent::PauseMirror)
    }

    pub fn resume(link: &Link, mirror: &str) -> Self {
        Self::mirror_action(link, &[mirror], "resume", Intent::ResumeMirror)
    }

    /// The promotion of a mirror that begins after its source is refused while a group needs the earlier records.
    pub fn promote(link: &Link, mirrors: &[&str]) -> Self {
        let mut selected = mirrors.iter().filter_map(|name| link.mirrors.get(*name));
        Self {
            may_fail_for_other_reasons: selected
                .any(|mirror| may_start_late(mirror) || mirror.emptied_partitions().next().is_some()),
            ..Self::mirror_action(link, mirrors, "promote", Intent::PromoteMirror)
        }
    }

    /// Returns the request with the option that its refusal names: a promotion without a block, or a restore that gives
    /// records up.
    pub fn as_advised(&self, refusal: &str) -> Option<Self> {
        let mut advised = self.clone();
        if refusal.contains("--block-writes=false") && !self.target.contains('?') {
            match self.target.contains("/mirrors:") {
                true => advised.target.push_str("?block_writes=false"),
                false => advised.body.get_or_insert_default()["block_writes"] = false.into(),
            }
        } else if refusal.contains("--discard") && self.target.ends_with(":truncate-and-restore") {
            advised.body.get_or_insert_default()["discard"] = true.into();
        }
        (advised != *self).then_some(advised)
    }

    pub fn deletes_source(&self) -> bool {
        [":truncate-and-restore", ":failback", ":revert"].iter().any(|verb| self.target.ends_with(verb))
    }

    pub fn cancel_promotion(link: &Link, mirrors: &[&str]) -> Self {
        Self::mirror_action(link, mirrors, "promote?cancel=true", Intent::CancelPromotion)
    }

    pub fn fail_over(link: &Link, mirrors: &[&str]) -> Self {
        Self::mirror_action(link, mirrors, "failover", Intent::FailOverMirror)
    }

    fn mirror_action(link: &Link, mirrors: &[&str], what: &str, intent: fn(MirrorName) -> Intent) -> Self {
        Self {
            body: Some(json!({"mirror_topic_names": mirrors})),
            intents: mirrors.iter().map(|mirror| intent(mirror_name(link, mirror))).collect(),
            ..Self::new("POST", format!("{}/mirrors:{what}", path(link)))
        }
    }

    /// Builds a request that makes the source of a stopped mirror a mirror on the link `back`. Only a reversal can be
    /// paused.
    pub fn failback(
        (link, mirror): (&Link, &str),
        (back, topic): (&Link, &str),
        way: FailbackMode,
        is_paused: bool,
    ) -> Self {
        let (what, is_paused) = match way {
            FailbackMode::Reverse if is_paused => ("reverse-and-pause-mirror", true),
            FailbackMode::Reverse => ("reverse-and-start-mirror", false),
            FailbackMode::Restore => ("truncate-and-restore", false),
        };
        let (stopped, topic) = (mirror_name(link, mirror), topic.to_owned());
        Self {
            body: Some(json!({"mirror_topic_names": [mirror]})),
            intents: vec![Intent::Failback {
                stopped,
                back: LinkName::from_link(back),
                topic,
                way,
                is_paused,
            }],
            may_fail_for_other_reasons: true,
            ..Self::new("POST", format!("{}/mirrors:{what}", path(link)))
        }
    }

    /// Builds a request that deletes a mirror and optionally its topic, as `--delete-topic` does.
    pub fn delete_mirror(link: &Link, mirror: &str, with_topic: bool) -> Self {
        let target = format!("{}/mirrors/{mirror}?delete_topic={with_topic}", path(link));
        Self {
            intents: vec![Intent::DeleteMirror { mirror: mirror_name(link, mirror), with_topic }],
            may_fail_for_other_reasons: with_topic,
            ..Self::new("DELETE", target)
        }
    }

    /// Builds a request that removes a mirror without waiting for its pending fence.
    pub fn abandon(link: &Link, mirror: &str) -> Self {
        Self {
            intents: vec![Intent::AbandonMirror(mirror_name(link, mirror))],
            ..Self::new("DELETE", format!("{}/mirrors/{mirror}?abandon=true", path(link)))
        }
    }

    pub fn drain(node: NodeId) -> Self {
        Self::new("POST", format!("{NODES}/{node}:drain"))
    }

    pub fn undrain(node: NodeId) -> Self {
        Self::new("POST", format!("{NODES}/{node}:undrain"))
    }

    pub fn remove(node: NodeId, lost: bool) -> Self {
        Self::new("DELETE", format!("{NODES}/{node}?lost={lost}"))
    }
}

pub fn path(link: &Link) -> String {
    format!("/kafka/v3/clusters/{}/links/{}", link.destination, link.name)
}

fn mirror_name(link: &Link, topic: &str) -> MirrorName {
    MirrorName { link: LinkName::from_link(link), topic: topic.to_owned() }
}

fn entries(configs: &BTreeMap<String, String>) -> Vec<Value> {
    configs.iter().map(|(name, value)| json!({"name": name, "value": value})).collect()
}
