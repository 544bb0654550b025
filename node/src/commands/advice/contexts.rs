//! Says which commands a message can mean when it advises a flag and names no command.

/// Any message may name a flag of these commands, because it configures a process and not the command that was run.
pub const PROCESSES: [&str; 2] = ["server", "relay run"];

/// Each row has a part of a path, and the commands that print a message of those files. A flag must exist in every
/// command of one row. In a file without a row, a message must name the command.
pub const CONTEXTS: &[(&str, &[&str])] = &[
    ("catalog/src/apply/fleet", &["node remove"]),
    ("catalog/src/apply/lifecycle", &["mirror delete"]),
    ("catalog/src/apply/schemas", &["link delete"]),
    (
        "cli/src/configs/",
        &["cluster create", "cluster update", "link create", "link update", "mirror create"],
    ),
    ("cli/src/configs/mod", &["cluster update", "link update"]),
    ("cli/src/declarative/", &["apply"]),
    ("cli/src/doctor", &["doctor"]),
    ("cli/src/link/create", &["link create"]),
    ("cli/src/link/mod", &["link describe", "link update", "link delete", "mirror describe"]),
    ("cli/src/link/operation/", &["link failover", "link promote", "link failback"]),
    ("cli/src/link/operation/mod", &["link failback"]),
    ("cli/src/link/operation/consent", &["link failback", "link revert"]),
    ("console/actions/operations", &["link revert"]),
    ("cli/src/link/prepare", &["link prepare"]),
    ("views/preparation/", &["link prepare"]),
    ("views/fills", &["link create", "link failback"]),
    ("cli/src/mirror/restore", &["mirror truncate-and-restore"]),
    ("cli/src/mirror/watch", &["mirror list"]),
    ("cli/src/output", &["apply", "link delete", "link failover", "mirror delete", "node remove"]),
    ("/verify", &["verify"]),
    ("kafka/src/auth/sasl/login", &["verify"]),
    ("commands/check/", &["check"]),
    ("commands/recover", &["node recover"]),
    ("commands/mod", &["events"]),
    ("commands/spelling", &["link failover"]),
    ("commands/spelling", &["mirror list"]),
    ("node/src/demo/", &["demo"]),
    ("demo/round_trip", &["link failback"]),
    ("demo/round_trip", &["link promote"]),
    ("/link_deletion", &["link delete"]),
    ("/links.rs", &["link describe"]),
    ("/failback", &["link failback"]),
    ("/failback/revert", &["link revert"]),
    ("/promotion", &["link promote"]),
    ("views/link_operation/", &["link promote"]),
    ("codes/src/problems/", &["link failover", "link promote", "mirror failover", "mirror promote"]),
    ("codes/src/doctor/", &["doctor"]),
    ("doctor/checks/", &["doctor"]),
    ("doctor/checks/clusters", &["cluster update", "link update"]),
    ("doctor/checks/mirrors", &["mirror create"]),
    ("console/api.js", &["mirror describe"]),
    ("console/actions/dialog", &["link create", "link update", "mirror create"]),
    ("console/actions/operations", &["link promote", "link failback"]),
    ("console/actions/mirrors", &["mirror promote"]),
    ("console/actions/mirrors", &["mirror reverse-and-start", "mirror truncate-and-restore"]),
    // These messages name the command in words, such as "create the mirror with".
    ("preflight/configs", &["mirror create"]),
    ("preflight/kept_configs", &["mirror create"]),
    ("preflight/replicas", &["mirror create"]),
    ("preflight/tiered", &["mirror create"]),
    ("health/slow_fill", &["mirror create"]),
    ("codes/src/doctor/table", &["link delete"]),
    ("/rebuilt_cluster", &["link delete"]),
    ("/rebuilt_cluster", &["cluster update"]),
    ("/links.rs", &["cluster create"]),
];

/// The flags of Kafka's tools and of the brokers' script, and the variables of style sheets.
pub const FOREIGN_FLAGS: &[(&str, &[&str])] = &[
    (
        "/shell",
        &[
            "add",
            "add-config",
            "allow-principal",
            "alter",
            "bootstrap-server",
            "cluster",
            "entity-default",
            "operation",
            "resource-pattern-type",
        ],
    ),
    ("doctor/checks/mirrors", &["alter", "describe", "list", "partitions"]),
    ("views/preparation/", &["clean"]),
    ("console/ui/topology", &["width"]),
];
