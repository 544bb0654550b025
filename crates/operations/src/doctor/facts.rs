//! What the doctor was asked about, and what nodes and brokers responded. A missing value is unknown.

use std::collections::{BTreeMap, BTreeSet};

use actors::lifecycle::preflight::{MirrorPlan, PreflightError};
use actors::sync::acls::preview::AclPreview;
use actors::sync::group_offsets::comparison::OffsetReport;
use api_model::{ClientComparison, MirrorRow, RelayRow};
use assessment::snapshot::{FleetSnapshot, ObservedLink};
use catalog::{Capabilities, Catalog, Link, MirrorKey, MirrorStatus, MirrorTopic};
use kafka::api::acls::{Acl, Operation, ResourceType};
use kafka::authorizer::{Authorizer, Resource, Rules};
use kafka::{ErrorCode, TopicMetadata};
use settings::filters::Filters;
use settings::link_keys::AUTO_CREATE_FILTERS;

use super::reach::{Cause, Reach};
use crate::needs::{Grants, Necessity, Reason};
use crate::registries::RegistryProbe;

pub const SEND_BUFFER: &str = "socket.send.buffer.bytes";
pub const RECEIVE_BUFFER: &str = "socket.receive.buffer.bytes";
pub const REQUEST_BYTES: &str = "socket.request.max.bytes";

/// The link and the topics to check.
pub struct Scope<'a> {
    pub catalog: &'a Catalog,
    pub link: &'a Link,
    pub topic: Option<&'a str>,
    pub mirrors: Vec<&'a MirrorTopic>,
    pub planned: Option<Planned>,
}

/// What is known of a link that does not run yet.
pub struct Planned {
    /// The source topics that it would try to mirror.
    pub topics: Vec<String>,
    /// The selected topics and groups that the source hides.
    pub hidden: Vec<Resource>,
    pub wants_trial: bool,
}

impl<'a> Scope<'a> {
    pub fn new(catalog: &'a Catalog, link: &'a Link, topic: Option<&'a str>) -> Self {
        let all = link.mirrors.values().map(|mirror| &**mirror);
        let mirrors = match topic.and_then(|topic| link.mirrors.get(topic)) {
            Some(mirror) => vec![&**mirror],
            None => all.filter(|mirror| topic.is_none_or(|topic| *mirror.source_topic == *topic)).collect(),
        };
        Self { catalog, link, topic, mirrors, planned: None }
    }

    /// Returns the requested topic if it has no mirror.
    pub fn unmirrored(&self) -> Option<&'a str> {
        if self.mirrors.is_empty() { self.topic } else { None }
    }

    /// Returns the mirrors that have not stopped.
    pub fn running(&self) -> impl Iterator<Item = &'a MirrorTopic> {
        self.mirrors.iter().copied().filter(|mirror| mirror.status != MirrorStatus::Stopped)
    }

    /// Returns the topic filters if the link creates mirrors automatically.
    pub fn topic_filters(&self) -> Option<Filters> {
        let filters = AUTO_CREATE_FILTERS
            .configured(&self.link.configs)
            .and_then(|json| Filters::parse_topics(json).ok());
        self.link.auto_creates_mirrors().then(|| filters.unwrap_or_default())
    }
}

#[derive(Default)]
pub struct ClusterFacts {
    /// The registered name. `None` if a link's own configs define the cluster.
    pub name: Option<String>,
    /// `None` if the caller has no access to the cluster.
    pub bootstrap: Option<String>,
    /// The principal that follows from the login.
    pub principal: Option<String>,
    /// True if the caller can read that principal in the cluster's configs.
    pub shows_principal: bool,
    pub uses_aws_iam: bool,
    /// The link's `acl.sync.own.principals`.
    pub own_principals: BTreeSet<String>,
    /// Each node's result, or the reason why it has none, by node name.
    pub reach: BTreeMap<String, Result<Reach, String>>,
    /// Names the other registered cluster that this node finds at the bootstrap address.
    pub leads_to: Option<String>,
    pub relay: Option<RelayRow>,
    /// The addresses at which the nodes accept relays.
    pub relay_addresses: Vec<String>,
    /// True if this node reaches a broker. Otherwise the brokers were asked nothing more.
    pub is_reached: bool,
    pub capabilities: Capabilities,
    pub needs: Grants,
    /// The permissions that only a write block, a reversal or a failback needs.
    pub way_back: Grants,
    pub allowed: BTreeMap<Resource, BTreeMap<Operation, bool>>,
    /// The first reason why a probe of a permission got no answer.
    pub probe_failure: Option<String>,
    pub topics: BTreeMap<String, Result<TopicMetadata, ErrorCode>>,
    pub min_in_sync: BTreeMap<String, usize>,
    /// The numeric configs of one broker.
    pub broker_configs: BTreeMap<String, i64>,
    /// The value of `delete.topic.enable` on that broker.
    pub deletes_topics: Option<bool>,
    /// True if a commit cannot choose its retention.
    pub expires_offsets: bool,
    pub acls: Option<Result<BTreeSet<Acl>, kafka::Error>>,
    pub rules: Rules,
}

