//! The company's topics, groups, users and grants.

pub type Name = &'static str;

/// The shop writes and reads this topic all the time.
pub const ORDERS: Name = "shop.orders";
/// This topic keeps its records for a year, and has old ones.
pub const ARCHIVE: Name = "audit";
pub const LASTING_TOPICS: [Name; 4] = [ORDERS, ARCHIVE, "pay.ledger", "stock-table"];
/// The list is short, so that names are used again.
pub const CHANGING_TOPICS: [Name; 5] = ["jobs", "shop.refunds", "shop.carts-table", "pay.outbox", HEARTBEATS];
/// MirrorMaker 2 has a topic of this name too.
pub const HEARTBEATS: Name = "heartbeats";
/// These topics never exist. The access to them shows whether a pattern has arrived.
pub const FUTURE_TOPICS: [Name; 2] = ["shop.future", "pay.future"];
/// Each cluster has its own topics of these names.
pub const INFRASTRUCTURE: [Name; 2] = ["_confluent-command", "strimzi.cruisecontrol.metrics"];
/// Only west has this topic.
pub const LOCAL_TOPIC: Name = "west.reports";
/// Each cluster has its own topic of this name, with its own users.
pub const TWIN_TOPIC: Name = "metrics";

pub const CONFIGS: [Name; 5] = [
    "retention.ms=-1",
    "retention.ms=17280000000",
    "max.message.bytes=2000000",
    "compression.type=lz4",
    "message.timestamp.type=LogAppendTime",
];

pub fn is_compacted(topic: &str) -> bool {
    topic.ends_with("-table")
}

pub fn is_transactional(topic: &str) -> bool {
    topic.starts_with("pay.")
}

/// The shop's group, which has a member.
pub const SHIPPING: Name = "shipping";
pub const GROUPS: [Name; 3] = ["billing", "reports", "console-consumer-4711"];

pub const LOCKSTEP: Name = "lockstep";
pub const ADMIN: Name = "admin";
pub const LOCAL_USER: Name = "local";
/// This user owns east's [`TWIN_TOPIC`].
pub const MONITOR: Name = "monitor";
/// East lets this user read the archive, and west denies that.
pub const AUDITOR: Name = "auditor";
/// This user administers the hub's other site.
pub const PARTNER: Name = "partner";
pub const SHOP: Name = "shop";
/// This user has ALL on its topics, of which a mirror allows only reading.
pub const CASHIER: Name = "cashier";
pub const USERS: [Name; 5] = [SHOP, CASHIER, "analyst", "feeder", "intern"];
/// These users get their SCRAM credentials later, and only in the active cluster.
pub const NEW_USERS: [Name; 2] = ["nina", "noah"];
pub const PASSWORD: &str = "company-secret";

/// A grant is an ACL without its host, and may list several operations.
pub const LASTING_GRANTS: [Name; 6] = [
    "ALLOW User:shop READ,WRITE TOPIC PREFIXED shop.",
    "ALLOW User:shop READ GROUP LITERAL shipping",
    "ALLOW User:shop IDEMPOTENT_WRITE CLUSTER LITERAL kafka-cluster",
    "ALLOW User:cashier ALL TOPIC PREFIXED pay.",
    "ALLOW User:cashier WRITE TRANSACTIONAL_ID PREFIXED pay.",
    "ALLOW User:cashier READ GROUP LITERAL billing",
];
/// Each WRITE comes with a READ, whose arrival shows that Lockstep has seen the grant.
pub const CHANGING_GRANTS: [Name; 8] = [
    "ALLOW User:analyst READ TOPIC LITERAL *",
    "ALLOW User:analyst READ GROUP LITERAL *",
    "DENY User:analyst READ TOPIC PREFIXED pay.",
    "ALLOW User:feeder READ,WRITE TOPIC LITERAL jobs",
    "ALLOW User:feeder READ,WRITE TOPIC PREFIXED stock",
    "ALLOW User:intern READ TOPIC LITERAL audit",
    "ALLOW User:intern READ TOPIC PREFIXED shop.",
    "ALLOW User:intern READ GROUP PREFIXED console-",
];
/// East's ACLs for the users that do not move.
pub const EAST_GRANTS: [Name; 2] =
    ["ALLOW User:monitor READ,WRITE TOPIC LITERAL metrics", "ALLOW User:auditor READ TOPIC LITERAL audit"];
/// West's own ACLs. East uses some of these topics, users and names too.
pub const WEST_GRANTS: [Name; 5] = [
    "ALLOW User:admin ALL CLUSTER LITERAL kafka-cluster",
    "ALLOW User:local READ,WRITE TOPIC PREFIXED west.",
    "ALLOW User:local READ,WRITE TOPIC LITERAL metrics",
    "DENY User:auditor READ TOPIC LITERAL audit",
    "DENY User:analyst READ TOPIC PREFIXED west.",
];

/// Lockstep has only the grants that the manual's page on permissions lists for its role in a cluster.
pub const SOURCE_GRANTS: [Name; 3] = [
    "ALLOW User:lockstep READ,DESCRIBE,DESCRIBE_CONFIGS TOPIC LITERAL *",
    "ALLOW User:lockstep DESCRIBE GROUP LITERAL *",
    "ALLOW User:lockstep DESCRIBE,DESCRIBE_CONFIGS CLUSTER LITERAL kafka-cluster",
];
pub const WRITE_BLOCK_GRANT: Name = "ALLOW User:lockstep ALTER CLUSTER LITERAL kafka-cluster";
pub const DESTINATION_GRANTS: [Name; 4] = [
    "ALLOW User:lockstep CREATE,WRITE,READ,DESCRIBE,DESCRIBE_CONFIGS,ALTER_CONFIGS,ALTER,DELETE TOPIC LITERAL *",
    "ALLOW User:lockstep WRITE,DESCRIBE TRANSACTIONAL_ID PREFIXED lockstep.",
    "ALLOW User:lockstep READ,DESCRIBE GROUP LITERAL *",
    "ALLOW User:lockstep DESCRIBE,DESCRIBE_CONFIGS,ALTER CLUSTER LITERAL kafka-cluster",
];

/// Returns the ACLs of a grant, in the form of [`tests::kafka::acls`].
pub fn acls_of(grant: &str) -> Vec<String> {
    let operations = grant.split(' ').nth(2).expect("a grant has operations");
    operations
        .split(',')
        .map(|one| grant.replace(&format!(" {operations} "), &format!(" {one} ")) + " *")
        .collect()
}
