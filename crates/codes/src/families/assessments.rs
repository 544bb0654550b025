//! The scales that rate a link: protection, health, severity and readiness.

use super::{Code, Family, NO_ACTION};

pub const PROTECTION_LEVELS: Family = Family {
    name: "protection level",
    title: "Protection levels",
    about: "Protection says what a failover would lose now, and what else would go wrong. The first level \
        that applies decides.",
    codes: &[
        Code {
            name: "STANDBY",
            meaning: "The link has no running mirror, because the opposite link mirrors its topics. JSON has \
                the level UNPROTECTED, and that link in standby_for.",
            consequence: "The opposite link protects the topics, and this link raises no alert.",
            fix: "Keep the link for the next failback.",
        },
        Code {
            name: "UNPROTECTED",
            meaning: "There is no mirror, or every mirror has been promoted or failed over. A stopped mirror \
                has this level too.",
            consequence: "This link copies no new records.",
            fix: "After a failover, run 'lockstep link failback LINK' when the source is back, or \
                'lockstep link revert LINK' if its topics stay in use. Otherwise create mirrors, or delete the link.",
        },
        Code {
            name: "AT_RISK",
            meaning: "A risk is an ERROR.",
            consequence: "A failover may lose more than the lag, or clients may be unable to continue. The \
                health of a running link is DEGRADED or worse, and so is that of a mirror whose own error it is.",
            fix: "Run 'lockstep link describe LINK' for each risk, its topics or groups, and its fix.",
        },
        Code {
            name: "UNKNOWN",
            meaning: "The loss is not exact, or a check could not be made.",
            consequence: "A failover may lose more than the stated number.",
            fix: "Run 'lockstep status' for the cause. If the source is lost, run 'lockstep link failover \
                LINK'.",
        },
        Code {
            name: "PARTIAL",
            meaning: "A risk is a WARNING.",
            consequence: "The loss is exact, but some topics or clients need care in a failover. The health \
                is not lowered.",
            fix: "Run 'lockstep link describe LINK' for each risk, its topics or groups, and its fix.",
        },
        Code {
            name: "PROTECTED",
            meaning: "Every aspect that is on was checked recently, the loss is exact, and any risk is only a \
                NOTICE, such as the effect of a setting that you chose.",
            consequence: "A failover loses the stated lag.",
            fix: NO_ACTION,
        },
    ],
};

