//! The states of links, mirror topics and partitions.

use super::{Code, Family, NO_ACTION};

pub const LINK_STATES: Family = Family {
    name: "link state",
    title: "Link states",
    about: "Each node checks both clusters every availability.check.ms. A link shows the worst state among \
        the nodes that own its partitions, or among all nodes if none owns one. If only a node without \
        partitions cannot use the link, the link stays ACTIVE, link_error_message names that node, and the \
        health is DEGRADED. 'lockstep events --link LINK' shows each change. For the transitions, see \
        docs/internals/link-states.md.",
    codes: &[
        Code {
            name: "ACTIVE",
            meaning: "Both clusters respond.",
            consequence: "The link's mirrors and tasks can run.",
            fix: NO_ACTION,
        },
        Code {
            name: "PAUSED",
            meaning: "An operator has paused the link (cluster.link.paused). This state replaces every other \
                except FAILED.",
            consequence: "Mirrors show LINK_PAUSED. Lockstep still reads both clusters to report their lag \
                and risks.",
            fix: "Run 'lockstep link resume LINK'.",
        },
        Code {
            name: "UNAVAILABLE",
            meaning: "A cluster does not respond, or Lockstep cannot log in to it.",
            consequence: "Without the source, mirrors show SOURCE_UNAVAILABLE and an unknown lag. Without \
                the destination, they keep their status, and their health is DESTINATION_UNAVAILABLE.",
            fix: "Run 'lockstep doctor --link LINK'. Mirrors continue automatically when the cluster is \
                back. If the source is lost, run 'lockstep link failover LINK'.",
        },
        Code {
            name: "FAILED",
            meaning: "The bootstrap addresses belong to a different cluster than when the link was \
                created.",
            consequence: "Lockstep neither reads from that cluster nor writes to it. Mirrors show \
                LINK_FAILED.",
            fix: "Correct the address. For a rebuilt cluster, see docs/come-back.md.",
        },
        Code {
            name: "UNKNOWN",
            meaning: "No node has checked the link yet.",
            consequence: "The first check sets another state.",
            fix: "If this lasts, check the nodes with 'lockstep node list'.",
        },
    ],
};

pub const MIRROR_STATES: Family = Family {
    name: "mirror state",
    title: "Mirror states",
    about: "The field mirror_status is a topic's place in the lifecycle. It depends on the nodes that own \
        the topic's partitions. 'lockstep events --topic TOPIC' shows each change with its time, cause and \
        initiator. For the transitions, see docs/internals/mirror-states.md.",
    codes: &[
        Code {
            name: "PENDING_MIRROR",
            meaning: "Lockstep is setting up the mirror topic.",
            consequence: "The mirror can be deleted, but not stopped.",
            fix: "'lockstep mirror describe TOPIC --link LINK' shows what it waits for.",
        },
        Code {
            name: "PENDING_SYNCHRONIZE",
            meaning: "Lockstep fills the offsets before a partition's first record, or the partition leaders \
                still hold fillers of a first copy.",
            consequence: "ACLs hide the topic meanwhile. Where they cannot, a consumer can receive fillers.",
            fix: "Start consumers when the mirror is ACTIVE.",
        },
        Code {
            name: "ACTIVE",
            meaning: "Lockstep is mirroring the topic.",
            consequence: "No other producer may write to it. It stays ACTIVE while a partition is parked or \
                the destination is down, so alert on its health.",
            fix: NO_ACTION,
        },
        Code {
            name: "PAUSED",
            meaning: "An operator has paused the mirror.",
            consequence: "The lag grows, and the source can delete records before they are mirrored.",
            fix: "Run 'lockstep mirror resume TOPIC --link LINK'.",
        },
        Code {
            name: "LINK_PAUSED",
            meaning: "An operator has paused the mirror's link.",
            consequence: "The lag grows, and the source can delete records before they are mirrored.",
            fix: "Run 'lockstep link resume LINK'.",
        },
        Code {
            name: "SOURCE_UNAVAILABLE",
            meaning: "The link cannot use its source.",
            consequence: "The lag is unknown. Mirroring continues automatically when the source is back.",
            fix: "Run 'lockstep doctor --link LINK'. If the source is lost, run 'lockstep link failover \
                LINK'.",
        },
        Code {
            name: "LINK_FAILED",
            meaning: "An address of the link belongs to a different cluster.",
            consequence: "No records are mirrored.",
            fix: "Correct the address. For a rebuilt cluster, see docs/come-back.md.",
        },
        Code {
            name: "FAILED",
            meaning: "The setup or a partition has failed.",
            consequence: "Other partitions continue. The mirror cannot be promoted.",
            fix: "Run 'lockstep mirror describe TOPIC --link LINK' for the error and the next step.",
        },
        Code {
            name: "PENDING_STOPPED",
            meaning: "A promotion or failover is in progress.",
            consequence: "Clients must not write yet. A promotion keeps mirroring, and can be cancelled, \
                until it has caught up.",
            fix: "'lockstep mirror describe TOPIC --link LINK' shows what it waits for. If the destination \
                is permanently lost, the last resort is 'lockstep mirror delete TOPIC --link LINK \
                --abandon'. If that cluster returns, the topic still has a mirror's configs and lacks the \
                withheld ACLs.",
        },
        Code {
            name: "STOPPED",
            meaning: "The topic was promoted or failed over.",
            consequence: "It is an ordinary topic that clients can write to, and this link no longer \
                protects it.",
            fix: "Read the result in 'lockstep mirror describe TOPIC --link LINK' before you move clients.",
        },
        Code {
            name: "PENDING_SETUP_FOR_RESTORE",
            meaning: "A reversal is setting up the former source topic as a mirror.",
            consequence: "That topic keeps its records. The stopped mirror remains until the setup has \
                succeeded.",
            fix: "'lockstep mirror describe TOPIC --link LINK' shows what it waits for.",
        },
        Code {
            name: "PENDING_RESTORE",
            meaning: "A restore is setting up the former source topic as a mirror.",
            consequence: "Lockstep deletes that topic, and mirrors from the first offset.",
            fix: "'lockstep mirror describe TOPIC --link LINK' shows what it waits for. If the setup fails \
                after the deletion, only a resume continues it.",
        },
    ],
};

