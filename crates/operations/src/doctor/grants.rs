//! Chooses the needs that the doctor checks, and writes the commands of `--print-acls`.

use std::collections::{BTreeMap, BTreeSet};

use api_model::AclGrant;
use catalog::write_blocks::BlockState;
use catalog::{Capabilities, Link};
use kafka::api::acls::{Operation, ResourceType};
use kafka::authorizer::Resource;
use settings::filters::Filters;
use settings::link_keys::{AUTO_CREATE_ENABLE, AUTO_CREATE_FILTERS};

use super::facts::{ClusterFacts, LinkFacts, Scope};
use crate::actions::failback::reverse_link;
use crate::needs::verdict::list;
use crate::needs::{Grants, Necessity, Need, Needs, Requirement, Side, Step, Subject, Topic};

/// Returns the needs of the running mirrors, and of those that the link has yet to create.
pub fn checked(
    scope: &Scope<'_>,
    source: &Capabilities,
    destination: &Capabilities,
    groups: &[String],
) -> Needs {
    let mut subject = Subject::new(scope.link, source, destination);
    subject.groups = groups.to_vec();
    subject.hidden = hidden(scope);
    if scope.topic.is_none() {
        subject.topic_filters = scope.topic_filters().unwrap_or_default();
    }
    subject.topics = scope.running().map(Topic::of).chain(unmirrored(scope)).collect();
    let mut needs = Needs::of(&[Step::Mirroring], &subject);
    if destination.needs_trial() || scope.planned.as_ref().is_some_and(|planned| planned.wants_trial) {
        needs.extend(Needs::of(&[Step::Trial], &subject).at_most(Necessity::Optional));
    }
    let pending = scope.running().filter(|mirror| mirror.producer.is_none());
    subject.topics = pending.map(Topic::of).chain(unmirrored(scope)).collect();
    if scope.topic.is_none() || !subject.topics.is_empty() {
        needs.extend(Needs::of(&[Step::Creation], &subject));
    }
    needs
}

/// Returns what a cluster needs apart from its links, which is only the trial. A cluster with a relay has none.
pub fn of_trial(cluster: &ClusterFacts) -> Needs {
    if cluster.relay.is_some() {
        return Needs::default();
    }
    Needs::of(&[Step::Trial], &Subject::new(&Link::default(), &cluster.capabilities, &cluster.capabilities))
}

/// Adds what only the way back needs. A source that cannot become a destination for this caller gets no such probes.
pub fn add_way_back(
    scope: &Scope<'_>,
    source: &mut ClusterFacts,
    destination: &mut ClusterFacts,
    groups: &[String],
) {
    if source.name.is_none() || source.bootstrap.is_none() || scope.catalog.source_relay(scope.link).is_some()
    {
        return;
    }
    let back = reverse_link::expected(scope.catalog, scope.link);
    let (forward, backward) = subjects(scope, &back, source, destination, groups);
    let mut steps = vec![
        Step::Mirroring,
        Step::Creation,
        Step::Reversal,
        Step::Restore,
        Step::Promotion,
        Step::WriteBlock,
    ];
    steps.extend(source.capabilities.needs_trial().then_some(Step::Trial));
    let needs = Needs::of(&steps, &backward).at_most(Necessity::Optional);
    let mut at_source = needs.grants(Side::Destination);
    for (resource, reasons) in
        Needs::of(&[Step::WriteBlock], &forward).at_most(Necessity::Optional).grants(Side::Source)
    {
        at_source.entry(resource).or_default().extend(reasons);
    }
    // A write block refuses Lockstep too, which proves no lack.
    for (topic, reasons) in at_source.iter_mut().filter(|(resource, _)| resource.kind == ResourceType::Topic)
    {
        let block = scope.catalog.block_state(&scope.link.source_cluster_id, &topic.name);
        if block.is_some_and(|state| state != BlockState::Lifted) {
            reasons.remove(&Operation::Write);
        }
    }
    source.way_back = without(at_source, &source.needs);
    destination.way_back = without(needs.grants(Side::Source), &destination.needs);
}

