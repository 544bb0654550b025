//! Says which topics an ACL applies to, and whether it allows changes of them.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka::api::acls::{Acl, Operation, PatternType, Permission, ResourceType};
use kafka::authorizer::{Requester, Resource, concerns};

/// The resource name that matches every resource in a LITERAL ACL.
pub const EVERY_NAME: &str = "*";

/// Returns true if the ACL is a literal ACL for exactly this topic.
pub fn is_literal_for(acl: &Acl, topic: &str) -> bool {
    let is_literal = (acl.resource_type, acl.pattern_type) == (ResourceType::Topic, PatternType::Literal);
    is_literal && &*acl.resource_name == topic && topic != EVERY_NAME
}

/// The operations that change a topic.
pub const CHANGES: [Operation; 4] =
    [Operation::Write, Operation::Delete, Operation::Alter, Operation::AlterConfigs];

pub fn is_topic_pattern(acl: &Acl) -> bool {
    acl.resource_type == ResourceType::Topic && !is_literal_for(acl, &acl.resource_name)
}

pub fn literal_copy(acl: &Acl, topic: &Arc<str>) -> Acl {
    Acl { pattern_type: PatternType::Literal, resource_name: topic.clone(), ..acl.clone() }
}

/// Returns a literal copy of the ACL for this topic, if the ACL allows changes of it. A prefixed or wildcard
/// ACL would also allow them in every current and future mirror that it matches.
pub fn narrowed(acl: &Acl, topic: &Arc<str>) -> Option<Acl> {
    (grants_change(acl) && acl.covers(topic)).then(|| literal_copy(acl, topic))
}

/// Returns true for a prefixed or wildcard ACL that allows changes, which can also match future mirrors.
pub fn grants_change_by_pattern(acl: &Acl) -> bool {
    grants_change(acl) && is_topic_pattern(acl)
}

/// Returns true for the grants that the sync withholds from a mirror. With a copy, one login could destroy both topics.
pub fn grants_change(acl: &Acl) -> bool {
    acl.resource_type == ResourceType::Topic
        && acl.permission == Permission::Allow
        && (acl.operation == Operation::All || CHANGES.contains(&acl.operation))
}

pub fn grants_write(acl: &Acl) -> bool {
    acl.resource_type == ResourceType::Topic
        && acl.permission == Permission::Allow
        && matches!(acl.operation, Operation::Write | Operation::All)
}

pub fn first_matching<'a>(topics: &'a BTreeSet<Arc<str>>, acl: &Acl) -> Option<&'a Arc<str>> {
    matching(topics, acl).next()
}

/// Returns the topics that the ACL applies to.
pub fn matching<'a>(
    topics: &'a BTreeSet<Arc<str>>,
    acl: &Acl,
) -> impl Iterator<Item = &'a Arc<str>> + use<'a> {
    let name = &acl.resource_name;
    let is_topic = acl.resource_type == ResourceType::Topic;
    let is_every = acl.pattern_type == PatternType::Literal && &**name == EVERY_NAME;
    let exactly = acl.pattern_type == PatternType::Literal && !is_every;
    let from = if is_every { "".into() } else { name.clone() };
    let topics = topics.range(from..).take_while({
        let name = name.clone();
        move |topic| is_every || if exactly { **topic == name } else { topic.starts_with(&*name) }
    });
    topics.filter(move |_| is_topic)
}

/// Returns true if `wider` grants or denies the same user everything that `part` does.
pub fn is_part_of(part: &Acl, wider: &Acl) -> bool {
    part.permission == wider.permission
        && Requester::of(part) == Requester::of(wider)
        && concerns(wider, part.operation)
        && Resource::of(wider).covers(&Resource::of(part))
}

pub type Topics = BTreeSet<Arc<str>>;

pub fn covers_any(pattern: &Acl, topics: &Topics) -> bool {
    matching(topics, pattern).next().is_some()
}

pub fn is_lockstep_topic(topic: &str) -> bool {
    topic.starts_with("__lockstep")
}

/// Returns the ACLs of a list that apply to one topic.
pub fn applying_to(acls: &BTreeSet<Acl>, topic: &str) -> BTreeSet<Acl> {
    if acls.is_empty() {
        return BTreeSet::new();
    }
    let of_resource =
        |first: Acl| acls.range(first.clone()..).take_while(move |acl| has_same_resource(acl, &first));
    range_starts(topic).flat_map(of_resource).cloned().collect()
}

/// Returns the lowest possible ACL of each resource pattern that matches the topic.
pub fn range_starts(topic: &str) -> impl Iterator<Item = Acl> {
    let prefixes = (0..=topic.len()).filter_map(|length| Some((PatternType::Prefixed, topic.get(..length)?)));
    prefixes.chain([(PatternType::Literal, topic), (PatternType::Literal, "*")]).map(
        |(pattern_type, name)| Acl {
            resource_type: ResourceType::Topic,
            pattern_type,
            resource_name: name.into(),
            principal: Default::default(),
            host: Default::default(),
            operation: Operation::All,
            permission: Permission::Deny,
        },
    )
}

pub fn has_same_resource(one: &Acl, other: &Acl) -> bool {
    (one.resource_type, one.pattern_type, &one.resource_name)
        == (other.resource_type, other.pattern_type, &other.resource_name)
}

/// Returns true for a grant that the sync can derive from a withheld grant of ALL.
pub fn may_be_part(acl: &Acl) -> bool {
    [Operation::Read, Operation::DescribeConfigs].contains(&acl.operation)
        && grants_write(&Acl { operation: Operation::All, ..acl.clone() })
}

/// Returns the source's own grants that could be taken for parts, because their users also have a grant of ALL.
pub fn original_parts(at_source: &BTreeSet<Acl>) -> BTreeSet<Acl> {
    let wholes = at_source.iter().filter(|acl| acl.operation == Operation::All && grants_write(acl));
    let users = BTreeSet::from_iter(wholes.map(|acl| &acl.principal));
    at_source.iter().filter(|acl| may_be_part(acl) && users.contains(&acl.principal)).cloned().collect()
}
