//! The errors of links, tasks and requests, and the conflicts of schemas.

use super::{Code, Family, NO_ACTION};

pub const LINK_ERRORS: Family = Family {
    name: "link error",
    title: "Link errors",
    about: "The field link_error says why a link cannot use a cluster, and link_error_message names that \
        cluster.",
    codes: &[
        Code {
            name: "NO_ERROR",
            meaning: "The link has no error in reaching its clusters.",
            consequence: "A mirror or a task can still have an error of its own.",
            fix: NO_ACTION,
        },
        Code {
            name: "AUTHENTICATION_ERROR",
            meaning: "Lockstep cannot log in to a cluster.",
            consequence: "The affected nodes cannot mirror until they can use the cluster.",
            fix: "Correct the credentials or certificates with 'lockstep cluster update CLUSTER --config \
                FILE'. Each new connection uses the current ones.",
        },
        Code {
            name: "UNRESOLVABLE_BOOTSTRAP_ERROR",
            meaning: "A node cannot resolve the host name of a broker.",
            consequence: "The affected nodes cannot mirror until they can use the cluster.",
            fix: "Repair the node's name resolution, or run 'lockstep cluster update CLUSTER \
                --bootstrap-server HOST:PORT'.",
        },
        Code {
            name: "BOOTSTRAP_TCP_CONNECTION_FAILED_ERROR",
            meaning: "A node cannot open a connection to a cluster.",
            consequence: "The affected nodes cannot mirror until they can use the cluster.",
            fix: "Check the brokers, the address and the firewalls. 'lockstep doctor --link LINK' checks \
                from every node. If the source is lost, run 'lockstep link failover LINK'.",
        },
        Code {
            name: "TIMEOUT_ERROR",
            meaning: "A cluster did not respond in time.",
            consequence: "The affected nodes cannot mirror until they can use the cluster.",
            fix: "Check the brokers' load and the network. 'lockstep doctor --link LINK' checks from every \
                node. If the source is lost, run 'lockstep link failover LINK'.",
        },
        Code {
            name: "UNKNOWN",
            meaning: "A cluster cannot be used for another reason, which the message gives.",
            consequence: "The affected nodes cannot mirror until they can use the cluster.",
            fix: "Run 'lockstep doctor --link LINK' for the cause and its fix.",
        },
    ],
};

pub const TASK_ERRORS: Family = Family {
    name: "task error",
    title: "Task errors",
    about: "A link's tasks sync offsets, ACLs, configs and schemas, and create mirrors. They retry \
        automatically. 'lockstep link task list LINK' shows their errors.",
    codes: &[
        Code {
            name: "AUTHORIZATION_ERROR",
            meaning: "Lockstep lacks an ACL that the task needs.",
            consequence: "The task skips that work, so a failover may find offsets, ACLs, configs or topics \
                missing.",
            fix: "Grant the ACL in the message. 'lockstep doctor --link LINK --print-acls' prints the \
                commands.",
        },
        Code {
            name: "MISCONFIGURATION_ERROR",
            meaning: "A setting of the link, or a policy or missing feature of a cluster, prevents the \
                task's work.",
            consequence: "The error lasts until you change that.",
            fix: "Change what the message names, or turn the task off.",
        },
        Code {
            name: "CONSUMER_GROUP_IN_USE_ERROR",
            meaning: "The group has members at the destination, so Kafka refuses Lockstep's commits.",
            consequence: "The group's offsets are not synced.",
            fix: "If the group has moved, exclude it in consumer.offset.group.filters. Otherwise stop its \
                members at the destination.",
        },
        Code {
            name: "TOPIC_EXISTS_ERROR",
            meaning: "The destination already has a topic with the name that a new mirror would get.",
            consequence: "The source topic has no mirror, so a failover would lose it.",
            fix: "If that topic holds the source's records, run 'lockstep mirror create TOPIC --link LINK \
                --adopt'. Otherwise mirror the source under another name, or exclude it.",
        },
        Code {
            name: "INTERNAL_ERROR",
            meaning: "The task has failed for another reason, such as a timeout, a broker's error or a \
                bug.",
            consequence: "The work stays undone until a retry succeeds.",
            fix: "If the error lasts, run 'lockstep doctor --link LINK' and read the node's log.",
        },
    ],
};

