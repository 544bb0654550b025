//! The ACL that closes a resource of an open cluster, and applies to no user.

use kafka::api::acls::{Acl, Operation, Permission};
use kafka::authorizer::{Resource, host};

/// The principal of a placeholder.
const NOBODY: &str = "User:lockstep-nobody";

/// Returns an ACL that applies to no user. Its only effect is that the resource has an ACL.
pub fn placeholder(resource: &Resource) -> Acl {
    Acl {
        resource_type: resource.kind,
        pattern_type: resource.pattern,
        resource_name: resource.name.as_str().into(),
        principal: NOBODY.into(),
        host: host::EVERY_HOST.into(),
        operation: Operation::All,
        permission: Permission::Deny,
    }
}

pub fn is_placeholder(acl: &Acl) -> bool {
    &*acl.principal == NOBODY && acl.permission == Permission::Deny
}