pub const PARTITION_STATES: Family = Family {
    name: "partition state",
    title: "Partition states",
    about: "'lockstep mirror describe TOPIC --link LINK' shows the state of each partition.",
    codes: &[
        Code {
            name: "PENDING",
            meaning: "The partition has not started yet.",
            consequence: "It starts when its mirror and its owner are ready.",
            fix: "'lockstep mirror describe TOPIC --link LINK' shows what it waits for.",
        },
        Code {
            name: "UNASSIGNED",
            meaning: "No node owns the partition.",
            consequence: "It gets no records until the fleet places it.",
            fix: "If this lasts, check the nodes with 'lockstep node list'.",
        },
        Code {
            name: "CHECKING",
            meaning: "The owner reads both logs to find where to continue.",
            consequence: "Mirroring starts if the logs match.",
            fix: "If this lasts, run 'lockstep doctor --link LINK'.",
        },
        Code {
            name: "QUIETING",
            meaning: "The partition waits until no earlier request can still arrive.",
            consequence: "It then checks both logs again.",
            fix: NO_ACTION,
        },
        Code {
            name: "WAITING_FOR_LEASE",
            meaning: "The destination could not deduplicate the next batch, and the owner holds no lease.",
            consequence: "The partition continues when the Raft leader grants one.",
            fix: "If this lasts, check the nodes with 'lockstep node list'.",
        },
        Code {
            name: "FILLING",
            meaning: "Lockstep writes fillers below the source's first offset.",
            consequence: "The source's records follow after the fill.",
            fix: "Start consumers when the mirror is ACTIVE.",
        },
        Code {
            name: "RUNNING",
            meaning: "The owner copies the partition's records.",
            consequence: "The lag says how far it has come.",
            fix: NO_ACTION,
        },
        Code {
            name: "PARKED",
            meaning: "The partition has an error that may pass.",
            consequence: "It gets no records until a retry succeeds.",
            fix: "Fix the error. Lockstep retries automatically. To retry now, run 'lockstep mirror resume \
                TOPIC --link LINK'.",
        },
        Code {
            name: "FAILED",
            meaning: "The partition has an error that a retry cannot remove.",
            consequence: "It gets no records until you act.",
            fix: "Take the next step that 'lockstep mirror describe TOPIC --link LINK' shows.",
        },
        Code {
            name: "PAUSED",
            meaning: "The mirror or its link is paused.",
            consequence: "The lag grows.",
            fix: "Resume the mirror or the link.",
        },
        Code {
            name: "STOPPED",
            meaning: "Mirroring of the partition has ended.",
            consequence: "Clients may write once the whole mirror is STOPPED.",
            fix: NO_ACTION,
        },
        Code {
            name: "UNKNOWN",
            meaning: "The owner has not reported the partition.",
            consequence: "Lockstep cannot say whether records are arriving.",
            fix: "If this lasts, check the nodes with 'lockstep node list'.",
        },
    ],
};
