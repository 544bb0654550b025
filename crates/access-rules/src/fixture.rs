//! Parses the ACL notation of the tests, such as `ALLOW User:a READ TOPIC LITERAL orders *`. The tests of `actors` use
//! it too.

use std::collections::BTreeSet;

use kafka::api::acls::{Acl, Operation, PatternType, Permission, ResourceType};

pub fn acl(text: &str) -> Acl {
    let words: Vec<&str> = text.split(' ').collect();
    let [permission, principal, operation, resource, pattern, name, host] = words[..] else {
        panic!("'{text}' must have seven words");
    };
    Acl {
        resource_type: ResourceType::of_name(resource).expect(resource),
        pattern_type: PatternType::of_name(pattern).expect(pattern),
        resource_name: name.into(),
        principal: principal.into(),
        host: host.into(),
        operation: Operation::of_name(operation).expect(operation),
        permission: Permission::of_name(permission).expect(permission),
    }
}

pub fn acls(texts: &[&str]) -> BTreeSet<Acl> {
    texts.iter().map(|text| acl(text)).collect()
}