fn without(mut grants: Grants, others: &Grants) -> Grants {
    grants.retain(|resource, reasons| {
        reasons
            .retain(|operation, _| others.get(resource).is_none_or(|other| !other.contains_key(operation)));
        !reasons.is_empty()
    });
    grants
}

fn unmirrored(scope: &Scope<'_>) -> Vec<Topic> {
    let planned = scope.planned.iter().flat_map(|planned| &planned.topics).map(String::as_str);
    let names = planned.chain(scope.unmirrored());
    names
        .map(|name| Topic { source: name.into(), destination: scope.link.mirror_name(name).into() })
        .collect()
}

fn hidden(scope: &Scope<'_>) -> Vec<Resource> {
    scope.planned.as_ref().map(|planned| planned.hidden.clone()).unwrap_or_default()
}

/// Returns the subjects of the link and of its reverse link `back`.
fn subjects<'a>(
    scope: &Scope<'a>,
    back: &'a Link,
    source: &'a ClusterFacts,
    destination: &'a ClusterFacts,
    groups: &[String],
) -> (Subject<'a>, Subject<'a>) {
    // A revert or a failback needs the stopped mirrors too, and resumes auto-create.
    let forward = Subject {
        topics: scope.mirrors.iter().map(|mirror| Topic::of(mirror)).chain(unmirrored(scope)).collect(),
        topic_filters: configured_filters(scope, scope.link),
        groups: groups.to_vec(),
        hidden: hidden(scope),
        ..Subject::new(scope.link, &source.capabilities, &destination.capabilities)
    };
    let backward = Subject {
        topics: forward.topics.iter().cloned().map(Topic::reversed).collect(),
        topic_filters: configured_filters(scope, back),
        groups: groups.to_vec(),
        hidden: hidden(scope),
        ..Subject::new(back, &destination.capabilities, &source.capabilities)
    };
    (forward, backward)
}

/// The grants that a script has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Coverage {
    All,
    Missing,
}

pub fn printed_for_cluster(cluster: &ClusterFacts) -> Vec<AclGrant> {
    Script::new(cluster, Coverage::All).add(of_trial(cluster).at(Side::Destination), false)
}

/// Returns the grants of the link, and then those that a write block and the reverse link add.
pub fn printed_for_link(scope: &Scope<'_>, facts: &LinkFacts, coverage: Coverage) -> Vec<AclGrant> {
    let groups: &[String] = match coverage {
        Coverage::All => &[],
        Coverage::Missing => facts.source_groups.as_deref().unwrap_or_default(),
    };
    let back = reverse_link::expected(scope.catalog, scope.link);
    let (mut forward, mut backward) = subjects(scope, &back, &facts.source, &facts.destination, groups);
    // The whole script runs before the first record, and must still suffice at the first transaction.
    forward.foresees_transactions = coverage == Coverage::All;
    backward.foresees_transactions = coverage == Coverage::All;
    let mut source = Script::new(&facts.source, coverage);
    let mut destination = Script::new(&facts.destination, coverage);
    let needs = Needs::of_link(&forward);
    let mut grants = source.add(needs.at(Side::Source), false);
    grants.extend(destination.add(needs.at(Side::Destination), false));
    if scope.catalog.source_relay(scope.link).is_some() {
        return grants;
    }
    let block = Needs::of(&[Step::WriteBlock], &forward);
    let mut needs = Needs::of_link(&backward);
    needs.extend(Needs::of(&[Step::WriteBlock], &backward));
    grants.extend(source.add(block.at(Side::Source).chain(needs.at(Side::Destination)), true));
    grants.extend(destination.add(needs.at(Side::Source), true));
    grants
}

fn configured_filters(scope: &Scope<'_>, link: &Link) -> Filters {
    if scope.topic.is_some() || !AUTO_CREATE_ENABLE.is_enabled(&link.configs) {
        return Filters::default();
    }
    let json = AUTO_CREATE_FILTERS.configured(&link.configs);
    json.and_then(|json| Filters::parse_topics(json).ok()).unwrap_or_default()
}

/// The operations on one resource for each purpose, in the order of the rules.
type Purposes = Vec<(&'static str, BTreeSet<Operation>)>;

/// Writes the commands for one cluster, and remembers what they have granted.
struct Script<'a> {
    cluster: &'a ClusterFacts,
    coverage: Coverage,
    granted: BTreeMap<Resource, BTreeSet<Operation>>,
}