impl ClusterFacts {
    pub fn label(&self) -> String {
        self.name.as_ref().map_or_else(|| "the source".to_owned(), |name| format!("cluster '{name}'"))
    }

    /// Returns true if a node finds another Kafka cluster at the bootstrap address.
    pub fn is_another_cluster(&self) -> bool {
        let mut problems = self.reach.values().flatten().flat_map(|reach| &reach.problems);
        problems.any(|problem| problem.cause == Cause::WrongCluster && problem.broker.is_none())
    }

    /// Returns each node's round trip in milliseconds.
    pub fn round_trips(&self) -> impl Iterator<Item = (&String, u64)> + Clone {
        self.reach.iter().filter_map(|(node, reach)| Some((node, reach.as_ref().ok()?.round_trip_ms?)))
    }

    pub fn is_allowed(&self, resource: &Resource, operation: Operation) -> Option<bool> {
        self.allowed.get(resource)?.get(&operation).copied()
    }

    /// Returns the permissions of both directions.
    pub fn all_needs(&self) -> Grants {
        let mut all = self.needs.clone();
        for (resource, reasons) in &self.way_back {
            all.entry(resource.clone()).or_default().extend(reasons);
        }
        all
    }

    /// Returns the permissions among `grants` for which [`Self::is_allowed`] gives this answer.
    pub fn answered<'a>(
        &self,
        grants: &'a Grants,
        answer: Option<bool>,
    ) -> Vec<(&'a Resource, Operation, Reason)> {
        let mut found = Vec::new();
        for (resource, reasons) in grants {
            for (operation, reason) in reasons {
                if reason.is_checked() && self.is_allowed(resource, *operation) == answer {
                    found.push((resource, *operation, *reason));
                }
            }
        }
        found
    }

    /// Returns true if a refused permission leaves present or future topics or groups unprotected. Hosted services keep
    /// some optional permissions on the cluster to themselves.
    pub fn lacks_essentials(&self) -> bool {
        self.answered(&self.needs, Some(false)).iter().any(|(resource, _, reason)| {
            reason.necessity == Necessity::Required || resource.kind != ResourceType::Cluster
        })
    }

    pub fn is_own(&self, principal: &str) -> bool {
        self.principal.as_deref() == Some(principal) || self.own_principals.contains(principal)
    }

    /// Returns the principal to name in findings, if it is certain enough to grant it permissions.
    pub fn shown_principal(&self) -> Option<&str> {
        // A configured list without the login's name suggests that the brokers map names.
        let is_unmapped = |name: &&str| self.own_principals.is_empty() || self.own_principals.contains(*name);
        if self.shows_principal { self.principal.as_deref().filter(is_unmapped) } else { None }
    }

    pub fn topic(&self, name: &str) -> Option<&TopicMetadata> {
        self.topics.get(name)?.as_ref().ok()
    }

    pub fn listed_acls(&self) -> Option<&BTreeSet<Acl>> {
        self.acls.as_ref()?.as_ref().ok()
    }

    pub fn authorizer(&self) -> Option<Authorizer<'_>> {
        Some(Authorizer::new(&self.rules, self.listed_acls()?))
    }

    pub fn has_no_authorizer(&self) -> bool {
        matches!(&self.acls, Some(Err(error)) if error.code() == Some(ErrorCode::SECURITY_DISABLED))
    }
}

#[derive(Default)]
pub struct LinkFacts {
    pub source: ClusterFacts,
    pub destination: ClusterFacts,
    /// True if a majority of the voters responds, which every command needs.
    pub has_majority: bool,
    pub split: Option<api_model::Split>,
    pub source_topics: Option<Vec<String>>,
    pub source_groups: Option<Vec<String>>,
    pub dry_run: Option<Result<MirrorPlan, PreflightError>>,
    pub offsets: Option<Result<OffsetReport, String>>,
    pub acl_preview: Option<Result<AclPreview, String>>,
    pub clients: Option<ClientComparison>,
    /// The part of that comparison which lowers the protection.
    pub access: Option<access_rules::after_move::Verdict>,
    pub registries: Option<Result<RegistryProbe, String>>,
    /// The mirrors in the scope that have not stopped.
    pub mirrors: Vec<MirrorRow>,
    pub observed: Option<ObservedLink>,
    pub snapshot: FleetSnapshot,
}

impl LinkFacts {
    /// Returns the mirrors whose source topic was not described or may not be read.
    pub fn unreadable_sources(&self, scope: &Scope<'_>) -> Vec<MirrorKey> {
        let is_unreadable = |mirror: &&MirrorTopic| {
            let topic = Resource::literal(ResourceType::Topic, &mirror.source_topic);
            self.source.topic(&topic.name).is_none()
                || self.source.is_allowed(&topic, Operation::Read) == Some(false)
        };
        scope.running().filter(is_unreadable).map(|mirror| scope.link.key(&mirror.name)).collect()
    }
}
