//! The states of clusters, nodes, relays and secret keys.

use super::{Code, Family, NO_ACTION};

pub const CLUSTER_STATES: Family = Family {
    name: "cluster state",
    title: "Cluster states",
    about: "'lockstep cluster list' contacts each registered cluster.",
    codes: &[
        Code {
            name: "ACTIVE",
            meaning: "The cluster responds with its registered id.",
            consequence: "Links can use it.",
            fix: NO_ACTION,
        },
        Code {
            name: "UNAVAILABLE",
            meaning: "The cluster does not respond, or refuses the login.",
            consequence: "This node cannot mirror from it or to it.",
            fix: "Run 'lockstep doctor --cluster CLUSTER'.",
        },
        Code {
            name: "FAILED",
            meaning: "The bootstrap servers belong to another cluster.",
            consequence: "Lockstep neither reads from that cluster nor writes to it.",
            fix: "Correct the address. For a rebuilt cluster, see docs/come-back.md.",
        },
        Code {
            name: "UNKNOWN",
            meaning: "The brokers were not contacted.",
            consequence: "The address and the login are not checked.",
            fix: "Run 'lockstep doctor --cluster CLUSTER'.",
        },
    ],
};

pub const NODE_STATES: Family = Family {
    name: "node state",
    title: "Node states",
    about: "'lockstep node list' shows each node's state and duty, as the responding node sees them.",
    codes: &[
        Code {
            name: "LIVE",
            meaning: "The node responds.",
            consequence: "It can run mirrors.",
            fix: NO_ACTION,
        },
        Code {
            name: "STARTING",
            meaning: "The node responds, but runs no mirrors yet.",
            consequence: "It needs a majority of the fleet before it starts them, and no member may run a version \
                before 0.5.0.",
            fix: "If this lasts, start the missing nodes, upgrade the remaining nodes, and read this node's log.",
        },
        Code {
            name: "SILENT",
            meaning: "The node does not respond.",
            consequence: "While the fleet has a majority, other nodes take over its partitions.",
            fix: "Restart it, or repair the network. If it is permanently lost, run 'lockstep node remove \
                NAME --lost'.",
        },
        Code {
            name: "MIRRORS",
            meaning: "The node accepts partitions.",
            consequence: "The fleet gives it a share of the work.",
            fix: NO_ACTION,
        },
        Code {
            name: "DRAINS",
            meaning: "An operator has drained the node.",
            consequence: "Its partitions move to other nodes.",
            fix: "To use it again, run 'lockstep node drain NAME --undo'.",
        },
        Code {
            name: "STOPS",
            meaning: "The node is shutting down.",
            consequence: "It hands its partitions over.",
            fix: NO_ACTION,
        },
    ],
};

pub const RELAY_STATES: Family = Family {
    name: "relay state",
    title: "Relay states",
    about: "'lockstep relay list' shows each relay's processes, and the nodes that they have not reached.",
    codes: &[
        Code {
            name: "CONNECTED",
            meaning: "Every responding node has a process of the relay.",
            consequence: "Each of them can use the relay.",
            fix: NO_ACTION,
        },
        Code {
            name: "PARTIAL",
            meaning: "Only some nodes have a process of the relay.",
            consequence: "The others cannot reach the relay's clusters.",
            fix: "Open the relay's way to those nodes. Its log says why it cannot connect.",
        },
        Code {
            name: "DISCONNECTED",
            meaning: "No node has a process of the relay.",
            consequence: "The relay's clusters are unavailable.",
            fix: "Start a process with 'lockstep relay run', or read its log.",
        },
        Code {
            name: "DELETED",
            meaning: "A cluster or link names a relay that does not exist.",
            consequence: "That source is unavailable.",
            fix: "Run 'lockstep relay create NAME', and start the relay with the new token.",
        },
    ],
};

pub const SECRET_KEY_STATES: Family = Family {
    name: "secret key state",
    title: "Secret key states",
    about: "'lockstep secret-key list' shows the keys that encrypt stored secrets.",
    codes: &[
        Code {
            name: "CURRENT",
            meaning: "The key encrypts new secrets.",
            consequence: "Every node needs it.",
            fix: NO_ACTION,
        },
        Code {
            name: "RETIRING",
            meaning: "This older key still encrypts a secret.",
            consequence: "The rotation is not complete.",
            fix: "If this lasts, check the nodes with 'lockstep node list'.",
        },
        Code {
            name: "UNUSED",
            meaning: "A node still holds this key, but it encrypts no stored secret.",
            consequence: "No link depends on it.",
            fix: NO_ACTION,
        },
    ],
};