impl<'a> Script<'a> {
    fn new(cluster: &'a ClusterFacts, coverage: Coverage) -> Self {
        Self { cluster, coverage, granted: BTreeMap::new() }
    }

    /// Returns the commands for the needs. A resource is left out if it or a wider pattern has all its operations.
    fn add<'n>(&mut self, needs: impl Iterator<Item = &'n Need>, way_back: bool) -> Vec<AclGrant> {
        let mut wanted = by_resource(needs);
        if self.coverage == Coverage::Missing {
            wanted.retain(|resource, purposes| self.keep_missing(resource, purposes));
        }
        let mut grants = Vec::new();
        if wanted.contains_key(&Resource::cluster()) && self.would_close_cluster() {
            let purposes =
                vec!["ALL to keep an administrator's access, which the first ACL would end".to_owned()];
            grants.push(AclGrant { way_back, purposes, commands: vec![self.cluster.grant_administrator()] });
        }
        wanted.retain(|resource, purposes| {
            let granted = self.granted.entry(Resource::clone(resource)).or_default();
            let before = granted.len();
            granted.extend(operations(purposes));
            granted.len() > before
        });
        let patterns: Vec<_> =
            self.granted.iter().filter(|(resource, _)| resource.prefix().is_some()).collect();
        let mut alike: BTreeMap<_, Vec<&Resource>> = BTreeMap::new();
        for (resource, purposes) in wanted {
            let mut wider =
                patterns.iter().filter(|(pattern, _)| *pattern != resource && pattern.covers(resource));
            if !wider.any(|(_, granted)| operations(&purposes).is_subset(granted)) {
                alike.entry((resource.kind, resource.pattern, purposes)).or_default().push(resource);
            }
        }
        for ((.., purposes), resources) in alike {
            let commands = self.cluster.grant(&resources, &Vec::from_iter(operations(&purposes)));
            let lines = purposes
                .into_iter()
                .map(|(purpose, operations)| format!("{} to {purpose}", list(&Vec::from_iter(operations))));
            grants.push(AclGrant { way_back, purposes: lines.collect(), commands });
        }
        grants
    }

    /// Removes what Lockstep has, or gets from an earlier command. Returns false unless the brokers have refused
    /// something on the resource. A permission without a probe is therefore printed only beside a refused one.
    fn keep_missing(&self, resource: &Resource, purposes: &mut Purposes) -> bool {
        let answer = |operation: &Operation| self.cluster.is_allowed(resource, *operation);
        let is_refused = operations(purposes).iter().any(|operation| answer(operation) == Some(false));
        let granted = self.granted.get(resource);
        for (_, operations) in purposes.iter_mut() {
            operations.retain(|operation| answer(operation) != Some(true));
            operations.retain(|operation| granted.is_none_or(|granted| !granted.contains(operation)));
        }
        purposes.retain(|(_, operations)| !operations.is_empty());
        is_refused && !purposes.is_empty()
    }

    fn would_close_cluster(&self) -> bool {
        let resource = Resource::cluster();
        !self.granted.contains_key(&resource)
            && self.cluster.rules.is_super_user != Some(true)
            && self.cluster.authorizer().is_some_and(|authorizer| authorizer.may_be_open(&resource))
    }
}

fn by_resource<'n>(needs: impl Iterator<Item = &'n Need>) -> BTreeMap<&'n Resource, Purposes> {
    let mut wanted: BTreeMap<&Resource, Purposes> = BTreeMap::new();
    for need in needs {
        let Requirement::Grant(_, operations) = need.rule.requirement else { continue };
        for (resource, _) in &need.resources {
            let purposes = wanted.entry(resource).or_default();
            match purposes.iter_mut().find(|(purpose, _)| *purpose == need.rule.purpose) {
                Some((_, known)) => known.extend(operations),
                None => purposes.push((need.rule.purpose, operations.iter().copied().collect())),
            }
        }
    }
    wanted
}

fn operations(purposes: &Purposes) -> BTreeSet<Operation> {
    purposes.iter().flat_map(|(_, operations)| operations).copied().collect()
}