pub const API_ERRORS: Family = Family {
    name: "API error",
    title: "API errors",
    about: "Every error response has an error_code and a message. The first three digits of the code are the \
        HTTP status.",
    codes: &[
        Code {
            name: "400",
            meaning: "The node cannot read the request.",
            consequence: "Nothing was changed.",
            fix: "Correct what the message names.",
        },
        Code {
            name: "40002",
            meaning: "A field, parameter or config of the request is invalid.",
            consequence: "Nothing was changed.",
            fix: "Correct each problem that the message lists.",
        },
        Code {
            name: "40097",
            meaning: "The request used plain HTTP on a TLS port.",
            consequence: "The node refused it. An API key in the request has crossed the network \
                unencrypted.",
            fix: "Start the address with https://, and replace a key that others could have read.",
        },
        Code {
            name: "401",
            meaning: "The request has no valid API key.",
            consequence: "Nothing was changed.",
            fix: "Set LOCKSTEP_API_KEY, or send the key in the Authorization header.",
        },
        Code {
            name: "403",
            meaning: "The API key lacks the role or the cluster, or the node does not trust the request's \
                host or origin. A node without keys admits only its own user and root.",
            consequence: "Nothing was changed.",
            fix: "Use a key with the access that the message names. For a host name, see the node setting \
                allowed_hosts.",
        },
        Code {
            name: "404",
            meaning: "The route or the object does not exist.",
            consequence: "Nothing was changed.",
            fix: "Check the name in the message.",
        },
        Code {
            name: "40403",
            meaning: "The topic or its mirror does not exist.",
            consequence: "The request changed nothing for this topic.",
            fix: "Check the name with 'lockstep mirror list'.",
        },
        Code {
            name: "40404",
            meaning: "The cluster has no link of this name.",
            consequence: "Nothing was changed.",
            fix: "Check the name with 'lockstep link list'. The cluster in a link's path is its \
                destination.",
        },
        Code {
            name: "405",
            meaning: "The route does not accept this HTTP method.",
            consequence: "Nothing was changed.",
            fix: "Look the route up in docs/reference/rest-api.md.",
        },
        Code {
            name: "409",
            meaning: "The object's current state does not allow the request.",
            consequence: "The node refused the step that the message names.",
            fix: "Take the next step in the message, and repeat the request.",
        },
        Code {
            name: "40902",
            meaning: "An object of this name exists already.",
            consequence: "The existing object is unchanged.",
            fix: "Choose another name, or update the existing object.",
        },
        Code {
            name: "40903",
            meaning: "The object to delete is still stopping.",
            consequence: "The stop continues in the background.",
            fix: "Repeat the request, which waits for the stop again.",
        },
        Code {
            name: "413",
            meaning: "The request's body is too large.",
            consequence: "Nothing was changed.",
            fix: "Split the request into smaller ones.",
        },
        Code {
            name: "415",
            meaning: "The request's body is not declared as JSON.",
            consequence: "Nothing was changed.",
            fix: "Send the header Content-Type: application/json.",
        },
        Code {
            name: "429",
            meaning: "The API key is invalid, and this address has sent too many invalid keys.",
            consequence: "Nothing was changed.",
            fix: "Correct the key, or wait for the time in the header Retry-After.",
        },
        Code {
            name: "500",
            meaning: "The node has met an unexpected error.",
            consequence: "The request may be incomplete.",
            fix: "Save the node's log, and check the object before you repeat the request.",
        },
        Code {
            name: "503",
            meaning: "The fleet has no Raft leader, the node is busy, or a cluster does not respond.",
            consequence: "Nothing was changed.",
            fix: "Repeat the request. If the error lasts, run 'lockstep status'.",
        },
        Code {
            name: "50301",
            meaning: "The node could not learn the result of the change in time.",
            consequence: "The change may have been applied, or may still be applied.",
            fix: "Read the object, or run 'lockstep events', before you repeat the request.",
        },
    ],
};

pub const SCHEMA_CONFLICTS: Family = Family {
    name: "schema conflict",
    title: "Schema conflicts",
    about: "Lockstep overwrites no schema. 'lockstep doctor --link LINK' names each conflict between the two \
        registries.",
    codes: &[
        Code {
            name: "ID_TAKEN",
            meaning: "The destination has another schema under this id.",
            consequence: "Records may decode wrongly without an error.",
            fix: "Sync into an empty context, or permanently delete the destination's schema if nothing uses \
                it.",
        },
        Code {
            name: "NOT_IMPORTED",
            meaning: "The destination did not import this version.",
            consequence: "Records with its id do not decode.",
            fix: "Remove the named cause. The next recheck imports the version.",
        },
        Code {
            name: "ONLY_AT_SOURCE",
            meaning: "The version was found at the source after the stop.",
            consequence: "Records with its id do not decode.",
            fix: "If mirrored records use it, set IMPORT on a new subject and import the id there.",
        },
        Code {
            name: "ALTERED",
            meaning: "The destination changed the version during the import, or enforces another registry-wide config.",
            consequence: "The id is kept, but the rule set, metadata, GUID or compatibility level is not.",
            fix: "Use a destination with the source's features, or set the config that the conflict names.",
        },
        Code {
            name: "VERSION_TAKEN",
            meaning: "The subject's history, its alias or its association with a topic differs, and Lockstep cannot \
                      repair that safely.",
            consequence: "Records decode, but producers can miss their schema or get another latest version.",
            fix: "Remove the cause that the conflict names before the subject's producers move.",
        },
        Code {
            name: "SETTING",
            meaning: "A config differs, or a subject that has moved or has vanished from the source.",
            consequence: "The two registries may accept or list different versions.",
            fix: "Read the registry's reason in the message.",
        },
    ],
};
