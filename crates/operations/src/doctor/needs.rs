//! Lists the permissions that a link's settings need. `docs/reference/permissions.md` has the same list for users.

use std::collections::BTreeMap;

use access_rules::meaning::needs::included;
use access_rules::settings::AclSettings;
use actors::sync::log_starts;
use catalog::capabilities::Support;
use catalog::cuts::STAGING_PREFIX;
use catalog::ownership::RECORD_PREFIX;
use catalog::{Capabilities, Capability, Link};
use data_path::clusters::capabilities::TRIAL_TOPIC_PREFIX;
use data_path::config::link::GapFill;
use data_path::config::topic::is_compacted;
use kafka::api::acls::Operation::{
    self, Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs, Read, Write,
};
use kafka::api::acls::ResourceType;
use kafka::authorizer::Resource;
use offset_rules::settings::OffsetSettings;

use self::Necessity::{Optional, Required, Unused};
use super::facts::Scope;

/// Each group takes a request, so only this many are probed. The offset sync reports a refusal for any group.
pub const GROUPS_MAX: usize = 500;

const MIRROR: &str = "mirror records";
const SYNC_OFFSETS: &str = "sync consumer offsets";
const SYNC_ACLS: &str = "sync ACLs";
const TRIAL: &str = "run a trial";

/// How much a link depends on a permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Necessity {
    /// The permission is not needed now. It is printed with all others, and not checked.
    Unused,
    /// The running mirrors and syncs work without the permission, but something else does not.
    Optional,
    Required,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Need {
    pub necessity: Necessity,
    /// Completes the phrase "Lockstep needs this to".
    pub purpose: &'static str,
}

impl Need {
    pub fn is_checked(self) -> bool {
        self.necessity != Unused
    }
}

pub type Needs = BTreeMap<Resource, BTreeMap<Operation, Need>>;

/// Adds needs. Of two needs for the same permission, the stronger one stays.
fn add(
    needs: &mut Needs,
    resource: &Resource,
    operations: &[Operation],
    necessity: Necessity,
    purpose: &'static str,
) {
    let known = needs.entry(resource.clone()).or_default();
    let need = Need { necessity, purpose };
    for operation in operations {
        known.entry(*operation).and_modify(|known| *known = need.max(*known)).or_insert(need);
    }
}

/// `groups` are the groups that the source lists.
pub fn at_source(scope: &Scope<'_>, groups: &[String]) -> Needs {
    let mut needs = Needs::new();
    let mirrored = scope
        .running()
        .map(|mirror| (Resource::literal(ResourceType::Topic, &mirror.source_topic), Required));
    for (topic, necessity) in mirrored.chain(future_topics(scope, "")) {
        add(&mut needs, &topic, &[Read, Describe, DescribeConfigs], necessity, MIRROR);
    }
    if scope.link.is_transactional() {
        for topic in ["__transaction_state", "__consumer_offsets"] {
            let topic = Resource::literal(ResourceType::Topic, topic);
            add(&mut needs, &topic, &[Read, Describe], Required, "compute consistent cuts");
        }
    }
    let syncs_back = OffsetSettings::of(&scope.link.configs).is_some_and(|settings| settings.syncs_back);
    for (group, necessity) in synced_groups(scope.link, groups, "") {
        add(&mut needs, &group, &[Describe], necessity, SYNC_OFFSETS);
        if syncs_back {
            add(&mut needs, &group, &[Read], necessity, "sync consumer offsets back");
        }
    }
    if AclSettings::of(&scope.link.configs).is_some() {
        add(&mut needs, &Resource::cluster(), &[Describe], Required, SYNC_ACLS);
        add(&mut needs, &Resource::cluster(), &[DescribeConfigs], Unused, "compare quotas");
    }
    needs
}

pub fn at_destination(scope: &Scope<'_>, groups: &[String], capabilities: &Capabilities) -> Needs {
    let configs = &scope.link.configs;
    let cluster = Resource::cluster();
    let mut needs = of_trial(capabilities, if capabilities.needs_trial() { Optional } else { Unused });
    let deletes = if log_starts::follows_all(configs) { Required } else { Optional };
    let mut add_topic = |topic: &Resource, necessity: Necessity, exists: bool| {
        add(&mut needs, topic, &[Read, Write, Describe, DescribeConfigs, AlterConfigs], necessity, MIRROR);
        add(&mut needs, topic, &[Create], if exists { Unused } else { necessity }, MIRROR);
        add(&mut needs, topic, &[Alter], Optional, "add partitions");
        add(&mut needs, topic, &[Delete], deletes.min(necessity), "move log start offsets");
    };
    for mirror in scope.running() {
        add_topic(&Resource::literal(ResourceType::Topic, &mirror.name), Required, mirror.producer.is_some());
    }
    for (topic, necessity) in future_topics(scope, scope.link.prefix()) {
        add_topic(&topic, necessity, false);
    }
    if scope.link.is_transactional() {
        let topics = Resource::prefixed(ResourceType::Topic, STAGING_PREFIX);
        add(&mut needs, &topics, &[Create, Write, Read, Delete, Describe], Required, "stage consistent cuts");
    }
    if scope.link.keeps_record() {
        let topics = Resource::prefixed(ResourceType::Topic, RECORD_PREFIX);
        add(
            &mut needs,
            &topics,
            &[Create, Write, Read, Delete, Describe],
            Optional,
            "keep the recovery record",
        );
    }
    if !capabilities.lacks(Capability::Transactions) {
        add_transactional_ids(&mut needs, "lockstep.", Required, "set up and fence mirrors");
    }
    if uses_markers(scope) && offers_markers(capabilities) {
        add(
            &mut needs,
            &cluster,
            &[ClusterAction],
            Optional,
            "fill the gaps of transactional and compacted topics",
        );
    }
    add(&mut needs, &cluster, &[DescribeConfigs], Optional, "read the brokers' limits");
    add(&mut needs, &cluster, &[Describe], Optional, "see other clients' writes and ACLs");
    for (group, necessity) in synced_groups(scope.link, groups, Link::group_prefix(configs)) {
        add(&mut needs, &group, &[Read, Describe], necessity, SYNC_OFFSETS);
    }
    if AclSettings::of(configs).is_some() {
        add(&mut needs, &cluster, &[Describe, Alter], Required, SYNC_ACLS);
    }
    if scope.link.is_read_only() {
        add(&mut needs, &cluster, &[Describe, Alter], Required, "close and open read-only mirrors");
    }
    needs
}

