//! Keeps synced ACLs from opening the staging topics (ADR 26), without I/O.
//!
//! A principal that may read `*` except for one topic could read that topic's records in its staging topic. The sync
//! therefore adds a DENY on the staging topics, called a guard, and writes it before the ALLOW like any other DENY.

use catalog::cuts::STAGING_PREFIX;
use kafka::api::acls::{Acl, Operation, PatternType, Permission, ResourceType};
use kafka::authorizer::{Authorizer, EVERY_PRINCIPAL, Requester, Resource, overlap};

pub const OPEN_TO_EVERYONE: &str = "lets every user read the staging topics of failover.consistency=transactional, so it \
     is not copied: name its users or topics, or exclude it in acl.filters";

/// Returns the pattern of all staging topics.
pub fn topics() -> Resource {
    Resource::prefixed(ResourceType::Topic, STAGING_PREFIX)
}

/// The guard also denies DESCRIBE, so that a subscription by pattern does not fail on these topics.
fn deny_for(acl: &Acl) -> Acl {
    Acl {
        resource_type: ResourceType::Topic,
        pattern_type: PatternType::Prefixed,
        resource_name: STAGING_PREFIX.into(),
        operation: Operation::All,
        permission: Permission::Deny,
        ..acl.clone()
    }
}

fn opens(acl: &Acl) -> bool {
    acl.permission == Permission::Allow
        && matches!(acl.operation, Operation::Read | Operation::All)
        && overlap(acl, &deny_for(acl))
}

/// Returns true for an ALLOW whose guard would lock out Lockstep too.
pub fn opens_to_everyone(acl: &Acl) -> bool {
    &*acl.principal == EVERY_PRINCIPAL && opens(acl)
}

/// Returns the guard that this ACL needs.
pub fn guard(acl: &Acl) -> Option<Acl> {
    (&*acl.principal != EVERY_PRINCIPAL && opens(acl)).then(|| deny_for(acl))
}

pub fn is_guard(acl: &Acl) -> bool {
    &*acl.resource_name == STAGING_PREFIX && &*acl.principal != EVERY_PRINCIPAL && *acl == deny_for(acl)
}

/// Names a user who could read the staging topic, although its mirror refuses that user.
pub fn exposure(destination: &Authorizer<'_>, mirror: &str, staging_topic: &str) -> Option<String> {
    let [copy, original] = [staging_topic, mirror].map(|name| Resource::literal(ResourceType::Topic, name));
    let named = destination.applying(&copy).chain(destination.applying(&original)).map(Requester::of);
    let reads = |user, topic| destination.allows(user, Operation::Read, topic);
    let user = named
        .chain([Requester::STRANGER])
        .find(|user| reads(*user, &copy) == Some(true) && reads(*user, &original) == Some(false))?;
    let cure = match user.principal {
        EVERY_PRINCIPAL => "give Lockstep's user an ACL on",
        _ => "deny that user",
    };
    Some(format!(
        "{} could read in a staging topic what mirror topic '{mirror}' refuses; at the destination, {cure} the topic \
         prefix '{STAGING_PREFIX}', or set failover.consistency=ordered",
        user.principal
    ))
}