pub const HEALTH: Family = Family {
    name: "health",
    title: "Health",
    about: "Health shows whether records are arriving. A topic shows the most urgent health of its \
        partitions, and a link that of its topics. The table starts with the most urgent value. A \
        partition's owner is the node that mirrors it. Every node reports the same health, because it \
        queries all others. Health changes the exit code of no command that shows it. JSON has it in health \
        and health_reason, and a link also has health_counts.",
    codes: &[
        Code {
            name: "FAILED",
            meaning: "A partition has stopped permanently, or a bootstrap address belongs to a different \
                cluster.",
            consequence: "The affected partitions get no records until you act.",
            fix: "Run 'lockstep mirror describe TOPIC --link LINK' for the error and the next step, or \
                correct the address.",
        },
        Code {
            name: "DESTINATION_UNAVAILABLE",
            meaning: "A partition's owner cannot use the destination. The reason names the node and the \
                error.",
            consequence: "The lag grows, and a failover must wait for the destination.",
            fix: "Restore the cluster, the network or the credentials. Mirroring resumes automatically.",
        },
        Code {
            name: "SOURCE_UNAVAILABLE",
            meaning: "A partition's owner cannot use the source.",
            consequence: "No records arrive, and the lag is unknown.",
            fix: "Restore the cluster, the network or the credentials. If the source is lost, run 'lockstep \
                link failover LINK'.",
        },
        Code {
            name: "PARKED",
            meaning: "A partition has an error and retries at intervals of up to 30 s.",
            consequence: "It gets no records, and stays PARKED until a retry succeeds.",
            fix: "Fix the error in the reason.",
        },
        Code {
            name: "STALLED",
            meaning: "A partition is behind or has an unknown lag, has made no progress for 60 s, and is not \
                in an ordinary wait. A partition that no node can take is STALLED immediately.",
            consequence: "The loss of a failover grows.",
            fix: "Check the cluster that the reason names, and the owner's log. If the reason says \"its \
                node has no lease\", restore the fleet's majority.",
        },
        Code {
            name: "UNKNOWN",
            meaning: "A partition's owner did not respond within 1 s, or is still starting. Nodes that \
                cannot reach each other show this for each other's partitions.",
            consequence: "Lockstep cannot say whether records are arriving.",
            fix: "Run 'lockstep node list'. While the fleet has a majority, other nodes take over from a \
                lost node.",
        },
        Code {
            name: "DEGRADED",
            meaning: "The link or the mirror has a risk of the severity ERROR. Or the named node cannot use \
                the link, and could not take over its partitions. Or a partition is a minute behind, and its \
                lag has grown in each of the last two minutes. Or the log cleaner leaves fillers in place. \
                Or the network path between two running nodes has failed.",
            consequence: "Records are arriving, but a failover or the loss of a node may go badly.",
            fix: "For a risk or a path, 'lockstep status' shows the fix. Give a named node network access or its \
                missing file: or env: secret. For a growing lag, lift the limit that the reason names, or \
                see docs/size-and-tune.md.",
        },
        Code {
            name: "WAITING",
            meaning: "The mirror is being set up or stopped, or a partition is about to start. Or a \
                partition has been delayed for 60 s by throttling, an open source transaction, a request in \
                doubt or the filling of its first offsets. A slow network or source is named after 10 s \
                without progress.",
            consequence: "The partition continues automatically.",
            fix: "Act only if the wait lasts longer than you expect. For a fill of more than ten minutes, \
                the reason gives the duration (fill_seconds in JSON) and a quicker method.",
        },
        Code {
            name: "OK",
            meaning: "Every partition has caught up or has made progress in the last 60 s.",
            consequence: "A topic can be OK and far behind, so also watch its lag.",
            fix: NO_ACTION,
        },
        Code {
            name: "OFF",
            meaning: "The mirror or its link is paused, or the mirror is STOPPED and lacks nothing. A link \
                is OFF too when all its mirrors are STOPPED.",
            consequence: "No records are mirrored.",
            fix: "Resume what is paused, if it should run.",
        },
    ],
};

pub const SEVERITIES: Family = Family {
    name: "severity",
    title: "Severities",
    about: "Each risk, and each finding of 'lockstep doctor', has a severity.",
    codes: &[
        Code {
            name: "ERROR",
            meaning: "The problem needs a person.",
            consequence: "Such a risk makes the protection AT_RISK and the health DEGRADED.",
            fix: "Apply the fix that is printed with it.",
        },
        Code {
            name: "WARNING",
            meaning: "The problem can affect a failover or some clients.",
            consequence: "Such a risk lowers the protection, but not the health.",
            fix: "Read its fix before you move clients.",
        },
        Code {
            name: "NOT_CHECKED",
            meaning: "A check could not be made.",
            consequence: "A problem may be hidden.",
            fix: "Remove the cause in the message, and repeat the check.",
        },
        Code {
            name: "NOTICE",
            meaning: "The risk follows from a setting that you chose, or is harmless.",
            consequence: "It lowers neither protection nor health.",
            fix: NO_ACTION,
        },
        Code {
            name: "OK",
            meaning: "The check has passed.",
            consequence: "The result holds for the time of the check.",
            fix: NO_ACTION,
        },
    ],
};

pub const READINESS: Family = Family {
    name: "readiness",
    title: "Readiness",
    about: "'lockstep doctor' says whether a failover can run.",
    codes: &[
        Code {
            name: "READY",
            meaning: "A failover can run now, and no sync reports a risk for the clients.",
            consequence: "The fleet accepts commands, and the destination is writable. The source may be \
                down, and the failover can still lose a whole topic.",
            fix: "Read the link's protection for the loss.",
        },
        Code {
            name: "UNCERTAIN",
            meaning: "A failover may be delayed, or some clients would not work afterwards.",
            consequence: "It may wait for a node, or for a permission at the destination, that is missing or \
                could not be checked.",
            fix: "Remove the obstacles that 'lockstep doctor --link LINK' lists.",
        },
        Code {
            name: "BLOCKED",
            meaning: "A failover is blocked.",
            consequence: "It cannot finish while the fleet has no majority, the destination cannot be used, \
                or a mirror is not set up or not writable.",
            fix: "Remove the obstacles that 'lockstep doctor --link LINK' lists. Without a majority, see \
                docs/emergency.md.",
        },
    ],
};