/// Returns what a cluster needs apart from its links, which is only the trial.
pub fn of_cluster(capabilities: &Capabilities, runs_trial: bool) -> Needs {
    let mut needs = of_trial(capabilities, if runs_trial { Required } else { Unused });
    // Only a cluster that is not Apache Kafka loses its markers if the trial may not write them.
    if offers_markers(capabilities) && !capabilities.looks_like_apache_kafka {
        let necessity = if runs_trial { Optional } else { Unused };
        add(&mut needs, &Resource::cluster(), &[ClusterAction], necessity, "try markers");
    }
    needs
}

fn of_trial(capabilities: &Capabilities, necessity: Necessity) -> Needs {
    let mut needs = Needs::new();
    let topics = Resource::prefixed(ResourceType::Topic, TRIAL_TOPIC_PREFIX);
    add(
        &mut needs,
        &topics,
        &[Create, Delete, Read, Write, Describe, DescribeConfigs, AlterConfigs],
        necessity,
        TRIAL,
    );
    if is_offered(capabilities, Capability::Transactions) {
        add_transactional_ids(&mut needs, "lockstep.trial.", necessity.min(Optional), TRIAL);
    }
    needs
}

fn add_transactional_ids(needs: &mut Needs, prefix: &str, necessity: Necessity, purpose: &'static str) {
    let ids = Resource::prefixed(ResourceType::TransactionalId, prefix);
    add(needs, &ids, &[Write], necessity, purpose);
    // WRITE implies DESCRIBE, and a probe for it would make the brokers create their transaction log.
    add(needs, &ids, &[Describe], Unused, purpose);
}

fn is_offered(capabilities: &Capabilities, capability: Capability) -> bool {
    !matches!(capabilities.support.get(&capability), Some(Support::NotOffered(_)))
}

fn offers_markers(capabilities: &Capabilities) -> bool {
    is_offered(capabilities, Capability::Markers) && capabilities.unguarded_because().is_none()
}

fn uses_markers(scope: &Scope<'_>) -> bool {
    let method = GapFill::from_configs(&scope.link.configs);
    let is_for_new_mirrors = scope.topic.is_none() || scope.mirrors.is_empty();
    (is_for_new_mirrors && method.uses_markers(true))
        || scope.running().any(|mirror| method.for_mirror(mirror).uses_markers(is_compacted(&mirror.configs)))
}

/// Returns the requested topic if it has no mirror, or what the link's topic filters include.
fn future_topics(scope: &Scope<'_>, prefix: &str) -> Vec<(Resource, Necessity)> {
    if let Some(topic) = scope.unmirrored() {
        return vec![(Resource::literal(ResourceType::Topic, &format!("{prefix}{topic}")), Required)];
    }
    let filters =
        if scope.topic.is_none() { scope.topic_filters().unwrap_or_default() } else { Default::default() };
    included(&filters, ResourceType::Topic, prefix).map(|topic| (topic, Optional)).collect()
}

/// A pattern is only optional, because its owner may grant the matching names one by one.
fn synced_groups(link: &Link, listed: &[String], prefix: &str) -> Vec<(Resource, Necessity)> {
    let Some(OffsetSettings { filters, .. }) = OffsetSettings::of(&link.configs) else { return Vec::new() };
    // An ACL for a group with the name `*` would apply to all groups, and `kafka-acls` trims names.
    let listed =
        listed.iter().filter(|group| filters.includes(group) && group.trim_matches(|c| c <= ' ') != "*");
    let listed = listed
        .take(GROUPS_MAX)
        .map(|group| Resource::literal(ResourceType::Group, &format!("{prefix}{group}")));
    let with_necessity = |group: Resource| {
        let necessity = if group.prefix().is_some() { Optional } else { Required };
        (group, necessity)
    };
    included(&filters, ResourceType::Group, prefix).chain(listed).map(with_necessity).collect()
}
